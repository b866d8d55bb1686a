//! Task of one HTTP/2 connection: reads requests, polls their calls and writes the responses.
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::stream::{FuturesUnordered, Stream as _};
use quorate_http2::{Error, ErrorCode, PREFACE};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use super::call::RunningCall;
use super::config::config;
use super::connection_handle::ConnectionState;
use super::fairness::{Turn, Turns};
use super::ping_policy::PingPolicy;
use super::shared::SharedConnection;
use super::stalled_requests::StallDetector;
use super::{http_request, shedding};
use crate::call::CallConnection;
use crate::client_http::ClientHttp;
use crate::connection_info::{ConnectionInfo, InputBacklog};
use crate::request_budget::RequestQuota;
use crate::send_buffer::BudgetPermit;
use crate::service_api::Service;
use crate::thread_state::{ConnectionGuard, ThreadState};

mod start;

/// Most calls that one poll of the task starts, so that other connections are served too.
const STARTS_MAX: usize = 256;

/// Time after which one poll of the task starts no more calls, since some take long. The clock is read once in so many calls.
const POLL_TIME_MAX: Duration = Duration::from_micros(300);
const STARTS_PER_CLOCK_READ: usize = 8;

/// Most reads in one poll of the task, usually and during an overload.
const READS_MAX: usize = 16;
const SHEDDING_READS_MAX: usize = 4;

/// Most calls and reads of one poll while other connections wait for their turns.
const SHORT_TURN_STARTS_MAX: usize = 16;
const SHORT_TURN_READS_MAX: usize = 3;

/// Most writes in progress with which a connection still reads at once during an overload.
const LIGHT_WRITES_MAX: usize = 32;

/// Size of a read, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// Most buffers in one vectored write.
const SLICES_MAX: usize = 64;

/// Most bytes that one poll of the task writes, so that other connections are served too.
const WRITE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Reason in the GOAWAY frame for a client that pings too often. The official clients then ping half as often.
const TOO_MANY_PINGS: &str = "too_many_pings";

/// Way in which a connection ends.
enum End {
    /// It closes after the output is written.
    Closing,
    /// It closes at once, since the client is gone.
    Lost,
}

/// Amount of work in one turn of a connection.
#[derive(Clone, Copy)]
struct TurnLimits {
    /// Most calls and reads together.
    steps_max: usize,
    reads_max: usize,
}

/// HTTP/2 connection and its calls.
pub(crate) struct Connection<S, T> {
    io: T,
    http2: Rc<SharedConnection>,
    /// Beginning of an incomplete frame.
    unfinished: BytesMut,
    turns: Turns,
    pings: PingPolicy,
    client: Rc<CallConnection>,
    calls: FuturesUnordered<RunningCall<S>>,
    service: Rc<S>,
    http: Rc<ClientHttp<S>>,
    thread: Rc<ThreadState>,
    requests: Rc<RequestQuota>,
    /// Counts the output that the socket has not accepted yet.
    unwritten: BudgetPermit,
    /// Exists while requests wait for memory.
    stall_detector: Option<Box<StallDetector>>,
    state: Rc<ConnectionState>,
    is_closing: bool,
    _live: ConnectionGuard,
}

impl<S: Service, T: AsyncRead + AsyncWrite + Unpin> Connection<S, T> {
    /// Waits for the client's connection preface, creates the connection and registers it with the thread. Returns `None` if
    /// a read fails or the client closes the connection before.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the connection is lost.
    pub(crate) async fn open(
        mut io: T,
        client: Rc<ConnectionInfo>,
        service: Rc<S>,
        http: Rc<ClientHttp<S>>,
        thread: Rc<ThreadState>,
    ) -> Option<Box<Self>> {
        let mut unfinished = BytesMut::new();
        while unfinished.len() < PREFACE.len() {
            if io.read_buf(&mut unfinished).await.ok()? == 0 {
                return None;
            }
        }
        let http2 = SharedConnection::new(quorate_http2::Connection::new(config(&thread)));
        let unsent = thread.new_connection_budget();
        let now_ms = thread.now_ms.get();
        let log = thread.client_log(client.remote);
        let state = Rc::new(ConnectionState::new(
            http2.clone(),
            unsent.clone(),
            log,
            now_ms,
        ));
        thread.register(&state);
        if thread.is_draining() {
            state.drain();
        }
        let mut connection = Self {
            io,
            http2,
            unfinished: BytesMut::new(),
            turns: Turns::new(&thread.busy_connections),
            pings: if http_request::serves_http(&client) {
                PingPolicy::against_floods()
            } else {
                PingPolicy::new(thread.options.keepalive_min_ms)
            },
            requests: thread.new_request_quota(client.remote),
            unwritten: unsent.hold(0),
            client: CallConnection::new(client, unsent),
            calls: FuturesUnordered::new(),
            service,
            http,
            stall_detector: None,
            state,
            is_closing: false,
            _live: thread.begin_connection(),
            thread,
        };
        // The reads above may have returned frames along with the preface.
        if connection.receive(&mut unfinished).is_err() {
            connection.begin_close();
        }
        // The copy frees the larger buffer of the first read.
        connection.unfinished = BytesMut::from(&unfinished[..]);
        Some(Box::new(connection))
    }

