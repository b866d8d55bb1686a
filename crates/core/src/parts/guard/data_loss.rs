//! Detection of lost data: this member, or the majority of its cluster, no longer has data that it had stored. Typical
//! causes are a replaced disk and an old copy of the data directory.
//!
//! Raft assumes that no member loses a part of its log. A member that continues without its data votes for leaders that
//! lack entries which it had acknowledged. An initial member without its data even creates its cluster again, and
//! serves clients a history of its own. Its remaining data does not show the loss, so it must rely on the other
//! members.
//!
//! Member lists count only where histories cannot be compared (`introductions.rs`): beside etcd, and before this member's first
//! branch. The list of an unlisted peer stops no quorum; that peer is only ignored.
//! `check_member_list` and `check_data_loss` follow these rules:
//!
//! | event | meaning | reaction |
//! |---|---|---|
//! | a member lists this one with client URLs, but this one has not published any with its current data | only a running member publishes them, so this one has run before | this member stops |
//! | a member lists one that is unknown here, or that has published itself there and not here; and a linearizable read succeeded here after that, or this member is the only voter | that member has applied committed entries that the majority here does not have | this member stops |
//! | the same without a read, while this member leads and has applied all committed entries | as above, or this member was replaced as leader and does not know it yet | this member stops if a later read shows that it still leads, even if the other one has published itself here meanwhile |
//! | the same, but the list also contains a member that was removed here | the other member is behind | none |
//! | the same, but this history was restarted on purpose, from a backup or by `--force-new-cluster` | the other member belongs to the previous history | it is ignored until its list fits |
//! | the leader refers to entries that this member acknowledged, but does not have in its log, several times | this member has lost them | it stops |
//! | the leader sends entries that contradict committed ones here, for [`CONTRADICTION_MS`] | one of the two has lost committed entries | this member stops, unless the leader has found out meanwhile that it is the one |
//! | a follower has committed more entries than this leader has in its log, as often | the voters of this leader have lost them | this member stops |
//! | one such message alone | a bit may have changed in transit | the message is rejected |
//! | an unknown member contacts this one by its id | it may have been added, and this member may be behind | the server requests its member list |
//! | this initial member has had no leader yet, and another one that may have had one sends a message | this member may have lost its data, and its vote would then elect a leader that lacks committed entries | the message is dropped until the list of the sender is checked; see `expect_member_lists` |
//! | a removed member contacts this one | it does not know of its removal | it is told |
//! | a message of another cluster arrives | none | it is rejected on receipt |
//!
//! Each of these signs shows only that two members disagree. The other one may have started without its volume, and this one may have the
//! last copy of the real data. So the failure is [`FailureKind::DataLost`], which is recorded and allows a rejoin, only if the other
//! is proven to have this one's committed entries, or if no client has written to this member. Otherwise it is [`FailureKind::Contradicted`], and describes both.
//!
//! A member that is not the only voter stops a little later, so that the others can detect the same loss. Meanwhile it
//! ignores the member that showed it the loss. Otherwise the two would vote for each other, and mix two histories.
//!
//! Differs from etcd, which panics in some of these cases, and does not notice the others.
use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::raftpb::{Message, MessageType};
use quorate_proto::{MemberId, etcdserverpb as pb};

use super::introductions::LineageCheck;
use super::message_series::MessageSeries;
use super::{DataGuard, View};
use crate::Cluster;
use crate::digest::INITIAL_TERM;
use crate::has_started::HasStarted as _;
use crate::message_validation::RejectReason;
use crate::output::{FailureKind, LogEvent};
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;

mod stop;

/// Time in which a leader that contradicts committed entries can find out that it has lost them itself, in milliseconds: enough to ask
/// this member for its list twice. If this member stopped at once, nobody might be left who has the data.
const CONTRADICTION_MS: u64 = 5_000;
/// Maximum number of ignored members that are remembered. Further ones are asked again.
const IGNORED_MEMBERS_MAX: usize = 64;
/// Time after the start in which a member with a restarted history accepts only members that are known to share it, in
/// milliseconds. A member of the previous history would become its leader, because it has the longer log.
const CONFIRMED_ONLY_MS: u64 = 5_000;
/// Time for which an initial member waits for the list of a member that keeps sending messages, in milliseconds. After that, it
/// accepts them: a member that cannot be asked must not keep a new cluster from starting.
const LIST_WAIT_MS: u64 = 5_000;
/// Number of election timeouts without a message after which that time begins again. A candidate is silent for up to two.
const SILENT_ELECTIONS_MAX: u64 = 3;
/// Advice for the operator.
pub const ADVICE: &str = "data was lost; remove this member and add it again";

