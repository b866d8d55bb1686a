//! Handlers of requests from other members, with etcd's responses.
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use prost::Message as _;
use quorate_proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveResponse, ResponseHeader,
};
use quorate_proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use quorate_proto::{LeaseId, MemberId};

use super::response::{HttpResponse, error, method_not_allowed, with_content};
use super::route::{read_body, set_connection_close};
use crate::headers::CLUSTER_ID;
use crate::json;
use crate::shared::Shared;
use crate::{Error, RejectReason};

/// Path of a promotion without the member id.
pub(super) const PROMOTE_PREFIX: &str = "/members/promote/";

/// Maximum size of a hash request in bytes.
const HASH_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Maximum size of a lease request in bytes.
///
/// Source: etcd v3.7.1 server/lease/leasehttp/http.go `maxLeaseHTTPRequestSize`.
const LEASE_REQUEST_BYTES_MAX: usize = 64 << 10;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/protobuf";

/// Handles `/raft/probing`: returns the current time.
pub(super) fn probing() -> HttpResponse {
    let text = json::write_probe(quorate_net::unix_time_ns());
    with_content(StatusCode::OK, "text/plain; charset=utf-8", text)
}

/// Handles `GET /members`: lists the members. If this member knows none yet, it responds with an error, because an etcd
/// member would accept an empty list as the cluster's members and ask no other member.
pub(super) fn members(shared: &Arc<Shared>, request: &Request<Incoming>) -> HttpResponse {
    if request.method() != Method::GET {
        return method_not_allowed(Some("GET"));
    }
    let members = shared.service.members();
    if members.is_empty() {
        return with_cluster_id(
            shared,
            error(StatusCode::SERVICE_UNAVAILABLE, json::NO_MEMBERS),
        );
    }
    let text = json::write_members(members);
    with_cluster_id(shared, with_content(StatusCode::OK, JSON, text))
}

/// Handles `GET /version`: returns the versions.
pub(super) fn version(shared: &Arc<Shared>, request: &Request<Incoming>) -> HttpResponse {
    if request.method() != Method::GET {
        return method_not_allowed(Some("GET"));
    }
    let mut versions = shared.service.versions();
    versions.server.clone_from(&shared.config.server_version);
    with_content(StatusCode::OK, JSON, json::write_versions(&versions))
}

/// Handles `POST /members/promote/ID`: promotes the learner with this decimal id, as the user of the token in the
/// header `Authorization`. Responds with the new list of members.
pub(super) async fn promote(
    shared: &Arc<Shared>,
    path: &str,
    request: &Request<Incoming>,
) -> HttpResponse {
    if request.method() != Method::POST {
        return method_not_allowed(Some("POST"));
    }
    let id_text = path.strip_prefix(PROMOTE_PREFIX).unwrap_or_default();
    // `parse` alone would accept a sign.
    let has_only_digits = id_text.bytes().all(|byte| byte.is_ascii_digit());
    let id = match id_text.parse() {
        Ok(id) if has_only_digits => id,
        _ => {
            let text = format!("member {id_text} not found in cluster");
            return with_cluster_id(shared, error(StatusCode::NOT_FOUND, text));
        }
    };
    let token = request.headers().get(AUTHORIZATION);
    let token = token
        .and_then(|token| token.to_str().ok())
        .map(str::to_owned);
    let answer = match shared.service.promote(MemberId(id), token).await {
        Ok(members) => with_content(StatusCode::OK, JSON, json::write_members(members)),
        Err(refusal) => {
            tracing::warn!(
                "member-id" = %MemberId(id),
                error = %refusal,
                "failed to promote a member"
            );
            match refusal {
                RejectReason::MemberNotFound => error(StatusCode::NOT_FOUND, refusal),
                RejectReason::NotLearner | RejectReason::LearnerNotReady => {
                    error(StatusCode::PRECONDITION_FAILED, refusal)
                }
                _ => {
                    let text = json::write_error("Internal Server Error");
                    with_content(StatusCode::INTERNAL_SERVER_ERROR, JSON, text)
                }
            }
        }
    };
    with_cluster_id(shared, answer)
}

