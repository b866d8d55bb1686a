//! The raft loop of a member whose paths no longer lead to its files. `core/src/member/suspension.rs` lists what it still serves.
use quorate_core::{FailureKind, ReplySink};

use super::RaftLoop;
use crate::error::{ExitReason, Failure};

impl<O: ReplySink> RaftLoop<O> {
    /// Suspends the member because its files are no longer at their paths, and logs the `cause` unless it is suspended
    /// already.
    pub(super) fn handle_files_lost(&mut self, cause: String) {
        if self.member.status().suspension().is_none() {
            tracing::error!(
                error = cause,
                "this member's files were deleted, moved or hidden by a mount, so it accepts no writes; put them back, or run \
                 `quoratectl snapshot save` before you stop it"
            );
        }
        self.member.suspend(cause);
    }

    /// Resumes the member. Returns the reason to exit instead, if a write has failed meanwhile.
    pub(super) fn handle_files_found(&mut self) -> Option<ExitReason> {
        if let Some(failure) = self.postponed_failure.take() {
            return Some(ExitReason::Fatal(failure));
        }
        if self.member.status().suspension().is_some() {
            tracing::warn!("this member's files are back, and it accepts writes again");
            self.member.resume();
        }
        None
    }

    /// Returns the reason to exit after a failure of the member or of a disk thread. If the member's files are lost, it
    /// suspends the member instead, and postpones the failure until they are back: the loss may be the cause of the
    /// failure, and an exit would close the last handles of deleted files, and so destroy their data.
    pub(super) fn handle_failure(&mut self, failure: Failure) -> Option<ExitReason> {
        if let Failure::Member(kind, _) = &failure
            && !can_postpone(*kind)
        {
            return Some(ExitReason::Fatal(failure));
        }
        let Some(cause) = self.path_check.find_loss() else {
            return Some(ExitReason::Fatal(failure));
        };
        self.handle_files_lost(cause);
        tracing::error!(error = %failure, "this member must be restarted before it accepts writes again");
        // A failed append is never overwritten, because `has_failed_append` must stay true.
        if !self.has_failed_append() {
            self.postponed_failure = Some(failure);
        }
        None
    }

    /// Returns the reason to exit after this member's removal. If its files are lost, it exits only if it has applied
    /// that removal, which proves that a quorum has its log. Otherwise it stays suspended: a peer that was forced on
    /// older data also reports a removal, so the open files may be the last copy of some writes.
    pub(super) fn handle_removal(&mut self) -> Option<ExitReason> {
        let has_applied_removal = self.removed_ms.is_some();
        if has_applied_removal {
            return Some(ExitReason::Removed);
        }
        if self.is_removal_postponed && self.member.status().suspension().is_some() {
            return None;
        }
        let Some(cause) = self.path_check.find_loss() else {
            return Some(ExitReason::Removed);
        };
        self.handle_files_lost(cause);
        tracing::error!(
            "a peer reports that this member was removed, but it keeps running because its open files may have newer data; \
             stop it if the cluster has all writes"
        );
        self.is_removal_postponed = true;
        None
    }

    /// Returns true if a failed WAL append is postponed. Nothing more may be appended then, because the sync of a later
    /// batch would also acknowledge the missing one.
    pub(super) fn has_failed_append(&self) -> bool {
        matches!(self.postponed_failure, Some(Failure::WriteLog(_)))
    }
}

/// Returns true if a member whose files are lost keeps running after a failure of this kind. These kinds concern its
/// place in the cluster, and leave its state intact. Any other kind means that the other members have the data, or
/// that the state may be incomplete and must be neither served nor flushed.
fn can_postpone(kind: FailureKind) -> bool {
    matches!(
        kind,
        FailureKind::DataLost
            | FailureKind::Contradicted
            | FailureKind::OtherHistory
            | FailureKind::NoLeader
    )
}
