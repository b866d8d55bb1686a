//! Writes that wait for a flush of the backend.
use std::collections::VecDeque;

use raft::eraftpb::Entry;

use super::Member;
use super::pending_proposals::entry_id;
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

impl Member {
    /// Proposes the next batch of the writes that waited for a flush, if it has caught up.
    pub(super) fn propose_stalled(&mut self) {
        if !self.stalled_writes.is_empty() && !self.is_flush_behind() {
            let bytes_max = self.config.bounds.proposed_bytes;
            let entries = self
                .stalled_writes
                .take_awaited(&self.callers.waiters, bytes_max);
            self.propose(entries);
        }
    }
}
