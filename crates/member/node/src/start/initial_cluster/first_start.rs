//! The questions of a member without data, and what it concludes from the responses, as a state machine.
//!
//! | start | questions | ends |
//! |---|---|---|
//! | founds | all others at once, for their members | when they have responded, or their time is over |
//! | joins | one after the other for their members, without waiting for a slow one, until one lists this member as new; then all at once for the version | after the last |
//!
//! Source: etcd v3.7.1 server/etcdserver/bootstrap.go bootstrapNewClusterNoWAL, bootstrapExistingClusterNoWAL. Differs from
//! etcd, which trusts the first response. Its sender may have lost its data too, or may not have applied the addition yet.
use std::collections::{BTreeSet, VecDeque};

use quorate_proto::MemberId;

use super::running_cluster::SameAddresses;
use super::{JoinError, RunningCluster};
use crate::config::{InitialClusterConfig, url_texts};
use crate::data_dir::bootstrap::Start;
use crate::version;

/// Milliseconds in which each other member must respond whether this member has run before. Source: etcd v3.7.1
/// server/config/config.go BootstrapTimeoutEffective.
const BOOTSTRAP_TIMEOUT_MS: u64 = 1_000;
/// Milliseconds that the other members have after one has responded.
const LATE_TIMEOUT_MS: u64 = 200;
/// Milliseconds in which a member of a running cluster must respond with its member list. Source: etcd v3.7.1
/// server/etcdserver/cluster_util.go.
const MEMBERS_TIMEOUT_MS: u64 = 10_000;
/// Milliseconds after which a joining member asks the next one for its list, although the previous one has not responded.
const NEXT_MEMBER_DELAY_MS: u64 = 250;
/// Oldest cluster version that this member can join. Source: etcd v3.7.1 api/version/version.go MinClusterVersion.
const MIN_CLUSTER_VERSION: (u32, u32) = (3, 0);

/// Settings of a member without data.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its name in `initial`.
    pub name: String,
    /// Its initial cluster.
    pub initial: InitialClusterConfig,
    /// Largest number of learners in a cluster that it joins.
    pub max_learners: usize,
    /// First two numbers of the version that it reports.
    pub version: (u32, u32),
    /// Longest time for a response about versions, in milliseconds.
    pub request_timeout_ms: u64,
}

/// Question to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// The id and the members of the cluster, at this peer URL.
    Members(String),
    /// The state of a downgrade, at one of these peer URLs.
    Downgrade(Vec<String>),
    /// The version of the cluster, from this member at one of these peer URLs.
    ClusterVersion(MemberId, Vec<String>),
}

/// Response to a [`Question`].
#[derive(Clone, Debug)]
pub enum Response {
    /// There was none in time.
    Failed,
    /// Response to [`Question::Members`].
    Members(RunningCluster),
    /// Response to [`Question::Downgrade`].
    Downgrade(bool),
    /// Response to [`Question::ClusterVersion`].
    ClusterVersion(String),
}

/// Next step of the driver.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// Send this question, which fails after so many milliseconds, and poll again at once.
    Ask(Question, u64),
    /// Poll again after the next response, or at this time if there is one.
    Wait(Option<u64>),
    /// Start the member in this way, or not at all.
    Done(Result<Start, JoinError>),
}

/// The first start of a member, up to the decision how it opens its data directory.
#[derive(Debug)]
pub struct FirstStart {
    settings: Settings,
    phase: Phase,
    questions: VecDeque<Question>,
    /// Number of questions that were sent and have no response yet.
    open_questions: usize,
    /// Time at which the last question was sent.
    asked_ms: u64,
    /// IDs of the members that have run at this one's peer URLs, as far as the lists show.
    used_ids: BTreeSet<MemberId>,
}

#[derive(Debug)]
enum Phase {
    Founding {
        start: Start,
        deadline_ms: u64,
    },
    /// The error is that of a list in which this member has run, or else of the first one that does not fit.
    FindingId(Option<JoinError>),
    CheckingVersions(Candidate),
    Refused(JoinError),
}

