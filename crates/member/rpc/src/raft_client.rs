//! Client of the raft loop for connection threads. Submissions and results are exchanged in batches.
//!
//! 1. [`RaftClient::propose`] gives a write a token. It joins the outgoing submissions when admission allows, which is at once
//!    unless the member is busy. Other requests need no admission.
//! 2. The task [`RaftClient::run`] appends them to the queue of the raft loop (`node/src/raft_loop/mod.rs`).
//! 3. The raft loop delivers each result with its token to the thread's inbox ([`Mailboxes`]), which wakes that task again.
//! 4. The task completes the future that waits under the token.
//!
//! The member decides the result and the timeout of each request (`core/src/waiters.rs`). This client only maps tokens to
//! waiting tasks. Each connection thread has its own map, so a request takes no lock and needs no channel of its own.
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_auth::Identity;
use quorate_core::{
    Admission, AdmissionLimits, ApplyResult, Author, Error, Handles, Proposal, ReplySink, Request,
    RequestQueue, Submission, SubmitResult, Token,
};
use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::shared_count::SharedCount;
use quorate_frontend::{Registry, Status, THREADS_MAX, ThreadMetrics};
use quorate_mvcc::EventSignal;

use self::waiters::{Stage, Waiters, thread_of};
use crate::shared_resources::{ResourceSlot, ServiceThreads};

mod admission;
mod classify;
mod notes;
mod waiters;

pub(crate) use admission::{PassedWrites, WriteSource};
pub(crate) use classify::first_key_of_txn;
pub(crate) use notes::{Notes, Outcome};

/// Inbox of one connection thread.
#[derive(Debug, Default)]
struct Mailbox {
    /// **Limit:** at most one result for each waiting request of the thread, so `WAITERS_MAX` and those of requests
    /// cancelled meanwhile.
    outcomes: Mutex<Vec<(Token, SubmitResult)>>,
    /// Highest number of waiting requests since the last [`Mailboxes::take_waiters_peak`].
    waiters_peak: AtomicUsize,
    /// Wakes [`RaftClient::run`].
    waker: AtomicWaker,
    /// Raised by the store if it has published events that the thread watches, or if it was replaced.
    event_signal: EventSignal,
    /// Wakes the watch driver.
    watch_waker: AtomicWaker,
}

/// Inboxes of all connection threads, to which the raft loop delivers its results. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Mailboxes {
    inboxes: Arc<[Mailbox]>,
    /// Cost of the writes that wait for admission on all threads.
    waiting_cost: Arc<AtomicUsize>,
    /// Limit of that cost. Without it, each thread has a limit of its own.
    waiting_cost_max: Option<u64>,
    /// False if writes go to the raft loop in the order of their arrival.
    has_admission: bool,
    /// Further resources that the services with these inboxes share.
    pub(crate) resources: Arc<ResourceSlot>,
}

impl Mailboxes {
    /// Creates an inbox for each connection thread.
    ///
    /// # Panics
    ///
    /// If `threads` exceeds [`THREADS_MAX`].
    pub fn new(threads: usize) -> Self {
        assert!(
            threads <= THREADS_MAX,
            "a token names one of {THREADS_MAX} threads"
        );
        Self {
            inboxes: (0..threads).map(|_| Mailbox::default()).collect(),
            waiting_cost: Arc::default(),
            waiting_cost_max: None,
            has_admission: true,
            resources: Arc::default(),
        }
    }

    /// Limits the writes that wait for admission on all threads together.
    #[must_use]
    pub fn with_waiting_bytes_max(mut self, bytes: usize) -> Self {
        self.waiting_cost_max = Some(bytes as u64);
        self
    }

    /// Sets whether writes pass admission. Without it, only the bounds of the raft loop's queues refuse them.
    #[must_use]
    pub fn with_admission(mut self, has_admission: bool) -> Self {
        self.has_admission = has_admission;
        self
    }

    /// Starts the threads that the services with these inboxes share. Otherwise they start when a call needs them.
    ///
    /// # Errors
    ///
    /// If the system refuses a thread.
    pub fn start_threads(
        &self,
        registry: &Registry,
        handles: &Handles,
    ) -> std::io::Result<ServiceThreads> {
        let event_log_bytes = handles.live.reader().event_log().bytes_max();
        self.resources
            .share(registry, event_log_bytes)
            .start_threads()
    }

