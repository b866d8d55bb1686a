//! Responses and errors that the model gives for requests.

use quorate_proto::authpb::Permission;
use quorate_proto::mvccpb::KeyValue;

use super::Peer;

/// Result of an entry.
pub type Outcome = Result<Answer, Refusal>;

/// Response to a request, as far as the log determines it.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// Response to a put.
    Put {
        /// Revision of the put.
        revision: i64,
        /// Previous key-value pair, if requested.
        prev: Option<KeyValue>,
    },
    /// Response to a deletion.
    Delete {
        /// Revision of the store after the deletion.
        revision: i64,
        /// Number of deleted keys.
        deleted: i64,
        /// Previous key-value pairs, if requested.
        prevs: Vec<KeyValue>,
    },
    /// Response to a transaction.
    Txn(TxnAnswer),
    /// Response to a compaction: the revision of the store.
    Compaction(i64),
    /// Response to a lease grant.
    Grant {
        /// Id of the lease.
        id: i64,
        /// Granted TTL in seconds.
        ttl_s: i64,
    },
    /// Response to a lease revocation: the revision of the store after it.
    Revoke(i64),
    /// Response to an alarm request: members and alarm types, sorted.
    Alarms(Vec<(u64, i32)>),
    /// Response to a request about users and roles.
    Auth {
        /// Revision of the store.
        revision: i64,
        /// Content of the response.
        reply: AuthReply,
    },
    /// Response to a membership change: all members after it, sorted.
    Members(Vec<Peer>),
    /// Response without content.
    Done,
}

/// Content of a response about users and roles.
#[derive(Clone, Debug, PartialEq)]
pub enum AuthReply {
    /// No content.
    Done,
    /// True if authentication is enabled, and the auth revision.
    Status(bool, u64),
    /// Assigned token.
    Token(String),
    /// Sorted names.
    Names(Vec<String>),
    /// Permissions of a role.
    Permissions(Vec<Permission>),
}

/// Response to a range request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeAnswer {
    /// Revision of the store at the time of the read.
    pub revision: i64,
    /// Key-value pairs.
    pub kvs: Vec<KeyValue>,
    /// True if the limit cut off some pairs.
    pub more: bool,
    /// Number of keys in the range.
    pub count: i64,
}

/// Response to a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnAnswer {
    /// Revision of the store after the transaction.
    pub revision: i64,
    /// True if all compares succeeded, so that the success branch ran.
    pub succeeded: bool,
    /// Responses to the operations of that branch.
    pub ops: Vec<OpAnswer>,
}

/// Response to one operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum OpAnswer {
    /// Response to a range request.
    Range(RangeAnswer),
    /// Response to a put: its revision and the previous pair.
    Put(i64, Option<KeyValue>),
    /// Response to a deletion: the revision, the number of keys and the previous pairs.
    Delete(i64, i64, Vec<KeyValue>),
    /// Response to a nested transaction: true if its success branch ran, and the responses to the operations.
    Txn(bool, Vec<OpAnswer>),
    /// Response to an operation without a request.
    Empty,
}

/// Reason why a request is rejected, as far as the log determines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(
    missing_docs,
    reason = "each is one line of the table of errors, under its name there"
)]
pub enum Refusal {
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    TtlTooLarge,
    Compacted,
    FutureRevision,
    NoSpace,
    Corrupt,
    UserEmpty,
    RoleEmpty,
    PermissionNotGiven,
    InvalidAuthMgmt,
    NoPasswordUser,
    AuthFailed,
    AuthNotEnabled,
    InvalidAuthToken,
    AuthOldRevision,
    PermissionDenied,
    RootUserNotExist,
    RootRoleNotExist,
    UserAlreadyExist,
    UserNotFound,
    RoleAlreadyExist,
    RoleNotFound,
    RoleNotGranted,
    PermissionNotGranted,
    MemberNotFound,
    MemberExists,
    PeerUrlExists,
    NotLearner,
    TooManyLearners,
}

impl Answer {
    /// Returns the revision of the store in the response, if it has one.
    pub fn revision(&self) -> Option<i64> {
        match self {
            Self::Put { revision, .. }
            | Self::Delete { revision, .. }
            | Self::Txn(TxnAnswer { revision, .. })
            | Self::Compaction(revision)
            | Self::Revoke(revision)
            | Self::Auth { revision, .. } => Some(*revision),
            Self::Grant { .. } | Self::Alarms(_) | Self::Members(_) | Self::Done => None,
        }
    }
}
