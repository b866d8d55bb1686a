//! Metrics of a member and of its process, and the listeners that serve only these.
mod registry;
mod server;
mod slow_call_log;

pub(crate) use registry::registry;
pub(crate) use server::MetricsServer;
