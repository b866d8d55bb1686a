//! The one recommendation for a cluster in which members have lost their files, or which has lost its quorum.
//!
//! | the cluster | keeps its data by |
//! |---|---|
//! | has a leader, and all data of a member without files | replacing that member |
//! | has a leader, but that is not proven | saving the newest member without files, and replacing it |
//! | has none, and the newest data may be elsewhere | saving the newest member, and finding that data |
//! | has none, and a member with its files is among the newest | making that one the survivor |
//! | has none otherwise | saving the newest member, and restoring that snapshot |
//!
//! Silence is not absence. The newest data may be on any member that may be running and has not reported all that it has. It is
//! certainly elsewhere if a peer has ever reported a higher revision to a member without files.
//!
//! Revisions of different lineages cannot be compared. So a member without files is saved too, unless it is connected to the named one and ignores no peer.

use super::{Examined, Report};
use crate::status_error::StatusError;

/// File into which the recommended command saves a snapshot.
pub const RESCUE_FILE: &str = "rescue.db";

/// The step that loses the fewest writes, unless the missing files or members come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Stop the member and replace it.
    Replace,
    /// Save a snapshot of the member, and then replace it.
    SaveAndReplace,
    /// Start all members with this one as the survivor.
    Survivor,
    /// Save a snapshot of the member, and restore that on all members.
    Restore,
    /// Save a snapshot of the member, and look for newer data before any recovery.
    Search,
}

/// A remedy, with the member that it names.
#[derive(Clone, Copy)]
pub struct Recommendation<'a> {
    /// The remedy.
    pub remedy: Remedy,
    /// The member.
    pub member: &'a Examined,
    /// The member of which to save a snapshot first. It differs from `member` if that serves no clients.
    pub saved: Option<&'a Examined>,
}

/// Returns the recommendation for these members. There is none if the cluster has a leader and no member has lost its files, or if no
/// member responds.
#[must_use]
pub fn recommend(members: &[Examined]) -> Option<Recommendation<'_>> {
    let (lost, intact): (Vec<_>, Vec<_>) = members
        .iter()
        .filter(|member| member.status.is_ok() || member.waiting.is_some_and(|w| w.is_intact))
        .partition(|member| member.loss().is_some());
    let newest_lost = lost.iter().copied().max_by_key(|member| member.progress());
    let advise = |remedy, member| Some(Recommendation::new(remedy, member, newest_lost));
    if intact
        .iter()
        .any(|member| member.has_leader() == Some(true))
    {
        return match lost.iter().all(|member| member.is_data_kept()) {
            true => advise(Remedy::Replace, newest_lost?),
            false => advise(Remedy::SaveAndReplace, newest_lost?),
        };
    }
    let newest_intact = intact.into_iter().max_by_key(|member| {
        let (revision, index) = member.progress();
        (
            revision,
            member.revision_max(),
            index,
            !member.member.is_learner,
        )
    });
    let newest = match newest_intact {
        Some(member) if newest_lost.map(Examined::progress) <= Some(member.progress()) => member,
        _ => newest_lost?,
    };
    if !newest.doubts(members).is_empty() {
        advise(Remedy::Search, newest)
    } else if newest.loss().is_some() {
        advise(Remedy::Restore, newest)
    } else {
        advise(Remedy::Survivor, newest)
    }
}

impl<'a> Recommendation<'a> {
    fn new(remedy: Remedy, member: &'a Examined, newest_lost: Option<&'a Examined>) -> Self {
        let saved = match remedy {
            Remedy::Replace => None,
            _ if member.status.is_ok() => Some(member),
            _ => newest_lost,
        };
        Self {
            remedy,
            member,
            saved,
        }
    }

    /// Returns the other `members` that must be saved first, because the saved one may have another lineage.
    pub fn outsiders(self, members: &[Examined]) -> impl Iterator<Item = &Examined> {
        let named = self.saved.unwrap_or(self.member).member.id;
        members.iter().filter(move |other| {
            let is_in_line = other.reaches(named) == Some(true) && !other.ignores_a_peer();
            let is_at_risk = other.loss().is_some() && !other.is_data_kept();
            is_at_risk && other.member.id != named && !is_in_line
        })
    }

