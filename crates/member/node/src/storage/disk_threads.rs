//! Threads that access the disk: one for the log, one for the backend, one for long writes, one for slow background jobs, one for
//! automatic defragmentations, and one that watches the paths, the free space and the memory. Those for long lists and for the
//! entries of lagging followers start with them.
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use cache_trimmer::EVENT_BYTES_MIN;
use free_space::SpaceWatch;
use lost_files::{FileWatch, PathCheck};
use memory::MemoryWatch;
use quorate_backend::FlushJob;
use quorate_background::Throttle;
use quorate_core::{Handles, ListJob, LogReadJob, LongWriteJob, SnapshotToSave};
use quorate_disk::PinnedDisk;
use quorate_mvcc::{CompactionJob, CompactionProgress};
use quorate_snap::{Snapshot, SnapshotId, Snapshotter};
use quorate_wal::{PrepareJob, PrepareStep, Wal};

use crate::data_dir::reserve::ReserveDisk;
use crate::error::Failure;
use crate::queue::{Event, Queue};
use crate::report::metrics::{CompactionTimer, Metrics};
use crate::storage::defragment::run_defragment_thread;
use crate::storage::wal_thread::{WalCommand, WalHandle, WalWriter, run_wal_thread};
use crate::tasks::{self, Workers};

mod cache_trimmer;
mod log_reads;
mod memory;

pub use cache_trimmer::CacheTrimmer;
pub(crate) mod free_space;
pub(crate) mod lost_files;
pub(crate) mod removed_segments;

/// Largest number of jobs that wait for the backend thread or for the background thread. The raft loop has at most one
/// of each kind in progress.
const MAX_JOBS: usize = 16;
/// Pause between two steps of preparing a log segment. During it the disk is free for more urgent work.
const PREPARE_PAUSE: Duration = Duration::from_millis(2);
/// Pause of a compaction that waits for a flush or for a reader.
const BLOCKED_PAUSE: Duration = Duration::from_millis(10);
/// Largest database whose compactions get a hash although nobody compares it. The hash needs all values from the disk.
const HASHED_BYTES_MAX: u64 = 256 << 20;

/// Command for the backend thread.
pub(crate) enum BackendCommand {
    Flush(FlushJob),
    Compact(CompactionJob),
    Stop,
}

/// Job for the background thread.
pub(crate) enum BackgroundJob {
    Save(SnapshotToSave),
    Prepare(PrepareJob),
    /// Frees the space of removed segments.
    Free(Vec<Box<dyn quorate_disk::File>>),
    Stop,
}

/// Senders of commands to the disk threads, and the handles of these threads.
pub(crate) struct DiskThreads {
    pub(crate) wal: WalHandle,
    pub(crate) backend: SyncSender<BackendCommand>,
    pub(crate) background_jobs: SyncSender<BackgroundJob>,
    pub(crate) long_writes: SyncSender<LongWriteJob>,
    pub(crate) lists: SyncSender<ListJob>,
    pub(crate) log_reads: SyncSender<LogReadJob>,
    /// Dropping it stops the thread that watches the disks.
    disk_watch_guard: SyncSender<()>,
    threads: Workers,
}

/// Settings of the threads.
#[derive(Clone, Debug)]
pub(crate) struct DiskThreadOptions {
    pub(crate) disk: std::sync::Arc<PinnedDisk>,
    pub(crate) path_check: PathCheck,
    pub(crate) insight: std::sync::Arc<quorate_insight::Insight>,
    /// Pause after each batch of a compaction, if the operator has set one. The throttle paces the steps that etcd does not have.
    pub(crate) compaction_pause: Option<Duration>,
    /// True if members compare the hashes of their compactions.
    pub(crate) compares_hashes: bool,
    /// Number of snapshot files to keep.
    pub(crate) keep_snapshots: usize,
    /// Path of the database.
    pub(crate) database: PathBuf,
    pub(crate) budgets: quorate_config::MemoryBudgets,
    pub(crate) extras: crate::config::Extras,
}

