//! Tests with clocks that run too fast or too slow.
use quorate_core::{ApplyResult, Request, Submission, SubmitResult, Token};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;

use super::Scenario;
use crate::Random;

const TTL_MS: u64 = 10_000;
/// Maximum delay of an expiry in milliseconds, in addition to the error of the clocks.
const LATE_MS: u64 = 2_000;

/// Creates a cluster whose clocks run at these speeds, and makes the given member its leader.
fn with_clocks(seed: u64, percents: [i64; 3], leader: u64) -> Scenario {
    let mut world = Scenario::new(seed, 3);
    for (id, percent) in (1..).zip(percents) {
        world.set_clock(id, percent);
    }
    make_leader(&mut world, leader);
    world
}

fn make_leader(world: &mut Scenario, wanted: u64) {
    while world.wait_for_leader() != wanted {
        let now = world.wait_for_leader();
        let target = quorate_proto::MemberId(wanted);
        world.submit_request(now, |token: Token| Submission::MoveLeader { token, target });
        world.run_ms(300);
    }
    world.put_until_acknowledged("led", "1");
}

fn grant_lease_and_get_time(world: &mut Scenario, id: i64) -> u64 {
    let leader = world.wait_for_leader();
    let asked_ms = world.now_ms();
    let ttl = i64::try_from(TTL_MS / 1_000).unwrap();
    let token = world.propose(
        leader,
        Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl }),
    );
    let outcome = world.wait(token, 1_000);
    assert!(
        matches!(
            outcome,
            SubmitResult::Applied(ApplyResult::LeaseGrant { .. })
        ),
        "{outcome:?}"
    );
    asked_ms
}

fn lease_exists(world: &Scenario, id: i64) -> bool {
    let of = |member: &quorate_core::Member| member.stores().lessor.exists(LeaseId(id));
    world.members().any(of)
}

/// Waits until a lease has expired and returns the time.
fn wait_for_lease_expiry(world: &mut Scenario, id: i64) -> u64 {
    world.run_until("the end of a lease", 4 * TTL_MS, |w| !lease_exists(w, id));
    world.now_ms()
}

const DRIFTS: [[i64; 3]; 4] = [
    [90, 100, 110],
    [110, 90, 100],
    [90, 110, 110],
    [110, 90, 90],
];

#[test]
fn faults_t2_leases_keep_their_ttl_with_ten_percent_clock_drift() {
    for (seed, percents) in (0..).zip(DRIFTS) {
        for leader in 1..=3 {
            let mut world = with_clocks(seed, percents, leader);
            let asked_ms = grant_lease_and_get_time(&mut world, 7);
            let lasted_ms = wait_for_lease_expiry(&mut world, 7) - asked_ms;
            let least = TTL_MS * 9 / 10;
            let most = TTL_MS * 11 / 10 + LATE_MS;
            assert!(
                (least..=most).contains(&lasted_ms),
                "clocks {percents:?} led by {leader}: {lasted_ms} ms"
            );
            world.heal_and_check();
        }
    }
}

#[test]
fn faults_t2_renewed_leases_survive_leader_changes_under_clock_drift() {
    for (seed, percents) in (0..).zip(DRIFTS) {
        let mut world = with_clocks(seed, percents, 1);
        let mut random = Random::new(seed);
        let mut renewed_ms = grant_lease_and_get_time(&mut world, 7);
        let begun_ms = renewed_ms;
        while world.now_ms() < begun_ms + 4 * TTL_MS {
            make_leader(&mut world, 1 + random.below(3));
            world.run_ms(TTL_MS / 4);
            let leader = world.wait_for_leader();
            let asked_ms = world.now_ms();
            let id = LeaseId(7);
            let token =
                world.submit_request(leader, |token: Token| Submission::LeaseRenew { token, id });
            world.run_ms(100);
            if let Some(SubmitResult::LeaseRenewed { ttl_s }) = world.answers.remove(&token) {
                assert!(ttl_s > 0, "clocks {percents:?}");
                renewed_ms = asked_ms;
            }
            assert!(
                lease_exists(&world, 7),
                "clocks {percents:?}: ended {} ms after it was renewed",
                world.now_ms() - renewed_ms
            );
        }
        let ended_ms = wait_for_lease_expiry(&mut world, 7);
        assert!(
            ended_ms - renewed_ms >= TTL_MS * 9 / 10,
            "clocks {percents:?}"
        );
        world.heal_and_check();
    }
}

#[test]
fn faults_t2_no_write_is_lost_and_no_read_is_stale_under_clock_drift() {
    for (seed, percents) in (10..).zip(DRIFTS) {
        let mut world = with_clocks(seed, percents, 1 + seed % 3);
        let mut random = Random::new(seed);
        for number in 0..300_u64 {
            let id = 1 + random.below(3);
            world.put(id, &format!("k{}", random.below(9)), &number.to_string());
            world.read(id);
            world.run_ms(random.below(40));
            if random.one_in(60) {
                world.isolate(id, random.one_in(2), true);
                world.run_ms(400);
                world.heal();
            }
        }
        world.heal_and_check();
        assert!(world.oracle.write_count() > 100 && world.oracle.reads > 50);
    }
}
