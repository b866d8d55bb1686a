//! The watch hub: its state, its streams, and the requests of clients. `delivery.rs` has the way of an event through it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{RefUnwindSafe, UnwindSafe};

use bytes::Bytes;
use quorate_random::SplitMix64;

use super::batch_encoder::IndexedEncoder;
use super::catch_up_queue::CatchUpQueue;
use super::file_read::Reads;
use super::history::{EventRangeCache, History};
use super::indexes::{StreamIndex, WatcherIndex};
use super::large_delivery::LargeDelivery;
use super::message::{StreamId, WatchCreate, WatchResponse};
use super::options::WatchOptions;
use super::progress::ProgressRound;
use super::range_changes::ChangeLists;
use super::slab::Slab;
use super::stream::Streams;
use super::subscription::{EventSignal, Subscription};
use super::watcher::{State, Watcher};
use super::watcher_group::{WatchFilter, WatcherGroups};
use crate::event_log::LogHold;
use crate::{KeyRange, Reader};

/// Manages the watchers of all streams on one thread. It accepts their requests and returns their responses.
///
/// The hub is single-threaded and deterministic. The owner calls [`advance`](WatchHub::advance) after the store has published,
/// after a request on a stream, after a stream has drained, and after [`tick`](WatchHub::tick), and repeats it as long as it
/// returns true. Between these calls, the owner sends the responses from [`take_ready`](WatchHub::take_ready) and
/// [`take`](WatchHub::take). Every call does a limited amount of work; the smallest units are one event for all of its
/// watchers, one response for all watchers of its range, and one sort of the keys of a revision.
///
/// A stream queues a limited number of bytes. If it is full, its watchers keep only their cursors, and continue from the log or
/// the store after it has drained. Responses to requests are always queued. So the owner must accept no more requests from a
/// client while [`has_room`](WatchHub::has_room) returns false.
///
/// **Invariant:** if `advance` returns false and the queues of all streams are empty, every watcher has been sent all its events.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use quorate_backend::Backend;
/// # use quorate_disk::SimDisk;
/// # use quorate_mvcc::{Options, Store, WatchCreate, WatchHub, WatchOptions};
/// # use quorate_proto::etcdserverpb::PutRequest;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let backend = Backend::open(Arc::new(SimDisk::new(1)), Path::new("db"), quorate_backend::Options::default())?;
/// # let (mut store, _leases) = Store::restore(&backend, Options::default())?;
/// let mut hub = WatchHub::new(store.reader(), WatchOptions::default());
/// let stream = hub.open_stream(0);
/// hub.create(stream, WatchCreate { key: "greeting".into(), ..Default::default() });
///
/// let mut txn = backend.begin_apply(1, 1);
/// let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
/// let result = store.put(&mut txn, &put, |_lease| false);
/// txn.commit(0);
/// store.publish();
/// result?;
///
/// while hub.advance()? {}
/// assert_eq!(hub.take_ready(), [stream]);
/// let responses = hub.take(stream, 1 << 20);
/// assert!(responses[0].created);
/// assert_eq!((responses[1].watch_id, responses[1].revision, responses[1].events.len()), (0, 2, 1));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct WatchHub<H = Reader> {
    pub(super) source: H,
    pub(super) options: WatchOptions,
    /// Size above which the events of a response are deferred, in bytes; `None` if they never are.
    pub(super) response_bytes_max: Option<usize>,
    /// Revision up to which synced watchers have been sent all events.
    ///
    /// **Invariant:** at most the log's last revision.
    pub(super) synced_revision: i64,
    /// Delivery of the revisions after `synced_revision`, while it takes several steps.
    pub(super) large_delivery: Option<Box<LargeDelivery>>,
    pub(super) streams: Streams,
    pub(super) watchers: Slab<WatcherIndex, Watcher>,
    pub(super) groups: WatcherGroups,
    /// Watchers that wait for a future revision, ordered by it.
    pub(super) future_watchers: BTreeSet<(i64, WatcherIndex)>,
    /// The unsynced watchers.
    ///
    /// **Invariant:** the next revision of each is at most `synced_revision`, or the next one during a large delivery.
    pub(super) queue: CatchUpQueue,
    pub(super) reads: Reads,
    pub(super) change_lists: ChangeLists,
    /// Oldest revision of the event log, as of the last step with slow watchers.
    pub(super) log_first: i64,
    /// Hold on the event log, while a watcher is unsynced.
    pub(super) log_hold: Option<LogHold>,
    pub(super) event_ranges: EventRangeCache,
    /// Encoders of large revisions for unsynced watchers, each after its revision, the newest encoder first.
    pub(super) large_encoders: VecDeque<(i64, IndexedEncoder)>,
    pub(super) progress_rounds: VecDeque<ProgressRound>,
    /// Streams that have requested progress, each with the revision that the response must have at least.
    pub(super) progress_requests: BTreeMap<StreamId, i64>,
    /// Time of the next progress notifications of each stream, in milliseconds.
    progress_deadlines: BTreeSet<(u64, StreamIndex)>,
    /// Closed streams whose watchers are not removed yet.
    pub(super) closing_streams: VecDeque<StreamIndex>,
    random: SplitMix64,
}

