//! Tests of membership changes.
use quorate_core::{ChangeError, Error, MemberChange, SubmitResult};
use quorate_proto::MemberId;

use super::{Scenario, draw_faults};
use crate::Random;
use crate::plan::{Faults, Limits};
use crate::world::MemberList;

/// Adds a member, starts it and returns its machine.
pub(super) fn add_member(world: &mut Scenario, at: u64, is_learner: bool) -> u64 {
    let change = world.addition(is_learner);
    let token = world.submit_member_change(at, change);
    match world.wait(token, 3_000) {
        SubmitResult::Members { id, members } => {
            assert!(
                members
                    .iter()
                    .any(|m| m.id == id.0 && m.is_learner == is_learner)
            );
            world.start_added_members(&members);
            world.machine_of(id)
        }
        other => panic!("{other:?}"),
    }
}

pub(super) fn promote(world: &mut Scenario, at: u64, learner: u64) -> u64 {
    let id = world.machine(learner).member_id;
    world.submit_member_change(at, MemberChange::Promote { id })
}

fn three_members() -> (Scenario, u64) {
    let mut world = Scenario::new(77, 3);
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "v");
    (world, leader)
}

#[test]
fn members_are_added_promoted_updated_and_removed() {
    let (mut world, leader) = three_members();
    let follower = 1 + leader % 3;
    // A follower forwards this request unchanged.
    let id = add_member(&mut world, follower, true);
    world.run_ms(300);
    let refused = promote(&mut world, follower, id);
    world.run_ms(10);
    let expected = MemberId(leader);
    assert!(
        matches!(world.answered_error(refused), Some(Error::NotLeader { leader }) if *leader == expected)
    );
    let token = promote(&mut world, leader, id);
    assert!(matches!(
        world.wait(token, 2_000),
        SubmitResult::Members { .. }
    ));
    let again = promote(&mut world, leader, id);
    let outcome = world.wait(again, 2_000);
    assert!(matches!(
        outcome,
        SubmitResult::Failed(Error::Membership(ChangeError::NotLearner))
    ));
    let member_id = world.machine(id).member_id;
    let url = format!("http://m{id}:1");
    let update = MemberChange::Update {
        id: member_id,
        peer_urls: vec![url.clone()],
    };
    let token = world.submit_member_change(leader, update);
    assert!(matches!(
        world.wait(token, 2_000),
        SubmitResult::Members { .. }
    ));
    let status = world.member(id).status();
    world.run_ms(100);
    let updated = status
        .members()
        .iter()
        .find(|m| m.id == member_id.0)
        .cloned()
        .unwrap();
    assert_eq!(updated.peer_ur_ls, [url]);
    assert!(!updated.is_learner, "an update makes no learner of a voter");
    let token = world.submit_member_change(leader, MemberChange::Remove { id: member_id });
    assert!(matches!(
        world.wait(token, 2_000),
        SubmitResult::Members { .. }
    ));
    world.run_ms(200);
    assert!(
        world.knows_its_removal(id),
        "it is told that it was removed"
    );
    let token = world.submit_member_change(leader, MemberChange::Remove { id: member_id });
    let outcome = world.wait(token, 2_000);
    assert!(matches!(
        outcome,
        SubmitResult::Failed(Error::Membership(ChangeError::IdRemoved))
    ));
    world.heal_and_check();
}

/// A removed member is told of the commit only once. It cannot answer if that message overtakes the entry.
#[test]
fn faults_37_cluster_works_after_leader_removes_itself() {
    for seed in 64..80 {
        let mut world = Scenario::new(seed, 3);
        world.world.network.keep_order();
        world.put_until_acknowledged("k", "v");
        let leader = world.wait_for_leader();
        let id = MemberId(leader);
        let token = world.submit_member_change(leader, MemberChange::Remove { id });
        for i in 0..20 {
            world.put(leader, "more", &i.to_string());
        }
        let outcome = world.wait(token, 2_000);
        assert!(matches!(outcome, SubmitResult::Members { .. }), "{seed}");
        assert!(world.knows_its_removal(leader));
        world.heal_and_check();
        assert_eq!(world.alive().len(), 2);
    }
}

/// A leader cannot propose a membership change before it has applied the entries of earlier leaders. Raft replaces such a change
/// by an empty entry, and it must be proposed again.
#[test]
fn membership_change_survives_new_leader_with_unapplied_entries() {
    for seed in 0..8 {
        let mut world = Scenario::new(seed, 3);
        world.put_until_acknowledged("k", "v");
        let old = world.wait_for_leader();
        world.isolate(old, false, true);
        for i in 0..5 {
            world.put(old, "left", &i.to_string());
        }
        world.run_ms(5);
        let change = world.addition(true);
        let token = world.submit_member_change(1 + old % 3, change);
        let outcome = world.wait(token, 3_000);
        assert!(
            matches!(outcome, SubmitResult::Members { .. }),
            "{outcome:?}"
        );
        world.heal();
        world.heal_and_check();
    }
}

