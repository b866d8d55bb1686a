//! The continuous backup against a faulty store. It has a small world of its own, without raft.
//!
//! Members restart, stall, rejoin, are repaired for a wrong state, and get wrong clocks and other keys. The store loses and truncates objects.
//!
//! | check | holds if |
//! |---|---|
//! | green means restorable | when a cluster has reported no trouble for a whole round of checks, the writer's keys restore its newest moment exactly. A name is needed only after notes or objects of another timeline were lost. The writer then reports it, and each listed timeline restores. A green status is right at any time |
//! | restores are exact | each restore, at any time and also of a damaged archive, has the state of one history at the requested moment, or is refused |
//! | a time is the cluster's | each member has the right revision for a time, or refuses |
//! | the archive catches up | after the faults, one member of each cluster writes, and its newest state can be restored |
//! | the archive is sound | unless objects were damaged, `verify` finds no problem but for a gap whose base was given up |
//! | retention keeps its window | a time in the window that could be restored still can, also after one jump of a clock |
//! | damage is named | `verify` names an object that was changed |
//! | damage is no worse than loss | a revision that is restored without a damaged segment is also restored with it |
mod checks;
mod cluster;
mod coverage_hits;
mod faulty_store;
mod history;
mod member;

use std::sync::Arc;

use quorate_archive::{Archive, Checkpoint, Keys, ListingSizes, Selector, WriterOptions};
use quorate_disk::{Disk, SimDisk};

use self::cluster::{Cluster, Fault};
use self::faulty_store::FaultyStore;
use self::history::{ClusterLog, SETTINGS};
use crate::check::Violation;
use crate::coverage::Coverage;
use crate::{Random, Report, RunResult, Trace};

/// First seed of this world.
pub const ARCHIVE_SEEDS_FROM: u64 = 2_000_000_000_000;
const STEP_MS: u64 = 500;
/// Time at the start, which leaves room for clocks that are behind.
const START_MS: u64 = 1_000_000_000;
/// Time after the faults, beside two rounds of checks. It outlasts the longest pause after a failed base.
const CALM_MS: u64 = 150_000;
const CLUSTERS_MAX: usize = 3;

type CheckResult = Result<(), Violation>;

struct Run {
    random: Random,
    now_ms: u64,
    store: Arc<FaultyStore>,
    /// The archive with all keys.
    archive: Archive,
    /// The archive with each key file that a member may get.
    archives: Vec<Archive>,
    options: WriterOptions,
    /// All have the same cluster id.
    clusters: Vec<Cluster>,
    /// The kinds of faults in this run.
    faults: Vec<Fault>,
    loses_objects: bool,
    /// True while a base may have a wrong state that the writer has not heard of.
    may_be_wrong: bool,
    /// Time since which nothing has gone wrong, and the end that was reported once a check was due after that.
    green: (u64, Option<Checkpoint>),
    /// Time of the last restore that such a round has led to.
    restored_ms: u64,
    /// Number of clocks that have jumped ahead.
    jumps: u64,
    disk: Arc<dyn Disk>,
    /// Times that could be restored, each with its timeline.
    restorable: Vec<(u64, Selector)>,
    coverage: Coverage,
}

