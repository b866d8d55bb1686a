//! Errors of submissions, grouped by what the caller does next.

use quorate_proto::MemberId;

use crate::ChangeError;

/// Error that is returned to a caller. The API server has its own texts for clients.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The key-value store rejected the request: bad request, compacted, future revision, key or lease not found.
    #[error("{0}")]
    Mvcc(#[from] quorate_mvcc::Error),
    /// The lessor rejected the request.
    #[error("{0}")]
    Lease(#[from] quorate_lease::Error),
    /// Authentication or authorization failed.
    #[error("{0}")]
    Auth(#[from] quorate_auth::Error),
    /// Too many requests wait, or the member applies or flushes entries too slowly. Nothing was proposed; retry later.
    #[error("too many requests")]
    TooManyRequests,
    /// The encoded request exceeds the size limit. Nothing was proposed.
    #[error("request is too large")]
    RequestTooLarge,
    /// The quota is used up, or a NOSPACE alarm is active. If only the check at apply failed, the request was applied.
    #[error("no space")]
    NoSpace,
    /// The request was applied, but its response would need too much memory.
    #[error("the request was applied, but its response is too large")]
    AnswerTooLarge,
    /// A CORRUPT alarm is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// The request timed out. It may still be applied.
    #[error("request timed out")]
    Timeout,
    /// The request timed out, and the leader was lost at that time. The request may still be applied.
    #[error("request timed out, possibly due to previous leader failure")]
    TimeoutLeaderFail,
    /// The request timed out while this member was disconnected from the quorum. It may still be applied.
    #[error("request timed out, possibly due to connection lost")]
    TimeoutConnectionLost,
    /// The applied index did not catch up in time.
    #[error("request timed out, waiting for the applied index took too long")]
    TimeoutWaitApplied,
    /// The proposal waited for a leader or for a flush until its deadline. It is never applied.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// The leader changed while a read waited.
    #[error("leader changed")]
    LeaderChanged,
    /// Only the leader can answer this request. `leader` is 0 if none is known. If it is this member, the member is not
    /// ready yet: retry shortly.
    #[error("not leader")]
    NotLeader {
        /// Id of the leader.
        leader: MemberId,
    },
    /// The requested member cannot lead.
    #[error("bad leader transferee")]
    BadLeaderTransferee,
    /// The leader transfer timed out.
    #[error("request timed out, leader transfer took too long")]
    TimeoutLeaderTransfer,
    /// The member change was rejected.
    #[error("{0}")]
    Membership(#[source] ChangeError),
    /// Too few voters have ever started for the change to be safe.
    #[error("re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    /// Too few voters have been connected long enough for the change to be safe.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// The learner lacks too many entries to be promoted.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// The target version of the downgrade is malformed.
    #[error("wrong downgrade target version format")]
    WrongDowngradeVersion,
    /// The cluster version is not decided yet.
    #[error("cluster version not found during downgrade")]
    ClusterVersionUnavailable,
    /// A cluster can be downgraded by only one minor version.
    #[error("invalid downgrade target version")]
    InvalidDowngradeTarget,
    /// A downgrade is in progress.
    #[error("cluster has a downgrade job in progress")]
    DowngradeInProcess,
    /// Raft dropped the proposal.
    #[error("raft proposal dropped")]
    ProposalDropped,
    /// The leader could not confirm its leadership before a lease renewal.
    #[error("not a primary lessor")]
    NotPrimaryLessor,
    /// The member is a shadow, and has no other members.
    #[error("cannot add members to a shadow; run `quoratectl shadow promote` first")]
    Shadow,
    /// The member is stopping.
    #[error("server stopped")]
    Stopped,
    /// A path no longer leads to the member's files.
    #[error("this member's files were deleted, moved or hidden by a mount")]
    Suspended,
    /// The same, and other members may serve the request, which was not executed.
    #[error("this member has no files; use another one")]
    Superseded,
}

impl Error {
    /// Returns true for `NoSpace` and `AnswerTooLarge`. The request may have been applied despite them, and other
    /// members may not get the same error.
    pub(crate) fn is_rejection_after_apply(&self) -> bool {
        matches!(self, Self::NoSpace | Self::AnswerTooLarge)
    }

    /// Returns true if this member must stop applying entries, because its state in memory may no longer match the log.
    pub(crate) fn is_fatal(&self) -> bool {
        use quorate_auth::Error as Auth;
        use quorate_lease::Error as Lease;
        use quorate_mvcc::Error as Mvcc;
        match self {
            Self::Mvcc(e) => matches!(
                e,
                Mvcc::Corrupt { .. } | Mvcc::CorruptMeta { .. } | Mvcc::Poisoned | Mvcc::Backend(_)
            ),
            Self::Lease(e) => matches!(e, Lease::Backend(_) | Lease::Poisoned),
            Self::Auth(e) => matches!(e, Auth::Backend(_) | Auth::Poisoned),
            _ => false,
        }
    }
}
