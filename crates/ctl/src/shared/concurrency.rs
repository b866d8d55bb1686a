//! Key of the commands `lock` and `elect` in a queue of etcd's locks and elections.

use std::cell::Cell;
use std::fmt;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{CallError, RetryPolicy, with_deadline};
use quorate_proto::concurrency::{KeyQueue, Position, QueuedKey};
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::log;
use crate::shared::interrupt::Interrupt;
use crate::shared::renewal::{Lease, LeaseEnd, Validity};
use crate::shared::retry;
use crate::terminal::try_print;

/// Time without a response before a release is also sent to the next endpoint.
const RELEASE_HEDGE_DELAY: Duration = Duration::from_secs(2);
/// Pause after the server has refused to read or watch the key of a holder.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// Key that is the oldest one of its queue: it holds the lock, or leads.
pub(crate) struct Holder<'a> {
    key: Key<'a>,
    /// Header of the response in which the key was the oldest one.
    pub(crate) header: ResponseHeader,
    /// Renews the lease of the key. Ready when the lease has ended, or is about to.
    lease_ended: Pin<Box<dyn Future<Output = LeaseEnd> + 'a>>,
}

/// Reason why a holder has lost its key.
#[derive(Debug)]
pub(crate) enum Loss {
    Lease(LeaseEnd),
    Deleted,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lease(end) => end.fmt(f),
            Self::Deleted => {
                f.write_str("its key was deleted, or its lease expired or was revoked")
            }
        }
    }
}

impl Loss {
    /// Logs why the key was lost, and returns a failure with `message`. That is etcdctl's text, which does not give the
    /// reason.
    fn into_failure(self, message: &str) -> Failure {
        log::write("warn", "session ended", &[("reason", &self.to_string())]);
        Failure::error(message)
    }
}

