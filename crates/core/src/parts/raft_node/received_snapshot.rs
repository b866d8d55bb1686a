//! Received snapshots: their way into the log, and their installation in place of the old stores.
//!
//! The received file is durable before its `MsgSnap` goes to raft, like any other message. If raft accepts it, the next `Ready`
//! has the snapshot; otherwise the driver, which is the server's raft loop, removes the file. Each step gives the driver some
//! work, and its report starts the next one:
//!
//! | when | function | work for the driver |
//! |---|---|---|
//! | the member processes that `Ready` | `reset_log`, `save_received_snapshot` | write a small file with the snapshot's index and term |
//! | that file is durable | `finish_saving_snapshot` | write the snapshot's mark to the log |
//! | the mark is durable | `start_install` | replace the database, and restore stores from it (`node/src/storage/snapshot/receiver.rs`) |
//! | the stores are restored | [`Member::handle_installed`](crate::Member::handle_installed) | close the old stores |
//!
//! If a member is killed while it installs a snapshot, the next start (`node/src/data_dir/bootstrap.rs`) finds one of these states:
//!
//! | state found | killed | action |
//! |---|---|---|
//! | image or received database with a temporary name | before it was complete and durable | deletes it and continues with the old state |
//! | image or received database, no mark in the log | before the snapshot file and the mark were durable | deletes it and continues with the old state |
//! | mark in the log, older database, received database | before the database was replaced | renames the received database over the old one |
//! | mark in the log, older database, image | before the database was replaced | replaces the database with one made from the image |
//! | mark in the log, database at its index | after that | continues, and deletes a remaining image or received database |
//! | mark in the log, older database, neither of the two | never | fails |
//!
//! A received database needs no image. It gets its final name when it is completely synced, including the applied index
//! and term. An image gets its name at the same point: before raft knows of the snapshot. The received database then
//! replaces the old one with a single rename. `driver/image/received.rs` has the names and the work on these files.
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::Backend;
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::raftpb;
use quorate_wal::Batch;
use raft::eraftpb::Snapshot;

use super::RaftNode;
use crate::ClusterMember;
use crate::output::{SnapshotInstall, SnapshotToSave};
use crate::parts::context::Context;
use crate::parts::raft_node::memory_log::EntryId;
use crate::raft_conversion::conf_state_from_raft;

/// Progress of a received snapshot: first its file is saved, then its mark is written to the log, and then it replaces
/// the stores.
#[derive(Default)]
pub(super) struct ReceivedSnapshot {
    /// Position of the snapshot whose file is being saved, with the batch that contains its mark, and later batches.
    /// The log may not refer to the file before, so all of them must wait.
    saving: Option<(EntryId, Vec<Batch>)>,
    /// Position of a snapshot until its mark in the log is durable.
    unsynced: Option<EntryId>,
    /// Position of a snapshot whose mark is durable, and that the stores do not contain yet.
    installing: Option<EntryId>,
    /// Key index that came with the message of an accepted snapshot, and the log index of that snapshot.
    key_index: Option<(u64, KeyIndexBuilder)>,
}

impl ReceivedSnapshot {
    /// Records a snapshot that raft has accepted.
    pub(super) fn receive(&mut self, position: EntryId) {
        self.unsynced = Some(position);
    }

    /// Keeps a log batch and returns `None` while the file of a received snapshot is being saved. Otherwise returns the
    /// batch, which may be written.
    pub(super) fn hold_back(&mut self, batch: Batch) -> Option<Batch> {
        let Some((_, batches)) = &mut self.saving else {
            return Some(batch);
        };
        batches.push(batch);
        None
    }

    /// Ends the saving of the snapshot file at `position`. Returns the log batches that waited for it, or `None` if it
    /// is not the file of the received snapshot.
    fn finish_saving(&mut self, position: EntryId) -> Option<Vec<Batch>> {
        let saved = self.saving.take_if(|(saving, _)| *saving == position);
        saved.map(|(_, batches)| batches)
    }

    /// Returns true if raft has accepted a snapshot that is not installed yet.
    fn is_pending(&self) -> bool {
        self.unsynced.is_some() || self.installing.is_some()
    }

    /// Returns true if raft has accepted a snapshot with this index that is not installed yet.
    fn has_index(&self, index: u64) -> bool {
        let pending = [self.unsynced, self.installing];
        pending.into_iter().flatten().any(|p| p.index == index)
    }
}

impl RaftNode {
    /// Takes the key index that came with the snapshot to install.
    pub(crate) fn take_key_index(&mut self, install: SnapshotInstall) -> Option<KeyIndexBuilder> {
        let kept = &mut self.received_snapshot.key_index;
        let (_, key_index) = kept.take_if(|(index, _)| *index == install.index)?;
        Some(key_index)
    }

