//! Delivery of past events to unsynced watchers, from the event log or the backend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::batch_encoder::defer;
use super::deferred::{EncodeBudget, revision_after};
use super::encode::{BatchBuilder, EventBatch};
use super::history::{EventRange, History, PrevKvCache};
use super::hub::WatchHub;
use super::indexed_events::IndexedEvents;
use super::interval_tree::Ranges as _;
use super::large_revision::HistoryRead;
use super::message::WatchResponse;
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use super::stream::SendResult;
use super::watcher::Watcher;
use super::watcher_group::WatchFilter;
use crate::event_log::LogRead;
use crate::{Error, EventRecord};

/// Most ranges that are compared with each key one by one. For more ranges, the events are sorted by key.
const RANGES_COMPARED_MAX: usize = 4;

/// Revisions at which the next catch-up steps begin, for events from the log and from the backend. Each step continues after the
/// last one and finally starts again from the oldest watcher. So watchers that are far apart take turns, and watchers that are
/// close together share an event range.
#[derive(Debug, Default)]
pub(super) struct CatchUpCursors {
    in_log: i64,
    in_backend: i64,
}

impl<H: History> WatchHub<H> {
    /// Sends the next events to unsynced watchers: one event range from the log, and one from the backend.
    pub(super) fn step_catch_up(&mut self) -> Result<(), Error> {
        self.forget_large_revisions();
        if self.unsynced.is_empty() {
            if self.slow_count == 0 {
                self.event_ranges.clear();
            }
            return Ok(());
        }
        let log_first = self.source.event_log().first_revision();
        self.cancel_compacted(log_first);
        let start = self.catch_up_cursors.in_log.max(log_first);
        if let Some(from) = self
            .next_unsynced_revision(start)
            .or_else(|| self.next_unsynced_revision(log_first))
        {
            self.catch_up_cursors.in_log = self.catch_up_from(from)?;
        }
        if self.step_search()? {
            return Ok(());
        }
        let before_log = |from: &i64| *from < log_first;
        let turn = self.catch_up_cursors.in_backend;
        if let Some(from) = self
            .next_unsynced_revision(turn)
            .filter(before_log)
            .or_else(|| self.next_unsynced_revision(0).filter(before_log))
        {
            self.catch_up_cursors.in_backend = self.catch_up_from(from)?;
        }
        Ok(())
    }

    /// Returns the lowest revision from `revision` on that an unsynced watcher needs next.
    fn next_unsynced_revision(&self, revision: i64) -> Option<i64> {
        self.unsynced
            .range((revision, 0)..)
            .next()
            .map(|&(next, _)| next)
    }

    /// Cancels up to `watchers_per_step` unsynced watchers whose next revision is compacted and no longer in the log, which
    /// begins at `log_first`.
    fn cancel_compacted(&mut self, log_first: i64) {
        let compact_revision = self.source.compact_revision();
        let oldest_available = compact_revision.min(log_first);
        let overtaken: Vec<(i64, u32)> = self
            .unsynced
            .range(..(oldest_available, 0))
            .take(self.options.watchers_per_step)
            .copied()
            .collect();
        self.cancel_unsynced(overtaken, compact_revision);
    }

    /// Cancels the unsynced watchers that need revision `from` next, if `error` means that a damaged value lies ahead of them.
    /// Their clients read the current state again, as after a compaction. Returns any other error.
    pub(super) fn cancel_at_damage(&mut self, from: i64, error: Error) -> Result<(), Error> {
        if !self.source.is_damaged_value(&error) {
            return Err(error);
        }
        let stuck = self.unsynced.range((from, 0)..(from + 1, 0));
        let stuck = stuck
            .take(self.options.watchers_per_step)
            .copied()
            .collect();
        self.cancel_unsynced(stuck, self.synced_revision + 1);
        Ok(())
    }

    /// Cancels unsynced watchers, each given after its next revision, as compacted. A watcher whose stream is full becomes a
    /// victim instead.
    fn cancel_unsynced(&mut self, overtaken: Vec<(i64, u32)>, compact_revision: i64) {
        for (next, watcher) in overtaken {
            if self.streams.at(self.watchers[watcher].stream).has_room() {
                self.cancel_as_compacted(watcher, compact_revision);
            } else {
                self.make_victim(watcher, next);
            }
        }
    }

