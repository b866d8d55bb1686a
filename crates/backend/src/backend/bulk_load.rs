//! Bulk load of a new file.

use std::sync::Arc;

use super::Backend;
use crate::error::Error;
use crate::revision::Revision;
use crate::state::Applied;
use crate::table::{Table, TableRow, is_consistent_index_key};

impl Backend {
    /// Begins a bulk load into a new file: no write waits for the disk. A crash leaves an unusable file, so the file needs a
    /// temporary name. The first flush or maintenance transaction ends the bulk load and makes the whole file durable.
    ///
    /// # Panics
    /// A log entry was applied before.
    pub fn begin_bulk_load(&self) {
        let writer = self.shared.writer.lock();
        assert!(self.is_new(), "a file in use is filled");
        writer.file.pages().set_bulk_loading(true);
    }

    /// Returns true if no log entry was ever applied to this database.
    fn is_new(&self) -> bool {
        self.shared.view.read().applied == Applied::default()
    }

    /// Writes the data of a bulk load to the disk while another thread appends more, so that less is left to write at the end.
    /// Does nothing if an earlier write failed.
    ///
    /// # Errors
    /// [`Error::Io`]. Nothing more can be written then.
    pub fn write_back(&self) -> Result<(), Error> {
        let file = Arc::clone(self.shared.view.read().snapshot.file());
        file.pages().write_back()
    }

    /// Appends rows to a new file in one transaction, without the memtables. Each row must come after all rows of its table.
    ///
    /// # Errors
    /// Same as [`MaintenanceTxn::commit`](crate::MaintenanceTxn::commit), and [`Error::Corrupt`] if the rows are not in order.
    ///
    /// # Panics
    /// A log entry was applied before, a row is the consistent index or its term, or a key of [`Table::Key`] is not a revision.
    ///
    /// # Durability
    /// All rows are on disk when this returns, unless the file is being bulk-loaded.
    pub fn append_rows(&self, rows: &[TableRow]) -> Result<(), Error> {
        let shared = &*self.shared;
        let mut writer = shared.writer.lock();
        assert!(self.is_new(), "rows are appended to a file in use");
        let mut newest = None;
        for (table, key, _) in rows {
            assert!(
                !is_consistent_index_key(*table, key),
                "an appended row is the consistent index"
            );
            if *table == Table::Key {
                let (revision, _) =
                    Revision::from_table_key(key).expect("a key of table key is a revision");
                newest = Some(revision);
            }
        }
        let (guard, snapshot) =
            shared.write_file(&mut writer, |file, state| file.append(rows, state))?;
        // The new snapshot is published to readers. A panic before `disarm` poisons the backend.
        let mut view = shared.view.write();
        let old_snapshot = std::mem::replace(&mut view.snapshot, snapshot);
        view.durable = writer.state;
        view.sequence += 1;
        view.last_revision = newest.or(view.last_revision);
        view.flushed_revision = newest.or(view.flushed_revision);
        drop(view);
        guard.disarm();
        // The old snapshot is freed only now, without the view's lock.
        drop(old_snapshot);
        Ok(())
    }
}
