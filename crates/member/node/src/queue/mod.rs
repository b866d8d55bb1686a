//! The raft loop's queue. All input of a member goes through this bounded queue. A thread that runs an iteration of the
//! raft loop processes it:
//!
//! | thread | processes the queue |
//! |---|---|
//! | one that submits something small | if no other thread runs an iteration, and this member is not the only voter |
//! | the one that runs an iteration | again before it stops, so that no other thread must be woken |
//! | the raft thread | in all other cases: large or rare input, writes of a sole voter, ticks, and reads whose interval is over |
//!
//! So a thread that submits something waits neither for a sync nor for a read of the database file.
//!
//! A submitting thread runs the loop itself because waking another thread takes longer than the work.
mod event;
mod local_client;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_core::{Author, RequestQueue, Submission, Token};
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;
use quorate_wal::Synced;

use crate::error::Failure;

pub(crate) use self::event::{Event, HandshakeRequest, LoadedKeys, ReceivedSnapshot, Report};
pub(crate) use self::local_client::{LocalClient, ReplyRouter};

/// Largest number of submissions in the queue.
const MAX_SUBMISSIONS: usize = 100_000;
/// Largest number of messages of other members in the queue. More are dropped, and raft sends them again.
const MAX_MESSAGES: usize = 8_192;
/// Largest number of bytes of entries in these messages. A single message is accepted whatever its size.
const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// Number of events in the queue from which on reports of unreachable members are dropped. They would say nothing new.
const MAX_REPORTS: usize = 4_096;
/// Largest number of submissions and of messages that a submitting thread processes itself, and largest number of bytes
/// of entries in these messages.
const MAX_INLINE_ITEMS: usize = 64;
const MAX_INLINE_BYTES: usize = 64 << 10;
/// Largest number of iterations that a submitting thread runs before it returns to its own work. The WAL thread runs
/// one, because its next writes wait meanwhile.
const MAX_INLINE_ITERATIONS: u32 = 4;
const MAX_WAL_THREAD_ITERATIONS: u32 = 1;

/// Runs iterations of the raft loop on any thread.
pub(crate) trait InlineRunner: Send + Sync {
    /// Processes the queue on the calling thread, which [`Queue`] has made the owner of the queue. Stops when
    /// [`Queue::release`] returns true, after at most the given number of iterations.
    fn run_inline(&self, iterations_max: u32);
}

/// Thread that runs an iteration.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Owner {
    #[default]
    Nobody,
    /// A thread that submitted something.
    InlineThread,
    /// The thread of the raft loop.
    RaftThread,
}

#[derive(Default)]
struct Inbox {
    submissions: Vec<Submission>,
    /// Authors of some of them, in the same order.
    authors: Vec<(Token, Author)>,
    events: Vec<Event>,
    messages: Vec<Message>,
    message_bytes: usize,
    /// True if there is an event that only the raft thread should process.
    needs_raft_thread: bool,
    /// Thread that runs an iteration. It checks the queue again before it stops.
    owner: Owner,
    /// True if other threads than the raft thread may run iterations.
    allows_inline: bool,
    /// True if the raft thread sleeps, and must be woken for new input.
    sleeping: bool,
    /// True if the raft thread has a tick to process, and waits for the owner. No other thread starts an iteration
    /// then.
    waits_for_owner: bool,
    /// True if the raft loop has ended. Its thread must be woken for that.
    has_exited: bool,
}

impl Inbox {
    fn is_empty(&self) -> bool {
        let is_empty = self.submissions.is_empty() && self.events.is_empty();
        is_empty && self.messages.is_empty() && !self.has_exited
    }

    /// Returns true if another thread than the raft thread may process the queue: inline runs are allowed, the input is
    /// small, and nothing needs the raft thread.
    fn can_run_inline(&self) -> bool {
        self.allows_inline
            && !self.waits_for_owner
            && !self.has_exited
            && !self.needs_raft_thread
            && self.submissions.len() <= MAX_INLINE_ITEMS
            && self.messages.len() <= MAX_INLINE_ITEMS
            && self.message_bytes <= MAX_INLINE_BYTES
    }

