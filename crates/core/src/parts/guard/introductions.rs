//! Members tell each other their [`LineageSummary`] before they exchange messages, so that raft never joins two lineages.
//!
//! A process begins with no peer introduced, and one introduction serves both sides. Two lineages can part only where one of them
//! gets a branch. So a new branch ends the introductions of all peers but those that follow the same leader's log.
//!
//! The side that has ended an introduction may be unable to dial the other. So a member also introduces itself whenever the
//! messages that it expects stay away (`introductions/silence.rs`).
//!
//! | the peer | its messages | this member |
//! |---|---|---|
//! | is not introduced | are dropped, except writes for this leader's term, and proposals if it was introduced before | asks it, connected or not |
//! | is so far ahead that none of its excerpts can be compared | are treated as before | asks it for an earlier excerpt |
//! | is in line, or too little is known | pass | takes no votes while its own log ends before the commit index of such a voter |
//! | sends no lineage summary, or cannot be asked for [`PATIENCE_MS`] although it is connected | pass | |
//! | has another lineage, and this member has no client's data, and lists the peer or is the only voter | are dropped | stops |
//! | has another lineage and a leader for [`OUTVOTED_MS`], and this member has none | are dropped | stops, unless the peer has bootstrapped alone |
//! | has another lineage otherwise | are dropped | reports it, and asks again |
use std::collections::BTreeMap;

use quorate_proto::raftpb::{Message, MessageType};
use quorate_proto::{MemberId, etcdserverpb as pb};
use raft::eraftpb::Entry;

use super::{DataGuard, View};
use crate::cluster::updated_peer_urls;
use crate::history::{Custody, Lineage, LineageSummary, Moment, OwnData, Step};
use crate::output::{FailureKind, LogEvent};
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;

mod outsiders;
mod rejections;
mod silence;

/// Time for a peer to be introduced, in milliseconds.
const PATIENCE_MS: u64 = 5_000;
/// Time for a cluster with another lineage to find out that it has lost its data, in milliseconds.
const OUTVOTED_MS: u64 = 10_000;
/// Election timeouts for which a peer's report holds that it cannot vote. It repeats the report once per election timeout.
const SUSPENDED_ELECTIONS: u64 = 3;
/// Largest number of peers beside the members. They may have been added while this member was away.
const STRANGERS_MAX: usize = 64;

/// Result of a request for a peer's lineage summary.
#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "it is handled at once, and never stored"
)]
pub enum Introduction {
    /// The peer has told it.
    Told(LineageSummary),
    /// The peer is etcd.
    Untold,
    /// The peer has not responded.
    Failed,
}

/// This member's lineage, and what it knows of those of its peers.
#[derive(Debug)]
pub(super) struct Introductions {
    lineage: Lineage,
    /// Index at which it ended when this member started.
    start_index: u64,
    /// True if the lineage has changed in a way that the log may not show any more at the next start.
    is_unstored: bool,
    peers: BTreeMap<u64, Peer>,
    /// Start of each connection to a peer.
    links: BTreeMap<MemberId, u64>,
    /// Last time at which this member has led, or heard a leader.
    led_ms: u64,
    due: Vec<MemberId>,
}

#[derive(Debug, Default)]
struct Peer {
    acquaintance: Acquaintance,
    /// Commit index in its last lineage summary, or 0 after its connection has ended.
    commit_index: u64,
    /// True if a new branch has ended an earlier introduction.
    was_admitted: bool,
    /// True if it must be asked although its messages may pass.
    is_stale: bool,
    /// True if it has claimed that this member was removed, and has not responded since.
    has_rejected: bool,
    /// True while it is asked.
    is_asked: bool,
    /// Time at which it was last asked.
    asked_ms: Option<u64>,
    /// Time of its last message.
    heard_ms: u64,
    /// Time since which this leader withholds its messages from it.
    withheld_since_ms: Option<u64>,
    /// True if that has been logged.
    is_withholding_logged: bool,
    /// Time since which it is connected without being introduced.
    waiting_since_ms: Option<u64>,
    /// Start of its connection at the last tick.
    link_ms: Option<u64>,
    /// Its first peer URL, as it has reported it.
    url: String,
    /// True if it was not running at the last exchange.
    is_down: bool,
    /// True if its last lineage summary had a leader.
    has_leader: bool,
    /// Time until which it counts as suspended.
    suspended_until_ms: u64,
    /// The part of this member's data that it had at its last lineage summary.
    custody: Custody,
    /// Description of that summary.
    description: String,
}

