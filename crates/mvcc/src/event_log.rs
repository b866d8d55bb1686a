//! Bounded buffer of recent events in memory, between the store and the watch hubs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use crate::watch::Subscribers;
use crate::{EventRecord, RevisionEvents};

/// Log of the newest events. The store appends to it, and every watch hub reads it.
///
/// The store's thread appends events when it publishes. Each hub reads from its own cursor on. Old events are removed and must be
/// read from the backend. So the log limits memory, but not the events that a watcher can get.
///
/// Revisions that a hub has yet to read may exceed the limit for a while. Otherwise a burst and a compaction would cancel even
/// the watchers that have no events.
///
/// **Invariant:** the log has no gaps between revisions, and its newest one is [`last_revision`](EventLog::last_revision) unless
/// it is empty.
#[derive(Debug)]
pub struct EventLog {
    /// The hubs, with their ranges and cursors. It is locked before `inner`.
    pub(crate) subscribers: Arc<Mutex<Subscribers>>,
    inner: Mutex<Inner>,
    /// Newest appended revision. It is atomic, so that a hub without new events needs no lock.
    last: AtomicI64,
    bytes_max: usize,
    revisions_max: usize,
    /// Each [`LogHold`] is a clone of this.
    holds: Arc<()>,
}

// Programs may rely on this auto trait, which the shared lock of the subscribers would remove.
impl std::panic::UnwindSafe for EventLog {}

/// Sign that a watcher waits for events. While it exists, the log drops events only to stay within its limits.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LogHold(Arc<()>);

#[derive(Debug, Default)]
struct Inner {
    revisions: VecDeque<Entry>,
    bytes: usize,
    /// Like `bytes`, but no revision counts for more than the limit of the log.
    capped_bytes: usize,
}

impl Inner {
    fn pop_oldest(&mut self, bytes_max: usize) -> Option<Entry> {
        let oldest = self.revisions.pop_front()?;
        self.bytes -= oldest.bytes;
        self.capped_bytes -= oldest.bytes.min(bytes_max);
        Some(oldest)
    }
}

#[derive(Debug)]
struct Entry {
    /// Approximate memory of the revision, in bytes.
    bytes: usize,
    revision: Arc<RevisionEvents>,
}

/// Most revisions in the log, whatever their size is.
const REVISIONS_MAX: usize = 1 << 17;
/// Limit for revisions that a hub has not read, as a multiple of the limit of the log.
const UNREAD_FACTOR: usize = 4;
/// Memory of an event without its record, in bytes.
const EVENT_OVERHEAD_BYTES: usize = size_of::<EventRecord>();
/// Memory of a revision without its events, in bytes.
const REVISION_OVERHEAD_BYTES: usize = size_of::<RevisionEvents>() + 3 * size_of::<usize>();

/// Result of [`EventLog::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRead {
    /// The events from the requested revision on were appended to the output. There are none if the revision is in the future.
    Read,
    /// The requested revision is older than the log. Read it from the backend, unless it is compacted.
    Forgotten,
}

impl EventLog {
    /// Creates an empty log. Its first revision will be the one after the store's current revision.
    ///
    /// **Units**: `bytes_max` limits the memory of the log, in bytes.
    pub fn new(current_revision: i64, bytes_max: usize) -> EventLog {
        EventLog::with_revisions_max(current_revision, bytes_max, REVISIONS_MAX)
    }

    fn with_revisions_max(
        current_revision: i64,
        bytes_max: usize,
        revisions_max: usize,
    ) -> EventLog {
        EventLog {
            subscribers: Arc::new(Mutex::new(Subscribers::new(current_revision))),
            inner: Mutex::default(),
            last: AtomicI64::new(current_revision),
            bytes_max,
            revisions_max,
            holds: Arc::default(),
        }
    }

    /// Appends the next revisions, signals the hubs that watch their keys, and removes the oldest revisions beyond the
    /// limits. The newest revision always stays.
    ///
    /// Readers of the store must see a revision before it is appended here, because a client may read as soon as it gets the
    /// event.
    ///
    /// # Panics
    /// The revisions leave a gap after the newest one in the log, or one of them has no events.
    pub fn append(&self, revisions: Vec<Arc<RevisionEvents>>) {
        self.publish(revisions, || ());
    }

