//! Logs defragmentations of the database, and runs those that no client requests.
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_backend::{Backend, DefragmentOptions, DefragmentResult, Error, Sizes};
use quorate_core::backend_path;

use crate::config::{Config, GoDuration};

mod automatic;
mod demand;

pub(crate) use automatic::run_defragment_thread;

/// Defragments the database at the start if that frees at least `config.bootstrap_defragment_bytes`.
///
/// Source: etcd v3.7.1 server/etcdserver/bootstrap.go maybeDefragBackend.
///
/// # Errors
/// Returns an error if the defragmentation fails. The database is unchanged in that case.
pub(crate) fn defragment_at_start(config: &Config, backend: &Backend) -> Result<(), Error> {
    let threshold_bytes = config.bootstrap_defragment_bytes;
    let sizes = backend.sizes();
    if sizes.total_bytes - sizes.in_use_bytes < threshold_bytes {
        tracing::info!(
            "current-db-size-bytes" = sizes.total_bytes,
            "current-db-size-in-use-bytes" = sizes.in_use_bytes,
            "bootstrap-defrag-threshold-bytes" = threshold_bytes,
            "Skipping defragmentation"
        );
        return Ok(());
    }
    let path = backend_path(&config.data_dir);
    let started = Instant::now();
    log_started(&path, sizes);
    let result = backend.defragment(DefragmentOptions::default())?.run()?;
    log_finished(&path, result, started.elapsed());
    Ok(())
}

/// Logs that a defragmentation of the database at `path` begins.
pub fn log_started(path: &Path, sizes: Sizes) {
    tracing::info!(
        path = %path.display(),
        "current-db-size-bytes" = sizes.total_bytes,
        "current-db-size-in-use-bytes" = sizes.in_use_bytes,
        "current-file-size-bytes" = sizes.file_bytes,
        "defragmenting"
    );
}

/// Logs that a defragmentation of the database at `path` has ended.
pub fn log_finished(path: &Path, result: DefragmentResult, took: Duration) {
    let DefragmentResult { before, after, .. } = result;
    tracing::info!(
        path = %path.display(),
        "current-db-size-bytes-diff" = after.total_bytes.cast_signed() - before.total_bytes.cast_signed(),
        "current-db-size-bytes" = after.total_bytes,
        "current-db-size-in-use-bytes-diff" =
            after.in_use_bytes.cast_signed() - before.in_use_bytes.cast_signed(),
        "current-db-size-in-use-bytes" = after.in_use_bytes,
        "current-file-size-bytes" = after.file_bytes,
        took = %GoDuration::from(took),
        "finished defragmenting directory"
    );
}
