//! Tests that run whole clusters. `cargo xtask sim` runs many more.
use quorate_simulator::plan::{FaultKind, Focus, HEALING_SEEDS_FROM, Plan, ShrinkOptions};
use quorate_simulator::{Canary, Report, RunResult, Trace, run_canary_seed, run_seed, shrink};

/// Returns options for runs that are shorter than those of the program, since tests are built without optimization.
fn short_options() -> ShrinkOptions {
    ShrinkOptions {
        length_ms: Some(4_000),
        ..ShrinkOptions::default()
    }
}

fn run(seed: u64) -> Report {
    run_seed(seed, &short_options(), Trace::Off)
}

#[test]
fn same_seed_gives_identical_run() {
    let twice = |seed| {
        let (a, b) = (run(seed), run(seed));
        assert_eq!(
            (a.digest, a.events, a.simulated_ms, a.committed, a.ended),
            (b.digest, b.events, b.simulated_ms, b.committed, b.ended),
            "seed {seed}"
        );
        a.events
    };
    for first in [1, 231, 1_000_001] {
        let events: u64 = (first..first + test_size::pick(1, 20)).map(twice).sum();
        assert!(
            events > test_size::pick(100, 20_000),
            "{events} events from seed {first} on"
        );
    }
}

#[test]
fn different_seeds_give_different_runs() {
    assert_ne!(run(100).digest, run(101).digest);
}

#[test]
fn seeds_pass_all_checks_and_cover_basic_events() {
    let mut coverage = quorate_simulator::coverage::Coverage::default();
    let mut committed = 0;
    let with_many_leases = [5_002_000_000_004];
    for seed in (1_000..1_010)
        .chain(1_000_500..1_000_510)
        .chain(with_many_leases)
    {
        let report = run(seed);
        assert_eq!(
            report.ended,
            RunResult::Clean,
            "seed {seed}: cargo xtask sim --seed {seed} --length-ms 4000"
        );
        coverage.add(&report.coverage);
        committed += report.committed;
    }
    assert!(committed > 1_000, "{committed} entries");
    for name in [
        "power lost",
        "snapshot installed",
        "message lost",
        "put acknowledged",
        "events were trimmed",
        "long write ended",
        "long list was built",
        "follower got entries from the WAL",
        "author was reported",
        "feed read entries from before a snapshot",
        "quiet phase began with watchers behind",
    ] {
        assert!(coverage.count(name) > 0, "{name:?} never happened");
    }
}

#[test]
fn members_heal_themselves_and_pass_all_checks() {
    let mut coverage = quorate_simulator::coverage::Coverage::default();
    for seed in HEALING_SEEDS_FROM..HEALING_SEEDS_FROM + 60 {
        let report = run(seed);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
        coverage.add(&report.coverage);
    }
    for name in [
        "member was repaired",
        "member rejoined under a new id",
        "power lost in a rejoin",
        "twin was refused",
    ] {
        assert!(coverage.count(name) > 0, "{name:?} never happened");
    }
}

#[test]
fn mistakes_of_the_operator_destroy_no_write() {
    let mut coverage = quorate_simulator::coverage::Coverage::default();
    for seed in (quorate_simulator::MISTAKE_SEEDS_FROM..).take(60) {
        let report = run(seed);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
        coverage.add(&report.coverage);
    }
    for name in [
        "start was refused",
        "history was disowned",
        "member rejoined after a mistake",
        "member went on alone after a mistake",
    ] {
        assert!(coverage.count(name) > 0, "{name:?} never happened");
    }
}

#[test]
fn pairs_and_sequences_of_actions_pass_all_checks() {
    use quorate_simulator::{PAIR_SEEDS, PAIR_SEEDS_FROM};
    let pairs = (0..PAIR_SEEDS)
        .step_by(199)
        .map(|number| PAIR_SEEDS_FROM + number);
    let sequences = (0..)
        .map(Focus::seed)
        .filter(|seed| Focus::of_seed(*seed) == Some(Focus::Sequences))
        .take(30);
    let mut coverage = quorate_simulator::coverage::Coverage::default();
    for seed in pairs.chain(sequences) {
        let report = run(seed);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
        coverage.add(&report.coverage);
    }
    for name in [
        "member resumed with its directory",
        "member gave up its lost files",
        "member recorded a new peer URL",
    ] {
        assert!(coverage.count(name) > 0, "{name:?} never happened");
    }
}

#[test]
fn shadow_is_equal_to_its_source_or_says_so() {
    let mut coverage = quorate_simulator::coverage::Coverage::default();
    for seed in (quorate_simulator::SHADOW_SEEDS_FROM..).take(200) {
        let report = run(seed);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
        coverage.add(&report.coverage);
    }
    let names = quorate_simulator::coverage::RARE_NAMES.iter();
    for name in names.filter(|name| name.starts_with("shadow ")) {
        assert!(coverage.count(name) > 0, "{name:?} never happened");
    }
}

#[test]
fn drawn_losses_of_disks_stop_their_members_and_pass_all_checks() {
    let options = ShrinkOptions {
        length_ms: Some(8_000),
        members: Some(3),
        operations: Some(100),
        ..ShrinkOptions::default()
    };
    let cases = [
        (FaultKind::EmptyDisk, "member without its data stopped"),
        (FaultKind::EmptyDisk, "second cluster was created"),
        (FaultKind::OldCopy, "member with an older copy stopped"),
    ];
    for (kind, name) in cases {
        // With few other faults, the cluster can soon spare a member.
        let has_fault = |seed: &u64| {
            let faults = Plan::draw(*seed, &options).faults;
            faults.rate(kind) > 0 && faults.iter().count() <= 6
        };
        let is_reached = |seed| {
            let report = run_seed(seed, &options, Trace::Off);
            assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
            report.coverage.count(name) > 0
        };
        let mut seeds = (1..).filter(has_fault).take(40);
        assert!(seeds.any(is_reached), "{name:?} never happened");
    }
}

#[test]
fn every_canary_is_found_within_twenty_seeds() {
    for lie in Canary::ALL {
        let first = lie.first_seed();
        let options = ShrinkOptions::default();
        let run = |seed, lie| run_canary_seed(seed, lie, &options).ended;
        let is_found = |seed| match run(seed, Some(*lie)) {
            RunResult::Clean => false,
            RunResult::Violated(violation) => {
                assert_eq!(lie.check().unwrap_or(violation.check), violation.check);
                true
            }
        };
        assert!((first..first + 20).any(is_found), "{lie}");
        assert_eq!(run(first, None), RunResult::Clean);
    }
}

#[test]
fn failing_run_is_shrunk_to_smaller_run_with_same_violation() {
    let seed = Canary::Revision.first_seed();
    let check = |options: &ShrinkOptions| match run_canary_seed(
        seed,
        Some(Canary::Revision),
        options,
    )
    .ended
    {
        RunResult::Clean => None,
        RunResult::Violated(violation) => Some(violation.check),
    };
    let whole = ShrinkOptions::default();
    let smallest = shrink(&whole, check).unwrap();
    assert_eq!(check(&smallest), check(&whole));
    assert_eq!(smallest.members, Some(1));
    assert!(smallest.operations.is_some_and(|n| n < 256), "{smallest:?}");
    assert!(
        smallest.length_ms.is_some_and(|ms| ms < 5_000),
        "{smallest:?}"
    );
}
