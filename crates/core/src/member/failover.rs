//! Failover: the early election that follows the end of the leader's process or its silence, and the calls that were lost with it.
//!
//! A follower that learns of the end, or has not heard the leader for an election timeout, forgets the leader, and so grants
//! pre-votes. All such followers campaign, and for one election timeout each supports only the best [`Rank`] that it has seen. A
//! leader that a majority still hears keeps its place.
//!
//! Differs from etcd, which waits for a random time of one to two election timeouts, and lets the calls wait for their own.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use quorate_proto::MemberId;
use raft::eraftpb::Message;
use raft::{INVALID_ID, StateRole};

use super::Member;
use crate::actions::LogEvent;
use crate::{Contact, Error};

/// Order among candidates: term and index of the last entry, and then the lower id.
type Rank = (u64, u64, Reverse<u64>);

#[derive(Debug, Default)]
pub(super) struct Failover {
    /// Last time at which the leader was heard.
    heard_ms: u64,
    /// Last time at which it has sent entries or a commit index.
    append_ms: u64,
    /// See [`super::Output::missed_since_ms`].
    pub(super) missed_since_ms: Option<u64>,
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

impl Member {
    /// Handles the report that a member's process has ended: its connections are closed, and all its ports refuse new
    /// ones. If that member is this follower's leader and pre-votes are enabled, notes the requests that were lost with
    /// it and begins an early election.
    #[doc(hidden)]
    pub fn handle_peer_gone(&mut self, id: MemberId) {
        let raft = &self.node.raft;
        // Without pre-votes, one wrong report would unseat the leader.
        let is_active = !self.has_failed() && !self.is_suspended();
        if !is_active || !self.config.pre_vote || self.is_leader() || raft.leader_id != id.0 {
            return;
        }
        self.actions.notices.push(LogEvent::LeaderGone { id: id.0 });
        self.note_lost_calls();
        self.begin_early_election(false);
        self.process_ready();
    }

    /// Returns true if this member follows a leader, whose silence would begin an early election.
    pub(super) fn watches_leader(&self) -> bool {
        let is_following = !self.is_leader() && self.node.raft.leader_id != INVALID_ID;
        self.config.pre_vote && is_following && self.may_campaign_early()
    }

    /// Begins an early election if the leader has been silent for an election timeout. Both the clock and the ticks must show
    /// that: ticks may come in a burst, and the clock also runs while this member is paused.
    pub(super) fn replace_silent_leader(&mut self) {
        let is_silent = self.now_ms - self.failover.heard_ms >= self.config.election_timeout_ms()
            && self.node.raft.election_elapsed >= self.config.election_ticks;
        if is_silent && self.watches_leader() {
            self.begin_early_election(true);
        }
    }

    /// Returns what this member knows of the entries that its cluster has committed.
    #[doc(hidden)]
    pub fn contact(&self) -> Contact {
        let committed = self.shared_status.leader_committed();
        if self.is_leader() && self.is_sole_voter() {
            Contact::Alone
        } else if self.is_leader() {
            Contact::Leads(committed)
        } else if self.node.raft.leader_id == INVALID_ID {
            Contact::None
        } else {
            Contact::Follows(committed, self.failover.heard_ms)
        }
    }

    /// Records the commit index of an append from the leader, before raft gets it. A follower that keeps up has each
    /// entry before it is committed. So a commit index beyond this log shows that it has missed entries, at the
    /// earliest since the previous append; that time is reported to the driver.
    pub(super) fn handle_leader_append(&mut self, commit: u64) {
        self.shared_status.set_leader_committed(commit);
        let before_ms = std::mem::replace(&mut self.failover.append_ms, self.now_ms);
        if commit > self.node.raft.raft_log.last_index() {
            self.failover.missed_since_ms.get_or_insert(before_ms);
        }
    }

    /// Records a message of this `term` that may be from the leader, before raft gets it. Ignores one of an earlier
    /// term.
    ///
    /// The message ends an early election. If it comes from the leader that was given up, that leader is not gone after
    /// all, so the calls that were forwarded to it are not lost. A later term means that the current leader was
    /// replaced.
    pub(super) fn handle_leader_contact(&mut self, term: u64) {
        if term > self.node.raft.term {
            self.give_up_silent_leader();
        }
        if term >= self.node.raft.term {
            self.failover.heard_ms = self.now_ms;
            self.failover.early_election = None;
            self.failover.lost_calls.take_if(|lost| lost.term == term);
        }
    }

    /// Records the term of a leader that has been silent for nearly an election timeout as that of a lost leader. Call
    /// it before raft may forget the leader.
    ///
    /// No requests are added to the lost calls. Writes that are bound to no term keep waiting, because a leader that
    /// was only paused passes them on to its successor.
    pub(super) fn give_up_silent_leader(&mut self) {
        let silent_ms = self.now_ms - self.failover.heard_ms;
        let is_silent = silent_ms + 2 * self.config.tick_ms >= self.config.election_timeout_ms();
        if is_silent && !self.is_leader() && self.node.raft.leader_id != INVALID_ID {
            self.failover.lost_calls.get_or_insert_default().term = self.node.raft.term;
        }
    }

