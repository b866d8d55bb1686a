//! Subscriptions to the event log: which key ranges each hub watches, and which revisions it has to read.
//!
//! A subscriber is *idle* once it has read the whole log. It stays idle while no new event is in one of its ranges, and can then
//! skip all new revisions without reading them. So it needs no wake-up for them, and a compaction of them does not concern it. The
//! first event in one of its ranges raises its [`EventSignal`]. From there on, it must read every revision until it is idle again.
//!
//! A progress request needs no read of an idle subscriber. A batch of more than 4,096 events and matches signals all threads that have
//! watchers.

use std::hash::BuildHasher as _;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hashbrown::DefaultHashBuilder;
use parking_lot::Mutex;

use super::indexes::{RangeSlot, SubscriberIndex};
use super::interval_tree::Ranges;
use super::packed_range::PackedRange;
use super::range_index::RangeIndex;
use super::slab::Slab;
use crate::{EventLog, KeyRange, RevisionEvents};

/// Most events and matching ranges that the writer examines for one batch. Beyond that, it is cheaper for the writer to let all
/// subscribers read the batch.
const MATCH_WORK_MAX: usize = 4096;

/// Flag by which the event log tells the owner of a subscription that it has something to do. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct EventSignal(Arc<AtomicBool>);

impl EventSignal {
    fn raise(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Returns true if the signal was raised since the last [`take`](EventSignal::take).
    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// Lowers the signal, and returns true if it was raised.
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::SeqCst)
    }
}

/// All subscribers of an event log.
#[derive(Debug)]
pub(crate) struct Subscribers {
    /// Newest revision of the log.
    last: i64,
    subscribers: Slab<SubscriberIndex, Subscriber>,
    ranges: Slab<RangeSlot, SubscribedRange>,
    index: RangeIndex<RangeSlot>,
}

#[derive(Debug)]
struct Subscriber {
    /// Revision after which it must read all revisions. `None` if it is idle.
    cursor: Option<i64>,
    range_count: usize,
    signal: EventSignal,
}

#[derive(Debug)]
struct SubscribedRange {
    range: PackedRange,
    subscribers: Box<[SubscriberIndex]>,
}

impl Ranges<RangeSlot> for Slab<RangeSlot, SubscribedRange> {
    fn range(&self, number: RangeSlot) -> &PackedRange {
        &self[number].range
    }
}

impl Subscriber {
    /// Returns true if an event may end the idleness of this subscriber.
    fn awaits_events(&self) -> bool {
        self.cursor.is_none() && self.range_count > 0
    }

    fn wake(&mut self, cursor: i64) {
        self.cursor = Some(cursor);
        self.signal.raise();
    }
}

impl Subscribers {
    pub(crate) fn new(last: i64) -> Subscribers {
        // Clients must not be able to guess the shape of the tree. No result depends on it.
        let seed = DefaultHashBuilder::default().hash_one(last);
        Subscribers {
            last,
            subscribers: Slab::new(),
            ranges: Slab::new(),
            index: RangeIndex::new(seed),
        }
    }

    /// Records the next revisions of the log, and wakes the idle subscribers whose ranges contain one of their keys. If
    /// matching the keys is too much work, wakes all idle subscribers that have a range.
    pub(crate) fn announce(&mut self, revisions: &[Arc<RevisionEvents>]) {
        let cursor = self.last;
        self.last = revisions.last().map_or(cursor, |newest| newest.main);
        if self.wake_concerned(cursor, revisions).is_continue() {
            return;
        }
        for subscriber in self.subscribers.values_mut() {
            if subscriber.awaits_events() {
                subscriber.wake(cursor);
            }
        }
    }

