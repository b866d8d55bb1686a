//! Waits while another process uses the data directory. In a rolling restart the old process may still be about to
//! exit.
//!
//! Source: etcd v3.7.1 server/storage/backend.go OpenBackend.
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::backend_path;

use super::DataDir;
use crate::config::GoDuration;
use crate::data_dir::bootstrap::{self, Error};

/// Time between two checks of the directory's lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of retries if a file is still in use although the lock of the directory is free.
const FILE_IN_USE_RETRIES: u32 = 50;
/// Time for which even a start that does not wait retries. A child process that the program is spawning shares the
/// program's file locks until it calls `exec`.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Time after which etcd logs that it waits.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// Runs `attempt`, and retries it while another process holds the lock of the directory: indefinitely if `waits` is
/// true, and otherwise for `SHORT_WAIT`.
///
/// # Errors
/// Those of `attempt`. If another process holds only a file, this retries for some seconds first.
pub(crate) fn when_unused<T>(
    dir: &mut DataDir,
    waits: bool,
    mut attempt: impl FnMut(&mut DataDir) -> Result<T, Error>,
) -> Result<T, Error> {
    let path = backend_path(dir.path());
    let started = Instant::now();
    let mut is_logged = false;
    let mut is_long_wait_logged = false;
    let mut retries_left = FILE_IN_USE_RETRIES;
    loop {
        let error = match attempt(dir) {
            Err(error @ Error::InUse(_)) if waits || started.elapsed() < SHORT_WAIT => error,
            Err(error) if error.is_file_in_use() && retries_left > 0 => {
                retries_left -= 1;
                error
            }
            other => return other,
        };
        if !is_logged {
            is_logged = true;
            tracing::warn!(
                "data-dir" = %dir.path().display(),
                error = %error,
                "the data directory is in use by another process; waiting for that process to exit"
            );
        }
        // Poll only the lock, which is cheap. Each `attempt` syncs directories, which would slow down the other
        // process.
        loop {
            thread::sleep(LOCK_POLL_INTERVAL);
            if started.elapsed() >= LONG_WAIT && !is_long_wait_logged {
                is_long_wait_logged = true;
                tracing::info!(
                    path = %path.display(),
                    took = %GoDuration::from(started.elapsed()),
                    "db file is flocked by another process, or taking too long"
                );
            }
            if !waits || !bootstrap::is_locked(dir.disk(), dir.path())? {
                break;
            }
        }
    }
}
