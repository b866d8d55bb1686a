//! The raft loop: passes input to a member and executes its actions, on its own thread or on the thread that submits the input.
//!
//! 1. `run_once` passes a batch from the [`Queue`] to the member: submissions of the connection threads, messages of other
//!    members, and events of the disk threads. The member turns writes into log entries (`core/src/member/submissions.rs`).
//! 2. `perform` in `output.rs` sends these entries to the other members, and to the log's thread. That thread appends and syncs all waiting
//!    batches at once, and queues an [`Event::Synced`].
//! 3. With that event and the acknowledgements, the member applies what is committed (`core/src/member/apply.rs`).
//! 4. `perform` delivers its replies to the connection threads, and wakes those that watch a changed key.
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::{Member, ReplySink};
use quorate_net::Clock;
use stopping::Stopping;

use crate::error::{ExitReason, Failure};
use crate::extras::insight::{RevisionLog, SharedInsight};
use crate::peers::{PeerConnections, pass_reports, quotas};
use crate::queue::{Event, InboxBatch, InlineRunner, Queue};
use crate::report::operator_log::OperatorLog;
use crate::report::turns::{Stages, TurnLog};
use crate::storage::disk_threads::DiskThreads;
use crate::storage::disk_threads::lost_files::PathCheck;
use crate::storage::feed::FeedChannels;
use crate::storage::snapshot::SnapshotReceiver;
use crate::storage::wal_thread::WalCommand;

mod lost_files;
mod output;
mod shutdown;
mod stopping;
pub(crate) mod times;

/// Largest number of ticks that are made up after a pause. More would start elections before the messages of that time are read.
const MAX_LATE_TICKS: u32 = 2;
/// Delay of a tick that counts as a pause of the process or its machine.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Time that a removed member keeps running while it reaches others and none rejects it. A member that rejects it knows the
/// removal for good. Until then the others may need its vote.
///
/// Differs from etcd: one second there, which is over before a machine that lost power is back.
const REMOVAL_DELAY_MS: u64 = 60_000;
/// Time that a member keeps running after it was rejected, or has transferred leadership. Clients that requested its removal get
/// their responses, and messages to the old leader are forwarded.
const SHUTDOWN_GRACE_MS: u64 = 100;

/// Largest number of log entries to apply for an inline run: one acknowledgement may commit them all, and the thread that brings
/// it has other work.
const INLINE_UNAPPLIED_MAX: u64 = 64;
/// Duration of an inline run after which there is none until the next tick: if one entry is a lot of work, more may follow.
const INLINE_RUN_MAX: Duration = Duration::from_millis(5);

/// The raft loop, with its connections to the other parts.
pub(crate) struct RaftLoop<O> {
    pub(crate) member: Member,
    pub(crate) queue: Queue,
    pub(crate) disk_threads: DiskThreads,
    pub(crate) path_check: PathCheck,
    /// Reason for which the member exits once its files are back.
    pub(crate) postponed_exit: Option<ExitReason>,
    /// True after a failed WAL append. Nothing more may be appended, because the sync of a later batch would acknowledge it too.
    pub(crate) has_failed_append: bool,
    pub(crate) reply_sink: O,
    pub(crate) tick: Duration,
    pub(crate) clock: Clock,
    pub(crate) times: times::Times,
    /// Least time between the starts of two batches of linearizable reads, if there is one.
    pub(crate) read_interval: Option<Duration>,
    /// Connections to other members.
    pub(crate) peers: PeerConnections,
    pub(crate) snapshot_receiver: SnapshotReceiver,
    pub(crate) feeds: FeedChannels,
    pub(crate) operator_log: OperatorLog,
    pub(crate) insight: SharedInsight,
    pub(crate) revision_log: RevisionLog,
    /// Time since when this member, which has applied its own removal, reaches others and is not rejected, without a pause.
    pub(crate) removed_ms: Option<u64>,
    /// Time at which another member rejected this one.
    pub(crate) rejected_at_ms: Option<u64>,
    /// True if the next tick is due as soon as this member leads alone. It publishes itself at that tick.
    pub(crate) ticks_early: bool,
    /// Called once, after the member has published itself.
    pub(crate) on_ready: Option<Box<dyn FnOnce() + Send>>,
}

/// A running raft loop.
struct LoopState<O> {
    raft_loop: RaftLoop<O>,
    stopping: Stopping,
    exit_reason: Option<ExitReason>,
    /// Input of the last inline run, kept to use its memory again.
    batch: InboxBatch,
    /// True if an inline run took too long since the last tick.
    had_slow_inline_run: bool,
}

