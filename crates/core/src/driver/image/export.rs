//! Encoder of database images: all tables in etcd's file format.
use std::io::{self, Read, Write};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use quorate_backend::{ReadTxn, Revision, Table};
use quorate_snap::{ImageWriter, Layout};

use super::ImageError;
use crate::{DIGEST_KEY, digest_row};

/// Default of the maximum number of rows read from the tables in one step.
const STEP_ROWS: usize = 1_000;
/// Size of the values at which a step through the revision table ends, in bytes.
const STEP_BYTES: usize = 256 << 10;

/// Encoder of a database image. It produces the image while it is read.
///
/// It reads the tables twice: once without large values, to compute the size, and again in steps while the image is read.
/// It holds a few rows and the buffers of [`ImageWriter`] in memory. It keeps the transaction open, and thereby the
/// pages that the transaction sees.
pub struct BboltEncoder {
    txn: ReadTxn,
    layout: Layout,
    rows: TableCursor,
    /// `None` after the end of the image.
    image: Option<ImageWriter<Vec<u8>>>,
    buffer: Vec<u8>,
    /// Number of bytes of `buffer` that were already read.
    consumed: usize,
}

/// Receiver of the rows of all tables, table by table in order.
pub(super) trait RowSink {
    /// Starts a table. The rows that follow belong to it.
    fn bucket(&mut self, table: Table) -> Result<(), ImageError>;
    /// Adds a row to the current table.
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError>;

    /// Adds up to `rows_max` rows of the revision table, starting at `from`. Returns the revision of the last one,
    /// or `None` if there are no more.
    fn revisions(
        &mut self,
        txn: &ReadTxn,
        from: Revision,
        rows_max: usize,
    ) -> Result<Option<Revision>, ImageError> {
        let mut step = RevisionStep::new(rows_max);
        txn.visit_revisions(from, Revision::MAX, |revision, tombstone, record| {
            let written = self.row(revision.table_key(tombstone).as_bytes(), record);
            step.add(revision, record.len(), written)
        })?;
        step.finish()
    }
}

/// Progress of one step through the revision table.
struct RevisionStep {
    rows_left: usize,
    bytes: usize,
    last: Option<Revision>,
    error: Option<ImageError>,
}

impl RevisionStep {
    fn new(rows_max: usize) -> Self {
        Self {
            rows_left: rows_max,
            bytes: 0,
            last: None,
            error: None,
        }
    }

    /// Counts a row of which `bytes` were read; `written` is the sink's result for it. Breaks after an error, or when
    /// the step has reached its limit of rows or bytes.
    fn add(
        &mut self,
        revision: Revision,
        bytes: usize,
        written: Result<(), ImageError>,
    ) -> ControlFlow<()> {
        self.rows_left -= 1;
        self.bytes += bytes;
        self.last = Some(revision);
        self.error = written.err();
        if self.error.is_some() || self.rows_left == 0 || self.bytes >= STEP_BYTES {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Returns the sink's error, or else the revision of the last row; `None` if there was no row.
    fn finish(self) -> Result<Option<Revision>, ImageError> {
        self.error.map_or(Ok(self.last), Err)
    }
}

/// Sink that computes the layout of an image. It needs only the lengths of values.
struct LayoutSink<'a>(&'a mut ImageWriter<io::Sink>);

impl RowSink for LayoutSink<'_> {
    fn bucket(&mut self, table: Table) -> Result<(), ImageError> {
        RowSink::bucket(self.0, table)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        RowSink::row(self.0, key, value)
    }

    /// Measures the next rows of the revision table without reading large values. `head` is a record that may lack its
    /// value, and `len` is the length of the whole record.
    fn revisions(
        &mut self,
        txn: &ReadTxn,
        from: Revision,
        rows_max: usize,
    ) -> Result<Option<Revision>, ImageError> {
        let mut step = RevisionStep::new(rows_max);
        txn.visit_heads(from, Revision::MAX, |revision, tombstone, head, len| {
            let key = revision.table_key(tombstone);
            let measured = self.0.measure_row(key.as_bytes(), len);
            step.add(revision, head.len(), measured.map_err(ImageError::from))
        })?;
        step.finish()
    }
}

impl<W: Write> RowSink for ImageWriter<W> {
    fn bucket(&mut self, table: Table) -> Result<(), ImageError> {
        Ok(ImageWriter::bucket(self, table.name().as_bytes())?)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        Ok(ImageWriter::row(self, key, value)?)
    }
}

