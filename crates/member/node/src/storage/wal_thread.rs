//! Appends to the write-ahead log, on a separate thread or, for small writes, on the raft loop's thread.
//!
//! `Wal::append` writes the batches of `Output::persist` and syncs them. Its `Synced` goes back to the raft loop, and
//! `Member::handle_synced` tells raft that these entries are durable. Raft commits an entry once a majority has it.
//!
//! A single-member cluster writes small entries on the Raft loop's thread, because two context switches take as long as a sync.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_background::record_write_latency;
use quorate_disk::OpenMode;
use quorate_insight::Insight;
use quorate_wal::{Batch, PreparedSegment, Synced, Wal};

use crate::error::Failure;
use crate::queue::{Event, Queue};
use crate::storage::disk_threads::{BackgroundJob, removed_segments};

/// Largest number of commands that wait for the WAL thread. The raft loop waits if there are more.
const MAX_WAL_COMMANDS: usize = 4_096;
/// Largest number of bytes that are collected for one write.
const MAX_GROUP_COMMIT_BYTES: usize = 8 << 20;
/// Largest number of entries and of bytes that the raft loop appends itself. With more, it is better to continue the
/// loop while another thread writes.
const MAX_INLINE_APPEND_ENTRIES: usize = 4;
const MAX_INLINE_APPEND_BYTES: usize = 64 << 10;
/// Longest duration of the last append for which the raft loop does the next one itself. The loop must not wait for a
/// slow disk.
const MAX_INLINE_APPEND_TIME: Duration = Duration::from_millis(2);
/// Bytes of entries in a second below which the log gets small segments.
const SLOW_BYTES_PER_S: f64 = 500e3;

/// Command for the WAL thread.
#[derive(Debug)]
pub(crate) enum WalCommand {
    Append(Vec<Batch>),
    Release(u64),
    Cut,
    Prepared(PreparedSegment),
    Stop,
}

/// The log, and the queue of the thread that prepares its segments.
pub(crate) struct WalWriter {
    wal: Wal,
    background_jobs: SyncSender<BackgroundJob>,
    last_append_time: Duration,
    /// Time of the last job for a segment, and the bytes of entries since.
    prepared_at: Instant,
    appended_bytes: usize,
    insight: Arc<Insight>,
}

impl WalWriter {
    pub(crate) fn new(
        wal: Wal,
        background_jobs: SyncSender<BackgroundJob>,
        insight: Arc<Insight>,
    ) -> Self {
        Self {
            insight,
            wal,
            background_jobs,
            last_append_time: Duration::ZERO,
            prepared_at: Instant::now(),
            appended_bytes: 0,
        }
    }

    /// Returns the paths of the segments before the open one.
    pub(crate) fn closed_segments(&self) -> Vec<PathBuf> {
        self.wal.closed_segments().map(Path::to_owned).collect()
    }

    /// Writes and syncs the batches. Records how long that took, for the stall statistics, for the throttles of
    /// background work, and for the decision about the next inline append.
    fn append(&mut self, batches: &[Batch]) -> Result<Synced, Failure> {
        let started = Instant::now();
        self.insight.stalls.begin_sync(started);
        let result = self.wal.append(batches);
        self.last_append_time = started.elapsed();
        self.insight.stalls.end_sync(started, self.last_append_time);
        self.appended_bytes += bytes_of(batches);
        record_write_latency(self.last_append_time);
        result.map_err(Failure::WriteLog)
    }

    /// Removes the oldest closed segments that have no entry after `index`, and leaves it to another thread to free
    /// their space.
    fn release_to(&mut self, index: u64) -> Result<(), quorate_wal::Error> {
        let mut files = Vec::new();
        self.wal.release_to_with(index, &mut |disk, path| {
            // An open handle keeps the space allocated after the removal, so that it can be freed in steps.
            if files.len() < removed_segments::FILES_MAX
                && let Ok(file) = disk.open(path, OpenMode::ReadWrite)
            {
                files.push(file);
            }
        })?;
        if !files.is_empty() {
            // If the queue is full, the files are closed here.
            let _ = self.background_jobs.try_send(BackgroundJob::Free(files));
        }
        Ok(())
    }

    /// Queues preallocation of the next segment if needed. It is a small one if the WAL grows slowly.
    fn schedule_preallocation(&mut self) {
        let slow_bytes = self.prepared_at.elapsed().as_secs_f64() * SLOW_BYTES_PER_S;
        let grows_slowly = (self.appended_bytes as f64) < slow_bytes;
        let job = match grows_slowly {
            true => self.wal.take_small_prepare_job(),
            false => self.wal.take_prepare_job(),
        };
        if let Some(job) = job {
            self.prepared_at = Instant::now();
            self.appended_bytes = 0;
            // If the queue is full, the next segment is created when it is needed.
            let _ = self.background_jobs.try_send(BackgroundJob::Prepare(job));
        }
    }
}

/// The raft loop's handle of the log.
pub(crate) struct WalHandle {
    commands: SyncSender<WalCommand>,
    writer: Arc<Mutex<WalWriter>>,
    /// Ticket of the newest batch that was sent to the WAL thread, and of the newest batch that this thread has synced.
    sent_ticket: u64,
    synced_ticket: u64,
}

