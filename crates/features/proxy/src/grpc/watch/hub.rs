//! Feeds, their watchers, and the queues of the streams. The hub does no I/O.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_frontend::Status;
use quorate_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use tokio::sync::Notify;

use super::batch::Batch;

/// Size from which the queue of a stream is full.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// Size of all batches from which every queue that is not empty is full.
const TOTAL_BYTES_MAX: usize = 128 << 20;
/// Largest number of watchers of all clients.
const WATCHERS_MAX: usize = 1_000_000;

/// Number of a client's stream, of one of its watchers, or of a feed: a watch on a member that several watchers can
/// share. None is used twice.
pub(super) type Id = u64;

/// Properties that watchers must have in common to share a feed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selector {
    pub(super) token: Option<Box<str>>,
    pub(super) has_leader: bool,
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) filters: Vec<i32>,
    pub(super) prev_kv: bool,
}

/// Message from a feed to a watcher.
#[derive(Clone, Debug)]
pub(super) enum Item {
    /// Response of the member to the creation, which may be a rejection.
    Created(Box<WatchResponse>),
    Events(Arc<Batch>),
    /// Periodic progress notification.
    Progress(ResponseHeader),
    /// Response to a progress request.
    RequestedProgress(ResponseHeader),
    Canceled(Box<WatchResponse>),
    /// The watcher has left its feed because its queue was full.
    Detached,
    /// The stream must end.
    Failed(Status),
}

impl Item {
    /// Returns the memory that the item takes in a queue.
    fn bytes(&self) -> usize {
        let event_bytes = match self {
            Self::Events(batch) => batch.bytes(),
            _ => 0,
        };
        size_of::<(Id, Self)>() + event_bytes
    }
}

#[derive(Default)]
struct Queue {
    items: VecDeque<(Id, Item)>,
    bytes: usize,
    wake: Arc<Notify>,
    /// Feeds that wait for room.
    blocked: BTreeSet<Id>,
}

impl Queue {
    /// Returns true if the queue is empty, or if both its own size and `total_bytes` are below their limits.
    fn has_room(&self, total_bytes: &AtomicUsize) -> bool {
        self.items.is_empty()
            || (self.bytes < QUEUE_BYTES_MAX
                && total_bytes.load(Ordering::Relaxed) < TOTAL_BYTES_MAX)
    }
}

#[derive(Default)]
struct Queues {
    by_stream: BTreeMap<Id, Queue>,
    total_bytes: Arc<AtomicUsize>,
}

impl Queues {
    fn has_room(&self, stream: Id) -> bool {
        self.by_stream
            .get(&stream)
            .is_some_and(|queue| queue.has_room(&self.total_bytes))
    }

    /// Appends an item for `watcher` to the queue of `stream`, even if it is full, and wakes the stream. Does nothing
    /// if the stream is closed.
    fn push(&mut self, stream: Id, watcher: Id, item: Item) {
        if let Some(queue) = self.by_stream.get_mut(&stream) {
            queue.bytes += item.bytes();
            queue.items.push_back((watcher, item));
            queue.wake.notify_one();
        }
    }
}

struct Watcher {
    stream: Id,
    /// First revision that has not been queued; 0 until the member has told its current revision.
    next: i64,
    is_created: bool,
}

struct Feed {
    selector: Arc<Selector>,
    /// **Invariant:** not empty, and every `next` is at least that of the feed.
    watchers: BTreeMap<Id, Watcher>,
    /// First revision whose events the member has yet to send.
    next: i64,
    /// Revision of the member when the current call began; `None` without a call.
    created_revision: Option<i64>,
    /// Highest revision that the member has reported on the current call.
    member_revision: i64,
    /// Watchers that want progress, and those for which the member has been asked.
    progress_wanted: BTreeSet<Id>,
    progress_asked: BTreeSet<Id>,
    wake: Arc<Notify>,
}

impl Feed {
    /// Returns true if the feed has caught up with the revision that the member had when the watch was created.
    fn is_synced(&self) -> bool {
        self.created_revision
            .is_some_and(|revision| self.next > revision)
    }
}

/// Numbers for metrics.
pub(in crate::grpc) struct Counts {
    pub(in crate::grpc) feeds: u64,
    pub(in crate::grpc) coalesced_watchers: u64,
    pub(in crate::grpc) coalesced_events: u64,
}

