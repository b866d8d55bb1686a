//! Snapshots that a leader sends to followers, and the log that it keeps for them meanwhile.
//!
//! If a follower needs entries that are no longer in memory, raft creates a `MsgSnap` at the applied index. The member passes
//! each such message of a `Ready` to `send_snapshot`, which puts it into `Actions::send`, and a read transaction into
//! `Actions::images`. The server encodes and sends that state (`node/src/storage/snapshot/sender.rs`), and reports the result to
//! [`Member::handle_snapshot_sent`].
use std::collections::BTreeMap;

use quorate_proto::MemberId;
use raft::eraftpb::Message;
use raft::{ProgressTracker, SnapshotStatus};

use super::Member;
use crate::actions::SnapshotSource;
use crate::raft_conversion::message_from_raft;
use crate::v2_store::snapshot_data;

/// Time for which the log after a sent snapshot is kept, in milliseconds. Source: etcd v3.7.1 releaseDelayAfterSnapshot.
const RELEASE_DELAY_MS: u64 = 30_000;
/// Maximum time for which the log is kept while a snapshot is being sent, in milliseconds.
const SNAPSHOT_SEND_MS_MAX: u64 = 30 * 60 * 1_000;

/// Snapshots on their way to followers.
#[derive(Debug, Default)]
pub(super) struct OutgoingSnapshots {
    /// Snapshots that are being sent, or that the follower has only just received, by follower.
    sending: BTreeMap<u64, OutgoingSnapshot>,
    /// Followers to which a snapshot could not be sent. Raft does not know of it yet.
    unsent: Vec<u64>,
}

#[derive(Debug)]
struct OutgoingSnapshot {
    /// Index of the snapshot, or of a later entry that the follower has.
    index: u64,
    /// Time until which the log after it is kept.
    ends_ms: u64,
}

impl OutgoingSnapshots {
    /// Returns the number of snapshots for which the log is kept.
    pub(super) fn len(&self) -> usize {
        self.sending.len()
    }

    /// Returns the number of snapshots that could not be sent.
    pub(super) fn unsent_len(&self) -> usize {
        self.unsent.len()
    }

    /// Adds a snapshot that is being sent.
    pub(super) fn add(&mut self, to: u64, index: u64, now_ms: u64) {
        let ends_ms = now_ms + SNAPSHOT_SEND_MS_MAX;
        self.sending.insert(to, OutgoingSnapshot { index, ends_ms });
    }

    /// Adds a follower to which a snapshot could not be sent.
    pub(super) fn add_unsent(&mut self, to: u64) {
        self.unsent.push(to);
    }

    /// Removes and returns the followers to which a snapshot could not be sent.
    pub(super) fn take_unsent(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.unsent)
    }

    /// Handles the end of sending a snapshot to follower `to`. After a success (`ok`), the entries after the snapshot
    /// are kept for at most `RELEASE_DELAY_MS`; after a failure, no longer.
    fn finish(&mut self, to: u64, ok: bool, now_ms: u64) {
        if !ok {
            self.sending.remove(&to);
        } else if let Some(snapshot) = self.sending.get_mut(&to) {
            snapshot.ends_ms = snapshot.ends_ms.min(now_ms + RELEASE_DELAY_MS);
        }
    }

    /// Drops snapshots that take too long, and those whose follower has caught up: it has all entries up to its
    /// snapshot and up to `compact_index`.
    fn expire(&mut self, followers: &ProgressTracker, compact_index: u64, now_ms: u64) {
        self.sending.retain(|id, snapshot| {
            // A follower that was removed needs no entries.
            let matched = followers
                .get(*id)
                .map_or(u64::MAX, |progress| progress.matched);
            let is_behind = matched < snapshot.index.max(compact_index);
            // Entries that the follower has received since the snapshot need not be kept any more.
            snapshot.index = snapshot.index.max(matched);
            is_behind && now_ms < snapshot.ends_ms
        });
    }

    /// Returns the index after which the log is kept, or `None` if no snapshot needs it.
    pub(super) fn first_index(&self) -> Option<u64> {
        self.sending.values().map(|s| s.index).min()
    }
}

