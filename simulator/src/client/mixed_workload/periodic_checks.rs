//! Periodic work of the clients: timeouts, lease checks, backups and watch streams.
use quorate_core::Token;

use super::{
    CheckResult, MixedWorkload, PendingOp, PendingRequest, TIMEOUT_ALARM, TIMEOUT_CHECK_MS,
};
use crate::World;
use crate::check::Violation;

impl MixedWorkload {
    /// Reports a request that its client gave up as a violation: a member must respond in time, even without its peers.
    /// Exceptions are paused members, clients with a shortened timeout, and requests without a time limit: membership
    /// changes and compactions that wait for the disk.
    pub(super) fn check_timeout(&self, world: &World, pending: &PendingRequest) -> CheckResult {
        let machine = pending.machine;
        let timeout_ms = pending.timeout_ms;
        let what = &pending.op;
        let since_ms = pending.since_ms;
        let is_endless = match what {
            PendingOp::Admin(ask) => ask.has_no_timeout(),
            PendingOp::Proposal { tag, .. } => {
                let is_applied = !self.model.indexes_of_tag(*tag).is_empty();
                is_applied && self.proposals.waits_for_compaction(*tag)
            }
            _ => false,
        };
        let stood = |m: &crate::Machine| {
            m.running.is_none() || m.paused_until_ms.max(m.clock().stopped_until_ms()) > since_ms
        };
        let is_short = timeout_ms < self.timeout_ms;
        if is_endless || is_short || world.machine(machine).is_none_or(stood) {
            return Ok(());
        }
        let text = format!("m{machine} has not answered {what:?} within {timeout_ms} ms");
        Err(Violation::new("requests are answered", text))
    }

    /// Handles requests that have timed out, checks leases, and maintains watch streams.
    pub(super) fn run_periodic_checks(&mut self, world: &mut World) -> CheckResult {
        world.set_alarm(TIMEOUT_CHECK_MS, TIMEOUT_ALARM);
        let now_ms = world.now_ms();
        let late: Vec<Token> = self
            .pending
            .iter()
            .filter(|(_, asked)| asked.since_ms + asked.timeout_ms <= now_ms)
            .map(|(token, _)| *token)
            .collect();
        for token in late {
            world.hit("client gave up waiting");
            world.cancel(token);
            let given_up = self.pending.remove(&token);
            self.handle_missing_reply(world, token);
            if let Some(asked) = given_up {
                self.check_timeout(world, &asked)?;
            }
        }
        self.check_remaining_ttls(world)?;
        self.check_expiry_times(world)?;
        if !self.is_stopped {
            self.renew_near_expiry(world)?;
            self.renew_at_paused_leaders(world)?;
            self.begin_backup(world)?;
        }
        self.maintain_streams(world)
    }
}
