//! The types and methods with which programs for the releases up to 0.1.5 start and drive a member. They only convert from and to
//! [`Settings`] and [`Output`](crate::Output), whose fields have the documentation. Their structs cannot gain fields.
#![expect(deprecated, reason = "this module implements the deprecated items")]
#![expect(missing_docs, reason = "the successors of the fields have them")]

use quorate_backend::FlushJob;
use quorate_mvcc::CompactionJob;
use quorate_proto::{ClusterId, MemberId, raftpb};
use quorate_wal::Batch;

use super::Member;
use crate::output::take_removals;
use crate::{
    AutoCompaction, ListJob, LogEvent, PeerChange, RecoveredLog, Settings, SnapshotInstall,
    SnapshotSource, SnapshotToSave, Stopwatch, Stores, SubmitResult, Thresholds, Token,
    request_timeout_ms,
};

/// Earlier form of [`Settings`].
#[deprecated(note = "use `Settings`")]
#[derive(Clone, Debug)]
pub struct Config {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub name: String,
    pub client_urls: Vec<String>,
    pub tick_ms: u64,
    pub election_ticks: usize,
    pub pre_vote: bool,
    pub initial_election_tick_advance: bool,
    pub max_request_bytes: usize,
    pub snapshot_count: u64,
    pub catchup_entries: u64,
    pub flush_interval_ms: u64,
    pub flush_bytes: u64,
    pub quota_bytes: i64,
    pub lease_checkpoint: bool,
    pub auto_compaction: AutoCompaction,
    pub seed: u64,
    pub start_unix_ms: u64,
    pub batch_bytes: u64,
    pub strict_reconfig_check: bool,
    pub downgrade_check_ms: u64,
    pub cluster_version: String,
    pub bounds: Bounds,
}

/// Limits of a member's queues and batches, as a part of [`Config`].
#[deprecated(note = "use `Thresholds`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub waiters: usize,
    pub reads: usize,
    pub parked: usize,
    pub early_reads: usize,
    pub apply_gap: u64,
    pub unflushed_flushes: u64,
    pub uncommitted_bytes: u64,
    pub proposed_bytes: usize,
    pub inflight_messages: usize,
    pub revokes: usize,
    pub checkpoints: usize,
    pub backlog_bytes: usize,
    pub backlog_entries: usize,
    pub held_bytes: usize,
    pub trim_entries: u64,
    pub catchup_bytes: usize,
    pub alone_bytes: usize,
    pub snapshot_log_bytes: u64,
}

/// Earlier form of [`Output`](crate::Output).
#[deprecated(note = "use `Output`")]
#[derive(Default)]
pub struct Actions {
    pub persist: Vec<Batch>,
    pub replies: Vec<(Token, SubmitResult)>,
    pub published: bool,
    pub flush: Option<FlushJob>,
    pub compact: Option<CompactionJob>,
    pub save_snapshots: Vec<SnapshotToSave>,
    pub send: Vec<raftpb::Message>,
    pub images: Vec<SnapshotSource>,
    pub peers: Vec<PeerChange>,
    pub install: Option<SnapshotInstall>,
    pub unused_images: Vec<u64>,
    pub removed: bool,
    pub ask_versions: bool,
    pub release_log: Option<u64>,
    pub ready: bool,
    pub fatal: Option<String>,
    pub notices: Vec<LogEvent>,
}

impl Config {
    /// Returns the values of [`Settings::new`].
    pub fn new(member_id: MemberId, cluster_id: ClusterId, start_unix_ms: u64) -> Self {
        let settings = Settings::new(member_id, cluster_id, start_unix_ms);
        Self {
            member_id: settings.member_id,
            cluster_id: settings.cluster_id,
            name: settings.name,
            client_urls: settings.client_urls,
            tick_ms: settings.tick_ms,
            election_ticks: settings.election_ticks,
            pre_vote: settings.pre_vote,
            initial_election_tick_advance: settings.initial_election_tick_advance,
            max_request_bytes: settings.max_request_bytes,
            snapshot_count: settings.snapshot_count,
            catchup_entries: settings.catchup_entries,
            flush_interval_ms: settings.flush_interval_ms,
            flush_bytes: settings.flush_bytes,
            quota_bytes: settings.quota_bytes,
            lease_checkpoint: settings.lease_checkpoint,
            auto_compaction: settings.auto_compaction,
            seed: settings.seed,
            start_unix_ms: settings.start_unix_ms,
            batch_bytes: settings.batch_bytes,
            strict_reconfig_check: settings.strict_reconfig_check,
            downgrade_check_ms: settings.downgrade_check_ms,
            cluster_version: settings.cluster_version,
            bounds: Bounds::default(),
        }
    }

    /// Returns the time limit of a request, in milliseconds.
    pub fn request_timeout_ms(&self) -> u64 {
        request_timeout_ms(self.election_timeout_ms())
    }

    /// Returns the election timeout, in milliseconds.
    pub fn election_timeout_ms(&self) -> u64 {
        self.tick_ms * self.election_ticks as u64
    }

