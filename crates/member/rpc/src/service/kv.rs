//! The service `KV`.
//!
//! The connection's task calls these functions with the bytes of a request, and sends the response that they return. A write
//! ends in [`replicate`], which hands it to `RaftClient::propose` (`raft_client.rs`) and encodes the result.
mod guarded_txn;
mod kept_values;
mod read;
mod response_memory;
mod v2_keys;

use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use quorate_auth::{Identity, Operation};
use quorate_core::{ApplyResult, Request, put_cost, txn_cost};
use quorate_frontend::{Call, Message, Status, UnaryResponse};
use quorate_mvcc::{
    deleted_key_put, is_read_only, is_serializable as is_txn_serializable, validate,
};
use quorate_proto::etcdserverpb as pb;

use self::read::read_inline_or_on_pool;
use self::response_memory::ResponseSize;
use super::context::{Context, decode, decode_ref};
use super::insight::author_of;
use super::limits;
use crate::encode;
use crate::raft_client::ProposalFuture;

/// Returns true if `body` is a valid range request with `serializable` set, which needs no quorum.
pub(super) fn is_serializable(body: &Bytes) -> bool {
    decode_ref::<pb::RangeRequest>(body).is_ok_and(|request| request.serializable)
}

/// Handles `Range`. Responds at once if the read is small, and needs to wait neither for a read index nor for its token.
pub(super) fn range(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::RangeRequest = decode(body)?;
    validate::range(&request)?;
    if (request.serializable || context.reads_at_once())
        && let Some(identity) = context.try_identity(call)
    {
        let begun = Instant::now();
        return Ok(read_range(context, call, begun, identity?, request));
    }
    let context = context.clone();
    let call = call.clone();
    let begun = Instant::now();
    Ok(UnaryResponse::later(async move {
        if !request.serializable {
            context.read_index().await?;
        }
        context.wait_for_reader(&call).await;
        let identity = context.identity(&call).await?;
        read_range(&context, &call, begun, identity, request)
            .wait()
            .await
    }))
}

/// Authorizes a range, and reads it from the local store. `begun` is the start of the call, for the metrics.
fn read_range(
    context: &Rc<Context>,
    call: &Call,
    begun: Instant,
    identity: Identity,
    request: pb::RangeRequest,
) -> UnaryResponse {
    let permitted = context.authorize(&identity, &Operation::Range(&request));
    read_inline_or_on_pool(context, call, begun, permitted.map(|()| identity), request)
}

/// Rejects a request that exceeds the quota. First raises this member's `NOSPACE` alarm, unless it is active already.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/quota.go.
pub(super) fn reject_over_quota(context: &Rc<Context>, call: &Call) -> UnaryResponse {
    let member_id = context.handles.view.member_id().0;
    let alarm = i32::from(pb::AlarmType::Nospace);
    let is_raised = context
        .handles
        .view
        .alarms()
        .iter()
        .any(|a| a.member_id == member_id && a.alarm == alarm);
    if is_raised {
        return UnaryResponse::Now(Err(Status::NO_SPACE));
    }
    let action = i32::from(pb::alarm_request::AlarmAction::Activate);
    let request = Request::Alarm(pb::AlarmRequest {
        action,
        member_id,
        alarm,
    });
    let wait = context
        .raft_client
        .propose(call.origin(), request, Identity::NONE);
    UnaryResponse::later(async move {
        // The request is rejected whether the alarm could be raised or not.
        let _ = wait.await;
        Err(Status::NO_SPACE)
    })
}

/// Rejects a write that exceeds the quota. If it also exceeds a limit of its prefix, it gets that error instead, and
/// raises no `NOSPACE` alarm, which would block the writes of all other prefixes too.
fn reject_write_over_quota(context: &Rc<Context>, call: &Call, request: Request) -> UnaryResponse {
    if limits::active(context).is_none() {
        return reject_over_quota(context, call);
    }
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        if let Ok(identity) = context.identity(&call).await {
            limits::admit(&context, &request, &identity).await?;
        }
        reject_over_quota(&context, &call).wait().await
    })
}

/// Returns true if a request of this cost exceeds the quota.
pub(super) fn exceeds_quota(context: &Context, cost_bytes: i64) -> bool {
    !context.handles.view.is_replaying() && !context.stores().quota.check_room(cost_bytes)
}

