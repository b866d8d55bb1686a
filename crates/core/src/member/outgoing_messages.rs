//! Messages to other members: which ones go at once, and which ones wait for the log.
use quorate_proto::raftpb;
use raft::eraftpb::{Message, MessageType};

use super::Member;
use super::reads::restore_request_id;
use crate::raft_conversion::message_from_raft;

impl Member {
    /// Sends the messages that may go now, and returns those that must wait for the log. Drops those to removed members
    /// and to members with another history. `after_log` is true for raft's persisted messages.
    ///
    /// While a change of term or vote is not durable, all messages wait: a member that forgot it could lead the same
    /// term twice. Otherwise, only members that do not lead wait, with acknowledgements of entries, vote requests and
    /// votes.
    pub(super) fn send(&mut self, messages: Vec<Message>, after_log: bool) -> Vec<raftpb::Message> {
        let mut delayed = Vec::new();
        for mut message in messages {
            if self.stores.cluster.is_removed(message.to)
                || !self.data_loss.may_communicate_with(message.to, self.now_ms)
            {
                if message.get_msg_type() == MessageType::MsgSnapshot {
                    self.outgoing_snapshots.add_unsent(message.to);
                }
                continue;
            }
            let kind = message.get_msg_type();
            if kind == MessageType::MsgReadIndexResp {
                restore_request_id(&mut message);
            }
            if kind == MessageType::MsgTimeoutNow {
                self.note_transfer(message.from);
            }
            let is_withheld = self.pending_removals.withhold_commit(&mut message);
            let waits =
                self.pending_syncs.has_unsynced_vote() || after_log && must_follow_sync(kind);
            if kind == MessageType::MsgSnapshot {
                self.send_snapshot(message, waits);
                continue;
            }
            let message = message_from_raft(message);
            let to = if waits || is_withheld {
                &mut delayed
            } else {
                &mut self.actions.send
            };
            push_message(to, message);
        }
        delayed
    }
}

/// Returns true if this type of message, from a member that does not lead, must wait until the log is synced.
fn must_follow_sync(kind: MessageType) -> bool {
    !matches!(
        kind,
        MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgPropose
            | MessageType::MsgReadIndex
            | MessageType::MsgTransferLeader
    )
}

/// Appends a message to `to`. A successful `MsgAppResp` replaces the last message instead, if that is one to the same
/// leader in the same term, with no higher index.
pub(super) fn push_message(to: &mut Vec<raftpb::Message>, message: raftpb::Message) {
    let kind = Some(raftpb::MessageType::MsgAppResp.into());
    let is_acknowledgement = |m: &raftpb::Message| m.r#type == kind && m.reject != Some(true);
    if is_acknowledgement(&message)
        && let Some(last) = to.last_mut()
        && is_acknowledgement(last)
        && (last.to, last.term) == (message.to, message.term)
        && last.index <= message.index
    {
        *last = message;
    } else {
        to.push(message);
    }
}
