//! Watch streams and their bounded queues of responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::encode::EventBatch;
use super::message::{StreamId, WatchResponse};
use super::options::{BACKLOG_RESPONSES_MAX, WatchOptions};
use super::slab::Slab;

/// The streams of a hub and their queued responses.
#[derive(Debug)]
pub(super) struct Streams {
    streams: Slab<Stream>,
    limits: OutboxLimits,
    /// Size of all queues up to which each stream may queue `BACKLOG_RESPONSES_MAX` responses, in bytes.
    pub(super) backlog_bytes_max: usize,
    generation: u32,
    /// Streams with new responses since the last [`take_ready`](Streams::take_ready).
    ready: Vec<u32>,
    /// True if a stream has become half full since the last [`take_half_full_flag`](Streams::take_half_full_flag).
    became_half_full: bool,
    /// Number of events queued on all streams.
    pub(super) pending_events: usize,
    /// Bytes queued on all streams. Shared bytes count for each stream.
    pub(super) pending_bytes: usize,
    /// Number of events taken off the queues.
    pub(super) events_sent: u64,
    /// Number of responses queued since the start.
    pub(super) responses_queued: u64,
    /// Number of open streams.
    pub(super) open_count: usize,
}

#[derive(Clone, Copy, Debug)]
struct OutboxLimits {
    fragment_bytes: usize,
    bytes_per_watcher: usize,
    bytes_max: usize,
}

/// A client's watch stream: its watchers by watch id, and a queue of responses.
///
/// **Invariant:** `outbox_bytes <= limit_bytes`. Exceptions are a single response with events, a backlog within
/// `backlog_bytes_max`, and responses to requests: the caller accepts no requests while the stream is full.
#[derive(Debug)]
pub(super) struct Stream {
    generation: u32,
    pub(super) open: bool,
    ready: bool,
    /// True if the outbox is more than half full.
    is_half_full: bool,
    outbox_bytes: usize,
    limit_bytes: usize,
    outbox: VecDeque<WatchResponse>,
    pub(super) watchers: BTreeMap<i64, u32>,
    /// Watchers that wait for the stream to drain, each after its ticket: in the order in which they began to wait.
    pub(super) victims: BTreeSet<(u32, u32)>,
    /// Watchers with periodic progress notifications, by watch id.
    pub(super) notified: BTreeMap<i64, u32>,
    /// Number of watchers by their start revision, for those that had not reached it when they were created.
    future_starts: BTreeMap<i64, usize>,
    next_watch_id: i64,
    /// Number of unsynced and victim watchers.
    pub(super) slow_count: usize,
    /// Number of watchers that were cancelled by a compaction and not yet by the client.
    pub(super) compacted: usize,
    pub(super) tick_at_ms: u64,
    pub(super) tick_period_ms: u64,
    /// True while periodic progress notifications are being sent.
    pub(super) in_progress_round: bool,
}

/// Result of sending events to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendResult {
    /// The events are queued, or the stream is closed and needs none.
    Queued,
    /// The stream is full. Nothing was queued.
    Full,
}

/// Number of responses for which an empty outbox keeps its capacity.
const OUTBOX_KEPT: usize = 16;

impl Streams {
    pub(super) fn new(options: &WatchOptions) -> Streams {
        Streams {
            streams: Slab::new(),
            limits: OutboxLimits {
                fragment_bytes: options.fragment_bytes,
                bytes_per_watcher: options.outbox_bytes_per_watcher,
                bytes_max: options.outbox_bytes_max,
            },
            backlog_bytes_max: 0,
            generation: 0,
            ready: Vec::new(),
            became_half_full: false,
            pending_events: 0,
            pending_bytes: 0,
            events_sent: 0,
            responses_queued: 0,
            open_count: 0,
        }
    }

    /// Adds a stream. Its periodic progress notifications are due at `tick_at_ms`, and then every `tick_period_ms`.
    pub(super) fn open(&mut self, tick_at_ms: u64, tick_period_ms: u64) -> StreamId {
        self.generation = self.generation.wrapping_add(1);
        self.open_count += 1;
        let slot = self.streams.insert(Stream {
            generation: self.generation,
            open: true,
            ready: false,
            is_half_full: false,
            outbox_bytes: 0,
            limit_bytes: self.limits.bytes_per_watcher.min(self.limits.bytes_max),
            outbox: VecDeque::new(),
            watchers: BTreeMap::new(),
            victims: BTreeSet::new(),
            notified: BTreeMap::new(),
            future_starts: BTreeMap::new(),
            next_watch_id: 0,
            slow_count: 0,
            compacted: 0,
            tick_at_ms,
            tick_period_ms,
            in_progress_round: false,
        });
        StreamId {
            slot,
            generation: self.generation,
        }
    }

    /// Returns the slot of a stream if it is still open.
    pub(super) fn resolve(&self, id: StreamId) -> Option<u32> {
        let stream = self.streams.get(id.slot)?;
        (stream.open && stream.generation == id.generation).then_some(id.slot)
    }

