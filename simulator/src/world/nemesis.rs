//! Fault injection: the kinds of faults, their times and their victims.
use std::collections::BTreeMap;

use quorate_disk::OperationKind;

use super::{Event, WorkloadEvent, World};
use crate::Random;
use crate::node::Status;
use crate::plan::{FaultKind, Plan};

/// Maximum drift of a clock, in parts per million.
const DRIFT_PPM_MAX: u64 = 100_000;
/// Number of disk operations within which a machine loses power.
const TORN_OPERATIONS: u64 = 60;
/// Number of disk operations within which a machine loses power while it receives a snapshot.
const ARRIVAL_OPERATIONS: u64 = 200;
/// Disk operations whose order matters most. A power loss hits them more often than by chance.
const ORDER_SENSITIVE: [OperationKind; 4] = [
    OperationKind::Rename,
    OperationKind::Remove,
    OperationKind::SyncDir,
    OperationKind::Sync,
];
/// Maximum number of these operations that still succeed before the power loss.
const SKIPPED_OPERATIONS_MAX: u64 = 3;

/// State of the fault injection. Each kind of fault has its own random numbers.
pub(super) struct Nemesis {
    randoms: BTreeMap<FaultKind, Random>,
    /// Slow disks, by machine: the time until which they are slow, and the additional time per sync.
    stalls: BTreeMap<u64, (u64, u64)>,
    /// Machines with a full disk.
    full: Vec<u64>,
    injected_count: u64,
    is_over: bool,
}

impl Nemesis {
    pub(super) fn new(plan: &Plan) -> Self {
        let random = |kind: &FaultKind| (*kind, Random::for_purpose(plan.seed, kind.name()));
        Self {
            randoms: FaultKind::ALL.iter().map(random).collect(),
            stalls: BTreeMap::new(),
            full: Vec::new(),
            injected_count: 0,
            is_over: false,
        }
    }

    /// Returns true if the phase with faults has ended.
    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the number of faults injected so far.
    pub(super) fn done(&self) -> u64 {
        self.injected_count
    }

    /// Returns the additional time that a machine's disk takes now, in milliseconds.
    pub(super) fn stall_ms(&self, number: u64, now_ms: u64) -> u64 {
        let stall = self
            .stalls
            .get(&number)
            .filter(|(until, _)| now_ms < *until);
        stall.map_or(0, |(_, ms)| *ms)
    }

    /// Makes each sync of a machine take `ms` longer, until a time.
    pub(super) fn stall(&mut self, number: u64, until_ms: u64, ms: u64) {
        self.stalls.insert(number, (until_ms, ms));
    }

    pub(super) fn is_disk_full(&self, number: u64) -> bool {
        self.full.contains(&number)
    }
}

impl World {
    /// Schedules the first fault of each kind.
    pub(super) fn begin_faults(&mut self) {
        let kinds: Vec<_> = self
            .plan
            .faults
            .iter()
            .filter(|(kind, _)| kind.is_periodic())
            .collect();
        for (kind, _) in kinds {
            self.schedule_fault(kind);
        }
        if self.plan.faults.rate(FaultKind::Membership) > 0
            || self
                .plan
                .faults
                .iter()
                .any(|(kind, _)| kind.may_cost_a_member())
        {
            self.start_operator(500);
        }
    }

    fn schedule_fault(&mut self, kind: FaultKind) {
        let every_ms = self.plan.faults.rate(kind);
        let random = self.nemesis.randoms.get_mut(&kind);
        let ms = random.map_or(every_ms, |r| 1 + r.below(2 * every_ms));
        self.after(ms, 0, Event::Fault(kind));
    }

