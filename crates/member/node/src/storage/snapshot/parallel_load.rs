//! Loads the rows of a snapshot into a new database, on several threads. If the system refuses one, the calling thread does its work.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, Scope, ScopedJoinHandle};

use parking_lot::Mutex;
use quorate_backend::TableRow;
use quorate_core::{BatchPipeline, BulkLoad, ImageError};
use quorate_mvcc::{KeyIndexBuilder, Options};

/// Largest number of batches that wait for the writer, and for the index. A batch has some MiB.
const QUEUED_BATCHES_MAX: usize = 3;
/// Bytes of rows in a worthwhile transaction from which on no more batches are added, while a row snapshot arrives.
const FULL_TXN_BYTES: usize = 4 << 20;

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

/// Builder of the key index.
enum Indexer<'scope> {
    Thread {
        batches: SyncSender<Arc<Vec<TableRow>>>,
        thread: ScopedJoinHandle<'scope, Option<KeyIndexBuilder>>,
    },
    /// The builder is `None` after it has rejected a row.
    Inline(Option<Box<KeyIndexBuilder>>),
}

impl<'scope> Indexer<'scope> {
    /// Starts the thread that builds the index. If the system refuses it, `add` does the work on the calling thread.
    fn start(scope: &'scope Scope<'scope, '_>, options: &'scope Options) -> Self {
        let (batches, queue) = sync_channel(QUEUED_BATCHES_MAX);
        match spawn_thread(scope, "index-image", move || build_index(options, &queue)) {
            Some(thread) => Self::Thread { batches, thread },
            None => Self::Inline(Some(Box::new(KeyIndexBuilder::new(options)))),
        }
    }

    /// Adds rows. Returns false if the index is known to have rejected one.
    fn add(&mut self, rows: &Arc<Vec<TableRow>>) -> bool {
        match self {
            Self::Thread { batches, .. } => batches.send(Arc::clone(rows)).is_ok(),
            Self::Inline(builder) => {
                if builder
                    .as_mut()
                    .is_some_and(|builder| builder.add_rows(rows).is_err())
                {
                    *builder = None;
                }
                builder.is_some()
            }
        }
    }

    /// Returns the index of all rows, or `None` if it has rejected one.
    fn finish(self) -> Option<KeyIndexBuilder> {
        match self {
            Self::Thread { batches, thread } => {
                drop(batches);
                join(thread)
            }
            Self::Inline(builder) => builder.map(|builder| *builder),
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
    let (sync_sender, sync_requests) = sync_channel(1);
    let backend = &load.backend();
    thread::scope(|scope| {
        let mut indexer = Indexer::start(scope, options);
        let sync_thread = spawn_thread(scope, "sync-image", move || {
            sync_requests.iter().try_for_each(|()| backend.write_back())
        });
        let mut append_result = Ok(());
        while let Some(batch) = gather_batches(batches, backend.worthwhile_commit_bytes()) {
            let batch = Arc::new(batch);
            if !indexer.add(&batch) {
                break;
            }
            append_result = load.append(&batch);
            if append_result.is_err() {
                break;
            }
            if sync_thread.is_some() {
                // A sync that waits to start covers this batch too.
                let _ = sync_sender.try_send(());
            } else {
                backend.write_back().map_err(ImageError::Backend)?;
            }
        }
        drop(sync_sender);
        let synced = sync_thread
            .map_or(Ok(()), join)
            .map_err(ImageError::Backend);
        let key_index = indexer.finish();
        // After a failed sync all appends fail, so the failed sync is the reason.
        synced.and(append_result)?;
        key_index.ok_or(ImageError::State("of revisions that no store writes"))
    })
}

/// Waits for batches until they have `bytes_min` bytes, and appends those that have arrived, up to `FULL_TXN_BYTES`.
/// Returns `None` after the last batch.
fn gather_batches(batches: &Receiver<Vec<TableRow>>, bytes_min: u64) -> Option<Vec<TableRow>> {
    let bytes_of = |rows: &[TableRow]| -> usize {
        rows.iter()
            .map(|(_, key, value)| key.len() + value.len())
            .sum()
    };
    let mut joined = batches.recv().ok()?;
    let mut bytes = bytes_of(&joined);
    loop {
        let more = if (bytes as u64) < bytes_min {
            batches.recv().ok()
        } else if bytes < FULL_TXN_BYTES {
            batches.try_recv().ok()
        } else {
            None
        };
        let Some(more) = more else {
            break;
        };
        bytes += bytes_of(&more);
        joined.extend(more);
    }
    Some(joined)
}

impl BatchPipeline for ParallelLoad<'_> {
    /// Passes each batch from `read` to `write` on the calling thread, while other threads read ahead and build the key
    /// index.
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        let options = self.options;
        let (to_writer, batches) = sync_channel(QUEUED_BATCHES_MAX);
        // The lock lets this thread call `read` if no other one can be started.
        let read = Mutex::new(read);
        let read = || read.lock()();
        let (key_index, result) = thread::scope(|scope| {
            let reader_thread =
                spawn_thread(scope, "read-image", move || read_ahead(read, &to_writer));
            let next_batch = || match reader_thread {
                Some(_) => batches.recv().unwrap_or(Ok(None)),
                None => read(),
            };
            let mut indexer = Indexer::start(scope, options);
            let mut write_all = || {
                while let Some(batch) = next_batch()? {
                    let batch = Arc::new(batch);
                    // If the index has rejected a row, the others are written all the same.
                    indexer.add(&batch);
                    write(&batch)?;
                }
                Ok(())
            };
            let result = write_all();
            // Closing the channel ends the reader if it is still running.
            drop(batches);
            if let Some(thread) = reader_thread {
                join(thread);
            }
            (indexer.finish(), result)
        });
        self.key_index = key_index;
        result
    }
}

/// Result of reading the next batch of an image.
type NextBatch = Result<Option<Vec<TableRow>>, ImageError>;

/// Sends each result of `read` to `to_writer`, until it is not a batch or the receiver is gone.
fn read_ahead(read: impl Fn() -> NextBatch, to_writer: &SyncSender<NextBatch>) {
    loop {
        let next = read();
        let is_last = !matches!(next, Ok(Some(_)));
        if to_writer.send(next).is_err() || is_last {
            return;
        }
    }
}

/// Starts a thread. Returns `None` if the system refuses it.
fn spawn_thread<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Option<ScopedJoinHandle<'scope, T>> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn_scoped(scope, work).ok()
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    match thread.join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
