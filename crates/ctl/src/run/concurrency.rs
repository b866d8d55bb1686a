//! Key of the commands `lock` and `elect` in a queue of etcd's locks and elections.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{CallError, Deadline, RetryPolicy, STREAM_QUEUE_MAX, is_unreached};
use quorate_proto::concurrency::{KeyQueue, Position, QueuedKey};
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, ResponseHeader, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use super::invocation::{Connected, to_failure};
use super::lease;
use crate::failure::{Failure, Outcome};

/// Pause before the queue is read again after its watch broke.
const REOPEN_PAUSE: Duration = Duration::from_millis(100);

/// Signals that end the command in an orderly way.
pub(super) struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupt {
    /// Starts listening for SIGINT and SIGTERM.
    pub(super) fn new() -> Outcome<Interrupt> {
        let listen = |kind| signal(kind).map_err(|e| Failure::error(e.to_string()));
        Ok(Interrupt {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for SIGINT or SIGTERM.
    pub(super) async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Key that is the oldest one of its queue: it holds the lock, or leads.
pub(super) struct Holder<'a> {
    s: &'a Connected,
    pub(super) entry: QueuedKey,
    /// Header of the response in which the key was the oldest one.
    pub(super) header: ResponseHeader,
    /// Renews the lease of the key. Ready when the lease has ended.
    pub(super) lease_ended: Pin<Box<dyn Future<Output = ()> + 'a>>,
}

impl<'a> Holder<'a> {
    /// Adds a key with `value` and a new lease of `ttl` seconds to the lock or election `name`, and waits until that
    /// key is the oldest one. Fails if a signal arrives first, or with the message `expired` if the lease ends first.
    pub(super) async fn acquire(
        s: &'a Connected,
        (name, value): (&[u8], Bytes),
        ttl: i64,
        expired: &str,
        interrupt: &mut Interrupt,
    ) -> Outcome<Holder<'a>> {
        let canceled = || Failure::error("context canceled");
        let queue = KeyQueue::new(name);
        let add = async {
            let request = LeaseGrantRequest { ttl, id: 0 };
            let policy = RetryPolicy::NonRepeatable;
            let lease: LeaseGrantResponse =
                s.call("Lease/LeaseGrant", request, None, policy).await?;
            let response = txn(s, queue.add(lease.id, value), None, policy).await?;
            Ok::<_, Failure>((lease.id, queue.added(lease.id, &response)))
        };
        let (lease, added) = tokio::select! {
            added = add => added?,
            () = interrupt.wait() => return Err(canceled()),
        };
        let mut holder = Holder {
            s,
            entry: added.key,
            header: added.header,
            lease_ended: Box::pin(async move {
                // An error also means that the lease cannot be renewed.
                let _ = lease::renew_until_ended(s, lease, |_| Ok(())).await;
            }),
        };
        if added.is_first {
            return Ok(holder);
        }
        let first = tokio::select! {
            first = wait_until_first(s, &queue, &holder.entry, expired) => first,
            () = &mut holder.lease_ended => Err(Failure::error(expired)),
            () = interrupt.wait() => Err(canceled()),
        };
        match first {
            Ok(header) => holder.header = header,
            Err(failure) => {
                // If this fails, the key is deleted with its lease.
                let _ = holder.release().await;
                return Err(failure);
            }
        }
        Ok(holder)
    }

    /// Deletes the key, which gives up the lock or the leadership. Does not revoke the lease.
    pub(super) async fn release(&self) -> Outcome {
        let (delete, deadline) = (self.entry.delete(), self.s.deadline());
        txn(self.s, delete, deadline, RetryPolicy::NonRepeatable).await?;
        Ok(())
    }
}

async fn txn(
    s: &Connected,
    request: TxnRequest,
    deadline: Deadline,
    retry: RetryPolicy,
) -> Outcome<TxnResponse> {
    s.call("KV/Txn", request, deadline, retry).await
}

/// Waits until a key is the oldest one of its queue, and returns the header of the last read. Fails with the message
/// `expired` if the key was deleted.
async fn wait_until_first(
    s: &Connected,
    queue: &KeyQueue,
    entry: &QueuedKey,
    expired: &str,
) -> Outcome<ResponseHeader> {
    loop {
        let found = txn(s, queue.find(entry), None, RetryPolicy::Repeatable).await?;
        let (key, revision) = match entry.position(&found) {
            Position::First(header) => return Ok(header),
            Position::Deleted => return Err(Failure::error(expired)),
            Position::Behind { key, revision } => (key, revision),
        };
        let deletion = WatchCreateRequest {
            key,
            start_revision: revision + 1,
            filters: vec![FilterType::Noput.into()],
            ..WatchCreateRequest::default()
        };
        watch_until(s, deletion, |_| Ok(Some(()))).await?;
    }
}

/// Opens a watch, and calls `check` with each response that has events, until it returns a value. Returns `None` if the
/// stream ends or breaks or the revision is compacted, so that the keys must be read again.
pub(super) async fn watch_until<T>(
    s: &Connected,
    request: WatchCreateRequest,
    mut check: impl FnMut(WatchResponse) -> Outcome<Option<T>>,
) -> Outcome<Option<T>> {
    let (sender, requests) = mpsc::channel(STREAM_QUEUE_MAX);
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    };
    sender.try_send(request).expect("a new queue has room");
    let watched = async {
        let opened = s.client.stream("Watch/Watch", requests, false).await;
        let mut responses: tonic::Streaming<WatchResponse> = opened?;
        loop {
            let response = responses.message().await.map_err(CallError::Status)?;
            match response {
                None => return Ok(Ok(None)),
                Some(response) if response.compact_revision != 0 => return Ok(Ok(None)),
                Some(response) if response.canceled => {
                    return Ok(Err(Failure::error(response.cancel_reason)));
                }
                Some(response) if response.events.is_empty() => {}
                Some(response) => match check(response) {
                    Ok(None) => {}
                    ended => return Ok(ended),
                },
            }
        }
    };
    match watched.await {
        Ok(ended) => ended,
        Err(CallError::Status(status)) if is_unreached(&status) => {
            s.client.drop_channel();
            tokio::time::sleep(REOPEN_PAUSE).await;
            Ok(None)
        }
        Err(error) => Err(to_failure(error)),
    }
}
