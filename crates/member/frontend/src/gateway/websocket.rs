//! A call over a websocket. The client's messages are the body of the request, and each line of the response is a
//! message.
mod library_io;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures_util::{SinkExt as _, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame as BodyFrame};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{Frame, FrameHeader};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use self::library_io::LibraryIo;
use super::body::BodyError;
use super::{HttpBody, JSON_BYTES_PER_BYTE, RequestBody, SharedIo};
use crate::options::Options;
use crate::request_budget::{RequestPermit, RequestQuota};

/// Size of a read, in bytes.
const READ_BYTES: usize = 4 * 1024;

/// Size from which on frames are written although more follow, in bytes. Longer frames are not buffered.
const WRITE_BYTES: usize = 16 * 1024;

/// Maximum size of the frames that wait for the socket, in bytes. Only the answers to a flood of pings reach it.
const UNWRITTEN_MAX_BYTES: usize = 16 * WRITE_BYTES;

/// Type of the frames that carry responses.
const TEXT: OpCode = OpCode::Data(Data::Text);

/// Size of the header of a client's ping or pong, in bytes.
const CONTROL_HEADER_BYTES: usize = 6;

/// Server side of a websocket.
pub(crate) struct WebSocket<T> {
    /// Shared by the reading and the writing half of one task. Never borrowed over an `await`.
    socket: RefCell<WebSocketStream<LibraryIo<T>>>,
    io: SharedIo<T>,
    /// True while a long frame is written only in part. No other frame can be sent then.
    is_frame_open: Rc<Cell<bool>>,
    quota: Rc<RequestQuota>,
    message_max_bytes: usize,
    has_received: Cell<bool>,
}

/// Message that the library is assembling, as it counts in the quota of the connection.
struct PartialMessage {
    /// Bytes read from the socket since the last complete message, without pings and pongs.
    read_bytes: usize,
    permit: RequestPermit,
}

