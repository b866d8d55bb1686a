//! Response to a call: header, messages, trailers.
use std::borrow::Cow;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_http2::StreamClosed;

use super::shared::StreamHandle;
use crate::client_http::{ALLOW_ORIGIN, CORS};
use crate::connection_info::{ConnectionInfo, Traffic};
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

/// Announcement of the trailers, in the header of [`Form::Handler`].
const TRAILER_NAMES: [(&str, &[u8]); 3] = [
    ("trailer", b"Grpc-Status"),
    ("trailer", b"Grpc-Message"),
    ("trailer", b"Grpc-Status-Details-Bin"),
];

/// Choice of fields in a response. etcd has two servers for gRPC, and some clients depend on the exact fields.
///
/// Source: etcd v3.7.1 server/embed/serve.go `serve`; grpc-go v1.82.1 internal/transport, `writeStatus` in http2_server.go and
/// handler_server.go.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// gRPC's own server. `grpc-message` is always sent, and a response without messages is only a header.
    Native,
    /// gRPC as a handler of Go's HTTP server. The header announces the trailers, and an empty `grpc-message` is left out.
    Handler {
        /// Origin for which the header has the fields of CORS.
        allowed_origin: Option<Bytes>,
    },
}

impl Form {
    pub(super) fn of(
        client: &ConnectionInfo,
        allowed_origin: impl FnOnce() -> Option<Bytes>,
    ) -> Self {
        match (client.is_tls, client.traffic) {
            (true, Traffic::GrpcAndHttp) => Self::Handler {
                allowed_origin: allowed_origin(),
            },
            _ => Self::Native,
        }
    }

    /// Returns the header of a response that has trailers.
    fn header<'a>(&'a self, content_type: &'a [u8]) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let (announced, origin): (&[(&str, &[u8])], _) = match self {
            Self::Native => (&[], None),
            Self::Handler { allowed_origin } => (&TRAILER_NAMES, allowed_origin.as_deref()),
        };
        let cors = origin.into_iter().flat_map(|origin| {
            let fixed = CORS.map(|(name, value)| (name, value.as_bytes()));
            fixed.into_iter().chain([(ALLOW_ORIGIN, origin)])
        });
        let common = [(STATUS, &b"200"[..]), (CONTENT_TYPE, content_type)];
        let announced = announced.iter().copied();
        common.into_iter().chain(cors).chain(announced)
    }
}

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
    form: Form,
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
    pub(super) fn new(
        stream: StreamHandle,
        form: Form,
        content_type: Bytes,
        method: Method,
        thread: Rc<ThreadState>,
    ) -> Self {
        Self {
            stream,
            form,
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
        let sent = self.stream.send(|http2, id| {
            if !has_header {
                http2.send_header(id, self.form.header(&self.content_type), false)?;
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
                let error = error.as_ref();
                send_empty(&self.stream, &self.form, 200, &self.content_type, error)
            }
            SendState::Streaming => send_trailers(&self.stream, &self.form, error.as_ref()),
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

/// Returns the value of `grpc-status` and of `grpc-message`. No error means the status OK.
fn status_values(error: Option<&Status>) -> (&'static str, Cow<'_, str>) {
    match error {
        Some(error) => (error.code().text(), encode_grpc_message(error.message())),
        None => (Code::Ok.text(), Cow::Borrowed("")),
    }
}

/// Sends the status after a header.
fn send_trailers(
    stream: &StreamHandle,
    form: &Form,
    error: Option<&Status>,
) -> Result<(), StreamClosed> {
    let (code, message) = status_values(error);
    let fields = [
        (GRPC_STATUS, code.as_bytes()),
        (GRPC_MESSAGE, message.as_bytes()),
    ];
    let is_sent = |(_, value): &(&str, &[u8])| *form == Form::Native || !value.is_empty();
    stream.send(|http2, id| http2.send_trailers(id, fields.into_iter().filter(is_sent)))
}

/// Sends a whole response that has no message. Its status is OK without `error`.
pub(super) fn send_empty(
    stream: &StreamHandle,
    form: &Form,
    http_status: u16,
    content_type: &[u8],
    error: Option<&Status>,
) -> Result<(), StreamClosed> {
    if *form != Form::Native && http_status == 200 {
        stream.send(|http2, id| http2.send_header(id, form.header(content_type), false))?;
        return send_trailers(stream, form, error);
    }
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
    let (code, message) = status_values(error);
    send(&[
        (STATUS, http_status.as_bytes()),
        (CONTENT_TYPE, content_type),
        (GRPC_STATUS, code.as_bytes()),
        (GRPC_MESSAGE, message.as_bytes()),
    ])
}
