//! An operator who errs. The real members, table and files run in a small world of their own, in which several histories can exist.
//!
//! Time moves in steps of one tick. Within a step, messages and disks take no time.
//!
//! | check | holds if |
//! |---|---|
//! | acknowledged writes are kept | each one that a member's own action removes from its disk, or marks for removal, is still on the disk of another member |
//! | who is sound is not refused | before the first mistake, no member ends or gives up anything; it has only met kills, power losses, cuts and harmless flags |
//! | histories do not mix | a member has the keys of its leader, unless a history was unknown |
//! | an address is no identity | the member of another cluster at a reused address does not enter this one |
//! | a loss is remembered | a member that has found out that it has lost data does not restart under its id |
//! | there is a way out | in the end, `--survivor`, the printed advice, and new volumes for members that stay apart give one cluster of all members |
//! | all work ends | after that, without requests, no member has a request, an entry or a job pending |
mod advice;
mod crash_points;
mod directories;
#[cfg(test)]
mod empty_members;
mod holdings;
mod host;
mod joins;
mod local_steps;
mod moves;
mod operator;
mod running;
pub(crate) mod sequences;
mod starts;
mod voter;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{SubmitResult, Thresholds, Token};

use self::crash_points::CrashPoints;
use self::host::{Host, Process};
use self::operator::Shelf;
use crate::check::Violation;
use crate::coverage::Coverage;
use crate::plan::{Focus, Limits};
use crate::{Random, Report, RunResult, Trace};

/// First seed of this world.
pub const MISTAKE_SEEDS_FROM: u64 = 4_000_000_000_000;
const STEP_MS: u64 = 100;
/// Time limit of the quiet phase, in milliseconds.
const QUIET_MS_MAX: u64 = 20_000;

type CheckResult<T = ()> = Result<T, Violation>;

struct Run {
    random: Random,
    now_ms: u64,
    /// The hosts, by the number in their address.
    hosts: BTreeMap<u64, Host>,
    /// Hosts that reach no other one.
    isolated: BTreeSet<u64>,
    shelf: Shelf,
    /// False if all members are like those of an earlier release, which tell no lineage summary.
    has_handshakes: bool,
    /// True if the cluster gets its identity only while it runs.
    is_upgraded: bool,
    /// True once two histories may be unknown to each other.
    may_mix: bool,
    /// Number of volumes on which the operator has restored the backup.
    restores: u64,
    /// True if the operator makes only the mistakes of [`Focus::DamagedForks`].
    has_focus: bool,
    /// True if a script sets flags that the drawn mistakes never do.
    is_scripted: bool,
    /// True if a member that has started is sometimes reached by clients before it is by its peers.
    has_slow_dials: bool,
    mistakes: u64,
    /// Numbers of the acknowledged writes.
    acknowledged: BTreeSet<u64>,
    next_token: u64,
    /// The request that the run waits for, with its result.
    awaited: Option<(Token, Option<SubmitResult>)>,
    crash_points: CrashPoints,
    coverage: Coverage,
    trace: Trace,
    digest: u64,
}

/// Runs one seed.
pub(crate) fn run_seed(seed: u64, trace: Trace) -> Report {
    let mut run = Run::new(seed, trace);
    let ended = run
        .err_for_a_while()
        .and_then(|()| run.find_way_out())
        .and_then(|()| run.stay_quiet());
    run.report(seed, ended)
}

