//! Tests of early elections, of leader priorities and of full disks. The election timeout is 100 ms.
use std::collections::BTreeMap;

use quorate_core::{Error, Member, Request, Submission, SubmitResult};
use quorate_proto::etcdserverpb::LeaseGrantRequest;
use quorate_proto::{LeaseId, MemberId};

use super::Scenario;

const ELECTION_MS: u64 = 100;
const TICK_MS: u64 = 10;
const NEVER_MS: u64 = 1_000_000;

fn cluster(seed: u64, count: u64) -> (Scenario, u64) {
    let mut world = Scenario::new(seed, count);
    world.world.plan.has_refusals = true;
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "v");
    world.run_ms(100);
    (world, leader)
}

/// Gives the members their priorities. One that is not listed behaves like a member of etcd.
fn set_priorities(world: &mut Scenario, priorities: &[(u64, i64)]) {
    for &(number, own) in priorities {
        let others = priorities.iter().filter(|(other, _)| *other != number);
        let others: BTreeMap<_, _> = others.map(|&(n, told)| (MemberId(n), told)).collect();
        world.call(number, |member| member.set_leader_priorities(own, others));
    }
}

#[test]
fn killed_leader_is_replaced_in_one_term_long_before_the_election_timeout() {
    for (seed, count) in (0..20).flat_map(|seed| [(seed, 3), (seed, 5)]) {
        let (mut world, old) = cluster(seed, count);
        let term = world.member(old).status().term();
        world.put(old, "uneven", "logs");
        world.run_ms(seed % 4);
        world.kill(old, false, NEVER_MS);
        world.run_ms(ELECTION_MS / 2);
        let new = world.leader().map(|new| world.member(new).status().term());
        assert_eq!(new, Some(term + 1), "seed {seed}, {count} members");
    }
}

#[test]
fn silent_leader_is_replaced_in_one_term_right_after_the_election_timeout() {
    for (seed, count) in (0..20).flat_map(|seed| [(seed, 3), (seed, 5)]) {
        let (mut world, old) = cluster(seed, count);
        let term = world.member(old).status().term();
        world.put(old, "uneven", "logs");
        world.run_ms(seed % 4);
        world.isolate(old, true, true);
        // The last heartbeat may be a tick old.
        world.run_ms(ELECTION_MS - TICK_MS - 1);
        assert!(
            world
                .members()
                .all(|m| m.status().leader() == MemberId(old))
        );
        world.run_ms(ELECTION_MS / 2);
        let new = world.leader().map(|new| world.member(new).status().term());
        assert_eq!(new, Some(term + 1), "seed {seed}, {count} members");
    }
}

#[test]
fn unbound_calls_that_were_lost_with_the_leader_end_with_the_first_entry_of_the_next() {
    for loses_power in [false, true] {
        let (mut world, old) = cluster(1, 3);
        world.call(1 + old % 3, |member| member.set_binding_peers([].into()));
        let follower = 1 + old % 3;
        let lost = world.put(follower, "lost", "1");
        let read = world.read(follower);
        world.kill(old, loses_power, NEVER_MS);
        world.run_until("no leader", 3 * ELECTION_MS, |w| {
            w.member(follower).status().leader() != MemberId(old)
        });
        let waiting = world.put(follower, "waiting", "1");
        assert!(matches!(
            world.wait(waiting, 5 * ELECTION_MS),
            SubmitResult::Applied(_)
        ));
        // A silent leader may be paused, and pass the write on later.
        let has_failed = matches!(world.answered_error(lost), Some(Error::TimeoutLeaderFail));
        assert_eq!(has_failed, !loses_power);
        assert!(matches!(
            world.wait(read, ELECTION_MS),
            SubmitResult::ReadReady
        ));
    }
}

#[test]
fn follower_that_is_refused_alone_neither_unseats_the_leader_nor_fails_a_call() {
    let (mut world, leader) = cluster(2, 3);
    let follower = 1 + leader % 3;
    let term = world.member(leader).status().term();
    for _ in 0..50 {
        let put = world.put(follower, "k", "v");
        world.call(follower, |member| member.handle_peer_gone(MemberId(leader)));
        assert!(matches!(
            world.wait(put, ELECTION_MS),
            SubmitResult::Applied(_)
        ));
    }
    assert!(world.members().all(|member| member.status().term() == term));
}

/// Seed 1000584.
#[test]
fn leader_that_is_cut_off_by_refusals_renews_no_lease() {
    let (mut world, old) = cluster(7, 3);
    let grant = world.propose(
        old,
        Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 1 }),
    );
    world.wait(grant, ELECTION_MS);
    world.isolate(old, true, true);
    world.world.refuse_connections(old);
    world.run_ms(ELECTION_MS / 2);
    assert!(world.member(old).leads() && world.leader() != Some(old));
    let id = LeaseId(1);
    let renewal = world.submit_request(old, |token| Submission::LeaseRenew { token, id });
    assert!(matches!(
        world.wait(renewal, 100 * ELECTION_MS),
        SubmitResult::Failed(_)
    ));
}

