//! The threads `backup`, which runs the writer, and `backup-base`, which stores the bases.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use quorate_archive::{BaseJob, BaseOutcome, Duty, Keys, Notice, Writer};
use quorate_background::{Throttle, lower_thread_priority};

use super::{MemberSource, Phase, Shared};
use crate::tasks::{self, Workers};

/// Time between two steps while entries wait for the archive. They are then still in memory.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
/// Time between two readings of the key file.
const KEY_FILE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a lasting failure is logged again.
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(60);

struct WriterThread {
    shared: Arc<Shared>,
    writer: Writer,
    source: MemberSource,
    /// At most one job runs.
    jobs: SyncSender<BaseJob>,
    outcomes: Receiver<BaseOutcome>,
    failure_logged: Option<Instant>,
    keys_read: Instant,
}

/// Starts the threads `backup` and `backup-base`.
pub(super) fn spawn(
    workers: &Workers,
    shared: Arc<Shared>,
    writer: Writer,
    source: MemberSource,
) -> io::Result<()> {
    let (jobs, waiting) = sync_channel(1);
    let (done, outcomes) = sync_channel(1);
    let thread = WriterThread {
        shared: Arc::clone(&shared),
        writer,
        source,
        jobs,
        outcomes,
        failure_logged: None,
        keys_read: Instant::now(),
    };
    // A single long-lived thread reuses its memory. With a thread per base, the allocator would keep the memory of
    // each.
    workers.spawn(tasks::BACKUP_BASE, move || {
        lower_thread_priority();
        for job in waiting {
            let _ = done.try_send(store_base(&shared, job));
            shared.changed.notify_all();
        }
    })?;
    workers.spawn(tasks::BACKUP, || thread.run())
}

/// Stores a base snapshot at a throttled pace. Aborts if the backup stops, if the member is no longer the writer, or if
/// half of the disk's free space is used up meanwhile.
fn store_base(shared: &Shared, job: BaseJob) -> BaseOutcome {
    let mut throttle = Throttle::new(Arc::clone(&shared.view));
    let mut step_begun = Instant::now();
    // The database cannot reuse pages while the base reads it, so its file grows during a slow upload.
    let mut first_room = u64::MAX;
    // The job calls this between its steps, and aborts if it returns false.
    job.run(&mut || {
        thread::sleep(throttle.delay_after(step_begun.elapsed()));
        step_begun = Instant::now();
        let state = shared.state();
        let room = shared.view.driver().disk_room();
        if first_room == u64::MAX {
            first_room = room;
        }
        state.phase != Phase::Stopped && state.duty == Duty::Write && room >= first_room / 2
    })
}

impl WriterThread {
    /// Runs the writer's steps until the backup stops. During a shutdown, it first archives what it still can.
    fn run(mut self) {
        loop {
            let before = self.shared.state();
            match before.phase {
                Phase::Running => {}
                Phase::Stopping => self.writer.hurry(),
                Phase::Stopped => return,
            }
            self.step(before.duty);
            let is_behind = before.duty == Duty::Write && self.shared.lag().is_some();
            let has_progressed = self.writer.archived() != before.archived;
            if is_behind && has_progressed {
                continue;
            }
            // A shutdown waits for a base that is being stored. A member with `--backup-restore` may lose its disk at
            // the shutdown, so it keeps trying in any case.
            let delays_stop =
                is_behind && (self.writer.is_base_running() || self.shared.options.restores);
            if before.phase == Phase::Stopping && !delays_stop {
                if !is_behind && let Err(error) = self.writer.close(&mut self.source) {
                    tracing::warn!(%error, "cannot record the shutdown in the archive");
                }
                return self.shared.stop();
            }
            let pause = if is_behind {
                BUSY_PAUSE
            } else {
                tasks::BACKUP.period
            };
            let mut state = self.shared.state.lock();
            if (state.phase, state.duty) == (before.phase, before.duty) {
                self.shared.changed.wait_for(&mut state, pause);
            }
        }
    }

