//! Leases on the leader: renewals, remaining TTLs, revocations and checkpoints.
//!
//! Leases expire only by the leader's clock. Other members find out through the Raft log:
//!
//! 1. Pass a tick to `Member` (`tick_when_due` in `node/src/raft_loop/mod.rs`; on `engine`).
//! 2. Collect a batch of expired leases (`expired` in `lease/src/lessor.rs`; on `engine`).
//! 3. Propose a `LeaseRevoke` for each, unless this leader may have been replaced (`revoke_expired_leases` in `core/src/member/leases.rs`;
//!    on `engine`).
//! 4. On each member, delete the lease's keys in one revision, then the lease itself (`revoke` in `core/src/applier/request.rs`; on
//!    `engine`).
//!
//! Watchers receive the deletions as ordinary events. The lessor returns an expired lease again if its revocation is not applied in time.
use std::collections::BTreeMap;

use quorate_proto::{LeaseId, etcdserverpb as pb};
use raft::eraftpb::Entry;

use super::apply_wait::WaitingRequest;
use super::{Author, Member};
use crate::actions::LogEvent;
use crate::read_index::AfterRead;
use crate::waiters::{Caller, Waiter};
use crate::{Request, SubmitResult, Token};

/// Number of expired leases in a batch of revocations while the leader keeps up. A write waits for about one batch.
const REVOKES_MIN: usize = 64;
/// Delay of the revocations in milliseconds after which a batch is twice as large, as a slow log needs it.
const REVOKES_DOUBLE_MS: u64 = 150;

/// Renewals that wait for a revocation, the checkpoints that renewals must not cross, and the progress of revocations.
#[derive(Debug, Default)]
pub(super) struct LeaseRenewals {
    /// Renewals of leases that have expired but are not revoked yet.
    of_expired: Vec<(LeaseId, Caller)>,
    /// Index of the last checkpoint that this leader wrote to the log, by lease. Applied ones may remain.
    checkpoints: BTreeMap<LeaseId, u64>,
    /// Last batch of revocations, if more leases may have expired than it had.
    revoke_backlog: Option<RevokeBacklog>,
}

#[derive(Clone, Copy, Debug)]
struct RevokeBacklog {
    /// Index of the last entry of the batch.
    index: u64,
    /// Milliseconds since the end of the oldest lease that was left, at most.
    delay_ms: u64,
}

impl LeaseRenewals {
    /// Returns the number of waiting renewals.
    pub(super) fn len(&self) -> usize {
        self.of_expired.len()
    }

    /// Removes and returns the callers whose lease was revoked.
    pub(super) fn take_revoked(&mut self, revoked: &[LeaseId]) -> Vec<Token> {
        self.take(|id, _| revoked.contains(&id))
    }

    /// Removes and returns the callers whose deadline is over before their expired lease is revoked.
    ///
    /// Differs from etcd, where they wait until a leader revokes the lease. No leader can do that while a CORRUPT alarm
    /// blocks all writes.
    pub(super) fn take_expired(&mut self, now_ms: u64) -> Vec<Token> {
        self.take(|_, caller| caller.ends_ms <= now_ms)
    }

    /// Removes a caller that disconnected.
    pub(super) fn cancel(&mut self, token: Token) {
        self.take(|_, caller| caller.token == token);
    }

    /// Forgets all checkpoints, because this member does not lead, or stops. Removes and returns all callers.
    pub(super) fn step_down(&mut self) -> Vec<Token> {
        self.checkpoints.clear();
        self.revoke_backlog = None;
        self.take(|_, _| true)
    }

    /// Removes the waiting renewals for which `is_taken` returns true, and returns the tokens of their callers.
    fn take(&mut self, is_taken: impl Fn(LeaseId, Caller) -> bool) -> Vec<Token> {
        let taken = self
            .of_expired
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
}

impl Member {
    /// Renews a lease and replies; fails if this member does not lead. If this leader was paused, and may have been
    /// replaced, it confirms its leadership first. For an unknown lease, it first applies all committed entries.
    ///
    /// Source: etcd v3.7.1 v3_server.go LeaseRenew, ensureLeadership.
    pub(super) fn renew(&mut self, caller: Caller, id: LeaseId) {
        if !self.is_leader() {
            let error = self.not_leader();
            return self.reply(caller.token, SubmitResult::Failed(error));
        }
        if !self.has_recent_quorum() || !self.is_connected_to_quorum() {
            return self.enqueue_read(caller, AfterRead::Renew(id));
        }
        if !self.stores.lessor.exists(id) && self.has_unapplied_entries() {
            return self.wait_applied(caller, WaitingRequest::Renew(id));
        }
        self.renew_now(caller, id);
    }

