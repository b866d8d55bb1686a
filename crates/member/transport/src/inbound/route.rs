//! Routing of requests to their handlers.
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, HeaderValue};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use quorate_go_std::browser;

use super::path::{RouteTarget, resolve_path};
use super::response::{ErrorResponse, HttpResponse, error, not_found, redirect};
use super::{extensions, handlers, raft, snapshot};
use crate::Error;
use crate::headers::{CLUSTER_ID, PEER_URLS, SERVER_FROM, id_in, truncate_for_log};
use crate::outbound::EXTENSION_PREFIX;
use crate::shared::Shared;
use crate::timeout::timeout;
use crate::transport::add_remote;

/// Maximum time for receiving the body of a request that is not a snapshot.
///
/// Source: etcd v3.7.1 server/embed/etcd.go: the peer server's read timeout.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size in bytes of an unread body that is skipped to reach the next request on the connection.
///
/// Source: Go 1.26 net/http server.go `maxPostHandlerReadBytes`.
const IGNORED_BYTES_MAX: u64 = 256 << 10;

/// Redirects a request with an unclean path, and passes any other to its handler. Responds with status 503 after the transport
/// was stopped, and with 403 to a browser.
///
/// Source: etcd v3.7.1 server/etcdserver/api/etcdhttp/peer.go `newPeerHandler`.
pub(super) async fn handle(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    if shared.is_stopped() {
        return error(StatusCode::SERVICE_UNAVAILABLE, "stopped");
    }
    if is_from_web_page(request.headers()) {
        return error(StatusCode::FORBIDDEN, "the peer port serves no browsers");
    }
    let path = match resolve_path(request.uri()) {
        RouteTarget::Path(path) => path,
        RouteTarget::Redirect(location) => return redirect(request.method(), &location),
    };
    // To reach the next request, a long body that the handler ignores would have to be read. The connection is closed
    // instead.
    let leaves_body_unread = has_long_body(&request) && !is_body_read(request.method(), &path);
    let mut answer = dispatch(shared, &path, request).await;
    if leaves_body_unread {
        set_connection_close(&mut answer);
    }
    answer
}

/// Returns true if a web page may have sent a request. It could otherwise add a member, or read the log.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    browser::origin(headers).is_some() || browser::is_browser(headers)
}

/// Calls the handler for a decoded path.
async fn dispatch(shared: &Arc<Shared>, path: &str, request: Request<Incoming>) -> HttpResponse {
    match path {
        "/raft" => raft::pipeline(shared, request).await,
        "/raft/snapshot" => snapshot::receive(shared, request).await,
        "/raft/probing" => handlers::probing(),
        path if path.starts_with("/raft/stream/") => raft::stream(shared, path, &request),
        "/members" => handlers::members(shared, &request),
        "/members/hashkv" => handlers::hash_kv(shared, request).await,
        path if path.starts_with(handlers::PROMOTE_PREFIX) => {
            handlers::promote(shared, path, &request).await
        }
        "/leases" => handlers::renew_lease(shared, request).await,
        "/leases/internal" => handlers::time_to_live(shared, request).await,
        "/downgrade/enabled" => handlers::downgrade_enabled(shared, &request).await,
        path if path.starts_with(EXTENSION_PREFIX) => extensions::exchange(shared, request).await,
        "/version" => handlers::version(shared, &request),
        _ => not_found(),
    }
}

/// Adds the header that announces the end of the connection.
pub(super) fn set_connection_close(answer: &mut HttpResponse) {
    let close = HeaderValue::from_static("close");
    answer.headers_mut().insert(CONNECTION, close);
}

