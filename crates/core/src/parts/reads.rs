//! Linearizable reads of this member, and ReadIndex requests of its followers.
//!
//! A leader that is the only voter already knows the read index (`MemberStatus::reads_are_linearizable`). Other members send one Raft
//! request per batch of reads (`core/src/read_index.rs`), and then wait until that index is applied.
use quorate_backend::Applied;
use raft::StateRole;
use raft::eraftpb::Message;

use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::raft_node::{RaftNode, RoleChange};
use crate::read_index::{AfterRead, OWN_READ, RETRY_MS, ReadIndexQueue, WaitingRead};
use crate::waiters::Caller;
use crate::{DowngradeAction, Error, SubmitResult, Token};

#[derive(Default)]
pub(crate) struct Reads {
    queue: ReadIndexQueue,
    /// ReadIndex requests of followers that arrived before this leader committed an entry in its term.
    early_requests: Vec<Message>,
}

impl Reads {
    /// Returns the number of callers that wait for a read index.
    pub(crate) fn caller_count(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn early_request_count(&self) -> usize {
        self.early_requests.len()
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.queue.cancel(token);
    }

    /// Replies to all callers, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        let tokens = self.queue.drain().into_iter().map(|read| read.token);
        // `OWN_READ` marks a read that the member itself has started, so no caller waits for its result.
        cx.reply_stopped(tokens.filter(|token| *token != OWN_READ));
    }

    /// Logs that a ReadIndex request had no response in time and was sent again. Logs nothing for a first request, or
    /// for a retry that was forced (`at_once`).
    fn log_read_index_retry(&self, cx: &mut Context, at_once: bool) {
        if let Some(request_id) = self.queue.previous_request_id()
            && !at_once
        {
            let retry_ms = RETRY_MS;
            cx.log(LogEvent::ReadIndexLate {
                request_id,
                retry_ms,
            });
        }
    }

    /// Queues a linearizable read; `then` runs once its read index is applied. Rejects the caller if too many reads
    /// wait.
    pub(crate) fn enqueue(&mut self, cx: &mut Context, caller: Caller, then: AfterRead) {
        if self.queue.len() >= cx.settings.thresholds.reads {
            return cx.reply(caller.token, SubmitResult::Failed(Error::TooManyRequests));
        }
        self.queue.enqueue(caller.token, then, caller.ends_ms);
    }

    /// See [`Member::set_read_interval`](crate::Member::set_read_interval).
    pub(crate) fn set_read_interval(&mut self, interval_ms: u64) {
        self.queue.interval_ms = interval_ms;
    }

    /// Sends raft the ReadIndex request of the next batch if it is due, or repeats that of the current batch after its
    /// timeout or if `at_once` is true. Does nothing while raft would drop the request.
    pub(crate) fn ask_read_index(&mut self, cx: &mut Context, node: &mut RaftNode, at_once: bool) {
        let raft = node.raft();
        let can_ask = raft.leader_id != 0
            && (raft.state != StateRole::Leader || raft.commit_to_current_term());
        if !can_ask {
            return;
        }
        let ids = &mut cx.ids;
        if let Some(id) = self.queue.begin_or_retry(cx.now_ms, at_once, || ids.next()) {
            node.read_index(id);
            self.log_read_index_retry(cx, at_once);
        }
    }

    /// Passes on the ReadIndex requests that arrived before this leader committed an entry in its term. Raft would have
    /// dropped them.
    pub(crate) fn step_pending_read_index(&mut self, cx: &mut Context, node: &mut RaftNode) {
        if !self.early_requests.is_empty()
            && node.is_leader()
            && node.raft().commit_to_current_term()
        {
            for message in std::mem::take(&mut self.early_requests) {
                node.step_read_index(cx, message);
            }
        }
    }

    /// Queues a linearizable read of the member itself.
    pub(crate) fn enqueue_own(&mut self, cx: &Context, then: AfterRead) {
        let caller = cx.caller(OWN_READ);
        self.queue.enqueue(caller.token, then, caller.ends_ms);
    }

    /// Returns true if the next batch of reads may start.
    pub(crate) fn is_due(&self, cx: &Context) -> bool {
        self.queue.is_due(cx.now_ms)
    }

    /// Takes in raft's response to the ReadIndex request `id`.
    pub(crate) fn confirm_read_index(&mut self, id: u64, index: u64) {
        self.queue.confirm(id, index);
    }

    /// Removes and returns the reads whose read index is applied.
    pub(crate) fn take_ready(&mut self, applied: Applied) -> Vec<WaitingRead> {
        self.queue.take_ready(applied.index)
    }

    /// Drops the queued ReadIndex requests of followers, which repeat them. If a request of this member is unanswered when the leader
    /// changes, it counts as failed in the metrics, but its reads keep waiting.
    pub(crate) fn note_role_change(&mut self, cx: &Context, change: RoleChange) {
        self.early_requests.clear();
        // The first entry of the new leader makes this member repeat the request. Differs from etcd, which fails the reads.
        if change.is_new_leader && self.queue.is_unconfirmed() {
            cx.status.metrics().read_indexes_failed.add(1);
        }
    }

    /// Fails the reads whose deadline is over. Returns true if that of the member itself is among them.
    ///
    /// A renewal gets `NotPrimaryLessor`, and the cancelling of a downgrade succeeds anyway.
    pub(crate) fn expire(&mut self, cx: &mut Context) -> bool {
        let expired = self.queue.expire(cx.now_ms);
        record_read_timeouts(cx, expired.len());
        let mut has_own_read_failed = false;
        for read in expired {
            let outcome = match read.then {
                AfterRead::Publish => {
                    has_own_read_failed = true;
                    continue;
                }
                AfterRead::Renew(_) => SubmitResult::Failed(Error::NotPrimaryLessor),
                AfterRead::Downgrade(DowngradeAction::Cancel, _) => SubmitResult::Done,
                AfterRead::Reply | AfterRead::Downgrade(..) => SubmitResult::Failed(Error::Timeout),
            };
            cx.reply(read.token, outcome);
        }
        has_own_read_failed
    }

    /// Passes a follower's ReadIndex request to this leader's raft. Raft would drop it before the first commit in its term, so it waits
    /// for that.
    pub(crate) fn handle_read_index_request(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        request: Message,
    ) {
        if node.raft().commit_to_current_term() {
            node.step_read_index(cx, request);
        } else if self.early_requests.len() < cx.settings.thresholds.early_reads {
            self.early_requests.push(request);
        }
    }
}

/// Records reads that timed out before their commit index was known.
///
/// Source: etcd v3.7.1 server/etcdserver/read/read.go, which counts batches. Here, each reader has its own deadline.
fn record_read_timeouts(cx: &mut Context, count: usize) {
    if count > 0 {
        cx.status.metrics().read_indexes_slow.add(count as u64);
        cx.log(LogEvent::ReadIndexTimedOut);
    }
}
