//! Tests of a leader whose process or machine is paused for some time.
use bytes::Bytes;
use prost::Message as _;
use quorate_core::{
    Introduction, Lineage, Proposal, Request, Settings, Submission, SubmitResult, Token,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{Entry, Message, MessageType};

use crate::following::{follower_with, from_leader};
use crate::harness::{config, put};
use crate::leading::{LeaderHarness, OTHER, heartbeat_contexts, heartbeat_response};

/// Long enough for the others to elect another leader.
const PAUSE_MS: u64 = 3_000;
const TOKEN: Token = Token(5);

fn client_proposal() -> Submission {
    proposal(put("a", "sought", 0))
}

fn proposal(request: Request) -> Submission {
    Submission::Propose(Proposal {
        token: TOKEN,
        request,
        raw: None,
        identity: quorate_auth::Identity::default(),
        added_bytes: 0,
    })
}

fn peer_proposal() -> Message {
    Message {
        term: Some(0),
        entries: vec![Entry {
            data: Some(Bytes::from_static(b"sought by another")),
            ..Entry::default()
        }],
        ..Message::default()
    }
}

/// Counts the entries with the text "sought" in messages of this type to the other member.
fn count_marked_entries(sent: &[Message], kind: MessageType) -> usize {
    let is_sought = |e: &Entry| {
        let data = e.data.as_deref().unwrap_or_default();
        data.windows(6).any(|part| part == b"sought")
    };
    let mine = sent
        .iter()
        .filter(|m| m.r#type() == kind && m.to == Some(OTHER));
    mine.flat_map(|m| &m.entries)
        .filter(|e| is_sought(e))
        .count()
}

fn message_of_next_term(leading: &LeaderHarness) -> Message {
    Message {
        term: Some(leading.member.status().term() + 1),
        ..Message::default()
    }
}

/// In the log of a past term, the requests would be lost, and their callers would time out.
#[test]
fn requests_to_leader_after_pause_are_forwarded_to_new_leader() {
    let mut leading = LeaderHarness::elected();
    leading.advance_time(PAUSE_MS);
    leading.member.handle_submissions(vec![client_proposal()]);
    let mut sent = leading.exchange(MessageType::MsgProp, peer_proposal());
    sent.extend(leading.tick());
    assert_eq!(count_marked_entries(&sent, MessageType::MsgApp), 0);

    let next = message_of_next_term(&leading);
    let sent = leading.exchange(MessageType::MsgHeartbeat, next);
    assert_eq!(count_marked_entries(&sent, MessageType::MsgProp), 2);
}

/// The paused member follows the first message of the new leader, before that one has asked for its history.
#[test]
fn new_leader_takes_the_writes_of_a_member_that_was_paused() {
    let options = Settings {
        history: Some(Lineage::default()),
        remotes: vec![pb::Member {
            id: OTHER,
            ..pb::Member::default()
        }],
        ..config()
    };
    let (mut member, wal) = follower_with(options);
    member.handle_introduction(MemberId(OTHER), Introduction::Untold);
    let mut leading = LeaderHarness::elect((member, wal));
    let term = leading.member.status().term();
    for bound_term in [0, term + 1, term] {
        let write = Message {
            term: Some(bound_term),
            entries: peer_proposal().entries,
            ..from_leader(MessageType::MsgProp)
        };
        leading.member.handle_messages(vec![write]);
        let is_appended = !leading.member.take_output().persist.is_empty();
        assert_eq!(is_appended, bound_term == term);
    }
}

#[test]
fn read_after_pause_is_repeated_with_new_leader() {
    let mut leading = LeaderHarness::elected();
    leading.advance_time(PAUSE_MS);
    leading
        .member
        .handle_submissions(vec![Submission::ReadIndex { token: TOKEN }]);
    let next = message_of_next_term(&leading);
    leading.exchange(MessageType::MsgHeartbeat, next);
    let sent = Vec::from_iter((0..6).flat_map(|_| leading.tick()));
    assert!(sent.iter().any(|m| m.r#type() == MessageType::MsgReadIndex));
    assert!(leading.replies.is_empty());
}

#[test]
fn leader_continues_after_pause_when_peers_confirm_it() {
    let mut leading = LeaderHarness::elected();
    leading.advance_time(PAUSE_MS);
    leading.member.handle_submissions(vec![client_proposal()]);
    let context = heartbeat_contexts(&leading.take_sent()).pop().unwrap();
    // A message from before the pause says nothing about the time since.
    let sent = leading.exchange(MessageType::MsgHeartbeatResp, Message::default());
    assert_eq!(count_marked_entries(&sent, MessageType::MsgApp), 0);
    let sent = leading.exchange(MessageType::MsgHeartbeatResp, heartbeat_response(&context));
    assert_eq!(count_marked_entries(&sent, MessageType::MsgApp), 1);
    leading.commit();
    assert!(matches!(
        leading.replies[..],
        [(TOKEN, SubmitResult::Applied(_))]
    ));
}

/// Lease renewals may be among the messages that arrived during the pause, and their holders are alive.
#[test]
fn lease_expired_during_pause_is_revoked_shortly_after_pause() {
    let revokes = |sent: &[Message]| {
        let entries = sent.iter().flat_map(|m| &m.entries);
        let requests =
            entries.filter_map(|e| pb::InternalRaftRequest::decode(e.data.clone()?).ok());
        requests.filter(|r| r.lease_revoke.is_some()).count()
    };
    let mut leading = LeaderHarness::elected();
    let grant = pb::LeaseGrantRequest { id: 5, ttl: 1 };
    let grant = proposal(Request::LeaseGrant(grant));
    leading.member.handle_submissions(vec![grant]);
    leading.take_sent();
    leading.commit();
    leading.advance_time(PAUSE_MS);
    let sent = leading.tick();
    let context = heartbeat_contexts(&sent).pop().unwrap();
    assert_eq!(revokes(&sent), 0);
    let sent = leading.exchange(MessageType::MsgHeartbeatResp, heartbeat_response(&context));
    assert_eq!(revokes(&sent) + revokes(&leading.tick()), 0);
    assert_eq!(revokes(&leading.tick()), 1);
}

/// An election may need several attempts.
#[test]
fn peer_proposal_waits_for_leader_over_several_election_timeouts() {
    let mut leading = LeaderHarness::elected();
    let mut vote = message_of_next_term(&leading);
    vote.context = Some(Bytes::from_static(b"CampaignTransfer"));
    leading.exchange(MessageType::MsgVote, vote);
    assert!(!leading.member.leads());
    leading.exchange(MessageType::MsgProp, peer_proposal());
    for _ in 0..3 * config().election_ticks {
        leading.tick();
    }
    let next = message_of_next_term(&leading);
    let sent = leading.exchange(MessageType::MsgHeartbeat, next);
    assert_eq!(count_marked_entries(&sent, MessageType::MsgProp), 1);
}

#[test]
fn request_expired_during_pause_can_still_succeed() {
    let mut leading = LeaderHarness::elected();
    leading.member.handle_submissions(vec![client_proposal()]);
    leading.take_sent();
    leading.advance_time(config().request_timeout_ms() + 1);
    leading.tick();
    assert!(leading.replies.is_empty(), "{:?}", leading.replies);
    leading.commit();
    assert!(matches!(
        leading.replies[..],
        [(TOKEN, SubmitResult::Applied(_))]
    ));
}

#[test]
fn pause_is_not_treated_as_slow_disk() {
    let mut leading = LeaderHarness::elected();
    leading.member.handle_submissions(vec![client_proposal()]);
    leading.take_sent_before_sync();
    leading.advance_time(PAUSE_MS);
    let mut sent = leading.tick();
    sent.extend(leading.commit());
    let hands_over = |m: &Message| m.r#type() == MessageType::MsgTimeoutNow;
    assert!(!sent.iter().any(hands_over), "{sent:?}");
}