    /// Returns the highest number of requests that waited for the raft loop since the last call: the sum of the
    /// threads' own maxima.
    pub fn take_waiters_peak(&self) -> usize {
        let peaks = self.inboxes.iter().map(|inbox| &inbox.waiters_peak);
        peaks.map(|peak| peak.swap(0, Ordering::Relaxed)).sum()
    }
}

impl ReplySink for Mailboxes {
    /// Groups the results by the thread that their tokens name, and puts each group into that thread's inbox.
    fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>) {
        if let [only_mailbox] = &*self.inboxes {
            return only_mailbox.put(replies);
        }
        let mut replies_by_thread: Vec<Vec<_>> = self.inboxes.iter().map(|_| Vec::new()).collect();
        for (token, result) in replies {
            if let Some(thread_replies) = replies_by_thread.get_mut(thread_of(token)) {
                thread_replies.push((token, result));
            }
        }
        for (mailbox, replies) in self.inboxes.iter().zip(replies_by_thread) {
            if !replies.is_empty() {
                mailbox.put(replies);
            }
        }
    }

    /// Wakes the watch driver of each thread for which the store has just published watched events.
    fn published(&mut self) {
        for mailbox in &*self.inboxes {
            if mailbox.event_signal.is_raised() {
                mailbox.watch_waker.wake();
            }
        }
    }
}

impl Mailbox {
    /// Adds results to the inbox, and wakes its thread.
    fn put(&self, mut replies: Vec<(Token, SubmitResult)>) {
        {
            let mut outcomes = self.outcomes.lock();
            if outcomes.is_empty() {
                std::mem::swap(&mut *outcomes, &mut replies);
            } else {
                outcomes.append(&mut replies);
            }
        }
        self.waker.wake();
    }
}

/// Write that waits for admission.
struct QueuedWrite {
    proposal: Proposal,
    origin: CallOrigin,
    author: Option<Author>,
}

type Queued = Box<QueuedWrite>;

/// Client of the raft loop for one connection thread.
pub(crate) struct RaftClient {
    thread: usize,
    queue: Arc<dyn RequestQueue>,
    mailboxes: Mailboxes,
    waiters: RefCell<Waiters>,
    /// Submissions since the last exchange. **Limit:** those of `WAITERS_MAX` requests and their cancellations.
    outgoing: RefCell<Vec<Submission>>,
    /// Authors of the proposals among them.
    outgoing_authors: RefCell<Vec<(Token, Author)>>,
    task_waker: RefCell<Option<Waker>>,
    admission: RefCell<Admission<Queued>>,
    /// Cost of the writes that wait for admission, if the threads have one limit for it.
    waiting_cost: Option<SharedCount>,
    /// Start of the clock of `admission`.
    started: Instant,
    metrics: Arc<ThreadMetrics>,
    /// Notes of the call that is being polled. `service/insight/observer.rs` puts them here for that time.
    pub(crate) notes: RefCell<Notes>,
}

impl RaftClient {
    /// Creates the client of connection thread number `thread`. If `mailboxes` has one limit for the waiting writes of
    /// all threads, `limits` is adapted to it.
    pub(crate) fn new(
        thread: usize,
        queue: Arc<dyn RequestQueue>,
        mailboxes: Mailboxes,
        limits: AdmissionLimits,
        metrics: Arc<ThreadMetrics>,
    ) -> Rc<Self> {
        // One inbox is that of the metrics listeners.
        let threads = mailboxes.inboxes.len().saturating_sub(1);
        let cost_max = mailboxes.waiting_cost_max;
        let limits = match cost_max {
            Some(bytes) => limits.shared_within(threads, bytes),
            None => limits,
        };
        Rc::new(Self {
            waiting_cost: cost_max.map(|_| SharedCount::new(mailboxes.waiting_cost.clone())),
            thread,
            queue,
            mailboxes,
            waiters: RefCell::default(),
            outgoing: RefCell::default(),
            outgoing_authors: RefCell::default(),
            task_waker: RefCell::new(None),
            admission: RefCell::new(Admission::new(limits)),
            started: Instant::now(),
            metrics,
            notes: RefCell::default(),
        })
    }

    /// Submits a request to be proposed to raft, and returns the future of its result.
    pub(crate) fn propose(
        self: &Rc<Self>,
        origin: CallOrigin,
        request: Request,
        identity: Identity,
    ) -> ProposalFuture {
        self.propose_by(None, origin, request, identity)
    }

