//! The thread `backup-rehearsal`, which restores the newest moment into scratch space, and compares it with the member's state.
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate_archive::{
    Archive, Archived, Error, Rehearsal, Rehearsed, ReplayOptions, Stage, Timeline, last_rehearsal,
    note_rehearsal,
};
use quorate_background::{Throttle, lower_thread_priority};
use quorate_core::{CurrentStores, humanized};
use quorate_disk::{Disk, NoSyncDisk, PinnedDisk, remove_tree};
use quorate_net::ms;

use super::{Phase, Shared, StartArgs};
use crate::config::{GoDuration, Resources};
use crate::tasks;

/// Longest time until a rehearsal is tried again that has failed, and one that could compare nothing.
const RETRY: Duration = Duration::from_secs(600);
const REPEAT: Duration = Duration::from_secs(60);
/// Free space that a rehearsal leaves beside the size of the database, in bytes. It needs that size three more times.
const SPARE_BYTES: u64 = 64 << 20;
/// Memory that a replay needs beside a second index, in bytes.
const BUFFER_BYTES: u64 = 160 << 20;
const FAILED: &str = "warning: the backup has failed its rehearsal; see the member's log";
const NO_ROOM: &str =
    "warning: the backup has too little space or memory for its rehearsal; see the member's log";

struct Rehearser {
    shared: Arc<Shared>,
    archive: Archive,
    live: CurrentStores,
    disk: Arc<PinnedDisk>,
    /// The scratch space, which is this member's alone.
    dir: PathBuf,
    memory_bytes: u64,
}

enum Failure {
    NoRoom(String),
    /// The error, with the time of the newest base.
    Archive(Error, u64),
}

/// Starts the thread. Its scratch space is in `--backup-rehearsal-dir`, or else in the data directory.
pub(super) fn spawn(args: &StartArgs<'_>, shared: Arc<Shared>, archive: Archive) -> io::Result<()> {
    let parent = match &shared.options.rehearsal_dir {
        dir if dir.as_os_str().is_empty() => &args.config.data_dir,
        dir => dir,
    };
    let rehearser = Rehearser {
        dir: parent.join(format!("rehearsal-{}", shared.view.member_id())),
        shared,
        archive,
        disk: args.cluster.disk.clone(),
        live: args.handles.live.clone(),
        memory_bytes: Resources::detect(args.config).memory_bytes,
    };
    args.workers
        .spawn(tasks::BACKUP_REHEARSAL, move || rehearser.run())
}

impl Rehearser {
    /// Runs a rehearsal whenever one is due and this member is the one chosen to run them (`has_turn`), until the
    /// member stops. Removes the scratch space at the start and after each attempt.
    fn run(&self) {
        lower_thread_priority();
        let _ = remove_tree(&*self.disk, &self.dir);
        let interval = self.shared.options.rehearsal_interval.unwrap_or(RETRY);
        let mut last_attempt = Instant::now();
        let mut pause = Duration::ZERO;
        while self.sleep() {
            let state = self.shared.state();
            let archived = state
                .archived
                .filter(|archived| archived.end.position.index > 0);
            if !state.rehearsals.has_turn {
                self.shared.state.lock().rehearsals.warning = None;
            } else if let Some(archived) = archived
                && last_attempt.elapsed() >= pause
            {
                let result = self.rehearse_if_due(archived, interval);
                let _ = remove_tree(&*self.disk, &self.dir);
                last_attempt = Instant::now();
                pause = self.conclude(result).min(interval);
            }
        }
    }

    /// Waits a moment. Returns false if the member stops.
    fn sleep(&self) -> bool {
        let mut state = self.shared.state.lock();
        let is_running = |state: &mut super::State| state.phase == Phase::Running;
        self.shared
            .changed
            .wait_while_for(&mut state, is_running, tasks::BACKUP_REHEARSAL.period);
        is_running(&mut state)
    }

    /// Logs and publishes the `result` of `rehearse_if_due`, and returns the time until the next attempt. A result
    /// during a shutdown is ignored, because the shutdown aborts the rehearsal.
    fn conclude(&self, result: Result<Duration, Failure>) -> Duration {
        let (warning, failed_base_ms) = match &result {
            _ if self.shared.state().phase != Phase::Running => return RETRY,
            Ok(_) => (None, None),
            Err(Failure::NoRoom(reason)) => {
                tracing::warn!(reason, "not enough space or memory for a restore rehearsal");
                (Some(NO_ROOM), None)
            }
            Err(Failure::Archive(error, base_ms)) => {
                tracing::error!(%error, "the restore rehearsal failed");
                (Some(FAILED), error.is_of_object().then_some(*base_ms))
            }
        };
        let rehearsals = &mut self.shared.state.lock().rehearsals;
        // `failed_base_ms` makes the writer store a new base. After a repeated failure, yet another base would not
        // help.
        if rehearsals.warning != Some(FAILED) || warning.is_none() {
            rehearsals.failed_base_ms = failed_base_ms;
        }
        rehearsals.warning = warning;
        result.unwrap_or(RETRY)
    }

