//! Request messages of one stream.
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::shared::StreamHandle;
use crate::message_reader::MessageReader;
use crate::method::{Method, MethodKind};
use crate::request_budget::RequestPermit;
use crate::status::{Code, Status};
use crate::thread_state::ThreadState;

/// Reader of the messages of one stream. The flow-control window opens only as they are read.
#[derive(Debug)]
pub(crate) struct MessageStream {
    stream: StreamHandle,
    reader: MessageReader,
    thread: Rc<ThreadState>,
    method: Method,
    permit: RequestPermit,
    is_ended: bool,
}

impl MessageStream {
    /// Creates the reader. `is_gzip` is true if messages may be compressed, and `permit` reserves the memory of each
    /// message.
    pub(super) fn new(
        stream: StreamHandle,
        is_gzip: bool,
        method: Method,
        permit: RequestPermit,
        thread: Rc<ThreadState>,
    ) -> Self {
        let reader = MessageReader::new(thread.options.max_message_bytes(), is_gzip);
        Self {
            stream,
            reader,
            thread,
            method,
            permit,
            is_ended: false,
        }
    }

    /// Returns true if the request may be left unread: it has arrived, so that no other stream waits behind it, and it has no
    /// place in the queue for memory.
    pub(super) fn may_stay_unread(&self) -> bool {
        !self.permit.has_reservation() && !self.stream.is_receiving()
    }

    /// Returns the permit with the memory of the current message.
    pub(super) fn permit(&mut self) -> &mut RequestPermit {
        &mut self.permit
    }

    /// Returns the next message, or `None` after the last, and releases its reserved memory. Fails if a message is
    /// malformed, too large or truncated, if the stream is closed, or if the client stalls mid-message while others
    /// wait for that memory.
    pub(crate) fn poll_message(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let message = ready!(self.poll_next(cx));
        self.permit.finish();
        Poll::Ready(message)
    }

    /// Returns the message of a unary call, and ignores the data after it. The permit keeps its memory. Fails with "EOF" if the
    /// request has no message.
    ///
    /// Source: grpc-go v1.82.1 server.go `processUnaryRPC`, which responds as soon as it has the first message.
    pub(crate) fn poll_unary(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        let message = ready!(self.poll_next(cx))?;
        Poll::Ready(message.ok_or(Status::fixed(Code::Unknown, "EOF")))
    }

    /// Reads until a message is complete, or returns `None` at the end of the request. Once the prefix has announced
    /// the message's size, reading continues only after `permit` has reserved that much memory.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(message) = self.reader.next()? {
                self.thread.metrics.received(self.method, message.len());
                return Poll::Ready(Ok(Some(message)));
            }
            if self.is_ended {
                let end = if self.reader.is_between_messages() {
                    Ok(None)
                } else {
                    Err(self.truncated_message_error())
                };
                return Poll::Ready(end);
            }
            let length = self.reader.announced_bytes();
            ready!(self.permit.poll_reserve(cx, length))?;
            self.reader.allocate();
            let Poll::Ready(data) = self.stream.poll_data(cx) else {
                // The request has memory for its missing bytes, so the flow-control window may open that far.
                if self.permit.has_reservation() {
                    let missing = length - self.reader.unfinished_bytes();
                    self.stream.expect_data(missing);
                }
                // The call stays pending, unless its client has stalled while other requests wait for the memory.
                return self.permit.poll_refusal(cx).map(Err);
            };
            self.permit.count_piece();
            match data {
                Some(Ok(data)) => self.reader.push(data),
                Some(Err(_)) => return Poll::Ready(Err(Status::CONTEXT_CANCELED)),
                None => self.is_ended = true,
            }
        }
    }

    /// Returns the status of a request that ends in the middle of a message: `Unknown` for a unary call, otherwise
    /// `Internal`.
    fn truncated_message_error(&self) -> Status {
        let code = if self.method.kind() == MethodKind::Unary {
            Code::Unknown
        } else {
            Code::Internal
        };
        Status::fixed(code, "unexpected EOF")
    }
}
