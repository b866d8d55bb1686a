//! Leadership: whether this member leads, which leader it knows, and the effects of a change.
use quorate_proto::MemberId;
use raft::StateRole;

use super::Member;
use crate::actions::LogEvent;
use crate::{Error, SubmitResult};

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
}

impl Leadership {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            last_leader: 0,
            leader_since_ms: now_ms,
            last_logged: 0,
            caught_up_term: 0,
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

    /// Returns the time since which the last leader is known.
    pub(super) fn leader_since_ms(&self) -> u64 {
        self.leader_since_ms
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

impl Member {
    /// Returns true if this member leads.
    pub fn leads(&self) -> bool {
        self.is_leader()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns true if this member leads and has applied all entries of earlier terms.
    pub(super) fn is_caught_up_leader(&self) -> bool {
        self.is_leader() && self.leadership.caught_up_term == self.node.raft.term
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        let conf = self.node.store().conf_state();
        conf.voters == [self.config.member_id.0] && conf.voters_outgoing.is_empty()
    }

    /// Returns true if the cluster has only this member, and no learners.
    pub fn is_single_member(&self) -> bool {
        self.is_sole_voter() && self.node.store().conf_state().learners.is_empty()
    }

    /// Returns the error for a request that only the leader can answer, with the id of the known leader.
    pub(super) fn not_leader(&self) -> Error {
        Error::NotLeader {
            leader: MemberId(self.node.raft.leader_id),
        }
    }

    /// Returns true if no leader is known, a leader transfer runs, or this leader is unconfirmed after a pause.
    /// Proposals wait until this is over.
    pub(super) fn is_leadership_moving(&self) -> bool {
        let raft = &self.node.raft;
        raft.leader_id == 0 || raft.lead_transferee.is_some() || self.is_leadership_unconfirmed()
    }

    /// Handles a change of the leader, or of this member's role in raft, and logs it. `leader` is 0 if there is none.
    ///
    /// Drops the queued ReadIndex requests of followers. A member that does not lead demotes its lessor and fails
    /// waiting renewals. If a ReadIndex request of this member is unanswered when the leader changes, it counts as
    /// failed in the metrics, but its reads keep waiting.
    pub(super) fn handle_role_change(&mut self, leader: u64, role: StateRole) {
        let term = self.node.raft.term;
        // Followers repeat requests that they sent to another leader, or to this one in another term.
        self.pending_read_index.clear();
        let before = std::mem::replace(&mut self.leadership.last_logged, leader);
        if before != leader {
            self.actions.notices.push(LogEvent::LeaderChanged {
                before,
                leader,
                term,
            });
            // Member changes may have been lost even if the same leader is back. No empty entry of a new term shows
            // that.
            if leader != 0 {
                self.mark_conf_changes_lost();
            }
        }
        if role == StateRole::Leader {
            self.actions.notices.push(LogEvent::BecameLeader { term });
        } else {
            self.stores.lessor.demote();
            let leader = MemberId(leader);
            for token in self.callers.renewals.step_down() {
                self.reply(token, SubmitResult::Failed(Error::NotLeader { leader }));
            }
        }
        let is_new = self.leadership.set_leader(leader, self.now_ms);
        if before != leader {
            self.note_leader(leader);
        }
        // The first entry of the new leader makes this member repeat the request. Differs from etcd, which fails the reads.
        if is_new && self.callers.reads.is_unconfirmed() {
            self.shared_status.metrics().read_indexes_failed.add(1);
        }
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
