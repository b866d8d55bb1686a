//! The state of a start between two decisions: the last failure, the answers, and what has been tried.
use std::collections::BTreeSet;

use quorate_core::{Custody, LineageSummary};
use quorate_proto::{ClusterId, MemberId};
use quorate_wal::Identity;

use super::applicant::Applicant;
use super::survey::Survey;
use super::{
    Absence, Answer, Flags, Force, HistoryMatch, Initial, LastFailure, Others, Place, Plan, Rejoin,
    Repair, Shadowing, Situation, decide, founding, refusal,
};
use crate::data_dir::bootstrap::Start;
use crate::data_dir::{Content, DataCopy, Facts, Fault, Forced, Note};
use crate::error::UNVERIFIED_REMOVAL;
use crate::healing::rejoin::Request;
use crate::peers::moves::is_same;
use crate::start::Voter;
use crate::start::applicant::{LISTEN_ELECTIONS, Step};

/// Advice for a member that waits for a majority.
const WITHOUT_MAJORITY: &str = "the other members have no quorum without this one; start the members that are down. If this member \
    has since run on another data directory, restart it on that one. Otherwise see \"Quorum is lost\" in the manual";

/// Number of election timeouts in which a majority with the member of `--survivor` must elect a leader.
const SURVIVOR_ELECTIONS: u64 = 20;

/// Number of election timeouts after which a member that waits tries again to open its own files.
const REOPEN_ELECTIONS: u64 = 5;

const USED_SURVIVOR: &str = "ignoring --survivor because an earlier startup already used this value; remove the flag (to use it \
    again, add a new tag, as in NAME:TAG)";

const UNKNOWN_SURVIVOR: &str = "--initial-cluster lacks the address of the survivor; list all members there, or set --join to the \
    survivor's peer URL";

const UNRECORDED_MOVE: &str = "the other members have not recorded their new peer URLs yet; start a quorum of them with \
    --update-peer-urls";

const UNLISTED: &str =
    "the running cluster does not list this member; it will exit if it has been removed";

/// The time of a decision, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// On a clock that never goes back.
    pub ms: u64,
    /// Since 1970.
    pub unix_ms: u64,
}

/// A plan, with all that is needed to carry it out.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The plan.
    pub plan: Plan,
    /// The reason of its row.
    pub reason: &'static str,
    /// The cause of a wait, the text of a refusal, or a warning. It may be empty.
    pub detail: String,
    /// The voters for [`Plan::Rejoin`] and [`Plan::AddItself`].
    pub voters: Vec<Voter>,
    /// True if none of them can give an id, so that a [`Plan::Rejoin`] adds the member through their client API.
    pub enrols: bool,
    /// Peer URLs of the source for [`Plan::Repair`].
    pub source: Vec<String>,
    /// True if the log may have committed entries that this source will never have.
    pub keeps_log: bool,
    /// The start for [`Plan::TakeState`], and for a directory whose first start has ended before it had written anything.
    pub start: Start,
    /// Time in which the member must find a leader once it runs, in milliseconds. Otherwise it ends with [`LastFailure::NoLeader`].
    pub leader_within_ms: Option<u64>,
}

/// Outcome of a [`Plan::Rejoin`] that has brought no id, and is no mere refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterReply {
    /// The cluster has no member with the peer URLs.
    NotListed,
    /// All voters are etcd.
    Unsupported,
}

/// The deciding side of all starts of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Planner {
    last: LastFailure,
    /// The IDs under which a member has last run in this process.
    identity: Option<Identity>,
    is_forcing: bool,
    /// True if the archive has data, once that is known.
    has_archive: Option<bool>,
    /// True if a flag lets the member add itself to any running cluster that is its own.
    is_sent: bool,
    /// Peer URLs of the members that the last run has known.
    peers: BTreeSet<Vec<String>>,
    attempt: Attempt,
}

/// The state since the last failure.
#[derive(Clone, Debug, Default)]
struct Attempt {
    /// Time of its first decision.
    since_ms: Option<u64>,
    answers: Option<Vec<Answer>>,
    voter_reply: Option<VoterReply>,
    /// True if the cluster has removed the id of the copy, and the flags let the member add itself again.
    is_wanted: bool,
    /// Number of repairs that have failed.
    repairs: usize,
    /// Sources that will never send a state.
    useless_sources: BTreeSet<Vec<String>>,
    reopening: Reopening,
}

