//! Options of the store, and their defaults.

/// Limits of a store. The defaults are for production. The simulator uses small limits, so that edge cases are common.
/// The internal limits of reads and of a restore follow from these.
#[derive(Clone, Debug)]
pub struct Options {
    /// Most keys visited before the index lock is released.
    pub index_chunk_keys: usize,
    /// Most rows that one step of a compaction reads.
    pub compaction_batch_rows: usize,
    /// Most bytes of rows in one read of the backend, not counting the first row.
    pub scan_batch_bytes: usize,
    /// Most rows in one read of the backend.
    pub scan_batch_rows: usize,
    /// Most bytes of recent events kept in memory for watchers. Older events are read from the backend.
    pub event_log_bytes_max: usize,
    /// Number of recent creations and deletions of keys that are kept in memory. They allow counting keys at a recent revision
    /// without a walk.
    pub recent_births_max: usize,
    /// Number of processors that may build the key index when the store is restored.
    pub restore_processors: usize,
}

impl Options {
    /// Returns the most records that are read at once.
    pub(crate) fn records_per_read(&self) -> usize {
        (self.scan_batch_rows / 4).max(2)
    }

    /// Returns the smallest number of records that are read at once. Fewer are read one by one.
    pub(crate) fn records_per_read_min(&self) -> usize {
        self.records_per_read().min(8)
    }

    /// Returns the most bytes of keys in a cursor's batch in key order.
    pub(crate) fn cursor_batch_bytes(&self) -> usize {
        (self.scan_batch_bytes / 16).max(1)
    }

    /// Returns the most rows that a restore sorts before it inserts them into the index, and the most bytes of their keys.
    pub(crate) fn restore_batch_max(&self) -> (usize, usize) {
        (
            self.scan_batch_rows.saturating_mul(16),
            self.scan_batch_bytes.saturating_mul(4),
        )
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            index_chunk_keys: 512,
            compaction_batch_rows: 1000,
            scan_batch_bytes: 4 << 20,
            scan_batch_rows: 4096,
            event_log_bytes_max: 16 << 20,
            recent_births_max: 4096,
            restore_processors: 1,
        }
    }
}
