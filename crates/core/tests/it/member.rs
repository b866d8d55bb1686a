use std::path::Path;

use quorate_backend::Revision;
use quorate_core::{
    ApplyResult, AuthResponse, AutoCompaction, Error, Request, Submission, SubmitResult, Thresholds,
};
use quorate_disk::{CrashPolicy, SECTOR_BYTES};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;

use crate::harness::{DATABASE, Harness, config, put};

fn started() -> Harness {
    let harness = Harness::started();
    assert!(harness.ready, "published itself");
    harness
}

#[test]
fn first_start_publishes_member_and_cluster_version() {
    let harness = started();
    let view = harness.member.status();
    assert_eq!(&*view.cluster_version(), "3.7.0");
    assert_eq!(&*view.storage_version(), "3.7.0");
    let members = view.members();
    assert_eq!((members.len(), members[0].name.as_str()), (1, "m"));
    assert_eq!(members[0].client_ur_ls, ["http://c:1"]);
    assert!(view.reads_are_linearizable());
}

#[test]
fn internal_entries_consume_no_revision() {
    let mut harness = started();
    assert_eq!(harness.member.stores().kv.current_revision(), 1);
    assert_eq!(harness.put("a", "1"), 2);
}

#[test]
fn faults_2_write_is_acknowledged_only_after_log_sync() {
    let mut harness = started();
    let token = harness.submit(put("a", "1", 0));
    for _ in 0..5 {
        harness.tick();
    }
    assert!(harness.reply(token).is_none(), "answered before the sync");
    assert_eq!(harness.value("a"), None, "visible before the sync");
    harness.sync();
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Applied(ApplyResult::Put(_)))
    ));
    assert_eq!(harness.value("a").unwrap(), b"1");
}

#[test]
fn status_shows_that_log_is_near_size_limit() {
    let mut harness = Harness::with(quorate_core::Settings {
        thresholds: Thresholds {
            held_bytes: 40_000,
            ..Thresholds::default()
        },
        ..config()
    });
    harness.sync();
    let value = "v".repeat(10_000);
    let is_long = [(); 3].map(|()| {
        harness.put("a", &value);
        harness.member.status().log_is_long()
    });
    assert_eq!(is_long, [false, true, true]);
}

#[test]
fn member_stops_after_database_read_error_even_without_writes() {
    let mut harness = started();
    let value = "v".repeat(1_000);
    for i in 0..50 {
        harness.put(&i.to_string(), &value);
    }
    harness.run_ms(5_000);
    let path = Path::new(DATABASE);
    for sector in 0..harness.disk.peek(path).unwrap().len() / SECTOR_BYTES {
        harness.disk.make_sector_unreadable(path, sector).unwrap();
    }
    let backend = harness.member.stores().backend.clone();
    harness.now_ms += 100;
    harness.member.handle_tick(harness.now_ms);
    harness.run_actions();
    assert!(!backend.is_unreadable(), "nobody has read it");
    let revisions: Vec<_> = (2..52).map(|main| Revision::new(main, 0)).collect();
    let read = backend.values(&revisions, usize::MAX);
    assert!(read.is_err());
    assert!(backend.is_unreadable(), "the file does not open again");
    harness.now_ms += 100;
    harness.member.handle_tick(harness.now_ms);
    let fatal = harness.member.take_output().fatal;
    assert_eq!(fatal.unwrap(), "the database is no longer readable");
}