    /// Calls `show_to_readers` and appends the revisions. For [`settled_revision`](EventLog::settled_revision), both are one step.
    pub(crate) fn publish(
        &self,
        revisions: Vec<Arc<RevisionEvents>>,
        show_to_readers: impl FnOnce(),
    ) {
        let Some(newest) = revisions.last() else {
            return show_to_readers();
        };
        let newest = newest.main;
        let mut evicted = Vec::new();
        {
            // A signaled hub takes this lock first, so it cannot look for the revisions before they are in the log.
            let mut subscribers = self.subscribers.lock();
            show_to_readers();
            subscribers.announce(&revisions);
            let mut inner = self.inner.lock();
            for (next, revision) in (self.last_revision() + 1..).zip(revisions) {
                let main = revision.main;
                assert!(main == next, "revision {main} follows {}", next - 1);
                assert!(!revision.events.is_empty(), "revision {main} has no events");
                let bytes = approximate_bytes(&revision);
                inner.bytes += bytes;
                inner.capped_bytes += bytes.min(self.bytes_max);
                inner.revisions.push_back(Entry { bytes, revision });
            }
            let read_by_all_hubs = subscribers.read_revision();
            while self.must_evict_oldest(&inner, read_by_all_hubs) {
                evicted.extend(inner.pop_oldest(self.bytes_max));
            }
            self.last.store(newest, Ordering::Release);
        }
        // The records are freed after the lock is released, since that may take long.
        drop(evicted);
    }

    /// Returns true if the log is over its limits and may drop its oldest revision. A revision after `read_by_all_hubs` stays
    /// until the log reaches `UNREAD_FACTOR` times its limit.
    fn must_evict_oldest(&self, inner: &Inner, read_by_all_hubs: i64) -> bool {
        let count = inner.revisions.len();
        let is_over_limit = inner.bytes > self.bytes_max || count > self.revisions_max;
        if count <= 1 || !is_over_limit {
            return false;
        }
        let is_read = inner.revisions[0].revision.main <= read_by_all_hubs;
        is_read || inner.capped_bytes / UNREAD_FACTOR >= self.bytes_max
    }

    /// Removes the oldest revisions before `revision`, as long as the log has more than `bytes_min`. The newest one
    /// always stays, and so do those that a hub has not read. Removes nothing while a watcher waits for events: after a
    /// compaction, only the log has them.
    pub fn forget_before(&self, revision: i64, bytes_min: usize) {
        let revision = revision.min(self.last_revision());
        let read_by_all_hubs = self.subscribers.lock().read_revision();
        let first_kept = revision.min(read_by_all_hubs.saturating_add(1));
        loop {
            let mut inner = self.inner.lock();
            // Each `LogHold` adds one to the count.
            let may_shrink = inner.bytes > bytes_min && Arc::strong_count(&self.holds) == 1;
            let oldest = inner.revisions.front();
            let is_old = oldest.is_some_and(|oldest| oldest.revision.main < first_kept);
            if !may_shrink || !is_old {
                return;
            }
            let evicted = inner.pop_oldest(self.bytes_max);
            // The revision is freed without the lock, for which the store may wait.
            drop(inner);
            drop(evicted);
        }
    }

    /// Keeps [`forget_before`](EventLog::forget_before) from removing events until the result is dropped.
    pub(crate) fn hold(&self) -> LogHold {
        LogHold(Arc::clone(&self.holds))
    }

    /// Raises the signals of all subscribers. Call it when another store has replaced that of this log.
    pub fn signal_subscribers(&self) {
        self.subscribers.lock().signal_all();
    }

    /// Returns the limit for the memory of the log, in bytes.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the newest appended revision. Without any, returns the revision that was passed to [`EventLog::new`].
    pub fn last_revision(&self) -> i64 {
        self.last.load(Ordering::Acquire)
    }

    /// Returns the newest revision, after a publication that is in progress. No read of the store has seen a later one.
    pub(crate) fn settled_revision(&self) -> i64 {
        let _no_publication = self.subscribers.lock();
        self.last_revision()
    }

    /// Returns the oldest revision in the log, or the next one to come if the log is empty.
    pub fn first_revision(&self) -> i64 {
        let inner = self.inner.lock();
        inner
            .revisions
            .front()
            .map_or_else(|| self.last_revision() + 1, |oldest| oldest.revision.main)
    }

    /// Appends the revisions in `from..to` to `out`, up to the limits, but at least one if there is one. Returns `Forgotten`
    /// and appends nothing if `from` is older than the log.
    pub fn read(
        &self,
        from: i64,
        to: i64,
        revisions_max: usize,
        bytes_max: usize,
        out: &mut Vec<Arc<RevisionEvents>>,
    ) -> LogRead {
        let inner = self.inner.lock();
        let first = inner
            .revisions
            .front()
            .map_or_else(|| self.last_revision() + 1, |oldest| oldest.revision.main);
        if from < first {
            return LogRead::Forgotten;
        }
        // A position that does not fit in `usize` is after the end of the log.
        let skip = usize::try_from(from - first).unwrap_or(usize::MAX);
        let mut bytes = 0;
        for entry in inner.revisions.iter().skip(skip).take(revisions_max.max(1)) {
            let main = entry.revision.main;
            bytes += entry.bytes;
            if main >= to || (bytes > bytes_max && main > from) {
                break;
            }
            out.push(Arc::clone(&entry.revision));
        }
        LogRead::Read
    }
}

