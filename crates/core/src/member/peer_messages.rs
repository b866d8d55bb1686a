//! Messages from other members: which ones are rejected, and how raft gets the others.
use std::collections::BTreeMap;

use quorate_proto::{MemberId, raftpb};
use raft::StateRole;
use raft::eraftpb::MessageType;

use super::Member;
use super::pending_proposals::Forwarded;
use crate::actions::LogEvent;
use crate::message_validation::{self, RejectReason};
use crate::raft_conversion::message_to_raft;
use crate::reconfig_check::ActivePeers;

/// The last rejection of a message, so that repeated ones are logged only once.
#[derive(Debug, Default)]
pub(super) struct LastRejection {
    last: Option<(u64, RejectReason)>,
}

impl Member {
    /// Handles messages from other members, in the order in which they arrived.
    ///
    /// Before a `MsgSnap` is passed here, its image or the database loaded from it must be durable. Messages that no
    /// member should send are dropped.
    pub fn handle_messages(&mut self, mut messages: Vec<raftpb::Message>) {
        if self.has_failed() {
            return;
        }
        message_validation::sort_appends(&mut messages);
        for message in messages {
            let from = message.from.unwrap_or(0);
            let snapshot_index = message.snapshot_index();
            let result = self.handle_message(message);
            if let Err(why) = result {
                self.reject(from, why);
            } else {
                self.last_rejection.last = None;
            }
            // Raft does not say whether it has accepted a snapshot. This call keeps the files if it has.
            if snapshot_index != 0 {
                self.handle_snapshot_rejected(snapshot_index);
            }
        }
        // The messages may have made a leader known, through which this member can now publish its name and URLs.
        if !self.has_failed() && !self.is_suspended() {
            self.publish_when_due();
        }
        self.process_ready();
    }

    /// Asks the driver to delete the files of a received snapshot, unless raft has accepted one with this index and
    /// still needs it: the same one may arrive twice.
    pub fn handle_snapshot_rejected(&mut self, index: u64) {
        if !self.is_snapshot_wanted(index) {
            self.actions.unused_images.push(index);
        }
    }