#[test]
fn several_log_batches_can_wait_for_sync_at_once() {
    let mut harness = started();
    let tokens: Vec<_> = (0..10)
        .map(|i| harness.submit(put("a", &i.to_string(), 0)))
        .collect();
    assert_eq!(
        harness.unsynced.len(),
        10,
        "no batch waits for the one before"
    );
    harness.sync();
    let revisions: Vec<i64> = tokens
        .iter()
        .map(|t| match harness.reply(*t) {
            Some(SubmitResult::Applied(ApplyResult::Put(result))) => result.revision,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(revisions, (2..12).collect::<Vec<_>>());
}

#[test]
fn acknowledged_writes_survive_a_crash_at_any_point() {
    for seed in test_size::sample(7, 0..60_u64) {
        let mut harness = started();
        let mut acknowledged = Vec::new();
        for i in 0..(seed % 37) {
            let key = format!("k{}", i % 7);
            let value = format!("{i}");
            harness.put(&key, &value);
            acknowledged.push((key, value));
            if i % 3 == 0 {
                harness.tick();
            }
        }
        // This put got no response, so it may or may not survive.
        harness.submit(put("unsure", "1", 0));
        let mut harness = harness.crash(&CrashPolicy::Seeded(seed), config());
        harness.sync();
        harness.run_ms(300);
        let mut latest = std::collections::BTreeMap::new();
        latest.extend(acknowledged);
        for (key, value) in latest {
            assert_eq!(
                harness.value(&key).as_deref(),
                Some(value.as_bytes()),
                "seed {seed} key {key}"
            );
        }
        let revision = harness.put("after", "1");
        let acknowledged = i64::try_from(seed % 37).unwrap();
        assert!(
            revision == acknowledged + 2 || revision == acknowledged + 3,
            "revisions are dense"
        );
    }
}

#[test]
fn member_restarts_after_snapshots_and_log_release() {
    let mut harness = started();
    for i in 0..100 {
        harness.put("a", &i.to_string());
        harness.tick();
        harness.sync();
    }
    assert!(
        harness.saved_snapshots.len() >= 3,
        "{:?}",
        harness.saved_snapshots
    );
    assert!(harness.released > 0);
    let digest = harness.member.stores().backend.applied().digest;
    let applied = harness.member.stores().backend.applied().index;
    let mut harness = harness.crash(&CrashPolicy::KeepAll, config());
    harness.sync();
    harness.run_ms(200);
    assert_eq!(harness.value("a").unwrap(), b"99");
    assert!(harness.member.stores().backend.applied().index > applied);
    let _ = digest;
}

#[test]
fn expired_lease_is_revoked_with_its_keys() {
    let mut harness = started();
    let grant = Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 2 });
    assert!(matches!(
        harness.call(grant),
        SubmitResult::Applied(ApplyResult::LeaseGrant {
            id: LeaseId(5),
            ttl_s: 2
        })
    ));
    harness.call(put("leased", "1", 5));
    harness.run_ms(1_900);
    assert!(harness.value("leased").is_some(), "ended early");
    harness.run_ms(600);
    assert!(harness.value("leased").is_none());
    let token = harness.send(|token| Submission::LeaseTimeToLive {
        token,
        id: LeaseId(5),
        keys: true,
    });
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::LeaseTimeToLive {
            remaining_s: -1,
            ..
        })
    ));
}

#[test]
fn renewed_lease_does_not_expire_early_even_after_restart() {
    let mut harness = started();
    harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 2 }));
    harness.call(put("leased", "1", 5));
    for _ in 0..5 {
        harness.run_ms(1_500);
        let token = harness.send(|token| Submission::LeaseRenew {
            token,
            id: LeaseId(5),
        });
        assert!(matches!(
            harness.reply(token),
            Some(SubmitResult::LeaseRenewed { ttl_s: 2 })
        ));
    }
    let mut harness = harness.crash(&CrashPolicy::KeepNone, config());
    harness.sync();
    harness.run_ms(1_900);
    assert!(
        harness.value("leased").is_some(),
        "a new leader gives the full time again"
    );
    harness.run_ms(2_000);
    assert!(harness.value("leased").is_none());
}

#[test]
fn lease_grant_with_id_zero_gets_positive_id() {
    let mut harness = started();
    let grant = Request::LeaseGrant(pb::LeaseGrantRequest { id: 0, ttl: 60 });
    match harness.call(grant) {
        SubmitResult::Applied(ApplyResult::LeaseGrant { id, ttl_s: 60 }) => assert!(id.0 > 0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn renewal_of_expired_lease_waits_for_revocation_and_returns_zero() {
    let mut harness = started();
    harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 1 }));
    for _ in 0..15 {
        harness.tick();
    }
    let token = harness.send(|token| Submission::LeaseRenew {
        token,
        id: LeaseId(5),
    });
    assert!(harness.reply(token).is_none());
    harness.sync();
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::LeaseRenewed { ttl_s: 0 })
    ));
}

#[test]
fn no_space_alarm_is_raised_before_put_is_rejected() {
    let mut harness = Harness::with(quorate_core::Settings {
        quota_bytes: 30_000,
        ..config()
    });
    harness.sync();
    harness.run_ms(300);
    let big = "x".repeat(9_000);
    let refused = (0..20).find_map(|i| match harness.call(put(&format!("k{i}"), &big, 0)) {
        SubmitResult::Failed(error) => Some(error),
        _ => None,
    });
    assert!(matches!(refused, Some(Error::NoSpace)), "{refused:?}");
    assert_eq!(harness.member.status().alarms().len(), 1);
    assert!(matches!(
        harness.call(put("more", "1", 0)),
        SubmitResult::Failed(Error::NoSpace)
    ));
    let delete = pb::DeleteRangeRequest {
        key: "k0".into(),
        ..Default::default()
    };
    assert!(matches!(
        harness.call(Request::DeleteRange(delete)),
        SubmitResult::Applied(_)
    ));
    // The alarm must survive a crash, and must not keep the member from starting.
    let mut harness = harness.crash(&CrashPolicy::KeepNone, config());
    harness.sync();
    harness.run_ms(200);
    assert_eq!(harness.member.status().alarms().len(), 1);
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: crate::harness::MEMBER,
        alarm: pb::AlarmType::Nospace.into(),
    };
    harness.call(Request::Alarm(disarm));
    assert!(matches!(
        harness.call(put("more", "1", 0)),
        SubmitResult::Applied(_)
    ));
}

