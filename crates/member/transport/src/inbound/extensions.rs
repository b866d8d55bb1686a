//! Handlers of requests that only Quorate members send.
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use tokio::time::Sleep;

use super::response::{HttpResponse as HttpAnswer, error, method_not_allowed, with_content};
use super::route::{check_sender, read_body};
use crate::headers::{CHECKSUM, PROOF, checksum_of, checksum_of_request};
use crate::outbound::{
    BODY_BYTES_MAX, EXTENSION_PREFIX, LEASE_TOPIC, LeaseRequest, LeaseTtl, decode_requests,
    encode_responses,
};
use crate::shared::Shared;
use crate::timeout::timeout;
use crate::{BoxFuture, RejectReason, Service};

/// Maximum wait for a renewal in a batch. It is slightly longer than the wait until committed entries are applied.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Additional time for the other requests of a batch after the first response.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(50);

const TIMED_OUT_TEXT: &str = "lease: not answered in time";

/// Handles `POST /quorate/TOPIC`: checks the sender and the checksum, and answers a batch of lease requests or passes the
/// request to the service. A successful response has a checksum too. A rejection by the service has status 409.
pub(super) async fn exchange(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpAnswer {
    if request.method() != Method::POST {
        return method_not_allowed(Some("POST"));
    }
    if let Err(refused) = check_sender(shared, &request) {
        return *refused;
    }
    let path = request.uri().path();
    let topic = path.strip_prefix(EXTENSION_PREFIX).unwrap_or_default();
    let topic = topic.to_owned();
    let checksum = request.headers().get(CHECKSUM).cloned();
    let proof = request.headers().get(PROOF);
    let proof = proof.and_then(|proof| Some(proof.to_str().ok()?.to_owned()));
    let body = match read_body(shared, request.into_body(), BODY_BYTES_MAX).await {
        Ok(body) if checksum == Some(checksum_of_request(&topic, &body)) => body,
        _ => return error(StatusCode::BAD_REQUEST, "error reading body"),
    };
    let answered = if topic == LEASE_TOPIC {
        handle_lease_requests(shared, body).await
    } else {
        shared.service.exchange(topic, body, proof).await
    };
    match answered {
        Ok(body) => {
            let checksum = checksum_of(&body);
            let mut answer = with_content(StatusCode::OK, "application/octet-stream", body);
            answer.headers_mut().insert(CHECKSUM, checksum);
            answer
        }
        Err(refusal) => error(StatusCode::CONFLICT, refusal),
    }
}

/// Handles an encoded batch of lease requests concurrently, and returns the encoded responses. A request that takes much longer
/// than the first one to finish gets a timeout as its response.
async fn handle_lease_requests(shared: &Arc<Shared>, body: Bytes) -> Result<Bytes, RejectReason> {
    let Some(requests) = decode_requests(body) else {
        return Err(RejectReason::Other("malformed lease requests".to_owned()));
    };
    let handle = |request: LeaseRequest| handle_lease_request(&*shared.service, request);
    let answers = join_except_stragglers(requests.into_iter().map(handle).collect()).await;
    let timed_out = || Err(RejectReason::Other(TIMED_OUT_TEXT.to_owned()));
    let answers = answers
        .into_iter()
        .map(|answer| answer.unwrap_or_else(timed_out));
    Ok(encode_responses(&answers.collect::<Vec<_>>()))
}

/// Handles one lease request. A renewal has a time limit: for an expired lease it would wait until the lease is revoked, and must
/// not delay the rest of the batch.
fn handle_lease_request(
    service: &dyn Service,
    request: LeaseRequest,
) -> BoxFuture<Result<LeaseTtl, RejectReason>> {
    match request {
        LeaseRequest::Renew(id) => {
            let renewing = service.renew_lease(id);
            Box::pin(async move {
                let Some(renewed) = timeout(RENEWAL_TIMEOUT, renewing).await else {
                    return Err(RejectReason::Other(TIMED_OUT_TEXT.to_owned()));
                };
                let ttl_s = renewed?;
                Ok(LeaseTtl {
                    remaining: ttl_s,
                    granted: ttl_s,
                })
            })
        }
        LeaseRequest::TimeToLive(id) => {
            let pending = service.seconds_left(id);
            Box::pin(async move {
                let lease = pending.await?;
                Ok(LeaseTtl {
                    remaining: lease.ttl_s,
                    granted: lease.granted_ttl_s,
                })
            })
        }
    }
}

/// Waits for all futures concurrently. After the first one is ready, the others have only a little more time. The result of a
/// late one is `None`.
async fn join_except_stragglers<T: Unpin>(mut futures: Vec<BoxFuture<T>>) -> Vec<Option<T>> {
    let mut answers: Vec<Option<T>> = futures.iter().map(|_| None).collect();
    let mut straggler_timer: Option<Pin<Box<Sleep>>> = None;
    std::future::poll_fn(|cx| {
        let mut pending_count = 0;
        for (answer, future) in answers.iter_mut().zip(&mut futures) {
            if answer.is_none() {
                match future.as_mut().poll(cx) {
                    Poll::Ready(value) => *answer = Some(value),
                    Poll::Pending => pending_count += 1,
                }
            }
        }
        if pending_count == 0 {
            return Poll::Ready(());
        }
        if pending_count == answers.len() {
            return Poll::Pending;
        }
        // The timer starts with the first result.
        let timer =
            straggler_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(STRAGGLER_TIMEOUT)));
        timer.as_mut().poll(cx)
    })
    .await;
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_response_does_not_delay_a_batch() {
        let waiting: Vec<BoxFuture<u8>> = vec![
            Box::pin(std::future::pending()),
            Box::pin(std::future::ready(1)),
        ];
        assert_eq!(join_except_stragglers(waiting).await, [None, Some(1)]);
    }
}
