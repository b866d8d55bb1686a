//! Tests of the work budget of a turn, and of writes that continue in jobs.
use quorate_auth::Identity;
use quorate_core::{
    ApplyResult, Error, LongWriteJob, Proposal, Request, Settings, Submission, SubmitResult, Token,
};
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::{LeaseId, authpb, etcdserverpb as pb};

use crate::harness::{Harness, config, put};

const LARGE_LEASE: i64 = 1;
const OTHER_LEASE: i64 = 2;

/// Returns a restarted member whose file has `keys` keys from `k0` on, all on one lease.
fn member_with(keys: usize, turn_work: usize) -> Harness {
    let mut harness = Harness::new();
    harness.run_ms(1_000);
    for id in [LARGE_LEASE, OTHER_LEASE] {
        harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 60 }));
    }
    for number in 0..keys {
        harness.submit(put(&format!("k{number}"), "old", LARGE_LEASE));
    }
    harness.run_ms(2_000);
    let mut harness = harness.restart_with(Settings {
        turn_work: Some(turn_work),
        has_list_jobs: true,
        ..config()
    });
    harness.run_ms(1_000);
    harness
}

/// Enables authentication, and returns a user who may access the keys from `k` up to `end`.
fn user_up_to(harness: &mut Harness, end: &'static str) -> Identity {
    let mut requests = Vec::new();
    for name in ["root", "app"] {
        requests.extend([
            Request::AuthUserAdd(pb::AuthUserAddRequest {
                name: name.into(),
                options: Some(authpb::UserAddOptions { no_password: true }),
                ..Default::default()
            }),
            Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: name.into() }),
            Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: name.into(),
            }),
        ]);
    }
    let perm = Some(authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite.into(),
        key: "k".into(),
        range_end: end.into(),
    });
    requests.extend([
        Request::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: "app".into(),
            perm,
        }),
        Request::AuthEnable(pb::AuthEnableRequest {}),
    ]);
    for request in requests {
        assert!(matches!(harness.call(request), SubmitResult::Applied(_)));
    }
    Identity {
        username: "app".into(),
        revision: harness.member.stores().auth.revision(),
    }
}

fn submit_as(harness: &mut Harness, identity: &Identity, request: Request) -> Token {
    let identity = identity.clone();
    harness.send(|token| {
        Submission::Propose(Proposal {
            token,
            request,
            raw: None,
            identity,
            added_bytes: 0,
        })
    })
}

/// Ends the member's turn, and returns its job.
fn next_job(harness: &mut Harness) -> Option<LongWriteJob> {
    let output = harness.member.take_output();
    harness.replies.extend(output.replies);
    output.long_write.or(harness.long_write.take())
}

/// Commits the submitted requests, and runs their jobs. Returns the number of those that need a thread. Checks that a lease can be
/// renewed before each.
fn run_jobs(harness: &mut Harness) -> usize {
    harness.sync();
    let mut count = 0;
    while let Some(job) = next_job(harness) {
        count += usize::from(!job.is_pause());
        let id = LeaseId(OTHER_LEASE);
        let renewal = harness.send(|token| Submission::LeaseRenew { token, id });
        assert!(matches!(
            harness.reply(renewal),
            Some(SubmitResult::LeaseRenewed { ttl_s: 60 })
        ));
        harness.member.handle_long_write(job.run());
        harness.run_actions();
    }
    count
}

fn put_with_prev(key: String) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        prev_kv: true,
        ..Default::default()
    }
}

fn all_keys(limit: i64, keys_only: bool) -> Op {
    Op::RequestRange(pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        limit,
        keys_only,
        ..Default::default()
    })
}

fn txn(success: Vec<Op>, failure: Vec<Op>) -> Request {
    let ops = |ops: Vec<Op>| {
        Vec::from_iter(
            ops.into_iter()
                .map(|op| pb::RequestOp { request: Some(op) }),
        )
    };
    Request::Txn(pb::TxnRequest {
        compare: Vec::new(),
        success: ops(success),
        failure: ops(failure),
    })
}

#[test]
fn turn_ends_when_permission_checks_have_spent_its_budget() {
    let mut harness = member_with(1_000, 10_000);
    let user = user_up_to(&mut harness, "l");
    assert!(next_job(&mut harness).is_none());
    for _ in 0..30 {
        submit_as(&mut harness, &user, put("k0", "", LARGE_LEASE));
    }
    harness.sync();
    assert_eq!(harness.replies.len(), 3);
    assert_eq!((run_jobs(&mut harness), harness.replies.len()), (0, 30));
}

