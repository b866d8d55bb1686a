//! Writes that name keys of the v2 API.
//!
//! v2 authentication may be enabled between the check of such a write and its application. Members of etcd know nothing of that
//! protection, so the entry itself must have the condition: it is a transaction that begins with a guard.
use quorate_auth::{Identity, Stage};
use quorate_core::{ApplyResult, Request};
use quorate_frontend::{Call, Status};
use quorate_mvcc::{DeleteResult, OpResult, PutResult, TxnResult};
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};

use super::{author_of, panic_on_unexpected_result};
use crate::service::context::Context;
use crate::service::v2_root;
use crate::service::withheld::v2_denial;

/// Returns true if a call may write the v2 keys of its request only while v2 authentication is off. Fails if it may not write them.
pub(super) fn needs_guard(
    context: &Context,
    call: &Call,
    request: &Request,
    identity: &Identity,
) -> Result<bool, Status> {
    if v2_root::has_token(context, call) {
        return Ok(false);
    }
    let operation = request.operation();
    context.withheld.check(&operation)?;
    // The application would check no v3 permission if v3 authentication were disabled meanwhile.
    let auth = context.auth();
    auth.authorize(identity, Stage::Apply, &operation, |_| Vec::new())?;
    Ok(!auth.is_enabled())
}

/// Proposes a put, a deletion or a transaction that is applied only if v2 authentication is off.
pub(super) async fn propose_guarded(
    context: &Context,
    call: &Call,
    request: Request,
    identity: Identity,
) -> Result<ApplyResult, Status> {
    let is_txn = matches!(request, Request::Txn(_));
    let request_bytes = bytes_in_entry(&request);
    let guarded = Request::Txn(with_guard(request, context.withheld.v2_guard()));
    let added_bytes = bytes_in_entry(&guarded) - request_bytes;
    let author = author_of(context, call, &identity.username);
    let raft = &context.raft_client;
    let proposal = raft.propose_enlarged(author, call.origin(), guarded, identity, added_bytes);
    match proposal.await {
        Ok(ApplyResult::Txn(result)) => Ok(without_guard(result, is_txn)),
        Ok(other) => panic_on_unexpected_result(&other),
        // The guard fails with this error, but so may a read in the caller's transaction.
        Err(status)
            if status == Status::FUTURE_REV && (!is_txn || context.withheld.protects_v2()) =>
        {
            Err(v2_denial())
        }
        Err(status) => Err(status),
    }
}

/// Returns the size of a request with the length that precedes it in an entry.
fn bytes_in_entry(request: &Request) -> usize {
    let len = request.encoded_len();
    prost::length_delimiter_len(len) + len
}

/// Returns a write as a transaction in which each branch that can run begins with `guard`.
fn with_guard(request: Request, guard: RequestOp) -> TxnRequest {
    let alone = |op| TxnRequest {
        success: vec![RequestOp { request: Some(op) }],
        ..TxnRequest::default()
    };
    let mut txn = match request {
        Request::Put(put) => alone(Op::RequestPut(put)),
        Request::DeleteRange(delete) => alone(Op::RequestDeleteRange(delete)),
        Request::Txn(txn) => txn,
        _ => unreachable!("only writes of keys name keys"),
    };
    if !txn.compare.is_empty() {
        txn.failure.insert(0, guard.clone());
    }
    txn.success.insert(0, guard);
    txn
}

/// Returns the result that a request would have had without its guard.
fn without_guard(mut result: TxnResult, is_txn: bool) -> ApplyResult {
    result.responses.remove(0);
    if is_txn {
        return ApplyResult::Txn(result);
    }
    let TxnResult {
        revision, changes, ..
    } = result;
    match result.responses.pop() {
        Some(OpResult::Put { prev, .. }) => ApplyResult::Put(PutResult {
            revision,
            prev,
            changes,
        }),
        Some(OpResult::Delete { deleted, prevs, .. }) => ApplyResult::DeleteRange(DeleteResult {
            revision,
            deleted,
            prevs,
            changes,
        }),
        _ => unreachable!("a put or a deletion has a result of its kind"),
    }
}
