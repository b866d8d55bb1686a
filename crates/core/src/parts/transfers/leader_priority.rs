//! Leader priorities: leadership moves to the healthy voter with the highest one, by transfers only.
//!
//! A leader hands over by itself. One that tells no priority, such as a member of etcd, has priority 0 and is asked to.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_backend::Applied;
use quorate_proto::MemberId;

use super::Transfers;
use super::damage::is_unfit_to_lead;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::{Cluster, Stores};

/// Times in seconds, or in election timeouts if these are shorter: for which a member must have been healthy, between two
/// transfers, and for which a transfer with another reason suspends the preference.
const HEALTHY_S: u64 = 30;
const INTERVAL_S: u64 = 60;
const SUSPENSION_S: u64 = 3_600;

#[derive(Debug, Default)]
pub(super) struct LeaderPriorities {
    own: i64,
    /// Priorities that other members have told.
    others: BTreeMap<MemberId, i64>,
    /// Time since which each preferred member has kept up with this leader.
    healthy_since_ms: BTreeMap<MemberId, u64>,
    /// Time of the next check, and the entry that a healthy member has by then.
    next_check_ms: u64,
    next_check_index: u64,
    next_transfer_ms: u64,
}

impl Transfers {
    /// See [`Member::set_leader_priorities`](crate::Member::set_leader_priorities).
    pub(crate) fn set_leader_priorities(&mut self, own: i64, others: BTreeMap<MemberId, i64>) {
        self.priorities.own = own;
        self.priorities.others = others;
    }

    /// Notes a new leader. If it is preferred to this member, the next transfer waits, in case it fails again and again.
    pub(crate) fn note_leader(&mut self, cx: &Context, leader: u64) {
        self.priorities.healthy_since_ms.clear();
        if self.priority_of(cx, MemberId(leader)) > self.priorities.own {
            self.delay_next_transfer(cx);
        }
    }

    /// Moves leadership towards a preferred member: a leader hands over to a healthy voter with a higher priority, and
    /// a follower that keeps up may ask to lead. Acts once in an election timeout.
    pub(crate) fn prefer_leader(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        stores: &Stores,
        applied: Applied,
        peers: &Peers,
    ) {
        if cx.now_ms < self.priorities.next_check_ms || node.is_leadership_moving() {
            return;
        }
        // A healthy member has the entries that were committed at the previous check.
        let required_index = self.priorities.next_check_index;
        self.priorities.next_check_index = node.committed();
        self.priorities.next_check_ms = cx.now_ms + cx.settings.election_timeout_ms();
        if node.is_leader() {
            self.track_health(cx, node, &stores.cluster, peers, required_index);
            self.hand_over_to_preferred(cx, node, peers);
        } else if applied.index >= required_index
            && self.should_ask_to_lead(cx, node, stores, peers)
        {
            self.ask_to_lead(cx, node);
        }
    }

    /// Asks the leader to transfer leadership to this member.
    fn ask_to_lead(&mut self, cx: &mut Context, node: &mut RaftNode) {
        self.delay_next_transfer(cx);
        node.request_leadership();
        let to = cx.settings.member_id.0;
        cx.log(LogEvent::PreferredLeader { to });
    }

    /// Records since when each voter with a higher priority has been healthy: connected, fit to lead, and with the entry at
    /// `index`. Forgets the others.
    fn track_health(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        cluster: &Cluster,
        peers: &Peers,
        index: u64,
    ) {
        let mut healthy_since_ms = BTreeMap::new();
        for voter in cluster.voters() {
            let id = MemberId(voter.id);
            let progress = node.progress(voter.id);
            let is_healthy = self.priority_of(cx, id) > self.priorities.own
                && peers.active().is_active(id)
                && peers.is_fit_to_lead(cx, id)
                && progress.is_some_and(|progress| progress.matched >= index);
            if is_healthy {
                let since_ms = self.priorities.healthy_since_ms.get(&id).copied();
                healthy_since_ms.insert(id, since_ms.unwrap_or(cx.now_ms));
            }
        }
        self.priorities.healthy_since_ms = healthy_since_ms;
    }

