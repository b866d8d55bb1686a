//! The start of a member.
use super::{Member, store_handles};
use crate::Stores;
use crate::feed::Subscriptions;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::elections::Elections;
use crate::parts::guard::DataGuard;
use crate::parts::leases::Leases;
use crate::parts::membership::{self, Membership};
use crate::parts::peers::Peers;
use crate::parts::proposals::Proposals;
use crate::parts::quota_monitor::QuotaMonitor;
use crate::parts::raft_node::{RaftNode, RecoveredLog};
use crate::parts::reads::Reads;
use crate::parts::replay::Replay;
use crate::parts::storage::Storage;
use crate::parts::transfers::Transfers;
use crate::quota::Quota;
use crate::settings::Settings;

impl Member {
    /// Starts a member on restored stores and a recovered log.
    ///
    /// # Errors
    /// Returns an error if raft rejects its configuration or the log.
    ///
    /// # Panics
    /// Panics if the applied index is outside the log, which recovery rejects before, or if a limit in `settings.thresholds`
    /// would stop all progress.
    pub fn start(
        mut settings: Settings,
        log: RecoveredLog,
        stores: Stores,
        logger: &slog::Logger,
        now_ms: u64,
    ) -> raft::Result<Self> {
        settings.thresholds.check();
        // The recovered entries are applied without measurements.
        let stopwatch = std::mem::take(&mut settings.stopwatch);
        let applied = stores.backend.applied();
        let quota = Quota::new(stores.backend.clone(), settings.quota_bytes);
        let handles = store_handles(&stores, &quota);
        let cx = Context::new(settings, handles, now_ms);
        cx.status.set_read_replica(cx.settings.is_read_replica);
        if cx.settings.has_leader_in_headers {
            cx.status.enable_leader_in_headers();
        }
        let storage = Storage::new(&cx, &log);
        let guard = DataGuard::new(log.hard_state.term);
        let node = RaftNode::new(&cx, log, applied, logger)?;
        let mut member = Self {
            applying: Applying::new(&cx, applied),
            peers: Peers::default(),
            guard,
            elections: Elections::new(&cx),
            transfers: Transfers::default(),
            storage,
            replay: Replay::new(&node),
            proposals: Proposals::new(&cx),
            reads: Reads::default(),
            leases: Leases::default(),
            membership: Membership::new(&cx),
            quota_monitor: QuotaMonitor::new(quota, &stores.alarms, node.last_index()),
            feeds: Subscriptions::default(),
            cx,
            stores,
            node,
        };
        member.recover();
        member.cx.settings.stopwatch = stopwatch;
        member.apply_late_settings();
        Ok(member)
    }

    /// Applies the settings that must wait for the start. The recovered entries are applied without jobs, and the checks of
    /// the lineage need the state after them.
    fn apply_late_settings(&mut self) {
        self.applying.set_turn_work(self.cx.settings.turn_work);
        if self.cx.settings.expects_member_lists {
            self.guard.expect_member_lists(&self.node);
        }
        if self.cx.settings.is_new_history {
            self.guard.set_new_history(&self.cx, &self.stores.cluster);
        }
        if let Some(lineage) = self.cx.settings.history.take() {
            let remotes = std::mem::take(&mut self.cx.settings.remotes);
            let (guard, cx, view) = self.split_guard();
            guard.expect_introductions(cx, view, lineage, &remotes);
        }
    }

    /// Finishes the start: resumes an interrupted compaction, sets the status, adds the peers, checks the cluster
    /// version, and applies the committed entries. A sole voter may campaign at once.
    fn recover(&mut self) {
        self.membership
            .record_required_versions(&self.node, self.applying.applied());
        self.storage.resume_compaction(&mut self.cx, &self.stores);
        self.update_cluster_status();
        self.cx.status.set_alarms(self.stores.alarm_list());
        self.cx.status.set_applied(self.applying.applied().index);
        self.cx
            .status
            .set_log_beginning(self.node.store().first_kept(), false);
        membership::add_peers(&mut self.cx, &self.stores.cluster);
        membership::check_cluster_version(&mut self.cx, &self.stores.cluster);
        self.node
            .compact_log(&mut self.cx, &self.stores.backend, self.applying.applied());
        // Committed entries are applied first: raft starts no election while configuration changes are unapplied.
        self.process_ready();
        self.elections
            .campaign_if_alone(&self.cx, &mut self.node, &self.stores.cluster);
        self.process_ready();
    }
}
