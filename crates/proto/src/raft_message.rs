//! Access to the snapshot of a Raft message.
use crate::raftpb::{Message, SnapshotMetadata};

impl Message {
    /// Returns the metadata of the message's snapshot, if it has one.
    pub fn snapshot_metadata(&self) -> Option<&SnapshotMetadata> {
        self.snapshot.as_ref()?.metadata.as_ref()
    }

    /// Returns the index of the last entry that the message's snapshot covers, or 0 if it has no snapshot.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_metadata().map_or(0, SnapshotMetadata::index)
    }
}