#[test]
fn permission_check_of_a_huge_lease_is_a_job_with_the_same_result() {
    // The second range lacks only the key `k999`.
    for (end, is_permitted) in [("l", true), ("k999", false)] {
        let mut harness = member_with(3_000, 10_000);
        let user = user_up_to(&mut harness, end);
        let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LARGE_LEASE });
        let tokens = [put("k0", "", LARGE_LEASE), revoke]
            .map(|request| submit_as(&mut harness, &user, request));
        assert_eq!(run_jobs(&mut harness), 2 + usize::from(is_permitted));
        for token in tokens {
            match harness.reply(token).unwrap() {
                SubmitResult::Applied(_) if is_permitted => {}
                SubmitResult::Failed(Error::Auth(quorate_auth::Error::PermissionDenied))
                    if !is_permitted => {}
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(harness.value("k5").is_none(), is_permitted);
    }
}

#[test]
fn keys_that_a_transaction_names_but_does_not_visit_cost_nothing() {
    let mut harness = member_with(2_000, 1_000);
    let write = Op::RequestPut(put_with_prev("new".into()));
    harness.submit(txn(
        vec![write.clone(), all_keys(1, true)],
        vec![all_keys(0, false)],
    ));
    assert_eq!(run_jobs(&mut harness), 0);
    harness.submit(txn(vec![write, all_keys(0, true)], vec![]));
    assert_eq!((run_jobs(&mut harness), harness.replies.len()), (1, 2));
}

#[test]
fn interrupted_transaction_is_invisible_and_does_not_delay_earlier_entries() {
    let mut harness = member_with(1, 10_000);
    harness.disk.drop_page_cache();
    let earlier = harness.submit(put("earlier", "", 0));
    let puts = ["new", "k0"].map(|key| Op::RequestPut(put_with_prev(key.into())));
    harness.submit(txn(puts.into(), vec![]));
    harness.sync();
    assert!(harness.reply(earlier).is_some() && harness.value("new").is_none());
    assert_eq!(run_jobs(&mut harness), 1);
    assert!(harness.value("new").is_some());
}

#[test]
fn values_on_the_disk_are_read_by_one_job() {
    for cache_bytes in [64 << 10, 0] {
        let mut harness = member_with(400, 100_000);
        harness
            .member
            .stores()
            .backend
            .set_cache_capacity(cache_bytes);
        harness.disk.drop_page_cache();
        let request = |number| Request::Put(put_with_prev(format!("k{}", number * 10)));
        let tokens = Vec::from_iter((0..40).map(|number| harness.submit(request(number))));
        assert_eq!(run_jobs(&mut harness), 1);
        for token in tokens {
            let Some(SubmitResult::Applied(ApplyResult::Put(result))) = harness.reply(token) else {
                panic!("a put has failed");
            };
            assert!(result.prev.unwrap().windows(3).any(|part| part == b"old"));
        }
    }
}

#[test]
fn entries_that_wait_for_the_next_turn_do_not_make_the_member_reject_writes() {
    let mut harness = member_with(0, 10_000);
    for _ in 0..6_000 {
        harness.submit(put("k", "", 0));
    }
    harness.sync();
    let token = harness.submit(put("k", "", 0));
    run_jobs(&mut harness);
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Applied(_))
    ));
}

#[test]
fn keys_for_the_permission_checks_of_renewals_are_listed_within_the_budget() {
    for (keys, at_once) in [(3_000, 0), (1_000, 3), (10, 100)] {
        let mut harness = member_with(keys, 10_000);
        assert!(next_job(&mut harness).is_none());
        let id = Some(LeaseId(LARGE_LEASE));
        // All of them arrive in one turn.
        let requests = (0..100)
            .map(Token)
            .map(|token| Submission::LeaseKeys { token, id });
        harness.member.handle_submissions(requests.collect());
        harness.run_actions();
        assert_eq!(harness.replies.len(), at_once);
        while let Some(job) = harness.take_list_job() {
            let (token, result) = job.run();
            harness.member.handle_listed(token, result);
        }
        harness.run_actions();
        assert_eq!(harness.replies.len(), 100);
        for (_, reply) in harness.replies {
            assert!(matches!(reply, SubmitResult::LeaseKeys(listed) if listed.len() == keys));
        }
    }
}
