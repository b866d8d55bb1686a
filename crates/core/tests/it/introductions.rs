//! Tests of the lineage summaries that members exchange before their messages.
use prost::Message as _;
use quorate_core::{
    Cluster, ClusterMember, FailureKind, Introduction, Lineage, LineageSummary, LogEvent, Member,
    Settings,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{
    ConfChange, ConfState, Entry, EntryType, Message, MessageType, Snapshot, SnapshotMetadata,
};

use crate::following::{LEADER, follower_with, follower_with_entries, from_leader};
use crate::harness::{Harness, MEMBER, config};
use crate::leading::{LeaderHarness, OTHER};

/// Returns a history with one branch.
fn history(branch: u64, is_blank: bool) -> Lineage {
    let branches = format!(r#"[{{"id":{branch},"term":1,"first":1,"last":1}}]"#);
    let text = format!(r#"{{"branches":{branches},"is_blank":{is_blank},"index":1,"term":1}}"#);
    serde_json::from_str(&text).unwrap()
}

fn options_with(history: Lineage) -> Settings {
    Settings {
        history: Some(history),
        ..config()
    }
}

/// Returns a follower that is connected to the leader, and has not heard its lineage summary.
fn stranger(history: Lineage) -> Member {
    stranger_with(options_with(history))
}

fn stranger_with(options: Settings) -> Member {
    let (mut member, _) = follower_with(options);
    member.set_active_peers([(MemberId(LEADER), 0)].into());
    member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    let output = member.take_output();
    assert!(output.send.is_empty());
    assert_eq!(output.introductions, [MemberId(LEADER)]);
    member
}

fn follower_that_lists_the_leader(history: Lineage) -> Member {
    let leader = ClusterMember {
        id: LEADER,
        peer_urls: vec!["http://leader:1".to_owned()],
        ..ClusterMember::default()
    };
    let change = ConfChange {
        node_id: Some(LEADER),
        context: Some(Cluster::member_context(&leader)),
        ..ConfChange::default()
    };
    let entry = quorate_wal::Entry {
        index: 1,
        term: 1,
        kind: EntryType::EntryConfChange as u8,
        data: change.encode_to_vec().into(),
    };
    let (mut member, _) = follower_with_entries(options_with(history), vec![entry]);
    assert!(!responds(&mut member));
    member.handle_introduction(MemberId(LEADER), Introduction::Untold);
    member.handle_messages(vec![Message {
        commit: Some(1),
        ..from_leader(MessageType::MsgHeartbeat)
    }]);
    assert!(member.stores().cluster.member(LEADER).is_some());
    member
}

fn responds(member: &mut Member) -> bool {
    member.handle_messages(vec![from_leader(MessageType::MsgHeartbeat)]);
    !member.take_output().send.is_empty()
}

fn hear(member: &mut Member, history: Lineage) {
    let summary = LineageSummary {
        cluster_id: config().cluster_id.0,
        member_id: LEADER,
        history,
        is_running: true,
        has_leader: true,
        ..LineageSummary::default()
    };
    member.handle_introduction(MemberId(LEADER), Introduction::Told(summary));
}

#[test]
fn messages_pass_after_a_handshake_that_matches_or_is_unsupported() {
    let mut member = stranger(history(1, false));
    hear(&mut member, history(1, false));
    assert!(responds(&mut member));

    let mut member = stranger(history(1, false));
    member.handle_introduction(MemberId(LEADER), Introduction::Untold);
    assert!(responds(&mut member));
}

#[test]
fn entries_after_a_snapshot_that_is_being_installed_begin_no_branch() {
    let mut member = stranger(history(1, false));
    hear(&mut member, history(1, false));
    let in_term_2 = |kind| Message {
        term: Some(2),
        ..from_leader(kind)
    };
    let metadata = SnapshotMetadata {
        conf_state: Some(ConfState {
            voters: vec![MEMBER, LEADER, OTHER],
            ..ConfState::default()
        }),
        index: Some(9),
        term: Some(2),
    };
    member.handle_messages(vec![Message {
        snapshot: Some(Snapshot {
            data: None,
            metadata: Some(metadata),
        }),
        ..in_term_2(MessageType::MsgSnap)
    }]);
    member.handle_messages(vec![Message {
        index: Some(9),
        log_term: Some(2),
        entries: vec![Entry {
            index: Some(10),
            data: Some(raw_put(LEADER)),
            term: Some(2),
            ..Entry::default()
        }],
        ..in_term_2(MessageType::MsgApp)
    }]);
    member.take_output();

    let branches =
        r#"[{"id":1,"term":1,"first":1,"last":1},{"id":2,"term":2,"first":2,"last":10}]"#;
    let text = format!(r#"{{"branches":{branches},"is_blank":false,"index":10,"term":2}}"#);
    hear(&mut member, serde_json::from_str(&text).unwrap());
    assert!(member.status().ignored_peers().is_empty());
}

#[test]
fn leader_sends_a_heartbeat_to_a_peer_that_introduces_itself() {
    let options = options_with(history(1, false));
    let (mut member, wal) = follower_with(options);
    let mut summary = LineageSummary {
        cluster_id: config().cluster_id.0,
        member_id: OTHER,
        history: history(1, false),
        is_running: true,
        ..LineageSummary::default()
    };
    summary.history.index = 0;
    member.handle_history_summary(&summary);
    let mut leader = LeaderHarness::elect((member, wal));
    leader.take_sent();

    summary.history = leader.member.history_summary().history;
    leader.member.handle_history_summary(&summary);
    let is_heartbeat = |m: &Message| m.r#type() == MessageType::MsgHeartbeat && m.to() == OTHER;
    assert!(leader.take_sent().iter().any(is_heartbeat));

    // Followers would take the heartbeats of a suspended leader for those of a working one.
    leader.member.suspend("the WAL is gone".to_owned());
    leader.take_sent();
    leader.member.handle_history_summary(&summary);
    assert!(!leader.take_sent().iter().any(is_heartbeat));
}

#[test]
fn first_write_does_not_cost_a_slow_follower_its_proposal() {
    let options = options_with(Lineage::default());
    let (mut member, wal) = follower_with(options);
    for member_id in [LEADER, OTHER] {
        member.handle_history_summary(&LineageSummary {
            cluster_id: config().cluster_id.0,
            member_id,
            is_running: true,
            may_vote: true,
            ..LineageSummary::default()
        });
    }
    let mut leader = LeaderHarness::elect((member, wal));
    let proposal_of = |from| Message {
        r#type: Some(MessageType::MsgProp.into()),
        from: Some(from),
        to: Some(config().member_id.0),
        entries: vec![Entry {
            data: Some(raw_put(from)),
            ..Entry::default()
        }],
        ..Message::default()
    };
    leader.member.handle_messages(vec![proposal_of(OTHER)]);
    leader.take_sent();
    leader.commit();
    assert_eq!(leader.member.history_summary().history.branches.len(), 1);

    let appended = leader.member.status().appended();
    leader.member.handle_messages(vec![proposal_of(LEADER)]);
    leader.take_sent();
    assert_eq!(leader.member.status().appended(), appended + 1);
}

/// Returns the data of a log entry that puts a key.
fn raw_put(id: u64) -> bytes::Bytes {
    let request = pb::InternalRaftRequest {
        id,
        put: Some(pb::PutRequest {
            key: "k".into(),
            ..pb::PutRequest::default()
        }),
        ..pb::InternalRaftRequest::default()
    };
    request.encode_to_vec().into()
}

#[test]
fn connected_peer_that_cannot_be_asked_is_admitted_after_five_seconds() {
    let mut member = stranger(history(1, false));
    for (now_ms, is_admitted) in [(100, false), (5_000, false), (5_100, true)] {
        member.handle_introduction(MemberId(LEADER), Introduction::Failed);
        member.handle_tick(now_ms);
        assert_eq!(responds(&mut member), is_admitted, "at {now_ms}");
    }
}

#[test]
fn etcd_peer_is_admitted_by_its_streams_unless_it_has_shown_another_lineage() {
    let mut member = stranger(history(1, false));
    member.handle_etcd_peer(MemberId(LEADER));
    assert!(responds(&mut member));

    let mut member = stranger(history(1, false));
    hear(&mut member, history(2, false));
    member.handle_etcd_peer(MemberId(LEADER));
    assert!(!responds(&mut member));
}

#[test]
fn follower_introduces_itself_when_its_leader_falls_silent_and_then_once_per_election_timeout() {
    let mut member = stranger(history(1, false));
    let tick_ms = config().tick_ms;
    let mut asked_ticks = Vec::new();
    hear(&mut member, history(1, false));
    for tick in 1..=40 {
        member.handle_tick(tick * tick_ms);
        if !member.take_output().introductions.is_empty() {
            asked_ticks.push(tick);
            hear(&mut member, history(1, false));
        }
        if tick <= 20 {
            assert!(responds(&mut member));
        }
    }
    // The first request is that for the new connection.
    assert_eq!(asked_ticks, [1, 23, 33]);
}

#[test]
fn leader_logs_once_that_it_withholds_messages_from_a_connected_peer() {
    let (mut member, wal) = follower_with(options_with(Lineage::default()));
    member.handle_history_summary(&LineageSummary {
        cluster_id: config().cluster_id.0,
        member_id: OTHER,
        is_running: true,
        may_vote: true,
        ..LineageSummary::default()
    });
    let mut leader = LeaderHarness::elect((member, wal));
    leader
        .member
        .set_active_peers([(MemberId(LEADER), 0)].into());
    // This message of the other follower has gone to an earlier process, so that one is not introduced.
    let unintroduced = from_leader(MessageType::MsgHeartbeatResp);
    leader.member.handle_messages(vec![unintroduced]);
    for _ in 0..30 {
        leader.tick();
        leader.exchange(MessageType::MsgHeartbeatResp, Message::default());
    }
    let withheld = Vec::from_iter(leader.notices.iter().filter_map(|notice| match notice {
        LogEvent::MessagesWithheld { id } => Some(*id),
        _ => None,
    }));
    assert_eq!(withheld, [LEADER]);
}

/// A member that restarts before its first entry knows nobody. It accepts no stream, and asks nobody.
#[test]
fn peer_without_a_connection_is_asked_again_after_an_election_timeout() {
    let mut harness = Harness::new();
    let peer = MemberId(0x77);
    let listed = pb::Member {
        id: peer.0,
        ..pb::Member::default()
    };
    harness.run_ms(1_000);
    let own = harness.member.status().members();
    assert_eq!(own.len(), 1, "a member that joins asks in any case");
    let mut harness = harness.restart_with(Settings {
        remotes: vec![listed],
        ..options_with(history(1, false))
    });
    let half_ms = config().tick_ms * config().election_ticks as u64 / 2;
    for _ in 0..3 {
        assert_eq!(harness.take_introductions(), [peer]);
        harness
            .member
            .handle_introduction(peer, Introduction::Failed);
        harness.run_ms(half_ms);
        assert_eq!(harness.take_introductions(), []);
        harness.run_ms(half_ms);
    }
}

#[test]
fn member_with_another_history_ignores_the_leader_and_stops_when_it_stays_outvoted() {
    let mut member = stranger(history(1, false));
    hear(&mut member, history(2, false));
    member.handle_tick(9_900);
    hear(&mut member, history(2, false));
    assert!(!responds(&mut member) && member.failure_kind().is_none());
    member.handle_tick(10_000);
    hear(&mut member, history(2, false));
    assert_eq!(member.failure_kind(), Some(FailureKind::OtherHistory));
}

#[test]
fn only_a_member_without_writes_gives_way_at_once() {
    let mut member = follower_that_lists_the_leader(history(1, true));
    hear(&mut member, history(2, false));
    assert_eq!(member.failure_kind(), Some(FailureKind::OtherHistory));

    let mut member = stranger(history(1, true));
    hear(&mut member, history(2, false));
    assert_eq!(member.failure_kind(), None, "the peer is not listed");

    let mut member = stranger(history(1, false));
    for now_ms in [100, 60_000] {
        member.handle_tick(now_ms);
        hear(&mut member, history(2, true));
    }
    assert_eq!(member.failure_kind(), None);
}

#[test]
fn member_believes_no_stranger_that_has_removed_it() {
    let text =
        r#"{"branches":[{"id":1,"first":1,"last":1},{"id":9,"first":2,"last":2}],"index":2}"#;
    let forced: Lineage = serde_json::from_str(text).unwrap();
    let text = r#"{"branches":[{"id":1,"term":1,"first":1,"last":2}],"index":2,"term":1}"#;
    let own: Lineage = serde_json::from_str(text).unwrap();
    for (has_leader, claimant, its_leader, is_believed) in [
        (true, Some(history(2, false)), true, false),
        (true, Some(history(2, false)), false, false),
        (true, Some(migrated()), false, false),
        (true, Some(forced.clone()), false, false),
        (true, Some(forced), true, true),
        (true, None, false, true),
        (false, Some(history(2, false)), false, false),
        (false, Some(history(2, false)), true, false),
        (false, Some(own.clone()), false, true),
    ] {
        let mut member = stranger(own.clone());
        hear(&mut member, own.clone());
        assert!(!has_leader || responds(&mut member));
        member.handle_rejection(MemberId(OTHER));
        let output = member.take_output();
        assert!(!output.is_rejected && output.introductions == [MemberId(OTHER)]);
        let response = claimant.clone().map(|history| LineageSummary {
            history,
            is_running: true,
            has_leader: its_leader,
            ..LineageSummary::default()
        });
        let response = response.map_or(Introduction::Untold, Introduction::Told);
        member.handle_introduction(MemberId(OTHER), response);
        let case = (has_leader, claimant, its_leader);
        assert_eq!(member.take_output().is_rejected, is_believed, "{case:?}");
    }
}

#[test]
fn member_that_expects_a_leader_stops_unless_it_has_had_one() {
    for (has_leader, failure) in [(true, None), (false, Some(FailureKind::NoLeader))] {
        let mut member = stranger_with(Settings {
            leader_within_ms: Some(1_000),
            ..options_with(history(1, false))
        });
        hear(&mut member, history(1, false));
        assert!(!has_leader || responds(&mut member));
        member.handle_tick(900);
        assert_eq!(member.failure_kind(), None);
        member.handle_tick(1_000);
        assert_eq!(member.failure_kind(), failure);
    }
}

/// Returns a history whose beginning was not seen, like that of a directory of etcd with a snapshot.
fn migrated() -> Lineage {
    let mut history = Lineage::default();
    history.skip_to(1, 1);
    history
}

/// Delivers heartbeats that commit entries which a member lacks, and returns its failure.
fn fall_short(member: &mut Member) -> (Option<FailureKind>, String) {
    for tick in 1..=3 {
        member.handle_time(tick * config().tick_ms);
        member.handle_messages(vec![Message {
            commit: Some(7),
            ..from_leader(MessageType::MsgHeartbeat)
        }]);
    }
    let why = member.take_output().fatal.expect("it stops");
    (member.failure_kind(), why)
}

#[test]
fn loss_is_proven_only_by_a_common_history_or_in_a_member_without_writes() {
    use FailureKind::{Contradicted, DataLost};
    for (own, leader, kind, part) in [
        (
            history(1, false),
            Some(history(1, false)),
            DataLost,
            "data was lost",
        ),
        (history(1, true), None, DataLost, "data was lost"),
        (
            history(1, false),
            None,
            Contradicted,
            "the lineage is unknown",
        ),
        (
            history(1, false),
            Some(migrated()),
            Contradicted,
            "Here, it has revision 1",
        ),
        (
            migrated(),
            Some(history(2, false)),
            Contradicted,
            "history 0000000000000002 began",
        ),
    ] {
        let mut member = stranger(own);
        match leader {
            Some(history) => hear(&mut member, history),
            None => member.handle_introduction(MemberId(LEADER), Introduction::Untold),
        }
        let (found, why) = fall_short(&mut member);
        assert!(
            found == Some(kind) && why.contains(part),
            "{found:?}: {why}"
        );
        assert_eq!(why.contains("data was lost"), kind == DataLost, "{why}");
    }
}

#[test]
fn member_list_of_an_unknown_history_stops_a_member_with_writes_without_a_verdict() {
    for (is_blank, kind) in [
        (true, FailureKind::DataLost),
        (false, FailureKind::Contradicted),
    ] {
        let mut member = follower_that_lists_the_leader(history(1, is_blank));
        let unknown = pb::Member {
            id: 0x99,
            ..pb::Member::default()
        };
        member.handle_member_list(MemberId(LEADER), &[unknown], true);
        member.handle_tick(60_000);
        assert_eq!(member.failure_kind(), Some(kind));
    }
}

#[test]
fn history_of_the_leader_is_adopted_only_after_its_entries_fit() {
    let append = |index, count| {
        let entry = |index| Entry {
            term: Some(1),
            index: Some(index),
            ..Entry::default()
        };
        Message {
            index: Some(index),
            log_term: Some(index.min(1)),
            entries: (index + 1..=index + count).map(entry).collect(),
            commit: Some(index + count),
            ..from_leader(MessageType::MsgApp)
        }
    };
    for (message, kind) in [
        (append(7, 1), FailureKind::Contradicted),
        (append(0, 2), FailureKind::DataLost),
    ] {
        let (mut member, mut wal) = follower_with(options_with(migrated()));
        let mut leader = history(2, false);
        leader.skip_to(8, 1);
        assert!(!responds(&mut member));
        hear(&mut member, leader.clone());
        member.handle_messages(vec![message]);
        let persist = member.take_output().persist;
        member.handle_synced(&wal.append(&persist).unwrap());
        hear(&mut member, leader);
        assert_eq!(fall_short(&mut member).0, Some(kind));
    }
}
