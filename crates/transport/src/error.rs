//! Errors of the communication between members.
use std::error::Error as _;
use std::{fmt, io};

/// Error of a connection or of a request.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// A peer URL in the configuration is invalid.
    Url {
        /// URL as configured.
        url: String,
        /// Description of the mistake.
        what: &'static str,
    },
    /// The other member requires a newer version, or its version is too old.
    IncompatibleVersion,
    /// The other member belongs to another cluster.
    ClusterMismatch,
    /// The other member reports that this member was removed from the cluster.
    Removed,
    /// The other member does not know this member, or not yet.
    UnknownSender,
    /// The other member understood the request and rejected it.
    Refused(RejectReason),
    /// The other member responded with an unexpected status.
    Status {
        /// HTTP status code.
        code: u16,
        /// Beginning of the response body.
        text: String,
    },
    /// A message has an invalid format.
    Malformed(&'static str),
    /// A length on the network exceeds its limit.
    TooLarge {
        /// Length in bytes.
        bytes: u64,
        /// Limit in bytes.
        limit: u64,
    },
    /// A time limit was exceeded.
    TimedOut(&'static str),
    /// The other member closed the stream.
    Closed,
    /// The transport was stopped.
    Stopped,
    /// HTTP error.
    Http(hyper::Error),
    /// Error of the operating system.
    Io(io::Error),
}

/// Reason why a member rejected a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectReason {
    /// The member does not exist.
    MemberNotFound,
    /// The member is already a voter.
    NotLearner,
    /// The learner has not caught up with the leader.
    LearnerNotReady,
    /// The lease does not exist.
    LeaseNotFound,
    /// The member that received the request is not the leader.
    NotPrimary,
    /// The member that received the request did not apply its committed entries in time.
    NotCaughtUp,
    /// The revision was compacted.
    Compacted,
    /// The revision is in the future.
    FutureRevision,
    /// The request is for another cluster.
    ClusterMismatch,
    /// Any other reason, in the words of the member that rejected the request.
    Other(String),
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RejectReason::MemberNotFound => "membership: ID not found",
            RejectReason::NotLearner => "membership: can only promote a learner member",
            RejectReason::LearnerNotReady => {
                "etcdserver: can only promote a learner member which is in sync with leader"
            }
            RejectReason::LeaseNotFound => "lease not found",
            RejectReason::NotPrimary => "not a primary lessor",
            RejectReason::NotCaughtUp => {
                "waiting for node to catch up its applied index has timed out"
            }
            RejectReason::Compacted => "mvcc: required revision has been compacted",
            RejectReason::FutureRevision => "mvcc: required revision is a future revision",
            RejectReason::ClusterMismatch => "cluster ID mismatch",
            RejectReason::Other(text) => text,
        })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Url { url, what } => write!(f, "peer URL {url:?} {what}"),
            Error::IncompatibleVersion => f.write_str("incompatible version"),
            Error::ClusterMismatch => f.write_str("cluster ID mismatch"),
            Error::Removed => {
                f.write_str("the member has been permanently removed from the cluster")
            }
            Error::UnknownSender => f.write_str("peer failed to find local node"),
            Error::Refused(refusal) => write!(f, "{refusal}"),
            Error::Status { code, text } => write!(f, "unhandled http status {code}: {text}"),
            Error::Malformed(what) => write!(f, "malformed message: {what}"),
            Error::TooLarge { bytes, limit } => {
                write!(f, "message of {bytes} bytes is above the limit of {limit}")
            }
            Error::TimedOut(what) => write!(f, "timed out: {what}"),
            Error::Closed => f.write_str("closed by the remote"),
            Error::Stopped => f.write_str("stopped"),
            Error::Http(source) => {
                // The cause has the alert of a member that rejects this one's certificate.
                let cause = std::iter::successors(source.source(), |&cause| cause.source()).last();
                write!(f, "http: {source}")?;
                cause.map_or(Ok(()), |cause| write!(f, ": {cause}"))
            }
            Error::Io(source) => write!(f, "{source}"),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Http(source) => Some(source),
            Error::Io(source) => Some(source),
            _ => None,
        }
    }
}

impl From<hyper::Error> for Error {
    fn from(source: hyper::Error) -> Self {
        Error::Http(source)
    }
}

impl From<io::Error> for Error {
    fn from(source: io::Error) -> Self {
        Error::Io(source)
    }
}

impl From<RejectReason> for Error {
    fn from(refusal: RejectReason) -> Self {
        Error::Refused(refusal)
    }
}