    /// Renews a lease without confirming leadership first. The reply is delayed if a checkpoint must be cleared first,
    /// or if the lease has expired and waits for its revocation. A TTL of 0 in the reply means that the lease is gone.
    ///
    /// In a cluster of several members, a lease counts as gone if a committed but unapplied revocation is known to
    /// succeed, because another member may have acknowledged the revocation. If finding that out is too much work now,
    /// the renewal waits until the entries are applied.
    pub(super) fn renew_now(&mut self, caller: Caller, id: LeaseId) {
        match self.is_revocation_waiting(id) {
            Some(true) => return self.reply(caller.token, SubmitResult::LeaseRenewed { ttl_s: 0 }),
            Some(false) => {}
            None => return self.wait_applied(caller, WaitingRequest::Renew(id)),
        }
        if self
            .callers
            .renewals
            .is_checkpoint_under_way(id, self.applied.index)
        {
            return self.clear_checkpoint(caller, id);
        }
        let outcome = match self.stores.lessor.renew(id, self.now_ms) {
            Ok(ttl_s) => {
                self.shared_status.metrics().leases_renewed.add(1);
                SubmitResult::LeaseRenewed { ttl_s }
            }
            Err(quorate_lease::Error::NotFound) => SubmitResult::LeaseRenewed { ttl_s: 0 },
            Err(quorate_lease::Error::Expired) => {
                self.callers.renewals.of_expired.push((id, caller));
                return;
            }
            Err(quorate_lease::Error::CheckpointStored) => {
                return self.clear_checkpoint(caller, id);
            }
            Err(_) => SubmitResult::Failed(self.not_leader()),
        };
        self.reply(caller.token, outcome);
    }

    /// Proposes a checkpoint that clears a lease's stored remaining TTL, and renews the lease once that is applied.
    /// Otherwise a later leader would revoke the lease too early.
    fn clear_checkpoint(&mut self, caller: Caller, id: LeaseId) {
        let checkpoints = vec![pb::LeaseCheckpoint {
            id: id.0,
            remaining_ttl: 0,
        }];
        let request = Request::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
        let mut entries = Vec::new();
        self.add_own_proposal(&request, Waiter::Renewal(id, caller), &mut entries);
        self.propose(entries);
    }

    /// Replies with a lease's remaining TTL, and with its keys if `keys` is true, once all committed entries are
    /// applied. Fails if this member does not lead.
    pub(super) fn time_to_live(&mut self, token: Token, id: LeaseId, keys: bool) {
        if !self.is_leader() {
            let error = self.not_leader();
            self.reply(token, SubmitResult::Failed(error));
        } else if self.has_unapplied_entries() {
            self.wait_applied(self.caller(token), WaitingRequest::TimeToLive { id, keys });
        } else {
            self.time_to_live_now(token, id, keys);
        }
    }

    /// Replies with a lease's remaining TTL from the current state, and with its keys if `keys` is true.
    pub(super) fn time_to_live_now(&mut self, token: Token, id: LeaseId, keys: bool) {
        let lessor = &self.stores.lessor;
        let time = lessor.time_to_live(id, self.now_ms);
        let (remaining_s, granted_s) = match time {
            None => (-1, 0),
            // Leases do not expire on a shadow, which gets their revocations from its source.
            Some(time) if self.shared_status.is_shadow() => (time.granted_s, time.granted_s),
            Some(time) => (time.remaining_s, time.granted_s),
        };
        let snapshot = if keys { lessor.key_snapshot(id) } else { None };
        self.reply_with_keys(token, snapshot, move |keys| SubmitResult::LeaseTimeToLive {
            remaining_s,
            granted_s,
            keys,
        });
    }

    /// Proposes the next batch of revocations if the previous batch is applied and expired leases remain. So small
    /// batches alternate with writes of clients, and no batch waits for a tick.
    ///
    /// Differs from etcd, which revokes at most 1,000 leases per second.
    pub(super) fn continue_revoking(&mut self) {
        let backlog = self.callers.renewals.revoke_backlog;
        if backlog.is_some_and(|backlog| backlog.index <= self.applied.index)
            && self.is_caught_up_leader()
            && !self.is_leadership_moving()
        {
            let mut entries = Vec::new();
            self.revoke_expired_leases(&mut entries);
            self.propose(entries);
        }
    }

