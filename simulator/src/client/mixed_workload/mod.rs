//! Clients that use the whole API. Every response is compared with the model.
//!
//! A client draws an operation, sends it to a member and gets a response. The response is checked even if the client no longer
//! waits for it. Proposals carry a tag, so that their entries can be found in the log in any case.
//!
//! | file | contents |
//! |---|---|
//! | `op_generator` | random choice of operations |
//! | `admin` | leader transfer, downgrade, membership changes |
//! | `backups` | backups, read in chunks in parallel with all other operations, and restored |
//! | `defragmentation` | defragmentations, in parallel with all other operations |
//! | `authorization` | identities of clients, permission checks |
//! | `propose` | requests that go through the log |
//! | `reads` | serializable and linearizable reads |
//! | `leases` | lease requests that only the leader can answer |
//! | `users` | logins, users and roles |
//! | `watch_streams` | watch streams that stall, break and resume on another member |
//! | `periodic_checks` | timeouts, and the other periodic work |
//! | `client_network` | delayed and lost requests and responses, retries |
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Error, SubmitResult, Token};

use super::Workload;
use crate::check::{
    ClockReadings, LeaseTimes, LinearizabilityChecker, ProposalTracker, Violation, check_member,
};
use crate::model::{Answer, Entry, EntryKind, Model};
use crate::plan::{FaultKind, Plan};
use crate::{CommittedEntry, Random, WorkloadEvent, World};

mod admin;
mod authorization;
mod backups;
mod client_network;
mod defragmentation;
mod leases;
mod op_generator;
mod periodic_checks;
mod propose;
mod reads;
#[cfg(test)]
mod tests;
mod users;
mod watch_streams;

use admin::PendingAdminRequest;
use backups::Backups;
use client_network::ClientNetwork;
use defragmentation::DefragmentSchedule;
use leases::{ExpectedExpiry, PendingLeaseRequest};
use op_generator::{ClientOp, Swarm};
use propose::AfterApply;
use reads::Read;
use users::Account;
use watch_streams::WatchStreams;

/// Interval of the periodic checks, in milliseconds.
const TIMEOUT_CHECK_MS: u64 = 100;
/// Number of the alarm for the periodic checks.
const TIMEOUT_ALARM: u64 = 1 << 40;
/// First alarm number of watch streams.
const FIRST_STREAM_ALARM: u64 = 1 << 20;
/// First alarm number of backups.
const FIRST_BACKUP_ALARM: u64 = 1 << 41;
/// First alarm number of requests between clients and members.
const FIRST_NETWORK_ALARM: u64 = 1 << 42;
/// Time that a client waits, as a multiple of the member's request timeout.
const TIMEOUT_FACTOR: u64 = 2;

type CheckResult<T = ()> = Result<T, Violation>;

/// Request that a token belongs to.
#[derive(Debug)]
enum PendingOp {
    Proposal {
        tag: u64,
        then: AfterApply,
    },
    /// Grant of a lease whose id the member chooses. `after` is the last entry that was committed before.
    Grant {
        after: u64,
    },
    /// Linearizable read that waits for the read index. `since` is the highest index of all responses before it began.
    ReadIndex {
        read: Read,
        client: u64,
        since: u64,
    },
    Lease(PendingLeaseRequest),
    /// List of leases. `place` is the member's applied index at the time of the request.
    Leases {
        place: u64,
    },
    /// Administrative request.
    Admin(PendingAdminRequest),
}

/// Request that waits for its response.
#[derive(Debug)]
struct PendingRequest {
    machine: u64,
    since_ms: u64,
    /// Time that its client waits.
    timeout_ms: u64,
    op: PendingOp,
}

