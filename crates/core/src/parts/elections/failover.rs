//! Failover: the early election that follows the end of the leader's process or its silence, and the calls that were lost with it.
//!
//! A follower that learns of the end, or has not heard the leader for an election timeout, forgets the leader, and so grants
//! pre-votes. All such followers campaign, and for one election timeout each supports only the best [`Rank`] that it has seen. A
//! leader that a majority still hears keeps its place.
//!
//! Differs from etcd, which waits for a random time of one to two election timeouts, and lets the calls wait for their own.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use super::Elections;
use crate::Contact;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::raft_node::RaftNode;

/// Order among candidates: term and index of the last entry, and then the lower id.
type Rank = (u64, u64, Reverse<u64>);

#[derive(Debug, Default)]
pub(super) struct Failover {
    /// Last time at which the leader was heard.
    heard_ms: u64,
    /// Last time at which it has sent entries or a commit index.
    append_ms: u64,
    early_election: Option<EarlyElection>,
    lost_calls: Option<LostCalls>,
}

#[derive(Debug)]
struct EarlyElection {
    /// Term of the leader that is gone.
    term: u64,
    ends_ms: u64,
    /// True if that leader has been silent for an election timeout.
    follows_silence: bool,
    /// Best other candidate so far.
    rival: Option<Rank>,
}

/// Requests that were forwarded to a leader that is gone, without being bound to its term.
#[derive(Debug, Default)]
struct LostCalls {
    /// Term of that leader.
    term: u64,
    ids: BTreeSet<u64>,
}

impl Elections {
    /// Begins an early election if the leader has been silent for an election timeout. Both the clock and the ticks must show
    /// that: ticks may come in a burst, and the clock also runs while this member is paused.
    pub(super) fn replace_silent_leader(&mut self, cx: &Context, node: &mut RaftNode) {
        let is_silent = cx.now_ms - self.failover.heard_ms >= cx.settings.election_timeout_ms()
            && node.raft().election_elapsed >= cx.settings.election_ticks;
        if is_silent && watches_leader(cx, node) {
            self.begin_early_election(cx, node, true);
        }
    }

    /// See [`Member::contact`](crate::Member::contact).
    pub(crate) fn contact(&self, cx: &Context, node: &RaftNode) -> Contact {
        let committed = cx.status.leader_committed();
        if node.is_leader() && node.is_sole_voter() {
            Contact::Alone
        } else if node.is_leader() {
            Contact::Leads(committed)
        } else if node.leader_id() == INVALID_ID {
            Contact::None
        } else {
            Contact::Follows(committed, self.failover.heard_ms)
        }
    }

    /// Records the commit index of an append from the leader, before raft gets it. A follower that keeps up has each
    /// entry before it is committed. So a commit index beyond this log shows that it has missed entries, at the
    /// earliest since the previous append; that time is reported to the driver.
    fn handle_leader_append(&mut self, cx: &mut Context, node: &RaftNode, commit: u64) {
        cx.status.set_leader_committed(commit);
        let before_ms = std::mem::replace(&mut self.failover.append_ms, cx.now_ms);
        if commit > node.last_index() {
            cx.output.missed_since_ms.get_or_insert(before_ms);
        }
    }

    /// Records a message of this `term` that may be from the leader, before raft gets it. Ignores one of an earlier
    /// term.
    ///
    /// The message ends an early election. If it comes from the leader that was given up, that leader is not gone after
    /// all, so the calls that were forwarded to it are not lost. A later term means that the current leader was
    /// replaced.
    fn handle_leader_contact(&mut self, cx: &Context, node: &RaftNode, term: u64) {
        if term > node.term() {
            self.give_up_silent_leader(cx, node);
        }
        if term >= node.term() {
            self.failover.heard_ms = cx.now_ms;
            self.failover.early_election = None;
            self.failover.lost_calls.take_if(|lost| lost.term == term);
        }
    }

    /// Records the term of a leader that has been silent for nearly an election timeout as that of a lost leader. Call
    /// it before raft may forget the leader.
    ///
    /// No requests are added to the lost calls. Writes that are bound to no term keep waiting, because a leader that
    /// was only paused passes them on to its successor.
    pub(super) fn give_up_silent_leader(&mut self, cx: &Context, node: &RaftNode) {
        let silent_ms = cx.now_ms - self.failover.heard_ms;
        let is_silent = silent_ms + 2 * cx.settings.tick_ms >= cx.settings.election_timeout_ms();
        if is_silent && !node.is_leader() && node.leader_id() != INVALID_ID {
            self.failover.lost_calls.get_or_insert_default().term = node.term();
        }
    }

    /// Repeats an early campaign, whose messages may have been lost.
    pub(super) fn repeat_early_campaign(&mut self, cx: &Context, node: &mut RaftNode) {
        if node.raft().state == StateRole::PreCandidate {
            self.campaign_early(cx, node);
        }
    }

