//! Row format of database snapshots, which Quorate members send each other: the rows without the pages of an image.
//!
//! The first page of an image contains values that are known only at its end, and only the last pages say which table a
//! page belongs to. So an image must be measured before it is sent, and stored before it is read. A row snapshot is
//! encoded in one pass, and decoded while it arrives.
//!
//! **Shape**: [`MAGIC`], then records, each with a leading type byte. Numbers are little-endian.
//!
//! | type | record |
//! |---|---|
//! | 1 | start of a table, in ascending order: 1 byte length, name |
//! | 2 | row of this table, in ascending order of keys: 4 bytes key length, 4 bytes value length, key, value |
//! | 3 | end: 8 bytes number of rows |
use std::io::{self, Read};

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_backend::{Applied, ReadTxn, Table, TableRow};

use super::ImageError;
use super::check::SnapshotInfo;
use super::export::{RowSink, TableCursor};
use super::import::{ROW_OVERHEAD_BYTES, is_applied_index_row};
use crate::{DIGEST_KEY, digest_of_row};

/// First bytes of a row snapshot; the last one is the version. An image begins with eight zeros.
const MAGIC: &[u8; 8] = b"QUORROW\x01";
const VERSION_BYTES: usize = 1;
const TABLE: u8 = 1;
const ROW: u8 = 2;
const END: u8 = 3;
/// Size of a table record before its name, in bytes: the type and the length of the name.
const TABLE_HEADER_BYTES: usize = 2;
/// Size of a row record before its key, in bytes.
const ROW_HEADER_BYTES: usize = 9;
/// Size of the end record, in bytes.
const END_BYTES: usize = 9;
/// Maximum sizes of a key and of a value, in bytes. Images have no larger ones.
const KEY_BYTES_MAX: usize = 32_768;
const VALUE_BYTES_MAX: usize = 512 << 20;
/// Size of the rows at which a batch ends, in bytes. It is small, so that rows that arrive slowly are also written in
/// small steps.
const BATCH_BYTES: usize = 256 << 10;
/// Minimum capacity of a new receive buffer, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// Encoder of a row snapshot. It reads all tables once, while the snapshot is read from it, in bounded memory.
///
/// It keeps the transaction open, and thereby the pages that the transaction sees.
pub struct RowEncoder {
    txn: ReadTxn,
    rows: TableCursor,
    records: Records,
    /// Number of bytes already read from `records`.
    consumed: usize,
    ended: bool,
}

/// Encoded records that were not read yet.
struct Records {
    bytes: Vec<u8>,
    rows: u64,
}

impl RowEncoder {
    /// Creates the encoder. Reads nothing yet.
    #[must_use]
    pub fn new(txn: ReadTxn) -> Self {
        Self {
            txn,
            rows: TableCursor::for_member(),
            records: Records {
                bytes: MAGIC.to_vec(),
                rows: 0,
            },
            consumed: 0,
            ended: false,
        }
    }

    /// Sets the maximum number of rows that are read at once.
    #[must_use]
    pub fn with_step_rows(mut self, rows: usize) -> Self {
        self.rows.step_rows = rows.max(1);
        self
    }

    /// Replaces the buffered records with the next ones. The buffer stays empty at the end of the snapshot.
    fn refill(&mut self) -> Result<(), ImageError> {
        self.records.bytes.clear();
        self.consumed = 0;
        while self.records.bytes.is_empty() && !self.ended {
            if !self.rows.step(&self.txn, &mut self.records)? {
                self.ended = true;
                self.records.bytes.push(END);
                self.records.bytes.extend(self.records.rows.to_le_bytes());
            }
        }
        Ok(())
    }
}

impl RowSink for Records {
    fn bucket(&mut self, table: Table) -> Result<(), ImageError> {
        let name = table.name().as_bytes();
        let bytes = u8::try_from(name.len()).expect("names of tables are short");
        self.bytes.extend([TABLE, bytes]);
        self.bytes.extend(name);
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        let too_large = || {
            ImageError::Image(quorate_snap::Error::UnfitRow {
                key_bytes: key.len(),
                value_bytes: value.len(),
            })
        };
        if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err(too_large());
        }
        let key_bytes = u32::try_from(key.len()).map_err(|_| too_large())?;
        let value_bytes = u32::try_from(value.len()).map_err(|_| too_large())?;
        self.bytes.push(ROW);
        self.bytes.extend(key_bytes.to_le_bytes());
        self.bytes.extend(value_bytes.to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.rows += 1;
        Ok(())
    }
}