    /// Adds the revocations of a batch of expired leases to `entries`, unless this leader may have been replaced. If
    /// more leases may have expired, records that in `revoke_backlog`, so that `continue_revoking` proposes the next
    /// batch.
    pub(super) fn revoke_expired_leases(&mut self, entries: &mut Vec<Entry>) {
        // Raft drops all proposals during a transfer, which may fail.
        if self.node.raft.lead_transferee.is_some() {
            return;
        }
        if !self.has_recent_quorum() {
            return;
        }
        let backlog = &mut self.callers.renewals.revoke_backlog;
        let delay_ms = backlog.map_or(0, |backlog| backlog.delay_ms);
        // The later the revocations are, the larger is the batch.
        let batch_len = revoke_batch_len(delay_ms).min(self.config.bounds.revokes);
        let lessor = &mut self.stores.lessor;
        let expired = lessor.expired(self.now_ms, batch_len);
        // The lessor may have stopped at a limit. This is the time by which it is still behind after this batch.
        let delay_ms = self.now_ms.saturating_sub(lessor.expired_until_ms());
        let may_have_more = expired.len() == batch_len || delay_ms > 0;
        // The next batch follows when the last entry of this one is applied.
        let new_entries = (entries.len() + expired.len()) as u64;
        let index = self.node.raft.raft_log.last_index() + new_entries;
        *backlog = may_have_more.then_some(RevokeBacklog { index, delay_ms });
        if expired.is_empty() {
            return;
        }
        let count = expired.len();
        self.actions.notices.push(LogEvent::LeasesExpired { count });
        self.actions
            .notices
            .push(LogEvent::RevokingLeases(expired.clone()));
        let metrics = self.shared_status.metrics();
        metrics.leases_expired.add(count as u64);
        for id in expired {
            let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: id.0 });
            self.add_own_proposal(&revoke, Waiter::Internal, entries);
            // The expiry is recorded as the author of the revision that deletes the lease's keys.
            let author = Author {
                method: "LeaseExpiry",
                ..Author::default()
            };
            self.keep_author(Some(author));
        }
    }

    /// Proposes checkpoints with the remaining TTL of leases, and remembers their index in the log until they are
    /// applied. Skips leases whose renewal is waiting for an earlier checkpoint to be cleared: a new checkpoint would
    /// make it wait again, and with a slow log it might never finish.
    pub(super) fn propose_checkpoints(&mut self) {
        let mut due = self
            .stores
            .lessor
            .checkpoints_due(self.now_ms, self.config.bounds.checkpoints);
        if due.is_empty() {
            return;
        }
        let renewals = self.callers.waiters.renewals();
        due.retain(|(id, _)| !renewals.contains(id));
        if due.is_empty() {
            return;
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
        let mut entries = Vec::new();
        self.add_own_proposal(&request, Waiter::Internal, &mut entries);
        self.propose(entries);
        // The entry is in the leader's log now, or raft has dropped it.
        let last = self.node.raft.raft_log.last_index();
        let applied = self.applied.index;
        self.callers.renewals.add_checkpoints(ids, last, applied);
    }

    /// Returns an unused positive lease id. Source: etcd v3.7.1 v3_server.go LeaseGrant.
    pub(super) fn pick_lease_id(&mut self) -> i64 {
        loop {
            // The id comes from the generator of request ids, with the sign bit cleared.
            let id = (self.ids.next() & (u64::MAX >> 1)).cast_signed();
            if id != 0 && !self.stores.lessor.exists(LeaseId(id)) {
                return id;
            }
        }
    }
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
        let mut renewals = LeaseRenewals {
            of_expired: vec![
                (LeaseId(7), caller(1, 10)),
                (LeaseId(7), caller(2, 20)),
                (LeaseId(8), caller(3, 20)),
                (LeaseId(9), caller(4, 20)),
            ],
            ..LeaseRenewals::default()
        };
        assert_eq!(renewals.take_expired(10), [Token(1)]);
        assert_eq!(renewals.take_revoked(&[LeaseId(7)]), [Token(2)]);
        renewals.cancel(Token(3));
        assert_eq!(renewals.step_down(), [Token(4)]);
        assert_eq!(renewals.len(), 0);
    }

    #[test]
    fn a_checkpoint_is_under_way_until_it_is_applied() {
        let mut renewals = LeaseRenewals::default();
        renewals.add_checkpoints(vec![LeaseId(7)], 5, 4);
        assert!(renewals.is_checkpoint_under_way(LeaseId(7), 4));
        assert!(!renewals.is_checkpoint_under_way(LeaseId(7), 5));
        assert!(!renewals.is_checkpoint_under_way(LeaseId(8), 4));
        renewals.add_checkpoints(vec![LeaseId(8)], 6, 5);
        assert_eq!(renewals.checkpoints.len(), 1);
        renewals.step_down();
        assert!(!renewals.is_checkpoint_under_way(LeaseId(8), 5));
    }
}
