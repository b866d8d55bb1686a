//! Loads the rows of a snapshot into a new database, on several threads.
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, Scope, ScopedJoinHandle};

use quorate_backend::TableRow;
use quorate_core::{BatchPipeline, BulkLoad, ImageError};
use quorate_mvcc::{KeyIndexBuilder, Options};

/// Largest number of batches that wait for the writer, and for the index. A batch has some MiB.
const QUEUED_BATCHES_MAX: usize = 3;
/// Bytes of rows in a transaction from which on no more batches are added, while a row snapshot arrives.
const TXN_BYTES_MAX: usize = 4 << 20;
/// Smallest size of a transaction, as a fraction of all rows so far. Each transaction also writes which pages of the
/// whole file are in use. This takes up to 1/8192 of the size of the file.
const TXN_SHARE_DIVISOR: usize = 2_048;

/// Reads rows, writes them and builds the key index in parallel, on three threads.
#[derive(Debug)]
pub(super) struct ParallelLoad<'a> {
    options: &'a Options,
    /// Key index of all rows; `None` if the index rejected a row. Restoring from the database then reports the reason.
    pub(super) key_index: Option<KeyIndexBuilder>,
}

impl<'a> ParallelLoad<'a> {
    pub(super) fn new(options: &'a Options) -> Self {
        Self {
            options,
            key_index: None,
        }
    }
}

/// Builds the key index from all batches, until the channel closes. Returns `None` if the index rejects a row.
fn build_index(
    options: &Options,
    batches: &Receiver<Arc<Vec<TableRow>>>,
) -> Option<KeyIndexBuilder> {
    let mut builder = KeyIndexBuilder::new(options);
    for rows in batches {
        builder.add_rows(&rows).ok()?;
    }
    Some(builder)
}

/// Loads rows into a database while they arrive. Writes them, builds their key index and syncs the file, on three
/// threads.
///
/// All rows that have arrived are written and synced at once, even if they are few. So the log of another member on the
/// same disk waits only for short syncs. If rows arrive faster than the disk writes them, each sync covers more rows.
///
/// # Errors
/// Returns an error if the database cannot be written or synced, or if the index rejects a row.
pub(super) fn bulk_load(
    load: &BulkLoad,
    options: &Options,
    batches: &Receiver<Vec<TableRow>>,
) -> Result<KeyIndexBuilder, ImageError> {
    let (to_index, index_batches) = sync_channel(QUEUED_BATCHES_MAX);
    let (to_disk, sync_requests) = sync_channel(1);
    let backend = load.backend();
    thread::scope(|scope| {
        let indexing = spawn_thread(scope, "index-image", move || {
            build_index(options, &index_batches)
        })?;
        let syncing = spawn_thread(scope, "sync-image", move || {
            sync_requests.iter().try_for_each(|()| backend.write_back())
        })?;
        let mut append_result = Ok(());
        let mut written_bytes = 0;
        while let Some((batch, bytes)) = gather_batches(batches, written_bytes / TXN_SHARE_DIVISOR)
        {
            written_bytes += bytes;
            let batch = Arc::new(batch);
            if to_index.send(Arc::clone(&batch)).is_err() {
                break;
            }
            append_result = load.append(&batch);
            if append_result.is_err() {
                break;
            }
            // A sync that waits to start covers this batch too.
            let _ = to_disk.try_send(());
        }
        drop((to_index, to_disk));
        let synced = join(syncing).map_err(ImageError::Backend);
        let key_index = join(indexing);
        // After a failed sync all appends fail, so the failed sync is the reason.
        synced.and(append_result)?;
        key_index.ok_or(ImageError::State("of revisions that no store writes"))
    })
}

/// Waits for a batch, and appends those that have arrived, until it has `TXN_BYTES_MAX`. Waits for more while it has
/// fewer than `bytes_min` bytes. Returns the rows and their size in bytes; `None` after the last batch.
fn gather_batches(
    batches: &Receiver<Vec<TableRow>>,
    bytes_min: usize,
) -> Option<(Vec<TableRow>, usize)> {
    let bytes_of = |rows: &[TableRow]| -> usize {
        rows.iter()
            .map(|(_, key, value)| key.len() + value.len())
            .sum()
    };
    let mut joined = batches.recv().ok()?;
    let mut bytes = bytes_of(&joined);
    while bytes < TXN_BYTES_MAX {
        let more = if bytes < bytes_min {
            batches.recv().ok()
        } else {
            batches.try_recv().ok()
        };
        let Some(more) = more else {
            break;
        };
        bytes += bytes_of(&more);
        joined.extend(more);
    }
    Some((joined, bytes))
}

impl BatchPipeline for ParallelLoad<'_> {
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        let options = self.options;
        let (to_writer, batches) = sync_channel(QUEUED_BATCHES_MAX);
        let (to_index, index_batches) = sync_channel(QUEUED_BATCHES_MAX);
        let (key_index, result) = thread::scope(|scope| {
            let reading = spawn_thread(scope, "read-image", move || read_all(read, &to_writer))?;
            let indexing = spawn_thread(scope, "index-image", move || {
                build_index(options, &index_batches)
            })?;
            let mut written = Ok(());
            for batch in batches {
                let batch = Arc::new(batch);
                // If the index has rejected a row, its thread accepts no more rows. They are written all the same.
                let _ = to_index.send(Arc::clone(&batch));
                written = write(&batch);
                if written.is_err() {
                    break;
                }
            }
            drop(to_index);
            let read = join(reading);
            Ok::<_, ImageError>((join(indexing), written.and(read)))
        })?;
        self.key_index = key_index;
        result
    }
}

/// Sends each batch from `read` to `to_writer`, until there are no more or the receiver is gone.
fn read_all(
    read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
    to_writer: &SyncSender<Vec<TableRow>>,
) -> Result<(), ImageError> {
    while let Some(batch) = read()? {
        if to_writer.send(batch).is_err() {
            break;
        }
    }
    Ok(())
}

fn spawn_thread<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>, ImageError> {
    let thread = thread::Builder::new().name(name.to_owned());
    let no_thread = |source: io::Error| ImageError::Io {
        path: PathBuf::new(),
        source,
    };
    thread.spawn_scoped(scope, work).map_err(no_thread)
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    match thread.join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
