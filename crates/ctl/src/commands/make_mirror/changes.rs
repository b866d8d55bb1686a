//! The changes in the source of a mirror. They are read ahead, so that a slow destination does not let a compaction overtake them.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::Arc;

use prost::Message as _;
use quorate_client::{CallError, RetryPolicy};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Status, Streaming};

use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::range::prefix_range;
use crate::shared::retry;

/// Maximum size of the changes that are read ahead.
const QUEUE_BYTES_MAX: u32 = 256 << 20;
/// Maximum number of responses that are read ahead.
const QUEUE_BATCHES_MAX: usize = 1 << 20;

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Events of whole revisions, in their order.
pub(super) struct Batch {
    pub(super) events: Vec<Event>,
    _bytes: OwnedSemaphorePermit,
}

/// Changes that wait for the destination. An error is the last item.
pub(super) type Queue = mpsc::Receiver<Outcome<Batch>>;
type Sender = mpsc::Sender<Outcome<Batch>>;

pub(super) fn queue() -> (Sender, Queue) {
    mpsc::channel(QUEUE_BATCHES_MAX)
}

pub(super) fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Reader of the changes of the keys with a prefix.
pub(super) struct Changes<'a> {
    source: &'a Connected,
    prefix: &'a [u8],
    /// First revision that is not read yet.
    next: i64,
    /// Number of keys before that revision, if it is known.
    key_count: Option<i64>,
    free_bytes: Arc<Semaphore>,
}

