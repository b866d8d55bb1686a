//! Proposals: admission, encoding, waiters and timeouts.
//!
//! `Member::handle_submissions` calls `prepare_proposal` for each write of a batch, and then `propose`. Raft appends the
//! entries, or forwards them to the leader. Its next `Ready` becomes `Actions::persist` and `Actions::send`, which the server's
//! raft loop performs. The waiter stays until `apply_committed.rs` finds the request's id in a committed entry.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_auth::Identity;
use quorate_proto::{LeaseId, MemberId};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::Member;
use super::pending_proposals::request_id;
use crate::actions::LogEvent;
use crate::convert::normal_entry;
use crate::waiters::{Caller, Deadline, Waiter};
use crate::{DowngradeAction, Error, Proposal, Request, Submission, SubmitResult, Token, envelope};

/// Maximum size of a transaction that is kept decoded until it is applied, in bytes. A transaction of many small
/// operations needs twenty times its encoded size in memory.
const DECODED_TXN_BYTES_MAX: usize = 64 << 10;

/// Multiple of [`Bounds::apply_gap`](crate::Bounds::apply_gap) up to which priority requests are accepted. Source: etcd
/// v3.7.1 v3_server.go maxPriorityGap.
const PRIORITY_GAP_FACTOR: u64 = 2;

/// Divisor of [`Bounds::uncommitted_bytes`](crate::Bounds::uncommitted_bytes). The quotient is the size of the writes that
/// may wait for a flush, so that raft accepts all of them afterwards.
const STALLED_DIVISOR: u64 = 4;

/// Removes the proposals that a later submission of the same batch cancels.
pub(super) fn without_cancelled_proposals(mut submissions: Vec<Submission>) -> Vec<Submission> {
    let is_cancel = |submission: &Submission| matches!(submission, Submission::Cancel { .. });
    if submissions.iter().any(is_cancel) {
        let mut cancelled = BTreeSet::new();
        submissions.reverse();
        submissions.retain(|submission| match submission {
            Submission::Propose(proposal) => !cancelled.remove(&proposal.token),
            Submission::Cancel { token } => {
                cancelled.insert(*token);
                true
            }
            _ => true,
        });
        submissions.reverse();
    }
    submissions
}

impl Member {
    /// Accepts lease revocations up to twice [`Bounds::apply_gap`](crate::Bounds::apply_gap), so that an overloaded member
    /// still releases keys. Source: etcd v3.7.1 server/etcdserver/util.go `exceedsRequestLimit`.
    pub fn enable_priority_requests(&mut self) {
        self.has_priority_requests = true;
    }

    /// Encodes a client's proposal, registers its waiter, and adds the entry to `entries`, or holds it back while the
    /// flush is behind. Replies with an error instead if a limit is exceeded or the member will stop. Source: etcd
    /// v3.7.1 v3_server.go processInternalRaftRequestOnce.
    pub(super) fn prepare_proposal(&mut self, proposal: Proposal, entries: &mut Vec<Entry>) {
        let Proposal {
            token,
            mut request,
            mut raw,
            identity,
        } = proposal;
        if self.data_loss.is_failure_scheduled() {
            return self.reply(token, SubmitResult::Failed(Error::Stopped));
        }
        let gap = self
            .shared_status
            .committed()
            .saturating_sub(self.applied.index);
        let bounds = &self.config.bounds;
        let gap_max = match request {
            Request::LeaseRevoke(_) if self.has_priority_requests => {
                bounds.apply_gap.saturating_mul(PRIORITY_GAP_FACTOR)
            }
            _ => bounds.apply_gap,
        };
        let is_full = gap > gap_max || self.waiters.len() >= bounds.waiters;
        // These requests are small, and free space or report its lack.
        let is_relief = matches!(
            request,
            Request::Compaction(_) | Request::LeaseRevoke(_) | Request::Alarm(_)
        );
        let must_wait = self.is_write_stalled && !is_relief;
        let stalled_max = bounds.uncommitted_bytes / STALLED_DIVISOR;
        if is_full || must_wait && self.stalled_writes.bytes() as u64 > stalled_max {
            return self.reply(token, SubmitResult::Failed(Error::TooManyRequests));
        }
        let id = self.ids.next();
        if let Request::LeaseGrant(grant) = &mut request
            && grant.id == 0
        {
            grant.id = self.pick_lease_id();
            raw = None;
        }
        let data = envelope::encode(id, &identity, &request, raw.as_ref());
        if data.len() > self.config.max_request_bytes {
            return self.reply(token, SubmitResult::Failed(Error::RequestTooLarge));
        }
        let is_kept = !matches!(request, Request::Txn(_)) || data.len() <= DECODED_TXN_BYTES_MAX;
        let request = is_kept.then_some(request);
        let entry = normal_entry(data);
        let data = entry.data.clone();
        let caller = self.caller(token);
        self.register(
            id,
            Waiter::Client {
                caller,
                request,
                data,
            },
        );
        if must_wait {
            self.stalled_writes.push(entry);
        } else {
            entries.push(entry);
        }
    }

