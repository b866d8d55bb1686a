//! Calls about the members and their traffic.
use std::collections::BTreeMap;

use quorate_insight::Metrics;
use quorate_insight::doctor::{Examined, Report};
use quorate_insight::events::Kind;
use quorate_insight::heat::{COLUMNS, OTHERS, Span, keep_heaviest};
use quorate_insight::operator::{
    EventsRequest, EventsResponse, LastDayRequest, LastDayResponse, ShadowStatusRequest,
    ShadowStatusResponse,
};
use quorate_insight::query::{self, Failure};
use quorate_insight::service::{ActivityRequest, MemberActivity};
use quorate_insight::text::{escape, unescape};
use quorate_insight::traffic::Counts;
use quorate_proto::etcdserverpb as pb;
use serde_json::{Value as Json, json};

use super::Cluster;

/// Number of rows of the heat map.
const PREFIXES_MAX: usize = 24;
/// Age up to which a large deletion is mentioned, in milliseconds.
const DELETION_AGE_MS_MAX: u64 = 3_600_000;

/// Counters and histograms of the charts, each with its metric.
const COUNTERS: [(&str, &str); 6] = [
    ("puts", "etcd_mvcc_put_total"),
    ("deletions", "etcd_mvcc_delete_total"),
    ("events", "etcd_debugging_mvcc_events_total"),
    (
        "received_bytes",
        "etcd_network_client_grpc_received_bytes_total",
    ),
    ("sent_bytes", "etcd_network_client_grpc_sent_bytes_total"),
    ("cpu_seconds", "process_cpu_seconds_total"),
];
const HISTOGRAMS: [(&str, &str); 3] = [
    ("request", "etcd_server_request_duration_seconds"),
    ("log_sync", "etcd_disk_wal_fsync_duration_seconds"),
    ("round_trip", "etcd_network_peer_round_trip_time_seconds"),
];

/// Returns the cluster page: all members with their status and counters, and the doctor's report.
pub(super) async fn overview(cluster: &impl Cluster) -> Result<Json, Failure> {
    let request = pb::MemberListRequest {
        linearizable: false,
    };
    let list: pb::MemberListResponse = cluster
        .call("/etcdserverpb.Cluster/MemberList", request)
        .await?;
    let activities = query::ask(cluster, &ActivityRequest::Health)
        .await?
        .unwrap_or_default();
    let mut members = Vec::new();
    // Members that cannot report through a peer, such as those of etcd, are asked directly.
    let mut foreign = Vec::new();
    for member in list.members {
        match activities.iter().find(|activity| activity.id == member.id) {
            Some(activity) if !activity.is_foreign => {
                members.push(Examined::through_peer(member, activity))
            }
            _ => foreign.push(member),
        }
    }
    members.extend(cluster.examine(foreign).await);
    members.sort_by(|a, b| a.member.name.cmp(&b.member.name));
    let now_ms = cluster.unix_time_ms();
    let report = Report::of(
        &members,
        std::time::Duration::from_millis(now_ms).as_secs_f64(),
    );
    let statuses = members
        .iter()
        .filter_map(|examined| examined.status.as_ref().ok());
    let committed = statuses.map(|status| status.raft_index).max().unwrap_or(0);
    let mut shadow: Option<ShadowStatusResponse> = None;
    if report.shadow.is_some() {
        shadow = Some(query::operate(cluster, "ShadowStatus", ShadowStatusRequest {}).await?);
    }
    Ok(json!({
        "unix_ms": now_ms,
        "shadow": shadow,
        "cluster_id": format!("{:x}", list.header.unwrap_or_default().cluster_id),
        "members": Vec::from_iter(members.iter().map(|examined| member(examined, committed))),
        "doctor": report.to_json(),
    }))
}

/// Returns a member's entry on the cluster page. Its lag is measured against the commit index `committed`.
fn member(examined: &Examined, committed: u64) -> Json {
    let member = &examined.member;
    let metrics = examined.metrics.as_ref();
    let status = examined.status.as_ref().ok().map(|status| {
        json!({
            "is_leader": status.leader == member.id,
            "leader": format!("{:x}", status.leader),
            "version": status.version,
            "term": status.raft_term,
            "revision": status.header.unwrap_or_default().revision,
            "lag_entries": committed.saturating_sub(status.raft_applied_index),
            "file_bytes": status.db_size,
            "used_bytes": status.db_size_in_use,
            "quota_bytes": status.db_size_quota,
            "errors": status.errors,
        })
    });
    let value = |name| metrics.and_then(|metrics| metrics.value(name));
    let buckets = |name| metrics.map(|metrics| metrics.buckets(name));
    let mut counters = BTreeMap::from(COUNTERS.map(|(label, name)| (label, value(name))));
    counters.insert("reads", metrics.map(range_calls));
    json!({
        "id": format!("{:x}", member.id),
        "name": escape(member.name.as_bytes()),
        "client_urls": member.client_ur_ls,
        "peer_urls": member.peer_ur_ls,
        "release": examined.release,
        "is_learner": member.is_learner,
        "is_only_connected": examined.is_only_connected,
        "error": examined.status.as_ref().err(),
        "status": status,
        "memory_bytes": value("process_resident_memory_bytes"),
        "watchers": value("etcd_debugging_mvcc_watcher_total"),
        "keys": value("etcd_debugging_mvcc_keys_total"),
        "counters": counters,
        // Each bucket is its upper bound in seconds, which is null for the last, and the count up to that.
        "histograms": BTreeMap::from(HISTOGRAMS.map(|(label, name)| (label, buckets(name)))),
    })
}

