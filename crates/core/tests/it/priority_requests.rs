//! Tests of the requests that a member accepts while it is busy.
use prost::Message as _;
use quorate_backend::FlushJob;
use quorate_core::{
    Error, Proposal, Request, Settings, Submission, SubmitResult, Thresholds, Token,
};
use quorate_proto::etcdserverpb::{self as pb, CompactionRequest, LeaseRevokeRequest};
use quorate_proto::raftpb::{Entry, Message, MessageType};

use crate::following::{follower_with, from_leader};
use crate::harness::{Harness, config, put};
use crate::leading::LeaderHarness;

const APPLY_GAP: u64 = 3;

fn proposal(request: Request) -> Submission {
    proposal_with(Token(1), request)
}

fn proposal_with(token: Token, request: Request) -> Submission {
    Submission::Propose(Proposal {
        token,
        request,
        raw: None,
        identity: quorate_auth::Identity::NONE,
        added_bytes: 0,
    })
}

/// Returns true if a follower rejects the request while it has not stored `gap` committed entries.
fn is_rejected(has_priority_requests: bool, gap: u64, request: Request) -> bool {
    let thresholds = Thresholds {
        apply_gap: APPLY_GAP,
        ..Thresholds::default()
    };
    let (mut member, _wal) = follower_with(Settings {
        thresholds,
        has_priority_requests,
        ..config()
    });
    let entry = |index| Entry {
        term: Some(1),
        index: Some(index),
        ..Entry::default()
    };
    member.handle_messages(vec![Message {
        index: Some(0),
        log_term: Some(0),
        entries: (1..=gap).map(entry).collect(),
        commit: Some(gap),
        ..from_leader(MessageType::MsgApp)
    }]);
    let _unsynced = member.take_output();
    member.handle_submissions(vec![proposal(request)]);
    let replies = member.take_output().replies;
    matches!(
        replies[..],
        [(Token(1), SubmitResult::Failed(Error::TooManyRequests))]
    )
}

#[test]
fn only_lease_revocations_are_accepted_up_to_twice_the_gap() {
    let revoke = || Request::LeaseRevoke(LeaseRevokeRequest { id: 1 });
    assert!(!is_rejected(false, APPLY_GAP, revoke()));
    assert!(is_rejected(false, APPLY_GAP + 1, revoke()));
    assert!(!is_rejected(true, 2 * APPLY_GAP, revoke()));
    assert!(is_rejected(true, 2 * APPLY_GAP + 1, revoke()));
    assert!(!is_rejected(true, APPLY_GAP, put("a", "1", 0)));
    assert!(is_rejected(true, APPLY_GAP + 1, put("a", "1", 0)));
}

/// Returns a member whose flush is behind, and that flush.
fn stalled(thresholds: Thresholds) -> (Harness, FlushJob) {
    let mut harness = Harness::with(Settings {
        flush_bytes: 1,
        max_request_bytes: 2 << 20,
        thresholds,
        ..config()
    });
    harness.sync();
    harness.run_ms(300);
    harness.submit(put("a", &"1".repeat(1_000), 0));
    harness.sync_pending();
    let flush = harness.member.take_output().flush.unwrap();
    (harness, flush)
}

#[test]
fn writes_that_wait_for_a_flush_are_limited_and_logged_in_small_batches() {
    let (mut harness, flush) = stalled(Thresholds {
        uncommitted_bytes: 16 << 20,
        proposed_bytes: 1 << 20,
        ..Thresholds::default()
    });
    let value = "1".repeat(1 << 20);
    let puts = (100..106).map(|token| proposal_with(Token(token), put("b", &value, 0)));
    harness.member.handle_submissions(puts.collect());
    let refused = harness.member.take_output().replies;
    let tokens: Vec<u64> = refused.iter().map(|(token, _)| token.0).collect();
    assert_eq!(tokens, [104, 105]);
    let cancel = Submission::Cancel { token: Token(101) };
    harness.member.handle_submissions(vec![cancel]);

    flush.run().unwrap();
    harness.member.handle_flushed();
    let batches = harness.member.take_output().persist;
    let entries: Vec<usize> = batches.iter().map(|batch| batch.entries.len()).collect();
    assert_eq!(entries, [1, 1, 1]);
}

