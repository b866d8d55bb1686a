//! Health and metrics over HTTP.
//!
//! Source: etcd v3.7.1 server/proxy/grpcproxy/health.go, metrics.go.
use std::time::Duration;

use quorate_client::http_get;
use quorate_frontend::{HttpRequest, HttpResponse, Metadata, Method, Status, TextEncoder};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use serde_json::json;
use tokio::time::timeout;

use super::Shared;
use super::members::within;
use super::message::encode;
use super::service::Proxy;

/// Time limit of the read of a health check.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit of the watch of a health check.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the metrics of one member.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Handles an HTTP request for health or metrics. `/health` checks a read, and `/proxy/health` also a watch. `/metrics`
/// has the metrics of a member, and `/proxy/metrics` those of the proxy.
pub(super) async fn respond(proxy: Proxy, request: HttpRequest) -> HttpResponse {
    match &*request.path {
        "/health" | "/proxy/health" if &*request.method != "GET" => {
            let mut response = text(405, TEXT, "Method Not Allowed\n");
            response.headers.push(("allow", "GET".into()));
            response
        }
        "/health" => health(check_read(&proxy).await),
        "/proxy/health" => health(match check_read(&proxy).await {
            Ok(()) => check_watch(&proxy).await,
            failed => failed,
        }),
        "/metrics" => member_metrics(&proxy.shared).await,
        "/proxy/metrics" => text(200, METRICS, proxy.registry.scrape()),
        _ => text(404, TEXT, "404 page not found\n"),
    }
}

/// Writes the metrics of the proxy's cache and of its coalesced watches.
pub(super) fn write_metrics(shared: &Shared, text: &mut TextEncoder) {
    let (keys, hits, misses) = {
        let cache = shared.cache.lock();
        (cache.len() as u64, cache.hits, cache.misses)
    };
    let counts = shared.hub.lock().counts();
    for (name, value) in [
        ("cache_keys", keys),
        ("cache_hits", hits),
        ("cache_misses", misses),
        ("watchers_coalescing", counts.coalesced_watchers),
        ("events_coalescing", counts.coalesced_events),
    ] {
        text.etcd_metric(&format!("etcd_grpc_proxy_{name}_total"))
            .sample(&[], value);
    }
    text.own_metric("quorate_grpc_proxy_upstream_watchers")
        .sample(&[], counts.feeds);
}

/// Checks that a member serves a linearizable read in time; a rejection for lack of a user or a permission also passes.
/// The error is the reason for the health response.
async fn check_read(proxy: &Proxy) -> Result<(), String> {
    let read = pb::RangeRequest {
        key: proxy.shared.namespace.join(b"a"),
        count_only: true,
        ..Default::default()
    };
    let call = proxy
        .upstream
        .call::<pb::RangeResponse>(Method::KvRange, &read);
    match within(READ_TIMEOUT, call).await {
        // Differs from etcd, whose proxy is never healthy while authentication is on, because it has no user.
        Err(status) if status != Status::PERMISSION_DENIED && status != Status::USER_EMPTY => {
            Err(format!("GET ERROR:{}", status.message()))
        }
        _ => Ok(()),
    }
}

/// Checks that a member responds to the creation of a watch in time. The error is the reason for the health response.
async fn check_watch(proxy: &Proxy) -> Result<(), String> {
    let create = pb::WatchCreateRequest {
        key: proxy.shared.namespace.join(b"a"),
        ..Default::default()
    };
    let request = encode(&pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    });
    let watch = async {
        let (_requests, mut responses) = proxy
            .upstream
            .stream(Method::WatchWatch, &Metadata::default(), request, true)
            .await?;
        responses.next().await
    };
    match within(WATCH_TIMEOUT, watch).await {
        Ok(Some(_)) => Ok(()),
        _ => Err("WATCH TIMEOUT".to_owned()),
    }
}

/// Converts the result of a health check into etcd's JSON response, with status 200 or 503.
fn health(result: Result<(), String>) -> HttpResponse {
    match result {
        Ok(()) => text(200, TEXT, r#"{"health":"true","reason":""}"#),
        Err(reason) => text(
            503,
            TEXT,
            format!("{{\"health\":\"false\",\"reason\":{}}}\n", json!(reason)),
        ),
    }
}

/// Returns the metrics of the first member that responds, or status 500 if none does.
async fn member_metrics(shared: &Shared) -> HttpResponse {
    let endpoints = shared.endpoints.read().clone();
    for endpoint in endpoints {
        let scrape = http_get(&shared.options.client, &endpoint, "/metrics");
        if let Ok(Ok(body)) = timeout(METRICS_TIMEOUT, scrape).await {
            return text(200, METRICS, body);
        }
    }
    text(500, TEXT, "Internal server error\n")
}

fn text(status: u16, content_type: &'static str, body: impl Into<String>) -> HttpResponse {
    HttpResponse {
        status,
        headers: vec![("content-type", content_type.into())],
        body: body.into().into(),
    }
}
