//! Start of a member from the data on its disk, like in the server's `Node::start`.
use std::path::Path;
use std::sync::Arc;

use quorate_core::{
    Lineage, Member, ROWS_SUFFIX, RecoveredLog, Settings, Stopwatch, Stores, has_new_history,
    rows_file,
};
use quorate_disk::{Disk, SimDisk};
use quorate_mvcc::{EventSignal, WatchHub};
use quorate_node::CacheTrimmer;
use quorate_node::data_dir::DataDir;
use quorate_node::start::{LastFailure, Plan, StartMachine};
use quorate_proto::etcdserverpb as pb;
use quorate_server::bootstrap::{self, Opened, Start};
use quorate_server::recovery;
use quorate_wal::Wal;

use super::{DATA_DIR, Machine, RunningMember, STATE_DIVERGED, Status};
use crate::CommittedEntry;

/// Wall clock time at the beginning of a run, in milliseconds since 1970.
pub(crate) const WALL_CLOCK_START_MS: u64 = 1_700_000_000_000;
/// Version of the members and of the cluster.
pub(crate) const CLUSTER_VERSION: &str = "3.7.0";
/// Maximum number of initial members.
const FOUNDERS_MAX: u64 = 7;

/// Report of a start.
pub(crate) struct StartReport {
    pub(crate) is_new: bool,
    /// True if a torn tail of the log was truncated.
    pub(crate) is_torn: bool,
    /// Number of log entries after the applied index of the state.
    pub(crate) unapplied: u64,
    /// Difference between the recovered log and the log that was durable, if there is one.
    pub(crate) violation: Option<String>,
    /// Received snapshots that were installed or removed.
    pub(crate) received: LeftoverSnapshots,
    /// Difference between raft's configuration and the stored members, if there is one.
    pub(crate) mismatch: Option<String>,
}

/// Received snapshots that a start found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeftoverSnapshots {
    /// True if there was an incomplete database.
    pub(crate) is_unfinished: bool,
    /// True if there was a database whose snapshot is not marked in the log.
    pub(crate) is_unmarked: bool,
    /// True if a complete database was installed.
    pub(crate) is_installed: bool,
}

impl Machine {
    /// Starts the member with the data on its disk. `repairs` are its earlier ones.
    ///
    /// # Errors
    /// The kind of failure, and the reason in the words of the server.
    pub(crate) fn start_from_disk(
        &mut self,
        now_ms: u64,
        state: &StartMachine,
        plan: Plan,
        has_handshakes: bool,
    ) -> Result<StartReport, (LastFailure, String)> {
        self.epoch += 1;
        self.is_disk_new = false;
        self.shown = None;
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let options = self.bootstrap_options(&disk);
        let (names, _) = self.files();
        let mut dir = DataDir::new(disk.clone(), options.clone());
        let (opened, history) = state
            .open(
                &mut dir,
                &disk,
                options.start.clone(),
                plan,
                recovery::restore_with_index,
            )
            .map_err(|error| {
                (
                    LastFailure::of_opening(&error, &state.facts().repairs),
                    error.to_string(),
                )
            })?;
        let received = find_leftover_snapshots(&names, &opened);
        if self.damage == Some(STATE_DIVERGED) && !corrupt_digest(&opened.stores) {
            self.damage = None;
        }
        if std::mem::take(&mut self.gets_wrong_digest) {
            corrupt_digest(&opened.stores);
        }
        let remotes = match options.start {
            Start::Join { members, .. } => members,
            Start::Restart | Start::Found { .. } => Vec::new(),
        };
        let history = has_handshakes.then_some(history);
        let mut report = self
            .run_opened(opened, history, remotes, None, now_ms)
            .map_err(|why| (LastFailure::Fatal, why))?;
        report.received = received;
        Ok(report)
    }

    /// Returns its data directory on a disk, which is its own or a copy.
    pub(crate) fn data_dir(&self, disk: SimDisk) -> DataDir {
        DataDir::new(Arc::new(disk), self.limits.bootstrap_options())
    }

    pub(crate) fn bootstrap_options(&self, disk: &Arc<dyn Disk>) -> bootstrap::Options {
        let joins = matches!(self.start, Start::Join { .. });
        let has_log = Wal::exists(disk.as_ref(), &Self::wal_dir()).unwrap_or(false);
        bootstrap::Options {
            start: if joins && has_log {
                Start::Restart
            } else {
                self.start.clone()
            },
            ..self.limits.bootstrap_options()
        }
    }