    /// Serves the connection until it ends.
    ///
    /// # Cancel safety
    ///
    /// Dropping it drops the connection and all calls on it.
    pub(crate) async fn serve(mut self: Box<Self>) {
        poll_fn(|cx| self.poll(cx)).await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.http2.begin_poll(cx.waker());
        let is_over = self.poll_once(cx);
        self.http2.end_poll();
        is_over
    }

    /// Serves the connection, or continues to close it. Ready when it can be dropped.
    fn poll_once(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // A close reason means that the server has given up on this client, so the connection ends without a graceful
        // close.
        if let Some(reason) = self.state.close_reason() {
            if !self.is_closing {
                self.http2
                    .http2()
                    .go_away(ErrorCode::NO_ERROR, reason.as_bytes());
                // This does not wait for the client, which gets the frame only if the socket has room.
                let _ = self.poll_write(cx);
            }
            return Poll::Ready(());
        }
        if !self.is_closing {
            if let End::Lost = ready!(self.poll_serve(cx)) {
                return Poll::Ready(());
            }
            self.calls.clear();
            self.begin_close();
        }
        self.poll_close(cx)
    }

    /// Marks the connection as closing, leaves the queue of busy connections, and starts the time limit for the close.
    fn begin_close(&mut self) {
        self.is_closing = true;
        self.turns.leave();
        self.state.begin_close(self.thread.now_ms.get());
    }

    /// Reads and starts new calls, polls the running ones, and writes their output. In between, it applies the thread's
    /// shutdown and ping requests and enforces the memory limits. Ready when the connection ends.
    fn poll_serve(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        self.apply_control_flags();
        if let Poll::Ready(end) = self.poll_requests(cx) {
            return Poll::Ready(end);
        }
        // Polls the woken calls, and drops those that have ended.
        while let Poll::Ready(Some(())) = Pin::new(&mut self.calls).poll_next(cx) {}
        if self.client.is_dismissed.take() {
            self.dismiss_client();
        }
        self.http2.http2().detach_unread_data();
        if self.client.unsent.has_exceeded_hard_limit() {
            self.state.close("too many unread responses on a stream");
        }
        self.watch_waiting_requests(cx);
        let is_flush_deferred = self.defer_flush();
        if !is_flush_deferred && let Poll::Ready(Err(_)) = self.poll_flush(cx) {
            return Poll::Ready(End::Lost);
        }
        if self.http2.http2().is_finished() {
            return Poll::Ready(End::Closing);
        }
        Poll::Pending
    }

    /// Shuts the connection down gracefully, and makes the client's next attempt to connect fail.
    fn dismiss_client(&mut self) {
        if !self.http2.http2().is_draining() {
            let dismissals = &self.thread.budgets.dismissals;
            dismissals.insert(self.client.info.remote.ip());
            self.http2.http2().shut_down();
        }
    }

    /// Runs the stall detector while requests wait for memory, since they could keep the client from freeing that memory.
    fn watch_waiting_requests(&mut self, cx: &mut Context<'_>) {
        let requests = &*self.requests;
        let unsent = &*self.client.unsent;
        if !requests.has_waiters() {
            self.stall_detector = None;
            requests.relax();
            return;
        }
        let detector = self
            .stall_detector
            .get_or_insert_with(|| Box::new(StallDetector::new(requests, unsent)));
        detector.poll(cx, &self.http2, requests, unsent);
    }

    /// Begins a graceful shutdown or sends a ping, if the thread has requested that. A shutdown also ends the
    /// bidirectional streams, which would never end by themselves.
    fn apply_control_flags(&mut self) {
        if self.state.take_drain() {
            match self.thread.waits_for_clients() {
                true => self.http2.http2().shut_down(),
                false => self.http2.http2().go_away(ErrorCode::NO_ERROR, b""),
            }
            self.calls.iter_mut().for_each(RunningCall::stop);
        }
        if self.state.take_ping() {
            self.http2.http2().ping();
        }
    }

