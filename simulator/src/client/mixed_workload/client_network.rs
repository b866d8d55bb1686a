//! Network between clients and members: delayed and lost requests, lost responses, broken connections, and retries on other
//! members.
//!
//! For the model, each attempt is a separate request with its own tag. An attempt without a response may have been applied, or
//! may be applied later.
use std::collections::BTreeMap;

use quorate_core::{Error, SubmitResult, Token};

use super::op_generator::ClientOp;
use super::{CheckResult, FIRST_NETWORK_ALARM, MixedWorkload, PendingOp, PendingRequest};
use crate::plan::{FaultKind, Plan};
use crate::world::RequestDelivery;
use crate::{Random, World};

/// Maximum number of retries.
const RETRIES_MAX: u32 = 4;
/// Delay of a retry after a broken connection, in milliseconds.
const RECONNECT_MS: u64 = 30;

/// One attempt of a client to run an operation.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    /// Member that the client contacts. It may forward the request to another one.
    machine: u64,
    client: u64,
    op: ClientOp,
    /// Number of earlier attempts.
    retries: u32,
    /// True if an earlier attempt was applied, unknown to the client.
    was_applied: bool,
    /// True if the client has lost the connection and has gone to another member.
    is_disconnected: bool,
}

impl Attempt {
    fn describe(&self) -> String {
        let Self {
            client,
            machine,
            op,
            ..
        } = self;
        format!("what client {client} asks m{machine}, {op:?},")
    }
}

/// Next step of an attempt.
#[derive(Clone, Copy, Debug)]
enum NextStep {
    /// The request arrives.
    Deliver,
    /// The client retries.
    Retry,
}

/// Attempts on their way, and attempts that wait for a response.
#[derive(Debug)]
pub(super) struct ClientNetwork {
    random: Random,
    has_faults: bool,
    election_ms: u64,
    newest: u64,
    scheduled: BTreeMap<u64, (NextStep, Attempt)>,
    pending: BTreeMap<Token, Attempt>,
    /// Attempt whose request is being handled now.
    current: Option<Attempt>,
}

impl ClientNetwork {
    pub(super) fn new(plan: &Plan) -> Self {
        let kinds = [
            FaultKind::ClientLoss,
            FaultKind::ClientDelay,
            FaultKind::ClientCut,
        ];
        Self {
            random: Random::for_purpose(plan.seed, "wire"),
            has_faults: kinds.iter().any(|kind| plan.faults.rate(*kind) > 0),
            election_ms: plan.limits.election_ms(),
            newest: 0,
            scheduled: BTreeMap::new(),
            pending: BTreeMap::new(),
            current: None,
        }
    }

    /// Drops all requests that are still on their way.
    pub(super) fn stop(&mut self) {
        self.scheduled.clear();
    }

    /// Records that the attempt being handled, if any, waits for the response to `token`. Returns its client's timeout
    /// in milliseconds, which is at most `timeout_ms`.
    pub(super) fn register(&mut self, token: Token, what: &PendingOp, timeout_ms: u64) -> u64 {
        let Some(attempt) = &self.current else {
            return timeout_ms;
        };
        self.pending.insert(token, attempt.clone());
        // Other checks depend on the result of a renewal or membership change as long as it is pending.
        if matches!(what, PendingOp::Lease(_) | PendingOp::Admin(_)) {
            return timeout_ms;
        }
        let elections = self.random.choose(&[2, 6, u64::MAX]);
        elections.saturating_mul(self.election_ms).min(timeout_ms)
    }

    /// Draws the time after which a client considers a request lost.
    fn draw_timeout_ms(&mut self) -> u64 {
        self.random.choose(&[1, 2, 5]) * self.election_ms
    }
}

impl MixedWorkload {
    /// Sends an operation of a client to a member.
    pub(super) fn start_op(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        op: ClientOp,
    ) -> CheckResult {
        if !self.network.has_faults {
            return self.execute(world, machine, client, op);
        }
        let attempt = Attempt {
            machine,
            client,
            op,
            retries: 0,
            was_applied: false,
            is_disconnected: false,
        };
        self.send_request(world, attempt)
    }

    /// Sends an attempt over the simulated network: it arrives now, late or never. Schedules a retry if the client
    /// times out first.
    fn send_request(&mut self, world: &mut World, attempt: Attempt) -> CheckResult {
        match world.draw_request_delivery() {
            RequestDelivery::Arrives => self.deliver_request(world, attempt),
            RequestDelivery::Late(ms) => {
                world.hit("request came late to a member");
                world.write_trace(|| format!("{} comes {ms} ms late", attempt.describe()));
                let time_out_ms = self.network.draw_timeout_ms();
                if ms > time_out_ms {
                    self.retry_later(world, attempt.clone(), time_out_ms);
                }
                self.schedule_attempt(world, ms, NextStep::Deliver, attempt);
                Ok(())
            }
            RequestDelivery::Lost => {
                world.hit("request lost on its way to a member");
                world.write_trace(|| format!("{} is lost on its way", attempt.describe()));
                let time_out_ms = self.network.draw_timeout_ms();
                self.retry_later(world, attempt, time_out_ms);
                Ok(())
            }
        }
    }

    fn deliver_request(&mut self, world: &mut World, attempt: Attempt) -> CheckResult {
        let machine = attempt.machine;
        let client = attempt.client;
        if !world.is_ready(machine) {
            self.retry_later(world, attempt, RECONNECT_MS);
            return Ok(());
        }
        let op = attempt.op.clone();
        self.network.current = Some(attempt);
        let result = self.execute(world, machine, client, op);
        self.network.current = None;
        result
    }

