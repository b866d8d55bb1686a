//! Forks of the store, which make a long write on another thread.
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::CompareTarget;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, TxnRequest};

use super::Store;
use crate::KeyRange;

/// Number of keys for which the read of one value counts, because it may have a megabyte.
const VALUE_WORK: usize = 8;

#[doc(hidden)]
impl Store {
    /// Returns a writer that continues this one. This one must not write until it has [joined](Self::join) the fork.
    ///
    /// # Panics
    /// A write is not published.
    #[must_use]
    pub fn fork(&self) -> Store {
        assert!(
            self.unpublished.is_empty(),
            "a fork begins between two batches"
        );
        Store {
            shared: Arc::clone(&self.shared),
            unpublished: Vec::new(),
            is_fork: true,
            ..*self
        }
    }

    /// Takes over the writes of a fork. They are not published yet.
    ///
    /// # Panics
    /// The fork belongs to another store, or this one has written meanwhile.
    pub fn join(&mut self, mut fork: Store) {
        let forked_at = fork
            .unpublished
            .first()
            .map_or(fork.current, |first| first.main - 1);
        assert!(
            Arc::ptr_eq(&self.shared, &fork.shared) && self.current == forked_at,
            "the store has changed since the fork"
        );
        self.unpublished.append(&mut fork.unpublished);
        (self.current, self.poisoned) = (fork.current, fork.poisoned);
    }

    /// Returns the work of a deletion, in keys.
    pub fn delete_work(&self, request: &DeleteRangeRequest) -> usize {
        self.range_work(&request.key, &request.range_end, request.prev_kv)
    }

    fn range_work(&self, key: &Bytes, range_end: &Bytes, reads_values: bool) -> usize {
        let weight = if reads_values { VALUE_WORK } else { 1 };
        self.key_count(key, range_end).saturating_mul(weight)
    }

    /// Returns the number of keys in a range, without visiting them. A single key counts even if it does not exist.
    fn key_count(&self, key: &Bytes, range_end: &Bytes) -> usize {
        if range_end.is_empty() {
            return 1;
        }
        let count = self
            .shared
            .index
            .read()
            .count(&KeyRange::from_wire(key, range_end), self.current);
        count.unwrap_or(usize::MAX)
    }

    /// Returns the work of the reads and deletions in both branches of a transaction, in keys.
    pub fn txn_work(&self, request: &TxnRequest) -> usize {
        let compares = request.compare.iter().map(|compare| {
            let reads_values = matches!(
                compare.target(),
                CompareTarget::Value | CompareTarget::Lease
            );
            self.range_work(&compare.key, &compare.range_end, reads_values)
        });
        let ops = request
            .success
            .iter()
            .chain(&request.failure)
            .map(|op| match &op.request {
                // Any number of keys may have been deleted since that revision.
                Some(Request::RequestRange(range))
                    if range.revision > 0 && !range.range_end.is_empty() =>
                {
                    usize::MAX
                }
                Some(Request::RequestRange(range)) => {
                    self.range_work(&range.key, &range.range_end, !range.count_only)
                }
                Some(Request::RequestDeleteRange(delete)) => self.delete_work(delete),
                Some(Request::RequestPut(put)) => {
                    VALUE_WORK * usize::from(put.prev_kv || put.ignore_value || put.ignore_lease)
                }
                Some(Request::RequestTxn(nested)) => self.txn_work(nested),
                None => 0,
            });
        compares.chain(ops).fold(0, usize::saturating_add)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if !self.is_fork {
            self.shared.is_closed.store(true, Ordering::Relaxed);
        }
    }
}
