//! Errors of a member's start and end.
use std::io;
use std::sync::Arc;

use quorate_node::Failure;

/// Text of the error of a member that was removed.
pub(crate) const REMOVED_MESSAGE: &str = "the member has been permanently removed from the cluster";

/// Reason why an embedded member did not start, is not ready, or has ended. Its text is for people.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(Arc<Cause>);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("{0}")]
    Flags(String),
    #[error("cannot create a temporary directory: {0}")]
    TemporaryDir(io::Error),
    #[error("{0}")]
    Start(StartError),
    #[error("the member is not ready: it has no leader, or has not reached it")]
    NotReady,
    #[error("{REMOVED_MESSAGE}")]
    Removed,
    #[error("{0}")]
    Failed(Failure),
}

impl Error {
    pub(crate) fn new(cause: Cause) -> Self {
        Self(cause.into())
    }
}

/// Reason why a member did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// A flag, an address or a certificate cannot be used, as the text says in etcd's words.
    #[error("{0}")]
    Setup(String),
    #[error("{0}")]
    Discovery(String),
    #[error(transparent)]
    Node(#[from] quorate_node::StartError),
    #[error("cannot serve metrics: {0}")]
    ServeMetrics(io::Error),
    #[error("cannot watch signals: {0}")]
    Signals(io::Error),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error("the startup thread panicked")]
    Panic,
}

impl StartError {
    /// Returns the message with which the error is logged.
    ///
    /// Differs from etcd, which logs "discovery failed" for any cause.
    pub(crate) fn log_message(&self) -> &'static str {
        use quorate_node::StartError::{InitialCluster, Join};
        match self {
            Self::Discovery(_) | Self::Node(InitialCluster(_) | Join(_)) => "discovery failed",
            _ => "failed to start etcd",
        }
    }
}
