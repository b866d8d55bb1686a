//! Metrics of the node's own threads.
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_backend::Sizes;
use quorate_core::{Stopwatch, humanized};
use quorate_metrics::{Counter, Histogram, TextEncoder};
use quorate_mvcc::{CompactionJob, CompactionProgress, CompactionSummary};
use tracing::Span;

use crate::config::{Config, GoDuration};

mod disk;

pub(crate) use disk::MeteredDisk;

/// Upper bound of the first bucket, and number of buckets, for disk operations. Source: etcd v3.7.1 wal/metrics.go,
/// backend/metrics.go.
const FIRST_BOUND_S: f64 = 0.001;
const BUCKETS: usize = 14;

#[derive(Debug)]
struct Shared {
    wal_write: Histogram,
    wal_sync: Histogram,
    wal_bytes: Counter,
    backend_sync: Histogram,
    backend_flush: Histogram,
    snapshot_sync: Histogram,
    snapshot_save: Histogram,
    received_sync: Histogram,
    received_save: Histogram,
    installing: Counter,
    compaction: CompactionMetrics,
}

/// Metrics of compactions. Source: etcd v3.7.1 server/storage/mvcc/metrics.go.
#[derive(Debug)]
struct CompactionMetrics {
    /// Duration of the first step of each compaction, which visits the key index.
    index: Histogram,
    steps: Histogram,
    total: Histogram,
    rows: Counter,
    /// End of the last compaction in seconds since 1970; 0 before the first.
    last_unix_s: Counter,
}

/// Metrics of the node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Metrics(Arc<Shared>);

/// Measures one compaction.
#[derive(Debug)]
pub(crate) struct CompactionTimer {
    metrics: Metrics,
    started: Instant,
    has_stepped: bool,
    span: Span,
}

impl CompactionTimer {
    /// Runs one step of the compaction, and records its duration unless it was blocked. The first such duration is also
    /// recorded in the histogram of the index compaction.
    pub(crate) fn step(
        &mut self,
        job: &mut CompactionJob,
    ) -> Result<CompactionProgress, quorate_mvcc::Error> {
        let _entered = self.span.enter();
        let started = Instant::now();
        let progress = job.step()?;
        if progress != CompactionProgress::Blocked {
            let compaction = &self.metrics.0.compaction;
            let took_ms = started.elapsed().as_secs_f64() * 1e3;
            if !self.has_stepped {
                self.has_stepped = true;
                compaction.index.observe(took_ms);
            }
            compaction.steps.observe(took_ms);
        }
        Ok(progress)
    }