/// Returns the number of `Range` calls that a member has received. The store's own range counter is not used, because
/// it also counts each comparison of a transaction, on every member.
fn range_calls(metrics: &Metrics) -> f64 {
    let calls = metrics.series("grpc_server_started_total");
    let ranges = calls.filter(|(labels, _)| labels.iter().any(|label| label.starts_with("Range")));
    ranges.fold(0.0, |sum, (_, count)| sum + count)
}

/// Returns the last large deletion of the last hour, if there is one, and whether its first key is back.
pub(super) async fn deletion(cluster: &impl Cluster) -> Result<Json, Failure> {
    let since_unix_ms = cluster.unix_time_ms().saturating_sub(DELETION_AGE_MS_MAX);
    let response: EventsResponse =
        query::operate(cluster, "Events", EventsRequest { since_unix_ms }).await?;
    let mut events = response.events.into_iter();
    let Some(event) = events.rfind(|event| event.kind == Kind::Deletion.name()) else {
        return Ok(Json::Null);
    };
    let extent = event.deletion.unwrap_or_default();
    let request = pb::RangeRequest {
        key: unescape(&extent.first_key).into(),
        keys_only: true,
        ..pb::RangeRequest::default()
    };
    let found = query::range(cluster, request).await.unwrap_or_default();
    let is_back = found
        .kvs
        .iter()
        .any(|kv| kv.create_revision > extent.first_revision);
    Ok(json!({"unix_ms": event.unix_ms, "text": event.text, "is_back": is_back}))
}

/// Returns the events and the load of the last day.
pub(super) async fn day(cluster: &impl Cluster) -> Result<Json, Failure> {
    let mut events: EventsResponse =
        query::operate(cluster, "Events", EventsRequest::default()).await?;
    query::complete_commands(cluster, &mut events.events, false).await?;
    let day: LastDayResponse = query::operate(cluster, "LastDay", LastDayRequest {}).await?;
    Ok(json!({"events": events.events, "members": day.members, "missing": events.missing}))
}

/// Returns the heat map of all members. Its rows are `prefixes`: the heaviest ones in key order, then null for all
/// others. Each of `columns` is a time slot with traffic, and has one sum for each row.
pub(super) async fn heat(cluster: &impl Cluster, span: Span) -> Result<Json, Failure> {
    let add = |all: &mut Vec<_>, member: MemberActivity| all.extend(member.heat);
    let gathered = query::gather(cluster, ActivityRequest::Heat(span), add).await?;
    let mut totals = BTreeMap::<String, Counts>::new();
    for (prefix, counts) in gathered.result.iter().flat_map(|(_, sums)| sums) {
        totals.entry(prefix.clone()).or_default().add(counts, 1.0);
    }
    keep_heaviest(&mut totals, PREFIXES_MAX);
    let has_others = totals.remove(OTHERS).is_some();
    let mut prefixes = Vec::from_iter(totals.keys().map(Some));
    if has_others {
        prefixes.push(None);
    }
    let mut columns = BTreeMap::new();
    for (start_ms, sums) in &gathered.result {
        let column = columns
            .entry(start_ms)
            .or_insert_with(|| vec![Counts::default(); prefixes.len()]);
        for (prefix, counts) in sums {
            let own_row = prefixes.iter().position(|row| *row == Some(prefix));
            // A prefix without a row of its own is counted in the last one.
            let row = own_row.unwrap_or(prefixes.len() - 1);
            column[row].add(counts, 1.0);
        }
    }
    let columns = columns
        .iter()
        .map(|(start_ms, sums)| json!({"unix_ms": start_ms, "sums": sums}));
    Ok(json!({
        "unix_ms": cluster.unix_time_ms(),
        "column_ms": span.column_ms(),
        "columns_max": COLUMNS,
        "prefixes": prefixes,
        "columns": Vec::from_iter(columns),
        "missing": gathered.missing,
    }))
}
