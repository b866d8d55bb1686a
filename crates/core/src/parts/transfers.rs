//! Leader transfers: on request, before this member stops or is removed, and away from a stalled log.
use quorate_backend::Backend;
use quorate_proto::MemberId;

use self::leader_priority::LeaderPriorities;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::{Cluster, Error, SubmitResult, Token};

mod damage;
mod leader_priority;

#[derive(Default)]
pub(crate) struct Transfers {
    callers: LeaderTransfers,
    priorities: LeaderPriorities,
    /// Time before which leadership is not passed on again because of damage or a full disk.
    next_damage_transfer_ms: u64,
}

/// Callers that wait for the end of a leader transfer.
#[derive(Debug, Default)]
struct LeaderTransfers {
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
    fn len(&self) -> usize {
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
    fn cancel(&mut self, token: Token) {
        self.waiting.retain(|transfer| transfer.token != token);
    }

    /// Removes and returns all callers, because the member stops.
    fn drain(&mut self) -> Vec<Token> {
        self.waiting
            .drain(..)
            .map(|transfer| transfer.token)
            .collect()
    }
}

impl Transfers {
    /// Returns the number of callers that wait for the next leader.
    pub(crate) fn caller_count(&self) -> usize {
        self.callers.len()
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.callers.cancel(token);
    }

    /// Replies to all callers, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        cx.reply_stopped(self.callers.drain());
    }

    /// Starts a leader transfer to `target` for a caller, which gets its reply when the transfer ends. Fails at once if
    /// this member does not lead or `target` is not a voter.
    pub(crate) fn move_leader(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        cluster: &Cluster,
        token: Token,
        target: MemberId,
    ) {
        if !node.is_leader() {
            let error = node.not_leader();
            return cx.reply(token, SubmitResult::Failed(error));
        }
        let is_voter = cluster.member(target.0).is_some_and(|m| !m.is_learner);
        if !is_voter {
            return cx.reply(token, SubmitResult::Failed(Error::BadLeaderTransferee));
        }
        let notice = LogEvent::TransferStarted { to: target.0 };
        cx.log(notice);
        node.transfer_leader(target.0);
        self.callers.waiting.push(LeaderTransfer {
            token,
            target,
            started_ms: cx.now_ms,
        });
    }

    /// Replies to the callers whose target leads now, and to those that waited too long.
    pub(crate) fn finish_transfers(&mut self, cx: &mut Context, node: &RaftNode) {
        let now_ms = cx.now_ms;
        let leader = node.leader_id();
        let limit_ms = cx.settings.request_timeout_ms();
        let finished = self.callers.take_finished(leader, now_ms, limit_ms);
        for transfer in finished {
            let outcome = if transfer.target.0 == leader {
                cx.log(LogEvent::TransferFinished {
                    to: leader,
                    took_ms: now_ms - transfer.started_ms,
                });
                SubmitResult::LeaderMoved
            } else {
                SubmitResult::Failed(Error::TimeoutLeaderTransfer)
            };
            cx.reply(transfer.token, outcome);
        }
    }

    /// Transfers leadership while this member's log is stalled, its disk is full or its database is damaged, unless that is turned off.
    pub(crate) fn transfer_when_unfit(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        backend: &Backend,
        peers: &Peers,
    ) {
        if cx.settings.hands_over_leadership {
            transfer_when_stalled(cx, node, peers);
            self.transfer_when_damaged(cx, node, backend, peers);
        }
    }
}

/// Transfers leadership if the log completed no write for an election timeout, because such a leader delays the
/// whole cluster. The next leader must have been active lately, and must reach the other members.
fn transfer_when_stalled(cx: &mut Context, node: &mut RaftNode, peers: &Peers) {
    let limit_ms = cx.settings.election_timeout_ms();
    let is_stalled = node.is_log_stalled(cx.now_ms, limit_ms);
    if !is_stalled || !node.is_leader() || node.is_transferring() {
        return;
    }
    let is_active = |id: &u64| {
        let progress = node.progress(*id);
        progress.is_some_and(|p| p.recent_active) && peers.reaches_the_others(cx, MemberId(*id))
    };
    if let Some(to) = peers.best_transferee(cx, node).filter(is_active) {
        cx.log(LogEvent::SlowDisk { to });
        node.transfer_leader(to);
    }
}

/// Starts a transfer to the voter with the oldest connection, a fit one if possible. Returns its id, or `None` if there is no such
/// voter or this member does not lead.
pub(crate) fn transfer_for_stop(
    cx: &Context,
    node: &mut RaftNode,
    cluster: &Cluster,
    peers: &Peers,
) -> Option<MemberId> {
    if !node.is_leader() {
        return None;
    }
    let own_id = cx.settings.member_id;
    let other_voters = || {
        let ids = cluster.voters().map(|voter| MemberId(voter.id));
        ids.filter(|id| *id != own_id)
    };
    let fit_voters = other_voters().filter(|id| peers.is_fit_to_lead(cx, *id));
    let active = peers.active();
    let target = active
        .longest_connected(fit_voters)
        .or_else(|| active.longest_connected(other_voters()))?;
    node.transfer_leader(target.0);
    Some(target)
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
