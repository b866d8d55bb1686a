//! HTTP/1.1 endpoints: health, version and metrics.
use std::time::Instant;

use quorate_frontend::metrics::HealthCheck;
use quorate_frontend::redirect::redirect;
use quorate_frontend::{Code, HealthReport, HttpRequest, HttpResponse, Message, Report, Status};
use quorate_insight::status_error::BEHIND;
use quorate_proto::etcdserverpb as pb;

use super::context::Context;
use super::negotiate::content_type;
use super::read_metrics;
use crate::alarm_text::{alarm_name, alarm_text};

const PLAIN_TEXT: (&str, &str) = ("content-type", "text/plain; charset=utf-8");
const NO_SNIFF: (&str, &str) = ("x-content-type-options", "nosniff");
/// Reason of a failed check. It names no key, because anybody may ask.
const DAMAGED_VALUE: &str =
    "the value of a key is damaged; see the member's log for its location and the fix";

/// All endpoints, with the paths at which they begin.
pub(super) const PATHS: [(&str, Endpoint); 6] = [
    ("/health", Endpoint::Health),
    ("/livez", Endpoint::Checks { is_live: true }),
    ("/readyz", Endpoint::Checks { is_live: false }),
    ("/version", Endpoint::Version),
    ("/metrics", Endpoint::Metrics),
    ("/debug/vars", Endpoint::Variables),
];

#[derive(Clone, Copy)]
pub(super) enum Endpoint {
    Health,
    Checks { is_live: bool },
    Version,
    Metrics,
    Variables,
}

fn response(
    status: u16,
    headers: &[(&'static str, &'static str)],
    body: impl Into<bytes::Bytes>,
) -> HttpResponse {
    HttpResponse {
        status,
        headers: headers.iter().map(|(n, v)| (*n, (*v).into())).collect(),
        body: body.into(),
    }
}

/// Creates an error response like Go's `http.Error`: plain text that ends with a newline.
fn error(status: u16, headers: &[(&'static str, &'static str)], text: &str) -> HttpResponse {
    let headers: Vec<_> = [PLAIN_TEXT, NO_SNIFF]
        .iter()
        .chain(headers)
        .copied()
        .collect();
    response(status, &headers, format!("{text}\n"))
}

/// Returns the endpoint of a path, and the part of the path below it: `non_learner` for `/readyz/non_learner`, and empty for
/// `/readyz`. A slash with nothing after it matches no endpoint.
fn find_endpoint(path: &str) -> Option<(Endpoint, &str)> {
    for (prefix, endpoint) in PATHS {
        let Some(suffix) = path.strip_prefix(prefix) else {
            continue;
        };
        if suffix.is_empty() {
            return Some((endpoint, ""));
        }
        if let Some(subpath) = suffix.strip_prefix('/')
            && !subpath.is_empty()
        {
            return Some((endpoint, subpath));
        }
    }
    None
}

/// Answers a request to one of the [`PATHS`]. Redirects a path that is not clean, and answers any other with 404.
pub(super) async fn handle_request(context: &Context, request: &HttpRequest) -> HttpResponse {
    if let Some(redirection) = redirect(request) {
        return redirection;
    }
    let not_found = || error(404, &[], "404 page not found");
    let not_allowed = || error(405, &[("allow", "GET")], "Method Not Allowed");
    let check_not_allowed = || {
        log_health_check(context, request, 405, None);
        not_allowed()
    };
    let is_get = &*request.method == "GET";
    match find_endpoint(&request.path) {
        Some((Endpoint::Health, "")) if is_get => health(context, request).await,
        Some((Endpoint::Health, "")) => check_not_allowed(),
        Some((Endpoint::Checks { is_live }, name)) => match HealthCheck::find(is_live, name) {
            Some(checks) if is_get => run_checks(context, checks, request).await,
            Some(_) => check_not_allowed(),
            None => not_found(),
        },
        Some((Endpoint::Version, "")) if is_get => version(context),
        Some((Endpoint::Version, "")) => not_allowed(),
        Some((Endpoint::Metrics, "")) => response(
            200,
            &[("content-type", content_type(&request.accept))],
            context.registry.scrape(),
        ),
        Some((Endpoint::Variables, "")) => {
            let json = [("content-type", "application/json; charset=utf-8")];
            response(200, &json, context.registry.variables())
        }
        _ => not_found(),
    }
}

/// Answers a request to `/version`.
fn version(context: &Context) -> HttpResponse {
    let view = &context.handles.view;
    let version_or = |version: &str, placeholder: &str| {
        if version.is_empty() {
            placeholder.to_owned()
        } else {
            version.to_owned()
        }
    };
    let body = format!(
        r#"{{"etcdserver":"{}","etcdcluster":"{}","storage":"{}"}}"#,
        context.options.server_version,
        version_or(&view.cluster_version(), "not_decided"),
        version_or(&view.storage_version(), "unknown"),
    );
    response(200, &[("content-type", "application/json")], body)
}

