//! The checks of `doctor`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::humanized;
use quorate_proto::etcdserverpb as pb;
use serde::Serialize;

use crate::Metrics;
use crate::text::escape;

mod backup;
mod links;

const DAY_S: f64 = 86_400.0;
/// Number of entries by which a healthy member may be behind the others. Source: etcd v3.7.1 `maxGapBetweenApplyAndCommitIndex`.
const LAG_ENTRIES_MAX: u64 = 5_000;
const CERTIFICATE_DAYS_MIN: f64 = 30.0;
const FREE_BYTES_MIN: f64 = 512.0 * 1024.0 * 1024.0;
const SCRUB_AGE_S_MAX: f64 = 7.0 * DAY_S;
const FOREIGN_REMEDY: &str = "keep clients away from the wrong one, and stop it; the logs name it. See \"Two histories\" in the manual";
/// Histograms with the bound in seconds below which 99 % of their observations should lie, their check, and what they measure.
const LATENCIES: [(&str, f64, &str, &str); 2] = [
    (
        "etcd_disk_wal_fsync_duration_seconds",
        0.128,
        "disk",
        "syncs of the log",
    ),
    (
        "etcd_network_peer_round_trip_time_seconds",
        0.2048,
        "link",
        "round trips to other members",
    ),
];
/// Smallest number of observations of which a percentile says something.
const OBSERVATIONS_MIN: f64 = 200.0;

/// A member with its responses.
pub struct Examined {
    /// The member.
    pub member: pb::Member,
    /// URL at which it was asked.
    pub endpoint: String,
    /// Its status, or the reason why it has told none.
    pub status: Result<pb::StatusResponse, String>,
    /// Its metrics.
    pub metrics: Option<Metrics>,
    /// True if it could not be asked, but has a connection to a member that could.
    pub is_only_connected: bool,
}

/// Something that needs a person.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// Name of the check.
    pub check: &'static str,
    /// Name and id of the member, or `cluster`.
    pub member: String,
    /// Description of the problem.
    pub problem: String,
    /// Advice.
    pub remedy: String,
}

/// Result of all checks.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of voters.
    pub voters: usize,
    /// Number of those that follow a leader, and keep up.
    pub healthy_voters: usize,
    /// Healthy voters without a damaged value.
    intact_voters: usize,
    /// Facts that need no action.
    pub notes: Vec<String>,
    /// All that needs a person.
    pub findings: Vec<Finding>,
}

impl Examined {
    fn label(&self) -> String {
        format!(
            "{} ({:x})",
            escape(self.member.name.as_bytes()),
            self.member.id
        )
        .trim_start()
        .to_owned()
    }

    fn replacement(&self) -> String {
        format!(
            "quoratectl member replace {:x} --peer-urls URL",
            self.member.id
        )
    }
}

impl Report {
    /// Runs all checks. `now_s` is the time in seconds since 1970.
    pub fn of(members: &[Examined], now_s: f64) -> Self {
        let mut report = Self::default();
        let statuses = members
            .iter()
            .filter_map(|examined| examined.status.as_ref().ok());
        let has_leader = statuses.clone().any(|status| status.leader != 0);
        let committed = statuses.map(|status| status.raft_index).max().unwrap_or(0);
        for examined in members {
            let is_healthy = report.check_status(examined, committed, has_leader)
                && report.check_link_to_leader(examined, members);
            if !examined.member.is_learner {
                report.voters += 1;
                report.healthy_voters += usize::from(is_healthy);
                let metrics = examined.metrics.as_ref();
                let is_damaged =
                    metrics.and_then(|m| m.value("quorate_backend_damaged_values")) > Some(0.0);
                report.intact_voters += usize::from(is_healthy && !is_damaged);
            }
            match &examined.metrics {
                Some(metrics) => {
                    report.check_resources(examined, metrics);
                    report.check_healing(examined, metrics, now_s);
                }
                None if examined.status.is_ok() => {
                    report.notes.push(format!(
                        "{} serves no metrics at its client URL, so only its status is checked.",
                        examined.label()
                    ));
                }
                None => {}
            }
        }
        report.check_cluster_ids(members);
        report.check_settings(members);
        report.check_backup(members, now_s);
        report
    }

