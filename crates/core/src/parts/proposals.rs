//! Proposals: their admission, their way to raft, and the waiters for their results.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{LeaseId, MemberId};
use raft::eraftpb::{Entry, EntryType};

use self::own_revisions::OwnRevisions;
use self::pending_proposals::{PendingProposals, entry_id, request_id};
use self::self_removal::{SelfRemoval, take_self_removal};
use self::stalled_writes::StalledWrites;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::guard::DataGuard;
use crate::parts::next_step::PreparedChange;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::raft_conversion::{conf_change_entry, normal_entry};
use crate::waiters::{Waiter, Waiters};
use crate::{Error, Proposal, Request, Stores, SubmitResult, Token, internal_raft_request};

mod bound_writes;
mod nospace_alarm;
mod own_proposals;
mod own_revisions;
mod pending_proposals;
mod self_removal;
mod stalled_writes;
mod timeouts;

pub use self::own_revisions::{Author, OwnRevision, SkippedRevisions, entry_user};
pub(crate) use self::pending_proposals::Forwarded;

/// Maximum size of a transaction that is kept decoded until it is applied, in bytes. A transaction of many small
/// operations needs twenty times its encoded size in memory.
const DECODED_TXN_BYTES_MAX: usize = 64 << 10;
/// Multiple of [`Thresholds::apply_gap`](crate::Thresholds::apply_gap) up to which priority requests are accepted. Source: etcd
/// v3.7.1 v3_server.go maxPriorityGap.
const PRIORITY_GAP_FACTOR: u64 = 2;
/// Divisor of [`Thresholds::uncommitted_bytes`](crate::Thresholds::uncommitted_bytes). The quotient is the size of the writes that
/// may wait for a flush, so that raft accepts all of them afterwards.
const STALLED_DIVISOR: u64 = 4;

#[derive(Default)]
pub(crate) struct Proposals {
    waiters: Waiters,
    pending: PendingProposals,
    stalled: StalledWrites,
    self_removal: Option<SelfRemoval>,
    /// Other members that take proposals with a term.
    binding_peers: BTreeSet<MemberId>,
    /// `None` if the driver does not take them.
    own_revisions: Option<OwnRevisions>,
    /// Kind and start time of the member's own pending requests, by request id.
    own_requests: BTreeMap<u64, (usize, u64)>,
}

/// Numbers of the proposals that wait.
pub(crate) struct ProposalCounts {
    /// Proposals of this member without a result.
    pub(crate) waiters: usize,
    /// Those of them that no leader has taken.
    pub(crate) unproposed: usize,
    /// Batches that other members have forwarded.
    pub(crate) forwarded: usize,
}