/// State of the attempts to open files that have failed to open. The cause may pass, such as an I/O error or a missing volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reopening {
    /// The failure was of another kind.
    #[default]
    Never,
    /// An attempt has just failed.
    Failed,
    /// The next attempt is at this time, in milliseconds.
    At(u64),
    /// The time of the next attempt has come.
    Due,
    /// The member starts as if it had not failed in this way.
    Running(LastFailure),
}

impl Planner {
    /// Returns the last failure.
    pub(super) fn last(&self) -> LastFailure {
        self.last
    }

    /// Returns true if a member has run in this process.
    pub(super) fn has_run(&self) -> bool {
        self.identity.is_some()
    }

    /// Records a failure, and begins a new attempt. After a run, `peers` has the peer URLs of each member, which later
    /// starts query. A failure of a forced start is always fatal, because the other members may have continued the
    /// lineage that it leaves.
    pub(super) fn fail(&mut self, last: LastFailure, peers: impl IntoIterator<Item = Vec<String>>) {
        self.last = if self.is_forcing {
            LastFailure::Fatal
        } else {
            last
        };
        self.peers.extend(peers);
        self.attempt = Attempt::default();
    }

    /// Records that the files have failed to open, and schedules another attempt if the member would otherwise need a
    /// new ID.
    pub(super) fn fail_to_open(&mut self, last: LastFailure) {
        let previous_attempt = std::mem::take(&mut self.attempt);
        self.fail(last, []);
        // If a retry has failed in the same way, the search for a repair or a new ID continues where it was.
        if previous_attempt.reopening == Reopening::Running(self.last) {
            self.attempt = previous_attempt;
            self.ask_again();
        }
        if self.last.needs_id() {
            self.attempt.reopening = Reopening::Failed;
        }
    }

    /// If another attempt to open the files is due, puts the last failure aside, so that the next decisions are those
    /// of an ordinary start. Returns true if it was due.
    pub(super) fn reopen_if_due(&mut self) -> bool {
        let is_due = self.attempt.reopening == Reopening::Due;
        if is_due {
            self.attempt.reopening = Reopening::Running(std::mem::take(&mut self.last));
        }
        is_due
    }

    /// Takes in that the last failure is mended, or that the files have changed in another way.
    pub(super) fn begin_again(&mut self) {
        self.last = LastFailure::Nothing;
        self.attempt = Attempt::default();
    }

    /// Takes in the files at the member's path. If it has left its own, and these have its IDs, it restarts on them.
    pub(super) fn handle_facts(&mut self, facts: &Facts) {
        let identity = facts.copy.as_ref().map(DataCopy::identity);
        if self.last == LastFailure::LostFiles && identity == self.identity {
            self.begin_again();
        }
    }

    /// Returns the new content of `forced.json` for a directory that has been opened: the `--survivor` values that are
    /// used up, and whether `--force-new-cluster` must be ignored. `is_new` is true if the directory has got a new WAL.
    pub(super) fn forced(flags: &Flags, facts: &Facts, is_new: bool) -> Forced {
        let had_no_data = matches!(facts.content, Content::Empty | Content::Unused);
        let mut forced = facts.forced.clone();
        // An existing member other than the survivor may still have to join the survivor, so its value is not used up.
        if let Some(survivor) = &flags.survivor
            && (is_new || flags.is_survivor())
        {
            forced.record_survivor(survivor);
        }
        forced.has_joined_with_flag =
            flags.forces && flags.follows && (had_no_data || forced.has_joined_with_flag);
        forced
    }

    /// Takes in that the directory is open, and the member runs.
    pub(super) fn run(&mut self, identity: Identity) {
        *self = Self {
            identity: Some(identity),
            is_sent: self.is_sent,
            ..Self::default()
        };
    }

    /// Takes in the answers to a [`Plan::Ask`].
    pub(super) fn handle_answers(&mut self, answers: Vec<Answer>) {
        self.attempt.answers = Some(answers);
        self.attempt.voter_reply = None;
    }

    /// Makes the next decision begin with new answers.
    pub(super) fn ask_again(&mut self) {
        self.attempt.answers = None;
    }

    /// Takes in the reply of the voters to a [`Plan::Rejoin`].
    pub(super) fn handle_voter_reply(&mut self, reply: VoterReply) {
        self.attempt.voter_reply = Some(reply);
    }

