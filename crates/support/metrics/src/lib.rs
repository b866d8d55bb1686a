//! Counters, histograms, the Prometheus text format, and the table of all metrics that Quorate serves.
//!
//! This crate is internal and not offered: its interface may change in any release, apart from the types that
//! `quorate-rpc` exports.
//!
//! The type of a [`Counter`] or [`Histogram`] says who writes it: [`AnyThread`], or [`OneThread`], which is cheaper and
//! is used on the way of a request. At a scrape, each source writes its values into a [`TextEncoder`].
//!
//! A new metric is a row in `families.rs`, with its name, type, labels and help text. A source begins it by its name, and
//! gives the values of its labels.
//!
//! ```
//! use quorate_metrics::{Counter, OneThread, TextEncoder};
//!
//! let puts = Counter::<OneThread>::default();
//! puts.add(2);
//! let mut text = TextEncoder::default();
//! text.etcd_metric("etcd_mvcc_put_total").sample(&[], puts.get());
//! assert!(text.finish().ends_with("etcd_mvcc_put_total 2\n"));
//! ```

mod counter;
mod families;
mod family;
mod histogram;
mod placeholders;
mod process;
mod reference_page;
mod request_kinds;
mod text_format;

pub use counter::{AnyThread, Counter, OneThread};
pub use histogram::{Histogram, HistogramSnapshot};
pub use placeholders::write_placeholders;
pub use process::{ProcessSource, anonymous_bytes, open_file_limit};
pub use reference_page::reference_page;
pub use request_kinds::REQUEST_KINDS;
pub use text_format::{MetricKind, TextEncoder};