    /// Defers the flush if the output has only PING acks, and returns whether it did. Clients send a ping with almost every
    /// response that they read, to measure the bandwidth, and each ack would need its own write. A deferred ack leaves
    /// with the next frame, or when the thread's timer asks for a flush.
    ///
    /// The ack of a rare ping is not deferred: no other frame is likely to follow, and the timer costs more than the
    /// write.
    fn defer_flush(&self) -> bool {
        if self.state.take_flush() || !self.http2.http2().output().has_only_ping_acks() {
            return false;
        }
        if self.state.is_rare_ping(self.thread.now_ms.get()) {
            return false;
        }
        if self.state.mark_flush_deferred() {
            self.thread.flush_later(&self.state);
        }
        true
    }

    /// Waits for the connection's turn, and uses it to read requests and start calls. Queues the connection for another
    /// turn if it has input left. Ready when the connection must end.
    ///
    /// A turn is a limited amount of reading. Busy connections of a thread take turns, so that none can starve the
    /// others.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        if !self.turns.is_queued() && self.adds_to_overload() {
            self.turns.queue_without_backlog();
        }
        let turn = ready!(self.turns.poll_turn(cx));
        // Calls that start during the turn see this backlog in their origin.
        self.client.backlog.set(turn.backlog());
        let used = self.poll_use_turn(cx, self.limits_of(&turn));
        self.client.backlog.set(InputBacklog::None);
        if let Err(end) = ready!(used) {
            return Poll::Ready(end);
        }
        self.turns.wait_for_next(cx, turn);
        Poll::Pending
    }

    /// Returns true if the thread is overloaded, and this connection has many writes in progress.
    fn adds_to_overload(&self) -> bool {
        if self.calls.len() <= LIGHT_WRITES_MAX || self.service.load_shedder().is_none() {
            return false;
        }
        let mut writes = self.calls.iter().filter(|call| call.is_write());
        writes.nth(LIGHT_WRITES_MAX).is_some()
    }

    /// Returns the amount of work that the connection may do in `turn`.
    fn limits_of(&self, turn: &Turn) -> TurnLimits {
        let (steps_max, reads_max) = match turn {
            Turn::Short => (SHORT_TURN_STARTS_MAX, SHORT_TURN_READS_MAX),
            // During an overload, writes are rejected within the read itself. Such a read takes long but counts as one
            // step.
            Turn::Full { .. } if self.service.load_shedder().is_some() => {
                (STARTS_MAX, SHEDDING_READS_MAX)
            }
            Turn::Full { .. } => (STARTS_MAX, READS_MAX),
        };
        TurnLimits {
            steps_max,
            reads_max,
        }
    }

    /// Starts one received call after the other, and reads from the socket whenever there is none. Pending when the
    /// socket has no more input, and ready when `limits` or `POLL_TIME_MAX` end the turn first. Fails if the connection
    /// must end.
    fn poll_use_turn(&mut self, cx: &mut Context<'_>, limits: TurnLimits) -> Poll<Result<(), End>> {
        let mut reads = 0;
        let mut first_clock_read = None;
        for step in 1..=limits.steps_max {
            if step % STARTS_PER_CLOCK_READ == 0 {
                let now = Instant::now();
                let since = *first_clock_read.get_or_insert(now);
                if now - since > POLL_TIME_MAX {
                    break;
                }
            }
            let incoming = self.http2.http2().accept();
            if let Some((id, head)) = incoming {
                self.start(cx, id, head);
                continue;
            }
            if reads == limits.reads_max {
                break;
            }
            reads += 1;
            ready!(self.poll_receive(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads once, and handles the received frames. Fails if the client is gone, or if the frames end the connection.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        // All connections of the thread read into one buffer. Each keeps only its incomplete frame between reads.
        let thread = self.thread.clone();
        let buffer = &mut *thread.read_buffer.borrow_mut();
        buffer.clear();
        buffer.reserve(READ_BYTES);
        buffer.extend_from_slice(&self.unfinished);
        let read = ready!(pin!(self.io.read_buf(buffer)).poll(cx));
        if !read.is_ok_and(|count| count > 0) {
            return Poll::Ready(Err(End::Lost));
        }
        let received = self.receive(buffer);
        self.unfinished = BytesMut::from(&buffer[..]);
        Poll::Ready(received)
    }

    /// Processes the complete frames in `input`, and leaves an incomplete one there. During an overload, the load
    /// shedder may reject writes right here. Fails after a protocol error, or too many pings or settings.
    fn receive(&mut self, input: &mut BytesMut) -> Result<(), End> {
        let now_ms = self.thread.now_ms.get();
        self.state.set_last_read(now_ms);
        let mut http2 = self.http2.http2();
        // After a protocol violation, the output already has a GOAWAY frame with the error code.
        let received = match self.service.load_shedder() {
            None => http2.receive(input),
            Some(shedder) => {
                shedding::receive(&mut http2, input, shedder, &self.client, &self.thread)
            }
        };
        if let Err(error) = received {
            self.state.log.closed(match error {
                Error::Violation { reason, .. } => reason,
                _ => "missing HTTP/2 preface",
            });
            return Err(End::Closing);
        }
        // As in grpc-go, earlier pings stop counting against the client once the server has sent a response.
        if http2.take_has_responded() {
            self.pings.reset_ping_strikes();
        }
        let has_streams = http2.has_streams();
        let frames = http2.take_control_frames();
        if self.pings.allows(frames, now_ms, has_streams) {
            return Ok(());
        }
        http2.go_away(ErrorCode::ENHANCE_YOUR_CALM, TOO_MANY_PINGS.as_bytes());
        self.state.log.closed(TOO_MANY_PINGS);
        Err(End::Closing)
    }

    /// Writes the output to the socket, and counts the unwritten bytes as unsent. Ready once all is written.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.poll_write(cx);
        let waiting = self.http2.http2().output().len();
        self.unwritten.resize(waiting);
        flushed
    }

    /// Writes the output to the socket and flushes it. Ready once all is written. Yields after `WRITE_BYTES_MAX`.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut http2 = self.http2.http2();
        let mut total = 0;
        while total < WRITE_BYTES_MAX {
            let output = http2.output();
            if output.is_empty() {
                // TLS may still hold records that the socket has not accepted.
                return Pin::new(&mut self.io).poll_flush(cx);
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = output.slices(&mut slices);
            let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, &slices[..count]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            output.advance(written);
            self.state.record_write(self.thread.clock.now_ms(), written);
            total += written;
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Writes the output, shuts down the sending side, and reads until the client closes the connection too. The system resets
    /// a connection that is closed with unread data, and the client could lose the last responses.
    ///
    /// If the server stops without waiting for its clients, only the input that has already arrived is discarded.
    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if ready!(self.poll_write(cx)).is_err() {
            return Poll::Ready(());
        }
        if ready!(Pin::new(&mut self.io).poll_shutdown(cx)).is_err() {
            return Poll::Ready(());
        }
        let buffer = &mut *self.thread.read_buffer.borrow_mut();
        for _ in 0..READS_MAX {
            buffer.clear();
            buffer.reserve(READ_BYTES);
            match pin!(self.io.read_buf(buffer)).poll(cx) {
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(()),
                Poll::Ready(Ok(_discarded_bytes)) => {}
                Poll::Pending if self.thread.waits_for_clients() => return Poll::Pending,
                Poll::Pending => return Poll::Ready(()),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::io::AsyncWriteExt as _;

    use super::super::connection_handle::{CLOSE_MS, MemoryPressure};
    use super::*;
    use crate::Clock;
    use crate::call::Call;
    use crate::method::Method;
    use crate::options::Options;
    use crate::service_api::{
        HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, UnaryResponse,
    };
    use crate::status::Status;

    /// Service that gets no requests.
    struct Unused;

    impl Service for Unused {
        fn unary(&self, _: Method, _: Call, _: Bytes) -> UnaryResponse {
            panic!("no request was sent")
        }

        fn stream(
            &self,
            _: Method,
            _: Call,
            _: RequestStream,
            _: ResponseSink,
        ) -> LocalBoxFuture<Result<(), Status>> {
            panic!("no request was sent")
        }

        fn http(&self, _: HttpRequest) -> LocalBoxFuture<HttpResponse> {
            panic!("no request was sent")
        }

        fn stop(&self) {}

        fn tick(&self, _: u64) {}
    }

    #[tokio::test]
    async fn client_that_breaks_the_protocol_in_its_first_bytes_is_closed_in_time() {
        let (mut sender, server) = tokio::io::duplex(1024);
        sender.write_all(PREFACE).await.unwrap();
        // DATA of stream 0, where SETTINGS should be.
        sender.write_all(&[0; 9]).await.unwrap();
        let thread = ThreadState::new(Options::default(), Clock::start(), Arc::default());
        let client = Rc::new(ConnectionInfo::plain("127.0.0.1:1".parse().unwrap()));
        let service = Rc::new(Unused);
        let stop = tokio::sync::watch::channel(false).1;
        let http = ClientHttp::new(service.clone(), thread.clone(), Arc::default(), stop);
        let opened = Connection::open(server, client, service, Rc::new(http), thread.clone()).await;
        let connection = opened.expect("the preface is complete");
        assert!(connection.is_closing);
        let now_ms = thread.now_ms.get();
        connection.state.inspect(
            now_ms + CLOSE_MS - 1,
            &thread.options,
            MemoryPressure::default(),
        );
        assert!(connection.state.close_reason().is_none());
        connection.state.inspect(
            now_ms + CLOSE_MS,
            &thread.options,
            MemoryPressure::default(),
        );
        assert!(connection.state.close_reason().is_some());
    }
}
