//! Defragmentations that start by themselves, to return the space of compacted history, to convert an older format, and to
//! remove a damaged page.
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use quorate_backend::{
    Backend, DefragmentJob, DefragmentOptions, DefragmentStep, Error, FORMAT_VERSION,
};
use quorate_background::{Throttle, lower_thread_priority};
use quorate_core::{Handles, StoreHandles};
use quorate_disk::{Disk, RealDisk};

use super::{log_finished, log_started};
use crate::tasks;

/// Smallest gain that is worth a copy, and smallest database that is converted, in bytes.
const GAIN_BYTES_MIN: u64 = 64 << 20;
/// Bounds of the free space that a copy leaves to the log and to flushes, in bytes. Between them it is half the size in use.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// Bytes that a step copies while no entry is applied. Larger steps need fewer syncs.
const IDLE_STEP_BYTES: usize = 8 << 20;
/// Time before the next attempt after a failure. It doubles with each further failure, up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// Defragments the database whenever that is due. Checks after each compaction, which `compacted` reports, and every
/// period. Returns when the sender of `compacted` is dropped.
pub(crate) fn run_defragment_thread(path: PathBuf, handles: &Handles, compacted: &Receiver<()>) {
    lower_thread_priority();
    let mut defragmenter = Defragmenter::new(Arc::new(RealDisk), path);
    let (mut retry, mut not_before) = (RETRY_MIN, Instant::now());
    let mut wait = tasks::DEFRAGMENT.period;
    let in_use_bytes = || handles.live.backend().sizes().in_use_bytes;
    let mut failed_bytes = 0;
    loop {
        let woken = compacted.recv_timeout(std::mem::replace(&mut wait, tasks::DEFRAGMENT.period));
        if woken != Err(RecvTimeoutError::Disconnected) {
            lower_reported_size(&handles.live.current());
        }
        match woken {
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) if handles.view.is_compacting() => continue,
            // A database that has become much smaller since the failure may fit now.
            _ if Instant::now() < not_before && in_use_bytes() >= failed_bytes / 4 * 3 => continue,
            _ => {}
        }
        let mut throttle = Throttle::new(handles.view.clone());
        let between_steps = |job: &mut DefragmentJob, worked| {
            job.set_step_bytes(match throttle.check_member_idle() {
                true => IDLE_STEP_BYTES,
                false => DefragmentOptions::default().step_bytes,
            });
            pause(compacted, throttle.delay_after(worked).max(job.pause_min()))
        };
        match defragmenter.run_if_due(&handles.live.backend(), between_steps) {
            // The next check is at once, because a compaction may have ended during the copy.
            Outcome::Done => {
                (retry, wait, not_before) = (RETRY_MIN, Duration::ZERO, Instant::now())
            }
            Outcome::Skipped => {}
            Outcome::Failed(error) => {
                tracing::warn!(error, "failed to defragment automatically");
                (not_before, failed_bytes) = (Instant::now() + retry, in_use_bytes());
                retry = RETRY_MAX.min(retry * 2);
            }
        }
    }
}

/// Lowers the reported size to the size in use if only the former is near the quota. Alerts compare it with the quota.
fn lower_reported_size(stores: &StoreHandles) {
    let total_bytes = stores.backend.sizes().total_bytes;
    let is_near = |limit: i64| total_bytes >= limit.unsigned_abs() / 10 * 9;
    if !stores.quota.limit_bytes().is_some_and(is_near) || stores.quota.is_nearly_full() {
        return;
    }
    let lowered = stores.backend.maintenance().and_then(|mut txn| {
        txn.reset_high_water();
        txn.commit()
    });
    if let Err(error) = lowered {
        tracing::warn!(%error, "failed to lower the reported size of the database");
    }
}

fn reserve_bytes(in_use_bytes: u64) -> u64 {
    (in_use_bytes / 2).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}

/// Sleeps for `duration`, or until a compaction ends. Breaks if the channel is closed, which means that the thread must
/// end.
fn pause(compacted: &Receiver<()>, duration: Duration) -> ControlFlow<()> {
    match compacted.recv_timeout(duration) {
        Err(RecvTimeoutError::Disconnected) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    }
}

