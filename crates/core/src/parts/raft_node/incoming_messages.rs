//! Messages and proposals on their way into raft.
use quorate_proto::raftpb;
use raft::eraftpb::{Entry, Message, MessageType};

use super::RaftNode;
use crate::parts::context::Context;

impl RaftNode {
    /// Keeps a heartbeat from advancing the commit index, unless this log ends with an entry of the sender's term.
    ///
    /// A heartbeat commits the entries that this member has acknowledged, without comparing them. If the member was
    /// restarted from an older copy of its data, it may have other entries at those indexes. Appends are safe, because
    /// they commit only entries that match.
    fn limit_heartbeat_commit(&self, heartbeat: &mut raftpb::Message) {
        let log = &self.raw.raft.raft_log;
        if log.last_term() != heartbeat.term() {
            heartbeat.commit = Some(heartbeat.commit().min(log.committed));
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
    pub(crate) fn is_outdated_rejection(
        &self,
        kind: raftpb::MessageType,
        message: &raftpb::Message,
    ) -> bool {
        let is_rejection = kind == raftpb::MessageType::MsgAppResp && message.reject == Some(true);
        if !is_rejection || !self.is_leader() || message.term() != self.raw.raft.term {
            return false;
        }
        let progress = self.raw.raft.prs().get(message.from());
        progress.is_some_and(|p| p.matched > 0 && message.index() <= p.matched)
    }

    /// Passes entries to raft as a `MsgPropose`. A leader appends them, and a follower forwards them to the leader.
    ///
    /// The message names this member as its sender, whoever proposed them: the proposer may lead now, and would ignore
    /// a message from itself. Returns false if raft drops them.
    pub(crate) fn forward(&mut self, cx: &Context, entries: Vec<Entry>) -> bool {
        self.forward_in_term(cx, entries, 0)
    }

    /// Passes entries to raft as [`Self::forward`] does, bound to `term` unless that is 0. Raft does not allow a term in a
    /// proposal, so it travels in `log_term`, and [`Self::send`] moves it to `term`.
    pub(crate) fn forward_in_term(&mut self, cx: &Context, entries: Vec<Entry>, term: u64) -> bool {
        let mut message = Message {
            from: cx.settings.member_id.0,
            log_term: term,
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        self.raw.step(message).is_ok()
    }

    /// Passes a message of another member to raft.
    pub(crate) fn step(&mut self, cx: &Context, message: Message) {
        let kind = message.get_msg_type();
        if kind == MessageType::MsgTimeoutNow {
            self.note_transfer(cx, message.from);
        }
        match kind {
            // Raft would forward this message with its term, which panics. No member sends it.
            MessageType::MsgTransferLeader if !self.is_leader() => {}
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                self.step_follower_response(cx, message);
            }
            _ => {
                // Raft rejects only responses of unknown members, which are useless.
                let _ = self.raw.step(message);
            }
        }
    }

    /// Prepares a heartbeat for raft, and takes in which entries its leader keeps for other members.
    pub(crate) fn receive_heartbeat(&mut self, heartbeat: &mut raftpb::Message) {
        self.limit_heartbeat_commit(heartbeat);
        if heartbeat.term() >= self.raw.raft.term {
            self.catch_up.note_heartbeat(heartbeat);
        }
    }
}
