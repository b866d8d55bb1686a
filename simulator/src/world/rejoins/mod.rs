//! Members with `--rejoin`: their requests to the voters, as in `node/src/start/rejoin.rs`.
use std::collections::BTreeSet;

use promotion::Promotion;
use quorate_disk::SimDisk;
use quorate_node::healing::rejoin::Request;
use quorate_node::start::{Admission, Decision};
use quorate_proto::MemberId;
use quorate_server::bootstrap::Start;
use voter::Turn;

use super::starts::Starting;
use super::{Event, World};
use crate::Random;
use crate::node::{Machine, Status};

mod promotion;
mod twins;
mod voter;

pub(super) use twins::Twin;

/// Number of disk operations of a step within which a machine may lose power.
const TORN_OPERATIONS: u64 = 40;

/// State of all rejoins.
pub(super) struct Rejoins {
    pub(super) random: Random,
    /// Machines whose member serves an applicant.
    busy_voters: BTreeSet<u64>,
}

impl Rejoins {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::for_purpose(seed, "rejoins"),
            busy_voters: BTreeSet::new(),
        }
    }
}

/// Next step of a rejoin.
#[derive(Debug)]
pub(super) enum RejoinStep {
    Turn(Box<Turn>),
    CatchUp(Promotion),
}

/// A process that asks the voters for an id.
#[derive(Debug)]
pub(super) struct Application {
    starting: Box<Starting>,
    request: Request,
    decision: Decision,
}

impl World {
    pub(super) fn continue_rejoin(&mut self, step: RejoinStep) {
        match step {
            RejoinStep::Turn(turn) => self.continue_turn(*turn),
            RejoinStep::CatchUp(promotion) => self.continue_catch_up(promotion),
        }
    }

    fn schedule_rejoin_step(&mut self, ms: u64, step: RejoinStep) {
        self.after(ms, 0, Event::Rejoin(Box::new(step)));
    }

    /// Sends the request of a rejoin.
    pub(super) fn ask_voters(
        &mut self,
        starting: Box<Starting>,
        decision: Decision,
        request: Request,
    ) {
        let voters = decision.voters.clone();
        self.ask_next_voter(
            Application {
                starting,
                request,
                decision,
            },
            voters,
        );
    }

    /// Passes the response of a voter to the applicant.
    fn handle_admission(&mut self, application: Application, admission: Admission) {
        if self.goes_on(&application.starting) {
            self.change_files(
                application.starting,
                application.decision,
                |state, dir, decision| state.handle_admission(dir, decision, admission),
            );
        }
    }

    pub(super) fn disk_that_may_lose_power(&mut self, number: u64) -> SimDisk {
        let disk = &self.machines[&number].disk;
        // A fault that waits belongs to the damage of the old files.
        disk.clear_faults();
        if self.plan.has_rejoins && !self.nemesis.is_over() && self.rejoins.random.one_in(3) {
            disk.power_off_at(disk.operations() + self.rejoins.random.below(TORN_OPERATIONS));
        }
        disk.clone()
    }

    pub(super) fn take_place(&mut self, number: u64, start: Start) {
        let id = MemberId(start.identity().map_or(0, |identity| identity.member_id));
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let is_new = std::mem::replace(&mut machine.member_id, id) != id;
        machine.start = start;
        if is_new {
            machine.forget_old_id();
            self.operator.count_as_started(id);
            self.write_trace(|| format!("m{number} rejoins as member {id}"));
            self.hit("member rejoined under a new id");
        }
    }

    /// Returns true if no rejoin is under way, and no sound learner waits for its promotion.
    pub(super) fn have_all_rejoined(&self) -> bool {
        let waits = |m: &Machine| match m.status {
            Status::Up => !m.is_voter() && m.damage.is_none(),
            ref other => *other == Status::Down,
        };
        let is_pending = !self.rejoins.busy_voters.is_empty() || self.machines().any(waits);
        !self.plan.has_rejoins || !is_pending
    }
}
