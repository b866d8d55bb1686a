//! gRPC codes and texts of all errors that a client can see, in one table, and the conversion of the lower crates'
//! errors.
//!
//! Clients recognise errors by their text, so the texts are etcd's, byte for byte.
use std::borrow::Cow;
use std::fmt;

#[cfg(feature = "member")]
mod convert;

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[expect(missing_docs, reason = "gRPC's own names say what there is to say")]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// All codes, in the order of their numbers.
    pub const ALL: [Code; 17] = [
        Self::Ok,
        Self::Canceled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// Returns the number of the code, as in the `grpc-status` trailer.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns the number of the code as text.
    pub fn text(self) -> &'static str {
        const TEXTS: [&str; 17] = [
            "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15",
            "16",
        ];
        TEXTS[usize::from(self.number())]
    }

    /// Returns the name of the code in grpc-go and in the metrics label `grpc_code`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Canceled => "Canceled",
            Self::Unknown => "Unknown",
            Self::InvalidArgument => "InvalidArgument",
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::PermissionDenied => "PermissionDenied",
            Self::ResourceExhausted => "ResourceExhausted",
            Self::FailedPrecondition => "FailedPrecondition",
            Self::Aborted => "Aborted",
            Self::OutOfRange => "OutOfRange",
            Self::Unimplemented => "Unimplemented",
            Self::Internal => "Internal",
            Self::Unavailable => "Unavailable",
            Self::DataLoss => "DataLoss",
            Self::Unauthenticated => "Unauthenticated",
        }
    }
}

/// Error of a failed call: code and text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    code: Code,
    message: Cow<'static, str>,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Creates a status with a static text; usable in constants.
    pub const fn fixed(code: Code, message: &'static str) -> Self {
        Self {
            code,
            message: Cow::Borrowed(message),
        }
    }

    /// Returns the code.
    pub fn code(&self) -> Code {
        self.code
    }

    /// Returns the text.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Status {
    /// Formats the status like Go's gRPC errors. Rejected watches report their reason in this format.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "rpc error: code = {} desc = {}",
            self.code.name(),
            self.message
        )
    }
}

impl std::error::Error for Status {}

