//! The writer of the key-value store.
//!
//! A write takes the next revision, adds it to the key's entry in the index, and puts the record into the batch's transaction.
//! The member calls [`Store::publish`] after each batch. That shows the writes to readers, and appends their events to the
//! [`EventLog`](crate::EventLog), a bounded list of the newest revisions. The raft loop then wakes the watch drivers of the
//! connection threads that watch the changed keys, which read this log (`rpc/src/service/watch_driver.rs`).
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_backend::{ApplyTxn, Backend, LastChange, Table};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

use crate::compaction::{CompactionJob, SCHEDULED_KEY, encode_compact_revision};
use crate::reader::Reader;
use crate::response_limit::{ResponseBudget, WriteResult};
use crate::restore::{KeyIndexBuilder, restore};
use crate::shared::Shared;
use crate::txn::{OpResult, PreCheck, TxnPath, TxnResult};
use crate::view::ReadLimit;
use crate::visible_revisions::VisibleRevisions;
use crate::write_results::{DeleteResult, LeaseChanges, PutResult};
use crate::write_set::WriteSet;
use crate::{Error, EventKind, EventLog, KeyRange, Options, RevisionEvents};

mod fork;
mod operations;
mod work;

use work::MeteredRecords;
pub use work::WorkMeter;

/// The only writer of the store. It runs on the thread that applies the log.
///
/// All writes of a batch go through one [`ApplyTxn`] and see each other. Readers and watchers see them together, after
/// [`Store::publish`]. If a request fails before its first change, nothing has changed. Only errors of the backend or damaged
/// data can cause a failure after that. Such a failure poisons the store, and so does a transaction that is dropped
/// after it has changed the store. All later writes then return [`Error::Poisoned`].
///
/// A write panics if its transaction belongs to another backend.
#[derive(Debug)]
pub struct Store {
    shared: Arc<Shared>,
    /// Revision of the newest write, even if it is not published.
    current: i64,
    /// Newest compact revision, even if it is not published; -1 if there is none.
    compact: i64,
    /// Events that are not published yet.
    unpublished: Vec<Arc<RevisionEvents>>,
    /// Compaction that was not finished before the restart.
    pending: Option<Compaction>,
    poisoned: bool,
    last_change: LastChange,
    is_fork: bool,
}

/// A transaction that a [`WorkMeter`] has interrupted between two operations.
pub struct PartialTxn {
    set: WriteSet,
    path: TxnPath,
    /// Results of the finished operations.
    responses: Vec<OpResult>,
}

#[derive(Clone, Copy, Debug)]
struct Compaction {
    revision: i64,
    previous: i64,
}

impl Store {
    /// Restores the store from the backend's tables. Also returns the lease of each key that has one, in key order.
    ///
    /// # Errors
    /// The backend fails, or a row is damaged or out of order.
    pub fn restore(
        backend: &Backend,
        options: Options,
    ) -> Result<(Store, Vec<(Bytes, LeaseId)>), Error> {
        Store::restore_with_index(backend, options, None)
    }

    /// Restores the store like [`restore`](Store::restore), with an index built while the rows were loaded into the backend.
    ///
    /// The index is used only if the backend is fully flushed and has the same newest row. Otherwise the rows are read again.
    ///
    /// # Errors
    /// Same as [`restore`](Store::restore).
    pub fn restore_with_index(
        backend: &Backend,
        options: Options,
        index_builder: Option<KeyIndexBuilder>,
    ) -> Result<(Store, Vec<(Bytes, LeaseId)>), Error> {
        let restored = restore(backend, &options, index_builder)?;
        let shared = Shared {
            backend: backend.clone(),
            index: RwLock::new(restored.index),
            revisions: VisibleRevisions::new(restored.current, restored.compact),
            event_log: EventLog::new(restored.current, options.event_log_bytes_max),
            hashes: crate::hash::StoredHashes::default(),
            obsolete_rows: Mutex::default(),
            finished_compaction: AtomicI64::new(restored.finished),
            is_closed: AtomicBool::new(false),
            options,
        };
        // A compaction that was requested but has not finished must run again.
        let pending = (restored.compact > restored.finished).then_some(Compaction {
            revision: restored.compact,
            previous: restored.finished,
        });
        let store = Store {
            shared: Arc::new(shared),
            current: restored.current,
            compact: restored.compact,
            unpublished: Vec::new(),
            pending,
            poisoned: false,
            last_change: LastChange::default(),
            is_fork: false,
        };
        Ok((store, restored.leases))
    }

