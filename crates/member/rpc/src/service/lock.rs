//! The service `Lock`.
use bytes::Bytes;
use quorate_frontend::{Message, Status};
use quorate_proto::concurrency::KeyQueue;
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::context::decode;
use super::lock_queue::Caller;

/// Handles `Lock`: waits until the request's lease holds the lock, and responds with its key. Grants a lease if the
/// request has none. Fails if the key is deleted during the wait, for example with its lease.
pub(super) async fn lock(mut caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: LockRequest = decode(body)?;
    let lease = caller.lease(request.lease).await?;
    let queue = KeyQueue::new(&request.name);
    let added = caller.add_key(&queue, lease, Bytes::new()).await?;
    let header = if added.is_first {
        added.header
    } else {
        let header = caller.wait_until_first(&queue, &added.key).await?;
        header.ok_or(Status::SESSION_EXPIRED)?
    };
    Ok(caller.context.encode(&LockResponse {
        header: Some(header),
        key: added.key.key,
    }))
}

/// Deletes the key of a lock, whoever holds it.
pub(super) async fn unlock(caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: UnlockRequest = decode(body)?;
    let deleted = caller.delete(request.key).await?;
    Ok(caller.context.encode(&UnlockResponse {
        header: deleted.header,
    }))
}
