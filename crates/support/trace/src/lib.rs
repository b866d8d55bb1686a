//! Traces of requests, sent to an OpenTelemetry collector.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! Up to 8,192 spans wait for the `traces` thread (`QUEUED_SPANS_MAX`). Further spans are dropped.
//!
//! ```text
//! Tracer: decides whether a request is traced -> Span: collects attributes, ends when dropped
//!     -> bounded queue -> thread of the Exporter: batches, retries -> collector (OTLP over gRPC)
//! ```
//!
//! A thread that ends a span only adds it to the queue. If the queue is full, the span is dropped, and the exporter logs
//! how many were.
//!
//! ```no_run
//! use quorate_trace::{Exporter, Options};
//!
//! let mut options = Options::new("localhost:4317", "etcd");
//! options.samples_per_million = 1_000;
//! let exporter = Exporter::start(&options)?;
//! if let Some(mut span) = exporter.tracer().start_server_span("my.library", "my.Service/Get", b"", b"") {
//!     span.set_text("key", b"greeting");
//! }
//! // Sends the remaining spans.
//! drop(exporter);
//! # Ok::<(), std::io::Error>(())
//! ```

mod collector;
mod context;
mod exporter;
mod options;
pub mod otlp;
mod queue;
mod span;
mod tracer;

pub use exporter::Exporter;
pub use options::Options;
pub use queue::QUEUED_SPANS_MAX;
pub use span::{Span, TEXT_BYTES_MAX};
pub use tracer::Tracer;
