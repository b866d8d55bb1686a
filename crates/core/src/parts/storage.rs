//! The upkeep of the database and the WAL: flushes, compactions and WAL snapshots. The driver runs them as jobs.
use quorate_backend::Backend;

use self::auto_compaction::AutoCompactor;
use self::compaction::Compactions;
use self::flush::FlushState;
use self::log_snapshots::LogSnapshots;
use crate::output::FailureKind;
use crate::parts::context::Context;
use crate::parts::raft_node::{RaftNode, RecoveredLog};
use crate::{Stores, Token};

pub(crate) mod auto_compaction;
mod compaction;
mod flush;
mod log_snapshots;

pub(crate) use self::compaction::log_failed_compaction;
pub(crate) use self::flush::{is_flush_behind, is_flush_far_behind};

pub(crate) struct Storage {
    flush: FlushState,
    compactions: Compactions,
    auto_compactor: AutoCompactor,
    log_snapshots: LogSnapshots,
}

impl Storage {
    /// Creates the part for a recovered log.
    pub(crate) fn new(cx: &Context, log: &RecoveredLog) -> Self {
        let log_bytes = log
            .entries
            .iter()
            .map(|entry| entry.data.len() as u64)
            .sum();
        Self {
            flush: FlushState::new(cx.now_ms),
            compactions: Compactions::default(),
            auto_compactor: AutoCompactor::new(cx.settings.auto_compaction, cx.now_ms),
            log_snapshots: LogSnapshots::new(log.snapshot.index, log_bytes),
        }
    }

    /// Returns the number of callers that wait for a compaction.
    pub(crate) fn caller_count(&self) -> usize {
        self.compactions.callers()
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.compactions.cancel(token);
    }

    /// Replies to all callers, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        cx.output.replies.extend(self.compactions.drain_callers());
    }

    /// Continues the compaction and the WAL snapshot that have waited for a flush.
    pub(crate) fn finish_flush(&mut self, cx: &mut Context, node: &RaftNode, stores: &Stores) {
        self.flush.is_running = false;
        self.start_compaction(cx, &stores.backend);
        self.snapshot_when_due(cx, node, stores);
    }

    /// Continues with the stores of an installed snapshot at `index`.
    pub(crate) fn skip_to(&mut self, cx: &mut Context, stores: &Stores, index: u64) {
        self.log_snapshots.skip_to(index);
        self.reset_compactions(cx, stores);
    }
}

/// Stops the member after a failed read of the database, if all further reads would fail. Clients can use the
/// other members.
pub(crate) fn fail_if_database_unreadable(cx: &mut Context, backend: &Backend) {
    if !cx.has_failed() && backend.is_unreadable() {
        cx.fail_member(
            FailureKind::Unreadable,
            "the database is no longer readable".to_owned(),
        );
    }
}
