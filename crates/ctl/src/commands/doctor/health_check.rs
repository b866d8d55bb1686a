//! The state of a member as `/metrics`, `/health` and `/readyz` show it. They need neither a login nor a quorum.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_client::{Settings, http_get_response};
use quorate_insight::Metrics;
use quorate_insight::doctor::Examined;
use quorate_insight::status_error::LOST_FILES;
use quorate_proto::etcdserverpb as pb;

use super::responses::NoResponse;

const READ_CHECK: &str = "/readyz/linearizable_read";
pub(super) const RESPONSE_BYTES_MAX: u64 = 16 << 20;
const REASON_CHARS_MAX: usize = 500;
/// Placeholder for the leader's ID if another member leads. The metrics do not say which one.
pub(super) const OTHER_MEMBER: u64 = u64::MAX;

/// Examines the member at an endpoint over HTTP, and derives its status from its metrics and its `/health` page.
///
/// Fails if no member responds. For a member that is still starting, the reason says what it waits for.
pub(super) async fn health_check(
    settings: &Settings,
    endpoint: &str,
    timeout: Duration,
) -> Result<Examined, NoResponse> {
    let get = async |path| {
        let request = http_get_response(settings, endpoint, path, None, RESPONSE_BYTES_MAX);
        let response = tokio::time::timeout(timeout, request).await;
        let silent = "timed out; until it has a leader, a starting member responds only on --listen-metrics-urls";
        let response = response
            .map_err(|_| NoResponse::because(silent))?
            .map_err(|error| NoResponse {
                reason: error.to_string(),
                is_refused: error.kind() == ErrorKind::ConnectionRefused,
            })?;
        Ok::<_, NoResponse>(String::from_utf8_lossy(&response.body).into_owned())
    };
    let (metrics_page, health_page) =
        tokio::join!(get("/metrics"), get("/health?serializable=true"));
    let metrics_page = metrics_page?;
    let health_page = health_page.unwrap_or_default();
    let metrics = Metrics::parse(&metrics_page);
    // A page without a member ID is not a member's metrics. Its first line is reported as the reason.
    let Some(id) = ids(&metrics, "etcd_server_id").next() else {
        let first_line = metrics_page.lines().next().unwrap_or("empty response");
        let reason = String::from_iter(first_line.chars().take(REASON_CHARS_MAX));
        return Err(NoResponse::because(reason));
    };
    let is_set = |name| metrics.value(name) > Some(0.0);
    #[expect(
        clippy::cast_possible_truncation,
        reason = "indexes are far below 2^53"
    )]
    let number = |name| metrics.value(name).unwrap_or(0.0) as i64;
    let alarms = pb::AlarmType::ALL
        .iter()
        .rev()
        .map(|alarm| alarm.as_str_name());
    let alarms = alarms.filter(|alarm| health_page.contains(alarm));
    let loss = is_set("quorate_server_files_lost").then_some(LOST_FILES);
    let leader = if !is_set("etcd_server_has_leader") {
        0
    } else if is_set("etcd_server_is_leader") {
        id
    } else {
        OTHER_MEMBER
    };
    let status = pb::StatusResponse {
        header: Some(pb::ResponseHeader {
            member_id: id,
            revision: number("etcd_debugging_mvcc_current_revision"),
            ..Default::default()
        }),
        leader,
        raft_index: number("etcd_server_proposals_committed_total").unsigned_abs(),
        raft_applied_index: number("etcd_server_proposals_applied_total").unsigned_abs(),
        errors: alarms.chain(loss).map(str::to_owned).collect(),
        ..Default::default()
    };
    let member = pb::Member {
        id,
        is_learner: is_set("etcd_server_is_learner"),
        client_ur_ls: vec![endpoint.to_owned()],
        ..Default::default()
    };
    Ok(Examined {
        // A linearizable read is only tried if the member has a leader.
        fails_reads: status.leader != 0 && fails_reads(settings, endpoint, timeout).await,
        was_read: status.leader != 0,
        status: Ok(status),
        metrics: Some(metrics),
        ..Examined::unseen(member, String::new())
    })
}

/// Returns true if a member that responds to other requests cannot make a linearizable read in time.
async fn fails_reads(settings: &Settings, endpoint: &str, timeout: Duration) -> bool {
    let request = http_get_response(settings, endpoint, READ_CHECK, None, RESPONSE_BYTES_MAX);
    match tokio::time::timeout(timeout, request).await {
        // Only `[-]` marks a failed check. Other errors prove nothing: the URL may serve only gRPC, or an old etcd.
        Ok(response) => response.is_ok_and(|response| response.body.starts_with(b"[-]")),
        Err(_) => true,
    }
}

/// Returns the member IDs in the metric `name`: the last label, in hexadecimal, of each sample with a positive value.
pub(super) fn ids(metrics: &Metrics, name: &str) -> impl Iterator<Item = u64> {
    let samples = metrics.series(name).filter(|(_, value)| *value > 0.0);
    samples.filter_map(|(labels, _)| u64::from_str_radix(labels.last()?, 16).ok())
}
