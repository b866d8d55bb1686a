//! Reads the database file in order while other work needs most of it: the start, and an outgoing snapshot.
//!
//! That work follows the revisions, which are scattered over an aged file. Alone, it would need one disk read for each page.
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Instant;

use quorate_background::Throttle;
use quorate_config::MemoryBudgets;
use quorate_core::backend_path;
use quorate_disk::ReadAhead;

use crate::config::Config;
use crate::tasks;

/// Starts passes over the database file.
#[derive(Clone)]
pub(crate) struct WarmUp {
    path: PathBuf,
    budgets: MemoryBudgets,
}

/// Dropping it ends the pass after its current step.
pub(crate) struct WarmUpGuard {
    _stop: SyncSender<()>,
}

impl WarmUp {
    pub(crate) fn new(config: &Config, budgets: MemoryBudgets) -> Self {
        Self {
            path: backend_path(&config.data_dir),
            budgets,
        }
    }

    /// Starts a pass on its own thread. Returns `None` if that is useless or fails, which only makes reads slower.
    pub(crate) fn start(&self) -> Option<WarmUpGuard> {
        let (mut pass, file_bytes) = ReadAhead::open(&self.path).ok()?;
        let mut bytes_left = bytes_to_read(file_bytes, self.budgets.free_bytes())?;
        let (sender, stop) = sync_channel(0);
        let run = move || {
            let (mut throttle, mut started) = (Throttle::without_member(), Instant::now());
            while bytes_left > 0
                && let Some(bytes) = pass.step()
                && stop.recv_timeout(throttle.delay_after(started.elapsed()))
                    == Err(RecvTimeoutError::Timeout)
            {
                (bytes_left, started) = (bytes_left.saturating_sub(bytes), Instant::now());
            }
        };
        let thread = std::thread::Builder::new().name(tasks::WARM_UP.name().to_owned());
        thread
            .spawn(run)
            .ok()
            .map(|_| WarmUpGuard { _stop: sender })
    }
}

/// Returns the most bytes of a pass, or `None` if most of the file would stay uncached. The pass would then mainly take the disk
/// from the other reads.
fn bytes_to_read(file_bytes: u64, free_bytes: u64) -> Option<u64> {
    (free_bytes >= file_bytes / 2).then_some(free_bytes)
}
