//! Watchdogs for a missing leader and for a log that makes no progress.
use std::cell::Cell;

use quorate_core::MemberStatus;

/// Number of election timeouts without a leader after which streams that require one are ended.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/interceptor.go `maxNoLeaderCnt`.
const NO_LEADER_MAX: u32 = 3;

/// Ends the streams that require a leader if there has been none for too long.
#[derive(Default)]
pub(super) struct LeaderWatchdog {
    pub(super) checked_ms: Cell<u64>,
    pub(super) misses: Cell<u32>,
    pub(super) lost: tokio::sync::Notify,
}

/// Detects a log in which entries are no longer committed.
#[derive(Default)]
pub(super) struct CommitWatchdog {
    pub(super) committed: Cell<u64>,
    /// Time at which an entry was last committed, or no entry was waiting for it.
    pub(super) last_progress_ms: Cell<u64>,
}

impl CommitWatchdog {
    /// Records `now_ms` as the time of the last progress, unless entries wait to be committed and the commit index is
    /// the same as at the previous check that found waiting entries.
    pub(super) fn check(&self, now_ms: u64, view: &MemberStatus) {
        // The appended index is read first. Otherwise it could be ahead just because the commit index was read earlier.
        let appended = view.appended();
        let committed = view.committed();
        let is_entry_waiting = appended > committed;
        if is_entry_waiting {
            let previous = self.committed.replace(committed);
            if committed == previous {
                return;
            }
        }
        self.last_progress_ms.set(now_ms);
    }
}

impl LeaderWatchdog {
    /// Checks for a leader once per election timeout. Notifies the waiting streams after `NO_LEADER_MAX` misses in a
    /// row.
    pub(super) fn tick(&self, now_ms: u64, election_timeout_ms: u64, has_leader: bool) {
        if now_ms < self.checked_ms.get() + election_timeout_ms {
            return;
        }
        self.checked_ms.set(now_ms);
        let misses = if has_leader { 0 } else { self.misses.get() + 1 };
        self.misses.set(misses);
        if misses >= NO_LEADER_MAX {
            self.lost.notify_waiters();
        }
    }
}
