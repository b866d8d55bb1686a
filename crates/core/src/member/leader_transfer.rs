//! Leader transfers: on request, before this member stops or is removed, and away from a stalled log.
use quorate_proto::MemberId;

use super::Member;
use crate::actions::LogEvent;
use crate::{Error, SubmitResult, Token};

/// Callers that wait for the end of a leader transfer.
#[derive(Debug, Default)]
pub(super) struct LeaderTransfers {
    /// In the order of their requests.
    waiting: Vec<LeaderTransfer>,
}

#[derive(Debug, PartialEq, Eq)]
struct LeaderTransfer {
    token: Token,
    target: MemberId,
    started_ms: u64,
}

impl LeaderTransfers {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Removes and returns the transfers whose target leads now, and those that have waited for `limit_ms`.
    fn take_finished(&mut self, leader: u64, now_ms: u64, limit_ms: u64) -> Vec<LeaderTransfer> {
        let is_finished = |transfer: &mut LeaderTransfer| {
            transfer.target.0 == leader || now_ms - transfer.started_ms >= limit_ms
        };
        self.waiting.extract_if(.., is_finished).collect()
    }

    /// Removes a caller that disconnected.
    pub(super) fn cancel(&mut self, token: Token) {
        self.waiting.retain(|transfer| transfer.token != token);
    }

    /// Removes and returns all callers, because the member stops.
    pub(super) fn drain(&mut self) -> Vec<Token> {
        self.waiting
            .drain(..)
            .map(|transfer| transfer.token)
            .collect()
    }
}

impl Member {
    /// Starts a leader transfer to `target` for a caller, which gets its reply when the transfer ends. Fails at once if
    /// this member does not lead or `target` is not a voter.
    pub(super) fn move_leader(&mut self, token: Token, target: MemberId) {
        if !self.is_leader() {
            let error = self.not_leader();
            return self.reply(token, SubmitResult::Failed(error));
        }
        let is_voter = self
            .stores
            .cluster
            .member(target.0)
            .is_some_and(|m| !m.is_learner);
        if !is_voter {
            return self.reply(token, SubmitResult::Failed(Error::BadLeaderTransferee));
        }
        let notice = LogEvent::TransferStarted { to: target.0 };
        self.actions.notices.push(notice);
        self.node.transfer_leader(target.0);
        self.callers.transfers.waiting.push(LeaderTransfer {
            token,
            target,
            started_ms: self.now_ms,
        });
    }

    /// Replies to the callers whose target leads now, and to those that waited too long.
    pub(super) fn finish_transfers(&mut self) {
        let now_ms = self.now_ms;
        let leader = self.node.raft.leader_id;
        let limit_ms = self.config.request_timeout_ms();
        let finished = self
            .callers
            .transfers
            .take_finished(leader, now_ms, limit_ms);
        for transfer in finished {
            let outcome = if transfer.target.0 == leader {
                self.actions.notices.push(LogEvent::TransferFinished {
                    to: leader,
                    took_ms: now_ms - transfer.started_ms,
                });
                SubmitResult::LeaderMoved
            } else {
                SubmitResult::Failed(Error::TimeoutLeaderTransfer)
            };
            self.reply(transfer.token, outcome);
        }
    }

    /// Transfers leadership before this member stops, to the voter with the oldest connection, a fit one if possible.
    /// Returns its id, or `None` if there is no such voter or this member does not lead.
    ///
    /// The caller must continue to drive the member until [`Self::leads`] returns false, or until it no longer wants to wait.
    pub fn transfer_leadership_for_stop(&mut self) -> Option<MemberId> {
        if !self.is_leader() {
            return None;
        }
        let own_id = self.config.member_id;
        let other_voters = || {
            let ids = self.stores.cluster.voters().map(|voter| MemberId(voter.id));
            ids.filter(|id| *id != own_id)
        };
        let fit_voters = other_voters().filter(|id| self.is_fit_to_lead(*id));
        let peers = &self.active_peers;
        let target = peers
            .longest_connected(fit_voters)
            .or_else(|| peers.longest_connected(other_voters()))?;
        self.node.transfer_leader(target.0);
        self.process_ready();
        Some(target)
    }

    /// Returns true if this member no longer leads, keeps no more proposals of other members, and its term and vote are
    /// durable. Only then have the forwarded proposals been sent.
    pub fn has_transferred_leadership(&self) -> bool {
        !self.is_leader()
            && self.pending_proposals.forwarded_len() == 0
            && !self.pending_syncs.has_unsynced_vote()
    }

    /// Transfers leadership if the log completed no write for an election timeout, because such a leader delays the
    /// whole cluster. The next leader must have been active lately, and must reach the other members.
    pub(super) fn transfer_when_stalled(&mut self) {
        let limit_ms = self.config.election_timeout_ms();
        let is_stalled = self.pending_syncs.is_stalled(self.now_ms, limit_ms);
        if !is_stalled || !self.is_leader() || self.node.raft.lead_transferee.is_some() {
            return;
        }
        let is_active = |id: &u64| {
            let progress = self.node.raft.prs().get(*id);
            progress.is_some_and(|p| p.recent_active) && self.reaches_the_others(MemberId(*id))
        };
        if let Some(to) = self.best_transferee().filter(is_active) {
            self.actions.notices.push(LogEvent::SlowDisk { to });
            self.node.transfer_leader(to);
        }
    }

    /// Sends `MsgTimeoutNow` again during a leader transfer, if the next leader has the whole log. The first message
    /// may be lost, or it arrived while the member could not be elected, for example because of an unapplied removal.
    pub(super) fn resend_timeout_now(&mut self) {
        let raft = &mut self.node.raft;
        let Some(to) = raft.lead_transferee else {
            return;
        };
        let last = raft.raft_log.last_index();
        if raft.prs().get(to).is_some_and(|p| p.matched == last) {
            raft.send_timeout_now(to);
        }
    }

    /// Returns the other voter that is best suited as the next leader: recently active ones go first, then those that
    /// reach the others, then fit ones, then the longest log. Returns `None` if there is no other voter.
    pub(super) fn best_transferee(&self) -> Option<u64> {
        let own_id = self.config.member_id.0;
        let tracker = self.node.raft.prs();
        let voters = tracker.conf().voters();
        let candidates = tracker
            .iter()
            .filter(|&(&id, _)| id != own_id && voters.contains(id));
        let (best, _) = candidates.max_by_key(|&(&id, progress)| {
            let id = MemberId(id);
            (
                progress.recent_active,
                self.reaches_the_others(id),
                self.is_fit_to_lead(id),
                progress.matched,
                std::cmp::Reverse(id),
            )
        })?;
        Some(*best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_with_its_target_as_the_leader_or_after_the_time_limit() {
        let transfer = |token, target, started_ms| LeaderTransfer {
            token: Token(token),
            target: MemberId(target),
            started_ms,
        };
        let mut transfers = LeaderTransfers {
            waiting: vec![transfer(1, 7, 0), transfer(2, 8, 0), transfer(3, 9, 50)],
        };
        assert_eq!(transfers.take_finished(8, 99, 100), [transfer(2, 8, 0)]);
        assert_eq!(transfers.take_finished(8, 100, 100), [transfer(1, 7, 0)]);
        transfers.cancel(Token(3));
        assert_eq!(transfers.len(), 0);
    }
}
