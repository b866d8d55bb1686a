//! Memory for the response to a write. It is reserved before the write is proposed, since the response must not be lost afterwards.
use std::rc::Rc;
use std::sync::Arc;

use quorate_auth::{Identity, Operation};
use quorate_core::response_limit;
use quorate_frontend::memory_budget::{MemoryPermit, kib};
use quorate_frontend::send_buffer::ExpectedResponse;
use quorate_frontend::{Call, Message, Status};
use quorate_mvcc::{Error, ReadLimit, Reader, may_read_much};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::blocking::{BlockingPool, SMALL_READ};
use crate::service::context::Context;

/// Size up to which a response needs no memory of its own, in bytes. Its call counts as much anyway.
const FREE_BYTES: usize = 4 * 1024;

/// Size that the response to a write would have now.
pub(super) enum ResponseSize {
    /// It is too small to count.
    Small,
    Bytes(usize),
    /// It must be measured, with a transaction that reads the same data.
    Unknown(pb::TxnRequest),
}

impl ResponseSize {
    pub(super) fn of_put(reader: &Reader, put: &pb::PutRequest) -> Self {
        if put.prev_kv {
            Self::of_record(reader, &put.key)
        } else {
            Self::Small
        }
    }

    /// Returns the size for a deletion. The previous key-values of a range must be measured later.
    pub(super) fn of_delete(reader: &Reader, delete: &pb::DeleteRangeRequest) -> Self {
        if !delete.prev_kv {
            return Self::Small;
        }
        if delete.range_end.is_empty() {
            return Self::of_record(reader, &delete.key);
        }
        let request = Some(Request::RequestDeleteRange(delete.clone()));
        Self::Unknown(pb::TxnRequest {
            success: vec![pb::RequestOp { request }],
            ..pb::TxnRequest::default()
        })
    }

    /// Returns the size for a transaction. It is `Unknown`, and measured later, if that may take long or needs the
    /// disk.
    pub(super) fn of_txn(reader: &Reader, txn: &pb::TxnRequest) -> Self {
        if may_read_much(txn) {
            return Self::Unknown(txn.clone());
        }
        if !returns_records(txn) {
            return Self::Small;
        }
        match reader.response_bytes(txn, ReadLimit::NONE) {
            Err(error) if error.would_block() => Self::Unknown(txn.clone()),
            measured => Self::of_bytes(measured),
        }
    }

    fn of_record(reader: &Reader, key: &[u8]) -> Self {
        Self::of_bytes(reader.record_len(key))
    }

    fn of_bytes(measured: Result<usize, Error>) -> Self {
        match measured {
            Ok(bytes) if bytes > FREE_BYTES => Self::Bytes(bytes),
            // After an error, applying the request returns it.
            _ => Self::Small,
        }
    }

    /// Reserves the memory if that needs no wait.
    pub(super) fn try_reserve(&self, call: &Call) -> Option<ResponseMemory> {
        match self {
            Self::Small => Some(ResponseMemory::None),
            Self::Bytes(bytes) => call.expect_response(*bytes).map(ResponseMemory::Unread),
            Self::Unknown(_) => None,
        }
    }

    /// Waits for the memory, after measuring the response if its size is unknown. Fails if the response would be too
    /// large, or too much must be read.
    pub(super) async fn reserve(
        self,
        context: &Rc<Context>,
        call: &Call,
        identity: &Identity,
    ) -> Result<ResponseMemory, Status> {
        let size = match self {
            Self::Unknown(reads) => {
                let permitted = context.authorize(identity, &Operation::ReadOnlyTxn(&reads));
                if permitted.is_err() {
                    // The write will be denied when it is applied, so its response needs no memory.
                    return Ok(ResponseMemory::None);
                }
                let reads = Arc::new(reads);
                let measured = reads.clone();
                let measure = move |reader: &Reader| reader.response_bytes(&measured, SMALL_READ);
                match context.read(call.origin(), measure).await? {
                    Err(Error::TooLarge) => return reserve_large(context, call, reads).await,
                    measured => Self::of_bytes(measured),
                }
            }
            known => known,
        };
        if let Some(memory) = size.try_reserve(call) {
            return Ok(memory);
        }
        let Self::Bytes(bytes) = size else {
            return Ok(ResponseMemory::None);
        };
        // The budget for unread responses has no room, so wait for the budget for large responses.
        let usage = context.pool(call).usage;
        usage.reserve(kib(bytes)).await.map(ResponseMemory::Large)
    }
}

