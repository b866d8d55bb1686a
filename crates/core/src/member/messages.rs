//! Raft messages from other members.
use quorate_proto::raftpb;
use raft::eraftpb::MessageType;

use super::Member;
use crate::message_validation;
use crate::message_validation::RejectReason;
use crate::parts::proposals::Forwarded;
use crate::parts::storage;
use crate::raft_conversion::message_to_raft;

impl Member {
    /// Handles messages from other members, in the order in which they arrived.
    ///
    /// Before a `MsgSnap` is passed here, its image or the database loaded from it must be durable. Messages that no
    /// member should send are dropped.
    pub fn handle_messages(&mut self, mut messages: Vec<raftpb::Message>) {
        if self.cx.has_failed() {
            return;
        }
        message_validation::sort_appends(&mut messages);
        for message in messages {
            let from = message.from.unwrap_or(0);
            let snapshot_index = message.snapshot_index();
            match self.handle_message(message) {
                Ok(()) => self.guard.forget_rejection(),
                Err(why) => {
                    let (guard, cx, view) = self.split_guard();
                    guard.reject(cx, view, from, why);
                }
            }
            // Raft does not say whether it has accepted a snapshot. This call keeps the files if it has.
            if snapshot_index != 0 {
                self.handle_snapshot_rejected(snapshot_index);
            }
        }
        // The messages may have made a leader known, through which this member can now publish its name and URLs.
        if !self.cx.has_failed() && !self.guard.is_suspended() {
            self.publish_when_due();
        }
        self.process_ready();
    }

    /// Validates one message and passes it to raft, or keeps it until raft can handle it. Some messages are dropped
    /// without an error.
    fn handle_message(&mut self, mut message: raftpb::Message) -> Result<(), RejectReason> {
        let has_published = self.membership.has_published();
        let (guard, cx, view) = self.split_guard();
        let Some(kind) = guard.admit(cx, view, &message, has_published)? else {
            return Ok(());
        };
        self.peers.note_message(message.from());
        if kind == raftpb::MessageType::MsgHeartbeat {
            self.node.receive_heartbeat(&mut message);
        }
        let message = message_to_raft(message).ok_or(RejectReason::UnknownType)?;
        // Elections must see a message before raft changes its state.
        if !self
            .elections
            .observe_message(&mut self.cx, &mut self.node, &message)
        {
            return Ok(());
        }
        self.replay.observe_message(&self.cx, &self.node, &message);
        match message.get_msg_type() {
            MessageType::MsgPropose => {
                let forwarded = Forwarded {
                    bound_term: (message.term != 0).then_some(message.term),
                    entries: message.entries.into(),
                    ends_ms: self.cx.now_ms + self.cx.settings.request_timeout_ms(),
                };
                self.proposals.handle_forwarded(
                    &mut self.cx,
                    &mut self.node,
                    &self.stores.backend,
                    &self.applying,
                    &self.peers,
                    forwarded,
                );
            }
            // Too much is unflushed, so new entries are dropped. The leader sends them again, as after a lost message,
            // and its heartbeats still arrive.
            MessageType::MsgAppend
                if !message.entries.is_empty()
                    && storage::is_flush_far_behind(&self.cx, &self.stores.backend) => {}
            MessageType::MsgReadIndex if self.node.is_leader() => self
                .reads
                .handle_read_index_request(&mut self.cx, &mut self.node, message),
            _ => self.node.step(&self.cx, message),
        }
        Ok(())
    }
}
