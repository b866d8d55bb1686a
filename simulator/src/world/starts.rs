//! A process without a running member. It carries out the plans of the real [`Planner`], as `node/src/start/starter.rs` does.
use std::path::Path;

use quorate_core::LOSS_ADVICE;
use quorate_disk::CrashPolicy;
use quorate_node::data_dir::{Facts, store_loss};
use quorate_node::start::initial_cluster::RunningCluster;
use quorate_node::start::{
    Answer, Decision, Flags, Initial, LastFailure, Now, Plan, Planner, Refusal, Reply,
};
use quorate_server::bootstrap::Start;

use super::operator::PORTS;
use super::rejoins::Twin;
use super::{Event, World};
use crate::check::Violation;
use crate::node::{DATA_DIR, EMPTY_DISK, Machine, Shown, Status, WALL_CLOCK_START_MS, machine_at};

/// Time for which a member looks for the source of a repair, and the pause between its attempts, in milliseconds.
const REPAIR_PATIENCE_MS: u64 = 250;
const REPAIR_PAUSE_MS: u64 = 50;

/// A process that decides how to start.
#[derive(Debug)]
pub(super) struct Starting {
    /// Machine whose flags it has, and the epoch of that machine.
    pub(super) number: u64,
    pub(super) epoch: u64,
    pub(super) flags: Flags,
    pub(super) facts: Facts,
    pub(super) planner: Planner,
    /// The last failure.
    pub(super) cause: Cause,
    /// Set if it is a second process with these flags.
    pub(super) twin: Option<Twin>,
}

/// Failure of a start or of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Cause {
    pub(super) why: String,
    /// True if it happens again at each start.
    pub(super) is_final: bool,
}

impl World {
    /// Starts the process on machine `number` if it is down, may start again, and the machine is still in `epoch`.
    pub(super) fn start(&mut self, number: u64, epoch: u64) {
        if self
            .machine_to_start(number, epoch)
            .is_some_and(|m| m.shown.is_none())
        {
            let starting = self.starting(number);
            self.read_and_decide(starting);
        }
    }

    /// Returns a new process with the flags of a machine, which has read nothing yet.
    pub(super) fn starting(&self, number: u64) -> Box<Starting> {
        let machine = &self.machines[&number];
        let (initial, named) = match &machine.start {
            Start::Found { members, .. } => (
                if members.len() == 1 {
                    Initial::Alone
                } else {
                    Initial::New
                },
                members.iter().map(|m| m.peer_urls.clone()).collect(),
            ),
            _ => (
                Initial::Existing,
                self.members().into_iter().map(|m| m.peer_ur_ls).collect(),
            ),
        };
        let flags = Flags {
            name: format!("m{number}"),
            peer_urls: PORTS
                .map(|port| format!("http://m{number}:{port}"))
                .to_vec(),
            initial,
            founding: (initial != Initial::Existing).then(|| machine.start.clone()),
            named,
            rejoins: self.plan.has_rejoins,
            repairs: self.plan.has_repairs,
            election_ms: machine.limits.election_ms(),
            repair_patience_ms: REPAIR_PATIENCE_MS,
            ..Flags::default()
        };
        Box::new(Starting {
            number,
            epoch: machine.epoch,
            flags,
            facts: Facts::default(),
            planner: Planner::default(),
            cause: Cause::default(),
            twin: None,
        })
    }

    /// Lets the process of a member that has just ended go on, unless the failure is fatal.
    pub(super) fn go_on_after(&mut self, number: u64, last: LastFailure, cause: Cause) {
        // Such a member has stored a term without its data, and only the note of its loss makes a start safe.
        let has_noted =
            |m: &&mut Machine| m.damage == Some(EMPTY_DISK) && last != LastFailure::Fatal;
        if let Some(machine) = self.machines.get_mut(&number).filter(has_noted) {
            machine.status = Status::Down;
        }
        if last == LastFailure::Fatal || self.machines[&number].status != Status::Down {
            return self.exit(number, cause);
        }
        let mut starting = self.starting(number);
        starting.planner.fail(last, []);
        starting.cause = cause;
        self.read_and_decide(starting);
    }

