//! The waiting callers of all parts. A part with a new queue of callers belongs into each function here.
use super::Member;
use crate::Token;

impl Member {
    /// Returns the number of waiting requests and unfinished jobs, by name. All are 0 if the member is idle.
    ///
    /// Tests use it to check that nothing remains.
    pub fn pending_counts(&self) -> [(&'static str, usize); 13] {
        let proposals = self.proposals.counts();
        let log = self.node.store();
        [
            ("proposals", proposals.waiters),
            ("proposals that no leader has taken", proposals.unproposed),
            ("proposals of others", proposals.forwarded),
            ("reads", self.reads.caller_count()),
            ("reads of others", self.reads.early_request_count()),
            ("renewals", self.leases.renewal_count()),
            ("moves of leadership", self.transfers.caller_count()),
            (
                "requests for entries to be applied",
                self.applying.caller_count(),
            ),
            ("compactions", self.storage.caller_count()),
            ("writes of the log", self.node.pending_sync_count()),
            ("entries in the backlog", self.applying.backlog().len()),
            ("batches read for followers", log.retained.batch_count()),
            ("snapshots to be sent", self.node.unsent_snapshot_count()),
        ]
    }

    /// Returns the number of unfinished list jobs, which [`Self::pending_counts`] lacks.
    pub fn pending_lists(&self) -> usize {
        self.leases.pending_lists()
    }

    /// Removes a disconnected caller from all queues.
    pub(super) fn cancel_caller(&mut self, token: Token) {
        self.proposals.cancel(token);
        self.storage.cancel(token);
        self.reads.cancel(token);
        self.transfers.cancel(token);
        self.applying.cancel(token);
        self.leases.cancel(token);
    }

    /// Fails the callers whose deadline is over. `process_ready` does that for transfers and for waits until entries are applied, after
    /// it has checked whether they have succeeded. Compactions and lists have no deadline.
    pub(super) fn expire_callers(&mut self) {
        self.proposals
            .expire(&mut self.cx, &self.node, &self.stores.cluster, &self.peers);
        self.leases.expire_renewals(&mut self.cx);
        let has_own_read_failed = self.reads.expire(&mut self.cx);
        if has_own_read_failed {
            self.membership.retry_publishing();
        }
    }

    /// Gives every waiting caller a result, because the member stops.
    pub(super) fn stop_callers(&mut self) {
        self.proposals.stop(&mut self.cx);
        self.storage.stop(&mut self.cx);
        self.reads.stop(&mut self.cx);
        self.transfers.stop(&mut self.cx);
        self.applying.stop(&mut self.cx);
        self.leases.stop(&mut self.cx);
    }
}
