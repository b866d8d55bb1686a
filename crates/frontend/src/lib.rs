//! The front end of the API server: listeners, HTTP/1.1, HTTP/2, gRPC's framing, the JSON gateway, and the limits and metrics of
//! calls. It passes each call to a [`Service`].
//!
//! This crate is not offered: use `quorate-rpc`, which exports the same types, and describes the way of a call and the limits.
//! The gRPC proxy uses this crate alone, and so needs neither raft nor a database.
//!
//! The feature `member` adds the parts that name types of a member: conversions of its errors to a [`Status`], the check of
//! certificates at the gateway, and the text of requests in reports of slow calls. Only `quorate-rpc` turns it on.
//! The feature exists because conversions to `Status` must live in the crate that defines `Status`.

mod api_server;
mod close_log;
mod coarse_clock;
mod deadline;
mod decoded_requests;
mod dismissals;
mod gzip;
mod http2;
mod method;
mod metrics_listener;
mod net;
mod options;
#[cfg(feature = "profiler")]
mod pprof_endpoints;
mod server_budgets;
mod service_api;
mod status;
mod thread_state;
mod trace_headers;
#[cfg(feature = "traces")]
mod traced_service;
mod web_pages;

pub mod fuzz;

// The services of `quorate-rpc` use these.
#[doc(hidden)]
pub mod call;
#[doc(hidden)]
pub mod client_http;
#[doc(hidden)]
pub mod connection_info;
#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod http1;
#[doc(hidden)]
pub mod http_route;
#[doc(hidden)]
pub mod memory_budget;
#[doc(hidden)]
pub mod message;
#[doc(hidden)]
pub mod message_reader;
#[doc(hidden)]
pub mod metadata;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod redirect;
#[doc(hidden)]
pub mod remainder;
#[doc(hidden)]
pub mod request_budget;
#[doc(hidden)]
pub mod send_buffer;
#[doc(hidden)]
pub mod shared_count;
#[doc(hidden)]
pub mod shedder;

#[doc(hidden)]
pub use api_server::ThreadTurn;
pub use api_server::{ApiServer, ConnectionThread, Stop, THREADS_MAX};
pub use call::Call;
pub use client_http::HttpOptions;
pub use connection_info::Traffic;
pub use http_route::HttpRoute;
pub use message::Message;
pub use metadata::{ClientApiVersion, Metadata};
#[doc(hidden)]
pub use method::InsightMethod;
pub use method::{Method, MethodKind, MethodLookup};
pub use metrics::{
    DefragmentGuard, HealthReport, Histogram, HistogramSnapshot, MaintenanceMetrics, MetricKind,
    MetricsOptions, Registry, Report, Reporter, TextEncoder, ThreadMetrics,
};
pub use metrics_listener::MetricsListener;
pub use options::{GRPC_OVERHEAD_BYTES, Options, STREAMS_MAX};
#[cfg(feature = "profiler")]
pub use pprof_endpoints::ProfiledService;
#[doc(inline)]
pub use quorate_net::Clock;
pub use service_api::{
    HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse,
};
pub use shedder::LoadShedder;
pub use status::{Code, Status};
pub use trace_headers::TraceHeaders;
#[cfg(feature = "traces")]
pub use traced_service::TracedService;