/// Runs one seed.
pub(crate) fn run_seed(seed: u64, mut trace: Trace) -> Report {
    let mut run = Run::new(seed);
    let ended = run
        .run()
        .map_or_else(RunResult::Violated, |()| RunResult::Clean);
    let objects = run.store.inner.objects().clone();
    for (name, bytes) in &objects {
        trace.write_line(run.now_ms, &format!("{name}: {} bytes", bytes.len()));
    }
    let bytes = objects.keys().flat_map(|name| name.bytes());
    Report {
        seed,
        ended,
        digest: bytes.fold(seed, |digest, byte| {
            digest.wrapping_mul(31) ^ u64::from(byte)
        }),
        events: (run.now_ms - START_MS) / STEP_MS,
        simulated_ms: run.now_ms - START_MS,
        committed: run.clusters.iter().map(|c| c.history.last_index()).sum(),
        faults: run.store.faults().count,
        coverage: run.coverage.clone(),
        lines: trace.lines(),
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::for_purpose(seed, "archive");
        let store = Arc::new(FaultyStore::new(seed));
        let is_encrypted = random.one_in(3);
        let mut size_random = Random::for_purpose(seed, "listings");
        let sizes = ListingSizes {
            page_names: size_random.pick(&[7, 1_000, 1_000]).unwrap_or(1),
            run_segments: size_random.pick(&[1, 3, 1_000]).unwrap_or(1),
        };
        let archive = |digits: &str| {
            let file = String::from_iter(digits.chars().map(|d| d.to_string().repeat(64) + "\n"));
            Archive::new(
                store.clone(),
                Keys::parse(file.as_bytes()).ok().filter(|_| is_encrypted),
            )
            .with_sizes(sizes)
        };
        let options = WriterOptions {
            cluster_id: 7,
            source_id: None,
            has_parted: false,
            member_id: 0,
            interval_ms: random.choose(&[500, 500, 2_000, 5_000]),
            retention_ms: Some(random.choose(&[0, 10_000, 30_000])).filter(|ms| *ms > 0),
            segment_bytes: random.pick(&[100, 400, 1 << 20]).unwrap_or(1),
            base_log_bytes_min: random.choose(&[2_000, 1 << 30]),
            is_new_history: false,
            settings: SETTINGS,
        };
        let mut faults = vec![
            Fault::Restart,
            Fault::LoseLog,
            Fault::BecomeLeader,
            Fault::DeafenAll,
        ];
        let further = [
            Fault::Stall,
            Fault::Rejoin,
            Fault::ClockAhead,
            Fault::ClockBehind,
            Fault::ChangeKeys,
            Fault::Diverge,
        ];
        faults.extend(further.into_iter().filter(|_| random.one_in(2)));
        Self {
            loses_objects: random.one_in(2),
            random,
            now_ms: START_MS,
            archive: archive("12"),
            archives: ["1", "12", "21", "2"].map(archive).into(),
            store,
            options,
            clusters: Vec::new(),
            faults,
            may_be_wrong: false,
            green: (START_MS, None),
            restored_ms: 0,
            jumps: 0,
            disk: Arc::new(SimDisk::new(seed)),
            restorable: Vec::new(),
            coverage: Coverage::default(),
        }
    }

    fn run(&mut self) -> CheckResult {
        self.add_cluster(ClusterLog::after(&[]));
        let forks = self.random.one_in(3);
        let fault_one_in = self.random.choose(&[5, 20, 100]);
        if forks {
            // Only the check of a single cluster finds out when a wrong state has left the archive.
            self.faults.retain(|fault| *fault != Fault::Diverge);
        }
        for _ in 0..self.random.between(40, 160) {
            if self.random.one_in(15) {
                self.store.faults().one_in = self.random.choose(&[0, 0, 0, 1, 3, 10]);
            }
            if self.random.one_in(8) && self.store.deliver_late_put() {
                self.may_be_wrong |= self.faults.contains(&Fault::Diverge);
                self.green = (self.now_ms, None);
            }
            if self.loses_objects && self.random.one_in(2 * fault_one_in) {
                self.store
                    .lose_objects(self.random.choose(&[1, 1, 1, 3, 1_000]));
                self.green = (self.now_ms, None);
            }
            if forks && self.clusters.len() < CLUSTERS_MAX && self.random.one_in(50) {
                let steps = &self.clusters[0].history.steps;
                let shared = self
                    .random
                    .pick(&[0, steps.len() / 2, steps.len(), steps.len()]);
                self.add_cluster(ClusterLog::after(&steps[..shared.unwrap_or(0)]));
            }
            self.step(true, fault_one_in)?;
            if self.random.one_in(20) {
                self.check_status()?;
                self.check_random_restore()?;
                self.check_window()?;
            }
        }
        self.store.faults().one_in = 0;
        self.step(true, 0)?;
        for _ in 0..(CALM_MS + 10 * self.options.check_ms()) / STEP_MS {
            self.step(false, 0)?;
            if self.is_settled() {
                break;
            }
        }
        self.check_caught_up()?;
        self.count_caught_up();
        self.check_window()?;
        self.check_damage()?;
        self.store.faults().deletes_one_in = 3;
        (0..4).try_for_each(|_| self.check_random_restore())
    }

    /// Returns true if the only cluster has archived all, and that has just been checked.
    fn is_settled(&self) -> bool {
        let is_complete = |cluster: &Cluster| {
            cluster
                .sound_writer(self.now_ms)
                .is_some_and(|(writer, archived)| {
                    !writer.report.is_busy
                        && archived.end.position.index == cluster.history.last_index()
                })
        };
        self.restored_ms == self.now_ms && self.clusters.iter().all(is_complete)
    }

    fn add_cluster(&mut self, mut history: ClusterLog) {
        if history.steps.is_empty() {
            history.commit_random(&mut self.random, self.now_ms);
        }
        let members = self.random.choose(&[1, 3]);
        self.clusters.push(Cluster::new(
            history,
            members,
            &self.archives[0],
            self.options,
        ));
    }

    /// Commits some entries in each cluster if it `writes`, injects a fault one time in `fault_one_in`, and runs the members.
    fn step(&mut self, writes: bool, fault_one_in: u64) -> CheckResult {
        self.now_ms += STEP_MS;
        for cluster in &mut self.clusters {
            for _ in 0..self.random.choose(&[0, 0, 0, 1, 1, 4]) * u64::from(writes) {
                cluster.history.commit_random(&mut self.random, self.now_ms);
            }
            if self.random.one_in(fault_one_in)
                && let Some(fault) = self.random.pick(&self.faults)
            {
                cluster.inject(fault, &self.archives, &mut self.random, self.now_ms);
                self.jumps += u64::from(fault == Fault::ClockAhead);
                self.may_be_wrong |= fault == Fault::Diverge;
                self.green = (self.now_ms, None);
            }
            cluster.step(&mut self.random, self.now_ms);
        }
        self.check_green()?;
        match writes {
            true => self.check_member_times(),
            false => Ok(()),
        }
    }
}
