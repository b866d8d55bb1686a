//! Limits the disk reads that threads start by trying the page cache.
//!
//! Such a read does not wait for its data. But most versions of Linux begin to fetch what it has missed, and that waits while the
//! queue of the device is full. A burst of misses would fill the queue, and then stall the thread at the pace of the disk.
//!
//! Linux fetches the missing pages even with `RWF_NOWAIT`, so only a few misses may be open at a time.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Number of open misses from which on the page cache is not tried. It is below the depth of usual device queues.
const OPEN_MISSES_MAX: u32 = 16;

/// Number of misses in a file, less the ordinary reads that have followed them.
#[derive(Debug, Default)]
pub(crate) struct OpenMisses(AtomicU32);

impl OpenMisses {
    /// Calls `read`, which tries the page cache and returns true on a hit. Counts a miss as open until an ordinary read
    /// follows. Returns false on a miss, and without calling `read` if too many misses are open.
    pub(crate) fn try_read(&self, read: impl FnOnce() -> bool) -> bool {
        if self.0.load(Relaxed) >= OPEN_MISSES_MAX {
            return false;
        }
        let is_read = read();
        if !is_read {
            self.0.fetch_add(1, Relaxed);
        }
        is_read
    }

    /// Notes the end of a read that may have waited for the disk.
    pub(crate) fn count_ordinary_read(&self) {
        let _ = self
            .0
            .fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_of_misses_is_not_tried_until_the_disk_has_answered() {
        let misses = OpenMisses::default();
        let mut tries = 0;
        for _ in 0..5_000 {
            misses.try_read(|| {
                tries += 1;
                false
            });
        }
        assert_eq!(tries, OPEN_MISSES_MAX);
        assert!(!misses.try_read(|| true));
        misses.count_ordinary_read();
        assert!(misses.try_read(|| true) && misses.try_read(|| true));
    }
}
