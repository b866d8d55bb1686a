//! Puts with `ignore_value`. They are small, but write the whole value again.
//!
//! The quota and the admission know only the size of a request. So these puts wait here while those before them would write
//! much, and meet the quota again afterwards.
use std::rc::Rc;

use quorate_frontend::{Call, Status, UnaryResponse};
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use super::{exceeds_quota, reject_over_quota};
use crate::service::context::Context;

/// Most bytes that the proposed puts of all threads write again. Each thread may always propose one request.
const PROPOSED_BYTES_MAX: usize = 16 << 20;

/// Size up to which the values of a request do not count, in bytes.
const SMALL_BYTES_MAX: usize = 1024;

/// Number of permits in `Context::kept_values`.
const THREAD_PERMITS: u32 = 1000;

/// Returns the bytes that a put would write again now.
pub(super) fn of_put(reader: &Reader, put: &pb::PutRequest) -> usize {
    if !put.ignore_value {
        return 0;
    }
    // If the record cannot be read, applying the put reports that.
    reader.record_len(&put.key).unwrap_or(0)
}

/// Returns the bytes that the larger branch of a transaction would write again now.
pub(super) fn of_txn(reader: &Reader, txn: &pb::TxnRequest) -> usize {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestPut(put)) => of_put(reader, put),
        Some(Request::RequestTxn(nested)) => of_txn(reader, nested),
        _ => 0,
    };
    let of_branch = |ops: &[pb::RequestOp]| ops.iter().map(of_op).sum::<usize>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}

/// Returns true if a request that writes this many bytes again must pass [`replicate_in_turn`].
pub(super) fn must_wait(kept_bytes: usize) -> bool {
    kept_bytes > SMALL_BYTES_MAX
}

/// Calls `replicate` once the thread's share of `PROPOSED_BYTES_MAX` has room for `kept_bytes`, the stored values that
/// the request writes again, and holds that room until the response. Rejects the request if its `cost_bytes` exceed the
/// quota after the wait.
pub(super) fn replicate_in_turn(
    context: &Rc<Context>,
    call: &Call,
    kept_bytes: usize,
    cost_bytes: i64,
    replicate: impl FnOnce(&Rc<Context>, &Call) -> UnaryResponse + 'static,
) -> UnaryResponse {
    let thread_share_bytes = PROPOSED_BYTES_MAX / context.registry.threads().max(1);
    let bytes_per_permit = thread_share_bytes.div_ceil(THREAD_PERMITS as usize);
    let permits = u32::try_from(kept_bytes.div_ceil(bytes_per_permit)).unwrap_or(u32::MAX);
    // A request that exceeds the thread's share takes all of it, and so runs alone.
    let permits = permits.min(THREAD_PERMITS);
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let turn = context.kept_values.acquire_many(permits).await;
        let _turn = turn.map_err(|_| Status::STOPPED)?;
        if exceeds_quota(&context, cost_bytes) {
            return reject_over_quota(&context, &call).wait().await;
        }
        replicate(&context, &call).wait().await
    })
}