    /// Takes in whether a [`Plan::ReadArchive`] or a [`Plan::Restore`] has found data.
    pub(super) fn handle_archive(&mut self, has_data: bool) {
        self.has_archive = Some(has_data);
    }

    /// Takes in that a [`Plan::Repair`] from a source has failed, and whether that source may ever succeed.
    pub(super) fn fail_repair(&mut self, source: &[String], may_recover: bool) {
        self.attempt.repairs += 1;
        if !may_recover {
            self.attempt.useless_sources.insert(source.to_vec());
        }
        self.ask_again();
    }

    /// Carries out a [`Plan::GiveUpRepair`]: a member that can run with its damage starts again, and any other exits.
    pub(super) fn give_up_repair(&mut self) {
        match self.last {
            LastFailure::BearableDamage => self.begin_again(),
            _ => self.fail(LastFailure::Fatal, []),
        }
    }

    /// Returns the fault that a repair mends.
    pub(super) fn fault(&self) -> Fault {
        match self.last {
            LastFailure::Divergence => Fault::Divergence,
            _ => Fault::Damage,
        }
    }

    /// Returns true if the member knows that it has run before, and cannot go on as that member.
    fn has_lost_id(&self, facts: &Facts) -> bool {
        self.last.needs_id() || facts.loss.is_some() || facts.note.is_some()
    }

    /// Returns true if the member has no data, and has never had any as far as it knows.
    pub(super) fn is_new(&self, facts: &Facts) -> bool {
        facts.content == Content::Empty && !self.has_lost_id(facts)
    }

    /// Returns true if the member would simply restart, unless its cluster has another history.
    pub(super) fn is_plain_restart(&self, flags: &Flags, facts: &Facts) -> bool {
        let has_log = matches!(facts.content, Content::Data | Content::Unused);
        has_log
            && self.last == LastFailure::Nothing
            && facts.loss.is_none()
            && !Self::has_new_survivor(flags, facts)
    }

    /// Returns the lineage summary that the member sends to its peers while it starts; `None` if it has no data. It
    /// says that the member may not vote if it needs a new ID.
    pub(super) fn summary(&self, facts: &Facts) -> Option<LineageSummary> {
        let copy = facts.copy.as_ref()?;
        let mut summary = copy.summary.clone();
        let own = copy.members.get(&summary.member_id);
        summary.peer_url = own
            .and_then(|own| own.urls.first().cloned())
            .unwrap_or_default();
        summary.may_vote &= !self.has_lost_id(facts);
        Some(summary)
    }

    /// Returns the peer URLs of each other member to query. A plain restart uses only those in its files, and those of
    /// `--update-peer-urls`. Other starts add those in the flags, of the last run, and of an unfinished rejoin. A member that has moved
    /// uses only its list.
    pub(super) fn targets(&self, flags: &Flags, facts: &Facts) -> BTreeSet<Vec<String>> {
        let mut targets = BTreeSet::from_iter(facts.sources.iter().cloned());
        if let Some(copy) = &facts.copy {
            for (id, peer) in &copy.members {
                if *id != copy.summary.member_id {
                    targets.insert(peer.urls.clone());
                }
            }
        }
        if !self.is_plain_restart(flags, facts) {
            targets.extend(flags.named.iter().chain(&self.peers).cloned());
            targets.extend(facts.note.iter().flat_map(|note| note.voters.clone()));
        }
        if flags.has_moved(facts.copy.as_ref()) {
            targets.clear();
        }
        targets.extend(flags.listed_peers().cloned());
        let has_own_url = |urls: &[String]| urls.iter().any(|url| flags.peer_urls.contains(url));
        targets.retain(|urls| !urls.is_empty() && !has_own_url(urls));
        targets
    }

    /// Returns the note for a rejoin: the stored one, or a new one if the cluster has removed this member and its flags
    /// let it add itself again.
    pub(super) fn note(&self, facts: &Facts, voters: &[Voter]) -> Option<Note> {
        if let Some(stored) = &facts.note {
            return Some(stored.clone());
        }
        if !self.attempt.is_wanted {
            return None;
        }
        let summary = &facts.copy.as_ref()?.summary;
        let mut note = Note::new(
            ClusterId(summary.cluster_id),
            Some(MemberId(summary.member_id)),
            Voter::urls_of(voters),
        );
        note.was_removed = true;
        Some(note)
    }

