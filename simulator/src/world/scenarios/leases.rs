//! Tests of leases whose renewal or revocation must wait.
use quorate_core::{Error, Request, Submission, SubmitResult, request_timeout_ms};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;

use super::Scenario;
use crate::plan::Limits;

const LEASE: LeaseId = LeaseId(7);

fn with_lease(limits: Limits, ttl: i64) -> (Scenario, u64) {
    let (mut world, leader) = Scenario::serving(3, limits);
    let grant = pb::LeaseGrantRequest { id: LEASE.0, ttl };
    let token = world.propose(leader, Request::LeaseGrant(grant));
    assert!(matches!(world.wait(token, 1_000), SubmitResult::Applied(_)));
    (world, leader)
}

fn renew(world: &mut Scenario, number: u64) -> u64 {
    world.submit_request(number, |token| Submission::LeaseRenew { token, id: LEASE })
}

/// Otherwise it would renew leases alone, in the term of another leader.
#[test]
fn ticks_that_a_resumed_leader_makes_up_for_do_not_confirm_its_leadership() {
    let (mut world, old) = with_lease(Limits::default(), 60);
    let now_ms = world.now_ms();
    world
        .world
        .machine_mut(old)
        .pause_until(now_ms, now_ms + 2_000);
    world.run_ms(1_000);
    assert_ne!(world.leader(), Some(old));
    let own_ms = world.world.member_now_ms(old);
    for _ in 0..=Limits::default().election_ticks {
        world.call(old, |member| member.handle_tick(own_ms));
    }
    assert!(world.member(old).leads());
    let renewal = renew(&mut world, old);
    let outcome = world.wait(renewal, 10_000);
    assert!(matches!(outcome, SubmitResult::Failed(_)), "{outcome:?}");
}

#[test]
fn renewal_of_expired_lease_is_answered_although_the_corrupt_alarm_prevents_revocations() {
    let (mut world, leader) = with_lease(Limits::default(), 1);
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: leader,
        alarm: pb::AlarmType::Corrupt.into(),
    };
    world.propose(leader, Request::Alarm(alarm));
    world.run_ms(2_000);
    let renewal = renew(&mut world, leader);
    let timeout_ms = request_timeout_ms(Limits::default().election_ms());
    let outcome = world.wait(renewal, timeout_ms + 100);
    assert!(
        matches!(outcome, SubmitResult::Failed(Error::Timeout)),
        "{outcome:?}"
    );
    assert!(world.member(leader).stores().lessor.exists(LEASE));
}

/// Returns a cluster whose leader has just dropped the revocation of a lease of one second, because clients took all the space for
/// uncommitted entries.
pub(super) fn with_dropped_revocation() -> (Scenario, u64) {
    let mut limits = Limits {
        tick_ms: 50,
        batch_bytes: 256,
        ..Limits::default()
    };
    limits.bounds.uncommitted_bytes = 256;
    let (mut world, leader) = with_lease(limits, 1);
    world.run_ms(900);
    for follower in (1..=3).filter(|number| *number != leader) {
        world.stall_log(follower, 300);
    }
    world.put(leader, "k", &"v".repeat(300));
    world.run_ms(500);
    let status = world.member(leader).status();
    assert_eq!(status.applied(), status.appended());
    let lessor = &world.member(leader).stores().lessor;
    let left = lessor.time_to_live(LEASE, world.world.member_now_ms(leader));
    assert!(left.is_some_and(|left| left.remaining_s <= 0));
    (world, leader)
}

#[test]
fn renewal_of_expired_lease_is_answered_although_its_revocation_found_no_space() {
    let (mut world, leader) = with_dropped_revocation();
    let renewal = renew(&mut world, leader);
    let timeout_ms = request_timeout_ms(world.world.plan.limits.election_ms());
    let outcome = world.wait(renewal, timeout_ms + 100);
    assert!(
        matches!(
            outcome,
            SubmitResult::LeaseRenewed { ttl_s: 0 } | SubmitResult::Failed(Error::Timeout)
        ),
        "{outcome:?}"
    );
}
