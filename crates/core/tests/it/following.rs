//! Tests of a follower whose leader is simulated with handwritten messages.
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::Backend;
use quorate_core::{Member, RecoveredLog, Settings, Submission, SubmitResult, Token};
use quorate_disk::{Disk, SimDisk};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{
    ConfState, Entry, EntryType, Message, MessageType, Snapshot, SnapshotMetadata,
};
use quorate_wal::{HardState, Identity, Wal};

use crate::harness::{MEMBER, config, restore};

pub(crate) const LEADER: u64 = 2;

/// Creates a follower and its log.
pub(crate) fn follower() -> (Member, Wal) {
    follower_with(config())
}

pub(crate) fn follower_with(config: Settings) -> (Member, Wal) {
    follower_with_entries(config, Vec::new())
}

/// Creates a follower that starts with these entries of term 1.
pub(crate) fn follower_with_entries(
    config: Settings,
    entries: Vec<quorate_wal::Entry>,
) -> (Member, Wal) {
    let conf_state = ConfState {
        voters: vec![MEMBER, LEADER, 3],
        ..ConfState::default()
    };
    member_of(conf_state, config, entries)
}

fn member_of(
    conf_state: ConfState,
    config: Settings,
    entries: Vec<quorate_wal::Entry>,
) -> (Member, Wal) {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new("/d")).unwrap();
    let options = quorate_backend::Options::default();
    let backend = Backend::open(Arc::clone(&disk), Path::new("/d/db"), options).unwrap();
    let identity = Identity {
        cluster_id: 7,
        member_id: MEMBER,
    };
    let options = quorate_wal::Options::default();
    let mut wal = Wal::create(disk, Path::new("/d/wal"), identity, options).unwrap();
    if !entries.is_empty() {
        let batch = quorate_wal::Batch {
            entries: entries.clone(),
            ..quorate_wal::Batch::default()
        };
        let _synced = wal.append(&[batch]).unwrap();
    }
    let log = RecoveredLog {
        snapshot: quorate_wal::SnapshotMark::default(),
        entries,
        hard_state: HardState {
            term: 1,
            ..HardState::default()
        },
        conf_state,
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let member = Member::start(config, log, restore(&backend), &logger, 0).unwrap();
    (member, wal)
}

pub(crate) fn from_leader(kind: MessageType) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(LEADER),
        to: Some(MEMBER),
        term: Some(1),
        ..Message::default()
    }
}

#[test]
fn learner_forgets_a_silent_leader_and_follows_it_again() {
    let conf_state = ConfState {
        voters: vec![LEADER, 3],
        learners: vec![MEMBER],
        ..ConfState::default()
    };
    let (mut member, _) = member_of(conf_state, config(), Vec::new());
    let tick_ms = config().tick_ms;
    let timeout_ticks = config().election_ticks;
    let mut now_ms = 0;
    let mut leader_after = |member: &mut Member, ticks| {
        for _ in 0..ticks {
            now_ms += tick_ms;
            member.handle_tick(now_ms);
        }
        (
            member.status().leader().0,
            member.history_summary().has_leader,
        )
    };
    member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    assert_eq!(
        leader_after(&mut member, 0),
        (LEADER, false),
        "it has no connection"
    );
    member.set_active_peers([(MemberId(LEADER), 0)].into());
    for _ in 0..2 {
        member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
        assert_eq!(leader_after(&mut member, timeout_ticks - 1), (LEADER, true));
        assert_eq!(leader_after(&mut member, timeout_ticks), (0, false));
    }
    assert_eq!(member.status().term(), 1);
}

/// Raft would forward the message to the leader with its term, which panics.
#[test]
fn follower_ignores_transfer_leader_message() {
    let (mut member, _) = follower();
    member.handle_messages(vec![
        from_leader(MessageType::MsgHeartbeat),
        from_leader(MessageType::MsgTransferLeader),
    ]);
    assert_eq!(member.status().leader(), MemberId(LEADER));
}

pub(crate) fn entry(index: u64, data: Vec<u8>) -> Entry {
    Entry {
        r#type: Some(EntryType::EntryNormal.into()),
        term: Some(1),
        index: Some(index),
        data: Some(data.into()),
    }
}

pub(crate) fn put() -> Vec<u8> {
    let request = pb::InternalRaftRequest {
        header: Some(pb::RequestHeader {
            id: 77,
            ..pb::RequestHeader::default()
        }),
        put: Some(pb::PutRequest {
            key: Bytes::from("a"),
            value: Bytes::from("1"),
            ..pb::PutRequest::default()
        }),
        ..pb::InternalRaftRequest::default()
    };
    request.encode_to_vec()
}

/// Entry with a request in a field that no version defines.
const NEWER_VERSION_REQUEST: [u8; 3] = [0xca, 0x30, 0];

#[test]
fn follower_notices_entries_that_were_committed_before_it_got_them() {
    let (mut member, _) = follower();
    let mut missed_since_ms = |now_ms, index: u64, commit| {
        member.handle_time(now_ms);
        member.handle_messages(vec![Message {
            index: Some(index - 1),
            log_term: Some(u64::from(index > 1)),
            entries: vec![entry(index, put())],
            commit: Some(commit),
            ..from_leader(MessageType::MsgApp)
        }]);
        member.take_output().missed_since_ms
    };
    assert_eq!(missed_since_ms(100, 1, 0), None);
    assert_eq!(missed_since_ms(5_000, 2, 1), None);
    assert_eq!(missed_since_ms(9_000, 3, 3), Some(5_000));
    assert_eq!(missed_since_ms(9_100, 4, 3), None);
}