#[test]
fn preferred_member_leads_once_it_has_been_healthy_and_not_after_a_move_by_hand() {
    let (mut world, first) = cluster(3, 3);
    let preferred = 1 + first % 3;
    let other = 1 + (first + 1) % 3;
    let priorities = [(first, 0), (preferred, 5), (other, 0)];
    set_priorities(&mut world, &priorities);
    world.run_ms(25 * ELECTION_MS);
    assert_eq!(world.leader(), Some(first));
    world.run_ms(10 * ELECTION_MS);
    assert_eq!(world.leader(), Some(preferred));

    let target = MemberId(other);
    world.submit_request(preferred, |token| Submission::MoveLeader { token, target });
    world.run_ms(200 * ELECTION_MS);
    assert_eq!(world.leader(), Some(other));
    world.kill(preferred, false, ELECTION_MS);
    world.run_ms(2 * ELECTION_MS);
    set_priorities(&mut world, &priorities);
    world.run_ms(35 * ELECTION_MS);
    assert_eq!(world.leader(), Some(preferred));
}

#[test]
fn preferred_member_that_fails_whenever_it_leads_gets_one_transfer_in_the_interval() {
    let (mut world, first) = cluster(4, 3);
    let preferred = 1 + first % 3;
    let priorities = [1, 2, 3].map(|number| (number, i64::from(number == preferred)));
    let mut times_ms = Vec::new();
    for _ in 0..3 {
        set_priorities(&mut world, &priorities);
        world.run_until("a transfer", 70 * ELECTION_MS, |w| {
            w.leader() == Some(preferred)
        });
        times_ms.push(world.now_ms());
        world.run_ms(ELECTION_MS);
        world.kill(preferred, false, ELECTION_MS);
        world.run_ms(2 * ELECTION_MS);
    }
    assert!(
        times_ms
            .windows(2)
            .all(|pair| pair[1] - pair[0] >= 59 * ELECTION_MS)
    );
}

#[test]
fn leader_without_a_priority_is_asked_and_one_below_the_default_hands_over() {
    let (mut world, first) = cluster(5, 3);
    let other = 1 + first % 3;
    set_priorities(&mut world, &[(other, 1)]);
    world.run_ms(35 * ELECTION_MS);
    assert_eq!(world.leader(), Some(other));

    let (mut world, first) = cluster(5, 3);
    set_priorities(&mut world, &[(first, -1)]);
    world.run_ms(35 * ELECTION_MS);
    assert!(world.leader().is_some_and(|leader| leader != first));
}

#[test]
fn member_with_a_full_disk_hands_over_and_keeps_taking_entries() {
    let (mut world, full) = cluster(6, 3);
    let status = world.member(full).status();
    status.driver().set_disk_room(0);
    world.run_ms(ELECTION_MS);
    assert!(world.leader().is_some_and(|leader| leader != full));
    let put = world.put(full, "k", "w");
    assert!(matches!(
        world.wait(put, ELECTION_MS),
        SubmitResult::Applied(_)
    ));
    world.heal_and_check();
}

/// Cuts the link between two members in both directions.
fn cut(world: &mut Scenario, a: u64, b: u64) {
    world.world.network.cut(a, b, u64::MAX);
    world.world.network.cut(b, a, u64::MAX);
}

#[test]
fn preferred_member_leads_only_once_it_reaches_the_others() {
    let (mut world, first) = cluster(8, 3);
    let preferred = 1 + first % 3;
    let other = 1 + (first + 1) % 3;
    cut(&mut world, preferred, other);
    set_priorities(&mut world, &[(first, 0), (preferred, 5), (other, 0)]);
    world.run_ms(100 * ELECTION_MS);
    assert_eq!(world.leader(), Some(first));
    world.heal();
    world.run_ms(50 * ELECTION_MS);
    assert_eq!(world.leader(), Some(preferred));
}

#[test]
fn member_asks_a_leader_without_a_priority_only_if_it_reaches_the_others() {
    let (mut world, first) = cluster(8, 3);
    let preferred = 1 + first % 3;
    let other = 1 + (first + 1) % 3;
    cut(&mut world, preferred, other);
    set_priorities(&mut world, &[(preferred, 5)]);
    world.run_ms(100 * ELECTION_MS);
    assert_eq!(world.leader(), Some(first));
}

#[test]
fn leader_that_stops_or_is_full_chooses_a_member_that_reaches_the_others_and_has_room() {
    for (seed, stops) in (0..6).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (mut world, old) = cluster(seed, 5);
        let others = Vec::from_iter((1..=5).filter(|number| *number != old));
        cut(&mut world, others[0], others[1]);
        world.member(others[2]).status().driver().set_disk_room(0);
        world.run_ms(15 * ELECTION_MS);
        match stops {
            true => drop(world.call(old, Member::transfer_leadership_for_stop)),
            false => world.member(old).status().driver().set_disk_room(0),
        }
        world.run_ms(ELECTION_MS);
        assert_eq!(world.leader(), Some(others[3]), "seed {seed}");
    }
}
