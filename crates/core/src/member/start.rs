//! The start of a member.
use super::options::MemberOptions;
use super::{Member, store_handles};
use crate::Stores;
use crate::config::Config;
use crate::feed::Subscriptions;
use crate::parts::applying::Applying;
use crate::parts::context::Context;
use crate::parts::elections::Elections;
use crate::parts::guard::DataGuard;
use crate::parts::leases::Leases;
use crate::parts::membership::{Membership, add_peers, check_cluster_version};
use crate::parts::peers::Peers;
use crate::parts::proposals::Proposals;
use crate::parts::quota_monitor::QuotaMonitor;
use crate::parts::raft_node::{RaftNode, RecoveredLog};
use crate::parts::reads::Reads;
use crate::parts::storage::Storage;
use crate::parts::transfers::Transfers;
use crate::quota::Quota;

impl Member {
    /// Starts a member on restored stores and a recovered log.
    ///
    /// # Errors
    /// Returns an error if raft rejects its configuration or the log.
    ///
    /// # Panics
    /// Panics if the applied index is outside the log, which recovery rejects before, or if a limit in `config.bounds`
    /// would stop all progress.
    pub fn new(
        config: Config,
        log: RecoveredLog,
        stores: Stores,
        logger: &slog::Logger,
        now_ms: u64,
    ) -> raft::Result<Self> {
        Self::with_options(
            config,
            MemberOptions::default(),
            log,
            stores,
            logger,
            now_ms,
        )
    }

    /// Starts a member as `new` does, with optional features. The driver must then call [`Self::take_output`] after
    /// each input.
    #[doc(hidden)]
    pub fn with_options(
        config: Config,
        options: MemberOptions,
        log: RecoveredLog,
        stores: Stores,
        logger: &slog::Logger,
        now_ms: u64,
    ) -> raft::Result<Self> {
        config.bounds.check();
        let applied = stores.backend.applied();
        let quota = Quota::new(stores.backend.clone(), config.quota_bytes);
        let handles = store_handles(&stores, &quota);
        let cx = Context::new(config, options.thresholds, handles, now_ms);
        cx.status.set_read_replica(options.is_read_replica);
        if options.has_leader_in_headers {
            cx.status.enable_leader_in_headers();
        }
        let storage = Storage::new(&cx, &log, options.small_flush_interval_ms);
        let guard = DataGuard::new(log.hard_state.term, options.rejoins);
        let node = RaftNode::new(&cx, log, applied, options.reads_wal, logger)?;
        let mut member = Self {
            applying: Applying::new(&cx, applied),
            peers: Peers::default(),
            guard,
            elections: Elections::new(&cx, options.leader_within_ms),
            transfers: Transfers::new(options.hands_over_leadership),
            storage,
            proposals: Proposals::new(options.keeps_authors, options.has_priority_requests),
            reads: Reads::default(),
            leases: Leases::default(),
            membership: Membership::new(&cx),
            quota_monitor: QuotaMonitor::new(
                quota,
                &stores.alarms,
                node.last_index(),
                options.disarms,
            ),
            feeds: Subscriptions::default(),
            cx,
            stores,
            node,
        };
        if options.has_list_jobs {
            member.leases.enable_list_jobs();
        }
        member.start();
        member.apply_late_options(options);
        Ok(member)
    }

    /// Applies the options that must wait for the start. The recovered entries are applied without jobs or measurements, and the checks of
    /// the lineage need the state after them.
    fn apply_late_options(&mut self, options: MemberOptions) {
        self.applying.set_turn_work(options.turn_work);
        self.cx.stopwatch = options.stopwatch;
        if options.expects_member_lists {
            self.guard.expect_member_lists(&self.node);
        }
        if options.is_new_history {
            self.guard.set_new_history(&self.cx, &self.stores.cluster);
        }
        if let Some(lineage) = options.history {
            let (guard, cx, view) = self.split_guard();
            guard.expect_introductions(cx, view, lineage, &options.remotes);
        }
    }

    /// Finishes the start: resumes an interrupted compaction, sets the status, adds the peers, checks the cluster
    /// version, and applies the committed entries. A sole voter may campaign at once.
    fn start(&mut self) {
        self.membership
            .record_required_versions(&self.node, self.applying.applied());
        self.storage.resume_compaction(&mut self.cx, &self.stores);
        self.update_cluster_status();
        self.cx.status.set_alarms(self.stores.alarm_list());
        self.cx.status.set_applied(self.applying.applied().index);
        self.cx
            .status
            .set_log_beginning(self.node.store().first_kept(), false);
        add_peers(&mut self.cx, &self.stores.cluster);
        check_cluster_version(&mut self.cx, &self.stores.cluster);
        self.node
            .compact_log(&mut self.cx, &self.stores.backend, self.applying.applied());
        // Committed entries are applied first: raft starts no election while configuration changes are unapplied.
        self.process_ready();
        self.elections
            .campaign_if_alone(&self.cx, &mut self.node, &self.stores.cluster);
        self.process_ready();
    }
}
