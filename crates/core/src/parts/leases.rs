//! Leases on the leader: renewals, remaining TTLs, revocations and checkpoints.
//!
//! Leases expire only by the leader's clock. Other members find out through the Raft log:
//!
//! 1. Pass a tick to `Member` (`tick_when_due` in `node/src/raft_loop/mod.rs`; on `engine`).
//! 2. Collect a batch of expired leases (`expired` in `lease/src/lessor.rs`; on `engine`).
//! 3. Propose a `LeaseRevoke` for each, unless this leader may have been replaced (`revoke_expired_leases` in `core/src/member/requests.rs`;
//!    on `engine`).
//! 4. On each member, delete the lease's keys in one revision, then the lease itself (`revoke` in `core/src/applier/request.rs`; on
//!    `engine`).
//!
//! Watchers receive the deletions as ordinary events. The lessor returns an expired lease again if its revocation is not applied in time.
use std::collections::BTreeMap;

use quorate_backend::Applied;
use quorate_proto::{LeaseId, MemberId, etcdserverpb as pb};

use self::lease_lists::ListJobs;
use self::waiting_revocations::WaitingRevocations;
use crate::output::LogEvent;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::next_step::{NextStep, OwnRequest, WaitingRequest};
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::read_index::AfterRead;
use crate::waiters::{Caller, Waiter, Waiters};
use crate::{Error, Request, Stores, SubmitResult, Token};

mod lease_lists;
mod waiting_revocations;

pub use self::lease_lists::ListJob;

/// Number of expired leases in a batch of revocations while the leader keeps up. A write waits for about one batch.
const REVOKES_MIN: usize = 64;
/// Delay of the revocations in milliseconds after which a batch is twice as large, as a slow log needs it.
const REVOKES_DOUBLE_MS: u64 = 150;

#[derive(Default)]
pub(crate) struct Leases {
    /// Renewals of leases that have expired but are not revoked yet.
    waiting_renewals: Vec<(LeaseId, Caller)>,
    /// Index of the last checkpoint that this leader wrote to the log, by lease. Applied ones may remain.
    checkpoints: BTreeMap<LeaseId, u64>,
    /// Last batch of revocations, if more leases may have expired than it had.
    revoke_backlog: Option<RevokeBacklog>,
    waiting_revocations: WaitingRevocations,
    list_jobs: ListJobs,
}

#[derive(Clone, Copy, Debug)]
struct RevokeBacklog {
    /// Index of the last entry of the batch.
    index: u64,
    /// Milliseconds since the end of the oldest lease that was left, at most.
    delay_ms: u64,
}

impl Leases {
    /// Removes and returns the callers whose lease was revoked.
    fn take_revoked_renewals(&mut self, revoked: &[LeaseId]) -> Vec<Token> {
        self.take_renewals(|id, _| revoked.contains(&id))
    }

    /// Removes and returns the callers whose deadline is over before their expired lease is revoked.
    ///
    /// Differs from etcd, where they wait until a leader revokes the lease. No leader can do that while a CORRUPT alarm
    /// blocks all writes.
    fn take_overdue_renewals(&mut self, now_ms: u64) -> Vec<Token> {
        self.take_renewals(|_, caller| caller.ends_ms <= now_ms)
    }

    /// Removes a caller that disconnected.
    fn cancel_renewal(&mut self, token: Token) {
        self.take_renewals(|_, caller| caller.token == token);
    }

    /// Forgets all checkpoints, because this member does not lead, or stops. Removes and returns all callers.
    fn forget_leadership(&mut self) -> Vec<Token> {
        self.checkpoints.clear();
        self.revoke_backlog = None;
        self.take_renewals(|_, _| true)
    }

    /// Removes the waiting renewals for which `is_taken` returns true, and returns the tokens of their callers.
    fn take_renewals(&mut self, is_taken: impl Fn(LeaseId, Caller) -> bool) -> Vec<Token> {
        let taken = self
            .waiting_renewals
            .extract_if(.., |(id, caller)| is_taken(*id, *caller));
        taken.map(|(_, caller)| caller.token).collect()
    }