    /// Takes the first submissions, as many as there is room for. Returns their number.
    fn accept(&mut self, submissions: &mut Vec<Submission>) -> usize {
        let room = MAX_SUBMISSIONS.saturating_sub(self.submissions.len());
        let accepted = room.min(submissions.len());
        self.submissions.extend(submissions.drain(..accepted));
        accepted
    }

    /// Moves all input into the empty `batch`.
    fn take(&mut self, batch: &mut InboxBatch) {
        self.message_bytes = 0;
        self.needs_raft_thread = false;
        std::mem::swap(&mut self.submissions, &mut batch.submissions);
        std::mem::swap(&mut self.authors, &mut batch.authors);
        std::mem::swap(&mut self.events, &mut batch.events);
        std::mem::swap(&mut self.messages, &mut batch.messages);
    }
}

/// Input for one iteration of the raft loop.
#[derive(Default)]
pub(crate) struct InboxBatch {
    pub(crate) submissions: Vec<Submission>,
    pub(crate) authors: Vec<(Token, Author)>,
    pub(crate) events: Vec<Event>,
    pub(crate) messages: Vec<Message>,
}

impl InboxBatch {
    fn is_empty(&self) -> bool {
        self.submissions.is_empty() && self.events.is_empty() && self.messages.is_empty()
    }
}

fn entry_bytes(entry: &quorate_proto::raftpb::Entry) -> usize {
    entry.data.as_ref().map_or(0, bytes::Bytes::len)
}

#[derive(Default)]
struct Shared {
    inbox: Mutex<Inbox>,
    wake: Condvar,
    inline_runner: OnceLock<Weak<dyn InlineRunner>>,
    /// Total duration of the iterations, in nanoseconds.
    busy_ns: AtomicU64,
    /// Lower limit than `MAX_MESSAGE_BYTES`, if there is one.
    message_bytes_max: Option<usize>,
}

/// Both ends of the queue. Any thread may submit, and one thread at a time takes the input.
#[derive(Clone, Default)]
pub(crate) struct Queue {
    shared: Arc<Shared>,
}

impl Queue {
    /// Creates a queue whose messages have at most `bytes` of entries.
    pub(crate) fn with_message_bytes_max(bytes: usize) -> Self {
        let shared = Arc::new(Shared {
            message_bytes_max: Some(bytes.min(MAX_MESSAGE_BYTES)),
            ..Shared::default()
        });
        Self { shared }
    }

    /// Lets threads that submit something run iterations themselves. Only the first call has an effect.
    pub(crate) fn set_inline_runner(&self, runner: Weak<dyn InlineRunner>) {
        let _ = self.shared.inline_runner.set(runner);
    }

    /// Adds an event that only the raft thread may process, and wakes that thread if necessary.
    pub(crate) fn push(&self, event: Event) {
        let mut inbox = self.shared.inbox.lock();
        inbox.events.push(event);
        inbox.needs_raft_thread = true;
        self.dispatch(inbox, 0);
    }

    /// Adds submissions as [`RequestQueue::submit`] does, but never runs the raft loop on the calling thread.
    pub(crate) fn submit_to_raft_thread(&self, submissions: &mut Vec<Submission>) {
        let mut inbox = self.shared.inbox.lock();
        inbox.accept(submissions);
        self.dispatch(inbox, 0);
    }

    /// Adds a completed sync of the log. If `may_run_inline` is true, the calling WAL thread may run the raft loop to
    /// process it.
    pub(crate) fn push_synced(&self, synced: Synced, may_run_inline: bool) {
        let mut inbox = self.shared.inbox.lock();
        inbox.events.push(Event::Synced(synced));
        let iterations_max = if may_run_inline {
            MAX_WAL_THREAD_ITERATIONS
        } else {
            0
        };
        self.dispatch(inbox, iterations_max);
    }

