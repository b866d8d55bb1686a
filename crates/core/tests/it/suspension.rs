//! Tests of a member whose files are gone.
use quorate_core::{
    Error, FailureKind, Introduction, Lineage, LineageSummary, Member, Settings, Submission,
    SubmitResult, Token,
};

use crate::following::{LEADER, follower_with};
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
