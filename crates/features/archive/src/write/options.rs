//! Options of the writer, and the periods that follow from them.
use quorate_core::ApplySettings;

const DAY_MS: u64 = 24 * 3_600_000;
/// Number of intervals, and longest time in milliseconds, between two checks while entries are written.
const CHECK_INTERVALS: u64 = 12;
const CHECK_MS_MAX: u64 = 60_000;

/// Options of a [`Writer`](crate::Writer).
#[derive(Clone, Copy, Debug)]
pub struct WriterOptions {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the cluster of which this one is a shadow.
    pub source_id: Option<u64>,
    /// True if that one was found to have another history.
    pub has_parted: bool,
    /// Id of the member.
    pub member_id: u64,
    /// Shortest time between two segments that are not full, in milliseconds.
    pub interval_ms: u64,
    /// Time for which each moment is kept, in milliseconds; `None` for ever.
    pub retention_ms: Option<u64>,
    /// Size of the entries from which a segment is full, in bytes.
    pub segment_bytes: usize,
    /// Smallest size of the entries after which a new base is stored, in bytes.
    pub base_log_bytes_min: u64,
    /// True if the member has begun a new history on purpose, and so continues no timeline.
    pub is_new_history: bool,
    /// Settings with which the member applies entries.
    pub settings: ApplySettings,
}

impl WriterOptions {
    /// Returns the time between two checks of the archive while entries are written, in milliseconds.
    pub fn check_ms(&self) -> u64 {
        self.interval_ms
            .saturating_mul(CHECK_INTERVALS)
            .min(CHECK_MS_MAX)
    }

    /// Returns the age of a base after which new entries get another one, in milliseconds.
    pub(super) fn base_period_ms(&self) -> u64 {
        let half = self.retention_ms.map_or(DAY_MS, |ms| ms / 2);
        half.min(DAY_MS).max(self.interval_ms)
    }
}
