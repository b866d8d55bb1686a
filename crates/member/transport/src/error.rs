//! Errors of the communication between members.
use std::error::Error as _;
use std::{fmt, io};

/// Beginning of the text with which members of all releases reject a topic.
const UNKNOWN_TOPIC: &str = "unknown topic";

/// Error of a connection or of a request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A peer URL in the configuration is invalid.
    #[error("peer URL {url:?} {what}")]
    Url {
        /// URL as configured.
        url: String,
        /// Description of the mistake.
        what: &'static str,
    },
    /// The other member requires a newer version, or its version is too old.
    #[error("incompatible version")]
    IncompatibleVersion,
    /// The other member belongs to another cluster.
    #[error("cluster ID mismatch")]
    ClusterMismatch,
    /// The other member reports that this member was removed from the cluster.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// The other member does not know this member, or not yet.
    #[error("peer failed to find local node")]
    UnknownSender,
    /// The other member understood the request and rejected it.
    #[error("{0}")]
    Refused(RejectReason),
    /// The other member responded with an unexpected status.
    #[error("unhandled http status {code}: {text}")]
    Status {
        /// HTTP status code.
        code: u16,
        /// Beginning of the response body.
        text: String,
    },
    /// A message has an invalid format.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// A length on the network exceeds its limit.
    #[error("message of {bytes} bytes is above the limit of {limit}")]
    TooLarge {
        /// Length in bytes.
        bytes: u64,
        /// Limit in bytes.
        limit: u64,
    },
    /// A time limit was exceeded.
    #[error("timed out: {0}")]
    TimedOut(&'static str),
    /// The other member closed the stream.
    #[error("closed by the remote")]
    Closed,
    /// The transport was stopped.
    #[error("stopped")]
    Stopped,
    /// HTTP error.
    #[error("http: {0}{cause}", cause = root_cause(.0))]
    Http(#[from] hyper::Error),
    /// Error of the operating system.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Reason why a member rejected a request.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// Returns the innermost cause after a colon; nothing if there is none. It has the alert of a member that rejects this
/// one's certificate.
fn root_cause(error: &hyper::Error) -> String {
    let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
    cause.map_or(String::new(), |cause| format!(": {cause}"))
}

impl Error {
    /// Returns true if a member does not know the topic of a request: it is etcd.
    #[must_use]
    pub fn is_unknown_topic(&self) -> bool {
        match self {
            Self::Status { code, .. } => *code == 404,
            Self::Refused(RejectReason::Other(text)) => text.contains(UNKNOWN_TOPIC),
            _ => false,
        }
    }
}

impl RejectReason {
    /// Returns the reason for a request with a topic that this member does not know.
    #[must_use]
    pub fn unknown_topic(topic: &str) -> Self {
        Self::Other(format!("{UNKNOWN_TOPIC} {topic:?}"))
    }
}

impl From<RejectReason> for Error {
    fn from(refusal: RejectReason) -> Self {
        Error::Refused(refusal)
    }
}
