//! The service `Lease`.
use std::rc::Rc;

use bytes::Bytes;
use futures_util::stream::{FuturesOrdered, StreamExt as _};
use quorate_auth::Operation;
use quorate_core::{ApplyResult, Request, Submission, SubmitResult};
use quorate_frontend::metrics::StreamApi;
use quorate_frontend::{Call, Code, Message, RequestStream, ResponseSink, Status, UnaryResponse};
use quorate_insight::traffic::Counts;
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode, decode_ref};
use super::insight::author_of;
use super::insight::count_traffic;
use super::kv::{exceeds_quota, panic_on_unexpected_result, reject_over_quota};
use super::on_leader::run_on_leader;
use crate::leader_client::LeaseTime;
use crate::raft_client::unexpected_result_status;

/// Most renewals of one stream that are in progress at once.
const RENEWALS_MAX: usize = 1_024;

/// Handles `LeaseGrant`: checks the quota and the permission, and replicates the request.
pub(super) fn grant(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::LeaseGrantRequest = decode_ref(&body)?;
    let request = Request::LeaseGrant(request);
    if exceeds_quota(context, quorate_core::cost(&request)) {
        return Ok(reject_over_quota(context, call));
    }
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::LeaseGrant)?;
        match context
            .raft_client
            .propose(call.origin(), request, identity)
            .await?
        {
            ApplyResult::LeaseGrant { id, ttl_s } => Ok(context.encode(&pb::LeaseGrantResponse {
                header: Some(context.header_now()),
                id: id.0,
                ttl: ttl_s,
                error: String::new(),
            })),
            other => panic_on_unexpected_result(&other),
        }
    }))
}

/// Handles `LeaseRevoke`. The caller is recorded as the author of the deletions.
pub(super) fn revoke(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::LeaseRevokeRequest = decode_ref(&body)?;
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::LeaseRevoke(LeaseId(request.id)))?;
        let wait = context.raft_client.propose_by(
            author_of(&context, &call, &identity.username),
            call.origin(),
            Request::LeaseRevoke(request),
            identity,
        );
        match wait.await? {
            ApplyResult::LeaseRevoke { revision } => Ok(context.encode(&pb::LeaseRevokeResponse {
                header: Some(context.header(revision)),
            })),
            other => panic_on_unexpected_result(&other),
        }
    }))
}

/// Serves a keep-alive stream. Runs the renewals concurrently, and responds in the order of the requests.
///
/// Differs from etcd, which renews one after the other. A stream with many leases then loses some if each renewal is slow.
pub(super) async fn keep_alive(
    context: Rc<Context>,
    call: Call,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    // Counts a failure to send (`is_send`) or to receive in the metrics, unless the client has just left.
    let record_failure = |is_send, status: Status| {
        if status.code() != Code::Canceled {
            let api = StreamApi::LeaseKeepAlive;
            context.metrics.stream_failed(api, is_send);
        }
        status
    };
    let mut renewals = FuturesOrdered::new();
    // Set when the requests end or fail. It is returned after the pending renewals have been answered.
    let mut end = None;
    loop {
        tokio::select! {
            biased;
            request = inbound.next(), if end.is_none() && renewals.len() < RENEWALS_MAX => match request {
                Ok(Some(body)) => renewals.push_back(answer_keep_alive(&context, &call, body)),
                Ok(None) => end = Some(Ok(())),
                Err(status) => end = Some(Err(record_failure(false, status))),
            },
            Some(response) = renewals.next() => {
                outbound.send(response?).await.map_err(|status| record_failure(true, status))?;
            }
            else => return end.unwrap_or(Ok(())),
        }
    }
}

