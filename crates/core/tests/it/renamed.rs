//! Former names of public items.
#![expect(deprecated, reason = "former names are tested")]
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use quorate_core::{
    APPLY_BOUNDS, Actions, Bounds, Carrier, Cluster, ClusterMember, Comparison, Config, Count,
    DIVERGED, DIVERGED_MESSAGE, Doubling, Error, InTurn, Member, Notice, Outcome, ReceivedState,
    RecoveredLog, StateReader, StateStream, Stopwatch, Submission, Suspicion, Tally, Token,
    Verdict, View, answer_limit, response_limit, slog,
};
use quorate_proto::{ClusterId, MemberId};

use crate::harness::{Harness, MEMBER, put, restore};

#[test]
fn former_names_drive_a_member_too() {
    let mut harness = Harness::started();
    let request = put("a", "1", 0);
    let op = request.op();
    assert!(matches!(harness.call(request), Outcome::Applied(_)));
    let is_election = |notice: &Notice| matches!(notice, Notice::BecameLeader { .. });
    assert!(harness.notices.iter().any(is_election));

    let member = &mut harness.member;
    member.set_stopwatch(Stopwatch::default());
    member.enable_priority_requests();
    member.set_new_history();
    member.expect_member_lists();
    member.set_links(BTreeMap::new());
    member.handle_image_refused(1);
    assert!(member.is_alone() && !member.has_handed_over());
    assert_eq!(member.waiting(), member.pending_counts());
    assert_eq!(member.live().reader().current_revision(), 2);
    let view: &View = &member.view();
    let tally: &Tally = view.tally();
    let puts: &Count = &tally.puts;
    let durations: &Doubling<APPLY_BOUNDS> = tally.applies(op, true);
    assert_eq!(
        (puts.get(), durations.count(), view.messages_refused()),
        (1, 1, 0)
    );
    assert_eq!(
        tally.own_requests(op, true).count(),
        tally.own_request_durations(op, true).count()
    );
    view.promotions().refused(&Error::Stopped);
    view.promotions().count(&Outcome::Failed(Error::Stopped));
    assert_eq!(view.promotions().failed().values().sum::<u64>(), 2);
}

#[test]
fn former_names_copy_a_database_too() {
    let mut harness = Harness::started();
    harness.put("a", "1");
    let backend = &harness.member.stores().backend;
    let mut rows = Vec::new();
    let mut stream = StateStream::new(backend.read().unwrap());
    stream.read_to_end(&mut rows).unwrap();
    assert!(StateReader::is_state(&rows[..StateReader::BEGIN_BYTES]));
    let mut reader = StateReader::in_batches_of(1);
    reader.push(&rows);
    while let Some(batch) = reader.batch().unwrap() {
        assert_eq!(batch.len(), 1);
    }
    let state: ReceivedState = reader.finish().unwrap().1;
    assert_eq!(state.applied, backend.applied());

    let mut batches = vec![Vec::new(); 3];
    let carrier: &mut dyn Carrier = &mut InTurn;
    carrier
        .carry(&mut || Ok(batches.pop()), &mut |_| Ok(()))
        .unwrap();
    assert!(batches.is_empty());
}

#[test]
fn former_names_compare_members_too() {
    let mut comparison = Comparison::new(MemberId(1), 3);
    comparison.meet(7, 1, 2);
    assert_eq!(comparison.place(), Some(7));
    assert_eq!(Suspicion::default().confirm(Verdict::Agreed), None);
    assert_eq!(DIVERGED, DIVERGED_MESSAGE);
    assert_eq!(answer_limit(1 << 20), response_limit(1 << 20));
    let member = ClusterMember::default();
    assert_eq!(
        Cluster::founding_context(&member),
        Cluster::member_context(&member)
    );
}

#[test]
fn has_room_checks_the_quota_as_check_room_does() {
    let harness = Harness::started();
    let quota = harness.member.quota();
    let small_write_bytes = 1;
    let huge_write_bytes = i64::MAX;
    assert!(quota.has_room(small_write_bytes));
    assert!(!quota.has_room(huge_write_bytes));
}

#[test]
fn member_takes_a_config_with_its_bounds_and_returns_actions() {
    let config = Config {
        bounds: Bounds {
            reads: 1,
            ..Bounds::default()
        },
        tick_ms: 10,
        ..Config::new(MemberId(MEMBER), ClusterId(7), 1_000)
    };
    let timeout_ms = config.request_timeout_ms();
    assert_eq!((config.election_timeout_ms(), timeout_ms), (100, 5_200));
    let disk = Arc::new(quorate_disk::SimDisk::new(1));
    let backend =
        quorate_backend::Backend::open(disk, Path::new("db"), Default::default()).unwrap();
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let log = RecoveredLog::default();
    let mut member = Member::new(config, log, restore(&backend), &logger, 0).unwrap();

    let reads = [1, 2].map(|token| Submission::ReadIndex {
        token: Token(token),
    });
    member.handle_submissions(reads.into());
    let Actions { replies, .. } = member.take_actions();
    assert!(matches!(
        replies[..],
        [(Token(2), Outcome::Failed(Error::TooManyRequests))]
    ));
    member.handle_tick(timeout_ms - 1);
    assert!(member.take_actions().replies.is_empty());
    member.handle_tick(timeout_ms + 10);
    let replies = member.take_actions().replies;
    assert!(matches!(
        replies[..],
        [(Token(1), Outcome::Failed(Error::Timeout))]
    ));
    assert!(member.take_list_job().is_none());
}