/// Returns the approximate memory of a revision, in bytes.
pub(crate) fn approximate_bytes(revision: &RevisionEvents) -> usize {
    let records: usize = revision
        .events
        .iter()
        .map(|event| event.record.len() + EVENT_OVERHEAD_BYTES)
        .sum();
    REVISION_OVERHEAD_BYTES + records
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_backend::Revision;

    use super::*;
    use crate::{EventKind, EventSignal, RangeSubscription};

    fn revision(main: i64, record_len: usize) -> Arc<RevisionEvents> {
        let event = EventRecord {
            kind: EventKind::Put,
            key: Bytes::from_static(b"k"),
            record: Bytes::from(vec![0; record_len]),
            revision: Revision { main, sub: 0 },
            create_revision: main,
        };
        Arc::new(RevisionEvents {
            main,
            events: vec![event],
        })
    }

    fn read(
        log: &EventLog,
        from: i64,
        to: i64,
        revisions_max: usize,
        bytes_max: usize,
    ) -> Option<Vec<i64>> {
        let mut out = Vec::new();
        match log.read(from, to, revisions_max, bytes_max, &mut out) {
            LogRead::Read => Some(out.iter().map(|revision| revision.main).collect()),
            LogRead::Forgotten => None,
        }
    }

    #[test]
    fn old_revisions_are_forgotten_down_to_a_size() {
        let log = EventLog::new(1, usize::MAX);
        log.append((2..=11).map(|main| revision(main, 10_000)).collect());
        for (before, bytes_min, first) in [(4, 0, 4), (99, 55_000, 7), (99, 0, 11)] {
            log.forget_before(before, bytes_min);
            assert_eq!(log.first_revision(), first);
        }
    }

    #[test]
    fn unread_revisions_exceed_the_limit_only_up_to_a_bound() {
        let log = EventLog::new(1, 1000);
        let subscription = RangeSubscription::new(&log, EventSignal::default(), &[], 1);
        let append = |main| {
            log.append(vec![revision(main, 100_000)]);
            log.first_revision()
        };
        assert_eq!([2, 3, 4, 5, 6].map(append), [2, 2, 2, 3, 4]);
        subscription.mark_read(6);
        assert_eq!(append(7), 7);
    }

    #[test]
    fn empty_log_serves_only_future_revisions() {
        let log = EventLog::new(7, 1 << 20);
        assert_eq!((log.last_revision(), log.first_revision()), (7, 8));
        assert_eq!(read(&log, 8, 100, 10, 1000), Some(vec![]));
        assert_eq!(read(&log, 7, 100, 10, 1000), None);
    }

    #[test]
    fn reads_are_limited_by_end_revision_count_and_bytes() {
        let log = EventLog::new(1, 1 << 20);
        log.append((2..10).map(|main| revision(main, 100)).collect());
        assert_eq!(read(&log, 2, 100, 100, 1 << 20), Some((2..10).collect()));
        assert_eq!(read(&log, 4, 6, 100, 1 << 20), Some(vec![4, 5]));
        assert_eq!(read(&log, 4, 100, 3, 1 << 20), Some(vec![4, 5, 6]));
        let one = approximate_bytes(&revision(2, 100));
        assert_eq!(read(&log, 4, 100, 100, 2 * one), Some(vec![4, 5]));
        assert_eq!(read(&log, 4, 100, 100, 1), Some(vec![4]), "one at least");
        assert_eq!(read(&log, i64::MAX, i64::MAX, 100, 1000), Some(vec![]));
    }

    #[test]
    fn oldest_revisions_are_dropped_beyond_byte_or_count_limit() {
        let one = approximate_bytes(&revision(2, 100));
        let log = EventLog::new(1, 3 * one);
        log.append((2..10).map(|main| revision(main, 100)).collect());
        assert_eq!(log.first_revision(), 7);
        assert_eq!(read(&log, 6, 100, 100, 1 << 20), None);
        log.append(vec![revision(10, 1 << 20)]);
        assert_eq!(
            (log.first_revision(), log.last_revision()),
            (10, 10),
            "the newest stays whatever its size"
        );

        let log = EventLog::with_revisions_max(1, 1 << 20, 2);
        log.append((2..10).map(|main| revision(main, 100)).collect());
        assert_eq!(read(&log, 8, 100, 100, 1 << 20), Some(vec![8, 9]));
    }

    #[test]
    fn settled_revision_is_not_behind_what_readers_have_seen() {
        let log = EventLog::new(1, 1 << 20);
        // `settled_revision` waits for this lock.
        let show_to_readers = || assert!(log.subscribers.is_locked());
        log.publish(vec![revision(2, 1)], show_to_readers);
        assert_eq!(log.settled_revision(), 2);
    }

    #[test]
    #[should_panic(expected = "revision 4 follows 2")]
    fn appending_revision_after_gap_panics() {
        let log = EventLog::new(1, 1 << 20);
        log.append(vec![revision(2, 1), revision(4, 1)]);
    }
}
