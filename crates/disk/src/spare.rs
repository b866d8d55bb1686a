//! The free space that optional work leaves on a disk, which a database may share.
use std::io;
use std::path::Path;

use crate::location::Location;

/// Limits of the spare space, in bytes. The lower one has room for a few of etcd's WAL files.
const SPARE_BYTES_MIN: u64 = 256 << 20;
const SPARE_BYTES_MAX: u64 = 2 << 30;
const MB: u64 = 1_000_000;

/// Checks that `needed_bytes` can be written in a directory without using the spare space. It passes if the free space is unknown.
///
/// # Errors
/// `StorageFull`, with the figures.
pub fn check_spare_space(dir: &Path, needed_bytes: u64) -> io::Result<()> {
    check(Location::of(dir), needed_bytes)
}

/// Fails with `StorageFull` unless `needed_bytes` can be written in `dir` while leaving the spare space free for other
/// programs. Passes if the file system reports no figures.
pub(crate) fn check(dir: Location<'_>, needed_bytes: u64) -> io::Result<()> {
    let Some(stats) = dir.file_system() else {
        return Ok(());
    };
    // The blocks that are reserved for root do not count, because another program may not be able to use them.
    let used_blocks = stats.f_blocks.saturating_sub(stats.f_bfree);
    let usable_blocks = used_blocks.saturating_add(stats.f_bavail);
    let total = usable_blocks.saturating_mul(stats.f_frsize);
    let free = stats.f_bavail.saturating_mul(stats.f_frsize);
    let spare = spare_bytes(total);
    if free >= spare.saturating_add(needed_bytes) {
        return Ok(());
    }
    let needed = match needed_bytes / MB {
        0 => String::new(),
        mb => format!("{mb} MB are needed, but "),
    };
    let text = format!(
        "{needed}the disk has only {} MB free, and {} MB must stay free for other programs",
        free / MB,
        spare / MB
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

fn spare_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 10)
        .clamp(SPARE_BYTES_MIN, SPARE_BYTES_MAX)
        .min(total_bytes / 3)
}

#[cfg(test)]
mod tests {
    #[test]
    fn spare_space_is_a_tenth_except_on_small_and_huge_disks() {
        let mib =
            [600, 1_000, 20_000, 4_000_000].map(|total| super::spare_bytes(total << 20) >> 20);
        assert_eq!(mib, [200, 256, 2_000, 2_048]);
    }
}
