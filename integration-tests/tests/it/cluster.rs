//! Clusters under load with faults. The definition of each scenario names its rows of the fault catalogue.
//!
//! Continuous integration runs some scenarios for a short time. `cargo xtask chaos` runs all of them, or drawn runs, for any time. If a real etcd
//! is available, the same runs check the harness and the checker themselves, and mixed clusters are tested too.
#![expect(clippy::print_stdout, reason = "figures are shown")]

use std::time::Duration;

use quorate_integration_tests::checker::{Corruption, check};
use quorate_integration_tests::cluster::{
    ChaosOptions, DrawnOptions, Procedure, Programs, RecordedRun, Report, Scenario, Settings,
    overload, record, run, run_drawn,
};
use quorate_integration_tests::{Binary, skip};

use crate::launch::quorate;
use crate::machine::lock_machine;
use crate::tls::Secured;

/// Duration of the faults per scenario.
const SCENARIO_TIME: Duration = Duration::from_secs(8);
/// Scenarios that every run of continuous integration has.
const MAIN_SCENARIOS: &[&str] = &["kill-all", "kill-leader", "isolate", "snapshot", "replace"];
/// Further scenarios for clusters of three members. The next list is for clusters of five.
const SCENARIOS_OF_THREE: &[&str] = &[
    "calm",
    "kill",
    "pause",
    "rolling-restart",
    "cut-one-link",
    "one-way",
    "swallow",
    "reset",
    "flip",
    "flip-snapshot",
    "delay",
    "loss",
    "slow-disk",
    "disk-full",
    "rot",
    "rejoin",
    "snapshot-storm",
    "transfer",
    "learner",
    "lose",
];
const SCENARIOS_OF_FIVE: &[&str] = &["kill", "isolate", "one-way", "snapshot"];

fn options(binaries: Vec<Binary>, members: usize, time: Duration) -> ChaosOptions {
    ChaosOptions {
        binaries,
        members,
        seed: 2_026,
        time,
        lie: None,
        asks_doctor: false,
    }
}

/// Runs scenarios one after the other and prints their reports.
fn run_each(options: &ChaosOptions, scenarios: impl Iterator<Item = &'static Scenario>) {
    let _machine_lock = lock_machine();
    for scenario in test_size::sample(20, scenarios) {
        if let Some(obstacle) = scenario.disk.missing_requirement() {
            skip(&format!("{}: {obstacle}", scenario.name)).unwrap();
            continue;
        }
        let report: Report = run(options, scenario).unwrap_or_else(|failure| {
            panic!("{} with seed {}: {failure}", scenario.name, options.seed)
        });
        println!("{report}");
        assert!(
            report.verdict.acknowledged > 20,
            "hardly anything was written"
        );
    }
}

#[test]
fn doctor_names_each_planted_fault_and_none_afterwards() {
    let options = ChaosOptions {
        asks_doctor: true,
        ..options(vec![quorate()], 3, Duration::ZERO)
    };
    run_each(&options, scenarios_named(&["kill", "cut-one-link"]));
}

fn scenarios_named(names: &[&str]) -> impl Iterator<Item = &'static Scenario> {
    names.iter().map(|name| Scenario::named(name).unwrap())
}

#[test]
fn three_members_keep_guarantees_under_the_main_faults() {
    run_each(
        &options(vec![quorate()], 3, SCENARIO_TIME),
        scenarios_named(MAIN_SCENARIOS),
    );
}

#[test]
fn cluster_with_everything_on_keeps_guarantees_under_drawn_faults() {
    let _machine_lock = lock_machine();
    let programs = Programs::of_environment().unwrap();
    if !programs.has_proxies {
        // A run with etcd forbids skips, and needs no proxy.
        drop(skip("the proxy: QUORATE_REVERSE_PROXIES is not set"));
    }
    let options = DrawnOptions {
        settings: Settings::everything(&programs),
        procedures: vec![Procedure::Undo, Procedure::LoseDisk],
        seed: 1,
    };
    let report = run_drawn(&options, &Default::default()).unwrap();
    println!("{report}");
    assert!(report.findings.is_empty(), "{report}");
    assert!(
        report.faults > 0 && report.acknowledged > 100 && report.restores > 0,
        "{report}"
    );
}

