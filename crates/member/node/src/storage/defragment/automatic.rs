//! Defragmentations that start by themselves, to return space after the data has shrunk, to convert an older format, and to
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
use quorate_disk::Disk;

use super::demand::Demand;
use super::{log_finished, log_started};
use crate::data_dir::unused_space::{GAIN_BYTES_MIN, is_oversized, margin_bytes};
use crate::tasks;

/// Bytes that a step copies while no entry is applied. Larger steps need fewer syncs.
const IDLE_STEP_BYTES: usize = 8 << 20;
/// Time before the next attempt after a failure. It doubles with each further failure, up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// Defragments the database whenever that is due. Checks every period, and after each compaction, which `compacted` reports with the
/// size in use before it. Returns when the sender of `compacted` is dropped.
pub(crate) fn run_defragment_thread(
    disk: Arc<dyn Disk>,
    path: PathBuf,
    handles: &Handles,
    compacted: &Receiver<u64>,
) {
    lower_thread_priority();
    let mut defragmenter = Defragmenter::new(disk, path);
    let mut retry_pause = RETRY_MIN;
    let mut retry_at = Instant::now();
    let started = Instant::now();
    let in_use_bytes = || handles.live.backend().sizes().in_use_bytes;
    let mut demand = Demand::new(in_use_bytes());
    let mut bytes_at_failure = 0;
    // Waits for `duration`, or until a compaction ends, which it records in `demand`.
    let wait = |demand: &mut Demand, duration| {
        let peak_bytes = compacted.recv_timeout(duration)?;
        demand.handle_compaction(started.elapsed(), peak_bytes, in_use_bytes());
        Ok::<_, RecvTimeoutError>(())
    };
    loop {
        let has_compacted = match wait(&mut demand, tasks::DEFRAGMENT.period) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        defragmenter.note_size(&handles.live.backend());
        lower_reported_size(&handles.live.current());
        // A database that has shrunk by a quarter since the failure may fit now, so it is retried at once.
        let is_backing_off =
            Instant::now() < retry_at && in_use_bytes() >= bytes_at_failure / 4 * 3;
        // While a compaction is running, wait for its end, because it changes the size in use.
        if is_backing_off || (!has_compacted && handles.view.is_compacting()) {
            continue;
        }
        let needed_bytes = demand.needed_bytes(started.elapsed(), in_use_bytes());
        let mut throttle = Throttle::new(handles.view.clone());
        let between_steps = |job: &mut DefragmentJob, worked| {
            job.set_step_bytes(match throttle.check_member_idle() {
                true => IDLE_STEP_BYTES,
                false => DefragmentOptions::default().step_bytes,
            });
            let pause = throttle.delay_after(worked).max(job.pause_min());
            match wait(&mut demand, pause) {
                Err(RecvTimeoutError::Disconnected) => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        };
        match defragmenter.run_if_due(&handles.live.backend(), needed_bytes, between_steps) {
            Outcome::Done => {
                retry_pause = RETRY_MIN;
                retry_at = Instant::now();
            }
            Outcome::Skipped => {}
            Outcome::Failed(error) => {
                tracing::warn!(error, "failed to defragment automatically");
                retry_at = Instant::now() + retry_pause;
                bytes_at_failure = in_use_bytes();
                retry_pause = RETRY_MAX.min(retry_pause * 2);
            }
        }
    }
}

/// Lowers the reported database size, which is a high-water mark, to the size in use. It does so only if the reported
/// size has reached 90% of the quota and the size in use has not, because alerts compare the reported size with the
/// quota.
fn lower_reported_size(stores: &StoreHandles) {
    let total_bytes = stores.backend.sizes().total_bytes;
    let is_near = |limit: i64| total_bytes >= limit.unsigned_abs() / 10 * 9;
    let seems_nearly_full = stores.quota.limit_bytes().is_some_and(is_near);
    if !seems_nearly_full || stores.quota.is_nearly_full() {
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

/// Decides when the database is copied, and copies it.
struct Defragmenter {
    disk: Arc<dyn Disk>,
    /// Path of the database.
    path: PathBuf,
    gain_bytes_min: u64,
    /// Largest size in use that the file has held, in bytes. The reported size forgets it near the quota.
    held_bytes: u64,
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
            held_bytes: 0,
        }
    }

    /// Raises `held_bytes` to the reported size, and keeps it between half of the file's size and its full size.
    fn note_size(&mut self, backend: &Backend) {
        if let Ok(file_bytes) = backend.disk_bytes() {
            let held_bytes = self.held_bytes.max(backend.sizes().total_bytes);
            self.held_bytes = held_bytes.clamp(file_bytes / 2, file_bytes);
        }
    }

    /// Defragments if that is due. `needed_bytes` is the size in use that is expected before the next compaction.
    /// `between_steps` gets the duration of each step; if it breaks, the work is cancelled.
    fn run_if_due(
        &mut self,
        backend: &Backend,
        needed_bytes: u64,
        between_steps: impl FnMut(&mut DefragmentJob, Duration) -> ControlFlow<()>,
    ) -> Outcome {
        if !self.is_due(backend, needed_bytes) {
            return Outcome::Skipped;
        }
        let result = self.run(backend, between_steps);
        result.unwrap_or_else(|error| match error {
            Error::Defragmenting | Error::Replaced => Outcome::Skipped,
            error => Outcome::Failed(error.to_string()),
        })
    }

    /// Returns true if the file has held far more than `needed_bytes`, or if it has an older format and
    /// `gain_bytes_min` in use. A damaged database is due exactly when none of its values is known to be damaged, since
    /// the copy may then get rid of the damaged page.
    fn is_due(&self, backend: &Backend, needed_bytes: u64) -> bool {
        if backend.has_damage() {
            return backend.damaged_values().is_empty();
        }
        let is_old = backend.format_version() < FORMAT_VERSION;
        is_oversized(self.held_bytes, needed_bytes, self.gain_bytes_min)
            || (is_old && backend.sizes().in_use_bytes >= self.gain_bytes_min)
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
        let sizes = backend.sizes();
        let started = Instant::now();
        let margin_bytes = margin_bytes(sizes.in_use_bytes);
        if let Some(failed) = self.failure_if_less_free(sizes.in_use_bytes + margin_bytes) {
            return Ok(failed);
        }
        tracing::info!(
            "format-version" = backend.format_version(),
            "starting automatic defragmentation"
        );
        log_started(&self.path, sizes);
        loop {
            let step_started = Instant::now();
            job = match job.step()? {
                DefragmentStep::More(job) => job,
                DefragmentStep::Done(result) => {
                    self.held_bytes = 0;
                    log_finished(&self.path, result, started.elapsed());
                    return Ok(Outcome::Done);
                }
            };
            if job.is_copying()
                && let Some(failed) = self.failure_if_less_free(margin_bytes)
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
    use crate::data_dir::unused_space::MARGIN_BYTES_MIN;

    /// Returns a database with revisions 1 to 1,000 of 4,000 bytes each.
    fn filled() -> (SimDisk, Backend, Defragmenter) {
        let disk = SimDisk::new(1);
        let mut defragmenter = Defragmenter::new(Arc::new(disk.clone()), "/db".into());
        defragmenter.gain_bytes_min = 3 << 20;
        let backend =
            Backend::open(Arc::new(disk.clone()), "/db".as_ref(), Options::default()).unwrap();
        let mut txn = backend.begin_apply(1, 1);
        for main in 1..=1_000 {
            txn.put_revision(Revision::new(main, 0), false, vec![7; 4_000].into());
        }
        txn.commit(0);
        backend.freeze().unwrap().run().unwrap();
        defragmenter.note_size(&backend);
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
        defragmenter.note_size(backend);
        defragmenter.run_if_due(backend, backend.sizes().in_use_bytes, |_, _| {
            ControlFlow::Continue(())
        })
    }

    #[test]
    fn space_of_compacted_history_is_returned_once() {
        let (_disk, backend, mut defragmenter) = filled();
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Skipped);
        compact(&backend);
        let while_needed =
            defragmenter.run_if_due(&backend, 4_000_000, |_, _| panic!("the copy has begun"));
        assert_eq!(while_needed, Outcome::Skipped);
        let before = backend.disk_bytes().unwrap();
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Done);
        assert!(backend.disk_bytes().unwrap() * 3 < before);
        assert!(backend.value(Revision::new(500, 0)).unwrap().is_some());
        assert_eq!(run(&mut defragmenter, &backend), Outcome::Skipped);
    }

    #[test]
    fn copy_leaves_a_reserve_of_free_space() {
        let (disk, backend, mut defragmenter) = filled();
        compact(&backend);
        disk.set_capacity(Some(MARGIN_BYTES_MIN));
        let refused = defragmenter.run_if_due(&backend, 0, |_, _| panic!("the copy has begun"));
        assert!(matches!(refused, Outcome::Failed(_)));
        disk.set_capacity(None);
        let cancelled = defragmenter.run_if_due(&backend, 0, |job, _| {
            job.set_step_bytes(1);
            disk.set_capacity(Some(MARGIN_BYTES_MIN));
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
        let stopped = defragmenter.run_if_due(&backend, 0, |_, _| ControlFlow::Break(()));
        assert_eq!(stopped, Outcome::Skipped);
        assert_eq!(disk.list("/".as_ref()).unwrap(), ["db"]);
    }
}
