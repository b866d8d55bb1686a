//! Tests of members that lost stored data, and of members that only seem to have lost some.
use prost::Message as _;
use quorate_core::{Cluster, ClusterMember, LogEvent, Member, Settings};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use quorate_wal::Wal;

use crate::following::{LEADER, follower, follower_with, follower_with_entries, from_leader};
use crate::harness::{Harness, MEMBER, config, new_history};
use crate::leading::{LeaderHarness, OTHER};

/// Part of the error with which a member stops after a loss of data.
const LOST: &str = "data was lost; remove this member and add it again";

/// Returns a member of another member's list. It has client URLs only if it has run.
fn listed_member(id: u64, has_run: bool) -> pb::Member {
    pb::Member {
        id,
        name: format!("m{id:x}"),
        peer_ur_ls: vec![format!("http://p{id:x}:1")],
        client_ur_ls: vec!["http://c:1".to_owned(); usize::from(has_run)],
        ..pb::Member::default()
    }
}

/// Returns the reason why a member stops.
fn take_fatal(member: &mut Member) -> Option<String> {
    member.take_output().fatal
}

#[track_caller]
fn assert_lost(member: &mut Member) {
    let why = take_fatal(member).expect("it ends");
    assert!(why.contains(LOST), "{why}");
}

fn deliver_member_list(member: &mut Member, members: &[pb::Member], is_read_since: bool) {
    member.handle_member_list(MemberId(OTHER), members, is_read_since);
}

/// Creates an initial member that has served clients.
fn initial_member() -> Harness {
    let mut harness = Harness::started();
    harness.put("a", "1");
    assert!(harness.ready);
    harness
}

#[test]
fn initial_member_stops_if_peers_know_that_it_has_run_before() {
    let mut harness = Harness::new();
    harness.sync();
    let members = [listed_member(MEMBER, true), listed_member(OTHER, true)];
    deliver_member_list(&mut harness.member, &members, false);
    assert_lost(&mut harness.member);
    // After it has published itself, the others may know about that.
    let mut harness = initial_member();
    deliver_member_list(&mut harness.member, &members[..1], false);
    assert_eq!(take_fatal(&mut harness.member), None);
}

#[test]
fn initial_members_can_start_one_after_another() {
    let mut harness = Harness::new();
    harness.sync();
    deliver_member_list(&mut harness.member, &[listed_member(MEMBER, false)], false);
    deliver_member_list(&mut harness.member, &[listed_member(MEMBER, false)], true);
    assert_eq!(take_fatal(&mut harness.member), None);
    harness.run_ms(300);
    assert!(harness.ready);
    deliver_member_list(&mut harness.member, &[listed_member(MEMBER, true)], true);
    assert_eq!(take_fatal(&mut harness.member), None);
}

#[test]
fn member_stops_if_peer_lists_member_that_was_never_added() {
    let members = [listed_member(OTHER, true)];
    // The listed member may have been added, and this follower may be behind.
    let (mut member, _wal) = follower();
    deliver_member_list(&mut member, &members, false);
    assert_eq!(take_fatal(&mut member), None);
    deliver_member_list(&mut member, &members, true);
    assert_lost(&mut member);
    // A leader that has applied all committed entries is not behind.
    let mut harness = initial_member();
    deliver_member_list(&mut harness.member, &members, false);
    assert_lost(&mut harness.member);
}

/// Returns an entry that adds a learner. Like those of etcd, it has no limit of learners.
fn learner_entry(index: u64) -> Entry {
    let learner = ClusterMember {
        id: 0x90 + index,
        peer_urls: vec![format!("http://learner:{index}")],
        is_learner: true,
        ..ClusterMember::default()
    };
    let change = ConfChange {
        id: None,
        r#type: Some(ConfChangeType::ConfChangeAddLearnerNode.into()),
        node_id: Some(learner.id),
        context: Some(Cluster::member_context(&learner)),
    };
    Entry {
        r#type: Some(EntryType::EntryConfChange.into()),
        term: Some(1),
        index: Some(index),
        data: Some(change.encode_to_vec().into()),
    }
}