    /// Returns the request of a [`Plan::Rejoin`]. The driver adds its token.
    pub(super) fn request(&self, flags: &Flags, facts: &Facts) -> Request {
        let note = self.note(facts, &[]);
        self.applicant(flags, facts).request(0, note.as_ref())
    }

    /// Returns true if nothing has failed, and no flag chooses between lineages.
    fn is_first_attempt(&self, flags: &Flags, facts: &Facts) -> bool {
        let chooses_lineage = self.is_named(flags, facts) || flags.set_aside.is_some();
        self.last == LastFailure::Nothing && facts.loss.is_none() && !chooses_lineage
    }

    /// Sums up the flags, the files, the last failure and the peers' answers as a [`Situation`], looks up its plan in
    /// the startup table, and adds the details that the plan needs.
    pub(super) fn decide(&mut self, flags: &Flags, facts: &Facts, now: Now) -> Decision {
        // These flags show that an operator has directed the member to a cluster, so it may add itself there. That
        // stays so for the rest of the process.
        let has_survivor_but_no_data = flags.survivor.is_some() && facts.copy.is_none();
        if flags.set_aside.is_some()
            || Self::has_new_survivor(flags, facts)
            || has_survivor_but_no_data
        {
            self.is_sent = true;
        }
        let since_ms = *self.attempt.since_ms.get_or_insert(now.ms);
        let waited_ms = now.ms - since_ms;
        // Advance the timer for the next attempt to open files that have failed to open.
        self.attempt.reopening = match self.attempt.reopening {
            Reopening::Failed => Reopening::At(now.ms + REOPEN_ELECTIONS * flags.election_ms),
            Reopening::At(due_ms) if now.ms >= due_ms => Reopening::Due,
            unchanged => unchanged,
        };
        let answers = self.attempt.answers.as_deref();
        let survey = Survey {
            flags,
            facts,
            answers: answers.unwrap_or_default(),
            is_first_attempt: self.is_first_attempt(flags, facts),
        };
        let is_named = self.is_named(flags, facts);
        let (place, voters, wait_reason) = self.place(survey, waited_ms);
        let (repair, source) = self.repair(survey, waited_ms, now);
        // A repair gives up only the database. The WAL keeps the entries that may not be committed.
        let needed_custody = match source {
            Some(_) => Custody::Committed,
            None => Custody::All,
        };
        let situation = Situation {
            last: self.last,
            content: facts.content,
            absence: Absence::of(flags, facts),
            is_lost: facts.loss.is_some(),
            has_room: facts.has_room,
            initial: flags.initial,
            restores: founding::restores(survey, self.has_archive),
            force: self.force(survey, waited_ms),
            repair,
            rejoin: Rejoin::of(survey, now.unix_ms),
            others: answers.map_or(Others::Unasked, |_| survey.others()),
            history_match: survey.history_match(needed_custody),
            place,
            shadow: Shadowing::of(flags, facts),
        };
        let row = decide(&situation);
        // True if a wait or an exit is about getting an ID in the cluster, so that `wait_reason` explains it.
        let is_about_place = situation.seeks_place()
            && !situation.needs_repair()
            && situation.force != Force::Listening;
        let detail = match row.plan {
            Plan::Refuse(why) => refusal::describe(why, survey),
            Plan::Exit if is_about_place && !flags.rejoins => "--rejoin is not set".to_owned(),
            Plan::Wait if !situation.needs_repair() && survey.lacks_survivor_address() => {
                UNKNOWN_SURVIVOR.to_owned()
            }
            Plan::Wait | Plan::Exit if is_about_place => wait_reason,
            Plan::Leave if situation.history_match != HistoryMatch::Contained => {
                UNVERIFIED_REMOVAL.to_owned()
            }
            Plan::Restart if survey.is_removed() => UNLISTED.to_owned(),
            Plan::Restart if flags.is_survivor() && !is_named && !self.has_run() => {
                USED_SURVIVOR.to_owned()
            }
            _ => String::new(),
        };
        let start = match survey.restored_start() {
            Some(start) if row.plan == Plan::TakeState => start,
            _ => flags.founding.clone().unwrap_or(Start::Restart),
        };
        // A survivor that restarts because it has found a quorum must see that quorum elect a leader in time.
        let needs_leader = is_named && row.plan == Plan::Restart && !survey.has_leader();
        let decision = Decision {
            plan: row.plan,
            reason: row.reason,
            detail,
            voters,
            enrols: self.attempt.voter_reply == Some(VoterReply::Unsupported),
            source: source.map(|answer| answer.urls.clone()).unwrap_or_default(),
            keeps_log: source.is_some_and(|source| self.may_differ_from(survey, source)),
            start,
            leader_within_ms: needs_leader.then_some(SURVIVOR_ELECTIONS * flags.election_ms),
        };
        // Remember for later decisions that this start is forced, and that a removed member is adding itself again.
        self.is_forcing = row.plan == Plan::Force;
        if place == Place::Wanted && facts.copy.is_some() {
            self.attempt.is_wanted = true;
        }
        decision
    }