/// A raft loop that several threads run: see [`Queue`] for the rules.
pub(crate) struct SharedRaftLoop<O> {
    queue: Queue,
    tick: Duration,
    /// Only the owner of the queue locks this, so no thread waits for it.
    state: Mutex<Option<LoopState<O>>>,
}

impl<O: ReplySink + Send + 'static> SharedRaftLoop<O> {
    /// Creates a raft loop that other threads may run inline, for as long as the returned value lives.
    pub(crate) fn new(raft_loop: RaftLoop<O>) -> Arc<Self> {
        let this = Arc::new(Self {
            queue: raft_loop.queue.clone(),
            tick: raft_loop.tick,
            state: Mutex::new(Some(LoopState {
                stopping: Stopping::new(raft_loop.peers.cluster.timeout),
                raft_loop,
                exit_reason: None,
                batch: InboxBatch::default(),
                had_slow_inline_run: false,
            })),
        });
        let inline_runner: Weak<dyn InlineRunner> = Arc::<Self>::downgrade(&this);
        this.queue.set_inline_runner(inline_runner);
        this
    }

    /// Runs until the member is stopped or fails for good, then stops the disk threads. Must be called only once.
    ///
    /// # Durability
    /// Everything that was applied is flushed when it returns [`ExitReason::Stopped`].
    pub(crate) fn run(&self) -> ExitReason {
        let mut batch = InboxBatch::default();
        let mut next_tick = Instant::now() + self.tick;
        let mut is_first = true;
        let mut turn_log = TurnLog::for_this_thread();
        loop {
            let mut slot = self.state.lock();
            let loop_state = slot.as_mut().expect("only this takes it away");
            if is_first {
                is_first = false;
                // The member has output from its start, before any input.
                loop_state
                    .catch_panic(|state| state.exit_reason = state.raft_loop.perform_all(true));
            } else {
                loop_state.run_timed(&mut turn_log, &mut batch, Some(&mut next_tick));
            }
            if let Some(exit_reason) = loop_state.exit_reason.take() {
                let raft_loop = slot.take().map(|running| running.raft_loop);
                drop(slot);
                return raft_loop.expect("just seen").shut_down(exit_reason);
            }
            if loop_state.raft_loop.take_early_tick() {
                next_tick = Instant::now();
            }
            let allows_inline = loop_state.allows_inline();
            let read_interval = loop_state.raft_loop.read_interval;
            drop(slot);
            self.queue
                .wait_and_take(next_tick, read_interval, allows_inline, &mut batch);
        }
    }
}

impl<O: ReplySink + Send + 'static> InlineRunner for SharedRaftLoop<O> {
    /// Runs up to `iterations_max` iterations on the calling thread, which owns the queue, and then releases the queue.
    fn run_inline(&self, iterations_max: u32) {
        let mut iterations = 0;
        loop {
            iterations += 1;
            let mut slot = self.state.lock();
            let loop_state = slot.as_mut().expect("its end owns the inbox for ever");
            let mut batch = std::mem::take(&mut loop_state.batch);
            self.queue.try_take(&mut batch);
            let took = loop_state.run_timed(&mut TurnLog::default(), &mut batch, None);
            loop_state.had_slow_inline_run |= took > INLINE_RUN_MAX;
            loop_state.batch = batch;
            let has_exited = loop_state.exit_reason.is_some();
            let allows_inline = loop_state.allows_inline();
            drop(slot);
            let wants_more = iterations < iterations_max;
            let is_released = self.queue.release(wants_more, allows_inline, has_exited);
            if is_released {
                return;
            }
        }
    }
}

impl<O: ReplySink> LoopState<O> {
    /// Runs `work`, unless earlier work has panicked. A panic ends the loop: unwinding would leave the queue owned by a
    /// thread that no longer processes it.
    fn catch_panic(&mut self, work: impl FnOnce(&mut Self)) {
        let has_panicked = matches!(self.exit_reason, Some(ExitReason::Fatal(Failure::Panic)));
        if !has_panicked && catch_unwind(AssertUnwindSafe(|| work(self))).is_err() {
            self.exit_reason = Some(ExitReason::Fatal(Failure::Panic));
        }
    }

    /// Runs one iteration, and returns its duration. Records that for the stall statistics and the queue's busy time,
    /// and in `log`, which reports a slow iteration with its longest stage. Only the raft thread passes `next_tick`.
    fn run_timed(
        &mut self,
        log: &mut TurnLog,
        batch: &mut InboxBatch,
        next_tick: Option<&mut Instant>,
    ) -> Duration {
        let started = Instant::now();
        self.raft_loop.stalls().begin_apply(started);
        let status = self.raft_loop.member.status();
        let mut stages = Stages::begin(started);
        let applied_before = status.applied();
        self.catch_panic(|state| state.run_once(&mut stages, batch, next_tick));
        stages.end("sending output, or syncing the WAL");
        let took = stages.last_end - started;
        let describe = || {
            let applied = status.applied().saturating_sub(applied_before);
            let (_, longest_stage) = stages.longest;
            format!("Raft loop: {longest_stage} (entries applied: {applied})")
        };
        log.record(
            &self.raft_loop.stalls().raft_turns,
            stages.last_end,
            took,
            describe,
        );
        self.raft_loop.stalls().end_apply(started, took);
        self.raft_loop.queue.count_busy(took);
        took
    }