/// Result of comparing a peer's lineage with this member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineageCheck {
    /// The peer has not responded yet.
    Pending,
    /// The lineages show whether the peer belongs to this cluster.
    Conclusive,
    /// One of the two has no lineage that can be compared.
    Inconclusive,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Acquaintance {
    #[default]
    Unmet,
    Untold,
    /// It has the same lineage.
    InLine,
    /// Too little is known to compare the two lineages.
    Unproven,
    /// It has another lineage, with a leader since this time.
    Foreign(Option<u64>),
}

/// A request for a lineage summary whose response is being judged.
#[derive(Clone, Copy)]
pub(crate) struct EndedRequest {
    /// The peer that was asked.
    id: MemberId,
    /// True if it had claimed that this member was removed.
    has_rejected: bool,
}

impl Introductions {
    /// Returns the state of a peer, and creates it if needed. Returns `None` if that would exceed the number of `members` by more
    /// than [`STRANGERS_MAX`].
    fn peer(&mut self, id: u64, members: usize) -> Option<&mut Peer> {
        let has_room = self.peers.len() < members + STRANGERS_MAX || self.peers.contains_key(&id);
        has_room.then(|| self.peers.entry(id).or_default())
    }

    /// Makes a request to a peer due, unless one is under way or was sent in the last `pause_ms`.
    fn ask(&mut self, id: u64, now_ms: u64, pause_ms: u64) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        if peer.is_asked
            || peer
                .asked_ms
                .is_some_and(|asked_ms| now_ms < asked_ms + pause_ms)
        {
            return;
        }
        peer.is_asked = true;
        peer.is_stale = false;
        peer.asked_ms = Some(now_ms);
        self.due.push(MemberId(id));
    }
}

impl Peer {
    /// Returns true if it has told its lineage, and that is not known to be another one.
    fn is_admitted(&self) -> bool {
        matches!(
            self.acquaintance,
            Acquaintance::InLine | Acquaintance::Unproven
        )
    }

    fn set_url(&mut self, url: &str) {
        if !url.is_empty() {
            url.clone_into(&mut self.url);
        }
    }

    /// Tracks how long a peer has been connected without being introduced. After [`PATIENCE_MS`], it is treated like a peer
    /// that sends no lineage summary, so its messages pass.
    fn wait(&mut self, now_ms: u64, has_link_changed: bool) {
        if has_link_changed || self.waiting_since_ms.is_none() {
            let is_connected = self.link_ms.is_some();
            self.waiting_since_ms = is_connected.then_some(now_ms);
        }
        if let Some(since_ms) = self.waiting_since_ms
            && now_ms >= since_ms + PATIENCE_MS
        {
            self.acquaintance = Acquaintance::Untold;
            self.is_stale = true;
            self.waiting_since_ms = None;
        }
    }
}

impl Introduction {
    /// Returns the summary, if it is that of the member `id`.
    pub(crate) fn summary_of(&self, id: MemberId) -> Option<&LineageSummary> {
        match self {
            Self::Told(summary) if summary.member_id == id.0 => Some(summary),
            Self::Told(_) | Self::Untold | Self::Failed => None,
        }
    }
}

impl DataGuard {
    /// Starts the exchange of lineage summaries, with `lineage` as this member's own, advanced to the applied entry.
    /// `remotes` are the members of a cluster that this one joins.
    pub(crate) fn expect_introductions(
        &mut self,
        cx: &Context,
        view: View<'_>,
        mut lineage: Lineage,
        remotes: &[pb::Member],
    ) {
        let others = remotes.iter().filter(|m| m.id != cx.settings.member_id.0);
        lineage.owner = cx.settings.member_id.0;
        lineage.skip_to(view.applying.applied().index, view.applying.applied().term);
        self.introductions = Some(Introductions {
            start_index: lineage.index,
            lineage,
            is_unstored: false,
            peers: others.map(|m| (m.id, Peer::default())).collect(),
            links: BTreeMap::new(),
            led_ms: cx.now_ms,
            due: Vec::new(),
        });
        self.ask_peers(cx, view);
    }