    /// Injects a fault of a kind and schedules the next one.
    pub(super) fn inject_fault(&mut self, kind: FaultKind) {
        if self.nemesis.is_over {
            return;
        }
        self.schedule_fault(kind);
        if self.nemesis.injected_count >= self.plan.faults_max {
            return;
        }
        self.nemesis.injected_count += 1;
        // The generator is put back afterwards, with its new state.
        let Some(mut random) = self.nemesis.randoms.remove(&kind) else {
            return;
        };
        self.apply_fault(kind, &mut random);
        self.nemesis.randoms.insert(kind, random);
    }

    /// Decides whether a message or another event gets a fault of `kind`, with a probability of 1 in `one_in`. If
    /// so, returns a random number below the fault's rate, which serves as the length of a delay.
    pub(super) fn draw_fault(&mut self, kind: FaultKind, one_in: u64) -> Option<u64> {
        let rate = self.plan.faults.rate(kind);
        if rate == 0 || self.nemesis.is_over || self.nemesis.injected_count >= self.plan.faults_max
        {
            return None;
        }
        let random = self.nemesis.randoms.get_mut(&kind)?;
        let drawn = random.one_in(one_in).then(|| random.below(rate));
        self.nemesis.injected_count += u64::from(drawn.is_some());
        drawn
    }

    fn apply_fault(&mut self, kind: FaultKind, random: &mut Random) {
        let machines: Vec<u64> = self.unremoved_machines().into_iter().collect();
        let leader = self.leader().filter(|_| random.one_in(3));
        let Some(victim) = leader.or_else(|| random.pick(&machines)) else {
            return;
        };
        let is_up = self.machine(victim).is_some_and(|m| m.running.is_some());
        match kind {
            FaultKind::Cut | FaultKind::OneWay | FaultKind::Bridge => {
                self.cut_links(kind, victim, &machines, random);
            }
            FaultKind::Firewall => self.raise_firewall(victim),
            FaultKind::Drift | FaultKind::Jump => self.disturb_clock(kind, victim, random),
            FaultKind::Pause => self.pause(victim, random),
            FaultKind::Standstill => self.stop_clock(victim, random),
            FaultKind::Freeze => self.pause_several(&machines, random),
            FaultKind::Slow | FaultKind::Stall => self.slow_down(kind, victim, random),
            FaultKind::Kill if is_up => self.kill(victim),
            FaultKind::Power if is_up => self.lose_power(victim),
            FaultKind::Blackout => {
                let up = self.up();
                if up.len() > 1 {
                    self.hit("power lost everywhere at once");
                }
                for number in up {
                    self.lose_power(number);
                }
            }
            FaultKind::Torn | FaultKind::Die => {
                self.plan_power_loss(victim, kind == FaultKind::Die, random);
            }
            FaultKind::Stop if is_up => self.begin_stop(victim),
            FaultKind::SyncFailure => self.fail_next_operation(victim, OperationKind::Sync),
            FaultKind::WriteFailure => self.fail_next_operation(victim, OperationKind::Write),
            FaultKind::ReadFailure => self.fail_next_operation(victim, OperationKind::Read),
            FaultKind::NameFailure => self.fail_next_change_of_a_name(victim, random),
            FaultKind::Replacement => self.replace_database(victim, random),
            FaultKind::Share => self.move_to_share(victim),
            FaultKind::ShortRead => self.shorten_reads(victim, random),
            FaultKind::StartFailure => self.fail_start(victim, random),
            FaultKind::Full => self.toggle_full_disk(victim, random),
            FaultKind::Rot
            | FaultKind::Latent
            | FaultKind::ReadRot
            | FaultKind::WriteRot
            | FaultKind::LostWrite
            | FaultKind::StrayWrite => self.damage_some_machines(victim, kind, random),
            FaultKind::ClientCut if is_up => {
                self.write_trace(|| format!("clients lose their connections to m{victim}"));
                self.workload_events
                    .push_back(WorkloadEvent::CutOff { machine: victim });
            }
            FaultKind::Wipe => self.wipe_disk(victim),
            FaultKind::EmptyDisk => self.empty_disk(random),
            FaultKind::OldCopy => self.copy_or_restore_disk(victim),
            FaultKind::Diverge if is_up => self.corrupt_state(victim),
            FaultKind::Twin => self.start_twin(victim, random),
            FaultKind::Scrub => self.scrub(victim),
            FaultKind::Exile => self.exile_leader(),
            FaultKind::Membership => self.operator.draw_random_change(random),
            FaultKind::Transfer => self.transfer_leadership(victim, &machines, random),
            _ => {}
        }
    }