// Programs may rely on these auto traits, which the locks that a hub shares with the log and its readers would remove.
impl<H: UnwindSafe> UnwindSafe for WatchHub<H> {}
impl<H: RefUnwindSafe> RefUnwindSafe for WatchHub<H> {}

/// State of a hub, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchStats {
    /// Number of open streams.
    pub streams: usize,
    /// Number of watchers, including those that were cancelled by a compaction and not yet by the client.
    pub watchers: usize,
    /// Number of watchers that are behind.
    pub slow_watchers: usize,
    /// Number of events queued on streams.
    pub pending_events: usize,
    /// Bytes queued on streams. Bytes that several streams share count for each of them.
    pub pending_bytes: usize,
    /// Number of events taken off the queues since the hub was created.
    pub events_sent: u64,
}

/// Cancel reason for a negative start revision.
///
/// Source: etcd v3.7.1 `api/v3rpc/rpctypes/error.go` `ErrCompacted`.
const NEGATIVE_START: &str = "etcdserver: mvcc: required revision has been compacted";
/// Source: etcd v3.7.1 `server/storage/mvcc/watcher.go` `ErrEmptyWatcherRange`.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// Source: etcd v3.7.1 `server/storage/mvcc/watcher.go` `ErrWatcherDuplicateID`.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
/// Most steps that a request runs to send the events published before it.
const REQUEST_STEPS_MAX: usize = 16;

impl<H: History> WatchHub<H> {
    /// Creates a hub without streams.
    pub fn new(source: H, options: WatchOptions) -> WatchHub<H> {
        let subscription = Subscription::new(source.event_log(), EventSignal::default());
        WatchHub {
            synced_revision: source.event_log().last_revision(),
            response_bytes_max: None,
            large_delivery: None,
            streams: Streams::new(&options),
            watchers: Slab::new(),
            groups: WatcherGroups::new(options.seed, subscription),
            future_watchers: BTreeSet::new(),
            queue: CatchUpQueue::default(),
            reads: Reads::default(),
            change_lists: ChangeLists::default(),
            log_first: 0,
            log_hold: None,
            event_ranges: EventRangeCache::default(),
            large_encoders: VecDeque::new(),
            progress_rounds: VecDeque::new(),
            progress_requests: BTreeMap::new(),
            progress_deadlines: BTreeSet::new(),
            closing_streams: VecDeque::new(),
            random: SplitMix64::new(options.seed),
            source,
            options,
        }
    }

