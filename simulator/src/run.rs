//! Run of a plan: faults, recovery without faults, a copy of a member's data, and a restart of everything.
use std::collections::BTreeMap;

use quorate_core::{ApplyResult, AutoCompaction, SubmitResult};

use crate::check::{
    EXPIRY_SPREAD_S_MAX, KvSummary, Violation, can_be_read, check_agreement, check_leaks,
    check_log_growth, kv_summary,
};
use crate::client::{MixedWorkload, PutWorkload, V2Workload, Workload};
use crate::coverage::Coverage;
use crate::mistakes::sequences::{PAIR_SEEDS, PAIR_SEEDS_FROM};
use crate::node::Machine;
use crate::plan::{Focus, HEALING_SEEDS_FROM, Plan, ShrinkOptions};
use crate::{Trace, World};

mod quiet_phase;

/// Result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunResult {
    /// All checks passed.
    Clean,
    /// A check failed.
    Violated(Violation),
}

/// Report of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Seed of the run.
    pub seed: u64,
    /// Result of the run.
    pub ended: RunResult,
    /// Digest of everything that happened. Equal plans give equal digests.
    pub digest: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
    /// Number of committed entries.
    pub committed: u64,
    /// Number of injected faults.
    pub faults: u64,
    /// Coverage counters.
    pub coverage: Coverage,
    /// Last lines of the trace, if they were kept.
    pub lines: Vec<String>,
}

/// Election timeouts within which a cluster without faults must serve, in addition to the request timeouts.
const SERVE_ELECTIONS_MAX: u64 = 40;
/// Observation time of a cluster with faults beyond the atlas, in milliseconds.
const BEYOND_ATLAS_MS: u64 = 8_000;
/// Time limit for the cleanup of leftovers, in milliseconds. A changed consistent index may wait this long for a flush, and then
/// for a snapshot.
const CLEANUP_MS_MAX: u64 = 10_000;
/// Number of successive checks that must find nothing left over.
const CLEAN_CHECKS: u32 = 2;
/// Maximum delay of a lease expiry, in milliseconds.
pub(crate) const LEASE_EXPIRY_DELAY_MS_MAX: u64 = 2_000;
/// Maximum number of leader changes while all leases expire, without any faults.
const LEADERS_MAX: u32 = 20;
/// Interval between two checks of a condition, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 20;

impl Report {
    /// Creates the report of a run that was aborted.
    pub fn failed(seed: u64, violation: Violation) -> Self {
        Self {
            seed,
            ended: RunResult::Violated(violation),
            digest: 0,
            events: 0,
            simulated_ms: 0,
            committed: 0,
            faults: 0,
            coverage: Coverage::default(),
            lines: Vec::new(),
        }
    }
}

/// First seed of the mixed workload, whose clients use the whole API. All its responses are compared with the model. Seeds below
/// use a workload that mostly puts, and therefore puts more often.
pub const MIXED_SEEDS_FROM: u64 = 1_000_000;

/// First seed of the workload whose clients use the v2 API.
pub const V2_SEEDS_FROM: u64 = 1_000_000_000_000;

/// Runs a seed with the workload that belongs to it.
pub fn run_seed(seed: u64, options: &ShrinkOptions, trace: Trace) -> Report {
    if (crate::ARCHIVE_SEEDS_FROM..HEALING_SEEDS_FROM).contains(&seed) {
        return crate::archive::run_seed(seed, trace);
    } else if seed >= crate::SHADOW_SEEDS_FROM {
        return crate::shadow::run_seed(seed, trace);
    }
    let focus = Focus::of_seed(seed);
    let is_pair = (PAIR_SEEDS_FROM..PAIR_SEEDS_FROM + PAIR_SEEDS).contains(&seed);
    if is_pair || focus == Some(Focus::Sequences) {
        return crate::mistakes::sequences::run_seed(seed, trace);
    }
    if seed >= crate::MISTAKE_SEEDS_FROM && !focus.is_some_and(Focus::has_plan) {
        return crate::mistakes::run_seed(seed, trace);
    }
    let plan = Plan::draw(seed, options);
    if seed < MIXED_SEEDS_FROM || plan.has_rejoins {
        let mut workload = PutWorkload::new(&plan);
        return run(plan, &mut workload, trace);
    }
    if seed >= V2_SEEDS_FROM && focus.is_none() {
        let mut workload = V2Workload::new(&plan);
        return run(plan, &mut workload, trace);
    }
    let mut workload = MixedWorkload::new(&plan);
    run(plan, &mut workload, trace)
}

