//! The checks of `doctor`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::etcdserverpb as pb;
use serde::Serialize;

use crate::Metrics;

mod backup;
mod certificates;
mod compaction;
mod examined;
mod foreign;
mod hashes;
mod headline;
mod latency;
mod limits;
mod links;
mod recommendation;
mod shadow;
mod space;
mod status;
mod verdict;
mod waiting;

pub use self::backup::AFTER_RESTORE;
pub use self::examined::Examined;
pub use self::latency::REFUSED_WRITES;
pub use self::recommendation::{RESCUE_FILE, Recommendation, Remedy, recommend};
pub use self::shadow::{SHADOW_LACKS_PASSWORDS, SHADOW_PROVES};
pub use self::verdict::{Severity, Verdict};
pub use self::waiting::Waiting;

const DAY_S: f64 = 86_400.0;
/// Largest difference between two clocks that are both taken to be right.
const CLOCK_SKEW_S: f64 = 3_600.0;
const SCRUB_AGE_S_MAX: f64 = 7.0 * DAY_S;
const FOREIGN_REMEDY: &str = "stop the member that does not belong (the logs identify it), but do not delete its data; see \"Lineage checks\" in the manual";

/// Something that needs a person.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// Name of the check.
    pub check: &'static str,
    /// Its weight.
    pub severity: Severity,
    /// Name and id of the member, or `cluster`.
    pub member: String,
    /// Description of the problem.
    pub problem: String,
    /// Advice.
    pub remedy: String,
    /// Next command, which changes no data.
    pub command: Option<String>,
}

/// Result of all checks.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of voters.
    pub voters: usize,
    /// Number of those that follow a leader, and keep up.
    pub healthy_voters: usize,
    /// True if a member has a leader, and false if too many have none. Otherwise it is unknown.
    pub has_quorum: Option<bool>,
    /// Healthy voters without a damaged value.
    intact_voters: usize,
    /// Healthy voters that miss a link, and so may not help to elect another leader.
    unlinked_voters: usize,
    /// True if some members are known only by their ids, and may be learners.
    has_unknown_roles: bool,
    /// If the only member is a shadow, the sentence that says of what and how old.
    pub shadow: Option<String>,
    /// The client URLs of that shadow's source, separated by commas.
    pub shadow_source: Option<String>,
    /// A sentence that may explain why keys are missing.
    missing_keys: Option<String>,
    /// Voters that have themselves reported a leader.
    led_voters: BTreeSet<u64>,
    /// Peers that a member ignores, because they hold another history.
    foreign_peers: BTreeSet<u64>,
    /// Facts that need no action.
    pub notes: Vec<String>,
    /// All that needs a person.
    pub findings: Vec<Finding>,
}

impl Finding {
    /// Says that clients feel it.
    pub fn critical(&mut self) -> &mut Self {
        self.severity = Severity::Critical;
        self
    }

    /// Names the arguments of the next `quoratectl`.
    pub fn run(&mut self, arguments: &str) {
        self.command = Some(format!("quoratectl {arguments}"));
    }
}

