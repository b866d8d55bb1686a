//! The reader of the key-value store: ranges, read-only transactions, hashes and past events.

use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Backend, Revision};
use quorate_proto::etcdserverpb::{RangeRequest, TxnRequest};

use crate::hash::{CompactionHash, HashKv, hash, hash_kv};
use crate::pinned_read::{PinnedRead, ReadRequest};
use crate::range::{CountMode, RangeResult, read_range};
use crate::range_stream::{RangeStream, RangeStreamOptions};
use crate::record::Record;
use crate::response_limit::measure_response;
use crate::shared::Shared;
use crate::txn::{TxnResult, read_only};
use crate::view::{Budget, ReadLimit, View};
use crate::{Error, EventKind, EventLog, EventRecord, History, RevisionEvents};

/// Reads the published state of the store, from any thread.
///
/// Reads never wait for a write, flush, sync or compaction. They hold the index lock for a limited number of keys at a time, and
/// never during I/O. A read sees the same revision from start to end.
#[derive(Clone, Debug)]
pub struct Reader {
    pub(crate) shared: Arc<Shared>,
    /// The store's backend, or a memory-only handle of it.
    pub(crate) backend: Backend,
}

impl Reader {
    pub(crate) fn new(shared: Arc<Shared>) -> Reader {
        let backend = shared.backend.clone();
        Reader { shared, backend }
    }

    /// Returns a reader that [fails](Error::would_block) instead of reading the file. Hashes and pinned reads still read it.
    #[must_use]
    pub fn memory_only(&self) -> Reader {
        Reader {
            shared: Arc::clone(&self.shared),
            backend: self.backend.memory_only(),
        }
    }

    /// Returns a reader of the same store that may wait for the disk.
    #[must_use]
    pub fn blocking(&self) -> Reader {
        Reader::new(Arc::clone(&self.shared))
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the current revision, that of the newest published write. A new store has revision 1.
    pub fn current_revision(&self) -> i64 {
        self.shared.revisions.current()
    }

    /// Returns the compact revision, below which nothing can be read, or -1 if the store was never compacted.
    pub fn compact_revision(&self) -> i64 {
        self.shared.revisions.compact()
    }

    /// Reads a range.
    ///
    /// If a compaction overtakes the read, it starts again, as if the request had arrived a moment later. A request for the
    /// current revision then gets the new one. A request for a compacted revision gets [`Error::Compacted`].
    ///
    /// # Errors
    /// [`Error::FutureRevision`], [`Error::Compacted`].
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        self.range_with_count_mode(request, CountMode::All, ReadLimit::NONE)
    }

    /// Reads a range like [`Reader::range`], but within a limit.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the limit is exceeded, and those of [`Reader::range`].
    pub fn range_within(
        &self,
        request: &RangeRequest,
        limit: ReadLimit,
    ) -> Result<RangeResult, Error> {
        self.range_with_count_mode(request, CountMode::All, limit)
    }

    /// Reads a range in chunks, all at the revision of the first chunk.
    ///
    /// # Errors
    /// Same as [`Reader::range`], either here or in [`RangeStream::next_chunk`].
    pub fn range_stream(
        &self,
        request: &RangeRequest,
        options: RangeStreamOptions,
    ) -> Result<RangeStream, Error> {
        RangeStream::open(self.clone(), request, options)
    }

    /// Pins the revision of a range, so that it can be read in parts. The limit of keys applies to this call, and to each call of
    /// a cursor.
    ///
    /// # Errors
    /// Same as [`Reader::range_within`].
    pub fn pin_range(&self, request: &RangeRequest, limit: ReadLimit) -> Result<PinnedRead, Error> {
        PinnedRead::open(&self.shared, ReadRequest::Range(request), limit)
    }

    /// Evaluates the compares of a read-only transaction, and pins the ranges of its branch like [`Reader::pin_range`].
    ///
    /// # Errors
    /// Same as [`Reader::txn_read_only_within`].
    ///
    /// # Panics
    /// Same as [`Reader::txn_read_only`].
    pub fn pin_txn(&self, request: &TxnRequest, limit: ReadLimit) -> Result<PinnedRead, Error> {
        PinnedRead::open(&self.shared, ReadRequest::Txn(request), limit)
    }

    /// Evaluates a read-only transaction.
    ///
    /// # Errors
    /// Same as [`Store::txn`](crate::Store::txn).
    ///
    /// # Panics
    /// [`is_read_only`](crate::is_read_only) returns false for the request.
    pub fn txn_read_only(&self, request: &TxnRequest) -> Result<TxnResult, Error> {
        self.txn_read_only_within(request, ReadLimit::NONE)
    }

