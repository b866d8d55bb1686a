//! Limits of the HTTP/2 connections of clients.
use quorate_http2::Config;

use crate::options::STREAMS_MAX;
use crate::thread_state::ThreadState;

/// Size of the output at which further response data waits in its stream, in bytes.
const OUTPUT_MAX_BYTES: usize = 128 * 1024;

/// Most bytes of a decoded request header.
///
/// Differs from etcd: 16 MiB there, which each stream can occupy before its client is authenticated.
const HEADER_LIST_MAX_BYTES: usize = 64 * 1024;

/// Returns the HTTP/2 limits for a client's connection. All connections of the server share one window budget.
pub(super) fn config(thread: &ThreadState) -> Config {
    // Advertising the limit makes further calls wait in the client, while its open streams, such as lease renewals, go
    // on.
    let calls_max = u32::try_from(thread.connection_calls_max()).unwrap_or(u32::MAX);
    let streams_max = thread.options.max_concurrent_streams.min(STREAMS_MAX);
    Config {
        streams_max: streams_max.min(calls_max.max(1)),
        header_list_max_bytes: HEADER_LIST_MAX_BYTES,
        connection_window_bytes: thread.budgets.initial_window_bytes,
        window_budget: thread.budgets.windows.clone(),
        output_max_bytes: OUTPUT_MAX_BYTES,
        ..Config::default()
    }
}