#[test]
fn only_compactions_and_revocations_do_not_wait_while_the_flush_is_behind() {
    let (mut harness, flush) = stalled(Thresholds::default());
    let requests = [
        put("b", "1", 0),
        Request::Compaction(CompactionRequest::default()),
        Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }),
    ];
    let mut token = 100;
    let is_logged = requests.map(|request| {
        token += 1;
        let submission = proposal_with(Token(token), request);
        harness.member.handle_submissions(vec![submission]);
        let actions = harness.member.take_output();
        assert!(actions.replies.is_empty());
        let is_logged = !actions.persist.is_empty();
        harness.unsynced.extend(actions.persist);
        is_logged
    });
    assert_eq!(is_logged, [false, true, true]);

    flush.run().unwrap();
    harness.member.handle_flushed();
    harness.run_actions();
    harness.sync();
    assert!(harness.value("b").is_some());
}

#[test]
fn proposal_that_is_cancelled_in_its_batch_is_not_proposed() {
    let mut harness = Harness::started();
    let cancel = Submission::Cancel { token: Token(1) };
    let [gone, kept] = ["gone", "kept"].map(|key| proposal(put(key, "1", 0)));
    harness.member.handle_submissions(vec![gone, cancel, kept]);
    harness.run_actions();
    harness.sync();
    assert!(harness.value("gone").is_none() && harness.value("kept").is_some());
}

/// Returns a configuration with which 16 MiB of unflushed data are far too much, and an entry with more than that.
fn large_write(index: u64) -> (Settings, Entry) {
    let request = pb::InternalRaftRequest {
        put: Some(pb::PutRequest {
            key: "a".into(),
            value: vec![1; 17 << 20].into(),
            ..pb::PutRequest::default()
        }),
        ..pb::InternalRaftRequest::default()
    };
    let entry = Entry {
        term: Some(1),
        index: Some(index),
        data: Some(request.encode_to_vec().into()),
        ..Entry::default()
    };
    let config = Settings {
        flush_bytes: 1,
        ..config()
    };
    (config, entry)
}

#[test]
fn follower_takes_no_entries_while_its_flush_is_far_behind() {
    let (config, large) = large_write(1);
    let (mut member, mut wal) = follower_with(config);
    let append = |entry: Entry| Message {
        index: Some(entry.index() - 1),
        log_term: Some(entry.index() - 1),
        entries: vec![entry],
        commit: Some(1),
        ..from_leader(MessageType::MsgApp)
    };
    let next = append(Entry {
        index: Some(2),
        data: None,
        ..large.clone()
    });
    member.handle_messages(vec![append(large)]);
    let synced = wal.append(&member.take_output().persist).unwrap();
    member.handle_synced(&synced);
    let flush = member.take_output().flush.unwrap();
    member.handle_messages(vec![next.clone()]);
    assert!(member.take_output().persist.is_empty());

    flush.run().unwrap();
    member.handle_flushed();
    member.handle_messages(vec![next]);
    assert_eq!(member.take_output().persist.len(), 1);
}

#[test]
fn forwarded_proposals_wait_while_the_flush_is_far_behind() {
    let (config, large) = large_write(0);
    let mut leader = LeaderHarness::elected_with(config);
    let proposal = Message {
        term: Some(0),
        entries: vec![large],
        ..Message::default()
    };
    leader.exchange(MessageType::MsgProp, proposal.clone());
    let appended = leader.member.status().appended();
    let acknowledgement = Message {
        index: Some(appended),
        ..Message::default()
    };
    leader.deliver(MessageType::MsgAppResp, acknowledgement);
    let flush = leader.member.take_output().flush.unwrap();
    leader.exchange(MessageType::MsgProp, proposal);
    assert_eq!(leader.member.status().appended(), appended);

    flush.run().unwrap();
    leader.member.handle_flushed();
    leader.exchange(MessageType::MsgHeartbeatResp, Message::default());
    assert_eq!(leader.member.status().appended(), appended + 1);
}
