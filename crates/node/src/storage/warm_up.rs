//! Reads the database file in order while other work needs most of it: the start, and an outgoing snapshot.
//!
//! That work follows the revisions, which are scattered over an aged file. Alone, it would need one disk read for each page.
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Instant;

use quorate_backend::Backend;
use quorate_background::Throttle;
use quorate_config::{MemoryBudgets, MemoryGauge};
use quorate_core::backend_path;
use quorate_disk::{CopyOnWriteDisk, OpenMode, PinnedDisk, ReadAhead};

use crate::config::Config;
use crate::tasks;

/// Bytes of the file per row at which the key index and a pass cost the same. The index needs one read for about 32 rows, and cloud
/// volumes count 256 KiB as one read.
const DENSE_ROW_BYTES: u64 = 8 << 10;

/// Starts passes over the database file.
#[derive(Clone)]
pub(crate) struct WarmUp {
    disk: Arc<PinnedDisk>,
    path: PathBuf,
    budgets: MemoryBudgets,
}

/// Dropping it ends the pass after its current step.
pub(crate) struct WarmUpGuard {
    _stop: SyncSender<()>,
}

impl WarmUp {
    pub(crate) fn new(disk: Arc<PinnedDisk>, config: &Config, budgets: MemoryBudgets) -> Self {
        Self {
            disk,
            path: backend_path(&config.data_dir),
            budgets,
        }
    }

    /// Returns a pass and the size of the file, if that leaves a third of the free memory to the member. A pass over a larger file
    /// would evict its own beginning, and the pages that are in use.
    fn open(&self) -> Option<(ReadAhead, u64)> {
        let file = self.disk.open_std(&self.path, OpenMode::Read).ok()?;
        let opened = ReadAhead::new(file).ok();
        let free_bytes = MemoryGauge::new(&self.budgets).measure().free_bytes;
        opened.filter(|(_, file_bytes)| *file_bytes <= free_bytes / 3 * 2)
    }

    /// Runs the pass of a start. It comes first if the key index alone would need more of the disk than the whole file does.
    pub(crate) fn before_start(&self) -> Option<WarmUpGuard> {
        let (mut pass, file_bytes) = self.open()?;
        let view = Arc::new(CopyOnWriteDisk::new(self.disk.clone()));
        let rows = Backend::open(view, &self.path, Default::default())
            .ok()?
            .stored_revisions()
            .ok()?;
        if file_bytes / DENSE_ROW_BYTES > rows {
            return self.start();
        }
        while pass.step().is_some() {}
        None
    }

    /// Starts a pass on its own thread. Returns `None` if that is useless or fails, which only makes reads slower.
    pub(crate) fn start(&self) -> Option<WarmUpGuard> {
        let (mut pass, _) = self.open()?;
        let (sender, stop) = sync_channel(0);
        let run = move || {
            let mut throttle = Throttle::without_member();
            let mut started = Instant::now();
            while pass.step().is_some()
                && stop.recv_timeout(throttle.delay_after(started.elapsed()))
                    == Err(RecvTimeoutError::Timeout)
            {
                started = Instant::now();
            }
        };
        let thread = std::thread::Builder::new().name(tasks::WARM_UP.name().to_owned());
        thread
            .spawn(run)
            .ok()
            .map(|_| WarmUpGuard { _stop: sender })
    }
}
