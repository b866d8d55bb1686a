//! Watches the free space of the disks, and refills the reserves. No request is refused for lack of space: if a write fails, the
//! member stops as in a crash, and starts again when there is free space.
use std::path::{Path, PathBuf};

use quorate_core::{DEFAULT_QUOTA_BYTES, Handles, humanized};
use quorate_disk::Disk as _;

use crate::data_dir::reserve::ReserveDisk;

/// Free space below which a disk counts as full, in bytes.
const FULL_BYTES: u64 = 4 << 20;
/// Bounds of the free space below which the member warns, in bytes. Between them it is a quarter of the quota.
const WARN_BYTES_MIN: u64 = 32 << 20;
const WARN_BYTES_MAX: u64 = 512 << 20;

/// State of the disks, as the log reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fullness {
    Roomy,
    Low,
    Full,
}

/// Publishes and logs the free space.
pub(super) struct SpaceWatch {
    disk: ReserveDisk,
    handles: Handles,
    /// False with `--disk-guard=false`.
    guards: bool,
    logged: Fullness,
}

impl SpaceWatch {
    pub(super) fn new(disk: ReserveDisk, handles: Handles, guards: bool) -> Self {
        Self {
            disk,
            handles,
            guards,
            logged: Fullness::Roomy,
        }
    }

    /// Refills the reserves, publishes the free space of the fullest disk, and logs when it becomes low, full or
    /// sufficient. Without the guard, it only publishes the free space.
    pub(super) fn check(&mut self) {
        let Self {
            disk,
            handles,
            guards,
            logged,
        } = self;
        if !*guards {
            return handles.view.driver().set_free_space(fullest(disk).0);
        }
        disk.refill();
        let (free_bytes, dir) = fullest(disk);
        handles
            .view
            .driver()
            .set_disk_room(free_bytes.saturating_sub(FULL_BYTES));
        let quota_bytes = handles
            .live
            .quota()
            .limit_bytes()
            .unwrap_or(DEFAULT_QUOTA_BYTES);
        let warn_bytes = (quota_bytes.unsigned_abs() / 4).clamp(WARN_BYTES_MIN, WARN_BYTES_MAX);
        let fullness = match free_bytes {
            ..FULL_BYTES => Fullness::Full,
            // A state is left only with a margin, so that free space near a threshold does not log a line at each
            // check.
            FULL_BYTES..WARN_BYTES_MIN => (*logged).max(Fullness::Low),
            _ if free_bytes < warn_bytes => Fullness::Low,
            _ if free_bytes < warn_bytes + warn_bytes / 2 => (*logged).min(Fullness::Low),
            _ => Fullness::Roomy,
        };
        if fullness != *logged {
            *logged = fullness;
            log(fullness, &dir, free_bytes);
        }
    }
}

/// Releases the reserves of a stopped member, and returns true if its disks have room for a start.
pub(crate) fn has_room_to_start(disk: &ReserveDisk) -> bool {
    disk.release();
    fullest(disk).0 >= FULL_BYTES
}

/// Returns the least free space in bytes, with its directory. Unknown space counts as unlimited.
fn fullest(disk: &ReserveDisk) -> (u64, PathBuf) {
    let measure = |dir: PathBuf| {
        let free = disk.free_space(&dir).ok().flatten();
        (free.map_or(u64::MAX, |free| free.bytes), dir)
    };
    let member = measure(disk.member_dir.clone());
    let snap = measure(disk.member_dir.join("snap"));
    let wal = measure(disk.wal_dir.clone());
    member.min(snap).min(wal)
}

fn log(fullness: Fullness, dir: &Path, free_bytes: u64) {
    let path = dir.display();
    let free = humanized(free_bytes);
    match fullness {
        Fullness::Roomy => tracing::info!(%path, free, "the disk has free space again"),
        Fullness::Low => {
            tracing::warn!(%path, free, "free-bytes" = free_bytes, "the disk is nearly full; free some space")
        }
        Fullness::Full => tracing::error!(
            %path,
            free,
            "free-bytes" = free_bytes,
            "the disk is full, and this member will stop when its reserve is used up; free some space"
        ),
    }
}