/// Reads one key without a permission check, to test that reads work. The error is the text of the failure.
///
/// Unless `is_serializable`, the check also fails if the member has lost its files or lags behind, if its log makes no
/// progress, or if raft returns no read index. A shadow must also catch up with the cluster that it copies.
async fn check_read(context: &Context, is_serializable: bool) -> Result<(), String> {
    let begun = Instant::now();
    let request = pb::RangeRequest {
        limit: 1,
        keys_only: true,
        ..pb::RangeRequest::default()
    };
    let outcome = async {
        // Liveness probes are serializable, and must pass even if the member's files were deleted: it still has them
        // open, and a restart would lose that last copy.
        if !is_serializable {
            if let Some(cause) = context.handles.view.suspension() {
                return Err(Status::new(Code::Unavailable, cause));
            }
            if context.handles.view.is_behind() {
                return Err(Status::new(Code::Unavailable, BEHIND));
            }
            // A sole voter could answer without its log, but a member whose disk hangs is not healthy.
            if context.is_log_stuck() {
                return Err(Status::TIMEOUT);
            }
            context.read_index_through_raft().await?;
            if context.handles.view.driver().is_shadow() {
                context.read_index().await?;
            }
        }
        let range = context.reader().range(&request)?;
        // The metrics need only the number of keys, so the response is left empty.
        Ok((Message::default(), range.kvs.len()))
    };
    match read_metrics::record_range(context, begun, &request, outcome.await) {
        Ok(_) => Ok(()),
        Err(status) => Err(status.message().to_owned()),
    }
}

