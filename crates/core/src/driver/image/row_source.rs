//! Sources from which a new database is filled: an image, or the database file of another member.
use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use quorate_backend::{Backend, ReadTxn, Table, TableRow};
use quorate_snap::ImageReader;

use super::ImageError;

/// Divisor of the backend's scan step. Fewer rows are read at once, because each may be as large as a request.
const STEP_DIVISOR: usize = 32;

/// Rows by table and key. The caller stops at the first error.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<TableRow, ImageError>> + Send + 'a>;

/// Tables with their rows.
pub(super) trait RowSource: Sync {
    /// Returns all rows, and checks each page that it reads for them. Fails if a table is unknown.
    fn table_rows(&self) -> Result<Rows<'_>, ImageError>;
}

impl RowSource for ImageReader {
    fn table_rows(&self) -> Result<Rows<'_>, ImageError> {
        let table = |name: &[u8]| {
            let mut tables = Table::ALL.into_iter();
            let unknown = || ImageError::UnknownBucket(String::from_utf8_lossy(name).into_owned());
            tables
                .find(|table| table.name().as_bytes() == name)
                .ok_or_else(unknown)
        };
        let tables: Vec<Table> = self.buckets().map(table).collect::<Result<_, _>>()?;
        Ok(Box::new(self.all_rows().map(move |row| {
            let (bucket, key, value) = row?;
            Ok((tables[bucket], key, value))
        })))
    }
}

impl RowSource for Backend {
    fn table_rows(&self) -> Result<Rows<'_>, ImageError> {
        let mut tables = Vec::new();
        for table in Table::ALL {
            tables.push(TableRows {
                txn: self.read()?,
                table,
                from: Some(Bound::Unbounded),
                read: VecDeque::new(),
            });
        }
        Ok(Box::new(tables.into_iter().flatten()))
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
    type Item = Result<TableRow, ImageError>;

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
        let (key, value) = self.read.pop_front()?;
        Some(Ok((self.table, key, value)))
    }
}
