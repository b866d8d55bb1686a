//! Lease requests that only the leader can answer. Clients send them to any member.
use bytes::Bytes;
use quorate_auth::Operation;
use quorate_core::{Error, Submission, SubmitResult};
use quorate_lease::Lessor;
use quorate_proto::LeaseId;

use super::admin::AdminOp;
use super::op_generator::signed;
use super::{CheckResult, MixedWorkload, PendingOp};
use crate::World;
use crate::check::{ClockReadings, Violation};

/// Maximum number of times that a request is forwarded to another member.
const FORWARDS_MAX: u32 = 4;

/// Each periodic check renews 1 of this many leases that are about to expire.
const RENEW_LATE_ONE_IN: u64 = 4;

/// The leadership moves after 1 of this many renewals of leases with a checkpoint.
const MOVE_LEADER_ONE_IN: u64 = 4;

/// Maximum difference between two observations of the same expiry time. Members report the remaining TTL in whole seconds.
const EXPIRY_ROUNDING_MS: u64 = 2_000;

/// Time at which a leader will revoke a lease, as first observed in its term.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedExpiry {
    term: u64,
    /// Start number of the machine's member.
    epoch: u64,
    /// Index of the entry that granted the lease.
    grant_index: u64,
    /// Expiry time on the leader's clock, with a precision of one second.
    end_ms: u64,
}

/// Pending lease request to the leader.
#[derive(Clone, Debug)]
pub(super) struct PendingLeaseRequest {
    id: i64,
    op: LeaseOp,
    /// Clock readings when the client sent the request.
    clocks: ClockReadings,
    /// Applied index of the current receiver when it got the request.
    applied_index: u64,
    /// Time at which the current receiver got the request.
    asked_ms: u64,
    /// The same time if the receiver was in a pause that it can notice, otherwise `None`.
    paused_at_ms: Option<u64>,
    forwards: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseOp {
    Renew,
    TimeToLive { keys: bool },
}

impl MixedWorkload {
    /// Sends a client's keep-alive request for lease `id` to a member.
    pub(super) fn renew(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        id: i64,
    ) -> CheckResult {
        self.start_lease_op(world, machine, client, id, LeaseOp::Renew)
    }

    /// Sends a client's request for the remaining TTL of lease `id`, and for its keys if `keys` is true.
    pub(super) fn time_to_live(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        id: i64,
        keys: bool,
    ) -> CheckResult {
        self.start_lease_op(world, machine, client, id, LeaseOp::TimeToLive { keys })
    }

    fn start_lease_op(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        id: i64,
        what: LeaseOp,
    ) -> CheckResult {
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        let keys = Self::lease_keys(world, machine, Some(id));
        let lease = LeaseId(id);
        let operation = match what {
            LeaseOp::Renew => Operation::LeaseKeepAlive(lease),
            LeaseOp::TimeToLive { keys } => Operation::LeaseTimeToLive { id: lease, keys },
        };
        if !self.authorize(world, machine, &identity, &operation, &keys)? {
            return Ok(());
        }
        if what == LeaseOp::Renew {
            self.maybe_renewed.insert(id);
        }
        let pending = PendingLeaseRequest {
            id,
            op: what,
            clocks: Self::read_clocks(world),
            applied_index: 0,
            asked_ms: 0,
            paused_at_ms: None,
            forwards: 0,
        };
        self.submit_lease_request(world, machine, pending);
        Ok(())
    }

    /// Handles the grant of a lease. Renewals of an earlier lease with the same id no longer count for it.
    pub(super) fn handle_lease_granted(&mut self, id: i64) {
        let is_renewal =
            |pending: &PendingLeaseRequest| pending.id == id && pending.op == LeaseOp::Renew;
        let waits = self
            .pending
            .values()
            .any(|asked| matches!(&asked.op, PendingOp::Lease(ask) if is_renewal(ask)));
        if !waits {
            self.maybe_renewed.remove(&id);
        }
    }

