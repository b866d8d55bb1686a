//! All queues in which callers wait for a result.
//!
//! Each method of [`Callers`] names all queues in a pattern, so that a new queue cannot be left out of one.
use super::Member;
use super::apply_wait::ApplyWaits;
use super::compaction::Compactions;
use super::leader_transfer::LeaderTransfers;
use super::lease_lists::ListJobs;
use super::leases::LeaseRenewals;
use crate::read_index::{OWN_READ, ReadIndexQueue, WaitingRead};
use crate::waiters::{Deadline, Waiter, Waiters};
use crate::{Error, SubmitResult, Token};

/// The queues of waiting callers.
#[derive(Default)]
pub(super) struct Callers {
    /// Wait for the entries that they have proposed.
    pub(super) waiters: Waiters,
    /// Wait for a read index.
    pub(super) reads: ReadIndexQueue,
    /// Wait for the next leader.
    pub(super) transfers: LeaderTransfers,
    /// Wait until the committed entries are applied.
    pub(super) apply_waits: ApplyWaits,
    /// Wait for the revocation of an expired lease.
    pub(super) renewals: LeaseRenewals,
    /// Wait for the end of a physical compaction.
    pub(super) compactions: Compactions,
    /// Wait for a long list.
    pub(super) list_jobs: ListJobs,
}

/// Callers whose deadline is over.
struct Expired {
    waiters: Vec<(Deadline, Waiter)>,
    renewals: Vec<Token>,
    reads: Vec<WaitingRead>,
}

impl Callers {
    /// Removes a disconnected caller from all queues.
    pub(super) fn cancel(&mut self, token: Token) {
        let Self {
            waiters,
            reads,
            transfers,
            apply_waits,
            renewals,
            compactions,
            list_jobs,
        } = self;
        waiters.cancel(token);
        reads.cancel(token);
        transfers.cancel(token);
        apply_waits.cancel(token);
        renewals.cancel(token);
        compactions.cancel(token);
        list_jobs.cancel(token);
    }

    /// Returns the lengths of the queues by name, for [`Member::pending_counts`].
    pub(super) fn counts(&self) -> [(&'static str, usize); 6] {
        let Self {
            waiters,
            reads,
            transfers,
            apply_waits,
            renewals,
            compactions,
            // The type that `pending_counts` returns has no place for these.
            list_jobs: _,
        } = self;
        [
            ("proposals", waiters.len()),
            ("reads", reads.len()),
            ("renewals", renewals.len()),
            ("moves of leadership", transfers.len()),
            ("requests for entries to be applied", apply_waits.len()),
            ("compactions", compactions.callers()),
        ]
    }

    /// Removes and returns the callers whose deadline is over.
    fn take_expired(&mut self, now_ms: u64) -> Expired {
        let Self {
            waiters,
            reads,
            renewals,
            // `process_ready` ends these, after it has checked whether they have succeeded.
            transfers: _,
            apply_waits: _,
            // These have no deadline.
            compactions: _,
            list_jobs: _,
        } = self;
        Expired {
            waiters: waiters.expire(now_ms),
            renewals: renewals.take_expired(now_ms),
            reads: reads.expire(now_ms),
        }
    }

    /// Empties all queues, because the member stops. Returns the waiters for proposals, and the results of all others.
    fn drain(&mut self) -> (Vec<Waiter>, Vec<(Token, SubmitResult)>) {
        let Self {
            waiters,
            reads,
            transfers,
            apply_waits,
            renewals,
            compactions,
            list_jobs,
        } = self;
        // `OWN_READ` marks a read that the member itself has started, so no caller waits for its result.
        let readers = reads.drain().into_iter().map(|read| read.token);
        let stopped = readers
            .filter(|token| *token != OWN_READ)
            .chain(transfers.drain())
            .chain(apply_waits.drain())
            .chain(list_jobs.drain())
            .chain(renewals.step_down());
        let mut results = compactions.drain_callers();
        results.extend(stopped.map(|token| (token, SubmitResult::Failed(Error::Stopped))));
        (waiters.drain(), results)
    }
}

impl Member {
    /// Fails the callers whose deadline is over.
    pub(super) fn expire_callers(&mut self) {
        let expired = self.callers.take_expired(self.now_ms);
        self.fail_expired_waiters(expired.waiters);
        for token in expired.renewals {
            self.reply(token, SubmitResult::Failed(Error::Timeout));
        }
        self.record_read_timeouts(expired.reads.len());
        for read in expired.reads {
            self.fail_read(read, Error::Timeout);
        }
    }

    /// Gives every waiting caller a result, because the member stops.
    pub(super) fn stop_callers(&mut self) {
        let (waiters, results) = self.callers.drain();
        for waiter in waiters {
            self.fail_waiter(waiter, Error::Stopped);
        }
        self.actions.replies.extend(results);
    }
}