    pub(super) fn read_and_decide(&mut self, mut starting: Box<Starting>) {
        let machine = &self.machines[&starting.number];
        // Faults of reads are for the start.
        let copy = machine.data_dir(machine.disk.crash(&CrashPolicy::KeepAll));
        starting.facts = copy.read(false).unwrap_or_default();
        let mut voters = self.members();
        voters.retain(|m| !m.is_learner && m.id != machine.member_id.0);
        if voters.len() > 1 && starting.facts.copy.is_some() {
            starting.facts.sources = voters.into_iter().map(|m| m.peer_ur_ls).collect();
        }
        self.decide(starting);
    }

    /// Goes on after a pause.
    pub(super) fn continue_start(&mut self, starting: Box<Starting>) {
        if self.goes_on(&starting) {
            self.decide(starting);
        }
    }

    /// Carries out the next plan.
    pub(super) fn decide(&mut self, mut starting: Box<Starting>) {
        let now = Now {
            ms: self.now_ms,
            unix_ms: WALL_CLOCK_START_MS + self.now_ms,
        };
        let number = starting.number;
        let decision = starting
            .planner
            .decide(&starting.flags, &starting.facts, now);
        if !matches!(decision.plan, Plan::Ask | Plan::Restart) {
            self.write_trace(|| {
                format!(
                    "m{number} plans {:?}: {} {}",
                    decision.plan, decision.reason, decision.detail
                )
            });
        }
        let is_forgotten = self.nemesis.is_over() && self.is_removal_known(number);
        match decision.plan {
            Plan::Ask => self.ask_others(starting),
            Plan::Rejoin(old_files) => self.ask_voters(starting, decision.voters, old_files),
            Plan::Wait if is_forgotten && starting.twin.is_none() => {
                self.remove_for_good(number, "is let go: it finds nobody");
            }
            Plan::Wait => self.wait_and_ask_again(starting),
            _ if starting.twin.is_some() => {}
            Plan::Bootstrap | Plan::Join
                if self.plan.asks_before_start && self.machines[&number].is_disk_new =>
            {
                self.begin_inquiry(number);
            }
            Plan::Bootstrap | Plan::Join | Plan::Restart => {
                self.open_and_run(number, &starting.facts.repairs)
            }
            Plan::Repair(_) => self.repair(starting, &decision),
            Plan::GiveUpRepair => {
                starting.planner.give_up_repair();
                self.decide(starting);
            }
            Plan::NoteLoss | Plan::SetAside(_) => self.change_files(starting, decision.plan),
            Plan::WaitForRoom => {
                self.end_process(number, None);
                self.exit(number, starting.cause);
            }
            Plan::Exit | Plan::Leave | Plan::Refuse(_) => self.refuse(starting, decision),
            plan => {
                let text = format!("m{number} plans {plan:?}, for which it has no flag");
                self.fail(Violation::new("plans follow from flags", text));
            }
        }
    }

    pub(super) fn wait_and_ask_again(&mut self, mut starting: Box<Starting>) {
        let is_repair = starting.facts.loss.is_none() && starting.planner.last().needs_repair();
        let ms = if is_repair {
            REPAIR_PAUSE_MS
        } else {
            starting.flags.election_ms / 4
        };
        starting.planner.ask_again();
        self.after(ms, 0, Event::Decide(starting));
    }

    /// Returns true if the process still runs. Sometimes its machine loses power first.
    pub(super) fn goes_on(&mut self, starting: &Starting) -> bool {
        if let Some(twin) = &starting.twin {
            return self.now_ms < twin.end_ms && !self.nemesis.is_over();
        }
        let is_due = self
            .machine_to_start(starting.number, starting.epoch)
            .is_some();
        let may_lose_power = self.plan.has_rejoins && !self.nemesis.is_over();
        if is_due && may_lose_power && self.rejoins.random.one_in(40) {
            self.hit("power lost in a rejoin");
            self.lose_power(starting.number);
            return false;
        }
        is_due
    }

