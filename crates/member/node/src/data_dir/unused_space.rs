//! The rules for returning a database's unused space to its disk, and the step of a start that needs no copy for that.
use quorate_backend::{Backend, Error};

use super::snapshot_dir::SnapshotDir;

/// Smallest gain that is worth rewriting a database, in bytes.
pub(crate) const GAIN_BYTES_MIN: u64 = 64 << 20;
/// Bounds of [`margin_bytes`].
pub(crate) const MARGIN_BYTES_MIN: u64 = 32 << 20;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Returns the free space that the log and the flushes should have, in bytes.
pub(crate) fn margin_bytes(in_use_bytes: u64) -> u64 {
    (in_use_bytes / 2).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX)
}

/// Returns true if `size_bytes` exceeds `needed_bytes` by half, and by `gain_bytes_min`.
pub(crate) fn is_oversized(size_bytes: u64, needed_bytes: u64, gain_bytes_min: u64) -> bool {
    size_bytes.saturating_sub(needed_bytes) >= gain_bytes_min.max(needed_bytes / 2)
}

/// Shrinks an oversized, undamaged database in place if its disk is nearly full, and has no room for a copy. Returns
/// the database, which is reopened after an attempt to shrink it. A failed attempt is only logged.
pub(super) fn shrink_if_disk_is_full(
    place: &SnapshotDir,
    backend: Backend,
) -> Result<Backend, Error> {
    let in_use_bytes = backend.sizes().in_use_bytes;
    let file_bytes = backend.disk_bytes()?;
    // A startup probe that has killed the last attempt would kill this one too, so it is retried only if space is very
    // low.
    let wanted_bytes = match backend.was_shrink_interrupted() {
        true => MARGIN_BYTES_MIN,
        false => (in_use_bytes + margin_bytes(in_use_bytes)).min(MARGIN_BYTES_MAX),
    };
    let is_full = || match place.disk.free_space(&place.snap_dir) {
        Ok(Some(free)) => free.bytes < wanted_bytes,
        Ok(None) | Err(_) => false,
    };
    if !is_oversized(file_bytes, in_use_bytes, GAIN_BYTES_MIN) || backend.has_damage() || !is_full()
    {
        return Ok(backend);
    }
    tracing::warn!(
        "current-file-size-bytes" = file_bytes,
        "current-db-size-in-use-bytes" = in_use_bytes,
        "shrinking the database before the start, because its disk is nearly full"
    );
    match backend.shrink() {
        Ok(()) => tracing::info!("finished shrinking the database"),
        Err(error) => tracing::warn!(%error, "failed to shrink the database"),
    }
    Backend::open(place.disk.clone(), &place.backend_path, place.options)
}
