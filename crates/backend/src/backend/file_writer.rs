//! Commits to the file: flushes and maintenance transactions.

use super::damaged_file::forget_deleted_values;
use super::{NOTHING_PENDING, Shared};
use crate::error::Error;
use crate::maintenance::MaintenanceWork;
use crate::memtable::Memtable;
use crate::redb_file::{RedbFile, Snapshot};
use crate::state::{Applied, StateRow};
use crate::table::Table;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Most attempts of a write during which reads fail.
const WRITE_ATTEMPTS_MAX: usize = 8;

/// The file and the state that its writer needs.
pub(super) struct FileWriter {
    /// The state row as stored in the file.
    pub(super) state: StateRow,
    pub(super) file: Arc<RedbFile>,
    /// Rows changed since the last step of the running defragmentation.
    pub(super) changed_rows: Option<ChangedRows>,
}

/// Keys of rows that were written or deleted, without appended revisions.
#[derive(Default)]
pub(super) struct ChangedRows {
    pub(super) rows: BTreeSet<(Table, Bytes)>,
    rows_max: usize,
    /// True if there were too many keys to record.
    pub(super) overflowed: bool,
}

impl ChangedRows {
    /// Creates an empty set with the limit of `file`.
    pub(super) fn new(file: &RedbFile) -> Self {
        Self {
            rows_max: file.pages().thresholds().changed_rows_max,
            ..Self::default()
        }
    }

    /// Records a changed key, or sets `overflowed` if `rows_max` keys are recorded already.
    fn add(&mut self, table: Table, key: Bytes) {
        if self.rows.len() < self.rows_max {
            self.rows.insert((table, key));
        } else {
            self.overflowed = true;
        }
    }

    /// Records the keys that flushed memtables wrote or deleted, in all tables but `key`.
    fn add_memtables(&mut self, memtables: &[Arc<Memtable>]) {
        for memtable in memtables {
            let data = memtable.read();
            for table in Table::ALL {
                for (key, _) in data.newest(table) {
                    self.add(table, key.clone());
                }
            }
        }
    }

    /// Records the keys that a maintenance transaction writes or deletes.
    fn add_work(&mut self, work: &MaintenanceWork) {
        for (table, key) in work.writes.keys() {
            self.add(*table, key.clone());
        }
        for (rev, tombstone) in &work.deleted {
            let key = rev.table_key(*tombstone);
            self.add(Table::Key, Bytes::copy_from_slice(key.as_bytes()));
        }
    }
}

/// Poisons the backend when it is dropped, unless it was disarmed. So no write follows one that failed or panicked.
pub(super) struct PoisonGuard<'a> {
    shared: &'a Shared,
    file: Arc<RedbFile>,
    armed: bool,
}

impl<'a> PoisonGuard<'a> {
    pub(super) fn new(shared: &'a Shared, file: &Arc<RedbFile>) -> PoisonGuard<'a> {
        PoisonGuard {
            shared,
            file: Arc::clone(file),
            armed: true,
        }
    }

    /// Drops the guard without poisoning the backend, after the write has succeeded.
    pub(super) fn disarm(mut self) {
        self.armed = false;
    }
}

impl Drop for PoisonGuard<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.shared.poisoned.store(true, Ordering::Release);
            self.file.pages().block_writes();
        }
    }
}

impl Shared {
    /// Writes frozen memtables to the file together with the log position `applied`, and removes them from the view. Returns
    /// `applied`, which is durable then. Also tells a running defragmentation which rows have changed, and forgets
    /// damaged values that no longer exist.
    pub(crate) fn flush(
        &self,
        memtables: &[Arc<Memtable>],
        applied: Applied,
    ) -> Result<Applied, Error> {
        let mut file = self.writer.lock();
        let (guard, snapshot) = self.write_file(&mut file, |engine, state| {
            engine.flush(memtables, applied, state)
        })?;
        forget_deleted_values(&snapshot);
        if let Some(changed_rows) = &mut file.changed_rows {
            changed_rows.add_memtables(memtables);
        }
        let flushed;
        let old;
        {
            let mut view = self.view.write();
            // The old memtables are dropped after the lock is released, since it may take long to free their memory.
            flushed = view.frozen.drain(..memtables.len()).collect::<Vec<_>>();
            old = std::mem::replace(&mut view.snapshot, snapshot);
            view.durable = file.state;
            let last = flushed
                .iter()
                .rev()
                .find_map(|layer| layer.read().last_revision());
            view.flushed_revision = last.or(view.flushed_revision);
            self.pending_main_min
                .store(view.pending_main_min(), Ordering::Release);
        }
        guard.disarm();
        drop((flushed, old));
        Ok(applied)
    }