/// Handles `GET /members/hashkv`: returns the hash of the keys at the revision in the body. A request may omit the
/// cluster id, but is rejected if it names another cluster.
///
/// Source: etcd v3.7.1 server/etcdserver/corrupt.go `hashKVHandler`.
pub(super) async fn hash_kv(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    if request.method() != Method::GET {
        return method_not_allowed(Some("GET"));
    }
    let cluster = request.headers().get(CLUSTER_ID);
    if cluster.is_some_and(|id| !id.is_empty() && *id != shared.identity.cluster) {
        return error(
            StatusCode::PRECONDITION_FAILED,
            RejectReason::ClusterMismatch,
        );
    }
    let body = read_body(shared, request.into_body(), HASH_REQUEST_BYTES_MAX).await;
    let Ok(body) = body else {
        return error(StatusCode::BAD_REQUEST, "error reading body");
    };
    let Some(revision) = json::parse_hash_request(&body) else {
        return error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match shared.service.hash_kv(revision).await {
        Ok(hash) => with_cluster_id(
            shared,
            with_content(StatusCode::OK, JSON, json::write_hash(&hash)),
        ),
        Err(refusal) => {
            tracing::warn!(
                "requested-revision" = revision,
                error = %refusal,
                "failed to get hashKV"
            );
            error(StatusCode::BAD_REQUEST, refusal)
        }
    }
}

/// Handles `POST /leases`: renews a lease.
///
/// Source: etcd v3.7.1 server/lease/leasehttp/http.go `leaseHandler`.
pub(super) async fn renew_lease(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    let body = match read_lease_body(shared, request).await {
        Ok(body) => body,
        Err(refused) => return refused,
    };
    let Ok(request) = LeaseKeepAliveRequest::decode(&body[..]) else {
        return error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match shared.service.renew_lease(LeaseId(request.id)).await {
        Ok(ttl) => {
            let answer = LeaseKeepAliveResponse {
                id: request.id,
                ttl,
                ..LeaseKeepAliveResponse::default()
            };
            with_content(StatusCode::OK, PROTOBUF, answer.encode_to_vec())
        }
        Err(refusal) => reject_lease(&refusal, StatusCode::BAD_REQUEST),
    }
}

/// Handles `POST /leases/internal`: returns the remaining TTL and the keys of a lease.
pub(super) async fn time_to_live(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    let body = match read_lease_body(shared, request).await {
        Ok(body) => body,
        Err(refused) => return refused,
    };
    let Ok(LeaseInternalRequest {
        lease_time_to_live_request: Some(request),
    }) = LeaseInternalRequest::decode(&body[..])
    else {
        return error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    let lookup = shared
        .service
        .time_to_live(LeaseId(request.id), request.keys);
    match lookup.await {
        Ok(lease) => {
            let answer = LeaseTimeToLiveResponse {
                header: Some(ResponseHeader::default()),
                id: request.id,
                ttl: lease.ttl_s,
                granted_ttl: lease.granted_ttl_s,
                keys: lease.keys,
            };
            let answer = LeaseInternalResponse {
                lease_time_to_live_response: Some(answer),
            };
            with_content(StatusCode::OK, PROTOBUF, answer.encode_to_vec())
        }
        Err(refusal) => reject_lease(&refusal, StatusCode::INTERNAL_SERVER_ERROR),
    }
}

/// Reads the body of a lease request. The error is the response for a wrong method, or a body that is too large or
/// unreadable.
async fn read_lease_body(
    shared: &Arc<Shared>,
    request: Request<Incoming>,
) -> Result<Bytes, HttpResponse> {
    if request.method() != Method::POST {
        return Err(method_not_allowed(None));
    }
    read_body(shared, request.into_body(), LEASE_REQUEST_BYTES_MAX)
        .await
        .map_err(|cause| match cause {
            Error::TooLarge { .. } => {
                let text = "request body too large";
                let mut refused = error(StatusCode::PAYLOAD_TOO_LARGE, text);
                set_connection_close(&mut refused);
                // Go's HTTP server uses this older phrase for status 413.
                let phrase = ReasonPhrase::from_static(b"Request Entity Too Large");
                refused.extensions_mut().insert(phrase);
                refused
            }
            _ => error(StatusCode::BAD_REQUEST, "error reading body"),
        })
}

/// Creates the error response to a lease request. `otherwise` is the status for reasons without one of their own.
fn reject_lease(refusal: &RejectReason, otherwise: StatusCode) -> HttpResponse {
    let status = match refusal {
        RejectReason::LeaseNotFound => StatusCode::NOT_FOUND,
        RejectReason::NotCaughtUp => StatusCode::REQUEST_TIMEOUT,
        _ => otherwise,
    };
    error(status, refusal)
}

/// Handles `GET /downgrade/enabled`: returns `true` if a downgrade is in progress.
pub(super) async fn downgrade_enabled(
    shared: &Arc<Shared>,
    request: &Request<Incoming>,
) -> HttpResponse {
    if request.method() != Method::GET {
        return method_not_allowed(Some("GET"));
    }
    let answer = match shared.service.downgrade_enabled().await {
        Ok(enabled) => with_content(StatusCode::OK, "text/plain", enabled.to_string()),
        Err(refusal) => {
            let text = format!("failed linearized read: {refusal}");
            error(StatusCode::INTERNAL_SERVER_ERROR, text)
        }
    };
    with_cluster_id(shared, answer)
}

/// Adds the cluster id to a response.
fn with_cluster_id(shared: &Shared, mut answer: HttpResponse) -> HttpResponse {
    let headers = answer.headers_mut();
    headers.insert(CLUSTER_ID, shared.identity.cluster.clone());
    answer
}
