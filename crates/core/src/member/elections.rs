//! Election timeouts: raft's clock, its seeded random timeouts, and the early first election.
use raft::{INVALID_ID, StateRole};

use super::Member;
use crate::actions::{FailureKind, LogEvent};

/// Time after the start in which new connections can advance the first election, in milliseconds. Source: etcd v3.7.1
/// rafthttp ConnReadTimeout.
pub(super) const ELECTION_ADVANCE_WAIT_MS: u64 = 5_000;

impl Member {
    /// Advances raft's clock by one tick. Starts no election while a snapshot is being installed, or while the log of a
    /// sole voter is not durable.
    pub(super) fn tick_raft(&mut self) {
        self.draw_election_timeout();
        let raft = &self.node.raft;
        let is_unwritten = raft.raft_log.persisted < raft.raft_log.last_index();
        // A sole voter that campaigns becomes leader at once. Raft allows this only if its whole log is durable.
        let must_wait = self.is_installing() || (self.is_sole_voter() && is_unwritten);
        if raft.state != StateRole::Leader && must_wait {
            // The timer still advances, so that this member answers vote requests as usual.
            self.node.raft.election_elapsed += 1;
        } else {
            self.node.tick();
            self.forget_leader_as_learner();
        }
    }

    /// Makes a learner forget a silent leader at the time at which a voter would campaign.
    ///
    /// Differs from etcd, whose learner names that leader for ever. A read replica must tell its clients that it is cut off.
    fn forget_leader_as_learner(&mut self) {
        let raft = &mut self.node.raft;
        let is_following = raft.state == StateRole::Follower && raft.leader_id != INVALID_ID;
        if is_following && !raft.promotable() && raft.pass_election_timeout() {
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    /// Makes the first election start earlier once at least two other members are connected, by skipping all but two
    /// ticks of the election timeout. If there already is a leader, its heartbeat arrives in the remaining time and
    /// prevents the election. Does so at most once, shortly after the start, and only if it is configured.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/server.go adjustTicks.
    pub(super) fn advance_first_election(&mut self) {
        let Some(until_ms) = self.election_advance_until_ms else {
            return;
        };
        let has_links = self.active_peers.0.len() > 1;
        if has_links && self.config.initial_election_tick_advance {
            let ticks = self.config.election_ticks.saturating_sub(2);
            let links = self.active_peers.0.len();
            let notice = LogEvent::ElectionAdvanced { ticks, links };
            self.actions.notices.push(notice);
            for _ in 0..ticks {
                self.tick_raft();
            }
        }
        if has_links || self.now_ms >= until_ms {
            self.election_advance_until_ms = None;
        }
    }

    /// Stops the member if it has had no leader by `leader_due_ms`. The first leader cancels the deadline.
    pub(super) fn fail_if_leader_overdue(&mut self) {
        if self.node.raft.leader_id != 0 {
            self.leader_due_ms = None;
        } else if self.leader_due_ms.is_some_and(|ms| self.now_ms >= ms) {
            let why = "the reachable members elected no leader".to_owned();
            self.fail_member(FailureKind::NoLeader, why);
        }
    }

    /// Replaces raft's random election timeout with one from this member's seeded generator, so that runs can be
    /// replayed. Raft draws a timeout each time it resets its election timer, even within one term and role.
    ///
    /// A follower that would start an early election after one timeout of silence gets the longest timeout instead, so
    /// that raft's own election does not come first.
    fn draw_election_timeout(&mut self) {
        if self.node.raft.election_elapsed == 0 {
            let ticks = self.config.election_ticks;
            let drawn = usize::try_from(self.rng.below(ticks as u64)).expect("below a usize");
            let jitter = if self.watches_leader() {
                ticks - 1
            } else {
                drawn
            };
            self.node
                .raft
                .set_randomized_election_timeout(ticks + jitter);
        }
    }
}