    /// Renews some leases that are about to expire or have just expired, when the leader is about to revoke them.
    pub(super) fn renew_near_expiry(&mut self, world: &mut World) -> CheckResult {
        let Some(leader) = world.leader().filter(|leader| world.is_ready(*leader)) else {
            return Ok(());
        };
        let clocks = Self::read_clocks(world);
        let living = self.model.leases().living().map(|(id, _)| id);
        let ending: Vec<i64> = living
            .filter(|id| self.lease_times.is_near_expiry(*id, &clocks, leader))
            .collect();
        for id in ending {
            if self.random.one_in(RENEW_LATE_ONE_IN) {
                world.hit("lease renewed in the last moment");
                self.renew(world, leader, 0, id)?;
            }
        }
        Ok(())
    }

    /// Sends a renewal of a random lease to each paused leader. After its pause, such a leader must not confirm the
    /// renewal without contacting the other members.
    pub(super) fn renew_at_paused_leaders(&mut self, world: &mut World) -> CheckResult {
        let now_ms = world.now_ms();
        let is_paused_leader = |m: &&crate::Machine| {
            m.is_paused(now_ms) && m.member().is_some_and(quorate_core::Member::leads)
        };
        let paused_leaders: Vec<u64> = world
            .machines()
            .filter(is_paused_leader)
            .map(|m| m.number)
            .collect();
        for machine in paused_leaders {
            let living: Vec<i64> = self.model.leases().living().map(|(id, _)| id).collect();
            if let Some(id) = self.random.pick(&living) {
                world.hit("lease renewed at a leader that stood still");
                self.renew(world, machine, 0, id)?;
            }
        }
        Ok(())
    }

    /// Moves the leadership after some renewals of leases that had a checkpoint. The next leader must not use that checkpoint.
    fn maybe_move_leader(&mut self, world: &mut World, id: i64) -> CheckResult {
        let life = self.model.leases().current(id);
        if life.is_some_and(|l| l.checkpoint.is_some()) && self.random.one_in(MOVE_LEADER_ONE_IN) {
            world.hit("leadership asked to move after a renewal");
            return self.run_admin_op(world, 0, 0, AdminOp::MoveLeader);
        }
        Ok(())
    }

    /// Records `now_ms` as the time at which `term` committed its first entry, unless a time is already recorded.
    pub(super) fn confirm_leader(&mut self, term: u64, now_ms: u64) {
        self.term_starts.entry(term).or_insert(now_ms);
    }

    /// Checks a renewal that a paused leader received after a newer leader had become active. The paused leader must not confirm
    /// it: after it wakes up, it must first contact the other members, and a majority of them knows the newer leader.
    fn check_renewing_leader(
        &self,
        world: &World,
        machine: u64,
        pending: &PendingLeaseRequest,
    ) -> CheckResult {
        let (Some(status), Some(asked_ms)) = (world.member_status(machine), pending.paused_at_ms)
        else {
            return Ok(());
        };
        let mut later = self.term_starts.range(status.term() + 1..);
        let Some((term, since_ms)) = later.next() else {
            return Ok(());
        };
        if *since_ms >= asked_ms {
            return Ok(());
        }
        let text = format!(
            "m{machine} renews lease {} in term {}, asked for at {asked_ms} ms; the leader of term {term} is at work since {since_ms} ms",
            pending.id,
            status.term()
        );
        Err(Violation::new("who renews leases leads", text))
    }

    /// Returns true if the member's clock was stopped less than two election timeouts before the request. It may then
    /// still consider itself the leader, since it cannot detect such a stop, as in etcd.
    fn may_be_stale_leader(world: &World, machine: u64, pending: &PendingLeaseRequest) -> bool {
        let doubt_ms = 2 * world.plan().limits.election_ms();
        let stood_until_ms = world.machine(machine).map(|m| m.clock().stopped_until_ms());
        stood_until_ms.is_some_and(|ms| ms > 0 && ms + doubt_ms > pending.asked_ms)
    }

    /// Returns the lessor, the term and the applied index of a member whose lessor is the primary one.
    fn primary_lessor(world: &World, machine: u64) -> Option<(&Lessor, u64, u64)> {
        let index = Self::applied_index(world, machine)?;
        let member = world.machine(machine)?.member()?;
        let lessor = &member.stores().lessor;
        let is_primary = lessor.is_primary();
        is_primary.then(|| (lessor, member.status().term(), index))
    }

