//! Passes messages of other members to the raft loop.
use std::path::PathBuf;

use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_transport::Receiver;

use super::member_list_probe::MemberListProbe;
use crate::queue::{Event, Queue};
use crate::storage::snapshot::SnapshotReceiver;

/// Puts received messages into the raft loop's queue.
pub(crate) struct PeerMessageHandler {
    pub(crate) queue: Queue,
    pub(crate) snapshot_receiver: SnapshotReceiver,
    pub(crate) member_list_probe: MemberListProbe,
    /// True if the end of the leader's process starts an election.
    pub(crate) elects_early: bool,
}

impl Receiver for PeerMessageHandler {
    fn messages(&self, messages: Vec<Message>) -> usize {
        let (messages, dropped) = without_snapshots(messages);
        let messages = self.member_list_probe.hold_proposals(messages);
        dropped + self.queue.push_messages(messages)
    }

    fn snapshot(&self, message: Message, image: PathBuf) {
        self.snapshot_receiver.receive(message, &image, None);
    }

    fn unreachable(&self, id: MemberId) {
        self.queue.push_unreachable(id);
    }

    fn gone(&self, id: MemberId) {
        if self.elects_early {
            self.queue.push_gone(id);
        }
    }

    fn snapshot_sent(&self, id: MemberId, ok: bool) {
        self.queue.push(Event::SnapshotSent { id, ok });
    }

    fn rejected_by(&self, id: MemberId) {
        self.queue.push_rejection(id);
    }

    fn contacted(&self, id: MemberId, urls: Vec<String>) {
        self.member_list_probe.probe_if_unknown(id, urls);
    }
}

/// Removes all snapshot messages, which come without an image on this path.
///
/// Returns the other messages, and the number removed. If such a snapshot got into the log, this member could not start
/// again, because it would have no state.
fn without_snapshots(mut messages: Vec<Message>) -> (Vec<Message>, usize) {
    let count = messages.len();
    messages.retain(|message| message.r#type() != MessageType::MsgSnap);
    let dropped = count - messages.len();
    if dropped > 0 {
        tracing::warn!(
            count = dropped,
            "rejected Raft snapshots that carry no database"
        );
    }
    (messages, dropped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_message_without_an_image_is_dropped() {
        let of = |kind: MessageType| Message {
            r#type: Some(kind.into()),
            ..Message::default()
        };
        let kinds = [
            MessageType::MsgApp,
            MessageType::MsgSnap,
            MessageType::MsgHeartbeat,
        ];
        let (left, strays) = without_snapshots(kinds.map(of).to_vec());
        assert_eq!(left, [kinds[0], kinds[2]].map(of));
        assert_eq!(strays, 1);
    }
}
