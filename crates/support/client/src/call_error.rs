//! Errors of calls, with the texts of etcd's Go client.

use std::error::Error;
use std::iter;

use tonic::{Code, Status};

use crate::channel::ConnectError;

/// Error of a failed call.
#[derive(Debug, Clone)]
pub enum CallError {
    /// The settings name no endpoint.
    NoEndpoints,
    /// The deadline has passed, and every attempt to connect has failed.
    NotConnected(ConnectError),
    /// The deadline has passed.
    DeadlineExceeded,
    /// The server rejected the call, or could not be reached.
    Status(Status),
}

impl CallError {
    /// Returns true if the error is a gRPC status with exactly this message.
    pub fn is(&self, message: &str) -> bool {
        matches!(self, CallError::Status(status) if status.message() == message)
    }

    /// Returns the text that etcd's client logs for a failed attempt.
    pub(crate) fn log_text(&self) -> String {
        match self {
            CallError::DeadlineExceeded => {
                rpc_text(&Status::deadline_exceeded("no endpoint answered in time"))
            }
            CallError::NotConnected(error) => rpc_text(&Status::deadline_exceeded(format!(
                "latest balancer error: last connection error: connection error: desc = \"{error}\""
            ))),
            CallError::Status(status) => rpc_text(status),
            CallError::NoEndpoints => self.to_string(),
        }
    }
}

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CallError::NoEndpoints => f.write_str("etcdclient: no available endpoints"),
            // Differs from etcd, which has the reason only in its log.
            CallError::NotConnected(error) if error.is_handshake() => {
                write!(f, "context deadline exceeded: {error}")
            }
            CallError::DeadlineExceeded | CallError::NotConnected(_) => {
                f.write_str("context deadline exceeded")
            }
            CallError::Status(status) if is_known(status.message()) => {
                f.write_str(status.message())
            }
            CallError::Status(status) => f.write_str(&rpc_text(status)),
        }
    }
}

impl Error for CallError {}

/// Message with which a member refuses a call, so that the client tries another one. It has no files.
const BEHIND: &str = "there is no connection available";

/// Message with which a learner refuses a call.
pub(crate) const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// Returns true if the server was not reached or could not accept the call.
pub fn is_unreached(status: &Status) -> bool {
    // Only a status that tonic has made from an error of the connection has a source.
    let is_broken =
        matches!(status.code(), Code::Unknown | Code::Internal) && status.source().is_some();
    status.code() == Code::Unavailable || is_broken || is_unsent(status)
}

/// Returns true if the server has certainly not executed the call, so that even a write may be sent again.
pub(crate) fn is_unexecuted(status: &Status) -> bool {
    is_unsent(status) || is_turned_away(status.code(), status.message())
}

/// Returns true if a member sends this status in place of beginning a call, which another member may serve.
pub(crate) fn is_turned_away(code: Code, message: &str) -> bool {
    matches!(
        (code, message),
        (Code::Unavailable, BEHIND) | (Code::FailedPrecondition, LEARNER)
    )
}

/// Returns true if the server has certainly not received the request: there was no connection, it ended before it took the call, it
/// has no stream IDs left, or the server has refused the stream.
///
/// Source: RFC 9113, sections 5.1.1 and 8.7.
pub(crate) fn is_unsent(status: &Status) -> bool {
    let mut causes = iter::successors(status.source(), |&error| error.source());
    causes.any(|cause| {
        cause.is::<ConnectError>()
            || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || cause.downcast_ref().is_some_and(has_no_stream)
    })
}

/// Returns true if the server has refused the stream of a call, or if this side could not open one.
fn has_no_stream(error: &h2::Error) -> bool {
    let is_refused = error.is_remote()
        && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM));
    // h2 has no method that tells this error from others.
    is_refused || error.to_string().ends_with("stream ID overflowed")
}

/// Formats a status as Go's gRPC library does.
pub fn rpc_text(status: &Status) -> String {
    format!(
        "rpc error: code = {} desc = {}",
        code_name(status.code()),
        status.message()
    )
}

fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// Returns true if the message is one of etcd's own errors, which are shown without their code.
pub fn is_known(message: &str) -> bool {
    KNOWN.binary_search(&message).is_ok()
}

