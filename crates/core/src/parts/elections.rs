//! Election timeouts: raft's clock, its seeded random timeouts, and the early first election.
use raft::{INVALID_ID, StateRole};

use self::failover::{Failover, watches_leader};
use crate::Cluster;
use crate::output::{FailureKind, LogEvent};
use crate::parts::context::Context;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::rng::SplitMix64;

mod failover;

/// Time after the start in which new connections can advance the first election, in milliseconds. Source: etcd v3.7.1
/// rafthttp ConnReadTimeout.
const ELECTION_ADVANCE_WAIT_MS: u64 = 5_000;

pub(crate) struct Elections {
    /// Source of the election timeouts.
    rng: SplitMix64,
    failover: Failover,
    /// Time until which the first election may be advanced.
    advance_until_ms: Option<u64>,
    /// Time at which the member stops unless it has had a leader.
    leader_due_ms: Option<u64>,
}

impl Elections {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            rng: SplitMix64::new(cx.settings.seed),
            failover: Failover::default(),
            advance_until_ms: Some(cx.now_ms + ELECTION_ADVANCE_WAIT_MS),
            leader_due_ms: cx.settings.leader_within_ms.map(|ms| cx.now_ms + ms),
        }
    }

    /// Advances raft's clock by one tick. Starts no election while a snapshot is being installed, or while the log of a
    /// sole voter is not durable.
    fn tick_raft(&mut self, cx: &Context, node: &mut RaftNode) {
        self.draw_election_timeout(cx, node);
        let raft = node.raft();
        let is_unwritten = raft.raft_log.persisted < raft.raft_log.last_index();
        // A sole voter that campaigns becomes leader at once. Raft allows this only if its whole log is durable.
        let must_wait = node.is_installing() || (node.is_sole_voter() && is_unwritten);
        if raft.state != StateRole::Leader && must_wait {
            // The timer still advances, so that this member answers vote requests as usual.
            node.tick_election_timer();
        } else {
            node.tick();
            forget_leader_as_learner(node);
        }
    }

    /// Makes the first election start earlier once at least two other members are connected, by skipping all but two
    /// ticks of the election timeout. If there already is a leader, its heartbeat arrives in the remaining time and
    /// prevents the election. Does so at most once, shortly after the start, and only if it is configured.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/server.go adjustTicks.
    fn advance_first_election(&mut self, cx: &mut Context, node: &mut RaftNode, peers: &Peers) {
        let Some(until_ms) = self.advance_until_ms else {
            return;
        };
        let has_links = peers.active().0.len() > 1;
        if has_links && cx.settings.initial_election_tick_advance {
            let ticks = cx.settings.election_ticks.saturating_sub(2);
            let links = peers.active().0.len();
            let notice = LogEvent::ElectionAdvanced { ticks, links };
            cx.log(notice);
            for _ in 0..ticks {
                self.tick_raft(cx, node);
            }
        }
        if has_links || cx.now_ms >= until_ms {
            self.advance_until_ms = None;
        }
    }

    /// Stops the member if it has had no leader by `leader_due_ms`. The first leader cancels the deadline.
    pub(crate) fn fail_if_leader_overdue(&mut self, cx: &mut Context, node: &RaftNode) {
        if node.leader_id() != 0 {
            self.leader_due_ms = None;
        } else if self.leader_due_ms.is_some_and(|ms| cx.now_ms >= ms) {
            let why = "the reachable members elected no leader".to_owned();
            cx.fail_member(FailureKind::NoLeader, why);
        }
    }

    /// Replaces raft's random election timeout with one from this member's seeded generator, so that runs can be
    /// replayed. Raft draws a timeout each time it resets its election timer, even within one term and role.
    ///
    /// A follower that would start an early election after one timeout of silence gets the longest timeout instead, so
    /// that raft's own election does not come first.
    fn draw_election_timeout(&mut self, cx: &Context, node: &mut RaftNode) {
        if node.raft().election_elapsed == 0 {
            let ticks = cx.settings.election_ticks;
            let drawn = usize::try_from(self.rng.below(ticks as u64)).expect("below a usize");
            let jitter = if watches_leader(cx, node) {
                ticks - 1
            } else {
                drawn
            };
            node.set_election_timeout(ticks + jitter);
        }
    }

    /// Advances raft's clock by one tick, and starts the elections that are due.
    pub(crate) fn tick(&mut self, cx: &mut Context, node: &mut RaftNode, peers: &Peers) {
        self.give_up_silent_leader(cx, node);
        self.repeat_early_campaign(cx, node);
        self.tick_raft(cx, node);
        self.replace_silent_leader(cx, node);
        self.advance_first_election(cx, node, peers);
    }

    /// Lets a sole voter campaign at its start, if that is allowed. No other member can lead, so there is nothing to wait for.
    pub(crate) fn campaign_if_alone(
        &mut self,
        cx: &Context,
        node: &mut RaftNode,
        cluster: &Cluster,
    ) {
        // The first election is advanced when other members connect, and a single member has none to wait for.
        if cluster.members().count() == 1 {
            self.advance_until_ms = None;
        }
        let may_start_early = cx.settings.initial_election_tick_advance || node.is_single_member();
        if may_start_early && node.is_sole_voter() && !cx.has_failed() {
            node.campaign();
        }
    }
}

/// Makes a learner forget a silent leader at the time at which a voter would campaign.
///
/// Differs from etcd, whose learner names that leader for ever. A read replica must tell its clients that it is cut off.
fn forget_leader_as_learner(node: &mut RaftNode) {
    let raft = node.raft();
    let is_following = raft.state == StateRole::Follower && raft.leader_id != INVALID_ID;
    if is_following && !raft.promotable() && raft.pass_election_timeout() {
        node.forget_leader();
    }
}