    /// Proposes a request that may change keys, as [`Self::propose`] does. The revision that it creates is reported with
    /// `author`. The future fails with "too many requests" if too many requests wait, or if admission refuses this one.
    pub(crate) fn propose_by(
        self: &Rc<Self>,
        author: Option<Author>,
        origin: CallOrigin,
        request: Request,
        identity: Identity,
    ) -> ProposalFuture {
        self.propose_enlarged(author, origin, request, identity, 0)
    }

    /// Proposes a request, as [`Self::propose_by`] does, of which `added_bytes` are not the caller's.
    pub(crate) fn propose_enlarged(
        self: &Rc<Self>,
        author: Option<Author>,
        origin: CallOrigin,
        request: Request,
        identity: Identity,
        added_bytes: usize,
    ) -> ProposalFuture {
        let op = request.op();
        let started = Instant::now();
        let mut token = self.waiters.borrow_mut().acquire(self.thread);
        if let Some(acquired) = token {
            let proposal = Proposal {
                token: acquired,
                request,
                raw: None,
                identity,
                added_bytes,
            };
            match self.admit(started, origin, proposal, author) {
                Ok(()) => self.wake_task(),
                Err(_) => {
                    // Without a token, the future fails with "too many requests".
                    self.waiters.borrow_mut().release(acquired);
                    token = None;
                }
            }
        }
        let result = self.future(token);
        ProposalFuture {
            op,
            started,
            result,
        }
    }

    fn push_proposal(&self, proposal: Proposal, author: Option<Author>) {
        let author = author.map(|author| (proposal.token, author));
        self.outgoing_authors.borrow_mut().extend(author);
        let submission = Submission::Propose(proposal);
        self.outgoing.borrow_mut().push(submission);
    }

    /// Queues the submission that `build` creates for a new token, and returns the future of its result. The next
    /// [`RaftClient::exchange_batches`] sends it together with all others of the thread. If too many requests wait, nothing
    /// is queued and the future fails with "too many requests".
    pub(crate) fn submit(self: &Rc<Self>, build: impl FnOnce(Token) -> Submission) -> SubmitFuture {
        let token = self.waiters.borrow_mut().acquire(self.thread);
        if let Some(token) = token {
            self.outgoing.borrow_mut().push(build(token));
            self.wake_task();
        }
        self.future(token)
    }

    /// Returns the future of a request's result. Without a token, it fails with "too many requests".
    fn future(self: &Rc<Self>, token: Option<Token>) -> SubmitFuture {
        let client = self.clone();
        SubmitFuture { client, token }
    }

    /// Frees the slot of a request whose caller is gone, and queues its cancellation for the raft loop. A request that still
    /// waits for admission is only removed, since the raft loop has not seen it.
    fn cancel(&self, token: Token) {
        let mut waiters = self.waiters.borrow_mut();
        let stage = waiters.replace_stage(token, Stage::Submitted);
        waiters.release(token);
        match stage {
            Stage::Queued(ticket) => {
                self.admission.borrow_mut().cancel(ticket);
                return;
            }
            Stage::Admitted(call) => self.admission.borrow_mut().abandon(call),
            Stage::Submitted => {}
        }
        let cancel = Submission::Cancel { token };
        self.outgoing.borrow_mut().push(cancel);
        self.wake_task();
    }