    /// Returns a reader of the published state.
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.shared))
    }

    /// Returns the revision of the newest write, even if it is not published.
    pub fn current_revision(&self) -> i64 {
        self.current
    }

    /// Returns the changes of the newest write, unless it is published.
    pub fn newest_events(&self) -> Option<&Arc<RevisionEvents>> {
        self.unpublished.last()
    }

    /// Writes a key.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`], then [`Error::KeyNotFound`] if a missing key is to keep its value or lease. Nothing changes.
    pub fn put(
        &mut self,
        txn: &mut ApplyTxn,
        request: &PutRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<PutResult, Error> {
        self.put_metered(
            txn,
            &WorkMeter::unlimited(),
            request,
            lease_exists,
            Some(ReadLimit::NONE),
        )
        .map(|written| written.result)
    }

    /// Writes a key like [`Store::put`], and counts the work. It reads data for the response only within `response_limit`; the write
    /// happens even if that is exceeded. With `None`, no data is read, because no client waits for the response.
    ///
    /// # Errors
    /// Also [`Error::Interrupted`]. Nothing has changed then.
    pub fn put_metered(
        &mut self,
        txn: &mut ApplyTxn,
        meter: &WorkMeter,
        request: &PutRequest,
        lease_exists: impl Fn(i64) -> bool,
        response_limit: Option<ReadLimit>,
    ) -> Result<WriteResult<PutResult>, Error> {
        let mut set = self.begin(txn, response_limit)?;
        if request.lease != 0 && !lease_exists(request.lease) {
            return Err(Error::LeaseNotFound);
        }
        let outcome = self.put_key(MeteredRecords::new(txn, meter), &mut set, request);
        self.finish(txn, set, outcome, |prev, changes| PutResult {
            revision: changes.revision,
            prev,
            changes,
        })
    }

    /// Deletes the keys of a range.
    ///
    /// # Errors
    /// Only errors that poison the store.
    pub fn delete_range(
        &mut self,
        txn: &mut ApplyTxn,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteResult, Error> {
        self.delete_range_metered(txn, &WorkMeter::unlimited(), request, Some(ReadLimit::NONE))
            .map(|written| written.result)
    }

    /// Deletes keys like [`Store::delete_range`], with the meter and the limit of [`Store::put_metered`].
    ///
    /// # Errors
    /// Also [`Error::Interrupted`]. Nothing has changed then.
    pub fn delete_range_metered(
        &mut self,
        txn: &mut ApplyTxn,
        meter: &WorkMeter,
        request: &DeleteRangeRequest,
        response_limit: Option<ReadLimit>,
    ) -> Result<WriteResult<DeleteResult>, Error> {
        let mut set = self.begin(txn, response_limit)?;
        let outcome = self.delete(MeteredRecords::new(txn, meter), &mut set, request);
        self.finish(txn, set, outcome, |(deleted, prevs), changes| {
            DeleteResult {
                revision: changes.revision,
                deleted,
                prevs,
                changes,
            }
        })
    }

    /// Deletes single keys, all at one revision, for example because their lease expired. Keys that do not exist are ignored.
    ///
    /// # Errors
    /// Only errors that poison the store.
    pub fn delete_keys(
        &mut self,
        txn: &mut ApplyTxn,
        keys: &[Bytes],
    ) -> Result<LeaseChanges, Error> {
        let mut set = self.begin(txn, None)?;
        let mut ranges = keys.iter().cloned().map(KeyRange::single);
        let outcome = ranges.try_for_each(|range| self.add_tombstones(&mut set, &range).map(drop));
        self.finish(txn, set, outcome, |(), changes| changes)
            .map(|written| written.result)
    }

    /// Runs a transaction. First it evaluates all compares, including nested ones, and checks the chosen operations, both
    /// against the state before the transaction. Then it runs the operations in order; each sees the earlier changes.
    ///
    /// # Errors
    /// [`Error::FutureRevision`] and [`Error::Compacted`] from ranges, [`Error::LeaseNotFound`] and [`Error::KeyNotFound`] from
    /// puts. Nothing is changed then.
    pub fn txn(
        &mut self,
        txn: &mut ApplyTxn,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
    ) -> Result<TxnResult, Error> {
        let meter = WorkMeter::unlimited();
        self.txn_metered(
            txn,
            &meter,
            request,
            lease_exists,
            Some(ReadLimit::NONE),
            &mut None,
        )
        .map(|written| written.result)
    }

    /// Runs a transaction like [`Store::txn`], with the meter and the limit of [`Store::put_metered`]. The limit covers all operations
    /// together, including nested ones. Continues `partial` if there is one.
    ///
    /// # Errors
    /// Also [`Error::Interrupted`]. The finished operations are then in the index and in `partial`, but not in `txn`, so the earlier
    /// writes can be committed and published. The next write of this store or its fork must continue the transaction.
    ///
    /// # Panics
    /// Another write has come between.
    pub fn txn_metered(
        &mut self,
        txn: &mut ApplyTxn,
        meter: &WorkMeter,
        request: &TxnRequest,
        lease_exists: impl Fn(i64) -> bool,
        response_limit: Option<ReadLimit>,
        partial: &mut Option<Box<PartialTxn>>,
    ) -> Result<WriteResult<TxnResult>, Error> {
        let records = MeteredRecords::new(txn, meter);
        let PartialTxn {
            mut set,
            mut path,
            mut responses,
        } = match partial.take() {
            Some(partial) => *partial,
            None => {
                let set = self.begin(txn, response_limit)?;
                self.begin_txn(records, set, request, &lease_exists)?
            }
        };
        assert_eq!(
            set.main,
            self.current + 1,
            "a write has overtaken a transaction"
        );
        // The checks, or an interrupted run, have advanced `path`. `execute` begins at the first transaction again, and
        // skips the operations that have a result in `responses`.
        path.rewind();
        let outcome = self.execute(records, &mut set, request, &mut path, &mut responses);
        if matches!(outcome, Err(Error::Interrupted)) {
            *partial = Some(Box::new(PartialTxn {
                set,
                path,
                responses,
            }));
            return Err(Error::Interrupted);
        }
        self.finish(txn, set, outcome, |succeeded, changes| TxnResult {
            revision: changes.revision,
            succeeded,
            responses,
            changes,
        })
    }

    /// Moves the compact revision. Readers see it after [`Store::publish`]. The returned job removes the compacted revisions.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the revision is not above the compact revision, [`Error::FutureRevision`] if it is above the
    /// current one. Nothing is changed then.
    ///
    /// # Durability
    /// The compact revision is stored with the batch. So after a restart it is never lower than the published one.
    pub fn compact(&mut self, txn: &mut ApplyTxn, revision: i64) -> Result<CompactionJob, Error> {
        self.check_usable(txn)?;
        if revision <= self.compact {
            return Err(Error::Compacted);
        }
        if revision > self.current {
            return Err(Error::FutureRevision);
        }
        let previous = self.compact;
        txn.put(
            Table::Meta,
            SCHEDULED_KEY.as_bytes(),
            encode_compact_revision(revision),
        );
        self.compact = revision;
        // From now on, dropping `txn` poisons the store. The job also waits until this transaction is flushed.
        self.last_change.record(txn);
        let shared = Arc::clone(&self.shared);
        let keeps_hash = true;
        Ok(CompactionJob::new(
            shared,
            revision,
            previous,
            keeps_hash,
            self.last_change.clone(),
        ))
    }

    /// Returns the compaction that a restart interrupted, if there is one.
    pub fn pending_compaction(&self) -> Option<CompactionJob> {
        let Compaction { revision, previous } = self.pending?;
        // The interrupted job may have deleted rows that the hash would cover.
        let keeps_hash = false;
        Some(CompactionJob::new(
            Arc::clone(&self.shared),
            revision,
            previous,
            keeps_hash,
            // The store may have been restored from a request that is not flushed yet.
            self.shared.backend.unflushed_change(),
        ))
    }

    /// Makes all changes up to now visible to readers, then to watchers. Call it after the batch is committed.
    ///
    /// # Panics
    /// The transaction with the last change is still open, or was dropped. Nothing is published then.
    #[track_caller]
    pub fn publish(&mut self) {
        self.last_change.assert_committed();
        // A client may read as soon as it gets an event, so readers must see the changes first.
        let show_to_readers = || self.shared.revisions.publish(self.current, self.compact);
        let events = std::mem::take(&mut self.unpublished);
        self.shared.event_log.publish(events, show_to_readers);
    }

    /// Fails if the store is poisoned. Panics if the transaction belongs to another backend.
    fn check_usable(&self, txn: &ApplyTxn) -> Result<(), Error> {
        assert!(
            txn.belongs_to(&self.shared.backend),
            "the transaction belongs to another backend than the store"
        );
        if self.poisoned || self.last_change.is_dropped() {
            Err(Error::Poisoned)
        } else {
            Ok(())
        }
    }

    /// Begins a write at the next main revision, which is used only if a key changes.
    fn begin(&self, txn: &ApplyTxn, response_limit: Option<ReadLimit>) -> Result<WriteSet, Error> {
        self.check_usable(txn)?;
        Ok(WriteSet {
            main: self.current + 1,
            next_sub: 0,
            events: Vec::with_capacity(1),
            changes: LeaseChanges::default(),
            response_budget: ResponseBudget::new(response_limit),
        })
    }

    /// Evaluates the compares of a transaction, and checks the chosen operations. Returns the transaction ready to run,
    /// with no operation finished.
    fn begin_txn(
        &self,
        records: MeteredRecords<'_>,
        set: WriteSet,
        request: &TxnRequest,
        lease_exists: &dyn Fn(i64) -> bool,
    ) -> Result<PartialTxn, Error> {
        self.view(records, |view| {
            let mut path = TxnPath::from_compares(view, self.current, request)?;
            PreCheck::new(view, self.current, self.compact, lease_exists)
                .check(request, &mut path)?;
            Ok(PartialTxn {
                set,
                path,
                responses: Vec::new(),
            })
        })
    }

    /// Ends a write whose operations had this `outcome`. If it changed keys, adds its records to the batch, advances
    /// the current revision, and queues its events for `publish`. `to_result` builds the result. A failure after the
    /// first change poisons the store.
    fn finish<R, T>(
        &mut self,
        txn: &mut ApplyTxn,
        mut set: WriteSet,
        outcome: Result<R, Error>,
        to_result: impl FnOnce(R, LeaseChanges) -> T,
    ) -> Result<WriteResult<T>, Error> {
        let has_changes = set.next_sub > 0;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                // The changes before the failure are in the index, and cannot be undone.
                self.poisoned = has_changes;
                return Err(error);
            }
        };
        if has_changes {
            // From now on, dropping `txn` poisons the store.
            self.last_change.record(txn);
            for event in &set.events {
                let is_tombstone = event.kind == EventKind::Delete;
                txn.put_revision(event.revision, is_tombstone, event.record.clone());
            }
            set.dedup_lease_changes();
            self.current = set.main;
            self.unpublished.push(Arc::new(RevisionEvents {
                main: set.main,
                events: set.events,
            }));
        }
        set.changes.revision = self.current;
        Ok(WriteResult {
            result: to_result(outcome, set.changes),
            is_answer_too_large: set.response_budget.is_too_large,
        })
    }
}
