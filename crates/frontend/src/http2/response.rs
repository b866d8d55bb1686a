//! Response to a call: header, messages, trailers.
use std::borrow::Cow;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_http2::StreamClosed;

use super::shared::StreamHandle;
use crate::message::Message;
use crate::metadata::encode_grpc_message;
use crate::method::Method;
use crate::send_buffer::{ByteBudget, SendBuf};
use crate::status::{Code, Status};
use crate::thread_state::ThreadState;

const STATUS: &str = ":status";
const CONTENT_TYPE: &str = "content-type";
const GRPC_STATUS: &str = "grpc-status";
const GRPC_MESSAGE: &str = "grpc-message";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    /// Nothing was sent.
    Idle,
    /// The header was sent.
    Streaming,
    /// Nothing more can be sent.
    Closed,
}

/// Writer of one call's response.
#[derive(Debug)]
pub(crate) struct ResponseWriter {
    stream: StreamHandle,
    state: SendState,
    /// True if the end of the call was counted.
    is_counted: bool,
    /// True if its bytes do not count as traffic, because it only reports statistics.
    pub(crate) is_report: bool,
    content_type: Bytes,
    method: Method,
    thread: Rc<ThreadState>,
}

impl ResponseWriter {
    pub(crate) fn new(
        stream: StreamHandle,
        content_type: Bytes,
        method: Method,
        thread: Rc<ThreadState>,
    ) -> Self {
        Self {
            stream,
            state: SendState::Idle,
            is_counted: false,
            is_report: false,
            content_type,
            method,
            thread,
        }
    }

    /// Sends a message, which counts in `budget` until it is written. The header is sent before the first one. Fails with
    /// "context canceled" if the stream is closed.
    pub(crate) fn send(&mut self, message: Message, budget: &Rc<ByteBudget>) -> Result<(), Status> {
        if self.state == SendState::Closed {
            return Err(Status::CONTEXT_CANCELED);
        }
        let has_header = self.state == SendState::Streaming;
        let count = message.count();
        let len = message.body_len();
        let payload = SendBuf::new(message, budget);
        let content_type = &self.content_type;
        let sent = self.stream.send(|http2, id| {
            if !has_header {
                let header = [(STATUS, &b"200"[..]), (CONTENT_TYPE, &content_type[..])];
                http2.send_header(id, header.into_iter(), false)?;
            }
            http2.send_data(id, payload)
        });
        if sent.is_err() {
            self.state = SendState::Closed;
            return Err(Status::CONTEXT_CANCELED);
        }
        self.state = SendState::Streaming;
        let len = if self.is_report { 0 } else { len };
        self.thread.metrics.sent(self.method, count, len);
        Ok(())
    }

    /// Ends the call: sends its status as trailers, and counts it in the metrics.
    pub(crate) fn finish(&mut self, end: Result<(), Status>) {
        let error = end.err();
        let code = error.as_ref().map_or(Code::Ok, Status::code);
        self.count_end(code);
        let previous_state = std::mem::replace(&mut self.state, SendState::Closed);
        // An error means that the client is gone.
        let _ = match previous_state {
            SendState::Idle => {
                send_trailers_only(&self.stream, 200, &self.content_type, error.as_ref())
            }
            SendState::Streaming => with_status(error.as_ref(), |status| {
                let trailers = status.iter().copied();
                self.stream
                    .send(|http2, id| http2.send_trailers(id, trailers))
            }),
            SendState::Closed => Ok(()),
        };
    }

    /// Becomes ready when the client has reset the stream, or the call has ended.
    pub(crate) fn poll_closed(&self, cx: &Context<'_>) -> Poll<()> {
        match self.state {
            SendState::Idle | SendState::Streaming => self.stream.poll_closed(cx),
            SendState::Closed => Poll::Ready(()),
        }
    }

    /// Ends the call without a response, and counts it as canceled.
    pub(crate) fn abandon(&mut self) {
        self.count_end(Code::Canceled);
        self.state = SendState::Closed;
    }

    /// Counts the call as handled with `code`, only the first time.
    fn count_end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.is_counted, true) {
            self.thread.metrics.handled(self.method, code);
        }
    }
}

/// Counts a call as canceled if it ends with its connection.
impl Drop for ResponseWriter {
    fn drop(&mut self) {
        self.count_end(Code::Canceled);
    }
}

/// Calls `send` with the fields `grpc-status` and, for an error, `grpc-message`. No error means the status OK.
fn with_status<T>(error: Option<&Status>, send: impl FnOnce(&[(&'static str, &[u8])]) -> T) -> T {
    let Some(error) = error else {
        return send(&[(GRPC_STATUS, Code::Ok.text().as_bytes())]);
    };
    let message = encode_grpc_message(error.message());
    send(&[
        (GRPC_STATUS, error.code().text().as_bytes()),
        (GRPC_MESSAGE, message.as_bytes()),
    ])
}

/// Sends a whole response as one header that also has the gRPC status, which is OK without `error`.
pub(super) fn send_trailers_only(
    stream: &StreamHandle,
    http_status: u16,
    content_type: &[u8],
    error: Option<&Status>,
) -> Result<(), StreamClosed> {
    with_trailers_only(http_status, content_type, error, |header| {
        stream.send(|http2, id| http2.send_header(id, header.iter().copied(), true))
    })
}

/// Calls `send` with the fields of a response that is only a header.
pub(super) fn with_trailers_only<T>(
    http_status: u16,
    content_type: &[u8],
    error: Option<&Status>,
    send: impl FnOnce(&[(&str, &[u8])]) -> T,
) -> T {
    let http_status: Cow<'_, str> = match http_status {
        200 => "200".into(),
        other => other.to_string().into(),
    };
    let http_field = (STATUS, http_status.as_bytes());
    let type_field = (CONTENT_TYPE, content_type);
    with_status(error, |grpc_fields| {
        // One or two gRPC fields replace the placeholders. The array avoids an allocation.
        let placeholder = ("", &b""[..]);
        let mut header = [http_field, type_field, placeholder, placeholder];
        let len = 2 + grpc_fields.len();
        header[2..len].copy_from_slice(grpc_fields);
        send(&header[..len])
    })
}
