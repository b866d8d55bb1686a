//! The front end of the API server: listeners, HTTP/1.1, HTTP/2, gRPC's framing, the JSON gateway, and the limits and metrics of
//! calls. It passes each call to a [`Service`].
//!
//! **This crate is not offered**, and may change with any release. `quorate-rpc` has a member's services, and describes the way of a call.
//! The gRPC proxy uses this crate alone, and so needs neither raft nor a database.
//!
//! The feature `member` adds the parts that name types of a member: conversions of its errors to a [`Status`], the check of
//! certificates at the gateway, and the text of requests in reports of slow calls. Only `quorate-rpc` turns it on.
//! The feature exists because conversions to `Status` must live in the crate that defines `Status`.
//!
//! | resource that clients can use up | limit |
//! |---|---|
//! | connections | [`Options::max_connections`]; more wait in the kernel |
//! | streams of a connection | [`Options::max_concurrent_streams`], [`STREAMS_MAX`], and three quarters of the next limit |
//! | streams of all threads | [`Options::thread_streams_max`]; more calls are rejected |
//! | request message | [`Options::max_message_bytes`], also when decompressed; checked by its length prefix |
//! | incomplete requests, and large writes until their response | [`Options::thread_unfinished_max_bytes`]; more requests are not read |
//! | decoded transactions | eight times as much; more wait before they are decoded |
//! | unread request data | 64 KiB per stream; up to 16 MiB on long paths, 512 MiB more in the server |
//! | unread request data of a connection | 1 MiB, or its grown window; then the streams have windows of 1 KiB |
//! | unread responses of a stream | [`Options::stream_unsent_max_bytes`]; the sender waits |
//! | unread responses of a connection | [`Options::connection_unsent_max_bytes`]; senders and new calls wait |
//! | unread responses of all threads | [`Options::thread_unsent_max_bytes`]; senders and new calls wait |
//! | large responses | 1 GiB in the server, 256 MiB for one connection; more reads wait |
//! | a large range or read-only transaction | 1 MiB of that, and memory to sort; 64 MiB more in the server for whole responses |
//! | responses to writes | `quorate_core::response_limit`; the write waits for their memory, and is rejected if they would be too large |
//! | pings, settings, header lists | constants with grpc-go's or tighter values; the connection is closed |
//!
//! The server lowers these sizes to fit its memory limit.
//!
//! The server also ends streams and connections to protect others, and logs the reason:
//!
//! - If the connection limit is reached, connections that have sent nothing are closed.
//! - Streams that are not read are ended while other calls wait for their memory.
//! - A connection that reads nothing is closed while memory is low.
//! - A large response counts from before it is read from the store until it is sent. While other calls wait for memory, the
//!   large reads of connections that take less than 1 MiB/s of them are ended, the slowest first.
//!
//! The API server works with any implementation of [`Service`]:
//!
//! ```
//! use std::sync::Arc;
//!
//! use bytes::Bytes;
//! use quorate_frontend::{
//!     ApiServer, Call, Clock, HttpRequest, HttpResponse, LocalBoxFuture, Method, Options, Registry, RequestStream,
//!     ResponseSink, Service, Status, Traffic, UnaryResponse,
//! };
//!
//! /// Rejects every call.
//! struct Closed;
//!
//! impl Service for Closed {
//!     fn unary(&self, _: Method, _: Call, _: Bytes) -> UnaryResponse {
//!         UnaryResponse::Now(Err(Status::STOPPED))
//!     }
//!     fn stream(&self, _: Method, _: Call, _: RequestStream, _: ResponseSink) -> LocalBoxFuture<Result<(), Status>> {
//!         Box::pin(async { Err(Status::STOPPED) })
//!     }
//!     fn http(&self, _: HttpRequest) -> LocalBoxFuture<HttpResponse> {
//!         Box::pin(async { HttpResponse { status: 503, headers: vec![], body: Bytes::new() } })
//!     }
//!     fn stop(&self) {}
//!     fn tick(&self, _now_ms: u64) {}
//! }
//!
//! # fn main() -> std::io::Result<()> {
//! let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
//! let options = Options { threads: 2, ..Options::default() };
//! let registry = Arc::new(Registry::new(options.threads));
//! let server = ApiServer::new(vec![(listener.into(), Traffic::GrpcAndHttp)], &options, Clock::start(), &registry);
//! server.stop.stop();
//! for thread in server.workers {
//!     thread.run(|| Closed)?;
//! }
//! # Ok(())
//! # }
//! ```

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

pub mod call;
pub mod client_http;
pub mod connection_info;
pub mod gateway;
pub mod http1;
pub mod http_route;
pub mod memory_budget;
pub mod message;
pub mod message_reader;
pub mod metadata;
pub mod metrics;
pub mod redirect;
pub mod remainder;
pub mod request_budget;
pub mod send_buffer;
pub mod shared_count;
pub mod shedder;

pub use api_server::{ApiServer, ConnectionThread, Stop, THREADS_MAX, ThreadTurn};
pub use call::Call;
pub use client_http::HttpOptions;
pub use connection_info::Traffic;
pub use http_route::HttpRoute;
pub use message::Message;
pub use metadata::{ClientApiVersion, Metadata};
pub use method::{InsightMethod, Method, MethodKind, MethodLookup};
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