/// Clients that use the whole API.
#[derive(Debug)]
pub struct MixedWorkload {
    random: Random,
    swarm: Swarm,
    model: Model,
    proposals: ProposalTracker,
    linearizability: LinearizabilityChecker,
    lease_times: LeaseTimes,
    /// Leases that a client has tried to renew.
    maybe_renewed: BTreeSet<i64>,
    /// Expected expiry times, by machine and lease.
    expected_expiries: BTreeMap<(u64, i64), ExpectedExpiry>,
    /// Time at which the first entry of each term was committed.
    term_starts: BTreeMap<u64, u64>,
    accounts: Vec<Account>,
    /// Passwords by their hash.
    passwords: BTreeMap<String, String>,
    pending: BTreeMap<Token, PendingRequest>,
    /// Entries without a tag that a response already refers to.
    answered_entries: BTreeSet<u64>,
    watch_streams: WatchStreams,
    defragments: DefragmentSchedule,
    backups: Backups,
    network: ClientNetwork,
    ops_left: u64,
    think_ms: u64,
    timeout_ms: u64,
    /// Counter that makes written values unique.
    last_value: u64,
    is_stopped: bool,
}

impl MixedWorkload {
    /// Creates the clients of a plan.
    pub fn new(plan: &Plan) -> Self {
        let mut random = Random::for_purpose(plan.seed, "callers");
        let election_ms = plan.limits.election_ms();
        let options = plan.limits.recovery_options();
        let may_repeat = plan.faults.rate(FaultKind::Duplication) > 0;
        let mut swarm = Swarm::draw(&mut random, &mut Random::for_purpose(plan.seed, "members"));
        if let Some(focus) = plan.focus {
            swarm.focus_on(focus);
        }
        Self {
            swarm,
            model: Model::new(options.lease.min_ttl_s, plan.limits.max_learners),
            proposals: ProposalTracker::new(may_repeat),
            linearizability: LinearizabilityChecker::default(),
            lease_times: LeaseTimes::new(election_ms)
                .with_expiry_rate(plan.limits.expiries_per_s())
                .with_early_elections(plan.has_refusals),
            maybe_renewed: BTreeSet::new(),
            expected_expiries: BTreeMap::new(),
            term_starts: BTreeMap::new(),
            accounts: Account::all(plan.clients),
            passwords: BTreeMap::new(),
            pending: BTreeMap::new(),
            answered_entries: BTreeSet::new(),
            watch_streams: WatchStreams::default(),
            defragments: DefragmentSchedule::draw(plan),
            backups: Backups::draw(plan),
            network: ClientNetwork::new(plan),
            ops_left: plan.operations,
            think_ms: plan.think_ms,
            timeout_ms: TIMEOUT_FACTOR * quorate_core::request_timeout_ms(election_ms),
            last_value: 0,
            is_stopped: false,
            random,
        }
    }

    /// Returns the reference store.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// Records that `what` waits for the response to `token`. Does nothing for `None`, which means it was not sent.
    fn add_pending(&mut self, world: &World, machine: u64, token: Option<Token>, what: PendingOp) {
        if let Some(token) = token {
            let timeout_ms = self.network.register(token, &what, self.timeout_ms);
            let pending = PendingRequest {
                machine,
                since_ms: world.now_ms(),
                timeout_ms,
                op: what,
            };
            self.pending.insert(token, pending);
        }
    }

    /// Returns a member's applied index, or `None` if it is down or the simulator does not know that entry yet.
    fn applied_index(world: &World, machine: u64) -> Option<u64> {
        let index = world.member_status(machine)?.applied();
        let is_known = index <= world.committed().len() as u64;
        is_known.then_some(index)
    }

    fn read_clocks(world: &World) -> ClockReadings {
        let now_ms = world.now_ms();
        let read = |m: &crate::Machine| (m.number, m.clock().at(now_ms));
        world.machines().map(read).collect()
    }

    /// Draws and starts an operation of a client.
    fn start_random_op(&mut self, world: &mut World, client: u64) -> CheckResult {
        let ready = world.ready();
        let Some(machine) = self.random.pick(&ready) else {
            world.hit("client found nobody");
            return Ok(());
        };
        self.last_value += 1;
        let op = self.draw_client_op();
        self.start_op(world, machine, client, op)
    }

