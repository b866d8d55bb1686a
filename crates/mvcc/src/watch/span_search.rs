//! Search of a large revision in the backend for the parts that ranges watch, a few rows at a time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::deferred::revision_after;
use super::history::{EventRange, History};
use super::indexed_events::IndexedEvents;
use super::interval_tree::Ranges;
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use super::range_index::RangeIndex;
use super::watcher_group::WatchFilter;
use crate::{Error, EventKind, Revision, RevisionEvents};

/// Revisions from the first to the last of some events; `None` if there are none.
type Span = Option<Range<Revision>>;

/// The spans that some ranges have in one revision. It has its own copies of the ranges, since groups come and go meanwhile.
#[derive(Debug)]
pub(super) struct SpanSearch {
    /// Revision at which the search continues.
    next: Revision,
    ranges: Vec<PackedRange>,
    index: RangeIndex<u32>,
    /// For each range, the spans of its puts and of its deletions so far.
    spans: Vec<[(EventKind, Span); 2]>,
}

impl Ranges<u32> for Vec<PackedRange> {
    fn range(&self, number: u32) -> &PackedRange {
        &self[number as usize]
    }
}

impl SpanSearch {
    /// Creates a search of the revision `main` for the ranges in `watched`, as many as one step can handle. A range
    /// that is given several times is searched once.
    pub(super) fn new<'a>(
        main: i64,
        watched: impl Iterator<Item = &'a PackedRange>,
        options: &WatchOptions,
    ) -> SpanSearch {
        let mut ranges = Vec::new();
        let mut index = RangeIndex::new(options.seed);
        for range in watched.take(options.step_work_max()) {
            if index.find(&ranges, range).is_none() {
                let number = u32::try_from(ranges.len()).expect("fewer than 2^32 watchers");
                ranges.push(range.clone());
                index.insert(&ranges, number);
            }
        }
        SpanSearch {
            next: Revision { main, sub: 0 },
            spans: vec![[(EventKind::Put, None), (EventKind::Delete, None)]; ranges.len()],
            ranges,
            index,
        }
    }

    /// Searches the next rows, and widens the spans of the ranges that have events in them. Returns the searched main revision if
    /// it may have more rows, and `None` at its end.
    pub(super) fn step(
        &mut self,
        source: &impl History,
        options: &WatchOptions,
    ) -> Result<Option<i64>, Error> {
        let main = self.next.main;
        let unread = self.next..Revision::new(main + 1, 0);
        let events = source.events(unread, options.stretch_rows, options.stretch_bytes)?;
        let Some(last) = events.last() else {
            return Ok(None);
        };
        self.next = revision_after(last);
        let events = IndexedEvents::new(vec![Arc::new(RevisionEvents { main, events })]);
        let mut matched_ranges = BTreeSet::new();
        for rank in 0..events.len() {
            let (key, previous) = events.key_and_previous(rank);
            self.index
                .for_each_containing(&self.ranges, key, previous, |number| {
                    matched_ranges.insert(number);
                });
        }
        for number in matched_ranges {
            for (kind, span) in &mut self.spans[number as usize] {
                let only_kind = WatchFilter {
                    prev_kv: false,
                    no_put: *kind != EventKind::Put,
                    no_delete: *kind != EventKind::Delete,
                };
                let selection = events.select(self.ranges.range(number), only_kind);
                let mut uncounted_work = 0;
                let new_span = events.span(selection, &mut uncounted_work);
                *span = join(span.take(), new_span);
            }
        }
        Ok(Some(main))
    }

    /// Turns the finished search into an event range that has spans in place of events. It begins at revision `from`,
    /// so no events may lie between that and the searched revision.
    pub(super) fn finish(self: Box<Self>, from: i64) -> EventRange {
        let mut events = EventRange::new(from, self.next.main + 1, Vec::new());
        events.bytes = size_of_val(&self.spans[..]) + size_of_val(&self.ranges[..]);
        events.spans = Some(self);
        events
    }

    /// Returns the span of the events in a range that pass a filter, or `None` if the range was not searched.
    pub(super) fn span(&self, range: &PackedRange, filter: WatchFilter) -> Option<Span> {
        let number = self.index.find(&self.ranges, range)?;
        let spans = self.spans[number as usize].iter();
        let wanted = spans.filter(|(kind, _)| filter.wants(*kind));
        Some(wanted.map(|(_, span)| span.clone()).fold(None, join))
    }
}

/// Returns the shortest span that contains both.
fn join(a: Span, b: Span) -> Span {
    let both = a.into_iter().chain(b);
    both.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
}
