//! The continuous backup of a node. `quorate_archive` decides, and this module gives it threads, the log and the other members.
//!
//! Nothing waits for it: the raft loop only keeps its log, up to a limit.
//!
//! The backup has these parts:
//!
//! - Record when entries were applied, and whether they were late (`core/src/applied_times`, `node/src/raft_loop/times.rs`; on `engine`).
//! - Exchange reports every second, and elect a writer that has the next entries (`node/src/extras/backup/rounds.rs`,
//!   `archive/src/write/election.rs`; on `peers`).
//! - On takeover, verify that the archive's last entry is in the local Raft log (`archive/src/write/takeover.rs`; on `backup`).
//! - Read entries from a feed, and store them as a segment (`archive/src/write/writer.rs`, `session.rs`; on `backup`).
//! - Check the stored objects, and record relationships to other timelines (`archive/src/write/check.rs`, `descent.rs`; on `backup`).
//! - Upload a base snapshot, and delete expired objects (`archive/src/write/base_job.rs`, `retention.rs`; on `backup-base`).
//! - Restore: choose the moment by the names, search for intact objects that reach it, and replay them (`archive/src/read`: `plan.rs`,
//!   `search.rs`, `replay.rs`; on the command's thread).
//! - Rehearse a restore (`node/src/extras/backup/rehearsals.rs`, `archive/src/read/rehearsal.rs`; on `backup-rehearsal`).
mod first_start;
mod listing;
mod metrics;
mod rehearsals;
mod rounds;
mod source;
mod writer_thread;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quorate_archive::{
    Archive, Archived, Duty, Rehearsed, Report, TimelineId, Writer, WriterOptions,
};
use quorate_bucket::{Settings, Usage};
use quorate_core::{ApplySettings, MemberStatus};
use quorate_insight::service::Backups;
use quorate_metrics::TextEncoder;
use quorate_net::ms;
use source::MemberSource;

use crate::config::{BackupOptions, Config, Gate, GoDuration, Resources};
use crate::data_dir::options::min_ttl_s;
use crate::error::StartError;
use crate::extras::StartArgs;
use crate::peers::ClusterClock;
use crate::tasks;

pub(crate) use first_start::{has_data, restore};

/// Longest time for which a stop waits until the last entries are archived.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a member with `--backup-restore`, whose disk may not outlast it. It may have to finish its first base.
const DISKLESS_STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// Retention below which a member warns, because its unit may be a mistake.
const RETENTION_USUAL_MIN: Duration = Duration::from_secs(3_600);
/// Size of the entries from which a segment is full, in bytes, if there is plenty of memory.
const SEGMENT_BYTES: usize = 16 << 20;
/// Smallest size of the entries after which a new base is stored, in bytes.
const BASE_LOG_BYTES_MIN: u64 = 512 << 20;
/// Default limit of the log that is kept for the archive, in bytes. Half the memory limit is another one, because each kept entry
/// takes some memory.
const KEPT_LOG_BYTES: u64 = 1 << 30;

/// The archive of a node, before anything is written to it.
pub(crate) struct OpenArchive {
    archive: Archive,
    usage: Arc<Usage>,
    options: BackupOptions,
}

/// The running backup. Dropping it ends its threads.
pub(crate) struct Backup(Arc<Shared>);

struct Shared {
    archive: Archive,
    view: Arc<MemberStatus>,
    clock: ClusterClock,
    /// Those of the writer, and of the rehearsals if there are any.
    usages: Vec<Arc<Usage>>,
    options: BackupOptions,
    key_ids: Vec<u64>,
    started: Instant,
    state: Mutex<State>,
    /// The last reports of the members with this archive, and this one's.
    reports: Mutex<Vec<Report>>,
    /// Text of the writer's last error.
    last_error: Mutex<Option<String>>,
    /// Wakes the thread `backup`, and a stop that waits for it.
    changed: Condvar,
}

#[derive(Clone, Copy)]
struct State {
    duty: Duty,
    phase: Phase,
    archived: Option<Archived>,
    has_failed: bool,
    cannot_delete: bool,
    /// The timeline that this member writes, if a restore does not choose it by itself.
    timeline_to_name: Option<TimelineId>,
    /// True if another member encrypts with a key that this one lacks.
    lacks_key: bool,
    /// True if the key file no longer has the key with which this member encrypts.
    has_lost_key: bool,
    is_base_running: bool,
    /// Begin of the step that the writer is in.
    busy_since: Option<Instant>,
    failures: u64,
    gaps: u64,
    breaks: u64,
    rehearsals: Rehearsals,
}