#[test]
fn three_members_keep_guarantees_under_faults() {
    run_each(
        &options(vec![quorate()], 3, SCENARIO_TIME),
        scenarios_named(SCENARIOS_OF_THREE),
    );
}

#[test]
fn overload_with_a_killed_leader_loses_no_lease_and_no_acknowledged_write() {
    let _machine_lock = lock_machine();
    let options = options(vec![quorate()], 3, Duration::from_secs(1));
    let report = overload(&options, 4).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{report}");
    assert!(report.kills > 0 && report.acknowledged > 0);
}

#[test]
fn five_members_keep_guarantees_under_faults() {
    run_each(
        &options(vec![quorate()], 5, SCENARIO_TIME),
        scenarios_named(SCENARIOS_OF_FIVE),
    );
}

#[test]
fn three_members_keep_guarantees_over_tls() {
    let secured = Secured::new();
    run_each(
        &options(vec![secured.quorate()], 3, SCENARIO_TIME),
        scenarios_named(&["flip", "snapshot"]),
    );
}

#[test]
#[ignore = "needs a real etcd"]
fn mixed_clusters_keep_guarantees_and_migrate_over_tls() {
    let etcd = Binary::etcd().unwrap();
    let secured = Secured::new();
    let etcd = etcd.with_tls(&secured.server);
    let quorate = secured.quorate();
    for binaries in [[&etcd, &etcd, &quorate], [&etcd, &quorate, &quorate]] {
        run_each(
            &options(binaries.map(Binary::clone).to_vec(), 3, SCENARIO_TIME),
            scenarios_named(&["kill", "snapshot", "replace"]),
        );
    }
    run_each(
        &options(vec![etcd, quorate], 3, SCENARIO_TIME),
        scenarios_named(&["migrate"]),
    );
}

#[test]
#[ignore = "needs a real etcd"]
fn members_heal_under_a_leader_of_etcd() {
    let binaries = vec![quorate(), quorate(), Binary::etcd().unwrap()];
    run_each(
        &options(binaries, 3, SCENARIO_TIME),
        scenarios_named(&["rot", "rejoin"]),
    );
}

#[test]
#[ignore = "needs a real etcd"]
fn two_etcd_and_one_quorate_member_keep_guarantees_under_faults() {
    let etcd = Binary::etcd().unwrap();
    let binaries = vec![etcd.clone(), etcd, quorate()];
    run_each(&options(binaries, 3, SCENARIO_TIME), scenarios_named(MIXED));
}

#[test]
#[ignore = "needs a real etcd"]
fn one_etcd_and_two_quorate_members_keep_guarantees_under_faults() {
    let etcd = Binary::etcd().unwrap();
    let binaries = vec![etcd, quorate(), quorate()];
    run_each(&options(binaries, 3, SCENARIO_TIME), scenarios_named(MIXED));
}

const MIXED: &[&str] = &[
    "calm",
    "kill",
    "sides",
    "isolate",
    "snapshot",
    "snapshot-storm",
    "transfer",
    "learner",
    "replace",
    "rolling-restart",
    "swallow",
    "change-in-storm",
];

#[test]
#[ignore = "needs a real etcd"]
fn cluster_migrates_from_etcd_to_quorate_and_back_under_load() {
    let etcd = Binary::etcd().unwrap();
    run_each(
        &options(vec![etcd, quorate()], 3, SCENARIO_TIME),
        scenarios_named(&["migrate"]),
    );
}

#[test]
#[ignore = "needs a real etcd"]
fn real_etcd_keeps_guarantees_and_corrupted_recordings_are_detected() {
    let etcd = Binary::etcd().unwrap();
    let options = options(vec![etcd], 3, SCENARIO_TIME);
    run_each(
        &options,
        scenarios_named(&["isolate", "snapshot", "learner"]),
    );
    let recorded: RecordedRun = record(&options, Scenario::named("kill-leader").unwrap()).unwrap();
    println!("{}", recorded.check().unwrap());
    for corruption in Corruption::ALL {
        let mut recording = recorded.recording.clone();
        if corruption.apply(&mut recording) {
            assert!(
                check(&recording).violation_count > 0,
                "{corruption:?} is believed"
            );
        } else {
            // It depends on chance whether a lease expires during a run.
            assert_eq!(
                corruption,
                Corruption::EarlyEnd,
                "there is nothing to lie about"
            );
        }
    }
}
