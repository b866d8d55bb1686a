//! The clock, and the periodic work.
use raft::eraftpb::Entry;

use super::Member;
use crate::parts::leases;
use crate::parts::next_step::OwnRequest;
use crate::parts::storage;

impl Member {
    /// Sets the clock, which never goes back. A leader that finds that its process was paused starts to confirm its
    /// leadership. Call it before the other `handle_*` methods if time has passed.
    pub fn handle_time(&mut self, now_ms: u64) {
        self.cx.now_ms = self.cx.now_ms.max(now_ms);
        self.node.detect_pause(&self.cx);
    }

    /// Sets the clock to the monotonic `now_ms`, ticks raft, and runs the periodic work: timeouts, lease expiry,
    /// version and quota checks, flushes and snapshots.
    ///
    /// While the member resumes from a pause of its process, no caller times out, unless the member is suspended: its
    /// response may be among the messages that are not processed yet.
    pub fn handle_tick(&mut self, now_ms: u64) {
        self.handle_time(now_ms);
        if self.guard.is_suspended() {
            return self.tick_suspended();
        }
        // Checks that may stop this member: an unreadable database, evidence of lost data, or no leader in time.
        storage::fail_if_database_unreadable(&mut self.cx, &self.stores.backend);
        let (guard, cx, view) = self.split_guard();
        guard.judge_ignored_members(cx, view);
        self.guard.run_scheduled_failure(&mut self.cx);
        self.elections
            .fail_if_leader_overdue(&mut self.cx, &self.node);
        if self.cx.has_failed() {
            return;
        }
        // Raft's clock, together with the handling of pauses, elections and leader transfers.
        self.node.record_tick(&mut self.cx);
        self.elections
            .tick(&mut self.cx, &mut self.node, &self.peers);
        self.node.resend_timeout_now();
        // Reports for the other members: this member's health, and the exchange of lineage summaries.
        self.peers.publish_condition(&self.cx, &self.stores);
        let (guard, cx, view) = self.split_guard();
        guard.ask_peers(cx, view);
        guard.ask_silent_peers(cx, view.node);
        guard.log_withheld_messages(cx, view.node);
        self.transfers.transfer_when_unfit(
            &mut self.cx,
            &mut self.node,
            &self.stores.backend,
            &self.peers,
        );
        self.transfers.prefer_leader(
            &mut self.cx,
            &mut self.node,
            &self.stores,
            self.applying.applied(),
            &self.peers,
        );
        self.node
            .update_kept_entries(&mut self.cx, &self.stores.backend, self.applying.applied());
        if !self.node.is_resuming(&self.cx) {
            self.expire_callers();
        }
        self.proposals.retry_conf_change(&self.node);
        self.propose_periodic_requests();
        self.propose_end_of_alarm();
        self.process_ready();
        if self.cx.has_failed() {
            return;
        }
        self.storage
            .flush_when_due(&mut self.cx, &self.stores.backend);
        self.storage
            .snapshot_when_due(&mut self.cx, &self.node, &self.stores);
    }

    /// Does the periodic work of a suspended member, which does not tick Raft.
    fn tick_suspended(&mut self) {
        self.expire_callers();
        let (guard, cx, view) = self.split_guard();
        guard.ask_peers(cx, view);
        self.flush_for_rescue();
        self.guard.judge_receipts(&mut self.cx, &self.node);
    }

    /// Flushes all that a suspended member has applied, without waiting for an interval. An operator may have to copy its open database.
    pub(super) fn flush_for_rescue(&mut self) {
        let backend = &self.stores.backend;
        // After a failure, the state may be incomplete.
        if !self.cx.has_failed() && backend.durable().index < backend.applied().index {
            self.storage.start_flush(&mut self.cx, backend);
        }
    }

    /// Proposes the periodic requests: expired leases, lease checkpoints, the cluster version, auto compaction, and
    /// this member's attributes. A shadow, which is a copy of another cluster, proposes only its attributes.
    fn propose_periodic_requests(&mut self) {
        let mut entries = Vec::new();
        // A shadow has the leases, the history and the version of its source.
        if !self.cx.status.driver().is_shadow() {
            if self.node.is_caught_up_leader() {
                entries = self.revoke_expired_leases();
                self.propose_checkpoints();
                let version = self
                    .membership
                    .poll_versions(&mut self.cx, &self.stores.cluster);
                entries.extend(self.own_entries(version));
            }
            let compaction =
                self.storage
                    .take_auto_compaction(&mut self.cx, &self.node, &self.stores);
            entries.extend(self.own_entries(compaction));
        }
        self.propose(entries);
        self.publish_when_due();
    }

    /// Registers requests of this member itself, and returns their entries.
    fn own_entries(&mut self, requests: impl IntoIterator<Item = OwnRequest>) -> Vec<Entry> {
        let add = |request| {
            self.proposals
                .add_own_proposal(&mut self.cx, &self.stores, request)
        };
        requests.into_iter().map(add).collect()
    }

    /// Proposes the lease checkpoints that are due.
    fn propose_checkpoints(&mut self) {
        let Some((request, ids)) =
            leases::take_due_checkpoints(&self.cx, &mut self.stores, self.proposals.waiters())
        else {
            return;
        };
        self.propose_own(request);
        self.leases
            .note_checkpoints(&self.node, self.applying.applied(), ids);
    }

    /// Measures this member's space, and proposes the next step out of a NOSPACE alarm if there is one.
    fn propose_end_of_alarm(&mut self) {
        let requests = self.quota_monitor.monitor_quota(
            &mut self.cx,
            &self.node,
            &self.stores,
            self.applying.applied(),
            &self.guard,
        );
        if requests.is_empty() {
            return;
        }
        let entries = self.own_entries(requests.into_iter().map(OwnRequest::internal));
        self.propose(entries);
        self.quota_monitor.note_proposed(&self.node);
    }
}