    /// Validates one message and passes it to raft, or keeps it until raft can handle it. Some messages are dropped
    /// without an error.
    fn handle_message(&mut self, mut message: raftpb::Message) -> Result<(), RejectReason> {
        let cluster = &self.stores.cluster;
        let own = self.config.member_id;
        let kind = message_validation::validate(&message, own, |id| cluster.is_removed(id))?;
        if !self.may_communicate_with(message.from()) {
            // After a restore, a peer is not heard until its history is known. That is no reason for a warning.
            return match self.data_loss.is_ignored(message.from()) {
                true => Err(RejectReason::OtherHistory),
                false => Ok(()),
            };
        }
        self.check_sender(&message)?;
        // Dropped without an error: messages of a peer that is not known to share this history, and all messages while
        // this member is suspended because it has lost its files.
        if !self.admit_by_lineage(&message) || self.is_suspended() {
            return Ok(());
        }
        // Likewise: messages to a new initial member that must check the sender's member list first, and stale
        // rejections.
        if !self.admit_message(&message) || self.is_outdated_rejection(kind, &message) {
            return Ok(());
        }
        self.check_against_log(kind, &message)?;
        if kind == raftpb::MessageType::MsgHeartbeat {
            self.limit_heartbeat_commit(&mut message);
            if message.term() >= self.node.raft.term {
                self.catch_up.note_heartbeat(&message);
            }
        }
        let is_leader = self.is_leader();
        let message = message_to_raft(message).ok_or(RejectReason::UnknownType)?;
        // Failover and leader priorities must see these messages before raft changes its state.
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                self.handle_leader_contact(message.term);
            }
            MessageType::MsgRequestVote => self.give_up_silent_leader(),
            MessageType::MsgTimeoutNow => self.note_transfer(message.from),
            MessageType::MsgRequestPreVote if !self.admit_pre_vote(&message) => return Ok(()),
            _ => {}
        }
        if kind == raftpb::MessageType::MsgApp && message.term == self.node.raft.term {
            self.handle_leader_append(message.commit);
        }
        match message.get_msg_type() {
            MessageType::MsgPropose => self.handle_forwarded(Forwarded {
                bound_term: (message.term != 0).then_some(message.term),
                entries: message.entries.into(),
                ends_ms: self.now_ms + self.config.request_timeout_ms(),
            }),
            // Too much is unflushed, so new entries are dropped. The leader sends them again, as after a lost message,
            // and its heartbeats still arrive.
            MessageType::MsgAppend if !message.entries.is_empty() && self.is_flush_far_behind() => {
            }
            // Raft would drop the request, so it waits for this leader's first commit.
            MessageType::MsgReadIndex if is_leader && !self.node.raft.commit_to_current_term() => {
                if self.pending_read_index.len() < self.config.bounds.early_reads {
                    self.pending_read_index.push(message);
                }
            }
            MessageType::MsgReadIndex if is_leader => self.step_read_index(message),
            // Raft would forward this message with its term, which panics. No member sends it.
            MessageType::MsgTransferLeader if !is_leader => {}
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                self.step_follower_response(message);
            }
            _ => {
                // Raft rejects only responses of unknown members, which are useless.
                let _ = self.node.step(message);
            }
        }
        Ok(())
    }

    /// Keeps a heartbeat from advancing the commit index, unless this log ends with an entry of the sender's term.
    ///
    /// A heartbeat commits the entries that this member has acknowledged, without comparing them. If the member was
    /// restarted from an older copy of its data, it may have other entries at those indexes. Appends are safe, because
    /// they commit only entries that match.
    fn limit_heartbeat_commit(&self, heartbeat: &mut raftpb::Message) {
        let log = &self.node.raft.raft_log;
        if log.last_term() != heartbeat.term() {
            heartbeat.commit = Some(heartbeat.commit().min(log.committed));
        }
    }

    /// Rejects unknown members if this leader is the only voter: none can have been added without its knowledge, so the
    /// sender belongs to another cluster, and its term could depose this leader. Messages without a term cannot do that,
    /// and pass.
    fn check_sender(&self, message: &raftpb::Message) -> Result<(), RejectReason> {
        let from = message.from();
        let is_only_voter = self.is_caught_up_leader() && self.is_sole_voter();
        let is_unknown = self.stores.cluster.member(from).is_none();
        if is_only_voter && is_unknown && message.term() > 0 {
            Err(RejectReason::UnknownSender)
        } else {
            Ok(())
        }
    }

    /// Returns true if a follower rejects an append at an index that it has already acknowledged. The caller then drops
    /// the rejection, so that this leader does not send the acknowledged entries again.
    ///
    /// Usually the rejection is just old. Otherwise the follower has lost these entries, and sending them again would
    /// hide that. Without them, the follower gets heartbeats that commit entries which it lacks, detects the loss, and
    /// stops.
    ///
    /// Source: raft v3.7.0 tracker/progress.go `MaybeDecrTo`. Raft 0.7.0 lacks this check.
    fn is_outdated_rejection(&self, kind: raftpb::MessageType, message: &raftpb::Message) -> bool {
        let is_rejection = kind == raftpb::MessageType::MsgAppResp && message.reject == Some(true);
        if !is_rejection || !self.is_leader() || message.term() != self.node.raft.term {
            return false;
        }
        let progress = self.node.raft.prs().get(message.from());
        progress.is_some_and(|p| p.matched > 0 && message.index() <= p.matched)
    }

    /// Rejects messages that refer to entries beyond this log (`Ahead`), or that contradict committed entries
    /// (`Conflict`). They would crash raft, or change committed entries.
    ///
    /// Also rejects messages that cannot be handled while applying is blocked (`Busy`): snapshots, further entries once
    /// the log in memory is full, and `MsgTimeoutNow` during the installation of a snapshot or the sync of a removal.
    ///
    /// For the detection of lost data, each append is recorded, and a valid heartbeat discards the evidence of earlier
    /// `Ahead` rejections.
    fn check_against_log(
        &mut self,
        kind: raftpb::MessageType,
        message: &raftpb::Message,
    ) -> Result<(), RejectReason> {
        use raftpb::MessageType as T;
        let raft = &self.node.raft;
        let term = message.term.unwrap_or(0);
        let index = message.index.unwrap_or(0);
        let last = raft.raft_log.last_index();
        match kind {
            // Only the current leader must have all acknowledged entries. After a crash, a former leader may lack
            // entries that others stored before it did.
            T::MsgAppResp
                if raft.state == StateRole::Leader
                    && term == raft.term
                    && message.reject != Some(true)
                    && index > last =>
            {
                Err(RejectReason::Ahead)
            }
            T::MsgHeartbeat if term >= raft.term => {
                if message.commit() > last || self.commits_other_entry(message) {
                    return Err(RejectReason::Ahead);
                }
                self.data_loss.clear_evidence(RejectReason::Ahead);
                Ok(())
            }
            T::MsgApp if term >= raft.term => {
                self.data_loss.record_append(message);
                let committed = raft.raft_log.committed;
                let conflicts = |e: &raftpb::Entry| {
                    let index = e.index.unwrap_or(0);
                    let term = e.term.unwrap_or(0);
                    let kept = raft.raft_log.term(index).ok().filter(|t| *t != 0);
                    kept.is_some_and(|kept| kept != term)
                };
                let known = message
                    .entries
                    .iter()
                    .take_while(|e| e.index.unwrap_or(0) <= committed);
                let has_room = self.node.store().entry_bytes() < self.config.bounds.backlog_bytes;
                if known.into_iter().any(conflicts) {
                    Err(RejectReason::Conflict)
                } else if !message.entries.is_empty() && !has_room && self.is_apply_blocked() {
                    Err(RejectReason::Busy)
                } else {
                    Ok(())
                }
            }
            T::MsgSnap if self.is_apply_blocked() => Err(RejectReason::Busy),
            T::MsgTimeoutNow if self.is_waiting_for_disk() => Err(RejectReason::Busy),
            _ => Ok(()),
        }
    }

    /// Counts and logs a rejected message, and checks whether it shows that this member has lost data.
    fn reject(&mut self, from: u64, why: RejectReason) {
        self.shared_status.count_rejected_message();
        if self.last_rejection.last != Some((from, why)) {
            self.last_rejection.last = Some((from, why));
            self.actions
                .notices
                .push(LogEvent::MessageRefused { from, why });
        }
        self.check_data_loss(from, why);
    }

    /// Handles an unreachable member: the last messages to it may be lost.
    pub fn handle_unreachable(&mut self, id: MemberId) {
        self.node.report_unreachable(id.0);
        self.process_ready();
    }

    /// Sets the active connections to other members, with their start times in milliseconds of the member's clock.
    /// Others are inactive, and so is a peer that reports that it cannot vote.
    pub fn set_active_peers(&mut self, mut active_since_ms: BTreeMap<MemberId, u64>) {
        self.note_links(&active_since_ms);
        active_since_ms.retain(|id, _| !self.is_peer_suspended(*id));
        self.active_peers = ActivePeers(active_since_ms);
        self.track_absences();
    }
}
