//! Limits of the HTTP/2 connections of clients.
use std::sync::{Arc, LazyLock};

use quorate_http2::{Config, WindowBudget};

use crate::options::{Options, STREAMS_MAX};

/// Size of the output at which further response data waits in its stream, in bytes.
const OUTPUT_MAX_BYTES: usize = 128 * 1024;

/// Most bytes of a decoded request header.
///
/// Differs from etcd: 16 MiB there, which each stream can occupy before its client is authenticated.
const HEADER_LIST_MAX_BYTES: usize = 64 * 1024;

/// Memory of the whole process for receive windows beyond the initial ones, in bytes.
const WINDOW_BUDGET_BYTES: usize = 512 * 1024 * 1024;

static WINDOW_BUDGET: LazyLock<Arc<WindowBudget>> =
    LazyLock::new(|| Arc::new(WindowBudget::new(WINDOW_BUDGET_BYTES)));

/// Returns the HTTP/2 limits for a client's connection. All connections of the process share one window budget.
pub(super) fn config(options: &Options) -> Config {
    Config {
        streams_max: options.max_concurrent_streams.min(STREAMS_MAX),
        header_list_max_bytes: HEADER_LIST_MAX_BYTES,
        window_budget: WINDOW_BUDGET.clone(),
        output_max_bytes: OUTPUT_MAX_BYTES,
        ..Config::default()
    }
}