    /// Checks that no leader gives a lease more time than its last checkpoint plus an election timeout. The check skips leases
    /// that a client has tried to renew, since the leader may have done so. It also skips checkpoints that a leader made for an
    /// earlier lease with the same id and that were applied to this one: only the next leader uses them.
    pub(super) fn check_remaining_ttls(&self, world: &mut World) -> CheckResult {
        let election_ms = world.plan().limits.election_ms();
        let ready = world.ready();
        let spread_s = self.lease_times.expiry_spread_s();
        let extension_s = signed(election_ms.div_ceil(1_000) + 1 + spread_s);
        for machine in ready {
            let Some((lessor, term, applied_index)) = Self::primary_lessor(world, machine) else {
                continue;
            };
            let now_ms = world.member_now_ms(machine);
            let mut compared = 0;
            for (id, life) in self.model.leases().living() {
                let checkpoint = life.checkpoint.filter(|(index, left)| {
                    let is_earlier = self
                        .model
                        .applied_entry(*index)
                        .is_some_and(|s| s.term < term);
                    let counts = is_earlier
                        || self
                            .lease_times
                            .is_for_current_lease(id, world.origin(*index).applied);
                    *index <= applied_index && *left > 0 && counts
                });
                let (Some((_, left_s)), false) = (checkpoint, self.maybe_renewed.contains(&id))
                else {
                    continue;
                };
                let told = lessor
                    .time_to_live(LeaseId(id), now_ms)
                    .map(|t| t.remaining_s);
                if told.is_some_and(|told_s| told_s > left_s + extension_s) {
                    let text = format!(
                        "m{machine} gives lease {id} {told:?} s, of which {left_s} s were left at a checkpoint"
                    );
                    return Err(Violation::new("no lease outlives its checkpoints", text));
                }
                compared += 1;
            }
            if compared > 0 {
                world.hit("lease compared with its checkpoint");
            }
        }
        Ok(())
    }

    /// Checks that the expiry time of a lease does not change while the same member leads, except by a renewal. The check skips
    /// leases that a client has tried to renew.
    pub(super) fn check_expiry_times(&mut self, world: &mut World) -> CheckResult {
        for machine in world.ready() {
            let Some((lessor, term, applied_index)) = Self::primary_lessor(world, machine) else {
                continue;
            };
            let now_ms = world.member_now_ms(machine);
            let mut is_compared = false;
            for (id, epoch) in self.model.leases().living() {
                if self.maybe_renewed.contains(&id) || epoch.granted > applied_index {
                    continue;
                }
                let told = lessor.time_to_live(LeaseId(id), now_ms);
                let Some(end_ms) = told
                    .and_then(|t| now_ms.checked_add_signed(t.remaining_s.saturating_mul(1_000)))
                else {
                    continue;
                };
                let present = ExpectedExpiry {
                    term,
                    epoch: world.epoch(machine),
                    grant_index: epoch.granted,
                    end_ms,
                };
                let meant = self.expected_expiries.get(&(machine, id)).filter(|meant| {
                    let is_of = |end: &ExpectedExpiry| (end.term, end.epoch, end.grant_index);
                    is_of(meant) == is_of(&present)
                });
                let Some(meant) = meant else {
                    self.expected_expiries.insert((machine, id), present);
                    continue;
                };
                if end_ms.abs_diff(meant.end_ms) >= EXPIRY_ROUNDING_MS {
                    let text = format!(
                        "m{machine} means to end lease {id} at {end_ms} ms on its clock, and meant to at {} ms; nobody renewed it",
                        meant.end_ms
                    );
                    return Err(Violation::new("leaders end leases when they mean to", text));
                }
                is_compared = true;
            }
            if is_compared {
                world.hit("end of a lease compared with what was meant");
            }
        }
        Ok(())
    }

    fn submit_lease_request(
        &mut self,
        world: &mut World,
        machine: u64,
        mut pending: PendingLeaseRequest,
    ) {
        pending.applied_index = Self::applied_index(world, machine).unwrap_or(0);
        let now_ms = world.now_ms();
        let asked = world.machine(machine);
        pending.asked_ms = now_ms;
        pending.paused_at_ms = asked
            .is_some_and(|m| m.is_paused_noticeably(now_ms))
            .then_some(now_ms);
        let id = LeaseId(pending.id);
        let token = world.submit(machine, |token| match pending.op {
            LeaseOp::Renew => Submission::LeaseRenew { token, id },
            LeaseOp::TimeToLive { keys } => Submission::LeaseTimeToLive { token, id, keys },
        });
        self.add_pending(world, machine, token, PendingOp::Lease(pending));
    }