impl Read for RowEncoder {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.records.bytes.len() {
            self.refill().map_err(io::Error::other)?;
        }
        let rest = &self.records.bytes[self.consumed..];
        let count = rest.len().min(buf.len());
        buf[..count].copy_from_slice(&rest[..count]);
        self.consumed += count;
        Ok(count)
    }
}

impl std::fmt::Debug for RowEncoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RowEncoder")
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

/// Decoder of a row snapshot. It accepts chunks of any size and returns checked rows.
#[derive(Debug)]
pub struct RowDecoder {
    batch_rows_max: usize,
    /// Received bytes that are not a complete record yet.
    buffer: BytesMut,
    has_begun: bool,
    has_ended: bool,
    table: Option<Table>,
    /// Key of the last row in this table.
    last_key: Bytes,
    batch: Vec<TableRow>,
    batch_bytes: usize,
    info: SnapshotInfo,
    digest: Option<Bytes>,
    has_members: bool,
}

/// Summary of a complete row snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowSnapshotInfo {
    /// Last applied entry in the snapshot.
    pub applied: Applied,
    /// Number of rows in all tables.
    pub rows: u64,
}

impl Default for RowDecoder {
    fn default() -> Self {
        Self::with_batch_rows_max(usize::MAX)
    }
}

impl RowDecoder {
    /// Number of first bytes that tell a row snapshot from an image.
    pub const PREFIX_BYTES: usize = MAGIC.len() - VERSION_BYTES;

    /// Creates a decoder that returns at most this number of rows in a batch.
    #[must_use]
    pub fn with_batch_rows_max(rows: usize) -> Self {
        Self {
            batch_rows_max: rows,
            buffer: BytesMut::new(),
            has_begun: false,
            has_ended: false,
            table: None,
            last_key: Bytes::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            info: SnapshotInfo::default(),
            digest: None,
            has_members: false,
        }
    }

