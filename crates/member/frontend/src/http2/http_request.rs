//! Requests other than gRPC on an HTTP/2 connection with TLS: the JSON gateway, health, version and metrics.
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::{Request, Response};
use quorate_http2::{RequestHead, StreamClosed};

use super::shared::StreamHandle;
use crate::client_http::{ClientHttp, plain_error};
use crate::connection_info::{ConnectionInfo, Traffic};
use crate::gateway::{ClientConnection, HttpBody, RequestBody};
use crate::http1;
use crate::message::MessageBuilder;
use crate::message_reader::PREFIX_BYTES;
use crate::request_budget::TOO_MANY_CALLS;
use crate::send_buffer::{ByteBudget, SendBuf};
use crate::service_api::Service;
use crate::thread_state::{CALL_BYTES, StreamGuard, ThreadState};

/// Time that the end of a response waits for the end of its request. Otherwise the stream is reset, and some clients,
/// such as curl 7.88, then drop the response.
const LINGER: Duration = Duration::from_millis(500);

/// Most bytes by which a waiting body asks to open the flow-control window.
const EXPECTED_BYTES_MAX: usize = 64 * 1024;

/// Returns true if an HTTP/2 connection serves other requests than gRPC: it has TLS, and its listener is not only for gRPC.
pub(super) fn serves_http(client: &ConnectionInfo) -> bool {
    client.is_tls && client.traffic != Traffic::Grpc
}

/// Returns true if a request goes to the HTTP handler, and false if it is a gRPC call.
///
/// Source: etcd v3.7.1 server/embed/serve.go `grpcHandlerFunc`.
pub(super) fn is_for_http(client: &ConnectionInfo, head: &RequestHead) -> bool {
    const GRPC: &[u8] = b"application/grpc";
    let is_grpc = |content_type: &Bytes| content_type.windows(GRPC.len()).any(|part| part == GRPC);
    serves_http(client)
        && (client.traffic == Traffic::Http || !head.get("content-type").is_some_and(is_grpc))
}

/// Returns the number of calls that a request counts as. Its header is in memory twice: as it was decoded, and in hyper's type.
pub(super) fn weight(head: &RequestHead) -> usize {
    let fields = head.fields.iter();
    let field_bytes = http1::header_bytes(fields.map(|field| field.name.len() + field.value.len()));
    1 + 2 * (head.path.len() + field_bytes) / CALL_BYTES
}

/// Answers a request, until the response is complete or the client resets the stream. `guard` counts the request
/// towards the limit of open calls. It is `None` if that limit is reached, and the request then gets status 429.
///
/// # Cancel safety
///
/// Dropping it cancels the request, and leaves the stream open.
pub(super) async fn serve<S: Service>(
    http: Rc<ClientHttp<S>>,
    thread: Rc<ThreadState>,
    guard: Option<StreamGuard>,
    client: ClientConnection,
    stream: StreamHandle,
    head: Arc<RequestHead>,
) {
    let answer = async {
        // A complete request waits while the client has too many unread responses. A request that is still arriving
        // must be read at once, since other streams may wait behind it.
        if guard.is_some() && !stream.is_receiving() {
            let mut waiter = None;
            poll_fn(|cx| client.unsent().poll_calls_resumed(cx, &mut waiter)).await;
        }
        let error = |status, text: &str| http1::respond(plain_error(status, text), false);
        let response = if guard.is_none() {
            error(429, client.requests().refuse(TOO_MANY_CALLS).message())
        } else if let Some(request) = to_request(&head, &stream) {
            send_continue_if_expected(&head, &stream);
            http.respond(request, &client).await
        } else {
            error(400, "Bad Request")
        };
        // Sending may wait long for the client. The header is freed first, because no limit counts it for a refused
        // request.
        let is_head = head.method == "HEAD";
        drop(head);
        let writer = BodyWriter {
            stream: &stream,
            unsent: ByteBudget::for_stream(client.unsent()),
            max_bytes: thread.options.stream_unsent_max_bytes,
        };
        // An error means that the client is gone.
        let _ = writer.send(response, is_head).await;
    };
    tokio::select! {
        biased;
        () = answer => {}
        () = poll_fn(|cx| stream.poll_closed(cx)) => {}
    }
}

/// Sends status 100 to a client that waits for it before it sends its body.
///
/// Source: RFC 9110, section 10.1.1.
fn send_continue_if_expected(head: &RequestHead, stream: &StreamHandle) {
    let is_continue = |value: &Bytes| value.eq_ignore_ascii_case(b"100-continue");
    if head.values("expect").any(is_continue) && stream.is_receiving() {
        let fields = [(":status", &b"100"[..])].into_iter();
        // An error means that the client is gone.
        let _ = stream.send(|http2, id| http2.send_header(id, fields, false));
    }
}