    /// Checks the response to a renewal or a TTL request. If the member is not the leader, forwards the request
    /// instead.
    pub(super) fn check_lease_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        mut pending: PendingLeaseRequest,
        outcome: &SubmitResult,
    ) -> CheckResult {
        let id = pending.id;
        match outcome {
            SubmitResult::LeaseRenewed { ttl_s: 0 }
            | SubmitResult::LeaseTimeToLive {
                remaining_s: -1,
                granted_s: 0,
                ..
            } => {
                world.hit("lease not found");
                self.lease_times
                    .check_not_found(&self.model, id, pending.applied_index)
            }
            SubmitResult::LeaseRenewed { .. }
                if Self::may_be_stale_leader(world, machine, &pending) =>
            {
                world.hit("lease renewed by a clock that had stood still");
                Ok(())
            }
            SubmitResult::LeaseRenewed { ttl_s } => {
                world.hit("lease renewed");
                self.check_renewing_leader(world, machine, &pending)?;
                self.maybe_move_leader(world, id)?;

                let now_ms = world.now_ms();
                self.lease_times.check_renewal(
                    &self.model,
                    id,
                    *ttl_s,
                    &pending.clocks,
                    pending.applied_index,
                    now_ms,
                )
            }
            SubmitResult::LeaseTimeToLive {
                remaining_s,
                granted_s,
                keys,
            } => {
                let wanted = pending.op == LeaseOp::TimeToLive { keys: true };
                let keys: Option<&[Bytes]> = wanted.then_some(keys);
                world.hit("time to live told");

                self.lease_times.check_time_to_live(
                    &self.model,
                    id,
                    pending.applied_index,
                    *remaining_s,
                    *granted_s,
                    keys,
                )
            }
            SubmitResult::Failed(Error::NotLeader { leader }) => {
                pending.forwards += 1;
                let next = world.machine_of(*leader).filter(|m| *m != machine);
                if let Some(next) = next.filter(|_| pending.forwards <= FORWARDS_MAX) {
                    world.hit("question about a lease forwarded");
                    self.submit_lease_request(world, next, pending);
                }
                Ok(())
            }
            SubmitResult::Failed(Error::TooManyRequests) => {
                world.hit("question about a lease refused: too many requests");
                Ok(())
            }
            SubmitResult::Failed(_) => Ok(()),
            other => {
                let text = format!("a question about lease {id} is answered by {other:?}");
                Err(Violation::new("answers make sense", text))
            }
        }
    }

    pub(super) fn list_leases(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
    ) -> CheckResult {
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        let keys = Self::lease_keys(world, machine, None);
        let all = [LeaseId(0)];
        let operation = Operation::LeaseLeases(&all);
        if !self.authorize(world, machine, &identity, &operation, &keys)? {
            return Ok(());
        }
        let index = Self::applied_index(world, machine).unwrap_or(0);
        let token = world.submit(machine, |token| Submission::LeaseLeases { token });
        self.add_pending(world, machine, token, PendingOp::Leases { place: index });
        Ok(())
    }

    pub(super) fn check_lease_list(
        &mut self,
        world: &mut World,
        machine: u64,
        applied_index: u64,
        outcome: &SubmitResult,
    ) -> CheckResult {
        let SubmitResult::LeaseLeases(ids) = outcome else {
            return Ok(());
        };
        let mut ids: Vec<i64> = ids.iter().map(|id| id.0).collect();
        ids.sort_unstable();
        world.hit("leases listed");
        let is_right =
            (applied_index..=self.model.index()).any(|i| self.model.leases().all_at(i) == ids);
        if is_right {
            return Ok(());
        }
        let text = format!(
            "m{machine} lists {ids:?}; after entry {applied_index} there were {:?}",
            self.model.leases().all_at(applied_index)
        );
        Err(Violation::new("leases are what the log says", text))
    }
}
