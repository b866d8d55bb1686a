//! The raft loop of a member whose paths no longer lead to its files. `core/src/member/suspension.rs` lists what it still serves.
use quorate_core::ReplySink;

use super::RaftLoop;
use crate::error::{ExitReason, Failure};

impl<O: ReplySink> RaftLoop<O> {
    /// Suspends the member.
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

    /// Returns the reason to exit after a failure of a disk thread, unless the files are lost: no file can be created in a deleted
    /// directory, and an exit would delete the open ones.
    pub(super) fn handle_failure(&mut self, failure: Failure) -> Option<ExitReason> {
        let Some(cause) = self.path_check.find_loss() else {
            return Some(ExitReason::Fatal(failure));
        };
        self.handle_files_lost(cause);
        tracing::error!(error = %failure, "this member must be restarted before it accepts writes again");
        if !self.has_failed_append() {
            self.postponed_failure = Some(failure);
        }
        None
    }

    /// Returns true if the WAL lacks a batch. The sync of a later one would count for that one too, so nothing may follow it.
    pub(super) fn has_failed_append(&self) -> bool {
        matches!(self.postponed_failure, Some(Failure::WriteLog(_)))
    }
}