/// Memory that a write has for its response.
pub(super) enum ResponseMemory {
    None,
    /// Room in the budget for unread responses.
    Unread(ExpectedResponse),
    /// Part of the budget for large responses.
    Large(MemoryPermit),
}

impl ResponseMemory {
    /// Hands the memory over to the response, and marks that as the result of an applied write, which the client cannot
    /// ask for again.
    pub(super) fn attach_to(self, response: Message) -> Message {
        let response = response.of_write();
        match self {
            Self::None => response,
            Self::Unread(room) => {
                // The response counts in the same budget from now on.
                drop(room);
                response
            }
            Self::Large(permit) => response.with_permit(permit),
        }
    }
}

/// Returns true if a branch of the transaction has key-value pairs in its response.
fn returns_records(txn: &pb::TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.any(|op| match &op.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestPut(put)) => put.prev_kv,
        Some(Request::RequestDeleteRange(delete)) => delete.prev_kv,
        Some(Request::RequestTxn(nested)) => returns_records(nested),
        None => false,
    })
}

/// Measures a response on the blocking pool, and reserves its memory. Fails if it would be too large, or too much must be read.
async fn reserve_large(
    context: &Rc<Context>,
    call: &Call,
    request: Arc<pb::TxnRequest>,
) -> Result<ResponseMemory, Status> {
    let pool = context.pool(call);
    let mut permit = measure_and_reserve(context, &pool, &request).await?;
    if permit.is_none() && !context.handles.view.reads_are_linearizable() {
        // The response seems too large, but the local store may be outdated. Catch up before the write is rejected.
        context.read_index().await?;
        permit = measure_and_reserve(context, &pool, &request).await?;
    }
    if let Some(permit) = permit {
        return Ok(ResponseMemory::Large(permit));
    }
    // The response exceeds the limit. Find out whether by its keys or by its bytes, for the error.
    let reader = context.reader().blocking();
    let limit = response_limit(context.options.max_request_bytes);
    let has_too_many_keys = pool
        .step(move || Ok(reader.examines_too_many_keys(&request, limit)))
        .await?;
    if has_too_many_keys {
        return Err(Status::READS_TOO_MUCH);
    }
    Err(Status::ANSWER_WOULD_BE_TOO_LARGE)
}

/// Reserves as much memory as the response to a write would need now. Returns `None` if the response would exceed
/// `response_limit`, the largest that the raft loop creates.
async fn measure_and_reserve(
    context: &Rc<Context>,
    pool: &BlockingPool,
    request: &Arc<pb::TxnRequest>,
) -> Result<Option<MemoryPermit>, Status> {
    let reader = context.reader().blocking();
    let request = request.clone();
    let largest = response_limit(context.options.max_request_bytes);
    let measure = move |budget: ReadLimit| {
        let limit = ReadLimit {
            bytes_max: budget.bytes_max.min(largest.bytes_max),
            ..largest
        };
        match reader.response_bytes(&request, limit) {
            Err(Error::TooLarge) => Err(Error::TooLarge),
            // For any other error, applying the request returns it.
            measured => Ok(measured.unwrap_or(0)),
        }
    };
    let measured = pool
        .read_with_growing_budget(kib(largest.bytes_max), measure)
        .await?;
    let Some((bytes, mut permit)) = measured else {
        return Ok(None);
    };
    permit.shrink(bytes);
    Ok(Some(permit))
}