/// A member that has found itself in a running cluster.
#[derive(Debug)]
struct Candidate {
    member_id: MemberId,
    cluster: RunningCluster,
    cluster_versions: Vec<String>,
    downgrades: bool,
}

impl FirstStart {
    /// Begins to found the cluster of `start`. That fails if another member reports that this one has run before: it has
    /// then lost its data, and under its old id it could lose writes that it had acknowledged.
    #[must_use]
    pub fn found(settings: Settings, start: Start, now_ms: u64) -> Self {
        let deadline_ms = now_ms + BOOTSTRAP_TIMEOUT_MS;
        Self::new(settings, Phase::Founding { start, deadline_ms })
    }

    /// Begins to join a running cluster. That fails if this member is not listed there, has run before, or does not fit
    /// the cluster's version or number of learners.
    #[must_use]
    pub fn join(settings: Settings) -> Self {
        Self::new(settings, Phase::FindingId(None))
    }

    /// Creates the machine in `phase`, with a question for the member list at each peer URL of the other initial
    /// members.
    fn new(settings: Settings, phase: Phase) -> Self {
        let members = settings.initial.members.iter();
        let others = members.filter(|(name, _)| **name != settings.name);
        let mut urls: Vec<String> = others.flat_map(|(_, urls)| url_texts(urls)).collect();
        urls.sort();
        Self {
            settings,
            phase,
            questions: urls.into_iter().map(Question::Members).collect(),
            open_questions: 0,
            asked_ms: 0,
            used_ids: BTreeSet::new(),
        }
    }

    /// Returns the next step: a question to send, a wait for responses, or the decision once all are in. A member that
    /// bootstraps goes ahead at its deadline even if some have not responded.
    pub fn poll(&mut self, now_ms: u64) -> Step {
        let is_founding = matches!(self.phase, Phase::Founding { .. });
        // A joining member asks for member lists in turn. All other questions are sent at once.
        let has_next_turn = matches!(self.phase, Phase::FindingId(_)) && !self.questions.is_empty();
        let next_turn_ms = self.asked_ms + NEXT_MEMBER_DELAY_MS;
        if has_next_turn && self.open_questions > 0 && now_ms < next_turn_ms {
            return Step::Wait(Some(next_turn_ms));
        }
        if let Some(question) = self.questions.pop_front() {
            self.open_questions += 1;
            self.asked_ms = now_ms;
            let timeout_ms = match question {
                Question::Members(_) if is_founding => BOOTSTRAP_TIMEOUT_MS,
                Question::Members(_) => MEMBERS_TIMEOUT_MS,
                _ => self.settings.request_timeout_ms,
            };
            return Step::Ask(question, timeout_ms);
        }
        let waits = self.open_questions > 0;
        match &self.phase {
            Phase::Refused(error) => Step::Done(Err(error.clone())),
            Phase::Founding { deadline_ms, .. } if waits && now_ms < *deadline_ms => {
                Step::Wait(Some(*deadline_ms))
            }
            Phase::Founding { start, .. } => Step::Done(Ok(start.clone())),
            _ if waits => Step::Wait(None),
            Phase::FindingId(error) => {
                Step::Done(Err(error.clone().unwrap_or(JoinError::Unreachable)))
            }
            Phase::CheckingVersions(candidate) => {
                Step::Done(candidate.start(self.settings.max_learners, self.settings.version))
            }
        }
    }

    /// Takes the response to a question. A failure or an empty member list only counts as that question being answered.
    /// `same_addresses` compares peer URLs by their resolved addresses.
    pub fn handle_response(
        &mut self,
        now_ms: u64,
        response: Response,
        same_addresses: SameAddresses<'_>,
    ) {
        self.open_questions = self.open_questions.saturating_sub(1);
        match (&mut self.phase, response) {
            (_, Response::Members(cluster)) if !cluster.members.is_empty() => {
                if let Err(error) = self.handle_members(now_ms, cluster, same_addresses) {
                    self.questions.clear();
                    self.phase = Phase::Refused(error);
                }
            }
            (Phase::CheckingVersions(candidate), Response::Downgrade(true)) => {
                candidate.downgrades = true;
            }
            (Phase::CheckingVersions(candidate), Response::ClusterVersion(version)) => {
                candidate.cluster_versions.push(version);
            }
            _ => {}
        }
    }