impl DiskThreads {
    /// Starts the threads that the module doc lists. The one for defragmentations runs only if `options.extras` enables it.
    ///
    /// # Errors
    /// Returns an error if the system cannot start a thread.
    pub(crate) fn start(
        wal: Wal,
        snapshotter: Snapshotter,
        handles: &Handles,
        queue: &Queue,
        metrics: &Metrics,
        options: &DiskThreadOptions,
    ) -> std::io::Result<Self> {
        let (backend, backend_commands) = sync_channel(MAX_JOBS);
        let (background_jobs, jobs) = sync_channel(MAX_JOBS);
        let threads = Workers::new(queue);
        let (disk_watch_guard, stop) = sync_channel(0);
        // The database is in `member/snap`.
        let member_dir = options.database.ancestors().nth(2).unwrap_or(wal.dir());
        let disk = ReserveDisk {
            disk: options.disk.clone(),
            member_dir: member_dir.to_owned(),
            wal_dir: wal.dir().to_owned(),
        };
        if !options.extras.guards_disk {
            // Remove the reserve files that an earlier run may have left.
            disk.release();
        }
        let space = SpaceWatch::new(disk, handles.clone(), options.extras.guards_disk);
        let log_reads = log_reads::start(&threads, options.disk.clone(), wal.dir(), queue.clone())?;
        let writer = WalWriter::new(wal, background_jobs.clone(), options.insight.clone());
        let (wal_handle, wal_commands, writer) = WalHandle::new(writer);
        let files = FileWatch {
            paths: options.path_check.clone(),
            wal: writer.clone(),
            status: handles.view.clone(),
            queue: queue.clone(),
            reported: None,
            was_data_kept: false,
        };
        let memory = MemoryWatch::new(&options.budgets, handles.live.clone());
        threads.spawn(tasks::DISK_WATCH, move || {
            watch_host(memory, files, space, &stop);
        })?;
        let events = queue.clone();
        threads.spawn(tasks::WAL, move || {
            run_wal_thread(&writer, &wal_commands, &events)
        })?;
        let events = queue.clone();
        let settings = options.clone();
        let meters = metrics.clone();
        let member = handles.clone();
        // Tells the defragment thread that a compaction has ended, with the size in use before it.
        let (compacted, compactions) = sync_channel(1);
        threads.spawn(tasks::BACKEND, move || {
            run_backend(
                &backend_commands,
                &member,
                &events,
                &settings,
                &meters,
                &compacted,
            )
        })?;
        let path = options.database.clone();
        let member = handles.clone();
        if options.extras.defragments {
            let disk = options.disk.clone();
            threads.spawn(tasks::DEFRAGMENT, move || {
                run_defragment_thread(disk, path, &member, &compactions);
            })?;
        }
        let events = queue.clone();
        let wal_sender = wal_handle.command_sender();
        let keep = options.keep_snapshots;
        threads.spawn(tasks::CHORES, move || {
            run_background_jobs(snapshotter, &jobs, &events, &wal_sender, keep)
        })?;
        Ok(Self {
            long_writes: start_long_writes(&threads, queue.clone(), options.insight.clone())?,
            lists: start_lists(&threads, queue.clone())?,
            log_reads,
            wal: wal_handle,
            backend,
            background_jobs,
            disk_watch_guard,
            threads,
        })
    }

    /// Stops the threads after they have executed their queued commands, and waits for them. A compaction, a
    /// defragmentation or the preparation of a segment that is in progress is abandoned.
    pub(crate) fn join(mut self) {
        // A thread that has exited has sent a fatal event, so the raft loop knows about it.
        let _ = self.background_jobs.send(BackgroundJob::Stop);
        let _ = self.backend.send(BackendCommand::Stop);
        self.wal.send(WalCommand::Stop);
        drop((
            self.disk_watch_guard,
            self.long_writes,
            self.lists,
            self.log_reads,
        ));
        self.threads.join();
    }
}