    /// Transfers leadership to the healthy voter with the highest priority, once it has been healthy long enough. Among equal
    /// priorities, the one that has been healthy longest wins.
    fn hand_over_to_preferred(&mut self, cx: &mut Context, node: &mut RaftNode, peers: &Peers) {
        let healthy = self.priorities.healthy_since_ms.iter();
        let best =
            healthy.max_by_key(|&(&id, &since_ms)| (self.priority_of(cx, id), Reverse(since_ms)));
        let Some((&to, &since_ms)) = best else {
            return;
        };
        if self.is_due(cx, peers, to, since_ms) && !self.is_suspended_for(cx, node, peers, to) {
            self.delay_next_transfer(cx);
            cx.log(LogEvent::PreferredLeader { to: to.0 });
            node.transfer_leader(to.0);
        }
    }

    /// Returns true if a recent transfer to this member must not be undone by a transfer to `to`.
    ///
    /// A transfer from a member with at least this one's priority was requested by an operator, or caused by a fault. It is
    /// respected while both that member and `to` have stayed connected.
    fn is_suspended_for(&self, cx: &Context, node: &RaftNode, peers: &Peers, to: MemberId) -> bool {
        let Some((from, at_ms)) = recent_transfer(cx, node) else {
            return false;
        };
        self.priority_of(cx, from) >= self.priorities.own
            && peers.active().is_connected_since(from, at_ms)
            && peers.active().is_connected_since(to, at_ms)
    }

    /// Returns true if this follower should ask for leadership. That is needed only if the leader reports no priority, such as
    /// an etcd member, because other leaders hand over by themselves.
    fn should_ask_to_lead(
        &self,
        cx: &Context,
        node: &RaftNode,
        stores: &Stores,
        peers: &Peers,
    ) -> bool {
        let leader = MemberId(node.leader_id());
        if self.priorities.own <= 0 || self.priorities.others.contains_key(&leader) {
            return false;
        }
        if !node.raft().promotable()
            || node.is_installing()
            || is_unfit_to_lead(cx, &stores.backend)
        {
            return false;
        }
        // Such a leader does not report which members it reaches, so this member must reach all of them.
        if !cx.status.condition().unreached.is_empty() {
            return false;
        }
        if !self.is_due(cx, peers, leader, node.leader_since_ms()) {
            return false;
        }
        // This member does not ask if it has recently transferred leadership away, or if a connected voter has a higher
        // priority.
        let gave_up_leadership =
            recent_transfer(cx, node).is_some_and(|(from, _)| from == cx.settings.member_id);
        let is_better =
            |id| self.priority_of(cx, id) > self.priorities.own && peers.active().is_active(id);
        let mut voters = stores.cluster.voters().map(|voter| MemberId(voter.id));
        !gave_up_leadership && !voters.any(is_better)
    }

    /// Returns true if a transfer may begin, and both `since_ms` and the connection to `peer` are old enough.
    fn is_due(&self, cx: &Context, peers: &Peers, peer: MemberId, since_ms: u64) -> bool {
        let begin_ms = cx.now_ms.saturating_sub(scaled_ms(cx, HEALTHY_S));
        cx.now_ms >= self.priorities.next_transfer_ms
            && since_ms <= begin_ms
            && peers.active().is_connected_since(peer, begin_ms)
    }

    fn delay_next_transfer(&mut self, cx: &Context) {
        self.priorities.next_transfer_ms = cx.now_ms + scaled_ms(cx, INTERVAL_S);
    }

    fn priority_of(&self, cx: &Context, id: MemberId) -> i64 {
        match id == cx.settings.member_id {
            true => self.priorities.own,
            false => self.priorities.others.get(&id).copied().unwrap_or(0),
        }
    }
}

fn recent_transfer(cx: &Context, node: &RaftNode) -> Option<(MemberId, u64)> {
    let is_recent = |(_, at_ms): &(_, u64)| cx.now_ms < at_ms + scaled_ms(cx, SUSPENSION_S);
    node.last_transfer().filter(is_recent)
}

fn scaled_ms(cx: &Context, seconds: u64) -> u64 {
    seconds * cx.settings.election_timeout_ms().min(1_000)
}