/// Watches of all threads. A method that gets the id of a feed that has ended does nothing.
#[derive(Default)]
pub(in crate::grpc) struct Hub {
    last_id: Id,
    queues: Queues,
    feeds: BTreeMap<Id, Feed>,
    feed_of: BTreeMap<Id, Id>,
    /// Feed that others merge into, for each selector.
    primaries: BTreeMap<Arc<Selector>, Id>,
    coalesced_events: u64,
}

/// Methods for streams.
impl Hub {
    pub(in crate::grpc) fn counts(&self) -> Counts {
        Counts {
            feeds: self.feeds.len() as u64,
            coalesced_watchers: (self.feed_of.len() - self.feeds.len()) as u64,
            coalesced_events: self.coalesced_events,
        }
    }

    pub(super) fn new_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    /// Returns true if the watchers of all clients have reached their limit.
    pub(super) fn is_full(&self) -> bool {
        self.feed_of.len() >= WATCHERS_MAX
    }

    /// Adds a queue for a client stream. Returns the stream's id, and a `Notify` that signals new items.
    pub(super) fn open_stream(&mut self) -> (Id, Arc<Notify>) {
        let id = self.new_id();
        (
            id,
            self.queues.by_stream.entry(id).or_default().wake.clone(),
        )
    }

    pub(super) fn close_stream(&mut self, stream: Id, watchers: impl Iterator<Item = Id>) {
        watchers.for_each(|watcher| self.unsubscribe(watcher));
        self.queues.by_stream.remove(&stream);
    }

    /// Takes the next queued item of a client stream, with the id of its watcher. Wakes feeds that waited for room.
    pub(super) fn pop(&mut self, stream: Id) -> Option<(Id, Item)> {
        let queue = self.queues.by_stream.get_mut(&stream)?;
        let (watcher, item) = queue.items.pop_front()?;
        queue.bytes -= item.bytes();
        if queue.items.is_empty() {
            queue.items.shrink_to(4);
        }
        if queue.has_room(&self.queues.total_bytes) {
            let blocked = std::mem::take(&mut queue.blocked);
            blocked
                .iter()
                .filter_map(|id| self.feeds.get(id))
                .for_each(|feed| feed.wake.notify_one());
        }
        Some((watcher, item))
    }

    /// Creates a feed (a watch on a member) for one client watcher from the revision `next`, and returns the feed's id.
    /// `is_created` is true if the client already has its creation response.
    ///
    /// The `Notify` signals room in a queue, a progress request, or the end of the feed.
    pub(super) fn subscribe(
        &mut self,
        stream: Id,
        watcher: Id,
        selector: Arc<Selector>,
        next: i64,
        is_created: bool,
    ) -> (Id, Arc<Notify>) {
        let id = self.new_id();
        let wake = Arc::new(Notify::new());
        let feed = Feed {
            selector,
            watchers: BTreeMap::from([(
                watcher,
                Watcher {
                    stream,
                    next,
                    is_created,
                },
            )]),
            next,
            created_revision: None,
            member_revision: 0,
            progress_wanted: BTreeSet::new(),
            progress_asked: BTreeSet::new(),
            wake: wake.clone(),
        };
        self.feeds.insert(id, feed);
        self.feed_of.insert(watcher, id);
        (id, wake)
    }

    /// Removes a watcher from its feed, which ends with its last watcher.
    pub(super) fn unsubscribe(&mut self, watcher: Id) {
        let Some(id) = self.feed_of.remove(&watcher) else {
            return;
        };
        let feed = self
            .feeds
            .get_mut(&id)
            .expect("a feed outlives its watchers");
        feed.watchers.remove(&watcher);
        feed.progress_wanted.remove(&watcher);
        feed.progress_asked.remove(&watcher);
        if feed.watchers.is_empty() {
            self.remove_feed(id);
        }
    }

    /// Notes that a watcher wants a progress notification, and wakes its feed to ask the member.
    pub(super) fn request_progress(&mut self, watcher: Id) {
        if let Some(feed) = self
            .feed_of
            .get(&watcher)
            .and_then(|id| self.feeds.get_mut(id))
        {
            feed.progress_wanted.insert(watcher);
            feed.wake.notify_one();
        }
    }
}

/// Methods for feeds.
impl Hub {
    pub(super) fn has_feed(&self, id: Id) -> bool {
        self.feeds.contains_key(&id)
    }

    /// Returns the shared counter of the bytes of all event batches that exist.
    pub(super) fn total_bytes(&self) -> Arc<AtomicUsize> {
        self.queues.total_bytes.clone()
    }