    fn into_settings(self) -> Settings {
        Settings {
            member_id: self.member_id,
            cluster_id: self.cluster_id,
            name: self.name,
            client_urls: self.client_urls,
            tick_ms: self.tick_ms,
            election_ticks: self.election_ticks,
            pre_vote: self.pre_vote,
            initial_election_tick_advance: self.initial_election_tick_advance,
            max_request_bytes: self.max_request_bytes,
            snapshot_count: self.snapshot_count,
            catchup_entries: self.catchup_entries,
            flush_interval_ms: self.flush_interval_ms,
            flush_bytes: self.flush_bytes,
            quota_bytes: self.quota_bytes,
            lease_checkpoint: self.lease_checkpoint,
            auto_compaction: self.auto_compaction,
            seed: self.seed,
            start_unix_ms: self.start_unix_ms,
            batch_bytes: self.batch_bytes,
            strict_reconfig_check: self.strict_reconfig_check,
            downgrade_check_ms: self.downgrade_check_ms,
            cluster_version: self.cluster_version,
            thresholds: self.bounds.into_thresholds(),
            ..Settings::new(self.member_id, self.cluster_id, self.start_unix_ms)
        }
    }
}

impl Default for Bounds {
    fn default() -> Self {
        let usual = Thresholds::default();
        Self {
            waiters: usual.waiters,
            reads: usual.reads,
            parked: usual.parked,
            early_reads: usual.early_reads,
            apply_gap: usual.apply_gap,
            unflushed_flushes: usual.unflushed_flushes,
            uncommitted_bytes: usual.uncommitted_bytes,
            proposed_bytes: usual.proposed_bytes,
            inflight_messages: usual.inflight_messages,
            revokes: usual.revokes,
            checkpoints: usual.checkpoints,
            backlog_bytes: usual.backlog_bytes,
            backlog_entries: usual.backlog_entries,
            held_bytes: usual.held_bytes,
            trim_entries: usual.trim_entries,
            catchup_bytes: usual.catchup_bytes,
            alone_bytes: usual.alone_bytes,
            snapshot_log_bytes: usual.snapshot_log_bytes,
        }
    }
}

impl Bounds {
    fn into_thresholds(self) -> Thresholds {
        Thresholds {
            waiters: self.waiters,
            reads: self.reads,
            parked: self.parked,
            early_reads: self.early_reads,
            apply_gap: self.apply_gap,
            unflushed_flushes: self.unflushed_flushes,
            uncommitted_bytes: self.uncommitted_bytes,
            proposed_bytes: self.proposed_bytes,
            inflight_messages: self.inflight_messages,
            revokes: self.revokes,
            checkpoints: self.checkpoints,
            backlog_bytes: self.backlog_bytes,
            backlog_entries: self.backlog_entries,
            held_bytes: self.held_bytes,
            trim_entries: self.trim_entries,
            catchup_bytes: self.catchup_bytes,
            alone_bytes: self.alone_bytes,
            snapshot_log_bytes: self.snapshot_log_bytes,
            ..Thresholds::default()
        }
    }
}

impl Actions {
    /// Works like [`Output::take_removed_peers`](crate::Output::take_removed_peers).
    pub fn take_removed_peers(&mut self) -> Vec<PeerChange> {
        take_removals(&mut self.peers)
    }
}

impl Member {
    /// Earlier form of [`Self::start`].
    ///
    /// # Errors
    /// Those of [`Self::start`].
    #[deprecated(note = "use `start`")]
    pub fn new(
        config: Config,
        log: RecoveredLog,
        stores: Stores,
        logger: &slog::Logger,
        now_ms: u64,
    ) -> raft::Result<Self> {
        Self::start(config.into_settings(), log, stores, logger, now_ms)
    }

    /// Earlier form of [`Self::take_output`].
    #[deprecated(note = "use `take_output`")]
    pub fn take_actions(&mut self) -> Actions {
        let output = self.take_queued_output();
        Actions {
            persist: output.persist,
            replies: output.replies,
            published: output.published,
            flush: output.flush,
            compact: output.compact,
            save_snapshots: output.save_snapshots,
            send: output.send,
            images: output.images,
            peers: output.peers,
            install: output.install,
            unused_images: output.unused_images,
            removed: output.removed,
            ask_versions: output.ask_versions,
            release_log: output.release_log,
            ready: output.ready,
            fatal: output.fatal,
            notices: output.notices,
        }
    }

    /// Returns the next long list to build. A driver that never calls this gets all lists from the member itself.
    #[deprecated(note = "use `Output::list_job`")]
    pub fn take_list_job(&mut self) -> Option<ListJob> {
        self.cx.settings.has_list_jobs = true;
        self.leases.start_list_job(&self.stores)
    }

    /// Earlier form of [`Settings::stopwatch`].
    #[deprecated(note = "use `Settings::stopwatch`")]
    pub fn set_stopwatch(&mut self, stopwatch: Stopwatch) {
        self.cx.settings.stopwatch = stopwatch;
    }

    /// Earlier form of [`Settings::has_priority_requests`].
    #[deprecated(note = "use `Settings::has_priority_requests`")]
    pub fn enable_priority_requests(&mut self) {
        self.cx.settings.has_priority_requests = true;
    }

    /// Earlier form of [`Settings::is_new_history`].
    #[deprecated(note = "use `Settings::is_new_history`")]
    pub fn set_new_history(&mut self) {
        self.guard.set_new_history(&self.cx, &self.stores.cluster);
    }

    /// Earlier form of [`Settings::expects_member_lists`].
    #[deprecated(note = "use `Settings::expects_member_lists`")]
    pub fn expect_member_lists(&mut self) {
        self.guard.expect_member_lists(&self.node);
    }
}
