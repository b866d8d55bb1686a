//! End of the raft loop: its threads stop, and the database is flushed.
use quorate_backend::Backend;
use quorate_core::FailureKind;
use quorate_core::ReplySink;

use super::RaftLoop;
use crate::error::{ExitReason, Failure, UNVERIFIED_REMOVAL};

impl<O: ReplySink> RaftLoop<O> {
    /// Stops the member, the transport and the disk threads, and flushes the backend after a requested stop. Returns
    /// `exit_reason`, with the failed read of the database if there was one, or a fatal one if that flush fails.
    pub(super) fn shut_down(self, exit_reason: ExitReason) -> ExitReason {
        let recorder = self.insight.recorder.clone();
        let view = self.member.status();
        let exit_reason = self.stop_all(exit_reason);
        recorder.close(&view, &exit_reason);
        exit_reason
    }

    /// Logs the database damage that was found since the last call, and that does not stop the member.
    pub(super) fn log_damage(&self) {
        for error in self.member.stores().backend.take_damage_reports() {
            tracing::error!(error, "the database is damaged; the member keeps running");
        }
    }

    /// Stops the member, sends its last output, stores its lineage and any evidence of lost data, and joins the disk
    /// threads. Flushes the database after a requested stop, and after a failure if it is damaged. Returns the final
    /// exit reason. After a panic, it only stops the transport and joins the disk threads.
    fn stop_all(mut self, exit_reason: ExitReason) -> ExitReason {
        if let ExitReason::Fatal(Failure::Panic) = exit_reason {
            // The member may be half changed, so nothing more of it is sent or stored.
            self.peers.cluster.transport.stop();
            self.disk_threads.join();
            return exit_reason;
        }
        if let ExitReason::Fatal(Failure::Member(FailureKind::DataLost, evidence)) = &exit_reason {
            self.peers.handshakes.store_loss(evidence);
        }
        // An applied removal proves that a quorum has this member's log. A member that has not served yet asks its peers.
        let has_served = self.on_ready.is_none();
        if matches!(exit_reason, ExitReason::Removed) && self.removed_ms.is_none() && has_served {
            tracing::warn!("{UNVERIFIED_REMOVAL}");
        }
        self.member.stop();
        self.perform_all(true);
        self.peers.cluster.transport.stop();
        let backend = self.member.stores().backend.clone();
        self.log_damage();
        self.peers.handshakes.store_last_lineage(&self.member);
        self.disk_threads.join();
        if let ExitReason::Fatal(why) = exit_reason {
            // A damaged database is flushed. Otherwise a start after a salvage would apply acknowledged entries again,
            // and those that depend on a lost key would get another result.
            if backend.known_damage().is_some()
                && let Some(job) = backend.freeze()
                && let Err(error) = job.run()
            {
                tracing::warn!(%error, "cannot flush the backend during shutdown");
            }
            return ExitReason::Fatal(with_damage(why, &backend));
        }
        if matches!(exit_reason, ExitReason::Stopped)
            && let Some(job) = backend.freeze()
            && let Err(e) = job.run()
        {
            return ExitReason::Fatal(Failure::LastFlush(e));
        }
        exit_reason
    }
}

/// Adds the database's damage to a failure: the failed read, or advice if there are damaged values. A failure that has
/// another known cause, or already describes the damage, stays unchanged.
fn with_damage(failure: Failure, backend: &Backend) -> Failure {
    let failed_read = backend.read_failure().or_else(|| backend.damaged_page());
    let is_self_explanatory = matches!(
        failure,
        Failure::AwaitsRepair(_)
            | Failure::Member(
                FailureKind::DataLost
                    | FailureKind::Contradicted
                    | FailureKind::OtherHistory
                    | FailureKind::LostFiles,
                _
            )
    );
    if is_self_explanatory {
        return failure;
    }
    match failed_read {
        Some(read) if !failure.to_string().contains(&read) => {
            Failure::Unreadable(Box::new(failure), read)
        }
        None if !backend.damaged_values().is_empty() => Failure::Damaged(Box::new(failure)),
        _ => failure,
    }
}