    /// Closes a stream and drops its queue. It accepts no more responses.
    pub(super) fn close(&mut self, at: u32) {
        let stream = &mut self.streams[at];
        stream.open = false;
        self.open_count -= 1;
        let events: usize = stream
            .outbox
            .iter()
            .map(|response| response.events.len())
            .sum();
        self.pending_events -= events;
        self.pending_bytes -= stream.outbox_bytes;
        stream.outbox = VecDeque::new();
    }

    /// Removes a closed stream that has no watchers left.
    pub(super) fn remove(&mut self, at: u32) {
        self.streams.remove(at);
    }

    /// Returns the stream in a slot, which must be in use.
    pub(super) fn at(&self, at: u32) -> &Stream {
        &self.streams[at]
    }

    /// Returns the stream in a slot, which must be in use.
    pub(super) fn at_mut(&mut self, at: u32) -> &mut Stream {
        &mut self.streams[at]
    }

    /// Adds a watcher to a stream under its watch id.
    pub(super) fn add_watcher(&mut self, at: u32, watch_id: i64, watcher: u32) {
        let stream = &mut self.streams[at];
        stream.watchers.insert(watch_id, watcher);
        stream.limit_bytes = self.limits.for_watchers(stream.watchers.len());
    }

    /// Removes a watcher from a stream.
    pub(super) fn remove_watcher(&mut self, at: u32, watch_id: i64) {
        let stream = &mut self.streams[at];
        stream.watchers.remove(&watch_id);
        stream.notified.remove(&watch_id);
        stream.limit_bytes = self.limits.for_watchers(stream.watchers.len());
    }

    /// Returns true if the queue of a stream has room for another response without events.
    pub(super) fn has_room(&self, at: u32) -> bool {
        self.fits(at, size_of::<WatchResponse>())
    }

    /// Returns true if the queue of a stream has room for a response of `bytes` bytes.
    fn fits(&self, at: u32, bytes: usize) -> bool {
        let stream = &self.streams[at];
        stream.outbox.is_empty()
            || stream.outbox_bytes + bytes <= stream.limit_bytes
            || (stream.outbox.len() < BACKLOG_RESPONSES_MAX
                && self.pending_bytes + bytes <= self.backlog_bytes_max)
    }

    /// Queues a response, even if the stream is full. Drops it if the stream is closed.
    pub(super) fn push(&mut self, at: u32, response: WatchResponse) {
        let stream = &mut self.streams[at];
        if !stream.open {
            return;
        }
        self.responses_queued += 1;
        self.pending_events += response.events.len();
        self.pending_bytes += response.queued_bytes();
        stream.outbox_bytes += response.queued_bytes();
        stream.outbox.push_back(response);
        if !stream.ready {
            stream.ready = true;
            self.ready.push(at);
        }
        if !stream.is_half_full && stream.outbox_bytes > stream.limit_bytes / 2 {
            stream.is_half_full = true;
            self.became_half_full = true;
        }
    }

    /// Queues events for a watcher, in fragments if they are large and `fragment` is set. Returns `Full` and queues nothing if
    /// they do not fit; they always fit into an empty queue.
    pub(super) fn send(
        &mut self,
        at: u32,
        watch_id: i64,
        fragment: bool,
        revision: i64,
        events: &EventBatch,
    ) -> SendResult {
        if !self.streams[at].open {
            return SendResult::Queued;
        }
        let response = WatchResponse {
            watch_id,
            revision,
            ..WatchResponse::default()
        };
        if self.streams[at].is_behind()
            || !self.fits(at, response.queued_bytes() + events.queued_bytes())
        {
            return SendResult::Full;
        }
        if fragment && !events.is_deferred() && events.is_larger_than(self.limits.fragment_bytes) {
            let parts = events.fragments(self.limits.fragment_bytes);
            let last = parts.len() - 1;
            for (number, events) in parts.into_iter().enumerate() {
                self.push(
                    at,
                    WatchResponse {
                        fragment: number < last,
                        events,
                        ..response.clone()
                    },
                );
            }
        } else {
            self.push(
                at,
                WatchResponse {
                    events: events.clone(),
                    // Deferred events are split when they are read.
                    fragment: fragment && events.is_deferred(),
                    ..response
                },
            );
        }
        SendResult::Queued
    }

    /// Drops the queued responses of a watcher that has missed events, and the stream's progress responses, which would
    /// hide the gap. Returns true if the client's cancellation of the watcher is queued; responses from there on stay.
    pub(super) fn discard_responses(&mut self, at: u32, watch_id: i64) -> bool {
        let stream = &mut self.streams[at];
        let (mut is_removed, mut bytes, mut events) = (false, 0, 0);
        stream.outbox.retain(|response| {
            let is_own = response.watch_id == watch_id && !response.created;
            is_removed |= is_own && response.canceled && response.compact_revision == 0;
            let is_stream_progress = response.watch_id == WatchResponse::NO_WATCH_ID
                && !response.created
                && !response.canceled
                && response.events.is_empty();
            let is_dropped = !is_removed && (is_own || is_stream_progress);
            if is_dropped {
                bytes += response.queued_bytes();
                events += response.events.len();
            }
            !is_dropped
        });
        self.pending_events -= events;
        self.pending_bytes -= bytes;
        stream.outbox_bytes -= bytes;
        stream.is_half_full = stream.outbox_bytes > stream.limit_bytes / 2;
        is_removed
    }

