//! gRPC over HTTP/2, and with TLS other requests too. Each connection has one task, which polls its calls.
mod call;
mod config;
mod connection;
mod connection_handle;
mod fairness;
mod http_request;
mod inbound;
mod ping_policy;
mod request;
mod response;
mod shared;
mod shedding;
pub(crate) mod slow_calls;
mod stalled_requests;
mod unread_streams;

pub(crate) use connection::Connection;
pub(crate) use connection_handle::{ConnectionState, MemoryPressure};
pub(crate) use fairness::TurnQueue;
pub(crate) use inbound::MessageStream;
pub(crate) use response::ResponseWriter;