/// Position of a reader of all tables.
#[derive(Clone, Debug)]
pub(super) struct TableCursor {
    /// Maximum number of rows in one step. At least 1.
    pub(super) step_rows: usize,
    /// Index into [`Table::ALL`].
    table: usize,
    begun: bool,
    /// Key of the last row read from a table other than the revision table.
    last: Option<Bytes>,
    /// Next revision to read from the revision table.
    next: Revision,
    /// True if the digest row must still be written.
    digest: bool,
}

/// First pass of a [`BboltEncoder`], which computes the size of the image in steps.
pub struct BboltSizer {
    txn: ReadTxn,
    rows: TableCursor,
    image: ImageWriter<io::Sink>,
    /// True if the image should contain the running digest.
    digest: bool,
}

impl BboltSizer {
    /// Creates the sizer. Reads nothing yet.
    #[must_use]
    pub fn new(txn: ReadTxn) -> Self {
        Self::new_with(txn, false)
    }

    /// Creates the sizer of an image for another member, which also contains the running digest.
    #[must_use]
    pub fn for_member(txn: ReadTxn) -> Self {
        Self::new_with(txn, true)
    }

    /// Creates the sizer. `digest` is true if the image should contain the running digest.
    fn new_with(txn: ReadTxn, digest: bool) -> Self {
        // The encoder visits all rows again.
        if let Some(pass) = txn.pass() {
            pass.repeat();
        }
        Self {
            txn,
            rows: TableCursor::new(digest, STEP_ROWS),
            image: ImageWriter::measure(),
            digest,
        }
    }

    /// Sets the maximum number of rows in a step, also of the encoder.
    #[must_use]
    pub fn with_step_rows(mut self, rows: usize) -> Self {
        self.rows.step_rows = rows.max(1);
        self
    }

    /// Reads some rows. Returns false if there are no more.
    ///
    /// # Errors
    /// Returns an error if the tables cannot be read, or if a row does not fit into the format.
    pub fn step(&mut self) -> Result<bool, ImageError> {
        self.rows.step(&self.txn, &mut LayoutSink(&mut self.image))
    }

    /// Returns the encoder. Call it after the last step.
    ///
    /// # Errors
    /// Returns no error if all steps succeeded. If some steps are missing, the encoder fails when the image is read.
    pub fn finish(self) -> Result<BboltEncoder, ImageError> {
        let (_, layout) = self.image.finish()?;
        let image = ImageWriter::new(Vec::new(), layout)?;
        Ok(BboltEncoder {
            txn: self.txn,
            layout,
            rows: TableCursor::new(self.digest, self.rows.step_rows),
            image: Some(image),
            buffer: Vec::new(),
            consumed: 0,
        })
    }
}

impl std::fmt::Debug for BboltSizer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BboltSizer")
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl BboltEncoder {
    /// Reads all rows to compute the size of the image, and returns its encoder.
    ///
    /// # Errors
    /// Returns the errors of [`BboltSizer::step`].
    pub fn open(txn: ReadTxn) -> Result<Self, ImageError> {
        Self::open_measured(BboltSizer::new(txn))
    }

    /// Returns the encoder of an image for another member; see [`BboltSizer::for_member`].
    ///
    /// # Errors
    /// Returns the errors of [`BboltSizer::step`].
    pub fn open_for_member(txn: ReadTxn) -> Result<Self, ImageError> {
        Self::open_measured(BboltSizer::for_member(txn))
    }

    /// Runs the sizer to its end, and returns the encoder.
    fn open_measured(mut sizer: BboltSizer) -> Result<Self, ImageError> {
        while sizer.step()? {}
        sizer.finish()
    }

    /// Returns the size of the whole image, in bytes.
    #[must_use]
    pub fn image_bytes(&self) -> u64 {
        self.layout.bytes()
    }

    /// Returns the last applied entry in the image.
    #[must_use]
    pub fn applied(&self) -> quorate_backend::Applied {
        self.txn.applied()
    }

    /// Returns the storage version in the image, or an empty string if it is unset.
    ///
    /// # Errors
    /// Returns an error if the tables cannot be read.
    pub fn storage_version(&self) -> Result<String, ImageError> {
        let version = self
            .txn
            .get(Table::Meta, super::check::STORAGE_VERSION_KEY)?;
        Ok(String::from_utf8_lossy(&version.unwrap_or_default()).into_owned())
    }

    /// Replaces `buffer` with the next bytes of the image. It stays empty at the end of the image.
    fn refill(&mut self) -> Result<(), ImageError> {
        self.buffer.clear();
        self.consumed = 0;
        while self.buffer.is_empty() {
            let Some(image) = &mut self.image else {
                return Ok(());
            };
            // Swapping reuses the old buffer for the next bytes.
            std::mem::swap(image.output(), &mut self.buffer);
            if !self.buffer.is_empty() {
                return Ok(());
            }
            if !self.rows.step(&self.txn, image)? {
                let image = self.image.take().expect("just looked at");
                (self.buffer, _) = image.finish()?;
            }
        }
        Ok(())
    }
}

