//! Detects when a connection only waits, so that it can do so without hyper and its 16 KiB of buffers.
//!
//! hyper does not show its state, so it is derived from what hyper does with the socket and with both bodies.
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use hyper::{Request, Response, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::chunk::ChunkWriter;
use super::target::{self, Position};
use crate::gateway::{BodyError, HttpBody, RequestBody, SharedIo};

/// Event that a connection waits for, after hyper has read a whole request and written all that it has.
pub(super) enum Wait {
    /// The next request.
    Request,
    /// The next chunk of a response. The connection ends after the response if `is_last` is true.
    Chunk { body: HttpBody, is_last: bool },
    /// The switch to a websocket. These bytes of its response are still to be written.
    Upgrade(Vec<u8>),
}

/// Stage of the newest response.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// It does not exist yet, or hyper is busy with it.
    #[default]
    Busy,
    /// It is sent in chunks, and has no data at present.
    BodyPending,
    /// hyper has taken all of it.
    Complete,
    /// After that, hyper has found no further request. So it keeps the connection alive.
    Idle,
}

/// Progress of hyper with the newest request of a connection.
#[derive(Default)]
pub(super) struct Progress {
    stage: Cell<Stage>,
    /// Position of the next byte that hyper reads.
    position: Cell<Position>,
    /// Number of the newest request.
    request: Cell<u64>,
    /// True once the body of the newest request has been read to its end.
    is_request_read: Cell<bool>,
    /// True if all that hyper has taken of the response is flushed to the socket.
    is_flushed: Cell<bool>,
    /// True if a long chunk waits until hyper has written what precedes it.
    awaits_flush: Cell<bool>,
    /// True if hyper sends the response in the chunked encoding: over HTTP/1.1, and with an unknown length.
    is_chunked: Cell<bool>,
    /// True if the connection must close after this response.
    is_last: Cell<bool>,
    /// Body of the response. It is kept here, so that `take_wait` can take it away from hyper.
    body: RefCell<Option<HttpBody>>,
    /// Response that accepts a websocket. hyper never gets it.
    upgrade: Cell<Option<Vec<u8>>>,
}

impl Progress {
    /// Records the start of a request. Returns the request with a body that records when it is read to its end.
    pub(super) fn begin(self: &Rc<Self>, request: Request<Incoming>) -> Request<RequestBody> {
        let headers = request.headers();
        let options = headers.get_all(CONNECTION).iter();
        let asks_to_close = options
            .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
            .any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"));
        // RFC 9112, section 6.1, requires closing the connection after a request that has both fields.
        let has_two_lengths =
            headers.contains_key(TRANSFER_ENCODING) && headers.contains_key(CONTENT_LENGTH);
        self.is_last.set(asks_to_close || has_two_lengths);
        self.is_chunked.set(request.version() == Version::HTTP_11);
        let length = request.body().size_hint().exact();
        self.position.set(Position::of_body(length));
        self.is_request_read.set(request.body().is_end_stream());
        self.stage.set(Stage::Busy);
        self.request.set(self.request.get().wrapping_add(1));
        request.map(|body| {
            RequestBody::new(ObservedRequest {
                body,
                number: self.request.get(),
                progress: self.clone(),
            })
        })
    }

    /// Wraps the body of a response, so that its progress is recorded and it can be taken back from hyper.
    pub(super) fn respond<T>(
        self: &Rc<Self>,
        response: Response<HttpBody>,
        io: SharedIo<T>,
    ) -> Response<ObservedResponse<T>> {
        if response.body().size_hint().exact().is_some()
            || response.headers().contains_key(CONTENT_LENGTH)
        {
            self.is_chunked.set(false);
        }
        self.is_flushed.set(false);
        response.map(|body| {
            self.body.replace(Some(body));
            ObservedResponse {
                progress: self.clone(),
                io,
                chunk: None,
            }
        })
    }

    /// Records the response that ends hyper's use of the connection.
    pub(super) fn upgrade(&self, response: Vec<u8>) {
        self.upgrade.set(Some(response));
        self.is_flushed.set(false);
    }

    /// Returns [`Wait::Upgrade`] if a websocket is accepted, and hyper has written all earlier responses.
    pub(super) fn take_upgrade(&self) -> Option<Wait> {
        if !self.is_flushed.get() {
            return None;
        }
        self.upgrade.take().map(Wait::Upgrade)
    }

