//! Large values, packed into chunks.
//!
//! Each transaction writes the values that it adds one after another, into new chunks. So a chunk never changes, and values of
//! neighbouring revisions share it. It is deleted in the transaction that deletes or relocates the last [`Head`] that refers to it.
//!
//! In a damaged file no chunk is added or deleted: new values stay in their rows, and unused chunks stay until the file is copied.

use crate::damage::{DamagedValue, PageDamage, cause};
use crate::paged_file::PagedFile;
use crate::revision::Revision;
use crate::row_head::{CHUNK_BYTES, Head, RESERVED_BYTES_MAX, is_head, key_of, part_to_move};
use bytes::Bytes;
use redb::{AccessGuard, ReadOnlyTable, ReadableTable, TableDefinition, WriteTransaction};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// Name of the table [`CHUNKS`].
pub(crate) const CHUNKS_TABLE: &str = "quorate_chunks";
/// Name of the table [`LIVE_BYTES`].
pub(crate) const LIVE_BYTES_TABLE: &str = "quorate_chunk_live_bytes";

/// Number of a chunk to its bytes, at most [`CHUNK_BYTES`].
pub(super) const CHUNKS: TableDefinition<u64, &[u8]> = TableDefinition::new(CHUNKS_TABLE);
/// Number of a chunk to the number of its bytes that heads refer to. **Invariant:** it has the same keys as [`CHUNKS`].
pub(super) const LIVE_BYTES: TableDefinition<u64, u64> = TableDefinition::new(LIVE_BYTES_TABLE);

/// The table of the chunks.
pub(super) type Chunks = ReadOnlyTable<u64, &'static [u8]>;

/// Writer of chunks, for a batch of changes of table `key` in which no key occurs twice.
pub(super) struct ChunkWriter<'txn> {
    /// `None` if the chunks must not be changed.
    tables: Option<ChunkTables<'txn>>,
    large_value_bytes: usize,
    /// Number of the chunk that is being filled.
    number: u64,
    /// Content of that chunk. **Invariant:** shorter than [`CHUNK_BYTES`].
    chunk: Vec<u8>,
    /// Buffer for the newest head.
    head: Vec<u8>,
    /// Bytes of deleted values, by the number of their chunk.
    released: BTreeMap<u64, u64>,
}

struct ChunkTables<'txn> {
    chunks: redb::Table<'txn, u64, &'static [u8]>,
    live_bytes: redb::Table<'txn, u64, u64>,
}

/// Reader of whole records. It keeps the last chunk, which often has the next value too.
pub(super) struct ChunkReader<'a> {
    /// `None` if the rows have no heads.
    chunks: Option<&'a Chunks>,
    pages: &'a PagedFile,
    last: Option<(u64, AccessGuard<'static, &'static [u8]>)>,
    /// Buffer for the newest record.
    record: Vec<u8>,
}

impl<'txn> ChunkWriter<'txn> {
    /// Opens the tables of the chunks. New chunks get the numbers after the last one.
    pub(super) fn open(
        txn: &'txn WriteTransaction,
        large_value_bytes: usize,
    ) -> Result<Self, redb::Error> {
        let live_bytes = txn.open_table(LIVE_BYTES)?;
        let last = live_bytes.last()?.map(|(number, _)| number.value());
        let chunks = txn.open_table(CHUNKS)?;
        Ok(ChunkWriter {
            tables: Some(ChunkTables { chunks, live_bytes }),
            large_value_bytes,
            number: last.map_or(0, |last| last.saturating_add(1)),
            ..ChunkWriter::read_only()
        })
    }

    /// Creates a writer that touches no chunk, and leaves all values in their rows.
    pub(super) fn read_only() -> Self {
        ChunkWriter {
            tables: None,
            large_value_bytes: usize::MAX,
            number: 0,
            chunk: Vec::new(),
            head: Vec::new(),
            released: BTreeMap::new(),
        }
    }