/// Returns true if the announced body is too long to be skipped unread.
fn has_long_body(request: &Request<Incoming>) -> bool {
    let length = request.headers().get(CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
    length.is_some_and(|length: u64| length > IGNORED_BYTES_MAX)
}

/// Returns true if the handler of this path reads the request body.
fn is_body_read(method: &Method, path: &str) -> bool {
    match path {
        "/raft" | "/raft/snapshot" | "/leases" | "/leases/internal" => method == Method::POST,
        "/members/hashkv" => method == Method::GET,
        path => path.starts_with(EXTENSION_PREFIX),
    }
}

/// Rejects a sender of another cluster or with an incompatible version, and logs that. Also records the time of a
/// contact with another cluster in `met_other_cluster`.
pub(super) fn check_sender(
    shared: &Arc<Shared>,
    request: &Request<Incoming>,
) -> Result<(), ErrorResponse> {
    let Err(refusal) = shared.identity.check(request.headers()) else {
        return Ok(());
    };
    let header_text = |name| {
        let text = request.headers().get(name)?.to_str().ok()?;
        Some(truncate_for_log(text))
    };
    let from = header_text(SERVER_FROM);
    let cluster = header_text(CLUSTER_ID);
    let id = id_in(request.headers(), SERVER_FROM).map_or(0, |id| id.0);
    // A member that is still deciding how to start sends 0 for both ids. It is rejected too, but that is expected.
    let is_starting = id == 0 && cluster == Some("0");
    let is_other_cluster = matches!(refusal, Error::ClusterMismatch);
    if is_other_cluster && !is_starting {
        *shared.met_other_cluster.lock() = Some(Instant::now());
    }
    // The sender repeats its requests, so the log is rate-limited.
    if !is_starting && shared.log_limiter.allow("refused sender", id) {
        if is_other_cluster {
            tracing::warn!(
                "remote-peer-server-name" = from,
                "remote-peer-cluster-id" = cluster,
                "request cluster ID mismatch"
            );
        } else {
            tracing::warn!(
                "remote-peer-server-name" = from,
                error = %refusal,
                "failed version compatibility check"
            );
        }
    }
    Err(Box::new(error(StatusCode::PRECONDITION_FAILED, refusal)))
}

/// Adds the sender of a request as a remote, so that it gets responses before it is known from the log. Does nothing if the
/// headers lack its id or its peer URLs.
pub(super) fn add_remote_from_request(shared: &Arc<Shared>, request: &Request<Incoming>) {
    if let Some(id) = id_in(request.headers(), SERVER_FROM) {
        add_remote_with_id(shared, id, request);
    }
}

/// Adds the member `id` as a remote with the peer URLs in the request, unless it is known already. Ignores missing or invalid
/// URLs.
pub(super) fn add_remote_with_id(
    shared: &Arc<Shared>,
    id: quorate_proto::MemberId,
    request: &Request<Incoming>,
) {
    let urls = peer_urls(request);
    if urls.is_empty() {
        return;
    }
    if let Err(error) = add_remote(shared, id, &urls) {
        tracing::debug!("remote-peer-id" = %id, error = %error, "ignored an unusable peer URL");
    }
}

/// Returns the peer URLs that the sender reports in the request.
pub(super) fn peer_urls(request: &Request<Incoming>) -> Vec<String> {
    let urls = request.headers().get(PEER_URLS);
    let urls = urls.and_then(|urls| urls.to_str().ok());
    urls.map_or_else(Vec::new, |urls| {
        urls.split(',').map(str::to_owned).collect()
    })
}

/// Reads the whole body of a request. Fails if it exceeds `bytes_max` or the memory budget of all requests, or if it arrives
/// too slowly.
pub(super) async fn read_body(
    shared: &Shared,
    mut body: Incoming,
    bytes_max: usize,
) -> Result<Bytes, Error> {
    let reading = async {
        let mut permit = shared.receive_budget.new_permit();
        let mut whole = BytesMut::new();
        while let Some(data) = next_data(&mut body, shared.config.read_timeout).await? {
            if whole.len() + data.len() > bytes_max {
                return Err(Error::TooLarge {
                    bytes: (whole.len() + data.len()) as u64,
                    limit: bytes_max as u64,
                });
            }
            permit.grow(data.len())?;
            whole.extend_from_slice(&data);
        }
        Ok(whole.freeze())
    };
    timeout(BODY_TIMEOUT, reading)
        .await
        .unwrap_or(Err(Error::TimedOut("the body is incomplete")))
}

/// Waits for the next bytes of a body, and fails if none arrive within `silence_max`. Returns `None` at its end.
pub(super) async fn next_data(
    body: &mut Incoming,
    silence_max: Duration,
) -> Result<Option<Bytes>, Error> {
    loop {
        let frame = timeout(silence_max, body.frame())
            .await
            .ok_or(Error::TimedOut("the body stalled"))?;
        let Some(frame) = frame else {
            return Ok(None);
        };
        // Trailers are skipped.
        if let Ok(data) = frame?.into_data() {
            return Ok(Some(data));
        }
    }
}
