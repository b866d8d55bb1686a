//! Deadlines of waiting requests, and the errors of those that end without a result.
use std::collections::BTreeSet;

use quorate_proto::MemberId;

use super::Member;
use crate::actions::LogEvent;
use crate::waiters::{Caller, Deadline, Waiter};
use crate::{DowngradeAction, Error, SubmitResult, Token};

impl Member {
    /// Returns a caller whose deadline is one request timeout from now.
    pub(super) fn caller(&self, token: Token) -> Caller {
        Caller {
            token,
            ends_ms: self.now_ms + self.config.request_timeout_ms(),
        }
    }

    /// Registers a waiter with its caller's deadline, or with that of a new request if there is no caller.
    pub(super) fn register(&mut self, id: u64, waiter: Waiter) {
        let timeout_ms = self.config.request_timeout_ms();
        let ends_ms = waiter.ends_ms().unwrap_or(self.now_ms + timeout_ms);
        self.callers.waiters.register(
            Deadline {
                id,
                started_ms: ends_ms.saturating_sub(timeout_ms),
                ends_ms,
            },
            waiter,
        );
        self.shared_status
            .set_pending(self.callers.waiters.len() as u64);
    }

    /// Ends a waiter whose entry will not be applied, or not in time. Most callers get `error`; a request of this
    /// member itself is retried, logged or dropped.
    pub(super) fn fail_waiter(&mut self, waiter: Waiter, error: Error) {
        self.shared_status.count_failed_proposal();
        match waiter {
            Waiter::Client { caller, .. }
            | Waiter::Renewal(_, caller)
            | Waiter::Downgrade(caller, DowngradeAction::Validate | DowngradeAction::Enable) => {
                self.reply(caller.token, SubmitResult::Failed(error));
            }
            Waiter::Change { token, .. } => self.reply(token, SubmitResult::Failed(error)),
            // etcd only logs that a downgrade could not be cancelled.
            Waiter::Downgrade(caller, DowngradeAction::Cancel) => {
                self.reply(caller.token, SubmitResult::Done);
            }
            // The callers that waited for this NOSPACE alarm get `NoSpace`, whether or not the alarm was raised.
            Waiter::Alarm(refused) => self.reply_no_space(refused),
            Waiter::AwaitingNospaceAlarm(caller) => {
                self.reply(caller.token, SubmitResult::Failed(Error::NoSpace));
            }
            Waiter::Publish => self.retry_publishing(),
            Waiter::AutoCompaction { revision, .. } => {
                self.log_failed_compaction(revision, &error);
            }
            Waiter::ClusterVersion => {
                let notice = LogEvent::VersionNotUpdated(error.to_string());
                self.actions.notices.push(notice);
            }
            Waiter::Internal => {}
        }
    }

    /// Fails the waiters whose deadline is over, and drops the queued proposals that nobody waits for.
    ///
    /// A request that is still queued on this member will never be applied, and gets `DeadlineExceeded`. Any other may
    /// still be applied, and gets a timeout error. Source: etcd v3.7.1 server.go parseProposeCtxErr.
    pub(super) fn fail_expired_waiters(&mut self, expired: Vec<(Deadline, Waiter)>) {
        if !expired.is_empty() {
            let pending = self.pending_proposals.ids();
            let unproposed: BTreeSet<u64> = pending.chain(self.stalled_writes.ids()).collect();
            for (deadline, waiter) in expired {
                let is_unproposed = unproposed.contains(&deadline.id);
                self.finish_own_request_timer(deadline.id, !is_unproposed);
                let error = if is_unproposed {
                    Error::DeadlineExceeded
                } else {
                    self.timeout_error(deadline.started_ms)
                };
                self.fail_waiter(waiter, error);
            }
        }
        self.drop_cancelled_timers();
        // Cancelled proposals are no longer pending.
        self.shared_status
            .set_pending(self.callers.waiters.len() as u64);
        self.pending_proposals.retain_awaited(&self.callers.waiters);
        self.stalled_writes.retain_awaited(&self.callers.waiters);
    }

    /// Returns the timeout error of a request that started at `started_ms`. It tells whether the request may have been
    /// lost with the previous leader, or with the connection to the leader or, on the leader, to a quorum.
    pub(super) fn timeout_error(&self, started_ms: u64) -> Error {
        let election_timeout_ms = self.config.election_timeout_ms();
        if self
            .leadership
            .may_have_lost(started_ms, election_timeout_ms)
        {
            return Error::TimeoutLeaderFail;
        }
        let own = self.config.member_id;
        let leader = MemberId(self.node.raft.leader_id);
        let is_connected = if leader.0 == 0 {
            // Without a leader, no connection can be blamed.
            true
        } else if leader == own {
            let cluster = &self.stores.cluster;
            let connected =
                self.active_peers
                    .count_connected_since(own, cluster.voters(), started_ms);
            connected > cluster.voters().count() / 2
        } else {
            self.active_peers.is_connected_since(leader, started_ms)
        };
        if is_connected {
            Error::Timeout
        } else {
            Error::TimeoutConnectionLost
        }
    }
}
