//! Error of a start.

/// Reason why a member did not start, and the message with which it is logged.
pub(crate) struct StartError {
    pub(crate) message: &'static str,
    pub(crate) reason: String,
}

impl StartError {
    /// Creates the error of a member that could not found or join its cluster.
    ///
    /// Differs from etcd, which logs this message for any cause.
    pub(crate) fn of_discovery(reason: String) -> Self {
        let message = "discovery failed";
        Self { message, reason }
    }
}

impl From<String> for StartError {
    fn from(reason: String) -> Self {
        let message = "failed to start etcd";
        Self { message, reason }
    }
}
