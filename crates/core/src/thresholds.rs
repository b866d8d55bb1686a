//! Sizes that select a code path or end a step, beyond [`Bounds`](crate::Bounds), which is exhaustive and cannot gain fields.

/// Sizes that select a code path or end a step of a member. The simulator lowers them to reach each path with little data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Largest number of leases or keys that the member lists without a job.
    pub short_list_items: usize,
    /// Maximum number of unfinished list jobs. Further requests for long lists are rejected with "too many requests".
    pub list_jobs: usize,
    /// Maximum number of entries in the reply of a feed, or in a read for a follower. At least 1.
    pub feed_entries: usize,
    /// Size of data after which such a reply or read gets no further entry. At least 1.
    pub feed_bytes: usize,
    /// Unflushed bytes from which the configured flush interval applies. Smaller flushes wait longer: each flush needs several
    /// disk syncs, which slow down the log, and the log already makes the data durable.
    pub flush_soon_bytes: u64,
    /// Most authors that are kept beside those of waiting callers. Their requests were lost, or are late.
    pub abandoned_authors: usize,
    /// Number of applied entries whose digests are kept. A power of two.
    pub recent_digests: usize,
    /// Maximum number of voters with which raft starts without a joint configuration.
    pub few_voters: usize,
    /// Number of branches in an excerpt of a lineage. At least 2.
    pub excerpt_branches: usize,
    /// Size below which a database is sent so quickly that no more than the configured entries are kept for an absent follower.
    pub small_database_bytes: u64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            short_list_items: 2_048,
            list_jobs: 64,
            feed_entries: 1_024,
            feed_bytes: 4 << 20,
            flush_soon_bytes: 4 << 20,
            abandoned_authors: 16_384,
            recent_digests: 65_536,
            few_voters: 64,
            excerpt_branches: 256,
            small_database_bytes: 4 << 20,
        }
    }
}
