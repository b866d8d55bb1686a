//! A shadow and its source, in a small world without raft.
//!
//! The link is cut, the shadow crashes between any two actions, and its writes fail. The source compacts, is restored, and drops events.
//!
//! | check | holds if |
//! |---|---|
//! | the copy is exact | at each of its revisions it has the keys of the source, unless that was restored or has dropped an event |
//! | no write overtakes a revocation | it has a revision only with the users and roles that the source had then, or with later ones, until a forced promotion |
//! | equal hashes are right | it has them at each revision at which a comparison has found equal hashes, in any case |
//! | reads are current | a linearizable read gets all revisions that the source had at its arrival |
//! | it stops only for a reason | the source was restored, or has dropped an event |
//! | a stopped shadow keeps its data | it writes and fetches nothing more, also after a restart |
//! | snapshots are paced | a copy that does not become complete waits before its next snapshot |
//! | costly reads take turns | no snapshot or hash begins while another one runs |
//! | a planned promotion loses nothing | keys, leases and users are those of the source |
//! | it follows again | after the faults these and the history are equal, and are compared, or it has stopped |
mod checks;
mod driver;
mod requests;
mod source;
mod store;

use std::collections::{BTreeMap, VecDeque};

use quorate_core::Request;
use quorate_shadow::{Event, Follower, Now, Options, Record, State};
use quorate_snap::ImageReader;

use self::driver::{Watch, Work};
use self::source::{CLUSTER_ID, Source};
use self::store::Store;
use crate::check::Violation;
use crate::coverage::Coverage;
use crate::{Random, Report, RunResult, Trace};

/// First seed of this world.
pub const SHADOW_SEEDS_FROM: u64 = 6_000_000_000_000;
const STEP_MS: u64 = 50;
/// Time after the faults, in milliseconds. It outlasts the longest pause of the follower twice.
const CALM_MS: u64 = 7_500_000;
/// Most characters in a line of the trace.
const LINE_CHARS_MAX: usize = 300;

type CheckResult = Result<(), Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Crash,
    Cut,
    /// The watch fails, as at a change of the leader.
    BrokenWatch,
    /// It sends nothing more, and stays open.
    SilentWatch,
    DroppedEvent,
    Restore,
    /// The member refuses one request, and applies the next.
    Refusal,
    WriteTimeout,
    Promotion,
}

/// A linearizable read that waits, with all that was true at its arrival.
struct Read {
    sent: u64,
    revision: i64,
    restores: u32,
}

struct Run {
    random: Random,
    now_ms: u64,
    /// The faults of this run. Each happens at one of so many occasions.
    faults: BTreeMap<Fault, u64>,
    fault_count: u64,
    delay_ms_max: u64,
    source: Source,
    /// Time of the last request or restore of the source.
    written_ms: u64,
    has_dropped: bool,
    cut_until_ms: u64,
    options: Options,
    follower: Follower,
    stored: Record,
    copy: Store,
    /// Contents that the copy has had at each revision.
    copy_states: BTreeMap<i64, u64>,
    /// Requests that were proposed to the copy, and are not applied yet.
    log: VecDeque<Request>,
    connection: u64,
    watch: Option<Watch>,
    /// Work by its time and its number.
    work: BTreeMap<(u64, u64), Work>,
    scheduled: u64,
    /// The snapshot that may replace the copy.
    accepted: Option<ImageReader>,
    /// Time of the last snapshot, unless the copy has been complete since.
    fetched_ms: Option<u64>,
    read: Option<Read>,
    /// Time of the last request for the promotion.
    promotion_ms: u64,
    /// True once a forced promotion was requested.
    was_forced: bool,
    is_promoted: bool,
    events: u64,
    trace: Trace,
    coverage: Coverage,
}

/// Runs one seed.
pub(crate) fn run_seed(seed: u64, trace: Trace) -> Report {
    let mut run = Run::new(seed, trace);
    let ended = run
        .run()
        .map_or_else(RunResult::Violated, |()| RunResult::Clean);
    Report {
        seed,
        ended,
        digest: run.copy.contents() ^ run.random.number(),
        events: run.events,
        simulated_ms: run.now_ms,
        committed: run.source.store.index(),
        faults: run.fault_count,
        coverage: run.coverage,
        lines: run.trace.lines(),
    }
}

