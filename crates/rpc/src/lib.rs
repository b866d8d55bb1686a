//! The API server: gRPC services, their JSON gateway, health and metrics on one port.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```text
//! socket -> TLS, if the listener has it
//!        -> net: detects HTTP/2 or HTTP/1.1 -> http2: one task per connection polls its calls
//!                                                     gateway: converts JSON requests of HTTP/1.1
//!        -> service_api: method, `Call`, bytes -> service: validates, authenticates, checks limits
//!        -> raft_client: batches of submissions, one wake-up of the raft loop
//! raft_client: batches of results, one wake-up of the thread -> service
//!        -> encode: reuses bytes that are already encoded -> socket
//! ```
//!
//! The front end, up to `service_api`, is the crate `quorate-frontend`. This crate has the services, and exports both.
//!
//! Each connection belongs to one thread, which has its own runtime, counters, watch hub and mailbox. Calls share only
//! the raft loop's queue and the readers of the stores.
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
//! | responses to writes | [`quorate_core::response_limit`]; the write waits for their memory, and is rejected if they would be too large |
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
//! A range that does not fit into memory is sent in pieces from a pinned revision. The response is cut off, with a
//! warning in the log, when it has waited for its client for a minute in total since a compaction above that revision or
//! the installation of a snapshot. Its status is "compacted", but grpc-go reports `Internal: unexpected EOF`.
//!
//! Large reads and hashes run on the blocking pool, so that they do not delay the other connections of the thread. On
//! shutdown, bidirectional streams (watches, lease keep-alives) end at once, and other calls may finish.
//!
//! The API server works with any implementation of [`Service`]; [`Services`] is the real one.
//!
//! ```
//! use std::sync::Arc;
//!
//! use quorate_rpc::bytes::Bytes;
//! use quorate_rpc::{
//!     ApiServer, Call, Clock, HttpRequest, HttpResponse, LocalBoxFuture, Method, Options, Registry, RequestStream,
//!     ResponseSink, Service, Status, UnaryResponse,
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
//! let server = ApiServer::new(vec![listener], &options, Clock::start(), &registry)?;
//! server.stop.stop();
//! for thread in server.workers {
//!     thread.run(|| Closed)?;
//! }
//! # Ok(())
//! # }
//! ```

mod alarm_text;
mod background;
mod blocking;
mod debug_vars;
mod encode;
mod fair_semaphore;
mod file_reads;
mod large_read;
mod leader_client;
mod member_metrics;
mod raft_client;
mod service;
mod shared_resources;
mod slow_call_log;

// Public signatures use types of these crates.
pub use {bytes, quorate_core, quorate_net, quorate_proto};

#[doc(hidden)]
pub use debug_vars::add_debug_vars;
pub use leader_client::{LeaderClient, LeaderError, LeaderFuture, LeaderLink, LeaseTime};
pub use member_metrics::member_source;
#[cfg(feature = "profiler")]
#[doc(inline)]
pub use quorate_frontend::ProfiledService;
#[cfg(feature = "traces")]
#[doc(inline)]
pub use quorate_frontend::TracedService;
#[doc(inline)]
pub use quorate_frontend::{
    ApiServer, Call, ClientApiVersion, Clock, Code, ConnectionThread, DefragmentGuard,
    GRPC_OVERHEAD_BYTES, HealthReport, Histogram, HistogramSnapshot, HttpOptions, HttpRequest,
    HttpResponse, HttpRoute, LoadShedder, LocalBoxFuture, MaintenanceMetrics, Message, Metadata,
    Method, MethodKind, MethodLookup, MetricKind, MetricsListener, MetricsOptions, Options,
    Registry, Report, Reporter, RequestStream, ResponseSink, STREAMS_MAX, Service, Status, Stop,
    THREADS_MAX, TextEncoder, ThreadMetrics, TraceHeaders, Traffic, UnaryResponse, fuzz,
};
#[doc(hidden)]
pub use quorate_frontend::{InsightMethod, gateway::ROUTES};
pub use raft_client::Mailboxes;
#[doc(hidden)]
pub use service::{ConsoleOptions, Extras, InsightLink, InsightOptions, MemberError, ShadowLink};
pub use service::{
    DefragmentEvent, DefragmentLog, FollowerStats, ServiceOptions, Services, V2Options,
};
#[doc(hidden)]
pub use shared_resources::ServiceThreads;
#[doc(hidden)]
pub use slow_call_log::report_record;
