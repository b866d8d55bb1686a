//! Compaction of the log in memory.
use quorate_backend::{Applied, Backend};

use super::RaftNode;
use crate::parts::context::Context;

/// Divisor of the size of the kept log. The log may exceed its size by the quotient before it is compacted.
const COMPACT_SLACK_DIVISOR: usize = 4;

impl RaftNode {
    /// Removes the older entries from the log in memory, if enough were applied since the last time or the log is too large.
    pub(crate) fn compact_log(&mut self, cx: &mut Context, backend: &Backend, applied: Applied) {
        let is_due = applied.index >= self.compacted_at + cx.settings.thresholds.trim_entries;
        // A few large entries count as much as many small ones.
        let bytes = self.catchup_bytes(cx);
        let bytes_max = bytes.saturating_add(bytes / COMPACT_SLACK_DIVISOR);
        if !is_due && self.raw.store().entry_bytes() <= bytes_max {
            return;
        }
        self.compacted_at = applied.index;
        self.update_kept_entries(cx, backend, applied);
        let point = self.default_compact_index(cx, applied);
        let point = point.min(self.catch_up.memory_kept_after());
        self.raw.mut_store().compact(point);
        self.trim_retained_entries(cx);
    }

    /// Returns the index up to which the log in memory exceeds its limits.
    pub(super) fn default_compact_index(&self, cx: &Context, applied: Applied) -> u64 {
        let log = self.raw.store();
        let entries = cx.settings.catchup_entries;
        log.compact_point(applied.index, entries, self.catchup_bytes(cx))
    }

    /// Returns the maximum size of the applied entries in memory, in bytes.
    fn catchup_bytes(&self, cx: &Context) -> usize {
        match self.is_single_member() {
            true => cx.settings.thresholds.alone_bytes,
            false => cx.settings.thresholds.catchup_bytes,
        }
    }
}
