//! Tests of the states that the last phases of a run must wait for or accept.
use quorate_core::{Request, Submission};
use quorate_mvcc::WatchCreate;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::Scenario;
use super::faults::uncached_limits;
use super::leases::with_dropped_revocation;
use crate::check::{can_be_read, check_leaks};
use crate::client::MixedWorkload;
use crate::node::REVISION_BUMP;
use crate::plan::Limits;
use crate::run::{LEASE_EXPIRY_DELAY_MS_MAX, Run};

/// Returns a run of the world with clients that send nothing.
fn run_of<'a>(world: &'a mut Scenario, clients: &'a mut MixedWorkload) -> Run<'a> {
    Run {
        world: &mut world.world,
        workload: clients,
    }
}

/// Grants leases of one second.
fn grant_leases(world: &mut Scenario, leader: u64, count: i64) {
    for id in 1..=count {
        world.propose(
            leader,
            Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 1 }),
        );
    }
}

/// Asserts that a run waits for leases of one second, although they end later than is usually allowed.
#[track_caller]
fn assert_waits_for_late_leases(mut world: Scenario) {
    let mut clients = MixedWorkload::new(&world.world.plan);
    let begun_ms = world.now_ms();
    // Any event makes the clients read the log.
    world.world.put_as_operator(1);
    let mut run = run_of(&mut world, &mut clients);
    run.run_ms(300).unwrap();
    assert_eq!(run.wait_leases_expired(), Ok(()));
    let took_ms = world.now_ms() - begun_ms - 300;
    assert!(took_ms > 1_000 + LEASE_EXPIRY_DELAY_MS_MAX, "{took_ms} ms");
}

#[test]
fn run_waits_for_expiries_that_a_new_leader_has_spread() {
    let limits = Limits {
        revokes_per_second: 4,
        ..Limits::default()
    };
    let (mut world, leader) = Scenario::serving(3, limits);
    grant_leases(&mut world, leader, 30);
    world.run_ms(100);
    let target = MemberId(1 + leader % 3);
    world.submit_request(leader, |token| Submission::MoveLeader { token, target });
    world.run_ms(100);
    assert_waits_for_late_leases(world);
}

#[test]
fn run_waits_for_many_revocations_in_small_batches() {
    let mut limits = Limits {
        tick_ms: 100,
        ..Limits::default()
    };
    limits.thresholds.revokes = 2;
    let (mut world, leader) = Scenario::serving(3, limits);
    grant_leases(&mut world, leader, 200);
    world.set_sync_ms(80);
    assert_waits_for_late_leases(world);
}

#[test]
fn run_waits_until_a_dropped_revocation_is_repeated() {
    assert_waits_for_late_leases(with_dropped_revocation().0);
}

#[test]
fn run_waits_for_a_backlog_that_takes_longer_than_a_write_may() {
    let mut limits = Limits {
        tick_ms: 100,
        batch_bytes: 256,
        snapshot_count: 10_000,
        ..Limits::default()
    };
    limits.thresholds.inflight_messages = 1;
    let (mut world, leader) = Scenario::serving(2, limits);
    world.set_sync_ms(400);
    for _ in 0..1_000 {
        world.put(leader, "k", &"v".repeat(300));
    }
    let mut clients = MixedWorkload::new(&world.world.plan);
    let begun_ms = world.now_ms();
    let mut run = run_of(&mut world, &mut clients);
    assert_eq!(run.converge("after the writes"), Ok(()));
    let took_ms = run.world.now_ms() - begun_ms;
    assert!(took_ms > run.timeout_ms(), "{took_ms} ms");
}

#[test]
fn run_waits_until_a_member_that_cannot_be_read_has_restarted() {
    let limits = Limits {
        flush_ms: 1_000,
        ..uncached_limits()
    };
    let (mut world, _) = Scenario::serving(1, limits);
    world.run_ms(3_000);
    // The next flush is far away after this one, so the member still serves a write.
    let durable = |w: &Scenario| w.member(1).stores().backend.durable().index;
    let before = durable(&world);
    world.put(1, "k", "flushed");
    world.run_until("a flush", 3_000, |w| durable(w) > before);
    let epoch = world.machine(1).epoch;
    world.fail_reads(1);
    let mut clients = MixedWorkload::new(&world.world.plan);
    assert_eq!(
        run_of(&mut world, &mut clients).converge("after the faults"),
        Ok(())
    );
    assert!(can_be_read(&world.world) && world.machine(1).epoch > epoch);
}

