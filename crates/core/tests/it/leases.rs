//! Tests of replicated lease TTLs, and of events that must not restart them.
use quorate_core::{Error, MemberChange, Request, Settings, Submission, SubmitResult, Token};
use quorate_disk::CrashPolicy;
use quorate_proto::{LeaseId, etcdserverpb as pb};

use crate::harness::{CHECKPOINT_MS, Harness, config, put};

const ID: LeaseId = LeaseId(5);

fn config_with_checkpoints() -> Settings {
    Settings {
        lease_checkpoint: true,
        strict_reconfig_check: false,
        ..config()
    }
}

/// Creates a leader with a lease of ten seconds and an attached key.
fn leader_with_lease() -> Harness {
    leader_with_lease_of(10)
}

fn leader_with_lease_of(ttl: i64) -> Harness {
    let mut harness = Harness::with(config_with_checkpoints());
    harness.run_ms(1_000);
    let grant = pb::LeaseGrantRequest { id: ID.0, ttl };
    harness.call(Request::LeaseGrant(grant));
    harness.call(put("leased", "1", ID.0));
    harness
}

fn renew(harness: &mut Harness) -> Token {
    harness.send(|token| Submission::LeaseRenew { token, id: ID })
}

/// If the checkpoint were applied after the renewal, the next leader would use the older TTL.
#[test]
fn lease_renewal_waits_for_pending_checkpoint() {
    let mut harness = leader_with_lease();
    harness.run_ms(CHECKPOINT_MS - 200);
    assert!(harness.unsynced.is_empty());
    harness.tick();
    harness.tick();
    assert!(!harness.unsynced.is_empty(), "a checkpoint is in the log");
    let renewal = renew(&mut harness);
    assert!(harness.reply(renewal).is_none(), "it is not applied");
    harness.sync();
    assert!(matches!(
        harness.reply(renewal),
        Some(SubmitResult::LeaseRenewed { ttl_s: 10 })
    ));
    let renewal = renew(&mut harness);
    assert!(harness.reply(renewal).is_some(), "nothing is on its way");
    let mut harness = harness.crash(&CrashPolicy::KeepNone, config_with_checkpoints());
    harness.sync();
    harness.run_ms(9_000);
    assert!(harness.value("leased").is_some(), "it has its whole time");
    harness.run_ms(3_000);
    assert!(harness.value("leased").is_none());
}

/// If the log is slow, new checkpoints must not delay the renewal again and again.
#[test]
fn waiting_lease_renewal_is_not_delayed_by_new_checkpoints() {
    let mut harness = leader_with_lease_of(30);
    harness.run_ms(CHECKPOINT_MS - 200);
    harness.tick();
    harness.tick();
    assert!(!harness.unsynced.is_empty(), "a checkpoint is in the log");
    let renewal = renew(&mut harness);
    let unsynced = harness.unsynced.len();
    for _ in 0..CHECKPOINT_MS / 100 + 1 {
        harness.tick();
    }
    assert_eq!(harness.unsynced.len(), unsynced, "no other checkpoint is");
    harness.sync();
    assert!(matches!(
        harness.reply(renewal),
        Some(SubmitResult::LeaseRenewed { ttl_s: 30 })
    ));
}

/// Raft replaces the second change with an empty entry, like the one at the start of a term. The first tick after that
/// proposes the change again.
#[test]
fn conf_change_dropped_by_raft_is_retried_without_extending_leases() {
    let mut harness = leader_with_lease();
    harness.run_ms(3_000);
    let add = |host: &str| MemberChange::Add {
        peer_urls: vec![format!("http://{host}:1")],
        is_learner: true,
    };
    let first = harness.send(|token| Submission::ChangeMembers {
        token,
        change: add("first"),
    });
    let second = harness.send(|token| Submission::ChangeMembers {
        token,
        change: add("second"),
    });
    harness.sync();
    assert!(matches!(
        harness.reply(first),
        Some(SubmitResult::Members { .. })
    ));
    harness.run_ms(200);
    // The cluster may have only one learner.
    assert!(matches!(
        harness.reply(second),
        Some(SubmitResult::Failed(Error::Membership(_)))
    ));
    harness.run_ms(6_500);
    assert!(harness.value("leased").is_some());
    harness.run_ms(1_500);
    assert!(harness.value("leased").is_none(), "its time is over");
}

