//! Driver of a connection thread's watch hub, and the streams that wait for it.
//!
//! The member calls `Store::publish` after each batch that it applies, which appends the new revisions to the event log. The log
//! raises the signal of each connection thread that watches a changed key, and the raft loop wakes its task [`WatchDriver::run`]
//! (`Mailboxes::published`). The task takes the signal and advances the hub, which reads the log and queues responses for the
//! matching watchers (`mvcc/src/watch/delivery.rs`). Then it wakes their streams, which send the responses (`watch.rs`).
//!
//! The hub's reader is memory-only. The driver runs the hub's file reads on the file threads.
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::future::{Future as _, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::future::{Either, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use quorate_auth::Identity;
use quorate_core::{CurrentStores, RequestQueue};
use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::{Call, Code, Status};
use quorate_mvcc::{
    DeferredResponse, Error, EventSignal, FileRead, Reader, ResponsePart, StreamId, WatchCreate,
    WatchHub, WatchOptions, WatchResponse,
};
use quorate_threads::ThreadPool;
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::time::{Sleep, sleep};

use super::watch_owners::WatchOwners;
use crate::blocking::drop_on_pool;
use crate::file_reads::FileReads;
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

/// Maximum size of the responses taken from the hub at one time, in bytes, so that many streams can share the thread.
const TAKE_MAX_BYTES: usize = 128 * 1024;

/// Number of watchers that may resume before the sockets of other clients are polled.
const RESUMES_PER_TURN: usize = 8;

/// Number of parts of large responses that are read before the sockets are polled.
const PARTS_PER_TURN: usize = 2;

/// Size from which on the events of a response are read only as fast as the client reads them, in bytes.
const QUEUED_RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The backlogs of a thread's streams may have the budget of the event log, divided by this number.
const BACKLOG_DIVISOR: usize = 4;

/// The thread's watch hub, and the streams that wait for it.
pub(crate) struct WatchDriver {
    pub(crate) hub: RefCell<WatchHub<Reader>>,
    /// Passes the thread's event signal on to the v2 API, which has a hub of its own.
    pub(super) v2_published: Notify,
    options: WatchOptions,
    /// Client and task of each open stream.
    streams: RefCell<BTreeMap<StreamId, (CallOrigin, Waker)>>,
    pub(super) owners: WatchOwners,
    file_reads: Rc<FileReads>,
    blocking_threads: ThreadPool,
    running_reads: RefCell<FuturesUnordered<LocalBoxFuture<'static, Result<FileRead, Status>>>>,
    is_due: Cell<bool>,
    resume_permits: Arc<Semaphore>,
    part_permits: Arc<Semaphore>,
    /// Held for a part of a large response for which the budget has no room.
    unbudgeted_part: Mutex<()>,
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
    /// Creates a hub that reads the current store, and its driver.
    pub(super) fn new(
        signal: EventSignal,
        options: WatchOptions,
        queue: Arc<dyn RequestQueue>,
        current_stores: CurrentStores,
        owners: WatchOwners,
        file_reads: Rc<FileReads>,
        blocking_threads: ThreadPool,
    ) -> Self {
        // The generation is read first. If the stores change in between, the hub only gets them once more than necessary.
        let generation = current_stores.generation();
        let reader = current_stores.reader().memory_only();
        let hub = WatchHub::new(reader.clone(), options.clone())
            .with_signal(signal)
            .with_backlog_bytes(reader.event_log().bytes_max() / BACKLOG_DIVISOR)
            .with_deferred_events(QUEUED_RESPONSE_BYTES_MAX);
        let driver = Self {
            hub: RefCell::new(hub),
            v2_published: Notify::new(),
            options,
            streams: RefCell::default(),
            owners,
            file_reads,
            blocking_threads,
            running_reads: RefCell::default(),
            is_due: Cell::new(false),
            resume_permits: Arc::new(Semaphore::new(RESUMES_PER_TURN)),
            part_permits: Arc::new(Semaphore::new(PARTS_PER_TURN)),
            unbudgeted_part: Mutex::new(()),
            driver_waker: RefCell::new(None),
            pause: Pause::default(),
            queue,
            current_stores,
            store: RefCell::new((generation, reader)),
        };
        // A store that was replaced before the hub subscribed to it has given no signal.
        driver.refresh_store();
        driver
    }

    /// Advances the hub after each event signal, after each finished file read, and after each
    /// [`WatchDriver::schedule`], as long as the thread lives. Also passes the event signal on to the v2 API.
    pub(super) async fn run(&self, raft_client: &RaftClient) {
        poll_fn(|cx| {
            *self.driver_waker.borrow_mut() = Some(cx.waker().clone());
            if raft_client.take_event_signal(cx) {
                self.is_due.set(true);
                self.v2_published.notify_one();
            }
            self.poll_reads(cx);
            if self.is_due.get() && self.pause.poll(cx).is_ready() {
                let has_more = self.advance();
                self.is_due.set(has_more);
                // The hub may have requested new file reads.
                self.poll_reads(cx);
                if self.is_due.get() {
                    // This wakes the task again, but only after the runtime has polled the sockets.
                    let _ = pin!(tokio::task::yield_now()).poll(cx);
                }
            }
            Poll::<()>::Pending
        })
        .await;
    }

    /// Starts the file reads that the hub has requested, and returns the finished ones to it. Stops the member if a
    /// read could not be run.
    fn poll_reads(&self, cx: &mut task::Context<'_>) {
        let mut hub = self.hub.borrow_mut();
        let mut running = self.running_reads.borrow_mut();
        for read in hub.take_reads() {
            let origin = self.origin_of(read.stream);
            running.push(Box::pin(self.file_reads.run(origin, || read.run())));
        }
        while let Poll::Ready(Some(read)) = running.poll_next_unpin(cx) {
            match read {
                Ok(read) => hub.finish_read(read),
                Err(status) => self.fail(&status),
            }
            self.is_due.set(true);
        }
    }

    fn origin_of(&self, stream: StreamId) -> CallOrigin {
        let streams = self.streams.borrow();
        streams
            .get(&stream)
            .map_or(CallOrigin::UNKNOWN, |(origin, _waker)| *origin)
    }

    /// Opens a watch stream for a client.
    pub(super) fn open(&self, now_ms: u64, mut origin: CallOrigin, owner: Identity) -> StreamId {
        // Connections have even numbers. The reads for watchers thus get their own queue, and do not delay requests.
        origin.connection |= 1;
        let stream = self.hub.borrow_mut().open_stream(now_ms);
        self.streams
            .borrow_mut()
            .insert(stream, (origin, Waker::noop().clone()));
        self.owners.insert(stream, owner);
        stream
    }

    /// Cancels the watchers that have lost their permission since the last call.
    pub(super) fn check_permissions(&self) {
        if !self.owners.take_change() {
            return;
        }
        for stream in self.streams.borrow().keys() {
            self.owners.check(&mut self.hub.borrow_mut(), *stream);
        }
        self.schedule();
    }

    /// Cancels a watcher for its client. Its queued events are still sent, so they must be permitted.
    pub(super) fn cancel(&self, stream: StreamId, watch_id: i64) {
        self.check_permissions();
        self.hub.borrow_mut().cancel(stream, watch_id);
    }

    /// Takes the next responses of a stream. Schedules the driver if the hub can continue now that the stream has room.
    pub(super) fn take(&self, stream: StreamId) -> Vec<WatchResponse> {
        self.check_permissions();
        let responses = self.hub.borrow_mut().take(stream, TAKE_MAX_BYTES);
        // A driver that is due already is yielding to the sockets, and a wake-up would cut that short.
        if !self.is_due.get() && self.hub.borrow().has_work() {
            self.schedule();
        }
        responses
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
        if let Some((_, known)) = self.streams.borrow_mut().get_mut(&stream) {
            known.clone_from(waker);
        }
    }

    /// Waits until a watcher with a start revision may be created, so that only `RESUMES_PER_TURN` resume between two
    /// polls of the sockets. After a restart all watchers resume at once, and would otherwise delay the calls of other
    /// clients.
    pub(super) async fn wait_to_resume(&self) {
        wait_for_turn(&self.resume_permits).await;
    }

    /// Waits until the next part of a large response may be read. The caller keeps the returned guard until the part is
    /// sent. It reserves room among the unread responses, or, if there is none, lets only one such part be read at a
    /// time.
    pub(super) async fn wait_to_read_part(&self, call: &Call) -> impl Sized {
        wait_for_turn(&self.part_permits).await;
        match call.expect_response(self.options.stretch_bytes) {
            Some(room) => Either::Left(room),
            None => Either::Right(self.unbudgeted_part.lock().await),
        }
    }

    /// Creates a watcher on a stream. The caller must have checked the permission to read its keys.
    pub(super) fn create(&self, stream: StreamId, watcher: WatchCreate) {
        // The driver may not have seen a snapshot yet. The watcher must not start at a revision of the old store.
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

    /// Requests a progress response for a stream. It is not behind any read that has finished.
    pub(super) fn request_progress(&self, stream: StreamId) {
        self.refresh_store();
        self.hub.borrow_mut().request_progress(stream);
    }

    /// Moves the hub to the store of a snapshot, if one was installed. Watchers continue there at their current revisions.
    fn refresh_store(&self) {
        // A store that is replaced before the hub has subscribed to it gives no signal, so the generation is checked again.
        while let generation = self.current_stores.generation()
            && generation != self.store.borrow().0
        {
            let reader = self.current_stores.reader().memory_only();
            self.hub.borrow_mut().replace_source(reader.clone());
            let replaced = self.store.replace((generation, reader));
            drop_on_pool(&self.blocking_threads, replaced);
        }
    }

    /// Closes a watch stream.
    pub(crate) fn close(&self, stream: StreamId) {
        self.streams.borrow_mut().remove(&stream);
        self.owners.remove(stream);
        self.hub.borrow_mut().close_stream(stream);
        self.schedule();
    }

    /// Reads the next part of a large response. If its events have been compacted meanwhile, returns the cancellation
    /// of its watcher instead. Also returns the response, unless it is done.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the backend fails, or if a message that has begun cannot be finished. For such a truncated
    /// message, grpc-go reports `Internal: unexpected EOF` instead. After either status, etcd's client watches again from
    /// the last revision that it has.
    pub(super) async fn read_deferred(
        &self,
        stream: StreamId,
        mut response: Box<DeferredResponse>,
    ) -> Result<(ResponsePart, Option<Box<DeferredResponse>>), Status> {
        let origin = self.origin_of(stream);
        // The events are loaded on this thread if they are in memory, and otherwise on a file thread.
        let mut loaded = response.load(&*self.reader(), &self.options);
        if loaded.as_ref().is_err_and(Error::would_block) {
            let reader = self.reader().blocking();
            let options = self.options.clone();
            let load = move || (response.load(&reader, &options), response);
            (loaded, response) = self.file_reads.run(origin, load).await?;
        }
        let mut hub = self.hub.borrow_mut();
        let part = loaded.and_then(|()| hub.read_deferred(&mut response));
        let error = match part {
            Ok(part) if response.is_done() => return Ok((part, None)),
            Ok(part) => return Ok((part, Some(response))),
            Err(error) => error,
        };
        // A compaction only cancels this watcher, unless its message has begun. Any other error stops the member.
        if !matches!(error, Error::Compacted) {
            self.fail(&error);
        } else if let Some(cancellation) = hub.cancel_deferred(stream, &mut response) {
            // Watchers that waited for room in the stream can continue.
            self.schedule();
            return Ok((ResponsePart::Messages(vec![cancellation]), None));
        }
        tracing::warn!(remote = %origin.remote, %error, "cannot finish a large watch response; closing its stream");
        let text = format!("cannot finish a large watch response: {error}");
        Err(Status::new(Code::Unavailable, text))
    }

    /// Returns the memory-only reader of the hub's store. Must not be held over an `await`.
    fn reader(&self) -> Ref<'_, Reader> {
        Ref::map(self.store.borrow(), |(_generation, reader)| reader)
    }

    /// Stops the member after a failed read of the history. That is better than watchers that silently miss events.
    fn fail(&self, error: &dyn std::fmt::Display) {
        self.queue
            .fail(format!("cannot read history for watchers: {error}"));
    }

    /// Advances the hub by a limited number of steps and wakes the streams that have output. Returns true if there is
    /// more to do at once. First moves the hub to the store of a new snapshot, and stops the member if a step fails.
    ///
    /// A step with output is the last one. Further steps could fill a stream's queue before it had a turn to send.
    fn advance(&self) -> bool {
        self.refresh_store();
        let mut hub = self.hub.borrow_mut();
        let queued_before = hub.responses_queued();
        let mut has_more = true;
        // Most calls need one step, and do not read the clock.
        let mut started = None;
        for _ in 0..WATCH_STEPS_MAX {
            has_more = hub.advance().unwrap_or_else(|error| {
                self.fail(&error);
                false
            });
            let has_output = hub.responses_queued() > queued_before;
            if !has_more || has_output {
                break;
            }
            let started = started.get_or_insert_with(Instant::now);
            if started.elapsed() >= WATCH_STEPS_TIME_MAX {
                break;
            }
        }
        let streams = self.streams.borrow();
        for stream in &hub.take_ready() {
            if let Some((_, waker)) = streams.get(stream) {
                waker.wake_by_ref();
            }
        }
        // After many responses, pause while the clients read them.
        let queued = hub.responses_queued() - queued_before;
        let pause = PAUSE_PER_RESPONSE.saturating_mul(u32::try_from(queued).unwrap_or(u32::MAX));
        if !has_more && pause >= PAUSE_MIN {
            self.pause.begin(pause.min(PAUSE_MAX));
        }
        has_more
    }
}

/// Waits for a permit, and releases it after the runtime has polled its sockets. This limits the callers per turn.
async fn wait_for_turn(permits: &Arc<Semaphore>) {
    let permit = Arc::clone(permits).acquire_owned().await;
    tokio::spawn(async move {
        tokio::task::yield_now().await;
        drop(permit);
    });
}