    /// Records that the entry at `index` has checkpoints of these leases. Forgets the checkpoints up to index
    /// `applied`.
    fn add_checkpoints(&mut self, ids: Vec<LeaseId>, index: u64, applied: u64) {
        self.checkpoints.retain(|_, index| *index > applied);
        let added = ids.into_iter().map(|id| (id, index));
        self.checkpoints.extend(added);
    }

    /// Returns true if a checkpoint of the lease is in the log, but not applied yet. A renewal must then clear the
    /// checkpoint first, as for an applied one. Otherwise a later leader would use the remaining TTL from before the
    /// renewal, and revoke the lease too early.
    ///
    /// Differs from etcd, whose renewals consider only applied checkpoints.
    fn is_checkpoint_under_way(&self, id: LeaseId, applied: u64) -> bool {
        let index = self.checkpoints.get(&id);
        index.is_some_and(|index| *index > applied)
    }

    /// Returns the number of renewals that wait for the revocation of an expired lease.
    pub(crate) fn renewal_count(&self) -> usize {
        self.waiting_renewals.len()
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.cancel_renewal(token);
        self.list_jobs.cancel(token);
    }

    /// Replies to all callers, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        cx.reply_stopped(self.list_jobs.drain());
        cx.reply_stopped(self.forget_leadership());
    }

    /// Renews a lease without confirming leadership first. The reply is delayed if a checkpoint must be cleared first,
    /// or if the lease has expired and waits for its revocation. A TTL of 0 in the reply means that the lease is gone.
    ///
    /// In a cluster of several members, a lease counts as gone if a committed but unapplied revocation is known to
    /// succeed, because another member may have acknowledged the revocation. If that is not certain yet,
    /// the renewal waits until the entries are applied.
    pub(crate) fn renew_now(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        stores: &mut Stores,
        applying: &Applying,
        caller: Caller,
        id: LeaseId,
    ) -> NextStep {
        match self.is_revocation_waiting(node, stores, applying, id) {
            Some(true) => return NextStep::Reply(SubmitResult::LeaseRenewed { ttl_s: 0 }),
            Some(false) => {}
            None => return NextStep::AwaitApplied(WaitingRequest::Renew(id)),
        }
        if self.is_checkpoint_under_way(id, applying.applied().index) {
            return clear_checkpoint(caller, id);
        }
        match stores.lessor.renew(id, cx.now_ms) {
            Ok(ttl_s) => {
                cx.status.metrics().leases_renewed.add(1);
                NextStep::Reply(SubmitResult::LeaseRenewed { ttl_s })
            }
            Err(quorate_lease::Error::NotFound) => {
                NextStep::Reply(SubmitResult::LeaseRenewed { ttl_s: 0 })
            }
            Err(quorate_lease::Error::Expired) => {
                self.waiting_renewals.push((id, caller));
                NextStep::Wait
            }
            Err(quorate_lease::Error::CheckpointStored) => clear_checkpoint(caller, id),
            Err(_) => NextStep::fail(node.not_leader()),
        }
    }

    /// Replies with a lease's remaining TTL from the current state, and with its keys if `keys` is true.
    pub(crate) fn time_to_live_now(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        token: Token,
        id: LeaseId,
        keys: bool,
    ) {
        let lessor = &stores.lessor;
        let time = lessor.time_to_live(id, cx.now_ms);
        let (remaining_s, granted_s) = match time {
            None => (-1, 0),
            // Leases do not expire on a shadow, which gets their revocations from its source.
            Some(time) if cx.status.driver().is_shadow() => (time.granted_s, time.granted_s),
            Some(time) => (time.remaining_s, time.granted_s),
        };
        let snapshot = if keys { lessor.key_snapshot(id) } else { None };
        self.reply_with_keys(cx, token, snapshot, move |keys| {
            SubmitResult::LeaseTimeToLive {
                remaining_s,
                granted_s,
                keys,
            }
        });
    }

    /// Demotes the lessor and fails the waiting renewals, because this member does not lead. `leader` is 0 if none is known.
    pub(crate) fn step_down(&mut self, cx: &mut Context, stores: &mut Stores, leader: u64) {
        stores.lessor.demote();
        let leader = MemberId(leader);
        for token in self.forget_leadership() {
            cx.reply(token, SubmitResult::Failed(Error::NotLeader { leader }));
        }
    }

    /// Replies to the renewals whose leases were revoked.
    pub(crate) fn finish_revoked(&mut self, cx: &mut Context, revoked: &[LeaseId]) {
        for token in self.take_revoked_renewals(revoked) {
            cx.reply(token, SubmitResult::LeaseRenewed { ttl_s: 0 });
        }
    }

    /// Fails the renewals whose deadline is over.
    pub(crate) fn expire_renewals(&mut self, cx: &mut Context) {
        for token in self.take_overdue_renewals(cx.now_ms) {
            cx.reply(token, SubmitResult::Failed(Error::Timeout));
        }
    }

    /// Returns true if the previous batch of revocations is applied, and expired leases remain. So small batches alternate with writes of
    /// clients, and no batch waits for a tick.
    ///
    /// Differs from etcd, which revokes at most 1,000 leases per second.
    pub(crate) fn is_next_expiry_due(&self, node: &RaftNode, applied: Applied) -> bool {
        let backlog = self.revoke_backlog;
        backlog.is_some_and(|backlog| backlog.index <= applied.index)
            && node.is_caught_up_leader()
            && !node.is_leadership_moving()
    }

    /// Returns a batch of expired leases, whose revocations must be proposed next. Returns none if this leader may have been replaced.
    /// If more leases may have expired, records that in `revoke_backlog`.
    pub(crate) fn take_expired(
        &mut self,
        cx: &mut Context,
        node: &RaftNode,
        stores: &mut Stores,
    ) -> Vec<LeaseId> {
        // Raft drops all proposals during a transfer, which may fail.
        if node.is_transferring() {
            return Vec::new();
        }
        if !node.has_recent_quorum(cx) {
            return Vec::new();
        }
        let backlog = &mut self.revoke_backlog;
        let delay_ms = backlog.map_or(0, |backlog| backlog.delay_ms);
        // The later the revocations are, the larger is the batch.
        let batch_len = revoke_batch_len(delay_ms).min(cx.settings.thresholds.revokes);
        let lessor = &mut stores.lessor;
        let expired = lessor.expired(cx.now_ms, batch_len);
        // The lessor may have stopped at a limit. This is the time by which it is still behind after this batch.
        let delay_ms = cx.now_ms.saturating_sub(lessor.expired_until_ms());
        let count = expired.len();
        let may_have_more = count == batch_len || delay_ms > 0;
        // The next batch follows when the last entry of this one is applied.
        let index = node.last_index() + count as u64;
        *backlog = may_have_more.then_some(RevokeBacklog { index, delay_ms });
        if count > 0 {
            cx.log(LogEvent::LeasesExpired { count });
            cx.log(LogEvent::RevokingLeases(expired.clone()));
            cx.status.metrics().leases_expired.add(count as u64);
        }
        expired
    }

    /// Remembers until they are applied that checkpoints of these leases were just proposed. Their entry is the last one of this leader's
    /// log, or raft has dropped it.
    pub(crate) fn note_checkpoints(
        &mut self,
        node: &RaftNode,
        applied: Applied,
        ids: Vec<LeaseId>,
    ) {
        let last = node.last_index();
        self.add_checkpoints(ids, last, applied.index);
    }
}