#[test]
fn physical_compaction_is_answered_when_finished() {
    let mut harness = started();
    for i in 0..10 {
        harness.put("a", &i.to_string());
    }
    let token = harness.submit(Request::Compaction(pb::CompactionRequest {
        revision: 9,
        physical: true,
    }));
    harness.sync();
    assert!(!harness.member.status().is_compacting());
    let before = harness.member.stores().backend.durable().index;
    assert!(before > 0, "what asked for it was flushed first");
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Applied(ApplyResult::Compaction {
            revision: 11
        }))
    ));
}

#[test]
fn interrupted_compaction_continues_before_any_new_entry() {
    let mut harness = started();
    for i in 0..10 {
        harness.put("a", &i.to_string());
    }
    harness.drops_compactions = true;
    harness.call(Request::Compaction(pb::CompactionRequest {
        revision: 9,
        physical: false,
    }));
    assert_eq!(harness.finished_compactions, 0);
    let restarted = harness.crash(&CrashPolicy::KeepAll, config());
    assert_eq!(restarted.finished_compactions, 1);
}

#[test]
fn too_large_request_is_rejected_and_changes_nothing() {
    let mut harness = started();
    let huge = "x".repeat(1 << 20);
    let token = harness.submit(put("a", &huge, 0));
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Failed(Error::RequestTooLarge))
    ));
    assert!(harness.unsynced.is_empty());
}

#[test]
fn unsynced_request_times_out_once() {
    let mut harness = started();
    let token = harness.submit(put("a", "1", 0));
    for _ in 0..69 {
        harness.tick();
    }
    assert!(harness.reply(token).is_none());
    for _ in 0..3 {
        harness.tick();
    }
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Failed(Error::Timeout))
    ));
    harness.sync();
    assert!(harness.reply(token).is_none(), "answered twice");
    assert_eq!(harness.value("a").unwrap(), b"1", "it may still be applied");
}

#[test]
fn linearizable_read_waits_for_leader() {
    let mut harness = Harness::new();
    let token = harness.send(|token| Submission::ReadIndex { token });
    assert!(harness.reply(token).is_none());
    harness.sync();
    harness.run_ms(100);
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::ReadReady)
    ));
}

#[test]
fn pending_requests_fail_when_member_stops() {
    let mut harness = started();
    let token = harness.submit(put("a", "1", 0));
    harness.member.stop();
    harness.run_actions();
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Failed(Error::Stopped))
    ));
    assert!(!harness.member.status().reads_are_linearizable());
}

#[test]
fn history_is_compacted_automatically() {
    let auto_compaction = AutoCompaction::Periodic { period_ms: 1_000 };
    let mut harness = Harness::with(quorate_core::Settings {
        auto_compaction,
        ..config()
    });
    harness.sync();
    for i in 0..40 {
        harness.put("a", &i.to_string());
        harness.run_ms(100);
    }
    assert!(harness.member.stores().kv.reader().compact_revision() > 1);
}

#[test]
fn equal_runs_have_equal_digests() {
    let run = || {
        let mut harness = started();
        for i in 0..50 {
            harness.put(&format!("k{}", i % 5), &i.to_string());
            harness.tick();
            harness.sync();
        }
        harness.member.stores().backend.applied()
    };
    assert_eq!(run(), run());
}

#[test]
fn entries_without_changes_become_durable_and_do_not_delay_compaction() {
    let mut harness = started();
    for i in 0..5 {
        harness.put("a", &i.to_string());
    }
    let token = harness.submit(Request::Compaction(pb::CompactionRequest {
        revision: 5,
        physical: true,
    }));
    // A transaction without changes is applied directly after it.
    harness.submit(Request::Txn(pb::TxnRequest {
        failure: vec![],
        compare: vec![],
        success: vec![],
    }));
    harness.sync();
    harness.run_ms(300);
    assert!(harness.reply(token).is_some(), "the compaction ends");
    for _ in 0..30 {
        harness.call(Request::AuthStatus(pb::AuthStatusRequest {}));
    }
    harness.run_ms(6_000);
    let backend = &harness.member.stores().backend;
    assert_eq!(backend.durable().index, backend.applied().index);
    assert!(
        !harness.saved_snapshots.is_empty(),
        "such entries count for snapshots of the log"
    );
}

