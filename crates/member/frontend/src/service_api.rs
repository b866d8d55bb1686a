//! Boundary between HTTP and the services. A call is a method, metadata and bytes, without any type of an HTTP
//! library.
use std::borrow::Cow;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::call::Call;
use crate::gateway::{JsonRequests, PendingResponses};
use crate::http_route::HttpRoute;
use crate::http2::{MessageStream, ResponseWriter};
use crate::message::Message;
use crate::method::Method;
use crate::send_buffer::ByteBudget;
use crate::shedder::LoadShedder;
use crate::status::Status;
#[cfg(feature = "traces")]
use crate::traced_service::StreamSpans;

/// Boxed future that stays on its thread.
pub type LocalBoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// Response to a unary call.
pub enum UnaryResponse {
    /// Result that is known at once.
    Now(Result<Message, Status>),
    /// Result that comes later. The future is dropped if the caller goes away first.
    Later(LocalBoxFuture<Result<Message, Status>>),
}

impl UnaryResponse {
    /// Waits for the result.
    ///
    /// # Errors
    ///
    /// The status with which the call fails.
    ///
    /// # Cancel safety
    ///
    /// As that of the future.
    pub async fn wait(self) -> Result<Message, Status> {
        match self {
            Self::Now(answer) => answer,
            Self::Later(later) => later.await,
        }
    }

    /// Creates a response from a future.
    pub fn later(future: impl Future<Output = Result<Message, Status>> + 'static) -> Self {
        Self::Later(Box::pin(future))
    }
}

impl std::fmt::Debug for UnaryResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Now(_) => "Now",
            Self::Later(_) => "Later",
        })
    }
}

/// An HTTP/1.1 request, without its body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpRequest {
    /// The method, in upper case.
    pub method: Box<str>,
    /// The path, still percent-encoded.
    pub path: Box<str>,
    /// The query after the `?`; empty if there is none.
    pub query: Box<str>,
    /// The field `Accept`; empty if it is missing or not text.
    pub accept: Box<str>,
}

/// An HTTP/1.1 response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// Header fields other than length and date.
    pub headers: Vec<(&'static str, Cow<'static, str>)>,
    /// The body.
    pub body: Bytes,
}

/// Handler of the calls that one connection thread receives.
pub trait Service: 'static {
    /// Answers a unary call.
    fn unary(&self, method: Method, call: Call, body: Bytes) -> UnaryResponse;

    /// Serves a streaming call until it ends. The future is dropped if the caller goes away first.
    fn stream(
        &self,
        method: Method,
        call: Call,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>>;

    /// Answers an HTTP request that is not for gRPC, the JSON gateway or a route, such as one for health or metrics.
    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse>;

    /// Returns the routes, such as the v2 API. The first one that serves the path of an HTTP request gets it. A service that wraps
    /// another one must return that one's.
    fn http_routes(&self) -> &[HttpRoute] {
        &[]
    }

    /// Returns a shedder during an overload. It refuses writes before they become calls, so this service never gets those. A
    /// service that wraps another one should return that one's.
    fn load_shedder(&self) -> Option<LoadShedder> {
        None
    }

    /// Called once when the API server shuts down, before calls in progress are ended.
    fn stop(&self);

    /// Called at every tick of the thread.
    fn tick(&self, now_ms: u64);

    /// Returns the time until which the service needs no tick if no request arrives. An idle thread then ticks only every
    /// few seconds. By default every tick is needed. A service that wraps another one should return that one's time.
    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        now_ms
    }
}

/// Request messages of a streaming call.
#[derive(Debug)]
pub struct RequestStream {
    source: RequestSource,
    #[cfg(feature = "traces")]
    spans: Option<Rc<RefCell<StreamSpans>>>,
}

#[derive(Debug)]
enum RequestSource {
    Grpc(MessageStream),
    Gateway(Box<JsonRequests>),
}

impl RequestStream {
    pub(crate) fn new(stream: MessageStream) -> Self {
        Self {
            source: RequestSource::Grpc(stream),
            #[cfg(feature = "traces")]
            spans: None,
        }
    }

    /// Creates the stream for a call through the JSON gateway.
    pub(crate) fn for_gateway(requests: JsonRequests) -> Self {
        Self {
            source: RequestSource::Gateway(Box::new(requests)),
            #[cfg(feature = "traces")]
            spans: None,
        }
    }

    /// Sets the trace spans that record each further request of this call.
    #[cfg(feature = "traces")]
    pub(crate) fn set_spans(&mut self, spans: Rc<RefCell<StreamSpans>>) {
        self.spans = Some(spans);
    }