    /// Takes another member's list. When bootstrapping, fails if it shows that this member has run before, and
    /// otherwise shortens the wait for the remaining responses. When joining, looks for this member's ID in it, and
    /// moves on to the version check if it is there.
    fn handle_members(
        &mut self,
        now_ms: u64,
        cluster: RunningCluster,
        same_addresses: SameAddresses<'_>,
    ) -> Result<(), JoinError> {
        let Settings { name, initial, .. } = &self.settings;
        match &mut self.phase {
            Phase::Founding { start, deadline_ms } => {
                let own = start.identity().map_or(0, |identity| identity.member_id);
                // A member that was added to the cluster later has another id there than in a new one. With another token,
                // the new cluster is meant to replace the running one, so equal peer URLs are no error.
                let is_same_token = cluster.has_initial_member_of(&initial.token);
                let own_urls = match initial.members.get(name) {
                    Some(urls) if is_same_token => url_texts(urls),
                    _ => Vec::new(),
                };
                cluster.check_not_bootstrapped(own, &own_urls)?;
                *deadline_ms = (*deadline_ms).min(now_ms + LATE_TIMEOUT_MS);
            }
            Phase::FindingId(first_error) => {
                let member_id = match cluster.find_member_id(name, initial, same_addresses) {
                    Ok(member_id) => member_id,
                    Err(error) => {
                        first_error.get_or_insert(error);
                        return Ok(());
                    }
                };
                // An outdated list may still have the member that this one replaces.
                if let Err(error) = cluster.check_not_bootstrapped(member_id.0, &[]) {
                    *first_error = Some(error);
                    self.used_ids.insert(member_id);
                }
                if !self.used_ids.contains(&member_id) {
                    self.check_versions(member_id, cluster);
                }
            }
            // The list of a slow member may still show that this one has run before.
            Phase::CheckingVersions(candidate) => {
                if cluster.cluster_id == candidate.cluster.cluster_id {
                    cluster.check_not_bootstrapped(candidate.member_id.0, &[])?;
                }
            }
            Phase::Refused(_) => {}
        }
        Ok(())
    }

    /// Queues the questions about the cluster version and a downgrade for all other members.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/cluster_util.go isCompatibleWithCluster.
    fn check_versions(&mut self, member_id: MemberId, cluster: RunningCluster) {
        self.questions.clear();
        for other in cluster.members.iter().filter(|m| m.id != member_id.0) {
            let urls = &other.peer_ur_ls;
            self.questions.extend([
                Question::Downgrade(urls.clone()),
                Question::ClusterVersion(MemberId(other.id), urls.clone()),
            ]);
        }
        self.phase = Phase::CheckingVersions(Candidate {
            member_id,
            cluster,
            cluster_versions: Vec::new(),
            downgrades: false,
        });
    }
}

impl Candidate {
    /// Returns the start with which the member joins, if the cluster fits its version and has at most `limit` learners.
    fn start(&self, limit: usize, own_version: (u32, u32)) -> Result<Start, JoinError> {
        if !are_versions_compatible(own_version, &self.cluster_versions, self.downgrades) {
            return Err(JoinError::Incompatible);
        }
        let members = self.cluster.members.clone();
        let learners = members.iter().filter(|m| m.is_learner).count();
        if learners > limit {
            return Err(JoinError::TooManyLearners { learners, limit });
        }
        Ok(Start::Join {
            member_id: self.member_id,
            cluster_id: self.cluster.cluster_id,
            members,
        })
    }
}

/// Returns true if at least one of the reported cluster versions is valid, and this member can join all valid ones.
/// During a downgrade (`downgrades`) they must be one minor version above its own.
fn are_versions_compatible(own: (u32, u32), cluster_versions: &[String], downgrades: bool) -> bool {
    let (major, minor) = own;
    let (min, max) = if downgrades {
        ((major, minor + 1), (major, minor + 1))
    } else {
        (MIN_CLUSTER_VERSION, (major, minor))
    };
    let parsed: Vec<(u32, u32)> = cluster_versions
        .iter()
        .filter_map(|text| version::major_minor(text))
        .collect();
    let all_fit = parsed.iter().all(|version| (min..=max).contains(version));
    all_fit && !parsed.is_empty()
}

