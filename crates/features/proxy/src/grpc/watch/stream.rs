//! A watch stream of a client: its watch ids, its requests and its responses.
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use quorate_frontend::{Message, Metadata, RequestStream, ResponseSink, Status};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb, ResponseHeader, WatchResponse};

use super::batch::Batch;
use super::hub::{Hub, Id, Item, Selector};
use super::upstream::FeedTask;
use crate::grpc::message::{decode, encode, response};
use crate::grpc::service::Proxy;

/// Watch id of a rejection, and of the progress of a whole stream.
pub(super) const NO_WATCH_ID: i64 = -1;
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Serves a client's watch stream until the client resets it or an error ends it. A client that has sent its last
/// request still gets events. Handles no requests and no events while the client does not read its responses.
pub(in crate::grpc) async fn serve(
    proxy: Proxy,
    metadata: Metadata,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let (id, wake) = proxy.shared.hub.lock().open_stream();
    let mut stream = Stream {
        proxy,
        metadata,
        outbound,
        id,
        watchers: BTreeMap::new(),
        by_watch_id: BTreeMap::new(),
        next_watch_id: 0,
        is_creating: false,
        header: ResponseHeader::default(),
        sent_revision: 0,
        awaited_progress: BTreeSet::new(),
        wants_more_progress: false,
    };
    let mut has_requests = true;
    loop {
        poll_fn(|cx| stream.outbound.poll_ready(cx)).await;
        let next_item = async {
            loop {
                let popped = stream.hub().pop(id);
                match popped {
                    Some(item) => return item,
                    None => wake.notified().await,
                }
            }
        };
        tokio::select! {
            (watcher, item) = next_item => stream.handle_item(watcher, item)?,
            // Clients match creation responses to their requests by order, so no request is read while a creation is
            // open.
            request = inbound.next(), if has_requests && !stream.is_creating => match request? {
                Some(request) => stream.handle_request(&request)?,
                None => has_requests = false,
            },
        }
    }
}

struct Watcher {
    /// The id that the client knows, or asks for before the creation.
    watch_id: i64,
    selector: Arc<Selector>,
    /// First revision of which the client may lack events.
    next: i64,
    progress_notify: bool,
    fragment: bool,
}

struct Stream {
    proxy: Proxy,
    metadata: Metadata,
    outbound: ResponseSink,
    id: Id,
    watchers: BTreeMap<Id, Watcher>,
    by_watch_id: BTreeMap<i64, Id>,
    next_watch_id: i64,
    is_creating: bool,
    /// Latest header from a member.
    header: ResponseHeader,
    /// Highest revision that the client has got as an event or as progress.
    sent_revision: i64,
    /// Watchers whose progress the open progress request still needs.
    awaited_progress: BTreeSet<Id>,
    /// True if another progress request has arrived during the open one.
    wants_more_progress: bool,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub()
            .close_stream(self.id, self.watchers.keys().copied());
    }
}

