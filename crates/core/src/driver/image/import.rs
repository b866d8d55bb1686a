//! Import of an image into a new backend.
use bytes::Bytes;
use quorate_backend::{
    Applied, Backend, CONSISTENT_INDEX_KEY, Revision, TERM_KEY, Table, TableRow,
};
use quorate_snap::ImageReader;

use super::ImageError;
use super::check::SnapshotInfo;
use super::row_source::{RowSource, Rows};
use crate::DIGEST_KEY;

/// Size of the rows at which a batch ends, in bytes. Each batch is written in one transaction.
const BATCH_BYTES: usize = 8 << 20;
/// Default of the number of rows at which a batch ends.
const BATCH_ROWS: usize = 50_000;
/// Size of a row in addition to its key and value, in bytes.
pub(super) const ROW_OVERHEAD_BYTES: usize = 96;

/// Options of an import.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// Applied entry of the new backend. `None` uses the image's index and term, with digest 0.
    pub applied: Option<Applied>,
    /// Tables whose rows are skipped.
    pub without: Vec<Table>,
    /// Additional rows. They replace those of the image.
    pub with: Vec<(Table, Bytes, Bytes)>,
    /// Additional revision with its record. It must be newer than all revisions of the image.
    pub newest: Option<(Revision, Bytes)>,
}

/// Pipeline that moves batches of rows from a reader to a writer.
pub trait BatchPipeline {
    /// Passes the batches from `read` to `write`, in order, until `read` returns `None`. The two may run on different threads.
    ///
    /// # Errors
    /// Returns the first error of `read` or `write`.
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError>;

    /// Returns the number of rows at which a batch ends.
    fn batch_rows_max(&self) -> usize {
        BATCH_ROWS
    }
}

/// Pipeline that reads and writes one batch after the other on the calling thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sequential;

impl BatchPipeline for Sequential {
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        while let Some(batch) = read()? {
            write(&batch)?;
        }
        Ok(())
    }
}

/// Imports an image into a new backend, and checks each row. The rows pass through `pipeline`.
///
/// # Errors
/// Returns an error if the image is damaged or the backend cannot be written. The backend is unusable then; its applied
/// index stays 0.
///
/// # Panics
/// Panics if the backend is not new.
///
/// # Durability
/// All rows are durable when this function returns. The applied index becomes durable last.
pub fn import_image(
    image: &ImageReader,
    backend: &Backend,
    import: Import,
    pipeline: &mut dyn BatchPipeline,
) -> Result<SnapshotInfo, ImageError> {
    import_image_with(image, backend, import, pipeline)
}

/// Fills a new backend with the checked rows of `image`, which move through `pipeline` in batches. Then commits the
/// additional rows of `import` together with the applied index, and flushes. Returns the summary of the image.
pub(super) fn import_image_with(
    image: &dyn RowSource,
    backend: &Backend,
    import: Import,
    pipeline: &mut dyn BatchPipeline,
) -> Result<SnapshotInfo, ImageError> {
    let info = load_rows(image, backend, &import.without, pipeline)?;
    finish_import(backend, import, &info)?;
    Ok(info)
}

/// Checks the rows of `image`, and appends those of all tables but `without` to a new backend. Returns the summary of the image.
pub(super) fn load_rows(
    image: &dyn RowSource,
    backend: &Backend,
    without: &[Table],
    pipeline: &mut dyn BatchPipeline,
) -> Result<SnapshotInfo, ImageError> {
    let mut batches = BatchReader {
        rows: image.table_rows()?,
        rows_max: pipeline.batch_rows_max(),
        without,
        info: SnapshotInfo::default(),
    };
    backend.begin_bulk_load();
    let mut read = || batches.next();
    let mut write = |rows: &[TableRow]| backend.append_rows(rows).map_err(ImageError::Backend);
    pipeline.carry(&mut read, &mut write)?;
    Ok(batches.info)
}

/// Commits the additional rows of `import` together with the applied index, and flushes. `info` is the result of [`load_rows`].
pub(super) fn finish_import(
    backend: &Backend,
    import: Import,
    info: &SnapshotInfo,
) -> Result<(), ImageError> {
    let applied = import.applied.unwrap_or(Applied {
        index: info.consistent_index,
        term: info.term,
        digest: 0,
    });
    let mut txn = backend.begin_apply(applied.index, applied.term);
    for (table, key, value) in import.with {
        txn.put(table, &key, value);
    }
    if let Some((revision, record)) = import.newest {
        txn.put_revision(revision, false, record);
    }
    txn.commit(applied.digest);
    if let Some(job) = backend.freeze() {
        job.run()?;
    }
    assert_eq!(backend.durable(), applied, "all of the import is durable");
    Ok(())
}

/// Reader of the checked rows of an image, in batches.
struct BatchReader<'a> {
    rows: Rows<'a>,
    rows_max: usize,
    without: &'a [Table],
    info: SnapshotInfo,
}

impl BatchReader<'_> {
    /// Checks the next rows, adds them to the summary, and returns them as a batch; `None` if there are no more. Leaves
    /// out the tables in `without`, and the rows of the applied index, which the import writes last.
    fn next(&mut self) -> Result<Option<Vec<TableRow>>, ImageError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some((table, key, value)) = self.rows.next().transpose()? {
            self.info.add_row(table, &key, &value)?;
            if self.without.contains(&table) || is_applied_index_row(table, &key) {
                continue;
            }
            bytes += ROW_OVERHEAD_BYTES + key.len() + value.len();
            batch.push((table, key, value));
            if bytes >= BATCH_BYTES || batch.len() >= self.rows_max {
                break;
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

/// Returns true if the row stores the applied index, its term or its digest. A backend stores these separately.
pub(super) fn is_applied_index_row(table: Table, key: &[u8]) -> bool {
    table == Table::Meta && [CONSISTENT_INDEX_KEY, TERM_KEY, DIGEST_KEY].contains(&key)
}