    /// Rehearses unless some member has done that within the interval. Returns the time until the next rehearsal.
    fn rehearse_if_due(&self, archived: Archived, interval: Duration) -> Result<Duration, Failure> {
        let failed = |error| Failure::Archive(error, archived.base_time_ms);
        let last = last_rehearsal(&self.archive, self.timeline(archived)).map_err(failed)?;
        self.shared.state.lock().rehearsals.last = last;
        let age_ms = last.and_then(|last| self.shared.clock.now_ms().checked_sub(last.time_ms));
        let age = age_ms.map(Duration::from_millis);
        if let Some(time_left) = age.and_then(|age| interval.checked_sub(age)) {
            return Ok(time_left);
        }
        self.check_room(3)?;
        // The replay builds a second key index, which may double the memory in use.
        let resident_bytes = quorate_metrics::anonymous_bytes().unwrap_or(0);
        let needed_bytes = 2 * resident_bytes + BUFFER_BYTES;
        if needed_bytes > self.memory_bytes {
            let needed = humanized(needed_bytes);
            let limit = humanized(self.memory_bytes);
            return Err(Failure::NoRoom(format!(
                "it may need {needed} of memory, and the limit is {limit}"
            )));
        }
        let mut rehearsal = Rehearsal::begin(&self.live.current()).map_err(failed)?;
        // A mismatch marks the base as suspect, unless the last rehearsal failed too: then this member may be at fault.
        rehearsal.accuses = self.shared.state().rehearsals.warning != Some(FAILED);
        let Some(archived) = self.wait_until_archived(rehearsal.index) else {
            return Ok(REPEAT);
        };
        let has_compared = self.restore(rehearsal, archived)?;
        Ok(if has_compared { interval } else { REPEAT })
    }

    /// Waits until the archive has the entry at `index`. Returns `None` after a timeout, or if the member stops.
    fn wait_until_archived(&self, index: u64) -> Option<Archived> {
        let started = Instant::now();
        loop {
            if let Some(archived) = self.shared.state().archived
                && archived.end.position.index >= index
            {
                return Some(archived);
            }
            if started.elapsed() > self.shared.options.interval + REPEAT || !self.sleep() {
                return None;
            }
        }
    }

    /// Restores the archive into the scratch space, compares the result with this member's state, and records a success
    /// in the archive. Returns false if nothing could be compared.
    fn restore(&self, rehearsal: Rehearsal, archived: Archived) -> Result<bool, Failure> {
        let begun = Instant::now();
        let timeline = self.timeline(archived);
        let throttle = RefCell::new(Throttle::new(Arc::clone(&self.shared.view)));
        let step_begun = Cell::new(begun);
        let no_room = Cell::new(None);
        // The replay calls this between its steps. It throttles the replay, and aborts it if space runs out or the
        // member stops.
        let goes_on = || {
            let delay = throttle
                .borrow_mut()
                .delay_after(step_begun.get().elapsed());
            thread::sleep(delay);
            step_begun.set(Instant::now());
            if let Err(failure) = self.check_room(0) {
                no_room.set(Some(failure));
                return false;
            }
            self.shared.state().phase == Phase::Running
        };
        // The download, the load and the entries count as a third each.
        let size_bytes = self.live.backend().sizes().in_use_bytes;
        let pass = self
            .live
            .backend()
            .passes()
            .begin("restore rehearsal", 3 * size_bytes);
        let on_progress = |stage| match stage {
            Stage::Download(bytes) => pass.set_done(bytes.min(size_bytes)),
            Stage::Load => pass.set_done(size_bytes),
            Stage::Apply(_) | Stage::Write(..) => pass.set_done(2 * size_bytes),
        };
        let options = ReplayOptions {
            disk: &(Arc::new(NoSyncDisk(self.disk.clone())) as Arc<dyn Disk>),
            dir: &self.dir,
            checks_digests: true,
            on_progress: &on_progress,
            goes_on: &goes_on,
        };
        let failed = |error| {
            no_room
                .take()
                .unwrap_or(Failure::Archive(error, archived.base_time_ms))
        };
        let Some(revision) = rehearsal
            .run(&self.archive, timeline, archived, options)
            .map_err(failed)?
        else {
            return Ok(false);
        };
        let done = Rehearsed {
            time_ms: self.shared.clock.now_ms(),
            took_ms: ms(begun.elapsed()),
            revision,
        };
        let took = GoDuration::from(begun.elapsed());
        tracing::info!(revision, %took, "rehearsed a restore; its hash matches this member's");
        self.shared.state.lock().rehearsals.last = Some(done);
        note_rehearsal(&self.archive, timeline, done).map_err(failed)?;
        Ok(true)
    }

    /// Creates the scratch directory, and fails unless its disk has room for `copies` copies of the database, plus one
    /// more and `SPARE_BYTES`.
    fn check_room(&self, copies: u64) -> Result<(), Failure> {
        let needed = (copies + 1) * self.live.backend().sizes().in_use_bytes + SPARE_BYTES;
        let dir = self.dir.display();
        let created = self.disk.create_dir_all(&self.dir);
        match created.and_then(|()| self.disk.free_space(&self.dir)) {
            Err(error) => Err(Failure::NoRoom(format!("cannot use {dir}: {error}"))),
            Ok(Some(free)) if free.bytes < needed => {
                let free = humanized(free.bytes);
                let needed = humanized(needed);
                Err(Failure::NoRoom(format!(
                    "{dir} has {free} free but needs {needed}; point --backup-rehearsal-dir at a larger volume"
                )))
            }
            Ok(_) => Ok(()),
        }
    }

    fn timeline(&self, archived: Archived) -> Timeline {
        Timeline {
            cluster_id: self.shared.view.cluster_id().0,
            id: archived.timeline,
        }
    }
}