    /// Returns true if the WAL may have committed entries that a source lacks. After a divergence, matching lineages
    /// prove nothing: a member that does not know the origin of its lineage can mix with another cluster, and adopts
    /// that origin.
    fn may_differ_from(&self, survey: Survey<'_>, source: &Answer) -> bool {
        self.last == LastFailure::Divergence || !survey.is_in_line_with(source)
    }

    /// Returns true if `--survivor` has not had its effect on this member yet.
    fn has_new_survivor(flags: &Flags, facts: &Facts) -> bool {
        flags
            .survivor
            .as_ref()
            .is_some_and(|survivor| !facts.forced.has_used(survivor))
    }

    /// Returns true if `--survivor` names this member, and may still make it go on alone.
    fn is_named(&self, flags: &Flags, facts: &Facts) -> bool {
        let is_unused = Self::has_new_survivor(flags, facts) && !self.has_run();
        flags.is_survivor() && (is_unused || self.last == LastFailure::NoLeader)
    }

    /// Returns the effect that `--force-new-cluster` or `--survivor` has on this start. The survivor continues alone
    /// only if it finds neither a leader nor a quorum that elects one, no peer has more data, and it has listened for
    /// long enough (`waited_ms`).
    fn force(&self, survey: Survey<'_>, waited_ms: u64) -> Force {
        let Survey { flags, facts, .. } = survey;
        if flags.forces && !self.has_run() && !facts.forced.has_joined_with_flag {
            return Force::Flag;
        }
        if flags.survivor.is_none() {
            return Force::No;
        }
        let has_data = matches!(facts.content, Content::Data | Content::Database);
        let may_elect = survey.has_majority() && self.last != LastFailure::NoLeader;
        let must_go_alone = self.is_named(flags, facts) && !survey.has_leader() && !may_elect;
        if has_data && must_go_alone {
            return match survey.ahead() {
                Some(_) => Force::Behind,
                None if waited_ms < LISTEN_ELECTIONS * flags.election_ms => Force::Listening,
                None => Force::Due,
            };
        }
        let is_set_aside = match (&facts.copy, flags.set_aside) {
            (Some(copy), Some(id)) => copy.longest().has_part(id),
            _ => false,
        };
        if is_set_aside && Self::has_new_survivor(flags, facts) && !flags.is_survivor() {
            Force::Yielding
        } else {
            Force::Other
        }
    }

