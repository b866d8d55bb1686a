//! Members with `--rejoin`. This file runs the [`Applicant`], as `node/src/rejoin/mod.rs` does in the server.
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use quorate_disk::Disk;
use quorate_node::found_or_join::RunningCluster;
use quorate_node::rejoin::{Applicant, Note, Reply, Step, Voter, set_aside};
use quorate_proto::MemberId;
use quorate_server::bootstrap::Start;
use quorate_wal::Wal;

use super::operator::PORTS;
use super::{Event, World};
use crate::Random;
use crate::node::{DATA_DIR, EMPTY_DISK, Machine, Status, machine_at};

mod promotion;
mod twins;
mod voter;

use promotion::Promotion;
use voter::{Response, Turn};

/// Number of disk operations of a step within which a machine may lose power.
const TORN_OPERATIONS: u64 = 40;

/// State of all rejoins.
pub(super) struct Rejoins {
    random: Random,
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
    ReadLists(Application),
    Turn(Turn),
    CatchUp(Promotion),
}

/// A process that has no usable data.
#[derive(Debug)]
pub(super) struct Application {
    /// Machine whose flags it has, and the epoch of that machine.
    number: u64,
    epoch: u64,
    applicant: Applicant,
    begun_ms: u64,
    note: Option<Note>,
    twin: Option<twins::Twin>,
}

impl World {
    pub(super) fn continue_rejoin(&mut self, step: RejoinStep) {
        match step {
            RejoinStep::ReadLists(application) => self.read_lists(application),
            RejoinStep::Turn(turn) => self.continue_turn(turn),
            RejoinStep::CatchUp(promotion) => self.continue_catch_up(promotion),
        }
    }

    fn schedule_rejoin_step(&mut self, ms: u64, step: RejoinStep) {
        self.after(ms, 0, Event::Rejoin(Box::new(step)));
    }

    /// Makes the next start of a stopped member a rejoin. Returns false if the plan has none.
    pub(super) fn schedule_rejoin(&mut self, number: u64) -> bool {
        let may_start = |m: &&mut Machine| m.status == Status::Down || m.damage == Some(EMPTY_DISK);
        let machine = self.machines.get_mut(&number).filter(may_start);
        let Some(machine) = machine.filter(|_| self.plan.has_rejoins) else {
            return false;
        };
        (machine.status, machine.due_repair) = (Status::Down, None);
        machine.has_lost_data = true;
        self.after(1, number, Event::Start);
        true
    }

    /// Lets a member ask for its place if it has no usable log. Returns false if it starts as usual.
    pub(super) fn apply_if_lost(&mut self, number: u64) -> bool {
        let machine = self.machines.get_mut(&number);
        let Some(machine) = machine.filter(|_| self.plan.has_rejoins) else {
            return false;
        };
        if machine.is_applicant {
            return true;
        }
        // Faults of reads are for the start.
        let disk = machine.disk.crash(&quorate_disk::CrashPolicy::KeepAll);
        let note = Note::read(&disk, Path::new(DATA_DIR));
        let is_lost = machine.has_lost_data || note.as_ref().is_some_and(|note| note.is_replaced);
        if !is_lost && Wal::exists(&disk, &Machine::wal_dir()).unwrap_or(true) {
            return false;
        }
        machine.is_applicant = true;
        let mut application = self.application(number);
        application.applicant.has_run = is_lost || note.is_some();
        application.note = note;
        self.read_lists(application);
        true
    }

    /// Returns a process with the flags of a machine and an empty disk.
    fn application(&self, number: u64) -> Application {
        let machine = &self.machines[&number];
        let is_founder = matches!(machine.start, Start::Found { .. });
        Application {
            number,
            epoch: machine.epoch,
            applicant: Applicant {
                peer_urls: PORTS
                    .map(|port| format!("http://m{number}:{port}"))
                    .to_vec(),
                founder_id: is_founder.then_some(machine.member_id),
                has_run: false,
                election_ms: machine.limits.election_ms(),
            },
            begun_ms: self.now_ms,
            note: None,
            twin: None,
        }
    }

    /// Returns true if the process still runs. Sometimes its machine loses power first.
    fn goes_on(&mut self, application: &Application) -> bool {
        if application.twin.is_some() {
            return self.twin_goes_on(application);
        }
        let (number, epoch) = (application.number, application.epoch);
        let is_due = self.machine_to_start(number, epoch).is_some();
        if is_due && !self.nemesis.is_over() && self.rejoins.random.one_in(40) {
            self.hit("power lost in a rejoin");
            self.lose_power(number);
            return false;
        }
        is_due
    }

