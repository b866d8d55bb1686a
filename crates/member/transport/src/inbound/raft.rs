//! Handlers of posted raft messages and of streams that other members open.
use std::sync::Arc;

use http::header::HeaderValue;
use http::{Method, Request, StatusCode, Version};
use hyper::body::Incoming;
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;

use super::response::{
    ErrorResponse, HttpResponse, error, method_not_allowed, no_content, stream as begin,
};
use super::route::{
    add_remote_from_request, add_remote_with_id, check_sender, peer_urls, read_body,
    set_connection_close,
};
use crate::Error;
use crate::codec::{StreamKind, decode_message};
use crate::headers::{
    CLUSTER_ID, CRC32, RAFT_TO, SERVER_FROM, SERVER_VERSION, checksum_in, checksum_of, id_in,
    parse_id, set_checksum, truncate_for_log,
};
use crate::shared::Shared;
use crate::timeout_stream::SharedWriter;

/// Maximum size of a posted message in bytes. POST requests are the fallback for streams; a longer message waits for a stream.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Handles `POST /raft`: receives one message.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go `pipelineHandler`.
pub(super) async fn pipeline(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    if request.method() != Method::POST {
        return method_not_allowed(Some("POST"));
    }
    let mut answer = match check_sender(shared, &request) {
        Ok(()) => receive_message(shared, request).await,
        Err(refused) => *refused,
    };
    let headers = answer.headers_mut();
    headers.insert(CLUSTER_ID, shared.identity.cluster.clone());
    answer
}

/// Reads, checks and decodes a posted raft message, passes it to the receiver, and returns the HTTP response.
///
/// A sender that is not known from the log yet is added as a remote, so that raft's replies can reach it.
async fn receive_message(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    add_remote_from_request(shared, &request);
    let urls = peer_urls(&request);
    let checksum = checksum_in(request.headers()).map(Option::<&HeaderValue>::cloned);
    let sender_in_header = id_in(request.headers(), SERVER_FROM);
    let body = match read_body(shared, request.into_body(), MESSAGE_BYTES_MAX).await {
        Ok(body) => body,
        Err(cause) => {
            tracing::warn!(error = %cause, "failed to read Raft message");
            shared.registry.of_sender(None).received_failures.add(1);
            return error(StatusCode::BAD_REQUEST, "error reading raft message");
        }
    };
    let message = match decode_checked(shared, &body, &checksum, sender_in_header) {
        Ok(message) => message,
        Err(cause) => {
            tracing::warn!(
                "remote-peer-id" = sender_in_header.map(tracing::field::display),
                error = cause,
                "failed to unmarshal Raft message"
            );
            shared.registry.of_sender(None).received_failures.add(1);
            return error(StatusCode::BAD_REQUEST, "error unmarshalling raft message");
        }
    };
    let from = MemberId(message.from());
    let counters = shared.registry.of_sender(Some(from));
    counters.received_bytes.add(body.len() as u64);
    if check_message(shared, &message).is_err() {
        return processing_error();
    }
    // A peer that sends no checksum may have been restarted as etcd, so it must not get a snapshot with one.
    let has_no_checksum = matches!(checksum, Ok(None));
    if has_no_checksum && let Some(peer) = shared.peers.read().get(&from) {
        peer.state.record_plain_post();
    }
    // Tell the receiver that an unknown member has contacted this one. Known peers are reported when they open a
    // stream.
    if sender_in_header == Some(from) && !shared.peers.read().contains_key(&from) {
        shared.receiver.contacted(from, urls);
    }
    if is_paused(shared, from) {
        return no_content();
    }
    let dropped = shared.receiver.messages(vec![message]);
    if dropped > 0 {
        counters.received_failures.add(1);
        return processing_error();
    }
    no_content()
}