impl WalHandle {
    /// Returns the handle for the raft loop, and the receiver and the writer for the WAL thread.
    pub(crate) fn new(writer: WalWriter) -> (Self, Receiver<WalCommand>, Arc<Mutex<WalWriter>>) {
        let (commands, receiver) = sync_channel(MAX_WAL_COMMANDS);
        let writer = Arc::new(Mutex::new(writer));
        let handle = Self {
            commands,
            writer: writer.clone(),
            sent_ticket: 0,
            synced_ticket: 0,
        };
        (handle, receiver, writer)
    }

    /// Returns a sender with which other threads can send commands.
    pub(crate) fn command_sender(&self) -> SyncSender<WalCommand> {
        self.commands.clone()
    }

    /// Sends a command to the WAL thread. If that thread is gone, it has reported the reason in a fatal event, which
    /// ends the raft loop in its next iteration.
    pub(crate) fn send(&mut self, command: WalCommand) {
        if let WalCommand::Append(batches) = &command
            && let Some(last) = batches.last()
        {
            self.sent_ticket = last.ticket;
        }
        let _ = self.commands.send(command);
    }

    /// Records the ticket up to which the WAL thread has synced. There is no inline append until all sent batches are
    /// synced.
    pub(crate) fn handle_synced(&mut self, synced: &Synced) {
        self.synced_ticket = synced.ticket();
    }

    /// Appends on the caller's thread if there is little to write, all batches that were sent are synced, and the disk
    /// is fast. Otherwise returns the batches, for [`WalHandle::send`].
    ///
    /// This avoids two switches between threads, which take as long as a sync.
    pub(crate) fn try_append_inline(
        &mut self,
        batches: Vec<Batch>,
    ) -> Result<InlineAppend, Failure> {
        let entries = || batches.iter().flat_map(|b| &b.entries);
        let bytes = bytes_of(&batches);
        if self.synced_ticket < self.sent_ticket
            || entries().count() > MAX_INLINE_APPEND_ENTRIES
            || bytes > MAX_INLINE_APPEND_BYTES
        {
            return Ok(InlineAppend::NotAppended(batches));
        }
        let Some(mut writer) = self.writer.try_lock() else {
            return Ok(InlineAppend::NotAppended(batches));
        };
        if writer.last_append_time > MAX_INLINE_APPEND_TIME {
            return Ok(InlineAppend::NotAppended(batches));
        }
        let synced = writer.append(&batches)?;
        writer.schedule_preallocation();
        Ok(InlineAppend::Synced(synced))
    }
}

/// Result of an attempt to append on the raft loop's thread.
pub(crate) enum InlineAppend {
    /// The batches are appended and synced.
    Synced(Synced),
    /// The batches are for the WAL thread.
    NotAppended(Vec<Batch>),
}

fn bytes_of(batches: &[Batch]) -> usize {
    let entries = batches.iter().flat_map(|b| &b.entries);
    entries.map(|e| e.data.len()).sum()
}

/// Runs the WAL thread, with group commit. Each round takes all waiting commands, up to `MAX_GROUP_COMMIT_BYTES`,
/// appends their batches with one sync, and reports that to `queue`. Then it removes released segments, and has the
/// next one preallocated. Returns after a `Stop`, or after it has reported a failure.
pub(crate) fn run_wal_thread(
    writer: &Mutex<WalWriter>,
    commands: &Receiver<WalCommand>,
    queue: &Queue,
) {
    let mut batches = Vec::new();
    // A command that was already received while checking whether the channel is empty.
    let mut next_command = None;
    while let Some(first) = next_command.take().or_else(|| commands.recv().ok()) {
        let mut next = Some(first);
        let mut release = None;
        let mut stop = false;
        let mut bytes = 0;
        let mut writer_guard = writer.lock();
        while let Some(command) = next {
            match command {
                WalCommand::Append(more) => {
                    bytes += bytes_of(&more);
                    batches.extend(more);
                }
                WalCommand::Release(index) => release = Some(index),
                WalCommand::Prepared(segment) => writer_guard.wal.accept_prepared(segment),
                WalCommand::Cut => writer_guard.wal.cut(),
                WalCommand::Stop => stop = true,
            }
            next = if bytes < MAX_GROUP_COMMIT_BYTES {
                commands.try_recv().ok()
            } else {
                None
            };
        }
        if !batches.is_empty() {
            let result = writer_guard.append(&batches);
            batches.clear();
            match result {
                Ok(synced) => {
                    // If no command waits, this thread may run the raft loop itself. Its command queue is empty then,
                    // so a command that the loop sends cannot block it.
                    next_command = commands.try_recv().ok();
                    drop(writer_guard);
                    queue.push_synced(synced, next_command.is_none() && !stop);
                    writer_guard = writer.lock();
                }
                Err(why) => return queue.push(Event::Fatal(why)),
            }
        }
        if stop {
            return;
        }
        if let Some(index) = release
            && let Err(e) = writer_guard.release_to(index)
        {
            return queue.push(Event::Fatal(Failure::ReleaseLog(e)));
        }
        writer_guard.schedule_preallocation();
    }
}