    /// Returns the event that the connection waits for, or `None` while hyper is still needed. After an event is
    /// returned, hyper must not be polled again.
    pub(super) fn take_wait(&self) -> Option<Wait> {
        if let Some(upgrade) = self.take_upgrade() {
            return Some(upgrade);
        }
        if !self.is_request_read.get() || !self.is_flushed.get() {
            return None;
        }
        match self.stage.get() {
            Stage::Busy | Stage::Complete => None,
            Stage::Idle => Some(Wait::Request),
            Stage::BodyPending => self.body.take().map(|body| Wait::Chunk {
                body,
                is_last: self.is_last.get(),
            }),
        }
    }
}

/// Body of a request that reports its end.
struct ObservedRequest {
    body: Incoming,
    number: u64,
    progress: Rc<Progress>,
}

impl Body for ObservedRequest {
    type Data = Bytes;
    type Error = hyper::Error;

    /// Passes on the next frame. At the end of the body, marks the request as read, unless a newer request has begun.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if matches!(frame, Some(Err(_))) {
            // A failed body also ends, but must not count as read. With a wrong number, it never matches the check
            // below.
            self.number = self.number.wrapping_sub(1);
        }
        let is_end = frame.is_none() || self.body.is_end_stream();
        if is_end && self.number == self.progress.request.get() {
            self.progress.is_request_read.set(true);
        }
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Body of a response that can be taken away from hyper.
pub(super) struct ObservedResponse<T> {
    progress: Rc<Progress>,
    io: SharedIo<T>,
    /// Chunk of several frames. It goes directly to the socket, while the body seems pending to hyper.
    chunk: Option<ChunkWriter>,
}

impl<T: AsyncWrite + Unpin> Body for ObservedResponse<T> {
    type Data = Bytes;
    type Error = BodyError;

    /// Passes the next frame of the body to hyper. A line of several frames is instead written to the socket, as one chunk.
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self {
            progress,
            io,
            chunk,
        } = self.get_mut();
        let mut body = progress.body.borrow_mut();
        let body = body.as_mut().ok_or(BodyError)?;
        if let Some(writer) = chunk {
            if progress.awaits_flush.get() {
                return Poll::Pending;
            }
            ready!(writer.poll_write(cx, io, body)).map_err(|_| BodyError)?;
            *chunk = None;
        }
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx) else {
            if progress.is_chunked.get() {
                progress.stage.set(Stage::BodyPending);
            }
            return Poll::Pending;
        };
        progress.is_flushed.set(false);
        progress.stage.set(Stage::Busy);
        let line_len = body.take_line_len();
        match (frame, line_len) {
            (Some(Ok(first_frame)), Some(line_len)) if progress.is_chunked.get() => {
                let data = first_frame.into_data().unwrap_or_default();
                *chunk = Some(ChunkWriter::new(line_len, data)?);
                // hyper flushes whenever the body is pending, and that flush wakes this task.
                progress.awaits_flush.set(true);
                Poll::Pending
            }
            (frame, _) => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.progress
            .body
            .borrow()
            .as_ref()
            .is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.progress
            .body
            .borrow()
            .as_ref()
            .map_or_else(SizeHint::default, Body::size_hint)
    }
}

impl<T> Drop for ObservedResponse<T> {
    fn drop(&mut self) {
        self.progress.body.take();
        self.progress.is_flushed.set(false);
        self.progress.stage.set(Stage::Complete);
    }
}

/// Socket that reports flushes, and reads that find nothing. It also escapes the targets of requests.
pub(super) struct ObservedIo<T> {
    pub(super) io: SharedIo<T>,
    pub(super) progress: Rc<Progress>,
}

impl<T: AsyncRead + Unpin> AsyncRead for ObservedIo<T> {
    /// Reads with escaped request targets, and records whether the connection is idle after a response.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, progress } = self.get_mut();
        let read = target::poll_read(io, &progress.position, cx, buf);
        let stage = &progress.stage;
        // After a complete response, hyper reads to find the next request.
        if matches!(stage.get(), Stage::Complete | Stage::Idle) {
            let next_stage = if read.is_pending() {
                Stage::Idle
            } else {
                Stage::Busy
            };
            stage.set(next_stage);
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ObservedIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.progress.is_flushed.set(false);
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.progress.is_flushed.set(false);
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// Flushes, records whether that has completed, and then wakes the task if a long chunk has waited for this flush.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        let is_flushed = matches!(flushed, Poll::Ready(Ok(())));
        self.progress.is_flushed.set(is_flushed);
        if is_flushed && self.progress.awaits_flush.take() {
            cx.waker().wake_by_ref();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.progress.stage.set(Stage::Busy);
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