/// Decodes and authorizes one keep-alive request, renews its lease, and encodes the response. The request counts as one
/// read in the traffic statistics.
async fn answer_keep_alive(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<Message, Status> {
    let id = LeaseId(decode::<pb::LeaseKeepAliveRequest>(body)?.id);
    count_traffic(
        context,
        call,
        &[],
        Counts {
            reads: 1.0,
            ..Counts::default()
        },
    );
    // The header is created before the renewal. Otherwise its revision could include a concurrent revocation of the
    // lease.
    let header = context.header_now();
    if context.auth().is_enabled() {
        // The box keeps the future of each renewal small.
        Box::pin(authorize_renewal(context, call, id)).await?;
    }
    Ok(context.encode(&pb::LeaseKeepAliveResponse {
        header: Some(header),
        id: id.0,
        ttl: renew(context, id).await?,
    }))
}

/// Checks the caller's permission for the keys of a lease. Also fails if the auth store changes during the check.
async fn authorize_renewal(context: &Rc<Context>, call: &Call, id: LeaseId) -> Result<(), Status> {
    let identity = context.identity(call).await?;
    context
        .authorize_lease(&identity, Operation::LeaseKeepAlive(id), Some(id))
        .await?;
    Ok(context.auth().recheck(&identity)?)
}

/// Renews a lease on the leader. Returns its TTL in seconds, or 0 if the lease does not exist.
async fn renew(context: &Context, id: LeaseId) -> Result<i64, Status> {
    let renewed = run_on_leader(
        context,
        |token| Submission::LeaseRenew { token, id },
        |outcome| match outcome {
            SubmitResult::LeaseRenewed { ttl_s } => Ok(ttl_s),
            other => Err(other),
        },
        |client, leader, timeout| client.renew_lease(leader, id, timeout),
        // A renewal is idempotent, so it may go to a new leader while the old one has not responded.
        true,
    );
    // Only "lease not found" comes back as a rejection; `run_on_leader` retries while the leader is unavailable.
    Ok(renewed.await?.unwrap_or(0))
}

/// Asks the leader for the TTL of a lease, and for its keys if `keys` is true. An unknown lease has -1 seconds left.
async fn query_time_to_live(
    context: &Context,
    id: LeaseId,
    keys: bool,
) -> Result<LeaseTime, Status> {
    let response = run_on_leader(
        context,
        |token| Submission::LeaseTimeToLive { token, id, keys },
        |outcome| match outcome {
            SubmitResult::LeaseTimeToLive {
                remaining_s,
                granted_s,
                keys,
            } => Ok(LeaseTime {
                remaining_s,
                granted_s,
                keys,
            }),
            other => Err(other),
        },
        |client, leader, timeout| client.time_to_live(leader, id, keys, timeout),
        // The request only reads, so it may go to a new leader while the old one has not responded.
        true,
    );
    Ok(response.await?.unwrap_or(LeaseTime {
        remaining_s: -1,
        ..LeaseTime::default()
    }))
}

/// Handles `LeaseTimeToLive`. To list the keys of the lease, the caller must be allowed to read them.
pub(super) fn time_to_live(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::LeaseTimeToLiveRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let id = LeaseId(request.id);
        let keys = request.keys;
        let identity = context.identity(&call).await?;
        let operation = Operation::LeaseTimeToLive { id, keys };
        if keys {
            context
                .authorize_lease(&identity, operation, Some(id))
                .await?;
        } else {
            context.authorize(&identity, &operation)?;
        }
        let lease = query_time_to_live(&context, id, keys).await?;
        if keys {
            // The leader's keys may differ from the local ones that were authorized above.
            context
                .authorize_keys(&identity, &operation, lease.keys.iter())
                .await?;
            context.auth().recheck(&identity)?;
        }
        Ok(context.encode(&pb::LeaseTimeToLiveResponse {
            header: Some(context.header_now()),
            id: id.0,
            ttl: lease.remaining_s,
            granted_ttl: lease.granted_s,
            keys: lease.keys,
        }))
    }))
}

/// Handles `LeaseLeases`: lists the ids of all leases. The caller needs the permission for the keys of all of them.
pub(super) fn leases(context: &Rc<Context>, call: Call) -> UnaryResponse {
    /// Placeholder id. The keys to check are those of all leases, which `None` selects below.
    const ALL: LeaseId = LeaseId(0);
    let context = context.clone();
    UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context
            .authorize_lease(&identity, Operation::LeaseLeases(&[ALL]), None)
            .await?;
        match context
            .raft_client
            .submit(|token| Submission::LeaseLeases { token })
            .await
        {
            SubmitResult::LeaseLeases(ids) => {
                context.auth().recheck(&identity)?;
                let leases = ids.iter().map(|id| pb::LeaseStatus { id: id.0 }).collect();
                Ok(context.encode(&pb::LeaseLeasesResponse {
                    header: Some(context.header_now()),
                    leases,
                }))
            }
            other => Err(unexpected_result_status(other)),
        }
    })
}