impl Stream {
    fn hub(&self) -> MutexGuard<'_, Hub> {
        self.proxy.shared.hub.lock()
    }

    fn send(&self, response: &WatchResponse) -> Result<(), Status> {
        self.outbound.send_now(Message::encode(response))
    }

    /// Decodes a request, and creates a watcher, cancels one, or requests progress. Ignores an unknown request, and the
    /// cancellation of an unknown watch id.
    fn handle_request(&mut self, request: &Bytes) -> Result<(), Status> {
        match decode::<pb::WatchRequest>(request)?.request_union {
            Some(RequestUnion::CreateRequest(create)) => return self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(&id) = self.by_watch_id.get(&cancel.watch_id) {
                    // The latest header may be that of another watcher. The response must not claim a revision whose
                    // events this watcher has not got.
                    let revision = self.header.revision.min(self.watchers[&id].next - 1);
                    return self.cancel(
                        id,
                        WatchResponse {
                            header: Some(ResponseHeader {
                                revision,
                                ..self.header
                            }),
                            canceled: true,
                            ..Default::default()
                        },
                    );
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            None => {}
        }
        Ok(())
    }

    /// Registers a new watcher and starts its feed. The client gets its response after the member has answered. Fails
    /// the stream if the proxy has too many watchers.
    fn create(&mut self, mut request: pb::WatchCreateRequest) -> Result<(), Status> {
        if self.hub().is_full() {
            return Err(Status::REQUEST_TOO_MANY_REQUESTS);
        }
        // Normalize the filters, so that equivalent watchers have equal selectors and can share a feed.
        request.filters.sort_unstable();
        request.filters.dedup();
        let namespace = &self.proxy.shared.namespace;
        let selector = Selector {
            token: self.metadata.token.clone(),
            has_leader: self.metadata.has_leader,
            key: namespace.join(&request.key),
            range_end: namespace.range_end(&request.range_end),
            filters: request.filters,
            prev_kv: request.prev_kv,
        };
        let watcher = Watcher {
            watch_id: request.watch_id,
            selector: Arc::new(selector),
            next: request.start_revision,
            progress_notify: request.progress_notify,
            fragment: request.fragment,
        };
        let id = self.hub().new_id();
        self.watchers.insert(id, watcher);
        self.is_creating = true;
        // An open progress request covers the whole stream, so it must wait for the new watcher too.
        if !self.awaited_progress.is_empty() {
            self.awaited_progress.insert(id);
        }
        self.start_feed(id, false);
        Ok(())
    }

    /// Starts a feed, a task that watches on a member, for this watcher from its next revision. Asks it for progress if
    /// an open request awaits this watcher. `is_created` is true if the client already has its creation response.
    fn start_feed(&self, watcher: Id, is_created: bool) {
        let Watcher { selector, next, .. } = &self.watchers[&watcher];
        let mut hub = self.hub();
        let (id, wake) = hub.subscribe(self.id, watcher, selector.clone(), *next, is_created);
        if self.awaited_progress.contains(&watcher) {
            hub.request_progress(watcher);
        }
        tokio::task::spawn_local(
            FeedTask {
                proxy: self.proxy.clone(),
                id,
                wake,
                selector: selector.clone(),
            }
            .run(),
        );
    }

    /// Frees the watch id of a watcher, removes the watcher, and sends `response` with that id.
    fn cancel(&mut self, id: Id, response: WatchResponse) -> Result<(), Status> {
        let watch_id = self.watchers[&id].watch_id;
        self.by_watch_id.remove(&watch_id);
        self.remove(
            id,
            &WatchResponse {
                watch_id,
                ..response
            },
        )
    }

    /// Removes a watcher, and sends its last response. Answers an open progress request that was waiting only for this
    /// watcher.
    fn remove(&mut self, id: Id, response: &WatchResponse) -> Result<(), Status> {
        self.watchers.remove(&id);
        self.hub().unsubscribe(id);
        self.send(response)?;
        self.stop_awaiting(id)
    }

    /// Handles an item that the hub has queued for the watcher `id`. An error ends the stream.
    fn handle_item(&mut self, id: Id, item: Item) -> Result<(), Status> {
        // Items that were queued before a cancellation are dropped.
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return Ok(());
        };
        match item {
            Item::Created(response) => self.handle_created(id, *response),
            Item::Events(batch) => self.send_events(id, &batch),
            Item::Progress(header) => {
                watcher.next = header.revision.saturating_add(1);
                let watch_id = watcher.watch_id;
                let is_wanted = watcher.progress_notify;
                self.header = header;
                if is_wanted {
                    self.send_progress(watch_id, header.revision)
                } else {
                    Ok(())
                }
            }
            Item::RequestedProgress(header) => {
                watcher.next = header.revision.saturating_add(1);
                self.header = header;
                self.stop_awaiting(id)
            }
            Item::Canceled(response) => self.cancel(id, *response),
            Item::Detached => {
                // The watcher has left its feed because the queue was full. The client has caught up with the queue
                // now.
                self.start_feed(id, true);
                Ok(())
            }
            Item::Failed(status) => Err(status),
        }
    }

    /// Sends the client the response to a creation. Assigns the watch id, or rejects the watcher if the member did or
    /// the requested id is in use.
    ///
    /// Source: etcd v3.7.1 server/storage/mvcc/watcher.go `Watch`.
    fn handle_created(&mut self, id: Id, mut response: WatchResponse) -> Result<(), Status> {
        self.is_creating = false;
        self.header = response.header.unwrap_or_default();
        let watcher = self.watchers.get_mut(&id).expect("the caller has found it");
        if !response.canceled
            && watcher.watch_id != 0
            && self.by_watch_id.contains_key(&watcher.watch_id)
        {
            response.canceled = true;
            response.cancel_reason = DUPLICATE_ID.to_owned();
            response.watch_id = NO_WATCH_ID;
        }
        if response.canceled {
            return self.remove(id, &response);
        }
        if watcher.watch_id == 0 {
            while self.by_watch_id.contains_key(&self.next_watch_id) {
                self.next_watch_id += 1;
            }
            watcher.watch_id = self.next_watch_id;
            self.next_watch_id += 1;
        }
        // A watcher without a start revision begins after the member's current revision.
        if watcher.next == 0 {
            watcher.next = self.header.revision.saturating_add(1);
        }
        response.watch_id = watcher.watch_id;
        self.by_watch_id.insert(watcher.watch_id, id);
        self.send(&response)
    }

    /// Sends the events of `batch` that the watcher `id` still lacks, in fragments if it asked for them, and advances
    /// its next revision.
    fn send_events(&mut self, id: Id, batch: &Batch) -> Result<(), Status> {
        let watcher = self.watchers.get_mut(&id).expect("the caller has found it");
        let max_bytes = if watcher.fragment {
            self.proxy.shared.options.client.max_request_bytes
        } else {
            usize::MAX
        };
        let parts = batch.parts(watcher.next, max_bytes);
        for (at, events) in parts.iter().enumerate() {
            let head = WatchResponse {
                header: Some(batch.header),
                watch_id: watcher.watch_id,
                fragment: at + 1 < parts.len(),
                ..Default::default()
            };
            self.outbound
                .send_now(response(&[&encode(&head), events]))?;
        }
        watcher.next = batch.last_revision().saturating_add(1);
        self.sent_revision = self.sent_revision.max(batch.last_revision());
        self.header = batch.header;
        Ok(())
    }

    /// Handles a client's progress request: asks the feeds of all watchers. If an earlier request is unanswered,
    /// repeats that one for the missing watchers, and starts the new one after its answer.
    fn request_progress(&mut self) {
        self.wants_more_progress = !self.awaited_progress.is_empty();
        if self.awaited_progress.is_empty() {
            self.awaited_progress = self.watchers.keys().copied().collect();
        }
        // A member ignores the request of a feed that is not synced, so awaited watchers ask again.
        let mut hub = self.hub();
        self.awaited_progress
            .iter()
            .for_each(|&id| hub.request_progress(id));
    }

    /// Stops waiting for the progress of one watcher. If it was the last one, answers the client's progress request,
    /// and starts the next one if the client has asked again meanwhile.
    ///
    /// Feeds can be at different revisions. If the client has an event that is newer than the progress of the slowest
    /// one, no revision is right for the whole stream, and each watcher gets its own notification.
    fn stop_awaiting(&mut self, id: Id) -> Result<(), Status> {
        let was_awaited = self.awaited_progress.remove(&id);
        if !was_awaited || !self.awaited_progress.is_empty() {
            return Ok(());
        }
        let progress: Vec<_> = self
            .watchers
            .values()
            .map(|watcher| (watcher.watch_id, watcher.next - 1))
            .collect();
        match progress.iter().map(|&(_, revision)| revision).min() {
            Some(revision) if revision >= self.sent_revision => {
                self.send_progress(NO_WATCH_ID, revision)?
            }
            _ => progress
                .into_iter()
                .try_for_each(|(watch_id, revision)| self.send_progress(watch_id, revision))?,
        }
        if self.wants_more_progress {
            self.request_progress();
        }
        Ok(())
    }

    /// Sends a progress notification for one watcher, or with `NO_WATCH_ID` for the whole stream.
    fn send_progress(&mut self, watch_id: i64, revision: i64) -> Result<(), Status> {
        self.sent_revision = self.sent_revision.max(revision);
        let header = Some(ResponseHeader {
            revision,
            ..self.header
        });
        self.send(&WatchResponse {
            header,
            watch_id,
            ..Default::default()
        })
    }
}
