//! Writes that wait for a flush of the backend.
use std::collections::VecDeque;

use quorate_backend::Backend;
use raft::eraftpb::Entry;

use super::Proposals;
use super::pending_proposals::entry_id;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::parts::storage;
use crate::waiters::Waiters;

/// Entries of clients that arrived while too much was unflushed, the oldest first.
#[derive(Debug, Default)]
pub(super) struct StalledWrites {
    entries: VecDeque<Entry>,
    /// Size of the data of all entries.
    bytes: usize,
}

impl StalledWrites {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.data.len();
        self.entries.push_back(entry);
    }

    /// Returns the request ids of the entries.
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().map(entry_id)
    }

    /// Drops the entries that nobody waits for. Their callers may have been told that they were not applied.
    pub(super) fn retain_awaited(&mut self, waiters: &Waiters) {
        self.entries
            .retain(|entry| waiters.contains(entry_id(entry)));
        self.bytes = self.entries.iter().map(|entry| entry.data.len()).sum();
    }

    /// Removes and returns the oldest entries that a waiter still needs, until they exceed `bytes_max`. Drops the
    /// entries among them that nobody waits for.
    pub(super) fn take_awaited(&mut self, waiters: &Waiters, bytes_max: usize) -> Vec<Entry> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes <= bytes_max
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= entry.data.len();
            if waiters.contains(entry_id(&entry)) {
                bytes += entry.data.len();
                taken.push(entry);
            }
        }
        taken
    }
}

impl Proposals {
    /// Proposes the next batch of the writes that waited for a flush, if it has caught up.
    pub(crate) fn propose_stalled(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        backend: &Backend,
        peers: &Peers,
    ) {
        if !self.stalled.is_empty() && !storage::is_flush_behind(cx, backend) {
            let bytes_max = cx.settings.thresholds.proposed_bytes;
            let entries = self.stalled.take_awaited(&self.waiters, bytes_max);
            self.propose(cx, node, peers, entries);
        }
    }
}
