//! The checks of problems that affect clients, and the one sentence that summarizes a report.

use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::StatusResponse;
use serde::Serialize;

use super::{Examined, Report, age, recommend};
use crate::status_error::StatusError;

/// Weight of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing is wrong. Only a verdict has it.
    Ok,
    /// Clients are served, and something needs a person.
    Warning,
    /// Clients get errors, or old or different data.
    Critical,
}

/// The state of a cluster as its clients feel it.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// Weight of the worst finding.
    pub severity: Severity,
    /// The sentence.
    pub text: String,
    /// Advice; empty unless it is critical.
    pub remedy: String,
    /// Next command.
    pub command: Option<String>,
}

impl Report {
    /// Returns the summary of the report: the first critical finding, or else that the cluster serves requests. For a
    /// shadow, its description takes the place of that sentence.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut findings = self.findings.iter();
        if let Some(finding) = findings.find(|finding| finding.severity == Severity::Critical) {
            return Verdict {
                severity: Severity::Critical,
                text: finding.problem.clone(),
                remedy: finding.remedy.clone(),
                command: finding.command.clone(),
            };
        }
        let severity = if self.findings.is_empty() {
            Severity::Ok
        } else {
            Severity::Warning
        };
        let text = self
            .shadow
            .as_deref()
            .unwrap_or("The cluster is serving requests.");
        Verdict {
            severity,
            text: text.to_owned(),
            remedy: String::new(),
            command: None,
        }
    }

    /// Sets `has_quorum`, and adds the critical findings, the most severe first: no quorum, alarms, and single members without a
    /// leader. If the report `has_recommended` a step already, it gets no second one.
    pub(super) fn check_service(
        &mut self,
        members: &[Examined],
        now_s: f64,
        has_recommended: bool,
    ) {
        let recovery = recommend(members).filter(|_| !has_recommended);
        let last_resort = recovery.map_or_else(String::new, |recovery| {
            format!(
                "; only if a majority is permanently gone, {}",
                recovery.describe(members)
            )
        });
        self.has_quorum = has_quorum(members);
        if self.has_quorum == Some(false) && !has_recommended {
            let mut problem = "Reads and writes fail: the cluster has no leader.".to_owned();
            let silent = members
                .iter()
                .filter(|m| m.is_silent() && !m.member.is_learner);
            let silent = Vec::from_iter(silent.map(Examined::label));
            if !silent.is_empty() {
                problem += &format!(" These voters do not respond: {}.", silent.join(", "));
            }
            let remedy = format!(
                "check that a majority of the members are running and can reach each other's peer URLs{last_resort}"
            );
            self.add("quorum", None, problem, &remedy).critical();
        }
        self.check_alarms(members);
        if members.len() <= 1 {
            return;
        }
        let is_leaderless = |m: &&Examined| m.has_leader() == Some(false) && m.loss().is_none();
        for examined in members.iter().filter(is_leaderless) {
            let label = examined.label();
            let data = examined.end_of_data(now_s);
            let (check, problem, remedy) = match self.has_quorum {
                // The finding about the whole cluster covers each member.
                Some(false) => break,
                Some(true) => (
                    "link",
                    format!(
                        "{label} is disconnected from the leader. Its clients get errors or stale data. {data} The rest of the cluster has a leader."
                    ),
                    "check that the other members can reach its peer URLs".to_owned(),
                ),
                None => (
                    "quorum",
                    format!(
                        "Reads and writes fail on {label}: either it is partitioned or a majority of members are down. {data}"
                    ),
                    format!(
                        "check that the other members are running and reachable from this one{last_resort}"
                    ),
                ),
            };
            self.add(check, Some(examined), problem, &remedy).critical();
        }
    }

    /// Adds a critical finding for each alarm that a member reports.
    fn check_alarms(&mut self, members: &[Examined]) {
        for alarm in AlarmType::ALL {
            if !statuses(members).any(|status| StatusError::Alarm(alarm).is_in(status)) {
                continue;
            }
            match alarm {
                AlarmType::Corrupt => self.report_divergence(members),
                AlarmType::Nospace => self.report_full_database(members),
                AlarmType::None => {}
            }
        }
    }

    fn report_divergence(&mut self, members: &[Examined]) {
        let alarm = StatusError::Alarm(AlarmType::Corrupt);
        let errors = || statuses(members).flat_map(|status| &status.errors);
        let flagged = members
            .iter()
            .filter(|m| errors().any(|text| alarm.is_raised_for(text, m.member.id)));
        let names =
            String::from_iter(flagged.map(|m| format!(" The alarm was raised for {}.", m.label())));
        let problem =
            format!("Writes are refused: the members have diverged (alarm CORRUPT).{names}");
        let remedy = "compare hashes to find the diverged member";
        let finding = self.add("alarm", None, problem, remedy);
        finding.critical().run("endpoint hashkv --cluster");
    }

    fn report_full_database(&mut self, members: &[Examined]) {
        let problem = "Writes are refused: the database is full (alarm NOSPACE).";
        let revision = statuses(members)
            .filter_map(|status| Some(status.header?.revision))
            .max()
            .unwrap_or(0);
        let is_compacted = members.iter().any(|member| {
            member.metric("etcd_debugging_mvcc_compact_revision")
                >= member
                    .metric("etcd_debugging_mvcc_current_revision")
                    .max(1.0)
        });
        let remedy = match is_compacted {
            true => "live keys fill it, so delete unneeded ones and run `doctor` again, or raise --quota-backend-bytes".to_owned(),
            false => format!(
                "to free the space of old versions and deleted keys, run `quoratectl compaction {revision}`; that discards all history \
                 up to now, and Kubernetes cannot do it during the alarm"
            ),
        };
        self.add("alarm", None, problem.to_owned(), &remedy)
            .critical()
            .run("du");
    }
}