/// Evidence for lost data, and the members that are ignored because of another history.
#[derive(Debug)]
pub(super) struct DataLossDetector {
    /// True if this member cannot have published itself with its current data.
    is_unpublished: bool,
    /// True if this member had neither led nor followed when it started.
    has_no_history: bool,
    /// True if this history was restarted on purpose.
    is_new_history: bool,
    /// True if this member has rejected a learner for the limit. The others may have added it, and promoted it since.
    has_rejected_learner: bool,
    /// Members whose lists show another history, by id, with the evidence.
    ignored_members: BTreeMap<u64, ListEvidence>,
    /// Ids of members that are known to have this history.
    confirmed_members: BTreeSet<u64>,
    /// Time until which only those are accepted.
    confirmed_only_until_ms: u64,
    /// Senders of messages, by id, if this is an initial member that waits for their lists.
    senders: Option<BTreeMap<u64, Sender>>,
    /// Lists that show a loss if this member really led when it got them, by the id of their sender.
    suspicions: BTreeMap<u64, Suspicion>,
    /// Rejected messages that show a loss of data, with the reason of their rejection.
    evidence: Option<(RejectReason, MessageSeries)>,
    /// Entry that the last append was meant to follow.
    leader_entry: Option<LeaderEntry>,
    /// Time at which this member stops, with the reason.
    scheduled_failure: Option<(u64, FailureKind, String)>,
}

/// A member list that shows another history.
#[derive(Clone, Debug)]
struct ListEvidence {
    description: String,
    /// True if its voters have a quorum without any member that is listed here.
    has_own_quorum: bool,
}

/// Evidence of a loss that only holds if this member was still the leader of its term.
#[derive(Debug)]
struct Suspicion {
    term: u64,
    members: Vec<pb::Member>,
    description: String,
}

/// Entry in the log of the leader of `leader_term`.
#[derive(Clone, Copy, Debug)]
struct LeaderEntry {
    leader_term: u64,
    index: u64,
    term: u64,
}

/// Member that has contacted an initial member without history.
#[derive(Clone, Copy, Debug)]
enum Sender {
    /// Its messages are dropped, because its list is not checked yet.
    Unchecked(MessageSeries),
    /// Its messages are accepted.
    Accepted,
}

/// Result of checking another member's list of members.
#[derive(Debug, PartialEq, Eq)]
enum MemberListVerdict {
    /// The list does not show a loss of data.
    Consistent,
    /// The list shows that this member has lost data. Contains a description.
    DataLost(String),
}

impl DataLossDetector {
    /// Creates the detector. `term` is the member's term at its start.
    pub(super) fn new(term: u64) -> Self {
        Self {
            is_unpublished: term <= INITIAL_TERM,
            has_no_history: term <= INITIAL_TERM,
            is_new_history: false,
            has_rejected_learner: false,
            ignored_members: BTreeMap::new(),
            confirmed_members: BTreeSet::new(),
            confirmed_only_until_ms: 0,
            senders: None,
            suspicions: BTreeMap::new(),
            evidence: None,
            leader_entry: None,
            scheduled_failure: None,
        }
    }

    /// Returns true if the list of a member has shown another history.
    pub(super) fn is_ignored(&self, id: u64) -> bool {
        self.ignored_members.contains_key(&id)
    }

    /// Records which entry a leader's append follows.
    pub(super) fn record_append(&mut self, append: &Message) {
        self.leader_entry = Some(LeaderEntry {
            leader_term: append.term(),
            index: append.index(),
            term: append.log_term(),
        });
    }

    /// Discards the evidence of this kind, because a message has contradicted it.
    pub(super) fn clear_evidence(&mut self, kind: RejectReason) {
        self.evidence.take_if(|(known, _)| *known == kind);
    }

    /// Counts a rejected message that suggests lost data, at most once per tick. The count restarts after `forget_ms`
    /// without such a message, or if `kind` changes. Returns true if the loss is certain now: there were several such
    /// messages, and a conflict has lasted for `CONTRADICTION_MS`.
    fn add_evidence(
        &mut self,
        kind: RejectReason,
        now_ms: u64,
        tick_ms: u64,
        forget_ms: u64,
    ) -> bool {
        let previous = match self.evidence {
            Some((previous_kind, series)) if previous_kind == kind => Some(series),
            _ => None,
        };
        let series = MessageSeries::extended(previous, now_ms, tick_ms, forget_ms);
        self.evidence = Some((kind, series));
        let wait_ms = if kind == RejectReason::Conflict {
            CONTRADICTION_MS
        } else {
            0
        };
        series.has_lasted(now_ms, wait_ms)
    }

