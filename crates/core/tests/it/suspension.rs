//! Tests of a member whose files are gone.
use quorate_core::{
    Error, FailureKind, Introduction, Lineage, LineageSummary, Member, Settings, Submission,
    SubmitResult, Token,
};
use quorate_proto::raftpb::{Message, MessageType};

use crate::following::{LEADER, entry, follower_with, from_leader, put};
use crate::harness::{self, Harness, config};

/// Returns a lineage whose only branch ends at `last`.
fn lineage(last: u64) -> Lineage {
    let text = format!(r#"{{"branches":[{{"id":1,"first":1,"last":{last}}}],"index":{last}}}"#);
    serde_json::from_str(&text).unwrap()
}

fn suspended_follower(rejoins: bool) -> Member {
    let options = Settings {
        history: Some(lineage(5)),
        rejoins,
        ..config()
    };
    let (mut member, _) = follower_with(options);
    member.handle_history_summary(&summary(5, true));
    member.suspend("the WAL is gone".to_owned());
    member
}

fn summary(last: u64, has_leader: bool) -> LineageSummary {
    LineageSummary {
        cluster_id: config().cluster_id.0,
        member_id: LEADER,
        history: lineage(last),
        is_running: true,
        may_vote: true,
        has_leader,
        lists_asker: true,
        ..LineageSummary::default()
    }
}

/// Ticks for a minute from `from_ms` on, and responds to each request for a lineage summary.
fn run(member: &mut Member, from_ms: u64, response: &Introduction) {
    for tick in 0..60_000 / config().tick_ms {
        member.handle_tick(from_ms + tick * config().tick_ms);
        for id in member.take_output().introductions {
            member.handle_introduction(id, response.clone());
        }
    }
}

#[test]
fn member_without_rejoin_only_reports_that_the_cluster_has_its_data() {
    let mut member = suspended_follower(false);
    run(&mut member, 0, &Introduction::Told(summary(9, true)));
    assert!(member.status().is_data_kept());
    run(&mut member, 60_000, &Introduction::Failed);
    assert!(!member.status().is_data_kept());
    assert_eq!(member.failure_kind(), None);
}

#[test]
fn member_with_rejoin_leaves_its_files_only_to_a_cluster_that_contains_them() {
    for (response, failure) in [
        (
            Introduction::Told(summary(5, true)),
            Some(FailureKind::LostFiles),
        ),
        (Introduction::Told(summary(4, true)), None),
        (Introduction::Told(summary(9, false)), None),
        (Introduction::Untold, None),
    ] {
        let mut member = suspended_follower(true);
        run(&mut member, 0, &response);
        assert_eq!(member.failure_kind(), failure, "{response:?}");
    }
}

#[test]
fn suspended_member_reports_neither_a_leader_nor_a_vote() {
    let summary = suspended_follower(false).history_summary();
    assert!(!summary.has_leader && !summary.may_vote);
}

#[test]
fn refusal_sends_clients_away_although_no_peer_has_confirmed_the_data() {
    let mut member = suspended_follower(false);
    run(&mut member, 0, &Introduction::Untold);
    member.handle_submissions(vec![Submission::ReadIndex { token: Token(1) }]);
    let replies = member.take_output().replies;
    assert!(
        matches!(replies[..], [(_, SubmitResult::Failed(Error::Superseded))]),
        "{replies:?}"
    );
}

#[test]
fn suspended_member_flushes_at_once_and_after_each_later_entry() {
    let mut harness = Harness::started_with(Settings {
        small_flush_interval_ms: 3_600_000,
        ..config()
    });
    let is_flushed = |harness: &Harness| {
        let backend = &harness.member.stores().backend;
        backend.durable().index == backend.applied().index
    };
    harness.put("acknowledged", "1");
    harness.submit(harness::put("unsynced", "2", 0));
    assert!(!is_flushed(&harness));
    harness.member.suspend("the WAL is gone".to_owned());
    harness.run_actions();
    assert!(is_flushed(&harness));

    assert_eq!(harness.value("unsynced"), None);
    harness.sync();
    assert!(harness.value("unsynced").is_some());
    harness.tick();
    assert!(is_flushed(&harness));
}

/// Returns a suspended member with `--rejoin` that has logged three puts in term 1, of which the first is committed.
fn member_with_uncommitted_entries() -> Member {
    let (mut member, mut wal) = follower_with(Settings {
        history: Some(Lineage::default()),
        rejoins: true,
        ..config()
    });
    member.handle_history_summary(&LineageSummary {
        history: Lineage::default(),
        ..summary(0, true)
    });
    member.handle_messages(vec![Message {
        index: Some(0),
        log_term: Some(0),
        entries: Vec::from_iter((1..=3).map(|index| entry(index, put()))),
        commit: Some(1),
        ..from_leader(MessageType::MsgApp)
    }]);
    let batches = member.take_output().persist;
    member.handle_synced(&wal.append(&batches).unwrap());
    assert_eq!(member.status().applied(), 1);
    member.suspend("the WAL is gone".to_owned());
    member
}

#[test]
fn entries_that_can_never_be_committed_do_not_prevent_a_rejoin() {
    type Change = fn(&mut LineageSummary);
    let cases: [(&str, Change, bool); 6] = [
        ("a later leader has committed", |_| {}, true),
        ("no later leader has", |peer| peer.history.term = 1, false),
        ("it was forced", |peer| peer.lists_asker = false, false),
        ("it has no leader", |peer| peer.has_leader = false, false),
        (
            "it is apart",
            |peer| peer.history.branches[0].id += 1,
            false,
        ),
        (
            "it is untracked",
            |peer| peer.history.branches.clear(),
            false,
        ),
    ];
    for (case, change, rejoins) in cases {
        let mut member = member_with_uncommitted_entries();
        let mut peer = LineageSummary {
            history: member.history_summary().history,
            ..summary(0, true)
        };
        // The empty entry of a new leader follows the committed put.
        peer.history.index = 2;
        peer.history.term = 2;
        change(&mut peer);
        run(&mut member, 0, &Introduction::Told(peer));
        let has_left = member.failure_kind() == Some(FailureKind::LostFiles);
        assert_eq!(has_left, rejoins, "{case}");
    }
}

#[test]
fn newer_revision_of_a_peer_is_remembered_after_it_has_gone() {
    let mut member = suspended_follower(false);
    let mut peer = summary(9, true);
    peer.revision = 7;
    run(&mut member, 0, &Introduction::Told(peer.clone()));
    peer.revision = 99;
    peer.history.branches[0].id += 1;
    peer.has_leader = false;
    run(&mut member, 60_000, &Introduction::Told(peer));
    run(&mut member, 120_000, &Introduction::Failed);
    assert_eq!(member.status().peer_revision(), 7);
    member.resume();
    assert_eq!(member.status().peer_revision(), 0);
}
