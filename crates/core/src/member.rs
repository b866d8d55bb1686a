//! The member: its state, its start and stop, and its ticks. Each file in `member/` adds one job, such as `replication.rs`.
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_backend::Applied as AppliedPoint;
use quorate_proto::MemberId;
use raft::RawNode;
use raft::eraftpb::{Entry, HardState, Message};

use self::absences::Absences;
use self::callers::Callers;
use self::catch_up::CatchUp;
use self::cluster_version::VersionMonitor;
use self::conditions::PeerConditions;
use self::data_loss::DataLossDetector;
use self::failover::Failover;
use self::flush::FlushState;
use self::introductions::Introductions;
use self::leader_priority::LeaderPriorities;
use self::leadership::Leadership;
use self::log_snapshots::LogSnapshots;
use self::long_writes::LongWrites;
use self::own_revisions::OwnRevisions;
use self::pause_detection::PauseDetector;
use self::peer_messages::LastRejection;
use self::pending_proposals::PendingProposals;
use self::pending_syncs::PendingSyncs;
use self::publish_attributes::PublishState;
use self::quota_monitor::QuotaMonitor;
use self::raft_start::{raft_config, start_raft};
use self::received_snapshot::ReceivedSnapshot;
use self::removal::PendingRemovals;
use self::stalled_writes::StalledWrites;
use self::waiting_revocations::WaitingRevocations;
use crate::actions::{Actions, FailureKind};
use crate::auto_compaction::AutoCompactor;
use crate::config::Config;
use crate::digest::RecentDigests;
use crate::feed::Subscriptions;
use crate::handles::{CurrentStores, StoreHandles};
use crate::ids::RequestIds;
use crate::memory_log::{EntryId, MemoryLog};
use crate::quota::Quota;
use crate::raft_conversion::{conf_state_to_raft, wal_entry_to_raft};
use crate::reconfig_check::ActivePeers;
use crate::rng::SplitMix64;
use crate::status::MemberStatus;
use crate::stores::Stores;
use crate::{SubmitResult, Thresholds, Token};

mod absences;
mod apply;
mod apply_conf_change;
mod apply_wait;
mod bound_writes;
mod callers;
mod catch_up;
mod cluster_version;
mod compaction;
mod conditions;
mod damage;
mod data_loss;
mod duplicate_members;
mod elections;
mod failover;
mod feeds;
mod flush;
mod introductions;
mod leader_priority;
mod leader_transfer;
mod leadership;
mod lease_lists;
mod leases;
mod log_snapshots;
mod long_writes;
mod member_changes;
mod message_series;
mod metrics;
mod nospace_alarm;
mod options;
mod outgoing_messages;
mod outgoing_snapshots;
mod output;
mod own_proposals;
mod own_revisions;
mod pause_detection;
mod peer_messages;
mod pending_proposals;
mod pending_syncs;
mod probes;
mod publish_attributes;
mod quota_monitor;
mod raft_start;
mod reads;
mod received_snapshot;
mod removal;
mod replication;
mod stalled_writes;
mod suspension;
mod timeouts;
mod waiting_revocations;

pub use catch_up::{LogRead, LogReadJob};
pub use data_loss::ADVICE as LOSS_ADVICE;
pub use introductions::Introduction;
pub use lease_lists::ListJob;
pub use metrics::Stopwatch;
pub use options::MemberOptions;
pub use output::Output;
pub use own_revisions::{Author, OwnRevision, SkippedRevisions};
pub use raft_start::RecoveredLog;
pub use received_snapshot::update_snapshot_metadata;

