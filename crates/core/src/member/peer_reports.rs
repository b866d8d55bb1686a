//! The driver's reports about other members: connections, conditions, quotas and versions.
use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::MemberId;

use super::Member;
use crate::condition::Condition;
use crate::quota::QuotaUsage;

impl Member {
    /// Handles an unreachable member: the last messages to it may be lost.
    pub fn handle_unreachable(&mut self, id: MemberId) {
        self.node.report_unreachable(id.0);
        self.process_ready();
    }

    /// Sets the active connections to other members, with their start times in milliseconds of the member's clock.
    /// Others are inactive, and so is a peer that reports that it cannot vote.
    pub fn set_active_peers(&mut self, mut active_since_ms: BTreeMap<MemberId, u64>) {
        self.guard.note_links(&active_since_ms);
        active_since_ms.retain(|id, _| !self.guard.is_peer_suspended(&self.cx, *id));
        self.peers
            .set_active(&self.cx, &self.stores.cluster, active_since_ms);
    }

    /// Handles the report that a member's process has ended: its connections are closed, and all its ports refuse new
    /// ones. If that member is this follower's leader and pre-votes are enabled, notes the requests that were lost with
    /// it and begins an early election.
    pub fn handle_peer_gone(&mut self, id: MemberId) {
        // Without pre-votes, one wrong report would unseat the leader.
        let is_active = !self.cx.has_failed() && !self.guard.is_suspended();
        let is_followed = !self.node.is_leader() && self.node.leader_id() == id.0;
        if !is_active || !self.cx.settings.pre_vote || !is_followed {
            return;
        }
        let lost_calls = self.proposals.unrepeatable_ids();
        self.elections
            .replace_ended_leader(&mut self.cx, &mut self.node, lost_calls);
        self.process_ready();
    }

    /// Handles the server versions of the other members: proposes a new cluster version, or the end of a downgrade, if
    /// they call for it. A version is `None` if the member did not respond. Does nothing unless this member leads and
    /// has applied all entries of earlier terms.
    pub fn handle_member_versions(&mut self, responses: &[(MemberId, Option<String>)]) {
        if self.cx.has_failed() || !self.node.is_caught_up_leader() {
            return;
        }
        if let Some(request) =
            self.membership
                .judge_versions(&mut self.cx, &self.stores.cluster, responses)
        {
            self.propose_own(request);
        }
        self.process_ready();
    }

    /// Sets the other members that are known to take proposals with a term.
    pub fn set_binding_peers(&mut self, peers: BTreeSet<MemberId>) {
        self.proposals.set_binding_peers(peers);
    }

    /// Stores the conditions of the members that [`Self::take_quota_request`] has named.
    pub fn handle_member_conditions(&mut self, reports: Vec<(MemberId, Option<Condition>)>) {
        self.peers.handle_member_conditions(&self.cx, reports);
    }

    /// Returns the members whose [`QuotaUsage`] and condition the driver must request now. Returns `None` unless this
    /// member leads others and a request is due. `is_quorate` says whether a member runs Quorate, since etcd cannot
    /// respond. Call it after a tick, and pass the responses to [`Self::handle_member_quotas`] and
    /// `handle_member_conditions`.
    pub fn take_quota_request(
        &mut self,
        is_quorate: impl Fn(MemberId) -> bool,
    ) -> Option<Vec<MemberId>> {
        self.quota_monitor.take_quota_request(
            &self.cx,
            &self.node,
            &self.stores.cluster,
            is_quorate,
        )
    }

    /// Stores the [`QuotaUsage`] of other members, which a leader needs about once a second. Logs quotas that differ
    /// from this member's.
    ///
    /// `reports` has every other member that is known to be a Quorate member or never started, with `None` if it did not respond. As long as a
    /// member is missing, NOSPACE alarms stay until they are disarmed.
    pub fn handle_member_quotas(&mut self, reports: &[(MemberId, Option<QuotaUsage>)]) {
        self.quota_monitor
            .handle_member_quotas(&mut self.cx, reports);
    }
}
