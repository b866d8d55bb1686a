//! Loads the rows of a snapshot into a new database and its key index while they arrive.
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use quorate_backend::TableRow;
use quorate_background::lengthen_time_slice;
use quorate_core::{BulkLoad, ImageError, RowDecoder};
use quorate_mvcc::KeyIndexBuilder;

use super::SnapshotReceiver;
use super::parallel_load::bulk_load;
use crate::queue::LoadedKeys;
use crate::tasks;

/// Largest number of batches of rows that wait to be loaded.
const QUEUED_BATCHES_MAX: usize = 8;

/// A row snapshot that is being loaded into a database.
pub(super) struct IncomingRows {
    reader: RowDecoder,
    /// `None` after the last row, or if no more rows are accepted.
    row_sender: Option<SyncSender<Vec<TableRow>>>,
    load_result: Option<Receiver<LoadResult>>,
    receiver: SnapshotReceiver,
    number: u64,
}

type LoadResult = Result<(BulkLoad, KeyIndexBuilder), ImageError>;

impl IncomingRows {
    /// Starts the job that loads the rows into a new database. Makes this the newest row snapshot, so that older ones
    /// abort.
    pub(super) fn start(receiver: &SnapshotReceiver) -> io::Result<Self> {
        let number = receiver.newest_rows.fetch_add(1, Ordering::Relaxed) + 1;
        let (row_sender, batches) = sync_channel(QUEUED_BATCHES_MAX);
        let this = receiver.clone();
        let (result_sender, load_result) = sync_channel(1);
        let load = move || {
            let result = load_rows(&this, number, &batches);
            // Release these first: the receiver of the result may assume that the job no longer holds anything else.
            drop((this, batches));
            let _ = result_sender.send(result);
        };
        let pool = receiver.workers.pool();
        pool.spawn_at_once(tasks::FILL.name(), load)?;
        Ok(Self {
            reader: RowDecoder::default(),
            row_sender: Some(row_sender),
            load_result: Some(load_result),
            receiver: receiver.clone(),
            number,
        })
    }

    /// Decodes received bytes, and passes full batches of rows to the loading thread. Fails if a newer snapshot has
    /// begun to arrive.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.receiver.newest_rows.load(Ordering::Relaxed) != self.number {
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
        if let Some(sender) = &self.row_sender
            && sender.send(rows).is_ok()
        {
            return Ok(());
        }
        let why = self.finish_load().err();
        Err(why.unwrap_or_else(|| io::Error::other("the database no longer accepts rows")))
    }

    /// Closes the queue of rows, waits for the loading thread, and returns the database with its key index. Fails if
    /// the loading has failed, or on a second call.
    fn finish_load(&mut self) -> io::Result<(BulkLoad, KeyIndexBuilder)> {
        self.row_sender = None;
        let gone = || io::Error::other("loading the database was aborted");
        let load_result = self.load_result.take().ok_or_else(gone)?.recv();
        load_result.map_err(|_| gone())?.map_err(io::Error::other)
    }

    /// Loads the last rows, makes the database durable, and returns its path and key index. Fails if its state is older than
    /// `index`.
    pub(super) fn persist(mut self: Box<Self>, index: u64) -> io::Result<(PathBuf, LoadedKeys)> {
        let (rows, state) = std::mem::take(&mut self.reader)
            .finish()
            .map_err(io::Error::other)?;
        if state.applied.index < index {
            return Err(io::Error::other("the state is older than its message says"));
        }
        self.send_rows(rows)?;
        let (load, key_index) = self.finish_load()?;
        let metrics = &self.receiver.metrics;
        let started = metrics.now();
        let persisted = load.persist(state);
        metrics.observe_received_sync(started);
        let path = persisted.map_err(io::Error::other)?;
        let number = self.number;
        Ok((path, LoadedKeys { key_index, number }))
    }
}

impl Drop for IncomingRows {
    fn drop(&mut self) {
        // This waits for the loading thread and drops its database, which removes the temporary file.
        let _ = self.finish_load();
    }
}

/// Creates the temporary database of transfer `number`, and loads all batches into it. Returns it with
/// its key index.
fn load_rows(
    receiver: &SnapshotReceiver,
    number: u64,
    batches: &Receiver<Vec<TableRow>>,
) -> LoadResult {
    // The priority is not lowered, because busy programs would then starve the load. A longer time slice lets other
    // threads preempt it at once instead, and the threads that it starts inherit that.
    lengthen_time_slice();
    let snapshot_dir = &receiver.snapshot_dir;
    let load = BulkLoad::begin(
        &snapshot_dir.disk,
        &snapshot_dir.snap_dir,
        number,
        snapshot_dir.options,
    )?;
    let key_index = bulk_load(&load, &receiver.recovery.kv, batches)?;
    Ok((load, key_index))
}