#[derive(Clone, Copy, Default)]
struct Rehearsals {
    /// True if this member has the turn.
    has_turn: bool,
    last: Option<Rehearsed>,
    /// Warning about its last attempt, if that has failed.
    warning: Option<&'static str>,
    /// Time of the base that has made it fail.
    failed_base_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// The writer stores the last entries.
    Stopping,
    Stopped,
}

impl OpenArchive {
    /// Checks the settings of the archive. Returns `None` if the member has none.
    pub(crate) fn open(config: &Config) -> Result<Option<Self>, StartError> {
        let options = config.backup.clone();
        options
            .map(|options| Self::with(options, false))
            .transpose()
    }

    /// Opens the archive once more, for a reader that has no retries of its own.
    fn patient(&self) -> Result<Self, StartError> {
        Self::with(self.options.clone(), true)
    }

    /// Opens the archive that `options` describe. With `is_patient`, its client retries failed requests.
    fn with(options: BackupOptions, is_patient: bool) -> Result<Self, StartError> {
        let settings = Settings {
            url: options.url.clone(),
            endpoint: options.endpoint.clone(),
            region: options.region.clone(),
            ca_file: options.ca_file.clone(),
            proxy: options.proxy.clone(),
            key_file: options.key_file.clone(),
            instance_credentials: options.instance_credentials,
            virtual_hosted: options.virtual_hosted,
            kms_key: options.kms_key.clone(),
            is_patient,
        };
        let opened = settings.open(&|name| std::env::var(name).ok());
        let (archive, usage) = opened.map_err(StartError::BackupSettings)?;
        Ok(Self {
            archive,
            usage,
            options,
        })
    }

    /// Starts the backup. The raft loop must be running.
    pub(crate) fn start(self, args: &StartArgs<'_>) -> Result<Backup, StartError> {
        let config = args.config;
        let view = &args.handles.view;
        let writer_options = WriterOptions {
            cluster_id: view.cluster_id().0,
            source_id: args.shadow.as_ref().map(|record| record.cluster_id),
            has_parted: args
                .shadow
                .as_ref()
                .is_some_and(|record| record.halt.is_some()),
            member_id: view.member_id().0,
            interval_ms: ms(self.options.interval),
            retention_ms: self.options.retention.map(ms),
            segment_bytes: SEGMENT_BYTES.min(args.budgets.cache),
            base_log_bytes_min: BASE_LOG_BYTES_MIN,
            is_new_history: args.is_forced,
            settings: ApplySettings {
                min_ttl_s: min_ttl_s(ms(config.heartbeat_interval), config.election_ticks.into()),
                lease_checkpoint: config.feature_gates.is_enabled(Gate::LeaseCheckpoint),
                max_learners: config.max_learners,
            },
        };
        let default_bytes = || KEPT_LOG_BYTES.min(Resources::detect(config).memory_bytes / 2);
        let kept_bytes = self.options.log_bytes.unwrap_or_else(default_bytes);
        let url = &self.options.url;
        let encrypted = !self.options.key_file.as_os_str().is_empty();
        tracing::info!(
            url,
            encrypted,
            "kept-log-bytes" = kept_bytes,
            "starting the continuous backup"
        );
        if let Some(retention) = self.options.retention
            && retention < RETENTION_USUAL_MIN
        {
            let retention = GoDuration::from(retention);
            tracing::warn!(%retention, "--backup-retention is less than an hour; check its unit (m is minutes, d is days)");
        }
        let rehearsal_archive = match self.options.rehearsal_interval {
            Some(_) => Some(self.patient()?),
            None => None,
        };
        let shared = Arc::new(Shared::new(args, &self, rehearsal_archive.as_ref()));
        if let Some(opened) = rehearsal_archive {
            rehearsals::spawn(args, Arc::clone(&shared), opened.archive)
                .map_err(StartError::Thread)?;
        }
        let diverged = crate::healing::repair::diverged_index(&*args.cluster.disk, config);
        let source = MemberSource::new(args, kept_bytes);
        let writer = Writer::new(self.archive, writer_options);
        writer_thread::spawn(&args.workers, Arc::clone(&shared), writer, source)
            .map_err(StartError::Thread)?;
        let rounds = rounds::run(
            Arc::clone(&shared),
            args.cluster.clone(),
            args.backup_report.clone(),
            diverged,
        );
        args.cluster.start(tasks::BACKUP_ELECTION, rounds);
        Ok(Backup(shared))
    }
}

