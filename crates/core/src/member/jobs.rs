//! The results of the work that the driver does on other threads.
use quorate_wal::Synced;

use super::Member;
use crate::applier::LongWriteResult;
use crate::parts::applying::AfterJob;
use crate::parts::raft_node::LogRead;
use crate::{SubmitResult, Token};

impl Member {
    /// Handles a completed log sync: all batches up to the ticket in `synced` are on stable storage.
    pub fn handle_synced(&mut self, synced: &Synced) {
        self.node
            .finish_syncs(&mut self.cx, &self.stores.backend, synced.ticket());
        self.process_ready();
    }

    /// Handles the result of a job: applies the entry of a long write, and then the entries that have waited for it.
    /// The result of a pause has no progress, and only lets applying continue.
    pub fn handle_long_write(&mut self, result: LongWriteResult) {
        if self.cx.has_failed() {
            return;
        }
        match self.applying.finish_job(&mut self.stores, result) {
            AfterJob::Wait => return,
            AfterJob::Continue => {}
            AfterJob::Apply(batch) => self.apply_batch(*batch, 1),
        }
        self.process_ready();
    }

    /// Handles the end of a flush: continues the compaction, snapshot and writes that waited for it. A failed flush is
    /// fatal: then stop the member instead of calling this method.
    pub fn handle_flushed(&mut self) {
        self.storage
            .finish_flush(&mut self.cx, &self.node, &self.stores);
        // Writes of this member, and proposals of others, may have been held back because too much was unflushed.
        if self.proposals.may_wait_for_flush() {
            self.storage
                .flush_when_due(&mut self.cx, &self.stores.backend);
            self.process_ready();
        }
    }

    /// Sends the entries that a [`LogReadJob`] has read. If it has failed, gives up the retained entries, so that the follower gets a
    /// snapshot.
    pub fn handle_log_read(&mut self, read: LogRead) {
        let follower = self.node.store_read_entries(read);
        if !self.cx.has_failed() && !self.guard.is_suspended() {
            self.node.send_read_entries(follower);
            self.process_ready();
        }
    }

    /// Handles the end of a compaction: replies to the callers that waited for it, starts the next one, and applies the entries that
    /// have waited.
    pub fn handle_compacted(&mut self) {
        self.storage
            .handle_compacted(&mut self.cx, &self.stores.backend);
        self.process_ready();
    }

    /// Replies with the result of [`ListJob::run`](crate::ListJob::run), unless its caller has left. The next job can then be taken.
    pub fn handle_listed(&mut self, token: Token, result: SubmitResult) {
        self.leases.handle_listed(&mut self.cx, token, result);
    }
}
