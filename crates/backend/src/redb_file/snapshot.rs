//! Reads of the file as of one commit.

use super::chunks::{CHUNKS, ChunkReader, Chunks};
use super::records::{RecordReader, Trees};
use super::{RedbFile, definition};
use crate::backend::debug_assert_may_block;
use crate::error::Error;
use crate::paged_file::corrupt;
use crate::revision::{Revision, RevisionKey, RevisionRow};
use crate::table::Table;
use bytes::Bytes;
use redb::{AccessGuard, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata};
use std::ops::{Bound, ControlFlow, Range};
use std::sync::Arc;

type Rows = ReadOnlyTable<&'static [u8], &'static [u8]>;
/// Result of a function that is called with stored rows.
type Visited = Result<ControlFlow<()>, redb::Error>;

/// All tables as of one commit. Its pages are not reused while the snapshot lives.
pub(crate) struct Snapshot {
    tables: [Rows; Table::COUNT],
    /// `None` if the format of the file has no chunks.
    chunks: Option<Chunks>,
    trees: Trees,
    /// Keeps the file open, since redb's reads fail after it is closed.
    file: Arc<RedbFile>,
}

/// The place of a row's value.
pub(crate) struct ValuePlace {
    pub(crate) key: RevisionKey,
    pub(crate) record_len: usize,
    /// Numbers of its chunks; empty if the value is in the row.
    pub(crate) chunks: Range<u64>,
}

impl RedbFile {
    /// Opens a snapshot of the current state. No write may be in progress.
    pub(crate) fn snapshot(self: &Arc<Self>) -> Result<Snapshot, Error> {
        let open = || -> Result<_, redb::Error> {
            let txn = self.database.begin_read()?;
            // An array of results cannot be collected into an array, so each table is unwrapped alone below.
            let [a, b, c, d, e, f, g, h, i, j] =
                Table::ALL.map(|table| txn.open_table(definition(table.name())));
            let chunks = self.has_chunks().then(|| txn.open_table(CHUNKS));
            Ok(Snapshot {
                tables: [a?, b?, c?, d?, e?, f?, g?, h?, i?, j?],
                chunks: chunks.transpose()?,
                trees: Trees::new(self.pages().commit()),
                file: Arc::clone(self),
            })
        };
        open().map_err(|error| self.storage.convert_error(error))
    }
}

impl Snapshot {
    /// Returns the file that this snapshot reads.
    pub(crate) fn file(&self) -> &Arc<RedbFile> {
        &self.file
    }

    /// Returns a table. Every read begins here.
    fn rows(&self, table: Table) -> &Rows {
        debug_assert_may_block();
        &self.tables[table.slot()]
    }

