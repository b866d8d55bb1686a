//! The log lines and the disk metrics of a node.
pub(crate) mod metrics;
pub(crate) mod operator_log;
pub(crate) mod passes;
pub(crate) mod raft_logger;
pub(crate) mod startup_log;
pub(crate) mod turns;