    fn cut_links(&mut self, kind: FaultKind, victim: u64, machines: &[u64], random: &mut Random) {
        let election_ms = self.plan.limits.election_ms();
        let until_ms = self.now_ms + random.between(election_ms / 2, 6 * election_ms);
        let others: Vec<u64> = machines.iter().copied().filter(|n| *n != victim).collect();
        match kind {
            FaultKind::OneWay => {
                let hears = random.one_in(2);
                for other in others {
                    let (from, to) = if hears {
                        (victim, other)
                    } else {
                        (other, victim)
                    };
                    self.network.cut(from, to, until_ms);
                }
                self.uncounted_cuts.push((victim, "link cut one way"));
                self.write_trace(|| {
                    format!(
                        "m{victim} {} nobody",
                        if hears { "reaches" } else { "hears" }
                    )
                });
            }
            FaultKind::Bridge => {
                let Some(other) = random.pick(&others) else {
                    return;
                };
                self.network.cut(victim, other, until_ms);
                self.network.cut(other, victim, until_ms);
                let name = "two reach each other only through a third";
                self.uncounted_cuts.push((victim, name));
                self.write_trace(|| format!("m{victim} and m{other} do not reach each other"));
            }
            _ => {
                let alone = random.one_in(2);
                let side: Vec<u64> = machines
                    .iter()
                    .copied()
                    .filter(|n| *n == victim || !alone && random.one_in(2))
                    .collect();
                for a in &side {
                    for b in machines.iter().filter(|b| !side.contains(b)) {
                        self.network.cut(*a, *b, until_ms);
                        self.network.cut(*b, *a, until_ms);
                    }
                }
                if until_ms.is_multiple_of(2) {
                    self.refuse_connections(victim);
                }
                let leads = self.leader() == Some(victim);
                let name = match (side.len(), leads) {
                    (1, true) => "leader cut off",
                    (1, false) => "member cut off",
                    _ => "cluster cut in two",
                };
                self.uncounted_cuts.push((victim, name));
                self.write_trace(|| format!("{side:?} are cut off until {until_ms} ms"));
            }
        }
    }

    fn disturb_clock(&mut self, kind: FaultKind, victim: u64, random: &mut Random) {
        let now_ms = self.now_ms;
        let election_ms = self.plan.limits.election_ms();
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        if kind == FaultKind::Drift {
            let size = i64::try_from(random.below(DRIFT_PPM_MAX + 1)).unwrap_or(0);
            let rate = if random.one_in(2) { size } else { -size };
            machine.clock.set_rate(now_ms, rate);
            return self.write_trace(|| format!("m{victim}'s clock runs {rate} ppm fast"));
        }
        if random.one_in(2) {
            let size = i64::try_from(random.below(10 * 365 * 86_400_000)).unwrap_or(0);
            machine.clock.wall_offset_ms = if random.one_in(2) { size } else { -size };
            return self.write_trace(|| format!("m{victim}'s wall clock jumps"));
        }
        let ms = random.between(1, 3 * election_ms);
        machine.clock.jump(ms);
        if self.is_up(victim) {
            self.hit("clock jumped");
        }
        self.write_trace(|| format!("m{victim}'s clock jumps by {ms} ms"));
    }