    /// Sends a limited range of events, from revision `from` on, to the unsynced watchers whose next revision is in
    /// that range. Returns the revision at which the next catch-up step begins.
    fn catch_up_from(&mut self, from: i64) -> Result<i64, Error> {
        let to = self.synced_revision + 1;
        let event_range = match self.find_event_range(from, to) {
            Some(event_range) => event_range,
            None => match self.read_history(from, to) {
                Err(error) => return self.cancel_at_damage(from, error).map(|()| from + 1),
                // Rows may have been removed during the read, but the compact revision moves before that. The next step cancels
                // the watchers whose history is compacted.
                _ if from < self.source.compact_revision() => return Ok(from),
                Ok(HistoryRead::Large { main }) => return Ok(self.catch_up_large(from, main)),
                Ok(HistoryRead::Revisions(revisions)) => {
                    let event_range = Arc::new(EventRange::new(from, to, revisions));
                    self.event_ranges
                        .insert(&event_range, self.options.stretches_kept);
                    event_range
                }
            },
        };
        if let [revision] = &event_range.revisions[..]
            && revision.events.len() > self.options.stretch_rows
        {
            return self.catch_up_in_memory(from, revision);
        }
        let is_done = self.send_event_range(from, &event_range)?;
        Ok(if is_done { event_range.to + 1 } else { from })
    }

    /// Sends an event range to the unsynced watchers whose next revision is in it, from `from` on, until the step's limit is
    /// reached. Returns true if all of them were handled.
    fn send_event_range(&mut self, from: i64, event_range: &EventRange) -> Result<bool, Error> {
        let chosen = self.unsynced.range((from, 0)..(event_range.to, 0));
        let mut by_need: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        for &(next, watcher) in chosen.take(self.options.watchers_per_step) {
            let Watcher { group, filter, .. } = self.watchers[watcher];
            by_need
                .entry((next, group, filter))
                .or_default()
                .push(watcher);
        }
        // Watchers that get the same bytes are served in the same step.
        let mut chosen: Vec<_> = (by_need.into_iter())
            .map(|((next, _, _), alike)| (next, alike))
            .collect();
        chosen.sort_unstable();
        let budget = EncodeBudget::new(self.response_bytes_max);
        let mut encoder = HistoryEncoder::new(event_range, budget);
        let mut full_streams = BTreeSet::new();
        for &(next, ref alike) in &chosen {
            if encoder.work >= self.options.step_work_max() {
                return Ok(false);
            }
            for &watcher in alike {
                let stream = self.watchers[watcher].stream;
                if full_streams.contains(&stream) {
                    self.make_victim(watcher, next);
                } else if !self.send_history(watcher, next, &mut encoder)? {
                    full_streams.insert(stream);
                }
            }
        }
        let count: usize = chosen.iter().map(|(_, alike)| alike.len()).sum();
        Ok(count < self.options.watchers_per_step)
    }

    /// Sends an unsynced watcher its events of the encoder's range, from revision `next` on, and moves its cursor past the
    /// range. If its stream gets full, the watcher becomes a victim instead, and the result is false.
    fn send_history(
        &mut self,
        watcher: u32,
        mut next: i64,
        encoder: &mut HistoryEncoder<'_>,
    ) -> Result<bool, Error> {
        let Watcher { group, filter, .. } = self.watchers[watcher];
        while next < encoder.range.to {
            let watched = (group, self.groups.range(group));
            let (events, next_cursor) =
                encoder.next_batch(&self.source, &self.options, watched, filter, next)?;
            if !self.send_or_make_victim(watcher, next, &events) {
                return Ok(false);
            }
            next = next_cursor;
        }
        self.leave_state(watcher);
        self.enter_state(watcher, next);
        Ok(true)
    }

    /// Queues events, if there are any, for an unsynced watcher that needs revision `next`. If its stream is full,
    /// makes the watcher a victim and returns false.
    pub(super) fn send_or_make_victim(
        &mut self,
        watcher: u32,
        next: i64,
        events: &EventBatch,
    ) -> bool {
        if events.is_empty() {
            return true;
        }
        let Watcher {
            stream,
            watch_id,
            fragment,
            ..
        } = self.watchers[watcher];
        let sent = self
            .streams
            .send(stream, watch_id, fragment, self.synced_revision, events);
        match sent {
            SendResult::Queued => self.watchers[watcher].quiet = false,
            SendResult::Full => self.make_victim(watcher, next),
        }
        sent == SendResult::Queued
    }

