//! Leadership: whether this member leads, which leader it knows, and the effects of a change.
use quorate_backend::Applied;
use quorate_proto::MemberId;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::RaftNode;
use crate::Error;
use crate::output::LogEvent;
use crate::parts::context::Context;

/// The leader that this member knows, and the last term that it has led itself.
#[derive(Debug)]
pub(super) struct Leadership {
    /// Last known leader; 0 before the first. Stays while there is no leader.
    last_leader: u64,
    /// Time since which that leader is known.
    leader_since_ms: u64,
    /// Leader in the last log event; 0 for none.
    last_logged: u64,
    /// Last term in which this member applied an entry as the leader.
    caught_up_term: u64,
    /// Sender of the last `MsgTimeoutNow` that this member has sent or received, and the time.
    last_transfer: Option<(MemberId, u64)>,
}

/// A change of the leader, or of this member's role in raft.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoleChange {
    /// Id of the leader, or 0 if there is none.
    pub(crate) leader: u64,
    /// True if this member leads.
    pub(crate) is_leader: bool,
    /// True if `leader` differs from that of the previous change.
    pub(crate) has_leader_changed: bool,
    /// True if there is a leader, and it differs from the last known one.
    pub(crate) is_new_leader: bool,
}

impl Leadership {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            last_leader: 0,
            leader_since_ms: now_ms,
            last_logged: 0,
            caught_up_term: 0,
            last_transfer: None,
        }
    }

    /// Records the current leader, or 0 for none. Returns true if there is a leader and it differs from the last known
    /// one.
    fn set_leader(&mut self, leader: u64, now_ms: u64) -> bool {
        let is_new = leader != 0 && leader != self.last_leader;
        if is_new {
            self.last_leader = leader;
            self.leader_since_ms = now_ms;
        }
        is_new
    }

    /// Records that this leader has applied an entry of its `term`, and with it all entries of earlier terms. Returns
    /// true on the first call for this term.
    pub(super) fn catch_up(&mut self, term: u64) -> bool {
        std::mem::replace(&mut self.caught_up_term, term) != term
    }

    /// Returns true if a request started less than two election timeouts before the last leader became known, so that
    /// it may have been lost with the previous leader.
    pub(super) fn may_have_lost(&self, started_ms: u64, election_timeout_ms: u64) -> bool {
        let lost_ms = self.leader_since_ms.saturating_sub(2 * election_timeout_ms);
        started_ms > lost_ms && started_ms < self.leader_since_ms
    }
}

impl RaftNode {
    /// Returns true if a committed entry is not applied yet.
    pub(crate) fn has_unapplied_entries(&self, applied: Applied) -> bool {
        applied.index < self.raw.raft.raft_log.committed
    }

    /// Returns true if a proposal that is bound to `term` may still enter the log here.
    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.is_leader() && self.raw.raft.term == term
    }

    /// Sends `MsgTimeoutNow` again during a leader transfer, if the next leader has the whole log. The first message
    /// may be lost, or it arrived while the member could not be elected, for example because of an unapplied removal.
    pub(crate) fn resend_timeout_now(&mut self) {
        let raft = &mut self.raw.raft;
        let Some(to) = raft.lead_transferee else {
            return;
        };
        let last = raft.raft_log.last_index();
        if raft.prs().get(to).is_some_and(|p| p.matched == last) {
            raft.send_timeout_now(to);
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Returns true if this member leads and has applied all entries of earlier terms.
    pub(crate) fn is_caught_up_leader(&self) -> bool {
        self.is_leader() && self.leadership.caught_up_term == self.raw.raft.term
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        let conf = self.raw.store().conf_state();
        conf.voters == [self.raw.raft.id] && conf.voters_outgoing.is_empty()
    }

    /// See [`Member::is_single_member`](crate::Member::is_single_member).
    pub(crate) fn is_single_member(&self) -> bool {
        self.is_sole_voter() && self.raw.store().conf_state().learners.is_empty()
    }

    /// Returns the error for a request that only the leader can answer, with the id of the known leader.
    pub(crate) fn not_leader(&self) -> Error {
        Error::NotLeader {
            leader: MemberId(self.raw.raft.leader_id),
        }
    }

    /// Returns true if no leader is known, a leader transfer runs, or this leader is unconfirmed after a pause.
    /// Proposals wait until this is over.
    pub(crate) fn is_leadership_moving(&self) -> bool {
        let raft = &self.raw.raft;
        raft.leader_id == 0 || raft.lead_transferee.is_some() || self.is_leadership_unconfirmed()
    }

    /// Records and logs a change of the leader, or of this member's role in raft. `leader` is 0 if there is none.
    pub(super) fn change_role(
        &mut self,
        cx: &mut Context,
        leader: u64,
        role: StateRole,
    ) -> RoleChange {
        let term = self.raw.raft.term;
        let before = std::mem::replace(&mut self.leadership.last_logged, leader);
        if before != leader {
            cx.log(LogEvent::LeaderChanged {
                before,
                leader,
                term,
            });
        }
        let is_leader = role == StateRole::Leader;
        if is_leader {
            cx.log(LogEvent::BecameLeader { term });
        }
        RoleChange {
            leader,
            is_leader,
            has_leader_changed: before != leader,
            is_new_leader: self.leadership.set_leader(leader, cx.now_ms),
        }
    }

    /// Records that the first entry of `term` is applied. Returns true if this member leads that term, and has just caught up.
    pub(crate) fn catch_up_in(&mut self, term: u64) -> bool {
        self.leads_in(term) && self.leadership.catch_up(term)
    }

    /// Returns the time since which the last leader is known.
    pub(crate) fn leader_since_ms(&self) -> u64 {
        self.leadership.leader_since_ms
    }

    /// Returns true if a request that started at `started_ms` may have been lost with the previous leader.
    pub(crate) fn may_have_lost(&self, cx: &Context, started_ms: u64) -> bool {
        let election_timeout_ms = cx.settings.election_timeout_ms();
        self.leadership
            .may_have_lost(started_ms, election_timeout_ms)
    }

    /// Notes a `MsgTimeoutNow` that this member sends or receives.
    pub(super) fn note_transfer(&mut self, cx: &Context, from: u64) {
        self.leadership.last_transfer = Some((MemberId(from), cx.now_ms));
    }

    /// Returns the member that has last transferred leadership to this one or, with this one's id, away from it; and the time.
    pub(crate) fn last_transfer(&self) -> Option<(MemberId, u64)> {
        self.leadership.last_transfer
    }

    /// Asks the leader to transfer leadership to this member.
    pub(crate) fn request_leadership(&mut self) {
        let mut request = Message {
            from: self.raw.raft.id,
            to: self.raw.raft.leader_id,
            term: self.raw.raft.term,
            ..Message::default()
        };
        request.set_msg_type(MessageType::MsgTransferLeader);
        self.raw.raft.msgs.push(request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_comes_back_is_no_new_one() {
        let mut leadership = Leadership::new(0);
        assert!(leadership.set_leader(1, 10_000));
        assert!(!leadership.set_leader(0, 20_000) && !leadership.set_leader(1, 30_000));
        assert!(!leadership.may_have_lost(8_000, 1_000));
        assert!(leadership.may_have_lost(8_001, 1_000) && leadership.may_have_lost(9_999, 1_000));
        assert!(!leadership.may_have_lost(10_000, 1_000));
        assert!(leadership.set_leader(2, 40_000));
    }

    #[test]
    fn a_leader_catches_up_once_per_term() {
        let mut leadership = Leadership::new(0);
        assert!(leadership.catch_up(2) && !leadership.catch_up(2) && leadership.catch_up(3));
    }
}
