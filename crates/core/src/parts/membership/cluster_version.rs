//! The cluster version: the leader's version checks, downgrades, and the storage version.
use quorate_backend::Applied;
use quorate_proto::MemberId;
use quorate_proto::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};

use super::Membership;
use crate::applier::StorageVersion;
use crate::output::{FailureKind, LogEvent};
use crate::parts::context::Context;
use crate::parts::next_step::{NextStep, OwnRequest};
use crate::parts::raft_node::RaftNode;
use crate::read_index::AfterRead;
use crate::versions::Version;
use crate::waiters::{Caller, Waiter};
use crate::{
    Cluster, DowngradeAction, Error, Request, SubmitResult, internal_raft_request, versions,
};

/// Interval in which the leader requests the versions of all members, in milliseconds. Source: etcd v3.7.1
/// monitorVersionInterval.
const VERSION_POLL_INTERVAL_MS: u64 = 4_000;

/// State of the leader's version checks.
#[derive(Debug, Default)]
pub(super) struct VersionMonitor {
    /// Time of the next request for the members' versions.
    next_poll_ms: u64,
    /// Time until which no version is proposed again, because a proposal is pending.
    proposed_until_ms: u64,
    /// Version that an entry after the last snapshot needs, with the index of the entry.
    required: Option<(Version, u64)>,
    /// Time from which it may be logged again that the storage version cannot follow.
    next_log_ms: u64,
    /// Time of the next check whether the downgrade is complete.
    next_downgrade_check_ms: u64,
    /// True if that check is due. It uses the next responses of the members.
    is_downgrade_check_due: bool,
}

impl VersionMonitor {
    /// Creates the monitor. `downgrade_check_ms` is the time of the first check whether a downgrade is complete.
    pub(super) fn new(downgrade_check_ms: u64) -> Self {
        Self {
            next_downgrade_check_ms: downgrade_check_ms,
            ..Self::default()
        }
    }

    /// Makes the next request for the members' versions due now, and ends the wait after the last version proposal.
    fn poll_now(&mut self) {
        self.next_poll_ms = 0;
        self.proposed_until_ms = 0;
    }

    /// Returns true if the versions of all members are to be requested now. The next request is due an interval later.
    fn take_poll(&mut self, now_ms: u64) -> bool {
        let is_due = now_ms >= self.next_poll_ms;
        if is_due {
            self.next_poll_ms = now_ms + VERSION_POLL_INTERVAL_MS;
        }
        is_due
    }

    /// Makes the check whether a downgrade is complete due, once in `interval_ms` while `is_downgrading`. Also makes a
    /// request for the members' versions due, which the check needs. An interval of 0 disables it.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/server.go monitorDowngrade.
    fn schedule_downgrade_check(&mut self, now_ms: u64, interval_ms: u64, is_downgrading: bool) {
        if interval_ms > 0 && now_ms >= self.next_downgrade_check_ms {
            self.next_downgrade_check_ms = now_ms + interval_ms;
            if is_downgrading {
                self.is_downgrade_check_due = true;
                self.next_poll_ms = 0;
            }
        }
    }

    /// Records that the entry at `index` needs `version`. Keeps the highest version so far, with the newest index.
    fn require(&mut self, version: Version, index: u64) {
        let highest = match self.required {
            Some((before, _)) => before.max(version),
            None => version,
        };
        self.required = Some((highest, index));
    }

    /// Returns the version that an entry after the last snapshot needs.
    pub(super) fn required_version(&self) -> Option<Version> {
        self.required.map(|(version, _)| version)
    }

    /// Discards the required version if the snapshot covers its entry.
    pub(super) fn clear_required(&mut self, snapshot_index: u64) {
        self.required.take_if(|(_, index)| *index <= snapshot_index);
    }
}

