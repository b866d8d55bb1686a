//! Removal of members, so that the remaining ones can continue without them.
//!
//! Raft counts votes by the configuration that a member has applied. A member that forgets that a removal is committed,
//! for example after a power loss, needs the vote of the removed member. Four rules keep a cluster from waiting for
//! that vote forever:
//!
//! - A removal is applied only after its commit is durable. Only then is the removed member rejected.
//! - Before that, a leader tells no other member of the commit. A removed member does not campaign, and votes for no
//!   shorter log than its own.
//! - A removed member runs until it is rejected, and votes for members that do not know of its removal. The server ensures this.
//! - A leader that is to be removed transfers leadership first. Its log may be longer than those of the others, so that
//!   it could vote for none of them.
//!
//! One case remains. A member that is elected with its own removal in its log applies the removal as soon as it
//! commits, and its messages about the commit may be lost. If it has entries that no other member has, the others need
//! the votes of all of them until all know of the commit.
//!
//! Differs from etcd, where all four cases can leave a cluster without a leader for good.
use prost::Message as _;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::RaftNode;
use crate::parts::raft_node::memory_log::MemoryLog;
use crate::raft_conversion::conf_change_type;

#[derive(Debug, Default)]
pub(super) struct PendingRemovals {
    /// Index up to which committed entries were scanned.
    scanned_index: u64,
    /// Ticket of the write that makes a committed removal durable, with the index of the first such removal. Until it
    /// is synced, nothing is applied.
    unsynced: Option<(u64, u64)>,
}

impl PendingRemovals {
    /// Creates the state. `durable_commit` is the highest commit index that is known to be durable.
    pub(super) fn new(durable_commit: u64) -> Self {
        Self {
            scanned_index: durable_commit,
            ..Self::default()
        }
    }

    /// Scans the entries committed since the last call for the removal of another member.
    ///
    /// Returns true if there is one: the next log write, with `ticket`, must then make the commit index durable. The
    /// removal of this member (`own`) does not need that, because applying it rejects no other member.
    pub(super) fn scan_committed(
        &mut self,
        log: &MemoryLog,
        committed: u64,
        own: u64,
        ticket: u64,
    ) -> bool {
        let removes_another = |entry: &&Entry| removed_member(entry).is_some_and(|id| id != own);
        let removal = log
            .entries_between(self.scanned_index, committed)
            .find(removes_another);
        self.scanned_index = self.scanned_index.max(committed);
        if let Some(removal) = removal {
            let first_removal_index = match self.unsynced {
                Some((_, earlier_index)) => earlier_index,
                None => removal.index,
            };
            self.unsynced = Some((ticket, first_removal_index));
        }
        removal.is_some()
    }

    /// Lowers the commit index in a message to below a removal whose commit is not durable yet. Returns true if the
    /// message cannot be changed that way, and must wait for the sync instead.
    pub(super) fn withhold_commit(&self, message: &mut Message) -> bool {
        let Some((_, removal_index)) = self.unsynced else {
            return false;
        };
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                message.commit = message.commit.min(removal_index - 1);
                false
            }
            // The receiver would treat this index as committed.
            MessageType::MsgReadIndexResp => message.index >= removal_index,
            _ => false,
        }
    }

    /// Handles the sync of all writes up to a ticket. Returns true if it made the commit of a removal durable.
    pub(super) fn finish_sync(&mut self, ticket: u64) -> bool {
        self.unsynced
            .take_if(|(awaited, _)| *awaited <= ticket)
            .is_some()
    }
}

impl RaftNode {
    /// Returns true if a received snapshot is not installed yet, or the commit of a removal is not durable yet.
    pub(crate) fn is_waiting_for_disk(&self) -> bool {
        self.is_installing() || self.pending_removals.unsynced.is_some()
    }

    /// Sends the commit index to all other members, now that the commit of a removal is durable. The removed member
    /// gets it too, because the removal is not applied yet.
    pub(super) fn broadcast_commit(&mut self) {
        if self.is_leader() {
            self.raw.raft.bcast_append();
        }
    }
}

/// Returns the id of the member that the entry removes, or `None` if it is not a removal.
pub(crate) fn removed_member(entry: &Entry) -> Option<u64> {
    if entry.get_entry_type() != EntryType::EntryConfChange {
        return None;
    }
    let change = ConfChange::decode(entry.data.clone()).ok()?;
    let is_removal = conf_change_type(&change) == Some(ConfChangeType::ConfChangeRemoveNode);
    is_removal.then_some(change.node_id.unwrap_or(0))
}
