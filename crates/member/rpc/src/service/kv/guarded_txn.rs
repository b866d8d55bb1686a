//! Transactions that would crash members of etcd for some result of their compares. `mvcc/src/put_guard.rs` has the rules.
use std::rc::Rc;
use std::sync::Arc;

use quorate_auth::Operation;
use quorate_frontend::{Call, Message, Status};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use super::replicate_txn;
use crate::blocking::LARGE_READ;
use crate::service::context::Context;

/// Most proposals of a transaction whose compares keep changing between their evaluation and its application.
const ATTEMPTS_MAX: usize = 16;

/// Replicates the transaction in a form that fails unless it takes the branches that it would take now, and tries again if it
/// fails for that reason. Rejects it if these branches delete a key and then put it with `ignore_value` or `ignore_lease`.
///
/// The guard is a put with a nonexistent lease in each unexpected branch, so a failed guard shows as "lease not found".
pub(super) async fn replicate(
    context: Rc<Context>,
    call: Call,
    request: pb::TxnRequest,
) -> Result<Message, Status> {
    let request = Arc::new(request);
    // The guarded transaction of the previous attempt.
    let mut previous = None;
    let pool = context.pool(&call);
    for _ in 0..ATTEMPTS_MAX {
        context.read_index().await?;
        let identity = context.identity(&call).await?;
        // Evaluating the compares reads keys, so the caller's permission is checked before that.
        context.authorize(&identity, &Operation::ReadOnlyTxn(&request))?;
        let reader = context.reader().blocking();
        let unguarded = request.clone();
        let guarded = pool
            .step(move || reader.guard_txn(&unguarded, LARGE_READ))
            .await?;
        let guarded = guarded.ok_or(Status::PUT_OF_DELETED_KEY)?;
        if previous.as_ref() == Some(&guarded) && has_lease(&request) {
            // The branches are the same, so the guard has not failed. One of the caller's own leases is missing.
            return Err(Status::LEASE_NOT_FOUND);
        }
        let response = replicate_txn(&context, &call, guarded.clone());
        match response.wait().await {
            // Either a guard has failed or a lease of the caller is missing. The next attempt finds out which.
            Err(status) if status == Status::LEASE_NOT_FOUND => previous = Some(guarded),
            result => return result,
        }
    }
    Err(Status::PUT_OF_DELETED_KEY)
}

/// Returns true if a put of the transaction names a lease.
fn has_lease(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.any(|op| match &op.request {
        Some(Request::RequestPut(put)) => put.lease != 0,
        Some(Request::RequestTxn(nested)) => has_lease(nested),
        _ => false,
    })
}