    /// Returns true if a received snapshot is not in the stores yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.received_snapshot.is_pending()
    }

    /// Returns true if raft has accepted the received snapshot with this index, and the stores do not contain it yet.
    pub(crate) fn is_snapshot_wanted(&self, index: u64) -> bool {
        let unstable = self.raw.snap().map(|s| s.get_metadata().index);
        unstable == Some(index) || self.received_snapshot.has_index(index)
    }

    /// Clears the log in memory and continues it after a received snapshot. Returns the position of the snapshot, or
    /// `None` and does nothing if the snapshot is empty.
    pub(super) fn reset_log(&mut self, snapshot: &Snapshot) -> Option<EntryId> {
        let metadata = snapshot.get_metadata();
        let position = EntryId {
            index: metadata.index,
            term: metadata.term,
        };
        if position.index == 0 {
            return None;
        }
        let conf_state = metadata.get_conf_state().clone();
        self.raw.mut_store().reset(position, conf_state);
        Some(position)
    }

    /// Asks the driver to save the snapshot file of a received snapshot. `batch` records the snapshot in the log, and
    /// is held back until the file is durable.
    pub(super) fn save_received_snapshot(
        &mut self,
        cx: &mut Context,
        position: EntryId,
        batch: Batch,
    ) {
        let EntryId { index, term } = position;
        let conf_state = conf_state_from_raft(self.raw.store().conf_state());
        // The file lists no members: the received database has them, and those known here may be outdated.
        let body = snapshot_body(index, term, conf_state, &[]);
        self.received_snapshot.saving = Some((position, vec![batch]));
        cx.output
            .save_snapshots
            .push(SnapshotToSave { index, term, body });
    }

    /// Releases the log batches that waited for a saved snapshot file. Returns false, and does nothing, if the file
    /// does not belong to the received snapshot.
    pub(crate) fn finish_saving_snapshot(
        &mut self,
        cx: &mut Context,
        index: u64,
        term: u64,
    ) -> bool {
        let position = EntryId { index, term };
        let Some(batches) = self.received_snapshot.finish_saving(position) else {
            return false;
        };
        cx.output.persist.extend(batches);
        true
    }

    /// Asks the driver to install a received snapshot, now that it is durably recorded in the log. The old backend
    /// gives up its file's path, which the new database takes over.
    pub(super) fn start_install(&mut self, cx: &mut Context, backend: &Backend, position: EntryId) {
        let EntryId { index, term } = position;
        // Raft treats the snapshot as applied from now on, so that it can vote and lead. Later entries wait in the backlog.
        self.raw.advance_apply_to(index);
        self.received_snapshot.unsynced = None;
        self.received_snapshot.installing = Some(position);
        // A defragmentation under way must not put the old state back in the place of the new one.
        backend.release_path();
        cx.output.install = Some(SnapshotInstall { index, term });
    }

    /// Keeps the key index of the received snapshot at `index` for its installation, if raft has accepted that snapshot.
    pub(crate) fn keep_key_index(&mut self, index: u64, key_index: KeyIndexBuilder) {
        if self.is_snapshot_wanted(index) {
            self.received_snapshot.key_index = Some((index, key_index));
        }
    }

    /// Returns the position of the snapshot that the driver was asked to install.
    pub(crate) fn snapshot_to_install(&self) -> Option<EntryId> {
        self.received_snapshot.installing
    }

    /// Records that the stores contain the received snapshot at `position`.
    pub(crate) fn finish_install(&mut self, position: EntryId) {
        self.received_snapshot.installing = None;
        // The same snapshot may have arrived again during the installation.
        let kept = &mut self.received_snapshot.key_index;
        kept.take_if(|(index, _)| *index <= position.index);
        self.compacted_at = position.index;
        self.raw.mut_store().set_snapshot_at(Some(position));
    }
}

/// Encodes the body of a snapshot file: position, configuration, and members as JSON.
pub(crate) fn snapshot_body(
    index: u64,
    term: u64,
    conf_state: raftpb::ConfState,
    members: &[&ClusterMember],
) -> Bytes {
    let json = serde_json::to_vec(members).expect("members are plain data");
    let snapshot = raftpb::Snapshot {
        data: Some(json.into()),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state),
            index: Some(index),
            term: Some(term),
        }),
    };
    snapshot.encode_to_vec().into()
}

/// Updates a snapshot message to the position of the received state, which may be newer. Returns false if the received
/// state is older.
///
/// `index`, `term` and `conf_state` come from its `meta` table. A newer state is valid: its sender had applied these
/// entries, so they are committed.
pub fn update_snapshot_metadata(
    message: &mut raftpb::Message,
    index: u64,
    term: u64,
    conf_state: raftpb::ConfState,
) -> bool {
    let snapshot = message.snapshot.get_or_insert_default();
    let metadata = snapshot.metadata.get_or_insert_default();
    let message_index = metadata.index.unwrap_or(0);
    if index > message_index {
        *metadata = raftpb::SnapshotMetadata {
            conf_state: Some(conf_state),
            index: Some(index),
            term: Some(term),
        };
    }
    index >= message_index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_wait_for_the_file_of_their_snapshot() {
        let batch = |ticket| Batch {
            ticket,
            entries: Vec::new(),
            hard_state: None,
            snapshot: None,
            must_sync: true,
        };
        let position = |index| EntryId { index, term: 2 };
        let mut snapshot = ReceivedSnapshot::default();
        assert!(snapshot.hold_back(batch(1)).is_some());
        snapshot.receive(position(9));
        snapshot.saving = Some((position(9), vec![batch(2)]));
        assert!(snapshot.hold_back(batch(3)).is_none());
        assert!(snapshot.finish_saving(position(8)).is_none());
        let batches = snapshot.finish_saving(position(9)).unwrap();
        assert_eq!(batches.iter().map(|b| b.ticket).collect::<Vec<_>>(), [2, 3]);
        assert!(snapshot.hold_back(batch(4)).is_some());
        assert!(snapshot.is_pending() && snapshot.has_index(9) && !snapshot.has_index(8));
    }
}