impl Report {
    /// Runs all checks on the responses of `members`, and counts the healthy voters. `now_s` is the time in seconds
    /// since 1970.
    pub fn of(members: &[Examined], now_s: f64) -> Self {
        let voters = Vec::from_iter(members.iter().filter(|m| !m.member.is_learner));
        let voters_with_leader = voters.iter().filter(|m| m.has_leader() == Some(true));
        // A member without any URL is known only by its ID, from the metrics of another one. It may be a learner.
        let is_unlisted = |m: &pb::Member| m.peer_ur_ls.is_empty() && m.client_ur_ls.is_empty();
        let mut report = Self {
            voters: voters.len(),
            has_unknown_roles: members.iter().any(|m| is_unlisted(&m.member)),
            led_voters: voters_with_leader.map(|m| m.member.id).collect(),
            ..Self::default()
        };
        let statuses = members
            .iter()
            .filter_map(|examined| examined.status.as_ref().ok());
        let committed = statuses.map(|status| status.raft_index).max().unwrap_or(0);
        // The advice about lost files comes first, because a member that is stopped on another one may lose its data.
        let has_recommended = report.check_files(members);
        // The checks of each member use the foreign peers and the quorum state that these two record.
        report.check_foreign_peers(members);
        report.check_service(members, now_s, has_recommended);
        report.check_recovery(members);
        for examined in members {
            let is_healthy = report.check_status(examined, committed)
                && report.check_link_to_leader(examined, members);
            if !examined.member.is_learner {
                report.healthy_voters += usize::from(is_healthy);
                let metrics = examined.metrics.as_ref();
                let is_damaged =
                    metrics.and_then(|m| m.value("quorate_backend_damaged_values")) > Some(0.0);
                report.intact_voters += usize::from(is_healthy && !is_damaged);
            }
            match &examined.metrics {
                Some(metrics) => {
                    report.check_shadow(examined, metrics, now_s);
                    report.check_read_replica(examined);
                    report.check_space(examined, metrics);
                    report.check_latencies(examined, metrics);
                    report.check_overload(examined, metrics);
                    report.check_watchers(examined, metrics);
                    report.check_healing(examined, metrics, now_s);
                }
                None if examined.status.is_ok() => {
                    report.notes.push(format!(
                        "{} does not serve metrics at its client URL, so only its status was checked.",
                        examined.label()
                    ));
                }
                None => {}
            }
        }
        report.check_certificates(members, now_s, has_recommended);
        report.check_cluster_ids(members);
        report.check_revisions(members);
        report.check_links_of_followers(members);
        report.check_settings(members);
        report.check_limits(members);
        report.check_compactions(members, now_s);
        report.check_backup(members, now_s);
        report.note_empty_cluster(members);
        if has_recommended {
            report.defer_to_recommendation();
        }
        report
    }

    /// Returns the number of voters that may still fail; `None` without a quorum, or if the voters are not known.
    pub fn tolerated_failures(&self) -> Option<usize> {
        if self.has_quorum != Some(true) || self.has_unknown_roles {
            return None;
        }
        let quorum = self.voters / 2 + 1;
        // Voters with a broken link to another one may be unable to help in an election, so they are not spare.
        let spare = self
            .healthy_voters
            .saturating_sub(quorum + self.unlinked_voters);
        // One intact copy of the data must remain.
        Some(spare.min(self.intact_voters.saturating_sub(1)))
    }

    /// Returns the advice to replace a lost member. It is empty unless a majority of the voters works without it.
    fn replacement(&self, examined: &Examined) -> String {
        let id = examined.member.id;
        let others = self.led_voters.iter().filter(|other| **other != id);
        match others.count() > self.voters / 2 {
            true => format!(
                "; if it is permanently lost, run: quoratectl member replace {id:x} --peer-urls URL"
            ),
            false => String::new(),
        }
    }

    /// Adds a critical split-brain finding, unless a finding about foreign members exists already. `leaders` has each
    /// URL with the ID of the leader reported there. In both cases, the failure tolerance becomes 0.
    pub fn add_split(&mut self, leaders: &[(String, u64)]) {
        self.intact_voters = 0;
        let mut urls = BTreeMap::<u64, BTreeSet<&str>>::new();
        for (url, leader) in leaders {
            let address = url.split_once("://").map_or(&url[..], |(_, rest)| rest);
            urls.entry(*leader).or_default().insert(address);
        }
        let descriptions = urls.into_iter().map(|(id, urls)| {
            format!(
                "{id:x} is the leader at {}",
                Vec::from_iter(urls).join(", ")
            )
        });
        let problem = format!(
            "Clients get different data: the members have different leaders (split brain). {}.",
            Vec::from_iter(descriptions).join("; ")
        );
        // An existing "foreign" finding has the same cause, and describes it in more detail.
        if self
            .findings
            .iter()
            .any(|finding| finding.check == "foreign")
        {
            return;
        }
        let finding = self.add("foreign", None, problem, FOREIGN_REMEDY);
        finding.critical().run("endpoint status -w table");
        // The new finding moves to the front, where it decides the verdict.
        self.findings.rotate_right(1);
    }