    /// Wakes the task that exchanges batches with the raft loop.
    fn wake_task(&self) {
        if let Some(waker) = self.task_waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Exchanges batches with the raft loop, as long as the thread lives.
    pub(crate) async fn run(self: Rc<Self>) {
        poll_fn(|cx| {
            self.exchange_batches(cx);
            Poll::<()>::Pending
        })
        .await;
    }

    /// Delivers results to their waiters, admits the waiting writes that may now pass, and sends queued submissions to
    /// the raft loop. Also records the peak number of waiters, and shares the cost of waiting writes with the other
    /// threads.
    ///
    /// Registers the calling task to be woken again. It then runs after the tasks that are already runnable, so their
    /// submissions form one batch.
    fn exchange_batches(&self, cx: &Context<'_>) {
        let mailbox = &self.mailboxes.inboxes[self.thread];
        mailbox.waker.register(cx.waker());
        *self.task_waker.borrow_mut() = Some(cx.waker().clone());
        let waiting = self.waiters.borrow().len();
        if waiting > mailbox.waiters_peak.load(Ordering::Relaxed) {
            mailbox.waiters_peak.store(waiting, Ordering::Relaxed);
        }
        self.deliver_results(mailbox);
        let has_finished = self.admit_queued();
        if !has_finished {
            // Admission has paused after many refusals. Continue once the other tasks of the thread have run.
            cx.waker().wake_by_ref();
        }
        self.share_waiting_cost();
        self.send_outgoing();
    }

    /// Hands the results in the inbox to their waiters, and lets admission adapt to the load of the raft loop.
    fn deliver_results(&self, mailbox: &Mailbox) {
        let outcomes = std::mem::take(&mut *mailbox.outcomes.lock());
        if outcomes.is_empty() {
            return;
        }
        self.set_time(Instant::now());
        for (token, outcome) in outcomes {
            self.complete(token, outcome);
        }
        let busy_us = self.queue.busy_us();
        self.admission.borrow_mut().adjust_window(busy_us);
    }

    /// Sends the outgoing submissions to the raft loop. Those that its queue rejects fail with "too many requests".
    fn send_outgoing(&self) {
        let mut batch = std::mem::take(&mut *self.outgoing.borrow_mut());
        if batch.is_empty() {
            return;
        }
        self.queue
            .submit_with_authors(&mut batch, &mut self.outgoing_authors.borrow_mut());
        // The queue leaves the rejected submissions in the batch.
        for rejected in batch.drain(..) {
            if let Some(token) = token_of(&rejected) {
                self.complete(token, SubmitResult::Failed(Error::TooManyRequests));
            }
        }
        // The next batch reuses the allocation.
        let mut outgoing = self.outgoing.borrow_mut();
        if outgoing.is_empty() {
            *outgoing = batch;
        }
    }

    /// Reports the result of a request to admission, and hands it to the waiting task.
    fn complete(&self, token: Token, result: SubmitResult) {
        let mut waiters = self.waiters.borrow_mut();
        if let Stage::Admitted(call) = waiters.replace_stage(token, Stage::Submitted) {
            self.admission.borrow_mut().handle_result(call, &result);
        }
        waiters.complete(token, result);
    }

    /// Returns the signal for the subscriptions of this thread to the event log.
    pub(crate) fn event_signal(&self) -> &EventSignal {
        &self.mailboxes.inboxes[self.thread].event_signal
    }

    /// Lowers the event signal, and returns true if it was raised. The next publication that raises it wakes the calling task.
    pub(crate) fn take_event_signal(&self, cx: &Context<'_>) -> bool {
        let mailbox = &self.mailboxes.inboxes[self.thread];
        mailbox.watch_waker.register(cx.waker());
        mailbox.event_signal.take()
    }
}

/// Returns the token to notify if the queue rejects a submission. A lost cancellation does no harm, so it has none.
fn token_of(submission: &Submission) -> Option<Token> {
    match submission {
        Submission::Propose(proposal) => Some(proposal.token),
        Submission::ReadIndex { token }
        | Submission::LeaseRenew { token, .. }
        | Submission::LeaseTimeToLive { token, .. }
        | Submission::LeaseLeases { token }
        | Submission::LeaseKeys { token, .. }
        | Submission::ChangeMembers { token, .. }
        | Submission::Downgrade { token, .. }
        | Submission::Digest { token, .. }
        | Submission::MoveLeader { token, .. } => Some(*token),
        Submission::Cancel { .. } => None,
    }
}

/// Future of a submission's result. Dropping it early cancels the request in the raft loop.
pub(crate) struct SubmitFuture {
    client: Rc<RaftClient>,
    /// `None` if the request was not submitted or has finished.
    token: Option<Token>,
}

impl Future for SubmitFuture {
    type Output = SubmitResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<SubmitResult> {
        let Some(token) = self.token else {
            return Poll::Ready(SubmitResult::Failed(Error::TooManyRequests));
        };
        let outcome = ready!(self.client.waiters.borrow_mut().poll_result(token, cx));
        self.token = None;
        Poll::Ready(outcome)
    }
}

impl Drop for SubmitFuture {
    fn drop(&mut self) {
        let Some(token) = self.token else { return };
        self.client.cancel(token);
    }
}

/// Future of a proposed request's result. Records its duration, unless it was refused with "too many requests".
pub(crate) struct ProposalFuture {
    /// Index of the request's kind.
    op: usize,
    started: Instant,
    result: SubmitFuture,
}

impl ProposalFuture {
    /// Returns true if the request was refused at once, with "too many requests". Call it before the future is awaited.
    pub(crate) fn is_refused(&self) -> bool {
        self.result.token.is_none()
    }

