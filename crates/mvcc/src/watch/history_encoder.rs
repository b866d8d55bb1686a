//! Encoding of past events for unsynced watchers.

use std::collections::BTreeMap;

use super::batch_encoder::defer;
use super::deferred::{EncodeBudget, revision_after};
use super::encode::{BatchBuilder, EventBatch};
use super::history::{EventRange, History, PrevKvCache};
use super::indexed_events::IndexedEvents;
use super::indexes::GroupIndex;
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use super::watcher_group::WatchFilter;
use crate::{Error, EventRecord};

/// Events that a watcher needs next.
#[derive(Clone, Copy)]
pub(super) struct Need<'a> {
    pub(super) group: GroupIndex,
    pub(super) range: &'a PackedRange,
    pub(super) filter: WatchFilter,
    /// First revision that the watcher lacks.
    pub(super) next: i64,
}

/// Events of one response to an unsynced watcher.
#[derive(Clone)]
pub(super) struct HistoryBatch {
    pub(super) events: EventBatch,
    /// Revision for the header. **Invariant:** at least that of the last event, and below `next`.
    pub(super) revision: i64,
    /// Revision at which the watcher continues.
    pub(super) next: i64,
}

/// Encodes batches of events from an event range. Each batch is encoded only once.
pub(super) struct HistoryEncoder<'a> {
    pub(super) range: &'a EventRange,
    options: &'a WatchOptions,
    /// All events of the range, in order.
    events: Vec<&'a EventRecord>,
    /// The same events by key, once many groups have asked for theirs.
    index: Option<IndexedEvents>,
    /// Number of events that were matched or encoded.
    pub(super) work: usize,
    /// For each group, the positions in `events` of the events it watches, ascending.
    matches: BTreeMap<GroupIndex, Vec<u32>>,
    prev_kvs: PrevKvCache,
    budget: EncodeBudget,
    /// Encoded batches by group, filter, the position of their first match, and the end of the matches that may be merged.
    batches: BTreeMap<(GroupIndex, WatchFilter, usize, usize), HistoryBatch>,
}

impl<'a> HistoryEncoder<'a> {
    pub(super) fn new(
        range: &'a EventRange,
        options: &'a WatchOptions,
        budget: EncodeBudget,
    ) -> HistoryEncoder<'a> {
        HistoryEncoder {
            range,
            options,
            events: range
                .revisions
                .iter()
                .flat_map(|revision| &revision.events)
                .collect(),
            index: None,
            work: 0,
            matches: BTreeMap::new(),
            prev_kvs: PrevKvCache::default(),
            budget,
            batches: BTreeMap::new(),
        }
    }

    /// Adds the positions of the events that a group watches to `matches`, unless it has them. The first few groups are
    /// compared with every event. For more groups, it is cheaper to sort the events by key once and search them.
    fn match_group(&mut self, group: GroupIndex, range: &PackedRange) {
        if self.matches.contains_key(&group) {
            return;
        }
        let positions: Vec<u32> = if self.matches.len() < self.options.ranges_compared_max() {
            let events = (0..).zip(&self.events);
            let watched = events.filter(|(_, event)| range.contains(&event.key));
            watched.map(|(at, _)| at).collect()
        } else {
            let new_index = || IndexedEvents::new(self.range.revisions.clone());
            let index = self.index.get_or_insert_with(new_index);
            index.positions(index.select(range, WatchFilter::default()))
        };
        self.work += positions.len();
        self.matches.insert(group, positions);
    }

    /// Counts the revisions of the range in which a watcher lacks events, up to one more than `backlog_responses_max`.
    pub(super) fn backlog(&mut self, need: Need<'_>) -> usize {
        self.match_group(need.group, need.range);
        let first = self.matches_before(need.group, need.next);
        let count_max = self.options.backlog_responses_max() + 1;
        let mut count = 0;
        let mut last_main = 0;
        for &at in &self.matches[&need.group][first..] {
            let event = self.events[at as usize];
            if need.filter.wants(event.kind) && event.revision.main != last_main {
                last_main = event.revision.main;
                count += 1;
                if count == count_max {
                    break;
                }
            }
        }
        count
    }

    /// Returns the number of a group's matches before a revision.
    fn matches_before(&self, group: GroupIndex, revision: i64) -> usize {
        self.matches[&group]
            .partition_point(|&at| self.events[at as usize].revision.main < revision)
    }

    /// Encodes the next response of a watcher, or defers it if it exceeds the budget. Only revisions up to `merged_max` share a
    /// response. A later one gets the response that a synced watcher would have got.
    pub(super) fn next_batch(
        &mut self,
        source: &impl History,
        need: Need<'_>,
        merged_max: i64,
    ) -> Result<HistoryBatch, Error> {
        let Need {
            group,
            range,
            filter,
            next,
        } = need;
        self.match_group(group, range);
        let first = self.matches_before(group, next);
        let merged_end = self.matches_before(group, merged_max.saturating_add(1));
        // Watchers that begin at the same event and may merge the same events get the same response.
        let cache_key = (group, filter, first, merged_end.max(first));
        if let Some(batch) = self.batches.get(&cache_key) {
            return Ok(batch.clone());
        }
        let mut builder = BatchBuilder::default();
        let mut revision_count = 0;
        let mut last_main = 0;
        let mut next_cursor = self.range.to;
        // Revisions from the first to the last event of the response.
        let mut span = None;
        let mut is_deferred = false;
        for &at in &self.matches[&group][first..] {
            let event = self.events[at as usize];
            self.work += 1;
            if !filter.wants(event.kind) {
                continue;
            }
            // A response ends only between two revisions.
            if event.revision.main != last_main {
                let is_full = is_deferred
                    || revision_count >= self.options.batch_revisions_max
                    || builder.len_bytes() >= self.options.batch_bytes;
                if revision_count > 0 && (is_full || event.revision.main > merged_max) {
                    next_cursor = event.revision.main;
                    break;
                }
                revision_count += 1;
                last_main = event.revision.main;
            }
            let span = span.get_or_insert(event.revision..event.revision);
            span.end = revision_after(event);
            if !is_deferred {
                let bytes = builder.len_bytes() + event.record.len();
                is_deferred = self.budget.defers(source, bytes, span.start);
            }
            // A deferred response has no encoded events. The loop only continues to find the end of this revision.
            if is_deferred {
                continue;
            }
            self.prev_kvs
                .push(source, filter, at, event, &mut builder)?;
        }
        self.budget.spend(builder.len_bytes());
        let events = match span {
            Some(revisions) if is_deferred => defer(source, range, filter, revisions),
            _ => builder.finish(),
        };
        // A revision that may not be merged has its own number in the header, as for a synced watcher. Otherwise the
        // header has the last revision up to which the watcher now has all events.
        let header_revision = if last_main > merged_max {
            last_main
        } else {
            next_cursor - 1
        };
        let batch = HistoryBatch {
            events,
            revision: header_revision,
            next: next_cursor,
        };
        self.batches.insert(cache_key, batch.clone());
        Ok(batch)
    }
}
