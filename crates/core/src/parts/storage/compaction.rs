//! Compactions of the store, and the automatic requests for them.
use std::collections::VecDeque;

use quorate_backend::Backend;
use quorate_mvcc::CompactionJob;
use quorate_proto::etcdserverpb as pb;

use super::Storage;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::next_step::OwnRequest;
use crate::parts::raft_node::RaftNode;
use crate::waiters::Waiter;
use crate::{ApplyResult, Error, Request, Stores, SubmitResult, Token};

/// Queue of compactions. Each one waits until the entry that scheduled it is durable in the backend, and then runs.
#[derive(Default)]
pub(super) struct Compactions {
    /// Waiting compactions, with the indexes of their entries.
    waiting: VecDeque<(u64, CompactionJob)>,
    is_running: bool,
    /// True if the running compaction belongs to stores that were replaced.
    is_orphan: bool,
    /// Callers with the number of the last compaction that they wait for, and their results.
    ///
    /// **Invariant:** ordered by that number, which is at most `scheduled`.
    callers: VecDeque<(u64, Token, SubmitResult)>,
    /// Number of compactions since the start of this member.
    scheduled: u64,
    /// Number of those that are done.
    ///
    /// **Invariant:** at most `scheduled`.
    done: u64,
}

/// Next step of the queue.
enum NextCompaction {
    /// Nothing waits, or a compaction runs.
    None,
    /// The next compaction waits for a flush.
    AfterFlush,
    Run(CompactionJob),
}

impl Compactions {
    /// Adds a compaction that the entry at `index` has scheduled.
    pub(super) fn schedule(&mut self, index: u64, job: CompactionJob) {
        self.scheduled += 1;
        self.waiting.push_back((index, job));
    }

    /// Returns true if a compaction is scheduled but has not started.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the number of callers that wait for a compaction.
    pub(super) fn callers(&self) -> usize {
        self.callers.len()
    }

    /// Takes the next compaction if none runs and its entry is durable.
    fn take_next(&mut self, durable_index: u64) -> NextCompaction {
        if self.is_running || self.waiting.is_empty() {
            return NextCompaction::None;
        }
        let Some((_, job)) = self
            .waiting
            .pop_front_if(|(index, _)| *index <= durable_index)
        else {
            return NextCompaction::AfterFlush;
        };
        self.is_running = true;
        NextCompaction::Run(job)
    }

    /// Holds back a caller's result until all compactions scheduled so far are done.
    pub(super) fn delay_reply(&mut self, token: Token, outcome: SubmitResult) {
        self.callers.push_back((self.scheduled, token, outcome));
    }

    /// Handles the end of the running compaction. Removes and returns the results that waited for it; none if it
    /// belonged to replaced stores.
    fn finish(&mut self) -> Vec<(Token, SubmitResult)> {
        self.is_running = false;
        if std::mem::take(&mut self.is_orphan) {
            return Vec::new();
        }
        self.done += 1;
        let is_done = |(number, ..): &mut (u64, _, _)| *number <= self.done;
        let mut results = Vec::new();
        while let Some((_, token, outcome)) = self.callers.pop_front_if(is_done) {
            results.push((token, outcome));
        }
        results
    }

    /// Drops the compactions of replaced stores. Returns the results that waited for them.
    fn reset(&mut self) -> Vec<(Token, SubmitResult)> {
        self.is_orphan = self.is_running;
        self.waiting.clear();
        self.done = self.scheduled;
        self.drain_callers()
    }

    /// Removes and returns all results that were held back, without waiting for the compactions to end. Their requests
    /// were applied, so the results are valid.
    pub(super) fn drain_callers(&mut self) -> Vec<(Token, SubmitResult)> {
        let callers = self.callers.drain(..);
        callers
            .map(|(_, token, outcome)| (token, outcome))
            .collect()
    }

    /// Removes a caller that disconnected.
    pub(super) fn cancel(&mut self, token: Token) {
        self.callers.retain(|(_, t, _)| *t != token);
    }
}

impl Storage {
    /// Continues a compaction that a crash or a snapshot has interrupted.
    pub(crate) fn resume_compaction(&mut self, cx: &mut Context, stores: &Stores) {
        if let Some(job) = stores.kv.pending_compaction() {
            self.compactions.schedule(0, job);
        }
        self.start_compaction(cx, &stores.backend);
    }

    /// Starts the next compaction, unless one is running or none waits. The entry that scheduled it must be durable in
    /// the backend, because a compaction deletes only rows on disk; if it is not, starts a flush instead. Also
    /// publishes whether a compaction is under way.
    pub(super) fn start_compaction(&mut self, cx: &mut Context, backend: &Backend) {
        let under_way = self.compactions.is_running || self.compactions.has_waiting();
        cx.status.set_compacting(under_way);
        let durable = backend.durable();
        match self.compactions.take_next(durable.index) {
            NextCompaction::None => {}
            NextCompaction::AfterFlush => self.start_flush(cx, backend),
            NextCompaction::Run(job) => cx.output.compact = Some(job),
        }
    }