    /// Resets a feed for a new watch call to a member, on which unanswered progress requests must be repeated. Returns
    /// the oldest revision that its watchers need (0 for the member's next one), or `None` if the feed has ended.
    pub(super) fn restart(&mut self, id: Id) -> Option<i64> {
        let feed = self.feeds.get_mut(&id)?;
        feed.created_revision = None;
        feed.progress_wanted.append(&mut feed.progress_asked);
        feed.next = feed.watchers.values().map(|watcher| watcher.next).min()?;
        Some(feed.next)
    }

    /// Handles the member's response to the watch creation of the feed `id`: queues it for new watchers, and merges the
    /// feed into another if it can. A rejection ends all watchers: a new one gets the rejection, and one that was being
    /// resumed fails its stream as unavailable, so that the client watches again.
    pub(super) fn handle_created(&mut self, id: Id, response: &WatchResponse) {
        let Some(feed) = self.feeds.get_mut(&id) else {
            return;
        };
        let revision = response.header.map_or(0, |header| header.revision);
        if response.canceled {
            return self.remove_watchers(id, |watcher| {
                Some(match watcher.is_created {
                    true => Item::Failed(Status::new(
                        quorate_frontend::Code::Unavailable,
                        format!(
                            "grpc-proxy: cannot resume a watch: {}",
                            response.cancel_reason
                        ),
                    )),
                    false => Item::Created(Box::new(response.clone())),
                })
            });
        }
        feed.created_revision = Some(revision);
        feed.member_revision = revision;
        // A watch without a start revision begins after the member's current revision.
        if feed.next == 0 {
            feed.next = revision.saturating_add(1);
        }
        for (&watcher_id, watcher) in &mut feed.watchers {
            watcher.next = watcher.next.max(feed.next);
            if !watcher.is_created {
                watcher.is_created = true;
                self.queues.push(
                    watcher.stream,
                    watcher_id,
                    Item::Created(Box::new(response.clone())),
                );
            }
        }
        self.merge(id);
    }

    /// Returns true if the feed must wait because all its queues are full. It is woken when one has room.
    pub(super) fn check_backpressure(&mut self, id: Id) -> bool {
        let Some(feed) = self.feeds.get(&id) else {
            return false;
        };
        if feed
            .watchers
            .values()
            .any(|watcher| self.queues.has_room(watcher.stream))
        {
            return false;
        }
        for watcher in feed.watchers.values() {
            if let Some(queue) = self.queues.by_stream.get_mut(&watcher.stream) {
                queue.blocked.insert(id);
            }
        }
        true
    }

    /// Queues a batch of events for the watchers of the feed `id` that lack it, and merges the feed into another if it
    /// can. A watcher whose queue is full leaves the feed with `Item::Detached`, and gets a new feed when its stream
    /// reads that.
    pub(super) fn handle_events(&mut self, id: Id, batch: &Arc<Batch>) {
        let Some(feed) = self.feeds.get_mut(&id) else {
            return;
        };
        let next = batch.last_revision().saturating_add(1);
        feed.next = feed.next.max(next);
        feed.member_revision = feed.member_revision.max(batch.last_revision());
        // Watchers share the memory of a batch. So room is checked once per stream, before anything is queued.
        let streams = feed.watchers.values().map(|watcher| watcher.stream);
        let full: BTreeSet<Id> = streams
            .filter(|&stream| !self.queues.has_room(stream))
            .collect();
        let mut receivers: u64 = 0;
        for (&watcher_id, watcher) in &mut feed.watchers {
            if watcher.next < next && !full.contains(&watcher.stream) {
                watcher.next = next;
                self.queues
                    .push(watcher.stream, watcher_id, Item::Events(batch.clone()));
                receivers += 1;
            }
        }
        self.coalesced_events += receivers.saturating_sub(1);
        if !full.is_empty() {
            self.remove_watchers(id, |watcher| {
                (watcher.next < next).then_some(Item::Detached)
            });
        }
        self.merge(id);
    }

    /// Returns true if watchers of the feed want progress, and marks them as asked for. The caller then asks the
    /// member.
    pub(super) fn take_progress_request(&mut self, id: Id) -> bool {
        self.feeds.get_mut(&id).is_some_and(|feed| {
            let is_wanted = !feed.progress_wanted.is_empty();
            feed.progress_asked.append(&mut feed.progress_wanted);
            is_wanted
        })
    }