    /// Records whether messages of member `id` are accepted, if this member waits for member lists. Only a limited
    /// number of senders is recorded, except for members of raft's configuration (`is_known`).
    fn set_sender(&mut self, id: u64, sender: Sender, is_known: bool) {
        if let Some(senders) = &mut self.senders
            && (is_known || senders.len() < IGNORED_MEMBERS_MAX || senders.contains_key(&id))
        {
            senders.insert(id, sender);
        }
    }
}

impl DataGuard {
    /// See [`Settings::is_new_history`](crate::Settings::is_new_history).
    pub(crate) fn set_new_history(&mut self, cx: &Context, cluster: &Cluster) {
        let detector = &mut self.data_loss;
        detector.is_new_history = true;
        detector.confirmed_only_until_ms = cx.now_ms + CONFIRMED_ONLY_MS;
        // Members that have published themselves here have this history.
        let members = cluster.members();
        let published = members.filter(|m| m.has_started()).map(|m| m.id);
        detector.confirmed_members.extend(published);
    }

    /// See [`Settings::expects_member_lists`](crate::Settings::expects_member_lists).
    pub(crate) fn expect_member_lists(&mut self, node: &RaftNode) {
        // A joining member has no entries. It has seen a list before it started.
        let is_initial = node.last_index() > 0;
        if is_initial && self.data_loss.has_no_history {
            self.data_loss.senders = Some(BTreeMap::new());
        }
    }

    /// Returns true if raft may exchange messages with member `id`, as far as member lists are concerned. They forbid
    /// it if the member's list has shown another history, or if this history was just restarted and the member is not
    /// known to share it. The lists do not count if the two lineages can be compared directly, because that comparison
    /// decides then.
    pub(super) fn may_communicate_with(&self, id: u64, now_ms: u64) -> bool {
        let detector = &self.data_loss;
        let is_confirmed =
            now_ms >= detector.confirmed_only_until_ms || detector.confirmed_members.contains(&id);
        let is_allowed_by_lists = is_confirmed && !detector.is_ignored(id);
        is_allowed_by_lists || self.check_lineage_of(id) == LineageCheck::Conclusive
    }

    /// Returns true if this is an initial member that does not know yet whether its cluster existed before.
    fn needs_member_lists(&self, node: &RaftNode, has_published: bool) -> bool {
        let detector = &self.data_loss;
        // The only voter publishes itself without hearing from any member, so for it the doubt lasts until that entry
        // is applied. From then on it rejects unknown members anyway.
        let is_bootstrapping = detector.is_unpublished || (!has_published && node.is_sole_voter());
        detector.senders.is_some() && !detector.is_new_history && is_bootstrapping
    }

    /// Returns true if a message may go to raft. Returns false if this initial member must first check the member list
    /// of the sender. A sender is accepted without that check if its message shows that it has no history either, or
    /// once it has kept sending for `LIST_WAIT_MS`.
    pub(super) fn admit_message(
        &mut self,
        cx: &Context,
        node: &RaftNode,
        message: &Message,
        has_published: bool,
    ) -> bool {
        if !self.needs_member_lists(node, has_published) {
            return true;
        }
        if node.is_sole_voter() {
            // The only voter needs no messages, and has added no member that could send one.
            return false;
        }
        let from = message.from();
        let now_ms = cx.now_ms;
        let senders = self.data_loss.senders.as_ref();
        let previous = match senders.and_then(|senders| senders.get(&from)) {
            Some(Sender::Accepted) => return true,
            Some(Sender::Unchecked(series)) => Some(*series),
            None => None,
        };
        let gap_ms = SILENT_ELECTIONS_MAX * cx.settings.election_timeout_ms();
        let series = MessageSeries::extended(previous, now_ms, cx.settings.tick_ms, gap_ms);
        let is_accepted =
            shows_no_history(message, node.term()) || series.has_lasted(now_ms, LIST_WAIT_MS);
        let sender = match is_accepted {
            true => Sender::Accepted,
            false => Sender::Unchecked(series),
        };
        self.record_sender(node, from, sender);
        is_accepted
    }

    /// Records whether messages of member `id` are accepted, or dropped until its member list is checked.
    fn record_sender(&mut self, node: &RaftNode, id: u64, sender: Sender) {
        let is_known = node.progress(id).is_some();
        self.data_loss.set_sender(id, sender, is_known);
    }

