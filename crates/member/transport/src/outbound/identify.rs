//! Finds the member that listens at an address.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HeaderValue;
use http::{Method, StatusCode};
use quorate_proto::MemberId;
use tokio::task::JoinSet;

use super::PeerClient;
use super::pool::PeerRequest;
use crate::codec::StreamKind;
use crate::headers::{CLUSTER_ID, PEER_URLS, RAFT_TO};
use crate::shared::Shared;
use crate::url::PeerUrl;

/// Maximum size of a rejection in bytes.
const REJECTION_BYTES_MAX: usize = 4_096;
/// Round trips for the first request on a new connection: a lookup, TCP, TLS and the request, with a margin for a proxy.
const FIRST_REQUEST_ROUND_TRIPS: usize = 8;
/// Time for the work of both sides in one round trip.
const ROUND_TRIP_WORK: Duration = Duration::from_millis(10);

/// Returns the one of the given members that listens at one of the URLs. Returns `None` if there is none, or if the result is not
/// certain.
///
/// etcd's protocol has no request for a member's own id. But when a member gets a request for a stream, it first checks that the
/// sender is one of its peers, and only then that the request is for itself. No member is its own peer. So this function requests
/// a stream in the name of each member, with an invalid recipient, and looks for the one that is not a peer.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go `streamHandler`.
///
/// # Cancel safety
///
/// Cancel safe.
pub(crate) async fn member_at(
    shared: &Arc<Shared>,
    urls: &[String],
    members: &[MemberId],
    timeout: Duration,
) -> Option<MemberId> {
    let mut tasks = JoinSet::new();
    for url in urls.iter().filter_map(|url| PeerUrl::parse(url).ok()) {
        let shared = Arc::clone(shared);
        let members = members.to_vec();
        tasks.spawn(async move {
            let request = identify(&shared, &url, &members, timeout);
            tokio::time::timeout(timeout, request).await.ok()?
        });
    }
    while let Some(found) = tasks.join_next().await {
        if let Ok(Some(id)) = found {
            return Some(id);
        }
    }
    None
}

/// Returns true if one of the URLs responds within the time that a first request to a member may take.
///
/// That time is measured, as [`FIRST_REQUEST_ROUND_TRIPS`] round trips to the connected peers. So it suits a slow network and a
/// busy machine alike.
///
/// # Cancel safety
///
/// Cancel safe.
pub(crate) async fn responds_like_a_member(
    shared: &Shared,
    urls: &[String],
    timeout: Duration,
) -> bool {
    let any_responds = async {
        let mut requests = request_versions(shared, urls.iter().cloned(), timeout);
        while let Some(has_responded) = requests.join_next().await {
            if has_responded.unwrap_or(false) {
                return true;
            }
        }
        false
    };
    // This future is the time limit: it ends after that number of round trips to the connected peers.
    let measured_timeout = async {
        for _ in 0..FIRST_REQUEST_ROUND_TRIPS {
            let urls = connected_urls(shared);
            request_versions(shared, urls, timeout).join_all().await;
            tokio::time::sleep(ROUND_TRIP_WORK).await;
        }
    };
    tokio::select! {
        biased;
        has_responded = any_responds => has_responded,
        () = measured_timeout => false,
    }
}

/// Returns the selected URL of each active peer.
fn connected_urls(shared: &Shared) -> Vec<String> {
    let peers = shared.peers.read();
    let connected = peers
        .values()
        .filter(|peer| peer.state.active_since().is_some());
    connected
        .map(|peer| peer.state.picker.pick().to_string())
        .collect()
}

/// Starts a request to each URL. Its result is true if a member has responded.
fn request_versions(
    shared: &Shared,
    urls: impl IntoIterator<Item = String>,
    timeout: Duration,
) -> JoinSet<bool> {
    let request = |url| {
        let client = PeerClient::with_pool(Arc::clone(&shared.pool));
        async move { client.versions(&[url], timeout).await.is_ok() }
    };
    urls.into_iter().map(request).collect()
}

/// Returns the member that listens at `url`: the only one of `members` that is not a peer there. Returns `None` if that
/// is not certain.
async fn identify(
    shared: &Shared,
    url: &PeerUrl,
    members: &[MemberId],
    timeout: Duration,
) -> Option<MemberId> {
    let mut unknown = Vec::new();
    for id in members {
        // Without a clear response, the URL leads to no member of this cluster.
        if !has_peer(shared, url, *id, timeout).await? {
            unknown.push(*id);
        }
    }
    // A member that does not know all members yet could be any of the unknown ones.
    match unknown[..] {
        [id] => Some(id),
        _ => None,
    }
}

/// Returns true if the member at `url` has the member `id` as a peer, by requesting a stream in the name of `id`.
/// Returns `None` if there is no clear response from a member of this cluster.
async fn has_peer(shared: &Shared, url: &PeerUrl, id: MemberId, timeout: Duration) -> Option<bool> {
    let mut headers = shared.identity.request_headers();
    // Otherwise the other member would store this member's URLs as those of `id`.
    headers.remove(PEER_URLS);
    // No member has the id 0, so the stream is always rejected: with 404 if the sender is not a peer, and otherwise
    // with 412 for the wrong recipient.
    headers.insert(RAFT_TO, HeaderValue::from_static("0"));
    let call = PeerRequest {
        method: Method::GET,
        path: format!("/raft/stream/{}/{id}", StreamKind::Message.path()),
        headers,
        body: Bytes::new(),
        idempotent: true,
        timeout,
        response_bytes_max: REJECTION_BYTES_MAX,
    };
    let reply = shared.pool.call(url, &call).await.ok()?;
    let is_of_cluster = reply.headers.get(CLUSTER_ID) == Some(&shared.identity.cluster);
    match reply.status {
        StatusCode::NOT_FOUND if is_of_cluster => Some(false),
        StatusCode::PRECONDITION_FAILED if is_of_cluster => Some(true),
        _ => None,
    }
}
