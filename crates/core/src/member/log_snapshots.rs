//! WAL snapshots: small files after which older log segments are removed. And compaction of the log in memory.
use bytes::Bytes;
use prost::Message as _;
use quorate_proto::raftpb;
use quorate_wal::{Batch, SnapshotMark};

use super::Member;
use super::pending_syncs::PendingSync;
use crate::ClusterMember;
use crate::actions::{LogEvent, SnapshotToSave};
use crate::raft_conversion::conf_state_from_raft;

/// Divisor of the size of the kept log. The log may exceed its size by the quotient before it is compacted.
const COMPACT_SLACK_DIVISOR: usize = 4;
/// Divisor of the room on the disk. The quotient is the size of the entries that triggers a snapshot, unless it is
/// below [`TIGHT_LOG_BYTES`].
const DISK_ROOM_DIVISOR: u64 = 4;
const TIGHT_LOG_BYTES: u64 = 2 << 20;

/// Positions of the last snapshot and of the last compaction, and the reasons for the next snapshot.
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
    /// Applied index at the last compaction of the log in memory.
    compacted_at: u64,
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
            compacted_at: 0,
        }
    }

    /// Adds the size of entries written to the log.
    pub(super) fn add_log_bytes(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// Records the index of a received snapshot whose record is handed to the write-ahead log.
    pub(super) fn set_last_mark(&mut self, index: u64) {
        self.last_mark = index;
    }

    /// Records an applied configuration change.
    pub(super) fn set_conf_index(&mut self, index: u64) {
        self.conf_index = index;
    }

    /// Makes an installed snapshot at `index` the last snapshot and the last compaction of the log.
    pub(super) fn skip_to(&mut self, index: u64) {
        self.conf_index = index;
        self.last_index = index;
        self.compacted_at = index;
    }

    /// Makes a snapshot due as soon as this index is durable in the backend.
    pub(super) fn force(&mut self, index: u64) {
        self.forced = Some(index);
    }

    /// Returns true if a forced snapshot waits until the backend has flushed more.
    pub(super) fn needs_flush(&self, durable_index: u64) -> bool {
        self.forced.is_some_and(|index| durable_index < index)
    }
}

impl Member {
    /// Starts a WAL snapshot at the backend's durable index, if it is forced or the log since the last one has
    /// enough entries or bytes. Waits while a snapshot is saved or installed, or a configuration change is unflushed.
    pub(super) fn snapshot_when_due(&mut self) {
        let durable = self.stores.backend.durable();
        let entries = durable.index.saturating_sub(self.log_snapshots.last_index);
        let forced = self.log_snapshots.forced;
        let is_forced = forced.is_some_and(|index| durable.index >= index) && entries > 0;
        let log_bytes_max = self
            .config
            .bounds
            .snapshot_log_bytes
            .min(self.log_room_bytes());
        let due = is_forced
            || entries > self.config.snapshot_count
            || entries > 0 && self.log_snapshots.log_bytes > log_bytes_max;
        // The snapshot stores the current configuration, so it must wait until the last change of it is durable.
        if self.log_snapshots.is_saving
            || !due
            || self.log_snapshots.conf_index > durable.index
            || self.is_installing()
        {
            return;
        }
        let members: Vec<_> = self.stores.cluster.members().collect();
        let conf_state = conf_state_from_raft(self.node.store().conf_state());
        let body = snapshot_body(durable.index, durable.term, conf_state, &members);
        self.actions.notices.push(LogEvent::SnapshotTriggered {
            index: durable.index,
            before: self.log_snapshots.last_index,
            is_forced,
        });
        self.log_snapshots
            .forced
            .take_if(|index| *index <= durable.index);
        self.log_snapshots.is_saving = true;
        self.log_snapshots.log_bytes = 0;
        self.actions.save_snapshots.push(SnapshotToSave {
            index: durable.index,
            term: durable.term,
            body,
        });
    }

    /// Makes a snapshot due at the applied index, so that the log's closed segments are released. They are not kept for followers.
    #[doc(hidden)]
    pub fn force_snapshot(&mut self) {
        self.log_snapshots.force(self.applied.index);
        self.catch_up.lose_wal_until(self.applied.index);
    }

    /// Returns the size of the entries that the disk has room for. On a nearly full disk the log is kept short.
    pub(super) fn log_room_bytes(&self) -> u64 {
        (self.shared_status.disk_room() / DISK_ROOM_DIVISOR).max(TIGHT_LOG_BYTES)
    }

    /// Handles a snapshot file that is durable under its name: records the snapshot in the write-ahead log, so that
    /// older segments can be released. Skips a snapshot of this member if a received one has overtaken it.
    pub fn handle_snapshot_saved(&mut self, index: u64, term: u64) {
        // The file of a received snapshot has its own WAL record waiting, which this call releases.
        if self.finish_saving_snapshot(index, term) {
            return;
        }
        self.log_snapshots.is_saving = false;
        // A received snapshot may be newer than this one. In the WAL, an older snapshot record must not follow a newer
        // one.
        if index <= self.log_snapshots.last_mark || self.is_installing() {
            return;
        }
        self.note_saved_snapshot(index);
        let ticket = self.pending_syncs.allocate_ticket();
        self.actions.persist.push(Batch {
            ticket,
            entries: Vec::new(),
            hard_state: None,
            snapshot: Some(SnapshotMark { index, term }),
            must_sync: true,
        });
        self.pending_syncs.add(PendingSync {
            ticket,
            on_disk: true,
            ready: None,
            release: Some(index),
            install: None,
            is_vote: false,
            messages: Vec::new(),
            started_ms: self.now_ms,
        });
    }

    /// Records and logs that the WAL snapshot at `index` is on disk.
    fn note_saved_snapshot(&mut self, index: u64) {
        self.log_snapshots.last_index = index;
        self.log_snapshots.last_mark = index;
        self.actions.notices.push(LogEvent::SnapshotSaved { index });
        self.version_monitor.clear_required(index);
    }

    /// Removes the older entries from the log in memory, if enough were applied since the last time or the log is too large.
    pub(super) fn compact_log(&mut self) {
        let is_due =
            self.applied.index >= self.log_snapshots.compacted_at + self.config.bounds.trim_entries;
        // A few large entries count as much as many small ones.
        let bytes = self.catchup_bytes();
        let bytes_max = bytes.saturating_add(bytes / COMPACT_SLACK_DIVISOR);
        if !is_due && self.node.store().entry_bytes() <= bytes_max {
            return;
        }
        self.log_snapshots.compacted_at = self.applied.index;
        self.update_kept_entries();
        let point = self.default_compact_index();
        let point = point.min(self.catch_up.memory_kept_after());
        self.node.mut_store().compact(point);
        self.trim_retained_entries();
    }

    /// Returns the index up to which the log in memory exceeds its limits.
    pub(super) fn default_compact_index(&self) -> u64 {
        let log = self.node.store();
        let entries = self.config.catchup_entries;
        log.compact_point(self.applied.index, entries, self.catchup_bytes())
    }

    /// Returns the maximum size of the applied entries in memory, in bytes.
    fn catchup_bytes(&self) -> usize {
        match self.is_single_member() {
            true => self.config.bounds.alone_bytes,
            false => self.config.bounds.catchup_bytes,
        }
    }
}

/// Encodes the body of a snapshot file: position, configuration, and members as JSON.
pub(super) fn snapshot_body(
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
