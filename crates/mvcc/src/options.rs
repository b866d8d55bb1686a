//! Options of the store, and their defaults.

/// Limits of a store. The defaults are for production. The simulator uses small limits, so that edge cases are common.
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
        }
    }
}