#[cfg(test)]
mod tests {
    use quorate_proto::ClusterId;
    use quorate_proto::etcdserverpb as pb;

    use super::*;
    use crate::config::Url;
    use crate::start::initial_cluster::new_cluster;

    fn url(name: char) -> String {
        format!("http://{name}:1")
    }

    /// Returns the settings of the member `a` among members with these names.
    fn settings(names: &str) -> Settings {
        let member = |name: char| (name.into(), vec![Url::parse(&url(name)).unwrap()]);
        Settings {
            version: version::MAJOR_MINOR,
            name: "a".to_owned(),
            initial: InitialClusterConfig {
                members: names.chars().map(member).collect(),
                token: "t".to_owned(),
                joins: true,
            },
            max_learners: 1,
            request_timeout_ms: 7,
        }
    }

    /// Returns a cluster whose members have the ids 1, 2 and so on. Those with a capital letter have run.
    fn cluster(names: &str) -> RunningCluster {
        let member = |(id, name): (u64, char)| pb::Member {
            id,
            peer_ur_ls: vec![url(name.to_ascii_lowercase())],
            client_ur_ls: Vec::from_iter(name.is_uppercase().then(String::new)),
            ..pb::Member::default()
        };
        RunningCluster {
            cluster_id: ClusterId(9),
            members: (1..).zip(names.chars()).map(member).collect(),
        }
    }

    fn respond(start: &mut FirstStart, now_ms: u64, response: Response) {
        start.handle_response(now_ms, response, &|_, _| Err("other address".to_owned()));
    }

    /// Lets the member `a` join. The others respond with `lists` in turn, and have this version.
    fn join(names: &str, lists: &[&str], version: &str) -> Result<MemberId, JoinError> {
        let mut start = FirstStart::join(settings(names));
        let mut lists = lists.iter();
        loop {
            let response = match start.poll(0) {
                Step::Ask(Question::Members(_), _) => {
                    let members = |list: &&str| Response::Members(cluster(list));
                    lists.next().map_or(Response::Failed, members)
                }
                Step::Ask(Question::Downgrade(_), _) => Response::Downgrade(false),
                Step::Ask(..) => Response::ClusterVersion(version.to_owned()),
                Step::Wait(_) => panic!("all questions have their response"),
                Step::Done(start) => return Ok(MemberId(start?.identity().unwrap().member_id)),
            };
            if matches!(response, Response::Members(_) | Response::Failed) {
                assert!(matches!(start.poll(0), Step::Wait(_)));
            }
            respond(&mut start, 0, response);
        }
    }

    /// Returns the founding member `a` after it has asked `b` and `c`.
    fn found() -> FirstStart {
        let settings = settings("abc");
        let start = new_cluster("a", &settings.initial);
        let mut start = FirstStart::found(settings, start, 0);
        for name in ['b', 'c'] {
            assert_eq!(
                start.poll(0),
                Step::Ask(Question::Members(url(name)), 1_000)
            );
        }
        start
    }

    #[test]
    fn joining_member_is_found_by_its_urls_if_all_members_match() {
        assert_eq!(join("ab", &["Ba"], "3.7.0"), Ok(MemberId(2)));
        let error = |names| join(names, &["Ba"], "3.7.0").unwrap_err().to_string();
        assert!(error("abc").contains("member count is unequal"));
        assert!(error("ac").contains("no match found for existing member (1,"));
    }

    /// A member that starts right after its addition may ask a follower that has not applied the addition yet.
    #[test]
    fn joining_member_asks_next_member_if_first_one_does_not_list_it() {
        assert_eq!(join("abc", &["BC", "BCa"], "3.7.0"), Ok(MemberId(3)));
    }

