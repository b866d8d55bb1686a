//! The first line of a report in which no finding is critical.

use super::{Examined, Report, age};
use crate::events::Kind;
use crate::operator::Event;

/// Checks whose warnings are most likely what a client has felt, with causes before their symptoms.
const URGENT_CHECKS: [&str; 9] = [
    "foreign", "member", "endpoint", "limit", "disk", "link", "overload", "status", "lag",
];
/// Age up to which a large deletion is mentioned.
const DELETION_AGE_S_MAX: f64 = 3_600.0;

impl Report {
    /// Returns the verdict, followed by the most urgent warning and by what may explain missing keys.
    #[must_use]
    pub fn headline(&self) -> String {
        let rank = |check| URGENT_CHECKS.iter().position(|urgent| *urgent == check);
        let findings = self.findings.iter();
        let urgent = findings.min_by_key(|finding| rank(finding.check).unwrap_or(usize::MAX));
        let mut sentences = vec![self.verdict().text];
        if let Some(finding) = urgent {
            let problem = finding.problem.trim_end_matches('.');
            sentences.push(format!("Warning for {}: {problem}.", finding.member));
        }
        sentences.extend(self.missing_keys.clone());
        sentences.join(" ")
    }

    /// Mentions it if the cluster has a leader, and no client has ever written to it.
    pub(super) fn note_empty_cluster(&mut self, members: &[Examined]) {
        let headers = members
            .iter()
            .filter_map(|m| m.status.as_ref().ok()?.header);
        let revision = headers.map(|header| header.revision).max();
        if revision == Some(1) {
            let text = "It is new and empty: no key was ever written to it.";
            self.missing_keys = Some(text.to_owned());
        }
    }

    /// Mentions the last large deletion among the `events`, if it is recent. The sentence names no key.
    pub fn note_deletion(&mut self, events: &[Event], now_s: f64) {
        let mut events = events.iter();
        let Some(event) = events.rfind(|event| event.kind == Kind::Deletion.name()) else {
            return;
        };
        let age_s = now_s - std::time::Duration::from_millis(event.unix_ms).as_secs_f64();
        if let Some(deletion) = event
            .deletion
            .as_ref()
            .filter(|_| age_s < DELETION_AGE_S_MAX)
        {
            self.missing_keys = Some(format!(
                "A deletion of {} keys began {} ago; `quoratectl events` shows how to undo it.",
                deletion.keys,
                age(age_s)
            ));
        }
    }
}
