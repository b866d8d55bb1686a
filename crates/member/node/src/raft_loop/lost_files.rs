//! The raft loop of a member whose paths no longer lead to its files. `core/src/parts/guard/suspension.rs` lists what it still serves.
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

    /// Resumes the member. Returns the reason to exit instead, if one was postponed.
    pub(super) fn handle_files_found(&mut self) -> Option<ExitReason> {
        if self.postponed_exit.is_none() && self.member.status().suspension().is_some() {
            tracing::warn!("this member's files are back, and it accepts writes again");
            self.member.resume();
        }
        self.postponed_exit.take()
    }

    /// Returns the reason to exit after a failure of the member or of a disk thread, unless that must wait for its files.
    pub(super) fn handle_failure(&mut self, failure: Failure) -> Option<ExitReason> {
        self.has_failed_append |= matches!(failure, Failure::WriteLog(_));
        match failure {
            Failure::Panic | Failure::Member(FailureKind::LostFiles, _) => {
                Some(ExitReason::Fatal(failure))
            }
            _ => self.exit_unless_files_are_lost(ExitReason::Fatal(failure)),
        }
    }

    /// Returns `reason` if the member's files are at their paths. Otherwise it suspends the member, and postpones the exit until they
    /// are back. An exit would close the last handles of deleted files, and a supervisor would start the member on an empty path.
    pub(super) fn exit_unless_files_are_lost(&mut self, reason: ExitReason) -> Option<ExitReason> {
        let Some(cause) = self.path_check.find_loss() else {
            return Some(reason);
        };
        self.handle_files_lost(cause);
        match &reason {
            ExitReason::Fatal(error) => {
                tracing::error!(%error, "this member must be restarted before it accepts writes again");
            }
            _ => tracing::error!(
                "this member was removed, but it keeps running because its open files may have newer data; stop it if the cluster \
                 has all writes"
            ),
        }
        self.postponed_exit.get_or_insert(reason);
        None
    }
}
