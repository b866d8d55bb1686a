//! The continuous backup against a faulty store. It has a small world of its own, without raft.
//!
//! | check | holds if |
//! |---|---|
//! | restores are exact | each restore, at any time and also of a damaged archive, has the state of one history at the requested moment, or is refused |
//! | the archive catches up | after the faults, one member of each cluster writes, and its newest state can be restored |
//! | the archive is sound | unless objects were damaged, `verify` finds no problem but for a gap whose base was given up |
//! | retention keeps its window | a time in the window that could be restored still can |
//! | damage is named | `verify` names an object that was changed |
mod cluster;
mod faulty_store;
mod history;

use std::path::Path;
use std::sync::Arc;

use quorate_archive::{
    Archive, Catalog, Error, Keys, Replay, ReplayOptions, Scope, Selector, Target, WriterOptions,
    verify,
};
use quorate_disk::{Disk, SimDisk};

use self::cluster::Cluster;
use self::faulty_store::FaultyStore;
use self::history::{History, SETTINGS, State};
use crate::check::Violation;
use crate::coverage::Coverage;
use crate::{Random, Report, RunResult};

/// First seed of this world.
pub const ARCHIVE_SEEDS_FROM: u64 = 2_000_000_000_000;
const STEP_MS: u64 = 500;
/// Largest number of steps after the faults. They outlast the longest pause after a failed base.
const CALM_STEPS_MAX: u64 = 300;
const CLUSTERS_MAX: usize = 3;

type CheckResult = Result<(), Violation>;

struct Run {
    random: Random,
    now_ms: u64,
    store: Arc<FaultyStore>,
    archive: Archive,
    options: WriterOptions,
    /// All have the same cluster id.
    clusters: Vec<Cluster>,
    disk: Arc<dyn Disk>,
    /// Times that could be restored, each with its timeline.
    restorable: Vec<(u64, Selector)>,
}

#[derive(Debug)]
struct Restored {
    /// Index of the last entry.
    index: u64,
    state: State,
    /// Time at which its history ends in the archive.
    end_ms: u64,
}

