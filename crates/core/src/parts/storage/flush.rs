//! Flushes of the backend's memtable to the database file.
//!
//! The database lags behind the WAL, because each flush needs several syncs, which would slow the WAL. A flush starts immediately at 8 MiB
//! of unflushed data, after 100 ms at 4 MiB, and otherwise after five seconds. A commit to a larger file writes more, so that time grows
//! with a file of more than 2.5 GB. Until then, a write is durable only in the WAL, so segments
//! are removed only up to the database's durable index.
use quorate_backend::Backend;

use super::Storage;
use crate::parts::context::Context;

/// Milliseconds between flushes that store only a new applied index.
const IDLE_FLUSH_MS: u64 = 5_000;
/// Rate of writes that fills a worthwhile commit during the time that little data waits for a flush.
const WORTHWHILE_BYTES_PER_MS: u64 = 256;
/// Smallest size of the unflushed data from which on entries of other members are held back, in bytes, unless
/// [`Thresholds::backlog_bytes`](crate::Thresholds::backlog_bytes) is lower.
const FAR_BEHIND_BYTES_MIN: u64 = 16 << 20;

/// State of the last flush.
#[derive(Debug)]
pub(super) struct FlushState {
    pub(super) is_running: bool,
    started_ms: u64,
}

impl FlushState {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            is_running: false,
            started_ms: now_ms,
        }
    }
}

impl Storage {
    /// Starts a flush if the backend has unflushed entries and the interval since the last flush is over. The interval
    /// is longer if few or no rows are unflushed, unless a compaction waits. A forced snapshot does not wait for it.
    pub(crate) fn flush_when_due(&mut self, cx: &mut Context, backend: &Backend) {
        let pending = backend.pending_bytes();
        let interval_ms = cx.settings.flush_interval_ms;
        let is_much = pending >= cx.settings.thresholds.flush_soon_bytes;
        let quiet_interval_ms = || {
            let file_interval_ms = backend.worthwhile_commit_bytes() / WORTHWHILE_BYTES_PER_MS;
            interval_ms.max(file_interval_ms)
        };
        let interval_ms = if is_much || self.compactions.has_waiting() {
            interval_ms
        } else if pending > 0 {
            quiet_interval_ms().max(cx.settings.small_flush_interval_ms)
        } else {
            quiet_interval_ms().max(IDLE_FLUSH_MS)
        };
        let is_behind = backend.durable().index < backend.applied().index;
        // A forced snapshot does not wait for the flush interval.
        let is_forced = self.log_snapshots.needs_flush(backend.durable().index);
        if is_behind && (is_forced || cx.now_ms >= self.flush.started_ms + interval_ms) {
            self.start_flush(cx, backend);
        }
    }

    /// Starts a flush, unless one runs or there is nothing to flush.
    pub(crate) fn start_flush(&mut self, cx: &mut Context, backend: &Backend) {
        if self.flush.is_running {
            return;
        }
        if let Some(job) = backend.freeze() {
            self.flush.is_running = true;
            self.flush.started_ms = cx.now_ms;
            cx.output.flush = Some(job);
        }
    }
}

/// Returns true if so much is unflushed that new proposals must wait.
pub(crate) fn is_flush_behind(cx: &Context, backend: &Backend) -> bool {
    let unflushed_max = cx.settings.thresholds.unflushed_flushes * cx.settings.flush_bytes;
    backend.pending_bytes() > unflushed_max
}

/// See [`Member::is_flush_far_behind`](crate::Member::is_flush_far_behind).
pub(crate) fn is_flush_far_behind(cx: &Context, backend: &Backend) -> bool {
    let flushes = cx.settings.thresholds.unflushed_flushes.saturating_mul(2);
    let bytes_max = flushes.saturating_mul(cx.settings.flush_bytes);
    let bytes_min = FAR_BEHIND_BYTES_MIN.min(cx.settings.thresholds.backlog_bytes as u64);
    backend.pending_bytes() > bytes_max.max(bytes_min)
}
