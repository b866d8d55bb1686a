//! Settings of a member beyond [`Config`](crate::Config), which is exhaustive and cannot gain fields.
use quorate_proto::etcdserverpb as pb;

use crate::parts::context::Stopwatch;
use crate::{Lineage, Thresholds};

/// Optional features of a member. The default enables none that needs more than [`Member::take_actions`].
///
/// The server and the simulator name every field, so that neither can miss a new one.
#[derive(Debug)]
pub struct MemberOptions {
    /// Lineage that covers at least the applied entries; `None` if the driver exchanges no lineage summaries.
    pub history: Option<Lineage>,
    /// Members of the cluster that this one joins.
    pub remotes: Vec<pb::Member>,
    /// See [`Member::set_new_history`].
    pub is_new_history: bool,
    /// See [`Member::expect_member_lists`].
    pub expects_member_lists: bool,
    /// Milliseconds after which the member stops unless it has had a leader.
    pub leader_within_ms: Option<u64>,
    /// True if a suspended member leaves its lost files once the cluster has all their data.
    pub rejoins: bool,
    /// True if the member reports the revisions of its own requests, with their authors.
    pub keeps_authors: bool,
    /// See [`Member::enable_priority_requests`].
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
    /// Work for applying entries between two calls of [`Member::take_output`], in the unit of [`quorate_mvcc::WorkMeter`]. The rest
    /// continues through jobs. With `None`, there is no limit, and the member itself reads the database file.
    pub turn_work: Option<usize>,
    /// True if long lists of leases and of their keys become jobs.
    pub has_list_jobs: bool,
    /// True if jobs read the entries for lagging followers from the WAL. Otherwise these stay in memory.
    pub reads_wal: bool,
    /// Clock for measurements.
    pub stopwatch: Stopwatch,
    /// Sizes that select a code path or end a step.
    pub thresholds: Thresholds,
}

impl Default for MemberOptions {
    fn default() -> Self {
        Self {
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
}