    /// Creates the report of a start.
    fn start_report(
        &self,
        log: &RecoveredLog,
        stores: &Stores,
        is_new: bool,
        is_torn: bool,
    ) -> StartReport {
        let applied = stores.backend.applied().index;
        let last = log.entries.last().map_or(log.snapshot.index, |e| e.index);
        StartReport {
            is_new,
            is_torn,
            unapplied: last.saturating_sub(applied),
            violation: self.durable.check_recovered(log),
            received: LeftoverSnapshots::default(),
            mismatch: compare_configuration(log, stores),
        }
    }

    /// Creates the running member from its opened data directory. `remotes` are the members of the cluster that it
    /// joins, if it does.
    pub(crate) fn run_opened(
        &mut self,
        opened: Opened,
        history: Option<Lineage>,
        remotes: Vec<pb::Member>,
        leader_within_ms: Option<u64>,
        now_ms: u64,
    ) -> Result<StartReport, String> {
        let log = opened.log;
        let stores = opened.stores;
        let report = self.start_report(&log, &stores, opened.is_new, opened.torn_tail.is_some());
        let applied = stores.backend.applied().index;
        self.durable.reset(&log);
        let mark = log.snapshot.index;
        self.log = log.entries.iter().map(CommittedEntry::of).collect();
        let own_ms = self.clock.at(now_ms);
        let is_new_history =
            has_new_history(&self.disk, Path::new(DATA_DIR)).map_err(|e| e.to_string())?;
        let next = self.next_version.take();
        self.version = next.unwrap_or_else(|| self.version_for(&stores));
        let settings = Settings {
            history,
            remotes: remotes.clone(),
            is_new_history,
            leader_within_ms,
            ..self.settings(now_ms)
        };
        let member = self.start_member(settings, log, stores, now_ms)?;
        let current_stores = member.current_stores();
        let options = self.limits.watch_options(self.random.number());
        let event_signal = EventSignal::default();
        self.links.clear();
        self.status = Status::Up;
        self.running = Some(RunningMember {
            number: self.number,
            inbox: Vec::new(),
            is_ready: false,
            stop_deadline_ms: None,
            hub_generation: current_stores.generation(),
            hub: WatchHub::new(current_stores.reader().memory_only(), options)
                .with_signal(event_signal.clone()),
            event_signal,
            is_hub_due: false,
            hub_reads: Vec::new(),
            current_stores,
            compared_index: applied,
            next_tick_ms: own_ms + self.limits.tick_ms,
            cache_trimmer: CacheTrimmer::new(self.limits.untrimmed_event_bytes),
            next_trim_ms: own_ms + self.limits.trim_ms,
            remotes,
            recovery: self.limits.recovery_options(),
            backend_thresholds: self.limits.backend,
            import_rows: self.limits.import_rows,
            keep_snapshots: self.limits.snapshots_kept,
            has_released: false,
            long_write: None,
            list_jobs: Default::default(),
            log_read: None,
            log_readers: Default::default(),
            is_history_unstored: false,
            proposing_comparison: None,
            member,
            wal: opened.wal,
            snapshotter: opened.snapshotter,
            snapshot_dir: opened.place,
            _lock: opened.lock,
            unwritten: Vec::new(),
            writing: Vec::new(),
            is_writing: false,
            release_index: None,
            snapshot_at_start: mark,
            saved_snapshot: 0,
            released_index: 0,
            flush: None,
            compaction: None,
            compaction_steps: 0,
            defragmentation: None,
            snapshots_to_save: Default::default(),
            segment_job: None,
            install: None,
            incoming_snapshots: Default::default(),
            peers: Default::default(),
            peers_from_messages: Default::default(),
            member_lists_asked_ms: Default::default(),
            is_watch_due: false,
            removed_ms: None,
            was_leader: false,
            last_applied: 0,
        });
        Ok(report)
    }

    fn start_member(
        &mut self,
        settings: Settings,
        log: RecoveredLog,
        stores: Stores,
        now_ms: u64,
    ) -> Result<Member, String> {
        stores.backend.set_thresholds(self.limits.backend);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Member::start(settings, log, stores, &logger, self.clock.at(now_ms))
            .map_err(|e| format!("cannot start raft: {e}"))
    }

    /// Returns the version to start: the target of a downgrade if the stored data allows it, otherwise the usual version.
    fn version_for(&self, stores: &Stores) -> String {
        let cluster = &stores.cluster;
        cluster
            .downgrade_target()
            .filter(|target| {
                self.limits.downgrades
                    && can_run_version(target, cluster.version(), cluster.storage_version())
            })
            .unwrap_or_else(|| CLUSTER_VERSION.to_owned())
    }

