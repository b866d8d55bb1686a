//! Leader priorities: leadership moves to the healthy voter with the highest one, by transfers only.
//!
//! A leader hands over by itself. One that tells no priority, such as a member of etcd, has priority 0 and is asked to.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_proto::MemberId;
use raft::eraftpb::{Message, MessageType};

use super::Member;
use crate::actions::LogEvent;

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
    /// Member that has last transferred leadership to this one or, with this one's id, away from it; and the time.
    last_transfer: Option<(MemberId, u64)>,
}

impl Member {
    /// Sets the priority of this member, and those that other members have told.
    #[doc(hidden)]
    pub fn set_leader_priorities(&mut self, own: i64, others: BTreeMap<MemberId, i64>) {
        self.priorities.own = own;
        self.priorities.others = others;
    }

    /// Notes a `MsgTimeoutNow` that this member sends or receives.
    pub(super) fn note_transfer(&mut self, from: u64) {
        self.priorities.last_transfer = Some((MemberId(from), self.now_ms));
    }

    /// Notes a new leader. If it is preferred to this member, the next transfer waits, in case it fails again and again.
    pub(super) fn note_leader(&mut self, leader: u64) {
        self.priorities.healthy_since_ms.clear();
        if self.priority_of(MemberId(leader)) > self.priorities.own {
            self.delay_next_transfer();
        }
    }

    /// Moves leadership towards a preferred member: a leader hands over to a healthy voter with a higher priority, and
    /// a follower that keeps up may ask to lead. Acts once in an election timeout.
    pub(super) fn prefer_leader(&mut self) {
        if self.now_ms < self.priorities.next_check_ms || self.is_leadership_moving() {
            return;
        }
        // A healthy member has the entries that were committed at the previous check.
        let required_index = self.priorities.next_check_index;
        self.priorities.next_check_index = self.node.raft.raft_log.committed;
        self.priorities.next_check_ms = self.now_ms + self.config.election_timeout_ms();
        if self.is_leader() {
            self.track_health(required_index);
            self.hand_over_to_preferred();
        } else if self.applied.index >= required_index && self.should_ask_to_lead() {
            self.ask_to_lead();
        }
    }

    /// Asks the leader to transfer leadership to this member.
    fn ask_to_lead(&mut self) {
        self.delay_next_transfer();
        let own_id = self.config.member_id.0;
        let mut request = Message {
            from: own_id,
            to: self.node.raft.leader_id,
            term: self.node.raft.term,
            ..Message::default()
        };
        request.set_msg_type(MessageType::MsgTransferLeader);
        self.node.raft.msgs.push(request);
        self.actions
            .notices
            .push(LogEvent::PreferredLeader { to: own_id });
    }

    /// Records since when each voter with a higher priority has been healthy: connected, fit to lead, and with the entry at
    /// `index`. Forgets the others.
    fn track_health(&mut self, index: u64) {
        let mut healthy_since_ms = BTreeMap::new();
        for voter in self.stores.cluster.voters() {
            let id = MemberId(voter.id);
            let progress = self.node.raft.prs().get(voter.id);
            let is_healthy = self.priority_of(id) > self.priorities.own
                && self.active_peers.is_active(id)
                && self.is_fit_to_lead(id)
                && progress.is_some_and(|progress| progress.matched >= index);
            if is_healthy {
                let since_ms = self.priorities.healthy_since_ms.get(&id).copied();
                healthy_since_ms.insert(id, since_ms.unwrap_or(self.now_ms));
            }
        }
        self.priorities.healthy_since_ms = healthy_since_ms;
    }

    /// Transfers leadership to the healthy voter with the highest priority, once it has been healthy long enough. Among equal
    /// priorities, the one that has been healthy longest wins.
    fn hand_over_to_preferred(&mut self) {
        let healthy = self.priorities.healthy_since_ms.iter();
        let best =
            healthy.max_by_key(|&(&id, &since_ms)| (self.priority_of(id), Reverse(since_ms)));
        let Some((&to, &since_ms)) = best else {
            return;
        };
        if self.is_due(to, since_ms) && !self.is_suspended_for(to) {
            self.delay_next_transfer();
            self.actions
                .notices
                .push(LogEvent::PreferredLeader { to: to.0 });
            self.node.transfer_leader(to.0);
        }
    }

    /// Returns true if a recent transfer to this member must not be undone by a transfer to `to`.
    ///
    /// A transfer from a member with at least this one's priority was requested by an operator, or caused by a fault. It is
    /// respected while both that member and `to` have stayed connected.
    fn is_suspended_for(&self, to: MemberId) -> bool {
        let Some((from, at_ms)) = self.recent_transfer() else {
            return false;
        };
        self.priority_of(from) >= self.priorities.own
            && self.active_peers.is_connected_since(from, at_ms)
            && self.active_peers.is_connected_since(to, at_ms)
    }

    /// Returns true if this follower should ask for leadership. That is needed only if the leader reports no priority, such as
    /// an etcd member, because other leaders hand over by themselves.
    fn should_ask_to_lead(&self) -> bool {
        let leader = MemberId(self.node.raft.leader_id);
        if self.priorities.own <= 0 || self.priorities.others.contains_key(&leader) {
            return false;
        }
        if !self.node.raft.promotable() || self.is_installing() || self.is_unfit_to_lead() {
            return false;
        }
        // Such a leader does not report which members it reaches, so this member must reach all of them.
        if !self.shared_status.condition().unreached.is_empty() {
            return false;
        }
        if !self.is_due(leader, self.leadership.leader_since_ms()) {
            return false;
        }
        // This member does not ask if it has recently transferred leadership away, or if a connected voter has a higher
        // priority.
        let gave_up_leadership = self
            .recent_transfer()
            .is_some_and(|(from, _)| from == self.config.member_id);
        let is_better =
            |id| self.priority_of(id) > self.priorities.own && self.active_peers.is_active(id);
        let mut voters = self.stores.cluster.voters().map(|voter| MemberId(voter.id));
        !gave_up_leadership && !voters.any(is_better)
    }

    /// Returns true if a transfer may begin, and both `since_ms` and the connection to `peer` are old enough.
    fn is_due(&self, peer: MemberId, since_ms: u64) -> bool {
        let begin_ms = self.now_ms.saturating_sub(self.scaled_ms(HEALTHY_S));
        self.now_ms >= self.priorities.next_transfer_ms
            && since_ms <= begin_ms
            && self.active_peers.is_connected_since(peer, begin_ms)
    }

    fn recent_transfer(&self) -> Option<(MemberId, u64)> {
        let is_recent = |(_, at_ms): &(_, u64)| self.now_ms < at_ms + self.scaled_ms(SUSPENSION_S);
        self.priorities.last_transfer.filter(is_recent)
    }

    fn delay_next_transfer(&mut self) {
        self.priorities.next_transfer_ms = self.now_ms + self.scaled_ms(INTERVAL_S);
    }

    fn priority_of(&self, id: MemberId) -> i64 {
        match id == self.config.member_id {
            true => self.priorities.own,
            false => self.priorities.others.get(&id).copied().unwrap_or(0),
        }
    }

    fn scaled_ms(&self, seconds: u64) -> u64 {
        seconds * self.config.election_timeout_ms().min(1_000)
    }
}