    fn ask_others(&mut self, mut starting: Box<Starting>) {
        let Starting {
            number,
            flags,
            facts,
            planner,
            twin,
            ..
        } = &mut *starting;
        let shown = Shown {
            is_new: planner.is_new(facts),
            is_damaged: planner.last().needs_repair() && planner.last() != LastFailure::Divergence,
            summary: planner.summary(facts),
        };
        if let Some(machine) = self.machines.get_mut(number).filter(|_| twin.is_none()) {
            machine.shown = Some(shown);
        }
        let targets = planner.targets(flags, facts);
        let is_target = |to| {
            targets
                .iter()
                .flatten()
                .any(|url| machine_at(url) == Some(to))
        };
        let calls = |m: &&Machine| {
            let mut dialed = m.running.iter().flat_map(|running| running.dialed_peers());
            m.number != *number && !is_target(m.number) && dialed.any(|(_, to)| to == *number)
        };
        let callers = self
            .machines()
            .filter(calls)
            .filter(|m| self.responds(*number, m.number));
        let callers = callers.map(|m| (vec![crate::node::peer_url(m.number)], true));
        let asked = targets
            .iter()
            .map(|urls| (urls.clone(), false))
            .chain(callers);
        planner.handle_answers(
            asked
                .map(|(urls, is_caller)| self.answer(*number, urls, is_caller))
                .collect(),
        );
        self.decide(starting);
    }

    /// Returns true if requests from machine `number` get through to machine `to` now, and its responses too.
    pub(super) fn responds(&self, number: u64, to: u64) -> bool {
        let is_cut = |a, b| self.network.is_cut(a, b, self.now_ms);
        let is_awake = self.machine(to).is_some_and(|m| !m.is_paused(self.now_ms));
        is_awake && !is_cut(number, to) && !is_cut(to, number)
    }

    fn answer(&self, number: u64, urls: Vec<String>, is_caller: bool) -> Answer {
        let to = urls.iter().find_map(|url| machine_at(url));
        let machine = to
            .filter(|to| self.responds(number, *to))
            .and_then(|to| self.machine(to));
        let (reply, summary) = match machine.map(|m| (m.member(), &m.shown)) {
            Some((Some(member), _)) => {
                let list = RunningCluster {
                    cluster_id: member.status().cluster_id(),
                    members: member.status().members().to_vec(),
                };
                (Reply::Members(list), Some(member.history_summary()))
            }
            Some((None, Some(shown))) if shown.is_new => (Reply::NotStarted, None),
            Some((None, Some(shown))) => (Reply::Silent, shown.summary.clone()),
            _ => (Reply::Silent, None),
        };
        Answer {
            urls,
            is_caller,
            reply,
            summary: summary.filter(|_| self.plan.has_handshakes),
        }
    }

    fn change_files(&mut self, mut starting: Box<Starting>, plan: Plan) {
        let (number, facts) = (starting.number, &starting.facts);
        let disk = self.disk_that_may_lose_power(number);
        let changed = match (plan, &facts.copy) {
            (Plan::NoteLoss, Some(copy)) => {
                store_loss(&disk, Path::new(DATA_DIR), copy.identity(), LOSS_ADVICE)
            }
            _ => self.machines[&number]
                .data_dir(disk)
                .set_aside(facts, plan.old_files()),
        };
        if self.survives_change(number, changed) {
            starting.planner.begin_again();
            self.read_and_decide(starting);
        }
    }

    /// Ends a process whose plan is to end.
    fn refuse(&mut self, starting: Box<Starting>, decision: Decision) {
        let Starting { number, cause, .. } = *starting;
        let is_not_listed = matches!(
            decision.plan,
            Plan::Leave | Plan::Refuse(Refusal::NotListed)
        );
        if is_not_listed && self.is_removal_known(number)
            || starting.planner.last() == LastFailure::Removed
        {
            return self.remove_for_good(number, "is told that it was removed, and exits");
        }
        if is_not_listed {
            // It has asked a member that has founded its cluster again.
            return self.kill(number);
        }
        self.end_process(number, None);
        if decision.plan == Plan::Exit {
            return self.exit(number, cause);
        }
        if self.machines[&number].damage.is_none() && !self.plan.is_beyond {
            if decision.plan == Plan::Refuse(Refusal::NoRoom) && self.nemesis.is_disk_full(number) {
                // A failed read looks like damage. The next process reads the database again.
                self.hit("repair after a failed read found no room");
                return self.exit(number, Cause::default());
            }
            let text = format!("m{number} is refused: {}", decision.detail);
            return self.fail(Violation::new("who is sound is not refused", text));
        }
        self.set_status(number, Status::Failed(decision.detail));
    }
}
