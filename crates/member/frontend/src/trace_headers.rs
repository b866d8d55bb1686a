//! The trace context of a gRPC call, on its way from the connection to a service that traces it.
use bytes::Bytes;
use quorate_http2::RequestHead;

/// Fields of the W3C Trace Context, as the client has sent them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceHeaders {
    /// Value of `traceparent`.
    pub parent: Bytes,
    /// Value of `tracestate`; empty if it is missing.
    pub state: Bytes,
}

impl TraceHeaders {
    /// Returns the trace context in a request's header, or `None` if it has no `traceparent`.
    pub(crate) fn of(head: &RequestHead) -> Option<Box<Self>> {
        Some(Box::new(Self {
            parent: head.get("traceparent")?.clone(),
            state: head.get("tracestate").cloned().unwrap_or_default(),
        }))
    }
}