/// Creates a leader whose leases have all just expired, and whose first revocations are not in the log yet.
fn leader_with_expired_leases(count: i64) -> Harness {
    let mut harness = Harness::new();
    harness.run_ms(1_000);
    for id in 1..=count {
        harness.submit(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 1 }));
    }
    harness.sync();
    harness.run_ms(900);
    harness.tick();
    harness
}

/// Syncs the log once, and returns the number of entries that this wrote.
fn sync_once(harness: &mut Harness) -> usize {
    let batches = harness.unsynced.iter();
    let entries = batches.map(|batch| batch.entries.len()).sum();
    harness.sync_pending();
    harness.run_actions();
    entries
}

#[test]
fn expired_leases_are_revoked_in_small_batches_without_further_ticks() {
    let mut harness = leader_with_expired_leases(2_500);
    let write = harness.submit(put("k", "1", 0));
    assert_eq!(sync_once(&mut harness), 64 + 1);
    assert!(harness.reply(write).is_some());
    while !harness.unsynced.is_empty() {
        assert!(sync_once(&mut harness) <= 64);
    }
    assert_eq!(harness.member.stores().lessor.lease_count(), 0);
}

#[test]
fn batches_of_revocations_grow_while_the_log_is_slow() {
    let mut harness = leader_with_expired_leases(1_000);
    let mut sizes = Vec::new();
    while !harness.unsynced.is_empty() {
        harness.now_ms += 150;
        harness.member.handle_time(harness.now_ms);
        sizes.push(sync_once(&mut harness));
    }
    assert_eq!(sizes, [64, 64, 128, 256, 488]);
}

#[test]
fn long_lists_are_built_by_jobs_from_the_state_at_their_request() {
    const COUNT: i64 = 2_100;
    let mut harness = Harness::with(Settings {
        has_list_jobs: true,
        ..config()
    });
    harness.run_ms(1_000);
    assert!(harness.take_list_job().is_none());
    let key = |id| format!("k{}", COUNT - id);
    for id in 1..=COUNT {
        harness.submit(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 60 }));
        harness.submit(put(&key(id), "", 1));
    }
    harness.sync();
    let time_to_live = |id| {
        move |token| Submission::LeaseTimeToLive {
            token,
            id,
            keys: true,
        }
    };
    let short = harness.send(time_to_live(LeaseId(2)));
    assert!(harness.reply(short).is_some());
    let leases = harness.send(|token| Submission::LeaseLeases { token });
    let token = harness.send(|token| Submission::LeaseLeases { token });
    harness
        .member
        .handle_submissions(vec![Submission::Cancel { token }]);
    let keys = harness.send(time_to_live(LeaseId(1)));
    harness.call(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }));
    assert!(harness.reply(leases).is_none());
    while let Some(job) = harness.take_list_job() {
        assert!(harness.take_list_job().is_none(), "one runs at a time");
        let (token, result) = job.run();
        harness.member.handle_listed(token, result);
    }
    harness.run_actions();
    assert!(harness.reply(token).is_none());
    let Some(SubmitResult::LeaseLeases(leases)) = harness.reply(leases) else {
        panic!("no list of leases");
    };
    assert!(leases.into_iter().eq((1..=COUNT).map(LeaseId)));
    let Some(SubmitResult::LeaseTimeToLive { keys, .. }) = harness.reply(keys) else {
        panic!("no list of keys");
    };
    assert!(keys.into_iter().eq((1..=COUNT).map(key)));
}