    /// Makes sure that a thread processes the queue.
    ///
    /// Unless one already does, runs up to `iterations_max` iterations of the raft loop on the calling thread if that
    /// is allowed, and otherwise wakes the raft thread.
    fn dispatch(&self, mut inbox: MutexGuard<'_, Inbox>, iterations_max: u32) {
        if inbox.owner != Owner::Nobody {
            return;
        }
        if iterations_max > 0
            && inbox.can_run_inline()
            && let Some(runner) = self.shared.inline_runner.get().and_then(Weak::upgrade)
        {
            inbox.owner = Owner::InlineThread;
            drop(inbox);
            runner.run_inline(iterations_max);
        } else if inbox.sleeping {
            inbox.sleeping = false;
            self.shared.wake.notify_one();
        }
    }

    /// Moves all input into `batch`, for a submitting thread that runs the raft loop itself. Moves nothing if the input
    /// now needs the raft thread.
    pub(crate) fn try_take(&self, batch: &mut InboxBatch) {
        debug_assert!(batch.is_empty());
        let mut inbox = self.shared.inbox.lock();
        if inbox.can_run_inline() {
            inbox.take(batch);
        }
    }

    /// Ends a run of the raft loop on a submitting thread, and returns true.
    ///
    /// The raft thread then handles the remaining input, and the end of the loop (`has_exited`). If `wants_more` is
    /// true and the caller may process further input, returns false instead: the caller keeps the queue.
    /// `allows_inline` says whether submitting threads may run the loop from now on.
    pub(crate) fn release(&self, wants_more: bool, allows_inline: bool, has_exited: bool) -> bool {
        let mut inbox = self.shared.inbox.lock();
        inbox.allows_inline = allows_inline;
        inbox.has_exited |= has_exited;
        if wants_more && !inbox.is_empty() && inbox.can_run_inline() {
            return false;
        }
        inbox.owner = Owner::Nobody;
        let needs_wake_up = inbox.waits_for_owner || !inbox.is_empty();
        if needs_wake_up && inbox.sleeping {
            inbox.sleeping = false;
            self.shared.wake.notify_one();
        }
        true
    }

    /// Adds the duration of an iteration to the total that `busy_us` returns.
    pub(crate) fn count_busy(&self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(0);
        self.shared.busy_ns.fetch_add(ns, Ordering::Relaxed);
    }

    /// Returns true if nothing waits for the raft loop.
    pub(crate) fn is_empty(&self) -> bool {
        self.shared.inbox.lock().is_empty()
    }

    /// Reports that a member cannot be reached. Drops the report if the same one is in the queue, or if there are too
    /// many events.
    pub(crate) fn push_unreachable(&self, id: MemberId) {
        let is_same = |e: &Event| matches!(e, Event::Unreachable(other) if *other == id);
        self.push_report(Event::Unreachable(id), is_same);
    }

    /// Reports in the same way that the process of a member has ended.
    pub(crate) fn push_gone(&self, id: MemberId) {
        self.push_report(
            Event::Gone(id),
            |e| matches!(e, Event::Gone(other) if *other == id),
        );
    }

    /// Reports in the same way that a peer claims to have removed this member.
    pub(crate) fn push_rejection(&self, id: MemberId) {
        self.push_report(
            Event::Rejected(id),
            |e| matches!(e, Event::Rejected(other) if *other == id),
        );
    }

    /// Queues `report` for the raft thread, unless a queued event `is_same`, or the queue has `MAX_REPORTS` events.
    fn push_report(&self, report: Event, is_same: impl Fn(&Event) -> bool) {
        let mut inbox = self.shared.inbox.lock();
        if inbox.events.len() < MAX_REPORTS && !inbox.events.iter().any(is_same) {
            inbox.events.push(report);
            self.dispatch(inbox, 0);
        }
    }

