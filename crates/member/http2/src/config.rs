//! Limits of a connection.
use std::sync::Arc;

use crate::window::WindowBudget;

/// Default budget for windows beyond the initial ones, in bytes.
const WINDOW_BUDGET_BYTES: usize = 256 * 1024 * 1024;

/// Limits of a connection. The defaults suit requests of some kilobytes.
#[derive(Clone, Debug)]
pub struct Config {
    /// Most streams that a peer may have open at a time. Further ones are rejected with `REFUSED_STREAM`, so the peer can
    /// retry them.
    pub streams_max: u32,
    /// Most bytes of a decoded request header, where each field counts 32 more. Longer headers are rejected with status 431.
    pub header_list_max_bytes: usize,
    /// Most unread data on one stream, in bytes.
    pub stream_window_bytes: u32,
    /// Most data on its way to all streams, in bytes. While more than this is unread, the streams have windows of 1 KiB.
    pub connection_window_bytes: u32,
    /// Largest size to which windows grow on a path with a long round trip, in bytes.
    pub window_max_bytes: u32,
    /// Budget for windows beyond `connection_window_bytes`, shared by all connections with a clone of this configuration.
    pub window_budget: Arc<WindowBudget>,
    /// Size of the output at which further response data waits in its stream, in bytes.
    pub output_max_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            streams_max: u32::MAX,
            header_list_max_bytes: 64 * 1024,
            stream_window_bytes: 64 * 1024,
            connection_window_bytes: 1024 * 1024,
            window_max_bytes: 16 * 1024 * 1024,
            window_budget: Arc::new(WindowBudget::new(WINDOW_BUDGET_BYTES)),
            output_max_bytes: 256 * 1024,
        }
    }
}