/// Runs a plan with a workload.
pub fn run(plan: Plan, workload: &mut dyn Workload, trace: Trace) -> Report {
    let seed = plan.seed;
    let begin_is_beyond = plan.is_beyond;
    let mut world = World::new(plan, trace);
    let begin_ms = world.now_ms();
    let mut run = Run {
        world: &mut world,
        workload,
    };
    let ended = match run.run_phases(begin_is_beyond) {
        Ok(()) => RunResult::Clean,
        Err(violation) => RunResult::Violated(violation),
    };
    Report {
        seed,
        ended,
        digest: world.digest(),
        events: world.events(),
        simulated_ms: world.now_ms() - begin_ms,
        committed: world.committed().len() as u64,
        faults: world.faults_done(),
        coverage: world.coverage().clone(),
        lines: world.trace().lines(),
    }
}

type CheckResult<T = ()> = Result<T, Violation>;

pub(crate) struct Run<'a> {
    pub(crate) world: &'a mut World,
    pub(crate) workload: &'a mut dyn Workload,
}

impl Run<'_> {
    /// Runs the faults, the recovery, a disaster recovery drill and a restart of all members, with their checks. If
    /// `is_beyond` (a majority may be damaged), runs `run_beyond_atlas` after the faults instead.
    fn run_phases(&mut self, is_beyond: bool) -> CheckResult {
        self.workload.start(self.world);
        let length_ms = self.world.plan().length_ms;
        self.run_ms(length_ms)?;
        self.workload.stop(self.world);
        self.world.end_faults();
        if is_beyond {
            return self.run_beyond_atlas();
        }
        self.converge("after the faults")?;
        self.wait_idle()?;
        self.run_quiet_phase()?;
        let states = self.wait_agreement()?;
        self.workload.check(self.world)?;
        self.world.run_recovery_drill(&states);
        self.deliver_events()?;
        self.world.restart_everything();
        self.converge("after the restart of everything")?;
        self.run_quiet_phase()?;
        self.wait_agreement()?;
        self.check_unchanged(&states)?;
        self.workload.check(self.world)
    }

    /// Checks the cluster after faults that may have damaged more than a minority. The restart finds most damage, because a start
    /// reads most data.
    fn run_beyond_atlas(&mut self) -> CheckResult {
        self.run_ms(BEYOND_ATLAS_MS)?;
        self.check_serving_or_stopped()?;
        self.world.restart_everything();
        self.check_serving_or_stopped()?;
        self.run_quiet_phase()
    }

    /// Checks that every member runs or has reported why it stopped. If a majority is sound, every running member must serve a
    /// write; otherwise it must at least respond to one. No response may be wrong.
    fn check_serving_or_stopped(&mut self) -> CheckResult {
        let limit_ms = self.timeout_ms();
        let what = "every member runs, or has said why it does not";
        self.run_until("loud stop", what, limit_ms, |run| {
            Ok(run.world.has_no_silent_stop())
        })?;
        let is_sound = self.world.has_sound_majority();
        if is_sound {
            let leads = "a majority is sound, and one leads";
            self.run_until("liveness", leads, limit_ms, |run| {
                Ok(run.world.leader().is_some())
            })?;
        }
        for number in self.world.up() {
            if is_sound {
                self.wait_serving(number, "a majority is sound", limit_ms)?;
            } else {
                self.wait_answered(number, limit_ms)?;
            }
        }
        self.world.hit(if is_sound {
            "sound majority served beyond the atlas"
        } else if self.world.leader().is_none() {
            "cluster stopped beyond the atlas"
        } else {
            "damaged majority went on beyond the atlas"
        });
        self.workload.check(self.world)
    }

    /// Advances the simulation by a time.
    pub(crate) fn run_ms(&mut self, ms: u64) -> CheckResult {
        let until_ms = self.world.now_ms() + ms;
        while self.world.step(until_ms) {
            self.deliver_events()?;
            self.record_violation(check_log_growth(self.world))?;
        }
        self.deliver_events()
    }

    /// Passes all new events to the workload.
    fn deliver_events(&mut self) -> CheckResult {
        loop {
            if let Some(violation) = self.world.violation() {
                return Err(violation.clone());
            }
            let events = self.world.take_workload_events();
            if events.is_empty() {
                return Ok(());
            }
            for note in events {
                let noted = self.workload.note(self.world, note);
                self.record_violation(noted)?;
            }
        }
    }

    /// Reports the violation in `checked`, if any, to the world. Returns `checked` unchanged.
    fn record_violation<T>(&mut self, checked: CheckResult<T>) -> CheckResult<T> {
        if let Err(violation) = &checked {
            self.world.fail(violation.clone());
        }
        checked
    }

    /// Advances the simulation until `holds` returns true. After `limit_ms`, fails with a violation of the check named
    /// `check`; `what` describes the condition in its text.
    fn run_until(
        &mut self,
        check: &'static str,
        what: &str,
        limit_ms: u64,
        mut holds: impl FnMut(&mut Self) -> CheckResult<bool>,
    ) -> CheckResult {
        let end_ms = self.world.now_ms() + limit_ms;
        while !holds(self)? {
            if self.world.now_ms() >= end_ms {
                let text = format!(
                    "{what}: not within {limit_ms} ms; {}",
                    self.world.describe()
                );
                return self.record_violation(Err(Violation::new(check, text)));
            }
            self.run_ms(CHECK_INTERVAL_MS)?;
        }
        Ok(())
    }

    /// Returns the time limit within which the cluster must serve again.
    pub(crate) fn timeout_ms(&self) -> u64 {
        let election_ms = self.world.plan().limits.election_ms();
        4 * quorate_core::request_timeout_ms(election_ms) + SERVE_ELECTIONS_MAX * election_ms
    }

    /// Waits until all members run, serve writes and have applied the same entries. `when` names the phase in the text
    /// of a violation.
    pub(crate) fn converge(&mut self, when: &str) -> CheckResult {
        let limit_ms = self.timeout_ms();
        let stop = format!("{when}, members without their data stop");
        self.run_until("no second cluster", &stop, limit_ms, |run| {
            Ok(run.world.has_no_member_without_data())
        })?;
        let whole = format!("{when}, all members run and one leads");
        self.run_until("liveness", &whole, limit_ms, |run| {
            Ok(run.world.is_fully_running() && run.world.leader().is_some())
        })?;
        for number in self.world.up() {
            self.wait_caught_up(number, when, limit_ms)?;
            self.wait_serving(number, when, limit_ms)?;
        }
        let found = format!("{when}, whoever differs is stopped and replaced");
        self.run_until("members that differ stop", &found, limit_ms, |run| {
            Ok(run.world.has_no_diverged_member() && run.world.is_fully_running())
        })?;
        // After a failed read, a database returns no more data. The next flush then stops its member, which starts again.
        let same = format!("{when}, all members have applied the same and can be read");
        self.run_until("liveness", &same, limit_ms, |run| {
            Ok(run.world.has_equal_applied()
                && run.world.is_fully_running()
                && can_be_read(run.world))
        })
    }

    /// Waits until a member has applied all entries that the leader's log holds now. There is no time limit as long as the member
    /// makes progress: clients may have left more entries than a slow log can write within the time limit of one write.
    fn wait_caught_up(&mut self, number: u64, when: &str, limit_ms: u64) -> CheckResult {
        let what = format!("{when}, m{number} applies more of the log");
        let appended = |run: &Self| {
            let leader = run.world.leader()?;
            Some(run.world.machine(leader)?.member()?.status().appended())
        };
        let applied = |run: &Self| Some(run.world.machine(number)?.member()?.status().applied());
        let target = appended(self);
        let is_behind =
            |run: &Self| applied(run).is_some() && applied(run) < target.min(appended(run));
        while is_behind(self) {
            let before = applied(self);
            self.run_until("liveness", &what, limit_ms, |run| {
                Ok(applied(run) != before || !is_behind(run))
            })?;
        }
        Ok(())
    }

    /// Waits until a running member serves a write, or stops.
    fn wait_serving(&mut self, number: u64, when: &str, limit_ms: u64) -> CheckResult {
        let serves = format!("{when}, m{number} serves a write");
        let mut asked = None;
        self.run_until("liveness", &serves, limit_ms, |run| {
            if !run.world.is_up(number) {
                return Ok(true);
            }
            let answer = asked.and_then(|token| run.world.take_operator_reply(token));
            match answer {
                Some(SubmitResult::Applied(ApplyResult::Put(_))) => return Ok(true),
                Some(SubmitResult::Failed(error)) if shows_member_serves(&error) => {
                    return Ok(true);
                }
                Some(_) => asked = None,
                None => {}
            }
            if asked.is_none_or(|token| !run.world.is_pending(token)) {
                asked = run.world.put_as_operator(number);
            }
            Ok(false)
        })
    }

    /// Waits until a running member responds to a write, even with a timeout, or stops.
    fn wait_answered(&mut self, number: u64, limit_ms: u64) -> CheckResult {
        let what = format!("a majority is lost, and m{number} says what became of a write");
        let asked = self.world.put_as_operator(number);
        self.run_until("loud stop", &what, limit_ms, |run| {
            Ok(asked.is_none_or(|token| !run.world.is_pending(token)))
        })
    }

    /// Waits until all requests are answered, all leases have expired, and no member has work left.
    fn wait_idle(&mut self) -> CheckResult {
        let limit_ms = self.timeout_ms();
        self.run_until("liveness", "everybody is answered", limit_ms, |run| {
            Ok(run.workload.is_idle())
        })?;
        self.wait_leases_expired()?;
        self.run_until("liveness", "all work ends", limit_ms, |run| {
            Ok(run.world.has_equal_applied() && run.world.is_idle())
        })
    }

    /// Waits until all leases have expired, which nobody renews any more. Each new leader extends them once.
    pub(crate) fn wait_leases_expired(&mut self) -> CheckResult {
        // If the rate of expiries is limited, a new leader lets the leases expire one after the other.
        let ends_per_s = self.world.plan().limits.expiries_per_s();
        let spread_ms = ends_per_s.map_or(0, |_| EXPIRY_SPREAD_S_MAX * 1_000);
        let retry_ms = self.world.plan().limits.revoke_retry_ms();
        for _ in 0..LEADERS_MAX {
            let Some(ttl_ms) = self.workload.longest_lease_ms() else {
                return Ok(());
            };
            let leader = self.world.leader();
            let limit_ms = match leader {
                Some(leader) => {
                    ttl_ms
                        + LEASE_EXPIRY_DELAY_MS_MAX
                        + spread_ms
                        + retry_ms
                        + self.revoking_ms(leader)
                }
                None => self.timeout_ms(),
            };
            self.run_until(
                "lease promises",
                "all leases end in time",
                limit_ms,
                |run| {
                    let have_ended = run.workload.longest_lease_ms().is_none();
                    Ok(have_ended || run.world.leader() != leader)
                },
            )?;
        }
        let text = format!("leadership moves {LEADERS_MAX} times while nothing happens");
        self.record_violation(Err(Violation::new("liveness", text)))
    }

    /// Returns the time that a leader needs to revoke all leases. The number of revocations per tick is limited.
    fn revoking_ms(&self, leader: u64) -> u64 {
        let limits = self.world.machine(leader).map(|m| &m.limits);
        limits.map_or(0, |limits| {
            let at_once = limits.thresholds.revokes as u64;
            self.workload.living_leases().div_ceil(at_once.max(1)) * limits.tick_ms
        })
    }

    /// Waits until all members are idle, then checks that they hold the same data and leak nothing. Returns the
    /// summaries of their data, by machine.
    pub(crate) fn wait_agreement(&mut self) -> CheckResult<BTreeMap<u64, KvSummary>> {
        self.run_until("liveness", "all members hold still", 60_000, |run| {
            Ok(run.world.has_equal_applied() && run.world.is_idle())
        })?;
        let checked = check_agreement(self.world);
        let states = self.record_violation(checked)?;
        self.wait_no_leaks()?;
        Ok(states)
    }

    /// Waits until several successive checks find no leaked requests, watchers or files. Fails after a time limit.
    fn wait_no_leaks(&mut self) -> CheckResult {
        let end_ms = self.world.now_ms() + CLEANUP_MS_MAX;
        let mut clean_checks = 0;
        loop {
            match check_leaks(self.world) {
                Ok(()) => clean_checks += 1,
                Err(violation) if self.world.now_ms() >= end_ms => {
                    return self.record_violation(Err(violation));
                }
                Err(_) => clean_checks = 0,
            }
            if clean_checks == CLEAN_CHECKS {
                return Ok(());
            }
            self.run_ms(CHECK_INTERVAL_MS)?;
        }
    }

    /// Checks that all members still hold the same data at the revision from before the restart.
    fn check_unchanged(&mut self, before: &BTreeMap<u64, KvSummary>) -> CheckResult {
        let mut machines = self.world.machines();
        let compacts = machines.any(|m| m.limits.auto_compaction != AutoCompaction::Off);
        for (number, old) in before {
            let Some(machine) = self.world.machine(*number) else {
                continue;
            };
            let now = match kv_summary(machine, old.revision) {
                Ok(now) => now,
                Err(_) if machine.running.is_none() || machine.damage.is_some() => continue,
                // The leader may run automatic compactions.
                Err(_) if compacts && has_compacted(machine, old.revision) => continue,
                Err(why) => {
                    let text = format!("m{number} cannot read revision {}: {why}", old.revision);
                    return Err(Violation::new("restart changes nothing", text));
                }
            };
            let hashes = now.hash.zip(old.hash).filter(|_| {
                // The newer hash does not cover revisions that were compacted since.
                now.compact_revision == old.compact_revision
            });
            let same = now.revision >= old.revision && hashes.is_none_or(|(a, b)| a == b);
            if !same {
                let text = format!("m{number} held {old:?} and holds {now:?} after a restart");
                return Err(Violation::new("restart changes nothing", text));
            }
        }
        Ok(())
    }
}

/// Returns true if a member has compacted a revision.
fn has_compacted(machine: &Machine, revision: i64) -> bool {
    let running = machine.running.as_ref();
    running.is_some_and(|r| r.current_stores.reader().compact_revision() > revision)
}

/// Returns true if an error proves that the member is able to serve.
fn shows_member_serves(error: &quorate_core::Error) -> bool {
    use quorate_core::Error as E;
    matches!(error, E::NoSpace | E::Corrupt | E::Auth(_) | E::Mvcc(_))
}
