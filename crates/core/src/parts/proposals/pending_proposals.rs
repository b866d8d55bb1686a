//! Proposals that wait for a leader.
use quorate_backend::Backend;
use raft::eraftpb::{Entry, EntryType};

use super::Proposals;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::parts::storage;
use crate::waiters::Waiters;
use crate::{internal_raft_request, message_validation};

/// Approximate size of an entry in addition to its data, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 100;

/// Proposals of another member.
#[derive(Debug, PartialEq)]
pub(crate) struct Forwarded {
    pub(crate) entries: Vec<Entry>,
    /// The only term in which they may enter the log, if their proposer has named one.
    pub(crate) bound_term: Option<u64>,
    /// No caller waits longer than this.
    pub(crate) ends_ms: u64,
}

/// Proposals that arrived while there was no leader, or during a leader transfer. They wait for the next leader.
#[derive(Debug, Default)]
pub(super) struct PendingProposals {
    /// Proposals of this member.
    own: Vec<Entry>,
    /// Proposals of other members.
    ///
    /// Differs from etcd, which drops them during a requested leader transfer. Their callers then wait several seconds
    /// for a timeout each time a leader stops.
    forwarded: Vec<Forwarded>,
    /// Approximate size of `forwarded`.
    forwarded_bytes: u64,
}

impl PendingProposals {
    /// Returns the number of proposals of this member.
    pub(super) fn own_len(&self) -> usize {
        self.own.len()
    }

    /// Returns the number of batches that other members have forwarded.
    pub(super) fn forwarded_len(&self) -> usize {
        self.forwarded.len()
    }

    /// Adds proposals of this member.
    pub(super) fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.own.extend(entries);
    }

    /// Adds a proposal of this member again, unless it still waits here.
    pub(super) fn add_again(&mut self, id: u64, entry: Entry) {
        if !self.ids().any(|pending| pending == id) {
            self.own.push(entry);
        }
    }

    /// Returns the request ids of this member's proposals.
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.own.iter().map(entry_id)
    }

    /// Drops the proposals of this member that nobody waits for. Their callers may have been told that they were not
    /// applied.
    pub(super) fn retain_awaited(&mut self, waiters: &Waiters) {
        self.own.retain(|e| waiters.contains(entry_id(e)));
    }

    /// Removes and returns the proposals of this member that a waiter still needs. Drops the others.
    pub(super) fn take_awaited(&mut self, waiters: &Waiters) -> Vec<Entry> {
        self.retain_awaited(waiters);
        std::mem::take(&mut self.own)
    }

    /// Adds proposals of another member. Drops them if all forwarded proposals together would exceed `bytes_max`.
    fn add_forwarded(&mut self, forwarded: Forwarded, bytes_max: u64) {
        let entries = forwarded.entries.iter();
        let sizes = entries.map(|e| (e.data.len() + ENTRY_OVERHEAD_BYTES) as u64);
        let bytes = self.forwarded_bytes + sizes.sum::<u64>();
        if bytes <= bytes_max {
            self.forwarded.push(forwarded);
            self.forwarded_bytes = bytes;
        }
    }

    /// Removes and returns the proposals of other members.
    fn take_forwarded(&mut self) -> Vec<Forwarded> {
        self.forwarded_bytes = 0;
        std::mem::take(&mut self.forwarded)
    }
}

impl Proposals {
    /// Passes proposals of another member to raft, or keeps them for the next leader or until this one catches up.
    /// Drops them if they are bound to a term that this member does not lead, or if their caller has timed out. Their
    /// proposer gets no response if they are dropped, as for a lost message.
    pub(crate) fn handle_forwarded(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        backend: &Backend,
        applying: &Applying,
        peers: &Peers,
        forwarded: Forwarded,
    ) {
        let is_outdated = forwarded.bound_term.is_some_and(|t| !node.leads_in(t));
        if is_outdated || cx.now_ms > forwarded.ends_ms {
            return;
        }
        if node.is_leadership_moving() || is_far_behind(cx, node, backend, applying) {
            let bytes_max = cx.settings.thresholds.uncommitted_bytes;
            self.pending.add_forwarded(forwarded, bytes_max);
        } else {
            let _ = self.step_proposal(cx, node, peers, forwarded.entries);
        }
    }

    /// Proposes the entries that waited for a leader, once there is a settled one. Drops those that nobody waits for
    /// any more.
    pub(crate) fn propose_pending(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        backend: &Backend,
        applying: &Applying,
        peers: &Peers,
    ) {
        if node.is_leadership_moving() {
            return;
        }
        if self.pending.forwarded_len() > 0 && !is_far_behind(cx, node, backend, applying) {
            for forwarded in self.pending.take_forwarded() {
                self.handle_forwarded(cx, node, backend, applying, peers, forwarded);
            }
        }
        // Proposals that already have a result must not be applied later.
        let entries = self.pending.take_awaited(&self.waiters);
        self.propose(cx, node, peers, entries);
    }
}

fn is_far_behind(cx: &Context, node: &RaftNode, backend: &Backend, applying: &Applying) -> bool {
    storage::is_flush_far_behind(cx, backend) || applying.is_far_behind(cx, node)
}

/// Returns the request id of an entry, or 0 if there is none.
pub(super) fn entry_id(entry: &Entry) -> u64 {
    request_id(entry.get_entry_type(), &entry.data)
}

/// Returns the request id in the data of an entry of this kind, or 0 if there is none.
pub(super) fn request_id(kind: EntryType, data: &[u8]) -> u64 {
    if kind == EntryType::EntryNormal {
        internal_raft_request::peek_id(data)
    } else {
        message_validation::conf_change_id(data)
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;

    use super::*;
    use crate::Request;
    use crate::raft_conversion::normal_entry;
    use crate::waiters::{Deadline, Waiter};

    fn entry(id: u64) -> Entry {
        let identity = quorate_auth::Identity {
            username: String::new(),
            revision: 0,
        };
        let request = Request::Put(pb::PutRequest::default());
        normal_entry(internal_raft_request::encode(id, &identity, &request, None))
    }

    #[test]
    fn only_awaited_proposals_reach_the_next_leader() {
        let mut waiters = Waiters::default();
        let deadline = Deadline {
            id: 2,
            started_ms: 0,
            ends_ms: 10,
        };
        waiters.register(deadline, Waiter::Internal);
        let mut pending = PendingProposals::default();
        pending.add([entry(1), entry(2)]);
        pending.add_again(2, entry(2));
        assert_eq!(pending.ids().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(pending.take_awaited(&waiters), [entry(2)]);
        assert_eq!(pending.own_len(), 0);
        pending.add_again(2, entry(2));
        assert_eq!(pending.own_len(), 1);
    }

    #[test]
    fn proposals_of_others_have_a_size_limit() {
        let mut pending = PendingProposals::default();
        let bytes = (entry(1).data.len() + ENTRY_OVERHEAD_BYTES) as u64;
        let forwarded = |id| Forwarded {
            entries: vec![entry(id)],
            bound_term: None,
            ends_ms: 10,
        };
        pending.add_forwarded(forwarded(1), bytes);
        pending.add_forwarded(forwarded(2), bytes);
        assert_eq!(pending.take_forwarded(), [forwarded(1)]);
        pending.add_forwarded(forwarded(3), bytes);
        assert_eq!(pending.forwarded_len(), 1);
    }
}