impl Run {
    fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::for_purpose(seed, "mistakes");
        let limits = Limits {
            tick_ms: STEP_MS,
            election_ticks: 5,
            snapshot_count: random.choose(&[6, 6, 1_000]),
            catchup_entries: random.choose(&[2, 20]),
            flush_ms: random.choose(&[300, 2_000, 5_000]),
            small_flush_ms: Random::for_purpose(seed, "flushes").choose(&[1_000, 5_000]),
            thresholds: Thresholds {
                excerpt_branches: Random::for_purpose(seed, "excerpts")
                    .pick(&[2, 2, 4, 256])
                    .unwrap_or(2),
                ..Thresholds::default()
            },
            ..Limits::default()
        };
        let count = random.choose(&[3, 3, 3, 3, 3, 5]);
        let rejoins = !random.one_in(4);
        let follows = random.one_in(2);
        let room_percent = random.one_in(2).then_some(150);
        let host = |number| {
            let mut host = Host::new(number, count, limits.clone(), random.number());
            host.settings.rejoins = rejoins;
            host.settings.follows = rejoins && follows;
            host.room_percent = room_percent;
            (number, host)
        };
        Self {
            hosts: (1..=count).map(host).collect(),
            has_handshakes: !random.one_in(5),
            is_upgraded: random.one_in(4),
            random,
            now_ms: 0,
            isolated: BTreeSet::new(),
            shelf: Shelf::default(),
            may_mix: false,
            restores: 0,
            has_focus: Focus::of_seed(seed).is_some(),
            is_scripted: false,
            has_slow_dials: false,
            mistakes: 0,
            acknowledged: BTreeSet::new(),
            next_token: 1,
            awaited: None,
            crash_points: CrashPoints::default(),
            coverage: Coverage::default(),
            trace,
            digest: seed,
        }
    }

    fn report(self, seed: u64, ended: CheckResult) -> Report {
        Report {
            seed,
            ended: ended.map_or_else(RunResult::Violated, |()| RunResult::Clean),
            digest: self.digest,
            events: self.now_ms / STEP_MS,
            simulated_ms: self.now_ms,
            committed: self.acknowledged.len() as u64,
            faults: self.mistakes,
            lines: self.trace.lines(),
            coverage: self.coverage,
        }
    }

    fn wait(&mut self, steps: u64) -> CheckResult {
        (0..steps).try_for_each(|_| self.step())
    }

    /// Lets each process do the work of one tick.
    fn step(&mut self) -> CheckResult {
        self.now_ms += STEP_MS;
        for number in self.numbers() {
            match self.hosts[&number].process {
                Process::Down { until_ms } if until_ms > self.now_ms => {}
                Process::Down { .. } | Process::Starting => self.start(number)?,
                Process::Running => self.tick(number)?,
            }
        }
        self.settle()?;
        self.compare_with_leaders()
    }

    /// Runs without requests until no member has work.
    fn stay_quiet(&mut self) -> CheckResult {
        let pending = |host: &Host| {
            let running = host.machine.running.as_ref()?;
            let what = running.pending_job().or_else(|| running.pending_queue())?;
            Some(format!("m{} still has {what}", running.number))
        };
        let end_ms = self.now_ms + QUIET_MS_MAX;
        while let Some(text) = self.hosts.values().find_map(pending) {
            if self.now_ms >= end_ms {
                return Err(Violation::new("all work ends", text));
            }
            self.step()?;
        }
        Ok(())
    }

    fn numbers(&self) -> Vec<u64> {
        self.hosts.keys().copied().collect()
    }

    /// Returns the addresses of the original cluster or of its copy, in the order of the members' names.
    fn side_of(&self, is_copy: bool) -> Vec<u64> {
        let mut side = self.numbers();
        side.retain(|number| self.hosts[number].is_copy == is_copy);
        side.sort_by_key(|number| self.hosts[number].machine.number);
        side
    }

    /// Takes the hosts of the cluster's copy out of the world.
    fn take_copies(&mut self) -> BTreeMap<u64, Host> {
        self.hosts.extract_if(.., |_, host| host.is_copy).collect()
    }

    fn host(&mut self, number: u64) -> &mut Host {
        self.hosts.get_mut(&number).expect("hosts stay")
    }

    fn reaches(&self, from: u64, to: u64) -> bool {
        let is_connected = |number| {
            let host = self.hosts.get(&number);
            host.is_some_and(|host| host.connected_ms <= self.now_ms)
                && !self.isolated.contains(&number)
        };
        from != to && is_connected(from) && is_connected(to)
    }

    /// Adds a line to the trace and to the digest.
    fn note(&mut self, text: &str) {
        let fold = |digest: u64, byte| digest.wrapping_mul(31) ^ u64::from(byte);
        self.digest = text.bytes().fold(self.digest ^ self.now_ms, fold);
        self.trace.write_line(self.now_ms, text);
    }

    /// Fails if a member does something that only a mistake or a lost disk justifies.
    fn expect_mistake(&self, number: u64, what: &str) -> CheckResult {
        match self.mistakes {
            0 => Err(Violation::new(
                "who is sound is not refused",
                format!("m{number}: {what}"),
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_disk::SimDisk;

    use super::operator::damage_database;
    use super::*;

    /// In the first, a forced member gets the term that another cluster's member knows for its ID. In the second, all lose their
    /// lineages, and a member with another history is forced.
    #[test]
    fn forced_member_neither_counts_as_the_leader_of_others_nor_costs_their_data() {
        for seed in [5_007_093_007_046, 5_007_093_009_618] {
            let ended = run_seed(seed, Trace::Off).ended;
            assert!(matches!(ended, RunResult::Clean), "{seed}: {ended:?}");
        }
    }

    /// Without lineage summaries, only the state of a source shows that it has another history. Asking for it again cannot help.
    #[test]
    fn member_whose_log_fits_no_state_of_the_cluster_rejoins() {
        let mut run = Run::new(MISTAKE_SEEDS_FROM, Trace::Off);
        run.has_handshakes = false;
        run.mistakes = 1;
        for host in run.hosts.values_mut() {
            host.settings.rejoins = true;
            host.room_percent = None;
            host.machine.limits.snapshot_count = 6;
        }
        run.wait(30).unwrap();
        for _ in 0..40 {
            assert_eq!(run.write(1), Ok(true));
            run.wait(2).unwrap();
        }
        let lose_volume = |host: &mut Host| {
            host.end(None, 0);
            std::mem::replace(&mut host.machine.disk, SimDisk::new(host.address))
        };
        let mut volumes = Vec::from_iter(run.hosts.values_mut().map(lose_volume));
        run.wait(50).unwrap();
        assert_eq!(run.write(1), Ok(true));
        damage_database(&volumes[0]);
        run.host(1).end(None, 0);
        run.host(1).machine.disk = volumes.swap_remove(0);
        run.wait(300).unwrap();
        let rejoins = "member rejoined after a state did not fit its log";
        assert_eq!(run.coverage.count(rejoins), 1);
        assert_eq!(run.write(1), Ok(true));
    }
}
