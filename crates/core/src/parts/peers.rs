//! The other members: the connections to them, and their conditions.
use std::collections::BTreeMap;

use quorate_proto::MemberId;

use self::absences::Absences;
use self::conditions::PeerConditions;
use crate::Cluster;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::reconfig_check::ActivePeers;

mod absences;
mod conditions;

#[derive(Default)]
pub(crate) struct Peers {
    active: ActivePeers,
    absences: Absences,
    conditions: PeerConditions,
}

impl Peers {
    /// Returns the active connections.
    pub(crate) fn active(&self) -> &ActivePeers {
        &self.active
    }

    /// Returns false if this leader's connections to a majority are down. The others may then elect another one at once.
    pub(crate) fn is_connected_to_quorum(&self, cx: &Context, cluster: &Cluster) -> bool {
        // With `u64::MAX`, every active connection counts, however new it is.
        self.is_connected_to_quorum_since(cx, cluster, u64::MAX)
    }

    /// Returns true if the connections to a majority, with this member, have been active since `since_ms`.
    pub(crate) fn is_connected_to_quorum_since(
        &self,
        cx: &Context,
        cluster: &Cluster,
        since_ms: u64,
    ) -> bool {
        let own_id = cx.settings.member_id;
        let connected = self
            .active
            .count_connected_since(own_id, cluster.voters(), since_ms);
        connected > cluster.voters().count() / 2
    }

    /// Returns the other voter that is best suited as the next leader: recently active ones go first, then those that
    /// reach the others, then fit ones, then the longest log. Returns `None` if there is no other voter.
    pub(crate) fn best_transferee(&self, cx: &Context, node: &RaftNode) -> Option<u64> {
        let own_id = cx.settings.member_id.0;
        let tracker = node.raft().prs();
        let voters = tracker.conf().voters();
        let candidates = tracker
            .iter()
            .filter(|&(&id, _)| id != own_id && voters.contains(id));
        let (best, _) = candidates.max_by_key(|&(&id, progress)| {
            let id = MemberId(id);
            (
                progress.recent_active,
                self.reaches_the_others(cx, id),
                self.is_fit_to_lead(cx, id),
                progress.matched,
                std::cmp::Reverse(id),
            )
        })?;
        Some(*best)
    }

    /// Sets the active connections, with their start times.
    pub(crate) fn set_active(
        &mut self,
        cx: &Context,
        cluster: &Cluster,
        active_since_ms: BTreeMap<MemberId, u64>,
    ) {
        self.active = ActivePeers(active_since_ms);
        self.track_absences(cx, cluster);
    }
}