/// Added anew with the same flag, it would refuse the same learner again.
#[test]
fn member_that_has_refused_a_learner_names_the_flag_when_it_stops() {
    for learners in [1, 2] {
        let (mut member, mut wal) = follower();
        member.handle_messages(vec![Message {
            index: Some(0),
            log_term: Some(0),
            entries: (1..=learners).map(learner_entry).collect(),
            commit: Some(learners),
            ..from_leader(MessageType::MsgApp)
        }]);
        let persist = member.take_output().persist;
        member.handle_synced(&wal.append(&persist).unwrap());
        assert_eq!(take_fatal(&mut member), None);
        deliver_member_list(&mut member, &[listed_member(OTHER, true)], true);
        // A member that has followed a leader stops after half an election timeout.
        member.handle_tick(config().election_timeout_ms() / 2);
        let why = take_fatal(&mut member).expect("it ends");
        assert!(why.contains(LOST), "{why}");
        assert_eq!(why.contains("--max-learners"), learners == 2, "{why}");
    }
}

#[test]
fn member_with_new_history_ignores_members_of_previous_history() {
    let mut harness = Harness::started_with(new_history());
    harness.put("a", "1");
    let members = [listed_member(MEMBER, true), listed_member(OTHER, true)];
    deliver_member_list(&mut harness.member, &members, true);
    let actions = harness.member.take_output();
    assert_eq!(actions.fatal, None);
    let is_told = |n: &LogEvent| matches!(n, LogEvent::OtherHistory { id: OTHER, .. });
    assert!(actions.notices.iter().any(is_told));
    let before = harness.member.status().messages_rejected();
    harness.member.handle_messages(vec![heartbeat(OTHER, 9, 0)]);
    assert_eq!(harness.member.status().messages_rejected(), before + 1);
    harness.put("b", "2");
}

/// A member with the previous history has the longer log. It would become the leader before its history is known.
#[test]
fn restored_member_ignores_leader_until_its_history_is_confirmed() {
    let (mut member, _wal) = follower_with(new_history());
    let beat = heartbeat(LEADER, 1, 0);
    member.handle_messages(vec![beat.clone()]);
    assert_eq!(member_leader(&member), 0);
    assert_eq!(member.status().messages_rejected(), 0);
    let fresh = [listed_member(MEMBER, false), listed_member(LEADER, false)];
    member.handle_member_list(MemberId(LEADER), &fresh, false);
    member.handle_messages(vec![beat.clone()]);
    assert_eq!(member_leader(&member), LEADER);
    // A member that cannot be asked is accepted after some time.
    let (mut member, _wal) = follower_with(new_history());
    member.handle_time(5_000);
    member.handle_messages(vec![beat]);
    assert_eq!(member_leader(&member), LEADER);
}

fn member_leader(member: &Member) -> u64 {
    member.status().leader().0
}

/// The other members detect the same loss meanwhile, and must not follow the member that showed it.
#[test]
fn voter_with_lost_data_stops_later_and_ignores_reporting_member() {
    let mut leading = LeaderHarness::elected();
    // It publishes itself in the first tick.
    leading.tick();
    leading.tick();
    let before = leading.member.status().messages_rejected();
    deliver_member_list(&mut leading.member, &[listed_member(OTHER, true)], true);
    assert_eq!(take_fatal(&mut leading.member), None);
    leading.deliver(MessageType::MsgHeartbeatResp, Message::default());
    assert_eq!(leading.member.status().messages_rejected(), before + 1);
    leading.member.handle_tick(60_000);
    assert_lost(&mut leading.member);
}

