//! Messages to other members: which ones go at once, and which ones wait for the log.
//!
//! Followers do not acknowledge a new commit index, because under light load each message wakes a thread, which costs more than the work.
use quorate_proto::raftpb;
use raft::eraftpb::{Message, MessageType};

use super::RaftNode;
use super::read_index::restore_request_id;
use crate::Stores;
use crate::parts::context::Context;
use crate::raft_conversion::message_from_raft;

/// Term, index and commit index of a follower's last acknowledgement of entries; `None` after a rejection.
#[derive(Debug, Default)]
pub(super) struct LastAcknowledgement(Option<(u64, u64, u64)>);

impl LastAcknowledgement {
    /// Records a response to an append. Returns true if it repeats the previous acknowledgement with only a higher
    /// commit index. The caller then drops it, because the leader does not wait for it.
    ///
    /// This is safe even if the previous acknowledgement was lost. The leader then appends again after a heartbeat,
    /// without raising the commit index, and the response to that is sent.
    fn is_repeated_by(&mut self, response: &Message) -> bool {
        if response.reject {
            self.0 = None;
            return false;
        }
        let previous = self
            .0
            .replace((response.term, response.index, response.commit));
        let Some((term, index, commit)) = previous else {
            return false;
        };
        term == response.term && index == response.index && commit < response.commit
    }
}

impl RaftNode {
    /// Sends the messages that may go now, and returns those that must wait for the log. `after_log` is true for raft's
    /// persisted messages. Drops acknowledgements that only repeat an earlier one, and messages to members that are
    /// removed, or for which `may_send` returns false. A dropped snapshot is reported to
    /// raft as failed.
    ///
    /// While a change of term or vote is not durable, all messages wait: a member that forgot it could lead the same
    /// term twice. Otherwise, only members that do not lead wait, with acknowledgements of entries, vote requests and
    /// votes.
    ///
    /// Some messages are changed on the way:
    /// - A proposal that is bound to a term has it in `log_term`, because raft allows none in `term`. It is moved
    ///   there.
    /// - A heartbeat gets the index after which entries are kept for other members.
    /// - A ReadIndex response gets back the follower's own request id.
    /// - The commit of a member's removal is hidden until it is durable, or else the message waits for that.
    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        messages: Vec<Message>,
        after_log: bool,
        may_send: impl Fn(u64) -> bool,
    ) -> Vec<raftpb::Message> {
        let mut delayed = Vec::new();
        for mut message in messages {
            if stores.cluster.is_removed(message.to) || !may_send(message.to) {
                if message.get_msg_type() == MessageType::MsgSnapshot {
                    self.unsent_snapshots.push(message.to);
                }
                continue;
            }
            let kind = message.get_msg_type();
            if kind == MessageType::MsgAppendResponse
                && self.last_acknowledgement.is_repeated_by(&message)
            {
                continue;
            }
            if kind == MessageType::MsgPropose {
                message.term = std::mem::take(&mut message.log_term);
            }
            if kind == MessageType::MsgHeartbeat {
                self.catch_up.tell(&mut message);
            }
            if kind == MessageType::MsgReadIndexResp {
                restore_request_id(&mut message);
            }
            if kind == MessageType::MsgTimeoutNow {
                self.note_transfer(cx, message.from);
            }
            let is_withheld = self.pending_removals.withhold_commit(&mut message);
            let waits =
                self.pending_syncs.has_unsynced_vote() || after_log && must_follow_sync(kind);
            if kind == MessageType::MsgSnapshot {
                self.send_snapshot(cx, stores, message, waits);
                continue;
            }
            let message = message_from_raft(message);
            let to = if waits || is_withheld {
                &mut delayed
            } else {
                &mut cx.output.send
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
/// leader in the same term, with no higher index: the newer acknowledgement includes the older one.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_confirmation_of_a_new_commit_index_is_left_out() {
        let mut last = LastAcknowledgement::default();
        for (term, index, commit, reject, is_left_out) in [
            (2, 7, 6, false, false),
            (2, 7, 7, false, true),
            (2, 7, 7, false, false),
            (2, 9, 8, false, false),
            (3, 9, 9, false, false),
            (3, 12, 9, false, false),
            (3, 12, 10, true, false),
            (3, 12, 11, false, false),
        ] {
            let response = Message {
                term,
                index,
                commit,
                reject,
                ..Message::default()
            };
            assert_eq!(last.is_repeated_by(&response), is_left_out, "{response:?}");
        }
    }
}
