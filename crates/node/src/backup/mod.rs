//! The continuous backup of a node. `quorate_archive` decides, and this module gives it threads, the log and the other members.
//!
//! Nothing waits for it: the raft loop only keeps its log, up to a limit.
mod first_start;
mod metrics;
mod rounds;
mod source;
mod writer_thread;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quorate_archive::{Archive, Archived, Duty, Writer, WriterOptions};
use quorate_bucket::{Settings, Usage};
use quorate_core::{ApplySettings, Handles, MemberStatus};
use quorate_metrics::TextEncoder;

use crate::config::{BackupOptions, Config, Gate, MemoryBudgets, Resources};
use crate::crate_options::{min_ttl_s, ms, unix_time_ms};
use crate::error::StartError;
use crate::feed::Feeds;
use crate::peers::Monitor;

pub(crate) use first_start::restore;
pub(crate) use rounds::{BACKUP_TOPIC, OwnReport};
use source::MemberSource;

/// Longest time for which a stop waits until the last entries are archived.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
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

/// Parts of the node that the backup needs.
pub(crate) struct StartArgs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) budgets: &'a MemoryBudgets,
    pub(crate) handles: &'a Handles,
    pub(crate) feeds: &'a Feeds,
    pub(crate) monitor: Monitor,
    /// True if the member has just begun to go on alone.
    pub(crate) is_forced: bool,
}

struct Shared {
    view: Arc<MemberStatus>,
    usage: Arc<Usage>,
    options: BackupOptions,
    started: Instant,
    state: Mutex<State>,
    /// Wakes the thread `backup`, and a stop that waits for it.
    changed: Condvar,
}

#[derive(Clone, Copy)]
struct State {
    duty: Duty,
    phase: Phase,
    archived: Option<Archived>,
    has_failed: bool,
    is_base_running: bool,
    /// Begin of the step that the writer is in.
    busy_since: Option<Instant>,
    failures: u64,
    gaps: u64,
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
        let Some(options) = config.backup().cloned() else {
            return Ok(None);
        };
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
            is_patient: false,
        };
        let opened = settings.open(&|name| std::env::var(name).ok());
        let (archive, usage) = opened.map_err(StartError::BackupSettings)?;
        Ok(Some(Self {
            archive,
            usage,
            options,
        }))
    }

    /// Returns the URL without credentials, and the store.
    pub(crate) fn location(&self) -> (String, Archive) {
        (
            quorate_log::without_credentials(&self.options.url).to_string(),
            self.archive.clone(),
        )
    }

    /// Starts the backup. The raft loop must be running.
    pub(crate) fn start(self, args: StartArgs<'_>) -> Result<Backup, StartError> {
        let (config, view) = (args.config, &args.handles.view);
        let writer_options = WriterOptions {
            cluster_id: view.cluster_id().0,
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
        let (url, encrypted) = (
            &self.options.url,
            !self.options.key_file.as_os_str().is_empty(),
        );
        tracing::info!(
            url,
            encrypted,
            "kept-log-bytes" = kept_bytes,
            "starting the continuous backup"
        );
        let shared = Arc::new(Shared::new(Arc::clone(view), self.usage, self.options));
        let source = MemberSource::new(&args, kept_bytes);
        let writer = Writer::new(self.archive, writer_options);
        writer_thread::spawn(&args.monitor.workers, Arc::clone(&shared), writer, source)
            .map_err(StartError::Thread)?;
        let runtime = args.monitor.runtime.clone();
        runtime.spawn(rounds::run(Arc::clone(&shared), args.monitor));
        Ok(Backup(shared))
    }
}

impl Backup {
    /// Lets the writer store the last entries, and waits for that a short time. The raft loop should still run.
    pub(crate) fn finish(&self) {
        let mut state = self.0.state.lock();
        if state.phase == Phase::Running && state.duty == Duty::Write {
            state.phase = Phase::Stopping;
            self.0.changed.notify_all();
            let is_stopping = |state: &mut State| state.phase == Phase::Stopping;
            (self.0.changed).wait_while_for(&mut state, is_stopping, STOP_TIMEOUT);
        }
        drop(state);
        self.0.stop();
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
        self.0.usage.cancel();
    }
}

impl Shared {
    fn new(view: Arc<MemberStatus>, usage: Arc<Usage>, options: BackupOptions) -> Self {
        let state = State {
            duty: Duty::StandBy(None),
            phase: Phase::Running,
            archived: None,
            has_failed: false,
            is_base_running: false,
            busy_since: None,
            failures: 0,
            gaps: 0,
        };
        Self {
            view,
            usage,
            options,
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

    /// Returns the age of the oldest applied entry that cannot be restored; `None` if there is none.
    fn lag(&self) -> Option<Duration> {
        let archived = self.state().archived.map_or(0, |a| a.end.position.index);
        let oldest = self.view.applied_times().after(archived).next()?;
        Some(Duration::from_millis(
            unix_time_ms().saturating_sub(oldest.time_ms),
        ))
    }

    fn stop(&self) {
        self.state.lock().phase = Phase::Stopped;
        self.changed.notify_all();
    }
}
