//! Metrics of a member and of its process, and the listeners that serve only these.
mod registry;
mod server;

pub(crate) use registry::registry;
pub(crate) use server::MetricsServer;