    /// Returns the report for programs.
    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "verdict": self.verdict(),
            "has_quorum": self.has_quorum,
            "voters": self.voters,
            "healthy_voters": self.healthy_voters,
            "tolerated_failures": self.tolerated_failures(),
            "notes": self.notes,
            "findings": self.findings,
        })
    }

    /// Adds a warning about `member`, or about the cluster if that is `None`. `check` names the check that found it.
    /// Returns the finding, so that the caller can make it critical or suggest a command.
    pub fn add(
        &mut self,
        check: &'static str,
        member: Option<&Examined>,
        problem: String,
        remedy: &str,
    ) -> &mut Finding {
        let at = self.findings.len();
        self.findings.push(Finding {
            check,
            severity: Severity::Warning,
            member: member.map_or("cluster".to_owned(), Examined::label),
            problem,
            remedy: remedy.to_owned(),
            command: None,
        });
        &mut self.findings[at]
    }

    /// Finds client URLs that lead into different clusters.
    fn check_cluster_ids(&mut self, members: &[Examined]) {
        let id_of = |examined: &Examined| {
            let header = examined.status.as_ref().ok()?.header?;
            Some(header.cluster_id).filter(|id| *id != 0)
        };
        let cluster_ids = BTreeSet::from_iter(members.iter().filter_map(id_of));
        if cluster_ids.len() <= 1 {
            return;
        }
        let mut descriptions = Vec::new();
        for examined in members {
            if let Some(id) = id_of(examined) {
                descriptions.push(format!("{id:x} at {}", examined.endpoint));
            }
        }
        let problem = format!(
            "Clients get different data: the client URLs belong to different clusters: {}.",
            descriptions.join(", ")
        );
        self.add("foreign", None, problem, FOREIGN_REMEDY)
            .critical();
    }

    /// Reports the first two members that have the same leader, term and applied index but different revisions. Such
    /// members have diverged.
    fn check_revisions(&mut self, members: &[Examined]) {
        let applied = Vec::from_iter(members.iter().filter_map(Applied::of));
        for one in &applied {
            let is_ahead =
                |other: &&Applied<'_>| other.is_at_entry_of(one) && other.revision > one.revision;
            let Some(other) = applied.iter().find(is_ahead) else {
                continue;
            };
            let problem = format!(
                "Clients get different data: at Raft index {}, {} is at revision {}, but {} is at {}.",
                one.index,
                one.examined.label(),
                one.revision,
                other.examined.label(),
                other.revision
            );
            let finding = self.add(
                "revision",
                None,
                problem,
                "compare hashes to find the diverged member",
            );
            finding.critical().run("endpoint hashkv --cluster");
            return;
        }
    }

    /// Reports repairs of the last day, damage that a scrub has found, and a scrub that is overdue. A repair in
    /// progress and the time of the last scrub become notes.
    fn check_healing(&mut self, examined: &Examined, metrics: &Metrics, now_s: f64) {
        let who = Some(examined);
        let label = examined.label();
        let scrub = "scrub --cluster";
        if metrics.value("quorate_repair_sending") > Some(0.0) {
            self.notes.push(format!("A repair is in progress: {label} is sending its data to a member that is offline until the repair completes."));
        }
        for (pass, percent) in metrics.series("quorate_pass_progress_percent") {
            let pass = crate::text::escape(pass.concat().as_bytes());
            self.notes.push(format!(
                "A {pass} is in progress on {label}: about {percent}% is done."
            ));
        }
        for (fault, at_s) in metrics.series("quorate_repair_last_time_seconds") {
            let age_s = now_s - at_s;
            // A time far in the future comes from a clock that was wrong.
            if (-CLOCK_SKEW_S..DAY_S).contains(&age_s) {
                let age = age(age_s);
                let problem = match fault.concat().as_str() {
                    "loss" => {
                        format!("rejoined under a new ID {age} ago after losing its disk or WAL")
                    }
                    fault => format!("repaired itself {age} ago after detecting {fault}"),
                };
                let remedy = "check its disk and memory for hardware errors";
                self.add("repair", who, problem, remedy);
            }
        }
        if metrics.value("quorate_scrub_findings") > Some(0.0) {
            self.add(
                "scrub",
                who,
                "the last scrub found damaged files".to_owned(),
                "scrub again to check whether they have been repaired",
            )
            .run(scrub);
        }
        let Some(ended_s) = metrics.value("quorate_scrub_last_time_seconds") else {
            return;
        };
        let started_s = metrics.value("process_start_time_seconds").unwrap_or(now_s);
        let was_scrubbed = ended_s > 0.0;
        let text = if was_scrubbed {
            format!("was last scrubbed {} ago", age(now_s - ended_s))
        } else {
            "has never been scrubbed".to_owned()
        };
        // A member gets a day after its start to catch up.
        let is_overdue = now_s - ended_s > SCRUB_AGE_S_MAX && now_s - started_s > DAY_S;
        if is_overdue {
            let remedy = "run a scrub to check its files for corruption";
            self.add("scrub", who, format!("this member {text}"), remedy)
                .run(scrub);
        } else if was_scrubbed && self.has_quorum == Some(true) {
            self.notes.push(format!("{label} {text}."));
        }
    }

    /// Reports a voter that was meant to stay a learner.
    fn check_read_replica(&mut self, examined: &Examined) {
        if examined.is_read_replica() && !examined.member.is_learner {
            let problem =
                "has --read-replica, but is a voter, so elections and writes depend on it";
            let remedy = "if it should vote, remove the flag; otherwise remove the member, and add it again as a read replica";
            self.add("settings", Some(examined), problem.to_owned(), remedy);
        }
    }

    /// Finds settings whose values differ between the members.
    fn check_settings(&mut self, members: &[Examined]) {
        // For each setting, its value on each member, with that member's label.
        let mut settings: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
        for examined in members {
            let mut add = |name: &str, value: &str| {
                settings
                    .entry(name.to_owned())
                    .or_default()
                    .push((value.to_owned(), examined.label()))
            };
            // etcd before 3.6 does not report its quota.
            if let Ok(status) = &examined.status
                && status.db_size_quota != 0
            {
                add("quota-backend-bytes", &status.db_size_quota.to_string());
            }
            let Some(metrics) = &examined.metrics else {
                continue;
            };
            for (labels, _) in metrics.series("quorate_setting_info") {
                if let [name, value] = labels[..] {
                    add(name, value);
                }
            }
        }
        for (name, values) in settings {
            let distinct = BTreeSet::from_iter(values.iter().map(|(value, _)| value));
            if distinct.len() > 1 {
                let each = values
                    .iter()
                    .map(|(value, label)| format!("{value} on {label}"));
                let problem = format!("--{name} differs: {}", Vec::from_iter(each).join(", "));
                self.add(
                    "settings",
                    None,
                    problem,
                    "set the same value on all members, restarting them one at a time",
                );
            }
        }
    }
}

