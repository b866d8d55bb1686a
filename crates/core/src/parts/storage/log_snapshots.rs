//! WAL snapshots: small files after which older log segments are removed.
use super::Storage;
use crate::Stores;
use crate::output::{LogEvent, SnapshotToSave};
use crate::parts::context::Context;
use crate::parts::raft_node::{self, RaftNode};
use crate::raft_conversion::conf_state_from_raft;

/// Position of the last snapshot, and the reasons for the next snapshot.
#[derive(Debug)]
pub(super) struct LogSnapshots {
    last_index: u64,
    /// Index of the newest snapshot mark that was handed to the log. A received snapshot also has one.
    last_mark: u64,
    is_saving: bool,
    /// Size of the entries written to the log since the last snapshot, in bytes.
    log_bytes: u64,
    /// Index that the next snapshot must reach, even if only few entries were written since the last one.
    forced: Option<u64>,
    /// Index of the last applied configuration change. The configuration in a snapshot must be the one at its index, so
    /// no snapshot is made before this one.
    conf_index: u64,
}

impl LogSnapshots {
    /// Creates the state. `last_index` is the index of the last snapshot, and `log_bytes` the size of the entries after
    /// it.
    pub(super) fn new(last_index: u64, log_bytes: u64) -> Self {
        Self {
            last_index,
            last_mark: last_index,
            is_saving: false,
            log_bytes,
            forced: None,
            conf_index: 0,
        }
    }

    /// Makes an installed snapshot at `index` the last snapshot.
    pub(super) fn skip_to(&mut self, index: u64) {
        self.conf_index = index;
        self.last_index = index;
    }

    /// Returns true if a forced snapshot waits until the backend has flushed more.
    pub(super) fn needs_flush(&self, durable_index: u64) -> bool {
        self.forced.is_some_and(|index| durable_index < index)
    }
}

impl Storage {
    /// Starts a WAL snapshot at the backend's durable index, if it is forced or the log since the last one has
    /// enough entries or bytes. Waits while a snapshot is saved or installed, or a configuration change is unflushed.
    pub(crate) fn snapshot_when_due(&mut self, cx: &mut Context, node: &RaftNode, stores: &Stores) {
        let durable = stores.backend.durable();
        let entries = durable.index.saturating_sub(self.log_snapshots.last_index);
        let forced = self.log_snapshots.forced;
        let is_forced = forced.is_some_and(|index| durable.index >= index) && entries > 0;
        let log_bytes_max = cx
            .settings
            .thresholds
            .snapshot_log_bytes
            .min(cx.log_room_bytes());
        let due = is_forced
            || entries > cx.settings.snapshot_count
            || entries > 0 && self.log_snapshots.log_bytes > log_bytes_max;
        // The snapshot stores the current configuration, so it must wait until the last change of it is durable.
        if self.log_snapshots.is_saving
            || !due
            || self.log_snapshots.conf_index > durable.index
            || node.is_installing()
        {
            return;
        }
        let members: Vec<_> = stores.cluster.members().collect();
        let conf_state = conf_state_from_raft(node.store().conf_state());
        let body = raft_node::snapshot_body(durable.index, durable.term, conf_state, &members);
        cx.log(LogEvent::SnapshotTriggered {
            index: durable.index,
            before: self.log_snapshots.last_index,
            is_forced,
        });
        self.log_snapshots
            .forced
            .take_if(|index| *index <= durable.index);
        self.log_snapshots.is_saving = true;
        self.log_snapshots.log_bytes = 0;
        cx.output.save_snapshots.push(SnapshotToSave {
            index: durable.index,
            term: durable.term,
            body,
        });
    }

    /// Adds the size of entries written to the log.
    pub(crate) fn add_log_bytes(&mut self, bytes: u64) {
        self.log_snapshots.log_bytes += bytes;
    }

    /// Records the index of a received snapshot whose record is handed to the write-ahead log.
    pub(crate) fn set_last_mark(&mut self, index: u64) {
        self.log_snapshots.last_mark = index;
    }

    /// Records an applied configuration change.
    pub(crate) fn set_conf_index(&mut self, index: u64) {
        self.log_snapshots.conf_index = index;
    }

    /// Makes a snapshot due as soon as this index is durable in the backend.
    pub(crate) fn force_snapshot_at(&mut self, index: u64) {
        self.log_snapshots.forced = Some(index);
    }

    /// Records and logs that the file of the WAL snapshot at `index` is on disk. Returns false if a received snapshot has overtaken
    /// it: in the WAL, an older snapshot record must not follow a newer one.
    pub(crate) fn finish_wal_snapshot(
        &mut self,
        cx: &mut Context,
        node: &RaftNode,
        index: u64,
    ) -> bool {
        self.log_snapshots.is_saving = false;
        if index <= self.log_snapshots.last_mark || node.is_installing() {
            return false;
        }
        self.log_snapshots.last_index = index;
        self.log_snapshots.last_mark = index;
        cx.log(LogEvent::SnapshotSaved { index });
        true
    }
}
