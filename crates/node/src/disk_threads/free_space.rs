//! Watches the free space of the disks, so that puts are refused before a write fails.
//!
//! The file `member/reserve` takes [`RESERVE_BYTES`] while there is room. It is removed when the disk is nearly full, also at a
//! start, so that a member whose disk others have filled can still run, delete keys and compact. If a write fails nevertheless, the
//! member stops as in a crash, and starts again when there is room.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use quorate_core::{DEFAULT_QUOTA_BYTES, Handles, humanized};
use quorate_disk::{Disk, OpenMode, RealDisk};

use crate::config::Config;

/// Size of the reserve, and the free space that puts leave to deletions and compactions, in bytes. It is a quarter of the segment
/// that etcd preallocates, so no disk on which etcd runs is too small.
const RESERVE_BYTES: u64 = 16 << 20;
/// Free space that puts leave to the log, however much unused space the database file has, in bytes.
const LOG_BYTES_MIN: u64 = 4 << 20;
/// Bounds of the free space below which the member warns, in bytes. Between them it is a quarter of the quota.
const WARN_BYTES_MIN: u64 = 2 * RESERVE_BYTES;
const WARN_BYTES_MAX: u64 = 512 << 20;
/// Time between two checks, and the time while less than `WARN_BYTES_MAX` is free.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const TIGHT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Codes of Linux for a full disk and for an exceeded quota.
const FULL_DISK_CODES: [i32; 2] = [28, 122];

/// State of the disks, as the log reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fullness {
    Roomy,
    Low,
    Full,
    Exhausted,
}

