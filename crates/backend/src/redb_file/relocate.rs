//! The reads and writes of a relocation.

use super::{LIVE_BYTES, RedbFile};
use crate::chunk_usage::ChunkUsage;
use crate::error::Error;
use crate::revision::RevisionKey;
use crate::state::StateRow;
use crate::table::Table;
use bytes::Bytes;
use redb::ReadableDatabase;
use std::ops::Bound;

impl RedbFile {
    /// Adds the next chunks to `usage`. Returns true if more follow.
    pub(crate) fn read_chunk_usage(&self, usage: &mut ChunkUsage) -> Result<bool, Error> {
        if !self.has_chunks() {
            return Ok(false);
        }
        let mut read = || -> Result<bool, redb::Error> {
            let table = self.database.begin_read()?.open_table(LIVE_BYTES)?;
            let from = usage.last().map_or(Bound::Unbounded, Bound::Excluded);
            let mut rows = table.range::<u64>((from, Bound::Unbounded))?;
            for row in rows.by_ref().take(self.pages().thresholds().scan_step_rows) {
                let (number, live_bytes) = row?;
                usage.push(number.value(), live_bytes.value());
            }
            Ok(rows.next().transpose()?.is_some())
        };
        // Damage in this table loses no row, so it is only reported, and not recorded as a damaged page.
        let read = read().map_err(|error| self.storage.convert_error(error));
        read.inspect_err(|error| self.pages().damage().report_page(error))
    }

    /// Stores existing rows of table `key` again, which moves their large values into new chunks. The state row does
    /// not change.
    pub(crate) fn rewrite(
        &self,
        rows: &[(RevisionKey, Bytes)],
        mut state: StateRow,
    ) -> Result<StateRow, Error> {
        let rows = rows.iter().map(|(key, record)| (key, Some(record)));
        self.write(|txn| self.write_rows(txn, Table::Key, rows, &mut state))?;
        Ok(state)
    }
}