    /// Returns true if other threads than the raft thread may run the loop. Returns false if this member is the sole
    /// voter (its loop may append to the log), has much to apply, had a slow inline run since the last tick, or stops.
    fn allows_inline(&self) -> bool {
        let status = self.raft_loop.member.status();
        // Local reads are linearizable only on the leader of a cluster with one voter, which may sync the WAL in the
        // loop.
        let appends_inline = status.reads_are_linearizable();
        let unapplied = status.appended().saturating_sub(status.applied());
        let is_busy = unapplied > INLINE_UNAPPLIED_MAX;
        let is_stopping = self.stopping.is_transferring() || self.exit_reason.is_some();
        // Only the raft thread can take an early tick.
        let needs_raft_thread = appends_inline || self.raft_loop.ticks_early;
        !needs_raft_thread && !is_busy && !self.had_slow_inline_run && !is_stopping
    }

    /// Runs one iteration: passes the input to the member, executes its actions, and sets `exit_reason` if the loop
    /// must end. Only the raft thread passes `next_tick`, and processes ticks.
    fn run_once(
        &mut self,
        stages: &mut Stages,
        batch: &mut InboxBatch,
        next_tick: Option<&mut Instant>,
    ) {
        let Self {
            raft_loop,
            stopping,
            exit_reason,
            had_slow_inline_run,
            ..
        } = self;
        let is_own_thread = next_tick.is_some();
        raft_loop.member.handle_time(raft_loop.clock.now_ms());
        for event in batch.events.drain(..) {
            // A fatal error takes precedence over a requested stop, because the exit code must report it.
            let new_reason = raft_loop.handle(event, stopping);
            let has_failed = matches!(exit_reason, Some(ExitReason::Fatal(_)));
            if new_reason.is_some() && !has_failed {
                *exit_reason = new_reason;
            }
        }
        stages.end("handling finished syncs and jobs");
        if !batch.messages.is_empty() {
            let messages = std::mem::take(&mut batch.messages);
            raft_loop.member.handle_messages(messages);
            stages.end("handling peer messages");
        }
        if !batch.submissions.is_empty() {
            let capacity = batch.submissions.capacity();
            let submissions = std::mem::take(&mut batch.submissions);
            raft_loop.member.announce_authors(&mut batch.authors);
            raft_loop.member.handle_submissions(submissions);
            // The member has consumed the vector, so allocate its successor here, outside the queue's lock.
            batch.submissions.reserve(capacity.min(1_024));
            stages.end("handling client requests");
        }
        if let Some(next_tick) = next_tick {
            raft_loop.member.handle_reads_due();
            if raft_loop.tick_when_due(next_tick) {
                *had_slow_inline_run = false;
                stages.end("handling a tick");
            }
        }
        if exit_reason.is_none() {
            *exit_reason = raft_loop.perform_all(is_own_thread);
        }
        if exit_reason.is_none() {
            let now_ms = raft_loop.clock.now_ms();
            *exit_reason =
                stopping.poll_transfer(&raft_loop.member, now_ms, &raft_loop.operator_log);
        }
        if exit_reason.is_none() && raft_loop.postponed_exit.is_none() && raft_loop.is_removed() {
            *exit_reason = raft_loop.exit_unless_files_are_lost(ExitReason::Removed);
        }
    }
}