    /// Handles the member's report that it has sent all events up to the header's revision: advances the feed, notifies
    /// watchers whose queue has room, and merges the feed into another if it can. `is_requested` is true for the
    /// response to a progress request, which goes only to the watchers that asked, and false for a periodic
    /// notification.
    pub(super) fn handle_progress(&mut self, id: Id, header: ResponseHeader, is_requested: bool) {
        let Some(feed) = self.feeds.get_mut(&id) else {
            return;
        };
        let next = header.revision.saturating_add(1);
        feed.next = feed.next.max(next);
        feed.member_revision = feed.member_revision.max(header.revision);
        for (&watcher_id, watcher) in &mut feed.watchers {
            // A watcher that is ahead must not be told an older revision: its client would resume from there.
            if watcher.next > next {
                continue;
            }
            let has_room = self.queues.has_room(watcher.stream);
            watcher.next = next;
            if has_room && !is_requested {
                self.queues
                    .push(watcher.stream, watcher_id, Item::Progress(header));
            } else if has_room && feed.progress_asked.remove(&watcher_id) {
                self.queues
                    .push(watcher.stream, watcher_id, Item::RequestedProgress(header));
            }
        }
        self.merge(id);
    }

    /// Cancels the watchers of a feed that the member has cancelled. If the cause is a compaction, watchers that need
    /// no compacted revision stay and resume.
    pub(super) fn handle_canceled(&mut self, id: Id, response: &WatchResponse) {
        let compacted = response.compact_revision;
        self.remove_watchers(id, |watcher| {
            (compacted == 0 || watcher.next < compacted)
                .then(|| Item::Canceled(Box::new(response.clone())))
        });
    }

    /// Ends the streams of all watchers of a feed.
    pub(super) fn fail(&mut self, id: Id, status: &Status) {
        self.remove_watchers(id, |_| Some(Item::Failed(status.clone())));
    }

    /// Removes each watcher of a feed for which `last_item` returns an item, and queues that item for it.
    fn remove_watchers(&mut self, id: Id, last_item: impl Fn(&Watcher) -> Option<Item>) {
        let Some(feed) = self.feeds.get(&id) else {
            return;
        };
        let mut leaving = Vec::new();
        for (&watcher_id, watcher) in &feed.watchers {
            if let Some(item) = last_item(watcher) {
                leaving.push((watcher.stream, watcher_id, item));
            }
        }
        for (stream, watcher, item) in leaving {
            self.queues.push(stream, watcher, item);
            self.unsubscribe(watcher);
        }
    }

    /// Removes a feed, also as the primary of its selector, and wakes its task so that it ends.
    fn remove_feed(&mut self, id: Id) -> Option<Feed> {
        let feed = self.feeds.remove(&id)?;
        if self.primaries.get(&feed.selector) == Some(&id) {
            self.primaries.remove(&feed.selector);
        }
        feed.wake.notify_one();
        Some(feed)
    }

    /// Coalesces watches: moves the watchers of a caught-up feed to the primary feed with the same selector, unless
    /// that is ahead, so that they would miss events. If there is no caught-up primary, this feed becomes the primary,
    /// unless it waits for a future revision.
    fn merge(&mut self, id: Id) {
        let Some(feed) = self.feeds.get(&id).filter(|feed| feed.is_synced()) else {
            return;
        };
        let primary_id = self.primaries.get(&feed.selector).copied();
        let Some(primary_id) = primary_id.filter(|primary| self.feeds[primary].is_synced()) else {
            // A feed that waits for a future revision is ahead of the member, so no current feed could merge into it.
            let waits_for_future = feed.next - 1 > feed.member_revision;
            if !waits_for_future {
                self.primaries.insert(feed.selector.clone(), id);
            }
            return;
        };
        let misses_no_event = self.feeds[&primary_id].next <= feed.next;
        if primary_id != id && misses_no_event {
            self.move_watchers(id, primary_id);
        }
    }

    /// Ends the feed `id`, and gives its watchers and their progress requests to the feed `primary_id`.
    fn move_watchers(&mut self, id: Id, primary_id: Id) {
        let feed = self.remove_feed(id).expect("the caller has found it");
        let primary = self
            .feeds
            .get_mut(&primary_id)
            .expect("the caller has found it");
        for (watcher_id, watcher) in feed.watchers {
            self.feed_of.insert(watcher_id, primary_id);
            primary.watchers.insert(watcher_id, watcher);
        }
        primary.progress_wanted.extend(feed.progress_wanted);
        primary.progress_wanted.extend(feed.progress_asked);
        primary.wake.notify_one();
    }
}

#[cfg(test)]
mod tests;