impl Read for BboltEncoder {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.buffer.len() {
            self.refill().map_err(io::Error::other)?;
        }
        let rest = &self.buffer[self.consumed..];
        let count = rest.len().min(buf.len());
        buf[..count].copy_from_slice(&rest[..count]);
        self.consumed += count;
        Ok(count)
    }
}

impl std::fmt::Debug for BboltEncoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BboltEncoder")
            .field("layout", &self.layout)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl TableCursor {
    /// Creates a cursor whose rows include the running digest.
    pub(super) fn for_member() -> Self {
        Self::new(true, STEP_ROWS)
    }

    /// Creates a cursor at the first table. `digest` is true if the rows should include the running digest.
    fn new(digest: bool, step_rows: usize) -> Self {
        Self {
            step_rows,
            table: 0,
            begun: false,
            last: None,
            next: Revision::default(),
            digest,
        }
    }

    /// Passes the next rows of the current table to the sink, or moves on to the next table. Returns false if all
    /// tables are done.
    pub(super) fn step(
        &mut self,
        txn: &ReadTxn,
        image: &mut impl RowSink,
    ) -> Result<bool, ImageError> {
        let Some(table) = Table::ALL.get(self.table).copied() else {
            return Ok(false);
        };
        if !self.begun {
            image.bucket(table)?;
            self.begun = true;
        }
        let more = match table {
            Table::Key => self.step_revisions(txn, image)?,
            table => self.step_other_table(table, txn, image)?,
        };
        if !more {
            *self = Self {
                table: self.table + 1,
                ..Self::new(self.digest, self.step_rows)
            };
        }
        Ok(true)
    }

    /// Passes the next rows of the revision table to the sink. Returns false if there were none.
    fn step_revisions(
        &mut self,
        txn: &ReadTxn,
        image: &mut impl RowSink,
    ) -> Result<bool, ImageError> {
        let last = image.revisions(txn, self.next, self.step_rows)?;
        let Some(Revision { main, sub }) = last else {
            return Ok(false);
        };
        self.next = match sub.checked_add(1) {
            Some(sub) => Revision::new(main, sub),
            None => Revision::new(main.saturating_add(1), 0),
        };
        Ok(true)
    }

    /// Passes the next rows of a table other than the revision table to the sink. Returns true if it may have more.
    ///
    /// In the `meta` table, the row with the running digest is inserted at its place in key order: before the first
    /// larger key, or else at the end.
    fn step_other_table(
        &mut self,
        table: Table,
        txn: &ReadTxn,
        image: &mut impl RowSink,
    ) -> Result<bool, ImageError> {
        let from = self
            .last
            .as_deref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let rows = txn.scan(table, from, self.step_rows)?;
        let more = rows.len() == self.step_rows;
        for (key, value) in &rows {
            // A stored digest came with an image and does not belong to this state.
            if table == Table::Meta && key == DIGEST_KEY {
                continue;
            }
            if table == Table::Meta && key > DIGEST_KEY {
                self.write_digest_row(txn, image)?;
            }
            image.row(key, value)?;
        }
        if table == Table::Meta && !more {
            self.write_digest_row(txn, image)?;
        }
        self.last = rows.into_iter().next_back().map(|(key, _)| key);
        Ok(more)
    }

    /// Passes the row with the running digest to the sink, if it is wanted and not written yet.
    fn write_digest_row(
        &mut self,
        txn: &ReadTxn,
        image: &mut impl RowSink,
    ) -> Result<(), ImageError> {
        let applied = txn.applied();
        if std::mem::take(&mut self.digest) {
            image.row(DIGEST_KEY, &digest_row(applied.index, applied.digest))?;
        }
        Ok(())
    }
}
