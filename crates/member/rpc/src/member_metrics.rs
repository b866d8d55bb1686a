//! Metrics of the member: raft, store, backend and leases.
use quorate_core::{Handles, Request};
use quorate_metrics::{HistogramSnapshot, TextEncoder};

use crate::alarm_text::alarm_name;

/// Creates a source for [`Registry::add_source`](quorate_frontend::Registry::add_source) from a member's handles.
///
/// `server_version` is the reported version, as `X.Y.Z`.
pub fn member_source(
    handles: Handles,
    server_version: String,
) -> impl Fn(&mut TextEncoder) + Send + Sync {
    move |text| {
        write_raft(&handles, text);
        write_identity(&handles, &server_version, text);
        write_store(&handles, text);
        write_applies(&handles, text);
        write_own_requests(&handles, text);
        write_leases(&handles, text);
        if is_3_8_or_later(&server_version) {
            // etcd 3.8 has this metric. Nothing is recorded in it here, so it is written with empty buckets.
            text.etcd_metric("etcd_disk_backend_defrag_blocking_duration_seconds")
                .histogram(&[], &HistogramSnapshot::empty(0.1, 2.0, 13));
        }
    }
}

/// Returns true if a member that reports `server_version` has the additions of etcd 3.8.
pub(crate) fn is_3_8_or_later(server_version: &str) -> bool {
    !server_version.starts_with("3.7.")
}

/// Writes the member's Raft role, the counters of proposals, read indexes and learner promotions, and whether the
/// member has lost its files or lags behind.
fn write_raft(handles: &Handles, text: &mut TextEncoder) {
    let view = &handles.view;
    let metrics = view.metrics();
    let leader = view.leader();
    for (name, value) in [
        ("etcd_server_has_leader", u64::from(leader.0 != 0)),
        (
            "etcd_server_is_leader",
            u64::from(leader == view.member_id()),
        ),
        ("etcd_server_is_learner", u64::from(view.is_learner())),
        ("etcd_server_proposals_applied_total", view.applied()),
        ("etcd_server_proposals_committed_total", view.committed()),
        ("etcd_server_proposals_pending", view.proposals_pending()),
        (
            "etcd_server_leader_changes_seen_total",
            view.leader_changes(),
        ),
        (
            "etcd_server_proposals_failed_total",
            view.proposals_failed(),
        ),
        (
            "etcd_server_read_indexes_failed_total",
            metrics.read_indexes_failed.get(),
        ),
        (
            "etcd_server_heartbeat_send_failures_total",
            metrics.late_heartbeats.get(),
        ),
        (
            "etcd_server_slow_read_indexes_total",
            metrics.read_indexes_slow.get(),
        ),
        (
            "etcd_server_learner_promote_successes",
            view.promotions().succeeded(),
        ),
    ] {
        text.etcd_metric(name).sample(&[], value);
    }
    text.own_metric("quorate_server_data_kept")
        .sample(&[], view.is_data_kept().into());
    text.own_metric("quorate_server_files_lost")
        .sample(&[], view.suspension().is_some().into());
    text.own_metric("quorate_server_lagging")
        .sample(&[], view.is_behind().into());
    text.own_metric("quorate_server_peer_revision")
        .sample(&[], view.peer_revision().unsigned_abs());
    text.own_metric("quorate_server_read_replica")
        .sample(&[], view.is_read_replica().into());
    text.etcd_metric("etcd_server_learner_promote_failures");
    for (reason, count) in view.promotions().failed() {
        text.labelled_sample(&[&reason], count);
    }
}

/// Writes the member's id, the server and cluster versions, the known members and the alarms.
fn write_identity(handles: &Handles, server_version: &str, text: &mut TextEncoder) {
    let view = &handles.view;
    let own_id = view.member_id().to_string();
    text.etcd_metric("etcd_server_id")
        .labelled_sample(&[&own_id], 1);
    text.etcd_metric("etcd_server_version")
        .labelled_sample(&[server_version], 1);
    let version = view.cluster_version();
    if let Some((major_minor, _patch)) = version.rsplit_once('.') {
        text.etcd_metric("etcd_cluster_version")
            .labelled_sample(&[major_minor], 1);
    }
    let hex = |id: u64| format!("{id:x}");
    text.etcd_metric("etcd_network_known_peers");
    for member in &*view.members() {
        text.labelled_sample(&[&own_id, &hex(member.id)], 1);
    }
    text.etcd_metric("etcd_debugging_server_alarms");
    // Like etcd, a member keeps showing alarms that have ended since it started, with the value 0.
    for (alarms, value) in [(&*view.alarms(), 1), (&view.ended_alarms(), 0)] {
        for alarm in alarms {
            let kind = alarm_name(alarm.alarm);
            let id = hex(alarm.member_id);
            text.labelled_sample(&[&kind, &id], value);
        }
    }
}

