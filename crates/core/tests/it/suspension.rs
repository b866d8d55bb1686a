//! Tests of the proof that ends a member whose files are gone.
use quorate_core::{FailureKind, Member};
use quorate_proto::raftpb::{Entry, Message, MessageType};

use crate::following::{follower, from_leader};
use crate::harness::config;

fn suspended_follower() -> Member {
    let (mut member, _) = follower();
    member.suspend("the WAL is gone".to_owned());
    member
}

/// Delivers a heartbeat at each tick from `from_ms` up to `until_ms`.
fn hear_leader(member: &mut Member, from_ms: u64, until_ms: u64) {
    let tick_ms = usize::try_from(config().tick_ms).unwrap();
    for now_ms in (from_ms..=until_ms).step_by(tick_ms) {
        member.handle_tick(now_ms);
        member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    }
}

#[test]
fn leader_that_outlasts_its_check_of_the_quorum_ends_the_member() {
    let mut member = suspended_follower();
    hear_leader(&mut member, 10_000, 13_900);
    assert_eq!(member.failure_kind(), None);
    hear_leader(&mut member, 14_000, 14_000);
    assert_eq!(member.failure_kind(), Some(FailureKind::LostFiles));
}

#[test]
fn leader_that_returns_from_pauses_proves_no_quorum() {
    let mut member = suspended_follower();
    // A leader without a quorum leads for up to two election timeouts of its own ticks.
    hear_leader(&mut member, 10_000, 10_500);
    hear_leader(&mut member, 20_000, 21_000);
    hear_leader(&mut member, 30_000, 30_500);
    assert_eq!(member.failure_kind(), None);
}

#[test]
fn leader_that_lacks_committed_entries_proves_nothing() {
    let (mut member, _wal) = follower();
    let entry = Entry {
        term: Some(1),
        index: Some(1),
        ..Entry::default()
    };
    member.handle_messages(vec![Message {
        entries: vec![entry],
        commit: Some(1),
        ..from_leader(MessageType::MsgApp)
    }]);
    member.suspend("the WAL is gone".to_owned());
    hear_leader(&mut member, 10_000, 20_000);
    assert_eq!(member.failure_kind(), None);

    member.handle_messages(vec![Message {
        index: Some(1),
        log_term: Some(1),
        ..from_leader(MessageType::MsgApp)
    }]);
    hear_leader(&mut member, 20_000, 24_000);
    assert_eq!(member.failure_kind(), Some(FailureKind::LostFiles));
}
