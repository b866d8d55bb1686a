//! Tests that kill members at every step that makes data durable.
use quorate_core::Request;
use quorate_proto::etcdserverpb as pb;

use super::members::add_member;
use super::{Scenario, Step};

/// Steps that write to the disk. `snapshots.rs` tests the steps of a follower that receives a snapshot.
const STEPS: [Step; 4] = [Step::Log, Step::Flush, Step::Compact, Step::Save];

/// Number of runs per step. In every second run the member is killed after the step, otherwise before it.
const SEEDS: u64 = 4;

/// Role of the killed member.
#[derive(Clone, Copy, Debug)]
enum Role {
    Single,
    Leader,
    Follower,
    Learner,
}

/// Creates a cluster and returns a member with this role.
fn cluster_with_role(role: Role, seed: u64) -> (Scenario, u64) {
    let count = match role {
        Role::Single => 1,
        _ => 3,
    };
    let mut world = Scenario::new(seed, count);
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "0");
    let victim = match role {
        Role::Single | Role::Leader => leader,
        Role::Follower => 1 + leader % 3,
        Role::Learner => add_member(&mut world, leader, true),
    };
    world.run_ms(300);
    (world, victim)
}

/// Sends writes, reads, lease grants and compactions.
fn run_load(world: &mut Scenario, number: u64) {
    let ids = world.alive();
    let voters: Vec<u64> = ids.into_iter().filter(|id| *id <= 3).collect();
    let Some(id) = voters.get(usize::try_from(number % 3).unwrap() % voters.len().max(1)) else {
        return world.run_ms(10);
    };
    let id = *id;
    world.put(id, &format!("k{}", number % 7), &number.to_string());
    world.read(id);
    if number.is_multiple_of(9) {
        let revision = world.oracle.newest_revision() - 5;
        let compact = pb::CompactionRequest {
            revision,
            physical: false,
        };
        world.propose(id, Request::Compaction(compact));
    }
    if number.is_multiple_of(5) {
        let id_of_lease = i64::try_from(number).unwrap() + 1;
        let grant = pb::LeaseGrantRequest {
            id: id_of_lease,
            ttl: 1,
        };
        world.propose(id, Request::LeaseGrant(grant));
    }
    world.run_ms(7);
}

#[test]
fn faults_c2_crash_at_any_durable_step_in_any_role_loses_no_write() {
    let mut hits = 0;
    for role in [Role::Single, Role::Leader, Role::Follower, Role::Learner] {
        for step in STEPS {
            for seed in test_size::sample(4, 0..SEEDS) {
                let (mut world, victim) = cluster_with_role(role, seed);
                world.set_sync_ms(1 + seed * 3);
                for number in 0..20 + seed * 3 {
                    run_load(&mut world, number);
                }
                world.faults.kill_after_step = seed % 2 == 1;
                world.faults.kill_at = Some((victim, step));
                for number in 100..220 {
                    run_load(&mut world, number);
                    if world.faults.kill_at.is_none() && number > 180 {
                        break;
                    }
                }
                assert!(
                    world.faults.kill_at.is_none(),
                    "a {role:?} never comes to the step {step:?}"
                );
                hits += 1;
                world.heal_and_check();
                assert!(world.oracle.write_count() > 20);
            }
        }
    }
    assert_eq!(hits, 4 * STEPS.len() * test_size::pick(1, 4));
}
