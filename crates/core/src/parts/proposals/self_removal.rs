//! The removal of a leader, which transfers its leadership first. `raft_node/removal.rs` has the reason.
use quorate_backend::Applied;
use raft::eraftpb::Entry;

use super::Proposals;
use crate::Cluster;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::{self, RaftNode};

/// Removal of this leader, which the next leader must write to its log.
#[derive(Debug)]
pub(super) struct SelfRemoval {
    /// Several entries if several callers requested the removal.
    entries: Vec<Entry>,
    /// Time after which no caller waits for it.
    ends_ms: u64,
    /// Time of the next proposal. It is repeated until it is applied, because it may be lost.
    next_ms: u64,
}

impl Proposals {
    /// Transfers leadership to member `to`, and keeps `entries`, which remove this member, for the next leader.
    pub(super) fn transfer_before_removal(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        entries: Vec<Entry>,
        to: u64,
    ) {
        if let Some(removal) = &mut self.self_removal {
            // One transfer is enough, even if it failed.
            return removal.entries.extend(entries);
        }
        self.self_removal = Some(SelfRemoval {
            entries,
            ends_ms: cx.now_ms + cx.settings.request_timeout_ms(),
            next_ms: cx.now_ms,
        });
        if !node.is_transferring() {
            let notice = LogEvent::HandsOverToLeave { to };
            cx.log(notice);
            node.transfer_leader(to);
        }
    }

    /// Proposes the removal of this member after the leader transfer, whoever leads then. Repeats the proposal every
    /// election timeout, until it is applied, its callers have timed out, or it is in the log of this member as the
    /// leader.
    ///
    /// A leader rejects member changes until it has applied the entries that were in its log when it was elected. So
    /// the proposal waits until an entry of the current term is applied here, by when the leader should have done the
    /// same.
    pub(crate) fn propose_self_removal(
        &mut self,
        cx: &Context,
        node: &mut RaftNode,
        cluster: &Cluster,
        applied: Applied,
    ) {
        let Some(removal) = &mut self.self_removal else {
            return;
        };
        let now_ms = cx.now_ms;
        let own = cx.settings.member_id.0;
        if now_ms > removal.ends_ms || cluster.is_removed(own) {
            self.self_removal = None;
            return;
        }
        let raft = node.raft();
        let is_settled = raft.lead_transferee.is_none() && raft.leader_id != 0;
        if now_ms < removal.next_ms || !is_settled || applied.term != raft.term {
            return;
        }
        removal.next_ms = now_ms + cx.settings.election_timeout_ms();
        let entries = removal.entries.clone();
        if !node.is_leader() {
            // If it is lost, it is proposed again.
            let _ = node.forward(cx, entries);
        } else if node.append_conf_changes(cx, entries) {
            self.self_removal = None;
        }
    }
}

/// Takes the entries that remove this member out of `entries`, and returns them with the id of the best next
/// leader. Returns `None` if there are none, or if no other member can lead.
pub(super) fn take_self_removal(
    cx: &Context,
    node: &RaftNode,
    peers: &Peers,
    entries: &mut Vec<Entry>,
) -> Option<(Vec<Entry>, u64)> {
    let own = cx.settings.member_id.0;
    let next_leader = peers.best_transferee(cx, node)?;
    let is_own = |e: &mut Entry| raft_node::removed_member(e) == Some(own);
    let removals: Vec<Entry> = entries.extract_if(.., is_own).collect();
    (!removals.is_empty()).then_some((removals, next_leader))
}
