//! Options of the API server, and the limits that protect it.

/// Number of bytes by which a request message may exceed [`Options::max_request_bytes`].
///
/// Source: etcd v3.7.1 server/embed, `grpcOverheadBytes`.
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// Settings of the API server, with etcd's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Number of connection threads, from 1 to 256.
    pub threads: usize,
    /// Maximum size of a replicated request, in bytes (`max-request-bytes`).
    pub max_request_bytes: usize,
    /// Maximum number of open streams per connection (`max-concurrent-streams`), capped at [`STREAMS_MAX`].
    pub max_concurrent_streams: u32,
    /// Minimum interval between two pings of a client (`grpc-keepalive-min-time`), in milliseconds.
    pub keepalive_min_ms: u64,
    /// Time without received bytes after which the server pings a client (`grpc-keepalive-interval`), in milliseconds;
    /// 0 disables the pings.
    pub keepalive_interval_ms: u64,
    /// Time to answer a ping before the connection is closed (`grpc-keepalive-timeout`), in milliseconds.
    pub keepalive_timeout_ms: u64,
    /// Maximum number of open connections; more wait in the kernel's queue.
    pub max_connections: usize,
    /// Time that a shutdown waits for calls in progress before it aborts them, in milliseconds.
    pub drain_ms: u64,
    /// Maximum number of unread response bytes per connection. Above it, the streams of the connection wait and new
    /// calls are held back. Streams that are not read meanwhile are ended.
    pub connection_unsent_max_bytes: usize,
    /// Maximum number of unread response bytes per connection thread. The threads share the sum. Above it, every connection
    /// with unread responses waits as if it had reached its own limit. From twice as many on, all but small responses
    /// wait for the memory of large responses.
    pub thread_unsent_max_bytes: usize,
    /// Maximum number of calls in progress per connection thread. The threads share the sum, and reject further calls.
    pub thread_streams_max: usize,
    /// Time without progress after which a connection with unread responses is closed while memory for responses is
    /// low, in milliseconds.
    pub stall_ms: u64,
    /// Maximum number of bytes queued per stream for a slow reader. Above it the sender waits; a watch can then merge
    /// its pending responses.
    pub stream_unsent_max_bytes: usize,
    /// Maximum number of bytes of incomplete requests, and of large writes that have no response yet, per connection thread.
    /// The threads share the sum, and a connection gets a quarter of it. Further requests are not read until there is room.
    /// Slow links, and proxies that forward their streams in a fixed order, have a reserve of four times the sum.
    pub thread_unfinished_max_bytes: usize,
    /// Memory for receive windows beyond the initial ones. With less than 128 MiB, these are smaller too.
    pub window_bytes: usize,
    /// Memory for large responses, up to 1 GiB. Whole responses get a quarter more.
    pub response_bytes: usize,
}

/// Maximum number of open streams per connection, whatever the options say.
///
/// Differs from etcd: etcd has no limit by default, so that one client can use up all memory.
pub const STREAMS_MAX: u32 = 100_000;

impl Default for Options {
    fn default() -> Self {
        Self {
            threads: 1,
            max_request_bytes: 1536 * 1024,
            max_concurrent_streams: u32::MAX,
            keepalive_min_ms: 5_000,
            keepalive_interval_ms: 2 * 60 * 60 * 1000,
            keepalive_timeout_ms: 20_000,
            max_connections: 100_000,
            drain_ms: 5_000,
            connection_unsent_max_bytes: 64 * 1024 * 1024,
            thread_unsent_max_bytes: 256 * 1024 * 1024,
            thread_streams_max: 1_000_000,
            stall_ms: 30_000,
            stream_unsent_max_bytes: 64 * 1024,
            thread_unfinished_max_bytes: 256 * 1024 * 1024,
            window_bytes: 512 << 20,
            response_bytes: usize::MAX,
        }
    }
}

impl Options {
    /// Returns the maximum size of a request message, in bytes.
    pub fn max_message_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }
}