#[test]
fn accepted_deeply_nested_txn_survives_crash() {
    use prost::Message as _;
    use quorate_proto::etcdserverpb::request_op;
    let mut op = pb::RequestOp {
        request: Some(request_op::Request::RequestPut(pb::PutRequest {
            key: "deep".into(),
            ..Default::default()
        })),
    };
    let mut deepest = None;
    for _ in 0..70 {
        let txn = pb::TxnRequest {
            success: vec![op],
            ..Default::default()
        };
        let body = bytes::Bytes::from(txn.encode_to_vec());
        if pb::TxnRequest::decode(body.clone()).is_ok() {
            deepest = Some((txn.clone(), body));
        }
        op = pb::RequestOp {
            request: Some(request_op::Request::RequestTxn(txn)),
        };
    }
    let (txn, raw) = deepest.unwrap();
    let mut harness = started();
    let token = harness.submit_raw(Request::Txn(txn), Some(raw));
    harness.sync();
    assert!(matches!(
        harness.reply(token),
        Some(SubmitResult::Applied(ApplyResult::Txn(_)))
    ));
    let mut harness = harness.crash(&CrashPolicy::KeepNone, config());
    harness.sync();
    harness.run_ms(200);
    assert!(harness.value("deep").is_some());
}

#[test]
fn cancelled_renewal_of_expired_lease_gets_no_reply() {
    let mut harness = started();
    harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 1 }));
    for _ in 0..15 {
        harness.tick();
    }
    let token = harness.send(|token| Submission::LeaseRenew {
        token,
        id: LeaseId(5),
    });
    harness
        .member
        .handle_submissions(vec![Submission::Cancel { token }]);
    harness.run_actions();
    harness.sync();
    assert!(harness.reply(token).is_none());
}

/// Creates a member with the user `root` and authentication on.
fn with_users() -> Harness {
    let mut harness = started();
    let root = "root".to_owned();
    let hash = "aGFzaA==".to_owned();
    let setup = [
        Request::AuthUserAdd(pb::AuthUserAddRequest {
            name: root.clone(),
            hashed_password: hash,
            ..Default::default()
        }),
        Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: root.clone() }),
        Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
            user: root.clone(),
            role: root,
        }),
        Request::AuthEnable(pb::AuthEnableRequest {}),
    ];
    for request in setup {
        let outcome = harness.call(request);
        assert!(matches!(outcome, SubmitResult::Applied(_)), "{outcome:?}");
    }
    harness
}

fn log_in(harness: &mut Harness) -> SubmitResult {
    harness.call(Request::Authenticate(pb::InternalAuthenticateRequest {
        name: "root".to_owned(),
        simple_token: "letters".to_owned(),
        ..Default::default()
    }))
}

/// etcd members use the same name, so that a token of one kind of member is valid on the other.
#[test]
fn token_contains_index_of_previous_entry() {
    let mut harness = with_users();
    let before = harness.member.status().applied();
    let outcome = log_in(&mut harness);
    let expected = format!("letters.{before}");
    assert!(
        matches!(&outcome, SubmitResult::Applied(ApplyResult::Auth { answer: AuthResponse::Token(token), .. }) if *token == expected),
        "{outcome:?}"
    );
}

/// Members may be restarted with another token provider, one after the other. This must not make their states differ.
#[test]
fn digest_does_not_depend_on_token_provider() {
    let mut harness = with_users();
    log_in(&mut harness);
    let at = harness.member.status().applied();
    let mut other = harness.copy_without_tokens(config());
    other.run_ms(2_000);
    assert!(matches!(log_in(&mut other), SubmitResult::Failed(_)));
    let digest = harness.member.digest_at(at);
    assert!(digest.is_some());
    assert_eq!(other.member.digest_at(at), digest);
}

#[test]
fn faults_o5_large_terms_are_exact_in_log_snapshots_and_database() {
    for first in [1 << 53, 1 << 62, u64::MAX - 10] {
        let mut harness = Harness::in_term(config(), first);
        for term in first + 1..first + 4 {
            harness.sync();
            harness.run_ms(2_000);
            for i in 0..30 {
                harness.put("k", &format!("{term}/{i}"));
            }
            harness.run_ms(200);
            assert_eq!(harness.member.status().term(), term);
            assert!(!harness.saved_snapshots.is_empty());
            harness = harness.crash(&CrashPolicy::KeepNone, config());
            let applied = harness.member.stores().backend.durable();
            assert_eq!(applied.term, term);
        }
    }
}

#[test]
fn member_without_free_space_takes_puts() {
    let mut harness = started();
    harness.member.status().driver().set_disk_room(0);
    harness.put("a", "v");
    assert!(harness.value("a").is_some());
}
