//! Deadlines of waiting requests, and the errors of those that end without a result.
use std::collections::BTreeSet;

use quorate_proto::MemberId;

use super::Proposals;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::parts::storage;
use crate::waiters::{Deadline, Waiter};
use crate::{Cluster, DowngradeAction, Error, SubmitResult};

impl Proposals {
    /// Registers a waiter with its caller's deadline, or with that of a new request if there is no caller.
    pub(super) fn register(&mut self, cx: &Context, id: u64, waiter: Waiter) {
        let timeout_ms = cx.settings.request_timeout_ms();
        let ends_ms = waiter.ends_ms().unwrap_or(cx.now_ms + timeout_ms);
        self.waiters.register(
            Deadline {
                id,
                started_ms: ends_ms.saturating_sub(timeout_ms),
                ends_ms,
            },
            waiter,
        );
        self.publish_pending(cx);
    }

    /// Ends a waiter whose entry will not be applied, or not in time. Most callers get `error`; a request of this
    /// member itself is retried, logged or dropped.
    pub(super) fn fail_waiter(&mut self, cx: &mut Context, waiter: Waiter, error: Error) {
        cx.status.count_failed_proposal();
        match waiter {
            Waiter::Client { caller, .. }
            | Waiter::Renewal(_, caller)
            | Waiter::Downgrade(caller, DowngradeAction::Validate | DowngradeAction::Enable) => {
                cx.reply(caller.token, SubmitResult::Failed(error));
            }
            Waiter::Change { token, .. } => cx.reply(token, SubmitResult::Failed(error)),
            // etcd only logs that a downgrade could not be cancelled.
            Waiter::Downgrade(caller, DowngradeAction::Cancel) => {
                cx.reply(caller.token, SubmitResult::Done);
            }
            // The callers that waited for this NOSPACE alarm get `NoSpace`, whether or not the alarm was raised.
            Waiter::Alarm(refused) => self.reply_no_space(cx, refused),
            Waiter::AwaitingNospaceAlarm(caller) => {
                cx.reply(caller.token, SubmitResult::Failed(Error::NoSpace));
            }
            Waiter::AutoCompaction {
                revision, retry_ms, ..
            } => {
                storage::log_failed_compaction(cx, revision, retry_ms, &error);
            }
            Waiter::ClusterVersion => {
                let notice = LogEvent::VersionNotUpdated(error.to_string());
                cx.log(notice);
            }
            // The member publishes itself again when it finds this waiter gone.
            Waiter::Publish | Waiter::Internal => {}
        }
    }

    /// Fails the waiters whose deadline is over, and drops the queued proposals that nobody waits for.
    ///
    /// A request that is still queued on this member will never be applied, and gets `DeadlineExceeded`. Any other may
    /// still be applied, and gets a timeout error. Source: etcd v3.7.1 server.go parseProposeCtxErr.
    pub(crate) fn expire(
        &mut self,
        cx: &mut Context,
        node: &RaftNode,
        cluster: &Cluster,
        peers: &Peers,
    ) {
        let expired = self.waiters.expire(cx.now_ms);
        if !expired.is_empty() {
            let pending = self.pending.ids();
            let unproposed: BTreeSet<u64> = pending.chain(self.stalled.ids()).collect();
            for (deadline, waiter) in expired {
                let is_unproposed = unproposed.contains(&deadline.id);
                self.finish_own_request_timer(cx, deadline.id, !is_unproposed);
                let error = if is_unproposed {
                    Error::DeadlineExceeded
                } else {
                    timeout_error(cx, node, cluster, peers, deadline.started_ms)
                };
                self.fail_waiter(cx, waiter, error);
            }
        }
        self.drop_cancelled_timers();
        // Cancelled proposals are no longer pending.
        self.publish_pending(cx);
        self.pending.retain_awaited(&self.waiters);
        self.stalled.retain_awaited(&self.waiters);
    }
}

/// Returns the timeout error of a request that started at `started_ms`. It tells whether the request may have been
/// lost with the previous leader, or with the connection to the leader or, on the leader, to a quorum.
fn timeout_error(
    cx: &Context,
    node: &RaftNode,
    cluster: &Cluster,
    peers: &Peers,
    started_ms: u64,
) -> Error {
    if node.may_have_lost(cx, started_ms) {
        return Error::TimeoutLeaderFail;
    }
    let leader = MemberId(node.leader_id());
    let is_connected = if leader.0 == 0 {
        // Without a leader, no connection can be blamed.
        true
    } else if leader == cx.settings.member_id {
        peers.is_connected_to_quorum_since(cx, cluster, started_ms)
    } else {
        peers.active().is_connected_since(leader, started_ms)
    };
    if is_connected {
        Error::Timeout
    } else {
        Error::TimeoutConnectionLost
    }
}