impl PartialMessage {
    /// Stops counting `bytes`, which the library has handed out. Releases the reserved memory if at most `READ_BYTES`
    /// remain.
    fn subtract(&mut self, bytes: usize) {
        self.read_bytes = self.read_bytes.saturating_sub(bytes);
        if self.read_bytes <= READ_BYTES {
            self.permit.finish();
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> WebSocket<T> {
    /// Wraps a connection whose handshake is complete. `read_ahead` has the bytes that were read together with the
    /// handshake, and `quota` limits the memory of incomplete messages.
    pub(crate) async fn new(
        io: SharedIo<T>,
        read_ahead: Vec<u8>,
        options: &Options,
        quota: Rc<RequestQuota>,
    ) -> Self {
        let message_max = options
            .max_message_bytes()
            .saturating_mul(JSON_BYTES_PER_BYTE);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(WRITE_BYTES)
            .max_write_buffer_size(UNWRITTEN_MAX_BYTES)
            .max_message_size(Some(message_max))
            .max_frame_size(Some(message_max));
        // The bytes of the handshake do not count towards the first message.
        io.take_read_bytes();
        let is_frame_open = Rc::new(Cell::new(false));
        let socket = WebSocketStream::from_partially_read(
            LibraryIo::new(io.clone(), is_frame_open.clone()),
            read_ahead,
            Role::Server,
            Some(config),
        );
        Self {
            socket: RefCell::new(socket.await),
            io,
            is_frame_open,
            quota,
            message_max_bytes: message_max,
            has_received: Cell::new(false),
        }
    }

    /// Runs the call that `respond` starts, until it or the client ends. Returns the code for [`WebSocket::close`].
    ///
    /// # Cancel safety
    ///
    /// Dropping it cancels the call.
    pub(crate) async fn run(
        &self,
        respond: impl AsyncFnOnce(RequestBody) -> HttpBody,
    ) -> CloseCode {
        let (requests, received) = mpsc::channel(1);
        let body = RequestBody::endless(MessageBody(received));
        let write = async { self.write(respond(body).await).await };
        tokio::select! {
            biased;
            written = write => written.map_or(CloseCode::Error, |()| CloseCode::Normal),
            code = self.read(&requests) => code,
        }
    }

    /// Returns true if the client has sent a message.
    pub(super) fn has_received(&self) -> bool {
        self.has_received.get()
    }

    /// Sends a close frame with `code`, or answers the client's close frame. Sends nothing after an incomplete frame.
    ///
    /// Differs from etcd: etcd closes the connection without that frame, which clients report as an error.
    ///
    /// # Cancel safety
    ///
    /// Safe, if the connection is closed afterwards.
    pub(crate) async fn close(&self, code: CloseCode) {
        if self.is_frame_open.get() {
            return;
        }
        let reason = "".into();
        // Errors mean that the client has closed the websocket, or is gone.
        let _ = self
            .send(Message::Close(Some(CloseFrame { code, reason })))
            .await;
        let _ = self.flush().await;
    }

    /// Passes the client's messages to the call, as fast as it takes them. Returns the close code when the client
    /// closes the websocket or reading fails. The library answers pings.
    async fn read(&self, requests: &mpsc::Sender<Bytes>) -> CloseCode {
        let mut partial = PartialMessage {
            read_bytes: 0,
            permit: self.quota.new_permit(),
        };
        loop {
            // This fails once a call with a single request has received it. Later messages are then read and dropped.
            let slot = requests.reserve().await;
            match poll_fn(|cx| self.poll_message(cx, &mut partial)).await {
                Err(code) => return code,
                Ok(Message::Close(_)) => return CloseCode::Normal,
                // Control frames may arrive between the frames of a message, so only their own bytes stop counting.
                Ok(Message::Ping(data) | Message::Pong(data)) => {
                    partial.subtract(CONTROL_HEADER_BYTES + data.len());
                }
                Ok(message) => {
                    self.has_received.set(true);
                    if let Ok(slot) = slot {
                        slot.send(message.into_data());
                    }
                    // The message is complete, so none of its bytes count any more.
                    partial.subtract(partial.read_bytes);
                }
            }
        }
    }

    /// Returns the next message of any kind. Reads only while the quota has memory for the bytes of `partial`.
    ///
    /// Fails with the close code if the connection ends or reading fails. The code is `Again` if the quota refuses the
    /// message, as it does when the client stalls in the middle of it while other requests wait for memory.
    fn poll_message(
        &self,
        cx: &mut Context<'_>,
        partial: &mut PartialMessage,
    ) -> Poll<Result<Message, CloseCode>> {
        let PartialMessage { read_bytes, permit } = partial;
        ready!(permit.poll_reserve_up_to(cx, *read_bytes, self.message_max_bytes))
            .map_err(|_| CloseCode::Again)?;
        let next = self.socket.borrow_mut().poll_next_unpin(cx);
        let new_bytes = self.io.take_read_bytes();
        *read_bytes += new_bytes;
        if new_bytes > 0 {
            // This tells the quota that the client is not stalled.
            permit.count_piece();
        }
        let Poll::Ready(next) = next else {
            // The new bytes count at once, since the client may never send more.
            ready!(permit.poll_reserve_up_to(cx, *read_bytes, self.message_max_bytes))
                .map_err(|_| CloseCode::Again)?;
            return permit.poll_refusal(cx).map(|_| Err(CloseCode::Again));
        };
        let next = next.ok_or(CloseCode::Normal)?;
        Poll::Ready(next.map_err(|error| close_code(&error)))
    }

    /// Sends each line of a body as a text message of one frame, as fast as the client reads them. Some clients, such as
    /// Vitastor's, take each frame for a message.
    async fn write(&self, mut body: HttpBody) -> Result<(), BodyError> {
        while let Some(part) = self.next_part(&mut body).await? {
            let len = match body.take_line_len() {
                Some(line_len) => line_len - usize::from(body.has_newlines()),
                None => part.strip_suffix(b"\n").unwrap_or(&part).len(),
            };
            if len <= WRITE_BYTES && len <= part.len() {
                let frame = Frame::message(part.slice(..len), TEXT, true);
                self.send(Message::Frame(frame)).await?;
            } else {
                // The box keeps the task of an idle websocket small.
                Box::pin(self.write_long_frame(len, part, &mut body)).await?;
            }
        }
        self.flush().await
    }

    /// Sends a frame with `len` bytes of text: `part`, and the following parts of `body`. It bypasses the library, which
    /// would need the whole frame in memory.
    async fn write_long_frame(
        &self,
        len: usize,
        mut part: Bytes,
        body: &mut HttpBody,
    ) -> Result<(), BodyError> {
        let header = FrameHeader {
            is_final: true,
            opcode: TEXT,
            ..FrameHeader::default()
        };
        let mut header_bytes = Vec::new();
        header
            .format(len as u64, &mut header_bytes)
            .map_err(|_| BodyError)?;
        self.flush().await?;
        self.is_frame_open.set(true);
        let mut io = self.io.clone();
        let mut unwritten_header = &header_bytes[..];
        let mut left = len;
        loop {
            // The newline is not sent. It comes in one part with the last byte of the text.
            part.truncate(left);
            left -= part.len();
            let mut bytes = (&mut unwritten_header).chain(part);
            io.write_all_buf(&mut bytes).await.map_err(|_| BodyError)?;
            if left == 0 {
                self.is_frame_open.set(false);
                return Ok(());
            }
            let frame = body.frame().await.ok_or(BodyError)??;
            part = frame.into_data().map_err(|_| BodyError)?;
        }
    }

    /// Returns the next data of a body, or `None` at its end. Flushes the websocket before it waits for data.
    async fn next_part(&self, body: &mut HttpBody) -> Result<Option<Bytes>, BodyError> {
        let first_poll = poll_fn(|cx| Poll::Ready(Pin::new(&mut *body).poll_frame(cx))).await;
        let frame = match first_poll {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                self.flush().await?;
                body.frame().await
            }
        };
        let Some(frame) = frame else {
            return Ok(None);
        };
        let data = frame?.into_data().map_err(|_| BodyError)?;
        Ok(Some(data))
    }

    /// Queues a message as soon as the websocket has room for it, without flushing.
    async fn send(&self, message: Message) -> Result<(), BodyError> {
        let ready = poll_fn(|cx| self.socket.borrow_mut().poll_ready_unpin(cx)).await;
        let sent = ready.and_then(|()| self.socket.borrow_mut().start_send_unpin(message));
        sent.map_err(|_| BodyError)
    }

    async fn flush(&self) -> Result<(), BodyError> {
        let flushed = poll_fn(|cx| self.socket.borrow_mut().poll_flush_unpin(cx)).await;
        flushed.map_err(|_| BodyError)
    }
}

/// Returns the code that tells a client what was wrong with its frames.
fn close_code(error: &Error) -> CloseCode {
    match error {
        Error::Capacity(_) => CloseCode::Size,
        Error::Utf8(_) => CloseCode::Invalid,
        _ => CloseCode::Protocol,
    }
}

/// Messages of the client as the body of a request.
struct MessageBody(mpsc::Receiver<Bytes>);

impl Body for MessageBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, BodyError>>> {
        let received = ready!(self.0.poll_recv(cx));
        Poll::Ready(received.map(|data| Ok(BodyFrame::data(data))))
    }
}
