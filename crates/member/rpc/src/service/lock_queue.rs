//! Waits and requests that the services `Lock` and `Election` share.
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_frontend::message_reader::PREFIX_BYTES;
use quorate_frontend::{Call, Code, Status, UnaryResponse};
use quorate_mvcc::WatchCreate;
use quorate_proto::Decodable;
use quorate_proto::concurrency::{Added, KeyQueue, Position, QueuedKey};
use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinHandle;

use super::context::{Context, decode};
use super::credentials::as_verified_user;
use super::key_watch::KeyWatch;
use super::{kv, lease};

/// Time to live of a lease that the server grants, in seconds. Only the client can renew it.
///
/// Source: etcd v3.7.1 client/v3/concurrency/session.go `defaultSessionTTL`.
const LEASE_TTL_S: i64 = 60;

/// User that deletes the key of a failed call. It exists whenever authentication is on.
const ROOT: &str = "root";

/// Time after which a request is repeated that failed because of an overload or an election.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Time for which the error of a call waits for the deletion of its key.
const DELETE_WAIT: Duration = Duration::from_secs(2);

/// Handler of a unary method.
type Handler = fn(&Rc<Context>, &Call, Bytes) -> Result<UnaryResponse, Status>;

/// Caller of a lock or election method. The requests that the method needs are handled as if the caller had sent them.
pub(super) struct Caller {
    pub(super) context: Rc<Context>,
    call: Call,
}

impl Caller {
    pub(super) fn new(context: &Rc<Context>, call: &Call) -> Self {
        Self {
            context: context.clone(),
            call: call.clone(),
        }
    }

    /// Runs the first request of a call that may wait, with the caller's token. If it succeeds, later requests need
    /// only the permissions of the token's user, so that the wait can outlast the token.
    ///
    /// Differs from etcd: there, each request needs the token, so a call that has waited long fails when it wins.
    pub(super) async fn verify_with<R>(
        &mut self,
        request: impl AsyncFnOnce(&Self) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let identity = self.context.identity(&self.call).await;
        let identity = identity.map_err(without_code)?;
        let response = request(self).await?;
        if !identity.is_none() {
            self.call = as_verified_user(&self.call, &identity.username);
        }
        Ok(response)
    }

    /// Runs `attempt`, and repeats it while it fails because the auth store has changed meanwhile. This applies only
    /// after `verify_with`, when each attempt gets the user's current permissions. With a token, the client must handle
    /// the error.
    async fn with_current_permissions<R>(
        &self,
        attempt: impl AsyncFn() -> Result<R, Status>,
    ) -> Result<R, Status> {
        loop {
            match attempt().await {
                Err(status)
                    if status == Status::AUTH_OLD_REVISION && self.call.verified_user.is_some() =>
                {
                    tokio::task::yield_now().await;
                }
                result => return result,
            }
        }
    }

    /// Opens a watch stream without watchers for the caller.
    pub(super) fn open_watch(&self) -> KeyWatch {
        KeyWatch::open(&self.context, &self.call)
    }

    /// Checks that the caller may still read a range.
    pub(super) async fn authorize(&self, range: &pb::RangeRequest) -> Result<(), Status> {
        let check = async || {
            let identity = self.context.identity(&self.call).await?;
            self.context.authorize(&identity, &Operation::Range(range))
        };
        let checked = self.with_current_permissions(check).await;
        checked.map_err(without_code)
    }

    /// Runs the `handler` of a unary method with the caller's credentials, and decodes its response.
    async fn try_call<R: Decodable>(
        &self,
        handler: Handler,
        request: &impl prost::Message,
    ) -> Result<R, Status> {
        let body = Bytes::from(request.encode_to_vec());
        let attempt = async || {
            let response = handler(&self.context, &self.call, body.clone())?;
            response.wait().await
        };
        let response = self.with_current_permissions(attempt).await?;
        let reads = &self.context.file_reads;
        let origin = self.call.origin();
        let wire = if response.has_remainder() {
            // The rest of the response must be read from the store, which may block.
            reads.run(origin, move || response.to_wire()).await?
        } else {
            response.to_wire()
        };
        decode(wire.slice(PREFIX_BYTES..))
    }

    /// Runs a request as [`Caller::try_call`] does, with the error codes of the services `Lock` and `Election`.
    async fn call<R: Decodable>(
        &self,
        handler: Handler,
        request: &impl prost::Message,
    ) -> Result<R, Status> {
        self.try_call(handler, request).await.map_err(without_code)
    }

