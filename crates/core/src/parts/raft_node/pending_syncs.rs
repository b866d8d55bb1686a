//! Writes that were handed to the log on disk, and are not synced yet.
use std::collections::VecDeque;

use quorate_proto::raftpb;

use crate::parts::raft_node::memory_log::EntryId;

/// A write to the log, and what may happen when it is durable.
#[derive(Debug)]
pub(super) struct PendingSync {
    pub(super) ticket: u64,
    /// True if parts of it are written to the log. Otherwise it only keeps its place in the order.
    pub(super) on_disk: bool,
    /// Number of the Ready to report to raft.
    pub(super) ready: Option<u64>,
    /// Set for the mark of a saved snapshot: the log can then be released up to this index.
    pub(super) release: Option<u64>,
    /// Set for the mark of a received snapshot: it can then be installed.
    pub(super) install: Option<EntryId>,
    /// True if the term or vote changed.
    pub(super) is_vote: bool,
    /// Messages to send when it is durable.
    pub(super) messages: Vec<raftpb::Message>,
    pub(super) started_ms: u64,
}

/// Sum of several writes that are durable now.
#[derive(Debug, Default)]
pub(super) struct SyncedWrites {
    /// The last Ready. Raft infers the earlier ones.
    pub(super) ready: Option<u64>,
    pub(super) release: Option<u64>,
    pub(super) install: Option<EntryId>,
    pub(super) messages: Vec<raftpb::Message>,
}

/// Queue of the writes, and the term and vote in them.
#[derive(Debug)]
pub(super) struct PendingSyncs {
    /// **Invariant:** ordered by ticket.
    writes: VecDeque<PendingSync>,
    next_ticket: u64,
    /// Term and vote that were last handed to the log.
    voted: (u64, u64),
    /// Number of changes of term or vote that are not synced yet.
    unsynced_votes: usize,
}

impl PendingSyncs {
    /// Creates an empty queue. `voted` is the durable term and vote.
    pub(super) fn new(voted: (u64, u64)) -> Self {
        Self {
            writes: VecDeque::new(),
            next_ticket: 1,
            voted,
            unsynced_votes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Returns the ticket that the next write will get.
    pub(super) fn next_ticket(&self) -> u64 {
        self.next_ticket
    }

    /// Returns the ticket for a write, which must then be added.
    pub(super) fn allocate_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket - 1
    }

    /// Records the term and vote of the next write. Returns true if they changed: the write must then be added with
    /// `is_vote`.
    pub(super) fn set_vote(&mut self, term: u64, vote: u64) -> bool {
        let is_vote = (term, vote) != self.voted;
        self.voted = (term, vote);
        self.unsynced_votes += usize::from(is_vote);
        is_vote
    }

    /// Returns true if a change of term or vote is not durable yet.
    pub(super) fn has_unsynced_vote(&self) -> bool {
        self.unsynced_votes > 0
    }

    /// Adds a write.
    pub(super) fn add(&mut self, write: PendingSync) {
        assert!(self.writes.back().is_none_or(|w| w.ticket < write.ticket));
        self.writes.push_back(write);
    }

    /// Removes the writes up to `ticket`, and those directly after it that need no sync. Returns the work that waited
    /// for them. If one of them was a Ready, the stall timer restarts for the next write.
    pub(super) fn finish(&mut self, ticket: u64, now_ms: u64) -> SyncedWrites {
        let mut synced = SyncedWrites::default();
        let is_synced = |write: &mut PendingSync| write.ticket <= ticket || !write.on_disk;
        while let Some(write) = self.writes.pop_front_if(is_synced) {
            self.unsynced_votes -= usize::from(write.is_vote);
            synced.ready = write.ready.or(synced.ready);
            synced.release = write.release.or(synced.release);
            synced.install = write.install.or(synced.install);
            synced.messages.extend(write.messages);
        }
        if synced.ready.is_some() {
            self.restart_timer(now_ms);
        }
        synced
    }

    /// Restarts the stall timer of the oldest write, because the log begins that write only now, or was paused with
    /// this member.
    pub(super) fn restart_timer(&mut self, now_ms: u64) {
        if let Some(write) = self.writes.front_mut() {
            write.started_ms = now_ms;
        }
    }

    /// Returns true if the oldest write has waited for its sync for `limit_ms` or longer.
    pub(super) fn is_stalled(&self, now_ms: u64, limit_ms: u64) -> bool {
        let oldest = self.writes.front();
        oldest.is_some_and(|write| now_ms >= write.started_ms + limit_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(syncs: &mut PendingSyncs, on_disk: bool, is_vote: bool) {
        let ticket = syncs.allocate_ticket();
        syncs.add(PendingSync {
            ticket,
            on_disk,
            ready: Some(10 * ticket),
            release: None,
            install: None,
            is_vote,
            messages: vec![raftpb::Message {
                index: Some(ticket),
                ..raftpb::Message::default()
            }],
            started_ms: 0,
        });
    }

    #[test]
    fn a_sync_covers_earlier_writes_and_those_after_it_that_need_none() {
        let mut syncs = PendingSyncs::new((1, 0));
        for on_disk in [true, true, false, true, false] {
            add(&mut syncs, on_disk, false);
        }
        assert_eq!(syncs.finish(0, 5).ready, None);
        assert!(syncs.is_stalled(100, 100));
        let synced = syncs.finish(2, 5);
        assert_eq!((synced.ready, synced.messages.len()), (Some(30), 3));
        assert!(!syncs.is_stalled(104, 100) && syncs.is_stalled(105, 100));
        assert_eq!(syncs.finish(4, 6).ready, Some(50));
        assert_eq!(syncs.len(), 0);
    }

    #[test]
    fn a_vote_is_unsynced_until_its_write_is_durable() {
        let mut syncs = PendingSyncs::new((1, 2));
        assert!(!syncs.set_vote(1, 2) && !syncs.has_unsynced_vote());
        assert!(syncs.set_vote(2, 2) && syncs.has_unsynced_vote());
        add(&mut syncs, true, true);
        assert!(!syncs.set_vote(2, 2));
        add(&mut syncs, true, false);
        syncs.finish(1, 0);
        assert!(!syncs.has_unsynced_vote());
    }
}
