//! Snapshots that a leader sends to followers. `catch_up.rs` keeps the log for them meanwhile.
//!
//! If a follower needs entries that are no longer kept, raft creates a `MsgSnap` at the applied index. The member passes
//! each such message of a `Ready` to `send_snapshot`, which puts it into `Output::send`, and a read transaction into
//! `Output::images`. The server encodes and sends that state (`node/src/storage/snapshot/sender.rs`), and reports the result to
//! [`Member::handle_snapshot_sent`](crate::Member::handle_snapshot_sent).
use quorate_proto::MemberId;
use raft::SnapshotStatus;
use raft::eraftpb::Message;

use super::RaftNode;
use crate::Stores;
use crate::output::SnapshotSource;
use crate::parts::context::Context;
use crate::raft_conversion::message_from_raft;
use crate::v2_store::snapshot_data;

impl RaftNode {
    /// Sends a snapshot message with a read transaction of the current state. Reports it as failed instead if it would
    /// have to wait until a new term or vote is durable (`waits`), or if the state at its index cannot be read.
    pub(super) fn send_snapshot(
        &mut self,
        cx: &mut Context,
        stores: &Stores,
        mut message: Message,
        waits: bool,
    ) {
        let to = message.to;
        let index = message.get_snapshot().get_metadata().index;
        let is_current = index == stores.backend.applied().index;
        match stores.backend.read() {
            Ok(state) if is_current && !waits => {
                self.catch_up.note_snapshot(to, index);
                // etcd before 3.7 needs the members in the message itself, in the format of its v2 store.
                let cluster = &stores.cluster;
                let data = snapshot_data(cluster.members(), cluster.removed(), cluster.version());
                message.mut_snapshot().data = data.into();
                cx.output.images.push(SnapshotSource {
                    to: MemberId(to),
                    index,
                    state,
                });
                cx.output.send.push(message_from_raft(message));
            }
            // Raft sends another one after the follower's next heartbeat response.
            _ => self.unsent_snapshots.push(to),
        }
    }

    /// Tells raft of the end of sending a snapshot to a member.
    pub(crate) fn report_snapshot(&mut self, id: MemberId, has_arrived: bool) {
        let status = if has_arrived {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raw.report_snapshot(id.0, status);
    }
}