    /// Returns the number of voters that may still fail; `None` without a quorum.
    pub fn tolerated_failures(&self) -> Option<usize> {
        let spare = self.healthy_voters.checked_sub(self.voters / 2 + 1)?;
        Some(spare.min(self.intact_voters.saturating_sub(1)))
    }

    /// Returns the report for programs.
    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "voters": self.voters,
            "healthy_voters": self.healthy_voters,
            "tolerated_failures": self.tolerated_failures(),
            "notes": self.notes,
            "findings": self.findings,
        })
    }

    fn add(
        &mut self,
        check: &'static str,
        member: Option<&Examined>,
        problem: String,
        remedy: &str,
    ) {
        self.findings.push(Finding {
            check,
            member: member.map_or("cluster".to_owned(), Examined::label),
            problem,
            remedy: remedy.to_owned(),
        });
    }

    /// Returns true if the member follows a leader and keeps up.
    fn check_status(&mut self, examined: &Examined, committed: u64, has_leader: bool) -> bool {
        let (who, id) = (Some(examined), examined.member.id);
        let status = match &examined.status {
            Err(_) if examined.is_only_connected => {
                self.notes.push(format!("{} is connected. It is etcd or an earlier release, which `quoratectl doctor` can check.", examined.label()));
                return true;
            }
            Err(_) if examined.member.client_ur_ls.is_empty() => {
                let remedy = format!("start it, or run: quoratectl member remove {id:x}");
                self.add(
                    "member",
                    who,
                    "it was added, and has never started".to_owned(),
                    &remedy,
                );
                return false;
            }
            Err(error) => {
                let last_resort = match has_leader {
                    true => format!("run: {}", examined.replacement()),
                    false => "see \"Most members are lost\" in the manual".to_owned(),
                };
                let remedy = format!(
                    "see whether it runs or repairs itself; if it is lost for good, {last_resort}"
                );
                self.add(
                    "member",
                    who,
                    format!("it does not respond here: {error}"),
                    &remedy,
                );
                return false;
            }
            Ok(status) => status,
        };
        for error in &status.errors {
            let remedy = match error {
                text if text.contains("no leader") => {
                    "start the other members, and check the links to them"
                }
                text if text.contains("NOSPACE") || text.contains("quota") => {
                    "delete keys and run `quoratectl compaction REVISION`, or raise --quota-backend-bytes"
                }
                text if text.contains("CORRUPT") => {
                    "compare the members: quoratectl endpoint hashkv --cluster"
                }
                text if text.contains("disk") => "free some space, or enlarge the disk",
                _ => "read the member's log, which has the cause and the remedy",
            };
            self.add(
                "status",
                who,
                error.trim_start_matches("warning: ").trim_end().to_owned(),
                remedy,
            );
        }
        let lag = committed.saturating_sub(status.raft_applied_index);
        if lag > LAG_ENTRIES_MAX {
            self.add(
                "lag",
                who,
                format!("it is {lag} entries behind"),
                "see whether it catches up: quoratectl top",
            );
        }
        let is_behind = (status.errors.iter()).any(|error| error.contains("does not keep up"));
        status.leader != 0 && lag <= LAG_ENTRIES_MAX && !is_behind
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small number of bytes"
    )]
    fn check_resources(&mut self, examined: &Examined, metrics: &Metrics) {
        let who = Some(examined);
        for (file, days) in metrics.series("quorate_certificate_expiry_days") {
            if days < CERTIFICATE_DAYS_MIN {
                let problem = format!(
                    "the certificate in {} has {:.0} days left",
                    file.concat(),
                    days.max(0.0)
                );
                self.add(
                    "certificate",
                    who,
                    problem,
                    "replace the file; the member reads it again by itself",
                );
            }
        }
        let free = metrics
            .series("quorate_disk_free_bytes")
            .map(|(_, bytes)| bytes);
        if let Some(bytes) = free
            .reduce(f64::min)
            .filter(|bytes| *bytes < FREE_BYTES_MIN)
        {
            let problem = format!("its disk has {} free", humanized(bytes as u64));
            self.add(
                "space",
                who,
                problem,
                "free some space, or enlarge the disk",
            );
        }
        for (histogram, bound, check, what) in LATENCIES {
            let is_telling = metrics.value(&format!("{histogram}_count")) >= Some(OBSERVATIONS_MIN);
            if is_telling && metrics.p99(&Metrics::default(), histogram) > Some(bound) {
                let problem = format!(
                    "more than 1 % of the {what} since its start took over {:.0} ms",
                    bound * 1e3
                );
                let remedy = format!(
                    "see whether that lasts with `quoratectl top`; to move it, run: {}",
                    examined.replacement()
                );
                self.add(check, who, problem, &remedy);
            }
        }
    }

    /// Finds client URLs that lead into different clusters.
    fn check_cluster_ids(&mut self, members: &[Examined]) {
        let id_of =
            |examined: &Examined| Some(examined.status.as_ref().ok()?.header.as_ref()?.cluster_id);
        if BTreeSet::from_iter(members.iter().filter_map(id_of)).len() > 1 {
            let describe = |m: &Examined| Some(format!("{:x} at {}", id_of(m)?, m.endpoint));
            let ids = Vec::from_iter(members.iter().filter_map(describe)).join(", ");
            let problem = format!("the URLs of its members lead into different clusters: {ids}");
            self.add("foreign", None, problem, FOREIGN_REMEDY);
        }
    }

    fn check_healing(&mut self, examined: &Examined, metrics: &Metrics, now_s: f64) {
        let (who, label) = (Some(examined), examined.label());
        let scrub = format!("quoratectl --endpoints {} scrub", examined.endpoint);
        if metrics.value("quorate_repair_sending") > Some(0.0) {
            self.notes.push(format!("A repair is under way: {label} sends its state to a member that is stopped meanwhile."));
        }
        for (kind, _) in metrics
            .series("quorate_foreign_peers")
            .filter(|(_, count)| *count > 0.0)
        {
            let problem = match kind.concat().as_str() {
                "history" => "a member that holds another history is connected to it",
                _ => "a member of another cluster calls it, or has the address of one of its peers",
            };
            self.add("foreign", who, problem.to_owned(), FOREIGN_REMEDY);
        }
        for (fault, at_s) in metrics.series("quorate_repair_last_time_seconds") {
            if now_s - at_s < DAY_S {
                let problem = match (fault.concat().as_str(), age(now_s - at_s)) {
                    ("loss", age) => format!(
                        "it has rejoined under a new id {age} ago, after the loss of its disk or log"
                    ),
                    (fault, age) => format!("it has repaired itself {age} ago, for {fault}"),
                };
                let remedy = format!(
                    "check its disk and memory; if they fail, run: {}",
                    examined.replacement()
                );
                self.add("repair", who, problem, &remedy);
            }
        }
        if metrics.value("quorate_scrub_findings") > Some(0.0) {
            self.add(
                "scrub",
                who,
                "its last scrub has found damage".to_owned(),
                &format!("see whether it is gone: {scrub}"),
            );
        }
        let Some(ended_s) = metrics.value("quorate_scrub_last_time_seconds") else {
            return;
        };
        let started_s = metrics.value("process_start_time_seconds").unwrap_or(now_s);
        let text = match ended_s > 0.0 {
            true => format!("was last scrubbed {} ago", age(now_s - ended_s)),
            false => "was never scrubbed".to_owned(),
        };
        match now_s - ended_s > SCRUB_AGE_S_MAX && now_s - started_s > DAY_S {
            true => self.add("scrub", who, format!("it {text}"), &scrub),
            false => self.notes.push(format!("{label} {text}.")),
        }
    }

    fn check_settings(&mut self, members: &[Examined]) {
        let mut settings: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
        for examined in members {
            let mut add = |name: &str, value: &str| {
                settings
                    .entry(name.to_owned())
                    .or_default()
                    .push((value.to_owned(), examined.label()))
            };
            // etcd before 3.6 does not tell its quota.
            if let Some(status) = examined
                .status
                .as_ref()
                .ok()
                .filter(|status| status.db_size_quota != 0)
            {
                add("quota-backend-bytes", &status.db_size_quota.to_string());
            }
            for (labels, _) in examined
                .metrics
                .iter()
                .flat_map(|m| m.series("quorate_setting_info"))
            {
                if let [name, value] = labels[..] {
                    add(name, value);
                }
            }
        }
        for (name, values) in settings {
            if BTreeSet::from_iter(values.iter().map(|(value, _)| value)).len() > 1 {
                let values = Vec::from_iter(
                    values
                        .iter()
                        .map(|(value, label)| format!("{value} on {label}")),
                );
                let problem = format!("--{name} differs: {}", values.join(", "));
                self.add(
                    "settings",
                    None,
                    problem,
                    "give all members the same value, and restart one at a time",
                );
            }
        }
    }
}

