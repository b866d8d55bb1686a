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
//! The front end, up to `service_api`, is the crate `quorate-frontend`. This crate has the services.
//!
//! Each connection belongs to one thread, which has its own runtime, counters, watch hub and mailbox. Calls share only
//! the raft loop's queue and the readers of the stores.
//!
//! The front end lists the limits of what clients can use up.
//!
//! A range that does not fit into memory is sent in pieces from a pinned revision. The response is cut off, with a
//! warning in the log, when it has waited for its client for a minute in total since a compaction above that revision or
//! the installation of a snapshot. Its status is "compacted", but grpc-go reports `Internal: unexpected EOF`.
//!
//! Large reads and hashes run on the blocking pool, so that they do not delay the other connections of the thread. On
//! shutdown, bidirectional streams (watches, lease keep-alives) end at once, and other calls may finish.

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

pub use debug_vars::add_debug_vars;
pub use leader_client::{LeaderClient, LeaderError, LeaderFuture, LeaderLink, LeaseTime};
pub use member_metrics::member_source;
pub use raft_client::Mailboxes;
pub use service::{
    ConsoleOptions, DefragmentEvent, DefragmentLog, Extras, FollowerStats, InsightLink,
    InsightOptions, MemberError, ServiceOptions, Services, ShadowLink, V2Options,
};
pub use shared_resources::ServiceThreads;
pub use slow_call_log::report_record;