    /// Evaluates a transaction like [`Reader::txn_read_only`], but within a limit for all of its reads together.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the limit is exceeded, and those of [`Reader::txn_read_only`].
    ///
    /// # Panics
    /// Same as [`Reader::txn_read_only`].
    pub fn txn_read_only_within(
        &self,
        request: &TxnRequest,
        limit: ReadLimit,
    ) -> Result<TxnResult, Error> {
        let budget = Budget::new(limit);
        self.shared.read_pinned(&self.backend, |view, pin| {
            let view = View {
                budget: Some(&budget),
                ..*view
            };
            read_only(&view, request, pin.current, pin.compact)
        })
    }

    /// Returns the approximate memory in bytes that the response to a writing transaction would need now. Changes nothing.
    ///
    /// It reads the requested data and drops it again. At most one range is in memory at a time.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the response, or the keys to read for it and for the compares, exceed the limit, and those of
    /// [`Reader::range`] for the ranges in the transaction.
    pub fn response_bytes(&self, request: &TxnRequest, limit: ReadLimit) -> Result<usize, Error> {
        let budget = Budget::new(limit);
        self.measure(request, &budget)?;
        Ok(limit.bytes_max - budget.bytes_left())
    }

    /// Returns true if the compares of a writing transaction and the reads for its response would now examine more than
    /// `limit.keys_max` keys, before the response exceeds `limit.bytes_max`. It tells why [`Reader::response_bytes`] has failed.
    pub fn examines_too_many_keys(&self, request: &TxnRequest, limit: ReadLimit) -> bool {
        let budget = Budget::new(limit);
        self.measure(request, &budget).is_err() && budget.is_out_of_keys()
    }

    /// Returns the length of the current record of a key, in bytes, or 0 if the key does not exist.
    ///
    /// # Errors
    /// The backend fails.
    pub fn record_len(&self, key: &[u8]) -> Result<usize, Error> {
        self.shared.read(&self.backend, |view, current, _| {
            let version = view.get(key, current)?;
            Ok(version.map_or(0, |version| version.record_bytes as usize))
        })
    }

