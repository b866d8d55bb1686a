//! Classifies the errors that particular keys cause in a transaction, as opposed to errors that any key would get.

use quorate_client::CallError;

/// Reason why a key is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    LeaseEnded,
    TooLargeForClient,
    TooLargeForCluster,
    TooManyOperations,
    PermissionDenied,
}

/// Substrings of the error messages that depend on the keys of a transaction. The first match counts.
const MESSAGES: [(&str, Refusal); 7] = [
    ("requested lease not found", Refusal::LeaseEnded),
    ("trying to send message larger", Refusal::TooLargeForClient),
    ("larger than max", Refusal::TooLargeForCluster),
    ("request is too large", Refusal::TooLargeForCluster),
    ("HTTP status code 413", Refusal::TooLargeForCluster),
    ("too many operations", Refusal::TooManyOperations),
    ("etcdserver: permission denied", Refusal::PermissionDenied),
];

impl Refusal {
    /// Returns `None` for an error that any other key would get too.
    pub(crate) fn of(error: &CallError) -> Option<Self> {
        let CallError::Status(status) = error else {
            return None;
        };
        let mut known = MESSAGES.into_iter();
        let (_, refusal) = known.find(|(part, _)| status.message().contains(part))?;
        Some(refusal)
    }

    /// Returns the cause and the remedy, for a key that a request of this size writes with this lease.
    pub(crate) fn explain(self, request_bytes: usize, lease: i64) -> String {
        match self {
            Self::LeaseEnded => "its lease no longer exists".to_owned(),
            Self::TooLargeForClient => format!(
                "it is too large for this client; add --max-request-bytes {request_bytes} or more"
            ),
            Self::TooLargeForCluster => format!(
                "its transaction of {request_bytes} bytes is too large for the cluster; raise --max-request-bytes on the members (and the limit of any proxy)"
            ),
            Self::TooManyOperations => {
                "the cluster does not allow transactions; raise --max-txn-ops on the members"
                    .to_owned()
            }
            Self::PermissionDenied if lease == 0 => {
                "permission denied; retry as a user with write access to it".to_owned()
            }
            Self::PermissionDenied => format!(
                "permission denied; retry as a user with write access to it and to all keys of its lease {lease:016x}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn of(message: &str) -> Option<Refusal> {
        Refusal::of(&CallError::Status(Status::unknown(message)))
    }

    #[test]
    fn the_limit_of_the_client_is_told_from_that_of_the_cluster() {
        let client = of("trying to send message larger than max (9 vs. 8)");
        assert_eq!(client, Some(Refusal::TooLargeForClient));
        for message in [
            "grpc: received message larger than max (9 vs. 8)",
            "etcdserver: request is too large",
        ] {
            assert_eq!(of(message), Some(Refusal::TooLargeForCluster));
        }
    }

    #[test]
    fn errors_that_concern_all_keys_are_no_refusal_of_one() {
        for message in [
            "etcdserver: no leader",
            "etcdserver: mvcc: database space exceeded",
            "etcdserver: invalid auth token",
            "etcdserver: authentication failed, invalid user ID or password",
            "etcdserver: user name is empty",
            "etcdserver: too many requests",
            "etcdserver: corrupt cluster",
        ] {
            assert_eq!(of(message), None, "{message}");
        }
        assert_eq!(Refusal::of(&CallError::DeadlineExceeded), None);
    }
}