    /// Returns the state of a repair after `waited_ms`, and with `Repair::Source`, the member to copy from. A source
    /// must be a stored voter that is running, has not failed permanently, and does not have another lineage.
    fn repair<'a>(
        &self,
        survey: Survey<'a>,
        waited_ms: u64,
        now: Now,
    ) -> (Repair, Option<&'a Answer>) {
        let Survey { flags, facts, .. } = survey;
        let attempt = &self.attempt;
        let mut known_sources = facts.sources.clone();
        if !known_sources.is_empty() {
            known_sources.extend(flags.listed_peers().cloned());
        }
        let has_other_lineage = |urls: &Vec<String>| {
            survey
                .running()
                .any(|answer| answer.urls == *urls && survey.is_apart_from(answer))
        };
        let is_usable = |urls: &Vec<String>| {
            known_sources.contains(urls)
                && !attempt.useless_sources.contains(urls)
                && !has_other_lineage(urls)
        };
        let has_source = known_sources.iter().any(is_usable);
        // Without a rejoin to fall back on, a repair whose sources have all failed must be reported as failed.
        let must_report_failure = !facts.sources.is_empty() && !flags.rejoins;
        let is_enabled =
            flags.repairs && (has_source || must_report_failure) && !survey.is_removed();
        if !self.last.needs_repair() || facts.loss.is_some() || !is_enabled {
            return (Repair::Off, None);
        }
        if !has_source
            || waited_ms >= flags.repair_patience_ms
            || !facts.repairs.allows(self.fault(), now.unix_ms)
        {
            return (Repair::Failed, None);
        }
        let responding = Vec::from_iter(survey.running().filter(|answer| is_usable(&answer.urls)));
        if responding.is_empty() {
            return (Repair::Waiting, None);
        }
        // Each failed repair moves on to the next source.
        (
            Repair::Source,
            Some(responding[attempt.repairs % responding.len()]),
        )
    }

    /// Describes this member as one that has no usable data, and looks for a place in its cluster.
    fn applicant(&self, flags: &Flags, facts: &Facts) -> Applicant {
        let founder = flags.founding.as_ref().and_then(Start::identity);
        Applicant {
            peer_urls: flags.peer_urls.clone(),
            founder_id: founder.map(|identity| MemberId(identity.member_id)),
            has_run: self.has_lost_id(facts),
            adds_itself: flags.initial != Initial::Join && (flags.follows || self.is_sent),
            election_ms: flags.election_ms,
        }
    }

    /// Decides how a member without usable data can get a place in its cluster. Returns that place, the voters that it
    /// can ask for an ID, and the reason to log if it must wait.
    fn place(&self, survey: Survey<'_>, waited_ms: u64) -> (Place, Vec<Voter>, String) {
        let Survey { flags, facts, .. } = survey;
        let applicant = self.applicant(flags, facts);
        let (replies, foreign_cluster_reason) = survey.replies();
        let without_voters = |place, reason: &str| (place, Vec::new(), reason.to_owned());
        if flags.new_peer_urls.is_some() && survey.is_listed_elsewhere() {
            return without_voters(Place::Unclear, UNRECORDED_MOVE);
        }
        let mut voters = match applicant.next_step(&replies, waited_ms) {
            Step::StartAsUsual => {
                let (place, reason) = founding::place(survey, self.has_archive);
                return without_voters(place, reason);
            }
            Step::GiveUp => return without_voters(Place::Nobody, ""),
            Step::Wait(reason) => {
                return without_voters(
                    Place::Unclear,
                    foreign_cluster_reason.as_deref().unwrap_or(reason),
                );
            }
            Step::Ask(voters) => voters,
        };
        if flags.new_peer_urls.is_some() {
            // A stored URL that has not been asked may lead to the original of a copy.
            voters.retain(|voter| survey.running().any(|a| is_same(&a.urls, &voter.peer_urls)));
            if voters.is_empty() {
                return without_voters(Place::Unclear, UNRECORDED_MOVE);
            }
        }
        let is_in_flags = |voter: &Voter| flags.named.contains(&voter.peer_urls);
        let follows_flags = flags.follows && voters.iter().all(is_in_flags);
        let may_add_itself = self.is_sent || follows_flags;
        // Voters that do not support a rejoin can still add a learner through the client API, but remove no member.
        let may_enrol = follows_flags
            && applicant.is_place_vacant(&replies)
            && (facts.content == Content::Empty || facts.copy.is_some());
        let place = match self.attempt.voter_reply {
            None => Place::Voters,
            Some(VoterReply::NotListed) if may_add_itself && !self.attempt.is_wanted => {
                Place::Wanted
            }
            Some(VoterReply::NotListed) => Place::NotListed,
            Some(VoterReply::Unsupported) if may_enrol => Place::Wanted,
            Some(VoterReply::Unsupported) => {
                return match applicant.reason_not_to_found(&replies) {
                    Some(reason) => without_voters(Place::Unclear, reason),
                    None => without_voters(
                        Place::Nobody,
                        "no other voter runs this release of Quorate; run `quoratectl member replace`",
                    ),
                };
            }
        };
        let advice = match flags.is_survivor() {
            true => {
                "--survivor names this member, but it has no usable data; name a member that has data"
            }
            false => WITHOUT_MAJORITY,
        };
        (place, voters, advice.to_owned())
    }
}
