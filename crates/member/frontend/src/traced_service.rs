//! Spans for calls, with the names and attributes of etcd.
//!
//! Each traced call has a server span. Calls of the services KV, Lease and Watch also have a span inside it for each
//! request. All are made from the messages that pass, so the services know nothing of traces.
//!
//! Source: otelgrpc v0.68.0 stats_handler.go `serverHandler`, which etcd v3.7.1 uses.
mod request_span;
mod stream_spans;

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_trace::{Span, Tracer};

use self::request_span::RequestSpan;
pub(crate) use self::stream_spans::StreamSpans;
use crate::call::Call;
use crate::http_route::HttpRoute;
use crate::message::Message;
use crate::method::Method;
use crate::service_api::{
    HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse,
};
use crate::shedder::LoadShedder;
use crate::status::{Code, Status};

/// Instrumentation scope of the server spans. Queries and filters that were written for etcd use it.
const SCOPE: &str = "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc";

/// Service that records spans for the calls of another service.
#[derive(Debug)]
pub struct TracedService<S> {
    inner: S,
    tracer: Option<Tracer>,
    host: String,
    port: Option<u16>,
}

impl<S> TracedService<S> {
    /// Wraps a service. Without a tracer, a call costs one more branch. `address` is the `host:port` of the member.
    ///
    /// Differs from etcd: the attributes `server.address` and `server.port` are these, and not those of the connection.
    pub fn new(inner: S, tracer: Option<Tracer>, address: &str) -> Self {
        let (host, port) = if let Some((host, port)) = address.rsplit_once(':')
            && let Ok(port) = port.parse()
        {
            (host, Some(port))
        } else {
            (address, None)
        };
        Self {
            inner,
            tracer,
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
        }
    }

    /// Starts the server span of a call. Returns `None` if tracing is off or the call is not sampled.
    #[inline]
    fn start_span(&self, method: Method, call: &mut Call) -> Option<CallSpan> {
        let tracer = self.tracer.as_ref()?;
        let name = method.path().trim_start_matches('/');
        let headers = call.trace.take();
        let (parent, state) = match &headers {
            Some(headers) => (&headers.parent[..], &headers.state[..]),
            None => Default::default(),
        };
        let mut span = tracer.start_server_span(SCOPE, name, parent, state)?;
        span.set_text("rpc.method", name.as_bytes());
        span.set_text("rpc.system.name", b"grpc");
        span.set_text("server.address", self.host.as_bytes());
        if let Some(port) = self.port {
            span.set_int("server.port", port.into());
        }
        // The end of the call replaces this status, so it remains only if the call is dropped before.
        span.set_text(STATUS_KEY, code_name(Code::Canceled).as_bytes());
        Some(CallSpan(span))
    }
}

impl<S: Service> Service for TracedService<S> {
    /// Passes a unary call to the inner service. A sampled call gets a server span, and inside it a span for the
    /// request.
    #[inline]
    fn unary(&self, method: Method, mut call: Call, body: Bytes) -> UnaryResponse {
        let Some(span) = self.start_span(method, &mut call) else {
            return self.inner.unary(method, call, body);
        };
        let request = RequestSpan::start(&span.0, method, &body);
        trace_unary(span, request, self.inner.unary(method, call, body))
    }

    /// Passes a streaming call to the inner service. For a sampled call, both directions of the stream also report
    /// their messages to the spans, and the result becomes the status of the server span.
    fn stream(
        &self,
        method: Method,
        mut call: Call,
        mut inbound: RequestStream,
        mut outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let Some(span) = self.start_span(method, &mut call) else {
            return self.inner.stream(method, call, inbound, outbound);
        };
        let spans = Rc::new(RefCell::new(StreamSpans::new(span, method)));
        inbound.set_spans(spans.clone());
        outbound.set_spans(spans.clone());
        let served = self.inner.stream(method, call, inbound, outbound);
        Box::pin(async move {
            let end = served.await;
            spans.borrow_mut().call.set_status(end.as_ref().err());
            end
        })
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        self.inner.http(request)
    }

    fn http_routes(&self) -> &[HttpRoute] {
        self.inner.http_routes()
    }

    fn load_shedder(&self) -> Option<LoadShedder> {
        self.inner.load_shedder()
    }

    fn stop(&self) {
        self.inner.stop();
    }

    fn tick(&self, now_ms: u64) {
        self.inner.tick(now_ms);
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        self.inner.next_tick_ms(now_ms)
    }
}

/// Returns `response`, wrapped so that the spans of the call and of its request end with its result.
fn trace_unary(
    call: CallSpan,
    mut request: Option<RequestSpan>,
    response: UnaryResponse,
) -> UnaryResponse {
    // A response that comes later means that the request has passed the service's immediate checks.
    if let Some(request) = &mut request
        && matches!(response, UnaryResponse::Later(_))
    {
        request.mark_accepted();
    }
    // The parts of a tuple are dropped in order, so the inner span also ends first if the call is dropped.
    let spans = (request, call);
    let finish = move |result: Result<Message, Status>| {
        // This makes the closure capture the whole tuple, and not its parts separately.
        let spans = spans;
        let (request, mut call) = spans;
        if let Some(request) = request {
            request.finish(&result);
        }
        call.set_status(result.as_ref().err());
        result
    };
    match response {
        UnaryResponse::Now(result) => UnaryResponse::Now(finish(result)),
        UnaryResponse::Later(later) => UnaryResponse::later(async move { finish(later.await) }),
    }
}

const STATUS_KEY: &str = "rpc.response.status_code";

/// Server span of a call.
#[derive(Debug)]
struct CallSpan(Span);

impl CallSpan {
    /// Records the end of the call. Only errors of the server mark the span as failed.
    fn set_status(&mut self, error: Option<&Status>) {
        use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
        let code = error.map_or(Code::Ok, Status::code);
        self.0.set_text(STATUS_KEY, code_name(code).as_bytes());
        let is_server_error = matches!(
            code,
            Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss
        );
        if is_server_error && let Some(status) = error {
            self.0.set_failed(status.message());
        }
    }
}

/// Returns the name of a code in gRPC's specification.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Canceled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
