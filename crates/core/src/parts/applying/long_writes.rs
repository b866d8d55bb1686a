//! The work budget of a turn of the raft loop, so that heartbeats, replication and lease renewals continue whatever is applied.
//!
//! Each entry is applied with a [`WorkMeter`], which counts what the entry does:
//!
//! | event | consequence |
//! |---|---|
//! | the entries of a turn have together spent the budget | the batch ends, and the next one begins after the waiting input |
//! | one request exceeds the budget, or needs a value from the database file | it is a *long write*, and continues in a job |
//!
//! The entry of a long write waits at the front of the backlog, and all later ones behind it. So no store changes during its job.
//! The deleted keys are then detached from their leases in steps, and the entry is applied as a batch of its own.
//!
//! The budget is a few milliseconds, or about 1,000 small puts. The work consists of the keys that are visited, changed or checked for
//! permissions, and the values that are read (`mvcc/src/store/work.rs`). A long write is interrupted between two operations, and continues
//! on the `long-write` thread. If it needed the file, that thread also caches the values for the next entries.
use quorate_mvcc::WorkMeter;

use super::Applying;
use crate::Stores;
use crate::applier::{ApplyBatch, LongWrite, LongWriteJob, LongWriteResult, ReadAhead};
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;

/// Divisor of the budget of one request while the last job was heavy. A job repeats the read that was interrupted, so a series of
/// reads that are just above the budget would otherwise cost twice their work.
const AFTER_HEAVY_JOB_DIVISOR: usize = 16;

#[derive(Default)]
pub(super) struct LongWrites {
    /// Budget of a turn, in the unit of [`WorkMeter`]; `None` if the driver runs no jobs.
    turn_work: Option<usize>,
    /// Work since the driver last took the output.
    spent: usize,
    /// True if the last job did at least half a budget of work.
    was_job_heavy: bool,
    /// Index of the last entry whose values were read ahead. None is read ahead twice, even if the cache has kept nothing.
    read_ahead_index: u64,
    /// The job, until the driver takes it.
    job: Option<LongWriteJob>,
    /// True while entries wait for compactions (`parts/replay.rs`).
    awaits_compaction: bool,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Applying,
    /// Entries wait for the next turn.
    Paused,
    /// Entries wait for a long write.
    Writing,
}

/// The step after the result of a job.
pub(crate) enum AfterJob {
    /// Entries keep waiting.
    Wait,
    /// The backlog can be applied again.
    Continue,
    /// This batch finishes the entry of a long write.
    Apply(Box<ApplyBatch>),
}

impl LongWrites {
    /// Makes the backlog wait for the next turn.
    pub(super) fn pause(&mut self) {
        self.job = Some(LongWriteJob::pause(LongWriteResult::default()));
        self.state = State::Paused;
    }
}

impl Applying {
    /// Ends a turn, and returns the job to run next. There is one at a time.
    pub(crate) fn take_long_write(&mut self) -> Option<LongWriteJob> {
        self.long_writes.spent = 0;
        self.long_writes.job.take()
    }

    /// Starts the job for the first entry of the backlog. If that `needed_file`, the job also reads ahead for the next entries.
    pub(crate) fn start_long_write(
        &mut self,
        cx: &Context,
        stores: &Stores,
        write: LongWrite,
        needed_file: bool,
    ) {
        let entry = &self.backlog[0];
        let writes = &mut self.long_writes;
        let wants_read_ahead = needed_file && entry.index > writes.read_ahead_index;
        let read_ahead = match writes.turn_work {
            Some(work) if wants_read_ahead => {
                let next_entries = self.backlog.range(1..);
                Some(ReadAhead::new(next_entries, cx.settings.member_id, work))
            }
            _ => None,
        };
        writes.job = Some(write.into_job(stores, entry, read_ahead));
        writes.state = State::Writing;
    }

    /// Returns true if so many entries wait for jobs that proposals of other members must be held back. These members may apply
    /// faster than this one, so their own limits do not bound its backlog.
    pub(crate) fn is_far_behind(&self, cx: &Context, node: &RaftNode) -> bool {
        let thresholds = &cx.settings.thresholds;
        self.awaits_job()
            && (self.backlog.len() as u64 > thresholds.apply_gap
                || node.store().entry_bytes() >= thresholds.backlog_bytes)
    }

    /// Returns the meter for one request.
    pub(crate) fn meter(&self) -> WorkMeter {
        match self.long_writes.turn_work {
            None => WorkMeter::unlimited(),
            Some(work) if self.long_writes.was_job_heavy => {
                WorkMeter::in_memory(work / AFTER_HEAVY_JOB_DIVISOR)
            }
            Some(work) => WorkMeter::in_memory(work),
        }
    }

    /// Sets the budget of a turn, in the unit of [`WorkMeter`]; `None` if the driver runs no jobs.
    pub(crate) fn set_turn_work(&mut self, work: Option<usize>) {
        self.long_writes.turn_work = work;
    }

    /// Counts work against the budget of this turn.
    pub(crate) fn spend(&mut self, work: usize) {
        self.long_writes.spent = self.long_writes.spent.saturating_add(work);
    }

    /// Returns true if this turn must apply no further entry.
    pub(crate) fn is_turn_spent(&self) -> bool {
        let writes = &self.long_writes;
        writes.turn_work.is_some_and(|work| writes.spent > work)
    }

    /// Sets whether entries wait for compactions. Like any other job, these delay nothing while there is no budget of a turn.
    pub(crate) fn set_awaits_compaction(&mut self, must_wait: bool) {
        self.long_writes.awaits_compaction = must_wait && self.long_writes.turn_work.is_some();
    }

    /// Returns true if entries wait for the next turn, for a long write or for compactions.
    pub(crate) fn awaits_job(&self) -> bool {
        self.long_writes.state != State::Applying || self.long_writes.awaits_compaction
    }

    /// Returns the number of entries that only wait for the next turn.
    pub(crate) fn paused_entries(&self) -> u64 {
        match self.long_writes.state {
            State::Paused => self.backlog.len() as u64,
            State::Applying | State::Writing => 0,
        }
    }

    /// Takes in the result of a job. That of a pause has no progress, and only lets applying continue.
    pub(crate) fn finish_job(
        &mut self,
        stores: &mut Stores,
        mut result: LongWriteResult,
    ) -> AfterJob {
        let writes = &mut self.long_writes;
        let Some(turn_work) = writes.turn_work else {
            return AfterJob::Wait;
        };
        // Keys that the write has deleted are first detached from their leases, as many in each turn as the budget
        // allows.
        let has_more_to_detach = result.detach_some(&mut stores.lessor, turn_work);
        if has_more_to_detach {
            // The same result comes back in the next turn.
            writes.job = Some(LongWriteJob::pause(result));
            return AfterJob::Wait;
        }
        writes.state = State::Applying;
        let Some(progress) = result.progress else {
            return AfterJob::Continue;
        };
        writes.was_job_heavy = result.work >= turn_work / 2;
        writes.read_ahead_index = writes.read_ahead_index.max(result.read_ahead_index);
        let entry = &self.backlog[0];
        let backend = &stores.backend;
        // A job that has only checked permissions has written nothing, and so has no transaction.
        let txn = result
            .txn
            .unwrap_or_else(|| backend.begin_apply(entry.index, entry.term));
        AfterJob::Apply(Box::new(ApplyBatch::resume(txn, self.applied, progress)))
    }
}
