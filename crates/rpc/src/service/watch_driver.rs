//! Driver of a connection thread's watch hub, and the streams that wait for it.
//!
//! The member calls `Store::publish` after each batch that it applies, which appends the new revisions to the event log. Then the
//! raft loop sets a flag for each connection thread, and wakes the task [`WatchDriver::run`] of those that have watch streams
//! (`Mailboxes::published`). The task takes the flag and advances the hub, which reads the log and queues responses for the
//! matching watchers (`mvcc/src/watch/delivery.rs`). Then it wakes their streams, which send the responses (`watch.rs`).
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future as _, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};

use quorate_core::{CurrentStores, RequestQueue};
use quorate_frontend::{Code, Status};
use quorate_mvcc::{
    DeferredResponse, Error, Reader, ResponsePart, StreamId, WatchCreate, WatchHub, WatchOptions,
};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Sleep, sleep};

use crate::blocking::drop_on_pool;
use crate::raft_client::RaftClient;

/// Approximate time that a client needs to read one watch response. If the hub has nothing left to do after many
/// responses, the driver pauses for that time, so that the next responses of a stream share a write to the socket. After a
/// quiet moment, events are sent at once.
const PAUSE_PER_RESPONSE: Duration = Duration::from_micros(2);

/// Shortest pause: the timers of the runtime are not more precise. Shorter ones are skipped.
const PAUSE_MIN: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(4);

/// Maximum number of steps of the watch hub before other tasks of the thread run.
const WATCH_STEPS_MAX: usize = 16;

/// Time after which the hub begins no further step before other tasks of the thread run.
const WATCH_STEPS_TIME_MAX: Duration = Duration::from_millis(1);

/// Number of watchers that may resume before the sockets of other clients are polled.
const RESUMES_PER_TURN: usize = 8;

/// Size from which on the events of a response are read only as fast as the client reads them, in bytes.
const QUEUED_RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The backlogs of a thread's streams may have the budget of the event log, divided by this number.
const BACKLOG_DIVISOR: usize = 4;

/// The thread's watch hub, and the streams that wait for it.
pub(crate) struct WatchDriver {
    pub(crate) hub: RefCell<WatchHub<Reader>>,
    /// True if the v2 API has watchers. It has a hub of its own, whose task waits for `v2_published`.
    pub(super) has_v2_watchers: Cell<bool>,
    pub(super) v2_published: Notify,
    wakers: RefCell<BTreeMap<StreamId, Waker>>,
    is_due: Cell<bool>,
    resume_permits: Arc<Semaphore>,
    driver_waker: RefCell<Option<Waker>>,
    pause: Pause,
    queue: Arc<dyn RequestQueue>,
    current_stores: CurrentStores,
    /// Store that the hub reads, with its generation.
    store: RefCell<(u64, Reader)>,
}

/// A pause after many responses.
#[derive(Default)]
pub(super) struct Pause(RefCell<Option<Pin<Box<Sleep>>>>);

impl Pause {
    pub(super) fn begin(&self, time: Duration) {
        self.0.replace(Some(Box::pin(sleep(time))));
    }

    pub(super) fn end(&self) {
        self.0.take();
    }

    /// Becomes ready when it is over, or if none has begun.
    pub(super) fn poll(&self, cx: &mut task::Context<'_>) -> Poll<()> {
        let mut timer = self.0.borrow_mut();
        if let Some(sleep) = timer.as_mut() {
            task::ready!(sleep.as_mut().poll(cx));
            *timer = None;
        }
        Poll::Ready(())
    }
}

impl WatchDriver {
    /// Creates a hub that reads the store of this generation, and its driver.
    pub(super) fn new(
        (generation, reader): (u64, Reader),
        options: WatchOptions,
        queue: Arc<dyn RequestQueue>,
        current_stores: CurrentStores,
    ) -> Self {
        let hub = WatchHub::new(reader.clone(), options)
            .with_backlog_bytes(reader.event_log().bytes_max() / BACKLOG_DIVISOR)
            .with_deferred_events(QUEUED_RESPONSE_BYTES_MAX);
        Self {
            hub: RefCell::new(hub),
            has_v2_watchers: Cell::new(false),
            v2_published: Notify::new(),
            wakers: RefCell::default(),
            is_due: Cell::new(false),
            resume_permits: Arc::new(Semaphore::new(RESUMES_PER_TURN)),
            driver_waker: RefCell::new(None),
            pause: Pause::default(),
            queue,
            current_stores,
            store: RefCell::new((generation, reader)),
        }
    }

    /// Advances the hub after each publication of the raft loop, and after each [`WatchDriver::schedule`], as long as the
    /// thread lives.
    pub(super) async fn run(&self, raft_client: &RaftClient) {
        poll_fn(|cx| {
            *self.driver_waker.borrow_mut() = Some(cx.waker().clone());
            let is_watching = self.has_v2_watchers.get() || self.hub.borrow().stats().streams > 0;
            if raft_client.take_published(cx, is_watching) {
                self.is_due.set(true);
                if self.has_v2_watchers.get() {
                    self.v2_published.notify_one();
                }
            }
            if self.is_due.get() && self.pause.poll(cx).is_ready() {
                let has_more = self.advance();
                self.is_due.set(has_more);
                if has_more {
                    // This wakes the task again, but only after the runtime has polled the sockets.
                    let _ = pin!(tokio::task::yield_now()).poll(cx);
                }
            }
            Poll::<()>::Pending
        })
        .await;
    }