    /// Lets a stream queue as many responses as in etcd, whatever its own limit is, while the queues of all streams together
    /// have at most `bytes_max` bytes. The watchers of a client that pauses then stay synced for as long as in etcd.
    #[must_use]
    pub fn with_backlog_bytes(mut self, bytes_max: usize) -> WatchHub<H> {
        self.streams.backlog_bytes_max = bytes_max;
        self
    }

    /// Makes the store raise `signal` when it publishes events for this hub. After other publications, the owner need not call
    /// [`advance`](WatchHub::advance). Must be called before the first watcher is created.
    #[must_use]
    pub fn with_signal(mut self, signal: EventSignal) -> WatchHub<H> {
        let subscription = Subscription::new(self.source.event_log(), signal);
        self.groups.replace_subscription(subscription);
        self
    }

    /// Opens a stream. Its first progress notifications are due one interval from now.
    pub fn open_stream(&mut self, now_ms: u64) -> StreamId {
        let interval_ms = self
            .options
            .progress_interval_ms
            .max(WatchOptions::PROGRESS_INTERVAL_MS_MIN);
        // Up to 10 % are added, so that the streams of a restarted client do not all send progress at the same time.
        let period_ms = interval_ms + self.random.below(interval_ms / 10);
        let stream = self.streams.open(now_ms + period_ms, period_ms);
        self.progress_deadlines
            .insert((now_ms + period_ms, stream.slot));
        stream
    }

    /// Closes a stream, and drops its queued responses. Its watchers are removed by later calls of `advance`, a limited
    /// number at a time. Later calls with its id do nothing.
    pub fn close_stream(&mut self, stream: StreamId) {
        let Some(at) = self.streams.resolve(stream) else {
            return;
        };
        self.progress_deadlines
            .remove(&(self.streams.at(at).tick_at_ms, at));
        self.progress_rounds.retain(|round| round.stream != at);
        self.progress_requests.remove(&stream);
        self.streams.close(at);
        self.closing_streams.push_back(at);
    }

    /// Creates or rejects a watcher, and queues the response. Its events follow that response.
    ///
    /// The caller must check the permission to read the range before this call, but only if `start_revision` is not negative,
    /// since a negative one is rejected first. If the permission is missing, call [`refuse`](WatchHub::refuse) instead.
    pub fn create(&mut self, stream: StreamId, request: WatchCreate) {
        let Some(at) = self.streams.resolve(stream) else {
            return;
        };
        let start_revision = request.start_revision;
        if start_revision < 0 {
            return self.push_rejection(at, NEGATIVE_START.into());
        }
        // As in etcd, an empty key means the smallest key, one zero byte.
        let key = if request.key.is_empty() {
            Bytes::from_static(&[0])
        } else {
            request.key
        };
        let range = KeyRange::from_wire(&key, &request.range_end);
        if range.is_empty() {
            return self.push_rejection(at, EMPTY_RANGE.into());
        }
        let Some(watch_id) = self.streams.at_mut(at).choose_watch_id(request.watch_id) else {
            return self.push_rejection(at, DUPLICATE_ID.into());
        };
        let filter = WatchFilter {
            prev_kv: request.prev_kv,
            no_put: request.no_put,
            no_delete: request.no_delete,
        };
        // The range is subscribed before `current` is read. The event log has then matched all later revisions against
        // it, so the hub cannot skip one that this watcher needs.
        let group = self.groups.acquire(&range);
        self.skip_unwatched();
        let current = self.source.event_log().settled_revision();
        let next = if start_revision == 0 {
            current + 1
        } else {
            start_revision
        };
        // Revisions up to this one may share a response, and the watcher gets no progress before the hub reaches it.
        let live_revision = if start_revision == 0 {
            0
        } else {
            start_revision.max(current)
        };
        if self.watchers.len() == 0 {
            // The first watcher does not need the events before it was created.
            self.synced_revision = current;
        }
        let watcher = self.watchers.insert(Watcher {
            watch_id,
            stream: at,
            group,
            filter,
            live_revision,
            fragment: request.fragment,
            notify: request.progress_notify,
            quiet: true,
            needs_scan: false,
            // `enter_state` below sets the real state.
            state: State::Compacted,
        });
        self.streams.add_watcher(at, watch_id, watcher);
        if request.progress_notify {
            self.streams.at_mut(at).notified.insert(watch_id, watcher);
        }
        let response = WatchResponse {
            watch_id,
            revision: current,
            created: true,
            ..WatchResponse::default()
        };
        self.streams.push(at, response);
        if live_revision > self.synced_revision {
            self.streams.at_mut(at).add_future_start(live_revision);
        }
        self.begin_delivery(watcher, start_revision, next);
    }