    /// Describes the remedy, for a person who has already read which members are affected.
    pub(super) fn describe(self, members: &[Examined]) -> String {
        let label = self.member.label();
        let (revision, _) = self.member.progress();
        let newest = format!(
            "{label}, which has the newest data of those that respond (revision {revision})"
        );
        let caution = match members.iter().any(Examined::is_silent) {
            true => {
                ". First make sure that each unreachable member is stopped, and has no data directory with newer data"
            }
            false => "",
        };
        match self.remedy {
            Remedy::Replace => format!(
                "stop {label} and replace it, because the cluster has all its data (see \"One member lost its data\" in the manual)"
            ),
            Remedy::SaveAndReplace => format!(
                "save the data of {label} at revision {revision}, check that the cluster has it, and replace that member (see \"The \
                 files of a running member are gone\" in the manual)"
            ),
            Remedy::Survivor => format!(
                "recover from {newest}: {} (see \"Quorum is lost\" in the manual){}{caution}",
                self.member.survivor_step(),
                self.member.change_of_role()
            ),
            Remedy::Restore => format!(
                "save {newest}, and restore that snapshot on all members (see \"Restore a snapshot\" in the manual){caution}"
            ),
            Remedy::Search => format!(
                "find the newest data before any recovery: {label} has revision {revision}, but {} (see \"Find the newest data\" in \
                 the manual)",
                self.member.doubts(members).join("; ")
            ),
        }
    }
}

impl Report {
    /// Adds one critical finding for all members whose open files were deleted or moved. Returns true if there are any.
    pub(super) fn check_files(&mut self, members: &[Examined]) -> bool {
        let losses = Vec::from_iter(
            members
                .iter()
                .filter_map(|member| Some(format!("{}: {}", member.label(), member.loss()?))),
        );
        let Some(recommendation) = recommend(members).filter(|_| !losses.is_empty()) else {
            return false;
        };
        let step = recommendation.describe(members);
        let member = recommendation.member;
        let remedy = match recommendation.remedy {
            Remedy::Replace => format!("put the files back, or {step}"),
            _ => format!(
                "put the files back, and start any member that is down; otherwise do not stop the members before this command has \
                 succeeded. Then {step}"
            ),
        };
        let finding = self.add("files", Some(member), losses.join(". "), &remedy);
        finding.critical();
        if let Some(saved) = recommendation.saved {
            finding.run(&format!(
                "snapshot save {RESCUE_FILE} --endpoints {}",
                saved.endpoint
            ));
        }
        for outsider in recommendation.outsiders(members) {
            let problem = format!(
                "{} has lost its files, and may have another lineage than {}.",
                outsider.label(),
                recommendation.saved.unwrap_or(member).label()
            );
            let remedy = "save this member too before you stop it, because it may have writes that the others lack";
            let finding = self.add("files", Some(outsider), problem, remedy);
            finding.critical().run(&format!(
                "snapshot save {:x}-{RESCUE_FILE} --endpoints {}",
                outsider.member.id, outsider.endpoint
            ));
        }
        true
    }

    /// Replaces the advice to stop a member with another lineage. That one may have lost its files.
    pub(super) fn defer_to_recommendation(&mut self) {
        for finding in self.findings.iter_mut().filter(|f| f.check == "foreign") {
            "stop no member before you have followed the first advice"
                .clone_into(&mut finding.remedy);
        }
    }

    /// Reports a recovery with `--survivor` that has not ended yet.
    pub(super) fn check_recovery(&mut self, members: &[Examined]) {
        for examined in members {
            let awaited = examined.metric("quorate_recovery_awaited_members");
            if awaited > 0.0 {
                let problem = format!(
                    "a recovery with --survivor is under way; members that have yet to join: {awaited}"
                );
                let remedy = "wait, because they join one at a time; if one does not, its log says what it waits for";
                self.add("recovery", Some(examined), problem, remedy);
            }
        }
    }

    /// Returns true if members are expected to be missing, because they have yet to join a survivor.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.findings
            .iter()
            .any(|finding| finding.check == "recovery")
    }
}

impl Examined {
    /// Returns its report that it has lost its files, if it has.
    pub(super) fn loss(&self) -> Option<&String> {
        let mut errors = self.status.iter().flat_map(|status| &status.errors);
        errors.find(|text| StatusError::of(text) == StatusError::LostFiles)
    }

    fn ignores_a_peer(&self) -> bool {
        let metrics = self.metrics.as_ref();
        metrics.is_some_and(|metrics| metrics.value("quorate_ignored_peer_up").is_some())
    }

    fn is_data_kept(&self) -> bool {
        self.metric("quorate_server_data_kept") > 0.0
    }

    /// Returns its revision and its applied index.
    fn progress(&self) -> (i64, u64) {
        match (&self.status, self.waiting) {
            (Ok(status), _) => {
                let revision = status.header.unwrap_or_default().revision;
                (revision, status.raft_applied_index)
            }
            (Err(_), Some(waiting)) => (waiting.revision, waiting.index),
            (Err(_), None) => (0, 0),
        }
    }

    /// Returns the highest revision that its reported data can lead to.
    fn revision_max(&self) -> i64 {
        let (revision, _) = self.progress();
        let reported = self.waiting.and_then(|waiting| waiting.revision_max);
        reported.unwrap_or(revision)
    }