/// Returns the proposal of a checkpoint that clears a lease's stored remaining TTL. The lease is renewed once that is applied.
/// Otherwise a later leader would revoke the lease too early.
fn clear_checkpoint(caller: Caller, id: LeaseId) -> NextStep {
    let checkpoints = vec![pb::LeaseCheckpoint {
        id: id.0,
        remaining_ttl: 0,
    }];
    let request = Request::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
    NextStep::propose(request, Waiter::Renewal(id, caller))
}

/// Returns what a renewal needs first, or `None` if the lease can be renewed now.
pub(crate) fn step_before_renewal(
    cx: &Context,
    node: &RaftNode,
    stores: &Stores,
    applied: Applied,
    peers: &Peers,
    id: LeaseId,
) -> Option<NextStep> {
    if !node.is_leader() {
        return Some(NextStep::fail(node.not_leader()));
    }
    if !node.has_recent_quorum(cx) || !peers.is_connected_to_quorum(cx, &stores.cluster) {
        return Some(NextStep::Read(AfterRead::Renew(id)));
    }
    let may_be_granted = !stores.lessor.exists(id) && node.has_unapplied_entries(applied);
    may_be_granted.then_some(NextStep::AwaitApplied(WaitingRequest::Renew(id)))
}

/// Returns what a request for a lease's remaining TTL needs first, or `None` if it can be answered now.
pub(crate) fn step_before_time_to_live(
    node: &RaftNode,
    applied: Applied,
    id: LeaseId,
    keys: bool,
) -> Option<NextStep> {
    if !node.is_leader() {
        return Some(NextStep::fail(node.not_leader()));
    }
    let request = WaitingRequest::TimeToLive { id, keys };
    node.has_unapplied_entries(applied)
        .then_some(NextStep::AwaitApplied(request))
}