/// Proposes a request as the caller, and turns its result into the response with `encode`. First reserves memory for a response
/// of `size`, and checks the limits of the request's prefixes.
fn replicate(
    context: &Rc<Context>,
    call: &Call,
    request: Request,
    size: ResponseSize,
    encode: impl Fn(&Context, ApplyResult) -> Message + 'static,
) -> UnaryResponse {
    let names_v2 = context.withheld.names_v2(&request.operation());
    // The fast path applies if neither the v2 keys, nor the memory, nor the caller's identity, nor the limits need a wait.
    if !names_v2
        && let Some(memory) = size.try_reserve(call)
        && let Some(Ok(identity)) = context.try_identity(call)
        && let Some(admitted) = limits::try_admit(context, &request, &identity)
    {
        let ticket = match admitted {
            Ok(ticket) => ticket,
            Err(status) => return UnaryResponse::Now(Err(status)),
        };
        // The request is submitted before anything is awaited, so that it belongs to the current batch.
        let wait = propose(context, call, request, identity);
        if wait.is_refused() {
            return UnaryResponse::Now(Err(Status::REQUEST_TOO_MANY_REQUESTS));
        }
        let context = context.clone();
        return UnaryResponse::later(async move {
            let applied = wait.await?;
            // The ticket has reserved the write's share of the limits, which is only needed until the write has its
            // result.
            drop(ticket);
            Ok(memory.attach_to(encode(&context, applied)))
        });
    }
    // The slow path takes the same steps, and waits for each.
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        if names_v2 {
            // A member that lags must not judge by an outdated protection or password.
            context.own_read_index().await?;
        }
        let identity = context.identity(&call).await?;
        let needs_guard = names_v2 && v2_keys::needs_guard(&context, &call, &request, &identity)?;
        let memory = size.reserve(&context, &call, &identity).await?;
        let _ticket = limits::admit(&context, &request, &identity).await?;
        let applied = if needs_guard {
            v2_keys::propose_guarded(&context, &call, request, identity).await?
        } else {
            propose(&context, &call, request, identity).await?
        };
        Ok(memory.attach_to(encode(&context, applied)))
    })
}

/// Submits a write at once, with the caller as its author.
fn propose(context: &Context, call: &Call, request: Request, identity: Identity) -> ProposalFuture {
    let author = author_of(context, call, &identity.username);
    context
        .raft_client
        .propose_by(author, call.origin(), request, identity)
}

/// Panics because the raft loop returned a result of the wrong kind, which is a broken invariant.
pub(super) fn panic_on_unexpected_result(applied: &ApplyResult) -> ! {
    unreachable!("the engine answers in kind, not with {applied:?}")
}

/// Handles `Put`: checks the quota and the request, and replicates it. A put with `ignore_value` writes the stored
/// value again. If that is large, the put first waits for its turn among such puts.
pub(super) fn put(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::PutRequest = decode_ref(&body)?;
    if exceeds_quota(context, put_cost(&request)) {
        return Ok(reject_write_over_quota(
            context,
            call,
            Request::Put(request),
        ));
    }
    validate::put(&request)?;
    let kept_bytes = kept_values::of_put(&context.reader(), &request);
    if kept_values::must_wait(kept_bytes) {
        let cost_bytes = put_cost(&request);
        return Ok(kept_values::replicate_in_turn(
            context,
            call,
            kept_bytes,
            cost_bytes,
            move |context, call| replicate_put(context, call, request),
        ));
    }
    Ok(replicate_put(context, call, request))
}

/// Replicates a valid put, and encodes its response.
fn replicate_put(context: &Rc<Context>, call: &Call, request: pb::PutRequest) -> UnaryResponse {
    let size = ResponseSize::of_put(&context.reader(), &request);
    replicate(
        context,
        call,
        Request::Put(request),
        size,
        |context, applied| match applied {
            ApplyResult::Put(result) => {
                encode::put(&context.whole_header(result.revision), result.prev.as_ref())
            }
            other => panic_on_unexpected_result(&other),
        },
    )
}

/// Handles `DeleteRange`: validates and replicates it. There is no quota check, since a deletion has no cost.
pub(super) fn delete_range(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::DeleteRangeRequest = decode_ref(&body)?;
    validate::delete_range(&request)?;
    let encode = |context: &Context, applied| match applied {
        ApplyResult::DeleteRange(result) => encode::delete_range(
            &context.whole_header(result.revision),
            result.deleted,
            &result.prevs,
        ),
        other => panic_on_unexpected_result(&other),
    };
    let size = ResponseSize::of_delete(&context.reader(), &request);
    let request = Request::DeleteRange(request);
    Ok(replicate(context, call, request, size, encode))
}