impl Membership {
    /// Returns a request if the versions of `members` call for a new cluster version, or show that a downgrade is complete. Returns none
    /// while the last such proposal may be pending.
    fn update_cluster_version(
        &mut self,
        cx: &mut Context,
        cluster: &Cluster,
        members: &[(MemberId, Option<Version>)],
    ) -> Option<OwnRequest> {
        if cx.now_ms < self.version_monitor.proposed_until_ms {
            return None;
        }
        let is_check_due = std::mem::take(&mut self.version_monitor.is_downgrade_check_due);
        let target = cluster.downgrade();
        let next_version =
            versions::decide_cluster_version(cluster.parsed_version(), target, members);
        let (request, waiter) = if let Some(version) = next_version {
            cx.log(LogEvent::VersionProposed {
                before: cluster.version().to_owned(),
                version: version.to_string(),
            });
            let ver = version.to_string();
            let request = Request::ClusterVersionSet(ClusterVersionSetRequest { ver });
            (request, Waiter::ClusterVersion)
        } else if let Some(target) = target
            && is_check_due
            && versions::versions_match_target(target, members)
        {
            cx.log(LogEvent::Downgraded(target.to_string()));
            let request = Request::DowngradeInfoSet(DowngradeInfoSetRequest {
                enabled: false,
                ver: String::new(),
            });
            (request, Waiter::Internal)
        } else {
            return None;
        };
        self.version_monitor.proposed_until_ms = cx.now_ms + cx.settings.request_timeout_ms();
        Some(OwnRequest { request, waiter })
    }

    /// Asks the driver for the versions of all members if that is due. The only member of a cluster uses its own
    /// version instead, and may return a request.
    pub(crate) fn poll_versions(
        &mut self,
        cx: &mut Context,
        cluster: &Cluster,
    ) -> Option<OwnRequest> {
        let is_downgrading = cluster.downgrade().is_some();
        let interval_ms = cx.settings.downgrade_check_ms;
        self.version_monitor
            .schedule_downgrade_check(cx.now_ms, interval_ms, is_downgrading);
        if cluster.members().count() == 1 {
            let own = Version::parse(&cx.settings.cluster_version);
            let versions = [(cx.settings.member_id, own)];
            return self.update_cluster_version(cx, cluster, &versions);
        }
        if self.version_monitor.take_poll(cx.now_ms) {
            cx.output.ask_versions = true;
        }
        None
    }

    /// Makes the request for the versions of all members due at the next tick, because a term started or the cluster's
    /// attributes changed.
    pub(crate) fn poll_versions_now(&mut self) {
        self.version_monitor.poll_now();
    }

    /// Records the version that an entry needs.
    ///
    /// Only entries of etcd's downgrade test need one: a cluster can go down by only one minor version, which knows all
    /// other entries.
    pub(crate) fn record_required_version(&mut self, index: u64, data: &[u8]) {
        let Some(version) = internal_raft_request::downgrade_test_version(data) else {
            return;
        };
        self.version_monitor.require(version, index);
    }

    /// Records, at the start, the versions that the applied entries after the last snapshot need.
    pub(crate) fn record_required_versions(&mut self, node: &RaftNode, applied: Applied) {
        for entry in node.store().entries_until(applied.index) {
            if let Some(version) = internal_raft_request::downgrade_test_version(&entry.data) {
                self.version_monitor.require(version, entry.index);
            }
        }
    }

    /// Logs that a batch has changed the storage version, or, once in an interval, that it could not.
    pub(crate) fn log_storage_version(&mut self, cx: &mut Context, update: StorageVersion) {
        let notice = match update {
            StorageVersion::Changed { before, version } => {
                LogEvent::StorageVersion { before, version }
            }
            StorageVersion::Kept { version, needed }
                if cx.now_ms >= self.version_monitor.next_log_ms =>
            {
                self.version_monitor.next_log_ms = cx.now_ms + VERSION_POLL_INTERVAL_MS;
                let needed = needed.to_string();
                LogEvent::StorageVersionKept { version, needed }
            }
            StorageVersion::Kept { .. } | StorageVersion::Current => return,
        };
        cx.log(notice);
    }

    /// Returns the request that the server versions of the other members call for, if there is one. A version is `None` if the member did
    /// not respond.
    pub(crate) fn judge_versions(
        &mut self,
        cx: &mut Context,
        cluster: &Cluster,
        responses: &[(MemberId, Option<String>)],
    ) -> Option<OwnRequest> {
        let version_of = |id: MemberId| {
            if id == cx.settings.member_id {
                return Version::parse(&cx.settings.cluster_version);
            }
            let (_, version) = responses.iter().find(|(responder, _)| *responder == id)?;
            Version::parse(version.as_deref()?)
        };
        let ids = cluster.members().map(|m| MemberId(m.id));
        let versions: Vec<_> = ids.map(|id| (id, version_of(id))).collect();
        self.update_cluster_version(cx, cluster, &versions)
    }

    /// Returns the version that an entry after the last snapshot needs.
    pub(crate) fn required_version(&self) -> Option<Version> {
        self.version_monitor.required_version()
    }

