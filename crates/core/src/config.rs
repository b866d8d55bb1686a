//! Settings of a member.
use crate::auto_compaction::AutoCompaction;
use quorate_proto::{ClusterId, MemberId};

/// Settings of a member that do not change while it runs.
///
/// [`Config::new`] sets all of them; `Config { pre_vote: false, ..Config::new(member, cluster, now) }` changes some.
#[derive(Clone, Debug)]
pub struct Config {
    /// Id of this member.
    pub member_id: MemberId,
    /// Id of its cluster.
    pub cluster_id: ClusterId,
    /// Name that the member publishes to the cluster.
    pub name: String,
    /// Client URLs that the member publishes to the cluster.
    pub client_urls: Vec<String>,
    /// Length of a tick in milliseconds. A leader sends a heartbeat every tick.
    pub tick_ms: u64,
    /// Number of ticks without a leader after which an election starts.
    pub election_ticks: usize,
    /// True if a pre-vote precedes each election, so that a failed election does not raise the term.
    pub pre_vote: bool,
    /// True if the first election may start before its full timeout.
    pub initial_election_tick_advance: bool,
    /// Maximum size of a replicated request, in bytes.
    pub max_request_bytes: usize,
    /// Number of applied entries between WAL snapshots.
    pub snapshot_count: u64,
    /// Number of applied entries that stay in memory for followers that lag behind.
    pub catchup_entries: u64,
    /// Minimum time between flushes of the backend, in milliseconds.
    pub flush_interval_ms: u64,
    /// Number of unflushed bytes that starts a flush at once.
    pub flush_bytes: u64,
    /// Backend quota as configured: 0 selects the default, a negative value disables it.
    pub quota_bytes: i64,
    /// True if the remaining TTL of leases is replicated.
    pub lease_checkpoint: bool,
    /// Mode of automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Seed of all random numbers of this member.
    pub seed: u64,
    /// Wall clock at the start, in milliseconds since 1970. It makes request ids differ between starts.
    pub start_unix_ms: u64,
    /// Maximum size of the entries in one message, and of the entries applied in one batch, in bytes.
    pub batch_bytes: u64,
    /// True if member changes that would endanger the quorum are rejected.
    pub strict_reconfig_check: bool,
    /// Milliseconds between checks whether a downgrade is complete; 0 disables them.
    pub downgrade_check_ms: u64,
    /// Highest cluster version that this member supports, as `X.Y.0`.
    pub cluster_version: String,
    /// Limits of its queues and batches.
    pub bounds: Bounds,
}

/// Limits of a member's queues and batches. They decide whether and when a request is answered, never what the response says.
///
/// **Invariant:** all limits are above 0, or the member would make no progress. Exceptions are [`Self::parked`],
/// [`Self::early_reads`], [`Self::trim_entries`] and the limits of bytes kept in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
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
    /// Multiple of [`Config::flush_bytes`]. While more bytes than that are unflushed, new proposals wait,
    /// up to a quarter of `uncommitted_bytes`.
    pub unflushed_flushes: u64,
    /// Maximum size of uncommitted entries, in bytes. Further proposals are rejected. At least [`Config::batch_bytes`].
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
    /// [`Config::catchup_entries`] limits their number.
    pub catchup_bytes: usize,
    /// The same limit for a cluster with one member, where no follower needs the entries.
    pub alone_bytes: usize,
    /// Size of the entries since the last WAL snapshot that triggers the next one, in bytes, however few they are.
    pub snapshot_log_bytes: u64,
}

impl Default for Bounds {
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
        }
    }
}

impl Bounds {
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

impl Config {
    /// Returns the settings that the server `quorate` uses without any flag.
    ///
    /// | setting | |
    /// |---|---|
    /// | `name`, `client_urls` | `default`, none: the other members see no client URL of this one |
    /// | `tick_ms`, `election_ticks` | a heartbeat every 100 ms; an election after 1 s without one, with a pre-vote |
    /// | `max_request_bytes`, `batch_bytes` | 1.5 MiB, 1 MiB |
    /// | `snapshot_count`, `catchup_entries` | a WAL snapshot every 10,000 entries, of which 5,000 stay in memory |
    /// | `flush_interval_ms`, `flush_bytes` | at most one flush of the backend every 100 ms, but one at once from 8 MiB on |
    /// | `quota_bytes`, `auto_compaction`, `lease_checkpoint` | [`DEFAULT_QUOTA_BYTES`](crate::DEFAULT_QUOTA_BYTES), off, off |
    /// | `strict_reconfig_check`, `downgrade_check_ms` | on, every 5 s |
    /// | `cluster_version` | `3.7.0` |
    ///
    /// `start_unix_ms` is the current wall clock, in milliseconds since 1970. The random seed derives from it and from
    /// the member's id, so it differs between members and between starts. A simulation that sets it, or [`Self::seed`],
    /// is reproducible.
    pub fn new(member_id: MemberId, cluster_id: ClusterId, start_unix_ms: u64) -> Self {
        Self {
            member_id,
            cluster_id,
            name: "default".to_owned(),
            client_urls: Vec::new(),
            tick_ms: 100,
            election_ticks: 10,
            pre_vote: true,
            initial_election_tick_advance: true,
            max_request_bytes: 3 << 19,
            snapshot_count: 10_000,
            catchup_entries: 5_000,
            flush_interval_ms: 100,
            flush_bytes: 8 << 20,
            quota_bytes: 0,
            lease_checkpoint: false,
            auto_compaction: AutoCompaction::Off,
            seed: start_unix_ms ^ member_id.0,
            start_unix_ms,
            batch_bytes: 1 << 20,
            strict_reconfig_check: true,
            downgrade_check_ms: 5_000,
            cluster_version: "3.7.0".to_owned(),
            bounds: Bounds::default(),
        }
    }

    /// Returns the time limit of a request, in milliseconds.
    pub fn request_timeout_ms(&self) -> u64 {
        request_timeout_ms(self.election_timeout_ms())
    }

    /// Returns the election timeout, in milliseconds.
    pub fn election_timeout_ms(&self) -> u64 {
        self.tick_ms * self.election_ticks as u64
    }
}

/// Returns the time limit of a request, in milliseconds. Source: etcd v3.7.1 server/config ReqTimeout.
pub fn request_timeout_ms(election_timeout_ms: u64) -> u64 {
    const BASE_MS: u64 = 5_000;
    BASE_MS + 2 * election_timeout_ms
}