    /// Measures and logs the end of the compaction.
    pub(crate) fn end(self, summary: &CompactionSummary, sizes: Sizes) {
        let _entered = self.span.enter();
        let compaction = &self.metrics.0.compaction;
        let took = self.started.elapsed();
        compaction.total.observe(took.as_secs_f64() * 1e3);
        compaction.rows.add(summary.deleted_rows);
        let now_s = quorate_net::unix_time_ms() / 1_000;
        compaction.last_unix_s.set(now_s);
        tracing::info!(
            "compact-revision" = summary.revision,
            took = %GoDuration::from(took),
            "number-of-keys-compacted" = summary.deleted_rows,
            hash = summary.hash.unwrap_or_default(),
            "current-db-size-bytes" = sizes.total_bytes,
            "current-db-size" = %humanized(sizes.total_bytes),
            "current-db-size-in-use-bytes" = sizes.in_use_bytes,
            "current-db-size-in-use" = %humanized(sizes.in_use_bytes),
            "finished scheduled compaction"
        );
    }
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let histogram = || Histogram::exponential(FIRST_BOUND_S, 2.0, BUCKETS);
        Self(Arc::new(Shared {
            wal_write: histogram(),
            wal_sync: histogram(),
            wal_bytes: Counter::default(),
            backend_sync: histogram(),
            backend_flush: histogram(),
            snapshot_sync: histogram(),
            snapshot_save: histogram(),
            received_sync: histogram(),
            received_save: Histogram::exponential(0.1, 2.0, 10),
            installing: Counter::default(),
            compaction: CompactionMetrics {
                index: Histogram::exponential(0.5, 2.0, 14),
                steps: Histogram::exponential(1.0, 2.0, 13),
                total: Histogram::exponential(100.0, 2.0, 14),
                rows: Counter::default(),
                last_unix_s: Counter::default(),
            },
        }))
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::now()
    }

    /// Records one vectored write to the log.
    fn observe_wal_write(&self, took: Duration, bytes: u64) {
        self.0.wal_write.observe(took.as_secs_f64());
        self.0.wal_bytes.add(bytes);
    }

    /// Records one sync of the log.
    fn observe_wal_sync(&self, took: Duration) {
        self.0.wal_sync.observe(took.as_secs_f64());
    }

    /// Records one sync of a snapshot file.
    fn observe_snapshot_sync(&self, took: Duration) {
        self.0.snapshot_sync.observe(took.as_secs_f64());
    }

    /// Records one saved snapshot file, from its creation until it has its final name.
    fn observe_snapshot_save(&self, took: Duration) {
        self.0.snapshot_save.observe(took.as_secs_f64());
    }

    /// Records one sync of a snapshot received from another member, successful or not.
    pub(crate) fn observe_received_sync(&self, started: Instant) {
        let took = started.elapsed();
        self.0.received_sync.observe(took.as_secs_f64());
    }

    /// Records one snapshot received from another member, from its first byte until it has its final name.
    pub(crate) fn observe_received_save(&self, started: Instant) {
        let took = started.elapsed();
        self.0.received_save.observe(took.as_secs_f64());
    }

    /// Sets whether a received snapshot is being installed.
    pub(crate) fn set_installing(&self, is_installing: bool) {
        let count = u64::from(is_installing);
        self.0.installing.set(count);
    }

    /// Records one sync of the database file.
    fn observe_backend_sync(&self, took: Duration) {
        self.0.backend_sync.observe(took.as_secs_f64());
    }

    /// Records one flush of the backend.
    pub(crate) fn observe_backend_commit(&self, started: Instant) {
        self.0
            .backend_flush
            .observe(started.elapsed().as_secs_f64());
    }

    /// Starts measuring a compaction.
    pub(crate) fn start_compaction(&self) -> CompactionTimer {
        CompactionTimer {
            metrics: self.clone(),
            started: Instant::now(),
            has_stepped: false,
            span: tracing::info_span!("compaction"),
        }
    }

    /// Writes the metrics of the log, snapshots, flushes and compactions in Prometheus' text format.
    pub(crate) fn render(&self, out: &mut TextEncoder) {
        let shared = &self.0;
        let compaction = &shared.compaction;
        for (name, histogram) in [
            ("etcd_disk_wal_write_duration_seconds", &shared.wal_write),
            ("etcd_disk_wal_fsync_duration_seconds", &shared.wal_sync),
            ("etcd_snap_fsync_duration_seconds", &shared.snapshot_sync),
            (
                "etcd_debugging_snap_save_total_duration_seconds",
                &shared.snapshot_save,
            ),
            ("etcd_snap_db_fsync_duration_seconds", &shared.received_sync),
            (
                "etcd_snap_db_save_total_duration_seconds",
                &shared.received_save,
            ),
            // Both metrics get the duration of the sync alone, because alerts read them as disk latency. A whole flush
            // is not comparable with etcd's commit: it has up to ten times the rows, and also inserts them into the
            // tree.
            (
                "etcd_disk_backend_commit_duration_seconds",
                &shared.backend_sync,
            ),
            (
                "etcd_debugging_disk_backend_commit_write_duration_seconds",
                &shared.backend_sync,
            ),
            (
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                &compaction.index,
            ),
            (
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                &compaction.steps,
            ),
            (
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                &compaction.total,
            ),
        ] {
            out.etcd_metric(name).histogram(&[], &histogram.snapshot());
        }
        out.own_metric("quorate_backend_flush_duration_seconds")
            .histogram(&[], &shared.backend_flush.snapshot());
        for (name, value) in [
            ("etcd_disk_wal_write_bytes_total", &shared.wal_bytes),
            (
                "etcd_debugging_mvcc_db_compaction_keys_total",
                &compaction.rows,
            ),
            (
                "etcd_debugging_mvcc_db_compaction_last",
                &compaction.last_unix_s,
            ),
            (
                "etcd_server_snapshot_apply_in_progress_total",
                &shared.installing,
            ),
        ] {
            out.etcd_metric(name).sample(&[], value.get());
        }
    }
}

/// Returns the clock with which a member measures its own work.
pub(crate) fn stopwatch(config: &Config) -> Stopwatch {
    let slow = config.warning_apply_duration.as_nanos();
    Stopwatch {
        now_ns: stopwatch_ns,
        slow_apply_ns: u64::try_from(slow).unwrap_or(u64::MAX),
    }
}

/// Returns the nanoseconds since the first call. They are only for measuring.
fn stopwatch_ns() -> u64 {
    static BASE: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    let since: Duration = BASE.get_or_init(Instant::now).elapsed();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
