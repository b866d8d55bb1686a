//! Server side of one connection.
mod blocked;
mod headers;
mod receive;
mod refuse;
mod respond;
mod unread;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};

pub use self::blocked::Probe;
pub use self::refuse::Refusal;
use crate::config::Config;
use crate::error::{Error, ErrorCode};
use crate::frame::{HEADER_BYTES, PREFACE, kind};
use crate::head::RequestHead;
use crate::header_cache::KnownHeads;
use crate::hpack::{Decoder, Encoder};
use crate::output::Output;
use crate::payload::Payload;
use crate::stream::Stream;
use crate::streams::Streams;
use crate::window::{BdpEstimator, ReceiveWindow, WINDOW_MAX_BYTES};

/// Initial window of streams and connections, in bytes, until a peer changes it.
const DEFAULT_WINDOW_BYTES: u32 = 65_535;

/// Payload of the ping that a graceful shutdown sends. All streams that the peer opened before it saw the GOAWAY frame
/// arrive before the ack.
const LAST_PING: [u8; 8] = *b"lastping";

/// Number of ids that the send queue may have, beyond two for each open stream, before those of closed streams are removed.
const SEND_QUEUE_SLACK: usize = 64;

/// Id of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub(crate) u32);

/// Error for a closed stream: one side has reset it, or its response is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamClosed;

/// Numbers of control frames that are cheap for the peer but need work here, since the last call of
/// [`Connection::take_control_frames`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControlFrames {
    /// PING frames that were acknowledged.
    pub pings: u32,
    /// SETTINGS frames that were acknowledged.
    pub settings: u32,
}

/// Server side of an HTTP/2 connection. Processes received bytes, and produces requests and the bytes to write.
///
/// `B` is the payload of responses. Its [`bytes::Buf::copy_to_bytes`] should share memory instead of copying. See the
/// [crate's page](crate) for an example.
#[derive(Debug)]
pub struct Connection<B> {
    config: Config,
    /// Remaining bytes of the client's preface.
    preface: &'static [u8],
    has_settings: bool,
    /// Initial send window of new streams, as set by the peer.
    peer_stream_window: u32,
    decoder: Decoder,
    known_heads: KnownHeads,
    encoder: Encoder,
    /// Buffer for encoding header blocks.
    encoded: Vec<u8>,
    /// Incomplete header block, which continues in the next frame.
    header_block: Option<headers::HeaderBlock>,
    streams: Streams<Stream<B>>,
    /// **Invariant:** at least the id of every stream that the peer opened.
    last_stream_id: u32,
    /// Highest id of a stream that this side has reset. Frames of such a stream may still be on their way.
    last_reset_id: u32,
    /// Requests that `accept` has not returned yet, in the order of their ids.
    requests: VecDeque<(StreamId, Arc<RequestHead>)>,
    /// Ids of streams with data that shares memory with an input buffer, once for each piece. A piece is an entry in a
    /// stream's queue of received data.
    borrowing: Vec<u32>,
    /// Number of unread pieces of data on all streams.
    unread: usize,
    /// Size of these pieces, in bytes.
    unread_bytes: usize,
    /// True while so much is unread that the receive windows of the streams are reduced to 1 KiB ("narrow").
    is_narrow: bool,
    /// Bytes that may still exceed the windows of their streams, because the peer sent them before these became narrow.
    grace_bytes: u32,
    window: ReceiveWindow,
    /// Receive window of streams, unless they are narrow.
    stream_window: u32,
    /// Bytes that the connection's window has taken from the budget.
    budgeted: u32,
    bdp_estimator: BdpEstimator,
    send_window: i64,
    /// Ids of streams with data that their window allows to send, each once.
    send_queue: VecDeque<u32>,
    output: Output<B>,
    /// Bytes of control frames received since the last call of `output`, plus at most the length of the output at that time.
    /// If it exceeds the flood limit, the connection ends.
    control_bytes: usize,
    control: ControlFrames,
    probes_sent: u64,
    probes_acknowledged: u64,
    /// True if headers or data were sent since the last call of `take_has_responded`.
    has_responded: bool,
    /// True if a GOAWAY frame was sent.
    is_draining: bool,
    /// Last stream that is served, once later ones are ignored. No further GOAWAY frame may raise it.
    last_served_id: Option<u32>,
}

