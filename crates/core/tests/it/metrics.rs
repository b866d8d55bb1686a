use std::cell::Cell;

use quorate_core::{LogEvent, Request, Settings, Stopwatch, Submission, SubmitResult};
use quorate_proto::etcdserverpb as pb;

use crate::harness::{Harness, config, put};

thread_local! {
    /// Time by which the clock of this test advances each time it is read, and its last reading, in nanoseconds.
    static STEP_NS: Cell<u64> = const { Cell::new(0) };
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
}

fn fake_clock_ns() -> u64 {
    NOW_NS.replace(NOW_NS.get() + STEP_NS.get())
}

/// Returns settings with a clock that stands still until `STEP_NS` is set.
fn with_stopwatch(slow_apply_ns: u64) -> Settings {
    let stopwatch = Stopwatch {
        now_ns: fake_clock_ns,
        slow_apply_ns,
    };
    Settings {
        stopwatch,
        ..config()
    }
}

fn op(name: &str) -> usize {
    (0..Request::OPS)
        .find(|op| Request::op_name(*op) == name)
        .unwrap()
}

#[test]
fn metrics_count_applied_requests_by_type_and_effect() {
    let mut harness = Harness::started_with(with_stopwatch(u64::MAX));
    STEP_NS.set(1_000_000);
    harness.put("a", "123");
    harness.put("b", "4");
    harness.call(Request::DeleteRange(pb::DeleteRangeRequest {
        key: "a".into(),
        prev_kv: true,
        ..Default::default()
    }));
    let grant = |id, ttl| Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl });
    harness.call(grant(7, 60));
    assert!(matches!(
        harness.call(grant(7, 60)),
        SubmitResult::Failed(_)
    ));
    harness.call(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }));
    let view = harness.member.status();
    let tally = view.metrics();
    assert_eq!(
        (tally.puts.get(), tally.deletes.get(), tally.ranges.get()),
        (2, 1, 1)
    );
    assert_eq!((tally.put_bytes.get(), tally.txns.get()), (6, 1));
    assert_eq!(
        (tally.leases_granted.get(), tally.leases_revoked.get()),
        (1, 1)
    );
    assert_eq!((tally.lease_ttls.count(), tally.lease_ttls.sum()), (1, 60));
    let puts = tally.apply_durations(op("Put"), true);
    assert_eq!(puts.count(), 2);
    assert!(puts.sum() >= 2_000_000, "a clock was read around each");
    assert_eq!(tally.apply_durations(op("LeaseGrant"), true).count(), 1);
    assert_eq!(tally.apply_durations(op("LeaseGrant"), false).count(), 1);
    assert_eq!(tally.slow_applies.get(), 0);
}

/// Source: etcd v3.7.1 server/etcdserver/v3_server.go processInternalRaftRequestOnce.
#[test]
fn internal_requests_are_timed_by_type() {
    let mut harness = Harness::with(with_stopwatch(u64::MAX));
    STEP_NS.set(1_000_000);
    harness.sync();
    harness.run_ms(300);
    harness.call(Request::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl: 2 }));
    harness.run_ms(10_000);
    let view = harness.member.status();
    let own = |name| view.metrics().own_request_durations(op(name), true);
    for name in ["ClusterMemberAttrSet", "ClusterVersionSet", "LeaseRevoke"] {
        assert_eq!(own(name).count(), 1, "{name}");
        assert!(own(name).sum() >= 1_000_000, "{name}");
    }
    assert_eq!(own("LeaseGrant").count(), 0, "a client asked for it");
}

#[test]
fn slow_and_failed_requests_are_logged_without_values() {
    let mut harness = Harness::started_with(with_stopwatch(1));
    STEP_NS.set(1_000_000);
    harness.submit(put("a", "secret", 0));
    harness.sync_pending();
    let notices = harness.member.take_output().notices;
    let text = format!("{notices:?}");
    assert!(
        matches!(notices[..], [LogEvent::SlowApply { .. }]),
        "{text}"
    );
    assert!(
        text.contains("value_size:6") && !text.contains("secret"),
        "{text}"
    );
    assert_eq!(harness.member.status().metrics().slow_applies.get(), 1);

    STEP_NS.set(0);
    harness.submit(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 9 }));
    harness.sync_pending();
    let notices = harness.member.take_output().notices;
    assert!(
        matches!(&notices[..], [LogEvent::FailedApply { error, .. }] if error.contains("lease not found")),
        "{notices:?}"
    );
}

/// Otherwise, they would stay in the count until another request is proposed or applied.
#[test]
fn cancelled_proposals_are_not_counted_as_pending() {
    let mut harness = Harness::started();
    let pending = |harness: &Harness| harness.member.status().proposals_pending();
    assert_eq!(pending(&harness), 0);
    // The log is not synced, so the put is not applied.
    let token = harness.submit(put("a", "1", 0));
    assert_eq!(pending(&harness), 1);
    harness
        .member
        .handle_submissions(vec![Submission::Cancel { token }]);
    harness.tick();
    assert_eq!(pending(&harness), 0);
}