    /// Returns the row to store for a record. A large value is moved to the chunks, and the row is then its `Head`.
    pub(super) fn store<'a>(&'a mut self, record: &'a [u8]) -> Result<&'a [u8], redb::Error> {
        let Some(field) = part_to_move(record, self.large_value_bytes) else {
            return Ok(record);
        };
        let position = self
            .number
            .checked_mul(CHUNK_BYTES as u64)
            .and_then(|start| start.checked_add(self.chunk.len() as u64))
            .ok_or_else(|| bad_chunk(self.number))?;
        Head::encode(record, field.clone(), position, &mut self.head);
        let mut unwritten = &record[field];
        while !unwritten.is_empty() {
            let room = CHUNK_BYTES - self.chunk.len();
            let (part, later) = unwritten.split_at(unwritten.len().min(room));
            if part.len() == CHUNK_BYTES {
                // A whole chunk needs no copy into the buffer.
                self.insert_chunk(part)?;
            } else {
                self.chunk.extend_from_slice(part);
            }
            if self.chunk.len() == CHUNK_BYTES {
                self.write_chunk()?;
            }
            unwritten = later;
        }
        Ok(&self.head)
    }

    /// Counts the value of a deleted or replaced row as unused, if it is in the chunks; `finish` deletes chunks that are wholly
    /// unused. Returns the length of the row's whole record.
    pub(super) fn release(&mut self, row: &[u8]) -> Result<usize, redb::Error> {
        let Some(head) = decode(row)? else {
            return Ok(row.len());
        };
        for (number, part) in head.parts() {
            *self.released.entry(number).or_default() += part.len() as u64;
        }
        Ok(head.record_len())
    }

    /// Writes the last chunk, subtracts the released bytes from their chunks, and deletes the chunks that have no value
    /// left.
    pub(super) fn finish(mut self) -> Result<(), redb::Error> {
        if !self.chunk.is_empty() {
            self.write_chunk()?;
        }
        let Some(mut tables) = self.tables else {
            return Ok(());
        };
        for (number, released) in self.released {
            let live = tables.live_bytes.get(number)?.map(|live| live.value());
            let left = live.and_then(|live| live.checked_sub(released));
            let left = left.ok_or_else(|| bad_chunk(number))?;
            if left == 0 {
                tables.live_bytes.remove(number)?;
                tables.chunks.remove(number)?;
            } else {
                tables.live_bytes.insert(number, left)?;
            }
        }
        Ok(())
    }

    /// Writes the chunk that is being filled.
    fn write_chunk(&mut self) -> Result<(), redb::Error> {
        let mut chunk = std::mem::take(&mut self.chunk);
        self.insert_chunk(&chunk)?;
        chunk.clear();
        self.chunk = chunk;
        Ok(())
    }

    /// Stores a chunk under the current number, with all of its bytes in use, and advances to the next number.
    fn insert_chunk(&mut self, chunk: &[u8]) -> Result<(), redb::Error> {
        let tables = self.tables.as_mut();
        let tables = tables.expect("no value is large for a writer without tables");
        tables.chunks.insert(self.number, chunk)?;
        tables.live_bytes.insert(self.number, chunk.len() as u64)?;
        self.number += 1;
        Ok(())
    }
}

impl<'a> ChunkReader<'a> {
    pub(super) fn new(chunks: Option<&'a Chunks>, pages: &'a PagedFile) -> Self {
        ChunkReader {
            chunks,
            pages,
            last: None,
            record: Vec::new(),
        }
    }

