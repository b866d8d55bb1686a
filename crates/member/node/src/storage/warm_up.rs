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

    /// Returns a pass over the file, and the file's size. Returns `None` if the file exceeds two thirds of the free
    /// memory, because the pass would then evict its own beginning and the pages that are in use.
    fn open(&self) -> Option<(ReadAhead, u64)> {
        let file = self.disk.open_std(&self.path, OpenMode::Read).ok()?;
        let opened = ReadAhead::new(file).ok();
        let free_bytes = MemoryGauge::new(&self.budgets).measure().free_bytes;
        opened.filter(|(_, file_bytes)| *file_bytes <= free_bytes / 3 * 2)
    }

    /// Reads the file into the page cache for a start. If the file has so many rows that restoring the key index would
    /// cost more reads than the whole file, this reads it now and returns `None`. Otherwise the pass runs in the
    /// background.
    pub(crate) fn before_start(&self) -> Option<WarmUpGuard> {
        let (mut pass, file_bytes) = self.open()?;
        let view = Arc::new(CopyOnWriteDisk::new(self.disk.clone()));
        let rows = Backend::open(view, &self.path, Default::default())
            .ok()?
            .stored_revisions()
            .ok()?;
        let is_sparse = file_bytes / DENSE_ROW_BYTES > rows;
        if is_sparse {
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
            while pass.step().is_some() {
                let pause = throttle.delay_after(started.elapsed());
                let is_stopped = stop.recv_timeout(pause) != Err(RecvTimeoutError::Timeout);
                if is_stopped {
                    break;
                }
                started = Instant::now();
            }
        };
        let thread = std::thread::Builder::new().name(tasks::WARM_UP.name().to_owned());
        thread.spawn(run).ok()?;
        Some(WarmUpGuard { _stop: sender })
    }
}