/// One cluster member. The crate page shows how to drive it.
pub struct Member {
    config: Config,
    thresholds: Thresholds,
    node: RawNode<MemoryLog>,
    stores: Stores,
    quota: Quota,
    quota_monitor: QuotaMonitor,
    /// Handles with which other threads read the stores.
    shared_stores: CurrentStores,
    shared_status: Arc<MemberStatus>,
    rng: SplitMix64,
    ids: RequestIds,
    now_ms: u64,
    started_ms: u64,
    pause_detector: PauseDetector,
    leadership: Leadership,
    failover: Failover,
    priorities: LeaderPriorities,
    conditions: PeerConditions,
    /// True if this member passes on its leadership while its disk is stalled or full, or its database is damaged.
    hands_over: bool,
    /// Time before which leadership is not passed on again because of damage or a full disk.
    next_damage_transfer_ms: u64,
    /// Time until which the first election may be advanced.
    election_advance_until_ms: Option<u64>,
    active_peers: ActivePeers,
    absences: Absences,
    last_rejection: LastRejection,
    last_acknowledgement: outgoing_messages::LastAcknowledgement,
    resent_probes: probes::ResentProbes,
    data_loss: DataLossDetector,
    suspension: Option<suspension::Suspension>,
    /// See [`MemberOptions::rejoins`].
    rejoins: bool,
    /// `None` if the driver exchanges no lineage summaries.
    introductions: Option<Introductions>,
    /// Time at which the member stops unless it has had a leader.
    leader_due_ms: Option<u64>,
    callers: Callers,
    /// `None` if the driver does not take them.
    own_revisions: Option<OwnRevisions>,
    pending_proposals: PendingProposals,
    /// Other members that take proposals with a term.
    binding_peers: BTreeSet<MemberId>,
    stalled_writes: StalledWrites,
    /// True if lease revocations are accepted up to a larger gap of unapplied entries.
    has_priority_requests: bool,
    /// ReadIndex requests of followers that arrived before this leader committed an entry in its term.
    pending_read_index: Vec<Message>,
    version_monitor: VersionMonitor,
    pending_removals: PendingRemovals,
    pending_syncs: PendingSyncs,
    received_snapshot: ReceivedSnapshot,
    /// Followers to which a snapshot could not be sent. Raft does not know of it yet.
    unsent_snapshots: Vec<u64>,
    catch_up: CatchUp,
    /// Committed entries that are not applied yet. They wait for the next turn, a long write or the installation of a received
    /// snapshot, or until the commit of a removal is durable.
    backlog: VecDeque<Entry>,
    waiting_revocations: WaitingRevocations,
    long_writes: LongWrites,
    applied: AppliedPoint,
    digests: RecentDigests,
    feeds: Subscriptions,
    publish_state: PublishState,
    flush: FlushState,
    log_snapshots: LogSnapshots,
    auto_compactor: AutoCompactor,
    actions: Actions,
    request_timer: metrics::RequestTimer,
    /// Cause of the first fatal error. The member then does nothing more, and a restart recovers it.
    failure: Option<FailureKind>,
}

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
        let entries: Vec<Entry> = log.entries.into_iter().map(wal_entry_to_raft).collect();
        let log_bytes = entries.iter().map(|e| e.data.len() as u64).sum();
        let base = EntryId {
            index: log.snapshot.index,
            term: log.snapshot.term,
        };
        let hard_state = HardState {
            term: log.hard_state.term,
            vote: log.hard_state.vote,
            // The WAL may lack the newest commit index, but every applied entry was committed.
            commit: log.hard_state.commit.max(applied.index),
            ..HardState::default()
        };
        let conf_state = conf_state_to_raft(&log.conf_state);
        let memory = MemoryLog::new(base, entries, hard_state, conf_state);
        assert!(
            applied.index >= base.index && applied.index <= memory.last().index,
            "recovery let a gap pass"
        );
        let raft_config = raft_config(&config, applied.index);
        let thresholds = options.thresholds;
        let mut node = start_raft(&raft_config, thresholds.few_voters, memory, logger)?;
        let status = Arc::new(MemberStatus::new(config.cluster_id, config.member_id));
        let rng = SplitMix64::new(config.seed);
        let quota = Quota::new(stores.backend.clone(), config.quota_bytes);
        let stores_handle = CurrentStores::new(StoreHandles {
            reader: stores.kv.reader(),
            backend: stores.backend.clone(),
            quota: quota.clone(),
        });
        // Snapshots for followers are taken at the applied index.
        node.mut_store().set_snapshot_at(Some(EntryId {
            index: applied.index,
            term: applied.term,
        }));
        let durable_commit = log.hard_state.commit.max(applied.index);
        let voted = (log.hard_state.term, log.hard_state.vote);
        let mut member = Self {
            ids: RequestIds::new(config.member_id, config.start_unix_ms),
            version_monitor: VersionMonitor::new(now_ms + config.downgrade_check_ms),
            auto_compactor: AutoCompactor::new(config.auto_compaction, now_ms),
            quota_monitor: QuotaMonitor::new(&stores.alarms, node.raft.raft_log.last_index()),
            config,
            thresholds,
            node,
            stores,
            quota,
            shared_stores: stores_handle,
            shared_status: status,
            rng,
            now_ms,
            started_ms: now_ms,
            pause_detector: PauseDetector::new(now_ms),
            leadership: Leadership::new(now_ms),
            failover: Failover::default(),
            priorities: LeaderPriorities::default(),
            conditions: PeerConditions::default(),
            hands_over: true,
            next_damage_transfer_ms: 0,
            election_advance_until_ms: Some(now_ms + elections::ELECTION_ADVANCE_WAIT_MS),
            active_peers: ActivePeers::default(),
            absences: Absences::default(),
            last_rejection: LastRejection::default(),
            last_acknowledgement: outgoing_messages::LastAcknowledgement::default(),
            resent_probes: probes::ResentProbes::default(),
            data_loss: DataLossDetector::new(log.hard_state.term),
            introductions: None,
            leader_due_ms: None,
            callers: Callers::default(),
            own_revisions: None,
            pending_proposals: PendingProposals::default(),
            binding_peers: BTreeSet::new(),
            stalled_writes: StalledWrites::default(),
            has_priority_requests: false,
            pending_read_index: Vec::new(),
            pending_removals: PendingRemovals::new(durable_commit),
            pending_syncs: PendingSyncs::new(voted),
            received_snapshot: ReceivedSnapshot::default(),
            unsent_snapshots: Vec::new(),
            catch_up: CatchUp::default(),
            backlog: VecDeque::new(),
            waiting_revocations: WaitingRevocations::default(),
            long_writes: LongWrites::default(),
            applied,
            digests: RecentDigests::new(thresholds.recent_digests, applied.index, applied.digest),
            feeds: Subscriptions::default(),
            publish_state: PublishState::NotYet,
            flush: FlushState::new(now_ms),
            log_snapshots: LogSnapshots::new(base.index, log_bytes),
            actions: Actions::default(),
            request_timer: metrics::RequestTimer::default(),
            suspension: None,
            rejoins: false,
            failure: None,
        };
        member.start_with(options);
        Ok(member)
    }

    /// Finishes the start: resumes an interrupted compaction, sets the status, adds the peers, checks the cluster
    /// version, and applies the committed entries. A sole voter may campaign at once.
    fn start(&mut self) {
        self.record_required_versions();
        self.resume_compaction();
        self.update_cluster_status();
        self.shared_status.set_alarms(self.stores.alarm_list());
        self.shared_status.set_applied(self.applied.index);
        self.shared_status
            .set_log_beginning(self.node.store().first_kept(), false);
        self.add_peers();
        self.check_cluster_version();
        self.compact_log();
        // Committed entries are applied first: raft starts no election while configuration changes are unapplied.
        self.process_ready();
        // The first election is advanced when other members connect, and a single member has none to wait for.
        if self.stores.cluster.members().count() == 1 {
            self.election_advance_until_ms = None;
        }
        let may_campaign_early =
            self.config.initial_election_tick_advance || self.is_single_member();
        if may_campaign_early && self.is_sole_voter() && !self.has_failed() {
            // No other member can lead, so there is nothing to wait for.
            let _ = self.node.campaign();
        }
        self.process_ready();
    }

    /// Returns the handles with which other threads read the stores.
    pub fn current_stores(&self) -> CurrentStores {
        self.shared_stores.clone()
    }

    /// Returns the running digest after an entry. Members with different digests at one index may have diverged.
    ///
    /// Returns `None` if the entry is too old or not applied yet, or if the digest is unknown. It is unknown for some
    /// time after this member installed an image without a digest.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.digests.at(index)
    }

    /// Replies with the digest after the entry at `index`, or after the last applied one if `index` is 0. The reply has
    /// no digest if it is unknown, or if this member has lost data.
    fn reply_digest(&mut self, token: Token, index: u64) {
        let index = if index == 0 {
            self.applied.index
        } else {
            index
        };
        // A member that has found out that it lost data must not report its digest: the difference could stop members
        // that still have the data.
        let digest = self.digest_at(index);
        let digest = digest.filter(|_| !self.data_loss.is_failure_scheduled());
        self.reply(token, SubmitResult::Digest { index, digest });
    }

    /// Returns the status of this member, for other threads.
    pub fn status(&self) -> Arc<MemberStatus> {
        self.shared_status.clone()
    }

    /// Returns the quota, for checks before a proposal.
    pub fn quota(&self) -> Quota {
        self.quota.clone()
    }

    /// Returns the stores.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Returns the actions that arose since the last call. The release of WAL segments is limited to those that no open
    /// feed and no follower needs any more.
    pub fn take_actions(&mut self) -> Actions {
        let mut actions = std::mem::take(&mut self.actions);
        // The same snapshot may have arrived again, and raft may have accepted it. Its files are then still needed.
        let unused = &mut actions.unused_images;
        unused.retain(|index| !self.is_snapshot_wanted(*index));
        if actions.release_log.is_some() {
            self.update_kept_entries();
        }
        let kept_after = self.catch_up.wal_kept_after();
        actions.release_log = self.feeds.hold_back(actions.release_log, kept_after);
        self.catch_up
            .lose_wal_until(actions.release_log.unwrap_or(0));
        actions
    }

    /// Sets the clock, which never goes back. A leader that finds that its process was paused starts to confirm its
    /// leadership. Call it before the other `handle_*` methods if time has passed.
    pub fn handle_time(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.detect_pause();
    }

    /// Sets the clock to the monotonic `now_ms`, ticks raft, and runs the periodic work: timeouts, lease expiry,
    /// version and quota checks, flushes and snapshots.
    ///
    /// While the member resumes from a pause of its process, no caller times out, unless the member is suspended: its
    /// response may be among the messages that are not processed yet.
    pub fn handle_tick(&mut self, now_ms: u64) {
        self.handle_time(now_ms);
        if self.is_suspended() {
            return self.tick_suspended();
        }
        // Checks that may stop this member: an unreadable database, evidence of lost data, or no leader in time.
        self.fail_if_database_unreadable();
        self.judge_ignored_members();
        self.run_scheduled_failure();
        self.fail_if_leader_overdue();
        if self.has_failed() {
            return;
        }
        // Raft's clock, together with the handling of pauses, elections and leader transfers.
        self.record_tick();
        self.give_up_silent_leader();
        self.repeat_early_campaign();
        self.tick_raft();
        self.replace_silent_leader();
        self.advance_first_election();
        self.resend_timeout_now();
        // Reports for the other members: this member's health, and the exchange of lineage summaries.
        self.publish_condition();
        self.ask_peers();
        // A leader transfers its leadership if it is unfit, or if another member has a higher priority.
        if self.hands_over {
            self.transfer_when_stalled();
            self.transfer_when_damaged();
        }
        self.prefer_leader();
        self.update_kept_entries();
        if !self.is_resuming() {
            self.expire_callers();
        }
        self.retry_conf_change();
        self.propose_periodic_requests();
        self.monitor_quota();
        self.process_ready();
        if self.has_failed() {
            return;
        }
        self.flush_when_due();
        self.snapshot_when_due();
    }

    /// Stops the member with a fatal error. Only the first reason is kept. Raft is driven no further, and
    /// [`Self::stop`] replies to the waiting callers. Actions that were requested before are still executed.
    pub(super) fn fail_member(&mut self, kind: FailureKind, why: String) {
        self.failure.get_or_insert(kind);
        self.feeds.stop();
        self.actions.fatal.get_or_insert(why);
    }

    /// Returns the cause of the first fatal error, or `None` if there was none.
    #[doc(hidden)]
    pub fn failure_kind(&self) -> Option<FailureKind> {
        self.failure
    }

    fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Stops the member. Every waiting caller gets a result. Afterwards, only [`Self::take_actions`] may be called.
    pub fn stop(&mut self) {
        self.shared_status.set_stopping();
        self.shared_status.set_linearizable_reads(false);
        self.stop_callers();
        self.feeds.stop();
    }

    /// Copies term, leader and log indexes from raft to the status that other threads read. Also publishes whether
    /// local reads are linearizable without a ReadIndex request, whether a long write runs, and whether the log in
    /// memory is large.
    fn update_raft_status(&self) {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        self.shared_status.set_raft(
            raft.term,
            self.reported_leader(),
            log.last_index(),
            log.committed,
        );
        // While applying is blocked, a learner may have applied and acknowledged entries that this member has not
        // applied yet. A local read would then be stale, even on the only voter.
        let may_lag = self.is_waiting_for_disk()
            || (self.long_writes.is_running() && !self.is_single_member());
        let reads_need_no_index = self.is_caught_up_leader() && self.is_sole_voter() && !may_lag;
        self.shared_status
            .set_long_write(self.long_writes.is_running());
        self.shared_status
            .set_linearizable_reads(reads_need_no_index);
        let held_bytes = self.node.store().entry_bytes();
        let is_long = held_bytes > self.config.bounds.held_bytes / 2;
        self.shared_status.set_long_log(is_long);
    }

    /// Copies the members and versions to the status that other threads read.
    fn update_cluster_status(&self) {
        self.shared_status.set_cluster(&self.stores.cluster);
    }

    fn reply(&mut self, token: Token, outcome: SubmitResult) {
        self.actions.replies.push((token, outcome));
    }
}