/// Handles `Txn`. A transaction without writes is read locally, and does not enter the log. One whose puts with
/// `ignore_value` write large stored values again first waits for its turn among such requests.
pub(super) fn txn(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::TxnRequest = decode_ref(&body)?;
    if exceeds_quota(context, txn_cost(&request)) {
        return Ok(reject_write_over_quota(
            context,
            call,
            Request::Txn(request),
        ));
    }
    validate::txn_unguarded(&request, &context.limits())?;
    if is_read_only(&request) {
        return Ok(read_only_txn(context, call, request));
    }
    let kept_bytes = kept_values::of_txn(&context.reader(), &request);
    if kept_values::must_wait(kept_bytes) {
        let cost_bytes = txn_cost(&request);
        return Ok(kept_values::replicate_in_turn(
            context,
            call,
            kept_bytes,
            cost_bytes,
            move |context, call| guard_and_replicate_txn(context, call, request),
        ));
    }
    Ok(guard_and_replicate_txn(context, call, request))
}

/// Replicates a valid transaction with writes. If it may delete a key and then put it with `ignore_value` or
/// `ignore_lease`, which crashes etcd members, it gets a guard that fails it before it comes to that.
fn guard_and_replicate_txn(
    context: &Rc<Context>,
    call: &Call,
    request: pb::TxnRequest,
) -> UnaryResponse {
    if deleted_key_put(&request).is_some() {
        let context = context.clone();
        let call = call.clone();
        return UnaryResponse::later(guarded_txn::replicate(context, call, request));
    }
    replicate_txn(context, call, request)
}

/// Replicates a transaction that is safe to propose.
fn replicate_txn(context: &Rc<Context>, call: &Call, request: pb::TxnRequest) -> UnaryResponse {
    let encode = |context: &Context, applied| match applied {
        ApplyResult::Txn(result) => encode::txn(&context.whole_header(result.revision), &result),
        other => panic_on_unexpected_result(&other),
    };
    let size = ResponseSize::of_txn(&context.reader(), &request);
    replicate(context, call, Request::Txn(request), size, encode)
}

/// Answers a transaction without writes from the local store, after a read index if it needs one.
fn read_only_txn(context: &Rc<Context>, call: &Call, request: pb::TxnRequest) -> UnaryResponse {
    let is_local = is_txn_serializable(&request);
    if (is_local || context.reads_at_once())
        && let Some(identity) = context.try_identity(call)
    {
        let begun = Instant::now();
        return match identity {
            Ok(identity) => read_txn(context, call, begun, identity, request),
            Err(status) => UnaryResponse::Now(Err(status)),
        };
    }
    let context = context.clone();
    let call = call.clone();
    let begun = Instant::now();
    UnaryResponse::later(async move {
        if !is_local {
            context.read_index().await?;
        }
        context.wait_for_reader(&call).await;
        let identity = context.identity(&call).await?;
        read_txn(&context, &call, begun, identity, request)
            .wait()
            .await
    })
}

/// Authorizes a read-only transaction, and runs it on the local store. `begun` is the start of the call.
fn read_txn(
    context: &Rc<Context>,
    call: &Call,
    begun: Instant,
    identity: Identity,
    request: pb::TxnRequest,
) -> UnaryResponse {
    let permitted = context.authorize(&identity, &Operation::ReadOnlyTxn(&request));
    read_inline_or_on_pool(context, call, begun, permitted.map(|()| identity), request)
}

/// Handles `Compact`.
pub(super) fn compact(
    context: &Rc<Context>,
    call: &Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::CompactionRequest = decode_ref(&body)?;
    let context = context.clone();
    let call = call.clone();
    Ok(UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Compact)?;
        let wait =
            context
                .raft_client
                .propose(call.origin(), Request::Compaction(request), identity);
        match wait.await? {
            ApplyResult::Compaction { .. } => Ok(context.encode(&pb::CompactionResponse {
                header: Some(context.header_now()),
            })),
            other => panic_on_unexpected_result(&other),
        }
    }))
}
