//! Runs scenarios: load, faults, and the check of the results.

use std::io::Write as _;
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::diagnosis::{CLEAR_TIMEOUT, NAMED_TIMEOUT, Planted, check_clear, wait_for_report};
use super::disk::Stall;
use super::harness::{Cluster, ClusterSetup, RecoveryTime};
use super::load::{Load, LoadOptions};
use super::proxy::Place;
use super::scenario::{LinkSelector, MemberSelector, Program, SCENARIOS, Scenario, Step};
use crate::binary::Binary;
use crate::checker::{Corruption, Recording, Reply, Verdict, check};
use crate::failure::{Failure, Outcome};
use crate::polling::retry;
use crate::random::Random;
use crate::requests::range_between;

/// Time limit for the first successful write after a quorum is complete again. Test machines are slow.
const RECOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the first successful read after all links work again, without other faults. It is ten times two election
/// timeouts, for busy machines.
const SERVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time in which Quorate members compare their digests twice.
const DIGEST_COMPARE_TIME: Duration = Duration::from_millis(2_500);
/// Log messages of Quorate members whose digests differ.
const DIVERGENCE_MESSAGES: [&str; 2] = [
    "holds another state than a majority",
    "members hold different states",
];
/// Time limit for the expiry of all leases after the last renewal. It covers the longest TTL, several changes of leaders, and
/// slow machines.
const LEASES_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of attempts to transfer the leadership, since another election may interfere.
const MOVE_LEADER_TRIES: usize = 5;
/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Options of a run.
#[derive(Debug, Clone)]
pub struct ChaosOptions {
    /// Programs of the members, in rotation.
    pub binaries: Vec<Binary>,
    /// Number of members.
    pub members: usize,
    /// Seed of the run. The same seed gives the same requests, but not at exactly the same times.
    pub seed: u64,
    /// Duration of the faults.
    pub time: Duration,
    /// Corruption of the recording, to test the checker.
    pub lie: Option<Corruption>,
    /// True if the steps run once more afterwards, and `doctor` must name each fault.
    pub asks_doctor: bool,
}

impl ChaosOptions {
    /// Returns true if any member runs another program than Quorate.
    fn is_mixed(&self) -> bool {
        let is_foreign = |binary: &Binary| !binary.path().ends_with("quorate");
        self.binaries.iter().any(is_foreign)
    }
}

/// Report of a scenario.
#[derive(Debug)]
pub struct Report {
    /// Name of the scenario.
    pub name: &'static str,
    /// Number of executed steps.
    pub steps: usize,
    /// Duration of the load.
    pub time: Duration,
    /// Longest time between two acknowledged writes.
    pub longest_gap: Duration,
    /// Time from the end of all faults to the next acknowledged write.
    pub recovered: Duration,
    /// Longest times from the repair of all links to the first linearizable read, and until every running member has answered
    /// one.
    pub healed: Option<RecoveryTime>,
    /// Result of the checker.
    pub verdict: Verdict,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let v = &self.verdict;
        write!(
            f,
            "{:<16} {:>5.1} s, {:>3} steps: {:>6} calls, {:>6} writes acknowledged, {:>4} unanswered done and {:>4} not, \
             {:>5} linearizable and {:>5} serializable reads, {:>6} events in {:>3} watches, {:>3} leases ended, \
             longest gap {:>5} ms, recovered in {:>5} ms",
            self.name,
            self.time.as_secs_f64(),
            self.steps,
            v.calls,
            v.acknowledged,
            v.unanswered_done,
            v.unanswered_not_done,
            v.linearizable_reads,
            v.serializable_reads,
            v.events,
            v.watches,
            v.leases_ended,
            self.longest_gap.as_millis(),
            self.recovered.as_millis(),
        )?;
        if let Some(healed) = self.healed {
            let first = healed.first.as_millis();
            let all = healed.all.as_millis();
            write!(
                f,
                ", wires healed: served after {first:>4} ms, all after {all:>5} ms"
            )?;
        }
        Ok(())
    }
}

/// Run that failed.
#[derive(Debug)]
pub struct FailedRun {
    /// Name of the scenario.
    pub scenario: &'static str,
    /// Seed of the run.
    pub seed: u64,
    /// Reason of the failure.
    pub failure: Failure,
}