/// Returns the request with the checkpoints that are due, and their leases. Skips leases whose renewal is waiting for an earlier
/// checkpoint to be cleared: a new checkpoint would make it wait again, and with a slow log it might never finish.
pub(crate) fn take_due_checkpoints(
    cx: &Context,
    stores: &mut Stores,
    waiters: &Waiters,
) -> Option<(OwnRequest, Vec<LeaseId>)> {
    if !cx.settings.lease_checkpoint {
        return None;
    }
    let mut due = stores
        .lessor
        .checkpoints_due(cx.now_ms, cx.settings.thresholds.checkpoints);
    if due.is_empty() {
        return None;
    }
    let renewals = waiters.renewals();
    due.retain(|(id, _)| !renewals.contains(id));
    if due.is_empty() {
        return None;
    }
    let ids: Vec<LeaseId> = due.iter().map(|(id, _)| *id).collect();
    let checkpoints = due
        .into_iter()
        .map(|(id, remaining_ttl)| pb::LeaseCheckpoint {
            id: id.0,
            remaining_ttl,
        })
        .collect();
    let request = Request::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
    Some((OwnRequest::internal(request), ids))
}

/// Returns the number of leases to revoke in one batch. It grows with `delay_ms`, the time by which the revocations are
/// late.
fn revoke_batch_len(delay_ms: u64) -> usize {
    const DOUBLINGS_MAX: u64 = 16;
    REVOKES_MIN << (delay_ms / REVOKES_DOUBLE_MS).min(DOUBLINGS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_of_an_expired_lease_ends_with_the_lease_or_its_deadline() {
        let caller = |token, ends_ms| Caller {
            token: Token(token),
            ends_ms,
        };
        let mut leases = Leases {
            waiting_renewals: vec![
                (LeaseId(7), caller(1, 10)),
                (LeaseId(7), caller(2, 20)),
                (LeaseId(8), caller(3, 20)),
                (LeaseId(9), caller(4, 20)),
            ],
            ..Leases::default()
        };
        assert_eq!(leases.take_overdue_renewals(10), [Token(1)]);
        assert_eq!(leases.take_revoked_renewals(&[LeaseId(7)]), [Token(2)]);
        leases.cancel_renewal(Token(3));
        assert_eq!(leases.forget_leadership(), [Token(4)]);
        assert_eq!(leases.waiting_renewals.len(), 0);
    }

    #[test]
    fn a_checkpoint_is_under_way_until_it_is_applied() {
        let mut leases = Leases::default();
        leases.add_checkpoints(vec![LeaseId(7)], 5, 4);
        assert!(leases.is_checkpoint_under_way(LeaseId(7), 4));
        assert!(!leases.is_checkpoint_under_way(LeaseId(7), 5));
        assert!(!leases.is_checkpoint_under_way(LeaseId(8), 4));
        leases.add_checkpoints(vec![LeaseId(8)], 6, 5);
        assert_eq!(leases.checkpoints.len(), 1);
        leases.forget_leadership();
        assert!(!leases.is_checkpoint_under_way(LeaseId(8), 5));
    }
}
