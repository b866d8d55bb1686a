//! Writes that are bound to a term, and so can be proposed again after a change of leader.
//!
//! A bound write enters the log in its term or never. That holds if this member appends it as the leader, or forwards it in a
//! `MsgProp` that names the term: a leader that knows such messages appends the write or drops it, and never passes it on. Once
//! this member has applied every entry up to one of a later term, and none was the write, it cannot commit any more.
//!
//! | the write | after a change of leader |
//! |---|---|
//! | is bound | is proposed again |
//! | went to etcd, which may pass it on | waits for its result or its timeout |
//! | was bound, and a snapshot has replaced entries since | the same, because the snapshot may contain it |
//!
//! etcd ignores a proposal of an earlier term. So it does no harm if the
//! leader comes back as another program, and gets the message only then.
//!
//! Differs from etcd, where a write that is lost with its leader waits for its timeout.
use std::collections::BTreeSet;

use quorate_proto::MemberId;
use raft::eraftpb::Entry;

use super::Proposals;
use super::pending_proposals::entry_id;
use crate::Error;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::raft_conversion::normal_entry;

impl Proposals {
    /// See [`Member::set_binding_peers`](crate::Member::set_binding_peers).
    pub(crate) fn set_binding_peers(&mut self, peers: BTreeSet<MemberId>) {
        self.binding_peers = peers;
    }

    /// Binds the entries to the current term if the leader allows it, and all are writes of clients. Returns that term.
    ///
    /// Other requests of this member are not proposed again, so a leader that hands over must pass them on.
    pub(super) fn bind_to_term(&mut self, node: &RaftNode, entries: &[Entry]) -> Option<u64> {
        let leader = MemberId(node.leader_id());
        let term = node.term();
        let may_bind = node.is_leader() || self.binding_peers.contains(&leader);
        let ids = entries.iter().map(entry_id);
        (may_bind && self.waiters.bind_all(ids, term)).then_some(term)
    }

    /// Queues the writes of earlier terms for the current leader. Call it when the first entry of `term` is applied.
    pub(crate) fn repeat_bound_writes(&mut self, term: u64) {
        let lost = self.waiters.unbind_before(term);
        self.pending.add(lost.into_iter().map(normal_entry));
    }

    /// Unbinds all writes without proposing them again, because a snapshot has replaced entries and may contain them.
    pub(crate) fn forget_bound_writes(&mut self) {
        self.waiters.unbind_before(u64::MAX);
    }

    /// Returns the ids of the writes that only the current leader has, and that cannot be proposed again.
    pub(crate) fn unrepeatable_ids(&self) -> BTreeSet<u64> {
        let mut unbound: BTreeSet<u64> = self.waiters.unbound_client_ids().collect();
        // Requests that are still queued here have not reached that leader.
        let queued = self.pending.ids().chain(self.stalled.ids());
        for id in queued {
            unbound.remove(&id);
        }
        unbound
    }

    /// Ends the calls that were lost with a leader. They are not repeated, because that leader may have passed them on.
    pub(crate) fn fail_lost_calls(&mut self, cx: &mut Context, lost_calls: BTreeSet<u64>) {
        for id in lost_calls {
            if let Some(waiter) = self.waiters.take(id) {
                self.finish_own_request_timer(cx, id, true);
                self.fail_waiter(cx, waiter, Error::TimeoutLeaderFail);
            }
        }
    }
}