    /// Returns the hash of the history up to a revision; 0 means the current one. It equals etcd's hash for the same history.
    ///
    /// A negative revision covers no rows. If a recent compaction was at the requested revision, the hash that it stored is
    /// returned. Compactions wait while the hash is calculated.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRevision`].
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        hash_kv(&self.shared, revision)
    }

    /// Returns a hash of all tables, and the current revision. Rows that differ between members with the same data are not
    /// included.
    ///
    /// # Errors
    /// The backend fails.
    pub fn hash(&self) -> Result<(u32, i64), Error> {
        hash(&self.shared)
    }

    /// Returns the hashes of the newest compactions, the oldest first.
    pub fn compaction_hashes(&self) -> Vec<CompactionHash> {
        self.shared.hashes.all()
    }

    /// Returns the log of recent events that the store appends to.
    pub fn event_log(&self) -> &EventLog {
        &self.shared.event_log
    }

    /// Reads the events of the main revisions from `from` to `to`, without `to`, from the backend, the oldest first.
    ///
    /// Revisions are returned as a whole: reading stops after the first revision that reaches a limit. At least one revision is
    /// returned if there is one. Revisions that are not published yet are not included.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` is below the compact revision.
    pub fn history(
        &self,
        from: i64,
        to: i64,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<RevisionEvents>>, Error> {
        let to = to.min(self.current_revision().saturating_add(1));
        let txn = self.backend.read()?;
        // The compact revision moves before any row is removed. So if `from` is not compacted now, this transaction has all of
        // its rows.
        if from < self.compact_revision() {
            return Err(Error::Compacted);
        }
        let mut revisions: Vec<RevisionEvents> = Vec::new();
        let mut next = Revision {
            main: from.max(0),
            sub: 0,
        };
        let mut rows_left = rows_max;
        let mut bytes_left = bytes_max;
        while next.main < to {
            let rows = if rows_left > 0 && bytes_left > 0 {
                txn.revisions(next, Revision { main: to, sub: 0 }, rows_left, bytes_left)?
            } else {
                // A revision is always read to its end, whatever the limits are.
                let options = &self.shared.options;
                let revision_end = Revision {
                    main: next.main + 1,
                    sub: 0,
                };
                txn.revisions(
                    next,
                    revision_end,
                    options.scan_batch_rows,
                    options.scan_batch_bytes,
                )?
            };
            let Some(last) = rows.last() else {
                break;
            };
            next = Revision {
                main: last.rev.main,
                sub: last.rev.sub + 1,
            };
            rows_left = rows_left.saturating_sub(rows.len());
            bytes_left = bytes_left.saturating_sub(rows.iter().map(|row| row.record.len()).sum());
            for row in rows {
                let event = event_of(row.rev, row.tombstone, row.record)?;
                match revisions.last_mut() {
                    Some(last) if last.main == row.rev.main => last.events.push(event),
                    _ => revisions.push(RevisionEvents {
                        main: row.rev.main,
                        events: vec![event],
                    }),
                }
            }
        }
        Ok(revisions.into_iter().map(Arc::new).collect())
    }

    /// Returns the encoded record that a key had at main revision `revision - 1`. Returns `None` if the key did not exist then,
    /// or if that revision is compacted or not published yet.
    ///
    /// # Errors
    /// The backend fails.
    pub fn value_before(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, Error> {
        let at = revision.saturating_sub(1);
        let read = self.shared.read(&self.backend, |view, current, compact| {
            if at < compact || at > current {
                return Ok(None);
            }
            match view.get(key, at)? {
                Some(version) => view.record(version.revision).map(Some),
                None => Ok(None),
            }
        });
        match read {
            Err(Error::Compacted) => Ok(None),
            other => other,
        }
    }

    /// Returns the number of existing keys.
    pub fn keys_total(&self) -> usize {
        self.shared.index.read().live_count()
    }

    /// Returns the number of keys in the index, including deleted keys that are not compacted yet, and the memory of the index in
    /// bytes. This visits the whole index, so use it only for tests and diagnosis.
    pub fn index_size(&self) -> (usize, usize) {
        self.shared.index.read().size()
    }

    /// Charges the reads of a writing transaction to a budget.
    fn measure(&self, request: &TxnRequest, budget: &Budget) -> Result<(), Error> {
        self.shared.read_pinned(&self.backend, |view, pin| {
            let view = View {
                budget: Some(budget),
                ..*view
            };
            measure_response(&view, request, pin.current, pin.compact)
        })
    }

    /// Reads a range within a limit. `count_mode` says which keys the `count` of the result covers.
    pub(crate) fn range_with_count_mode(
        &self,
        request: &RangeRequest,
        count_mode: CountMode,
        limit: ReadLimit,
    ) -> Result<RangeResult, Error> {
        self.shared.read(&self.backend, |view, current, compact| {
            let budget = Budget::new(limit);
            let view = View {
                budget: Some(&budget),
                ..*view
            };
            read_range(&view, request, current, compact, count_mode)
        })
    }
}

impl History for Reader {
    fn event_log(&self) -> &EventLog {
        Reader::event_log(self)
    }

    fn compact_revision(&self) -> i64 {
        Reader::compact_revision(self)
    }

    /// Reads events like `Reader::history`, but returns none instead of failing if `from` is compacted.
    fn history(
        &self,
        from: i64,
        to: i64,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<RevisionEvents>>, Error> {
        match Reader::history(self, from, to, rows_max, bytes_max) {
            // The caller checks the compact revision after this call.
            Err(Error::Compacted) => Ok(Vec::new()),
            other => other,
        }
    }

    /// Reads the first published events in `revisions` from the backend, up to the limits.
    fn events(
        &self,
        revisions: std::ops::Range<Revision>,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<EventRecord>, Error> {
        let unpublished = Revision {
            main: self.current_revision().saturating_add(1),
            sub: 0,
        };
        let from = revisions.start;
        let to = revisions.end.min(unpublished);
        if from >= to {
            return Ok(Vec::new());
        }
        let read = || {
            let txn = self.backend.read()?;
            Ok(txn.revisions(from, to, rows_max.max(1), bytes_max)?)
        };
        // A damaged value also fails the transactions that others have open at that moment, so the read is retried once.
        let rows = match read() {
            Err(error) if self.is_damaged_value(&error) => read(),
            rows => rows,
        }?;
        rows.into_iter()
            .map(|row| event_of(row.rev, row.tombstone, row.record))
            .collect()
    }

    fn value_before(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, Error> {
        match Reader::value_before(self, key, revision) {
            Err(error) if self.is_damaged_value(&error) => Ok(None),
            other => other,
        }
    }

    fn as_reader(&self) -> Option<&Reader> {
        Some(self)
    }

    fn is_damaged_value(&self, error: &Error) -> bool {
        matches!(error, Error::Backend(error) if self.backend.gets_around(error))
    }
}

/// Converts a stored row to its event.
pub(crate) fn event_of(
    revision: Revision,
    tombstone: bool,
    bytes: Bytes,
) -> Result<EventRecord, Error> {
    let record = Record::parse_stored(&bytes, revision)?;
    let (kind, create_revision) = if tombstone {
        (EventKind::Delete, 0)
    } else {
        (EventKind::Put, record.create_revision)
    };
    Ok(EventRecord {
        kind,
        key: bytes.slice(record.key),
        record: bytes,
        revision,
        create_revision,
    })
}