/// Decodes a posted message, and checks its body against the `checksum` in the headers. The error is the reason for the log.
///
/// `checksum` is `Ok(None)` if the request has none, which `requires_checksum` must allow, and an error if its checksum
/// headers are inconsistent.
fn decode_checked(
    shared: &Shared,
    body: &[u8],
    checksum: &Result<Option<HeaderValue>, Error>,
    sender_in_header: Option<MemberId>,
) -> Result<Message, String> {
    let message = decode_message(body, MESSAGE_BYTES_MAX).map_err(|cause| cause.to_string())?;
    match checksum {
        Ok(Some(checksum)) if *checksum != checksum_of(body) => Err("wrong checksum".to_owned()),
        Ok(None) if requires_checksum(shared, MemberId(message.from()), sender_in_header) => {
            Err("no checksum, although its sender uses checksums".to_owned())
        }
        Ok(_) => Ok(message),
        Err(cause) => Err(cause.to_string()),
    }
}

/// Creates the response to a posted message that was rejected or dropped. It closes the connection.
fn processing_error() -> HttpResponse {
    let text = "error processing raft message";
    let mut response = error(StatusCode::INTERNAL_SERVER_ERROR, text);
    set_connection_close(&mut response);
    response
}

/// Rejects messages from removed members and messages for another member. The error is the reason.
///
/// The response then has status 500, like that of the etcd binary, although etcd's source intends 403. Removed members learn of
/// their removal when they open a stream.
///
/// Source: etcd v3.7.1 server/etcdserver/server.go `Process`, api/rafthttp/http.go `writerToResponse`.
pub(super) fn check_message(shared: &Shared, message: &Message) -> Result<(), &'static str> {
    let from = MemberId(message.from());
    if shared.service.is_removed(from) {
        tracing::warn!("removed-member-id" = %from, "rejected Raft message from removed member");
        return Err("cannot process message from removed member");
    }
    if MemberId(message.to()) != shared.identity.member_id {
        tracing::warn!(
            "mismatch-member-id" = %MemberId(message.to()),
            "rejected Raft message to mismatch member"
        );
        return Err("cannot process message to mismatch member");
    }
    Ok(())
}

fn reject(status: StatusCode, text: &str) -> ErrorResponse {
    Box::new(error(status, text))
}

/// Returns true if a test has paused the connection to this peer.
pub(super) fn is_paused(shared: &Shared, from: MemberId) -> bool {
    let peers = shared.peers.read();
    peers.get(&from).is_some_and(|peer| peer.state.is_paused())
}

/// Returns true if a message from `from` must have a checksum, so that one without it counts as damaged.
/// `sender_in_header` is the sender's id according to the request headers.
///
/// A Quorate peer must send checksums while one of its streams is open; afterwards it may have been restarted as etcd.
/// An unknown sender must if all known peers are Quorate members, because its id may itself be a result of the damage.
/// The exception is a sender whose id the headers confirm: it can be an etcd member that was just added and is already
/// the leader.
pub(super) fn requires_checksum(
    shared: &Shared,
    from: MemberId,
    sender_in_header: Option<MemberId>,
) -> bool {
    let peers = shared.peers.read();
    if !shared.config.checksums {
        return false;
    }
    if let Some(peer) = peers.get(&from) {
        return peer.state.has_checksummed_stream();
    }
    if sender_in_header == Some(from) {
        return false;
    }
    !peers.is_empty() && peers.values().all(|peer| peer.state.is_quorate())
}

/// Handles `GET /raft/stream/KIND/ID`: starts a stream to the member that sent the request.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go `streamHandler`.
pub(super) fn stream(
    shared: &Arc<Shared>,
    path: &str,
    request: &Request<Incoming>,
) -> HttpResponse {
    if request.method() != Method::GET {
        return method_not_allowed(Some("GET"));
    }
    // Every response has the version. Without it, the peer assumes that this member has no streams, and ignores the status.
    let mut answer = check_sender(shared, request)
        .and_then(|()| begin_stream(shared, path, request))
        .unwrap_or_else(|refused| *refused);
    let headers = answer.headers_mut();
    headers.insert(SERVER_VERSION, shared.identity.server_version.clone());
    headers.insert(CLUSTER_ID, shared.identity.cluster.clone());
    answer
}