    /// Wakes the subscribers that the revisions after `cursor` concern. Breaks if that is too much work.
    fn wake_concerned(
        &mut self,
        cursor: i64,
        revisions: &[Arc<RevisionEvents>],
    ) -> ControlFlow<()> {
        let subscribers = self.subscribers.iter().map(|(_, subscriber)| subscriber);
        let mut awaiting = subscribers
            .filter(|subscriber| subscriber.awaits_events())
            .count();
        let mut work = 0;
        let mut count_work = || {
            work += 1;
            if work > MATCH_WORK_MAX {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        for event in revisions.iter().flat_map(|revision| &revision.events) {
            if awaiting == 0 {
                break;
            }
            count_work()?;
            let wake_subscribers = |number: RangeSlot| {
                for &index in &self.ranges[number].subscribers {
                    let subscriber = &mut self.subscribers[index];
                    if subscriber.awaits_events() {
                        subscriber.wake(cursor);
                        awaiting -= 1;
                    }
                }
                count_work()
            };
            self.index
                .try_for_each_containing(&self.ranges, &event.key, None, wake_subscribers)?;
        }
        ControlFlow::Continue(())
    }

    /// Returns the revision up to which no subscriber needs the log.
    pub(crate) fn read_revision(&self) -> i64 {
        let cursors = self
            .subscribers
            .iter()
            .filter_map(|(_, subscriber)| subscriber.cursor);
        cursors.min().unwrap_or(i64::MAX)
    }

    /// Raises the signals of all subscribers.
    pub(crate) fn signal_all(&self) {
        for (_, subscriber) in self.subscribers.iter() {
            subscriber.signal.raise();
        }
    }

    /// Subscribes to a range. Each distinct range is stored once, with all its subscribers.
    fn add_range(&mut self, subscriber: SubscriberIndex, range: &PackedRange) {
        self.subscribers[subscriber].range_count += 1;
        if let Some(number) = self.index.find(&self.ranges, range) {
            let of_range = &mut self.ranges[number].subscribers;
            *of_range = of_range.iter().copied().chain([subscriber]).collect();
        } else {
            let number = self.ranges.insert(SubscribedRange {
                range: range.clone(),
                subscribers: Box::new([subscriber]),
            });
            self.index.insert(&self.ranges, number);
        }
    }

    /// Unsubscribes from a range. The range is removed with its last subscriber.
    fn remove_range(&mut self, subscriber: SubscriberIndex, range: &PackedRange) {
        let number = self.index.find(&self.ranges, range);
        let number = number.expect("the range was added");
        self.subscribers[subscriber].range_count -= 1;
        let of_range = &mut self.ranges[number].subscribers;
        let others = of_range
            .iter()
            .copied()
            .filter(|&other| other != subscriber);
        *of_range = others.collect();
        if of_range.is_empty() {
            self.index.remove(&self.ranges, number);
            self.ranges.remove(number);
        }
    }
}

/// Revisions that a subscriber need not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skippable {
    /// The subscriber has no unread event up to this revision.
    pub revision: i64,
    /// True if that is the newest revision, and the subscriber is idle.
    pub is_all: bool,
}

/// One subscriber of an event log. Its owner must remove all ranges before it drops the subscription.
#[derive(Debug)]
pub(super) struct Subscription {
    shared: Arc<Mutex<Subscribers>>,
    index: SubscriberIndex,
    pub(super) signal: EventSignal,
}

impl Subscription {
    /// Adds an idle subscriber without ranges.
    pub(super) fn new(log: &EventLog, signal: EventSignal) -> Subscription {
        let shared = Arc::clone(&log.subscribers);
        let index = shared.lock().subscribers.insert(Subscriber {
            cursor: None,
            range_count: 0,
            signal: signal.clone(),
        });
        Subscription {
            shared,
            index,
            signal,
        }
    }

    /// Adds a range that this subscriber does not have yet. It counts only for revisions that are appended afterwards.
    pub(super) fn add_range(&self, range: &PackedRange) {
        self.shared.lock().add_range(self.index, range);
    }

    pub(super) fn remove_range(&self, range: &PackedRange) {
        self.shared.lock().remove_range(self.index, range);
    }

    /// Returns the revision up to which the subscriber has nothing to read: its cursor, or the end of the log if it is
    /// idle.
    pub(super) fn skippable(&self) -> Skippable {
        let shared = self.shared.lock();
        let cursor = shared.subscribers[self.index].cursor;
        Skippable {
            revision: cursor.unwrap_or(shared.last),
            is_all: cursor.is_none(),
        }
    }

    /// Records that the subscriber has read the log up to a revision. Returns true if it must read more.
    pub(super) fn mark_read(&self, revision: i64) -> bool {
        let mut shared = self.shared.lock();
        let last = shared.last;
        let subscriber = &mut shared.subscribers[self.index];
        let Some(cursor) = subscriber.cursor else {
            return false;
        };
        let cursor = cursor.max(revision);
        // A subscriber that has read the whole log becomes idle.
        let has_unread = cursor < last;
        subscriber.cursor = has_unread.then_some(cursor);
        has_unread
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.lock().subscribers.remove(self.index);
    }
}

/// Subscription to fixed ranges, for a reader of the event log that is not a [`WatchHub`](crate::WatchHub).
#[derive(Debug)]
pub struct RangeSubscription {
    subscription: Subscription,
    ranges: Vec<PackedRange>,
}

impl RangeSubscription {
    /// Subscribes to distinct ranges. The subscriber must first read all revisions after `cursor`, and gets no signal for them.
    pub fn new(
        log: &EventLog,
        signal: EventSignal,
        ranges: &[KeyRange],
        cursor: i64,
    ) -> RangeSubscription {
        let subscription = Subscription::new(log, signal);
        let ranges: Vec<PackedRange> = ranges.iter().map(PackedRange::new).collect();
        for range in &ranges {
            subscription.add_range(range);
        }
        subscription.shared.lock().subscribers[subscription.index].cursor = Some(cursor);
        RangeSubscription {
            subscription,
            ranges,
        }
    }

    /// Returns the revisions that the subscriber need not read.
    pub fn skippable(&self) -> Skippable {
        self.subscription.skippable()
    }

    /// Records that the subscriber has read the log up to a revision. Returns true if it must read more.
    pub fn mark_read(&self, revision: i64) -> bool {
        self.subscription.mark_read(revision)
    }
}

impl Drop for RangeSubscription {
    fn drop(&mut self) {
        for range in &self.ranges {
            self.subscription.remove_range(range);
        }
    }
}
