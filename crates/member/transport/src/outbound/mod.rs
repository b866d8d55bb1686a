//! Outgoing connections: streams that this member reads, posted messages and snapshots, probes and other requests.
mod attempts;
mod body;
mod client;
mod connect;
mod extensions;
mod gone;
mod heartbeat_monitor;
mod identify;
mod pipeline;
mod pool;
mod probe;
mod snapshot;
mod stream;

pub use client::PeerClient;
pub(crate) use client::run_on_runtime;
pub(crate) use extensions::{
    BODY_BYTES_MAX, EXTENSION_PREFIX, LEASE_TOPIC, LeaseRequest, LeaseTtl, PendingLeaseRequest,
    decode_requests, encode_responses, exchange, exchange_with_any, lease_queue, run_lease_batches,
};
pub(crate) use identify::{member_at, responds_like_a_member};
pub(crate) use pipeline::{PIPELINE_CONNECTIONS, Pipeline, run_pipeline};
pub(crate) use pool::{DialOptions, Pool};
pub(crate) use probe::run_probe;
pub(crate) use snapshot::SnapshotSender;
pub(crate) use stream::run_stream;