/// Answers a request to `/health`.
///
/// Source: etcd v3.7.1 server/etcdserver/api/etcdhttp/health.go `HandleHealth`.
async fn health(context: &Context, request: &HttpRequest) -> HttpResponse {
    let reason = unhealthy_reason(context, request).await;
    context.registry.count_health(reason.is_none());
    match reason {
        None => {
            log_health_check(context, request, 200, None);
            response(200, &[PLAIN_TEXT], r#"{"health":"true","reason":""}"#)
        }
        Some(reason) => {
            let reason = reason.replace('\\', "\\\\").replace('"', "\\\"");
            let body = format!(r#"{{"health":"false","reason":"{reason}"}}"#);
            log_health_check(context, request, 503, Some(&body));
            error(503, &[], &body)
        }
    }
}

fn report_health(context: &Context, report: HealthReport) {
    context.metrics.report(Report::Health(report));
}

/// Reports how a health request was answered.
fn log_health_check(context: &Context, request: &HttpRequest, status: u16, output: Option<&str>) {
    let report = HealthReport::Answered {
        path: request.path.to_string(),
        status,
        output: output.map(str::to_owned),
    };
    report_health(context, report);
}

/// Checks alarms, damaged values, the leader and a read for `/health`, and logs the outcome. Returns the reason of the
/// first failure, or `None` if healthy.
///
/// The query parameter `exclude` names alarms to ignore, and `serializable=true` skips the checks for damage and a
/// leader.
async fn unhealthy_reason(context: &Context, request: &HttpRequest) -> Option<String> {
    let excluded = query_values(request, "exclude");
    for alarm in &*context.handles.view.alarms() {
        let name = alarm_name(alarm.alarm);
        let text = alarm_text(alarm);
        if excluded.iter().any(|e| *e == name) {
            report_health(context, HealthReport::AlarmExcluded(text));
            continue;
        }
        report_health(context, HealthReport::Alarm(text));
        let shown = pb::AlarmType::ALL
            .into_iter()
            .find(|kind| *kind == alarm.alarm())
            .map_or("UNKNOWN", |kind| kind.as_str_name());
        return Some(format!("ALARM {shown}"));
    }
    let is_serializable = query_values(request, "serializable")
        .first()
        .is_some_and(|v| v == "true");
    // Liveness probes ask for a serializable check. Damage must not fail them, because a restart would not repair it.
    if !is_serializable && is_worse_than_others(context) {
        report_health(context, HealthReport::ReadFailed(DAMAGED_VALUE.to_owned()));
        return Some(format!("RANGE ERROR:{DAMAGED_VALUE}"));
    }
    if !is_serializable && context.handles.view.leader().0 == 0 {
        report_health(context, HealthReport::NoLeader);
        return Some("RAFT NO LEADER".to_owned());
    }
    match check_read(context, is_serializable).await {
        Ok(()) => {
            report_health(context, HealthReport::Healthy);
            None
        }
        Err(text) => {
            let reason = format!("RANGE ERROR:{text}");
            report_health(context, HealthReport::ReadFailed(text));
            Some(reason)
        }
    }
}

/// Maximum reported length of the names of checks that do not exist, in bytes.
const UNKNOWN_CHECKS_MAX_BYTES: usize = 256;

/// Runs checks of `/livez` or `/readyz` and answers with their results: 200 if all pass, and 503 otherwise.
///
/// Query parameters: `exclude` skips a check, `verbose` lists the checks even if all pass, and `peers` also requires
/// that the other members have reached this one.
///
/// Source: etcd v3.7.1 server/etcdserver/api/etcdhttp/health.go `newHealthHandler`.
async fn run_checks(
    context: &Context,
    checks: &[HealthCheck],
    request: &HttpRequest,
) -> HttpResponse {
    // Only the root paths support exclusions.
    let is_root = request.path.matches('/').count() == 1;
    let excluded = if is_root {
        query_values(request, "exclude")
    } else {
        Vec::new()
    };
    let unknown_names: Vec<String> = excluded
        .iter()
        .filter(|name| !checks.iter().any(|check| check.name() == *name))
        .map(|name| format!("{name:?}"))
        .collect();
    if !unknown_names.is_empty() {
        let mut names = unknown_names.join(",");
        names.truncate(names.floor_char_boundary(UNKNOWN_CHECKS_MAX_BYTES));
        report_health(context, HealthReport::UnknownExcluded(names));
    }
    let mut lines = String::new();
    let mut is_ok = true;
    for check in checks {
        if excluded.iter().any(|name| name == check.name()) {
            continue;
        }
        let result = run_check(context, *check).await;
        context.registry.count_check(*check, result.is_ok());
        match result {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(text) => {
                lines += &format!("[-]{} failed: {text}\n", check.name());
                is_ok = false;
            }
        }
    }
    if has_query_key(request, "peers") && !context.handles.view.driver().was_reached() {
        lines +=
            "[-]peers failed: a running member has not reached this one at its peer URLs yet\n";
        is_ok = false;
    }
    let status = if is_ok { 200 } else { 503 };
    log_health_check(context, request, status, Some(&lines));
    if !is_ok {
        return error(status, &[], &lines);
    }
    if !has_query_key(request, "verbose") {
        lines.clear();
    }
    response(200, &[PLAIN_TEXT, NO_SNIFF], lines + "ok\n")
}

/// Runs one check of `/livez` or `/readyz`. The error is the reason of its failure.
async fn run_check(context: &Context, check: HealthCheck) -> Result<(), String> {
    match check {
        HealthCheck::LiveSerializableRead | HealthCheck::ReadySerializableRead => {
            check_read(context, true).await
        }
        HealthCheck::LinearizableRead => check_read(context, false).await,
        HealthCheck::DataCorruption => {
            let shows_corruption = |alarm: &pb::AlarmMember| match alarm.alarm() {
                pb::AlarmType::Corrupt => true,
                pb::AlarmType::Nospace | pb::AlarmType::None => false,
            };
            if context.handles.view.alarms().iter().any(shows_corruption) {
                Err("alarm activated: CORRUPT".to_owned())
            } else if is_worse_than_others(context) {
                Err(DAMAGED_VALUE.to_owned())
            } else {
                Ok(())
            }
        }
        HealthCheck::NonLearner if context.handles.view.is_restricted_learner() => {
            Err("not supported for learner".to_owned())
        }
        HealthCheck::NonLearner => Ok(()),
    }
}

/// Returns true if a current value on this member may be damaged, and the other members can serve all clients. Only
/// then does damage fail a health check, so that a member which the cluster cannot do without stays ready.
fn is_worse_than_others(context: &Context) -> bool {
    let stores = context.stores();
    context.handles.view.driver().is_dispensable()
        && (stores.backend.damaged_page().is_some() || !stores.damaged_keys().is_empty())
}

fn query_pairs(request: &HttpRequest) -> impl Iterator<Item = (&str, &str)> {
    request
        .query
        .split('&')
        .filter(|p| !p.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn has_query_key(request: &HttpRequest, key: &str) -> bool {
    query_pairs(request).any(|(name, _)| name == key)
}

/// Returns the non-empty values of a query parameter, decoded and in order.
fn query_values(request: &HttpRequest, key: &str) -> Vec<String> {
    query_pairs(request)
        .filter(|(name, value)| *name == key && !value.is_empty())
        .map(|(_, value)| {
            quorate_frontend::metadata::decode_grpc_message(value.replace('+', " ").as_bytes())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_values_are_decoded_and_empty_ones_are_omitted() {
        let request = HttpRequest {
            query: "exclude=NO%53PACE&exclude=&x=1&exclude=b+c&verbose".into(),
            ..HttpRequest::default()
        };
        assert_eq!(query_values(&request, "exclude"), ["NOSPACE", "b c"]);
        assert!(has_query_key(&request, "verbose"));
        assert!(!has_query_key(&request, "serializable"));
    }
}
