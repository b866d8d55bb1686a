//! Receives snapshots. An image is stored as it is; rows from a Quorate member are loaded into a new database while
//! they arrive.
//!
//! The transport calls `create` for a request, `append` for its bytes, and `keep` at its end. It then passes the raft message
//! and the file to `SnapshotInstaller::receive` (`installer.rs`).
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use quorate_backend::TableRow;
use quorate_background::lower_thread_priority;
use quorate_core::{BulkLoad, ImageError, IncomingImage, RowDecoder};
use quorate_mvcc::KeyIndexBuilder;
use quorate_transport::{ImageFile, ImageStore, SnapshotFormat};

use super::SnapshotInstaller;
use super::parallel_load::bulk_load;

/// Largest number of batches of rows that wait to be loaded.
const QUEUED_BATCHES_MAX: usize = 8;

/// Receives snapshots of both formats. The start of a new row snapshot aborts those in progress, each when its next
/// bytes arrive, so that only one key index is built at a time.
pub(crate) struct SnapshotReceiver {
    installer: SnapshotInstaller,
    /// Number of transfers so far.
    transfers: AtomicU64,
    /// Number of the newest row snapshot.
    newest: Arc<AtomicU64>,
}

impl SnapshotReceiver {
    pub(crate) fn new(installer: SnapshotInstaller) -> Self {
        Self {
            installer,
            transfers: AtomicU64::new(0),
            newest: Arc::default(),
        }
    }
}

impl ImageStore for SnapshotReceiver {
    fn create(&self) -> io::Result<Box<dyn ImageFile>> {
        Ok(Box::new(IncomingSnapshot {
            payload: Payload::Unknown(Vec::new()),
            transfer: self.transfers.fetch_add(1, Ordering::Relaxed),
            installer: self.installer.clone(),
            newest: Arc::clone(&self.newest),
            started: self.installer.metrics.now(),
        }))
    }
}

struct IncomingSnapshot {
    payload: Payload,
    /// Number of this transfer.
    transfer: u64,
    installer: SnapshotInstaller,
    newest: Arc<AtomicU64>,
    started: Instant,
}

enum Payload {
    /// The first bytes, which are too few to detect the format.
    Unknown(Vec<u8>),
    Image(Box<IncomingImage>),
    Rows(Box<IncomingRows>),
}

impl IncomingSnapshot {
    /// Decides from the first bytes whether rows or an image arrive, and prepares to store that format.
    fn detect_format(&mut self, first_bytes: &[u8]) -> io::Result<()> {
        self.payload = if RowDecoder::is_row_format(first_bytes) {
            let rows = IncomingRows::start(&self.installer, &self.newest)?;
            Payload::Rows(Box::new(rows))
        } else {
            let dir = &self.installer.snapshot_dir;
            let image = IncomingImage::begin(&dir.disk, &dir.snap_dir, self.transfer)?;
            Payload::Image(Box::new(image))
        };
        Ok(())
    }
}

impl ImageFile for IncomingSnapshot {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.payload {
            Payload::Unknown(begin) => {
                begin.extend_from_slice(bytes);
                if begin.len() < RowDecoder::PREFIX_BYTES {
                    return Ok(());
                }
                let begin = std::mem::take(begin);
                self.detect_format(&begin)?;
                self.append(&begin)
            }
            Payload::Image(image) => image.append(bytes),
            Payload::Rows(state) => state.append(bytes),
        }
    }

    fn form(&self) -> SnapshotFormat {
        match self.payload {
            Payload::Rows(_) => SnapshotFormat::Rows,
            Payload::Unknown(_) | Payload::Image(_) => SnapshotFormat::Image,
        }
    }

    fn keep(mut self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        if let Payload::Unknown(begin) = &mut self.payload {
            let begin = std::mem::take(begin);
            self.detect_format(&[])?;
            self.append(&begin)?;
        }
        let metrics = &self.installer.metrics;
        let kept = match self.payload {
            Payload::Unknown(_) => unreachable!("it was decided"),
            Payload::Image(image) => {
                let started = metrics.now();
                let kept = image.persist(index);
                metrics.observe_received_sync(started);
                kept
            }
            Payload::Rows(state) => state.persist(index),
        }?;
        metrics.observe_received_save(self.started);
        Ok(kept)
    }
}

