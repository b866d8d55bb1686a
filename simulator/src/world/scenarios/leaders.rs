//! Tests of leader changes: which requests continue, and which end with the leader.
use quorate_core::{
    ApplyResult, DowngradeAction, Error, Member, MemberChange, Request, Submission, SubmitResult,
    Token,
};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, MemberId};

use super::Scenario;
use crate::node::peer_url;

const ELECTION_MS: u64 = 100;

fn three_members() -> (Scenario, u64) {
    let mut world = Scenario::new(42, 3);
    let leader = world.wait_for_leader();
    world.put_until_acknowledged("k", "v");
    world.run_ms(100);
    (world, leader)
}

#[test]
fn faults_n1_leader_without_quorum_acknowledges_nothing_and_steps_down() {
    let (mut world, old) = three_members();
    world.isolate(old, true, true);
    let put = world.put(old, "lost", "1");
    let read = world.read(old);
    world.run_ms(3 * ELECTION_MS);
    assert!(!world.member(old).leads(), "it stepped down");
    assert!(!world.answers.contains_key(&put) && !world.answers.contains_key(&read));
    let new = world.wait_for_leader();
    assert_ne!(new, old);
    world.put_until_acknowledged("kept", "1");
    let term = world.member(new).status().term();
    world.heal();
    world.run_ms(500);
    assert_eq!(
        world.member(new).status().term(),
        term,
        "its return disturbs nobody"
    );
    world.heal_and_check();
}

/// A membership change waits without a time limit. The requests after it must still time out.
#[test]
fn timed_out_request_is_never_proposed() {
    let (mut world, old) = three_members();
    world.isolate(old, true, true);
    world.run_ms(3 * ELECTION_MS);
    let update = MemberChange::Update {
        id: MemberId(old),
        peer_urls: vec![peer_url(old)],
    };
    world.submit_member_change(old, update);
    let put = world.put(old, "late", "1");
    world.run_ms(7_000);
    assert!(matches!(
        world.answered_error(put),
        Some(Error::DeadlineExceeded)
    ));
    world.heal();
    world.heal_and_check();
    let leader = world.wait_for_leader();
    let request = pb::RangeRequest {
        key: "late".into(),
        ..Default::default()
    };
    let reader = world.member(leader).stores().kv.reader();
    assert_eq!(reader.range(&request).unwrap().kvs.len(), 0);
}

#[test]
fn faults_n7_leadership_moves_to_requested_member_if_reachable() {
    let (mut world, leader) = three_members();
    let target = 1 + leader % 3;
    let move_to = |id: u64| {
        move |token: Token| Submission::MoveLeader {
            token,
            target: MemberId(id),
        }
    };
    let token = world.submit_request(target, move_to(leader));
    assert!(matches!(
        world.wait(token, 100),
        SubmitResult::Failed(Error::NotLeader { .. })
    ));
    let token = world.submit_request(leader, move_to(99));
    assert!(matches!(
        world.wait(token, 100),
        SubmitResult::Failed(Error::BadLeaderTransferee)
    ));
    let token = world.submit_request(leader, move_to(leader));
    assert!(matches!(world.wait(token, 100), SubmitResult::LeaderMoved));
    let token = world.submit_request(leader, move_to(target));
    assert!(matches!(
        world.wait(token, 2 * ELECTION_MS),
        SubmitResult::LeaderMoved
    ));
    assert_eq!(world.leader(), Some(target));
    // An isolated member cannot become the leader.
    let cut = (1..=3).find(|id| *id != target && *id != leader).unwrap();
    world.isolate(cut, true, true);
    let token = world.submit_request(target, move_to(cut));
    let outcome = world.wait(token, 10_000);
    assert!(matches!(
        outcome,
        SubmitResult::Failed(Error::TimeoutLeaderTransfer)
    ));
    world.heal_and_check();
}

#[test]
fn stopping_leader_transfers_leadership_in_half_election_timeout() {
    let (mut world, leader) = three_members();
    let target = world
        .call(leader, Member::transfer_leadership_for_stop)
        .unwrap()
        .0;
    let limit_ms = ELECTION_MS / 2;
    world.run_until("another leader", limit_ms, |w| w.leader() == Some(target));
    world.heal_and_check();
}