    /// Returns an unused positive lease id. Source: etcd v3.7.1 v3_server.go LeaseGrant.
    pub(super) fn pick_lease_id(&mut self) -> i64 {
        loop {
            let id = (self.ids.next() & (u64::MAX >> 1)).cast_signed();
            if id != 0 && !self.stores.lessor.exists(LeaseId(id)) {
                return id;
            }
        }
    }

    /// Adds the entry for a request of this member itself to `entries`, and registers its waiter. The request runs as
    /// root if authentication is on.
    pub(super) fn add_own_proposal(
        &mut self,
        request: &Request,
        waiter: Waiter,
        entries: &mut Vec<Entry>,
    ) {
        let identity = if self.stores.auth.is_enabled() {
            Identity {
                username: "root".to_owned(),
                revision: self.stores.auth.revision(),
            }
        } else {
            Identity {
                username: String::new(),
                revision: 0,
            }
        };
        let id = self.ids.next();
        self.start_own_request_timer(id, request);
        self.register(id, waiter);
        entries.push(normal_entry(envelope::encode(id, &identity, request, None)));
    }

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
        self.waiters.register(
            Deadline {
                id,
                started_ms: ends_ms.saturating_sub(timeout_ms),
                ends_ms,
            },
            waiter,
        );
        self.shared_status.set_pending(self.waiters.len() as u64);
    }

    /// Passes entries of this member to raft, or keeps them while there is no settled leader. Fails their waiters if
    /// raft drops them.
    pub(super) fn propose(&mut self, mut entries: Vec<Entry>) {
        if self.node.raft.leader_id == 0 {
            return self.pending_proposals.add(entries);
        }
        if self.is_leadership_moving() {
            // The next leader gets the proposals with waiting callers. This leader's internal proposals are not for the next one.
            let is_awaited = |e: &mut Entry| {
                let id = request_id(e.get_entry_type(), &e.data);
                self.waiters.has_caller(id)
            };
            self.pending_proposals
                .add(entries.extract_if(.., is_awaited));
        }
        if entries.is_empty() {
            return;
        }
        // Needed only if raft drops the proposals.
        let proposed: Vec<(EntryType, Bytes)> = entries
            .iter()
            .map(|e| (e.get_entry_type(), e.data.clone()))
            .collect();
        if !self.step_proposal(entries) {
            // During a transfer, a leader drops all proposals. Otherwise it drops only those that exceed the limit of
            // uncommitted entries.
            let is_full = self.is_leader() && self.node.raft.lead_transferee.is_none();
            for (kind, data) in proposed {
                let id = request_id(kind, &data);
                self.finish_own_request_timer(id, false);
                if let Some(waiter) = self.waiters.take(id) {
                    let error = if is_full {
                        Error::TooManyRequests
                    } else {
                        Error::ProposalDropped
                    };
                    self.fail_waiter(waiter, error);
                }
            }
        }
    }

    /// Passes entries to raft. A leader keeps back its own removal, and transfers leadership first. Returns false if
    /// raft rejects the entries; then none of them is in the log.
    pub(super) fn step_proposal(&mut self, mut entries: Vec<Entry>) -> bool {
        let is_change = |e: &Entry| e.get_entry_type() != EntryType::EntryNormal;
        if !self.is_leader() || !entries.iter().any(is_change) {
            return self.forward(entries);
        }
        let own_removal = self.take_self_removal(&mut entries);
        let is_accepted = entries.is_empty() || self.append_conf_changes(entries);
        if is_accepted && let Some((removal, to)) = own_removal {
            self.transfer_before_removal(removal, to);
        }
        is_accepted
    }

    /// Passes entries to raft as a `MsgPropose`. A leader appends them, and a follower forwards them to the leader.
    ///
    /// The message names this member as its sender, whoever proposed them: the proposer may lead now, and would ignore
    /// a message from itself. Returns false if raft drops them.
    pub(super) fn forward(&mut self, entries: Vec<Entry>) -> bool {
        let mut message = Message {
            from: self.config.member_id.0,
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        self.node.step(message).is_ok()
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
            // Their requests are already rejected, with or without the alarm.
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

    /// Keeps proposals of another member for the next leader, up to the limit of uncommitted entries.
    pub(super) fn queue_forward(&mut self, entries: Vec<Entry>) {
        let ends_ms = self.now_ms + self.config.request_timeout_ms();
        let bytes_max = self.config.bounds.uncommitted_bytes;
        self.pending_proposals
            .add_forwarded(entries, ends_ms, bytes_max);
    }

    /// Proposes the entries that waited for a leader, once there is a settled one. Drops those that nobody waits for
    /// any more.
    pub(super) fn propose_pending(&mut self) {
        if self.is_leadership_moving() {
            return;
        }
        for (entries, ends_ms) in self.pending_proposals.take_forwarded() {
            if self.is_leadership_moving() {
                self.queue_forward(entries);
            } else if self.now_ms <= ends_ms {
                let _ = self.step_proposal(entries);
            }
        }
        // Proposals that already have a result must not be applied later.
        let entries = self.pending_proposals.take_awaited(&self.waiters);
        self.propose(entries);
    }

    /// Proposes the next batch of the writes that waited for a flush, if it has caught up.
    pub(super) fn propose_stalled(&mut self) {
        if !self.stalled_writes.is_empty() && !self.is_flush_behind() {
            let bytes_max = self.config.bounds.proposed_bytes;
            let entries = self.stalled_writes.take_awaited(&self.waiters, bytes_max);
            self.propose(entries);
        }
    }

    /// Fails all waiters whose deadline is over, and drops the queued proposals that nobody waits for. Source: etcd
    /// v3.7.1 server.go parseProposeCtxErr.
    pub(super) fn expire_waiters(&mut self) {
        let expired = self.waiters.expire(self.now_ms);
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
        self.shared_status.set_pending(self.waiters.len() as u64);
        self.pending_proposals.retain_awaited(&self.waiters);
        self.stalled_writes.retain_awaited(&self.waiters);
    }

    /// Returns the timeout error of a request. It tells whether the request may have been lost with the previous leader
    /// or connection.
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

    /// Proposes the periodic requests: expired leases, lease checkpoints, the cluster version, auto compaction, and
    /// this member's attributes.
    pub(super) fn propose_periodic_requests(&mut self) {
        let mut entries = Vec::new();
        if self.is_caught_up_leader() {
            self.revoke_expired_leases(&mut entries);
            if self.config.lease_checkpoint {
                self.propose_checkpoints();
            }
            self.poll_versions(&mut entries);
        }
        self.propose_auto_compaction(&mut entries);
        self.publish_when_due(&mut entries);
        self.propose(entries);
    }
}
