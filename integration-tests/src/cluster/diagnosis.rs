//! Checks of the report of `doctor`: it names a fault that was planted, and nothing once that is over.

use std::time::Duration;

use serde_json::Value;

use super::disk::Stall;
use super::harness::Cluster;
use super::member::DiskKind;
use super::proxy::{LinkMode, LinkRules, Place};
use crate::Ctl;
use crate::binary::Binary;
use crate::failure::{Failure, Outcome};
use crate::polling::retry;

/// Arguments of the command.
pub(super) const DOCTOR: &str = "doctor -w json --command-timeout=3s";
/// Longest time until a fault is named, and until it is no longer named. Latencies are judged over two minutes.
pub(super) const NAMED_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const CLEAR_TIMEOUT: Duration = Duration::from_secs(180);
/// Checks that tell of the past, or of the settings.
const LASTING: [&str; 4] = ["repair", "scrub", "backup", "settings"];
/// Delays that `doctor` takes for normal.
const LINK_DELAY_MAX: Duration = Duration::from_millis(205);
const SYNC_MS_MAX: u64 = 128;

/// A fault, by the checks that may find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Planted {
    Down,
    Link,
    Disk,
}

impl Planted {
    /// Returns the fault of a link with these rules, unless they only make it somewhat worse.
    pub(super) fn of_link(rules: LinkRules) -> Option<Self> {
        (rules.way != LinkMode::Open || rules.delay > LINK_DELAY_MAX).then_some(Self::Link)
    }

    /// Does the same for a disk.
    pub(super) fn of_disk(stall: Stall) -> Option<Self> {
        (stall.hold || stall.error != 0 || u64::from(stall.delay_ms) > SYNC_MS_MAX)
            .then_some(Self::Disk)
    }

    /// Checks that a report names this fault at a member, or the loss of the quorum that follows from it.
    pub(super) fn check_named(self, report: &str, cluster: &Cluster, place: Place) -> Outcome {
        let checks: &[&str] = match self {
            Self::Down => &["member"],
            Self::Link => &["link"],
            // A member ends if its disk fails.
            Self::Disk => &["disk", "space", "status", "lag", "member"],
        };
        let member = cluster.member(place);
        // If no member responds, only their URLs are known.
        let labels = [
            format!("{} (", member.name()),
            format!("{:x}", cluster.id(place)),
            member.client_url(),
        ];
        let names = |finding: &Value| {
            let check = finding["check"].as_str().unwrap_or_default();
            let text = finding.to_string();
            check == "quorum"
                || checks.contains(&check) && labels.iter().any(|label| text.contains(label))
        };
        match findings(report)?.iter().any(names) {
            true => Ok(()),
            false => Err(Failure::new(format!(
                "doctor does not name {self:?} of m{place}: {report:.900}"
            ))),
        }
    }
}

/// Checks that a report has no finding about the present. A small disk never has enough room.
pub(super) fn check_clear(report: &str, disk: DiskKind) -> Outcome {
    let is_true = |finding: &&Value| {
        let is_of_room = finding["remedy"] == "free up disk space";
        LASTING.iter().any(|check| finding["check"] == *check)
            || disk == DiskKind::Small && is_of_room
    };
    match findings(report)?.iter().find(|finding| !is_true(finding)) {
        Some(finding) => Err(Failure::new(format!(
            "doctor names a fault that is over: {finding}"
        ))),
        None => Ok(()),
    }
}

fn findings(output: &str) -> Outcome<Vec<Value>> {
    let report = output
        .find('{')
        .and_then(|at| output[at..].lines().next()?.parse::<Value>().ok());
    let findings = report.and_then(|report| report["findings"].as_array().cloned());
    findings.ok_or_else(|| Failure::new(format!("doctor has printed no report: {output:.300}")))
}

/// Asks `doctor` at all members, without a login, until its report passes a check or the time is over.
pub(super) fn wait_for_report(
    quoratectl: &Binary,
    cluster: &Cluster,
    limit: Duration,
    check: impl Fn(&str) -> Outcome,
) -> Outcome {
    let urls = Vec::from_iter(
        cluster
            .places()
            .into_iter()
            .map(|at| cluster.member(at).client_url()),
    );
    retry(limit, || {
        let mut doctor = Ctl::of(quoratectl.path());
        doctor.line(DOCTOR).env("ETCDCTL_ENDPOINTS", urls.join(","));
        check(&doctor.try_run()?.stdout)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_findings_of_the_past_are_clear() {
        let report = |check| format!(r#"exit 1: {{"findings":[{{"check":"{check}"}}]}}"#);
        let is_clear = |text: &str| check_clear(text, DiskKind::Plain).is_ok();
        assert!(is_clear(&report("repair")) && !is_clear(&report("link")) && !is_clear(""));
    }
}
