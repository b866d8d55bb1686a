//! Tests of member removal, including that of the leader.
use bytes::Bytes;
use prost::Message as _;
use quorate_core::{Cluster, ClusterMember, Member, MemberChange, Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use quorate_wal::Wal;

use crate::following::{LEADER, follower, follower_with, from_leader};
use crate::harness::{Harness, MEMBER, new_history};
use crate::leading::{LeaderHarness, OTHER};

fn change(id: u64, kind: ConfChangeType, context: Option<Bytes>) -> Entry {
    let change = ConfChange {
        id: Some(1_000 + id),
        r#type: Some(kind.into()),
        node_id: Some(id),
        context,
    };
    Entry {
        r#type: Some(EntryType::EntryConfChange.into()),
        data: Some(change.encode_to_vec().into()),
        ..Entry::default()
    }
}

fn addition(id: u64) -> Entry {
    let member = ClusterMember {
        id,
        peer_urls: vec![format!("http://p{id}:1")],
        ..ClusterMember::default()
    };
    let context = Cluster::member_context(&member);
    change(id, ConfChangeType::ConfChangeAddNode, Some(context))
}

fn removal(id: u64) -> Entry {
    change(id, ConfChangeType::ConfChangeRemoveNode, None)
}

/// Creates one of three members whose log removes the leader. It does not know yet that the removal is committed.
fn with_uncommitted_leader_removal((mut member, mut wal): (Member, Wal)) -> (Member, Wal) {
    let entries = [MEMBER, LEADER, OTHER].map(addition);
    let entries = entries
        .into_iter()
        .chain([removal(LEADER), Entry::default()]);
    let entries = (1..).zip(entries).map(|(index, entry)| Entry {
        term: Some(1),
        index: Some(index),
        ..entry
    });
    member.handle_messages(vec![Message {
        index: Some(0),
        log_term: Some(0),
        entries: entries.collect(),
        commit: Some(3),
        ..from_leader(MessageType::MsgApp)
    }]);
    let actions = member.take_output();
    member.handle_synced(&wal.append(&actions.persist).unwrap());
    member.take_output();
    (member, wal)
}

/// A new member lists members as it learned them, including one that was removed meanwhile.
#[test]
fn peer_that_lists_removed_member_is_accepted_in_new_history() {
    let (mut member, wal) = follower_with(new_history());
    member.handle_time(5_000);
    let (mut member, mut wal) = with_uncommitted_leader_removal((member, wal));
    member.handle_messages(vec![Message {
        commit: Some(5),
        ..from_leader(MessageType::MsgHeartbeat)
    }]);
    let actions = member.take_output();
    member.handle_synced(&wal.append(&actions.persist).unwrap());
    let view = member.status();
    assert!(view.is_removed(MemberId(LEADER)));
    let listed = [MEMBER, LEADER, OTHER].map(|id| quorate_proto::etcdserverpb::Member {
        id,
        ..Default::default()
    });
    member.handle_member_list(MemberId(OTHER), &listed, true);
    let before = view.messages_rejected();
    member.handle_messages(vec![Message {
        from: Some(OTHER),
        term: Some(2),
        ..from_leader(MessageType::MsgHeartbeat)
    }]);
    assert_eq!(
        (view.messages_rejected(), view.leader()),
        (before, MemberId(OTHER))
    );
}

/// Otherwise, a member that loses power right after it removed the only other one forgets that the removal is
/// committed. Then nobody is left to vote for it.
#[test]
fn member_removal_is_applied_after_its_commit_index_is_durable() {
    let (mut member, mut wal) = with_uncommitted_leader_removal(follower());
    let view = member.status();
    assert_eq!((view.appended(), view.applied()), (5, 3));
    for commit in [4, 5] {
        member.handle_messages(vec![Message {
            commit: Some(commit),
            ..from_leader(MessageType::MsgHeartbeat)
        }]);
    }
    let actions = member.take_output();
    assert_eq!((view.committed(), view.applied()), (5, 3));
    assert!(!view.is_removed(MemberId(LEADER)));
    assert!(actions.peers.is_empty());
    let written = actions.persist[0].hard_state.unwrap();
    assert!(actions.persist[0].must_sync);
    assert_eq!(written.commit, 4);
    member.handle_synced(&wal.append(&actions.persist).unwrap());
    assert_eq!(view.applied(), 5);
    assert!(view.is_removed(MemberId(LEADER)));
    assert_eq!(member.take_output().peers.len(), 1);
}

/// Returns the members that get the removal of this member, in messages of this type.
fn receivers_of_removal(sent: &[Message], kind: MessageType) -> Vec<u64> {
    let is_it = |e: &Entry| e.data == removal(MEMBER).data;
    let tells = |m: &&Message| m.r#type() == kind && m.entries.iter().any(is_it);
    sent.iter().filter(tells).filter_map(|m| m.to).collect()
}

fn propose_self_removal(leading: &mut LeaderHarness) {
    let before = leading.member.status().appended();
    let proposal = Message {
        term: Some(0),
        entries: vec![removal(MEMBER)],
        ..Message::default()
    };
    let sent = leading.exchange(MessageType::MsgProp, proposal);
    let timeout_now = sent
        .iter()
        .find(|m| m.r#type() == MessageType::MsgTimeoutNow);
    assert_eq!(timeout_now.and_then(|m| m.to), Some(OTHER));
    assert_eq!(leading.member.status().appended(), before);
}

/// A leader that applies its own removal stops leading at once. If the others did not know that it is committed, their
/// logs could be too short for the vote of the removed member, and they could need that vote.
#[test]
fn leader_transfers_leadership_before_its_own_removal() {
    let mut leading = LeaderHarness::elected();
    propose_self_removal(&mut leading);
    let view = leading.member.status();
    let term = view.term();
    let last = view.appended();
    let next = Message {
        term: Some(term + 1),
        ..Message::default()
    };
    let sent = leading.exchange(MessageType::MsgHeartbeat, next.clone());
    assert!(!leading.member.leads());
    // The next leader would not accept it yet.
    assert!(receivers_of_removal(&sent, MessageType::MsgProp).is_empty());
    let first = Entry {
        term: Some(term + 1),
        index: Some(last + 1),
        ..Entry::default()
    };
    let append = Message {
        index: Some(last),
        log_term: Some(term),
        entries: vec![first],
        commit: Some(last + 1),
        ..next
    };
    let sent = leading.exchange(MessageType::MsgApp, append);
    assert_eq!(receivers_of_removal(&sent, MessageType::MsgProp), [OTHER]);
    assert!(receivers_of_removal(&leading.tick(), MessageType::MsgProp).is_empty());
}

#[test]
fn leader_removes_itself_if_leadership_transfer_fails() {
    let mut leading = LeaderHarness::elected();
    propose_self_removal(&mut leading);
    let mut sent = Vec::new();
    let mut timeout_now_count = 0;
    for _ in 0..10 {
        assert!(receivers_of_removal(&sent, MessageType::MsgApp).is_empty());
        sent = leading.tick();
        // The first message may be lost, or the member could not be elected at that time.
        let asks = |m: &&Message| m.r#type() == MessageType::MsgTimeoutNow && m.to == Some(OTHER);
        timeout_now_count += sent.iter().filter(asks).count();
        sent.extend(leading.exchange(MessageType::MsgHeartbeatResp, Message::default()));
    }
    assert!(leading.member.leads());
    assert_eq!(timeout_now_count, 9, "at each tick until it is given up");
    assert_eq!(receivers_of_removal(&sent, MessageType::MsgApp), [OTHER]);
}

/// A removed member does not campaign, and votes for no shorter log than its own. A leader that forgot that the removal
/// is committed could need its vote.
#[test]
fn leader_announces_removal_after_its_commit_index_is_durable() {
    let mut leading = LeaderHarness::elected();
    let asked = |entry| Message {
        term: Some(0),
        entries: vec![entry],
        ..Message::default()
    };
    let acknowledged = |index| Message {
        index: Some(index),
        ..Message::default()
    };
    let joined = leading.member.status().appended() + 1;
    leading.exchange(MessageType::MsgProp, asked(addition(OTHER)));
    leading.exchange(MessageType::MsgAppResp, acknowledged(joined));
    leading.exchange(MessageType::MsgProp, asked(removal(OTHER)));
    let removal = joined + 1;
    leading.deliver(MessageType::MsgAppResp, acknowledged(removal));
    leading.deliver(MessageType::MsgReadIndex, asked(Entry::default()));
    let sent = leading.take_sent_before_sync();
    let view = leading.member.status();
    assert_eq!((view.committed(), view.applied()), (removal, joined));
    let answers = |m: &Message| m.r#type() == MessageType::MsgReadIndexResp;
    let tells = |m: &Message| m.commit == Some(removal);
    assert!(!sent.iter().any(|m| answers(m) || tells(m)), "{sent:?}");
    let sent = leading.take_sent();
    assert_eq!(view.applied(), removal);
    assert!(
        sent.iter().any(answers) && sent.iter().any(tells),
        "{sent:?}"
    );
}

/// Otherwise, a learner may already have applied its removal with later entries and shown them to a client, while this
/// member returns older data.
#[test]
fn sole_voter_serves_no_reads_while_committed_removal_is_unapplied() {
    let mut harness = Harness::new();
    harness.sync();
    harness.run_ms(1_000);
    let change = MemberChange::Add {
        peer_urls: vec!["http://p:2".to_owned()],
        is_learner: true,
    };
    let token = harness.send(|token| Submission::ChangeMembers { token, change });
    harness.sync();
    let Some(SubmitResult::Members { id, .. }) = harness.reply(token) else {
        panic!("no learner");
    };
    let view = harness.member.status();
    assert!(view.reads_are_linearizable());
    let change = MemberChange::Remove { id };
    harness.send(|token| Submission::ChangeMembers { token, change });
    harness.sync_pending();
    harness.run_actions();
    assert!(view.committed() > view.applied());
    assert!(!view.reads_are_linearizable());
    harness.sync();
    assert_eq!(view.committed(), view.applied());
    assert!(view.reads_are_linearizable());
}