/// The revision that a member had after an entry, with the leader and the term that it reports.
struct Applied<'a> {
    examined: &'a Examined,
    leader: u64,
    term: u64,
    index: u64,
    revision: i64,
}

impl<'a> Applied<'a> {
    /// Returns `None` unless the member has a leader, and has reported an index together with its revision.
    fn of(examined: &'a Examined) -> Option<Self> {
        let status = examined.status.as_ref().ok()?;
        let (index, revision) = examined.settled?;
        (status.leader != 0).then_some(Self {
            examined,
            leader: status.leader,
            term: status.raft_term,
            index,
            revision,
        })
    }

    fn is_at_entry_of(&self, other: &Self) -> bool {
        self.leader == other.leader && self.term == other.term && self.index == other.index
    }
}

/// Formats a duration in the largest unit of which it has at least two.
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
        let listed = pb::Member {
            id,
            client_ur_ls: vec![String::new()],
            ..pb::Member::default()
        };
        Examined {
            status: Ok(pb::StatusResponse {
                leader: 1,
                ..pb::StatusResponse::default()
            }),
            metrics: Some(Metrics::parse(metrics)),
            ..Examined::unseen(listed, String::new())
        }
    }

    #[test]
    fn revisions_are_compared_only_after_the_same_entry() {
        for (other, count) in [((9, 5), 0), ((10, 6), 0), ((9, 6), 1)] {
            let mut members = [1, 2].map(|id| member(id, ""));
            members[0].settled = Some((9, 5));
            members[1].settled = Some(other);
            assert_eq!(Report::of(&members, NOW_S).findings.len(), count);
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
            (
                "settings",
                "quorate_server_read_replica 1",
                "quorate_server_read_replica 0",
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
        for member in &mut members[1..] {
            member.status = Ok(pb::StatusResponse::default());
        }
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), None);
    }

    #[test]
    fn member_that_lags_is_not_healthy() {
        let mut members = [1, 2, 3].map(|id| member(id, ""));
        let errors = &mut members[2].status.as_mut().unwrap().errors;
        errors.push("the member does not keep up with its leader".to_owned());
        assert_eq!(Report::of(&members, NOW_S).tolerated_failures(), Some(0));
    }
}