    /// Returns the highest revision that a peer has reported to it since it has lost its files.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "revisions are far below 2^53"
    )]
    fn peer_revision(&self) -> i64 {
        self.metric("quorate_server_peer_revision") as i64
    }

    /// Returns the reasons to doubt that this member has the newest data of all `members`.
    fn doubts(&self, members: &[Examined]) -> Vec<String> {
        let mut doubts = Vec::new();
        let reported = members.iter().map(Examined::peer_revision).max();
        if let Some(revision) = reported.filter(|revision| *revision > self.revision_max()) {
            doubts.push(format!("a peer has reported revision {revision} before"));
        }
        for other in members {
            let id = other.member.id;
            if id == self.member.id || other.status.is_ok() {
                continue;
            }
            let label = other.label();
            let is_connected = members.iter().any(|peer| peer.reaches(id) == Some(true));
            match other.waiting {
                Some(waiting)
                    if waiting
                        .revision_max
                        .is_none_or(|max| max > self.revision_max()) =>
                {
                    doubts.push(format!("{label} may have more in its files"));
                }
                None if is_connected || !other.is_closed => {
                    doubts.push(format!(
                        "{label} may be running, and has not reported its data"
                    ));
                }
                _ => {}
            }
        }
        doubts
    }

    /// Returns the sentence that a person must read before this member becomes the survivor, if it is no voter.
    fn change_of_role(&self) -> &'static str {
        if self.is_read_replica() {
            ". It is a read replica and becomes a voter, so start it without --read-replica"
        } else if self.member.is_learner {
            ". It is a learner or a read replica and becomes a voter, so start it without --read-replica"
        } else {
            ""
        }
    }

    /// Describes how this member becomes the survivor.
    fn survivor_step(&self) -> String {
        let is_etcd = self.release.is_none()
            && self
                .metrics
                .as_ref()
                .is_some_and(|metrics| metrics.value("quorate_server_lagging").is_none());
        match self.member.name.as_str() {
            _ if is_etcd => {
                "start it with --force-new-cluster, and add the others again".to_owned()
            }
            "" => format!(
                "start all members with --survivor and the name of the member at {}",
                self.endpoint
            ),
            name => format!(
                "start all members with --survivor={}",
                crate::text::escape(name.as_bytes())
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;

    use super::super::Waiting;
    use super::super::tests::{NOW_S, member};
    use super::*;
    use crate::status_error::LOST_FILES;

    const LINKS: &str = "etcd_network_active_peers{Remote=\"3\"} 1";

    /// Examines members, each given by a state and a revision. It has a leader (`L`), has none (`n`), has lost its files (`s`), has lost
    /// them and found its data in the cluster (`k`), has lost them and heard of revision 9 (`o`), is down (`x`), only accepts connections
    /// (`?`), waits (`w`), waits with two more entries in its WAL (`W`), or waits with a WAL of unknown length (`u`).
    fn examine(states: &str) -> Vec<Examined> {
        let is_third_down = states.split(' ').nth(2) == Some("x0");
        let links = if is_third_down { "" } else { LINKS };
        let examine = |(id, text): (u64, &str)| {
            let (state, revision) = text.split_at(1);
            let revision = revision.parse().unwrap();
            let metrics = format!(
                "{links}\nquorate_server_lagging 0\nquorate_server_data_kept {}\nquorate_server_peer_revision {}",
                u8::from(state == "k"),
                9 * u8::from(state == "o")
            );
            let mut member = member(id, &metrics);
            member.member.name = format!("m{id}");
            member.endpoint = format!("url{id}");
            member.is_refusing = state == "x";
            member.is_closed = state == "x";
            member.waiting = "wWu".contains(state).then(|| Waiting {
                revision,
                revision_max: (state != "u").then(|| revision + 2 * i64::from(state == "W")),
                is_intact: revision > 0,
                ..Waiting::default()
            });
            let status = pb::StatusResponse {
                header: Some(pb::ResponseHeader {
                    revision,
                    ..Default::default()
                }),
                leader: u64::from(state == "L"),
                errors: Vec::from_iter("sko".contains(state).then(|| LOST_FILES.to_owned())),
                ..Default::default()
            };
            member.status = if "x?wWu".contains(state) {
                member.metrics = None;
                Err("down".to_owned())
            } else {
                Ok(status)
            };
            member
        };
        (1..).zip(states.split(' ')).map(examine).collect()
    }

    #[test]
    fn recommendation_names_the_member_with_the_newest_data() {
        for (states, expected) in [
            ("L5 L5 x0", None),
            ("x0 x0 x0", None),
            ("k3 L5 L5", Some((Remedy::Replace, 1))),
            ("k3 s4 L5 L5 L5", Some((Remedy::SaveAndReplace, 2))),
            ("s3 s5 n5", Some((Remedy::Survivor, 3))),
            ("s3 s5 n4", Some((Remedy::Restore, 2))),
            ("s5 s3 s4", Some((Remedy::Restore, 1))),
            ("n4 n5 x0 x0 x0", Some((Remedy::Survivor, 2))),
        ] {
            let members = examine(states);
            let advice = recommend(&members).map(|advice| (advice.remedy, advice.member.member.id));
            assert_eq!(advice, expected, "{states}");
        }
    }

    #[test]
    fn silence_is_not_taken_for_absence() {
        use Remedy::{Restore, Search, Survivor};
        for (states, expected) in [
            ("s2 x0 x0", (Restore, 1)),
            ("s2 ?0 x0", (Search, 1)),
            ("k2 ?0 ?0", (Search, 1)),
            ("n2 ?0 x0", (Search, 1)),
            ("o2 x0 x0", (Search, 1)),
            ("o2 n7 x0", (Search, 2)),
            ("o9 x0 x0", (Restore, 1)),
            ("o2 x0 w9", (Survivor, 3)),
            ("o2 x0 u9", (Survivor, 3)),
            ("s5 x0 w3", (Restore, 1)),
            ("s5 x0 W3", (Restore, 1)),
            ("s5 x0 W4", (Search, 1)),
            ("s5 x0 u4", (Search, 1)),
            ("n5 w0 w0", (Survivor, 1)),
            ("n5 W5 x0 x0 x0", (Survivor, 2)),
        ] {
            let members = examine(states);
            let advice = recommend(&members).unwrap();
            assert_eq!(
                (advice.remedy, advice.member.member.id),
                expected,
                "{states}"
            );
        }
    }

    #[test]
    fn member_that_only_its_peers_reach_is_not_absent() {
        let mut members = examine("s2 x0 ?0");
        members[2].is_closed = true;
        assert_eq!(recommend(&members).unwrap().remedy, Remedy::Search);
    }

    #[test]
    fn snapshot_is_not_requested_from_a_survivor_that_waits() {
        let verdict = Report::of(&examine("o2 x0 w9"), NOW_S).verdict();
        assert!(verdict.remedy.contains("--survivor=m3"), "{verdict:?}");
        assert!(verdict.command.unwrap().ends_with("--endpoints url1"));
    }

    #[test]
    fn survivor_is_called_a_read_replica_and_a_voter_is_preferred() {
        for (states, name, is_replica) in
            [("n5 x0 x0 n6", "m4", true), ("n6 x0 x0 n6", "m1", false)]
        {
            let mut members = examine(states);
            members[3].member.is_learner = true;
            let metrics = "quorate_server_lagging 0\nquorate_server_read_replica 1";
            members[3].metrics = Some(crate::Metrics::parse(metrics));
            let remedy = Report::of(&members, NOW_S).verdict().remedy;
            assert!(remedy.contains(&format!("--survivor={name}")), "{remedy}");
            assert_eq!(remedy.contains("is a read replica"), is_replica, "{remedy}");
        }
    }

    #[test]
    fn members_of_other_lineages_are_saved_too() {
        let mut members = examine("s3 s3 s9 s3");
        let ignored = format!("{LINKS}\nquorate_ignored_peer_up 1");
        members[0].metrics = Some(crate::Metrics::parse(&ignored));
        members[1].metrics = Some(crate::Metrics::parse(""));
        let findings = Report::of(&members, NOW_S).findings.into_iter();
        let commands = Vec::from_iter(findings.filter_map(|finding| finding.command));
        assert_eq!(
            commands,
            [
                "quoratectl snapshot save rescue.db --endpoints url3",
                "quoratectl snapshot save 1-rescue.db --endpoints url1",
                "quoratectl snapshot save 2-rescue.db --endpoints url2",
            ]
        );
    }

    #[test]
    fn member_without_files_is_saved_before_a_foreign_peer_is_stopped() {
        let mut members = examine("s9 L3 L3");
        let ignored = r#"quorate_ignored_peer_up{id="1",url="url1"} 1"#;
        members[1].metrics = Some(crate::Metrics::parse(ignored));
        let findings = Report::of(&members, NOW_S).findings;
        assert!(findings[0].remedy.contains("do not stop"), "{findings:?}");
        assert!(
            findings[1].remedy.contains("stop no member"),
            "{findings:?}"
        );
    }

    #[test]
    fn report_has_one_critical_finding_with_one_command() {
        let report = Report::of(&examine("s3 s5 n5"), NOW_S);
        let verdict = report.verdict();
        assert_eq!(report.findings.len(), 1, "{report:?}");
        assert!(verdict.remedy.contains("--survivor=m3"), "{verdict:?}");
        assert!(
            verdict
                .command
                .unwrap()
                .ends_with("rescue.db --endpoints url3")
        );

        let verdict = Report::of(&examine("x0 n5 x0"), NOW_S).verdict();
        assert!(verdict.remedy.contains("--survivor=m2"), "{verdict:?}");
    }
}
