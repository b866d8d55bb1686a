//! Status of a member for other threads: atomics for numbers that change often, shared values for the rest.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{ClusterId, MemberId};

use crate::Cluster;
use crate::metrics::MemberMetrics;
use crate::promotion_metrics::PromotionMetrics;
use crate::quota::QuotaUsage;
use crate::state_summary::StateCapture;

mod condition;
mod driver;

pub use self::driver::DriverStatus;

/// Status of a member for the API server. Only the member writes it, apart from [`Self::driver`] and the metrics. Any thread can read it cheaply.
#[derive(Debug)]
pub struct MemberStatus {
    cluster_id: ClusterId,
    member_id: MemberId,
    term: AtomicU64,
    leader: AtomicU64,
    appended: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    log_beginning: RwLock<LogBeginning>,
    leader_changes: AtomicU64,
    pending: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
    linearizable_reads: AtomicBool,
    stopping: AtomicBool,
    compacting: AtomicBool,
    replaying: AtomicBool,
    long_log: AtomicBool,
    long_write: AtomicBool,
    /// Commit index in the leader's last append. This member may lack its entries.
    leader_committed: AtomicU64,
    damaged: AtomicBool,
    details: RwLock<StatusDetails>,
    quota_usage: RwLock<Option<QuotaUsage>>,
    read_replica: AtomicBool,
    leader_in_headers: AtomicBool,
    driver: DriverStatus,
    counters: MemberMetrics,
    promotions: PromotionMetrics,
}

/// Place from which a member's log is unbroken, unless it has released entries since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBeginning {
    /// Index of the first entry after the snapshot with which the member has started, or that it has received last.
    pub index: u64,
    /// True if it has received that snapshot since its start.
    pub is_received: bool,
}

#[derive(Debug, Default)]
struct StatusDetails {
    alarms: Arc<Vec<pb::AlarmMember>>,
    /// All alarms that were active since the member started, by member and type.
    known_alarms: BTreeSet<(u64, i32)>,
    members: Arc<Vec<pb::Member>>,
    removed: Arc<BTreeSet<u64>>,
    absent: Vec<u64>,
    unreached: Vec<MemberId>,
    ignored_peers: Vec<crate::IgnoredPeer>,
    suspension: Option<String>,
    is_data_kept: bool,
    peer_revision: i64,
    cluster_version: Arc<str>,
    storage_version: Arc<str>,
    downgrade: Option<Arc<str>>,
    state_capture: Option<StateCapture>,
}

impl MemberStatus {
    /// Creates the status of a member that has not started yet.
    pub(crate) fn new(cluster_id: ClusterId, member_id: MemberId) -> Self {
        Self {
            cluster_id,
            member_id,
            term: AtomicU64::new(0),
            leader: AtomicU64::new(0),
            appended: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            log_beginning: RwLock::default(),
            leader_changes: AtomicU64::new(0),
            pending: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            linearizable_reads: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            compacting: AtomicBool::new(false),
            replaying: AtomicBool::new(false),
            long_log: AtomicBool::new(false),
            long_write: AtomicBool::new(false),
            leader_committed: AtomicU64::new(0),
            damaged: AtomicBool::new(false),
            details: RwLock::new(StatusDetails::default()),
            quota_usage: RwLock::new(None),
            read_replica: AtomicBool::new(false),
            leader_in_headers: AtomicBool::new(false),
            driver: DriverStatus::new(),
            counters: MemberMetrics::default(),
            promotions: PromotionMetrics::default(),
        }
    }

    /// Returns the part that the member's driver writes.
    pub fn driver(&self) -> &DriverStatus {
        &self.driver
    }

    /// Makes response headers name the leader, as etcd does from 3.8 on.
    pub(crate) fn enable_leader_in_headers(&self) {
        self.leader_in_headers.store(true, Ordering::Relaxed);
    }

    /// Returns the field `leader_id` of a response header.
    pub fn header_leader_id(&self) -> u64 {
        match self.leader_in_headers.load(Ordering::Relaxed) {
            true => self.leader().0,
            false => 0,
        }
    }

    /// Returns the place from which the log is unbroken.
    pub fn log_beginning(&self) -> LogBeginning {
        *self.log_beginning.read()
    }

    pub(crate) fn set_log_beginning(&self, index: u64, is_received: bool) {
        *self.log_beginning.write() = LogBeginning { index, is_received };
    }

