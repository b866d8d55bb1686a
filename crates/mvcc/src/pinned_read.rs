//! Reads at a pinned revision, which compaction keeps until they end.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_proto::etcdserverpb::{RangeRequest, TxnRequest};

use crate::range::resolve_revision;
use crate::range_cursor::{KeyBytes, RangeCursor, measure_keys, sort_bytes};
use crate::shared::Shared;
use crate::txn::chosen_ranges;
use crate::view::{Budget, ReadError, ReadLimit, View};
use crate::{Error, KeyRange};

/// The ranges of a request, which can be read in parts, any number of times, with the same result.
///
/// A compaction above their revision removes nothing until this value, its clones and its cursors are dropped.
#[derive(Clone, Debug)]
pub struct PinnedRead(Arc<Pinned>);

#[derive(Debug)]
struct Pinned {
    shared: Arc<Shared>,
    ranges: Vec<PinnedRange>,
    revision: i64,
    /// The pinned revision. **Invariant:** at most the revision of each range.
    oldest: i64,
    succeeded: bool,
    limit: ReadLimit,
}

/// One range of a [`PinnedRead`].
#[derive(Debug)]
pub(crate) struct PinnedRange {
    pub(crate) request: RangeRequest,
    pub(crate) keys: KeyRange,
    /// Revision to read at.
    pub(crate) at: i64,
    /// Number of keys at that revision, ignoring the limit and the filters.
    pub(crate) count: usize,
    pub(crate) key_bytes: KeyBytes,
}

/// Request for a [`PinnedRead`].
pub(crate) enum ReadRequest<'a> {
    Range(&'a RangeRequest),
    Txn(&'a TxnRequest),
}

impl PinnedRead {
    /// Pins the revisions of a request, counts the keys of its ranges, and measures the keys that a sort will hold in
    /// memory. For a transaction, it first evaluates the compares to choose the branch.
    pub(crate) fn open(
        shared: &Arc<Shared>,
        request: ReadRequest<'_>,
        limit: ReadLimit,
    ) -> Result<PinnedRead, Error> {
        let budget = Budget::new(limit);
        shared.read_pinned(&shared.backend, |view, pin| {
            let view = View {
                budget: Some(&budget),
                ..*view
            };
            let (succeeded, requests) = match request {
                ReadRequest::Range(range) => (true, vec![range]),
                ReadRequest::Txn(txn) => chosen_ranges(&view, txn, pin.current, pin.compact)?,
            };
            let mut ranges = Vec::with_capacity(requests.len());
            for request in requests {
                let at = resolve_revision(request.revision, pin.current, pin.compact)?;
                let keys = KeyRange::from_wire(&request.key, &request.range_end);
                let mut range = PinnedRange {
                    request: request.clone(),
                    count: view.count(&keys, at)?,
                    keys,
                    at,
                    key_bytes: KeyBytes::default(),
                };
                range.key_bytes = measure_keys(&view, &range)?;
                ranges.push(range);
            }
            let oldest = ranges
                .iter()
                .map(|range| range.at)
                .fold(pin.current, i64::min);
            // `pin` ends with this call. `keep` adds a lasting pin, which `Pinned` releases when it is dropped.
            pin.keep(oldest);
            Ok(PinnedRead(Arc::new(Pinned {
                shared: shared.clone(),
                ranges,
                revision: pin.current,
                oldest,
                succeeded,
                limit,
            })))
        })
    }

    /// Returns the revision of the store at the time of the pin.
    pub fn revision(&self) -> i64 {
        self.0.revision
    }

    /// Returns true if all compares of the transaction held, or if the request is a range.
    pub fn succeeded(&self) -> bool {
        self.0.succeeded
    }

    /// Returns a cursor at the start of each range, in the order of the request.
    pub fn cursors(&self) -> Vec<RangeCursor> {
        let cursor = |index| RangeCursor::new(self.clone(), index);
        (0..self.0.ranges.len()).map(cursor).collect()
    }

    /// Returns the approximate memory in bytes that a cursor needs to sort its keys, for the range that needs the most.
    pub fn sort_bytes(&self) -> usize {
        let bytes = |range| sort_bytes(range, &self.0.shared.options);
        self.0.ranges.iter().map(bytes).max().unwrap_or(0)
    }

    /// Returns true if the compact revision has moved above the pinned one, so that the compaction waits for the end of this
    /// read.
    pub fn delays_compaction(&self) -> bool {
        self.0.shared.revisions.compact() > self.0.oldest
    }

    /// Returns true if the [`Store`](crate::Store) was dropped, as after a snapshot was installed. This read then keeps its index
    /// and its backend from being freed.
    pub fn outlives_store(&self) -> bool {
        self.0.shared.is_closed.load(Ordering::Relaxed)
    }

    pub(crate) fn range(&self, index: usize) -> &PinnedRange {
        &self.0.ranges[index]
    }

    /// Calls `step` with a view of the store that has the full `ReadLimit` of this read as its budget.
    pub(crate) fn step<R>(
        &self,
        step: impl FnOnce(&View<'_>) -> Result<R, ReadError>,
    ) -> Result<R, Error> {
        let shared = &self.0.shared;
        let budget = Budget::new(self.0.limit);
        let view = View {
            budget: Some(&budget),
            ..shared.view(&shared.backend, None)
        };
        step(&view).map_err(ReadError::into_error)
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        self.shared.revisions.release(self.oldest);
    }
}
