//! Requests that only Quorate members support.
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Method, StatusCode};
use quorate_proto::LeaseId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::pool::{PeerRequest, PeerResponse};
use crate::headers::{CHECKSUM, PROOF, checksum_of, checksum_of_request};
use crate::peer_state::PeerState;
use crate::shared::Shared;
use crate::{Error, RejectReason};

/// Path prefix of these requests; the topic follows.
pub(crate) const EXTENSION_PREFIX: &str = "/quorate/";

/// Topic of lease requests in batches.
pub(crate) const LEASE_TOPIC: &str = "leases";

/// Maximum size of a request or response body in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 16 << 20;

/// Maximum number of lease requests in a batch.
const BATCH_REQUESTS_MAX: usize = 512;

/// Maximum number of batches in flight. Each needs a connection.
const BATCHES_MAX: usize = 32;

/// Maximum time for which a batch waits for earlier ones while it collects requests. It exceeds a round trip within a zone.
const BATCH_DELAY: Duration = Duration::from_millis(2);

/// Maximum number of queued lease requests. Additional ones are rejected.
const QUEUED_REQUESTS_MAX: usize = 16 << 10;

/// Encoded size of a lease request in bytes: the kind, and the lease id.
const REQUEST_BYTES: usize = 9;

/// Encoded size of a response in bytes: a code, the remaining TTL and the granted TTL.
const RESPONSE_BYTES: usize = 17;

/// Request to the leader about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseRequest {
    /// Renews the lease.
    Renew(LeaseId),
    /// Returns the remaining TTL. The keys need a separate request, because there may be many.
    TimeToLive(LeaseId),
}

/// Remaining and granted TTL of a lease in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseTtl {
    /// Remaining TTL. It is negative after the lease has expired.
    pub(crate) remaining: i64,
    /// Granted TTL. It equals `remaining` after a renewal.
    pub(crate) granted: i64,
}

/// Queued lease request, and the channel for its response.
pub(crate) type PendingLeaseRequest = (LeaseRequest, oneshot::Sender<Result<LeaseTtl, Error>>);

/// Creates the queue for lease requests.
pub(crate) fn lease_queue() -> (
    mpsc::Sender<PendingLeaseRequest>,
    mpsc::Receiver<PendingLeaseRequest>,
) {
    mpsc::channel(QUEUED_REQUESTS_MAX)
}