    /// Returns the time at which the request went to the raft loop, if it has.
    fn submitted(&self) -> Option<Instant> {
        let waiters = self.result.client.waiters.borrow();
        waiters.submitted(self.result.token?, self.started)
    }

    /// Extends the call's replication period in its notes up to now. Returns the whole duration of this request.
    ///
    /// `submitted` is the time at which the request went to the raft loop, or `None` if it has never passed admission.
    fn note_end(&self, submitted: Option<Instant>) -> Duration {
        let now = Instant::now();
        let mut notes = self.result.client.notes.borrow_mut();
        // The period starts with the first write of the call.
        if let Some((_start, end)) = &mut notes.replicated {
            *end = now;
        } else if let Some(start) = submitted {
            notes.replicated = Some((start, now));
        }
        now - self.started
    }
}

impl Drop for ProposalFuture {
    /// Ends the replication period in the call's notes if the caller leaves before there is a result.
    fn drop(&mut self) {
        if self.result.token.is_some() {
            self.note_end(self.submitted());
        }
    }
}

impl Future for ProposalFuture {
    type Output = Result<ApplyResult, Status>;

    /// Polls for the result. When it is ready, records the duration in the metrics and the outcome in the call's notes.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Read the submission time first. It is stored in the waiter's slot, which is freed when the result is ready.
        let submitted = self.submitted();
        let result = ready!(Pin::new(&mut self.result).poll(cx));
        let took = self.note_end(submitted);
        if !matches!(result, SubmitResult::Failed(Error::TooManyRequests)) {
            let was_dropped = matches!(
                result,
                SubmitResult::Failed(Error::ProposalDropped | Error::DeadlineExceeded)
            );
            let metrics = &self.result.client.metrics;
            metrics.replicated(self.op, !was_dropped, took);
        }
        Poll::Ready(match result {
            SubmitResult::Applied(applied) => {
                self.result.client.notes.borrow_mut().add_result(&applied);
                Ok(applied)
            }
            other => Err(unexpected_result_status(other)),
        })
    }
}

