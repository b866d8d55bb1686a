//! The driver's reports about snapshots: those of the WAL, sent ones and received ones.
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::{MemberId, raftpb};
use quorate_wal::SnapshotMark;

use super::{Member, store_handles};
use crate::Stores;
use crate::output::{FailureKind, LogEvent, PeerChange};
use crate::parts::membership;

impl Member {
    /// Asks the driver to delete the files of a received snapshot, unless raft has accepted one with this index and
    /// still needs it: the same one may arrive twice.
    pub fn handle_snapshot_rejected(&mut self, index: u64) {
        if !self.node.is_snapshot_wanted(index) {
            self.cx.output.unused_images.push(index);
        }
    }

    /// Makes a snapshot due at the applied index, so that the log's closed segments are released. They are not kept for followers.
    pub fn force_snapshot(&mut self) {
        self.storage
            .force_snapshot_at(self.applying.applied().index);
        self.node.lose_wal_until(self.applying.applied().index);
    }

    /// Handles a snapshot file that is durable under its name: records the snapshot in the write-ahead log, so that
    /// older segments can be released. Skips a snapshot of this member if a received one has overtaken it.
    pub fn handle_snapshot_saved(&mut self, index: u64, term: u64) {
        // The file of a received snapshot has its own WAL record waiting, which this call releases.
        if self.node.finish_saving_snapshot(&mut self.cx, index, term) {
            return self.storage.set_last_mark(index);
        }
        if self
            .storage
            .finish_wal_snapshot(&mut self.cx, &self.node, index)
        {
            self.membership.clear_required_version(index);
            self.node
                .write_snapshot_mark(&mut self.cx, SnapshotMark { index, term });
        }
    }

    /// Handles the `MsgSnap` of a received snapshot. `key_index` was built while its rows arrived. It is kept for the
    /// installation if raft accepts the snapshot, and dropped otherwise.
    pub fn handle_snapshot_received(
        &mut self,
        message: raftpb::Message,
        key_index: Option<KeyIndexBuilder>,
    ) {
        let index = message.snapshot_index();
        self.handle_messages(vec![message]);
        if let Some(key_index) = key_index {
            self.node.keep_key_index(index, key_index);
        }
    }

    /// Replaces all stores with those of an installed snapshot. Returns the old ones, which the caller may close later.
    ///
    /// Readers, leases, users, alarms, members, applied index and configuration change at once. Then the member applies
    /// the entries that were committed meanwhile. If the new stores have the wrong applied index, the member fails and
    /// returns them.
    ///
    /// The new auth store adopts the readers of the old one. Their tokens stay valid if the auth revision is unchanged.
    ///
    /// # Panics
    /// Panics if no installation was requested.
    pub fn handle_installed(&mut self, stores: Stores) -> Stores {
        let position = self
            .node
            .snapshot_to_install()
            .expect("installing was asked for");
        let applied = stores.backend.applied();
        if applied.index != position.index {
            self.cx.fail_member(
                FailureKind::Snapshot,
                format!(
                    "Raft snapshot {} was received with the state of entry {}",
                    position.index, applied.index
                ),
            );
            return stores;
        }
        self.node.finish_install(position);
        let applied_before = self.applying.applied().index;
        let mut old = std::mem::replace(&mut self.stores, stores);
        self.stores.auth.adopt(&old.auth.reader());
        self.quota_monitor
            .reset_quota(&self.cx, &self.stores.backend);
        self.cx
            .current_stores
            .replace(store_handles(&self.stores, self.quota_monitor.quota()));
        old.lessor.demote();
        self.applying.skip_to(applied);
        self.feeds().skip_to(applied.index);
        self.cx.status.set_log_beginning(applied.index + 1, true);
        self.storage
            .skip_to(&mut self.cx, &self.stores, position.index);
        self.update_cluster_status();
        self.membership
            .finish_publishing_by_snapshot(&mut self.cx, &self.stores.cluster);
        // The entries that the snapshot covers are never applied here, so everything that tracks single entries skips
        // them.
        let (guard, cx, view) = self.split_guard();
        guard.skip_lineage(cx, view);
        self.proposals
            .skip_own_revisions(&self.cx, &self.stores, old.kv.current_revision());
        self.proposals.forget_bound_writes();
        self.cx.status.set_alarms(self.stores.alarm_list());
        self.cx.status.set_applied(applied.index);
        // The members may have changed in any way, so all connections are set up again.
        self.cx.output.peers.push(PeerChange::Clear);
        membership::add_peers(&mut self.cx, &self.stores.cluster);
        self.cx.output.published = true;
        self.cx.output.release_log = Some(position.index);
        // The same snapshot may have arrived again during the installation. Those files are no longer needed.
        self.cx.output.unused_images.push(position.index);
        self.cx.log(LogEvent::SnapshotInstalled {
            index: position.index,
            applied_before,
        });
        membership::check_cluster_version(&mut self.cx, &self.stores.cluster);
        self.apply_committed();
        self.process_ready();
        old
    }

    /// Handles the end of sending a snapshot to a member. `ok` is true if the snapshot has arrived.
    pub fn handle_snapshot_sent(&mut self, id: MemberId, ok: bool) {
        self.node.report_snapshot(id, ok);
        self.process_ready();
    }
}