/// Commits two entries together on a follower with a waiting read. Returns the replies, and the error with which the
/// member stops.
fn read_during_batch(second: Vec<u8>) -> (Vec<(Token, SubmitResult)>, Option<String>) {
    let (mut member, mut wal) = follower();
    member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    member.handle_submissions(vec![Submission::ReadIndex { token: Token(5) }]);
    let sent = member.take_output().send;
    let request = sent
        .iter()
        .find(|m| m.r#type() == MessageType::MsgReadIndex);
    member.handle_messages(vec![
        Message {
            index: Some(1),
            entries: request.unwrap().entries.clone(),
            ..from_leader(MessageType::MsgReadIndexResp)
        },
        Message {
            index: Some(0),
            log_term: Some(0),
            entries: vec![entry(1, put()), entry(2, second)],
            commit: Some(2),
            ..from_leader(MessageType::MsgApp)
        },
    ]);
    let actions = member.take_output();
    assert!(actions.replies.is_empty(), "nothing is stored");
    member.handle_synced(&wal.append(&actions.persist).unwrap());
    let actions = member.take_output();
    (actions.replies, actions.fatal)
}

/// A leader of three responds without asking anybody, so the follower's term is the only proof that it still leads.
#[test]
fn read_index_of_an_earlier_term_is_dropped() {
    for (later_terms, replies) in [(0, 1), (1, 0)] {
        let (mut member, _wal) = follower();
        member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
        member.handle_submissions(vec![Submission::ReadIndex { token: Token(5) }]);
        let sent = member.take_output().send;
        let request = sent
            .iter()
            .find(|m| m.r#type() == MessageType::MsgReadIndex);
        let term = Some(member.status().term() + later_terms);
        member.handle_messages(vec![
            Message {
                term,
                ..from_leader(MessageType::MsgHeartbeat)
            },
            Message {
                index: Some(0),
                entries: request.unwrap().entries.clone(),
                ..from_leader(MessageType::MsgReadIndexResp)
            },
        ]);
        assert_eq!(member.take_output().replies.len(), replies);
    }
}

/// The first entry was applied, but is not published when the second one stops the member. A read would miss it.
#[test]
fn member_that_stops_within_batch_answers_no_reads() {
    let (replies, fatal) = read_during_batch(put());
    assert!(matches!(replies[..], [(Token(5), SubmitResult::ReadReady)]));
    assert_eq!(fatal, None);
    let (replies, fatal) = read_during_batch(NEWER_VERSION_REQUEST.to_vec());
    assert!(replies.is_empty(), "{replies:?}");
    let why = fatal.unwrap();
    assert!(
        why.contains("it contains a request from a newer version"),
        "{why}"
    );
}

/// The same snapshot may arrive twice. If the second copy is rejected, the files of the first one must stay.
#[test]
fn accepted_snapshot_image_is_kept_when_duplicate_is_rejected() {
    let (mut member, _) = follower();
    let metadata = SnapshotMetadata {
        conf_state: Some(ConfState {
            voters: vec![MEMBER, LEADER, 3],
            ..ConfState::default()
        }),
        index: Some(9),
        term: Some(1),
    };
    member.handle_messages(vec![Message {
        snapshot: Some(Snapshot {
            data: None,
            metadata: Some(metadata),
        }),
        ..from_leader(MessageType::MsgSnap)
    }]);
    member.handle_snapshot_rejected(9);
    assert!(member.take_output().unused_images.is_empty());
    member.handle_snapshot_rejected(8);
    assert_eq!(member.take_output().unused_images, [8]);
}

#[test]
fn member_publishes_itself_at_the_first_heartbeat() {
    let (mut member, _) = follower();
    member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    let sent = member.take_output().send;
    assert!(sent.iter().any(|m| m.r#type() == MessageType::MsgProp));
}

#[test]
fn entries_count_as_missed_after_a_silence_but_not_after_the_wait_for_the_first_leader() {
    let (mut member, _) = follower();
    let mut now_ms = 0;
    let mut is_replaying_after_pause = |index: u64| {
        for _ in 0..4 {
            now_ms += config().tick_ms;
            member.handle_tick(now_ms);
        }
        let entry = Entry {
            index: Some(index),
            term: Some(1),
            ..Entry::default()
        };
        let append = Message {
            index: Some(index - 1),
            log_term: Some(u64::from(index > 1)),
            entries: vec![entry],
            ..from_leader(MessageType::MsgApp)
        };
        let commit = Message {
            index: Some(index),
            log_term: Some(1),
            commit: Some(index),
            ..from_leader(MessageType::MsgApp)
        };
        member.handle_messages(vec![append, commit]);
        drop(member.take_output());
        member.status().is_replaying()
    };
    assert!(!is_replaying_after_pause(1));
    assert!(is_replaying_after_pause(2));
}