    /// Returns true if a stream has become half full since the last call. The hub then ends its step, so that streams can
    /// drain.
    pub(super) fn take_half_full_flag(&mut self) -> bool {
        std::mem::take(&mut self.became_half_full)
    }

    /// Returns the open streams that have new responses, or responses left after `take`, since the last call.
    pub(super) fn take_ready(&mut self) -> Vec<StreamId> {
        let mut ready = Vec::with_capacity(self.ready.len());
        for at in self.ready.drain(..) {
            // The stream may be closed, and a new stream may use its slot.
            let Some(stream) = self.streams.get_mut(at) else {
                continue;
            };
            if std::mem::take(&mut stream.ready) && stream.open {
                ready.push(StreamId {
                    slot: at,
                    generation: stream.generation,
                });
            }
        }
        ready
    }

    /// Moves as many responses to `out` as fit into `bytes_max` bytes, but at least one if there is one. Stops after a deferred
    /// response.
    pub(super) fn take(&mut self, at: u32, bytes_max: usize, out: &mut Vec<WatchResponse>) {
        let stream = &mut self.streams[at];
        let mut bytes = 0;
        while let Some(response) = stream.outbox.front() {
            let next = response.queued_bytes();
            if bytes > 0 && bytes + next > bytes_max {
                break;
            }
            bytes += next;
            self.pending_events -= response.events.len();
            self.events_sent += response.events.len() as u64;
            let is_deferred = response.events.is_deferred();
            out.extend(stream.outbox.pop_front());
            if is_deferred {
                break;
            }
        }
        self.pending_bytes -= bytes;
        stream.outbox_bytes -= bytes;
        stream.is_half_full = stream.outbox_bytes > stream.limit_bytes / 2;
        if stream.outbox.is_empty() {
            stream.outbox.shrink_to(OUTBOX_KEPT);
        } else if !stream.ready {
            stream.ready = true;
            self.ready.push(at);
        }
    }
}

impl OutboxLimits {
    /// Returns the most bytes that a stream with this many watchers may queue.
    fn for_watchers(self, watchers: usize) -> usize {
        self.bytes_per_watcher
            .saturating_mul(watchers.max(1))
            .min(self.bytes_max)
    }
}

impl Stream {
    /// Returns true if the queue is at most half full, so that victims may resume.
    pub(super) fn has_drained(&self) -> bool {
        !self.is_half_full && self.outbox.len() <= BACKLOG_RESPONSES_MAX
    }

    /// Returns true if victims wait for the queue to drain. Other watchers must then wait too, or it might never drain.
    pub(super) fn owes_victims(&self) -> bool {
        !self.victims.is_empty() && !self.has_drained()
    }

    /// Returns true if so many responses wait that further revisions should be merged, as they are in etcd. A client needs much
    /// more time for a response than for an event.
    fn is_behind(&self) -> bool {
        self.outbox.len() >= self.watchers.len().max(2 * BACKLOG_RESPONSES_MAX)
    }

    /// Chooses the watch id of a new watcher: `wanted`, or the next free id if `wanted` is 0. Returns `None` if
    /// `wanted` is in use.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watcher.go` `watchStream.Watch`.
    pub(super) fn choose_watch_id(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watchers.contains_key(&wanted)).then_some(wanted);
        }
        while self.watchers.contains_key(&self.next_watch_id) {
            self.next_watch_id += 1;
        }
        self.next_watch_id += 1;
        Some(self.next_watch_id - 1)
    }

    /// Records a watcher that has not reached its start revision.
    pub(super) fn add_future_start(&mut self, start_revision: i64) {
        *self.future_starts.entry(start_revision).or_default() += 1;
    }

    /// Removes the record of a watcher's start revision when the watcher is removed.
    pub(super) fn remove_future_start(&mut self, start_revision: i64, synced_revision: i64) {
        if let Some(count) = self.future_starts.get_mut(&start_revision) {
            *count -= 1;
            if *count == 0 || start_revision <= synced_revision {
                self.future_starts.remove(&start_revision);
            }
        }
    }

    /// Forgets the future start revisions up to `synced_revision`. Returns true if no watcher still waits for its
    /// start.
    pub(super) fn remove_reached_starts(&mut self, synced_revision: i64) -> bool {
        while let Some(entry) = self.future_starts.first_entry() {
            if *entry.key() > synced_revision {
                return false;
            }
            entry.remove();
        }
        true
    }
}