    /// Runs an operation of a client on a member.
    fn execute(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        client_op: ClientOp,
    ) -> CheckResult {
        match client_op {
            ClientOp::Propose(request) => {
                self.propose(world, machine, client, request, AfterApply::Nothing)
            }
            ClientOp::Grant(ttl_s) => self.grant_with_auto_id(world, machine, client, ttl_s),
            ClientOp::Read {
                read,
                is_serializable,
            } => self.read(world, machine, client, read, is_serializable),
            ClientOp::Renew(id) => self.renew(world, machine, client, id),
            ClientOp::TimeToLive { id, keys } => {
                self.time_to_live(world, machine, client, id, keys)
            }
            ClientOp::Leases => self.list_leases(world, machine, client),
            ClientOp::LogIn => self.log_in(world, machine, client),
            ClientOp::ManageAuth => self.manage_auth(world, machine, client),
            ClientOp::Watch => self.watch(world, machine, client),
            ClientOp::DisturbStream => self.disturb_stream(world, machine),
            ClientOp::Admin(op) => self.run_admin_op(world, machine, client, op),
        }
    }

    /// Applies all newly committed entries to the model, so that the model is never behind a member.
    fn update_model(&mut self, world: &World) -> CheckResult {
        let known = usize::try_from(self.model.index()).unwrap_or(usize::MAX);
        let fresh = world.committed().get(known..).unwrap_or_default();
        fresh
            .iter()
            .try_for_each(|entry| self.apply_committed(world, entry))
    }

    fn apply_committed(&mut self, world: &World, committed: &CommittedEntry) -> CheckResult {
        let entry = Entry {
            index: committed.index,
            term: committed.term,
            kind: if committed.kind == 0 {
                EntryKind::Normal
            } else {
                EntryKind::ConfChange
            },
            data: committed.data.clone(),
        };
        self.confirm_leader(entry.term, world.now_ms());
        let applied = self.model.apply(&entry);
        if let Err(why) = applied {
            let text = format!("entry {} cannot be read: {why}", entry.index);
            return Err(Violation::new("entries are requests", text));
        }
        let Some(step) = self.model.applied_entry(entry.index) else {
            return Ok(());
        };
        self.proposals.check_committed(&self.model, step)?;
        let granted = match &step.outcome {
            Ok(Answer::Grant { id, .. }) => Some(*id),
            _ => None,
        };
        if step.request.as_ref().is_some_and(|r| {
            r.lease_grant.is_some() || r.lease_revoke.is_some() || r.lease_checkpoint.is_some()
        }) {
            let proposer = world
                .machines()
                .find(|m| step.proposer.is_member(m.member_id.0));
            let machine = proposer.map(|m| m.number);
            let origin = world.origin(step.index);
            self.lease_times
                .check_committed(step, &Self::read_clocks(world), machine, &origin)?;
        }
        if let Some(id) = granted {
            self.handle_lease_granted(id);
        }
        Ok(())
    }

    /// Handles a response that reaches its client.
    fn handle_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        op: PendingOp,
        outcome: SubmitResult,
    ) -> CheckResult {
        match op {
            PendingOp::Proposal { tag, then } => {
                self.handle_proposal_reply(world, machine, tag, then, &outcome)
            }
            PendingOp::Grant { after } => self.check_grant_reply(after, &outcome, true),
            PendingOp::ReadIndex {
                read,
                client,
                since,
            } => match outcome {
                SubmitResult::ReadReady => self.read_now(world, machine, client, read, Some(since)),
                SubmitResult::Failed(Error::TooManyRequests) => {
                    world.hit("read refused: too many requests");
                    Ok(())
                }
                _ => {
                    world.hit("linearizable read failed");
                    Ok(())
                }
            },
            PendingOp::Lease(ask) => self.check_lease_reply(world, machine, ask, &outcome),
            PendingOp::Leases { place } => self.check_lease_list(world, machine, place, &outcome),
            PendingOp::Admin(ask) => self.check_admin_reply(world, machine, &ask, &outcome, true),
        }
    }
}