/// The others may have elected another leader, and added members since.
#[test]
fn leader_believes_a_list_only_after_a_read() {
    let mut leading = LeaderHarness::elected();
    for _ in 0..30 {
        leading.tick();
        leading.deliver(MessageType::MsgHeartbeatResp, Message::default());
    }
    leading.commit();
    let members = [listed_member(OTHER, false), listed_member(0x99, true)];
    let rejected_after = |leading: &mut LeaderHarness, is_read_since| {
        deliver_member_list(&mut leading.member, &members, is_read_since);
        leading.deliver(MessageType::MsgHeartbeatResp, Message::default());
        leading.member.status().messages_rejected()
    };
    assert_eq!(rejected_after(&mut leading, false), 0);
    assert_eq!(rejected_after(&mut leading, true), 1);
    leading.member.handle_tick(60_000);
    assert_lost(&mut leading.member);
}

fn heartbeat(from: u64, term: u64, commit: u64) -> Message {
    Message {
        r#type: Some(MessageType::MsgHeartbeat.into()),
        from: Some(from),
        to: Some(MEMBER),
        term: Some(term),
        commit: Some(commit),
        ..Message::default()
    }
}

/// Otherwise, it would follow the leader of its old cluster, and mix the two.
#[test]
fn sole_voter_ignores_leader_that_was_never_added() {
    let mut harness = initial_member();
    harness.member.handle_messages(vec![heartbeat(OTHER, 9, 0)]);
    assert!(harness.member.leads());
    harness.put("b", "2");
}

/// Delivers messages of the leader to a follower, one per tick.
fn deliver_one_per_tick(
    member: &mut Member,
    ticks: &mut u64,
    messages: impl IntoIterator<Item = Message>,
) {
    for message in messages {
        *ticks += 1;
        member.handle_time(*ticks * config().tick_ms);
        member.handle_messages(vec![message]);
    }
}

#[test]
fn member_stops_if_leader_refers_to_its_lost_entries() {
    let (mut member, _wal) = follower();
    let ahead = heartbeat(LEADER, 1, 7);
    let usual = heartbeat(LEADER, 1, 0);
    let mut ticks = 0;
    let contradicted = [&ahead, &ahead, &usual, &ahead, &ahead];
    deliver_one_per_tick(&mut member, &mut ticks, contradicted.map(Clone::clone));
    // Many messages at one time count as one.
    member.handle_messages(vec![ahead.clone(); 20]);
    assert_eq!(take_fatal(&mut member), None);
    deliver_one_per_tick(&mut member, &mut ticks, [ahead]);
    assert_lost(&mut member);
}

/// Returns an append of one empty entry of `term`.
fn append_after(index: u64, log_term: u64, term: u64) -> Message {
    Message {
        index: Some(index),
        log_term: Some(log_term),
        entries: vec![Entry {
            r#type: Some(EntryType::EntryNormal.into()),
            term: Some(term),
            index: Some(index + 1),
            data: None,
        }],
        term: Some(term),
        ..from_leader(MessageType::MsgApp)
    }
}

/// The copy ends with an entry that a later leader has replaced, and this member has acknowledged the replacement.
#[test]
fn older_copy_of_the_same_length_commits_nothing_and_stops() {
    let (mut member, mut wal) = follower();
    member.handle_messages(vec![append_after(0, 0, 2)]);
    let persist = member.take_output().persist;
    member.handle_synced(&wal.append(&persist).unwrap());
    let mut ticks = 0;
    deliver_one_per_tick(&mut member, &mut ticks, vec![heartbeat(LEADER, 3, 1); 9]);
    assert_eq!(member.status().committed(), 0);
    assert_eq!(take_fatal(&mut member), None, "the entry may be right");
    member.handle_messages(vec![append_after(1, 3, 3)]);
    deliver_one_per_tick(&mut member, &mut ticks, vec![heartbeat(LEADER, 3, 0); 9]);
    assert_eq!(take_fatal(&mut member), None, "it has acknowledged nothing");
    deliver_one_per_tick(&mut member, &mut ticks, vec![heartbeat(LEADER, 3, 1); 3]);
    assert_lost(&mut member);
    assert_eq!(member.status().committed(), 0);
}