/// Runs all possible scenarios, or a single one, each on a new cluster, until the time is over. `tell` receives each report, or
/// the reason why a scenario is skipped.
///
/// # Errors
/// The checker found a violation, or a step failed that must succeed.
pub fn chaos(
    options: &ChaosOptions,
    only: Option<&'static Scenario>,
    total: Duration,
    mut tell: impl FnMut(Result<Report, String>),
) -> Result<(), FailedRun> {
    let deadline = Instant::now() + total;
    let mut seed = options.seed;
    for round in 0_u64.. {
        for scenario in SCENARIOS {
            let is_skipped = only.is_some_and(|only| only.name != scenario.name)
                || scenario.is_ours && options.is_mixed();
            if is_skipped {
                continue;
            }
            if Instant::now() >= deadline {
                return Ok(());
            }
            if let Some(obstacle) = scenario.disk.missing_requirement() {
                if round == 0 {
                    tell(Err(format!("{:<16} skipped: {obstacle}", scenario.name)));
                }
                continue;
            }
            let options = ChaosOptions {
                seed,
                ..options.clone()
            };
            let report = run(&options, scenario).map_err(|failure| FailedRun {
                scenario: scenario.name,
                seed,
                failure,
            })?;
            tell(Ok(report));
            seed += 1;
        }
    }
    Ok(())
}

/// Runs a scenario on a new cluster and checks the results.
///
/// # Errors
/// The checker found a violation, or a step failed that must succeed.
pub fn run(options: &ChaosOptions, scenario: &'static Scenario) -> Outcome<Report> {
    let mut recorded = record(options, scenario)?;
    if let Some(corruption) = options.lie
        && !corruption.apply(&mut recorded.recording)
    {
        return Err(Failure::new("there was nothing to lie about"));
    }
    recorded.check()
}

/// Run whose results are not checked yet.
#[derive(Debug)]
pub struct RecordedRun {
    /// Recording of the clients.
    pub recording: Recording,
    scenario: &'static Scenario,
    steps: usize,
    time: Duration,
    recovered: Duration,
    healed: Option<RecoveryTime>,
    logs: String,
}

impl RecordedRun {
    /// Checks the results.
    ///
    /// # Errors
    /// The checker found a violation. The recording is saved.
    pub fn check(&self) -> Outcome<Report> {
        let verdict = check(&self.recording);
        if verdict.violation_count > 0 {
            return Err(violations_failure(&verdict, &self.recording, &self.logs));
        }
        Ok(Report {
            name: self.scenario.name,
            steps: self.steps,
            time: self.time,
            longest_gap: longest_time_without_writes(&self.recording),
            recovered: self.recovered,
            healed: self.healed,
            verdict,
        })
    }
}

/// Runs a scenario on a new cluster.
///
/// # Errors
/// A step failed that must succeed.
pub fn record(options: &ChaosOptions, scenario: &'static Scenario) -> Outcome<RecordedRun> {
    let binaries = match scenario.is_migration {
        true => options.binaries[..1].to_vec(),
        false => options.binaries.clone(),
    };
    let setup = ClusterSetup {
        binaries,
        members: options.members,
        disk: scenario.disk,
        args: scenario.args.iter().map(|&arg| arg.to_owned()).collect(),
        seed: options.seed,
        is_direct: false,
    };
    let cluster = Cluster::start(&setup)?;
    let load = Load::start(&cluster.endpoints(), &LoadOptions::new(options.seed))?;
    let mut run = Run {
        cluster,
        load,
        scenario,
        programs: options.binaries.clone(),
        random: Random::new(options.seed ^ 0x0005_7e95),
        last_target: 0,
        last_link_end: None,
        steps: 0,
        stalled: Vec::new(),
        full: Vec::new(),
        healed: None,
    };
    let begun = Instant::now();
    let faults = run.run_steps(options.time);
    faults.map_err(|failure| run.cluster.failure(&failure.to_string()))?;
    let recovered = run.end_faults();
    let recovered = recovered.map_err(|failure| run.cluster.failure(&failure.to_string()))?;
    let time = begun.elapsed();
    let steps = run.steps;
    let healed = run.healed;
    if options.asks_doctor {
        let diagnosed = run.diagnose_steps();
        diagnosed.map_err(|failure| run.cluster.failure(&failure.to_string()))?;
    }
    let asks = |step: &Step| matches!(step, Step::Defragment(_));
    if scenario.steps.iter().any(asks) && run.cluster.defragmented() == 0 {
        return Err(run.cluster.failure("no member was defragmented"));
    }
    let (recording, logs) = run.end()?;
    Ok(RecordedRun {
        recording,
        scenario,
        steps,
        time,
        recovered,
        healed,
        logs,
    })
}