impl<O: ReplySink> RaftLoop<O> {
    /// Passes one event to the member, or to the part that it concerns. Returns the reason if the loop must end.
    fn handle(&mut self, event: Event, stopping: &mut Stopping) -> Option<ExitReason> {
        match event {
            Event::Synced(synced) => {
                self.disk_threads.wal.handle_synced(&synced);
                self.member.handle_synced(&synced);
            }
            Event::Flushed => self.member.handle_flushed(),
            Event::LongWrite(result) => self.member.handle_long_write(*result),
            Event::Compacted => self.member.handle_compacted(),
            Event::SnapshotSaved { index, term } => self.member.handle_snapshot_saved(index, term),
            Event::PeerSnapshot(snapshot) => {
                self.snapshot_receiver.pass_to(&mut self.member, *snapshot)
            }
            Event::SnapshotRejected(index) => self.member.handle_snapshot_rejected(index),
            Event::SnapshotSent { id, ok } => self.member.handle_snapshot_sent(id, ok),
            Event::Unreachable(id) => self.member.handle_unreachable(id),
            Event::Gone(id) => self.member.handle_peer_gone(id),
            Event::MemberVersions(versions) => self.member.handle_member_versions(&versions),
            Event::MemberReports(reports) => pass_reports(&mut self.member, reports),
            Event::LogRead(read) => self.member.handle_log_read(*read),
            Event::Listed(listed) => {
                let (token, result) = *listed;
                self.member.handle_listed(token, result);
            }
            Event::MemberList {
                from,
                members,
                is_read_since,
            } => self
                .member
                .handle_member_list(from, &members, is_read_since),
            Event::HandshakeRequest(request) => {
                self.peers.handshakes.respond(&mut self.member, *request)
            }
            Event::Introduced(id, introduction) => {
                self.member.handle_introduction(id, *introduction)
            }
            Event::SnapshotInstalled(stores) => {
                let old = self.member.handle_installed(*stores);
                self.snapshot_receiver.finish_install(old);
            }
            Event::Rejected(id) => self.member.handle_rejection(id),
            Event::LogDamaged => {
                // Start a new segment and take a snapshot, so that the damaged segment can be released.
                self.disk_threads.wal.send(WalCommand::Cut);
                self.member.force_snapshot();
            }
            Event::FeedCommand => self.feeds.handle_commands(&mut self.member),
            Event::FilesLost(cause) => self.handle_files_lost(cause),
            Event::FilesFound => return self.handle_files_found(),
            Event::Fatal(failure) => return self.handle_failure(failure),
            Event::ReadInterval(interval_ms) => {
                self.read_interval = (interval_ms > 0).then(|| Duration::from_millis(interval_ms));
                self.member.set_read_interval(interval_ms);
            }
            Event::TransferLeadership => {
                let now_ms = self.clock.now_ms();
                stopping.transfer_leadership(&mut self.member, now_ms, &self.operator_log);
            }
            Event::Stop => {
                let now_ms = self.clock.now_ms();
                return stopping.stop(&mut self.member, now_ms, &self.operator_log);
            }
        }
        None
    }

    /// Returns true if the next tick should happen at once: `ticks_early` is set, and this member has become the leader
    /// of a cluster with one voter. Clears `ticks_early` then, or once the member is ready, so this is true at most
    /// once.
    fn take_early_tick(&mut self) -> bool {
        let is_due = self.ticks_early && self.member.status().reads_are_linearizable();
        let is_ready = self.on_ready.is_none();
        if is_due || is_ready {
            self.ticks_early = false;
        }
        is_due
    }

    fn stalls(&self) -> &quorate_insight::stalls::Stalls {
        &self.insight.statistics.stalls
    }

    /// Returns true if this member was removed from the cluster and should stop now, because its grace period is over.
    fn is_removed(&self) -> bool {
        let now_ms = self.clock.now_ms();
        let is_over =
            |since: Option<u64>, after_ms| since.is_some_and(|ms| now_ms >= ms + after_ms);
        is_over(self.rejected_at_ms, SHUTDOWN_GRACE_MS)
            || is_over(self.removed_ms, REMOVAL_DELAY_MS)
    }

    /// Passes the ticks that are due to the member, at most `MAX_LATE_TICKS`, and advances `next_tick`. Returns true if
    /// there was a tick. Before the first one, it tells the member which peers are connected, and their capabilities.
    /// After the last one, it logs new damage of the database, and requests the peers' reports if those are due.
    fn tick_when_due(&mut self, next_tick: &mut Instant) -> bool {
        let now = Instant::now();
        let was_paused = now >= *next_tick + PAUSE_MIN;
        let mut ticks = 0;
        while now >= *next_tick {
            if ticks == 0 {
                let active_since_ms = self.peers.active_since_ms();
                // A removed member waits for `REMOVAL_DELAY_MS` of uninterrupted contact with its peers before it
                // stops.
                if (active_since_ms.is_empty() || was_paused) && self.removed_ms.is_some() {
                    self.removed_ms = Some(self.clock.now_ms());
                }
                self.member.set_active_peers(active_since_ms);
                self.peers.pass_capabilities(&mut self.member);
            }
            self.member.handle_tick(self.clock.now_ms());
            *next_tick += self.tick;
            ticks += 1;
            if ticks == MAX_LATE_TICKS {
                *next_tick = now + self.tick;
            }
        }
        if ticks > 0 {
            self.log_damage();
            quotas::ask_quotas_when_due(&self.peers.cluster, &mut self.member);
        }
        ticks > 0
    }
}