impl Run {
    fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::for_purpose(seed, "shadow");
        let options = Options {
            queue_bytes: random.pick(&[4 << 10, 48 << 10, 1 << 20]).unwrap_or(0),
            spares_leader: false,
            compare_interval_ms: Some(random.choose(&[1_000, 10_000, 60_000])),
            replay_revisions_max: random.choose(&[10, 5_000, 5_000]).cast_signed(),
            logs_in: true,
            has_certificate: false,
            min_ttl_s: 0,
        };
        let all = [
            (Fault::Crash, 150),
            (Fault::Cut, 200),
            (Fault::BrokenWatch, 100),
            (Fault::SilentWatch, 1_000),
            (Fault::DroppedEvent, 40),
            (Fault::Restore, 200),
            (Fault::Refusal, 60),
            (Fault::WriteTimeout, 60),
            (Fault::Promotion, 300),
        ];
        Self {
            faults: all.into_iter().filter(|_| random.one_in(3)).collect(),
            delay_ms_max: random.choose(&[0, 100, 1_000]),
            random,
            now_ms: 0,
            fault_count: 0,
            source: Source::new(),
            written_ms: 0,
            has_dropped: false,
            cut_until_ms: 0,
            options,
            follower: Follower::new(options, Record::default(), Now::default()),
            stored: Record {
                cluster_id: CLUSTER_ID,
                ..Record::default()
            },
            copy: Store::new(None),
            copy_states: BTreeMap::new(),
            log: VecDeque::new(),
            connection: 0,
            watch: None,
            work: BTreeMap::new(),
            scheduled: 0,
            accepted: None,
            fetched_ms: None,
            read: None,
            promotion_ms: 0,
            was_forced: false,
            is_promoted: false,
            events: 0,
            trace,
            coverage: Coverage::default(),
        }
    }

    fn run(&mut self) -> CheckResult {
        for _ in 0..self.random.choose(&[0, 5, 50]) {
            self.source.write(&mut self.random);
        }
        self.install(&self.source.store.snapshot());
        for _ in 0..self.random.between(3, 10) {
            let write_one_in = self.random.choose(&[0, 1, 4, 4, 20]);
            for _ in 0..self.random.between(20, 150) {
                if self.random.one_in(write_one_in) {
                    self.source.write(&mut self.random);
                    self.written_ms = self.now_ms;
                }
                self.inject()?;
                self.step()?;
                if self.is_promoted {
                    return Ok(());
                }
            }
        }
        self.faults.clear();
        let calm_ms = self.now_ms.max(self.cut_until_ms);
        while self.now_ms < calm_ms + CALM_MS
            && (!self.now_ms.is_multiple_of(1_000) || self.check_settled(calm_ms).is_err())
        {
            self.step()?;
        }
        match self.follower.state() {
            State::Stopped if self.source.restores > 0 => {
                self.coverage.hit("shadow found a restore")
            }
            State::Stopped => self.coverage.hit("shadow found a dropped event"),
            _ => {}
        }
        self.check_settled(calm_ms)
    }

    fn step(&mut self) -> CheckResult {
        self.now_ms += STEP_MS;
        self.work()?;
        if self.read.is_some() || !self.random.one_in(10) {
            return self.handle(Event::Tick);
        }
        let revision = self.source.store.revision();
        let restores = self.source.restores;
        self.read = Some(Read {
            sent: self.follower.progress().sent,
            revision,
            restores,
        });
        self.handle(Event::Read)
    }

    /// Injects the faults that can happen at any time.
    fn inject(&mut self) -> CheckResult {
        if self.has_fault(Fault::Cut) {
            self.cut_until_ms = self.now_ms + self.random.choose(&[100, 2_000, 10_000]);
        }
        let is_restored =
            self.has_fault(Fault::Restore) && self.source.back_up_or_restore(self.random.one_in(2));
        if is_restored {
            self.written_ms = self.now_ms;
            self.cut_until_ms = self.now_ms + self.random.choose(&[0, 2_000, 10_000]);
        }
        let is_broken = is_restored || self.has_fault(Fault::BrokenWatch);
        let is_silent = self.has_fault(Fault::SilentWatch);
        if let Some(watch) = &mut self.watch {
            watch.is_silent |= is_silent;
            if is_broken {
                watch.end(
                    self.now_ms + self.random.below(500),
                    Event::Failed("the watch is broken".to_owned()),
                );
            }
        }
        if !self.has_fault(Fault::Promotion) {
            return Ok(());
        }
        self.promotion_ms = self.now_ms;
        let is_forced = self.random.one_in(8);
        self.was_forced |= is_forced;
        self.handle(Event::Promote { is_forced })
    }

    /// Returns true if a fault happens at this occasion.
    fn has_fault(&mut self, fault: Fault) -> bool {
        let happens = self
            .faults
            .get(&fault)
            .is_some_and(|times| self.random.one_in(*times));
        if happens {
            self.fault_count += 1;
            self.note(&format!("fault: {fault:?}"));
        }
        happens
    }

    fn now(&self) -> Now {
        Now {
            ms: self.now_ms,
            unix_ms: self.now_ms,
        }
    }

    fn note(&mut self, text: &str) {
        self.trace.write_line(
            self.now_ms,
            &String::from_iter(text.chars().take(LINE_CHARS_MAX)),
        );
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn write_that_waits_for_permissions_is_kept_for_a_forced_promotion() {
        let mut run = Run::new(1, Trace::Off);
        run.faults.clear();
        run.delay_ms_max = 0;
        run.install(&run.source.store.snapshot());
        let wait = |run: &mut Run| (0..300).for_each(|_| run.step().unwrap());
        wait(&mut run);
        let put = Request::Put(PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        });
        let source = &mut run.source;
        let revision = source
            .store
            .apply(&put)
            .map(|_| source.store.revision())
            .unwrap();
        source.states.insert((revision, source.store.contents()));
        // The event arrives, and the link is cut before the users are checked.
        run.work().unwrap();
        run.cut_until_ms = u64::MAX;
        wait(&mut run);
        assert_eq!(run.follower.state(), State::Disconnected);
        assert_eq!(run.copy.revision(), revision - 1);

        run.handle(Event::Promote { is_forced: true }).unwrap();
        run.work().unwrap();
        assert!(run.is_promoted);
        assert_eq!(run.copy.revision(), revision);
    }
}
