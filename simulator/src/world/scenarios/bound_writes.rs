//! Tests of writes that are proposed again after a change of leader. The election timeout is 100 ms.
use quorate_core::{Error, SubmitResult};

use super::Scenario;
use crate::plan::Limits;

const ELECTION_MS: u64 = 100;

/// Returns a cluster of three, its leader and a follower.
fn cluster() -> (Scenario, u64, u64) {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    world.run_ms(ELECTION_MS);
    (world, leader, 1 + leader % 3)
}

fn revision(world: &Scenario, number: u64) -> i64 {
    world.member(number).stores().kv.current_revision()
}

#[track_caller]
fn assert_applied(world: &mut Scenario, put: u64, limit_ms: u64) {
    let result = world.wait(put, limit_ms);
    assert!(matches!(result, SubmitResult::Applied(_)), "{result:?}");
}

#[test]
fn write_that_is_lost_with_the_leader_succeeds_after_one_election() {
    for loses_power in [false, true] {
        let (mut world, old, follower) = cluster();
        world.world.plan.has_refusals = true;
        let put = world.put(follower, "lost", "1");
        world.kill(old, loses_power, 10 * ELECTION_MS);
        assert_applied(&mut world, put, 2 * ELECTION_MS);
        world.heal_and_check();
    }
}

#[test]
fn paused_leader_does_not_pass_on_a_write_that_was_proposed_again() {
    let (mut world, old, follower) = cluster();
    let before = revision(&world, follower);
    world.world.pause_for(old, 5 * ELECTION_MS, None, 0);
    let put = world.put(follower, "once", "1");
    assert_applied(&mut world, put, 2 * ELECTION_MS);
    world.run_ms(10 * ELECTION_MS);
    assert_eq!(revision(&world, old), before + 1);
}

#[test]
fn write_that_the_next_leader_has_is_not_proposed_again() {
    let (mut world, old, follower) = cluster();
    let before = revision(&world, old);
    let appended = world.member(old).status().appended();
    let put = world.put(follower, "once", "1");
    while world.member(old).status().appended() == appended {
        world.run_ms(1);
    }
    // The leader's appends are on their way, and it hears no response.
    world.isolate(old, false, true);
    assert_applied(&mut world, put, 10 * ELECTION_MS);
    assert_ne!(world.leader(), Some(old));
    world.run_ms(5 * ELECTION_MS);
    assert_eq!(revision(&world, follower), before + 1);
}

#[test]
fn former_leader_proposes_its_overwritten_write_again() {
    let (mut world, old, follower) = cluster();
    let before = revision(&world, old);
    world.isolate(old, true, true);
    let put = world.put(old, "once", "1");
    world.run_ms(5 * ELECTION_MS);
    world.heal();
    assert_applied(&mut world, put, 3 * ELECTION_MS);
    world.run_ms(ELECTION_MS);
    assert_eq!(revision(&world, follower), before + 1);
}

#[test]
fn write_that_a_snapshot_may_contain_waits_for_its_timeout() {
    let (mut world, old, follower) = cluster();
    let before = revision(&world, old);
    world.isolate(follower, false, true);
    let put = world.put(follower, "once", "1");
    for i in 0..300 {
        world.put(old, "k", &i.to_string());
        world.run_ms(4);
    }
    world.heal();
    world.run_until("an install", 10 * ELECTION_MS, |w| w.installs() > 0);
    world.kill(old, true, 10 * ELECTION_MS);
    world.run_until("another leader", 5 * ELECTION_MS, |w| w.leader().is_some());
    assert!(world.answered_error(put).is_none(), "it still waits");
    let result = world.wait(put, 100 * ELECTION_MS);
    use Error::{Timeout, TimeoutConnectionLost, TimeoutLeaderFail};
    assert!(matches!(
        result,
        SubmitResult::Failed(Timeout | TimeoutLeaderFail | TimeoutConnectionLost)
    ));
    assert_eq!(revision(&world, follower), before + 301);
}
