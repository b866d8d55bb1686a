//! Waits while another process uses the data directory. In a rolling restart the old process may still be about to
//! exit.
//!
//! Source: etcd v3.7.1 server/storage/backend.go OpenBackend.
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::BACKEND_FILE;
use quorate_disk::Disk;

use crate::bootstrap::{self, Error, Opened, Options, etcd_files};
use crate::config::{Config, GoDuration};
use crate::recovery::Restore;

/// Time between two checks of the directory's lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of retries if a file is still in use although the lock of the directory is free.
const FILE_IN_USE_RETRIES: u32 = 50;
/// Time that even a start which does not wait allows. A child that the program is starting holds its locks until it runs.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Time after which etcd logs that it waits.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// Opens a data directory like [`bootstrap::open`], but takes over one of etcd first, and waits while another process
/// uses it if `waits` is true.
///
/// # Errors
/// The same as for [`bootstrap::open`]. If another process holds only a file, this retries for some seconds first.
pub(crate) fn open_when_unlocked(
    disk: &Arc<dyn Disk>,
    options: &Options,
    config: &Config,
    restore: Restore,
    waits: bool,
) -> Result<Opened, Error> {
    let path = options.data_dir.join("member/snap").join(BACKEND_FILE);
    let started = Instant::now();
    let (mut is_logged, mut is_long_wait_logged) = (false, false);
    let mut retries_left = FILE_IN_USE_RETRIES;
    let opened = loop {
        let converted = etcd_files::take_over(options, config);
        let error = match converted.and_then(|()| bootstrap::open(disk, options, restore)) {
            Err(error @ Error::InUse(_)) if waits || started.elapsed() < SHORT_WAIT => error,
            Err(error) if error.is_file_in_use() && retries_left > 0 => {
                retries_left -= 1;
                error
            }
            other => break other?,
        };
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(
                "data-dir" = %options.data_dir.display(),
                error = %error,
                "another process uses the data directory; waiting until it ends"
            );
        }
        // Opening syncs directories, which slows down the other process. Checking the lock costs nothing.
        loop {
            thread::sleep(LOCK_POLL_INTERVAL);
            if started.elapsed() >= LONG_WAIT && !std::mem::replace(&mut is_long_wait_logged, true)
            {
                tracing::info!(
                    path = %path.display(),
                    took = %GoDuration::from(started.elapsed()),
                    "db file is flocked by another process, or taking too long"
                );
            }
            if !waits || !bootstrap::is_locked(disk, &options.data_dir)? {
                break;
            }
        }
    };
    tracing::info!(path = %path.display(), took = %GoDuration::from(started.elapsed()), "opened backend db");
    etcd_files::handle_kept_files(options, config.migration.drops_etcd_files);
    Ok(opened)
}