#[test]
fn heartbeats_reads_and_lease_renewals_do_not_wait_for_disk() {
    let (mut world, leader) = three_members();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 2 };
    let token = world.propose(leader, Request::LeaseGrant(grant));
    world.wait(token, 200);
    let status = world.member(leader).status();
    let term = status.term();
    world.stall_log(leader, 4 * ELECTION_MS);
    let put = world.put(leader, "stuck", "1");
    let read = world.read(leader);
    let renewal = world.submit_request(leader, |token| Submission::LeaseRenew {
        token,
        id: LeaseId(7),
    });
    assert!(matches!(
        world.wait(read, ELECTION_MS / 2),
        SubmitResult::ReadReady
    ));
    assert!(matches!(
        world.wait(renewal, ELECTION_MS / 2),
        SubmitResult::LeaseRenewed { ttl_s: 2 }
    ));
    // The leader transfers its leadership only later, because it cannot persist anything.
    world.run_ms(ELECTION_MS / 2);
    assert!(!world.answers.contains_key(&put), "it is not durable here");
    assert_eq!(status.term(), term, "the followers have heard from it");
    world.heal_and_check();
}

#[test]
fn entries_stored_by_follower_quorum_commit_while_leader_disk_stalls() {
    let (mut world, leader) = three_members();
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let status = world.member(leader).status();
    let before = status.applied();
    world.stall_log(leader, 8 * ELECTION_MS / 10);
    let own = world.put(leader, "k", "own");
    let put = world.put(followers[0], "k", "followers");
    let read = world.read(followers[1]);
    let outcome = world.wait(put, ELECTION_MS / 4);
    assert!(matches!(outcome, SubmitResult::Applied(_)), "{outcome:?}");
    assert!(matches!(
        world.wait(read, ELECTION_MS / 4),
        SubmitResult::ReadReady
    ));
    assert_eq!(status.committed(), before + 2);
    // The leader applies entries, and responds to its own clients, only after its own log has stored them.
    assert_eq!(status.applied(), before);
    assert!(!world.answers.contains_key(&own));
    let outcome = world.wait(own, ELECTION_MS);
    assert!(matches!(outcome, SubmitResult::Applied(_)), "{outcome:?}");
    assert_eq!(world.leader(), Some(leader));
    world.heal_and_check();
}

#[test]
fn faults_d11_31_replaced_leader_with_stalled_disk_revokes_no_lease() {
    let (mut world, leader) = three_members();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 2 };
    let token = world.propose(leader, Request::LeaseGrant(grant));
    assert!(matches!(
        world.wait(token, 200),
        SubmitResult::Applied(ApplyResult::LeaseGrant { .. })
    ));
    world.stall_log(leader, 3_000);
    world.put(leader, "stuck", "1");
    world.run_until("another leader", 3_000, |w| {
        w.leader().is_some_and(|l| l != leader)
    });
    let new = world.wait_for_leader();
    for _ in 0..20 {
        let renew = |token: Token| Submission::LeaseRenew {
            token,
            id: LeaseId(7),
        };
        let token = world.submit_request(new, renew);
        world.run_ms(200);
        let outcome = world.answers.remove(&token);
        let renewed = matches!(outcome, Some(SubmitResult::LeaseRenewed { ttl_s: 2 }));
        assert!(
            renewed || matches!(outcome, Some(SubmitResult::Failed(Error::NotLeader { .. }))),
            "{outcome:?}"
        );
    }
    world.heal_and_check();
}

/// An entry may wait longer than an election timeout for earlier ones, as long as the log makes progress.
#[test]
fn leader_with_slow_but_working_disk_stays_leader() {
    let (mut world, leader) = three_members();
    let status = world.member(leader).status();
    let term = status.term();
    let puts: Vec<_> = (0..60)
        .map(|i| {
            world.stall_log(leader, 9 * ELECTION_MS / 10);
            let put = world.put(leader, "slow", &i.to_string());
            world.run_ms(ELECTION_MS / 10);
            put
        })
        .collect();
    world.run_ms(3 * ELECTION_MS);
    for put in puts {
        let outcome = world.answers.remove(&put);
        assert!(
            matches!(outcome, Some(SubmitResult::Applied(_))),
            "{outcome:?}"
        );
    }
    assert_eq!((world.leader(), status.term()), (Some(leader), term));
    world.heal_and_check();
}

#[test]
fn faults_30_new_leader_answers_no_read_before_commit_in_its_term() {
    for seed in 0..20 {
        let (mut world, old) = three_members();
        // The others have the entry, but do not know that it is committed.
        let token = world.put(old, "newest", &seed.to_string());
        world.run_until("an answer", 1_000, |w| w.answers.contains_key(&token));
        world.isolate(old, true, true);
        world.run_ms(seed);
        world.run_until("another leader", 5_000, |w| {
            w.leader().is_some_and(|leader| leader != old)
        });
        let new = world.leader().unwrap();
        // This leader cannot commit now, though it may still consider itself the leader.
        world.isolate(new, true, true);
        let read = world.read(new);
        world.run_ms(ELECTION_MS / 2);
        assert!(
            !world.answers.contains_key(&read),
            "a read is answered by a leader that has committed nothing"
        );
        world.heal();
        // The oracle fails if a read is older than an acknowledged write.
        for _ in 0..20 {
            for id in 1..=3 {
                world.read(id);
            }
            world.run_ms(20);
        }
        world.heal_and_check();
        assert!(world.oracle.reads > 0);
    }
}

