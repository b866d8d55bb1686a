//! The quiet phase: without writes or progress requests, all work must end.
//!
//! A request wakes most parts of a member, and so hides work that was forgotten.
use super::{CHECK_INTERVAL_MS, CheckResult, Run};
use crate::check::Violation;

/// Time limit of the phase, in milliseconds.
const QUIET_MS_MAX: u64 = 60_000;

impl Run<'_> {
    /// Waits until no member has work, and checks that every watcher is current at that moment.
    pub(super) fn run_quiet_phase(&mut self) -> CheckResult {
        self.world
            .write_trace(|| "the quiet phase begins".to_owned());
        let begun = self.workload.begin_quiet(self.world);
        self.record_violation(begun)?;
        self.deliver_events()?;
        let end_ms = self.world.now_ms() + QUIET_MS_MAX;
        while let Some(what) = self.world.pending_work() {
            if self.world.now_ms() >= end_ms {
                let text = format!("{what} after {QUIET_MS_MAX} ms; {}", self.world.describe());
                return self.record_violation(Err(Violation::new("all work ends", text)));
            }
            self.run_ms(CHECK_INTERVAL_MS)?;
        }
        let checked = self.workload.end_quiet(self.world);
        self.record_violation(checked)
    }
}
