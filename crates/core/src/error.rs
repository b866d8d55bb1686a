//! Errors of submissions, grouped by what the caller does next.
use std::fmt;

use quorate_proto::MemberId;

use crate::ChangeError;

/// Error that is returned to a caller. The API server has its own texts for clients.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The key-value store rejected the request: bad request, compacted, future revision, key or lease not found.
    Mvcc(quorate_mvcc::Error),
    /// The lessor rejected the request.
    Lease(quorate_lease::Error),
    /// Authentication or authorization failed.
    Auth(quorate_auth::Error),
    /// Too many requests wait, or the member applies or flushes entries too slowly. Nothing was proposed; retry later.
    TooManyRequests,
    /// The encoded request exceeds the size limit. Nothing was proposed.
    RequestTooLarge,
    /// The quota is used up, or a NOSPACE alarm is active. If only the check at apply failed, the request was applied.
    NoSpace,
    /// The request was applied, but its response would need too much memory.
    AnswerTooLarge,
    /// A CORRUPT alarm is active.
    Corrupt,
    /// The request timed out. It may still be applied.
    Timeout,
    /// The request timed out, and the leader was lost at that time. The request may still be applied.
    TimeoutLeaderFail,
    /// The request timed out while this member was disconnected from the quorum. It may still be applied.
    TimeoutConnectionLost,
    /// The applied index did not catch up in time.
    TimeoutWaitApplied,
    /// The proposal waited for a leader or for a flush until its deadline. It is never applied.
    DeadlineExceeded,
    /// No leader is known.
    NoLeader,
    /// The leader changed while a read waited.
    LeaderChanged,
    /// Only the leader can answer this request. `leader` is 0 if none is known. If it is this member, the member is not
    /// ready yet: retry shortly.
    NotLeader {
        /// Id of the leader.
        leader: MemberId,
    },
    /// The requested member cannot lead.
    BadLeaderTransferee,
    /// The leader transfer timed out.
    TimeoutLeaderTransfer,
    /// The member change was rejected.
    Membership(ChangeError),
    /// Too few voters have ever started for the change to be safe.
    NotEnoughStarted,
    /// Too few voters have been connected long enough for the change to be safe.
    Unhealthy,
    /// The learner lacks too many entries to be promoted.
    LearnerNotReady,
    /// The target version of the downgrade is malformed.
    WrongDowngradeVersion,
    /// The cluster version is not decided yet.
    ClusterVersionUnavailable,
    /// A cluster can be downgraded by only one minor version.
    InvalidDowngradeTarget,
    /// A downgrade is in progress.
    DowngradeInProcess,
    /// Raft dropped the proposal.
    ProposalDropped,
    /// The leader could not confirm its leadership before a lease renewal.
    NotPrimaryLessor,
    /// The member is stopping.
    Stopped,
}

impl Error {
    /// Returns true for `NoSpace` and `AnswerTooLarge`. The request may have been applied despite them, and other
    /// members may not get the same error.
    pub(crate) fn is_rejection_after_apply(&self) -> bool {
        matches!(self, Self::NoSpace | Self::AnswerTooLarge)
    }

    /// Returns true if this member must stop applying entries, because its state in memory may no longer match the log.
    pub(crate) fn is_fatal(&self) -> bool {
        use quorate_mvcc::Error as Mvcc;
        match self {
            Self::Mvcc(e) => matches!(
                e,
                Mvcc::Corrupt { .. } | Mvcc::CorruptMeta { .. } | Mvcc::Poisoned | Mvcc::Backend(_)
            ),
            Self::Lease(e) => matches!(e, quorate_lease::Error::Backend(_)),
            Self::Auth(e) => matches!(e, quorate_auth::Error::Backend(_)),
            _ => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mvcc(e) => return e.fmt(f),
            Self::Lease(e) => return e.fmt(f),
            Self::Auth(e) => return e.fmt(f),
            Self::TooManyRequests => "too many requests",
            Self::RequestTooLarge => "request is too large",
            Self::NoSpace => "no space",
            Self::AnswerTooLarge => "the request was applied, but its answer is too large",
            Self::Corrupt => "corrupt cluster",
            Self::Timeout => "request timed out",
            Self::TimeoutLeaderFail => "request timed out, possibly due to previous leader failure",
            Self::TimeoutConnectionLost => "request timed out, possibly due to connection lost",
            Self::TimeoutWaitApplied => {
                "request timed out, waiting for the applied index took too long"
            }
            Self::DeadlineExceeded => "context deadline exceeded",
            Self::NoLeader => "no leader",
            Self::LeaderChanged => "leader changed",
            Self::NotLeader { .. } => "not leader",
            Self::BadLeaderTransferee => "bad leader transferee",
            Self::TimeoutLeaderTransfer => "request timed out, leader transfer took too long",
            Self::Membership(e) => return e.fmt(f),
            Self::NotEnoughStarted => "re-configuration failed due to not enough started members",
            Self::Unhealthy => "unhealthy cluster",
            Self::LearnerNotReady => {
                "can only promote a learner member which is in sync with leader"
            }
            Self::WrongDowngradeVersion => "wrong downgrade target version format",
            Self::ClusterVersionUnavailable => "cluster version not found during downgrade",
            Self::InvalidDowngradeTarget => "invalid downgrade target version",
            Self::DowngradeInProcess => "cluster has a downgrade job in progress",
            Self::ProposalDropped => "raft proposal dropped",
            Self::NotPrimaryLessor => "not a primary lessor",
            Self::Stopped => "server stopped",
        })
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Mvcc(e) => Some(e),
            Self::Lease(e) => Some(e),
            Self::Auth(e) => Some(e),
            Self::Membership(e) => Some(e),
            _ => None,
        }
    }
}

impl From<quorate_mvcc::Error> for Error {
    fn from(e: quorate_mvcc::Error) -> Self {
        Self::Mvcc(e)
    }
}

impl From<quorate_lease::Error> for Error {
    fn from(e: quorate_lease::Error) -> Self {
        Self::Lease(e)
    }
}

impl From<quorate_auth::Error> for Error {
    fn from(e: quorate_auth::Error) -> Self {
        Self::Auth(e)
    }
}