    /// Returns [`Output::introductions`](crate::Output::introductions), once.
    pub(crate) fn take_introductions(&mut self) -> Vec<MemberId> {
        let state = self.introductions.as_mut();
        state.map_or_else(Vec::new, |state| std::mem::take(&mut state.due))
    }

    /// Returns the lineage if the caller should store it for the next start. That need not be durable at once.
    pub(crate) fn take_unstored_lineage(&mut self) -> Option<Lineage> {
        let state = self.introductions.as_mut()?;
        std::mem::take(&mut state.is_unstored).then(|| state.lineage.clone())
    }

    /// See [`Member::lineage`](crate::Member::lineage).
    pub(crate) fn lineage(&self) -> Option<&Lineage> {
        Some(&self.introductions.as_ref()?.lineage)
    }

    /// See [`Member::introduction_to`](crate::Member::introduction_to).
    pub(crate) fn introduction_to(
        &self,
        cx: &Context,
        view: View<'_>,
        id: MemberId,
    ) -> LineageSummary {
        let earlier = self.introductions.as_ref().and_then(|state| {
            let index = state.peers.get(&id.0)?.commit_index;
            let count = cx.settings.thresholds.excerpt_branches;
            state.lineage.earlier_excerpt(index, count)
        });
        LineageSummary {
            earlier,
            ..self.history_summary_for(cx, view, None)
        }
    }

    /// See [`Member::history_summary_for`](crate::Member::history_summary_for).
    pub(crate) fn history_summary_for(
        &self,
        cx: &Context,
        view: View<'_>,
        asker: Option<&LineageSummary>,
    ) -> LineageSummary {
        let own_member = view.stores.cluster.member(cx.settings.member_id.0);
        let peer_url = own_member.and_then(|member| member.peer_urls.first());
        let log = view.node.store();
        let applied = view.applying.applied().index;
        let unapplied = log.entries_between(applied, u64::MAX);
        let changes = unapplied.filter(|entry| Step::from(*entry).is_change);
        let is_listed = |id| view.stores.cluster.member(id).is_some();
        let summary = LineageSummary {
            unapplied_entries: Some(view.node.last_index().saturating_sub(applied)),
            lists_asker: asker.is_some_and(|asker| is_listed(asker.member_id)),
            logged_peer_urls: changes
                .filter_map(|entry| updated_peer_urls(&entry.data))
                .collect(),
            peer_url: peer_url.cloned().unwrap_or_default(),
            cluster_id: cx.settings.cluster_id.0,
            member_id: cx.settings.member_id.0,
            revision: view.stores.kv.current_revision(),
            is_running: true,
            may_vote: !self.is_suspended(),
            has_leader: self.has_live_leader(cx, view) && !self.is_failure_scheduled(),
            is_sole_voter: view.node.is_sole_voter(),
            ..LineageSummary::default()
        };
        match self.lineage() {
            Some(lineage) => {
                summary.with_excerpts(lineage, cx.settings.thresholds.excerpt_branches, asker)
            }
            None => summary,
        }
    }

    /// Adds to this member's lineage what that of a peer shows about it. Returns true if the lineage has gained branches, and still
    /// lacks its beginning.
    fn learn_from(&mut self, node: &RaftNode, summary: &LineageSummary) -> bool {
        let raft = node.raft();
        let Some(state) = &mut self.introductions else {
            return false;
        };
        let lineage = &mut state.lineage;
        let known_branches = lineage.branches.len();
        // The leader's lineage is adopted only after this member has applied an entry since its start. The term alone
        // is no proof that the leader continues this lineage, because two lineages can have the same term.
        let is_of_leader = summary.member_id == raft.leader_id && lineage.term == raft.term;
        if is_of_leader && lineage.index > state.start_index {
            state.is_unstored |= lineage.adopt(&summary.history);
        }
        for excerpt in summary.earlier.iter().chain([&summary.history]) {
            state.is_unstored |= lineage.complete_from(excerpt);
        }
        state.is_unstored |= lineage.add_witness(&summary.history);
        lineage.branches.len() > known_branches && !lineage.is_whole()
    }