/// A row snapshot that is being loaded into a database.
struct IncomingRows {
    reader: RowDecoder,
    /// `None` after the last row, or if no more rows are accepted.
    row_sender: Option<SyncSender<Vec<TableRow>>>,
    load_thread: Option<JoinHandle<LoadResult>>,
    installer: SnapshotInstaller,
    number: u64,
    newest: Arc<AtomicU64>,
}

type LoadResult = Result<(BulkLoad, KeyIndexBuilder), ImageError>;

impl IncomingRows {
    /// Starts the thread that loads the rows into a new database. Makes this the `newest` transfer, so that older ones
    /// abort.
    fn start(installer: &SnapshotInstaller, newest: &Arc<AtomicU64>) -> io::Result<Self> {
        let number = newest.fetch_add(1, Ordering::Relaxed) + 1;
        let (row_sender, batches) = sync_channel(QUEUED_BATCHES_MAX);
        let this = installer.clone();
        let load_thread = thread::Builder::new()
            .name("fill".to_owned())
            .spawn(move || load_rows(&this, number, &batches))?;
        Ok(Self {
            reader: RowDecoder::default(),
            row_sender: Some(row_sender),
            load_thread: Some(load_thread),
            installer: installer.clone(),
            number,
            newest: Arc::clone(newest),
        })
    }

    /// Decodes received bytes, and passes full batches of rows to the loading thread. Fails if a newer snapshot has
    /// begun to arrive.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.newest.load(Ordering::Relaxed) != self.number {
            return Err(io::Error::other("another snapshot has begun to arrive"));
        }
        self.reader.push(bytes);
        while let Some(rows) = self.reader.next_batch().map_err(io::Error::other)? {
            self.send_rows(rows)?;
        }
        Ok(())
    }

    /// Passes rows to the loading thread, and waits if its queue is full. Returns the thread's error if it has ended.
    fn send_rows(&mut self, rows: Vec<TableRow>) -> io::Result<()> {
        let sent = self.row_sender.as_ref().map(|filler| filler.send(rows));
        if matches!(sent, Some(Ok(()))) {
            return Ok(());
        }
        let why = self.finish_load().err();
        Err(why.unwrap_or_else(|| io::Error::other("the database takes no more rows")))
    }

    /// Closes the queue of rows, waits for the loading thread, and returns the database with its key index. Fails if
    /// the loading has failed, or on a second call.
    fn finish_load(&mut self) -> io::Result<(BulkLoad, KeyIndexBuilder)> {
        self.row_sender = None;
        let gone = || io::Error::other("the database is not made any more");
        let load_result = self.load_thread.take().ok_or_else(gone)?.join();
        load_result.map_err(|_| gone())?.map_err(io::Error::other)
    }

    /// Loads the last rows, makes the database durable, and returns its path. Fails if its state is older than `index`.
    /// Stores the key index only after that, so that it belongs to no other database.
    fn persist(mut self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        let (rows, state) = std::mem::take(&mut self.reader)
            .finish()
            .map_err(io::Error::other)?;
        if state.applied.index < index {
            return Err(io::Error::other("the state is older than its message says"));
        }
        self.send_rows(rows)?;
        let (load, key_index) = self.finish_load()?;
        let metrics = &self.installer.metrics;
        let started = metrics.now();
        let persisted = load.persist(state);
        metrics.observe_received_sync(started);
        let path = persisted.map_err(io::Error::other)?;
        self.installer.store_index(state.applied.index, key_index);
        Ok(path)
    }
}

impl Drop for IncomingRows {
    fn drop(&mut self) {
        // This waits for the loading thread and drops its database, which removes the temporary file.
        let _ = self.finish_load();
    }
}

/// Creates the temporary database of transfer `number`, and loads all batches into it at low priority. Returns it with
/// its key index.
fn load_rows(
    installer: &SnapshotInstaller,
    number: u64,
    batches: &Receiver<Vec<TableRow>>,
) -> LoadResult {
    // Other processes may share the machine or its disk. Threads that start from here inherit the priority.
    lower_thread_priority();
    let snapshot_dir = &installer.snapshot_dir;
    let load = BulkLoad::begin(
        &snapshot_dir.disk,
        &snapshot_dir.snap_dir,
        number,
        snapshot_dir.options,
    )?;
    let key_index = bulk_load(&load, &installer.recovery.kv, batches)?;
    Ok((load, key_index))
}

#[cfg(test)]
mod tests;
