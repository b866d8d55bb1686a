//! The task of a feed: watches on a member, and resumes after failures.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;
use quorate_frontend::{Code, Metadata, Method, Status};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::batch::Batch;
use super::hub::{Hub, Id, Selector};
use crate::grpc::message::{decode, encode};
use crate::grpc::service::Proxy;
use crate::grpc::upstream::{NO_ENDPOINT, Responses};

/// Pause before a feed resumes.
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// Longest time for which a feed holds events that no queue has room for.
const FULL_QUEUES_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a progress request no longer delays the next one. Members ignore requests while a watcher is not synced.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct FeedTask {
    pub(super) proxy: Proxy,
    pub(super) id: Id,
    pub(super) wake: Arc<Notify>,
    pub(super) selector: Arc<Selector>,
}

impl FeedTask {
    /// Keeps a watch open on a member until the hub removes this feed. Resumes it after a temporary failure; any other
    /// failure, or a lost leader that the watchers require, ends their streams.
    pub(super) async fn run(self) {
        while let Some(revision) = self.reset_for_next_watch() {
            if let Err(status) = self.watch(revision).await {
                let lacks_leader = status == Status::NO_LEADER || status == NO_ENDPOINT;
                let is_temporary = matches!(
                    status.code(),
                    Code::Unavailable | Code::Canceled | Code::Unknown
                );
                if self.selector.has_leader && lacks_leader {
                    self.hub().fail(self.id, &Status::NO_LEADER);
                } else if !is_temporary {
                    self.hub().fail(self.id, &status);
                }
            }
            if self.exists() {
                sleep(RESUME_PAUSE).await;
            }
        }
    }

    fn hub(&self) -> MutexGuard<'_, Hub> {
        self.proxy.shared.hub.lock()
    }

    /// Resets the feed for a new call to a member. Returns the revision to watch from; `None` if the feed was removed.
    fn reset_for_next_watch(&self) -> Option<i64> {
        self.hub().restart(self.id)
    }

    fn exists(&self) -> bool {
        self.hub().has_feed(self.id)
    }

    /// Opens one watch call to a member at `start_revision`, passes its responses to the hub, and sends it the progress
    /// requests of the watchers, until the call or the feed ends.
    async fn watch(&self, start_revision: i64) -> Result<(), Status> {
        let ended = async {
            while self.exists() {
                self.wake.notified().await;
            }
        };
        let (requests, mut responses) = tokio::select! {
            opened = Box::pin(self.open(start_revision)) => opened?,
            () = ended => return Ok(()),
        };
        // Only one progress request is open at a time, until it is answered or this deadline passes. Otherwise the
        // response to an earlier one could be taken for that to a client's later request.
        let mut progress_deadline = None;
        while self.exists() {
            if progress_deadline.is_none()
                && let Some(Ok(slot)) = requests.as_ref().map(mpsc::Sender::try_reserve)
                && self.hub().take_progress_request(self.id)
            {
                slot.send(request(RequestUnion::ProgressRequest(
                    pb::WatchProgressRequest {},
                )));
                progress_deadline = Some(Instant::now() + PROGRESS_TIMEOUT);
            }
            let message = tokio::select! {
                message = responses.next() => message?,
                () = self.wake.notified() => continue,
                () = sleep_until(progress_deadline.unwrap_or_else(Instant::now)), if progress_deadline.is_some() => {
                    progress_deadline = None;
                    continue;
                }
            };
            let Some(message) = message else { break };
            let response: pb::WatchResponse = decode(&message)?;
            drop(message);
            if response.canceled {
                self.hub().handle_canceled(self.id, &response);
                break;
            } else if response.events.is_empty() {
                let is_requested = response.watch_id == super::stream::NO_WATCH_ID;
                if is_requested {
                    progress_deadline = None;
                }
                self.hub().handle_progress(
                    self.id,
                    response.header.unwrap_or_default(),
                    is_requested,
                );
            } else {
                self.deliver(response).await;
            }
        }
        Ok(())
    }

    /// Creates the watcher on a member and reports its response, which may be a rejection, to the hub. Returns the
    /// sender for further requests, and the responses.
    async fn open(
        &self,
        start_revision: i64,
    ) -> Result<(Option<mpsc::Sender<Bytes>>, Responses), Status> {
        let Selector {
            token,
            has_leader,
            key,
            range_end,
            filters,
            prev_kv,
        } = Selector::clone(&self.selector);
        // Progress notifications advance a feed without events, so that it does not resume at a compacted revision.
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            filters,
            prev_kv,
            progress_notify: true,
            ..Default::default()
        };
        let metadata = Metadata {
            token,
            has_leader,
            ..Default::default()
        };
        let first = request(RequestUnion::CreateRequest(create));
        let (requests, mut responses) = self
            .proxy
            .upstream
            .stream(Method::WatchWatch, &metadata, first, true)
            .await?;
        let response: pb::WatchResponse = decode(&responses.next().await?.ok_or(Status::STOPPED)?)?;
        if !response.created {
            return Err(Status::new(
                Code::Internal,
                "grpc-proxy: the member did not create the watcher",
            ));
        }
        self.hub().handle_created(self.id, &response);
        Ok((requests, responses))
    }

    /// Removes the namespace from the events, encodes them once, and queues them for the feed's watchers. First waits
    /// for a limited time if all their queues are full.
    async fn deliver(&self, mut response: pb::WatchResponse) {
        let kvs = response
            .events
            .iter_mut()
            .flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv));
        self.proxy.shared.namespace.strip_all(kvs);
        let total_bytes = self.hub().total_bytes();
        let batch = Arc::new(Batch::new(
            response.header.unwrap_or_default(),
            &response.events,
            total_bytes,
        ));
        drop(response);
        let deadline = Instant::now() + FULL_QUEUES_TIMEOUT;
        while self.check_backpressure() {
            let woken = timeout_at(deadline, self.wake.notified()).await;
            if woken.is_err() {
                break;
            }
        }
        self.hub().handle_events(self.id, &batch);
        // The streams of this thread get their turn before the next batch.
        tokio::task::yield_now().await;
    }

    /// Returns true if the queues of all watchers are full, and then arranges a wake-up for when one has room.
    fn check_backpressure(&self) -> bool {
        self.hub().check_backpressure(self.id)
    }
}

fn request(request: RequestUnion) -> Bytes {
    encode(&pb::WatchRequest {
        request_union: Some(request),
    })
}
