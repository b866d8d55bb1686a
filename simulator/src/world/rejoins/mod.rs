//! Members with `--rejoin`: their requests to the voters, as in `node/src/healing/rejoin/mod.rs`.
use std::collections::BTreeSet;

use promotion::Promotion;
use quorate_disk::SimDisk;
use quorate_node::bootstrap::Error;
use quorate_node::data_dir::{Note, OldFiles};
use quorate_node::healing::rejoin::Request;
use quorate_node::start::{Voter, VoterReply};
use quorate_proto::MemberId;
use quorate_server::bootstrap::Start;
use voter::{Response, Turn};

use super::starts::Starting;
use super::{Event, World};
use crate::Random;
use crate::node::{Machine, Status, WALL_CLOCK_START_MS};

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
    Turn(Turn),
    CatchUp(Promotion),
}

/// A process that asks the voters for an id.
#[derive(Debug)]
pub(super) struct Application {
    starting: Box<Starting>,
    request: Request,
    /// Fate of its old files.
    old_files: OldFiles,
}

impl World {
    pub(super) fn continue_rejoin(&mut self, step: RejoinStep) {
        match step {
            RejoinStep::Turn(turn) => self.continue_turn(turn),
            RejoinStep::CatchUp(promotion) => self.continue_catch_up(promotion),
        }
    }

    fn schedule_rejoin_step(&mut self, ms: u64, step: RejoinStep) {
        self.after(ms, 0, Event::Rejoin(Box::new(step)));
    }

    /// Carries out a plan to rejoin.
    pub(super) fn ask_voters(
        &mut self,
        starting: Box<Starting>,
        voters: Vec<Voter>,
        old_files: OldFiles,
    ) {
        let request = starting
            .planner
            .request(&starting.flags, &starting.facts, 0);
        self.ask_next_voter(
            Application {
                starting,
                request,
                old_files,
            },
            voters,
        );
    }

    /// Passes the response of a voter to the applicant. `voters` are the others that it would ask.
    fn handle_response(&mut self, application: Application, response: Response, voters: &[Voter]) {
        let Application {
            mut starting,
            old_files,
            ..
        } = application;
        if !self.goes_on(&starting) {
            return;
        }
        let number = starting.number;
        let disk = self.disk_that_may_lose_power(number);
        let mut dir = self.machines[&number].data_dir(disk);
        match response {
            Response::NotListed => {
                starting.planner.handle_voter_reply(VoterReply::NotListed);
                self.decide(starting);
            }
            Response::Lost(old_id) => {
                let note = Note::new(
                    self.machines[&number].cluster_id,
                    old_id,
                    Voter::urls_of(voters),
                );
                let written = dir.note_rejoin(&note);
                starting.facts.note = Some(note);
                drop(dir);
                if self.survives_change(number, written) {
                    self.wait_and_ask_again(starting);
                }
            }
            Response::Join(start) => {
                let (facts, unix_ms) = (&starting.facts, WALL_CLOCK_START_MS + self.now_ms);
                let note = starting.planner.note(facts, voters);
                let emptied = note.map_or(Ok(()), |note| {
                    dir.leave_old_id(facts, note, old_files, unix_ms)
                });
                drop(dir);
                if self.survives_change(number, emptied) {
                    self.take_place(&starting, start);
                }
            }
        }
    }

    /// Returns true if a process goes on after it has changed its files.
    pub(super) fn survives_change(&mut self, number: u64, result: Result<(), Error>) -> bool {
        if !self.machines[&number].has_power() {
            self.hit("power lost while a rejoin wrote");
            self.lose_power(number);
            return false;
        }
        if let Err(error) = &result {
            self.write_trace(|| format!("m{number} exits: {error}"));
            self.kill(number);
        }
        result.is_ok()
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

    fn take_place(&mut self, starting: &Starting, start: Start) {
        let number = starting.number;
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
        self.open_and_run(number, &starting.facts.repairs);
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