    /// Adds messages of other members, and may run the raft loop on the calling thread to process them. Returns the
    /// number of messages that were dropped because the queue is full.
    pub(crate) fn push_messages(&self, messages: Vec<Message>) -> usize {
        let mut inbox = self.shared.inbox.lock();
        let mut dropped = 0;
        let bytes_max = self.shared.message_bytes_max.unwrap_or(MAX_MESSAGE_BYTES);
        for message in messages {
            let bytes: usize = message.entries.iter().map(entry_bytes).sum();
            let exceeds_bytes = inbox.message_bytes > 0 && inbox.message_bytes + bytes > bytes_max;
            if inbox.messages.len() >= MAX_MESSAGES || exceeds_bytes {
                dropped += 1;
            } else {
                inbox.message_bytes += bytes;
                inbox.messages.push(message);
            }
        }
        self.dispatch(inbox, MAX_INLINE_ITERATIONS);
        dropped
    }

    /// Moves all input into `batch`, and waits until `until` if there is none.
    ///
    /// Only the raft thread calls this, and no other thread runs the raft loop until its next call. `allows_inline`
    /// says whether they may while it waits. The vectors of `batch` are swapped in, so that their memory is used again.
    ///
    /// With a `pause` this also returns after the pause if no input has arrived and no thread runs an iteration.
    pub(crate) fn wait_and_take(
        &self,
        until: Instant,
        pause: Option<Duration>,
        allows_inline: bool,
        batch: &mut InboxBatch,
    ) {
        debug_assert!(batch.is_empty());
        let Shared { inbox, wake, .. } = &*self.shared;
        let mut inbox = inbox.lock();
        if inbox.owner == Owner::RaftThread {
            inbox.owner = Owner::Nobody;
        }
        inbox.allows_inline = allows_inline;
        // True once the raft thread must run an iteration even without input.
        let mut is_due = false;
        while inbox.owner != Owner::Nobody || (inbox.is_empty() && !is_due) {
            inbox.sleeping = true;
            if is_due {
                inbox.waits_for_owner = true;
                wake.wait(&mut inbox);
            } else {
                let deadline = pause.map_or(until, |pause| until.min(Instant::now() + pause));
                let is_timed_out = wake.wait_until(&mut inbox, deadline).timed_out();
                // The end of a pause, unlike a tick, does not make this thread wait for the owner and block inline
                // runs. The owner processes what is due, or another pause follows.
                let is_tick = deadline == until;
                is_due = is_timed_out && (is_tick || inbox.owner == Owner::Nobody);
            }
        }
        inbox.sleeping = false;
        inbox.waits_for_owner = false;
        inbox.owner = Owner::RaftThread;
        inbox.take(batch);
    }
}

impl RequestQueue for Queue {
    fn submit(&self, submissions: &mut Vec<Submission>) {
        self.submit_with_authors(submissions, &mut Vec::new());
    }

    /// Moves as many `submissions` into the queue as fit, together with their `authors`, and leaves the rest in the
    /// vector. May run the raft loop on the calling thread to process them.
    fn submit_with_authors(
        &self,
        submissions: &mut Vec<Submission>,
        authors: &mut Vec<(Token, Author)>,
    ) {
        let mut inbox = self.shared.inbox.lock();
        let accepted = inbox.accept(submissions);
        // Each accepted submission has at most one author. The member skips the surplus ones.
        authors.truncate(accepted);
        inbox.authors.append(authors);
        self.dispatch(inbox, MAX_INLINE_ITERATIONS);
    }

    fn fail(&self, why: String) {
        self.push(Event::Fatal(Failure::Read(why)));
    }

    fn busy_us(&self) -> u64 {
        self.shared.busy_ns.load(Ordering::Relaxed) / 1_000
    }
}

#[cfg(test)]
mod tests;