    /// Passes finished bases and the members' reports to the writer, runs one step of it, and publishes its state.
    fn step(&mut self, duty: Duty) {
        self.shared.state.lock().busy_since = Some(Instant::now());
        if let Ok(outcome) = self.outcomes.try_recv() {
            self.writer.finish_base(self.shared.now_ms(), outcome);
        }
        for report in self.shared.reports.lock().iter() {
            self.writer.hear(report);
        }
        if let Some(job) = self
            .writer
            .step(self.shared.now_ms(), duty, &mut self.source)
        {
            // The other thread ends only by a panic, which stops the member.
            let _ = self.jobs.try_send(job);
        }
        for notice in self.writer.take_notices() {
            self.log(notice);
        }
        let has_lost_key =
            (self.keys_read.elapsed() >= KEY_FILE_INTERVAL).then(|| self.has_lost_key());
        let mut state = self.shared.state.lock();
        state.has_lost_key = has_lost_key.unwrap_or(state.has_lost_key);
        let has_progressed = duty != Duty::Write || state.archived != self.writer.archived();
        state.busy_since = None;
        state.archived = self.writer.archived();
        state.has_failed = self.writer.has_failed();
        state.cannot_delete = self.writer.cannot_delete();
        state.timeline_to_name = self.writer.timeline_to_name();
        state.is_base_running = self.writer.is_base_running();
        if !state.has_failed && has_progressed && self.failure_logged.is_some() {
            self.failure_logged = None;
            tracing::info!("the archive is reachable again");
        }
    }

    /// Returns true if the key file has been changed, and no longer has the key in use.
    #[expect(clippy::disallowed_methods, reason = "a flag names this file")]
    fn has_lost_key(&mut self) -> bool {
        self.keys_read = Instant::now();
        let Some(used) = self.shared.key_ids.first() else {
            return false;
        };
        let bytes = fs::read(&self.shared.options.key_file).unwrap_or_default();
        Keys::parse(&bytes).is_ok_and(|keys| !keys.ids().contains(used))
    }

    /// Logs a notice of the writer, and counts gaps, breaks and failures for the metrics. A failure is also stored for
    /// the member's status, and is logged at most once per `REPEAT_LOG_INTERVAL`.
    fn log(&mut self, notice: Notice) {
        match notice {
            Notice::Continued(timeline, end) => {
                tracing::info!(timeline = %timeline.id, revision = end.revision, "continuing the archive");
            }
            Notice::Unproved(timeline, end) => {
                self.shared.state.lock().gaps += 1;
                tracing::warn!(
                    timeline = %timeline.id,
                    "after-revision" = end.revision,
                    "the archive has a gap: the Raft log no longer reaches back to this timeline; starting a new timeline"
                );
            }
            Notice::Base(timeline, base) if base.closes_gap() => {
                self.shared.state.lock().gaps += 1;
                tracing::warn!(
                    timeline = %timeline.id,
                    "after-index" = base.log_end,
                    "until-index" = base.end.position.index,
                    revision = base.end.revision,
                    "the archive has a gap; a new base snapshot was stored, but points in time within the gap cannot be restored"
                );
            }
            Notice::Base(timeline, base) => tracing::info!(
                timeline = %timeline.id,
                revision = base.end.revision,
                "begins-timeline" = base.previous == 0,
                "stored a base snapshot in the archive"
            ),
            Notice::Deleted(objects) => {
                tracing::info!(objects, "deleted expired objects from the archive")
            }
            Notice::NotDeleted(error) => {
                self.shared.state.lock().failures += 1;
                tracing::warn!(%error, "cannot delete expired objects from the archive");
            }
            Notice::Broken(timeline, reason) => {
                self.shared.state.lock().breaks += 1;
                tracing::error!(timeline = %timeline.id, reason, "the archive cannot restore the newest moment; the next base \
                    snapshot will fix this");
            }
            Notice::Left(timeline, reason) => {
                tracing::warn!(timeline = %timeline.id, reason, "leaving the current archive timeline");
            }
            Notice::Failed(error) => {
                *self.shared.last_error.lock() = Some(error.to_string());
                self.shared.state.lock().failures += 1;
                let is_due = |logged: Instant| logged.elapsed() >= REPEAT_LOG_INTERVAL;
                if self.failure_logged.is_none_or(is_due) {
                    self.failure_logged = Some(Instant::now());
                    tracing::error!(url = self.shared.options.url, %error, "the backup fails; the member keeps serving and will retry");
                }
            }
        }
    }
}