/// There is no election in between, so no entry shows that the change was lost.
#[test]
fn membership_change_of_isolated_follower_succeeds_after_reconnect() {
    let (mut world, leader) = three_members();
    let follower = 1 + leader % 3;
    world.isolate(follower, true, true);
    let change = world.addition(true);
    let token = world.submit_member_change(follower, change);
    world.run_ms(500);
    assert!(!world.answers.contains_key(&token));
    world.heal();
    let outcome = world.wait(token, 1_000);
    assert!(
        matches!(outcome, SubmitResult::Members { .. }),
        "{outcome:?}"
    );
    assert_eq!(world.leader(), Some(leader));
    world.heal_and_check();
}

/// For each membership change that raft rejects, the leader appends an empty entry, after which all members propose their changes
/// again.
#[test]
fn concurrent_membership_changes_append_limited_number_of_entries() {
    const MEMBERS: u64 = 3;
    const CHANGES: u64 = 30;
    let mut world = Scenario::new(1, MEMBERS);
    world.put_until_acknowledged("k", "v");
    let leader = world.wait_for_leader();
    let committed = |world: &Scenario| world.member(leader).status().committed();
    let before = committed(&world);
    let changes: Vec<u64> = (0..CHANGES)
        .map(|i| {
            let id = MemberId(1_000 + i);
            world.submit_member_change(1 + i % MEMBERS, MemberChange::Remove { id })
        })
        .collect();
    world.run_until("all answers", 10_000, |world| {
        let entries = committed(world) - before;
        assert!(
            entries < 6 * CHANGES,
            "{entries} entries for {CHANGES} changes"
        );
        changes.iter().all(|c| world.answers.contains_key(c))
    });
    for change in changes {
        let error = world.answered_error(change);
        assert!(
            matches!(error, Some(Error::Membership(ChangeError::IdNotFound))),
            "{error:?}"
        );
    }
    world.heal_and_check();
}

#[test]
fn membership_changes_that_endanger_quorum_are_rejected() {
    let limits = Limits {
        strict: true,
        ..Limits::default()
    };
    let mut world = Scenario::with(9, 3, Faults::none(), limits);
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "v");
    world.run_ms(100);
    let refused = |world: &mut Scenario, change| {
        let token = world.submit_member_change(leader, change);
        match world.wait(token, 100) {
            SubmitResult::Failed(error) => error.to_string(),
            other => panic!("{other:?}"),
        }
    };
    let new = || MemberChange::Add {
        peer_urls: vec!["http://m9:1".into()],
        is_learner: false,
    };
    // No member has been connected for five seconds yet.
    assert_eq!(refused(&mut world, new()), "unhealthy cluster");
    let other = MemberId(1 + leader % 3);
    assert_eq!(
        refused(&mut world, MemberChange::Remove { id: other }),
        "unhealthy cluster"
    );
    world.run_ms(5_100);
    add_member(&mut world, leader, false);
    // The other members do not know that the new one has started, so it counts as down.
    let down = 1 + leader % 3;
    world.kill(down, false, 100_000);
    world.run_ms(200);
    assert_eq!(refused(&mut world, new()), "unhealthy cluster");
}

#[test]
fn membership_changes_are_rejected_if_too_few_members_have_started() {
    let limits = Limits {
        strict: true,
        ..Limits::default()
    };
    let mut world = Scenario::with(9, 3, Faults::none(), limits);
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "v");
    world.run_ms(5_100);
    let mut ask = |change| {
        let token = world.submit_member_change(leader, change);
        match world.wait(token, 100) {
            SubmitResult::Members { id, .. } => Ok(id),
            SubmitResult::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    };
    let new = |name: &str| MemberChange::Add {
        peer_urls: vec![format!("http://{name}:1")],
        is_learner: false,
    };
    // These members are never started. A third one would make six voters, of which only three have started.
    ask(new("m7")).unwrap();
    let absent = ask(new("m8")).unwrap();
    let error = ask(new("m9")).unwrap_err();
    assert!(matches!(error, Error::NotEnoughStarted), "{error}");
    let started = MemberId(1 + leader % 3);
    let error = ask(MemberChange::Remove { id: started }).unwrap_err();
    assert!(matches!(error, Error::NotEnoughStarted), "{error}");
    ask(MemberChange::Remove { id: absent }).unwrap();
}