impl Proposals {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            own_revisions: cx.settings.keeps_authors.then(OwnRevisions::default),
            ..Self::default()
        }
    }

    pub(crate) fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    pub(crate) fn counts(&self) -> ProposalCounts {
        ProposalCounts {
            waiters: self.waiters.len(),
            unproposed: self.pending.own_len() + self.stalled.len(),
            forwarded: self.pending.forwarded_len(),
        }
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.waiters.cancel(token);
    }

    /// Fails all waiters, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        for waiter in self.waiters.drain() {
            self.fail_waiter(cx, waiter, Error::Stopped);
        }
    }

    /// Marks the pending member changes as possibly lost.
    pub(crate) fn mark_conf_changes_lost(&mut self, cx: &Context) {
        self.waiters.mark_conf_changes_lost(cx.ids.last());
    }

    /// Proposes the oldest pending member change again if it may have been lost: on the way to a leader, with the
    /// leader, or because an earlier change was unapplied. Otherwise its caller would wait forever. The member notices
    /// this by a new leader, by an empty entry, or by another applied change.
    ///
    /// Raft accepts one change at a time, and writes an empty entry to the log for each further one. All members see
    /// that entry. So each member retries only one change per tick, or many members with many changes would cause more
    /// and more retries.
    ///
    /// A change that was not lost is rejected when it is applied for the second time, and has no effect: an id is
    /// added, removed and promoted only once. Differs from etcd, where the callers wait until they time out.
    pub(crate) fn retry_conf_change(&mut self, node: &RaftNode) {
        if node.leader_id() == 0 {
            return;
        }
        let Some((id, data)) = self.waiters.take_retry() else {
            return;
        };
        self.pending.add_again(id, conf_change_entry(data));
    }

    /// Encodes a client's proposal, registers its waiter, and returns the entry, or holds it back if the
    /// flush is behind (`is_stalled`). Replies with an error instead if a limit is exceeded or the member will stop.
    /// Source: etcd v3.7.1 v3_server.go processInternalRaftRequestOnce.
    pub(crate) fn prepare_proposal(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        applying: &Applying,
        guard: &DataGuard,
        proposal: Proposal,
        is_stalled: bool,
    ) -> Option<Entry> {
        let Proposal {
            token,
            mut request,
            mut raw,
            identity,
            added_bytes,
        } = proposal;
        // The client that made the request. It is kept below, and reported with the revision that the request creates.
        let author = self.take_announced(token, &request);
        if guard.is_failure_scheduled() {
            cx.reply(token, SubmitResult::Failed(Error::Stopped));
            return None;
        }
        let is_overloaded = self.is_overloaded_for(cx, applying, &request);
        // These requests are small, and free space or report its lack.
        let bypasses_stall = matches!(
            request,
            Request::Compaction(_) | Request::LeaseRevoke(_) | Request::Alarm(_)
        );
        let must_wait = is_stalled && !bypasses_stall;
        let stalled_bytes_max = cx.settings.thresholds.uncommitted_bytes / STALLED_DIVISOR;
        let is_stall_queue_full = self.stalled.bytes() as u64 > stalled_bytes_max;
        if is_overloaded || (must_wait && is_stall_queue_full) {
            cx.reply(token, SubmitResult::Failed(Error::TooManyRequests));
            return None;
        }
        let id = cx.ids.next();
        if let Request::LeaseGrant(grant) = &mut request
            && grant.id == 0
        {
            grant.id = pick_lease_id(cx, stores);
            // The request has changed, so its original encoding no longer applies.
            raw = None;
        }
        let data = internal_raft_request::encode(id, &identity, &request, raw.as_ref());
        let request_bytes = data.len().saturating_sub(added_bytes);
        // A shadow copies the writes of another cluster, so it must accept entries of any size.
        if request_bytes > cx.settings.max_request_bytes && !cx.status.driver().is_shadow() {
            cx.reply(token, SubmitResult::Failed(Error::RequestTooLarge));
            return None;
        }
        self.keep_author(cx, author);
        let stays_decoded =
            !matches!(request, Request::Txn(_)) || data.len() <= DECODED_TXN_BYTES_MAX;
        let request = stays_decoded.then_some(request);
        let entry = normal_entry(data);
        let data = entry.data.clone();
        let caller = cx.caller(token);
        self.register(
            cx,
            id,
            Waiter::Client {
                caller,
                request,
                data,
                bound_term: None,
            },
        );
        if must_wait {
            self.stalled.push(entry);
            return None;
        }
        Some(entry)
    }

    /// Returns true if too many proposals wait, or too many committed entries are unapplied, to accept this request.
    fn is_overloaded_for(&self, cx: &Context, applying: &Applying, request: &Request) -> bool {
        // Entries that only wait for the next turn are no sign of overload: one sync may commit a write of every client.
        let paused_entries = applying.paused_entries();
        let committed = cx.status.committed();
        let gap = committed.saturating_sub(applying.applied().index + paused_entries);
        let thresholds = &cx.settings.thresholds;
        let gap_max = match request {
            Request::LeaseRevoke(_) if cx.settings.has_priority_requests => {
                thresholds.apply_gap.saturating_mul(PRIORITY_GAP_FACTOR)
            }
            _ => thresholds.apply_gap,
        };
        gap > gap_max || self.waiters.len() >= thresholds.waiters
    }

    /// Passes entries of this member to raft, or keeps them while there is no settled leader. Fails their waiters if
    /// raft drops them.
    pub(crate) fn propose(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        peers: &Peers,
        mut entries: Vec<Entry>,
    ) {
        if node.leader_id() == 0 {
            return self.pending.add(entries);
        }
        if node.is_leadership_moving() {
            // Proposals with waiting callers are kept for the next leader. This leader's internal proposals are not
            // kept.
            let is_awaited = |e: &mut Entry| self.waiters.has_caller(entry_id(e));
            self.pending.add(entries.extract_if(.., is_awaited));
        }
        if entries.is_empty() {
            return;
        }
        // Needed only if raft drops the proposals.
        let proposed: Vec<(EntryType, Bytes)> = entries
            .iter()
            .map(|e| (e.get_entry_type(), e.data.clone()))
            .collect();
        let is_accepted = match self.bind_to_term(node, &entries) {
            Some(term) => node.forward_in_term(cx, entries, term),
            None => self.step_proposal(cx, node, peers, entries),
        };
        if !is_accepted {
            // During a transfer, a leader drops all proposals. Otherwise it drops only those that exceed the limit of
            // uncommitted entries.
            let is_full = node.is_leader() && !node.is_transferring();
            for (kind, data) in proposed {
                let id = request_id(kind, &data);
                self.finish_own_request_timer(cx, id, false);
                if let Some(waiter) = self.waiters.take(id) {
                    let error = if is_full {
                        Error::TooManyRequests
                    } else {
                        Error::ProposalDropped
                    };
                    self.fail_waiter(cx, waiter, error);
                }
            }
        }
    }

    /// Passes entries to raft. A leader appends configuration changes itself, and keeps back its own removal until it
    /// has transferred leadership. Returns false if raft rejects the entries; then none of them is in the log.
    fn step_proposal(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        peers: &Peers,
        mut entries: Vec<Entry>,
    ) -> bool {
        let is_change = |e: &Entry| e.get_entry_type() != EntryType::EntryNormal;
        if !node.is_leader() || !entries.iter().any(is_change) {
            return node.forward(cx, entries);
        }
        let own_removal = take_self_removal(cx, node, peers, &mut entries);
        let is_accepted = entries.is_empty() || node.append_conf_changes(cx, entries);
        if is_accepted && let Some((removal, to)) = own_removal {
            self.transfer_before_removal(cx, node, removal, to);
        }
        is_accepted
    }

    /// Returns the entry of a member change, and registers its waiter.
    pub(crate) fn add_change(&mut self, token: Token, change: PreparedChange) -> Entry {
        let waiter = Waiter::Change {
            token,
            id: change.member,
            data: change.may_repeat.then(|| change.data.clone()),
        };
        self.waiters
            .register_without_deadline(change.request_id, waiter);
        conf_change_entry(change.data)
    }

    /// Removes and returns the waiter for a committed entry with the request id `id`.
    pub(crate) fn take_waiter(&mut self, id: u64, entry: &Entry) -> Option<Waiter> {
        self.waiters.take_for_entry(id, &entry.data)
    }

    /// Puts back the waiter for an entry that is not finished. Its original deadline is still queued.
    pub(crate) fn put_back_waiter(&mut self, id: u64, waiter: Waiter) {
        self.waiters.register_without_deadline(id, waiter);
    }

    /// Removes the waiter for the member change with this request id. Returns its token and the id of the changed member.
    pub(crate) fn take_change_waiter(&mut self, id: u64) -> Option<(Token, MemberId)> {
        self.waiters.take_change(id)
    }

    /// Publishes the number of waiting proposals.
    pub(crate) fn publish_pending(&self, cx: &Context) {
        cx.status.set_pending(self.waiters.len() as u64);
    }

    /// Returns true if writes of this member or proposals of others are held back, which may be because too much is unflushed.
    pub(crate) fn may_wait_for_flush(&self) -> bool {
        !self.stalled.is_empty() || self.pending.forwarded_len() > 0
    }
}

/// Returns an unused positive lease id. Source: etcd v3.7.1 v3_server.go LeaseGrant.
fn pick_lease_id(cx: &mut Context, stores: &Stores) -> i64 {
    loop {
        // The id comes from the generator of request ids, with the sign bit cleared.
        let id = (cx.ids.next() & (u64::MAX >> 1)).cast_signed();
        if id != 0 && !stores.lessor.exists(LeaseId(id)) {
            return id;
        }
    }
}