/// Checks the memory, the paths, and the free space, until the sender of `stop` is dropped.
fn watch_host(
    mut memory: MemoryWatch,
    mut files: FileWatch,
    mut space: SpaceWatch,
    stop: &Receiver<()>,
) {
    loop {
        memory.check();
        files.check();
        space.check();
        if stop.recv_timeout(tasks::DISK_WATCH.period) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// Starts the thread that applies requests which touch many keys, so that they do not block the raft loop. Their time
/// counts as that loop's, and their results go to `queue`. The thread ends when the returned sender is dropped.
fn start_long_writes(
    threads: &Workers,
    queue: Queue,
    insight: std::sync::Arc<quorate_insight::Insight>,
) -> std::io::Result<SyncSender<LongWriteJob>> {
    let (sender, jobs) = sync_channel::<LongWriteJob>(1);
    threads.spawn(tasks::LONG_WRITE, move || {
        for job in jobs {
            let started = Instant::now();
            let result = job.run();
            queue.count_busy(started.elapsed());
            insight.stalls.end_apply(started, started.elapsed());
            queue.push(Event::LongWrite(Box::new(result)));
        }
    })?;
    Ok(sender)
}

/// Starts the thread for long lists, which ends when the result is dropped. The member has one job at a time.
fn start_lists(threads: &Workers, queue: Queue) -> std::io::Result<SyncSender<ListJob>> {
    let (sender, jobs) = sync_channel::<ListJob>(1);
    threads.spawn(tasks::LISTS, move || {
        for job in jobs {
            queue.push(Event::Listed(Box::new(job.run())));
        }
    })?;
    Ok(sender)
}

/// Runs flushes and compactions until it is stopped, and reports their end to `queue`. Also trims the caches
/// periodically.
///
/// A compaction runs in steps, and commands are handled between them, so that it never delays a flush for long. At its
/// end, `compacted` wakes the defragment thread with the size in use before the compaction.
fn run_backend(
    commands: &Receiver<BackendCommand>,
    handles: &Handles,
    queue: &Queue,
    options: &DiskThreadOptions,
    metrics: &Metrics,
    compacted: &SyncSender<u64>,
) {
    let mut compaction: Option<(CompactionJob, CompactionTimer, Throttle)> = None;
    let mut next_step = Instant::now();
    let mut next_trim = Instant::now();
    let mut caches = CacheTrimmer::new(EVENT_BYTES_MIN);
    let mut peak_bytes = 0;
    loop {
        if Instant::now() >= next_trim {
            caches.trim(&handles.live);
            next_trim = Instant::now() + tasks::BACKEND.period;
        }
        let due = if compaction.is_some() {
            next_step
        } else {
            next_trim
        };
        match commands.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(BackendCommand::Flush(job)) => {
                let started = metrics.now();
                match job.run() {
                    Ok(_) => queue.push(Event::Flushed),
                    Err(e) => {
                        return queue.push(Event::Fatal(Failure::Flush(e)));
                    }
                }
                metrics.observe_backend_commit(started);
            }
            Ok(BackendCommand::Compact(mut job)) => {
                peak_bytes = handles.live.backend().sizes().in_use_bytes;
                // The hash needs all values from the disk, so a large database gets one only if members compare it.
                if peak_bytes > HASHED_BYTES_MAX && !options.compares_hashes {
                    job.skip_hash();
                }
                let throttle = Throttle::new(handles.view.clone());
                compaction = Some((job, metrics.start_compaction(), throttle));
                next_step = Instant::now();
            }
            Ok(BackendCommand::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {}
        }
        let started = Instant::now();
        if started < next_step {
            continue;
        }
        let Some((mut job, mut timer, mut throttle)) = compaction.take() else {
            continue;
        };
        // If a newer compaction is waiting, it frees more space and then relocates the values itself.
        if handles.live.reader().compact_revision() > job.revision() {
            job.skip_relocation();
        }
        let batches_before = job.finished_batches();
        match timer.step(&mut job) {
            Ok(CompactionProgress::Done(summary)) => {
                timer.end(&summary, handles.live.backend().sizes());
                queue.push(Event::Compacted);
                // If the channel is full, the defragment thread has been woken already.
                let _ = compacted.try_send(peak_bytes);
            }
            Ok(progress) => {
                let pause = match options.compaction_pause {
                    _ if progress == CompactionProgress::Blocked => BLOCKED_PAUSE,
                    // Entries may wait for this compaction.
                    _ if handles.view.is_replaying() => Duration::ZERO,
                    Some(pause) if job.finished_batches() > batches_before => pause,
                    _ => throttle.delay_after(started.elapsed()),
                };
                compaction = Some((job, timer, throttle));
                next_step = Instant::now() + pause;
            }
            Err(e) => return queue.push(Event::Fatal(Failure::Compaction(e))),
        }
    }
}

/// Saves snapshot files, and prepares and frees log segments, until it is stopped. A segment is prepared in steps, so that a
/// snapshot does not wait for it.
fn run_background_jobs(
    snapshotter: Snapshotter,
    jobs: &Receiver<BackgroundJob>,
    queue: &Queue,
    wal_commands: &SyncSender<WalCommand>,
    keep_snapshots: usize,
) {
    let mut preparing: Option<PrepareJob> = None;
    let mut removed = removed_segments::RemovedSegments::default();
    loop {
        removed.step_when_due();
        let pause = if preparing.is_some() {
            Some(PREPARE_PAUSE)
        } else {
            removed.pause()
        };
        let received = match pause {
            Some(pause) => jobs.recv_timeout(pause),
            None => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        match received {
            Ok(BackgroundJob::Save(snapshot)) => {
                if let Err(e) = save(&snapshotter, snapshot, queue, keep_snapshots) {
                    return queue.push(Event::Fatal(Failure::SaveSnapshot(e)));
                }
            }
            Ok(BackgroundJob::Prepare(job)) => preparing = Some(job),
            Ok(BackgroundJob::Free(files)) => removed.add(files),
            // The next start removes an unfinished segment.
            Ok(BackgroundJob::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {}
        }
        let Some(job) = preparing.take() else {
            continue;
        };
        match job.step() {
            Ok(PrepareStep::More(job)) => preparing = Some(job),
            Ok(PrepareStep::Done(segment)) => {
                // If the queue is full, the WAL creates its next segment when it needs it.
                let _ = wal_commands.try_send(WalCommand::Prepared(segment));
            }
            Err(error) => tracing::warn!(%error, "failed to prepare the next WAL segment"),
        }
    }
}

/// Saves a snapshot file, reports that to the raft loop, and removes all but the newest `keep_snapshots` files.
fn save(
    snapshotter: &Snapshotter,
    snapshot: SnapshotToSave,
    queue: &Queue,
    keep_snapshots: usize,
) -> Result<(), quorate_snap::Error> {
    let index = snapshot.index;
    let term = snapshot.term;
    snapshotter.save(&Snapshot {
        id: SnapshotId { term, index },
        body: snapshot.body,
    })?;
    queue.push(Event::SnapshotSaved { index, term });
    if let Err(e) = snapshotter.release(keep_snapshots) {
        tracing::warn!(error = %e, "failed to remove old snapshot files");
    }
    Ok(())
}