    /// Returns the next message, or `None` after the caller has sent its last one.
    ///
    /// # Errors
    ///
    /// The status with which the stream must end.
    ///
    /// # Cancel safety
    ///
    /// Safe: no message is lost.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next message, as [`RequestStream::next`] does.
    ///
    /// # Errors
    ///
    /// The status with which the stream must end.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let next = match &mut self.source {
            RequestSource::Grpc(stream) => stream.poll_message(cx),
            RequestSource::Gateway(requests) => requests.poll_message(cx),
        };
        #[cfg(feature = "traces")]
        if let (Some(spans), Poll::Ready(Ok(Some(message)))) = (&self.spans, &next) {
            spans.borrow_mut().handle_request(message);
        }
        next
    }

    /// Waits for the end of the requests, and returns the only message. Fails if the caller sends none, or more than one.
    ///
    /// # Errors
    ///
    /// The status with which the stream must end.
    ///
    /// # Cancel safety
    ///
    /// Not safe: a received message may be lost.
    pub async fn only(&mut self) -> Result<Bytes, Status> {
        let first = self.next().await?.ok_or(Status::NO_REQUEST)?;
        match self.next().await? {
            None => Ok(first),
            Some(_) => Err(Status::MANY_REQUESTS),
        }
    }
}

/// Size up to which a message waits only for the earlier ones of its own stream, in bytes. The renewal of a lease is smaller.
const SMALL_MESSAGE_BYTES: usize = 1024;

/// Sender of a streaming call's responses, with backpressure.
#[derive(Clone, Debug)]
pub struct ResponseSink {
    target: ResponseTarget,
    budget: Rc<ByteBudget>,
    max_bytes: usize,
    #[cfg(feature = "traces")]
    spans: Option<Rc<RefCell<StreamSpans>>>,
}

#[derive(Clone, Debug)]
enum ResponseTarget {
    Grpc(Rc<RefCell<ResponseWriter>>),
    Gateway(Rc<PendingResponses>),
}

impl ResponseSink {
    /// Creates the sink for a gRPC call. Senders wait while `budget` counts `max_bytes` or more unread bytes.
    pub(crate) fn new(
        writer: Rc<RefCell<ResponseWriter>>,
        budget: Rc<ByteBudget>,
        max_bytes: usize,
    ) -> Self {
        Self {
            target: ResponseTarget::Grpc(writer),
            budget,
            max_bytes,
            #[cfg(feature = "traces")]
            spans: None,
        }
    }

    /// Creates the sink for a call through the JSON gateway.
    pub(crate) fn for_gateway(
        responses: Rc<PendingResponses>,
        budget: Rc<ByteBudget>,
        max_bytes: usize,
    ) -> Self {
        Self {
            target: ResponseTarget::Gateway(responses),
            budget,
            max_bytes,
            #[cfg(feature = "traces")]
            spans: None,
        }
    }

    /// Sets the trace spans that record each further response of this call.
    #[cfg(feature = "traces")]
    pub(crate) fn set_spans(&mut self, spans: Rc<RefCell<StreamSpans>>) {
        self.spans = Some(spans);
    }

    /// Waits until the caller has read enough of the earlier messages, then sends this one.
    ///
    /// # Errors
    ///
    /// [`Status::CONTEXT_CANCELED`] if the caller is gone, or `ResourceExhausted` if the message is too large for gRPC.
    ///
    /// # Cancel safety
    ///
    /// Safe: the message is sent whole or not at all.
    pub async fn send(&self, message: Message) -> Result<(), Status> {
        let is_small = message.wire_len() <= SMALL_MESSAGE_BYTES;
        let poll_room = |cx: &mut Context<'_>| {
            // A small message ignores a pause of the connection if its own stream has nothing unread.
            if is_small && self.budget.bytes() == 0 {
                return Poll::Ready(());
            }
            self.poll_ready(cx)
        };
        poll_fn(poll_room).await;
        self.send_now(message)
    }

    /// Becomes ready when the caller has read enough for another message. Only one task may wait.
    pub fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.budget.poll_below(cx, self.max_bytes)
    }

    /// Returns the function that measures encoded watch events as JSON, if the caller gets JSON.
    pub fn events_json_measure(&self) -> Option<fn(&[u8]) -> usize> {
        matches!(self.target, ResponseTarget::Gateway(_)).then_some(crate::gateway::events_json_len)
    }

    /// Returns true if a message may be sent although [`ResponseSink::poll_ready`] waits: this stream has no unread
    /// bytes, and its connection and thread are less than halfway to their hard limits.
    pub fn may_pass_unread_streams(&self) -> bool {
        self.budget.is_empty_within_limits()
    }

    /// Sends a message without waiting for the caller to read earlier ones. A part that is still in the store is read on this
    /// thread.
    ///
    /// # Errors
    ///
    /// As [`ResponseSink::send`].
    pub fn send_now(&self, message: Message) -> Result<(), Status> {
        let message = message.check_size()?.into_complete()?;
        // This marks the connection for closing if the stream keeps sending although far too much of it is unread.
        self.budget.check_hard_limit();
        #[cfg(feature = "traces")]
        if let Some(spans) = &self.spans {
            spans.borrow_mut().handle_response(&message);
        }
        match &self.target {
            ResponseTarget::Grpc(writer) => writer.borrow_mut().send(message, &self.budget),
            ResponseTarget::Gateway(responses) => responses.send(message, &self.budget),
        }
    }
}