/// Named errors of etcd.
///
/// Source: etcd v3.7.1 api/v3rpc/rpctypes/error.go, server/etcdserver/api/v3rpc/util.go.
impl Status {
    /// `etcdserver: key is not provided`
    pub const EMPTY_KEY: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: key is not provided");
    /// `etcdserver: key not found`
    pub const KEY_NOT_FOUND: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: key not found");
    /// `etcdserver: value is provided`
    pub const VALUE_PROVIDED: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: value is provided");
    /// `etcdserver: lease is provided`
    pub const LEASE_PROVIDED: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: lease is provided");
    /// `etcdserver: too many operations in txn request`
    pub const TOO_MANY_OPS: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: too many operations in txn request",
    );
    /// `etcdserver: duplicate key given in txn request`
    pub const DUPLICATE_KEY: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: duplicate key given in txn request",
    );
    /// `etcdserver: invalid client api version`
    pub const INVALID_CLIENT_API_VERSION: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: invalid client api version",
    );
    /// `etcdserver: invalid sort option`
    pub const INVALID_SORT_OPTION: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: invalid sort option");
    /// `etcdserver: mvcc: required revision has been compacted`
    pub const COMPACTED: Status = Status::fixed(
        Code::OutOfRange,
        "etcdserver: mvcc: required revision has been compacted",
    );
    /// `etcdserver: mvcc: required revision is a future revision`
    pub const FUTURE_REV: Status = Status::fixed(
        Code::OutOfRange,
        "etcdserver: mvcc: required revision is a future revision",
    );
    /// `etcdserver: mvcc: database space exceeded`
    pub const NO_SPACE: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: mvcc: database space exceeded",
    );
    /// `etcdserver: requested lease not found`
    pub const LEASE_NOT_FOUND: Status =
        Status::fixed(Code::NotFound, "etcdserver: requested lease not found");
    /// `etcdserver: lease already exists`
    pub const LEASE_EXIST: Status =
        Status::fixed(Code::FailedPrecondition, "etcdserver: lease already exists");
    /// `etcdserver: too large lease TTL`
    pub const LEASE_TTL_TOO_LARGE: Status =
        Status::fixed(Code::OutOfRange, "etcdserver: too large lease TTL");
    /// `etcdserver: watch canceled`
    pub const WATCH_CANCELED: Status = Status::fixed(Code::Canceled, "etcdserver: watch canceled");
    /// `etcdserver: member ID already exist`
    pub const MEMBER_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: member ID already exist",
    );
    /// `etcdserver: Peer URLs already exists`
    pub const PEER_URL_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: Peer URLs already exists",
    );
    /// `etcdserver: re-configuration failed due to not enough started members`. etcd defines it as FailedPrecondition
    /// but sends Unknown.
    pub const MEMBER_NOT_ENOUGH_STARTED: Status = Status::fixed(
        Code::Unknown,
        "etcdserver: re-configuration failed due to not enough started members",
    );
    /// `etcdserver: given member URLs are invalid`
    pub const MEMBER_BAD_URLS: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: given member URLs are invalid",
    );
    /// `etcdserver: member not found`
    pub const MEMBER_NOT_FOUND: Status =
        Status::fixed(Code::NotFound, "etcdserver: member not found");
    /// `etcdserver: can only promote a learner member`
    pub const MEMBER_NOT_LEARNER: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member",
    );
    /// `etcdserver: can only promote a learner member which is in sync with leader`
    pub const LEARNER_NOT_READY: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader",
    );
    /// `etcdserver: too many learner members in cluster`
    pub const TOO_MANY_LEARNERS: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: too many learner members in cluster",
    );
    /// `etcdserver: request is too large`
    pub const REQUEST_TOO_LARGE: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: request is too large");
    /// `etcdserver: too many requests`. etcd defines it as ResourceExhausted but sends Unknown.
    pub const REQUEST_TOO_MANY_REQUESTS: Status =
        Status::fixed(Code::Unknown, "etcdserver: too many requests");
    /// `etcdserver: root user does not exist`
    pub const ROOT_USER_NOT_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: root user does not exist",
    );
    /// `etcdserver: root user does not have root role`
    pub const ROOT_ROLE_NOT_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: root user does not have root role",
    );
    /// `etcdserver: user name already exists`
    pub const USER_ALREADY_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: user name already exists",
    );
    /// `etcdserver: user name is empty`
    pub const USER_EMPTY: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: user name is empty");
    /// `etcdserver: user name not found`
    pub const USER_NOT_FOUND: Status =
        Status::fixed(Code::FailedPrecondition, "etcdserver: user name not found");
    /// `etcdserver: role name already exists`
    pub const ROLE_ALREADY_EXIST: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: role name already exists",
    );
    /// `etcdserver: role name not found`
    pub const ROLE_NOT_FOUND: Status =
        Status::fixed(Code::FailedPrecondition, "etcdserver: role name not found");
    /// `etcdserver: role name is empty`
    pub const ROLE_EMPTY: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: role name is empty");
    /// `etcdserver: authentication failed, invalid user ID or password`
    pub const AUTH_FAILED: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: authentication failed, invalid user ID or password",
    );
    /// `etcdserver: permission not given`
    pub const PERMISSION_NOT_GIVEN: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: permission not given");
    /// `etcdserver: permission denied`
    pub const PERMISSION_DENIED: Status =
        Status::fixed(Code::PermissionDenied, "etcdserver: permission denied");
    /// `etcdserver: role is not granted to the user`
    pub const ROLE_NOT_GRANTED: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: role is not granted to the user",
    );
    /// `etcdserver: permission is not granted to the role`
    pub const PERMISSION_NOT_GRANTED: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: permission is not granted to the role",
    );
    /// `etcdserver: authentication is not enabled`
    pub const AUTH_NOT_ENABLED: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: authentication is not enabled",
    );
    /// `etcdserver: invalid auth token`
    pub const INVALID_AUTH_TOKEN: Status =
        Status::fixed(Code::Unauthenticated, "etcdserver: invalid auth token");
    /// `etcdserver: invalid auth management`
    pub const INVALID_AUTH_MGMT: Status =
        Status::fixed(Code::InvalidArgument, "etcdserver: invalid auth management");
    /// `etcdserver: revision of auth store is old`
    pub const AUTH_OLD_REVISION: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: revision of auth store is old",
    );
    /// `etcdserver: no leader`
    pub const NO_LEADER: Status = Status::fixed(Code::Unavailable, "etcdserver: no leader");
    /// `etcdserver: not leader`
    pub const NOT_LEADER: Status =
        Status::fixed(Code::FailedPrecondition, "etcdserver: not leader");
    /// `etcdserver: leader changed`
    pub const LEADER_CHANGED: Status =
        Status::fixed(Code::Unavailable, "etcdserver: leader changed");
    /// `etcdserver: server stopped`
    pub const STOPPED: Status = Status::fixed(Code::Unavailable, "etcdserver: server stopped");
    /// Refusal after which etcd's client repeats even a write at its next endpoint. The request was not applied.
    pub const BEHIND: Status = Status::fixed(Code::Unavailable, "there is no connection available");
    /// Refusal of a write by a shadow. No client repeats a call with this code.
    pub const SHADOW: Status = Status::fixed(
        Code::FailedPrecondition,
        "this member is a shadow and is read-only; send writes to its source, which `quoratectl shadow status` shows",
    );
    /// `etcdserver: request timed out`
    pub const TIMEOUT: Status = Status::fixed(Code::Unavailable, "etcdserver: request timed out");
    /// `etcdserver: request timed out, possibly due to previous leader failure`
    pub const TIMEOUT_DUE_TO_LEADER_FAIL: Status = Status::fixed(
        Code::Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure",
    );
    /// `etcdserver: request timed out, possibly due to connection lost`
    pub const TIMEOUT_DUE_TO_CONNECTION_LOST: Status = Status::fixed(
        Code::Unavailable,
        "etcdserver: request timed out, possibly due to connection lost",
    );
    /// `etcdserver: request timed out, waiting for the applied index took too long`
    pub const TIMEOUT_WAIT_APPLIED_INDEX: Status = Status::fixed(
        Code::Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long",
    );
    /// `etcdserver: unhealthy cluster`
    pub const UNHEALTHY: Status = Status::fixed(Code::Unavailable, "etcdserver: unhealthy cluster");
    /// `etcdserver: corrupt cluster`
    pub const CORRUPT: Status = Status::fixed(Code::DataLoss, "etcdserver: corrupt cluster");
    /// `etcdserver: rpc not supported for learner`
    pub const NOT_SUPPORTED_FOR_LEARNER: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: rpc not supported for learner",
    );
    /// `etcdserver: bad leader transferee`
    pub const BAD_LEADER_TRANSFEREE: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: bad leader transferee",
    );
    /// `etcdserver: wrong downgrade target version format`
    pub const WRONG_DOWNGRADE_VERSION_FORMAT: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: wrong downgrade target version format",
    );
    /// `etcdserver: invalid downgrade target version`
    pub const INVALID_DOWNGRADE_TARGET_VERSION: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: invalid downgrade target version",
    );
    /// `etcdserver: cluster version not found during downgrade`
    pub const CLUSTER_VERSION_UNAVAILABLE: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: cluster version not found during downgrade",
    );
    /// `etcdserver: cluster has a downgrade job in progress`
    pub const DOWNGRADE_IN_PROCESS: Status = Status::fixed(
        Code::FailedPrecondition,
        "etcdserver: cluster has a downgrade job in progress",
    );
    /// `etcdserver: context deadline exceeded`
    pub const DEADLINE_EXCEEDED: Status = Status::fixed(
        Code::DeadlineExceeded,
        "etcdserver: context deadline exceeded",
    );

    /// Status of a call whose deadline has passed, or of a write that found no leader in time.
    pub const CONTEXT_DEADLINE_EXCEEDED: Status =
        Status::fixed(Code::DeadlineExceeded, "context deadline exceeded");
    /// Status of a call whose client went away.
    pub const CONTEXT_CANCELED: Status = Status::fixed(Code::Canceled, "context canceled");
    /// Status of a proposal that raft rejected.
    pub const PROPOSAL_DROPPED: Status = Status::fixed(Code::Unknown, "raft proposal dropped");
    /// Status of a lease renewal on a member that is not the leader.
    pub const NOT_PRIMARY_LESSOR: Status = Status::fixed(Code::Unknown, "not a primary lessor");
    /// Status of a login with a password by a user that has none.
    pub const NO_PASSWORD_USER: Status = Status::fixed(
        Code::Unknown,
        "auth: authentication failed, password was given for no password user",
    );
    /// Status of a password that is too long for bcrypt.
    pub const PASSWORD_TOO_LONG: Status =
        Status::fixed(Code::Unknown, "bcrypt: password length exceeds 72 bytes");
    /// Status of a wait for a lock whose key was deleted, usually with its lease.
    pub const SESSION_EXPIRED: Status = Status::fixed(Code::Unknown, "mutex: session is expired");
    /// Status of a request to an election without a leader.
    pub const NO_ELECTED_LEADER: Status = Status::fixed(Code::Unknown, "election: no leader");
    /// Status of a request that only the leader of an election may make.
    pub const NOT_ELECTED: Status = Status::fixed(Code::Unknown, "election: not leader");
    /// Status of a request that does not name the leader of the election.
    pub const MISSING_LEADER_KEY: Status =
        Status::fixed(Code::Unknown, "\"leader\" field must be provided");
    /// Status of a streamed range with a sort order other than by key.
    pub const RANGE_STREAM_SORT: Status = Status::fixed(
        Code::Unimplemented,
        "RangeStream does not support custom sort orders",
    );
    /// Status of a streamed range with revision filters.
    pub const RANGE_STREAM_FILTER: Status = Status::fixed(
        Code::Unimplemented,
        "RangeStream does not support revision filters",
    );
    /// Status of a health check for an unknown service.
    pub const UNKNOWN_HEALTH_SERVICE: Status = Status::fixed(Code::NotFound, "unknown service");
    /// Status of a call that ended without its request message.
    pub const NO_REQUEST: Status = Status::fixed(
        Code::Internal,
        "cardinality violation: received no request message from non-client-streaming RPC",
    );
    /// Status of a call with several request messages where only one is allowed.
    pub const MANY_REQUESTS: Status = Status::fixed(
        Code::Internal,
        "cardinality violation: received multiple request messages for non-client-streaming RPC",
    );
    /// Status of a call rejected because its client has stopped sending it while others wait for its memory.
    pub const UNFINISHED_REQUESTS: Status =
        Status::fixed(Code::ResourceExhausted, "etcdserver: too many requests");

    /// Status of a read rejected because unread large responses use up their memory limit.
    pub const UNREAD_ANSWERS: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: too many large answers wait to be read",
    );
    /// Status of a read whose response exceeds the memory limit of one response.
    pub const ANSWER_TOO_LARGE: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: the answer is too large, ask for it in parts",
    );
    /// Status of a write that was rejected because its response would be too large.
    pub const ANSWER_WOULD_BE_TOO_LARGE: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: the answer would be too large, nothing was changed",
    );
    /// Status of a write that was applied although its response is too large to send.
    pub const APPLIED_ANSWER_TOO_LARGE: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: the request was applied, but its answer is too large",
    );
    /// Status of a request that would examine more keys than one request may.
    pub const READS_TOO_MUCH: Status = Status::fixed(
        Code::ResourceExhausted,
        "etcdserver: the request would read too much, nothing was changed",
    );
    /// Status of a transaction that would crash the members of etcd that apply it.
    pub const PUT_OF_DELETED_KEY: Status = Status::fixed(
        Code::InvalidArgument,
        "etcdserver: key not found: the transaction deletes a key and then puts it with ignore_value or ignore_lease",
    );
    /// Status of a call rejected because its connection thread has too many calls in progress.
    pub const TOO_MANY_STREAMS: Status =
        Status::fixed(Code::ResourceExhausted, "etcdserver: too many requests");

    /// Creates the status of a call to a method that this server does not have.
    pub fn unknown_method(service: &str, method: &str) -> Self {
        Self::new(
            Code::Unimplemented,
            format!("unknown method {method} for service {service}"),
        )
    }
}

impl From<quorate_proto::DecodeError> for Status {
    fn from(error: quorate_proto::DecodeError) -> Self {
        use quorate_proto::DecodeError;
        let prefix = match error {
            DecodeError::Malformed | DecodeError::TooDeep => "proto: ",
            DecodeError::NotUtf8 => "",
        };
        let text = format!("grpc: error unmarshalling request: {prefix}{error}");
        Self::new(Code::Internal, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_grpc_numbers_and_names() {
        for (number, code) in Code::ALL.iter().enumerate() {
            assert_eq!(usize::from(code.number()), number);
            assert_eq!(code.text(), number.to_string());
            assert_eq!(
                code.name(),
                if number == 0 {
                    "OK".to_owned()
                } else {
                    format!("{code:?}")
                }
            );
        }
    }

    #[test]
    fn too_many_requests_and_not_enough_started_have_code_unknown() {
        assert_eq!(Status::REQUEST_TOO_MANY_REQUESTS.code(), Code::Unknown);
        assert_eq!(Status::MEMBER_NOT_ENOUGH_STARTED.code(), Code::Unknown);
    }

    #[test]
    fn displayed_status_matches_go_error_text() {
        assert_eq!(
            Status::PERMISSION_DENIED.to_string(),
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        );
    }
}