impl Workload for MixedWorkload {
    fn start(&mut self, world: &mut World) {
        for client in 0..world.plan().clients {
            world.set_alarm(1 + client, client);
        }
        world.set_alarm(TIMEOUT_CHECK_MS, TIMEOUT_ALARM);
    }

    fn note(&mut self, world: &mut World, note: WorkloadEvent) -> Result<(), Violation> {
        self.update_model(world)?;
        match note {
            WorkloadEvent::Committed(_) => Ok(()),
            WorkloadEvent::Answered {
                machine,
                token,
                outcome,
            } => self.deliver_reply(world, machine, token, outcome),
            WorkloadEvent::Lost { token, .. } => {
                if self.pending.remove(&token).is_some() {
                    world.hit("request lost with its member");
                    self.handle_missing_reply(world, token);
                }
                Ok(())
            }
            WorkloadEvent::Wake(TIMEOUT_ALARM) => self.run_periodic_checks(world),
            WorkloadEvent::Wake(number) if number >= FIRST_NETWORK_ALARM => {
                self.run_scheduled(world, number - FIRST_NETWORK_ALARM)
            }
            WorkloadEvent::Wake(backup) if backup >= FIRST_BACKUP_ALARM => {
                self.read_backup(world, backup - FIRST_BACKUP_ALARM)
            }
            WorkloadEvent::Wake(stream) if stream >= FIRST_STREAM_ALARM => {
                self.end_stall(world, stream - FIRST_STREAM_ALARM)
            }
            WorkloadEvent::Wake(client) => {
                if self.is_stopped || self.ops_left == 0 {
                    return Ok(());
                }
                self.ops_left -= 1;
                let ms = 1 + self.random.below(2 * self.think_ms);
                world.set_alarm(ms, client);
                self.defragment(world, client)?;
                self.start_random_op(world, client)
            }
            WorkloadEvent::StreamsReady { machine, streams } => streams
                .into_iter()
                .try_for_each(|stream| self.read_watch_stream(world, machine, stream)),
            WorkloadEvent::Ready { .. } => Ok(()),
            WorkloadEvent::Changed {
                machine,
                change,
                since,
                outcome,
            } => self.check_member_change_reply(world, machine, &change, since, &outcome, true),
            WorkloadEvent::CutOff { machine } => {
                self.handle_disconnect(world, machine);
                Ok(())
            }
            WorkloadEvent::Ended { machine } => {
                self.detach_watchers(machine);
                self.abort_backup(world, machine);
                Ok(())
            }
        }
    }

    fn stop(&mut self, _: &mut World) {
        self.is_stopped = true;
        self.network.stop();
        self.build_watch_backlog();
    }

    fn begin_quiet(&mut self, world: &mut World) -> CheckResult {
        self.update_model(world)?;
        self.end_all_stalls(world)
    }

    fn end_quiet(&mut self, world: &mut World) -> CheckResult {
        self.update_model(world)?;
        self.check_and_close_streams(world)
    }

    fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.watch_streams.are_attached() && self.backups.is_empty()
    }

    fn longest_lease_ms(&self) -> Option<u64> {
        let alarms = self.model.alarms_at(self.model.index());
        let is_corrupt = alarms.iter().any(|(_, alarm)| *alarm == 2);
        let living = self.model.leases().living().filter(|_| !is_corrupt);
        living
            .map(|(_, life)| life.ttl_s.unsigned_abs() * 1_000)
            .max()
    }

    fn living_leases(&self) -> u64 {
        self.model.leases().living().count() as u64
    }

    fn check(&mut self, world: &mut World) -> Result<(), Violation> {
        self.update_model(world)?;
        for number in world.up() {
            if world.plan().is_beyond && Self::applied_index(world, number).is_none() {
                // The member has installed a snapshot with entries that the simulator does not know.
                continue;
            }
            let Some(member) = world.machine(number).and_then(|m| m.member()) else {
                continue;
            };
            check_member(&self.model, number, member, world.may_fail(number))?;
        }
        world.hit("whole state compared with the model");
        Ok(())
    }
}
