//! Estimates of the space for new files, and the check that it is free.
use std::path::Path;

use quorate_backend::Table;
use quorate_disk::{Disk, FreeSpace};

use crate::directories::{Directories, exists};
use crate::error::{Error, io_error};

const PAGE_BYTES: u64 = 4096;
/// Size of a row of Quorate's database in addition to its key and value, in bytes.
const ROW_OVERHEAD_BYTES: u64 = 12;
/// Size from which a revision is taken to have a packed value, and the size of the reference to that value, in bytes.
const PACKED_ROW_BYTES_MIN: u64 = 1024;
const HEAD_OVERHEAD_BYTES: u64 = 64;
/// Size of Quorate's database without rows, with the pages that its last transactions free, in bytes.
const BACKEND_BASE_BYTES: u64 = 4 << 20;
/// Share of Quorate's database for branch pages and checksums, as a divisor.
const BACKEND_OVERHEAD_DIVISOR: u64 = 16;
/// Size of an entry in either log in addition to its data, in bytes.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// Largest size of the segments with which Quorate's log begins, in bytes.
const SEGMENT_BYTES_MAX: u64 = 8 << 20;
/// Share of Quorate's log that may stay unused at the ends of segments, as a divisor.
const LOG_OVERHEAD_DIVISOR: u64 = 3;

/// Estimated size of new files, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Needed {
    pub(crate) database_bytes: u64,
    pub(crate) log_bytes: u64,
}

/// Estimates the bytes that a row takes in Quorate's database, with its share of the unused space in its page. Large values of
/// keys are packed without such space. Any other row larger than a page is rounded up to a power of two.
pub(crate) fn backend_row_bytes(table: Table, key_and_value_bytes: usize) -> u64 {
    let bytes = key_and_value_bytes as u64 + ROW_OVERHEAD_BYTES;
    if table == Table::Key && bytes >= PACKED_ROW_BYTES_MIN {
        return bytes + HEAD_OVERHEAD_BYTES;
    }
    match PAGE_BYTES / bytes {
        0 => bytes.next_power_of_two(),
        rows_per_page => PAGE_BYTES.div_ceil(rows_per_page),
    }
}

impl Needed {
    /// Estimates the size of Quorate's database and log from the total sizes of rows and entries, and the segment size.
    pub(crate) fn for_quorate(row_bytes: u64, entry_bytes: u64, segment_bytes: u64) -> Self {
        Self {
            database_bytes: BACKEND_BASE_BYTES + row_bytes + row_bytes / BACKEND_OVERHEAD_DIVISOR,
            log_bytes: segment_bytes.min(SEGMENT_BYTES_MAX)
                + entry_bytes
                + entry_bytes / LOG_OVERHEAD_DIVISOR,
        }
    }

    pub(crate) fn total_bytes(self) -> u64 {
        self.database_bytes + self.log_bytes
    }

    /// Checks that the file systems of the directories have this much free space. If both are on one file system, it
    /// needs space for the database and the log together.
    pub(crate) fn check(self, disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
        let snap = free_space(disk, &dirs.snap)?;
        let wal = free_space(disk, &dirs.wal)?;
        let is_shared = snap.map(|free| free.device) == wal.map(|free| free.device);
        let snap_bytes = match is_shared {
            true => self.total_bytes(),
            false => self.database_bytes,
        };
        for (dir, free, needed_bytes) in [
            (&dirs.snap, snap, snap_bytes),
            (&dirs.wal, wal, self.log_bytes),
        ] {
            if let Some(free) = free.filter(|free| free.bytes < needed_bytes) {
                return Err(Error::NoSpace {
                    dir: dir.clone(),
                    needed_bytes,
                    free_bytes: free.bytes,
                });
            }
        }
        Ok(())
    }
}

/// Returns the free space for a directory, or for its nearest existing parent; `None` if it is unknown or unlimited.
fn free_space(disk: &dyn Disk, dir: &Path) -> Result<Option<FreeSpace>, Error> {
    for path in dir.ancestors() {
        if exists(disk, path)? {
            let free = disk.free_space(path);
            return free.map_err(io_error("measure the free space of", path));
        }
    }
    Ok(None)
}
