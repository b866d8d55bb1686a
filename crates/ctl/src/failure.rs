//! Errors and exit statuses of commands.

use quorate_client::CallError;

/// Exit statuses of etcdctl.
///
/// Source: etcd v3.7.1 `pkg/cobrautl/error.go`.
pub(crate) mod exit_status {
    /// General error, or error of the server.
    pub(crate) const ERROR: u8 = 1;
    /// The client could not be created, or a lease call failed.
    pub(crate) const BAD_CONNECTION: u8 = 2;
    /// Invalid lines on standard input.
    pub(crate) const INVALID_INPUT: u8 = 3;
    /// Unsupported value of a flag.
    pub(crate) const BAD_FEATURE: u8 = 4;
    /// The server ended a watch.
    pub(crate) const INTERRUPTED: u8 = 5;
    /// Invalid arguments.
    pub(crate) const BAD_ARGS: u8 = 128;
}

/// Exit status of a failed command, and the message to print after `Error: `, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: u8,
    pub(crate) message: Option<String>,
}

/// Result of a command.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    pub(crate) fn new(status: u8, message: impl Into<String>) -> Failure {
        Failure {
            status,
            message: Some(message.into()),
        }
    }

    /// Creates a failure without a message, for errors that were already printed.
    pub(crate) fn silent(status: u8) -> Failure {
        Failure {
            status,
            message: None,
        }
    }

    pub(crate) fn error(message: impl Into<String>) -> Failure {
        Failure::new(exit_status::ERROR, message)
    }

    pub(crate) fn bad_args(message: impl Into<String>) -> Failure {
        Failure::new(exit_status::BAD_ARGS, message)
    }

    pub(crate) fn bad_feature(message: impl Into<String>) -> Failure {
        Failure::new(exit_status::BAD_FEATURE, message)
    }

    pub(crate) fn invalid_input(message: impl Into<String>) -> Failure {
        Failure::new(exit_status::INVALID_INPUT, message)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::error(error.to_string())
    }
}
