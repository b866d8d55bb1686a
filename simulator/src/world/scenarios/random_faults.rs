//! Clusters under load with random faults, from many seeds.
use quorate_core::{ApplyResult, Request, SubmitResult};
use quorate_proto::etcdserverpb as pb;

use super::{Scenario, draw_faults};
use crate::Random;
use crate::plan::{FaultKind, Limits};

/// Runs a cluster under load with faults drawn from a seed, and checks it at the end.
fn run_with_faults(seed: u64, count: u64, ms: u64) -> Scenario {
    let mut random = Random::new(seed);
    let (faults, sync_ms) = draw_faults(&mut random);
    let faults = faults
        .with_any(&mut random, FaultKind::Cut, &[2_400, 900])
        .with_any(&mut random, FaultKind::OneWay, &[2_400, 900])
        .with_any(&mut random, FaultKind::Kill, &[3_000, 1_200])
        .with_any(&mut random, FaultKind::Power, &[3_000, 1_200]);
    let limits = Limits {
        sync_ms,
        snapshot_count: 10 + random.below(60),
        catchup_entries: 1 + random.below(20),
        ..Limits::default()
    };
    let mut world = Scenario::with(random.number(), count, faults, limits);
    let end_ms = world.now_ms() + ms;
    let mut number = 0;
    while world.now_ms() < end_ms {
        let step = 1 + random.below(15);
        world.run_ms(step);
        let alive = world.alive();
        if alive.is_empty() {
            continue;
        }
        let id = alive[usize::try_from(random.below(alive.len() as u64)).unwrap()];
        number += 1;
        match random.below(12) {
            0..7 => {
                world.put(id, &format!("k{}", random.below(20)), &number.to_string());
            }
            7..10 => {
                world.read(id);
            }
            10 if random.one_in(10) => {
                let revision = world.oracle.newest_revision() - 10;
                let physical = random.one_in(2);
                let compact = pb::CompactionRequest { revision, physical };
                world.propose(id, Request::Compaction(compact));
            }
            _ => {
                let ttl = 1 + i64::try_from(random.below(3)).unwrap();
                let grant = pb::LeaseGrantRequest { id: number, ttl };
                world.propose(id, Request::LeaseGrant(grant));
            }
        }
    }
    world.heal_and_check();
    world
}

#[test]
fn faults_c1_c3_n1_n2_n3_acknowledged_writes_survive_random_faults() {
    let mut writes = 0;
    let mut reads = 0;
    let mut installs = 0;
    for seed in 0..test_size::pick(6, 120) {
        let world = run_with_faults(seed, 3, 3_000);
        writes += world.oracle.write_count();
        reads += world.oracle.reads;
        installs += world.installs();
    }
    println!("{writes} writes, {reads} reads, {installs} snapshots installed");
    assert!(
        writes > test_size::pick(200, 10_000)
            && reads > test_size::pick(20, 1_000)
            && installs > test_size::pick(0, 20),
        "the runs do something"
    );
}

#[test]
fn five_members_lose_no_write_under_random_faults() {
    for seed in 1_000..test_size::pick(1_002, 1_020) {
        run_with_faults(seed, 5, 3_000);
    }
}

#[test]
fn one_and_two_members_lose_no_write_under_random_faults() {
    for seed in 2_000..2_020 {
        run_with_faults(seed, 1 + seed % 2, 2_000);
    }
}

#[test]
fn same_seed_gives_identical_run() {
    for seed in [3, 7, 11] {
        let a = run_with_faults(seed, 3, 2_000);
        let b = run_with_faults(seed, 3, 2_000);
        assert_eq!(
            (a.world.digest(), a.now_ms(), a.oracle.newest_revision()),
            (b.world.digest(), b.now_ms(), b.oracle.newest_revision())
        );
    }
}

#[test]
fn every_member_serves_writes_and_reads_after_election() {
    let mut world = Scenario::new(1, 3);
    world.wait_for_leader();
    world.run_ms(200);
    for id in 1..=3 {
        let token = world.put(id, &format!("k{id}"), "v");
        let outcome = world.wait(token, 500);
        assert!(
            matches!(outcome, SubmitResult::Applied(ApplyResult::Put(_))),
            "{outcome:?}"
        );
        let token = world.read(id);
        assert!(matches!(world.wait(token, 500), SubmitResult::ReadReady));
    }
    let status = world.member(2).status();
    assert_eq!(&*status.cluster_version(), "3.7.0");
    assert_eq!(
        status
            .members()
            .iter()
            .filter(|m| !m.name.is_empty())
            .count(),
        3
    );
    assert!(!status.reads_are_linearizable(), "nobody is alone");
    world.heal_and_check();
}
