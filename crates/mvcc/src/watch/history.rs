//! The trait through which a hub reads events, and caches of past events and previous key-values.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::encode::BatchBuilder;
use super::packed_range::PackedRange;
use super::span_search::SpanSearch;
use super::watcher_group::WatchFilter;
use crate::event_log::approximate_bytes;
use crate::{Error, EventKind, EventLog, EventRecord, Reader, Revision, RevisionEvents};

/// Source of events for a hub: the store, or a simple model of it in tests.
pub trait History {
    /// Returns the log that the store appends to.
    fn event_log(&self) -> &EventLog;

    /// Returns the compact revision. History below it may be removed. It moves before anything is removed.
    fn compact_revision(&self) -> i64;

    /// Reads the events of the revisions from `from` to `to`, without `to`, from the backend, the oldest first. It stops at the
    /// limits, but returns at least one revision if there is one. Revisions are returned as a whole.
    ///
    /// # Errors
    /// The backend fails or a record is damaged.
    fn history(
        &self,
        from: i64,
        to: i64,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<RevisionEvents>>, Error>;

    /// Reads the first events in a range of revisions from the backend. It stops at the limits, also within a main revision, but
    /// returns at least one event if there is one. Compacted events may be missing: check the compact revision after this call.
    ///
    /// The default implementation reads whole revisions with [`History::history`].
    ///
    /// # Errors
    /// The backend fails or a record is damaged.
    fn events(
        &self,
        revisions: Range<Revision>,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<EventRecord>, Error> {
        // If the range ends inside a main revision, that one is read too.
        let to = revisions.end.main + i64::from(revisions.end.sub > 0);
        let mut from = revisions.start.main;
        while from < to {
            let whole_revisions = self.history(from, to, rows_max, bytes_max)?;
            let events = whole_revisions.iter().flat_map(|revision| &revision.events);
            let wanted = events.filter(|event| revisions.contains(&event.revision));
            let wanted: Vec<EventRecord> = wanted.take(rows_max.max(1)).cloned().collect();
            // The first revision may have only events before the start of the range. Then the next ones are read.
            match whole_revisions.last() {
                Some(last) if wanted.is_empty() => from = last.main + 1,
                _ => return Ok(wanted),
            }
        }
        Ok(Vec::new())
    }

    /// Returns the encoded key-value that a key had just before a revision. Returns `None` if the key did not exist then or that
    /// revision is compacted.
    ///
    /// # Errors
    /// The backend fails or a record is damaged.
    fn value_before(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, Error>;

    /// Returns the store, if this is one. Its key index lets watchers of few keys skip the events of all others.
    fn as_reader(&self) -> Option<&Reader> {
        None
    }

    /// Returns true if an error of a read means that only some values are damaged, and that all others can still be read.
    fn is_damaged_value(&self, _error: &Error) -> bool {
        false
    }
}

/// All events from one revision to another.
#[derive(Debug)]
pub(super) struct EventRange {
    pub(super) from: i64,
    /// Exclusive.
    pub(super) to: i64,
    pub(super) revisions: Vec<Arc<RevisionEvents>>,
    /// Parts of the last revision that some ranges watch, in place of `revisions`, if it is too large for the memory.
    pub(super) spans: Option<Box<SpanSearch>>,
    /// Approximate memory.
    pub(super) bytes: usize,
}

impl EventRange {
    /// Creates an event range from the result of a read of `from..to`. It ends after the last revision that was read, or at
    /// `to` if there is none.
    pub(super) fn new(from: i64, to: i64, revisions: Vec<Arc<RevisionEvents>>) -> EventRange {
        // If nothing was found, the whole range has no events. Otherwise more events may follow the last one that was read.
        let to = revisions.last().map_or(to, |last| last.main + 1);
        assert!(from < to, "a stretch from {from} to {to} leads nowhere");
        EventRange {
            from,
            to,
            bytes: revisions
                .iter()
                .map(|revision| approximate_bytes(revision))
                .sum(),
            revisions,
            spans: None,
        }
    }

    /// Returns the work of reading and matching the events: one for each, and one for each KiB.
    pub(super) fn work(&self) -> usize {
        let counts = self.revisions.iter().map(|revision| revision.events.len());
        counts.sum::<usize>() + self.bytes / 1024
    }
}

/// Groups ordered events by their main revision.
pub(super) fn into_revisions(events: Vec<EventRecord>) -> Vec<Arc<RevisionEvents>> {
    let mut ungrouped = events.into_iter().peekable();
    let mut revisions = Vec::new();
    while let Some(first) = ungrouped.next() {
        let main = first.revision.main;
        let mut events = vec![first];
        while let Some(event) = ungrouped.next_if(|event| event.revision.main == main) {
            events.push(event);
        }
        revisions.push(Arc::new(RevisionEvents { main, events }));
    }
    revisions
}

/// The event ranges that were last read from the backend. Many watchers need the same ones, one after another.
#[derive(Debug, Default)]
pub(super) struct EventRangeCache {
    ranges: VecDeque<Arc<EventRange>>,
}

impl EventRangeCache {
    /// Most bytes in the cache, whatever the number of event ranges is.
    const BYTES_MAX: usize = 8 << 20;

    /// Returns a cached event range that has the events of a key range at a revision.
    pub(super) fn find(&self, revision: i64, keys: &PackedRange) -> Option<Arc<EventRange>> {
        // The result of a search covers only the key ranges that were searched.
        let was_searched = |spans: &SpanSearch| spans.span(keys, WatchFilter::default()).is_some();
        let has_events = |cached: &&Arc<EventRange>| {
            let has_revision = (cached.from..cached.to).contains(&revision);
            has_revision && cached.spans.as_deref().is_none_or(was_searched)
        };
        self.ranges.iter().find(has_events).cloned()
    }

    /// Adds an event range, then drops the oldest ones, and if needed the new one, to stay within `ranges_max` and `BYTES_MAX`.
    pub(super) fn insert(&mut self, range: &Arc<EventRange>, ranges_max: usize) {
        self.ranges.push_front(Arc::clone(range));
        self.ranges.truncate(ranges_max);
        while self.ranges.iter().map(|cached| cached.bytes).sum::<usize>() > Self::BYTES_MAX {
            self.ranges.pop_back();
        }
    }

    pub(super) fn clear(&mut self) {
        self.ranges.clear();
    }
}

/// Previous key-values of events. Each is read only once.
#[derive(Debug, Default)]
pub(super) struct PrevKvCache {
    /// Previous key-values by the number of the event.
    pairs: BTreeMap<u32, Option<Bytes>>,
    /// Size of all returned key-values. One that is returned several times counts several times, since each encoded batch has its
    /// own copy.
    returned_bytes: usize,
}

impl PrevKvCache {
    /// Most bytes of previous key-values for events that are encoded together. A single deletion may remove every key of the
    /// store.
    pub(super) const BYTES_MAX: usize = 128 << 20;

    /// Adds the event with the number `at` to a batch, with its previous key-value if the filter wants it. Leaves a gap for the
    /// event if that read would block.
    pub(super) fn push(
        &mut self,
        source: &impl History,
        filter: WatchFilter,
        at: u32,
        event: &EventRecord,
        builder: &mut BatchBuilder,
    ) -> Result<(), Error> {
        if !filter.prev_kv {
            builder.push(event, None);
            return Ok(());
        }
        match (self.cached_or_read(source, at, event), source.as_reader()) {
            (Ok(prev), _) => builder.push(event, prev.as_ref()),
            (Err(error), Some(reader)) if error.would_block() => {
                // The key index knows the size of the previous key-value.
                let before = reader.key_state(&event.key, Revision::new(event.revision.main, 0));
                let prev_bytes = usize::try_from(before.live).unwrap_or(0);
                self.returned_bytes += prev_bytes;
                builder.push_gap(event, prev_bytes);
            }
            (Err(error), _) => return Err(error),
        }
        Ok(())
    }

    /// Returns the previous key-value of an event, cached under the event's number `at`. Returns `None` if the event created
    /// the key, if the previous revision is compacted, or if `BYTES_MAX` bytes were already returned.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/watch.go` `IsCreateEvent`. Differs from etcd: previous key-values beyond
    /// the limit are left out, like compacted ones.
    pub(super) fn cached_or_read(
        &mut self,
        source: &impl History,
        at: u32,
        event: &EventRecord,
    ) -> Result<Option<Bytes>, Error> {
        let main = event.revision.main;
        let is_creation = event.kind == EventKind::Put && event.create_revision == main;
        if is_creation || self.returned_bytes >= Self::BYTES_MAX {
            return Ok(None);
        }
        let pair = match self.pairs.get(&at) {
            Some(pair) => pair.clone(),
            None => {
                let pair = source.value_before(&event.key, main)?;
                self.pairs.insert(at, pair.clone());
                pair
            }
        };
        self.returned_bytes += pair.as_ref().map_or(0, Bytes::len);
        Ok(pair)
    }
}

#[cfg(test)]
mod tests {
    use quorate_backend::Revision;

    use super::*;

    /// A store in which every key has the same large value.
    struct Large(EventLog, Bytes);

    impl History for Large {
        fn event_log(&self) -> &EventLog {
            &self.0
        }

        fn compact_revision(&self) -> i64 {
            -1
        }

        fn history(
            &self,
            _: i64,
            _: i64,
            _: usize,
            _: usize,
        ) -> Result<Vec<Arc<RevisionEvents>>, Error> {
            Ok(Vec::new())
        }

        fn value_before(&self, _: &[u8], _: i64) -> Result<Option<Bytes>, Error> {
            Ok(Some(self.1.clone()))
        }
    }

    #[test]
    fn previous_key_values_are_omitted_beyond_cache_limit() {
        let source = Large(EventLog::new(1, 0), vec![0; 1 << 20].into());
        let deletion = EventRecord {
            kind: EventKind::Delete,
            key: Bytes::from_static(b"k"),
            record: Bytes::new(),
            revision: Revision { main: 9, sub: 0 },
            create_revision: 0,
        };
        let mut pairs = PrevKvCache::default();
        let mut returned = 0;
        // Each key-value is returned for two batches of events.
        for at in (0..100).flat_map(|at| [at, at]) {
            returned += usize::from(
                pairs
                    .cached_or_read(&source, at, &deletion)
                    .unwrap()
                    .is_some(),
            );
        }
        assert_eq!(returned, 128);
    }
}