/// Returns the statuses of the members that have responded.
fn statuses(members: &[Examined]) -> impl Iterator<Item = &StatusResponse> {
    members.iter().filter_map(|m| m.status.as_ref().ok())
}

/// Returns whether the cluster has a quorum, or `None` if too few members have responded to tell.
fn has_quorum(members: &[Examined]) -> Option<bool> {
    if members.iter().any(|m| m.has_leader() == Some(true)) {
        return Some(true);
    }
    let is_any_leaderless = members.iter().any(|m| m.has_leader() == Some(false));
    let voters = || members.iter().filter(|m| !m.member.is_learner);
    // A voter that has not responded may still have a leader, unless its port is closed or it waits for one.
    let may_have_leader = voters()
        .filter(|m| m.has_leader() != Some(false) && !m.is_refusing && m.waiting.is_none())
        .count();
    let is_quorum_possible = may_have_leader > voters().count() / 2;
    if is_any_leaderless && !is_quorum_possible {
        return Some(false);
    }
    None
}

impl Examined {
    /// Returns a sentence with the member's revision, and its age if that is known.
    fn end_of_data(&self, now_s: f64) -> String {
        let header = self.status.as_ref().ok().and_then(|status| status.header);
        let written = self.newest_unix_ms.map_or_else(String::new, |ms| {
            let then_s = std::time::Duration::from_millis(ms).as_secs_f64();
            format!(" ({} old)", age(now_s - then_s))
        });
        format!(
            "Its data is at revision {}{written}.",
            header.unwrap_or_default().revision
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW_S, member};
    use super::*;

    /// Examines members that have a leader (`L`), have none (`n`), are full (`F`), tell nothing (`?`), or refuse connections (`x`).
    fn report(states: &str) -> Report {
        let members = (1..).zip(states.chars()).map(|(id, state)| {
            let mut member = member(id, "");
            member.is_refusing = state == 'x';
            match (state, &mut member.status) {
                ('n', Ok(status)) => (status.leader, status.errors) = (0, vec!["no leader".into()]),
                ('F', Ok(status)) => status.errors.push("memberID:1 alarm:NOSPACE".into()),
                ('?' | 'x', status) => *status = Err("timeout".into()),
                _ => {}
            }
            member
        });
        Report::of(&Vec::from_iter(members), NOW_S)
    }

    #[test]
    fn verdict_says_what_clients_feel_and_each_fault_appears_once() {
        for (states, has_quorum, start, findings) in [
            ("LLL", Some(true), "The cluster is serving requests", 0),
            ("L??", Some(true), "The cluster is serving requests", 2),
            ("FFF", Some(true), "Writes are refused", 1),
            ("nLL", Some(true), "(1) is disconnected from the leader", 1),
            ("nn?", Some(false), "Reads and writes fail: the cluster", 2),
            ("n", Some(false), "Reads and writes fail: the cluster", 1),
            ("nxx", Some(false), "Reads and writes fail: the cluster", 3),
            ("n??", None, "Reads and writes fail on (1)", 3),
        ] {
            let report = report(states);
            assert!(
                report.verdict().text.starts_with(start),
                "{states}: {report:?}"
            );
            assert_eq!(
                (report.has_quorum, report.findings.len()),
                (has_quorum, findings),
                "{states}"
            );
        }
    }

    #[test]
    fn corrupt_alarm_names_its_member() {
        let mut members = [1, 18].map(|id| member(id, ""));
        let errors = &mut members[0].status.as_mut().unwrap().errors;
        errors.push("memberID:18  alarm:CORRUPT".to_owned());
        errors.push("memberID:1  alarm:NOSPACE".to_owned());
        let text = Report::of(&members, NOW_S).verdict().text;
        assert!(
            text.ends_with("CORRUPT). The alarm was raised for (12)."),
            "{text}"
        );
    }

    #[test]
    fn view_of_one_member_advises_no_replacement() {
        for (states, is_advised) in [("n??", false), ("L??", false), ("LL?", true)] {
            let text = report(states).to_json().to_string();
            assert_eq!(text.contains("replace"), is_advised, "{text}");
            assert_eq!(text.contains("permanently lost"), is_advised, "{text}");
        }
    }
}
