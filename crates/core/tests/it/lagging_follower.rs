//! Tests of the data that a leader sends to a member that was disconnected, and of the stored configuration.
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::Table;
use quorate_core::{CONF_STATE_KEY, Proposal, Settings, Submission, Thresholds, Token};
use quorate_proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};

use crate::following::LEADER as AWAY;
use crate::harness::{MEMBER, config, put};
use crate::leading::LeaderHarness;

const VALUE_BYTES: usize = 3_000;

/// Ids of the members that the tests add, except the first, which was there before.
const OTHERS: [u64; 7] = [3, 9, 90, 30, 70, 50, 20];

/// Lets all members but the disconnected one acknowledge all entries.
fn commit(leading: &mut LeaderHarness) {
    let index = Some(leading.member.status().appended());
    for from in OTHERS {
        let stored = Message {
            r#type: Some(MessageType::MsgAppResp.into()),
            from: Some(from),
            to: Some(MEMBER),
            term: Some(leading.member.status().term()),
            index,
            ..Message::default()
        };
        leading.member.handle_messages(vec![stored]);
        leading.take_sent();
    }
}

fn write(leading: &mut LeaderHarness, count: usize) {
    for i in 0..count {
        let proposal = Proposal {
            token: Token(5),
            request: put(&i.to_string(), &"v".repeat(VALUE_BYTES), 0),
            raw: None,
            identity: quorate_auth::Identity::default(),
            added_bytes: 0,
        };
        let proposal = Submission::Propose(proposal);
        leading.member.handle_submissions(vec![proposal]);
        leading.take_sent();
        commit(leading);
    }
}

/// Reconnects the disconnected member, and returns the first message that it gets.
fn reconnect(leading: &mut LeaderHarness) -> Message {
    let back = Message {
        r#type: Some(MessageType::MsgHeartbeatResp.into()),
        from: Some(AWAY),
        to: Some(MEMBER),
        term: Some(leading.member.status().term()),
        ..Message::default()
    };
    leading.member.handle_messages(vec![back]);
    let sent = leading.take_sent();
    let mut to_it = sent.into_iter().filter(|m| m.to == Some(AWAY));
    to_it.next().unwrap()
}

/// Proposes a member change as another member does, and commits it.
fn change(leading: &mut LeaderHarness, kind: ConfChangeType, id: u64, context: String) {
    let change = ConfChange {
        id: Some(id),
        r#type: Some(kind.into()),
        node_id: Some(id),
        context: Some(context.into()),
    };
    let proposal = Message {
        term: Some(0),
        entries: vec![Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            data: Some(change.encode_to_vec().into()),
            ..Entry::default()
        }],
        ..Message::default()
    };
    leading.exchange(MessageType::MsgProp, proposal);
    commit(leading);
}

