//! Metrics of the API server.
//!
//! Each connection thread writes its own counters, and a scrape sums them. Requests never look up a metric by name:
//! kinds, methods and codes are numbers. The clock is read only where a histogram needs it, twice per request.
mod health_checks;
mod log_events;
mod maintenance;
mod refusals;
mod registry;
mod request_kinds;
mod thread_metrics;
mod v2_store;

pub use health_checks::HealthCheck;
pub use log_events::{HealthReport, MetricsOptions, Report, Reporter};
pub use maintenance::{DefragmentGuard, MaintenanceMetrics};
pub use quorate_metrics::{Histogram, HistogramSnapshot, MetricKind, TextEncoder};
pub use refusals::RefusedCall;
pub use registry::Registry;
pub use request_kinds::{REQUEST_KINDS, ReadKind};
pub(crate) use thread_metrics::CallStart;
pub use thread_metrics::ThreadMetrics;
pub use thread_metrics::{StreamApi, ThreadGauges, WatchSendCounts};
pub use v2_store::V2StoreCounters;
