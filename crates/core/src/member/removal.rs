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

use super::Member;
use crate::actions::LogEvent;
use crate::memory_log::MemoryLog;
use crate::raft_conversion::conf_change_type;

#[derive(Debug, Default)]
pub(super) struct PendingRemovals {
    /// Index up to which committed entries were scanned.
    scanned_index: u64,
    /// Ticket of the write that makes a committed removal durable, with the index of the first such removal. Until it
    /// is synced, nothing is applied.
    unsynced: Option<(u64, u64)>,
    own: Option<SelfRemoval>,
    /// True if this member believes a peer that it was removed, and has not told its driver yet.
    pub(super) is_rejected: bool,
}

/// Removal of this leader, which the next leader must write to its log.
#[derive(Debug)]
struct SelfRemoval {
    /// Several entries if several callers requested the removal.
    entries: Vec<Entry>,
    /// Time after which no caller waits for it.
    ends_ms: u64,
    /// Time of the next proposal. It is repeated until it is applied, because it may be lost.
    next_ms: u64,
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

impl Member {
    /// Returns true if committed entries must wait.
    pub(super) fn is_apply_blocked(&self) -> bool {
        self.is_waiting_for_disk() || self.long_writes.is_running()
    }

    /// Returns true if a received snapshot is not installed yet, or the commit of a removal is not durable yet.
    pub(super) fn is_waiting_for_disk(&self) -> bool {
        self.is_installing() || self.pending_removals.unsynced.is_some()
    }

    /// Sends the commit index to all other members, now that the commit of a removal is durable. The removed member
    /// gets it too, because the removal is not applied yet.
    pub(super) fn broadcast_commit(&mut self) {
        if self.is_leader() {
            self.node.raft.bcast_append();
        }
    }

    /// Takes the entries that remove this member out of `entries`, and returns them with the id of the best next
    /// leader. Returns `None` if there are none, or if no other member can lead.
    pub(super) fn take_self_removal(&self, entries: &mut Vec<Entry>) -> Option<(Vec<Entry>, u64)> {
        let own = self.config.member_id.0;
        let next_leader = self.best_transferee()?;
        let is_own = |e: &mut Entry| removed_member(e) == Some(own);
        let removals: Vec<Entry> = entries.extract_if(.., is_own).collect();
        (!removals.is_empty()).then_some((removals, next_leader))
    }

    /// Transfers leadership to member `to`, and keeps `entries`, which remove this member, for the next leader.
    pub(super) fn transfer_before_removal(&mut self, entries: Vec<Entry>, to: u64) {
        if let Some(removal) = &mut self.pending_removals.own {
            // One transfer is enough, even if it failed.
            return removal.entries.extend(entries);
        }
        self.pending_removals.own = Some(SelfRemoval {
            entries,
            ends_ms: self.now_ms + self.config.request_timeout_ms(),
            next_ms: self.now_ms,
        });
        if self.node.raft.lead_transferee.is_none() {
            let notice = LogEvent::HandsOverToLeave { to };
            self.actions.notices.push(notice);
            self.node.transfer_leader(to);
        }
    }

    /// Proposes the removal of this member after the leader transfer, whoever leads then. Repeats the proposal every
    /// election timeout, until it is applied, its callers have timed out, or it is in the log of this member as the
    /// leader.
    ///
    /// A leader rejects member changes until it has applied the entries that were in its log when it was elected. So
    /// the proposal waits until an entry of the current term is applied here, by when the leader should have done the
    /// same.
    pub(super) fn propose_self_removal(&mut self) {
        let Some(removal) = &mut self.pending_removals.own else {
            return;
        };
        let now_ms = self.now_ms;
        let own = self.config.member_id.0;
        if now_ms > removal.ends_ms || self.stores.cluster.is_removed(own) {
            self.pending_removals.own = None;
            return;
        }
        let raft = &self.node.raft;
        let is_settled = raft.lead_transferee.is_none() && raft.leader_id != 0;
        if now_ms < removal.next_ms || !is_settled || self.applied.term != raft.term {
            return;
        }
        removal.next_ms = now_ms + self.config.election_timeout_ms();
        let entries = removal.entries.clone();
        if !self.is_leader() {
            // If it is lost, it is proposed again.
            let _ = self.forward(entries);
        } else if self.append_conf_changes(entries) {
            self.pending_removals.own = None;
        }
    }
}

/// Returns the id of the member that the entry removes, or `None` if it is not a removal.
fn removed_member(entry: &Entry) -> Option<u64> {
    if entry.get_entry_type() != EntryType::EntryConfChange {
        return None;
    }
    let change = ConfChange::decode(entry.data.clone()).ok()?;
    let is_removal = conf_change_type(&change) == Some(ConfChangeType::ConfChangeRemoveNode);
    is_removal.then_some(change.node_id.unwrap_or(0))
}
