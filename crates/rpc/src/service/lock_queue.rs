//! Waits and requests that the services `Lock` and `Election` share.
use std::rc::Rc;

use bytes::Bytes;
use quorate_mvcc::WatchCreate;
use quorate_proto::Decodable;
use quorate_proto::concurrency::{Added, KeyQueue, Position, QueuedKey};
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use super::credentials::Credentials;
use super::key_watch::KeyWatch;
use super::{kv, lease};
use crate::message_reader::PREFIX_BYTES;
use crate::service_api::UnaryResponse;
use crate::status::{Code, Status};

/// Time to live of a lease that the server grants, in seconds. Only the client can renew it.
///
/// Source: etcd v3.7.1 client/v3/concurrency/session.go `defaultSessionTTL`.
const LEASE_TTL_S: i64 = 60;

/// Handler of a unary method.
type Handler = fn(&Rc<Context>, &Credentials, Bytes) -> UnaryResponse;

/// Caller of a lock or election method. The requests that the method needs are handled as if the caller had sent them.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) context: Rc<Context>,
    credentials: Credentials,
}

impl Caller {
    pub(super) fn new(context: &Rc<Context>, credentials: &Credentials) -> Self {
        Self {
            context: context.clone(),
            credentials: credentials.clone(),
        }
    }

    /// Runs the `handler` of a unary method with the caller's credentials, and decodes its response.
    async fn call<R: Decodable>(
        &self,
        handler: Handler,
        request: &impl prost::Message,
    ) -> Result<R, Status> {
        let body = Bytes::from(request.encode_to_vec());
        let response = handler(&self.context, &self.credentials, body).wait().await;
        let response = response.map_err(without_code)?;
        decode(response.to_wire().slice(PREFIX_BYTES..))
    }

    pub(super) async fn txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        self.call(kv::txn, request).await
    }

    pub(super) async fn range(
        &self,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        self.call(kv::range, request).await
    }

    pub(super) async fn delete(&self, key: Bytes) -> Result<pb::DeleteRangeResponse, Status> {
        let request = pb::DeleteRangeRequest {
            key,
            ..Default::default()
        };
        self.call(kv::delete_range, &request).await
    }

    /// Returns `id`, or the id of a newly granted lease if `id` is 0.
    pub(super) async fn lease(&self, id: i64) -> Result<i64, Status> {
        if id != 0 {
            return Ok(id);
        }
        let request = pb::LeaseGrantRequest {
            ttl: LEASE_TTL_S,
            id: 0,
        };
        let granted: pb::LeaseGrantResponse = self.call(lease::grant, &request).await?;
        Ok(granted.id)
    }

    /// Adds the key of a lease to the waiters of a lock or election, unless it exists. The result has the key, whether
    /// it is the oldest one, and its value if it existed.
    pub(super) async fn add_key(
        &self,
        queue: &KeyQueue,
        lease: i64,
        value: Bytes,
    ) -> Result<Added, Status> {
        let response = self.txn(&queue.add(lease, value)).await?;
        Ok(queue.added(lease, &response))
    }

    /// Waits until a key is the oldest one of its queue. Returns the header of the last read, or `None` if the key was
    /// deleted, for example with its lease. If the wait fails or its caller goes away, the key is deleted.
    ///
    /// Differs from etcd: there, a wait continues after its lease has ended, until the older keys are deleted. And etcd
    /// deletes the key of a cancelled wait without a user, so if authentication is enabled, it stays until its lease
    /// ends.
    pub(super) async fn wait_until_first(
        &self,
        queue: &KeyQueue,
        entry: &QueuedKey,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let mut delete_on_drop = DeleteOnDrop(Some((self, entry)));
        let result = tokio::select! {
            result = self.wait_for_position(queue, entry) => result,
            () = self.context.stopping() => Err(Status::STOPPED),
        };
        if result.is_ok() {
            delete_on_drop.0 = None;
        }
        result
    }

    /// Waits until `entry` is the oldest key of its queue. Returns the header of the last read, or `None` if the key
    /// was deleted.
    async fn wait_for_position(
        &self,
        queue: &KeyQueue,
        entry: &QueuedKey,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let find = queue.find(entry);
        loop {
            let (older, revision) = match entry.position(&self.txn(&find).await?) {
                Position::First(header) => return Ok(Some(header)),
                Position::Deleted => return Ok(None),
                Position::Behind { key, revision } => (key, revision),
            };
            let watch = KeyWatch::open(&self.context);
            for key in [entry.key.clone(), older] {
                watch.add(WatchCreate {
                    key,
                    start_revision: revision + 1,
                    no_put: true,
                    ..Default::default()
                });
            }
            // Afterwards one of the keys is deleted, or a compaction has cancelled the watch.
            watch.next().await;
        }
    }
}

/// Changes the code of a status to `Unknown` and keeps its text, as etcd's lock and election services do. Only
/// "context canceled" and "context deadline exceeded" keep their codes.
fn without_code(status: Status) -> Status {
    if status == Status::CONTEXT_CANCELED || status == Status::CONTEXT_DEADLINE_EXCEEDED {
        return status;
    }
    Status::new(Code::Unknown, status.message().to_owned())
}

/// Time after which a deletion is repeated that was refused because of an overload.
const DELETE_RETRY: std::time::Duration = std::time::Duration::from_millis(100);

/// Deletes a key for its caller when dropped.
struct DeleteOnDrop<'a>(Option<(&'a Caller, &'a QueuedKey)>);

impl Drop for DeleteOnDrop<'_> {
    fn drop(&mut self) {
        if let Some((caller, entry)) = self.0 {
            let (caller, delete) = (caller.clone(), entry.delete());
            tokio::task::spawn_local(async move {
                // The caller may keep its lease, so the key must not stay because of an overload. After any other
                // failure it is deleted with its lease.
                let refusal = Status::REQUEST_TOO_MANY_REQUESTS;
                let is_refused = |status: Status| status.message() == refusal.message();
                while caller.txn(&delete).await.is_err_and(is_refused)
                    && caller.context.is_serving()
                {
                    tokio::time::sleep(DELETE_RETRY).await;
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_lose_their_codes_but_not_their_texts() {
        let status = without_code(Status::LEASE_NOT_FOUND);
        assert_eq!(status.code(), Code::Unknown);
        assert_eq!(status.message(), "etcdserver: requested lease not found");
        let status = Status::CONTEXT_DEADLINE_EXCEEDED;
        assert_eq!(without_code(status.clone()), status);
    }
}