/// Splits `/raft/stream/KIND/ID` into the kind of the stream and the text of the sender's id.
fn parse_stream_path(path: &str) -> Option<(StreamKind, &str)> {
    let kind_and_id = path.strip_prefix("/raft/stream/").unwrap_or(path);
    let (kind_name, id) = kind_and_id.split_once('/')?;
    if id.contains('/') {
        return None;
    }
    let kinds = [StreamKind::MsgApp, StreamKind::Message];
    let kind = kinds.into_iter().find(|kind| kind.path() == kind_name)?;
    Some((kind, id))
}

/// Checks the path, sender and recipient of a request for a stream, negotiates checksums, and attaches the response
/// body to the peer's writer.
///
/// A sender that is not a peer yet is rejected, but added as a remote, so that it gets messages as POST requests. As in
/// etcd, the sender is checked before the recipient; `outbound/identify.rs` relies on this order.
fn begin_stream(
    shared: &Arc<Shared>,
    path: &str,
    request: &Request<Incoming>,
) -> Result<HttpResponse, ErrorResponse> {
    let Some((kind, id)) = parse_stream_path(path) else {
        return Err(reject(StatusCode::NOT_FOUND, "invalid path"));
    };
    let Some(from) = parse_id(id) else {
        tracing::warn!(
            path = truncate_for_log(path),
            "failed to parse path into ID"
        );
        return Err(reject(StatusCode::NOT_FOUND, "invalid from"));
    };
    if shared.service.is_removed(from) {
        if shared.log_limiter.allow("removed", from.0) {
            tracing::warn!(
                "remote-peer-id-from" = %from,
                "rejected stream from remote peer because it was removed"
            );
        }
        return Err(reject(StatusCode::GONE, "removed member"));
    }
    let to = request.headers().get(RAFT_TO);
    let own_id = shared.identity.member_id.to_string();
    let is_for_us = to.map(HeaderValue::as_bytes) == Some(own_id.as_bytes());
    if is_for_us && from != shared.identity.member_id {
        shared.receiver.contacted(from, peer_urls(request));
    }
    let Some(peer) = shared.peers.read().get(&from).cloned() else {
        add_remote_with_id(shared, from, request);
        if shared.log_limiter.allow("unknown", from.0) {
            tracing::warn!("remote-peer-id-from" = %from, "failed to find remote peer in cluster");
        }
        return Err(reject(StatusCode::NOT_FOUND, "error sender not found"));
    };
    if !is_for_us {
        tracing::warn!(
            "remote-peer-id-header" = to.and_then(|to| to.to_str().ok()).map(truncate_for_log),
            "remote-peer-id-from" = %from,
            "ignored streaming request; ID mismatch"
        );
        return Err(reject(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
    }
    let checksum_header = checksum_in(request.headers());
    let requests_checksums = matches!(checksum_header, Ok(Some(value)) if *value == CRC32);
    let checksummed = shared.config.checksums && requests_checksums;
    // A stream lasts long, so one without checksums is refused while the peer counts as a Quorate member: its request
    // may have been damaged. POST requests carry the messages until the peer is known to run etcd.
    let lacks_checksums = shared.config.checksums && !requests_checksums && peer.state.is_quorate();
    if checksum_header.is_err() || lacks_checksums {
        return Err(reject(StatusCode::BAD_REQUEST, "stream without checksums"));
    }
    // Direct writes are framed as chunks, which HTTP/1.0 does not have.
    let is_chunked = request.version() == Version::HTTP_11;
    let direct_writer = request.extensions().get::<Arc<SharedWriter>>();
    let direct_writer = direct_writer.filter(|_| is_chunked).cloned();
    let stream_writer = peer.stream_writer(kind);
    let body = stream_writer.attach(&shared.config, checksummed, direct_writer);
    let mut answer = begin(body);
    if checksummed {
        // Only Quorate members request checksums. The next message to this peer, for example a snapshot, can use them
        // immediately.
        peer.state.set_takes_checksums();
        set_checksum(answer.headers_mut(), CRC32);
    }
    Ok(answer)
}