impl<B: Payload> Connection<B> {
    /// Creates a connection. The output already has its SETTINGS frame.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut connection = Self {
            preface: PREFACE,
            has_settings: false,
            peer_stream_window: DEFAULT_WINDOW_BYTES,
            decoder: Decoder::new(),
            known_heads: KnownHeads::default(),
            encoder: Encoder::new(),
            encoded: Vec::new(),
            header_block: None,
            streams: Streams::new(),
            last_stream_id: 0,
            last_reset_id: 0,
            requests: VecDeque::new(),
            borrowing: Vec::new(),
            unread: 0,
            unread_bytes: 0,
            is_narrow: false,
            grace_bytes: 0,
            window: ReceiveWindow::new(DEFAULT_WINDOW_BYTES),
            stream_window: config.stream_window_bytes,
            budgeted: 0,
            bdp_estimator: BdpEstimator::new(config.stream_window_bytes, config.window_max_bytes),
            send_window: i64::from(DEFAULT_WINDOW_BYTES),
            send_queue: VecDeque::new(),
            output: Output::new(),
            control_bytes: 0,
            control: ControlFrames::default(),
            probes_sent: 0,
            probes_acknowledged: 0,
            has_responded: false,
            is_draining: false,
            last_served_id: None,
            config,
        };
        connection.send_settings();
        connection
    }

    /// Processes all complete frames in `input`, and leaves the rest there.
    ///
    /// Unread data shares memory with `input`. [`Connection::detach_unread_data`] ends this for data that is read later.
    ///
    /// # Errors
    ///
    /// If the connection cannot continue. The caller should still write the output, which has the GOAWAY frame for a
    /// violation.
    pub fn receive(&mut self, input: &mut BytesMut) -> Result<(), Error> {
        self.receive_with(input, None)
    }

    /// Processes frames as [`Connection::receive`] does, but responds at once to the requests that `refusal` applies to.
    /// [`Connection::accept`] never returns those.
    ///
    /// The rule is asked only about requests that `input` has completely, as one HEADERS frame directly followed by one DATA
    /// frame, and only while the output has room.
    ///
    /// # Errors
    ///
    /// As [`Connection::receive`].
    pub fn receive_or_refuse(
        &mut self,
        input: &mut BytesMut,
        refusal: Refusal<'_>,
    ) -> Result<(), Error> {
        self.receive_with(input, Some(refusal))
    }

    /// Processes all complete frames in `input`, and sends a GOAWAY frame if the peer violates the protocol.
    fn receive_with(
        &mut self,
        input: &mut BytesMut,
        refusal: Option<Refusal<'_>>,
    ) -> Result<(), Error> {
        let received = self.receive_frames(input, refusal);
        if let Err(Error::Violation { code, reason }) = received {
            self.go_away(code, reason.as_bytes());
        }
        received
    }

    /// Returns the next request whose header is complete.
    pub fn accept(&mut self) -> Option<(StreamId, Arc<RequestHead>)> {
        self.requests.pop_front()
    }

    /// Copies unread request data out of the input buffers, so that a few bytes do not keep a whole buffer in memory.
    /// Call it after the tasks that read requests have run.
    pub fn detach_unread_data(&mut self) {
        if self.unread == 0 {
            return self.borrowing.clear();
        }
        for id in self.borrowing.drain(..) {
            if let Some(stream) = self.streams.get_mut(id) {
                // Only the newest `borrowed` pieces of the stream still share memory with an input buffer.
                let borrowed = std::mem::take(&mut stream.borrowed);
                for data in stream.received.iter_mut_rev().take(borrowed) {
                    *data = Bytes::copy_from_slice(data);
                }
            }
        }
    }

    /// Returns the next data of a request, or `None` when it is complete. Reading reopens the stream's receive window,
    /// so it may add a WINDOW_UPDATE frame to the output.
    ///
    /// # Errors
    ///
    /// If the stream is closed.
    pub fn poll_data(
        &mut self,
        id: StreamId,
        cx: &Context<'_>,
    ) -> Poll<Option<Result<Bytes, StreamClosed>>> {
        let Some(stream) = self.streams.get_mut(id.0) else {
            return Poll::Ready(Some(Err(StreamClosed)));
        };
        if let Some(data) = stream.received.pop_front() {
            self.unread -= 1;
            self.unread_bytes -= data.len();
            let bytes = u32::try_from(data.len()).unwrap_or(u32::MAX);
            if !stream.is_request_complete
                && let Some(increment) = stream.window.release(bytes)
            {
                self.send_window_update(id.0, increment);
            }
            return Poll::Ready(Some(Ok(data)));
        }
        if stream.is_request_complete {
            return Poll::Ready(None);
        }
        stream.set_waker(cx.waker());
        Poll::Pending
    }

    /// Returns whether more data of a request may arrive.
    #[must_use]
    pub fn is_receiving(&self, id: StreamId) -> bool {
        let stream = self.streams.get(id.0);
        stream.is_some_and(|stream| !stream.is_request_complete)
    }

    /// Becomes ready when the stream is closed.
    pub fn poll_closed(&mut self, id: StreamId, cx: &Context<'_>) -> Poll<()> {
        match self.streams.get_mut(id.0) {
            Some(stream) => {
                stream.set_waker(cx.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        }
    }

    /// Returns whether any stream is open. A stream stays open until its whole response is in the output.
    #[must_use]
    pub fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    /// Returns whether the connection is finished: it accepts no new streams, and the last response is written.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.last_served_id.is_some() && self.streams.is_empty() && self.output.is_empty()
    }

    /// Moves queued response data to the output as far as the limits allow, and returns the bytes to write to the
    /// socket. Also shrinks or restores the receive windows of the streams, depending on how much request data is
    /// unread.
    pub fn output(&mut self) -> &mut Output<B> {
        // Only control frames whose responses are still unwritten count as a flood, and those are at most the whole
        // output.
        self.control_bytes = self.control_bytes.min(self.output.len());
        self.limit_unread_data();
        self.send_queued();
        self.output.free_large_buffer();
        &mut self.output
    }

    /// Frees the memory that is kept for further requests and responses. Call it while the connection is idle.
    pub fn free_spare_memory(&mut self) {
        self.streams.shrink();
        self.output.free_spare_memory();
        self.requests.shrink_to_fit();
        self.borrowing.shrink_to_fit();
    }

    /// Returns the numbers of control frames received since the last call.
    pub fn take_control_frames(&mut self) -> ControlFrames {
        std::mem::take(&mut self.control)
    }

    /// Returns whether headers or data were sent since the last call.
    pub fn take_has_responded(&mut self) -> bool {
        std::mem::take(&mut self.has_responded)
    }

    /// Sends a ping. Any frame that arrives later shows that the peer is alive, not only the ack.
    pub fn ping(&mut self) {
        self.output.push_frame(kind::PING, 0, 0, &[0; 8]);
    }

    /// Returns true once it has begun to shut down.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Shuts the connection down gracefully: asks the peer to open no new streams, and serves those that it has already
    /// opened.
    ///
    /// Source: RFC 9113 section 6.8: the first GOAWAY has no limit, and the last one follows after a round trip.
    pub fn shut_down(&mut self) {
        if !self.is_draining {
            self.is_draining = true;
            // The largest window is also the largest stream id, so this GOAWAY frame excludes no stream.
            self.send_goaway(WINDOW_MAX_BYTES, ErrorCode::NO_ERROR, b"");
            self.output.push_frame(kind::PING, 0, 0, &LAST_PING);
        }
    }

    /// Sends a GOAWAY frame with an error code and a text. New streams are ignored afterwards.
    pub fn go_away(&mut self, code: ErrorCode, text: &[u8]) {
        self.is_draining = true;
        let last_served_id = *self.last_served_id.get_or_insert(self.last_stream_id);
        self.send_goaway(last_served_id, code, text);
    }

    fn send_goaway(&mut self, last_stream_id: u32, code: ErrorCode, text: &[u8]) {
        let payload = [
            &last_stream_id.to_be_bytes()[..],
            &code.0.to_be_bytes(),
            text,
        ]
        .concat();
        self.output.push_frame(kind::GOAWAY, 0, 0, &payload);
    }

    /// Sends the first SETTINGS frame, and grows the connection's receive window to its configured size.
    fn send_settings(&mut self) {
        let list_max = u32::try_from(self.config.header_list_max_bytes).unwrap_or(u32::MAX);
        let mut payload = Vec::with_capacity(18);
        for (id, value) in [
            (receive::MAX_CONCURRENT_STREAMS, self.config.streams_max),
            (receive::INITIAL_WINDOW_SIZE, self.stream_window),
            (receive::MAX_HEADER_LIST_SIZE, list_max),
        ] {
            payload.extend_from_slice(&id.to_be_bytes());
            payload.extend_from_slice(&value.to_be_bytes());
        }
        self.output.push_frame(kind::SETTINGS, 0, 0, &payload);
        self.grow_connection_window(self.config.connection_window_bytes);
    }

    /// Grows the connection's receive window to `size` and sends a WINDOW_UPDATE frame, unless it is that large already.
    fn grow_connection_window(&mut self, size: u32) {
        let increment = self.window.grow(size);
        if increment > 0 {
            self.send_window_update(0, increment);
        }
    }

    fn send_window_update(&mut self, stream_id: u32, increment: u32) {
        let payload = increment.to_be_bytes();
        self.output
            .push_frame(kind::WINDOW_UPDATE, 0, stream_id, &payload);
    }

    /// Sends a RST_STREAM frame and removes the stream.
    fn reset_stream(&mut self, id: u32, code: ErrorCode) {
        self.output
            .push_frame(kind::RST_STREAM, 0, id, &code.0.to_be_bytes());
        // A reset for an error counts towards the flood limit, since the peer could provoke any number of them.
        if code != ErrorCode::NO_ERROR && code != ErrorCode::CANCEL {
            self.control_bytes += HEADER_BYTES;
        }
        self.last_reset_id = self.last_reset_id.max(id);
        self.remove_stream(id);
    }

    /// Returns whether the peer must already know that the closed stream `id` is closed, so that a frame for it is an
    /// error. Source: RFC 9113 section 5.1.
    fn is_closed_for_peer(&self, id: u32) -> bool {
        id > self.last_reset_id && self.last_served_id.is_none()
    }

    /// Removes a stream with its unread data, and wakes its task.
    fn remove_stream(&mut self, id: u32) {
        let Some(mut stream) = self.streams.remove(id) else {
            return;
        };
        stream.wake();
        // The send queue is not emptied while the connection's window is 0, so the ids of reset streams would pile up.
        let queue_len_max = 2 * self.streams.len() + SEND_QUEUE_SLACK;
        if stream.is_queued && self.send_queue.len() > queue_len_max {
            let streams = &self.streams;
            self.send_queue.retain(|id| streams.contains(*id));
        }
        self.unread -= stream.received.len();
        self.unread_bytes -= stream.received.iter().map(Bytes::len).sum::<usize>();
    }
}

impl<B> Drop for Connection<B> {
    fn drop(&mut self) {
        self.config.window_budget.give_back(self.budgeted);
    }
}