    /// Runs a read for a call that waits anyway, and repeats it while the cluster is overloaded or has no leader.
    /// Failing the call instead would leave its key in the queue, since the deletion could not be replicated at such a
    /// time either.
    pub(super) async fn read_until_served<R: Decodable>(
        &self,
        handler: Handler,
        request: &impl prost::Message,
    ) -> Result<R, Status> {
        loop {
            match self.try_call(handler, request).await {
                Err(status) if is_temporary(&status) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result.map_err(without_code),
            }
        }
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
    /// it is the oldest one, and its value if it existed. Verifies the caller as [`Caller::verify_with`] does.
    pub(super) async fn add_key(
        &mut self,
        queue: &KeyQueue,
        lease: i64,
        value: Bytes,
    ) -> Result<Added, Status> {
        let add = queue.add(lease, value);
        let response = self
            .verify_with(async |caller| caller.txn(&add).await)
            .await?;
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
            status = self.context.wait_for_refusal() => Err(status),
        };
        // The caller has not gone away, so the guard is disarmed.
        delete_on_drop.0 = None;
        if result.is_err() {
            self.leave_queue(entry).await;
        }
        result
    }

    /// Deletes the key of a call that fails. The error must be sent afterwards: a caller that tries again with the same
    /// lease would otherwise find the old key, and lose it.
    pub(super) async fn leave_queue(&self, entry: &QueuedKey) {
        let _ = tokio::time::timeout(DELETE_WAIT, self.spawn_deletion(entry)).await;
    }

    /// Starts a task that deletes the caller's key. It acts as root, since the caller may have lost the permission that
    /// it had when it added the key.
    fn spawn_deletion(&self, entry: &QueuedKey) -> JoinHandle<()> {
        let mut root = Self::new(&self.context, &as_verified_user(&Call::default(), ROOT));
        root.call.method_name = "LockCleanup";
        let delete = entry.delete();
        tokio::task::spawn_local(async move {
            // The caller may keep its lease, so the key must not stay because of an overload. After any other failure
            // it is deleted with its lease.
            let overload = Status::REQUEST_TOO_MANY_REQUESTS;
            while let Err(status) = root.txn(&delete).await {
                // `txn` has replaced the code, so only the text identifies the error.
                if status.message() != overload.message() || !root.context.is_serving() {
                    return;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        })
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
            let response = self.read_until_served(kv::txn, &find).await?;
            let (older, revision) = match entry.position(&response) {
                Position::First(header) => return Ok(Some(header)),
                Position::Deleted => return Ok(None),
                Position::Behind { key, revision } => (key, revision),
            };
            // Wait for the deletion of the next older key, or of the caller's own.
            let watch = self.open_watch();
            for key in [entry.key.clone(), older] {
                watch.add(WatchCreate {
                    key,
                    start_revision: revision + 1,
                    no_put: true,
                    ..Default::default()
                });
            }
            // Afterwards one of the keys is deleted, or a compaction or a revocation has cancelled the watch.
            watch.next().await;
        }
    }
}

/// Changes the code of a status to `Unknown` and keeps its text, as etcd's lock and election services do. Only
/// "context canceled", "context deadline exceeded" and the refusal that sends a client to another member keep their codes.
fn without_code(status: Status) -> Status {
    if status == Status::CONTEXT_CANCELED
        || status == Status::CONTEXT_DEADLINE_EXCEEDED
        || status == Status::BEHIND
    {
        return status;
    }
    Status::new(Code::Unknown, status.message().to_owned())
}

/// Returns true if a read may succeed when it is repeated on this member.
fn is_temporary(status: &Status) -> bool {
    let is_unavailable = status.code() == Code::Unavailable && *status != Status::STOPPED;
    is_unavailable || *status == Status::REQUEST_TOO_MANY_REQUESTS
}

/// Deletes a key for its caller when dropped.
struct DeleteOnDrop<'a>(Option<(&'a Caller, &'a QueuedKey)>);

impl Drop for DeleteOnDrop<'_> {
    fn drop(&mut self) {
        if let Some((caller, entry)) = self.0 {
            caller.spawn_deletion(entry);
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
        assert_eq!(without_code(Status::BEHIND), Status::BEHIND);
    }
}