fn age(seconds: f64) -> String {
    let units = [(DAY_S, "d"), (3_600.0, "h"), (60.0, "min")];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| seconds >= 2.0 * size)
        .unwrap_or((1.0, "s"));
    format!("{:.0} {unit}", seconds.max(0.0) / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const NOW_S: f64 = 100.0 * DAY_S;

    pub(super) fn member(id: u64, metrics: &str) -> Examined {
        Examined {
            member: pb::Member {
                id,
                client_ur_ls: vec![String::new()],
                ..pb::Member::default()
            },
            endpoint: String::new(),
            status: Ok(pb::StatusResponse {
                leader: 1,
                ..pb::StatusResponse::default()
            }),
            metrics: Some(Metrics::parse(metrics)),
            is_only_connected: false,
        }
    }

    #[test]
    fn each_check_finds_its_fault_and_spares_a_sound_member() {
        let slow = "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.128\"} 900\n\
            etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 1000\netcd_disk_wal_fsync_duration_seconds_count 1000";
        let never = "quorate_scrub_last_time_seconds 0\nprocess_start_time_seconds ";
        for (check, faulty, sound) in [
            (
                "certificate",
                "quorate_certificate_expiry_days{file=\"a\"} 3",
                "quorate_certificate_expiry_days{file=\"a\"} 90",
            ),
            (
                "space",
                "quorate_disk_free_bytes{dir=\"wal\"} 1e8",
                "quorate_disk_free_bytes{dir=\"wal\"} 1e9",
            ),
            ("disk", slow, &slow.replace("900", "995")),
            (
                "repair",
                "quorate_repair_last_time_seconds{fault=\"damage\"} 8639000",
                "quorate_repair_last_time_seconds{fault=\"damage\"} 0",
            ),
            ("scrub", &format!("{never}1"), &format!("{never}8639000")),
            (
                "backup",
                "quorate_backup_lag_seconds 61",
                "quorate_backup_lag_seconds 4",
            ),
            (
                "backup",
                "quorate_backup_breaks_total 1\nquorate_backup_revision 0",
                "quorate_backup_breaks_total 1\nquorate_backup_revision 7",
            ),
        ] {
            let checks = |metrics| {
                Vec::from_iter(
                    Report::of(&[member(1, metrics)], NOW_S)
                        .findings
                        .iter()
                        .map(|f| f.check),
                )
            };
            assert_eq!((checks(faulty), checks(sound)), (vec![check], vec![]));
        }
    }

    #[test]
    fn only_voters_that_follow_a_leader_count() {
        let mut members = Vec::from_iter((1..=4).map(|id| member(id, "")));
        members[3].member.is_learner = true;
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), Some(1));
        members.splice(
            ..2,
            [1, 2].map(|id| member(id, "quorate_backend_damaged_values 1")),
        );
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), Some(0));
        members[1].metrics = None;
        members[0].status = Err("down".to_owned());
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), Some(0));
        members[1].status = Ok(pb::StatusResponse::default());
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), None);
    }

    #[test]
    fn member_that_sends_its_clients_away_is_not_healthy() {
        let mut members = [1, 2, 3].map(|id| member(id, ""));
        let errors = &mut members[2].status.as_mut().unwrap().errors;
        errors.push("the member does not keep up with its leader".to_owned());
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), Some(0));
    }
}