    /// Slows a machine for a while: all its actions for `FaultKind::Slow`, otherwise only its disk.
    fn slow_down(&mut self, kind: FaultKind, victim: u64, random: &mut Random) {
        let election_ms = self.plan.limits.election_ms();
        let until_ms = self.now_ms + random.between(election_ms, 8 * election_ms);
        if kind == FaultKind::Slow {
            let ms = random.between(5, election_ms / 2);
            if let Some(machine) = self.machines.get_mut(&victim) {
                machine.slowdown = (ms, until_ms);
            }
            return self
                .write_trace(|| format!("m{victim} is slow by {ms} ms until {until_ms} ms"));
        }
        let ms = random.between(election_ms / 4, 3 * election_ms);
        self.nemesis.stall(victim, until_ms, ms);
        self.write_trace(|| format!("m{victim}'s disk takes {ms} ms longer until {until_ms} ms"));
    }

    /// Makes a machine lose power at one of its next disk operations. If `only_dies`, its process is killed there
    /// instead.
    fn plan_power_loss(&mut self, victim: u64, only_dies: bool, random: &mut Random) {
        let operations = random.below(TORN_OPERATIONS);
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        if machine.is_power_loss_planned || machine.status == Status::Removed {
            return;
        }
        let before = random
            .one_in(3)
            .then(|| random.pick(&ORDER_SENSITIVE))
            .flatten();
        match before {
            Some(kind) => machine
                .disk
                .power_off_before(kind, operations % SKIPPED_OPERATIONS_MAX),
            None => machine
                .disk
                .power_off_at(machine.disk.operations() + operations),
        }
        machine.is_power_loss_planned = true;
        machine.is_planned_kill = only_dies;
        self.write_trace(|| {
            let what = if only_dies { "be killed" } else { "lose power" };
            match before {
                Some(kind) => format!("m{victim} will {what} before a {kind:?} of its disk"),
                None => format!("m{victim} will {what} after {operations} operations of its disk"),
            }
        });
    }

    /// Sometimes plans a power loss for the moment when the database of a snapshot replaces the old one. This moment is short and
    /// rare, so other power losses hardly ever hit it.
    pub(super) fn plan_power_loss_in_install(&mut self, victim: u64) {
        let is_on = !self.nemesis.is_over && self.nemesis.injected_count < self.plan.faults_max;
        let random = self.nemesis.randoms.get_mut(&FaultKind::Torn);
        let is_kind = self.plan.faults.rate(FaultKind::Torn) > 0 && is_on;
        let Some(random) = random.filter(|_| is_kind) else {
            return;
        };
        let is_hit = random.one_in(2);
        let kind = random.pick(&ORDER_SENSITIVE[..3]);
        // Creating the new database uses the same operations before, so some of them are skipped.
        let skipped = random.below(SKIPPED_OPERATIONS_MAX);
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        if let Some(kind) = kind.filter(|_| is_hit && !machine.is_power_loss_planned) {
            machine.disk.power_off_before(kind, skipped);
            machine.is_power_loss_planned = true;
            self.write_trace(|| format!("m{victim} will lose power before a {kind:?} of its disk"));
        }
    }

    /// Sometimes plans a power loss for the time while a received snapshot is loaded into a database.
    pub(super) fn plan_power_loss_in_receive(&mut self, victim: u64) {
        let is_on = !self.nemesis.is_over && self.nemesis.injected_count < self.plan.faults_max;
        let random = self.nemesis.randoms.get_mut(&FaultKind::Torn);
        let is_kind = self.plan.faults.rate(FaultKind::Torn) > 0 && is_on;
        let Some(random) = random.filter(|_| is_kind) else {
            return;
        };
        let is_hit = random.one_in(4);
        let operations = random.below(ARRIVAL_OPERATIONS);
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        if is_hit && !machine.is_power_loss_planned {
            let disk = &machine.disk;
            disk.power_off_at(disk.operations() + operations);
            machine.is_power_loss_planned = true;
            self.write_trace(|| format!("m{victim} will lose power after {operations} operations"));
        }
    }