    /// Gives a new watcher its first state, or cancels it if its requested `start_revision` is compacted. `next` is the
    /// first revision that it needs.
    fn begin_delivery(&mut self, watcher: WatcherIndex, start_revision: i64, next: i64) {
        self.enter_state(watcher, next);
        let compact_revision = self.source.compact_revision();
        if start_revision > 0 && start_revision < compact_revision {
            self.cancel_as_compacted(watcher, compact_revision);
        } else if next <= self.synced_revision {
            // The hub's cursor moves up first, so that the watcher's history can reach the store's revision in one response.
            // The next `advance` returns any error.
            let _ = self.step_synced();
        }
    }

    /// Queues the response to a create request that the caller rejects.
    pub fn refuse(&mut self, stream: StreamId, reason: String) {
        if let Some(at) = self.streams.resolve(stream) {
            self.push_rejection(at, reason.into());
        }
    }

    /// Removes a watcher and queues the response. Before that, synced watchers are sent the published events, within a limit of
    /// work. The response has the revision up to which the watcher was sent all events. An unknown watch id is ignored.
    pub fn cancel(&mut self, stream: StreamId, watch_id: i64) {
        let Some(at) = self.streams.resolve(stream) else {
            return;
        };
        let Some(&watcher) = self.streams.at(at).watchers.get(&watch_id) else {
            return;
        };
        self.deliver_published();
        let next = self.remove_watcher(watcher);
        let revision = self.source.event_log().last_revision().min(next - 1);
        let response = WatchResponse {
            watch_id,
            revision,
            canceled: true,
            ..WatchResponse::default()
        };
        self.streams.push(at, response);
    }

    /// Queues one progress response for the whole stream, as soon as synced watchers have been sent the events that are
    /// published now. If the stream then has no watchers or is full, or if a watcher is not synced or has not reached its start
    /// revision, no progress is queued.
    pub fn request_progress(&mut self, stream: StreamId) {
        if self.streams.resolve(stream).is_none() {
            return;
        }
        let published = self.deliver_published();
        self.progress_requests.insert(stream, published);
        self.answer_progress_requests();
    }

    /// Schedules the periodic progress notifications that are due. Later calls of `advance` send them.
    pub fn tick(&mut self, now_ms: u64) {
        while let Some(&(due_ms, at)) = self.progress_deadlines.first() {
            if due_ms > now_ms {
                break;
            }
            self.progress_deadlines.pop_first();
            let stream = self.streams.at_mut(at);
            // Missed notifications are skipped.
            let missed = (now_ms - due_ms) / stream.tick_period_ms;
            stream.tick_at_ms = due_ms + (missed + 1) * stream.tick_period_ms;
            self.progress_deadlines.insert((stream.tick_at_ms, at));
            if !stream.notified.is_empty() && !stream.in_progress_round {
                stream.in_progress_round = true;
                self.progress_rounds.push_back(ProgressRound {
                    stream: at,
                    after: None,
                });
            }
        }
    }

    /// Returns the time at which [`tick`](WatchHub::tick) must be called next, in milliseconds, or `None` if no stream is open.
    pub fn next_tick_ms(&self) -> Option<u64> {
        self.progress_deadlines.first().map(|&(due_ms, _)| due_ms)
    }