/// Runs one seed.
pub(crate) fn run_seed(seed: u64) -> Report {
    let mut run = Run::new(seed);
    let ended = run
        .run()
        .map_or_else(RunResult::Violated, |()| RunResult::Clean);
    let objects = run.store.inner.objects().clone();
    let bytes = objects.keys().flat_map(|name| name.bytes());
    Report {
        seed,
        ended,
        digest: bytes.fold(seed, |digest, byte| {
            digest.wrapping_mul(31) ^ u64::from(byte)
        }),
        events: run.now_ms / STEP_MS,
        simulated_ms: run.now_ms,
        committed: run.clusters.iter().map(|c| c.history.last_index()).sum(),
        faults: run.store.faults().count,
        coverage: Coverage::default(),
        lines: Vec::new(),
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::for_purpose(seed, "archive");
        let store = Arc::new(FaultyStore::new(seed));
        let keys = Keys::parse(&[b'1'; 64]).ok().filter(|_| random.one_in(4));
        let options = WriterOptions {
            cluster_id: 7,
            interval_ms: random.choose(&[500, 2_000, 5_000]),
            retention_ms: Some(random.choose(&[0, 10_000, 30_000])).filter(|ms| *ms > 0),
            segment_bytes: random.pick(&[100, 400, 1 << 20]).unwrap_or(1),
            base_log_bytes_min: random.choose(&[2_000, 1 << 30]),
            is_new_history: false,
            settings: SETTINGS,
        };
        Self {
            random,
            now_ms: 0,
            archive: Archive::new(store.clone(), keys),
            store,
            options,
            clusters: Vec::new(),
            disk: Arc::new(SimDisk::new(seed)),
            restorable: Vec::new(),
        }
    }

    fn run(&mut self) -> CheckResult {
        self.add_cluster(History::after(&[]));
        let (forks, fault_one_in) = (self.random.one_in(2), self.random.choose(&[5, 20, 100]));
        for _ in 0..self.random.between(40, 160) {
            if self.random.one_in(15) {
                self.store.faults().one_in = self.random.choose(&[0, 0, 1, 3, 10]);
            }
            if self.random.one_in(8) {
                self.store.deliver_late_put();
            }
            if forks && self.clusters.len() < CLUSTERS_MAX && self.random.one_in(50) {
                let steps = &self.clusters[0].history.steps;
                let shared = self
                    .random
                    .pick(&[0, steps.len() / 2, steps.len(), steps.len()]);
                self.add_cluster(History::after(&steps[..shared.unwrap_or(0)]));
            }
            self.step(fault_one_in);
            if self.random.one_in(20) {
                self.check_random_restore()?;
            }
        }
        self.store.faults().one_in = 0;
        self.step(0);
        self.catch_up()?;
        self.check_window()?;
        self.check_damage()?;
        self.store.faults().deletes_one_in = 3;
        (0..4).try_for_each(|_| self.check_random_restore())
    }

    fn add_cluster(&mut self, mut history: History) {
        if history.steps.is_empty() {
            history.commit_random(&mut self.random, self.now_ms);
        }
        let members = self.random.choose(&[1, 3]);
        (self.clusters).push(Cluster::new(
            history,
            members,
            self.archive.clone(),
            self.options,
        ));
    }

    /// Commits some entries in each cluster, injects a fault one time in `fault_one_in`, and runs the members.
    fn step(&mut self, fault_one_in: u64) {
        self.now_ms += STEP_MS;
        for cluster in &mut self.clusters {
            for _ in 0..self.random.choose(&[0, 0, 0, 1, 1, 4]) {
                cluster.history.commit_random(&mut self.random, self.now_ms);
            }
            if self.random.one_in(fault_one_in) {
                cluster.inject_fault(&mut self.random, self.now_ms);
            }
            cluster.step(&mut self.random, self.now_ms);
        }
    }

    fn catch_up(&mut self) -> CheckResult {
        let end = |cluster: &Cluster| match cluster.writers()[..] {
            [writer] if !writer.is_busy => writer
                .archived
                .filter(|a| a.end.position.index == cluster.history.last_index()),
            _ => None,
        };
        let failed = |text: String| Err(Violation::new("the archive catches up", text));
        for _ in 0..CALM_STEPS_MAX {
            self.now_ms += STEP_MS;
            (self.clusters.iter_mut())
                .for_each(|cluster| cluster.step(&mut self.random, self.now_ms));
        }
        for (number, cluster) in self.clusters.iter().enumerate() {
            let Some(archived) = end(cluster) else {
                return failed(format!("cluster {number}: {:?}", cluster.writers()));
            };
            let selector = Selector {
                timeline: archived.timeline,
                branch: Some(archived.end.position.hash),
            };
            let last = &cluster.history.steps[cluster.history.steps.len() - 1];
            // A copy that has written nothing ends where the history of its original goes on.
            let target = if self.clusters.len() == 1 {
                Target::Latest
            } else {
                Target::Revision(last.state.revision)
            };
            match self.restore(target, Some(selector)) {
                Ok(Restored { state, .. }) if state == last.state || self.clusters.len() > 1 => {}
                Err(Error::Ambiguous(_) | Error::NoTimeline(_)) if self.clusters.len() > 1 => {}
                other => return failed(format!("cluster {number}: {other:?}")),
            }
        }
        Ok(())
    }

    fn restore(&self, target: Target, selector: Option<Selector>) -> Result<Restored, Error> {
        let catalog = Catalog::load(&self.archive)?;
        let plan = catalog.plan(
            &self.archive,
            target,
            Scope {
                selector,
                cluster_id: None,
            },
        )?;
        let replay = Replay::run(&self.archive, &plan, self.replay_options())?;
        Ok(Restored {
            index: replay.index(),
            state: State::of(replay.stores()),
            end_ms: plan.history.end().time_ms,
        })
    }

    fn replay_options(&self) -> ReplayOptions<'_> {
        ReplayOptions {
            disk: &self.disk,
            dir: Path::new("/"),
            // The checks must not depend on the digests, which a member may not know.
            checks_digests: false,
            on_progress: &|_| {},
        }
    }

    fn check_random_restore(&mut self) -> CheckResult {
        let timelines = self.archive.timelines().unwrap_or_default();
        let timeline = self
            .random
            .pick(&timelines)
            .filter(|_| !self.random.one_in(3));
        let selector = timeline.map(|timeline| Selector {
            timeline: timeline.id,
            branch: None,
        });
        let target = match self.random.below(3) {
            0 => Target::Latest,
            1 => Target::Revision(
                self.random
                    .below(self.clusters[0].history.last_index())
                    .cast_signed(),
            ),
            _ => Target::Time(self.now_ms - self.random.below(self.now_ms.min(20_000))),
        };
        let Ok(Restored {
            index,
            state,
            end_ms,
        }) = self.restore(target, selector)
        else {
            return Ok(());
        };
        if let (Target::Time(time_ms), Some(selector)) = (target, selector) {
            self.restorable.extend(
                self.is_inside(time_ms, selector)
                    .then_some((time_ms, selector)),
            );
        }
        let is_exact = |cluster: &Cluster| {
            let step = cluster
                .history
                .step(index)
                .filter(|step| step.state == state);
            step.is_some_and(|step| match target {
                Target::Latest => true,
                Target::Revision(revision) => state.revision == revision,
                Target::Time(time_ms) => {
                    let steps = &cluster.history.steps;
                    let last = steps.iter().rfind(|step| step.time_ms <= time_ms);
                    let is_last = last.is_some_and(|last| last.state.revision == state.revision);
                    step.time_ms <= time_ms && (is_last || time_ms >= end_ms)
                }
            })
        };
        match self.clusters.iter().any(is_exact) {
            true => Ok(()),
            false => Err(Violation::new(
                "restores are exact",
                format!("{target:?} has given entry {index}: {state:?}"),
            )),
        }
    }

    /// Returns true if a time lies between the first and the last moment of a history.
    fn is_inside(&self, time_ms: u64, selector: Selector) -> bool {
        let timelines = Catalog::load(&self.archive).map(|catalog| catalog.timelines);
        let mut histories = timelines.iter().flatten().flat_map(|t| &t.histories);
        histories.any(|h| {
            h.timeline.id == selector.timeline
                && (h.start().time_ms..=h.end().time_ms).contains(&time_ms)
        })
    }

    fn check_window(&self) -> CheckResult {
        let bases = Catalog::load(&self.archive)
            .map(|catalog| catalog.timelines)
            .unwrap_or_default();
        let newest_ms = bases
            .iter()
            .flat_map(|t| &t.bases)
            .map(|base| base.end.time_ms)
            .max();
        let from_ms = self
            .options
            .retention_ms
            .map_or(0, |ms| newest_ms.unwrap_or(0).saturating_sub(ms));
        let is_lost = |(time_ms, selector): &&(u64, Selector)| {
            *time_ms >= from_ms && !self.is_inside(*time_ms, *selector)
        };
        match self.restorable.iter().find(is_lost) {
            Some(lost) => Err(Violation::new(
                "retention keeps its window",
                format!("{lost:?} is gone"),
            )),
            None => Ok(()),
        }
    }

    /// Returns true for entries that were never stored, in a timeline that was left before a base after them was complete.
    fn is_open_gap(&self, error: &Error) -> bool {
        let Error::MissingEntries { timeline, last, .. } = error else {
            return false;
        };
        let writers = self.clusters.iter().flat_map(Cluster::writers);
        let mut written = writers.filter_map(|writer| writer.archived);
        let catalog = Catalog::load(&self.archive).expect("the faults have ended");
        let own = catalog.timelines.iter().filter(|t| t.timeline == *timeline);
        let mut bases = own.flat_map(|t| &t.bases);
        bases.all(|base| base.end.position.index < *last)
            && (self.clusters.len() > 1 || written.all(|a| a.timeline != timeline.id))
    }

    /// Checks that `verify` finds nothing, then changes an object, and checks that it is named.
    fn check_damage(&mut self) -> CheckResult {
        let catalog = Catalog::load(&self.archive)
            .map_err(|e| Violation::new("the archive is sound", e.to_string()))?;
        // The upload of a first base may have been given up, after its segments were stored.
        let timelines = Vec::from_iter(catalog.timelines.iter().filter(|t| !t.bases.is_empty()));
        let problems = |run: &Self| {
            let verified = timelines
                .iter()
                .map(|t| verify(&run.archive, t, run.replay_options()));
            let problems =
                verified.flat_map(|v| v.map_or_else(|error| vec![error], |v| v.problems));
            let problems = problems.filter(|error| !run.is_open_gap(error));
            Vec::from_iter(problems.map(|error| error.to_string()))
        };
        if let [problem, ..] = &problems(self)[..] {
            return Err(Violation::new("the archive is sound", problem.clone()));
        }
        let names = timelines.iter().flat_map(|t| {
            t.segments
                .iter()
                .map(|(s, _)| t.timeline.path(quorate_archive::Name::Segment(*s)))
        });
        let names = Vec::from_iter(names);
        let Some(name) = self.random.pick(&Vec::from_iter(&names)) else {
            return Ok(());
        };
        let mut bytes = self.store.inner.objects()[name].to_vec();
        let at = usize::try_from(self.random.below(bytes.len() as u64)).unwrap_or(0);
        bytes[at] ^= 1 << self.random.below(8);
        self.store
            .inner
            .objects()
            .insert(name.clone(), bytes.into());
        match problems(self).iter().any(|problem| problem.contains(name)) {
            true => Ok(()),
            false => Err(Violation::new(
                "damage is named",
                format!("{name} is not named"),
            )),
        }
    }
}