/// Converts the header and the stream of a request to hyper's type. Returns `None` if hyper rejects its method, path or
/// header fields.
fn to_request(head: &RequestHead, stream: &StreamHandle) -> Option<Request<RequestBody>> {
    let mut request = Request::new(RequestBody::new(StreamBody {
        stream: stream.clone(),
        length: head.content_length,
        read_bytes: 0,
    }));
    *request.method_mut() = hyper::Method::from_bytes(&head.method).ok()?;
    *request.uri_mut() = hyper::Uri::try_from(&*http1::escape_target(&head.path)).ok()?;
    *request.version_mut() = hyper::Version::HTTP_2;
    let headers = request.headers_mut();
    if let Some(authority) = &head.authority {
        headers.insert(HOST, HeaderValue::from_bytes(authority).ok()?);
    }
    for field in &head.fields {
        let name = HeaderName::from_bytes(&field.name).ok()?;
        let value = HeaderValue::from_bytes(&field.value).ok()?;
        headers.try_append(name, value).ok()?;
    }
    Some(request)
}

/// Body of a request. The flow-control window opens only as it is read.
struct StreamBody {
    stream: StreamHandle,
    length: Option<u64>,
    read_bytes: usize,
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = StreamClosed;

    /// Returns the next data of the stream. While there is none, asks for more flow-control window if the windows are narrow.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamClosed>>> {
        let Poll::Ready(data) = self.stream.poll_data(cx) else {
            // A narrow window may open by as much as has been read so far, so it grows only for a client that really sends.
            self.stream
                .expect_data(self.read_bytes.min(EXPECTED_BYTES_MAX));
            return Poll::Pending;
        };
        if let Some(Ok(data)) = &data {
            self.read_bytes = self.read_bytes.saturating_add(data.len());
        }
        Poll::Ready(data.map(|data| data.map(Frame::data)))
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            Some(length) => SizeHint::with_exact(length.saturating_sub(self.read_bytes as u64)),
            None => SizeHint::default(),
        }
    }
}

/// Sender of a response, which takes the body only as fast as the client reads it.
struct BodyWriter<'a> {
    stream: &'a StreamHandle,
    /// Bytes of the body that wait in the stream.
    unsent: Rc<ByteBudget>,
    max_bytes: usize,
}

impl BodyWriter<'_> {
    /// Sends the header and the body of a response, and resets the stream if the body fails. Waits at most `LINGER` for the
    /// end of the request before it ends the response. `is_head` is true for a HEAD request, which gets no body.
    async fn send(&self, response: Response<HttpBody>, is_head: bool) -> Result<(), StreamClosed> {
        let (head, mut body) = response.into_parts();
        let length = body.size_hint().exact().map(|length| length.to_string());
        let status = (":status", head.status.as_str().as_bytes());
        let headers = head
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()));
        let content_length = length
            .as_ref()
            .map(|text| ("content-length", text.as_bytes()));
        let fields = std::iter::once(status).chain(headers).chain(content_length);
        self.stream
            .send(|http2, id| http2.send_header(id, fields, false))?;
        while !is_head && let Some(frame) = body.frame().await {
            let Some(data) = frame.ok().and_then(|frame| frame.into_data().ok()) else {
                // The reset keeps the client from mistaking the part that it has received for the whole body.
                return self.stream.send(|http2, id| {
                    http2.cancel(id);
                    Ok(())
                });
            };
            let payload = self.payload(&data);
            self.stream.send(|http2, id| http2.send_data(id, payload))?;
            if !body.is_end_stream() {
                poll_fn(|cx| self.poll_room(cx)).await;
            }
        }
        let _ = tokio::time::timeout(LINGER, self.discard_request()).await;
        self.stream.send(|http2, id| http2.end_data(id))
    }

    async fn discard_request(&self) {
        while let Some(Ok(_)) = poll_fn(|cx| self.stream.poll_data(cx)).await {}
    }

    /// Becomes ready when this stream has fewer than `max_bytes` unsent. It ignores a pause of the connection: the messages
    /// that the body is made from may be the reason for the pause.
    fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        if self.unsent.bytes() < self.max_bytes.max(1) {
            return Poll::Ready(());
        }
        self.unsent.wake_on_release(cx.waker());
        Poll::Pending
    }

    /// Wraps `data` for sending, without gRPC's prefix. It counts as unsent until it is written.
    fn payload(&self, data: &Bytes) -> SendBuf {
        // A `SendBuf` can only be made from a gRPC message, so the prefix is added here and skipped below.
        let mut message = MessageBuilder::with_capacity(0);
        message.begin(data.len());
        message.append_shared(data);
        let mut payload = SendBuf::new(message.finish(), &self.unsent);
        payload.advance(PREFIX_BYTES);
        payload.of_http_body()
    }
}