#[test]
fn one_append_with_a_damaged_term_stops_no_member() {
    let (mut member, mut wal) = follower();
    member.handle_messages(vec![append_after(0, 0, 2)]);
    let persist = member.take_output().persist;
    member.handle_synced(&wal.append(&persist).unwrap());
    member.handle_messages(vec![append_after(1, 1, 2)]);
    deliver_one_per_tick(&mut member, &mut 0, vec![heartbeat(LEADER, 2, 1); 9]);
    assert_eq!(take_fatal(&mut member), None);
    assert_eq!(member.status().committed(), 1);
}

/// Followers may store a leader's entries before its own log does. If the leader is killed then, it lacks entries that
/// they acknowledge.
#[test]
fn responses_for_restarted_leader_do_not_prove_data_loss() {
    let (mut member, _wal) = follower();
    let stored = Message {
        r#type: Some(MessageType::MsgAppResp.into()),
        index: Some(7),
        commit: Some(7),
        ..heartbeat(OTHER, 1, 0)
    };
    deliver_one_per_tick(&mut member, &mut 0, vec![stored; 9]);
    assert_eq!(take_fatal(&mut member), None);
}

#[test]
fn member_stops_if_leader_contradicts_committed_entries() {
    let (mut member, mut wal) = follower();
    let append = |term, commit| Message {
        index: Some(0),
        log_term: Some(0),
        entries: vec![Entry {
            r#type: Some(EntryType::EntryNormal.into()),
            term: Some(term),
            index: Some(1),
            data: None,
        }],
        commit: Some(commit),
        term: Some(term),
        ..from_leader(MessageType::MsgApp)
    };
    member.handle_messages(vec![append(1, 1)]);
    let persist = member.take_output().persist;
    member.handle_synced(&wal.append(&persist).unwrap());
    let mut ticks = 0;
    // The leader has time to find out that the loss is its own.
    deliver_one_per_tick(&mut member, &mut ticks, vec![append(2, 1); 50]);
    assert_eq!(take_fatal(&mut member), None);
    deliver_one_per_tick(&mut member, &mut ticks, [append(2, 1)]);
    assert_lost(&mut member);
}

/// The voters of this leader have lost entries that the follower knows to be committed.
#[test]
fn leader_stops_if_follower_has_committed_more_entries() {
    let mut leading = LeaderHarness::elected();
    let index = Some(leading.member.status().appended() + 5);
    for _ in 0..2 {
        leading.tick();
        let more = Message {
            index,
            ..Message::default()
        };
        leading.exchange(MessageType::MsgAppResp, more);
    }
    leading.tick();
    let more = Message {
        index,
        ..Message::default()
    };
    leading.deliver(MessageType::MsgAppResp, more);
    assert_lost(&mut leading.member);
}

/// A follower that lost entries and gets them again would never notice the loss.
#[test]
fn leader_does_not_resend_acknowledged_entries() {
    let mut leading = LeaderHarness::elected();
    let last = leading.member.status().appended();
    let rejection = Message {
        index: Some(last),
        reject: Some(true),
        reject_hint: Some(0),
        ..Message::default()
    };
    let mut sent = leading.exchange(MessageType::MsgAppResp, rejection.clone());
    for _ in 0..5 {
        sent.extend(leading.tick());
        sent.extend(leading.exchange(MessageType::MsgHeartbeatResp, Message::default()));
        sent.extend(leading.exchange(MessageType::MsgAppResp, rejection.clone()));
    }
    let is_again =
        |m: &&Message| m.to == Some(OTHER) && m.entries.iter().any(|e| e.index() <= last);
    assert_eq!(sent.iter().find(is_again), None);
}