#[test]
fn compaction_with_one_row_per_step_ends_in_time_after_the_faults() {
    let limits = Limits {
        compaction_rows: 1,
        ..Limits::default()
    };
    let (mut world, _) = Scenario::serving(1, limits);
    for _ in 0..200 {
        world.put(1, "k", "v");
    }
    world.run_ms(2_000);
    // One event for each row would take about 100 s.
    world.end_faults();
    world.set_sync_ms(500);
    world.propose(
        1,
        Request::Compaction(pb::CompactionRequest {
            revision: 200,
            physical: false,
        }),
    );
    world.run_until("the end of the compaction", 10_000, |w| {
        w.hits("compaction ended") > 0
    });
    assert!(world.hits("long compaction was hurried after the faults") > 0);
}

#[test]
fn run_waits_until_watchers_of_a_closed_stream_are_dropped() {
    let (mut world, _) = Scenario::serving(1, Limits::default());
    world.run_ms(3_000);
    let hub = world.world.hub(1).unwrap();
    let stream = hub.open_stream(0);
    for _ in 0..500 {
        hub.create(stream, WatchCreate::default());
    }
    hub.close_stream(stream);
    world.world.schedule_watches(1);
    assert!(check_leaks(&world.world).is_err());
    assert!(!world.world.is_idle());
    let mut clients = MixedWorkload::new(&world.world.plan);
    run_of(&mut world, &mut clients).wait_agreement().unwrap();
}

/// Each power loss during a removal leaves one more file. A start with a lower limit leaves the same.
#[test]
fn old_snapshot_files_may_stay_until_the_next_one_is_saved() {
    let limits = Limits {
        snapshot_count: 5,
        snapshots_kept: 10,
        small_flush_ms: 0,
        ..Limits::default()
    };
    let (mut world, _) = Scenario::serving(1, limits);
    let snapshots = |w: &Scenario| {
        let (names, _) = w.machine(1).files();
        names.iter().filter(|name| name.ends_with(".snap")).count()
    };
    while snapshots(&world) < 6 {
        world.put_until_acknowledged("k", "v");
    }
    assert!(check_leaks(&world.world).is_err());
    world.world.machine_mut(1).limits.snapshots_kept = 3;
    world.kill(1, false, 1);
    world.run_ms(1_000);
    assert_eq!((snapshots(&world), check_leaks(&world.world)), (6, Ok(())));
    for _ in 0..6 {
        world.put_until_acknowledged("k", "v");
    }
    assert_eq!(snapshots(&world), 3);
}

#[test]
fn snapshot_replaces_a_longer_log_that_disagrees_and_its_segments_may_stay() {
    let limits = Limits {
        segment_bytes: 64 << 10,
        ..Limits::default()
    };
    let (mut world, old) = Scenario::serving(3, limits);
    world.isolate(old, true, true);
    for _ in 0..600 {
        world.put(old, "lost", "v");
    }
    let last = world.member(old).status().appended();
    world.run_ms(1_000);
    let new = world.wait_for_leader();
    for _ in 0..300 {
        world.put(new, "k", "v");
        world.run_ms(4);
    }
    world.heal();
    world.run_until("an install", 5_000, |w| w.installs() > 0);
    assert!(world.member(old).status().appended() < last);
    assert!(world.machine(old).log.range(last..).next().is_none());
    // These fill further segments, which are not released before the first one.
    for _ in 0..100 {
        world.put_until_acknowledged("k", &"v".repeat(4_000));
    }
    world.heal_and_check();
    world.run_ms(6_000);
    assert_eq!(check_leaks(&world.world), Ok(()));
    assert_eq!(
        std::mem::take(&mut world.world.machine_mut(old).overwritten),
        last
    );
    let kept = check_leaks(&world.world).unwrap_err();
    assert!(kept.text.contains("segments of before"), "{kept}");
}

/// Its revisions are counted from 0, though an empty store is at revision 1.
#[test]
fn backup_without_any_revision_is_restored_with_raised_revisions() {
    let mut world = Scenario::new(1, 1);
    world.run_ms(1_000);
    assert_eq!(world.world.reader(1).unwrap().current_revision(), 1);
    let now_ms = world.now_ms();
    let machine = world.world.machine_mut(1);
    assert_eq!(
        machine.check_restored_backup(now_ms, 1, Some(REVISION_BUMP)),
        Ok(())
    );
}

/// A lease may expire after the members have agreed, and the restored store can only be read at its newest revision.
#[test]
fn backup_with_raised_revisions_is_compared_after_a_later_write() {
    let (mut world, _) = Scenario::serving(1, Limits::default());
    let agreed = world.oracle.newest_revision();
    world.put_until_acknowledged("k", "later");
    let now_ms = world.now_ms();
    let machine = world.world.machine_mut(1);
    assert_eq!(
        machine.check_restored_backup(now_ms, agreed, Some(REVISION_BUMP)),
        Ok(())
    );
}