impl<'a> Holder<'a> {
    /// Adds a key with `value` and a new lease of `ttl` seconds to the lock or election `name`, and waits until that
    /// key is the oldest one. Fails if a signal arrives first, or with the message `expired` if the lease ends first.
    pub(crate) async fn acquire(
        ctx: &'a Connected,
        name: &[u8],
        value: Bytes,
        ttl: i64,
        expired: &str,
        interrupt: &mut Interrupt,
    ) -> Outcome<Holder<'a>> {
        let canceled = || Failure::error("context canceled");
        let (mut holder, is_first) = tokio::select! {
            joined = Self::join(ctx, KeyQueue::new(name), value, ttl, expired) => joined?,
            () = interrupt.wait() => return Err(canceled()),
        };
        if is_first {
            return Ok(holder);
        }
        let failure = tokio::select! {
            biased;
            end = &mut holder.lease_ended => Loss::Lease(end).into_failure(expired),
            () = interrupt.wait() => canceled(),
            first = holder.key.wait_until_first() => match first {
                Ok(Some(header)) => {
                    holder.header = header;
                    return Ok(holder);
                }
                Ok(None) => Loss::Deleted.into_failure(expired),
                Err(failure) => failure,
            },
        };
        // The key leaves the queue now. If its deletion fails, it is deleted when its lease expires.
        let _ = holder.release(ctx.deadline()).await;
        Err(failure)
    }

    /// Adds a key with a new lease to the queue. The second value is true if the key is the oldest one. Fails with
    /// `expired_message` if the lease ends first.
    async fn join(
        ctx: &'a Connected,
        queue: KeyQueue,
        value: Bytes,
        ttl: i64,
        expired_message: &str,
    ) -> Outcome<(Holder<'a>, bool)> {
        // The grant is safe to retry: if a response is lost, that lease never gets a key, and expires.
        let request = LeaseGrantRequest { ttl, id: 0 };
        let granted = retry::call(&ctx.client, "Lease/LeaseGrant", &request).await;
        let LeaseGrantResponse { id, .. } = granted?;
        let lease = Rc::new(Lease::new(&ctx.client, id));
        let expiry_failure = |end| Loss::Lease(end).into_failure(expired_message);
        let first_renewal = lease.begin().await.map_err(expiry_failure)?;
        // This future renews the lease for as long as it is polled.
        let mut lease_ended = Box::pin({
            let lease = Rc::clone(&lease);
            let give_up_time = |validity: Validity| validity.end() - validity.margin();
            let ignore_response = drop;
            async move {
                lease
                    .keep_alive(first_renewal, give_up_time, ignore_response)
                    .await
            }
        });
        let added = tokio::select! {
            biased;
            end = &mut lease_ended => return Err(expiry_failure(end)),
            response = txn(ctx, queue.add(id, value)) => queue.added(id, &response?),
        };
        let holder = Holder {
            key: Key {
                ctx,
                queue,
                entry: added.key,
                lease,
            },
            header: added.header,
            lease_ended,
        };
        Ok((holder, added.is_first))
    }

    pub(crate) fn key(&self) -> &Bytes {
        &self.key.entry.key
    }

    /// Returns the time that the last confirmed renewal of the lease covers.
    pub(crate) fn validity(&self) -> Validity {
        self.key
            .lease
            .validity()
            .expect("the lease was renewed before the key was added")
    }

    /// Renews the lease and watches the key until one of them is lost. If no renewal is confirmed, it returns
    /// [`Validity::margin`] before the lease can expire, so that this holder can stop before the next one begins.
    pub(crate) async fn hold(&mut self) -> Loss {
        tokio::select! {
            end = &mut self.lease_ended => Loss::Lease(end),
            () = self.key.wait_until_deleted(self.header.revision) => Loss::Deleted,
        }
    }

    /// Prints the key, holds it until a signal arrives, and releases it. Fails with the message `expired` if it is lost.
    pub(crate) async fn hold_until_signal(
        mut self,
        expired: &str,
        mut interrupt: Interrupt,
    ) -> Outcome {
        let ctx = self.key.ctx;
        let request = RangeRequest {
            key: self.key().clone(),
            ..RangeRequest::default()
        };
        // Ends only with a failure. The lease is renewed while the key is read and printed.
        let print_key = async {
            let response = retry::call(&ctx.client, "KV/Range", &request).await;
            let response: RangeResponse = response?;
            if response.kvs.is_empty() {
                return Err(Failure::error("lock lost on init"));
            }
            try_print(&ctx.printer.range(&response)?)?;
            std::future::pending().await
        };
        let printed = tokio::select! {
            biased;
            loss = self.hold() => return Err(loss.into_failure(expired)),
            () = interrupt.wait() => Ok(()),
            failed = print_key => failed,
        };
        // The key is released even if it could not be printed.
        let released = self.release(ctx.deadline()).await;
        printed?;
        released?.map_err(|loss| loss.into_failure(expired))
    }

    /// Deletes the key, which gives up the lock or the leadership. Does not revoke the lease. The inner result is an error if
    /// the key was gone already.
    ///
    /// Until `deadline`, a failed deletion is retried, and a slow one is also sent to the next endpoint.
    pub(crate) async fn release(&self, deadline: Option<Instant>) -> Outcome<Result<(), Loss>> {
        let client = &self.key.ctx.client;
        let delete = self.key.entry.delete();
        // Number of deletions that may have reached a server.
        let sent = Cell::new(0);
        let attempt = || async {
            loop {
                // Connecting first keeps an attempt that still waits for a connection out of `sent`.
                client.endpoint(None).await?;
                sent.update(|count| count + 1);
                match client
                    .call("KV/Txn", &delete, None, RetryPolicy::NonRepeatable)
                    .await
                {
                    // The transaction fails if the key is missing. That is no loss if another attempt may have deleted
                    // it.
                    Ok(TxnResponse { succeeded, .. }) => return Ok(succeeded || sent.get() > 1),
                    Err(error) => retry::recover(client, error).await?,
                }
            }
        };
        let released = async { Ok(retry::hedge(client, RELEASE_HEDGE_DELAY, attempt).await) };
        let was_held = with_deadline(deadline, released).await.flatten()?;
        Ok(if was_held { Ok(()) } else { Err(Loss::Deleted) })
    }
}

/// Key of this program in a queue.
struct Key<'a> {
    ctx: &'a Connected,
    queue: KeyQueue,
    entry: QueuedKey,
    lease: Rc<Lease<'a>>,
}

