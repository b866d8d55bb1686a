//! The trace context of a gRPC call, on its way from the connection to a service that traces it.
//!
//! It is no part of [`Metadata`](crate::Metadata), because programs create that with all of its fields.
use std::cell::Cell;

use bytes::Bytes;
use quorate_http2::RequestHead;

thread_local! {
    /// Trace context of the call that is being started.
    static CURRENT: Cell<Option<Box<TraceHeaders>>> = const { Cell::new(None) };
}

/// Fields of the W3C Trace Context, as the client has sent them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

    /// Takes the trace context of the call for which [`Service::unary`](crate::Service::unary) or
    /// [`Service::stream`](crate::Service::stream) is running. Returns `None` if the call has none, if it was taken before,
    /// and in the futures of those methods.
    pub fn take_current() -> Option<Box<Self>> {
        CURRENT.take()
    }
}

/// Starts a call with `start`, which can get the headers from [`TraceHeaders::take_current`].
pub(crate) fn with_trace_headers<T>(
    headers: Option<Box<TraceHeaders>>,
    start: impl FnOnce() -> T,
) -> T {
    if headers.is_none() {
        return start();
    }
    CURRENT.set(headers);
    let started = start();
    CURRENT.set(None);
    started
}