    /// See [`Member::handle_compacted`](crate::Member::handle_compacted).
    pub(crate) fn handle_compacted(&mut self, cx: &mut Context, backend: &Backend) {
        let results = self.compactions.finish();
        cx.output.replies.extend(results);
        self.start_compaction(cx, backend);
    }

    /// Drops the compactions of replaced stores, and replies to the callers that wait for them. Continues an unfinished
    /// compaction of the new stores.
    pub(super) fn reset_compactions(&mut self, cx: &mut Context, stores: &Stores) {
        let results = self.compactions.reset();
        cx.output.replies.extend(results);
        self.resume_compaction(cx, stores);
    }

    /// Records and logs the result of an automatic compaction that was proposed at `began_ms`.
    pub(crate) fn finish_auto_compaction(
        &mut self,
        cx: &mut Context,
        revision: i64,
        began_ms: u64,
        result: Result<ApplyResult, Error>,
    ) {
        match result {
            // `Compacted` means that the history was already compacted that far, which is as good.
            Ok(_) | Err(Error::Mvcc(quorate_mvcc::Error::Compacted)) => {
                self.auto_compactor.record_success(cx.now_ms, revision);
                let took_ms = cx.now_ms - began_ms;
                let notice = LogEvent::AutoCompacted { revision, took_ms };
                cx.log(notice);
            }
            Err(error) => {
                log_failed_compaction(cx, revision, self.auto_compactor.retry_ms(), &error)
            }
        }
    }

    /// Queues the compactions of an applied batch, each with the index of its entry, and starts the next one.
    pub(crate) fn schedule_compactions(
        &mut self,
        cx: &mut Context,
        backend: &Backend,
        jobs: impl Iterator<Item = (u64, CompactionJob)>,
    ) {
        for (index, job) in jobs {
            self.compactions.schedule(index, job);
        }
        self.start_compaction(cx, backend);
    }

    /// Holds back a caller's result until all compactions scheduled so far are done.
    pub(crate) fn reply_after_compaction(&mut self, token: Token, outcome: SubmitResult) {
        self.compactions.delay_reply(token, outcome);
    }

    /// Returns an automatic compaction if one is due and this member leads.
    pub(crate) fn take_auto_compaction(
        &mut self,
        cx: &mut Context,
        node: &RaftNode,
        stores: &Stores,
    ) -> Option<OwnRequest> {
        let newest = stores.kv.current_revision();
        let revision = self
            .auto_compactor
            .tick(cx.now_ms, newest, node.is_leader())?;
        cx.log(LogEvent::AutoCompactionStarted { revision });
        let request = Request::Compaction(pb::CompactionRequest {
            revision,
            physical: false,
        });
        let waiter = Waiter::AutoCompaction {
            revision,
            began_ms: cx.now_ms,
            retry_ms: self.auto_compactor.retry_ms(),
        };
        Some(OwnRequest { request, waiter })
    }
}

/// Logs a failed automatic compaction.
pub(crate) fn log_failed_compaction(cx: &mut Context, revision: i64, retry_ms: u64, error: &Error) {
    cx.log(LogEvent::AutoCompactionFailed {
        revision,
        retry_ms,
        error: error.to_string(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(results: Vec<(Token, SubmitResult)>) -> Vec<u64> {
        results.iter().map(|(token, _)| token.0).collect()
    }

    #[test]
    fn callers_wait_for_the_compactions_scheduled_before_them() {
        let mut compactions = Compactions {
            is_running: true,
            scheduled: 1,
            ..Compactions::default()
        };
        compactions.delay_reply(Token(1), SubmitResult::Done);
        compactions.scheduled += 1;
        compactions.delay_reply(Token(2), SubmitResult::Done);
        compactions.delay_reply(Token(3), SubmitResult::Done);
        compactions.cancel(Token(2));
        assert_eq!(tokens(compactions.finish()), [1]);
        assert_eq!(tokens(compactions.finish()), [3]);
    }

    #[test]
    fn the_end_of_a_compaction_of_replaced_stores_counts_for_nobody() {
        let mut compactions = Compactions {
            is_running: true,
            scheduled: 1,
            ..Compactions::default()
        };
        compactions.delay_reply(Token(1), SubmitResult::Done);
        assert_eq!(tokens(compactions.reset()), [1]);
        compactions.scheduled += 1;
        compactions.delay_reply(Token(2), SubmitResult::Done);
        assert!(compactions.finish().is_empty());
        assert_eq!(tokens(compactions.finish()), [2]);
    }
}