    /// Returns true if raft should get a pre-vote request. During an early election, only the candidate with the best [`Rank`] is
    /// supported: this member ends its own campaign for a better one, and answers a worse one with its own request.
    fn admit_pre_vote(&mut self, cx: &Context, node: &mut RaftNode, request: &Message) -> bool {
        let rank = (request.log_term, request.index, Reverse(request.from));
        let own_rank = own_rank(cx, node);
        let term = node.term();
        let is_campaigning = node.raft().state == StateRole::PreCandidate;
        let Some(election) = self.early_election(cx, node) else {
            return true;
        };
        // A pre-vote for the early election asks for the next term. Raft judges all others as usual.
        if request.term != term + 1 {
            return true;
        }
        if election.rival.is_some_and(|rival| rank < rival) {
            return false;
        }
        if is_campaigning && rank < own_rank {
            self.campaign_early(cx, node);
            return false;
        }
        election.rival = Some(rank);
        if is_campaigning {
            node.forget_leader();
        }
        true
    }

    /// Returns the time by which a new leader extends all leases, in milliseconds.
    ///
    /// A deposed etcd leader that is cut off keeps renewing leases for up to two election timeouts. An ordinary election has
    /// waited for one of them. An early election that did not wait for silence must add the part of it that is left.
    pub(crate) fn lease_extension_ms(&self, cx: &Context) -> u64 {
        let skipped_wait_ms = match &self.failover.early_election {
            Some(election) if !election.follows_silence => {
                election.ends_ms.saturating_sub(cx.now_ms)
            }
            _ => 0,
        };
        cx.settings.election_timeout_ms() + skipped_wait_ms
    }

    /// Forgets the leader and campaigns at once. `follows_silence` is true if the leader has been silent for an election timeout,
    /// and false if its process is known to have ended.
    fn begin_early_election(&mut self, cx: &Context, node: &mut RaftNode, follows_silence: bool) {
        let term = node.term();
        node.forget_leader();
        self.failover.early_election = Some(EarlyElection {
            term,
            ends_ms: cx.now_ms + cx.settings.election_timeout_ms(),
            follows_silence,
            rival: None,
        });
        self.campaign_early(cx, node);
    }

    fn campaign_early(&mut self, cx: &Context, node: &mut RaftNode) {
        if self.early_election(cx, node).is_some() && may_campaign_early(node) {
            node.campaign();
        }
    }

    /// Returns the early election, unless its term or its time is over.
    fn early_election(&mut self, cx: &Context, node: &RaftNode) -> Option<&mut EarlyElection> {
        let term = node.term();
        let now_ms = cx.now_ms;
        let election = self.failover.early_election.as_mut();
        election.filter(|election| election.term == term && now_ms < election.ends_ms)
    }

    /// Takes note of a message before raft gets it. Returns false if it must be dropped.
    pub(crate) fn observe_message(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        message: &Message,
    ) -> bool {
        let kind = message.get_msg_type();
        match kind {
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                self.handle_leader_contact(cx, node, message.term);
            }
            MessageType::MsgRequestVote => self.give_up_silent_leader(cx, node),
            MessageType::MsgRequestPreVote => return self.admit_pre_vote(cx, node, message),
            _ => {}
        }
        if kind == MessageType::MsgAppend && message.term == node.term() {
            self.handle_leader_append(cx, node, message.commit);
        }
        true
    }

    /// Begins an early election, because the leader's process has ended. `lost_calls` are the ids of the requests that only that leader
    /// had, and that cannot be proposed again.
    pub(crate) fn replace_ended_leader(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        lost_calls: BTreeSet<u64>,
    ) {
        let id = node.leader_id();
        cx.log(LogEvent::LeaderGone { id });
        self.failover.lost_calls = Some(LostCalls {
            term: node.term(),
            ids: lost_calls,
        });
        self.begin_early_election(cx, node, false);
    }

    /// Returns the ids of the requests that were forwarded to a lost leader, once an entry of a later `term` is applied without them.
    pub(crate) fn take_lost_calls(&mut self, term: u64) -> BTreeSet<u64> {
        let lost = self.failover.lost_calls.take_if(|lost| lost.term < term);
        lost.map(|lost| lost.ids).unwrap_or_default()
    }
}

/// Returns true if this member follows a leader, whose silence would begin an early election.
pub(super) fn watches_leader(cx: &Context, node: &RaftNode) -> bool {
    let is_following = !node.is_leader() && node.leader_id() != INVALID_ID;
    cx.settings.pre_vote && is_following && may_campaign_early(node)
}

fn may_campaign_early(node: &RaftNode) -> bool {
    // A voter that is left alone would lead at once, which needs a durable log.
    !node.is_installing() && !node.is_sole_voter() && node.raft().promotable()
}

fn own_rank(cx: &Context, node: &RaftNode) -> Rank {
    let log = &node.raft().raft_log;
    (
        log.last_term(),
        log.last_index(),
        Reverse(cx.settings.member_id.0),
    )
}
