//! Shutdown of the raft loop: leadership moves to another member first.
use std::time::Duration;

use quorate_core::Member;
use quorate_proto::MemberId;

use super::{ExitReason, SHUTDOWN_GRACE_MS};
use crate::report::operator_log::OperatorLog;

/// A stop in progress. Leadership is transferred first, if another member can become leader.
pub(super) struct Stopping {
    /// Longest time that it waits for another leader. Source: etcd v3.7.1 server/etcdserver/server.go
    /// `TryTransferLeadershipOnShutdown`.
    transfer_timeout_ms: u64,
    /// True if all clients are gone, and this member may stop.
    has_no_clients: bool,
    /// Member that should become leader, and the time at which the transfer started.
    transfer: Option<(MemberId, u64)>,
    /// Time at which this member was found not to be leader any more.
    transferred_at_ms: Option<u64>,
}

impl Stopping {
    /// Creates the state of a member that was not asked to stop yet.
    pub(super) fn new(transfer_timeout: Duration) -> Self {
        Self {
            transfer_timeout_ms: quorate_net::ms(transfer_timeout),
            has_no_clients: false,
            transfer: None,
            transferred_at_ms: None,
        }
    }

    /// Returns true if a leadership transfer was started for the stop, also after it has finished.
    pub(super) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Starts a leadership transfer if none was started, this member leads, and another one can.
    pub(super) fn transfer_leadership(
        &mut self,
        member: &mut Member,
        now_ms: u64,
        operator_log: &OperatorLog,
    ) {
        if self.transfer.is_none()
            && let Some(to) = member.transfer_leadership_for_stop()
        {
            operator_log.log_transfer_started(to);
            self.transfer = Some((to, now_ms));
        }
    }

    /// Handles a request to stop, and starts a leader transfer if possible. Returns `Stopped` if there is no transfer
    /// to wait for or this is the second request, and `None` if the loop must continue.
    pub(super) fn stop(
        &mut self,
        member: &mut Member,
        now_ms: u64,
        operator_log: &OperatorLog,
    ) -> Option<ExitReason> {
        let is_second_request = std::mem::replace(&mut self.has_no_clients, true);
        // If this member still leads, or leads again, an earlier transfer has failed and a new one may start.
        if member.leads() {
            self.transfer = None;
            self.transferred_at_ms = None;
        }
        self.transfer_leadership(member, now_ms, operator_log);
        (is_second_request || self.transfer.is_none()).then_some(ExitReason::Stopped)
    }

    /// Logs the end of a leadership transfer. Returns `Stopped` once all clients are gone, and the transfer has timed
    /// out or finished `SHUTDOWN_GRACE_MS` ago. Returns `None` before that, or without a transfer.
    pub(super) fn poll_transfer(
        &mut self,
        member: &Member,
        now_ms: u64,
        operator_log: &OperatorLog,
    ) -> Option<ExitReason> {
        let (to, began_ms) = self.transfer?;
        let took_ms = now_ms - began_ms;
        let is_late = took_ms >= self.transfer_timeout_ms;
        if let Some(transferred_ms) = self.transferred_at_ms {
            // After the grace period, also wait until the proposals that other members have forwarded here are passed
            // on.
            let is_over =
                now_ms >= transferred_ms + SHUTDOWN_GRACE_MS && member.has_transferred_leadership();
            return (self.has_no_clients && (is_over || is_late)).then_some(ExitReason::Stopped);
        }
        if !member.leads() {
            operator_log.log_transfer_finished(to, Duration::from_millis(took_ms));
            self.transferred_at_ms = Some(now_ms);
        } else if is_late && self.has_no_clients {
            operator_log.log_transfer_failed();
            return Some(ExitReason::Stopped);
        }
        None
    }
}