struct Run {
    cluster: Cluster,
    load: Load,
    scenario: &'static Scenario,
    programs: Vec<Binary>,
    random: Random,
    /// Member of the last step.
    last_target: Place,
    /// Other end of the link that the last step has changed, if that was a single one.
    last_link_end: Option<Place>,
    steps: usize,
    stalled: Vec<Place>,
    full: Vec<Place>,
    healed: Option<RecoveryTime>,
}

impl Run {
    /// Runs all steps once, and repeats them until the time is over.
    fn run_steps(&mut self, time: Duration) -> Outcome {
        let deadline = Instant::now() + time;
        for round in 0_u64.. {
            for step in self.scenario.steps {
                if round > 0 && Instant::now() > deadline {
                    return Ok(());
                }
                self.step(*step)
                    .map_err(|failure| failure.during(&format!("{step:?}")))?;
                self.steps += 1;
                self.check_members_running()?;
            }
        }
        Ok(())
    }

    /// Runs all steps once, and lets each fault last until `doctor` names it. Afterwards it must name none.
    fn diagnose_steps(&mut self) -> Outcome {
        let quoratectl = Binary::quorate()?.quoratectl()?;
        for step in self.scenario.steps {
            let during = |failure: Failure| failure.during(&format!("{step:?}"));
            self.last_link_end = None;
            self.step(*step).map_err(during)?;
            let planted = match *step {
                Step::Kill(_) | Step::Stop(_) | Step::Pause(_) => Some(Planted::Down),
                Step::Set(_, _, rules) => Planted::of_link(rules),
                Step::Stall(_, stall) => Planted::of_disk(stall),
                Step::FillDisk(_) => Some(Planted::Disk),
                _ => None,
            };
            if let Some(planted) = planted {
                let named = |report: &str, at| planted.check_named(report, &self.cluster, at);
                // A single link is named at the end that suffers from it.
                let other_end = self.last_link_end.unwrap_or(self.last_target);
                let check = |report: &str| {
                    named(report, other_end).or_else(|_| named(report, self.last_target))
                };
                wait_for_report(&quoratectl, &self.cluster, NAMED_TIMEOUT, check)
                    .map_err(during)?;
            }
            self.check_members_running()?;
        }
        self.end_faults()?;
        let check = |report: &str| check_clear(report, self.scenario.disk);
        wait_for_report(&quoratectl, &self.cluster, CLEAR_TIMEOUT, check)
    }

    /// Checks that no member has stopped by itself, unless the scenario allows it.
    fn check_members_running(&mut self) -> Outcome {
        for place in self.cluster.places() {
            if self.cluster.has_ended(place)? && !self.scenario.may_end {
                return Err(Failure::new(format!(
                    "{} ended by itself",
                    self.cluster.member(place).name()
                )));
            }
        }
        Ok(())
    }

    fn choose_member(&mut self, who: MemberSelector) -> Place {
        let running = self.cluster.running();
        let leader = match who {
            MemberSelector::Leader | MemberSelector::Follower => self.cluster.leader(),
            _ => None,
        };
        let candidates: Vec<Place> = match who {
            MemberSelector::Same => vec![self.last_target],
            MemberSelector::At(place) => vec![place],
            MemberSelector::Leader => leader.map_or(running, |leader| vec![leader]),
            MemberSelector::Follower => {
                running.into_iter().filter(|p| Some(*p) != leader).collect()
            }
            MemberSelector::Any => running,
            MemberSelector::Runs(program) => {
                let wanted = self.program(program).path().to_path_buf();
                let runs = |place: &Place| self.cluster.member(*place).binary.path() == wanted;
                running.into_iter().filter(runs).collect()
            }
        };
        if !candidates.is_empty() {
            let count = u64::try_from(candidates.len()).unwrap_or(1);
            let pick = usize::try_from(self.random.below(count)).unwrap_or_default();
            self.last_target = candidates[pick];
        }
        self.last_target
    }