/// Writes until an isolated learner has less than 90 % of the leader's log, even with `more` additional entries.
fn grow_log(world: &mut Scenario, leader: u64, learner: u64, more: u64) {
    let applied = |world: &Scenario, id: u64| world.member(id).status().applied();
    while applied(world, learner) * 10 >= (applied(world, leader) + more) * 9 {
        let token = world.put(leader, "more", "1");
        let outcome = world.wait(token, 100);
        assert!(matches!(outcome, SubmitResult::Applied(_)), "{outcome:?}");
    }
}

#[test]
fn learner_is_promoted_only_with_ninety_percent_of_log() {
    let (mut world, leader) = three_members();
    let id = add_member(&mut world, leader, true);
    for i in 0..100 {
        world.put(leader, "many", &i.to_string());
    }
    world.run_ms(300);
    world.isolate(id, true, true);
    grow_log(&mut world, leader, id, 0);
    let token = promote(&mut world, leader, id);
    let outcome = world.wait(token, 100);
    assert!(
        matches!(outcome, SubmitResult::Failed(Error::LearnerNotReady)),
        "{outcome:?}"
    );
    world.heal();
    world.run_ms(300);
    world.isolate(id, true, true);
    grow_log(&mut world, leader, id, 1);
    let token = promote(&mut world, leader, id);
    let outcome = world.wait(token, 100);
    assert!(
        matches!(outcome, SubmitResult::Members { .. }),
        "{outcome:?}"
    );
    world.heal_and_check();
}

#[test]
fn learner_above_limit_is_rejected() {
    let (mut world, leader) = three_members();
    add_member(&mut world, leader, true);
    let change = world.addition(true);
    let token = world.submit_member_change(leader, change);
    let outcome = world.wait(token, 2_000);
    assert!(matches!(
        outcome,
        SubmitResult::Failed(Error::Membership(ChangeError::TooManyLearners))
    ));
    world.heal_and_check();
}

#[test]
fn faults_n5_membership_changes_under_faults_lose_no_write() {
    for seed in 500..test_size::pick(502, 540) {
        let mut random = Random::new(seed);
        let (faults, sync_ms) = draw_faults(&mut random);
        let limits = Limits {
            sync_ms,
            ..Limits::default()
        };
        let mut world = Scenario::with(seed, 3, faults, limits);
        let mut number = 0;
        for _ in 0..60 {
            start_added_members(&mut world);
            // Members exchange their lists of members at random. None of them may conclude from these that it has lost its data.
            let alive = world.alive();
            let mut pick = || {
                alive
                    .get(usize::try_from(random.below(8)).unwrap())
                    .copied()
            };
            if let (Some(from), Some(to)) = (pick(), pick()) {
                tell_member_list(&mut world, from, to);
            }
            let Some(leader) = world.leader() else {
                world.run_ms(50);
                continue;
            };
            for _ in 0..5 {
                number += 1;
                world.put(leader, &format!("k{}", number % 7), &number.to_string());
                world.run_ms(5);
            }
            let Some(member) = world.machine(leader).member() else {
                continue;
            };
            let members = member.status().members();
            let voters = members.iter().filter(|m| !m.is_learner).count();
            let at = usize::try_from(random.below(members.len() as u64)).unwrap();
            let id = MemberId(members[at].id);
            let change = match random.below(4) {
                0 if voters < 5 => world.addition(random.one_in(2)),
                1 if voters > 3 => MemberChange::Remove { id },
                2 => MemberChange::Promote { id },
                _ => continue,
            };
            world.submit_member_change(leader, change);
            world.run_ms(150);
            let victim = world
                .world
                .machine_of(id)
                .filter(|victim| world.world.is_up(*victim));
            if let Some(victim) = victim.filter(|_| random.one_in(8)) {
                world.kill(victim, true, 50);
            }
        }
        world.end_faults();
        world.run_ms(1_000);
        start_added_members(&mut world);
        world.wait_for_leader();
        world.run_ms(1_000);
        start_added_members(&mut world);
        // Pending changes must finish first.
        world.run_ms(2_000);
        start_added_members(&mut world);
        world.heal_and_check();
    }
}

/// Starts the new members that the most advanced member knows, and stops removed ones that never joined.
pub(super) fn start_added_members(world: &mut Scenario) {
    let members = world.world.members();
    world.start_added_members(&members);
}

/// Gives the member on machine `to` the list of members of `from`, and again after a linearizable read.
fn tell_member_list(world: &mut Scenario, from: u64, to: u64) {
    let status = world.member(from).status();
    let from = status.member_id();
    let members = status.members().to_vec();
    world
        .world
        .handle_member_list(to, MemberList { from, members });
    world.call(to, |_| {});
}