impl Backup {
    /// Stops the backup. If this member is the writer, or no other member is left to archive its entries, it first
    /// waits for a limited time until the last entries are archived. The raft loop should still be running.
    pub(crate) fn finish(&self) {
        let shared = &self.0;
        let is_alone = shared.view.members().len() == 1;
        // Without a leader no writer is elected, so this member writes unless another one still does.
        let has_writer = || shared.reports.lock().iter().any(|report| report.is_writing);
        let is_last = is_alone || (shared.view.leader().0 == 0 && !has_writer());
        let is_needed = is_last && shared.lag().is_some();
        let mut state = shared.state.lock();
        let must_write = state.duty == Duty::Write || is_needed;
        if state.phase == Phase::Running && must_write {
            state.phase = Phase::Stopping;
            state.duty = Duty::Write;
            shared.changed.notify_all();
            let is_stopping = |state: &mut State| state.phase == Phase::Stopping;
            shared
                .changed
                .wait_while_for(&mut state, is_stopping, STOP_TIMEOUT);
            if is_alone && shared.options.restores && is_stopping(&mut state) {
                tracing::warn!("delaying shutdown until all writes are archived");
                shared
                    .changed
                    .wait_while_for(&mut state, is_stopping, DISKLESS_STOP_TIMEOUT);
            }
        }
        let archived = state.archived.map_or(0, |archived| archived.end.revision);
        drop(state);
        shared.stop();
        let revision = shared
            .view
            .driver()
            .applied_times()
            .newest()
            .map_or(0, |mark| mark.revision);
        if is_needed && revision > archived {
            tracing::warn!(
                revision,
                "archived-revision" = archived,
                "shutting down with writes that are not in the archive"
            );
        }
    }

    /// Returns a function that lists what the archive can restore. That function blocks while it reads the archive.
    pub(crate) fn listing(&self) -> impl Fn() -> Result<Backups, String> + Send + Sync + use<> {
        let url = quorate_log::without_credentials(&self.0.options.url).to_string();
        let archive = self.0.archive.clone();
        move || listing::list_backups(&url, &archive)
    }

    /// Returns the source of its metrics.
    pub(crate) fn metrics(&self) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
        let shared = Arc::clone(&self.0);
        move |text| metrics::render(&shared, text)
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        self.0.stop();
        self.0.usages.iter().for_each(|usage| usage.cancel());
    }
}

impl Shared {
    /// Creates the state of a member that is not the writer yet. `opened` is the writer's archive, and `reader` is the
    /// one for rehearsals, which is needed here only to count and cancel its requests.
    fn new(args: &StartArgs<'_>, opened: &OpenArchive, reader: Option<&OpenArchive>) -> Self {
        let state = State {
            duty: Duty::StandBy(None),
            phase: Phase::Running,
            archived: None,
            has_failed: false,
            cannot_delete: false,
            timeline_to_name: None,
            lacks_key: false,
            has_lost_key: false,
            is_base_running: false,
            busy_since: None,
            failures: 0,
            gaps: 0,
            breaks: 0,
            rehearsals: Rehearsals::default(),
        };
        Self {
            archive: opened.archive.clone(),
            view: Arc::clone(&args.handles.view),
            clock: args.cluster_clock.clone(),
            usages: [opened]
                .into_iter()
                .chain(reader)
                .map(|archive| Arc::clone(&archive.usage))
                .collect(),
            options: opened.options.clone(),
            key_ids: opened.archive.key_ids(),
            reports: Mutex::default(),
            last_error: Mutex::default(),
            started: Instant::now(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    fn state(&self) -> State {
        *self.state.lock()
    }

    fn now_ms(&self) -> u64 {
        ms(self.started.elapsed())
    }

    /// Returns the age of the oldest applied entry that is not in the archive yet; `None` if there is none.
    fn lag(&self) -> Option<Duration> {
        let archived = self.state().archived.map_or(0, |a| a.end.position.index);
        let oldest = self.view.driver().applied_times().after(archived).next()?;
        Some(Duration::from_millis(
            self.clock.now_ms().saturating_sub(oldest.time_ms),
        ))
    }

    fn stop(&self) {
        self.state.lock().phase = Phase::Stopped;
        self.changed.notify_all();
    }
}
