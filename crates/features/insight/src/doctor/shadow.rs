//! The doctor's check of a shadow, which is a member that keeps a read-only live copy of another cluster, its source.
use super::{Examined, Report, age};
use crate::Metrics;

const LAG_S_MAX: f64 = 10.0;
const QUOTA_RATIO_MAX: f64 = 0.8;
const STATUS: &str = "shadow status";

/// The limits of a trial with a shadow.
pub const SHADOW_PROVES: &str = "A shadow shows whether Quorate holds the same data, how much space it needs, and whether it keeps up with writes. \
    It does not receive the source's reads or replicate to peers, so it says nothing about latency or CPU usage.";

/// The problem of a shadow that waits for a snapshot with passwords.
pub const SHADOW_LACKS_PASSWORDS: &str =
    "the source may have new users or passwords that the shadow has not copied";

impl Examined {
    /// Returns its state if it is a shadow.
    pub(super) fn shadow_state(&self) -> Option<String> {
        let mut states = self.metrics.as_ref()?.series("quorate_shadow_state");
        states
            .find(|(_, value)| *value > 0.0)
            .map(|(labels, _)| labels.concat())
    }
}

impl Report {
    /// Checks the state, the passwords, the quota and the hash comparisons of a shadow. Does nothing for other members.
    pub(super) fn check_shadow(&mut self, examined: &Examined, metrics: &Metrics, now_s: f64) {
        let Some(state) = examined.shadow_state() else {
            return;
        };
        let value = |name| metrics.value(name).unwrap_or(0.0);
        let who = Some(examined);
        self.check_shadow_state(examined, metrics, &state);
        if value("quorate_shadow_lacks_passwords") > 0.0 {
            self.add(
                "shadow",
                who,
                SHADOW_LACKS_PASSWORDS.to_owned(),
                "wait for the shadow to copy the next snapshot",
            )
            .run(STATUS);
        }
        let ratio = value("quorate_shadow_quota_usage_ratio");
        if ratio > QUOTA_RATIO_MAX {
            let problem = format!(
                "the data uses {:.0}% of the quota that will apply after promotion",
                ratio * 100.0
            );
            self.add(
                "shadow",
                who,
                problem,
                "restart the shadow with a higher --quota-backend-bytes",
            );
        }
        let compared = match value("quorate_shadow_comparison_last_time_seconds") {
            0.0 => "hashes of the shadow and its source have not been verified yet".to_owned(),
            time_s => format!(
                "hashes of the shadow and its source were equal {} ago (comparisons: {})",
                age(now_s - time_s),
                value("quorate_shadow_comparisons_total")
            ),
        };
        let is_overdue = value("quorate_shadow_comparison_overdue") > 0.0;
        if is_overdue && state == "following" {
            let problem = format!("a comparison is overdue: the {compared}");
            let remedy = "check that --shadow-of includes a follower of the source cluster";
            self.add("shadow", who, problem, remedy).run(STATUS);
        } else {
            self.notes.push(format!("The {compared}."));
        }
        self.notes.push(SHADOW_PROVES.to_owned());
    }

    /// Records the sentence that describes the shadow, and adds a critical finding unless it keeps up with its source.
    fn check_shadow_state(&mut self, examined: &Examined, metrics: &Metrics, state: &str) {
        let value = |name| metrics.value(name).unwrap_or(0.0);
        let lag_s = value("quorate_shadow_lag_seconds");
        let revisions = value("quorate_shadow_lag_revisions");
        let who = Some(examined);
        let labels = metrics.series("quorate_shadow_source_info").next();
        let source = match labels.as_ref().map(|(labels, _)| &labels[..]) {
            Some([id, endpoints]) => {
                self.shadow_source = Some((*endpoints).to_owned());
                format!(" of {endpoints} (cluster {id})")
            }
            _ => String::new(),
        };
        let intro = format!(
            "This is a read-only shadow{source}, and its data is {} old.",
            age(lag_s)
        );
        let trouble = match state {
            "stopped" => Some((
                "It has stopped following its source but has kept its data.".to_owned(),
                "find out why it stopped before you trust either copy",
            )),
            "following" | "promoting" if lag_s <= LAG_S_MAX => None,
            "following" => Some((
                format!("It is {revisions} revisions behind, so linearizable reads fail."),
                "check the shadow's status for the cause",
            )),
            state => Some((
                format!("It is {state}, so linearizable reads fail."),
                "check the shadow's status for the cause",
            )),
        };
        if let Some((problem, remedy)) = trouble {
            self.add("shadow", who, format!("{intro} {problem}"), remedy)
                .critical()
                .run(STATUS);
        }
        self.shadow = Some(intro);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::super::tests::{NOW_S, member};
    use super::*;

    #[test]
    fn shadow_is_healthy_only_while_it_follows_closely_and_compares() {
        for (state, lag_s, overdue, severity) in [
            ("following", 0.3, 0, Severity::Ok),
            ("following", 30.0, 0, Severity::Critical),
            ("following", 0.3, 1, Severity::Warning),
            ("disconnected", 0.3, 0, Severity::Critical),
            ("copying", 30.0, 0, Severity::Critical),
            ("stopped", 0.3, 0, Severity::Critical),
        ] {
            let metrics = format!(
                "quorate_shadow_state{{state=\"other\"}} 0\nquorate_shadow_state{{state=\"{state}\"}} 1\n\
                 quorate_shadow_source_info{{cluster_id=\"7\",endpoints=\"a:1,b:1\"}} 1\n\
                 quorate_shadow_lag_seconds {lag_s}\nquorate_shadow_comparison_overdue {overdue}"
            );
            let mut shadow = member(1, &metrics);
            shadow.fails_reads = state != "following";
            let report = Report::of(&[shadow], NOW_S);
            let verdict = report.verdict();
            assert_eq!(verdict.severity, severity, "{state} {lag_s} {overdue}");
            assert!(
                verdict
                    .text
                    .contains("shadow of a:1,b:1 (cluster 7), and its data is"),
                "{}",
                verdict.text
            );
            assert!(report.findings.iter().all(|found| found.check == "shadow"));
        }
    }
}
