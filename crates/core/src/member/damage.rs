//! A member whose database is damaged: it stops if nothing can be read, and avoids leading if a part cannot or its disk is full.
use quorate_proto::MemberId;

use super::Member;
use crate::actions::{FailureKind, LogEvent};
use crate::condition::Condition;

/// Milliseconds between two attempts to pass on leadership.
const TRANSFER_INTERVAL_MS: u64 = 5_000;
/// The same for a member that tells no condition. If it is unfit too, leadership changes hands this often.
const BLIND_TRANSFER_INTERVAL_MS: u64 = 60_000;

impl Member {
    /// Stops the member after a failed read of the database, if all further reads would fail. Clients can use the
    /// other members.
    pub(super) fn fail_if_database_unreadable(&mut self) {
        if !self.has_failed() && self.stores.backend.is_unreadable() {
            self.fail_member(
                FailureKind::Unreadable,
                "the database is no longer readable".to_owned(),
            );
        }
    }

    /// Returns true while the database is damaged, because this member can then send no snapshot, and while its disk is full.
    pub(super) fn is_unfit_to_lead(&self) -> bool {
        self.stores.backend.known_damage().is_some() || self.shared_status.disk_room() == 0
    }

    /// Transfers leadership while this member is unfit to lead, if the best other voter is fit and has all committed
    /// entries. Attempts are spaced out, and more so if that voter reports no condition and may be unfit too.
    pub(super) fn transfer_when_damaged(&mut self) {
        if !self.is_leader()
            || self.now_ms < self.next_damage_transfer_ms
            || self.node.raft.lead_transferee.is_some()
            || !self.is_unfit_to_lead()
        {
            return;
        }
        let Some(to) = self.best_transferee() else {
            return;
        };
        let raft = &self.node.raft;
        let is_up_to_date = raft.prs().get(to).is_some_and(|progress| {
            progress.recent_active && progress.matched >= raft.raft_log.committed
        });
        if !is_up_to_date || !self.is_fit_to_lead(MemberId(to)) {
            return;
        }
        let interval_ms = match self.condition_of(MemberId(to)) {
            Some(condition) if *condition != Condition::UNTOLD => TRANSFER_INTERVAL_MS,
            _ => BLIND_TRANSFER_INTERVAL_MS,
        };
        self.next_damage_transfer_ms = self.now_ms + interval_ms;
        self.actions.notices.push(LogEvent::UnfitLeader { to });
        self.node.transfer_leader(to);
    }
}
