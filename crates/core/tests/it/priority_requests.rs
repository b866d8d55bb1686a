//! Tests of the requests that a member accepts while it has many committed entries to apply.
use quorate_core::{Bounds, Config, Error, Proposal, Request, Submission, SubmitResult, Token};
use quorate_proto::etcdserverpb::LeaseRevokeRequest;
use quorate_proto::raftpb::{Entry, Message, MessageType};

use crate::following::{follower_with, from_leader};
use crate::harness::{config, put};

const APPLY_GAP: u64 = 3;

/// Returns true if a follower rejects the request while it has not stored `gap` committed entries.
fn is_rejected(has_priority_requests: bool, gap: u64, request: Request) -> bool {
    let bounds = Bounds {
        apply_gap: APPLY_GAP,
        ..Bounds::default()
    };
    let (mut member, _wal) = follower_with(Config { bounds, ..config() });
    if has_priority_requests {
        member.enable_priority_requests();
    }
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
    let _unsynced = member.take_actions();
    member.handle_submissions(vec![Submission::Propose(Proposal {
        token: Token(1),
        request,
        raw: None,
        identity: quorate_auth::Identity {
            username: String::new(),
            revision: 0,
        },
    })]);
    let replies = member.take_actions().replies;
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