impl<'a> Changes<'a> {
    /// Begins after `revision`, at which there were `key_count` keys.
    pub(super) fn after_copy(
        source: &'a Connected,
        prefix: &'a [u8],
        revision: i64,
        key_count: i64,
    ) -> Self {
        Self {
            source,
            prefix,
            next: revision.saturating_add(1),
            key_count: Some(key_count),
            free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize)),
        }
    }

    /// Begins at `revision`. Counts the keys just before it, so that a later compaction can be checked for missed
    /// changes.
    pub(super) async fn from_revision(
        source: &'a Connected,
        prefix: &'a [u8],
        revision: i64,
    ) -> Self {
        let mut changes = Self::after_copy(source, prefix, revision - 1, 0);
        let request = RangeRequest {
            count_only: true,
            ..changes.range_at(revision - 1)
        };
        let counted = source
            .client
            .call("KV/Range", &request, None, RetryPolicy::Repeatable);
        // The count stays unknown if that revision is compacted or lies in the future.
        let counted: Option<RangeResponse> = counted.await.ok();
        changes.key_count = counted.map(|response| response.count);
        changes
    }

    /// Sends all changes to the queue, and at last the error that has ended them. `newest_copied` is the highest revision of
    /// a key in the first copy.
    pub(super) async fn read(mut self, queue: Sender, newest_copied: &Cell<i64>) -> Infallible {
        let Err(failure) = self.follow(&queue, newest_copied).await;
        // The queue is closed only if the mirror has failed already.
        let _ = queue.send(Err(failure)).await;
        std::future::pending().await
    }

    /// Sends the changes of the source to `queue` until an error ends that. Opens a new watch after a broken stream, or
    /// after a compaction that has hidden no change. `newest_copied` is the highest revision of a key in the first
    /// copy.
    async fn follow(&mut self, queue: &Sender, newest_copied: &Cell<i64>) -> Outcome<Infallible> {
        loop {
            match self.watch(queue).await {
                Ok(cancellation) if cancellation.compact_revision != 0 => {
                    // The compacted revisions can be skipped if they changed no key with the prefix. A copied key from
                    // those revisions proves that they did.
                    let compact_revision = cancellation.compact_revision;
                    let has_copied_newer = newest_copied.get() >= self.next;
                    if has_copied_newer || !self.is_unchanged_at(compact_revision).await? {
                        return Err(Failure::error(COMPACTED));
                    }
                    self.next = compact_revision.saturating_add(1);
                }
                Ok(cancellation) => {
                    let reason = cancellation.cancel_reason;
                    return Err(Failure::error(format!(
                        "watch is canceled by the server: {reason}"
                    )));
                }
                Err(error) => {
                    let client = &self.source.client;
                    retry::recover(client, error).await?;
                    // A new login comes before each new watch, because old versions of etcd report a stale token as a
                    // missing permission. A login error is ignored, since the next watch reports the cause.
                    let _ = client.log_in(self.source.deadline()).await;
                }
            }
        }
    }

    /// Sends the changes of one watch to the queue. Returns the response that cancels it.
    async fn watch(&mut self, queue: &Sender) -> Result<WatchResponse, CallError> {
        let (key, range_end) = prefix_range(self.prefix);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: self.next,
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let (sender, requests) = mpsc::channel(1);
        let request_union = Some(RequestUnion::CreateRequest(create));
        sender
            .try_send(WatchRequest { request_union })
            .expect("a new queue has room");
        let client = &self.source.client;
        let mut responses: Streaming<WatchResponse> =
            client.stream("Watch/Watch", requests, true).await?;
        loop {
            let response = responses.message().await.map_err(CallError::Status)?;
            let response = response.ok_or_else(retry::stream_ended)?;
            if client.is_stale_token(&response.cancel_reason) {
                return Err(CallError::Status(Status::unauthenticated(
                    response.cancel_reason,
                )));
            }
            if response.canceled || response.compact_revision != 0 {
                return Ok(response);
            }
            if !response.created {
                self.advance(&response);
                self.enqueue(response, queue).await;
            }
        }
    }

    /// Sets the next revision to read past the events of a response, or past the progress that it reports. Updates
    /// `key_count` by the keys that the events create and delete.
    fn advance(&mut self, response: &WatchResponse) {
        let progress = response.header.map_or(0, |header| header.revision);
        let last = response.events.last().map_or(progress, revision);
        self.next = self.next.max(last.saturating_add(1));
        let mut growth = 0;
        for event in &response.events {
            let is_new_key = event.kv.as_ref().is_some_and(|kv| kv.version == 1);
            match event.r#type() {
                EventType::Put if is_new_key => growth += 1,
                EventType::Put => {}
                EventType::Delete => growth -= 1,
            }
        }
        self.key_count = self.key_count.map(|count| count.saturating_add(growth));
    }

    /// Adds the events of a response to the queue. Waits while it holds [`QUEUE_BYTES_MAX`] or [`QUEUE_BATCHES_MAX`].
    async fn enqueue(&self, response: WatchResponse, queue: &Sender) {
        let bytes = response.encoded_len() + response.events.capacity() * size_of::<Event>();
        // The cap lets an oversized response pass once the queue is empty, instead of waiting forever.
        let bytes = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(QUEUE_BYTES_MAX);
        let permit = Arc::clone(&self.free_bytes).acquire_many_owned(bytes).await;
        let batch = Batch {
            events: response.events,
            _bytes: permit.expect("the semaphore is never closed"),
        };
        // The queue is closed only if the mirror has failed already.
        let _ = queue.send(Ok(batch)).await;
    }

    /// Returns true if the keys at `revision` match the changes read so far: none was modified from revision
    /// `self.next` on, and their number shows that none was deleted. Returns false if the expected number is unknown.
    async fn is_unchanged_at(&self, revision: i64) -> Outcome<bool> {
        let request = RangeRequest {
            min_mod_revision: self.next,
            limit: 1,
            keys_only: true,
            ..self.range_at(revision)
        };
        let client = &self.source.client;
        let newer: RangeResponse = retry::call(client, "KV/Range", &request).await?;
        let request = RangeRequest {
            count_only: true,
            ..self.range_at(revision)
        };
        let all: RangeResponse = retry::call(client, "KV/Range", &request).await?;
        Ok(newer.kvs.is_empty() && Some(all.count) == self.key_count)
    }

    fn range_at(&self, revision: i64) -> RangeRequest {
        let (key, range_end) = prefix_range(self.prefix);
        RangeRequest {
            key,
            range_end,
            revision,
            ..RangeRequest::default()
        }
    }
}