#[test]
fn leases_are_renewed_only_by_leader_and_survive_its_crash() {
    let (mut world, leader) = three_members();
    let follower = 1 + leader % 3;
    let grant = pb::LeaseGrantRequest { id: 9, ttl: 1 };
    let token = world.propose(follower, Request::LeaseGrant(grant));
    assert!(matches!(
        world.wait(token, 500),
        SubmitResult::Applied(ApplyResult::LeaseGrant { .. })
    ));
    let renew = |token: Token| Submission::LeaseRenew {
        token,
        id: LeaseId(9),
    };
    let token = world.submit_request(follower, renew);
    let expected = MemberId(leader);
    let outcome = world.wait(token, 100);
    assert!(
        matches!(outcome, SubmitResult::Failed(Error::NotLeader { leader }) if leader == expected)
    );
    let token = world.submit_request(leader, renew);
    assert!(matches!(
        world.wait(token, 100),
        SubmitResult::LeaseRenewed { ttl_s: 1 }
    ));
    world.run_ms(800);
    world.kill(leader, true, 60_000);
    world.run_until("another leader", 2_000, |w| {
        w.leader().is_some_and(|l| l != leader)
    });
    let new = world.wait_for_leader();
    world.run_ms(700);
    assert!(
        world.member(new).stores().lessor.exists(LeaseId(9)),
        "ended early"
    );
    world.run_ms(1_500);
    assert!(
        !world.member(new).stores().lessor.exists(LeaseId(9)),
        "ends at last"
    );
    world.heal_and_check();
}

#[test]
fn cancelled_read_gets_no_response() {
    let (mut world, leader) = three_members();
    world.isolate(leader, true, true);
    let token = world.read(leader);
    let cancel = Submission::Cancel {
        token: Token(token),
    };
    world.call(leader, |member| member.handle_submissions(vec![cancel]));
    world.heal();
    world.run_ms(500);
    assert!(!world.answers.contains_key(&token));
    world.heal_and_check();
}

#[test]
fn downgrade_is_validated_enabled_and_cancelled() {
    let (mut world, leader) = three_members();
    world.run_until("a version", 10_000, |w| {
        &*w.member(leader).status().cluster_version() == "3.7.0"
    });
    let mut ask = |action, version: &str| {
        let version = version.to_owned();
        let token = world.submit_request(leader, |token| Submission::Downgrade {
            token,
            action,
            version,
        });
        match world.wait(token, 1_000) {
            SubmitResult::Done => "done".to_owned(),
            SubmitResult::Failed(error) => error.to_string(),
            other => panic!("{other:?}"),
        }
    };
    use DowngradeAction as A;
    assert_eq!(
        ask(A::Validate, "x"),
        "wrong downgrade target version format"
    );
    assert_eq!(ask(A::Validate, "3.5"), "invalid downgrade target version");
    assert_eq!(ask(A::Validate, "3.6.0"), "done");
    assert_eq!(ask(A::Cancel, ""), "done");
    assert_eq!(ask(A::Enable, "3.6"), "done");
    world.run_until("the lower version", 10_000, |w| {
        w.members()
            .all(|m| &*m.status().cluster_version() == "3.6.0")
    });
    let status = world.member(leader).status();
    assert_eq!(status.downgrade_target().as_deref(), Some("3.6.0"));
    assert_eq!(&*status.storage_version(), "3.6.0");
    let version = String::new();
    let action = A::Cancel;
    let token = world.submit_request(leader, |token| Submission::Downgrade {
        token,
        action,
        version,
    });
    assert!(matches!(world.wait(token, 1_000), SubmitResult::Done));
    world.run_until("the version again", 20_000, |w| {
        &*w.member(leader).status().cluster_version() == "3.7.0"
    });
    world.heal_and_check();
}

#[test]
fn second_read_waits_until_read_interval_is_over() {
    const INTERVAL_MS: u64 = 40;
    let (mut world, leader) = three_members();
    world.world.network.keep_order();
    world.call(leader, |m| m.set_read_interval(INTERVAL_MS));
    let first = world.read(leader);
    assert!(matches!(world.wait(first, 20), SubmitResult::ReadReady));
    let second = world.read(leader);
    world.call(leader, Member::handle_reads_due);
    world.run_ms(11);
    assert!(!world.answers.contains_key(&second), "it asks at once");
    let over_ms = world.now_ms() + INTERVAL_MS;
    world.call(leader, |m| {
        m.handle_time(over_ms);
        m.handle_reads_due();
    });
    // Nothing else happens so soon that would trigger the request.
    world.run_ms(4);
    assert!(world.answers.contains_key(&second));
}