    /// Wakes the driver task, so that it advances the watch hub.
    pub(crate) fn schedule(&self) {
        self.is_due.set(true);
        if let Some(waker) = self.driver_waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Registers the task to wake when the stream has output.
    pub(crate) fn register_waker(&self, stream: StreamId, waker: &Waker) {
        let mut wakers = self.wakers.borrow_mut();
        match wakers.get_mut(&stream) {
            Some(known) if known.will_wake(waker) => {}
            Some(known) => *known = waker.clone(),
            None => {
                wakers.insert(stream, waker.clone());
            }
        }
    }

    /// Waits for the turn of a watcher with a start revision. After a restart all of them resume at once, and each step of another
    /// client's call would wait for all their connections.
    pub(super) async fn wait_to_resume(&self) {
        let permit = Arc::clone(&self.resume_permits).acquire_owned().await;
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            drop(permit);
        });
    }

    /// Creates a watcher on a stream. The caller must have checked the permission to read its keys.
    pub(super) fn create(&self, stream: StreamId, watcher: WatchCreate) {
        // A thread without watchers is not woken by a snapshot. The watcher must not start at a revision of the old store.
        self.refresh_store();
        self.hub.borrow_mut().create(stream, watcher);
        self.schedule();
    }

    /// Reports on a stream that a watcher is rejected.
    pub(super) fn refuse(&self, stream: StreamId, reason: String) {
        self.refresh_store();
        self.hub.borrow_mut().refuse(stream, reason);
        self.schedule();
    }

    /// Moves the hub to the store of a snapshot, if one was installed. Watchers continue there at their current revisions.
    pub(super) fn refresh_store(&self) {
        let generation = self.current_stores.generation();
        if self.store.borrow().0 != generation {
            let reader = self.current_stores.reader();
            self.hub.borrow_mut().replace_source(reader.clone());
            drop_on_pool(self.store.replace((generation, reader)));
        }
    }

    /// Closes a watch stream.
    pub(crate) fn close(&self, stream: StreamId) {
        self.wakers.borrow_mut().remove(&stream);
        self.hub.borrow_mut().close_stream(stream);
        self.schedule();
    }

    /// Reads the next part of a large response. If its events have been compacted meanwhile, returns the cancellation
    /// of its watcher instead. `remote` is the address of the client, for the log.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the backend fails, or if a message that has begun cannot be finished. For such a truncated
    /// message, grpc-go reports `Internal: unexpected EOF` instead. After either status, etcd's client watches again from
    /// the last revision that it has.
    pub(super) fn read_deferred(
        &self,
        remote: SocketAddr,
        stream: StreamId,
        response: &mut DeferredResponse,
    ) -> Result<ResponsePart, Status> {
        let mut hub = self.hub.borrow_mut();
        let error = match hub.read_deferred(response) {
            Ok(part) => return Ok(part),
            Err(error) => error,
        };
        if !matches!(error, Error::Compacted) {
            self.fail(&error);
        } else if let Some(cancellation) = hub.cancel_deferred(stream, response) {
            // Watchers that waited for room in the stream can continue.
            self.schedule();
            return Ok(ResponsePart::Messages(vec![cancellation]));
        }
        tracing::warn!(%remote, %error, "cannot finish a large watch response; closing its stream");
        let text = format!("cannot finish a large watch response: {error}");
        Err(Status::new(Code::Unavailable, text))
    }

    /// Stops the member after a failed read of the history. That is better than watchers that silently miss events.
    fn fail(&self, error: &Error) {
        self.queue
            .fail(format!("cannot read history for watchers: {error}"));
    }

    /// Advances the hub by a limited number of steps and wakes the streams that have output. Returns true if there is
    /// more to do at once.
    ///
    /// A step with output is the last one. Further steps could fill a stream before it had a turn to send.
    fn advance(&self) -> bool {
        self.refresh_store();
        let mut hub = self.hub.borrow_mut();
        let queued_before = hub.responses_queued();
        let mut more = true;
        // Most calls need one step, and do not read the clock.
        let mut started = None;
        for _ in 0..WATCH_STEPS_MAX {
            more = hub.advance().unwrap_or_else(|error| {
                self.fail(&error);
                false
            });
            if !more
                || hub.responses_queued() > queued_before
                || started.get_or_insert_with(Instant::now).elapsed() >= WATCH_STEPS_TIME_MAX
            {
                break;
            }
        }
        let wakers = self.wakers.borrow();
        for waker in hub
            .take_ready()
            .iter()
            .filter_map(|stream| wakers.get(stream))
        {
            waker.wake_by_ref();
        }
        let queued = hub.responses_queued() - queued_before;
        let pause = PAUSE_PER_RESPONSE.saturating_mul(u32::try_from(queued).unwrap_or(u32::MAX));
        if !more && pause >= PAUSE_MIN {
            self.pause.begin(pause.min(PAUSE_MAX));
        }
        more
    }
}