impl Key<'_> {
    /// Waits until the key is the oldest one, and returns the header of the last read; `None` if the key was deleted.
    async fn wait_until_first(&self) -> Outcome<Option<ResponseHeader>> {
        loop {
            let wait_for_predecessor = async {
                let position = self.position().await?;
                if let Position::Behind { key, revision } = &position {
                    watch_deletion(self.ctx, key, *revision).await?;
                }
                Ok(position)
            };
            match self.unless_reopened(wait_for_predecessor).await? {
                Some(Position::First(header)) => return Ok(Some(header)),
                Some(Position::Deleted) => return Ok(None),
                // The predecessor is gone or the wait was cut short, so the position is read again.
                _ => {}
            }
        }
    }

    /// Waits until the key, which was the oldest one at `revision`, is deleted.
    async fn wait_until_deleted(&self, revision: i64) {
        // Only the first watch can start at `revision`. Each later one first reads whether the key still exists.
        let mut first_revision = Some(revision);
        loop {
            let is_deleted = async {
                let revision = match first_revision.take() {
                    Some(revision) => revision,
                    None => match self.position().await? {
                        Position::First(header) => header.revision,
                        _ => return Ok(true),
                    },
                };
                watch_deletion(self.ctx, &self.entry.key, revision).await
            };
            match self.unless_reopened(is_deleted).await {
                Ok(Some(true)) => return,
                // The watch has ended, or was abandoned.
                Ok(Some(false) | None) => {}
                // The server has refused the read or the watch. The key may still exist, so this is tried again.
                Err(_) => tokio::time::sleep(REFUSAL_PAUSE).await,
            }
        }
    }

    async fn position(&self) -> Outcome<Position> {
        let found = txn(self.ctx, self.queue.find(&self.entry)).await?;
        Ok(self.entry.position(&found))
    }

    /// Waits for `work`, or returns `None` as soon as the lease renewals move to a new stream. In that case the
    /// previous member may hang, and `work` with it, so the caller starts again.
    async fn unless_reopened<T>(
        &self,
        work: impl Future<Output = Outcome<T>>,
    ) -> Outcome<Option<T>> {
        tokio::select! {
            biased;
            result = work => result.map(Some),
            () = self.lease.reopened.notified() => Ok(None),
        }
    }
}

/// Runs a transaction that may be repeated.
async fn txn(ctx: &Connected, request: TxnRequest) -> Outcome<TxnResponse> {
    retry::call(&ctx.client, "KV/Txn", &request)
        .await
        .map_err(Failure::from)
}

/// Waits for a deletion of `key` after `revision`. Returns false if the watch ends first.
async fn watch_deletion(ctx: &Connected, key: &Bytes, revision: i64) -> Outcome<bool> {
    let deletion = WatchCreateRequest {
        key: key.clone(),
        start_revision: revision + 1,
        filters: vec![FilterType::Noput.into()],
        ..WatchCreateRequest::default()
    };
    // Puts are filtered out, so any event is the deletion.
    let deleted = watch_until(ctx, deletion, |_| Ok(Some(()))).await?;
    Ok(deleted.is_some())
}

/// Opens a watch, and calls `check` with each response that has events, until it returns a value. Returns `None` if the
/// stream breaks, the member has no leader, the token is stale or the revision is compacted, so that the keys must be read
/// again.
pub(crate) async fn watch_until<T>(
    ctx: &Connected,
    request: WatchCreateRequest,
    mut check: impl FnMut(WatchResponse) -> Outcome<Option<T>>,
) -> Outcome<Option<T>> {
    let (sender, requests) = mpsc::channel(1);
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    };
    sender.try_send(request).expect("a new queue has room");
    // The outer error is a broken stream, from which the client may recover. The inner outcome is final.
    let watched = async {
        let needs_leader = true;
        let opened = ctx
            .client
            .stream("Watch/Watch", requests, needs_leader)
            .await;
        let mut responses: tonic::Streaming<WatchResponse> = opened?;
        loop {
            let response = responses.message().await.map_err(CallError::Status)?;
            let response = response.ok_or_else(retry::stream_ended)?;
            if response.compact_revision != 0 {
                return Ok(Ok(None));
            }
            if ctx.client.is_stale_token(&response.cancel_reason) {
                let status = Status::unauthenticated(response.cancel_reason);
                return Err(CallError::Status(status));
            }
            if response.canceled {
                return Ok(Err(Failure::error(response.cancel_reason)));
            }
            if response.events.is_empty() {
                continue;
            }
            match check(response) {
                Ok(None) => {}
                outcome => return Ok(outcome),
            }
        }
    };
    match watched.await {
        Ok(outcome) => outcome,
        Err(error) => {
            retry::recover(&ctx.client, error).await?;
            Ok(None)
        }
    }
}