    /// Returns the next events in `from..to` from the log. If the log no longer has `from`, returns a cached event range that
    /// contains it, or `None`.
    fn find_event_range(&self, from: i64, to: i64) -> Option<Arc<EventRange>> {
        let (rows_max, bytes_max) = (self.options.stretch_rows, self.options.stretch_bytes);
        let mut revisions = Vec::new();
        let log = self.source.event_log();
        match log.read(from, to, rows_max, bytes_max, &mut revisions) {
            LogRead::Read => Some(Arc::new(EventRange::new(from, to, revisions))),
            LogRead::Forgotten => self.event_ranges.find(from),
        }
    }

    /// Cancels a watcher because revisions that it needs are compacted. It keeps its watch id until the client cancels it.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watcher_group.go` `chooseAll`.
    pub(super) fn cancel_as_compacted(&mut self, watcher: u32, compact_revision: i64) {
        self.make_compacted(watcher);
        let found = &self.watchers[watcher];
        let response = WatchResponse::compacted(found.watch_id, compact_revision);
        self.streams.push(found.stream, response);
    }
}

/// Encodes batches of events from an event range. Each batch is encoded only once.
struct HistoryEncoder<'a> {
    range: &'a EventRange,
    /// All events of the range, in order.
    events: Vec<&'a EventRecord>,
    /// The same events by key, once many groups have asked for theirs.
    index: Option<IndexedEvents>,
    /// Number of events that were matched or encoded.
    work: usize,
    /// For each group, the positions in `events` of the events it watches, ascending.
    matches: BTreeMap<u32, Vec<u32>>,
    prev_kvs: PrevKvCache,
    budget: EncodeBudget,
    /// Encoded batches with the cursor after them, by group, filter and the position of their first match.
    batches: BTreeMap<(u32, WatchFilter, usize), (EventBatch, i64)>,
}

impl<'a> HistoryEncoder<'a> {
    fn new(range: &'a EventRange, budget: EncodeBudget) -> HistoryEncoder<'a> {
        HistoryEncoder {
            range,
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

    /// Adds the positions of the events that a group watches to `matches`, unless it has them.
    fn match_group(&mut self, group: u32, range: &PackedRange) {
        if self.matches.contains_key(&group) {
            return;
        }
        let positions: Vec<u32> = if self.matches.len() < RANGES_COMPARED_MAX {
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

    /// Encodes one batch of a watcher's events, from revision `next` on, or defers it if it exceeds the budget. Returns it with
    /// the revision to continue at.
    fn next_batch(
        &mut self,
        source: &impl History,
        options: &WatchOptions,
        (group, range): (u32, &PackedRange),
        filter: WatchFilter,
        next: i64,
    ) -> Result<(EventBatch, i64), Error> {
        self.match_group(group, range);
        let matches = &self.matches[&group];
        let first = matches.partition_point(|&at| self.events[at as usize].revision.main < next);
        if let Some(batch) = self.batches.get(&(group, filter, first)) {
            return Ok(batch.clone());
        }
        let mut builder = BatchBuilder::default();
        let (mut revisions, mut current, mut next_cursor) = (0, 0, self.range.to);
        let (mut span, mut is_deferred) = (None, false);
        for &at in &matches[first..] {
            let event = self.events[at as usize];
            self.work += 1;
            if !filter.wants(event.kind) {
                continue;
            }
            if event.revision.main != current {
                if is_deferred
                    || revisions == options.batch_revisions_max.max(1)
                    || (revisions > 0 && builder.len_bytes() >= options.batch_bytes)
                {
                    next_cursor = event.revision.main;
                    break;
                }
                revisions += 1;
                current = event.revision.main;
            }
            let span = span.get_or_insert(event.revision..event.revision);
            span.end = revision_after(event);
            is_deferred = is_deferred
                || self
                    .budget
                    .defers(source, builder.len_bytes() + event.record.len(), span.start);
            if is_deferred {
                continue;
            }
            let prev = if filter.prev_kv {
                self.prev_kvs.cached_or_read(source, at, event)?
            } else {
                None
            };
            builder.push(event, prev.as_ref());
        }
        self.budget.spend(builder.len_bytes());
        let events = match span.filter(|_| is_deferred) {
            Some(revisions) => defer(range, filter, revisions),
            None => builder.finish(),
        };
        let batch = (events, next_cursor);
        self.batches.insert((group, filter, first), batch.clone());
        Ok(batch)
    }
}
