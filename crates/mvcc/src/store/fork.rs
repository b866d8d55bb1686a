//! Forks of the store, which make a long write on another thread.
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_backend::ApplyTxn;
use quorate_proto::etcdserverpb::request_op::Request;

use super::operations::{read_key, read_keys};
use super::{MeteredRecords, Store, WorkMeter};
use crate::compare::all_hold;
use crate::range::{CountMode, read_range};
use crate::txn::branch;
use crate::view::{ReadError, View};
use crate::{Error, KeyRange};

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
            last_change: self.last_change.clone(),
            is_fork: true,
            ..*self
        }
    }

    /// Takes over the writes of a fork. They are not published yet.
    ///
    /// # Panics
    /// The fork belongs to another store, or this one has written meanwhile.
    pub fn join(&mut self, mut fork: Store) {
        // The revision at the time of the fork is the one before the fork's first write.
        let forked_at = fork
            .unpublished
            .first()
            .map_or(fork.current, |first| first.main - 1);
        assert!(
            Arc::ptr_eq(&self.shared, &fork.shared) && self.current == forked_at,
            "the store has changed since the fork"
        );
        self.unpublished.append(&mut fork.unpublished);
        self.current = fork.current;
        self.poisoned = fork.poisoned;
        self.last_change = std::mem::take(&mut fork.last_change);
    }

    /// Loads the values that a write would read now into the backend's cache. `has_response` is true if a client waits
    /// for the response; otherwise the values that only the response needs are left out.
    ///
    /// # Errors
    /// [`Error::Interrupted`] at the meter's limit, or the error of a read.
    pub fn read_ahead(
        &self,
        txn: &ApplyTxn,
        meter: &WorkMeter,
        request: &Request,
        has_response: bool,
    ) -> Result<(), Error> {
        let records = MeteredRecords::new(txn, meter);
        self.view(records, |view| {
            self.read_values(view, request, has_response)
        })
    }

    /// Does `read_ahead` for one operation: reads the values that it needs, and drops them.
    fn read_values(
        &self,
        view: &View<'_>,
        request: &Request,
        has_response: bool,
    ) -> Result<(), ReadError> {
        let at = self.current;
        match request {
            Request::RequestPut(put)
                if put.ignore_value || put.ignore_lease || (put.prev_kv && has_response) =>
            {
                read_key(view, &put.key, at).map(drop)
            }
            Request::RequestDeleteRange(delete) if delete.prev_kv && has_response => {
                let range = KeyRange::from_wire(&delete.key, &delete.range_end);
                read_keys(view, &range, at).map(drop)
            }
            Request::RequestRange(range) if has_response => {
                read_range(view, range, at, self.compact, CountMode::Fetched).map(drop)
            }
            Request::RequestTxn(txn) => {
                let succeeded = all_hold(view, at, &txn.compare)?;
                for op in branch(txn, succeeded) {
                    if let Some(request) = &op.request {
                        self.read_values(view, request, has_response)?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if !self.is_fork {
            self.shared.is_closed.store(true, Ordering::Relaxed);
        }
    }
}