    /// Returns the joining member `a` after `c` has responded to all its questions, and `b` to none.
    fn join_with_silent_member() -> FirstStart {
        let mut start = FirstStart::join(settings("abc"));
        let ask = |name| Step::Ask(Question::Members(url(name)), 10_000);
        assert_eq!(start.poll(0), ask('b'));
        assert_eq!(start.poll(0), Step::Wait(Some(250)));
        assert_eq!(start.poll(250), ask('c'));
        respond(&mut start, 260, Response::Members(cluster("BCa")));
        assert!((0..4).all(|_| matches!(start.poll(260), Step::Ask(..))));
        respond(&mut start, 270, Response::Downgrade(false));
        respond(&mut start, 270, Response::ClusterVersion("3.7.0".into()));
        start
    }

    #[test]
    fn joining_member_waits_only_once_for_a_silent_member() {
        let mut start = join_with_silent_member();
        for _ in 0..3 {
            assert_eq!(start.poll(270), Step::Wait(None));
            respond(&mut start, 2_260, Response::Failed);
        }
        assert!(matches!(start.poll(2_260), Step::Done(Ok(_))));
    }

    #[test]
    fn late_list_stops_a_joining_member_that_has_run_before() {
        let mut start = join_with_silent_member();
        respond(&mut start, 900, Response::Members(cluster("BCA")));
        let Step::Done(Err(error)) = start.poll(900) else {
            panic!("it joins");
        };
        assert_eq!(error.to_string(), "member 3 has already been bootstrapped");
    }

    #[test]
    fn joining_member_passes_over_a_list_with_its_predecessor() {
        assert_eq!(join("abc", &["ABC", "BCa"], "3.7.0"), Ok(MemberId(3)));
        let error = join("abc", &["ABC", "aBC"], "3.7.0").unwrap_err();
        assert_eq!(error.to_string(), "member 1 has already been bootstrapped");
    }

    #[test]
    fn joining_fails_without_a_response_with_lost_data_and_with_a_newer_cluster() {
        assert_eq!(join("ab", &[], "3.7.0"), Err(JoinError::Unreachable));
        assert_eq!(join("ab", &["Ba"], "3.8.0"), Err(JoinError::Incompatible));
        let error = join("ab", &["BA"], "3.7.0").unwrap_err().to_string();
        assert_eq!(error, "member 2 has already been bootstrapped");
    }

    #[test]
    fn founding_member_waits_less_once_another_has_responded() {
        let mut start = found();
        assert_eq!(start.poll(0), Step::Wait(Some(1_000)));
        respond(&mut start, 50, Response::Members(cluster("aBc")));
        assert_eq!(start.poll(50), Step::Wait(Some(250)));
        assert!(matches!(
            start.poll(250),
            Step::Done(Ok(Start::Found { .. }))
        ));
    }

    #[test]
    fn new_cluster_may_replace_a_running_one_only_with_another_token() {
        for (token, is_refused) in [("t", true), ("old", false)] {
            let mut start = found();
            let mut running = cluster("BA");
            running.members[0].id = quorate_core::member_id(&[url('b')], token, None).0;
            respond(&mut start, 0, Response::Failed);
            respond(&mut start, 0, Response::Members(running));
            let is_done = matches!(start.poll(0), Step::Done(s) if s.is_err() == is_refused);
            assert!(is_done, "{token}");
        }
    }

    #[test]
    fn compatible_cluster_versions_match_etcd() {
        let of = |versions: &[&str]| -> Vec<String> {
            versions.iter().map(|v| (*v).to_owned()).collect()
        };
        assert!(are_versions_compatible(
            (3, 7),
            &of(&["3.7.0", "3.6.0"]),
            false
        ));
        assert!(!are_versions_compatible((3, 7), &of(&[]), false));
        assert!(!are_versions_compatible(
            (3, 7),
            &of(&["not_decided"]),
            false
        ));
        assert!(!are_versions_compatible(
            (3, 7),
            &of(&["3.7.0", "3.8.0"]),
            false
        ));
        assert!(!are_versions_compatible((3, 7), &of(&["2.3.0"]), false));
        assert!(are_versions_compatible((3, 7), &of(&["3.8.0"]), true));
        assert!(are_versions_compatible((3, 8), &of(&["3.8.0"]), false));
        assert!(!are_versions_compatible((3, 7), &of(&["3.7.0"]), true));
    }
}