    fn program(&self, program: Program) -> Binary {
        let found = match program {
            Program::First => self.programs.first(),
            Program::Last => self.programs.last(),
        };
        found.expect("a run has a program").clone()
    }

    fn step(&mut self, step: Step) -> Outcome {
        match step {
            Step::Wait(from, to) => {
                let time = self
                    .random
                    .between(Duration::from_millis(from), Duration::from_millis(to));
                thread::sleep(time);
                Ok(())
            }
            Step::Writes(count) => self.wait_writes(count),
            Step::Heal => self.heal(),
            Step::KillAll => {
                let places = self.cluster.running();
                places
                    .into_iter()
                    .try_for_each(|place| self.cluster.kill(place))
            }
            Step::StartAll => self.start_all(),
            Step::AddLearner => {
                let spare = self.cluster.spare();
                let spare = spare.ok_or_else(|| Failure::new("there is no place for a learner"))?;
                self.last_target = spare;
                self.cluster.add(spare, None, true)
            }
            Step::Promote => self.cluster.promote(self.last_target),
            Step::RemoveAdded => {
                let last = self.cluster.places().last().copied();
                last.map_or(Ok(()), |place| self.cluster.remove(place))
            }
            Step::Kill(who)
            | Step::Stop(who)
            | Step::Start(who)
            | Step::BeginStart(who)
            | Step::Pause(who)
            | Step::Resume(who)
            | Step::Set(who, ..)
            | Step::Reset(who)
            | Step::Rot(who)
            | Step::Wipe(who)
            | Step::Rejoined(who)
            | Step::FillDisk(who)
            | Step::FreeDisk(who)
            | Step::Stall(who, _)
            | Step::Replace(who)
            | Step::ReplaceBy(who, _)
            | Step::Defragment(who)
            | Step::Backup(who)
            | Step::Lose(who)
            | Step::Lead(who) => {
                let place = self.choose_member(who);
                self.apply_step(place, step)
            }
        }
    }