/// Sends a request to a Quorate peer and returns the response.
///
/// # Errors
///
/// [`Error::Refused`] if the peer is not known to be a Quorate member, or if it rejects the request.
///
/// # Cancel safety
///
/// If cancelled, the request may or may not have had its effect.
pub(crate) async fn exchange(
    shared: &Shared,
    peer: &PeerState,
    topic: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<Bytes, Error> {
    if !peer.is_quorate() {
        let text = "the member does not support this request".to_owned();
        return Err(RejectReason::Other(text).into());
    }
    exchange_with_any(shared, peer, topic, body, timeout).await
}

/// Does the same as [`exchange`] with a peer that may be etcd, which responds with status 404.
///
/// # Cancel safety
///
/// If cancelled, the request may or may not have had its effect.
pub(crate) async fn exchange_with_any(
    shared: &Shared,
    peer: &PeerState,
    topic: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<Bytes, Error> {
    let proof = shared.service.prove(topic, &body);
    let call = request(
        shared.identity.request_headers(),
        topic,
        body,
        proof,
        timeout,
    );
    read_response(&shared.pool.call(&peer.picker.pick(), &call).await?)
}

/// Creates a request. `headers` name its sender.
pub(super) fn request(
    mut headers: HeaderMap,
    topic: &str,
    body: Bytes,
    proof: Option<String>,
    timeout: Duration,
) -> PeerRequest {
    if let Some(proof) = proof.and_then(|proof| proof.parse().ok()) {
        headers.insert(PROOF, proof);
    }
    headers.insert(CHECKSUM, checksum_of_request(topic, &body));
    PeerRequest {
        method: Method::POST,
        path: format!("{EXTENSION_PREFIX}{topic}"),
        headers,
        body,
        idempotent: true,
        timeout,
        response_bytes_max: BODY_BYTES_MAX,
    }
}

/// Returns the body of a successful response, after checking its checksum. Status 409 is a rejection by the peer's service.
pub(super) fn read_response(reply: &PeerResponse) -> Result<Bytes, Error> {
    match reply.status {
        StatusCode::OK if reply.headers.get(CHECKSUM) == Some(&checksum_of(&reply.body)) => {
            Ok(reply.body.clone())
        }
        StatusCode::OK => Err(Error::Malformed("response checksum")),
        StatusCode::CONFLICT => Err(RejectReason::Other(reply.text()).into()),
        _ => Err(reply.unexpected_status()),
    }
}

/// Sends queued lease requests in batches until the task is aborted. Each batch has all requests that are waiting, up
/// to `BATCH_REQUESTS_MAX`. At most `BATCHES_MAX` batches are in flight.
///
/// # Cancel safety
///
/// If cancelled, the leases of the current batches may or may not be renewed.
pub(crate) async fn run_lease_batches(
    shared: Arc<Shared>,
    peer: Arc<PeerState>,
    mut queue: mpsc::Receiver<PendingLeaseRequest>,
) {
    let mut batch = Vec::new();
    let mut in_flight = JoinSet::new();
    while queue.recv_many(&mut batch, BATCH_REQUESTS_MAX).await > 0 {
        // Removes requests whose callers have stopped waiting.
        batch.retain(|(_, waiter)| !waiter.is_closed());
        if batch.is_empty() {
            continue;
        }
        in_flight.spawn(send_lease_batch(
            shared.clone(),
            peer.clone(),
            std::mem::take(&mut batch),
        ));
        // The next batch collects requests until the earlier ones are answered, for at most `BATCH_DELAY`.
        let all_answered = async { while in_flight.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(BATCH_DELAY, all_answered).await;
        if in_flight.len() == BATCHES_MAX {
            in_flight.join_next().await;
        }
    }
}

/// Sends one batch, and passes the responses to its waiters. If the batch as a whole fails, each gets `Error::Closed`.
async fn send_lease_batch(
    shared: Arc<Shared>,
    peer: Arc<PeerState>,
    batch: Vec<PendingLeaseRequest>,
) {
    let body = encode_requests(batch.iter().map(|(request, _)| *request));
    let timeout = shared.config.response_timeout();
    let response = exchange(&shared, &peer, LEASE_TOPIC, body, timeout).await;
    let answers = response.and_then(|answers| decode_responses(answers, batch.len()));
    match answers {
        Ok(answers) => {
            for ((_, waiter), answer) in batch.into_iter().zip(answers) {
                let _ = waiter.send(answer);
            }
        }
        Err(error) => {
            tracing::debug!("remote-peer-id" = %peer.id, error = %error, "failed to query leases");
            for (_, waiter) in batch {
                let _ = waiter.send(Err(Error::Closed));
            }
        }
    }
}

/// Encodes lease requests.
///
/// **Shape**: for each request 1 byte for the kind (0 renewal, 1 remaining TTL), and the lease id, 8 bytes, big-endian.
fn encode_requests(requests: impl Iterator<Item = LeaseRequest>) -> Bytes {
    let mut out = BytesMut::new();
    for request in requests {
        let (kind, id) = match request {
            LeaseRequest::Renew(id) => (0, id),
            LeaseRequest::TimeToLive(id) => (1, id),
        };
        out.put_u8(kind);
        out.put_i64(id.0);
    }
    out.freeze()
}

/// Decodes the output of [`encode_requests`]. Returns `None` if it is invalid or has too many requests.
pub(crate) fn decode_requests(mut bytes: Bytes) -> Option<Vec<LeaseRequest>> {
    let count = bytes.len() / REQUEST_BYTES;
    if !bytes.len().is_multiple_of(REQUEST_BYTES) || count > BATCH_REQUESTS_MAX {
        return None;
    }
    let mut read = || {
        let kind = bytes.get_u8();
        let id = LeaseId(bytes.get_i64());
        match kind {
            0 => Some(LeaseRequest::Renew(id)),
            1 => Some(LeaseRequest::TimeToLive(id)),
            _ => None,
        }
    };
    (0..count).map(|_| read()).collect()
}

/// Encodes the responses to lease requests, in the same order.
///
/// **Shape**: for each response 1 byte for the code (0 success, 1 lease not found, 2 not the leader, 3 not caught up, 4 other),
/// and the remaining and the granted TTL in seconds, 8 bytes each, big-endian.
pub(crate) fn encode_responses(answers: &[Result<LeaseTtl, RejectReason>]) -> Bytes {
    let mut out = BytesMut::with_capacity(answers.len() * RESPONSE_BYTES);
    for answer in answers {
        out.put_u8(match answer {
            Ok(_) => 0,
            Err(RejectReason::LeaseNotFound) => 1,
            Err(RejectReason::NotPrimary) => 2,
            Err(RejectReason::NotCaughtUp) => 3,
            Err(_) => 4,
        });
        let (remaining, granted) = match answer {
            Ok(ttl) => (ttl.remaining, ttl.granted),
            Err(_) => (0, 0),
        };
        out.put_i64(remaining);
        out.put_i64(granted);
    }
    out.freeze()
}

/// Decodes the responses to a batch of `count` lease requests. The outer error means that the length is wrong.
fn decode_responses(mut bytes: Bytes, count: usize) -> Result<Vec<Result<LeaseTtl, Error>>, Error> {
    if bytes.len() != count * RESPONSE_BYTES {
        return Err(Error::Malformed("lease responses"));
    }
    let mut responses = Vec::with_capacity(count);
    for _ in 0..count {
        let code = bytes.get_u8();
        let remaining = bytes.get_i64();
        let granted = bytes.get_i64();
        // `encode_responses` documents the codes.
        let response = match code {
            0 => Ok(LeaseTtl { remaining, granted }),
            1 => Err(RejectReason::LeaseNotFound),
            2 => Err(RejectReason::NotPrimary),
            3 => Err(RejectReason::NotCaughtUp),
            _ => Err(RejectReason::Other("lease: unknown error".to_owned())),
        };
        responses.push(response.map_err(Error::Refused));
    }
    Ok(responses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_lease_requests_and_responses_decode_to_same_values() {
        let questions = [
            LeaseRequest::Renew(LeaseId(7)),
            LeaseRequest::TimeToLive(LeaseId(-1)),
        ];
        let written = encode_requests(questions.into_iter());
        assert_eq!(written[..9], [0, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(decode_requests(written.clone()).unwrap(), questions);
        assert_eq!(decode_requests(Bytes::new()).unwrap(), []);
        for bad in [
            written.slice(1..),
            written.slice(..17),
            Bytes::from_static(&[2; 9]),
        ] {
            assert_eq!(decode_requests(bad), None);
        }
        let many = |count| encode_requests(std::iter::repeat_n(questions[0], count));
        assert_eq!(
            decode_requests(many(BATCH_REQUESTS_MAX)).unwrap().len(),
            BATCH_REQUESTS_MAX
        );
        assert_eq!(decode_requests(many(BATCH_REQUESTS_MAX + 1)), None);

        let seconds = LeaseTtl {
            remaining: -2,
            granted: 10,
        };
        let refusals = [
            RejectReason::LeaseNotFound,
            RejectReason::NotPrimary,
            RejectReason::NotCaughtUp,
        ];
        let answers: Vec<_> = std::iter::once(Ok(seconds))
            .chain(refusals.iter().cloned().map(Err))
            .collect();
        let written = encode_responses(&answers);
        let read = decode_responses(written.clone(), 4).unwrap();
        assert!(matches!(&read[0], Ok(s) if *s == seconds));
        for (refusal, answer) in refusals.iter().zip(&read[1..]) {
            assert!(
                matches!(answer, Err(Error::Refused(r)) if r == refusal),
                "{answer:?}"
            );
        }
        assert!(decode_responses(written, 3).is_err());
    }
}
