//! Tests of requests with several steps: all steps together have the time limit of one request.
use quorate_core::{
    DowngradeAction, Error, Proposal, Request, Settings, Submission, SubmitResult, Token,
    request_timeout_ms,
};
use quorate_proto::membershippb::ClusterVersionSetRequest;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_proto::{LeaseId, etcdserverpb as pb};

use crate::harness::{Harness, config, put};
use crate::leading::{LeaderHarness, heartbeat_contexts, heartbeat_response};

/// Returns the time limit of a request in ticks.
fn timeout_ticks() -> u64 {
    let config = config();
    let election_ms = config.tick_ms * config.election_ticks as u64;
    request_timeout_ms(election_ms) / config.tick_ms
}

/// Puts values until one exceeds the quota, and returns its token. Each put becomes durable only two ticks before its
/// deadline, so the last one still waits for the alarm.
fn put_until_quota_is_exceeded(harness: &mut Harness) -> Token {
    let big = "x".repeat(9_000);
    for i in 0..20 {
        let token = harness.submit(put(&format!("k{i}"), &big, 0));
        for _ in 2..timeout_ticks() {
            harness.tick();
        }
        harness.sync_pending();
        harness.run_actions();
        if harness.reply(token).is_none() {
            return token;
        }
    }
    panic!("there is space for all");
}

fn member_with_small_quota() -> Harness {
    let mut harness = Harness::with(Settings {
        quota_bytes: 30_000,
        ..config()
    });
    harness.sync();
    harness.run_ms(300);
    harness
}

#[test]
fn no_space_error_waits_for_alarm_only_until_request_timeout() {
    let mut harness = member_with_small_quota();
    let refused = put_until_quota_is_exceeded(&mut harness);
    harness.tick();
    assert!(harness.reply(refused).is_none());
    harness.tick();
    let answer = harness.reply(refused);
    assert!(
        matches!(answer, Some(SubmitResult::Failed(Error::NoSpace))),
        "{answer:?}"
    );
    harness.sync();
    assert_eq!(harness.member.status().alarms().len(), 1, "it comes later");
}

#[test]
fn cancelled_put_gets_no_reply_when_space_is_exhausted() {
    let mut harness = member_with_small_quota();
    let token = put_until_quota_is_exceeded(&mut harness);
    let cancel = Submission::Cancel { token };
    harness.member.handle_submissions(vec![cancel]);
    harness.sync();
    assert!(harness.reply(token).is_none());
    assert_eq!(harness.member.status().alarms().len(), 1);
}

#[test]
fn renewal_of_expired_lease_times_out_without_revocation() {
    let mut harness = Harness::new();
    harness.run_ms(1_000);
    harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 1 }));
    for _ in 0..15 {
        harness.tick();
    }
    let id = LeaseId(5);
    let renewal = harness.send(|token| Submission::LeaseRenew { token, id });
    for _ in 1..timeout_ticks() {
        harness.tick();
    }
    assert!(harness.reply(renewal).is_none());
    harness.tick();
    let answer = harness.reply(renewal);
    assert!(
        matches!(answer, Some(SubmitResult::Failed(Error::Timeout))),
        "{answer:?}"
    );
}

/// A downgrade first confirms the leadership with the other members, and is proposed after that.
#[test]
fn downgrade_confirmation_and_proposal_share_one_timeout() {
    let mut leading = LeaderHarness::elected();
    let proposal = Proposal {
        token: Token(1),
        request: Request::ClusterVersionSet(ClusterVersionSetRequest {
            ver: "3.7.0".to_owned(),
        }),
        raw: None,
        identity: quorate_auth::Identity::default(),
        added_bytes: 0,
    };
    let propose = Submission::Propose(proposal);
    leading.member.handle_submissions(vec![propose]);
    leading.take_sent();
    leading.commit();
    leading.replies.clear();
    let downgrade = Submission::Downgrade {
        token: Token(2),
        action: DowngradeAction::Enable,
        version: "3.6.0".to_owned(),
    };
    leading.member.handle_submissions(vec![downgrade]);
    let mut contexts = heartbeat_contexts(&leading.take_sent());
    for _ in 2..timeout_ticks() {
        contexts.extend(heartbeat_contexts(&leading.tick()));
        leading.exchange(MessageType::MsgHeartbeatResp, Message::default());
    }
    assert!(leading.replies.is_empty(), "{:?}", leading.replies);
    let before = leading.member.status().appended();
    let confirmed = heartbeat_response(&contexts.pop().unwrap());
    leading.exchange(MessageType::MsgHeartbeatResp, confirmed);
    leading.tick();
    assert!(
        leading.member.status().appended() > before,
        "it is proposed"
    );
    assert!(leading.replies.is_empty(), "{:?}", leading.replies);
    leading.tick();
    let [(Token(2), SubmitResult::Failed(error))] = &leading.replies[..] else {
        panic!("{:?}", leading.replies);
    };
    assert!(error.to_string().contains("request timed out"), "{error}");
}