    fn apply_step(&mut self, place: Place, step: Step) -> Outcome {
        let is_running = self.cluster.member(place).is_running();
        match step {
            Step::Kill(_) if is_running => self.cluster.kill(place),
            Step::Stop(_) => {
                self.cluster.begin_stop(place)?;
                self.cluster.end_stop(place).map(drop)
            }
            Step::Start(_) => {
                if !is_running {
                    self.cluster.begin_start(place)?;
                }
                self.cluster.end_start(place)
            }
            Step::BeginStart(_) if !is_running => self.cluster.begin_start(place),
            Step::Pause(_) => self.cluster.pause(place, true),
            Step::Resume(_) => self.cluster.pause(place, false),
            Step::Set(_, links, rules) => {
                self.set_links(place, links, |run, from, to| {
                    run.cluster.network().set(from, to, rules)
                });
                Ok(())
            }
            Step::Reset(_) => {
                self.set_links(place, LinkSelector::All, |run, one, other| {
                    run.cluster.network().reset(one, other)
                });
                Ok(())
            }
            Step::Rot(_) => self.cluster.member(place).rot_database(),
            Step::Wipe(_) => self.cluster.member(place).wipe(),
            Step::Rejoined(_) => self.cluster.wait_rejoined(place),
            Step::FillDisk(_) => {
                self.full.push(place);
                self.cluster.fill_disk(place, true)
            }
            Step::FreeDisk(_) => {
                self.full.retain(|full| *full != place);
                self.cluster.fill_disk(place, false)
            }
            Step::Stall(_, stall) => {
                self.stalled.push(place);
                self.cluster.stall_disk(place, stall)
            }
            Step::Replace(_) => self.replace(place, None),
            Step::ReplaceBy(_, program) => {
                let binary = self.program(program);
                self.replace(place, Some(&binary))
            }
            Step::Lose(_) => {
                self.cluster.kill(place)?;
                self.replace(place, None)
            }
            Step::Lead(_) => self.make_leader(place),
            // A single defragmentation or backup may fail. The run only needs some that succeed.
            Step::Defragment(_) => {
                drop(self.cluster.begin_defragment(place));
                Ok(())
            }
            Step::Backup(_) => {
                drop(self.cluster.begin_backup(place));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Repairs all links and measures the time until the cluster serves.
    fn heal(&mut self) -> Outcome {
        self.cluster.network().heal();
        let healed = self.cluster.time_to_serve(RECOVER_TIMEOUT)?;
        if healed.first > SERVE_TIMEOUT {
            return Err(Failure::new(format!(
                "the cluster served {} s after its wires were in order again, and not before",
                healed.first.as_secs_f64()
            )));
        }
        let longest = self.healed.unwrap_or_default();
        self.healed = Some(RecoveryTime {
            first: longest.first.max(healed.first),
            all: longest.all.max(healed.all),
        });
        Ok(())
    }

    fn replace(&mut self, place: Place, binary: Option<&Binary>) -> Outcome {
        self.cluster.remove(place)?;
        self.cluster.add(place, binary, false)
    }

    /// Transfers the leadership. This may fail because of another election, or because there is no leader. The scenario continues
    /// with any leader.
    fn make_leader(&mut self, place: Place) -> Outcome {
        for _ in 0..MOVE_LEADER_TRIES {
            let leader = self.cluster.wait_leader()?;
            if leader == place || self.cluster.move_leader(leader, place).is_ok() {
                break;
            }
            thread::sleep(CHECK_INTERVAL * 10);
        }
        Ok(())
    }

    fn set_links(&mut self, place: Place, links: LinkSelector, set: impl Fn(&Run, Place, Place)) {
        let others: Vec<Place> = self
            .cluster
            .places()
            .into_iter()
            .filter(|p| *p != place)
            .collect();
        let Ok(count @ 1..) = u64::try_from(others.len()) else {
            return;
        };
        let one = usize::try_from(self.random.below(count)).unwrap_or_default();
        let picked = match links {
            LinkSelector::One | LinkSelector::OneOut => &others[one..=one],
            LinkSelector::All | LinkSelector::Out | LinkSelector::In => &others[..],
        };
        self.last_link_end = (picked.len() == 1).then(|| picked[0]);
        for other in picked {
            if links != LinkSelector::In {
                set(self, place, *other);
            }
            if matches!(
                links,
                LinkSelector::All | LinkSelector::In | LinkSelector::One
            ) {
                set(self, *other, place);
            }
        }
    }

    fn start_all(&mut self) -> Outcome {
        let down: Vec<Place> = self
            .cluster
            .places()
            .into_iter()
            .filter(|place| !self.cluster.member(*place).is_running())
            .collect();
        for place in &down {
            self.cluster.begin_start(*place)?;
        }
        down.into_iter()
            .try_for_each(|place| self.cluster.end_start(place))
    }

    fn wait_writes(&mut self, count: u64) -> Outcome {
        let goal = self.load.writes() + count;
        let mut best = (self.load.writes(), Instant::now());
        while self.load.writes() < goal {
            let writes = self.load.writes();
            if writes > best.0 {
                best = (writes, Instant::now());
            }
            if best.1.elapsed() > RECOVER_TIMEOUT {
                return Err(Failure::new(format!(
                    "no write was acknowledged for {} s although a quorum is whole",
                    RECOVER_TIMEOUT.as_secs()
                )));
            }
            thread::sleep(CHECK_INTERVAL);
            self.check_members_running()?;
        }
        Ok(())
    }

    /// Ends all faults and waits until the cluster serves. Returns the time that this took.
    fn end_faults(&mut self) -> Outcome<Duration> {
        self.cluster.network().heal();
        for place in std::mem::take(&mut self.full) {
            self.cluster.fill_disk(place, false)?;
        }
        for place in std::mem::take(&mut self.stalled) {
            self.cluster.stall_disk(place, Stall::default())?;
        }
        for place in self.cluster.places() {
            if self.cluster.member(place).is_paused() {
                self.cluster.pause(place, false)?;
            }
        }
        self.check_members_running()?;
        let begun = Instant::now();
        let down: Vec<Place> = self.cluster.places();
        for place in down {
            if !self.cluster.member(place).is_running() {
                self.cluster.begin_start(place)?;
            }
        }
        self.wait_writes(1)?;
        let recovered = begun.elapsed();
        for place in self.cluster.places() {
            self.cluster.end_start(place)?;
            // The steps may have ended before a learner was promoted, and a learner serves no watches.
            self.cluster.promote(place)?;
        }
        self.wait_writes(20)?;
        Ok(recovered)
    }

    /// Ends the load and collects all results.
    fn end(self) -> Outcome<(Recording, String)> {
        let Run {
            cluster,
            mut load,
            scenario,
            ..
        } = self;
        load.rest();
        let collected = wait_leases(&cluster).and_then(|()| {
            let revision = cluster.converge()?;
            thread::sleep(DIGEST_COMPARE_TIME);
            let mut recording = load.finish(revision)?;
            recording.hashes = cluster.hashes()?;
            Ok(recording)
        });
        let recording = collected.map_err(|failure| cluster.failure(&failure.to_string()))?;
        let is_logged = |text: &str| {
            let mut places = cluster.places().into_iter();
            places.any(|place| cluster.member(place).log().contains(text))
        };
        if let Some(text) = scenario.logged.filter(|text| !is_logged(text)) {
            return Err(cluster.failure(&format!("no member has logged {text:?}")));
        }
        if let Some(text) = DIVERGENCE_MESSAGES.into_iter().find(|text| is_logged(text)) {
            return Err(cluster.failure(&format!("a member has logged {text:?}")));
        }
        let logs = cluster.failure("the cluster:").to_string();
        Ok((recording, logs))
    }
}

/// Waits until all abandoned leases have expired and deleted their keys.
pub(super) fn wait_leases(cluster: &Cluster) -> Outcome {
    retry(LEASES_TIMEOUT, || {
        let request = RangeRequest {
            keys_only: true,
            ..range_between("l/", "l0")
        };
        let leader = cluster.wait_leader()?;
        let answer: Result<RangeResponse, _> = cluster.call(leader, "KV/Range", request);
        if answer.as_ref().is_ok_and(|answer| answer.kvs.is_empty()) {
            return Ok(());
        }
        Err(Failure::new(format!("leases do not end: {answer:?}")))
    })
}

fn longest_time_without_writes(recording: &Recording) -> Duration {
    let is_write = |reply: &Reply| {
        reply.answer().is_some_and(|answer| {
            let put = |result: &_| matches!(result, crate::checker::OpResult::Put(_));
            answer.results.iter().any(put)
        })
    };
    let writes = recording.calls.iter().filter(|call| is_write(&call.reply));
    let mut ends: Vec<u64> = writes.map(|call| call.ended_us).collect();
    ends.sort_unstable();
    let gaps = ends.windows(2).map(|pair| pair[1] - pair[0]);
    Duration::from_micros(gaps.max().unwrap_or_default())
}

/// Creates a failure with the violations. Saves the recording and the logs in files.
fn violations_failure(verdict: &Verdict, recording: &Recording, logs: &str) -> Failure {
    let shown: Vec<String> = verdict.violations.iter().map(ToString::to_string).collect();
    let kept = save_recording(recording, logs).map_or_else(
        |failure| format!("the recording could not be kept: {failure}"),
        |path| format!("the recording is kept in {path}"),
    );
    Failure::new(format!(
        "{} promises broken:\n{}\n{kept}",
        verdict.violation_count,
        shown.join("\n")
    ))
}

pub(super) fn save_recording(recording: &Recording, logs: &str) -> Outcome<String> {
    let dir = tempfile::Builder::new()
        .prefix("quorate-chaos-")
        .disable_cleanup(true)
        .tempdir()?;
    let mut file = fs::File::create(dir.path().join("recording"))?;
    for call in &recording.calls {
        writeln!(file, "{call:?}")?;
    }
    for watch in &recording.watches {
        let client = watch.client;
        let member = watch.member;
        let range = &watch.range;
        let from = watch.from;
        writeln!(file, "watch of {client} on {member}, {range:?} from {from}")?;
        for message in &watch.messages {
            writeln!(file, "  {message:?}")?;
        }
    }
    writeln!(file, "{:?}", recording.hashes)?;
    fs::write(dir.path().join("logs"), logs)?;
    Ok(dir.path().display().to_string())
}