    /// Returns the target version if the member must be replaced for a downgrade now.
    pub(crate) fn downgrade_version(&self) -> Option<String> {
        let running = self.running.as_ref()?;
        let target = running.member.stores().cluster.downgrade_target()?;
        let status = running.member.status();
        let is_due = self.limits.downgrades
            && self.version != target
            && running.stop_deadline_ms.is_none()
            && can_run_version(
                &target,
                &status.cluster_version(),
                &status.storage_version(),
            );
        is_due.then_some(target)
    }

    /// Returns the settings of the member, without the results of its startup.
    pub(super) fn settings(&mut self, now_ms: u64) -> Settings {
        let limits = &self.limits;
        let wall_ms = WALL_CLOCK_START_MS + now_ms;
        Settings {
            member_id: self.member_id,
            cluster_id: self.cluster_id,
            name: format!("m{}", self.number),
            client_urls: vec![format!("http://m{}:2379", self.number)],
            tick_ms: limits.tick_ms,
            election_ticks: usize::try_from(limits.election_ticks).unwrap_or(10),
            pre_vote: limits.pre_vote,
            initial_election_tick_advance: limits.advance,
            max_request_bytes: limits.max_request_bytes,
            snapshot_count: limits.snapshot_count,
            catchup_entries: limits.catchup_entries,
            flush_interval_ms: limits.flush_ms,
            flush_bytes: limits.flush_bytes,
            quota_bytes: limits.quota_bytes,
            lease_checkpoint: limits.checkpoint_ms.is_some(),
            auto_compaction: limits.auto_compaction,
            seed: self.random.number(),
            start_unix_ms: wall_ms.saturating_add_signed(self.clock.wall_offset_ms) + self.epoch,
            batch_bytes: limits.batch_bytes,
            downgrade_check_ms: limits.downgrade_check_ms,
            strict_reconfig_check: limits.strict,
            cluster_version: self.version.clone(),
            history: None,
            remotes: Vec::new(),
            is_new_history: false,
            leader_within_ms: None,
            expects_member_lists: true,
            rejoins: self.rejoins,
            keeps_authors: limits.keeps_authors,
            has_priority_requests: limits.has_priority_requests,
            hands_over_leadership: true,
            disarms: true,
            is_read_replica: false,
            has_leader_in_headers: false,
            small_flush_interval_ms: limits.small_flush_ms,
            turn_work: limits.turn_work,
            has_list_jobs: true,
            reads_wal: true,
            stopwatch: Stopwatch::default(),
            thresholds: limits.thresholds,
        }
    }
}

/// Makes the stored digest of the applied entries wrong, and changes no data. Returns false if there is no digest,
/// because no entry was applied yet.
fn corrupt_digest(stores: &Stores) -> bool {
    let applied = stores.backend.applied();
    if applied.index == 0 {
        return false;
    }
    let txn = stores.backend.begin_apply(applied.index, applied.term);
    txn.commit(applied.digest.wrapping_mul(3) | 1);
    true
}

/// Returns true if a member of the target version can join a cluster and read a database with these versions.
fn can_run_version(target: &str, cluster: &str, storage: &str) -> bool {
    cluster == target && (storage == target || storage.is_empty())
}

/// Determines which received snapshots the snapshot directory contained before a start.
fn find_leftover_snapshots(names: &[String], opened: &Opened) -> LeftoverSnapshots {
    let mark = opened.log.snapshot.index;
    let applied = opened.stores.backend.durable().index;
    let marked = rows_file(mark);
    let is_whole = |name: &&String| name.ends_with(ROWS_SUFFIX);
    let is_any = |name: &&String| name.contains(ROWS_SUFFIX);
    LeftoverSnapshots {
        is_unfinished: names.iter().any(|n| is_any(&n) && !is_whole(&n)),
        is_unmarked: names.iter().any(|n| is_whole(&n) && *n != marked),
        is_installed: applied == mark && names.contains(&marked),
    }
}

/// Compares the voters and learners of raft with the stored members at the same log index. Returns an error text if they differ.
fn compare_configuration(log: &RecoveredLog, stores: &Stores) -> Option<String> {
    // Raft's configuration contains all initial members from the start, but the first entries add them to the stored members.
    if stores.backend.applied().index <= FOUNDERS_MAX {
        return None;
    }
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    let members = |is_learner: bool| -> Vec<u64> {
        let members = stores.cluster.members();
        sorted(
            &members
                .filter(|m| m.is_learner == is_learner)
                .map(|m| m.id)
                .collect::<Vec<_>>(),
        )
    };
    let conf = &log.conf_state;
    let raft = (sorted(&conf.voters), sorted(&conf.learners));
    let stored = (members(false), members(true));
    (raft != stored)
        .then(|| format!("raft has the voters and learners {raft:?}, the members are {stored:?}"))
}
