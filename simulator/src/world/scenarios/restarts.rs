//! Tests of stops, starts and pauses at rare moments.
use quorate_core::{MemberChange, Request, Submission, Token, backend_path};
use quorate_disk::SimDisk;
use quorate_proto::membershippb::ClusterVersionSetRequest;

use super::faults::uncached_limits;
use super::{Scenario, proposal};
use crate::Random;
use crate::node::{CLUSTER_VERSION, DATA_DIR, EMPTY_DISK, STATE_DIVERGED, peer_url};
use crate::plan::Limits;

/// The start checks that the log has all that was durable. It must not count the entries that the write may have replaced.
#[test]
fn power_may_be_lost_at_any_operation_of_a_stop_that_overwrites_entries() {
    for operations in 0.. {
        let (mut world, old) = Scenario::serving(3, Limits::default());
        world.isolate(old, true, true);
        world.put(old, "lost", "1");
        world.run_ms(1_000);
        // The write outlasts the interval between two looks.
        world.world.machine_mut(old).slowdown = (20, u64::MAX);
        world.heal();
        world.run_until("a conflict", 1_000, |w| w.machine(old).overwritten > 0);
        assert!(world.running(old).is_writing);
        let disk = &world.machine(old).disk;
        disk.power_off_at(disk.operations() + operations);
        world.world.finish_stop(old);
        world.heal_and_check();
        if world.hits("power lost") == 0 {
            return assert!(operations > 2, "the stop writes");
        }
    }
}

#[test]
fn shorter_pause_does_not_end_a_longer_one() {
    let (mut world, _) = Scenario::serving(1, Limits::default());
    let now_ms = world.now_ms();
    let mut random = Random::new(1);
    let until_ms = now_ms + 100_000;
    world.world.machine_mut(1).pause_until(now_ms, until_ms);
    for _ in 0..10 {
        world.world.pause(1, &mut random);
        world.world.stop_clock(1, &mut random);
        world.world.pause_several(&[1], &mut random);
        assert_eq!(world.machine(1).paused_until_ms, until_ms);
    }
    assert!(world.hits("machine and its clock stood still") > 0);
}

/// Nobody could find a difference, so the run must not wait for that.
#[test]
fn member_without_applied_entries_cannot_diverge() {
    for (run_ms, damage) in [(0, None), (3_000, Some(STATE_DIVERGED))] {
        let mut world = Scenario::new(1, 3);
        world.run_ms(run_ms);
        let durable = world.member(1).stores().backend.durable();
        assert_eq!(durable.index > 0, damage.is_some());
        world.kill(1, false, 1);
        world.world.machine_mut(1).damage = Some(STATE_DIVERGED);
        world.run_ms(1);
        assert!(world.world.is_up(1));
        assert_eq!(world.machine(1).damage, damage);
    }
}

#[test]
fn older_member_stops_if_a_higher_version_comes_in_one_batch_with_a_change_of_members() {
    let mut world = Scenario::new(1, 1);
    world.kill(1, false, 1);
    world.world.machine_mut(1).next_version = Some("3.6.0".to_owned());
    world.run_ms(1_000);
    assert_eq!(&*world.member(1).status().cluster_version(), "3.6.0");
    let ver = CLUSTER_VERSION.to_owned();
    let raise = Request::ClusterVersionSet(ClusterVersionSetRequest { ver });
    let change = MemberChange::Add {
        peer_urls: vec![peer_url(2)],
        is_learner: true,
    };
    let add = |token: Token| Submission::ChangeMembers { token, change };
    world.world.submit(1, |token| proposal(token, raise));
    world.world.submit(1, add);
    world.run_ms(1_000);
    assert_eq!(world.hits("older version gave way to the newer one"), 1);
    assert_eq!(world.member(1).status().members().len(), 2);
}

/// It may have forgotten its votes, and a copied state would hide that from the checks of its start.
#[test]
fn member_whose_first_start_on_an_empty_disk_fails_is_not_repaired() {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    world.world.plan.has_repairs = true;
    world.world.plan.has_handshakes = false;
    let emptied = 1 + leader % 3;
    world.isolate(emptied, true, true);
    world
        .world
        .replace_disk(emptied, SimDisk::new(1), EMPTY_DISK);
    world.run_until("its start", 5_000, |w| w.world.is_up(emptied));
    world.kill(emptied, false, 1);
    let disk = &world.machine(emptied).disk;
    let path = backend_path(DATA_DIR.as_ref());
    let mut bytes = disk.peek(&path).unwrap();
    bytes[..8_192].fill(0x55);
    disk.poke(&path, bytes).unwrap();
    world.heal();
    world.run_ms(2_000);
    assert!(world.hits("repair of a new log was refused") > 0);
    assert_eq!(world.hits("member was repaired"), 0);
}

#[test]
fn member_with_a_failed_read_and_a_full_disk_may_be_refused_and_starts_again() {
    let (mut world, leader) = Scenario::serving(3, uncached_limits());
    let number = 1 + leader % 3;
    // Without lineage summaries, a repair must keep the old database.
    world.world.plan.has_repairs = true;
    world.world.plan.has_handshakes = false;
    world.run_ms(2_000);
    world.world.toggle_full_disk(number, &mut Random::new(1));
    world.fail_reads(number);
    world.put(leader, "k", "flushed");
    world.run_until("a refusal", 20_000, |w| {
        w.hits("repair after a failed read found no room") > 0
    });
    world.heal_and_check();
    assert!(world.world.is_ready(number));
}
