//! End of the raft loop: its threads stop, and the database is flushed.
use quorate_backend::Backend;
use quorate_core::ReplySink;

use super::{ExitReason, RaftLoop};

impl<O: ReplySink> RaftLoop<O> {
    /// Stops the member, the transport and the disk threads, and flushes the backend after a requested stop. Returns
    /// `exit_reason`, with the failed read of the database if there was one, or a fatal one if that flush fails.
    pub(super) fn shut_down(mut self, exit_reason: ExitReason) -> ExitReason {
        self.member.stop();
        self.perform_all(true);
        self.peers.transport.stop();
        let backend = self.member.stores().backend.clone();
        self.log_damage();
        self.disk_threads.join();
        if let ExitReason::Fatal(why) = exit_reason {
            // After a salvage, acknowledged entries that depend on a lost key would have another result if they were applied again.
            if !backend.damaged_values().is_empty()
                && let Some(job) = backend.freeze()
                && let Err(error) = job.run()
            {
                tracing::warn!(%error, "cannot flush the backend at the end");
            }
            return ExitReason::Fatal(with_damage(why, &backend));
        }
        if exit_reason == ExitReason::Stopped
            && let Some(job) = backend.freeze()
            && let Err(e) = job.run()
        {
            return ExitReason::Fatal(format!("cannot flush the backend at the end: {e}"));
        }
        exit_reason
    }
}

/// Completes the reason of a failure with the failed read of the database, or with the way out if an entry needs a damaged value.
fn with_damage(why: String, backend: &Backend) -> String {
    match backend.read_failure() {
        Some(read) if !why.contains(&read) => format!("{why}: {read}"),
        None if !backend.damaged_values().is_empty() => {
            format!(
                "{why}; if a damaged value stops the only member at each start, run `quoratectl data salvage`"
            )
        }
        _ => why,
    }
}