/// Decides when the database is copied, and copies it.
struct Defragmenter {
    disk: Arc<dyn Disk>,
    /// Path of the database.
    path: PathBuf,
    gain_bytes_min: u64,
    /// Space that the last copy took beyond the size in use, in bytes. Another copy would not free it.
    overhead_bytes: u64,
}

/// Result of [`Defragmenter::run_if_due`].
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    /// Nothing was due, a client defragments, the database was replaced, or the member stops.
    Skipped,
    /// The database is unchanged, for this reason.
    Failed(String),
}

impl Defragmenter {
    fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self {
            disk,
            path,
            gain_bytes_min: GAIN_BYTES_MIN,
            overhead_bytes: 0,
        }
    }

    /// Defragments if that is due. `between_steps` gets the duration of each step; if it breaks, the work is cancelled.
    fn run_if_due(
        &mut self,
        backend: &Backend,
        between_steps: impl FnMut(&mut DefragmentJob, Duration) -> ControlFlow<()>,
    ) -> Outcome {
        let result = self.is_due(backend).and_then(|is_due| match is_due {
            true => self.run(backend, between_steps),
            false => Ok(Outcome::Skipped),
        });
        result.unwrap_or_else(|error| match error {
            Error::Defragmenting | Error::Replaced => Outcome::Skipped,
            error => Outcome::Failed(error.to_string()),
        })
    }

    /// Returns true if a copy frees `gain_bytes_min` and at least half of the size in use; an eighth is enough if the
    /// disk will soon have no room for a copy. Also returns true for a database of an older format with
    /// `gain_bytes_min` in use. A damaged database is due exactly when none of its values is known to be damaged.
    fn is_due(&self, backend: &Backend) -> Result<bool, Error> {
        if backend.has_damage() {
            return Ok(backend.damaged_values().is_empty());
        }
        let in_use_bytes = backend.sizes().in_use_bytes;
        let gain_bytes = backend
            .disk_bytes()?
            .saturating_sub(in_use_bytes + self.overhead_bytes);
        let is_old = backend.format_version() < FORMAT_VERSION;
        let room_bytes = in_use_bytes + in_use_bytes / 2 + reserve_bytes(in_use_bytes);
        let divisor = if self.failure_if_less_free(room_bytes).is_some() {
            8
        } else {
            2
        };
        Ok(
            gain_bytes >= self.gain_bytes_min.max(in_use_bytes / divisor)
                || (is_old && in_use_bytes >= self.gain_bytes_min),
        )
    }

    /// Copies the database step by step, and calls `between_steps` between the steps. Returns `Skipped` if that breaks,
    /// and `Failed` if the disk has too little space.
    fn run(
        &mut self,
        backend: &Backend,
        mut between_steps: impl FnMut(&mut DefragmentJob, Duration) -> ControlFlow<()>,
    ) -> Result<Outcome, Error> {
        let mut job = backend.defragment(DefragmentOptions {
            gain_bytes_min: 0,
            ..DefragmentOptions::default()
        })?;
        let (sizes, started) = (backend.sizes(), Instant::now());
        let reserve_bytes = reserve_bytes(sizes.in_use_bytes);
        if let Some(failed) = self.failure_if_less_free(sizes.in_use_bytes + reserve_bytes) {
            return Ok(failed);
        }
        tracing::info!(
            "format-version" = backend.format_version(),
            "starting automatic defragmentation"
        );
        log_started(&self.path, sizes);
        // Rows that a compaction deletes during the copy leave free space in it, which is no overhead.
        let mut in_use_bytes_max = sizes.in_use_bytes;
        loop {
            let step_started = Instant::now();
            let step = job.step()?;
            in_use_bytes_max = in_use_bytes_max.max(backend.sizes().in_use_bytes);
            job = match step {
                DefragmentStep::More(job) => job,
                DefragmentStep::Done(result) => {
                    self.overhead_bytes = backend.disk_bytes()?.saturating_sub(in_use_bytes_max);
                    log_finished(&self.path, result, started.elapsed());
                    return Ok(Outcome::Done);
                }
            };
            if job.is_copying()
                && let Some(failed) = self.failure_if_less_free(reserve_bytes)
            {
                return Ok(failed);
            }
            if between_steps(&mut job, step_started.elapsed()).is_break() {
                return Ok(Outcome::Skipped);
            }
        }
    }

    /// Returns `Outcome::Failed` if the disk is known to have less than `needed_bytes` free, and `None` otherwise.
    fn failure_if_less_free(&self, needed_bytes: u64) -> Option<Outcome> {
        let free_bytes = self.disk.free_space(&self.path).ok()??.bytes;
        (free_bytes < needed_bytes).then(|| {
            Outcome::Failed(format!(
                "the disk has {free_bytes} free bytes, the copy needs {needed_bytes}"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_backend::{Options, Revision};
    use quorate_disk::SimDisk;

    use super::*;

    /// Returns a database with revisions 1 to 1,000 of 4,000 bytes each.
    fn filled() -> (SimDisk, Backend, Defragmenter) {
        let disk = SimDisk::new(1);
        let mut defragmenter = Defragmenter::new(Arc::new(disk.clone()), "/db".into());
        defragmenter.gain_bytes_min = 4 << 20;
        let backend =
            Backend::open(Arc::new(disk.clone()), "/db".as_ref(), Options::default()).unwrap();
        let mut txn = backend.begin_apply(1, 1);
        for main in 1..=1_000 {
            txn.put_revision(Revision::new(main, 0), false, vec![7; 4_000].into());
        }
        txn.commit(0);
        backend.freeze().unwrap().run().unwrap();
        (disk, backend, defragmenter)
    }

    fn compact(backend: &Backend) {
        let mut txn = backend.maintenance().unwrap();
        for main in (1..=1_000).filter(|main| main % 100 != 0) {
            txn.delete_revision(Revision::new(main, 0), false);
        }
        txn.commit().unwrap();
    }

    fn run(defragmenter: &mut Defragmenter, backend: &Backend) -> Outcome {
        defragmenter.run_if_due(backend, |_, _| ControlFlow::Continue(()))
    }

    #[test]
    fn space_of_compacted_history_is_returned_once() {
        let (_disk, backend, mut defragmenter) = filled();
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Skipped);
        compact(&backend);
        let before = backend.disk_bytes().unwrap();
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Done);
        assert!(backend.disk_bytes().unwrap() * 3 < before);
        assert!(backend.value(Revision::new(500, 0)).unwrap().is_some());
        // The new file is far larger than its few rows, but another copy would be as large.
        defragmenter.gain_bytes_min = 1;
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Skipped);
    }

    #[test]
    fn copy_leaves_a_reserve_of_free_space() {
        let (disk, backend, mut defragmenter) = filled();
        compact(&backend);
        disk.set_capacity(Some(RESERVE_BYTES_MIN));
        let refused = defragmenter.run_if_due(&backend, |_, _| panic!("the copy has begun"));
        assert!(matches!(refused, Outcome::Failed(_)));
        disk.set_capacity(None);
        let cancelled = defragmenter.run_if_due(&backend, |job, _| {
            job.set_step_bytes(1);
            disk.set_capacity(Some(RESERVE_BYTES_MIN));
            ControlFlow::Continue(())
        });
        assert!(matches!(cancelled, Outcome::Failed(_)));
        assert_eq!(disk.list("/".as_ref()).unwrap(), ["db"]);
    }

    #[test]
    fn stop_and_defragmentation_of_a_client_are_no_failures() {
        let (disk, backend, mut defragmenter) = filled();
        compact(&backend);
        let of_client = backend.defragment(DefragmentOptions::default()).unwrap();
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Skipped);
        drop(of_client);
        let stopped = defragmenter.run_if_due(&backend, |_, _| ControlFlow::Break(()));
        assert_eq!(stopped, Outcome::Skipped);
        assert_eq!(disk.list("/".as_ref()).unwrap(), ["db"]);
    }
}