/// Messages of etcd's own errors, in byte order.
///
/// Source: etcd v3.7.1 `api/v3rpc/rpctypes/error.go` `errStringToError`.
const KNOWN: &[&str] = &[
    "etcdserver: Peer URLs already exists",
    "etcdserver: authentication failed, invalid user ID or password",
    "etcdserver: authentication is not enabled",
    "etcdserver: bad leader transferee",
    "etcdserver: can only promote a learner member",
    "etcdserver: can only promote a learner member which is in sync with leader",
    "etcdserver: cluster ID mismatch",
    "etcdserver: cluster has a downgrade job in progress",
    "etcdserver: cluster version not found during downgrade",
    "etcdserver: corrupt cluster",
    "etcdserver: duplicate key given in txn request",
    "etcdserver: given member URLs are invalid",
    "etcdserver: invalid auth management",
    "etcdserver: invalid auth token",
    "etcdserver: invalid downgrade target version",
    "etcdserver: invalid sort option",
    "etcdserver: key is not provided",
    "etcdserver: key not found",
    "etcdserver: leader changed",
    "etcdserver: lease already exists",
    "etcdserver: lease is provided",
    "etcdserver: member ID already exist",
    "etcdserver: member not found",
    "etcdserver: mvcc: database space exceeded",
    "etcdserver: mvcc: required revision has been compacted",
    "etcdserver: mvcc: required revision is a future revision",
    "etcdserver: no inflight downgrade job",
    "etcdserver: no leader",
    "etcdserver: not capable",
    "etcdserver: not leader",
    "etcdserver: permission denied",
    "etcdserver: permission is not granted to the role",
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: request is too large",
    "etcdserver: request timed out",
    "etcdserver: request timed out, possibly due to connection lost",
    "etcdserver: request timed out, possibly due to previous leader failure",
    "etcdserver: requested lease not found",
    "etcdserver: revision of auth store is old",
    "etcdserver: role is not granted to the user",
    "etcdserver: role name already exists",
    "etcdserver: role name is empty",
    "etcdserver: role name not found",
    "etcdserver: root user does not exist",
    "etcdserver: root user does not have root role",
    "etcdserver: rpc not supported for learner",
    "etcdserver: server stopped",
    "etcdserver: too large lease TTL",
    "etcdserver: too many learner members in cluster",
    "etcdserver: too many operations in txn request",
    "etcdserver: too many requests",
    "etcdserver: unhealthy cluster",
    "etcdserver: user name already exists",
    "etcdserver: user name is empty",
    "etcdserver: user name not found",
    "etcdserver: value is provided",
    "etcdserver: wrong downgrade target version format",
];

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn known_messages_are_sorted_for_binary_search() {
        assert!(KNOWN.is_sorted());
    }

    #[tokio::test]
    async fn call_without_a_stream_id_is_unexecuted() {
        let (socket, _server) = tokio::io::duplex(1024);
        let mut builder = h2::client::Builder::new();
        builder.initial_stream_id(u32::MAX >> 1);
        let (mut client, _connection) = builder.handshake::<_, Bytes>(socket).await.unwrap();
        let request = http::Request::post("http://localhost/").body(()).unwrap();
        let _last_stream = client.send_request(request, false).unwrap();
        let error = client.ready().await.unwrap_err();
        assert!(is_unexecuted(&Status::from_error(error.into())));
    }

    #[test]
    fn call_on_a_stream_that_broke_may_be_executed() {
        let reset = h2::Error::from(h2::Reason::INTERNAL_ERROR);
        assert!(!is_unexecuted(&Status::from_error(reset.into())));
        assert!(!is_unexecuted(&Status::unavailable(
            "etcdserver: leader changed"
        )));
    }

    #[test]
    fn known_messages_are_printed_without_grpc_code() {
        let known = Status::not_found("etcdserver: requested lease not found");
        assert_eq!(
            CallError::Status(known).to_string(),
            "etcdserver: requested lease not found"
        );
        let other = Status::unimplemented("unknown service x");
        assert_eq!(
            CallError::Status(other).to_string(),
            "rpc error: code = Unimplemented desc = unknown service x"
        );
    }
}