    /// Returns the whole record of a row, which has the table key `key`.
    pub(super) fn record<'r>(
        &'r mut self,
        key: &[u8],
        row: &'r [u8],
    ) -> Result<&'r [u8], redb::Error> {
        self.record.clear();
        let is_assembled = self.assemble(key, row)?;
        Ok(if is_assembled { &self.record } else { row })
    }

    /// Returns the whole record of a row in a buffer of its own.
    pub(super) fn into_record(mut self, key: &[u8], row: &[u8]) -> Result<Bytes, redb::Error> {
        let is_assembled = self.assemble(key, row)?;
        if is_assembled {
            return Ok(self.record.into());
        }
        Ok(Bytes::copy_from_slice(row))
    }

    /// Returns the length of a row's whole record, and the numbers of the chunks that have its value.
    pub(super) fn extent(&self, row: &[u8]) -> Result<(usize, Range<u64>), redb::Error> {
        Ok(match self.decode_head(row)? {
            Some(head) => (head.record_len(), head.chunks()),
            None => (row.len(), 0..0),
        })
    }

    /// Returns a row's record, without the value if that is in the chunks, and the length of the whole record.
    pub(super) fn head<'r>(&self, row: &'r [u8]) -> Result<(&'r [u8], usize), redb::Error> {
        Ok(match self.decode_head(row)? {
            Some(head) => (head.without_value(), head.record_len()),
            None => (row, row.len()),
        })
    }

    /// Decodes a row as a `Head`. Returns `None` if it is a whole record, or if its table has no heads.
    fn decode_head<'r>(&self, row: &'r [u8]) -> Result<Option<Head<'r>>, redb::Error> {
        match self.chunks {
            Some(_) => decode(row),
            None => Ok(None),
        }
    }

    /// Appends a whole record to `self.record`, from its head and the chunks. Returns false, and does nothing, if the
    /// row is already a whole record. A damaged value is recorded, and its error carries a [`DamagedValue`].
    fn assemble(&mut self, key: &[u8], row: &[u8]) -> Result<bool, redb::Error> {
        let Some(chunks) = self.chunks else {
            return Ok(false);
        };
        let Some(head) = decode(row)? else {
            return Ok(false);
        };
        let damage = self.pages.damage();
        let revision = || Revision::from_table_key(key).unwrap_or_default().0;
        // A value that is known to be damaged is not read again: each failed read forces the file to be reopened.
        if damage.is_found()
            && let Some(value) = damage.value(revision())
        {
            return Err(io::Error::other(value).into());
        }
        let Err(error) = self.read_parts(chunks, &head) else {
            return Ok(true);
        };
        let Some(page) = cause::<PageDamage>(&error).copied() else {
            return Err(error);
        };
        let value = DamagedValue {
            revision: revision(),
            key: Bytes::copy_from_slice(key_of(head.without_value())),
            page,
        };
        damage.add_value(self.pages.path(), &value);
        Err(io::Error::other(value).into())
    }

    /// Appends the record of a head to `self.record`.
    fn read_parts(&mut self, chunks: &Chunks, head: &Head<'_>) -> Result<(), redb::Error> {
        let (before, after) = head.around_value();
        self.record
            .reserve(head.record_len().min(RESERVED_BYTES_MAX));
        self.record.extend_from_slice(before);
        for (number, part) in head.parts() {
            let has_chunk = self.last.as_ref().is_some_and(|(last, _)| *last == number);
            if !has_chunk {
                self.last = chunks.get(number)?.map(|chunk| (number, chunk));
            }
            let (_, chunk) = self.last.as_ref().ok_or_else(|| bad_chunk(number))?;
            let bytes = chunk.value().get(part).ok_or_else(|| bad_chunk(number))?;
            self.record.extend_from_slice(bytes);
        }
        self.record.extend_from_slice(after);
        Ok(())
    }
}

/// Decodes a row as a `Head`. Returns `None` if the row is a whole record.
fn decode(row: &[u8]) -> Result<Option<Head<'_>>, redb::Error> {
    if !is_head(row) {
        return Ok(None);
    }
    let bad = || redb::Error::Corrupted("bad head in table key".to_owned());
    Head::decode(row).map(Some).ok_or_else(bad)
}

fn bad_chunk(number: u64) -> redb::Error {
    redb::Error::Corrupted(format!(
        "chunk {number} does not match the rows of table key"
    ))
}
