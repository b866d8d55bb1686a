//! Client of the raft loop for connection threads. Submissions and results are exchanged in batches.
//!
//! The member decides the result and the timeout of each request (`core/src/waiters.rs`), and returns the result with a
//! token. This client only maps tokens to waiting tasks. Each connection thread has its own map, so a request takes no lock
//! and needs no channel of its own.
//!
//! Writes of clients first pass the thread's [`Admission`], where they may wait or be refused. Nothing else waits there.
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_core::{
    Admission, AdmissionLimits, Admitted, Error, Proposal, ReplySink, RequestQueue, Submission,
    SubmitResult, Ticket, Token,
};

use crate::api_server::THREADS_MAX;
use crate::connection_info::CallOrigin;
use crate::metrics::ThreadMetrics;

mod flow;
mod writes;

pub(crate) use flow::first_key_of_txn;
pub(crate) use writes::{PassedWrites, WriteSource};

/// Maximum number of waiting requests per thread; more fail with [`Error::TooManyRequests`].
const WAITERS_MAX: usize = 1 << 20;

/// Builds the token of a request.
///
/// **Shape**: 8 bits of thread, 24 bits of generation, 32 bits of slot, from the top.
fn token(thread: usize, generation: u32, slot: u32) -> Token {
    let thread = u64::try_from(thread).unwrap_or(u64::MAX);
    Token(thread << 56 | u64::from(generation & GENERATION_MASK) << 32 | u64::from(slot))
}

const GENERATION_MASK: u32 = 0x00ff_ffff;

fn thread_of(token: Token) -> usize {
    let [thread, ..] = token.0.to_be_bytes();
    usize::from(thread)
}

fn generation_of(token: Token) -> u32 {
    u32::try_from(token.0 >> 32).unwrap_or(0) & GENERATION_MASK
}

fn slot_of(token: Token) -> usize {
    usize::try_from(token.0 & u64::from(u32::MAX)).unwrap_or(usize::MAX)
}

/// Inbox of one connection thread.
#[derive(Debug, Default)]
struct Mailbox {
    /// **Limit:** at most one result for each waiting request of the thread, so [`WAITERS_MAX`] and those of requests
    /// cancelled meanwhile.
    outcomes: Mutex<Vec<(Token, SubmitResult)>>,
    published: AtomicBool,
    /// True if the thread has watch streams, and must be woken when new state is published.
    has_watch_streams: AtomicBool,
    /// Highest number of waiting requests since the last [`Mailboxes::take_waiters_peak`].
    waiters_peak: AtomicUsize,
    waker: AtomicWaker,
}

/// Inboxes of all connection threads, to which the raft loop delivers its results. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Mailboxes(Arc<[Mailbox]>);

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
        Self((0..threads).map(|_| Mailbox::default()).collect())
    }

    /// Returns the highest number of requests that waited for the raft loop since the last call: the sum of the
    /// threads' own maxima.
    pub fn take_waiters_peak(&self) -> usize {
        let most = self.0.iter().map(|m| &m.waiters_peak);
        most.map(|most| most.swap(0, Ordering::Relaxed)).sum()
    }
}