    /// Discards the required version if the snapshot covers its entry.
    pub(crate) fn clear_required_version(&mut self, snapshot_index: u64) {
        self.version_monitor.clear_required(snapshot_index);
    }
}

/// Starts a downgrade request: parses the target version, and asks for a linearizable read. `downgrade_now` continues
/// after that read.
///
/// Source: etcd v3.7.1 v3_server.go Downgrade.
pub(crate) fn downgrade(cluster: &Cluster, action: DowngradeAction, version: &str) -> NextStep {
    let target = match action {
        // A cancellation has no target. This placeholder is never used.
        DowngradeAction::Cancel => Some(versions::MIN_CLUSTER_VERSION),
        _ => Version::parse_target(version),
    };
    let Some(target) = target else {
        return NextStep::fail(Error::WrongDowngradeVersion);
    };
    if action != DowngradeAction::Cancel && cluster.parsed_version().is_none() {
        return NextStep::fail(Error::ClusterVersionUnavailable);
    }
    NextStep::Read(AfterRead::Downgrade(action, target))
}

/// Validates, enables or cancels a downgrade. Runs after a linearizable read, so the cluster version and the
/// running downgrade are up to date.
pub(crate) fn downgrade_now(
    cluster: &Cluster,
    caller: Caller,
    action: DowngradeAction,
    target: Version,
) -> NextStep {
    let is_downgrading = cluster.downgrade().is_some();
    if action == DowngradeAction::Cancel {
        // etcd only logs that there is no downgrade to cancel.
        if !is_downgrading {
            return NextStep::Reply(SubmitResult::Done);
        }
    } else {
        let allowed_target = cluster.parsed_version().and_then(Version::previous_minor);
        if allowed_target != Some(target) {
            return NextStep::fail(Error::InvalidDowngradeTarget);
        }
        if is_downgrading {
            return NextStep::fail(Error::DowngradeInProcess);
        }
        if action == DowngradeAction::Validate {
            return NextStep::Reply(SubmitResult::Done);
        }
    }
    let enabled = action == DowngradeAction::Enable;
    let ver = if enabled {
        target.to_string()
    } else {
        String::new()
    };
    let request = Request::DowngradeInfoSet(DowngradeInfoSetRequest { enabled, ver });
    NextStep::propose(request, Waiter::Downgrade(caller, action))
}

/// Stops the member if the cluster or storage version is higher than it supports. Source: etcd v3.7.1 MustDetectDowngrade.
pub(crate) fn check_cluster_version(cx: &mut Context, cluster: &Cluster) {
    let own = Version::parse(&cx.settings.cluster_version);
    let storage = Version::parse(cluster.storage_version());
    if storage > own {
        return cx.fail_member(
            FailureKind::Version,
            format!(
                "storage version {} is newer than what server version {} can read; see --reported-version",
                cluster.storage_version(),
                cx.settings.cluster_version,
            ),
        );
    }
    let determined = cluster.parsed_version();
    if determined.is_some() && own < determined {
        cx.fail_member(FailureKind::Version, format!(
            "invalid downgrade; server version {} is lower than determined cluster version {}; see --reported-version",
            cx.settings.cluster_version,
            cluster.version()
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_requested_once_per_interval_and_for_a_downgrade() {
        let mut monitor = VersionMonitor::new(5_000);
        assert!(monitor.take_poll(0) && !monitor.take_poll(VERSION_POLL_INTERVAL_MS - 1));
        assert!(monitor.take_poll(VERSION_POLL_INTERVAL_MS));
        monitor.schedule_downgrade_check(4_999, 5_000, true);
        assert!(!monitor.take_poll(4_999));
        monitor.schedule_downgrade_check(5_000, 5_000, true);
        assert!(monitor.is_downgrade_check_due && monitor.take_poll(5_000));
        monitor.schedule_downgrade_check(10_000, 5_000, false);
        assert!(monitor.take_poll(10_000) && !monitor.take_poll(10_000));
        monitor.poll_now();
        assert!(monitor.take_poll(10_000));
    }

    #[test]
    fn the_highest_required_version_holds_until_a_snapshot_covers_its_last_entry() {
        let mut monitor = VersionMonitor::default();
        let version = |text| Version::parse(text).unwrap();
        monitor.require(version("3.7.0"), 5);
        monitor.require(version("3.6.0"), 8);
        monitor.clear_required(7);
        assert_eq!(monitor.required, Some((version("3.7.0"), 8)));
        monitor.clear_required(8);
        assert_eq!(monitor.required, None);
    }
}
