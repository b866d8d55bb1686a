//! Tests of leases whose renewal or revocation must wait.
use quorate_auth::Identity;
use quorate_core::{Error, Proposal, Request, Submission, SubmitResult, request_timeout_ms};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, authpb};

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
    limits.thresholds.uncommitted_bytes = 256;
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

/// Returns a cluster in which each write of a key is a long write, and which has the key `k`.
fn with_long_writes() -> (Scenario, u64) {
    let limits = Limits {
        turn_work: Some(1),
        ..Limits::default()
    };
    let (mut world, leader) = with_lease(limits, 2);
    world.put_until_acknowledged("k", "v");
    (world, leader)
}

/// Deletes the key `k`, and withholds the result of that job from the leader.
fn begin_long_write(world: &mut Scenario, leader: u64) -> (u64, quorate_core::LongWriteResult) {
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let token = world.propose(leader, Request::DeleteRange(delete));
    (token, take_long_write(world, leader))
}

fn take_long_write(world: &mut Scenario, leader: u64) -> quorate_core::LongWriteResult {
    let result = (0..1_000).find_map(|_| {
        world.run_ms(1);
        world.world.running(leader)?.long_write.take()
    });
    result.expect("the deletion becomes a job")
}

#[test]
fn leader_keeps_its_term_and_its_leases_during_a_long_write() {
    let (mut world, leader) = with_long_writes();
    let status = world.member(leader).status();
    let term = status.term();
    let (deletion, result) = begin_long_write(&mut world, leader);
    let later = world.put(leader, "later", "v");
    for _ in 0..8 {
        let renewal = renew(&mut world, leader);
        assert!(matches!(
            world.wait(renewal, 50),
            SubmitResult::LeaseRenewed { ttl_s: 2 }
        ));
        world.run_ms(500);
    }
    assert_eq!(
        (status.term(), status.committed() - status.applied()),
        (term, 2)
    );
    world.call(leader, |member| member.handle_long_write(result));
    for token in [deletion, later] {
        assert!(matches!(world.wait(token, 50), SubmitResult::Applied(_)));
    }
    world.heal_and_check();
}

#[test]
fn lease_that_a_follower_has_revoked_is_not_renewed_during_a_long_write() {
    let (mut world, leader) = with_long_writes();
    let _withheld = begin_long_write(&mut world, leader);
    let revocation = world.propose(
        leader % 3 + 1,
        Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE.0 }),
    );
    assert!(matches!(
        world.wait(revocation, 1_000),
        SubmitResult::Applied(_)
    ));
    let renewal = renew(&mut world, leader);
    assert!(matches!(
        world.wait(renewal, 50),
        SubmitResult::LeaseRenewed { ttl_s: 0 }
    ));
}

#[test]
fn lease_is_not_said_to_be_gone_if_a_waiting_put_makes_its_revocation_fail() {
    let (mut world, leader) = with_long_writes();
    let user = |name: &str| {
        Request::AuthUserAdd(pb::AuthUserAddRequest {
            name: name.into(),
            options: Some(authpb::UserAddOptions { no_password: true }),
            ..Default::default()
        })
    };
    let grant = Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    });
    let enable = Request::AuthEnable(pb::AuthEnableRequest {});
    for request in [user("root"), user("guest"), grant, enable] {
        let token = world.propose(leader, request);
        assert!(matches!(world.wait(token, 1_000), SubmitResult::Applied(_)));
    }
    let revision = world.member(leader).stores().auth.revision();
    let propose_as = |world: &mut Scenario, name: &str, request| {
        let username = name.to_owned();
        let identity = Identity { username, revision };
        world.submit_request(leader, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
                added_bytes: 0,
            })
        })
    };
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    propose_as(&mut world, "root", Request::DeleteRange(delete));
    let result = take_long_write(&mut world, leader);
    let put = pb::PutRequest {
        key: "attached".into(),
        lease: LEASE.0,
        ..Default::default()
    };
    propose_as(&mut world, "root", Request::Put(put));
    let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE.0 });
    let revocation = propose_as(&mut world, "guest", revoke);
    world.run_ms(100);
    let renewal = renew(&mut world, leader);
    world.call(leader, |member| member.handle_long_write(result));
    let outcomes = [revocation, renewal].map(|token| world.wait(token, 1_000));
    assert!(
        matches!(
            outcomes,
            [
                SubmitResult::Failed(_),
                SubmitResult::LeaseRenewed { ttl_s: 2 }
            ]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn leader_with_a_full_backlog_holds_back_the_writes_of_a_faster_follower() {
    let mut limits = Limits {
        turn_work: Some(1),
        ..Limits::default()
    };
    limits.thresholds.apply_gap = 3;
    let (mut world, leader) = with_lease(limits, 60);
    let (_, result) = begin_long_write(&mut world, leader);
    let tokens = Vec::from_iter((0..8).map(|_| {
        world.run_ms(200);
        world.put(leader % 3 + 1, "later", "v")
    }));
    let status = world.member(leader).status();
    assert_eq!(status.committed() - status.applied(), 4);
    world.call(leader, |member| member.handle_long_write(result));
    for token in tokens {
        assert!(matches!(world.wait(token, 1_000), SubmitResult::Applied(_)));
    }
}

#[test]
fn lease_that_ends_during_a_failed_transfer_is_revoked_right_after_it() {
    let (mut world, leader) = with_lease(Limits::default(), 2);
    let deaf = 1 + leader % 3;
    world.run_ms(1_900);
    world.isolate(deaf, true, true);
    let target = world.machine(deaf).member_id;
    world.submit_request(leader, |token| Submission::MoveLeader { token, target });
    world.run_ms(Limits::default().election_ms() + 500);
    assert_eq!(world.leader(), Some(leader));
    assert_eq!(world.member(leader).stores().lessor.leases(), []);
}