    fn schedule_attempt(&mut self, world: &mut World, ms: u64, next: NextStep, attempt: Attempt) {
        self.network.newest += 1;
        let number = self.network.newest;
        self.network.scheduled.insert(number, (next, attempt));
        world.set_alarm(ms, FIRST_NETWORK_ALARM + number);
    }

    /// Schedules a retry, unless the client has retried often enough.
    fn retry_later(&mut self, world: &mut World, mut attempt: Attempt, ms: u64) {
        if attempt.retries < RETRIES_MAX && !self.is_stopped {
            attempt.retries += 1;
            self.schedule_attempt(world, ms, NextStep::Retry, attempt);
        }
    }

    /// Runs the scheduled step with this number: delivers a delayed request, or retries one, if possible on another
    /// member.
    pub(super) fn run_scheduled(&mut self, world: &mut World, number: u64) -> CheckResult {
        let Some((next, mut attempt)) = self.network.scheduled.remove(&number) else {
            return Ok(());
        };
        if let NextStep::Deliver = next {
            return self.deliver_request(world, attempt);
        }
        let ready = world.ready();
        let others: Vec<u64> = ready
            .iter()
            .copied()
            .filter(|m| *m != attempt.machine)
            .collect();
        let among = if others.is_empty() { ready } else { others };
        let Some(machine) = self.network.random.pick(&among) else {
            self.retry_later(world, attempt, RECONNECT_MS);
            return Ok(());
        };
        world.hit("client tried again");
        if attempt.was_applied {
            world.hit("client tried again what had been done");
        }
        world.write_trace(|| {
            let Attempt {
                client,
                machine: before,
                ..
            } = attempt;
            format!("client {client} tries again at m{machine} what it asked m{before}")
        });
        attempt.machine = machine;
        self.send_request(world, attempt)
    }

    /// Delivers the response of a member. It may get lost on the way to the client.
    pub(super) fn deliver_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        token: Token,
        outcome: SubmitResult,
    ) -> CheckResult {
        let Some(PendingRequest { op: waiting, .. }) = self.pending.remove(&token) else {
            return Ok(());
        };
        let attempt = self.network.pending.remove(&token);
        let is_passed_on = matches!(
            (&waiting, &outcome),
            (
                PendingOp::Lease(_),
                SubmitResult::Failed(Error::NotLeader { .. })
            )
        );
        match attempt {
            Some(attempt)
                if !is_passed_on && (attempt.is_disconnected || world.draw_reply_loss()) =>
            {
                let client = attempt.client;
                world.write_trace(|| {
                    format!("client {client} does not hear the answer to {}", token.0)
                });
                self.handle_lost_reply(world, machine, attempt, &waiting, &outcome)
            }
            attempt => {
                // The next requests of the client belong to the same attempt.
                self.network.current = attempt;
                let heard = self.handle_reply(world, machine, waiting, outcome);
                self.network.current = None;
                heard
            }
        }
    }

    /// Checks a response that is lost on its way to the client, without recording it as seen. Schedules a retry unless
    /// the client has already gone to another member.
    fn handle_lost_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        mut attempt: Attempt,
        op: &PendingOp,
        outcome: &SubmitResult,
    ) -> CheckResult {
        attempt.was_applied |= match op {
            PendingOp::Proposal { tag, .. } => {
                self.check_proposal_reply(world, *tag, outcome)?.is_some()
            }
            PendingOp::Grant { after } => {
                self.check_grant_reply(*after, outcome, false)?;
                matches!(outcome, SubmitResult::Applied(_))
            }
            PendingOp::Leases { place } => {
                self.check_lease_list(world, machine, *place, outcome)?;
                false
            }
            PendingOp::Admin(ask) => {
                self.check_admin_reply(world, machine, ask, outcome, false)?;
                matches!(outcome, SubmitResult::Members { .. })
            }
            // These count only when the client receives them, and change later checks.
            PendingOp::ReadIndex { .. } | PendingOp::Lease(_) => false,
        };
        if !attempt.is_disconnected {
            world.hit("answer lost on its way to a client");
            let time_out_ms = self.network.draw_timeout_ms();
            self.retry_later(world, attempt, time_out_ms);
        }
        Ok(())
    }

    /// Handles a request that will not be answered: its client retries.
    pub(super) fn handle_missing_reply(&mut self, world: &mut World, token: Token) {
        let attempt = self.network.pending.remove(&token);
        if let Some(attempt) = attempt.filter(|attempt| !attempt.is_disconnected) {
            self.retry_later(world, attempt, RECONNECT_MS);
        }
    }

    /// Breaks the connections between clients and a member. The member does not notice yet and continues with its requests. The
    /// clients go to other members.
    pub(super) fn handle_disconnect(&mut self, world: &mut World, machine: u64) {
        let mut again = Vec::new();
        let mut asks_of_lease = false;
        for (token, attempt) in &mut self.network.pending {
            if attempt.machine == machine && !attempt.is_disconnected {
                again.push(attempt.clone());
                attempt.is_disconnected = true;
                let waiting = self.pending.get(token).map(|asked| &asked.op);
                asks_of_lease |= matches!(waiting, Some(PendingOp::Lease(_)));
            }
        }
        for (is, name) in [
            (
                !again.is_empty(),
                "connection broken with requests under way",
            ),
            (asks_of_lease, "connection broken with a lease asked about"),
        ] {
            if is {
                world.hit(name);
            }
        }
        for attempt in again {
            self.retry_later(world, attempt, RECONNECT_MS);
        }
        self.abandon_streams(world, machine);
        self.abort_backup(world, machine);
    }
}
