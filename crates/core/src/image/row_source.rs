//! Sources from which a new database is filled: an image, or the database file of another member.
use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use quorate_backend::{Backend, ReadTxn, Table};
use quorate_snap::ImageReader;

use super::ImageError;

/// Divisor of the backend's scan step. Fewer rows are read at once, because each may be as large as a request.
const STEP_DIVISOR: usize = 32;

/// Keys and values of a table in order. It ends after its first error.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), ImageError>> + Send + 'a>;

/// Tables with their rows.
pub(super) trait RowSource: Sync {
    /// Returns the tables, ordered by name. Fails if one is unknown.
    fn tables(&self) -> Result<Vec<Table>, ImageError>;
    fn table_rows(&self, table: Table) -> Rows<'_>;
}

impl RowSource for ImageReader {
    fn tables(&self) -> Result<Vec<Table>, ImageError> {
        let table = |name: &[u8]| {
            let mut tables = Table::ALL.into_iter();
            let unknown = || ImageError::UnknownBucket(String::from_utf8_lossy(name).into_owned());
            tables
                .find(|table| table.name().as_bytes() == name)
                .ok_or_else(unknown)
        };
        self.buckets().map(table).collect()
    }

    fn table_rows(&self, table: Table) -> Rows<'_> {
        Box::new(self.rows(table.name().as_bytes()).map(|row| Ok(row?)))
    }
}

impl RowSource for Backend {
    fn tables(&self) -> Result<Vec<Table>, ImageError> {
        Ok(Table::ALL.to_vec())
    }

    fn table_rows(&self, table: Table) -> Rows<'_> {
        match self.read() {
            Ok(txn) => Box::new(TableRows {
                txn,
                table,
                from: Some(Bound::Unbounded),
                read: VecDeque::new(),
            }),
            Err(error) => Box::new(std::iter::once(Err(error.into()))),
        }
    }
}

/// Rows of one table of a database.
struct TableRows {
    txn: ReadTxn,
    table: Table,
    /// Start of the next step; `None` at the end.
    from: Option<Bound<Bytes>>,
    read: VecDeque<(Bytes, Bytes)>,
}

impl Iterator for TableRows {
    type Item = Result<(Bytes, Bytes), ImageError>;

    /// Returns the next row. Rows are read from the database in steps and buffered.
    fn next(&mut self) -> Option<Self::Item> {
        if self.read.is_empty() {
            let from = self.from.take()?;
            let from = from.as_ref().map(Bytes::as_ref);
            let step_rows = self.txn.scan_step_rows().div_ceil(STEP_DIVISOR);
            self.read = match self.txn.scan(self.table, from, step_rows) {
                Ok(rows) => rows.into(),
                Err(error) => return Some(Err(error.into())),
            };
            // An empty step ends the table, and leaves `self.from` at `None`.
            let (last_key, _) = self.read.back()?;
            self.from = Some(Bound::Excluded(last_key.clone()));
        }
        self.read.pop_front().map(Ok)
    }
}
