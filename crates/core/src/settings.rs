//! Settings of a member.
use quorate_proto::{ClusterId, MemberId, etcdserverpb as pb};

use crate::{AutoCompaction, Lineage, Stopwatch, Thresholds};

/// Settings of a member.
///
/// [`Settings::new`] sets all of them; `Settings { pre_vote: false, ..Settings::new(member, cluster, now) }` changes some. Later releases
/// add fields, so always end such an expression with `..`.
#[derive(Clone, Debug)]
pub struct Settings {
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
    /// Lineage that covers at least the applied entries; `None` if the driver exchanges no lineage summaries.
    pub history: Option<Lineage>,
    /// Members of the cluster that this one joins.
    pub remotes: Vec<pb::Member>,
    /// True if the cluster was restarted on purpose, from a backup or with this member as the only one left. Members with the
    /// previous lineage are then no evidence for a loss. For a few seconds, only members that are known to share the new one are accepted.
    pub is_new_history: bool,
    /// True if the driver requests the lists of members that contact this one, and passes them to
    /// [`Member::handle_member_list`](crate::Member::handle_member_list).
    ///
    /// An initial member that has had no leader yet then waits for the list of a member before it votes for it or follows
    /// it. The list shows whether this member has run before and lost its data. The first election of a cluster does not wait.
    pub expects_member_lists: bool,
    /// Milliseconds after which the member stops unless it has had a leader.
    pub leader_within_ms: Option<u64>,
    /// True if a suspended member leaves its lost files once the cluster has all their data.
    pub rejoins: bool,
    /// True if the member reports the revisions of its own requests, with their authors.
    pub keeps_authors: bool,
    /// True if lease revocations are accepted up to twice [`Thresholds::apply_gap`], so that an overloaded member still releases keys.
    /// Source: etcd v3.7.1 server/etcdserver/util.go `exceedsRequestLimit`.
    pub has_priority_requests: bool,
    /// True if a leader transfers leadership while its disk is stalled or full, or its database is damaged.
    pub hands_over_leadership: bool,
    /// True if a leader clears NOSPACE alarms itself. etcd leaves them to the operator.
    pub disarms: bool,
    /// True if the member is a read replica.
    pub is_read_replica: bool,
    /// True if response headers name the leader.
    pub has_leader_in_headers: bool,
    /// Milliseconds between flushes of little data.
    pub small_flush_interval_ms: u64,
    /// Work for applying entries between two calls of [`Member::take_output`](crate::Member::take_output), in the unit of [`quorate_mvcc::WorkMeter`]. The rest
    /// continues through jobs. With `None`, there is no limit, and the member itself reads the database file.
    pub turn_work: Option<usize>,
    /// True if long lists of leases and of their keys become jobs. See [`Output::list_job`](crate::Output::list_job).
    pub has_list_jobs: bool,
    /// True if jobs read the entries for lagging followers from the WAL. Otherwise these stay in memory.
    pub reads_wal: bool,
    /// Clock for measurements. With the default one, all durations are 0.
    pub stopwatch: Stopwatch,
    /// Limits of queues and batches, and sizes that select a code path.
    pub thresholds: Thresholds,
}

impl Settings {
    /// Returns the settings that the flags of the server `quorate` have by default. Features that need more of the driver are off.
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
            history: None,
            remotes: Vec::new(),
            is_new_history: false,
            expects_member_lists: false,
            leader_within_ms: None,
            rejoins: false,
            keeps_authors: false,
            has_priority_requests: false,
            hands_over_leadership: true,
            disarms: true,
            is_read_replica: false,
            has_leader_in_headers: false,
            small_flush_interval_ms: 1_000,
            turn_work: None,
            has_list_jobs: false,
            reads_wal: false,
            stopwatch: Stopwatch::default(),
            thresholds: Thresholds::default(),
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

    /// Returns the time without a message after which a leader or its follower counts as silent. A leader sends a heartbeat in each tick.
    pub(crate) fn silence_ms(&self) -> u64 {
        3 * self.tick_ms
    }
}

/// Returns the time limit of a request, in milliseconds. Source: etcd v3.7.1 server/config ReqTimeout.
pub fn request_timeout_ms(election_timeout_ms: u64) -> u64 {
    const BASE_MS: u64 = 5_000;
    BASE_MS + 2 * election_timeout_ms
}