/// Creates an initial member of three that has had no leader yet, and whose server requests lists of members.
fn founding_member() -> (Member, Wal) {
    let first = quorate_wal::Entry {
        index: 1,
        term: 1,
        kind: 0,
        data: bytes::Bytes::new(),
    };
    follower_with_entries(with_member_lists(), vec![first])
}

fn with_member_lists() -> Settings {
    Settings {
        expects_member_lists: true,
        ..config()
    }
}

/// Returns true if a member votes for a candidate whose last entry has this term.
fn request_vote(member: &mut Member, wal: &mut Wal, log_term: u64) -> bool {
    member.handle_messages(vec![Message {
        term: Some(9),
        log_term: Some(log_term),
        index: Some(5),
        ..from_leader(MessageType::MsgVote)
    }]);
    let mut actions = member.take_output();
    if !actions.persist.is_empty() {
        member.handle_synced(&wal.append(&actions.persist).unwrap());
        actions.send.extend(member.take_output().send);
    }
    let is_vote = |m: &Message| m.r#type() == MessageType::MsgVoteResp && !m.reject();
    actions.send.iter().any(is_vote)
}

/// The candidate may lack entries that this member acknowledged before it lost its data.
#[test]
fn initial_member_votes_for_candidate_with_history_only_after_its_list() {
    let (mut member, mut wal) = founding_member();
    assert!(!request_vote(&mut member, &mut wal, 4));
    member.handle_member_list(MemberId(LEADER), &[], false);
    assert!(!request_vote(&mut member, &mut wal, 4), "it is incomplete");
    let members = [listed_member(MEMBER, false), listed_member(LEADER, true)];
    member.handle_member_list(MemberId(LEADER), &members, false);
    assert!(request_vote(&mut member, &mut wal, 4));
}

#[test]
fn late_vote_for_the_member_that_had_the_data_does_not_replace_the_list() {
    for kind in [MessageType::MsgPreVoteResp, MessageType::MsgVoteResp] {
        let (mut member, _wal) = founding_member();
        let late_vote = Message {
            term: Some(3),
            ..from_leader(kind)
        };
        member.handle_messages(vec![late_vote, heartbeat(LEADER, 4, 0)]);
        assert_eq!(member_leader(&member), 0);
    }
}

#[test]
fn first_election_and_joining_member_wait_for_no_list() {
    let (mut member, mut wal) = founding_member();
    assert!(request_vote(&mut member, &mut wal, 1));
    member.handle_messages(vec![heartbeat(LEADER, 9, 0)]);
    assert_eq!(member_leader(&member), LEADER);
    let (mut joining, mut wal) = follower_with(with_member_lists());
    assert!(request_vote(&mut joining, &mut wal, 4));
}

#[test]
fn initial_member_follows_leader_without_list_after_five_seconds_of_messages() {
    let (mut member, _wal) = founding_member();
    let beat = heartbeat(LEADER, 9, 0);
    let mut ticks = 0;
    deliver_one_per_tick(&mut member, &mut ticks, vec![beat.clone(); 10]);
    // A pause does not count.
    ticks += 100;
    deliver_one_per_tick(&mut member, &mut ticks, vec![beat.clone(); 50]);
    assert_eq!(member_leader(&member), 0);
    deliver_one_per_tick(&mut member, &mut ticks, [beat]);
    assert_eq!(member_leader(&member), LEADER);
}

/// The leader of its former cluster must not depose it between its election and its first applied entry.
#[test]
fn sole_initial_member_ignores_former_leader_while_its_log_is_slow() {
    let mut harness = Harness::with(with_member_lists());
    // Without a read, this list proves nothing to a member that has begun to publish itself.
    let members = [listed_member(MEMBER, false), listed_member(OTHER, true)];
    for _ in 0..60 {
        harness.tick();
        deliver_member_list(&mut harness.member, &members, false);
        harness.member.handle_messages(vec![heartbeat(OTHER, 9, 0)]);
        assert_ne!(member_leader(&harness.member), OTHER);
    }
}