    fn read_lists(&mut self, application: Application) {
        if !self.goes_on(&application) {
            return;
        }
        let number = application.number;
        let others = self.known_machines(&application);
        let replies = Vec::from_iter(others.into_iter().map(|to| self.reply(number, to)));
        let waited_ms = self.now_ms - application.begun_ms;
        let step = application.applicant.next_step(&replies, waited_ms);
        self.write_trace(|| format!("m{number} has no data: {step:?}"));
        let is_forgotten = self.nemesis.is_over() && self.is_removal_known(number);
        match step {
            Step::Ask(voters) => self.ask_next_voter(application, voters),
            _ if application.twin.is_some() => {}
            Step::StartAsUsual => self.start_as_usual(number),
            _ if is_forgotten => self.remove_for_good(number, "is let go: it finds nobody"),
            Step::Wait(_) | Step::GiveUp => self.try_again(application),
        }
    }

    fn try_again(&mut self, application: Application) {
        let ms = application.applicant.election_ms / 4;
        self.schedule_rejoin_step(ms, RejoinStep::ReadLists(application));
    }

    /// Returns the other machines that the flags and the note name, and those that contact the applicant.
    fn known_machines(&self, application: &Application) -> BTreeSet<u64> {
        let number = application.number;
        let mut urls: Vec<String> = match &self.machines[&number].start {
            Start::Found { members, .. } => {
                members.iter().flat_map(|m| m.peer_urls.clone()).collect()
            }
            Start::Join { members, .. } => {
                members.iter().flat_map(|m| m.peer_ur_ls.clone()).collect()
            }
            Start::Restart => Vec::new(),
        };
        urls.extend(
            application
                .note
                .iter()
                .flat_map(|note| note.voters.concat()),
        );
        let calls = |m: &&Machine| {
            let mut dialed = m.running.iter().flat_map(|running| running.dialed_peers());
            dialed.any(|(_, to)| to == number) && self.responds(number, m.number)
        };
        let callers = self.machines().filter(calls).map(|m| m.number);
        let named = urls.iter().filter_map(|url| machine_at(url));
        named.chain(callers).filter(|to| *to != number).collect()
    }

    /// Returns true if requests from machine `number` get through to machine `to` now, and its responses too.
    fn responds(&self, number: u64, to: u64) -> bool {
        let is_cut = |a, b| self.network.is_cut(a, b, self.now_ms);
        let is_awake = self.machine(to).is_some_and(|m| !m.is_paused(self.now_ms));
        is_awake && !is_cut(number, to) && !is_cut(to, number)
    }

    fn reply(&self, number: u64, to: u64) -> Reply {
        let machine = self.machine(to).filter(|_| self.responds(number, to));
        match machine.map(|m| (m.member(), m.is_applicant && !m.has_lost_data)) {
            Some((Some(member), _)) => Reply::Members(RunningCluster {
                cluster_id: member.status().cluster_id(),
                members: member.status().members().to_vec(),
            }),
            Some((None, true)) => Reply::NotStarted,
            _ => Reply::Silent,
        }
    }

    /// Passes the response of a voter to the applicant. `voters` are the others that it would ask.
    fn handle_response(
        &mut self,
        mut application: Application,
        response: Response,
        voters: &[Voter],
    ) {
        if !self.goes_on(&application) {
            return;
        }
        let number = application.number;
        let note = application.note.clone();
        let written = match response {
            Response::NotListed if self.is_removal_known(number) => {
                return self.remove_for_good(number, "is not listed, and exits");
            }
            // It has asked a member that has founded its cluster again.
            Response::NotListed => return self.kill(number),
            Response::Lost(old_id) => {
                let note = Note::new(self.machines[&number].cluster_id, old_id, voters);
                let disk = self.disk_that_may_lose_power(number);
                let written = note.write(&*disk, Path::new(DATA_DIR));
                application.note = Some(note);
                written.map(|()| None)
            }
            Response::Join(start) => {
                let disk = self.disk_that_may_lose_power(number);
                let options = self.machines[&number].bootstrap_options(&disk);
                let emptied = note.map_or(Ok(()), |note| set_aside(&disk, &options, note));
                emptied.map(|()| Some(start))
            }
        };
        match written {
            _ if !self.machines[&number].has_power() => {
                self.hit("power lost while a rejoin wrote");
                self.lose_power(number);
            }
            Ok(None) => self.try_again(application),
            Ok(Some(start)) => self.take_place(number, start),
            Err(error) => {
                self.write_trace(|| format!("m{number} exits: {error}"));
                self.kill(number);
            }
        }
    }

    fn disk_that_may_lose_power(&mut self, number: u64) -> Arc<dyn Disk> {
        let disk = &self.machines[&number].disk;
        // A fault that waits belongs to the damage of the old files.
        disk.clear_faults();
        if !self.nemesis.is_over() && self.rejoins.random.one_in(3) {
            disk.power_off_at(disk.operations() + self.rejoins.random.below(TORN_OPERATIONS));
        }
        Arc::new(disk.clone())
    }

    fn take_place(&mut self, number: u64, start: Start) {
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
        self.open_and_run(number);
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