    pub(super) fn toggle_full_disk(&mut self, victim: u64, random: &mut Random) {
        if let Some(at) = self.nemesis.full.iter().position(|n| *n == victim) {
            self.nemesis.full.remove(at);
            return self.fill_disk(victim, false, random);
        }
        self.nemesis.full.push(victim);
        self.fill_disk(victim, true, random);
    }

    fn transfer_leadership(&mut self, victim: u64, machines: &[u64], random: &mut Random) {
        let target = random
            .pick(machines)
            .and_then(|n| self.machine(n))
            .map(|m| m.member_id);
        let leader = self.leader().unwrap_or(victim);
        if let Some(target) = target {
            self.write_trace(|| format!("leadership of m{leader} is to move to {target}"));
            self.move_leader(leader, target);
        }
    }

    /// Ends all faults of links, clocks and disks, and starts the members that are down.
    pub(crate) fn end_faults(&mut self) {
        self.write_trace(|| "faults stop".to_owned());
        self.nemesis.is_over = true;
        self.nemesis.stalls.clear();
        self.nemesis.full.clear();
        self.network.heal();
        self.uncounted_cuts.clear();
        self.operator.stop_random_changes();
        self.end_unpowered_members();
        let now_ms = self.now_ms;
        let numbers = self.machines.keys().copied();
        numbers
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|number| self.count_disk_faults(number));
        for machine in self.machines.values_mut() {
            // Faults that have not taken effect yet never will.
            machine.is_faulty &= machine.has_met_fault;
            machine.disk.clear_faults();
            machine.disk.set_capacity(None);
            machine.clock.set_rate(now_ms, 0);
            machine.paused_until_ms = machine.paused_until_ms.min(now_ms);
            machine.inbox_full_from_ms = u64::MAX;
            machine.disconnected_until_ms = 0;
            machine.slowdown = (0, 0);
            machine.disk.power_off_at(u64::MAX);
            machine.is_power_loss_planned = false;
            machine.is_planned_kill = false;
        }
        self.release_postponed();
        self.start_all();
        self.after(1, 0, Event::Operator);
    }

    /// Stops members whose disk has lost power unnoticed, for example because a client read from a paused member.
    fn end_unpowered_members(&mut self) {
        let is_unpowered = |m: &&crate::Machine| m.running.is_some() && !m.has_power();
        let unpowered: Vec<u64> = self
            .machines
            .values()
            .filter(is_unpowered)
            .map(|m| m.number)
            .collect();
        for number in unpowered {
            self.lose_power(number);
        }
    }

    /// Starts every member that is down and may start again.
    pub(super) fn start_all(&mut self) {
        let down: Vec<_> = self
            .machines
            .values()
            .filter(|m| m.status == Status::Down)
            .map(|m| (m.number, m.epoch))
            .collect();
        for (number, epoch) in down {
            self.start(number, epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Trace;

    /// Seed 1001620: without a tick until the planned end of its pause, the member would answer nobody.
    #[test]
    fn paused_member_resumes_when_faults_end() {
        let mut world = World::new(Plan::quiet(1, 1), Trace::Off);
        while world.step(5_000) {}
        world.machines.get_mut(&1).unwrap().paused_until_ms = 90_000;
        while world.step(6_000) {}
        world.end_faults();
        let begun = world.events();
        while world.step(7_000) {}
        assert!(world.events() > begun + 5, "it ticks");
    }

    /// Seed 1700685.
    #[test]
    fn paused_member_that_lost_power_restarts_when_faults_end() {
        let mut world = World::new(Plan::quiet(1, 1), Trace::Off);
        while world.step(5_000) {}
        let machine = world.machines.get_mut(&1).unwrap();
        machine.paused_until_ms = 9_000;
        machine.disk.power_off_at(0);
        let epoch = world.epoch(1);
        world.end_faults();
        assert!(world.machine(1).is_some_and(crate::Machine::has_power));
        assert!(world.is_up(1) && world.epoch(1) > epoch);
    }
}