    /// See [`Member::handle_member_list`](crate::Member::handle_member_list).
    pub(crate) fn handle_member_list(
        &mut self,
        cx: &mut Context,
        view: View<'_>,
        from: MemberId,
        members: &[pb::Member],
        is_read_since: bool,
    ) {
        let sender = members.iter().find(|m| m.id == from.0);
        self.introduce(
            cx,
            &view.stores.cluster,
            from.0,
            sender
                .and_then(|m| m.peer_ur_ls.first())
                .map_or("", String::as_str),
        );
        if cx.has_failed() {
            return;
        }
        let is_read_since = is_read_since || has_applied_all(view) && view.node.is_sole_voter();
        let verdict = match self.track_suspicion(cx, view, from, members, is_read_since) {
            Some(description) => MemberListVerdict::DataLost(description),
            None => self.check_member_list(cx, &view.stores.cluster, members, is_read_since),
        };
        // A list without its sender is incomplete: that member has only begun to apply the log.
        if verdict == MemberListVerdict::Consistent && sender.is_some() {
            self.record_sender(view.node, from.0, Sender::Accepted);
        }
        let detector = &mut self.data_loss;
        let MemberListVerdict::DataLost(description) = verdict else {
            // Once this member has published itself, a list proves nothing without a read.
            let is_proof = is_read_since || detector.is_unpublished;
            if is_proof && detector.confirmed_members.len() < IGNORED_MEMBERS_MAX {
                detector.confirmed_members.insert(from.0);
            }
            if is_proof && detector.scheduled_failure.is_none() {
                detector.ignored_members.remove(&from.0);
            }
            return;
        };
        let voters = members.iter().filter(|m| !m.is_learner);
        let unlisted = voters
            .clone()
            .filter(|m| view.stores.cluster.member(m.id).is_none());
        let evidence = ListEvidence {
            description: description.clone(),
            has_own_quorum: unlisted.count() > voters.count() / 2,
        };
        let is_new = detector.ignored_members.len() < IGNORED_MEMBERS_MAX
            && detector.ignored_members.insert(from.0, evidence).is_none();
        self.judge_ignored_members(cx, view);
        if is_new
            && self.data_loss.is_ignored(from.0)
            && !cx.has_failed()
            && !self.is_failure_scheduled()
        {
            self.report_ignored_peers(cx);
            let notice = LogEvent::OtherHistory {
                id: from.0,
                what: description,
            };
            cx.log(notice);
        }
    }

    /// Lets a leader judge a member list by its own state when the list arrives, before the sender can publish itself here.
    ///
    /// Without a read, a list that shows a loss is only stored as a suspicion, because this member may have been deposed.
    /// Returns the description of the loss when the same list is passed again after a read in the same term.
    fn track_suspicion(
        &mut self,
        cx: &Context,
        view: View<'_>,
        from: MemberId,
        members: &[pb::Member],
        is_read_since: bool,
    ) -> Option<String> {
        let term = view.node.term();
        let earlier = self.data_loss.suspicions.remove(&from.0);
        if is_read_since {
            let suspicion = earlier?;
            let is_proven =
                view.node.is_leader() && suspicion.term == term && suspicion.members == members;
            return is_proven.then_some(suspicion.description);
        }
        if has_applied_all(view)
            && self.data_loss.suspicions.len() < IGNORED_MEMBERS_MAX
            && let MemberListVerdict::DataLost(description) =
                self.check_member_list(cx, &view.stores.cluster, members, true)
        {
            let suspicion = Suspicion {
                term,
                members: members.to_vec(),
                description,
            };
            self.data_loss.suspicions.insert(from.0, suspicion);
        }
        None
    }

    /// Decides whether another member's list shows that this one has lost data: it says that this member has run
    /// before, or, if `is_read_since`, it has a member that was never added or published here.
    fn check_member_list(
        &self,
        cx: &Context,
        cluster: &Cluster,
        members: &[pb::Member],
        is_read_since: bool,
    ) -> MemberListVerdict {
        let own_id = cx.settings.member_id.0;
        let shows_earlier_run = |member: &pb::Member| member.id == own_id && member.has_started();
        if self.data_loss.is_unpublished && members.iter().any(shows_earlier_run) {
            let what = "reports that this member has run before, but its data is missing";
            return MemberListVerdict::DataLost(what.to_owned());
        }
        // A list that still has a removed member is older than this member's own, so it proves nothing, unless this
        // history was restarted on purpose.
        let is_removed = |member: &pb::Member| cluster.is_removed(member.id);
        let is_sender_behind = !self.data_loss.is_new_history && members.iter().any(is_removed);
        if !is_read_since || is_sender_behind {
            return MemberListVerdict::Consistent;
        }
        for listed in members.iter().filter(|member| !is_removed(member)) {
            let id = MemberId(listed.id);
            let Some(known) = cluster.member(listed.id) else {
                return MemberListVerdict::DataLost(format!(
                    "lists member {id}, which is unknown to this member"
                ));
            };
            if listed.has_started() && !known.has_started() {
                return MemberListVerdict::DataLost(format!(
                    "reports that member {id} has run, but this member has no record of it"
                ));
            }
        }
        MemberListVerdict::Consistent
    }

