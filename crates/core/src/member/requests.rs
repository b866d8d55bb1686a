//! Requests that pass through several parts.
use quorate_proto::LeaseId;
use raft::eraftpb::Entry;

use super::Member;
use crate::parts::leases;
use crate::parts::membership::{self, Publication};
use crate::parts::next_step::{NextStep, OwnRequest};
use crate::read_index::AfterRead;
use crate::waiters::Caller;
use crate::{MemberChange, SubmitResult, Token};

impl Member {
    pub(super) fn propose(&mut self, entries: Vec<Entry>) {
        self.proposals
            .propose(&mut self.cx, &mut self.node, &self.peers, entries);
    }

    pub(super) fn propose_own(&mut self, request: OwnRequest) {
        self.proposals.propose_own(
            &mut self.cx,
            &mut self.node,
            &self.stores,
            &self.peers,
            request,
        );
    }

    pub(super) fn renew_now(&mut self, caller: Caller, id: LeaseId) -> NextStep {
        self.leases.renew_now(
            &self.cx,
            &self.node,
            &mut self.stores,
            &self.applying,
            caller,
            id,
        )
    }

    /// Passes a request to the part that provides its next step.
    pub(super) fn continue_request(&mut self, caller: Caller, step: NextStep) {
        match step {
            NextStep::Reply(result) => self.cx.reply(caller.token, result),
            NextStep::Wait => {}
            NextStep::Read(then) => self.reads.enqueue(&mut self.cx, caller, then),
            NextStep::AwaitApplied(request) => {
                self.applying
                    .wait_applied(&mut self.cx, &self.node, caller, request)
            }
            NextStep::Propose(request) => self.propose_own(*request),
        }
    }

    /// Renews a lease and replies; fails if this member does not lead. If this leader was paused, and may have been
    /// replaced, it confirms its leadership first. For an unknown lease, it first applies all committed entries.
    ///
    /// Source: etcd v3.7.1 v3_server.go LeaseRenew, ensureLeadership.
    pub(super) fn renew(&mut self, caller: Caller, id: LeaseId) {
        let first_step = leases::step_before_renewal(
            &self.cx,
            &self.node,
            &self.stores,
            self.applying.applied(),
            &self.peers,
            id,
        );
        let step = first_step.unwrap_or_else(|| self.renew_now(caller, id));
        self.continue_request(caller, step);
    }

    /// Replies with a lease's remaining TTL, and with its keys if `keys` is true, once all committed entries are
    /// applied. Fails if this member does not lead.
    pub(super) fn time_to_live(&mut self, token: Token, id: LeaseId, keys: bool) {
        match leases::step_before_time_to_live(&self.node, self.applying.applied(), id, keys) {
            Some(step) => self.continue_request(self.cx.caller(token), step),
            None => self
                .leases
                .time_to_live_now(&mut self.cx, &self.stores, token, id, keys),
        }
    }

    /// Returns the entry for a member change that passes its checks, and registers its waiter. Otherwise the caller gets an error, or
    /// waits until the change can be checked.
    pub(super) fn change_members(&mut self, token: Token, change: MemberChange) -> Option<Entry> {
        if let Some(step) =
            membership::step_before_change(&self.cx, &self.node, self.applying.applied(), &change)
        {
            self.continue_request(self.cx.caller(token), step);
            return None;
        }
        let prepared = membership::prepare_change(
            &mut self.cx,
            &self.node,
            &self.stores.cluster,
            self.applying.applied(),
            &self.peers,
            change,
        );
        match prepared {
            Ok(change) => Some(self.proposals.add_change(token, change)),
            Err(error) => {
                self.cx.reply(token, SubmitResult::Failed(error));
                None
            }
        }
    }

    /// Proposes this member's name and client URLs, or starts the read that confirms them, if that is due.
    pub(super) fn publish_when_due(&mut self) {
        let publication = self.membership.start_publishing(
            &self.cx,
            &self.node,
            &self.stores.cluster,
            self.proposals.waiters(),
        );
        let Some(publication) = publication else {
            return;
        };
        // From now on, a member list that shows this member as started is no evidence of lost data.
        self.guard.record_publishing();
        match publication {
            Publication::Read => self.reads.enqueue_own(&self.cx, AfterRead::Publish),
            Publication::Propose(request) => self.propose_own(*request),
        }
    }

    /// Returns the revocations of the next batch of expired leases, and registers their waiters.
    pub(super) fn revoke_expired_leases(&mut self) -> Vec<Entry> {
        let expired = self
            .leases
            .take_expired(&mut self.cx, &self.node, &mut self.stores);
        let mut entries = Vec::new();
        for id in expired {
            entries.push(self.proposals.add_expiry(&mut self.cx, &self.stores, id));
        }
        entries
    }
}