    /// Returns true if the bytes, at least [`Self::PREFIX_BYTES`], begin a row snapshot. This includes unknown
    /// versions: the decoder rejects those, and the sender then sends an image.
    #[must_use]
    pub fn is_row_format(prefix: &[u8]) -> bool {
        prefix.starts_with(&MAGIC[..Self::PREFIX_BYTES])
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.buffer.capacity() - self.buffer.len() < bytes.len() {
            // Decoded rows still refer to the old buffer, so it cannot be reused.
            let capacity = CHUNK_BYTES.max(2 * (self.buffer.len() + bytes.len()));
            let mut new_buffer = BytesMut::with_capacity(capacity);
            new_buffer.extend_from_slice(&self.buffer);
            self.buffer = new_buffer;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next full batch of rows, or `None` if the bytes so far do not fill one. `finish` returns the last
    /// rows.
    ///
    /// # Errors
    /// Returns an error if the snapshot is damaged.
    pub fn next_batch(&mut self) -> Result<Option<Vec<TableRow>>, ImageError> {
        while self.parse_record()? {
            if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= self.batch_rows_max {
                self.batch_bytes = 0;
                return Ok(Some(std::mem::take(&mut self.batch)));
            }
        }
        Ok(None)
    }

    /// Returns the last rows and the summary of the snapshot.
    ///
    /// # Errors
    /// Returns an error if the snapshot is damaged or incomplete.
    pub fn finish(mut self) -> Result<(Vec<TableRow>, RowSnapshotInfo), ImageError> {
        let info = &self.info;
        if !self.has_ended {
            return Err(damaged("cut short"));
        }
        if info.consistent_index == 0 || info.term == 0 {
            return Err(damaged("missing its Raft index or term"));
        }
        if !self.has_members {
            return Err(damaged("without members"));
        }
        let index = info.consistent_index;
        let applied = Applied {
            index,
            term: info.term,
            digest: digest_of_row(self.digest.as_deref(), index),
        };
        let rows = info.rows;
        Ok((
            std::mem::take(&mut self.batch),
            RowSnapshotInfo { applied, rows },
        ))
    }

    /// Decodes the next record. Returns false if it is not complete yet.
    fn parse_record(&mut self) -> Result<bool, ImageError> {
        if !self.has_begun {
            if self.buffer.len() < MAGIC.len() {
                return Ok(false);
            }
            if !self.buffer.starts_with(MAGIC) {
                return Err(damaged("in an unknown format"));
            }
            self.buffer.advance(MAGIC.len());
            self.has_begun = true;
        }
        let Some(kind) = self.buffer.first() else {
            return Ok(false);
        };
        match *kind {
            _ if self.has_ended => Err(damaged("longer than declared")),
            TABLE => self.parse_table(),
            ROW => self.parse_row(),
            END => self.parse_end(),
            _ => Err(damaged("malformed: unknown record type")),
        }
    }

    /// Decodes the record that starts a table. Returns false if it is not complete yet.
    fn parse_table(&mut self) -> Result<bool, ImageError> {
        let Some(&[_type, name_bytes]) = self.buffer.get(..TABLE_HEADER_BYTES) else {
            return Ok(false);
        };
        let record_bytes = TABLE_HEADER_BYTES + usize::from(name_bytes);
        if self.buffer.len() < record_bytes {
            return Ok(false);
        }
        let mut record = self.buffer.split_to(record_bytes);
        let name = record.split_off(TABLE_HEADER_BYTES);
        let known = Table::ALL
            .into_iter()
            .find(|table| table.name().as_bytes() == &name[..]);
        let unknown = || ImageError::UnknownBucket(String::from_utf8_lossy(&name).into_owned());
        let table = known.ok_or_else(unknown)?;
        if self.table >= Some(table) {
            return Err(damaged("malformed: tables are out of order"));
        }
        self.table = Some(table);
        self.last_key = Bytes::new();
        Ok(true)
    }

    /// Decodes and checks a row record, and adds the row to the batch. Returns false if it is not complete yet.
    fn parse_row(&mut self) -> Result<bool, ImageError> {
        let Some(header) = self.buffer.get(..ROW_HEADER_BYTES) else {
            return Ok(false);
        };
        let mut lengths = &header[1..];
        let key_bytes = usize::try_from(lengths.get_u32_le()).unwrap_or(usize::MAX);
        let value_bytes = usize::try_from(lengths.get_u32_le()).unwrap_or(usize::MAX);
        if key_bytes == 0 || key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
            return Err(damaged("malformed: a row is too large"));
        }
        let record_bytes = ROW_HEADER_BYTES + key_bytes + value_bytes;
        if self.buffer.len() < record_bytes {
            return Ok(false);
        }
        let Some(table) = self.table else {
            return Err(damaged("malformed: a row has no table"));
        };
        let mut record = self.buffer.split_to(record_bytes).freeze();
        record.advance(ROW_HEADER_BYTES);
        let key = record.split_to(key_bytes);
        let value = record;
        if key <= self.last_key {
            return Err(damaged("malformed: keys are out of order"));
        }
        self.info.add_row(table, &key, &value)?;
        self.last_key = key.clone();
        self.has_members |= table == Table::Members;
        if table == Table::Meta && key == DIGEST_KEY {
            self.digest = Some(value.clone());
        }
        // The applied index, its term and its digest are not loaded as rows. `finish` returns them in the summary.
        if !is_applied_index_row(table, &key) {
            self.batch_bytes += ROW_OVERHEAD_BYTES + record_bytes;
            self.batch.push((table, key, value));
        }
        Ok(true)
    }

    /// Decodes the end record, and checks its number of rows. Returns false if it is not complete yet.
    fn parse_end(&mut self) -> Result<bool, ImageError> {
        let Some(record) = self.buffer.get(1..END_BYTES) else {
            return Ok(false);
        };
        if record != self.info.rows.to_le_bytes() {
            return Err(damaged("missing rows"));
        }
        self.buffer.advance(END_BYTES);
        self.has_ended = true;
        Ok(true)
    }
}

fn damaged(what: &'static str) -> ImageError {
    ImageError::State(what)
}