    /// Returns the id of the cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// Returns the id of this member.
    pub fn member_id(&self) -> MemberId {
        self.member_id
    }

    /// Returns the current raft term.
    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Acquire)
    }

    /// Returns the id of the known leader; 0 for none.
    pub fn leader(&self) -> MemberId {
        MemberId(self.leader.load(Ordering::Acquire))
    }

    /// Returns the index of raft's last entry, durable or not. It stays above the commit index only while the log or
    /// the other members are too slow.
    pub fn appended(&self) -> u64 {
        self.appended.load(Ordering::Acquire)
    }

    /// Returns the commit index.
    pub fn committed(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    /// Returns the index of the last applied entry that is visible to readers.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Returns the state that this member has captured last.
    pub fn state_capture(&self) -> Option<StateCapture> {
        self.details.read().state_capture
    }

    pub(crate) fn set_state_capture(&self, capture: StateCapture) {
        self.details.write().state_capture = Some(capture);
    }

    /// Returns how often a new leader became known.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Returns the number of proposals that wait for their result.
    pub fn proposals_pending(&self) -> u64 {
        self.pending.load(Ordering::Relaxed)
    }

    /// Returns the number of proposals that failed or timed out.
    pub fn proposals_failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns the number of rejected messages from other members.
    pub fn messages_rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Returns true if the local store can be read linearizably now, without a ReadIndex request.
    ///
    /// This is true only on a leader that is the only voter, has applied an entry of its term, and is not blocked from
    /// applying more. It applies every write before it acknowledges it.
    pub fn reads_are_linearizable(&self) -> bool {
        self.linearizable_reads.load(Ordering::Acquire)
    }

    /// Returns the metrics of the member's own work.
    pub fn metrics(&self) -> &MemberMetrics {
        &self.counters
    }

    /// Returns the metrics of learner promotions.
    pub fn promotions(&self) -> &PromotionMetrics {
        &self.promotions
    }

    /// Returns true if the member is stopping.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Returns true if a compaction was applied, but its history is not removed yet.
    pub fn is_compacting(&self) -> bool {
        self.compacting.load(Ordering::Acquire)
    }

    /// Returns true while this member applies entries that it has missed, or runs the compactions among them. Its data is then
    /// not the cluster's present state, so no limit may judge it.
    pub fn is_replaying(&self) -> bool {
        self.replaying.load(Ordering::Acquire)
    }

    /// Returns true if the log in memory has at least half of its maximum size. When it is compacted, a follower that
    /// is still receiving a snapshot cannot continue from there, and needs another one.
    pub fn log_is_long(&self) -> bool {
        self.long_log.load(Ordering::Relaxed)
    }

    /// Returns true while committed entries wait for a request that reads or deletes many keys.
    pub fn has_long_write(&self) -> bool {
        self.long_write.load(Ordering::Relaxed)
    }

    /// Returns the active alarms, ordered by member and type.
    pub fn alarms(&self) -> Arc<Vec<pb::AlarmMember>> {
        self.details.read().alarms.clone()
    }

    /// Returns the alarms that ended since the member started, ordered by member and type.
    pub fn ended_alarms(&self) -> Vec<pb::AlarmMember> {
        let details = self.details.read();
        let known = details.known_alarms.iter();
        known
            .map(|&(member_id, alarm)| pb::AlarmMember { member_id, alarm })
            .filter(|alarm| !details.alarms.contains(alarm))
            .collect()
    }

    /// Returns the state of the quota at the last tick, or `None` before the first one.
    pub fn quota_usage(&self) -> Option<QuotaUsage> {
        *self.quota_usage.read()
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> Arc<Vec<pb::Member>> {
        self.details.read().members.clone()
    }

    /// Returns the cluster version as `X.Y.Z`, or an empty string while it is undecided.
    pub fn cluster_version(&self) -> Arc<str> {
        self.details.read().cluster_version.clone()
    }

    /// Returns the storage version as `X.Y.Z`, or an empty string while it is unset.
    pub fn storage_version(&self) -> Arc<str> {
        self.details.read().storage_version.clone()
    }

    /// Returns true if the member was removed from the cluster.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.details.read().removed.contains(&id.0)
    }

    /// Returns true if a member has had no connection to this one for several election timeouts, in which none was removed.
    pub fn is_absent(&self, id: MemberId) -> bool {
        self.details.read().absent.contains(&id.0)
    }

    pub(crate) fn set_absent(&self, ids: Vec<u64>) {
        if self.details.read().absent != ids {
            self.details.write().absent = ids;
        }
    }

    /// Returns the target version of the current downgrade as `X.Y.0`, or `None` if there is none.
    pub fn downgrade_target(&self) -> Option<Arc<str>> {
        self.details.read().downgrade.clone()
    }

    /// Returns true if this member is a learner.
    pub fn is_learner(&self) -> bool {
        self.details
            .read()
            .members
            .iter()
            .any(|m| m.id == self.member_id.0 && m.is_learner)
    }

    /// Lets this member serve all calls while it is a learner too.
    pub(crate) fn set_read_replica(&self, is_replica: bool) {
        self.read_replica.store(is_replica, Ordering::Relaxed);
    }

    /// Returns true if this member was started as a read replica, even if it has become a voter.
    pub fn is_read_replica(&self) -> bool {
        self.read_replica.load(Ordering::Relaxed)
    }

    /// Returns true if this member is a learner that serves only the calls that one of etcd serves.
    pub fn is_restricted_learner(&self) -> bool {
        self.is_learner() && !self.read_replica.load(Ordering::Relaxed)
    }

    /// Sets term, leader, last index and commit index. Counts a change of the leader.
    pub(crate) fn set_raft(&self, term: u64, leader: MemberId, appended: u64, committed: u64) {
        self.appended.store(appended, Ordering::Release);
        let previous_term = self.term.swap(term, Ordering::AcqRel);
        if previous_term != term {
            // Only a commit index from the leader of the current term counts.
            self.set_leader_committed(0);
        }
        let previous_leader = self.leader.swap(leader.0, Ordering::AcqRel);
        if previous_leader != leader.0 && leader.0 != 0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        self.committed.store(committed, Ordering::Release);
    }

    pub(crate) fn set_linearizable_reads(&self, linearizable: bool) {
        self.linearizable_reads
            .store(linearizable, Ordering::Release);
    }

    pub(crate) fn set_applied(&self, applied: u64) {
        self.applied.store(applied, Ordering::Release);
    }

    pub(crate) fn set_pending(&self, pending: u64) {
        self.pending.store(pending, Ordering::Relaxed);
    }

    pub(crate) fn count_failed_proposal(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_rejected_message(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    pub(crate) fn set_replaying(&self, replaying: bool) {
        self.replaying.store(replaying, Ordering::Release);
    }

    pub(crate) fn set_compacting(&self, compacting: bool) {
        self.compacting.store(compacting, Ordering::Release);
    }

    /// Records whether the log in memory has at least half of its maximum size.
    pub(crate) fn set_long_log(&self, is_long: bool) {
        self.long_log.store(is_long, Ordering::Relaxed);
    }

    pub(crate) fn set_long_write(&self, is_running: bool) {
        self.long_write.store(is_running, Ordering::Relaxed);
    }

    pub(crate) fn set_alarms(&self, alarms: Vec<pb::AlarmMember>) {
        let mut details = self.details.write();
        let active = alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm));
        details.known_alarms.extend(active);
        details.alarms = Arc::new(alarms);
    }

    pub(crate) fn set_quota_usage(&self, usage: QuotaUsage) {
        *self.quota_usage.write() = Some(usage);
    }

    /// Copies the members, the removed ids, the versions and the downgrade target from `cluster`.
    pub(crate) fn set_cluster(&self, cluster: &Cluster) {
        let mut details = self.details.write();
        details.members = Arc::new(cluster.to_wire());
        let is_removed_unchanged = cluster.removed().eq(details.removed.iter().copied());
        if !is_removed_unchanged {
            details.removed = Arc::new(cluster.removed().collect());
            // A removal restarts all absences, so that only one member rejoins at a time.
            details.absent.clear();
        }
        details.cluster_version = cluster.version().into();
        details.storage_version = cluster.storage_version().into();
        details.downgrade = cluster.downgrade_target().map(Into::into);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disarmed_alarms_are_remembered() {
        let view = MemberStatus::new(ClusterId(1), MemberId(2));
        let alarm = |member_id| pb::AlarmMember {
            member_id,
            alarm: pb::AlarmType::Nospace.into(),
        };
        view.set_alarms(vec![alarm(2), alarm(3)]);
        assert!(view.ended_alarms().is_empty());
        view.set_alarms(vec![alarm(3)]);
        assert_eq!(view.ended_alarms(), [alarm(2)]);
    }
}