    /// Returns the number of responses that were queued since the hub was created.
    pub fn responses_queued(&self) -> u64 {
        self.streams.responses_queued
    }

    /// Returns true if the stream is open and its queue has room. If it has none, accept no more requests from the client.
    pub fn has_room(&self, stream: StreamId) -> bool {
        self.streams
            .resolve(stream)
            .is_some_and(|at| self.streams.has_room(at))
    }

    /// Replaces the store after a snapshot was installed. Watchers keep their cursors. They get newer events of the new store as
    /// history, and no event is sent again. The hub first skips what the old log knows to be unwatched, then subscribes
    /// to the new log and drops its caches of the old store.
    pub fn replace_source(&mut self, source: H) {
        self.skip_unwatched();
        let signal = self.groups.subscription().signal.clone();
        let subscription = Subscription::new(source.event_log(), signal);
        self.groups.replace_subscription(subscription);
        self.change_lists = ChangeLists::default();
        self.source = source;
        self.event_ranges.clear();
        self.large_encoders.clear();
        self.move_synced_revision(self.source.event_log().last_revision());
    }

    /// Returns the state of the hub.
    pub fn stats(&self) -> WatchStats {
        WatchStats {
            streams: self.streams.open_count,
            watchers: self.watchers.len(),
            slow_watchers: self.queue.len(),
            pending_events: self.streams.pending_events,
            pending_bytes: self.streams.pending_bytes,
            events_sent: self.streams.events_sent,
        }
    }

    /// Queues the response that rejects a create request, on the stream in slot `at`.
    fn push_rejection(&mut self, at: StreamIndex, reason: Cow<'static, str>) {
        let response = WatchResponse {
            watch_id: WatchResponse::NO_WATCH_ID,
            revision: self.source.event_log().settled_revision(),
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..WatchResponse::default()
        };
        self.streams.push(at, response);
    }

    /// Sends synced watchers the events that were published before the current request, so that its response follows them.
    /// Stops early after a few steps or an error. Returns the revision of the last such event.
    fn deliver_published(&mut self) -> i64 {
        let published = self.source.event_log().settled_revision();
        for _ in 0..self.options.watchers_per_step.clamp(1, REQUEST_STEPS_MAX) {
            // An error is dropped here: the next `advance` fails in the same way and returns it.
            if self.synced_revision >= published || self.step_synced().is_err() {
                break;
            }
        }
        published
    }

    /// Removes up to `watchers_per_step` watchers of closed streams, and each closed stream that has none left.
    pub(super) fn step_close(&mut self) {
        for _ in 0..self.options.watchers_per_step {
            let Some(&at) = self.closing_streams.front() else {
                return;
            };
            match self.streams.at(at).watchers.first_key_value() {
                Some((_, &watcher)) => _ = self.remove_watcher(watcher),
                None => {
                    self.streams.remove(at);
                    self.closing_streams.pop_front();
                }
            }
        }
    }

    /// Removes a watcher from its state, its group and its stream, and returns the next revision that it needed.
    pub(super) fn remove_watcher(&mut self, watcher: WatcherIndex) -> i64 {
        let next = self.leave_state(watcher);
        let watcher = self.watchers.remove(watcher);
        if self.watchers.len() == 0 {
            // No watcher is left to receive the rest of the delivery.
            self.large_delivery = None;
        }
        // The changes that the key index has listed for its range are dropped, unless another watcher needs them.
        let uses_index = true;
        self.change_lists
            .drop_unused(watcher.subject(uses_index), &self.queue);
        self.groups.release(watcher.group);
        self.streams
            .remove_watcher(watcher.stream, watcher.watch_id);
        self.streams
            .at_mut(watcher.stream)
            .remove_future_start(watcher.live_revision, self.synced_revision);
        next
    }
}
