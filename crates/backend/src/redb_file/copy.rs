//! Writes to a new file: the copy of a defragmentation, and a bulk load.

use super::{FileTxn, RedbFile, write_state};
use crate::error::Error;
use crate::options::Options;
use crate::paged_file::PagedFile;
use crate::state::{Applied, StateRow};
use crate::table::{Table, TableRow};
use bytes::Bytes;
use quorate_disk::Disk;
use std::path::Path;
use std::sync::Arc;

impl RedbFile {
    /// Creates an empty database at `path` for a copy of this one, and returns it with its state row. Overwrites an existing
    /// file.
    pub(crate) fn begin_copy(
        &self,
        disk: &dyn Disk,
        path: &Path,
        options: &Options,
    ) -> Result<(RedbFile, StateRow), Error> {
        let pages = PagedFile::create(disk, path, self.pages().identity())?;
        // The copy will replace this file, so it takes over its path, its cache and its thresholds.
        let pages = Arc::new(pages.with_path(self.pages().path()));
        let mut file = RedbFile::with_pages(pages, options)?;
        file.nodes = Arc::clone(&self.nodes);
        file.pages().set_thresholds(self.pages().thresholds());
        let state = file.make_tables()?;
        Ok((file, state))
    }

    /// Updates the `changed` rows in the copy, appends `rows` to their tables, and returns the new state row. Only the
    /// last call passes `applied`, the log position that the finished copy has.
    pub(crate) fn copy(
        &self,
        changed: &[(Table, Bytes, Option<Bytes>)],
        rows: &[TableRow],
        applied: Option<Applied>,
        before: StateRow,
    ) -> Result<StateRow, Error> {
        let mut state = before;
        self.write(|txn| {
            for run in changed.chunk_by(|(table, ..), (next_table, ..)| table == next_table) {
                let Some((table, ..)) = run.first() else {
                    continue;
                };
                let rows = run.iter().map(|(_, key, value)| (key, value.as_ref()));
                self.write_rows(txn, *table, rows, &mut state)?;
            }
            self.append_to_tables(txn, rows, &mut state)?;
            if let Some(applied) = applied {
                state.applied = applied;
                // A defragmentation resets the size that quotas use. `write_state` raises it to the size in use.
                state.high_water_bytes = 0;
                self.write_applied(txn, &mut state)?;
            }
            write_state(txn, &mut state)
        })?;
        Ok(state)
    }

    /// Appends rows and returns the new state row. Each row must come after all rows of its table.
    pub(crate) fn append(&self, rows: &[TableRow], before: StateRow) -> Result<StateRow, Error> {
        let mut state = before;
        self.write(|txn| {
            self.append_to_tables(txn, rows, &mut state)?;
            write_state(txn, &mut state)
        })?;
        Ok(state)
    }

    /// Appends each run of rows with the same table to that table.
    fn append_to_tables(
        &self,
        txn: &mut FileTxn<'_>,
        rows: &[TableRow],
        state: &mut StateRow,
    ) -> Result<(), redb::Error> {
        for run in rows.chunk_by(|(table, ..), (next_table, ..)| table == next_table) {
            let Some((table, ..)) = run.first() else {
                continue;
            };
            let rows = run.iter().map(|(_, key, value)| (key, value));
            self.append_rows(txn, *table, rows, state)?;
        }
        Ok(())
    }
}