/// Writes the database's sizes and quota, the revisions, the number of keys, and the counters of applied operations.
fn write_store(handles: &Handles, text: &mut TextEncoder) {
    let current = handles.live.current();
    let sizes = current.backend.sizes();
    let metrics = handles.view.metrics();
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    for (name, value) in [
        (
            "etcd_mvcc_db_total_size_in_bytes",
            signed(sizes.total_bytes),
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            signed(sizes.in_use_bytes),
        ),
        (
            "etcd_server_quota_backend_bytes",
            current.quota.limit_bytes().unwrap_or(-1),
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            current.reader.current_revision(),
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            current.reader.compact_revision(),
        ),
        (
            "etcd_debugging_mvcc_keys_total",
            i64::try_from(current.reader.keys_total()).unwrap_or(i64::MAX),
        ),
        (
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            signed(metrics.put_bytes.get()),
        ),
        (
            "etcd_debugging_auth_revision",
            signed(handles.auth.revision()),
        ),
    ] {
        text.etcd_metric(name).signed_sample(&[], value);
    }
    text.own_metric("quorate_server_quota_nearly_full")
        .sample(&[], current.quota.is_nearly_full().into());
    text.add("etcd_mvcc_range_total", metrics.ranges.get());
    text.add("etcd_mvcc_txn_total", metrics.txns.get());
    text.add("etcd_mvcc_put_total", metrics.puts.get());
    text.add("etcd_mvcc_delete_total", metrics.deletes.get());
    text.add("etcd_server_slow_apply_total", metrics.slow_applies.get());
}

/// Writes the durations of applied requests. Like etcd, leaves out kinds that were never applied.
fn write_applies(handles: &Handles, text: &mut TextEncoder) {
    text.etcd_metric("etcd_server_apply_duration_seconds");
    for op in 0..Request::OPS {
        for (succeeded, success) in [(false, "false"), (true, "true")] {
            let times = handles.view.metrics().apply_durations(op, succeeded);
            if times.count() > 0 {
                let labels = [Request::op_name(op), success, "v3"];
                text.labelled_histogram(&labels, &times.histogram().snapshot_in_seconds());
            }
        }
    }
}

/// Writes the durations of requests that the member proposed itself. Those of its clients are in the threads' metrics.
fn write_own_requests(handles: &Handles, text: &mut TextEncoder) {
    text.etcd_metric("etcd_server_request_duration_seconds");
    for op in 0..Request::OPS {
        for (was_accepted, success) in [(false, "false"), (true, "true")] {
            let times = handles
                .view
                .metrics()
                .own_request_durations(op, was_accepted);
            if times.count() > 0 {
                let labels = [success, Request::op_name(op)];
                text.labelled_histogram(&labels, &times.histogram().snapshot_in_seconds());
            }
        }
    }
}

/// Writes the counters of granted, revoked, renewed and expired leases, and the histogram of granted TTLs.
fn write_leases(handles: &Handles, text: &mut TextEncoder) {
    let metrics = handles.view.metrics();
    for (name, count) in [
        (
            "etcd_debugging_lease_granted_total",
            &metrics.leases_granted,
        ),
        (
            "etcd_debugging_lease_revoked_total",
            &metrics.leases_revoked,
        ),
        (
            "etcd_debugging_lease_renewed_total",
            &metrics.leases_renewed,
        ),
        (
            "etcd_debugging_server_lease_expired_total",
            &metrics.leases_expired,
        ),
    ] {
        text.etcd_metric(name).sample(&[], count.get());
    }
    let ttls = metrics.lease_ttls.histogram();
    text.etcd_metric("etcd_debugging_lease_ttl_total")
        .histogram(&[], &ttls.snapshot_as_recorded());
}
