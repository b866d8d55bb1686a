//! Limits of a member's queues and batches, and sizes that select a code path.

/// Limits of a member's queues and batches, and sizes that select a code path or end a step. They decide whether and when a request is
/// answered, never what the response says. Later releases add fields, so always end an expression with `..Thresholds::default()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Maximum number of waiting proposals. Further ones are rejected with "too many requests".
    pub waiters: usize,
    /// Maximum number of callers that wait for a linearizable read. Further ones are rejected with "too many requests".
    pub reads: usize,
    /// Maximum number of callers that wait until committed entries are applied. Further ones are rejected with "too
    /// many requests".
    pub parked: usize,
    /// Maximum number of ReadIndex requests of followers that a new leader keeps until it commits an entry in its term.
    /// Further ones are dropped.
    pub early_reads: usize,
    /// Number of committed but unapplied entries above which new requests are rejected. Source: etcd v3.7.1
    /// maxGapBetweenApplyAndCommitIndex.
    pub apply_gap: u64,
    /// Multiple of [`Settings::flush_bytes`](crate::Settings::flush_bytes). While more bytes than that are unflushed, new proposals wait,
    /// up to a quarter of `uncommitted_bytes`.
    pub unflushed_flushes: u64,
    /// Maximum size of uncommitted entries, in bytes. Further proposals are rejected. At least [`Settings::batch_bytes`](crate::Settings::batch_bytes).
    pub uncommitted_bytes: u64,
    /// Size in bytes after which a batch of proposals ends. The rest goes into further batches, so that no batch is too
    /// large for the log.
    pub proposed_bytes: usize,
    /// Maximum number of unacknowledged append messages to one follower. Source: etcd v3.7.1 maxInflightMsgs.
    pub inflight_messages: usize,
    /// Maximum number of expired leases that the leader revokes in one tick.
    pub revokes: usize,
    /// Maximum number of lease checkpoints that the leader proposes in one tick. Source: etcd v3.7.1 maxLeaseCheckpointBatchSize.
    pub checkpoints: usize,
    /// Size of the entries in memory above which a follower rejects new entries while it installs a snapshot, in bytes.
    pub backlog_bytes: usize,
    /// Maximum number of entries that are applied in one batch.
    pub backlog_entries: usize,
    /// Maximum size of the entries that stay in memory because a follower needs them, in bytes.
    pub held_bytes: usize,
    /// Number of applied entries between compactions of the log in memory.
    pub trim_entries: u64,
    /// Maximum size of the applied entries that stay in memory although no follower is known to need them, in bytes.
    /// [`Settings::catchup_entries`](crate::Settings::catchup_entries) limits their number.
    pub catchup_bytes: usize,
    /// The same limit for a cluster with one member, where no follower needs the entries.
    pub alone_bytes: usize,
    /// Size of the entries since the last WAL snapshot that triggers the next one, in bytes, however few they are.
    pub snapshot_log_bytes: u64,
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
            waiters: 200_000,
            reads: 200_000,
            parked: 100_000,
            early_reads: 1_024,
            apply_gap: 5_000,
            unflushed_flushes: 32,
            uncommitted_bytes: 256 << 20,
            proposed_bytes: 8 << 20,
            inflight_messages: 512,
            revokes: 2_000,
            checkpoints: 1_000,
            backlog_bytes: 256 << 20,
            backlog_entries: 4_096,
            held_bytes: 1 << 30,
            trim_entries: 100,
            catchup_bytes: 64 << 20,
            alone_bytes: 2 << 20,
            snapshot_log_bytes: 128 << 20,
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

impl Thresholds {
    /// Panics if a limit of 0 would stop all progress.
    pub(crate) fn check(&self) {
        let counts = [
            self.waiters,
            self.reads,
            self.proposed_bytes,
            self.inflight_messages,
            self.revokes,
            self.checkpoints,
            self.backlog_entries,
        ];
        let has_room = counts.iter().all(|bound| *bound > 0);
        assert!(
            has_room && self.apply_gap > 0 && self.unflushed_flushes > 0,
            "bounds that let nothing through: {self:?}"
        );
    }
}