impl ReplySink for Mailboxes {
    fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>) {
        if let [mailbox] = &*self.0 {
            return mailbox.put(replies);
        }
        let mut sorted: Vec<Vec<_>> = self.0.iter().map(|_| Vec::new()).collect();
        for reply in replies {
            if let Some(mailbox) = sorted.get_mut(thread_of(reply.0)) {
                mailbox.push(reply);
            }
        }
        for (mailbox, replies) in self.0.iter().zip(sorted) {
            if !replies.is_empty() {
                mailbox.put(replies);
            }
        }
    }

    /// Records in each inbox that new state was published. Wakes only the threads that have watch streams.
    fn published(&mut self) {
        for mailbox in &*self.0 {
            let was_published = mailbox.published.swap(true, Ordering::SeqCst);
            if !was_published && mailbox.has_watch_streams.load(Ordering::SeqCst) {
                mailbox.waker.wake();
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

#[derive(Debug)]
enum State {
    Free,
    Waiting(Option<Waker>),
    Done(SubmitResult),
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    state: State,
    stage: Stage,
}

/// Place of a request that has no result yet.
#[derive(Debug, Default)]
enum Stage {
    /// It was submitted without admission.
    #[default]
    Submitted,
    /// It waits for admission.
    Queued(Ticket),
    Admitted(Admitted),
}

/// Write that waits for admission, and its origin.
type Queued = Box<(Proposal, CallOrigin)>;

#[derive(Debug, Default)]
struct Waiters {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

impl Waiters {
    /// Returns the number of slots in use.
    fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Takes a free slot for a request of `thread`, and returns its token. Returns `None` if too many are in use.
    fn acquire(&mut self, thread: usize) -> Option<Token> {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None if self.slots.len() >= WAITERS_MAX => return None,
            None => {
                self.slots.push(Slot {
                    generation: 0,
                    state: State::Free,
                    stage: Stage::Submitted,
                });
                u32::try_from(self.slots.len() - 1).expect("there are fewer waiters than that")
            }
        };
        let at = usize::try_from(slot).expect("a slot's number indexes memory");
        self.slots[at].state = State::Waiting(None);
        Some(token(thread, self.slots[at].generation, slot))
    }

    /// Sets how far a request has come through admission, and returns its former stage.
    fn replace_stage(&mut self, token: Token, stage: Stage) -> Stage {
        let slot = self.slot(token);
        slot.map_or(Stage::Submitted, |s| std::mem::replace(&mut s.stage, stage))
    }

    /// Returns the slot of a token, or `None` if the slot was released since the token was made.
    fn slot(&mut self, token: Token) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(slot_of(token))?;
        (slot.generation == generation_of(token)).then_some(slot)
    }

    /// Frees the slot of a token. A result that still arrives for the token is then ignored.
    fn release(&mut self, token: Token) {
        let Some(slot) = self.slot(token) else { return };
        slot.state = State::Free;
        slot.generation = slot.generation.wrapping_add(1) & GENERATION_MASK;
        self.free
            .push(u32::try_from(slot_of(token)).expect("a slot's number is 32 bits of its token"));
    }
}

/// Client of the raft loop for one connection thread.
pub(crate) struct RaftClient {
    thread: usize,
    queue: Arc<dyn RequestQueue>,
    mailboxes: Mailboxes,
    waiters: RefCell<Waiters>,
    /// Submissions since the last exchange. **Limit:** those of [`WAITERS_MAX`] requests and their cancellations.
    outgoing: RefCell<Vec<Submission>>,
    driver_waker: RefCell<Option<Waker>>,
    admission: RefCell<Admission<Queued>>,
    /// Start of the clock of `admission`.
    started: Instant,
    metrics: Arc<ThreadMetrics>,
}

impl RaftClient {
    pub(crate) fn new(
        thread: usize,
        queue: Arc<dyn RequestQueue>,
        mailboxes: Mailboxes,
        limits: AdmissionLimits,
        metrics: Arc<ThreadMetrics>,
    ) -> Rc<Self> {
        Rc::new(Self {
            thread,
            queue,
            mailboxes,
            waiters: RefCell::default(),
            outgoing: RefCell::default(),
            driver_waker: RefCell::new(None),
            admission: RefCell::new(Admission::new(limits)),
            started: Instant::now(),
            metrics,
        })
    }

    /// Queues the submission that `build` creates for a new token, and returns the future of its result. The next
    /// [`RaftClient::exchange_batches`] sends it together with all others of the thread. If too many requests wait, nothing
    /// is queued and the future fails with "too many requests".
    pub(crate) fn submit(self: &Rc<Self>, build: impl FnOnce(Token) -> Submission) -> SubmitFuture {
        let token = self.waiters.borrow_mut().acquire(self.thread);
        if let Some(token) = token {
            self.outgoing.borrow_mut().push(build(token));
            self.wake_driver();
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
            Stage::Queued(ticket) => return drop(self.admission.borrow_mut().cancel(ticket)),
            Stage::Admitted(call) => self.admission.borrow_mut().abandon(call),
            Stage::Submitted => {}
        }
        let cancel = Submission::Cancel { token };
        self.outgoing.borrow_mut().push(cancel);
        self.wake_driver();
    }

    /// Wakes the task that exchanges batches with the raft loop.
    fn wake_driver(&self) {
        if let Some(waker) = self.driver_waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Delivers results to their waiters and sends queued submissions to the raft loop. Returns true if new state was
    /// published since the last call.
    ///
    /// Registers the calling task to be woken again. It then runs after the tasks that are already runnable, which is
    /// what makes the batches. Newly published state wakes the thread only if `watches` is true. A thread that starts
    /// to watch must therefore call this first and read the state afterwards.
    pub(crate) fn exchange_batches(&self, cx: &mut Context<'_>, watches: bool) -> bool {
        let mailbox = &self.mailboxes.0[self.thread];
        mailbox.has_watch_streams.store(watches, Ordering::SeqCst);
        mailbox.waker.register(cx.waker());
        *self.driver_waker.borrow_mut() = Some(cx.waker().clone());
        let waiting = self.waiters.borrow().len();
        if waiting > mailbox.waiters_peak.load(Ordering::Relaxed) {
            mailbox.waiters_peak.store(waiting, Ordering::Relaxed);
        }
        let outcomes = std::mem::take(&mut *mailbox.outcomes.lock());
        if !outcomes.is_empty() {
            self.set_time(Instant::now());
            for (token, outcome) in outcomes {
                self.complete(token, outcome);
            }
            let busy_us = self.queue.busy_us();
            self.admission.borrow_mut().adjust_window(busy_us);
        }
        if !self.admit_queued() {
            cx.waker().wake_by_ref();
        }
        let mut outgoing = std::mem::take(&mut *self.outgoing.borrow_mut());
        if !outgoing.is_empty() {
            self.queue.submit(&mut outgoing);
            for rejected in outgoing.drain(..) {
                if let Some(token) = token_of(&rejected) {
                    self.complete(token, SubmitResult::Failed(Error::TooManyRequests));
                }
            }
            let mut slot = self.outgoing.borrow_mut();
            if slot.is_empty() {
                *slot = outgoing;
            }
        }
        mailbox.published.swap(false, Ordering::SeqCst)
    }

    /// Stores the result of a request, reports it to admission, and wakes the waiting task.
    fn complete(&self, token: Token, outcome: SubmitResult) {
        let mut waiters = self.waiters.borrow_mut();
        // A cancelled request has released its slot; its result is discarded.
        let Some(slot) = waiters.slot(token) else {
            return;
        };
        if let Stage::Admitted(call) = std::mem::take(&mut slot.stage) {
            self.admission.borrow_mut().handle_result(call, &outcome);
        }
        if let State::Waiting(waker) = std::mem::replace(&mut slot.state, State::Done(outcome)) {
            drop(waiters);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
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

impl SubmitFuture {
    /// Returns true if the request was refused at once, with [`Error::TooManyRequests`].
    pub(crate) fn is_refused(&self) -> bool {
        self.token.is_none()
    }
}

impl Future for SubmitFuture {
    type Output = SubmitResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<SubmitResult> {
        let Some(token) = self.token else {
            return Poll::Ready(SubmitResult::Failed(Error::TooManyRequests));
        };
        let mut waiters = self.client.waiters.borrow_mut();
        let slot = waiters
            .slot(token)
            .expect("a waiter's slot is its own until it is done");
        match &mut slot.state {
            State::Waiting(waker) => {
                if !waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
                    *waker = Some(cx.waker().clone());
                }
                return Poll::Pending;
            }
            State::Done(_) | State::Free => {}
        }
        let State::Done(outcome) = std::mem::replace(&mut slot.state, State::Free) else {
            unreachable!("a slot is not free while its waiter waits")
        };
        waiters.release(token);
        drop(waiters);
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

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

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
        (limits.burst, limits.window_min, limits.window_max) = (1, 1, 1);
        limits.backlog_max = 20 * quorate_core::OPERATION_COST;
        (
            RaftClient::new(1, queue.clone(), mailboxes.clone(), limits, Arc::default()),
            queue,
            mailboxes,
        )
    }

    pub(super) async fn exchange_batches(client: &RaftClient) -> bool {
        poll_fn(|cx| Poll::Ready(client.exchange_batches(cx, true))).await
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
                assert_eq!(raft_client.waiters.borrow().slots.len(), 2, "round {round}");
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
    fn repeated_publications_are_reported_to_thread_once() {
        block_on(async {
            let (raft_client, _, mut mailboxes) = client(1);
            assert!(!exchange_batches(&raft_client).await);
            mailboxes.published();
            mailboxes.published();
            assert!(exchange_batches(&raft_client).await);
            assert!(!exchange_batches(&raft_client).await);
        });
    }
}