    /// Repeats an early campaign, whose messages may have been lost.
    pub(super) fn repeat_early_campaign(&mut self) {
        if self.node.raft.state == StateRole::PreCandidate {
            self.campaign_early();
        }
    }

    /// Returns true if raft should get a pre-vote request. During an early election, only the candidate with the best [`Rank`] is
    /// supported: this member ends its own campaign for a better one, and answers a worse one with its own request.
    pub(super) fn admit_pre_vote(&mut self, request: &Message) -> bool {
        let rank = (request.log_term, request.index, Reverse(request.from));
        let own_rank = self.rank();
        let term = self.node.raft.term;
        let is_campaigning = self.node.raft.state == StateRole::PreCandidate;
        let Some(election) = self.early_election() else {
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
            self.campaign_early();
            return false;
        }
        election.rival = Some(rank);
        if is_campaigning {
            self.node.raft.become_follower(term, INVALID_ID);
        }
        true
    }

    /// Returns the time by which a new leader extends all leases, in milliseconds.
    ///
    /// A deposed etcd leader that is cut off keeps renewing leases for up to two election timeouts. An ordinary election has
    /// waited for one of them. An early election that did not wait for silence must add the part of it that is left.
    pub(super) fn lease_extension_ms(&self) -> u64 {
        let skipped_wait_ms = match &self.failover.early_election {
            Some(election) if !election.follows_silence => {
                election.ends_ms.saturating_sub(self.now_ms)
            }
            _ => 0,
        };
        self.config.election_timeout_ms() + skipped_wait_ms
    }

    /// Returns false if this leader's connections to a majority are down. The others may then elect another one at once.
    pub(super) fn is_connected_to_quorum(&self) -> bool {
        let own_id = self.config.member_id;
        let cluster = &self.stores.cluster;
        // With `u64::MAX`, every active connection counts, however new it is.
        let connected = self
            .active_peers
            .count_connected_since(own_id, cluster.voters(), u64::MAX);
        connected > cluster.voters().count() / 2
    }

    /// Ends the calls that were forwarded to a lost leader, once an entry of a later `term` is applied without them. They are
    /// not repeated, because that leader may have passed them on.
    pub(super) fn fail_lost_calls(&mut self, term: u64) {
        let Some(lost) = self.failover.lost_calls.take_if(|lost| lost.term < term) else {
            return;
        };
        for id in lost.ids {
            if let Some(waiter) = self.callers.waiters.take(id) {
                self.finish_own_request_timer(id, true);
                self.fail_waiter(waiter, Error::TimeoutLeaderFail);
            }
        }
    }

    /// Remembers the requests that only the current leader has, and that cannot be proposed again. `fail_lost_calls`
    /// fails them once the next leader's first entry is applied.
    fn note_lost_calls(&mut self) {
        let lost = self.failover.lost_calls.get_or_insert_default();
        lost.term = self.node.raft.term;
        lost.ids = self.callers.waiters.unbound_client_ids().collect();
        // Requests that are still queued here have not reached that leader.
        let queued = self
            .pending_proposals
            .ids()
            .chain(self.stalled_writes.ids());
        for id in queued {
            lost.ids.remove(&id);
        }
    }

    /// Forgets the leader and campaigns at once. `follows_silence` is true if the leader has been silent for an election timeout,
    /// and false if its process is known to have ended.
    fn begin_early_election(&mut self, follows_silence: bool) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, INVALID_ID);
        self.failover.early_election = Some(EarlyElection {
            term,
            ends_ms: self.now_ms + self.config.election_timeout_ms(),
            follows_silence,
            rival: None,
        });
        self.campaign_early();
    }

    fn may_campaign_early(&self) -> bool {
        // A voter that is left alone would lead at once, which needs a durable log.
        !self.is_installing() && !self.is_sole_voter() && self.node.raft.promotable()
    }

    fn campaign_early(&mut self) {
        if self.early_election().is_some() && self.may_campaign_early() {
            let _ = self.node.campaign();
        }
    }

    /// Returns the early election, unless its term or its time is over.
    fn early_election(&mut self) -> Option<&mut EarlyElection> {
        let term = self.node.raft.term;
        let now_ms = self.now_ms;
        let election = self.failover.early_election.as_mut();
        election.filter(|election| election.term == term && now_ms < election.ends_ms)
    }

    fn rank(&self) -> Rank {
        let log = &self.node.raft.raft_log;
        (
            log.last_term(),
            log.last_index(),
            Reverse(self.config.member_id.0),
        )
    }
}
