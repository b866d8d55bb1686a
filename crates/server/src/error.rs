//! Errors of a member's start and end.
use std::sync::Arc;
use std::{fmt, io};

use quorate_node::{Failure, bootstrap};

/// Text of the error of a member that was removed.
pub(crate) const REMOVED_MESSAGE: &str = "the member has been permanently removed from the cluster";

/// Reason why an embedded member did not start, is not ready, or has ended. Its text is for people, and its [kind](Self::kind) for
/// programs.
#[derive(Clone, Debug)]
pub struct Error(Arc<Cause>);

/// Category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A flag is invalid, or a certificate cannot be used.
    InvalidConfig,
    /// Another socket listens on one of the member's addresses.
    AddressInUse,
    /// Another member has the data directory open, in this or another process.
    DataDirInUse,
    /// The member was not ready in time. It is still running, so the caller may wait again.
    NotReady,
    /// The member was removed from its cluster.
    Removed,
    /// The member could not start, or has stopped, for any other reason.
    Failed,
}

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

    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match &*self.0 {
            Cause::Flags(_) => ErrorKind::InvalidConfig,
            Cause::Start(error) => error.kind(),
            Cause::NotReady => ErrorKind::NotReady,
            Cause::Removed => ErrorKind::Removed,
            Cause::TemporaryDir(_) | Cause::Failed(_) => ErrorKind::Failed,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &*self.0 {
            Cause::TemporaryDir(error) => Some(error),
            Cause::Start(StartError::Node(error)) => error.source().or(Some(error)),
            Cause::Start(error) => error.source(),
            Cause::Failed(failure) => Some(failure),
            Cause::Flags(_) | Cause::NotReady | Cause::Removed => None,
        }
    }
}

/// Reason why a member did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// A flag, an address or a certificate cannot be used, as the text says in etcd's words.
    #[error("{0}")]
    Setup(String),
    /// An address cannot be bound, as the text says in Go's words.
    #[error("{0}")]
    Listen(String, #[source] io::Error),
    #[error("{0}")]
    Discovery(String),
    #[error("{0}")]
    Node(#[from] quorate_node::StartError),
    #[error("cannot serve metrics: {0}")]
    ServeMetrics(#[source] io::Error),
    #[error("cannot watch signals: {0}")]
    Signals(#[source] io::Error),
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
    #[error("the startup thread panicked")]
    Panic,
}

impl StartError {
    fn kind(&self) -> ErrorKind {
        use quorate_node::StartError::{InitialCluster, Open};
        match self {
            Self::Setup(_) | Self::Node(InitialCluster(_)) => ErrorKind::InvalidConfig,
            Self::Listen(_, error) if error.kind() == io::ErrorKind::AddrInUse => {
                ErrorKind::AddressInUse
            }
            Self::Node(Open(bootstrap::Error::InUse(_))) => ErrorKind::DataDirInUse,
            _ => ErrorKind::Failed,
        }
    }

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