/// Checks the free space until the sender of `stop` is dropped, and keeps the member's room for puts up to date. With
/// `refuses_when_behind`, a follower that takes no entries sends its clients to the others.
pub(super) fn watch(
    member_dir: &Path,
    wal_dir: &Path,
    handles: &Handles,
    refuses_when_behind: bool,
    stop: &Receiver<()>,
) {
    let mut reserve = Reserve::new(Arc::new(RealDisk), member_dir);
    let mut logged = Fullness::Roomy;
    loop {
        reserve.adjust();
        let (data_bytes, wal_bytes) = (
            free_bytes(&RealDisk, member_dir),
            free_bytes(&RealDisk, wal_dir),
        );
        let backend = handles.live.backend();
        let in_use_bytes = backend.sizes().in_use_bytes;
        let unused_bytes =
            (backend.disk_bytes().unwrap_or(0)).saturating_sub(in_use_bytes + in_use_bytes / 4);
        let room_bytes = room_bytes(data_bytes, wal_bytes, unused_bytes, backend.pending_bytes());
        let for_database = data_bytes.saturating_sub(2 * backend.pending_bytes());
        drop(backend);
        handles.view.set_disk_room(room_bytes);
        let is_exhausted = for_database.min(wal_bytes) < LOG_BYTES_MIN;
        handles.view.set_disk_exhausted(is_exhausted);
        let is_out_of_space = data_bytes.min(wal_bytes) < LOG_BYTES_MIN;
        handles
            .view
            .set_out_of_space(is_out_of_space && refuses_when_behind);

        let (free_bytes, dir) = (data_bytes, member_dir).min((wal_bytes, wal_dir));
        let quota_bytes = handles
            .live
            .quota()
            .limit_bytes()
            .unwrap_or(DEFAULT_QUOTA_BYTES);
        let warn_bytes = (quota_bytes.unsigned_abs() / 4).clamp(WARN_BYTES_MIN, WARN_BYTES_MAX);
        let fullness = match room_bytes {
            _ if is_exhausted && handles.view.members().len() > 1 => Fullness::Exhausted,
            0 => logged.max(Fullness::Full),
            // A state is left only with a margin, so that the log has no line for each check.
            _ if logged >= Fullness::Full && room_bytes < LOG_BYTES_MIN => logged,
            _ if free_bytes < warn_bytes => Fullness::Low,
            _ if free_bytes < warn_bytes + warn_bytes / 2 => logged.min(Fullness::Low),
            _ => Fullness::Roomy,
        };
        if std::mem::replace(&mut logged, fullness) != fullness {
            log(fullness, dir, free_bytes);
        }
        let interval = match free_bytes < WARN_BYTES_MAX {
            true => TIGHT_CHECK_INTERVAL,
            false => CHECK_INTERVAL,
        };
        if stop.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// Removes the reserve if the disk is nearly full. A start calls it before it writes anything.
pub(crate) fn release_reserve_if_needed(member_dir: &Path) {
    Reserve::new(Arc::new(RealDisk), member_dir).release_if_needed();
}

/// Removes the reserve that a member with the guard has left.
pub(super) fn remove_reserve(member_dir: &Path) {
    let _ = RealDisk.remove_file(&Reserve::new(Arc::new(RealDisk), member_dir).path);
}

/// Returns true if an error comes from a full disk. It goes by the text, because redb and the raft loop pass on nothing else.
pub(crate) fn is_of_full_disk(error: &dyn std::error::Error) -> bool {
    let text = error.to_string();
    let is_named = |code| text.contains(&std::io::Error::from_raw_os_error(code).to_string());
    FULL_DISK_CODES.into_iter().any(is_named)
}

/// Releases the reserve of a stopped member, and returns true if its disks have room for a start.
pub(crate) fn has_room_to_start(config: &Config) -> bool {
    let dirs = [config.data_dir.join("member"), config.wal_dir()];
    release_reserve_if_needed(&dirs[0]);
    (dirs.iter()).all(|dir| free_bytes(&RealDisk, dir) >= LOG_BYTES_MIN)
}

/// Returns the bytes that puts may still take on the disks. `unused_bytes` is free space inside the database file, of which half
/// counts, and `unflushed_bytes` are still to be written to it.
fn room_bytes(data_bytes: u64, wal_bytes: u64, unused_bytes: u64, unflushed_bytes: u64) -> u64 {
    let for_database = (data_bytes.saturating_add(unused_bytes / 2))
        .saturating_sub(RESERVE_BYTES + unflushed_bytes);
    for_database.min(wal_bytes.saturating_sub(LOG_BYTES_MIN))
}

/// Returns the free space for a directory in bytes; `u64::MAX` if it is unknown.
fn free_bytes(disk: &dyn Disk, dir: &Path) -> u64 {
    let free = disk.free_space(dir).ok().flatten();
    free.map_or(u64::MAX, |free| free.bytes)
}

fn log(fullness: Fullness, dir: &Path, free_bytes: u64) {
    let (path, free) = (dir.display(), humanized(free_bytes));
    match fullness {
        Fullness::Roomy => tracing::info!(%path, free, "the disk has free space again"),
        Fullness::Low => {
            tracing::warn!(%path, free, "free-bytes" = free_bytes, "the disk is nearly full; free some space or enlarge it")
        }
        Fullness::Exhausted => {
            tracing::error!(%path, free, "the disk is full, and this member takes no entries from its leader; free some space or enlarge it")
        }
        Fullness::Full => tracing::error!(
            %path,
            free,
            "free-bytes" = free_bytes,
            "the disk is full, and puts are refused unless a majority has room; free some space, enlarge it, or delete keys and compact"
        ),
    }
}

/// The file that keeps space for the time when the disk is full. Errors are ignored: the member works without it.
struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    /// True if the file was made, or that was tried, since the disk was last nearly full.
    is_made: bool,
}

impl Reserve {
    fn new(disk: Arc<dyn Disk>, member_dir: &Path) -> Self {
        Self {
            disk,
            dir: member_dir.to_owned(),
            path: member_dir.join("reserve"),
            is_made: false,
        }
    }

    /// Removes the file if the disk is nearly full, and creates it if the disk is far from that.
    fn adjust(&mut self) {
        self.release_if_needed();
        if !self.is_made && free_bytes(&*self.disk, &self.dir) >= 3 * RESERVE_BYTES {
            self.is_made = true;
            let file = self.disk.open(&self.path, OpenMode::CreateOrOpen);
            let _ = file.and_then(|file| file.allocate(RESERVE_BYTES));
        }
    }

    fn release_if_needed(&mut self) {
        // This comes before the first refusal.
        if free_bytes(&*self.disk, &self.dir) < RESERVE_BYTES + LOG_BYTES_MIN {
            // A file system may hand out the blocks only when the removal is durable.
            let removed = self.disk.remove_file(&self.path);
            let _ = removed.and_then(|()| self.disk.sync_dir(&self.dir));
            self.is_made = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_disk::SimDisk;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn puts_leave_the_reserve_and_may_use_the_space_of_deleted_keys() {
        assert_eq!(room_bytes(20 * MIB, 20 * MIB, 0, 0), 4 * MIB);
        assert_eq!(room_bytes(20 * MIB, 20 * MIB, 0, 4 * MIB), 0);
        assert_eq!(room_bytes(16 * MIB, 16 * MIB, 0, 0), 0);
        assert_eq!(room_bytes(16 * MIB, 16 * MIB, 100 * MIB, 0), 12 * MIB);
        assert_eq!(room_bytes(u64::MAX, 4 * MIB, MIB, 0), 0);
    }

    #[test]
    fn reserve_is_released_when_others_fill_the_disk_and_comes_back() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/"));
        disk.set_capacity(Some(50 * MIB));
        let mut reserve = Reserve::new(Arc::new(disk.clone()), dir);
        for (capacity, free) in [(50, 34), (16, 16), (40, 40), (50, 34)] {
            disk.set_capacity(Some(capacity * MIB));
            reserve.adjust();
            assert_eq!(free_bytes(&disk, dir), free * MIB, "{capacity}");
        }
    }
}
