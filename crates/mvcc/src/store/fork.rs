//! Forks of the store, which make a long write on another thread.
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_proto::etcdserverpb::TxnRequest;
use quorate_proto::etcdserverpb::request_op::Request;

use super::Store;
use crate::KeyRange;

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

    /// Returns the number of keys in a range, without visiting them. A single key counts even if it does not exist.
    pub fn key_count(&self, key: &Bytes, range_end: &Bytes) -> usize {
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

    /// Returns the most keys that a transaction may read or delete, in both branches together.
    pub fn txn_key_count(&self, request: &TxnRequest) -> usize {
        let compares = request
            .compare
            .iter()
            .map(|compare| self.key_count(&compare.key, &compare.range_end));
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
                Some(Request::RequestRange(range)) => self.key_count(&range.key, &range.range_end),
                Some(Request::RequestDeleteRange(delete)) => {
                    self.key_count(&delete.key, &delete.range_end)
                }
                Some(Request::RequestPut(put)) => {
                    usize::from(put.prev_kv || put.ignore_value || put.ignore_lease)
                }
                Some(Request::RequestTxn(nested)) => self.txn_key_count(nested),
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