impl Member {
    /// Sends a snapshot message with a read transaction of the current state. Reports it as failed instead if it would
    /// have to wait until a new term or vote is durable (`waits`), or if the state at its index cannot be read.
    pub(super) fn send_snapshot(&mut self, mut message: Message, waits: bool) {
        let to = message.to;
        let index = message.get_snapshot().get_metadata().index;
        let is_current = index == self.stores.backend.applied().index;
        match self.stores.backend.read() {
            Ok(state) if is_current && !waits => {
                self.outgoing_snapshots.add(to, index, self.now_ms);
                // etcd before 3.7 needs the members in the message itself, in the format of its v2 store.
                let cluster = &self.stores.cluster;
                let data = snapshot_data(cluster.members(), cluster.removed(), cluster.version());
                message.mut_snapshot().data = data.into();
                self.actions.images.push(SnapshotSource {
                    to: MemberId(to),
                    index,
                    state,
                });
                self.actions.send.push(message_from_raft(message));
            }
            // Raft sends another one after the follower's next heartbeat response.
            _ => self.outgoing_snapshots.add_unsent(to),
        }
    }

    /// Handles the end of sending a snapshot to a member. `ok` is true if the snapshot has arrived.
    pub fn handle_snapshot_sent(&mut self, id: MemberId, ok: bool) {
        self.outgoing_snapshots.finish(id.0, ok, self.now_ms);
        let status = if ok {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.node.report_snapshot(id.0, status);
        self.process_ready();
    }

    /// Stops keeping the log for snapshots that take too long, and for those whose follower has caught up; for all of
    /// them if this member does not lead. The log is kept until then because the follower needs the entries that were
    /// written during the transfer, or it would need another snapshot at once.
    pub(super) fn expire_outgoing_snapshots(&mut self) {
        if self.outgoing_snapshots.len() == 0 {
            return;
        }
        if !self.is_leader() {
            return self.outgoing_snapshots.sending.clear();
        }
        let compact_index = self.default_compact_index();
        let followers = self.node.raft.prs();
        self.outgoing_snapshots
            .expire(followers, compact_index, self.now_ms);
    }
}

#[cfg(test)]
mod tests {
    use raft::Changer;
    use raft::eraftpb::ConfChangeSingle;

    use super::*;

    /// Returns the progress of member 2, which has no entries yet.
    fn followers() -> ProgressTracker {
        let mut followers = ProgressTracker::new(10);
        let addition = ConfChangeSingle {
            node_id: 2,
            ..ConfChangeSingle::default()
        };
        let (conf, changes) = Changer::new(&followers).simple(&[addition]).unwrap();
        followers.apply_conf(conf, changes, 1);
        followers
    }

    #[test]
    fn the_log_is_kept_until_the_follower_has_caught_up() {
        let mut followers = followers();
        let mut snapshots = OutgoingSnapshots::default();
        snapshots.add(2, 100, 0);
        snapshots.finish(2, true, 50);
        for (matched, first_index) in [(0, Some(100)), (110, Some(110)), (120, None)] {
            followers.get_mut(2).unwrap().matched = matched;
            snapshots.expire(&followers, 120, 60);
            assert_eq!(snapshots.first_index(), first_index);
        }
    }

    #[test]
    fn the_log_is_not_kept_for_ever() {
        let followers = followers();
        let mut snapshots = OutgoingSnapshots::default();
        snapshots.add(2, 100, 0);
        snapshots.finish(2, true, 50);
        snapshots.expire(&followers, 120, 49 + RELEASE_DELAY_MS);
        assert_eq!(snapshots.len(), 1);
        snapshots.expire(&followers, 120, 50 + RELEASE_DELAY_MS);
        assert_eq!(snapshots.len(), 0);
    }
}
