//! The progress of applying: the applied index, and the committed entries after it. `member/apply.rs` applies them.
use std::collections::VecDeque;

use quorate_backend::Applied;
use raft::eraftpb::Entry;

use self::apply_wait::ApplyWaits;
use self::long_writes::LongWrites;
use crate::applier::ApplyBatch;
use crate::digest::RecentDigests;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;
use crate::{Stores, Token};

mod apply_wait;
mod long_writes;
mod timing;

pub(crate) use self::long_writes::AfterJob;

pub(crate) struct Applying {
    applied: Applied,
    digests: RecentDigests,
    /// Committed entries that are not applied yet. They wait for the next turn, a long write, compactions or the installation of
    /// a received snapshot, or until the commit of a removal is durable.
    backlog: VecDeque<Entry>,
    long_writes: LongWrites,
    waits: ApplyWaits,
    /// Last reading of the stopwatch, in nanoseconds. Each batch reads it once at its start, and once for each entry.
    timer_ns: u64,
}

impl Applying {
    pub(crate) fn new(cx: &Context, applied: Applied) -> Self {
        Self {
            applied,
            digests: RecentDigests::new(
                cx.settings.thresholds.recent_digests,
                applied.index,
                applied.digest,
            ),
            backlog: VecDeque::new(),
            long_writes: LongWrites::default(),
            waits: ApplyWaits::default(),
            timer_ns: 0,
        }
    }

    /// Returns the position of the last applied entry.
    pub(crate) fn applied(&self) -> Applied {
        self.applied
    }

    pub(crate) fn backlog(&self) -> &VecDeque<Entry> {
        &self.backlog
    }

    /// Returns the number of callers that wait until committed entries are applied.
    pub(crate) fn caller_count(&self) -> usize {
        self.waits.len()
    }

    /// Removes a caller that disconnected.
    pub(crate) fn cancel(&mut self, token: Token) {
        self.waits.cancel(token);
    }

    /// Replies to all callers, because the member stops.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        cx.reply_stopped(self.waits.drain());
    }

    /// Returns true if committed entries must wait.
    pub(crate) fn is_blocked(&self, node: &RaftNode) -> bool {
        node.is_waiting_for_disk() || self.awaits_job()
    }

    /// See [`Member::digest_at`](crate::Member::digest_at).
    pub(crate) fn digest_at(&self, index: u64) -> Option<u64> {
        self.digests.at(index)
    }

    /// Returns true if committed entries wait, and nothing blocks them.
    pub(crate) fn can_apply(&self, node: &RaftNode) -> bool {
        !self.backlog.is_empty() && !self.is_blocked(node)
    }

    /// Adds entries that raft has committed to the backlog.
    pub(crate) fn add_committed(&mut self, entries: Vec<Entry>) {
        self.backlog.extend(entries);
    }

    /// Opens the next batch, and returns it with the number of its entries. Returns `None` if no entry can be applied. If the work
    /// budget of this turn of the raft loop is spent, the backlog waits for the next turn.
    pub(crate) fn begin_batch(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        stores: &Stores,
    ) -> Option<(ApplyBatch, usize)> {
        if !self.can_apply(node) {
            return None;
        }
        if self.is_turn_spent() {
            self.long_writes.pause();
            return None;
        }
        let count = self
            .backlog
            .len()
            .min(cx.settings.thresholds.backlog_entries);
        let batch = ApplyBatch::begin(stores, self.applied, &self.backlog[count - 1]);
        self.timer_ns = (cx.settings.stopwatch.now_ns)();
        Some((batch, count))
    }

    /// Removes and returns the next entry of the open batch.
    pub(crate) fn take_entry(&mut self) -> Entry {
        self.backlog.pop_front().expect("the caller has counted it")
    }

    /// Returns an entry that is not applied to the front of the backlog.
    pub(crate) fn put_back_entry(&mut self, entry: Entry) {
        self.backlog.push_front(entry);
    }

    /// Records that one more entry is applied.
    pub(crate) fn set_applied(&mut self, position: Applied) {
        self.applied = position;
        self.digests.push(position.index, position.digest);
    }

    /// Continues after an installed snapshot.
    pub(crate) fn skip_to(&mut self, position: Applied) {
        self.applied = position;
        self.digests.reset(position.index, position.digest);
    }
}
