//! Request messages of one stream.
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::shared::StreamHandle;
use crate::message_reader::MessageReader;
use crate::method::{Method, MethodKind};
use crate::send_buffer::BudgetPermit;
use crate::status::{Code, Status};
use crate::thread_state::ThreadState;

/// Reader of the messages of one stream. The flow-control window opens only as they are read.
#[derive(Debug)]
pub(crate) struct MessageStream {
    stream: StreamHandle,
    reader: MessageReader,
    thread: Rc<ThreadState>,
    method: Method,
    unfinished: BudgetPermit,
    is_ended: bool,
}

impl MessageStream {
    pub(super) fn new(
        stream: StreamHandle,
        is_gzip: bool,
        method: Method,
        thread: Rc<ThreadState>,
    ) -> Self {
        let reader = MessageReader::new(thread.options.max_message_bytes(), is_gzip);
        let unfinished = thread.unfinished.hold(0);
        Self {
            stream,
            reader,
            thread,
            method,
            unfinished,
            is_ended: false,
        }
    }

    /// Returns the next message, or `None` after the last. Fails if a message is malformed, too large or truncated, if the
    /// stream is closed, or if the incomplete messages of the thread exceed their limit.
    pub(crate) fn poll_message(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(message) = self.reader.next()? {
                self.unfinished.resize(0);
                self.thread.metrics.received(self.method, message.len());
                return Poll::Ready(Ok(Some(message)));
            }
            self.unfinished.resize(self.reader.unfinished_bytes());
            if self.thread.unfinished.bytes() > self.thread.options.thread_unfinished_max_bytes {
                return Poll::Ready(Err(Status::UNFINISHED_REQUESTS));
            }
            if self.is_ended {
                let end = if self.reader.is_between_messages() {
                    Ok(None)
                } else {
                    Err(self.truncated_message_error())
                };
                return Poll::Ready(end);
            }
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => self.reader.push(data),
                Some(Err(_)) => return Poll::Ready(Err(Status::CONTEXT_CANCELED)),
                None => self.is_ended = true,
            }
        }
    }

    /// Returns the message of a unary call, and ignores the data after it. Fails with "EOF" if the request has no message.
    ///
    /// Source: grpc-go v1.82.1 server.go `processUnaryRPC`, which responds as soon as it has the first message.
    pub(crate) fn poll_unary(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        let message = ready!(self.poll_message(cx))?;
        Poll::Ready(message.ok_or(Status::fixed(Code::Unknown, "EOF")))
    }

    fn truncated_message_error(&self) -> Status {
        let code = if self.method.kind() == MethodKind::Unary {
            Code::Unknown
        } else {
            Code::Internal
        };
        Status::fixed(code, "unexpected EOF")
    }
}