    /// Commits a maintenance transaction to the file, and updates the memtables and the cache to match it. Also tells a
    /// running defragmentation which rows have changed, and forgets the damaged values that it has deleted.
    pub(crate) fn maintain(&self, work: &MaintenanceWork) -> Result<(), Error> {
        let mut file = self.writer.lock();
        let last_written = work.last_revision();
        assert!(
            last_written.is_none() || self.view.read().pending_main_min() == NOTHING_PENDING,
            "maintenance writes revisions while others are pending"
        );
        let (guard, snapshot) =
            self.write_file(&mut file, |engine, state| engine.maintain(work, state))?;
        forget_deleted_values(&snapshot);
        if let Some(changed_rows) = &mut file.changed_rows {
            changed_rows.add_work(work);
        }
        let old_snapshot;
        {
            let mut view = self.view.write();
            old_snapshot = std::mem::replace(&mut view.snapshot, snapshot);
            view.durable = file.state;
            view.sequence += 1;
            let sequence = view.sequence;
            // A memtable that has the key would hide the new value, and its flush would overwrite it.
            for ((table, key), value) in &work.writes {
                for memtable in view.memtables() {
                    memtable.overwrite(*table, key, value.as_ref(), sequence);
                }
            }
            view.last_revision = view.last_revision.max(last_written);
            view.flushed_revision = view.flushed_revision.max(last_written);
        }
        for revision in work.changed_revisions() {
            file.file.nodes.forget(revision);
        }
        guard.disarm();
        drop(old_snapshot);
        Ok(())
    }

    /// Commits a write to the file and opens a snapshot of the result. `write` gets the old state row and returns the new one.
    ///
    /// An error or a panic poisons the backend, also later until the returned guard is disarmed. The write is retried if it fails
    /// because of a failed read, its own or that of another thread.
    pub(super) fn write_file(
        &self,
        writer: &mut FileWriter,
        write: impl Fn(&RedbFile, StateRow) -> Result<StateRow, Error>,
    ) -> Result<(PoisonGuard<'_>, Arc<Snapshot>), Error> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(Error::Poisoned);
        }
        let guard = PoisonGuard::new(self, &writer.file);
        let before = writer.state;
        let mut attempts = 1;
        loop {
            let error = match self.try_write(writer, before, &write) {
                Ok(snapshot) => return Ok((guard, Arc::new(snapshot))),
                Err(error) => error,
            };
            let damage = writer.file.pages().damage();
            let may_retry = writer.file.has_failed() && !damage.is_fatal();
            if !may_retry || attempts == WRITE_ATTEMPTS_MAX {
                return Err(error);
            }
            // A read that fails again counts as damage. Later attempts then change no chunk of large values, so they
            // need not read a bad page there.
            if attempts > 1 {
                damage.set_found();
            }
            damage.report_page(&error);
            attempts += 1;
        }
    }

    /// Makes one attempt of a write that began at the state row `before`. Opens the file again first if a read has failed.
    fn try_write(
        &self,
        writer: &mut FileWriter,
        before: StateRow,
        write: impl Fn(&RedbFile, StateRow) -> Result<StateRow, Error>,
    ) -> Result<Snapshot, Error> {
        if writer.file.has_failed() {
            writer.file = writer.file.reopen(&self.options)?;
            writer.state = writer.file.read_state()?;
        }
        // An earlier attempt may have failed after its commit, and has then changed the state row. A write that leaves the state
        // row as it is does no harm if it is repeated.
        if writer.state == before {
            writer.state = write(&writer.file, before)?;
        }
        writer.file.snapshot()
    }
}