/// Returns the status for the error in `SubmitResult::Failed`. Panics for any other result, which is of the wrong kind.
pub(crate) fn unexpected_result_status(outcome: SubmitResult) -> Status {
    match outcome {
        SubmitResult::Failed(error) => Status::from(error),
        other => unreachable!("the engine answers in kind, not with {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_mvcc::{EventLog, RangeSubscription};

    use super::waiters::{slot_of, token};
    use super::*;

    /// Stores submissions, up to a capacity.
    #[derive(Default)]
    pub(super) struct TestQueue {
        pub(super) submitted: Mutex<Vec<Submission>>,
        capacity: usize,
    }

    impl RequestQueue for TestQueue {
        fn submit(&self, submissions: &mut Vec<Submission>) {
            let mut submitted = self.submitted.lock();
            let free = self
                .capacity
                .saturating_sub(submitted.len())
                .min(submissions.len());
            submitted.extend(submissions.drain(..free));
        }

        fn fail(&self, why: String) {
            panic!("{why}");
        }
    }

    pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(future)
    }

    pub(super) fn client(capacity: usize) -> (Rc<RaftClient>, Arc<TestQueue>, Mailboxes) {
        let queue = Arc::new(TestQueue {
            capacity,
            ..TestQueue::default()
        });
        let mailboxes = Mailboxes::new(2);
        // One write at a time is in the raft loop.
        let mut limits = AdmissionLimits::new(1, 60_000);
        limits.burst = 1;
        limits.window_min = 1;
        limits.window_max = 1;
        limits.backlog_max = 20 * quorate_core::OPERATION_COST;
        (
            RaftClient::new(1, queue.clone(), mailboxes.clone(), limits, Arc::default()),
            queue,
            mailboxes,
        )
    }

    pub(super) async fn exchange_batches(client: &RaftClient) {
        poll_fn(|cx| {
            client.exchange_batches(cx);
            Poll::Ready(())
        })
        .await;
    }

    #[test]
    fn result_reaches_its_waiter_and_slot_is_reused() {
        block_on(async {
            let (raft_client, queue, mut mailboxes) = client(100);
            for round in 0..3 {
                let first = raft_client.submit(|token| Submission::ReadIndex { token });
                let second = raft_client.submit(|token| Submission::LeaseLeases { token });
                exchange_batches(&raft_client).await;
                let tokens: Vec<_> = queue
                    .submitted
                    .lock()
                    .drain(..)
                    .filter_map(|s| token_of(&s))
                    .collect();
                assert_eq!(
                    tokens.iter().map(|t| thread_of(*t)).collect::<Vec<_>>(),
                    [1, 1]
                );
                mailboxes.deliver(vec![
                    (tokens[1], SubmitResult::LeaseLeases(vec![])),
                    (tokens[0], SubmitResult::ReadReady),
                    (token(0, 0, 0), SubmitResult::LeaderMoved),
                ]);
                exchange_batches(&raft_client).await;
                assert!(matches!(first.await, SubmitResult::ReadReady));
                assert!(matches!(second.await, SubmitResult::LeaseLeases(_)));
                assert!(tokens.iter().all(|t| slot_of(*t) < 2), "round {round}");
            }
        });
    }

    #[test]
    fn dropped_waiter_cancels_request_and_late_result_is_ignored() {
        block_on(async {
            let (raft_client, queue, mut mailboxes) = client(100);
            drop(raft_client.submit(|token| Submission::ReadIndex { token }));
            let next = raft_client.submit(|token| Submission::ReadIndex { token });
            exchange_batches(&raft_client).await;
            let submitted = std::mem::take(&mut *queue.submitted.lock());
            let [
                Submission::ReadIndex { token: old },
                Submission::Cancel { token },
                Submission::ReadIndex { token: new },
            ] = submitted[..]
            else {
                panic!("{submitted:?}")
            };
            assert_eq!(token, old);
            assert_eq!(slot_of(old), slot_of(new));
            mailboxes.deliver(vec![(old, SubmitResult::LeaderMoved)]);
            exchange_batches(&raft_client).await;
            mailboxes.deliver(vec![(new, SubmitResult::ReadReady)]);
            exchange_batches(&raft_client).await;
            assert!(matches!(next.await, SubmitResult::ReadReady));
        });
    }

    #[test]
    fn peak_number_of_waiters_is_reported_once() {
        block_on(async {
            let (raft_client, _, mailboxes) = client(100);
            for waiters in [3, 1] {
                let waits: Vec<_> = (0..waiters)
                    .map(|_| raft_client.submit(|token| Submission::ReadIndex { token }))
                    .collect();
                exchange_batches(&raft_client).await;
                drop(waits);
                exchange_batches(&raft_client).await;
                assert_eq!(mailboxes.take_waiters_peak(), waiters);
                assert_eq!(mailboxes.take_waiters_peak(), 0);
            }
        });
    }

    #[test]
    fn submission_to_a_full_queue_fails() {
        block_on(async {
            let (raft_client, _, _) = client(1);
            let _first = raft_client.submit(|token| Submission::ReadIndex { token });
            let second = raft_client.submit(|token| Submission::ReadIndex { token });
            exchange_batches(&raft_client).await;
            assert!(matches!(
                second.await,
                SubmitResult::Failed(Error::TooManyRequests)
            ));
        });
    }

    #[test]
    fn publications_wake_only_a_signalled_thread_and_are_reported_once() {
        #[derive(Default)]
        struct Wakes(AtomicUsize);
        impl std::task::Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let (raft_client, _, mut mailboxes) = client(1);
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        let cx = Context::from_waker(&waker);
        let log = EventLog::new(1, 0);
        let _subscription =
            RangeSubscription::new(&log, raft_client.event_signal().clone(), &[], 1);
        for is_signalled in [false, true] {
            assert!(!raft_client.take_event_signal(&cx));
            if is_signalled {
                log.signal_subscribers();
            }
            mailboxes.published();
            mailboxes.published();
            assert_eq!(wakes.0.load(Ordering::Relaxed), usize::from(is_signalled));
            assert_eq!(raft_client.take_event_signal(&cx), is_signalled);
        }
    }
}
