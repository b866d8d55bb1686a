//! Flushes of the backend's memtable to the database file.
//!
//! The database lags behind the WAL, because each flush needs several syncs, which would slow the WAL. A flush starts immediately at 8 MiB
//! of unflushed data, after 100 ms at 4 MiB, and otherwise after five seconds. A commit to a larger file writes more, so that time grows
//! with a file of more than 2.5 GB. Until then, a write is durable only in the WAL, so segments
//! are removed only up to the database's durable index.
use super::Member;

/// Milliseconds between flushes that store only a new applied index.
const IDLE_FLUSH_MS: u64 = 5_000;
/// Rate of writes that fills a worthwhile commit during the time that little data waits for a flush.
const WORTHWHILE_BYTES_PER_MS: u64 = 256;

/// State of the last flush.
#[derive(Debug)]
pub(super) struct FlushState {
    is_running: bool,
    started_ms: u64,
    /// Milliseconds between flushes of little data.
    pub(super) small_interval_ms: u64,
}

impl FlushState {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            is_running: false,
            started_ms: now_ms,
            small_interval_ms: 0,
        }
    }
}

impl Member {
    /// Starts a flush if the backend has unflushed entries and the interval since the last flush is over. The interval
    /// is longer if few or no rows are unflushed, unless a compaction waits. A forced snapshot does not wait for it.
    pub(super) fn flush_when_due(&mut self) {
        let backend = &self.stores.backend;
        let pending = backend.pending_bytes();
        let interval_ms = self.config.flush_interval_ms;
        let is_much = pending >= self.thresholds.flush_soon_bytes;
        let quiet_interval_ms = || {
            let file_interval_ms = backend.worthwhile_commit_bytes() / WORTHWHILE_BYTES_PER_MS;
            interval_ms.max(file_interval_ms)
        };
        let interval_ms = if is_much || self.callers.compactions.has_waiting() {
            interval_ms
        } else if pending > 0 {
            quiet_interval_ms().max(self.flush.small_interval_ms)
        } else {
            quiet_interval_ms().max(IDLE_FLUSH_MS)
        };
        let is_behind = backend.durable().index < backend.applied().index;
        // A forced snapshot does not wait for the flush interval.
        let is_forced = self.log_snapshots.needs_flush(backend.durable().index);
        if is_behind && (is_forced || self.now_ms >= self.flush.started_ms + interval_ms) {
            self.start_flush();
        }
    }

    /// Returns true if so much is unflushed that new proposals must wait.
    pub(super) fn is_flush_behind(&self) -> bool {
        let unflushed_max = self.config.bounds.unflushed_flushes * self.config.flush_bytes;
        self.stores.backend.pending_bytes() > unflushed_max
    }

    /// Starts a flush, unless one runs or there is nothing to flush.
    pub(super) fn start_flush(&mut self) {
        if self.flush.is_running {
            return;
        }
        if let Some(job) = self.stores.backend.freeze() {
            self.flush.is_running = true;
            self.flush.started_ms = self.now_ms;
            self.actions.flush = Some(job);
        }
    }

    /// Handles the end of a flush: continues the compaction, snapshot and writes that waited for it. A failed flush is
    /// fatal: then stop the member instead of calling this method.
    pub fn handle_flushed(&mut self) {
        self.flush.is_running = false;
        self.start_compaction();
        self.snapshot_when_due();
        // Writes of this member, and proposals of others, may have been held back because too much was unflushed.
        if !self.stalled_writes.is_empty() || self.pending_proposals.forwarded_len() > 0 {
            self.flush_when_due();
            self.process_ready();
        }
    }
}