    /// Returns true if a heartbeat would commit an index at which this log has another entry than the leader's log. The
    /// caller then rejects the heartbeat as evidence of lost data.
    ///
    /// A heartbeat commits only entries that this member has acknowledged, so a different entry there means that it has
    /// lost the acknowledged one. The only known entry of the leader is the one that its last append was meant to
    /// follow. If this log ends with an entry of the leader's term, it matches the leader's log, and a mismatch can
    /// only be a damaged append.
    pub(super) fn commits_other_entry(&self, node: &RaftNode, heartbeat: &Message) -> bool {
        let log = &node.raft().raft_log;
        let Some(entry) = self.data_loss.leader_entry else {
            return false;
        };
        if entry.leader_term != heartbeat.term() || log.last_term() == heartbeat.term() {
            return false;
        }
        let newly_committed = log.committed + 1..=heartbeat.commit();
        newly_committed.contains(&entry.index) && !log.match_term(entry.index, entry.term)
    }

    /// Counts a message that was rejected as `Ahead` or `Conflict` as evidence of lost data, and stops this member once
    /// the loss is certain. Ignores other reasons. A conflict does not show which side has lost entries, so it always
    /// ends in `Contradicted`.
    pub(super) fn check_data_loss(
        &mut self,
        cx: &mut Context,
        view: View<'_>,
        from: u64,
        why: RejectReason,
    ) {
        let last = view.node.last_index();
        let what = match why {
            RejectReason::Ahead if view.node.is_leader() => {
                format!("a follower has committed past the end of this leader's Raft log at {last}")
            }
            RejectReason::Ahead => format!(
                "entries that this member acknowledged are missing from its WAL, which ends at {last}"
            ),
            RejectReason::Conflict => {
                "the leader's Raft log contradicts this member's entries (if most other members lost their data, keep this member's data)".to_owned()
            }
            _ => return,
        };
        let tick_ms = cx.settings.tick_ms;
        let forget_ms = cx.settings.election_timeout_ms();
        if self
            .data_loss
            .add_evidence(why, cx.now_ms, tick_ms, forget_ms)
        {
            let (kind, text) = self.judge_loss(cx, view, from, &what);
            match why {
                RejectReason::Conflict => cx.fail_member(FailureKind::Contradicted, text),
                _ => cx.fail_member(kind, text),
            }
        }
    }

    /// Returns true if this member will stop soon. New requests would be lost.
    pub(crate) fn is_failure_scheduled(&self) -> bool {
        self.data_loss.scheduled_failure.is_some()
    }

    /// Returns true if this history was restarted on purpose.
    pub(crate) fn is_new_history(&self) -> bool {
        self.data_loss.is_new_history
    }

    /// Records that this member is about to publish itself.
    pub(crate) fn record_publishing(&mut self) {
        self.data_loss.is_unpublished = false;
    }

    /// Records that this member has rejected a learner for its limit. Members with a higher limit may have accepted it. That is
    /// mentioned if a loss of data is reported later.
    pub(crate) fn note_rejected_learner(&mut self) {
        self.data_loss.has_rejected_learner = true;
    }
}

/// Returns true if this member takes itself for the leader, and has applied all entries that it knows as committed.
fn has_applied_all(view: View<'_>) -> bool {
    view.node.is_caught_up_leader() && view.applying.applied().index >= view.node.committed()
}

/// Returns true if a message shows that its sender's log has no entry of a leader. That holds for a vote request with such
/// a log, and for a vote granted to this member, whose log has none. Such a sender is as new as this member, so its
/// messages need not wait for a check of its member list.
///
/// A vote for a later term than this member has asked for in `own_term` does not count. It was meant for an earlier
/// process, which had the lost data. A pre-vote is always for the next term.
fn shows_no_history(message: &Message, own_term: u64) -> bool {
    match message.r#type() {
        MessageType::MsgPreVote | MessageType::MsgVote => message.log_term() <= INITIAL_TERM,
        MessageType::MsgPreVoteResp => !message.reject() && message.term() <= own_term + 1,
        MessageType::MsgVoteResp => !message.reject() && message.term() <= own_term,
        _ => false,
    }
}