    /// Returns the value of a key.
    pub(crate) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let read = || -> Result<_, redb::Error> {
            let row = self.rows(table).get(key)?;
            row.map(|row| self.reader(table).into_record(key, row.value()))
                .transpose()
        };
        read().map_err(|error| self.file.storage.convert_read_error(error))
    }

    /// Calls a function with each row of a table from a bound on, until the function breaks.
    pub(crate) fn visit(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        mut visitor: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut reader = self.reader(table);
        self.visit_stored(table, from, |key, stored| {
            Ok(visitor(key, reader.record(key, stored)?))
        })
    }

    /// Calls a function with each revision row from `from` to `to`, without `to`, until the function breaks.
    pub(crate) fn visit_revisions(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut reader = self.reader(Table::Key);
        self.visit_stored_revisions(from, to, |rev, tombstone, stored| {
            let key = rev.table_key(tombstone);
            Ok(visitor(
                rev,
                tombstone,
                reader.record(key.as_bytes(), stored)?,
            ))
        })
    }

    /// Does the same as [`visit_revisions`](Self::visit_revisions), but reads no chunks. The function gets a record that may lack
    /// its value, and the length of the whole record.
    pub(crate) fn visit_heads(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8], usize) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let reader = self.reader(Table::Key);
        self.visit_stored_revisions(from, to, |rev, tombstone, stored| {
            let (head, record_len) = reader.head(stored)?;
            Ok(visitor(rev, tombstone, head, record_len))
        })
    }

    /// Calls a function with the rows from `from` on, while it returns true. Returns the revision of the first row after these.
    pub(crate) fn visit_places(
        &self,
        from: Revision,
        mut visit: impl FnMut(ValuePlace) -> bool,
    ) -> Result<Option<Revision>, Error> {
        let reader = self.reader(Table::Key);
        let mut wants_more = true;
        let mut next = None;
        self.visit_stored_revisions(from, Revision::MAX, |rev, tombstone, stored| {
            if !wants_more {
                next = Some(rev);
                return Ok(ControlFlow::Break(()));
            }
            let key = rev.table_key(tombstone);
            let (record_len, chunks) = reader.extent(stored)?;
            wants_more = visit(ValuePlace {
                key,
                record_len,
                chunks,
            });
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(next)
    }

    /// Returns the record of a revision, also of a tombstone.
    pub(crate) fn revision(&self, rev: Revision) -> Result<Option<Bytes>, Error> {
        self.check_row(rev)?;
        let read = || -> Result<_, redb::Error> {
            let key = rev.table_key(false);
            let Some(row) = self.stored_revision(rev)? else {
                return Ok(None);
            };
            let record = self
                .reader(Table::Key)
                .into_record(key.as_bytes(), row.value())?;
            Ok(Some(record))
        };
        read().map_err(|error| self.file.storage.convert_row_error(error, Some(rev)))
    }

    /// Returns the length of the record of a revision. Reads no large value.
    pub(crate) fn record_len(&self, rev: Revision) -> Result<Option<usize>, Error> {
        self.check_row(rev)?;
        let read = || -> Result<_, redb::Error> {
            let Some(row) = self.stored_revision(rev)? else {
                return Ok(None);
            };
            let (_, record_len) = self.reader(Table::Key).head(row.value())?;
            Ok(Some(record_len))
        };
        read().map_err(|error| self.file.storage.convert_row_error(error, Some(rev)))
    }

    /// Fails, without involving redb, if the row of a revision is known to be damaged, or still cannot be read.
    fn check_row(&self, rev: Revision) -> Result<(), Error> {
        let pages = self.file.pages();
        if let Some(extent) = pages.damage().unreadable_row(rev) {
            let read = pages.read_again(extent);
            read.map_err(|source| crate::paged_file::io_error(pages.path(), source))?;
        }
        pages.damage().check_row(pages.path(), rev)
    }

    pub(crate) fn records(&self) -> RecordReader<'_> {
        RecordReader::new(&self.file, &self.trees)
    }

    /// Returns the row of a revision as it is stored, whether it is a put or a tombstone.
    fn stored_revision(
        &self,
        rev: Revision,
    ) -> Result<Option<AccessGuard<'static, &'static [u8]>>, redb::Error> {
        let rows = self.rows(Table::Key);
        Ok(match rows.get(rev.table_key(false).as_bytes())? {
            None => rows.get(rev.table_key(true).as_bytes())?,
            found => found,
        })
    }

    /// Returns a reader that turns the stored rows of a table into whole records.
    fn reader(&self, table: Table) -> ChunkReader<'_> {
        let chunks = self.chunks.as_ref().filter(|_| table == Table::Key);
        ChunkReader::new(chunks, self.file.pages())
    }

    /// Calls a function with the rows as they are stored: those of table `key` may be heads.
    fn visit_stored(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        mut visitor: impl FnMut(&[u8], &[u8]) -> Visited,
    ) -> Result<(), Error> {
        let mut visit = || -> Result<(), redb::Error> {
            for entry in self.rows(table).range::<&[u8]>((from, Bound::Unbounded))? {
                let (key, stored) = entry?;
                if visitor(key.value(), stored.value())?.is_break() {
                    break;
                }
            }
            Ok(())
        };
        visit().map_err(|error| self.file.storage.convert_read_error(error))
    }

    /// Does `visit_stored` for the revision rows from `from` to `to`, without `to`.
    fn visit_stored_revisions(
        &self,
        from: Revision,
        to: Revision,
        mut visitor: impl FnMut(Revision, bool, &[u8]) -> Visited,
    ) -> Result<(), Error> {
        let first = from.table_key(false);
        self.visit_stored(
            Table::Key,
            Bound::Included(first.as_bytes()),
            |key, stored| {
                let (rev, tombstone) = parse_revision(key)?;
                if rev >= to {
                    return Ok(ControlFlow::Break(()));
                }
                visitor(rev, tombstone, stored)
            },
        )
    }

    pub(crate) fn revision_count(&self) -> Result<u64, Error> {
        self.rows(Table::Key)
            .len()
            .map_err(|error| self.file.storage.convert_read_error(error))
    }

    /// Returns the newest revision in table `key`, or `None` if the table is empty.
    pub(super) fn last_revision(&self) -> Result<Option<Revision>, Error> {
        let last = self
            .rows(Table::Key)
            .last()
            .map_err(|error| self.file.storage.convert_read_error(error))?;
        let Some((key, _)) = last else {
            return Ok(None);
        };
        match Revision::from_table_key(key.value()) {
            Some((rev, _)) => Ok(Some(rev)),
            None => Err(corrupt(
                self.file.pages().path(),
                None,
                format!("{:02x?} in table key is not a revision", key.value()),
            )),
        }
    }

    /// Returns a number from table `meta`, stored as 8 bytes, big endian. Returns 0 if the key does not exist.
    pub(super) fn read_u64(&self, key: &[u8]) -> Result<u64, Error> {
        let Some(value) = self.get(Table::Meta, key)? else {
            return Ok(0);
        };
        let bytes: Result<[u8; 8], _> = value.as_ref().try_into();
        bytes.map(u64::from_be_bytes).map_err(|_| {
            corrupt(
                self.file.pages().path(),
                None,
                format!(
                    "{:?} in table meta is not a number",
                    Bytes::copy_from_slice(key)
                ),
            )
        })
    }
}

/// Returns the revision in a key of table `key`, and true if its row is a tombstone.
fn parse_revision(key: &[u8]) -> Result<(Revision, bool), redb::Error> {
    let damage = || redb::Error::Corrupted(format!("{key:02x?} in table key is not a revision"));
    Revision::from_table_key(key).ok_or_else(damage)
}

/// Copies a borrowed row.
pub(crate) fn owned_row(rev: Revision, tombstone: bool, record: &[u8]) -> RevisionRow {
    RevisionRow {
        rev,
        tombstone,
        record: Bytes::copy_from_slice(record),
    }
}
