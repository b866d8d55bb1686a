//! Conversion of the errors of a member's crates to gRPC statuses.
use super::{Code, Status};

impl From<quorate_core::Error> for Status {
    fn from(error: quorate_core::Error) -> Self {
        use quorate_core::Error;
        match error {
            Error::Mvcc(e) => e.into(),
            Error::Lease(e) => e.into(),
            Error::Auth(e) => e.into(),
            Error::TooManyRequests => Self::REQUEST_TOO_MANY_REQUESTS,
            Error::RequestTooLarge => Self::REQUEST_TOO_LARGE,
            Error::NoSpace => Self::NO_SPACE,
            Error::AnswerTooLarge => Self::APPLIED_ANSWER_TOO_LARGE,
            Error::Corrupt => Self::CORRUPT,
            Error::Timeout => Self::TIMEOUT,
            Error::TimeoutLeaderFail => Self::TIMEOUT_DUE_TO_LEADER_FAIL,
            Error::TimeoutConnectionLost => Self::TIMEOUT_DUE_TO_CONNECTION_LOST,
            Error::TimeoutWaitApplied => Self::TIMEOUT_WAIT_APPLIED_INDEX,
            Error::DeadlineExceeded => Self::CONTEXT_DEADLINE_EXCEEDED,
            Error::NoLeader => Self::NO_LEADER,
            Error::LeaderChanged => Self::LEADER_CHANGED,
            Error::NotLeader { .. } => Self::NOT_LEADER,
            Error::TimeoutLeaderTransfer => Self::new(
                Code::Unknown,
                "etcdserver: request timed out, leader transfer took too long",
            ),
            Error::Membership(e) => e.into(),
            Error::NotEnoughStarted => Self::MEMBER_NOT_ENOUGH_STARTED,
            Error::Unhealthy => Self::UNHEALTHY,
            Error::LearnerNotReady => Self::LEARNER_NOT_READY,
            Error::WrongDowngradeVersion => Self::WRONG_DOWNGRADE_VERSION_FORMAT,
            Error::ClusterVersionUnavailable => Self::CLUSTER_VERSION_UNAVAILABLE,
            Error::InvalidDowngradeTarget => Self::INVALID_DOWNGRADE_TARGET_VERSION,
            Error::DowngradeInProcess => Self::DOWNGRADE_IN_PROCESS,
            Error::BadLeaderTransferee => Self::BAD_LEADER_TRANSFEREE,
            Error::ProposalDropped => Self::PROPOSAL_DROPPED,
            Error::NotPrimaryLessor => Self::NOT_PRIMARY_LESSOR,
            Error::Stopped => Self::STOPPED,
            Error::Suspended => Self::new(
                Code::Unavailable,
                format!("etcdserver: {}", Error::Suspended),
            ),
            Error::Superseded => Self::BEHIND,
            // Errors without an entry in the table are sent with their own text, as in etcd.
            other => Self::new(Code::Unknown, other.to_string()),
        }
    }
}

impl From<quorate_core::ChangeError> for Status {
    fn from(error: quorate_core::ChangeError) -> Self {
        use quorate_core::ChangeError;
        match error {
            ChangeError::IdRemoved | ChangeError::IdNotFound => Self::MEMBER_NOT_FOUND,
            ChangeError::IdExists => Self::MEMBER_EXIST,
            ChangeError::PeerUrlExists => Self::PEER_URL_EXIST,
            ChangeError::NotLearner => Self::MEMBER_NOT_LEARNER,
            ChangeError::TooManyLearners => Self::TOO_MANY_LEARNERS,
            other => Self::new(Code::Unknown, other.to_string()),
        }
    }
}

impl From<quorate_mvcc::Error> for Status {
    fn from(error: quorate_mvcc::Error) -> Self {
        use quorate_mvcc::Error;
        match error {
            Error::EmptyKey => Self::EMPTY_KEY,
            Error::KeyNotFound => Self::KEY_NOT_FOUND,
            Error::ValueProvided => Self::VALUE_PROVIDED,
            Error::LeaseProvided => Self::LEASE_PROVIDED,
            Error::TooManyOps => Self::TOO_MANY_OPS,
            Error::DuplicateKey => Self::DUPLICATE_KEY,
            Error::InvalidSortOption => Self::INVALID_SORT_OPTION,
            Error::StreamSortOrder => Self::RANGE_STREAM_SORT,
            Error::StreamRevisionFilter => Self::RANGE_STREAM_FILTER,
            Error::LeaseNotFound => Self::LEASE_NOT_FOUND,
            Error::Compacted => Self::COMPACTED,
            Error::FutureRevision => Self::FUTURE_REV,
            Error::TooLarge => Self::UNREAD_ANSWERS,
            // Another member may be able to read it.
            Error::Backend(_) => Self::new(Code::Unavailable, error.to_string()),
            other => Self::new(Code::Unknown, other.to_string()),
        }
    }
}

impl From<quorate_lease::Error> for Status {
    fn from(error: quorate_lease::Error) -> Self {
        use quorate_lease::Error;
        match error {
            Error::TtlTooLarge => Self::LEASE_TTL_TOO_LARGE,
            Error::Exists => Self::LEASE_EXIST,
            Error::NotFound | Error::Expired => Self::LEASE_NOT_FOUND,
            Error::NotPrimary => Self::NOT_PRIMARY_LESSOR,
            other => Self::new(Code::Unknown, other.to_string()),
        }
    }
}

impl From<quorate_auth::Error> for Status {
    fn from(error: quorate_auth::Error) -> Self {
        use quorate_auth::Error;
        match error {
            Error::UserEmpty => Self::USER_EMPTY,
            Error::RoleEmpty => Self::ROLE_EMPTY,
            Error::PermissionNotGiven => Self::PERMISSION_NOT_GIVEN,
            Error::InvalidAuthMgmt => Self::INVALID_AUTH_MGMT,
            Error::PasswordTooLong => Self::PASSWORD_TOO_LONG,
            Error::NoPasswordUser => Self::NO_PASSWORD_USER,
            Error::AuthFailed => Self::AUTH_FAILED,
            Error::AuthNotEnabled => Self::AUTH_NOT_ENABLED,
            Error::InvalidAuthToken | Error::InvalidJwt { .. } => Self::INVALID_AUTH_TOKEN,
            Error::AuthOldRevision => Self::AUTH_OLD_REVISION,
            Error::PermissionDenied => Self::PERMISSION_DENIED,
            Error::RootUserNotExist => Self::ROOT_USER_NOT_EXIST,
            Error::RootRoleNotExist => Self::ROOT_ROLE_NOT_EXIST,
            Error::UserAlreadyExist => Self::USER_ALREADY_EXIST,
            Error::UserNotFound => Self::USER_NOT_FOUND,
            Error::RoleAlreadyExist => Self::ROLE_ALREADY_EXIST,
            Error::RoleNotFound => Self::ROLE_NOT_FOUND,
            Error::RoleNotGranted => Self::ROLE_NOT_GRANTED,
            Error::PermissionNotGranted => Self::PERMISSION_NOT_GRANTED,
            other => Self::new(Code::Unknown, other.to_string()),
        }
    }
}
