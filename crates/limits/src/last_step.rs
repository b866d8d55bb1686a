//! The last step of the guard before the alarm. It holds all keys, whatever has grown.
use quorate_core::Request;
use quorate_insight::limits::{LAST_STEP_PROBLEM, LAST_STEP_REMEDY};

use crate::RuleFigures;
use crate::branches::{current_state, visit_branch};
use crate::decision::{Put, Rate};
use crate::ledger::PutContext;
use crate::usage::{COMMON_PERCENT, LEASES_PERCENT, Usage};

#[derive(Debug, Default)]
pub(crate) struct LastStep {
    refused: u64,
    /// True from a refusal until the database has shrunk.
    is_refusing: bool,
    is_logged: bool,
}

impl LastStep {
    /// Decides about one branch of a request, which would lead to `usage`. Returns the text of a refusal.
    pub(crate) fn admit(
        &mut self,
        request: &Request,
        succeeds: bool,
        usage: Usage,
        at: &mut PutContext<'_>,
    ) -> Result<(), String> {
        let admitted = visit_branch(request, succeeds, |put| {
            let put = Put::new(put, current_state(put, &at.stores.handles.reader));
            let passes = match put.is_lease() {
                // A lease takes only from the rate of its key.
                true => {
                    !(at.is_likely)()
                        || put.take_from(at.now_ms, &mut Rate::default(), at.key_rates)
                }
                false => put.is_cleanup() && !usage.has_reached(LEASES_PERCENT),
            };
            passes.then_some(()).ok_or(())
        });
        admitted.map_err(|()| {
            (self.refused, self.is_refusing) = (self.refused + 1, true);
            format!("{LAST_STEP_PROBLEM}; {LAST_STEP_REMEDY}")
        })
    }

    /// Takes the present usage. Returns true if the log must tell of the refusals.
    pub(crate) fn observe(&mut self, usage: Usage) -> bool {
        let is_new = self.is_refusing && !self.is_logged;
        self.is_refusing &= usage.has_reached(COMMON_PERCENT);
        self.is_logged = self.is_refusing;
        is_new && self.is_refusing
    }

    /// Returns `None` before its first refusal.
    pub(crate) fn figures(&self) -> Option<RuleFigures> {
        (self.refused > 0).then(|| RuleFigures {
            is_enforced: true,
            reached: self.is_refusing.into(),
            refused: self.refused,
            ..RuleFigures::default()
        })
    }
}
