//! Ctrl-C in the programs of this package.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::Outcome;
use crate::runtime::runtime;

/// Returns a flag that SIGINT and SIGTERM set from now on. A run then stops its processes and unmounts its disks.
///
/// # Errors
/// The signal handlers cannot be installed.
pub fn catch_interrupt() -> Outcome<Arc<AtomicBool>> {
    let runtime = runtime()?;
    let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
    let [interrupt, terminate] = runtime.block_on(async { kinds.map(signal) });
    let mut interrupt = interrupt?;
    let mut terminate = terminate?;
    let flag = Arc::<AtomicBool>::default();
    let own = Arc::clone(&flag);
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        own.store(true, Ordering::Relaxed);
    });
    Ok(flag)
}