    /// Calls `judge` with this member's data. Without a lineage, nothing is proven.
    pub(super) fn judge_own_data<T: Default>(
        &self,
        cx: &Context,
        node: &RaftNode,
        judge: impl FnOnce(OwnData<'_>) -> T,
    ) -> T {
        let Some(state) = &self.introductions else {
            return T::default();
        };
        let mut logged = state
            .lineage
            .newest(cx.settings.thresholds.excerpt_branches);
        let log = node.store();
        // While a snapshot is installed, the log begins after the end of the lineage.
        logged.skip_to(log.base().index, log.base().term);
        for entry in log.entries_between(logged.index, u64::MAX) {
            logged.record(entry.into(), Moment::default);
        }
        judge(OwnData {
            committed: &state.lineage,
            logged: Some(&logged),
        })
    }

    /// Records the start of each connection to a peer.
    pub(crate) fn note_links(&mut self, links: &BTreeMap<MemberId, u64>) {
        if let Some(state) = &mut self.introductions {
            state.links.clone_from(links);
        }
    }

    /// See [`Member::handle_etcd_peer`](crate::Member::handle_etcd_peer).
    pub(crate) fn admit_etcd_peer(&mut self, id: MemberId) {
        if let Some(state) = &mut self.introductions
            && let Some(peer) = state.peers.get_mut(&id.0)
            && peer.acquaintance == Acquaintance::Unmet
        {
            peer.acquaintance = Acquaintance::Untold;
        }
    }

    /// Returns true if a peer has lately reported that it cannot vote.
    pub(crate) fn is_peer_suspended(&self, cx: &Context, id: MemberId) -> bool {
        let peer = self
            .introductions
            .as_ref()
            .and_then(|state| state.peers.get(&id.0));
        peer.is_some_and(|peer| cx.now_ms < peer.suspended_until_ms)
    }

    /// Returns true if this member has a leader. A voter forgets a silent leader when it campaigns. A learner never
    /// campaigns, so it must also be connected to the leader and have heard from it within an election timeout. A suspended
    /// member follows none.
    fn has_live_leader(&self, cx: &Context, view: View<'_>) -> bool {
        let raft = view.node.raft();
        let is_heard = raft.election_elapsed < cx.settings.election_ticks
            && view.peers.active().is_active(MemberId(raft.leader_id));
        raft.leader_id != 0 && (raft.promotable() || is_heard) && !self.is_suspended()
    }

    /// Handles a peer with another lineage: reports it the first time (`is_first`), and stops this member if it must yield. It must
    /// if only the peer has client data and may stop this member, or if it `is_outvoted`: the peer has had a leader for
    /// `OUTVOTED_MS`, and this member has not.
    fn handle_other_lineage(
        &self,
        cx: &mut Context,
        view: View<'_>,
        summary: &LineageSummary,
        is_outvoted: bool,
        is_first: bool,
    ) {
        let id = MemberId(summary.member_id);
        if is_first {
            self.report_ignored_peers(cx);
            cx.log(LogEvent::ForeignPeer {
                id: id.0,
                revision: summary.revision,
            });
        }
        if cx.has_failed() {
            return;
        }
        let only_peer_has_data = self.is_blank(view) && !summary.history.is_blank;
        if is_outvoted || (only_peer_has_data && self.may_be_stopped_by(view, id.0)) {
            let why = format!("member {id} holds another history than this one");
            cx.fail_member(FailureKind::OtherHistory, why);
        }
    }

    /// Returns true if neither the state nor the log has anything that a client has written.
    fn is_blank(&self, view: View<'_>) -> bool {
        let Some(state) = &self.introductions else {
            return false;
        };
        let mut unapplied = view
            .node
            .store()
            .entries_between(view.applying.applied().index, u64::MAX);
        state.lineage.is_blank && unapplied.all(|entry| Step::from(entry).is_blank())
    }

    /// Returns true if raft may exchange messages with a peer.
    pub(super) fn is_introduced(&self, id: u64) -> bool {
        let is_open = |peer: &Peer| peer.is_admitted() || peer.acquaintance == Acquaintance::Untold;
        let state = self.introductions.as_ref();
        state.is_none_or(|state| state.peers.get(&id).is_some_and(is_open))
    }

    /// Returns true if a message may go to raft. If its sender is not introduced or has another lineage, requests its
    /// lineage summary and drops the message, except a write for this leader's term, and a proposal of a sender whose
    /// introduction is only being renewed. Votes for this member are dropped while it lacks committed entries.
    pub(super) fn admit_by_lineage(
        &mut self,
        cx: &Context,
        view: View<'_>,
        message: &Message,
    ) -> bool {
        use MessageType::{MsgPreVoteResp, MsgProp, MsgVoteResp};
        let from = message.from();
        let now_ms = cx.now_ms;
        self.note_message(now_ms, message);
        if self.is_introduced(from) {
            let is_vote = matches!(message.r#type(), MsgPreVoteResp | MsgVoteResp);
            let grants_vote = is_vote && !message.reject();
            // This member must not be elected without the committed entries.
            return !(grants_vote && self.lacks_committed_entries(cx, view));
        }
        let members = view.stores.cluster.members().count();
        let Some(state) = &mut self.introductions else {
            return false;
        };
        let Some(peer) = state.peer(from, members) else {
            return false;
        };
        if matches!(peer.acquaintance, Acquaintance::Foreign(_)) {
            state.ask(from, now_ms, cx.settings.election_timeout_ms());
            return false;
        }
        // A proposal is not part of any lineage yet, and its sender would not repeat it for seconds.
        let was_admitted = peer.was_admitted;
        state.ask(from, now_ms, cx.settings.tick_ms);
        message.r#type() == MsgProp && (was_admitted || view.node.leads_in(message.term()))
    }

    /// Returns true if a voter has reported committed entries that this log lacks. This member must not be elected
    /// then: any votes for it come from voters that have lost those entries, or that have another lineage.
    fn lacks_committed_entries(&self, cx: &Context, view: View<'_>) -> bool {
        let Some(state) = &self.introductions else {
            return false;
        };
        let last_index = view.node.last_index();
        let is_ahead = |peer: &Peer| peer.is_admitted() && peer.commit_index > last_index;
        view.stores.cluster.voters().any(|voter| {
            self.may_communicate_with(voter.id, cx.now_ms)
                && state.peers.get(&voter.id).is_some_and(is_ahead)
        })
    }

    /// Requests a lineage summary from each peer that needs one: at once if its connection has changed, and otherwise once per
    /// election timeout. Admits peers that stay connected without responding.
    pub(crate) fn ask_peers(&mut self, cx: &Context, view: View<'_>) {
        let cluster = &view.stores.cluster;
        let raft = view.node.raft();
        let now_ms = cx.now_ms;
        let is_suspended = self.is_suspended();
        let Some(state) = &mut self.introductions else {
            return;
        };
        state.peers.retain(|id, _| !cluster.is_removed(*id));
        for member in cluster.members().filter(|m| m.id != raft.id) {
            state.peers.entry(member.id).or_default();
        }
        // An untracked lineage can be replaced with that of the leader of its term.
        let needs_leader_summary = state.lineage.is_untracked() && state.lineage.term == raft.term;
        let mut requests = Vec::new();
        for (&id, peer) in &mut state.peers {
            let link_ms = state.links.get(&MemberId(id)).copied();
            let has_link_changed = peer.link_ms != link_ms;
            peer.link_ms = link_ms;
            // The reported commit index counts only while the peer stays connected.
            if has_link_changed && link_ms.is_none() {
                peer.commit_index = 0;
            }
            // A joining member has no connections until it knows the members, and it learns them only from an introduced peer.
            let is_joining = cluster.member(raft.id).is_none();
            let may_respond = link_ms.is_some() || peer.asked_ms.is_none() || is_joining;
            let must_ask = match peer.acquaintance {
                Acquaintance::Unmet => {
                    peer.wait(now_ms, has_link_changed);
                    true
                }
                // Peers whose messages are dropped are asked repeatedly, because they may come back with other data.
                Acquaintance::Foreign(_) => true,
                _ if is_suspended || self.data_loss.is_ignored(id) => true,
                _ if peer.is_admitted() && needs_leader_summary && id == raft.leader_id => {
                    may_respond
                }
                Acquaintance::InLine | Acquaintance::Unproven | Acquaintance::Untold => {
                    peer.is_stale |= has_link_changed;
                    peer.is_stale && may_respond
                }
            };
            if must_ask {
                let pause_ms = if has_link_changed {
                    0
                } else {
                    cx.settings.election_timeout_ms()
                };
                requests.push((id, pause_ms));
            }
        }
        for (id, pause_ms) in requests {
            state.ask(id, now_ms, pause_ms);
        }
        self.report_ignored_peers(cx);
    }

    /// Adds an applied entry to the lineage. A new term makes the lineage due for storing, and a new branch makes all
    /// peers be asked for their lineage summaries again.
    pub(crate) fn extend_lineage(&mut self, cx: &Context, view: View<'_>, entry: &Entry) {
        let Some(state) = &mut self.introductions else {
            return;
        };
        let now = || Moment {
            revision: view.stores.kv.current_revision(),
            unix_ms: cx.unix_ms(),
        };
        state.is_unstored |= entry.term > state.lineage.term;
        let begins_branch = state.lineage.record(entry.into(), now);
        if begins_branch {
            self.renew_introductions(cx, view);
        }
    }

    /// Advances the lineage to an installed snapshot. Forgets its branches first, unless the leader is known to share them.
    pub(crate) fn skip_lineage(&mut self, cx: &Context, view: View<'_>) {
        if let Some(state) = &mut self.introductions {
            let leader = state.peers.get(&view.node.leader_id());
            if leader.is_none_or(|peer| peer.acquaintance != Acquaintance::InLine) {
                state.lineage.forget();
            }
            state
                .lineage
                .skip_to(view.applying.applied().index, view.applying.applied().term);
            self.renew_introductions(cx, view);
        }
    }

    /// Asks all peers again after a new branch. Meanwhile only the leader and those that have its entries stay introduced.
    fn renew_introductions(&mut self, cx: &Context, view: View<'_>) {
        let raft = view.node.raft();
        let is_leader = view.node.is_leader();
        let Some(state) = &mut self.introductions else {
            return;
        };
        state.is_unstored = true;
        for (id, peer) in &mut state.peers {
            if peer.is_admitted() {
                let has_entries = raft
                    .prs()
                    .get(*id)
                    .is_some_and(|progress| progress.matched > 0);
                let shares_log = *id == raft.leader_id || (is_leader && has_entries);
                if !shares_log {
                    peer.acquaintance = Acquaintance::Unmet;
                    peer.was_admitted = true;
                }
                peer.is_stale = true;
                peer.asked_ms = None;
            }
        }
        self.ask_peers(cx, view);
    }

    /// Ends the request for the lineage summary of a peer, and returns it. Returns `None` if the peer is unknown. Without a usable
    /// response, the peer is asked again later; one with another lineage no longer counts as having a leader.
    pub(crate) fn end_request(
        &mut self,
        id: MemberId,
        introduction: &Introduction,
    ) -> Option<EndedRequest> {
        let peer = self.introductions.as_mut()?.peers.get_mut(&id.0)?;
        peer.is_asked = false;
        // A valid summary resets this in `judge_summary`.
        peer.is_down = !matches!(introduction, Introduction::Untold);
        match introduction {
            Introduction::Told(summary) if summary.member_id == id.0 && summary.is_running => {}
            Introduction::Untold => peer.acquaintance = Acquaintance::Untold,
            Introduction::Told(_) | Introduction::Failed => match peer.acquaintance {
                Acquaintance::Foreign(_) => peer.acquaintance = Acquaintance::Foreign(None),
                _ => peer.is_stale = true,
            },
        }
        let has_rejected = std::mem::take(&mut peer.has_rejected);
        Some(EndedRequest { id, has_rejected })
    }

    /// Draws the conclusions from a response that need its summary to be judged first.
    pub(crate) fn judge_response(
        &mut self,
        cx: &mut Context,
        view: View<'_>,
        request: EndedRequest,
        introduction: &Introduction,
    ) {
        self.note_receipt(request.id.0, introduction.summary_of(request.id));
        if request.has_rejected {
            self.judge_rejection(cx, view, request.id.0, introduction);
        }
    }

    /// Completes this member's lineage from the summary of a peer, and judges the peer as the table of this module says. Returns true if raft
    /// may now exchange messages with it.
    pub(crate) fn judge_summary(
        &mut self,
        cx: &mut Context,
        view: View<'_>,
        summary: &LineageSummary,
    ) -> bool {
        let id = summary.member_id;
        let now_ms = cx.now_ms;
        let is_other_cluster = summary.cluster_id != cx.settings.cluster_id.0;
        if is_other_cluster || id == view.node.raft().id || view.stores.cluster.is_removed(id) {
            return false;
        }
        let members = view.stores.cluster.members().count();
        // A peer "outvotes" this member if it has another lineage and a leader, while this member has no leader. A peer
        // without client data never outvotes a member that has some.
        let may_replace_data = self.is_blank(view) || !summary.history.is_blank;
        let may_outvote =
            summary.has_leader && may_replace_data && self.may_be_outvoted_by(cx, view, summary);
        // A peer that does not run raft yet is not admitted. It is only noted if it has another lineage.
        if !summary.is_running {
            self.note_starting_peer(cx, &view.stores.cluster, summary);
            return false;
        }
        let has_grown = self.learn_from(view.node, summary);
        let excerpt = self.lineage().and_then(|own| summary.excerpt_for(own));
        let is_beyond = excerpt.is_none();
        let other = excerpt.unwrap_or(&summary.history);
        let (is_in_line, custody) = self.judge_own_data(cx, view.node, |own| {
            (own.is_in_line_with(other), own.custody_of(other))
        });
        let Some(state) = &mut self.introductions else {
            return false;
        };
        let description = summary.describe(&state.lineage);
        let Some(peer) = state.peer(id, members) else {
            return false;
        };
        // The next response has a further excerpt.
        peer.is_stale |= is_beyond || has_grown;
        if is_beyond {
            state.ask(id, now_ms, cx.settings.tick_ms);
            return false;
        }
        if has_grown {
            peer.asked_ms = None;
        }
        peer.custody = custody;
        peer.suspended_until_ms = match summary.may_vote {
            true => 0,
            false => now_ms + SUSPENDED_ELECTIONS * cx.settings.election_timeout_ms(),
        };
        peer.description = description;
        let was_foreign = matches!(peer.acquaintance, Acquaintance::Foreign(_));
        // The time since which the peer could outvote this member without interruption.
        let led_since_ms = match peer.acquaintance {
            _ if !may_outvote => None,
            Acquaintance::Foreign(Some(since_ms)) => Some(since_ms),
            _ => Some(now_ms),
        };
        peer.waiting_since_ms = None;
        peer.is_down = false;
        peer.has_leader = summary.has_leader;
        peer.set_url(&summary.peer_url);
        peer.commit_index = summary.end();
        peer.acquaintance = match is_in_line {
            Some(true) => Acquaintance::InLine,
            None => Acquaintance::Unproven,
            Some(false) => Acquaintance::Foreign(led_since_ms),
        };
        if is_in_line == Some(false) {
            let is_outvoted = led_since_ms.is_some_and(|since_ms| now_ms >= since_ms + OUTVOTED_MS);
            self.handle_other_lineage(cx, view, summary, is_outvoted, !was_foreign);
            return false;
        }
        true
    }
}
