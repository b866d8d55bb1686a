//! Metrics of store maintenance: hashes, defragmentations and snapshots.
use std::time::Instant;

use quorate_metrics::{Counter, Histogram, TextEncoder};

/// Durations of maintenance work; any thread may measure.
#[derive(Debug)]
pub struct MaintenanceMetrics {
    hash: Histogram,
    hash_kv: Histogram,
    defragment: Histogram,
    snapshot: Histogram,
    defragmenting: Counter,
}

impl Default for MaintenanceMetrics {
    /// Creates histograms with etcd's bounds.
    ///
    /// Source: etcd v3.7.1 server/storage/mvcc/metrics.go, server/storage/backend/metrics.go.
    fn default() -> Self {
        Self {
            hash: Histogram::exponential(0.01, 2.0, 15),
            hash_kv: Histogram::exponential(0.01, 2.0, 15),
            defragment: Histogram::exponential(0.1, 2.0, 13),
            snapshot: Histogram::exponential(0.01, 2.0, 17),
            defragmenting: Counter::default(),
        }
    }
}

/// Defragmentation in progress, which ends when this is dropped.
#[derive(Debug)]
pub struct DefragmentGuard<'a> {
    maintenance: &'a MaintenanceMetrics,
    started: Instant,
}

impl Drop for DefragmentGuard<'_> {
    fn drop(&mut self) {
        let MaintenanceMetrics {
            defragment,
            defragmenting,
            ..
        } = self.maintenance;
        defragmenting.subtract(1);
        defragment.observe(self.started.elapsed().as_secs_f64());
    }
}

impl MaintenanceMetrics {
    /// Records the duration of a hash of the whole store.
    pub fn record_hash(&self, started: Instant) {
        self.hash.observe(started.elapsed().as_secs_f64());
    }

    /// Records the duration of a hash up to a revision.
    pub fn record_hash_kv(&self, started: Instant) {
        self.hash_kv.observe(started.elapsed().as_secs_f64());
    }

    /// Records the duration of a snapshot of the database, from `started` until all of it was sent.
    pub fn snapshot_written(&self, started: Instant) {
        self.snapshot.observe(started.elapsed().as_secs_f64());
    }

    /// Reports a defragmentation as in progress until the returned guard is dropped.
    pub fn begin_defragment(&self) -> DefragmentGuard<'_> {
        self.defragmenting.add(1);
        DefragmentGuard {
            maintenance: self,
            started: Instant::now(),
        }
    }

    /// Returns true if a defragmentation is in progress.
    pub fn is_defragmenting(&self) -> bool {
        self.defragmenting.get() > 0
    }

    /// Writes the histograms, and the number of defragmentations in progress.
    pub(super) fn write(&self, text: &mut TextEncoder) {
        for (name, histogram) in [
            ("etcd_mvcc_hash_duration_seconds", &self.hash),
            ("etcd_mvcc_hash_rev_duration_seconds", &self.hash_kv),
            (
                "etcd_disk_backend_defrag_duration_seconds",
                &self.defragment,
            ),
            (
                "etcd_disk_backend_snapshot_duration_seconds",
                &self.snapshot,
            ),
        ] {
            text.etcd_metric(name).histogram(&[], &histogram.snapshot());
        }
        let defragmenting = self.defragmenting.get();
        text.etcd_metric("etcd_disk_defrag_inflight")
            .sample(&[], defragmenting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_defragmentation_is_shown_and_finished_one_is_counted() {
        let maintenance = MaintenanceMetrics::default();
        let scrape = || {
            let mut text = TextEncoder::default();
            maintenance.write(&mut text);
            text.finish()
        };
        let running = maintenance.begin_defragment();
        assert!(scrape().contains("\netcd_disk_defrag_inflight 1\n"));
        drop(running);
        let after = scrape();
        assert!(after.contains("\netcd_disk_defrag_inflight 0\n"));
        assert!(after.contains("\netcd_disk_backend_defrag_duration_seconds_count 1\n"));
    }
}