fn add(leading: &mut LeaderHarness, id: u64) {
    let member = format!(r#"{{"id":{id},"peerURLs":["http://p:{id}"]}}"#);
    change(leading, ConfChangeType::ConfChangeAddNode, id, member);
}

fn conf_state(leading: &LeaderHarness) -> Bytes {
    let txn = leading.member.stores().backend.read().unwrap();
    txn.get(Table::Meta, CONF_STATE_KEY).unwrap().unwrap()
}

/// This member's driver reads nothing from the WAL.
#[test]
fn log_for_absent_follower_may_grow_to_the_memory_limit() {
    let mut leading = LeaderHarness::elected_with(Settings {
        catchup_entries: 5_000,
        thresholds: Thresholds {
            catchup_bytes: VALUE_BYTES,
            held_bytes: 40 * VALUE_BYTES,
            ..Thresholds::default()
        },
        ..config()
    });
    write(&mut leading, 30);
    let sent = reconnect(&mut leading);
    assert_eq!(sent.r#type(), MessageType::MsgApp);
    assert!(sent.index() + 30 <= leading.member.status().appended());
    // The entries exceed the memory limit, although their number alone would not cause a compaction.
    write(&mut leading, 30);
    assert_eq!(reconnect(&mut leading).r#type(), MessageType::MsgSnap);
}

/// Returns the kind of the message that a follower gets which took all entries until `count` writes ago.
fn sent_to_slow_follower(count: usize) -> MessageType {
    let mut leading = LeaderHarness::elected_with(Settings {
        catchup_entries: 5_000,
        thresholds: Thresholds {
            catchup_bytes: VALUE_BYTES,
            held_bytes: 40 * VALUE_BYTES,
            inflight_messages: 2,
            ..Thresholds::default()
        },
        ..config()
    });
    let stored = Message {
        r#type: Some(MessageType::MsgAppResp.into()),
        from: Some(AWAY),
        to: Some(MEMBER),
        term: Some(leading.member.status().term()),
        index: Some(leading.member.status().appended()),
        ..Message::default()
    };
    leading.member.handle_messages(vec![stored]);
    write(&mut leading, count);
    reconnect(&mut leading).r#type()
}

#[test]
fn slow_follower_gets_entries_until_they_exceed_the_memory_limit() {
    assert_eq!(sent_to_slow_follower(30), MessageType::MsgApp);
    assert_eq!(sent_to_slow_follower(50), MessageType::MsgSnap);
}

/// Members of etcd before 3.7 crash without this data, at every start.
#[test]
fn snapshot_contains_member_list_for_older_etcd_members() {
    let mut leading = LeaderHarness::elected_with(Settings {
        thresholds: Thresholds {
            trim_entries: 1,
            ..Thresholds::default()
        },
        ..config()
    });
    add(&mut leading, 9);
    write(&mut leading, 10);
    let sent = reconnect(&mut leading);
    assert_eq!(sent.r#type(), MessageType::MsgSnap);
    let snapshot = sent.snapshot.unwrap();
    let data = serde_json::from_slice::<serde_json::Value>(&snapshot.data.unwrap()).unwrap();
    let member = &data["Root"]["Children"]["0"]["Children"]["members"]["Children"]["9"];
    assert_eq!(
        member["Children"]["raftAttributes"]["Value"],
        r#"{"peerURLs":["http://p:9"]}"#
    );
    let conf_state = snapshot.metadata.unwrap().conf_state.unwrap();
    assert_eq!(conf_state.voters, [AWAY, 3, 9, MEMBER]);
}

/// Hashes of the whole database cover this row.
#[test]
fn stored_conf_state_lists_voters_sorted_after_member_changes() {
    let mut leading = LeaderHarness::elected();
    for id in &OTHERS[2..] {
        add(&mut leading, *id);
    }
    change(
        &mut leading,
        ConfChangeType::ConfChangeRemoveNode,
        70,
        String::new(),
    );
    let expected = r#"{"voters":[2,3,17,20,30,50,90],"auto_leave":false}"#;
    assert_eq!(conf_state(&leading), expected);
}

/// As in etcd, any successful member change replaces a row that an older cluster left.
#[test]
fn member_update_stores_conf_state_but_rejected_change_does_not() {
    let mut leading = LeaderHarness::elected();
    add(&mut leading, 9);
    let expected = conf_state(&leading);
    let spoil = |leading: &LeaderHarness| {
        let backend = &leading.member.stores().backend;
        let applied = backend.applied();
        let mut txn = backend.begin_apply(applied.index, applied.term);
        txn.put(Table::Meta, CONF_STATE_KEY, Bytes::from_static(b"{}"));
        txn.commit(applied.digest);
    };
    spoil(&leading);
    add(&mut leading, 9);
    assert_eq!(conf_state(&leading), "{}");
    let member = r#"{"id":9,"peerURLs":["http://q:9"]}"#.to_owned();
    change(
        &mut leading,
        ConfChangeType::ConfChangeUpdateNode,
        9,
        member,
    );
    assert_eq!(conf_state(&leading), expected);
}
