//! Notes about the call that is being polled, for its statistics.
use std::time::{Duration, Instant};

/// Waits and work of one call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Notes {
    /// Times at which its first write went to the raft loop, and at which its last one ended.
    pub(crate) replicated: Option<(Instant, Instant)>,
    /// Wait for read indexes.
    pub(crate) read_index: Duration,
    /// Wait for the client to read earlier responses.
    pub(crate) held_back: Duration,
    /// Number of the keys that it has read, and of those that it has deleted.
    pub(crate) read: u64,
    pub(crate) deleted: u64,
}
