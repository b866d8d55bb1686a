//! Delivery of past events to unsynced watchers, from the event log or the backend.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::deferred::{DeferredEvents, EncodeBudget, revision_after};
use super::encode::{BatchBuilder, EventBatch};
use super::history::{EventRange, History, PrevKvCache};
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use super::large_revision::HistoryRead;
use super::message::WatchResponse;
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use super::range_index::RangeIndex;
use super::stream::SendResult;
use super::watcher::Watcher;
use super::watcher_group::{WatchFilter, WatcherGroups};
use crate::event_log::LogRead;
use crate::{Error, EventRecord};

/// Most ranges that are compared with each key one by one. For more ranges, a search tree is built.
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
    /// begins at `log_first`. A watcher whose stream is full becomes a victim instead.
    fn cancel_compacted(&mut self, log_first: i64) {
        let compact_revision = self.source.compact_revision();
        let oldest_available = compact_revision.min(log_first);
        let overtaken: Vec<(i64, u32)> = self
            .unsynced
            .range(..(oldest_available, 0))
            .take(self.options.watchers_per_step)
            .copied()
            .collect();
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
            None => match self.read_history(from, to)? {
                // Rows may have been removed during the read, but the compact revision moves before that. The next step cancels
                // the watchers whose history is compacted.
                _ if from < self.source.compact_revision() => return Ok(from),
                HistoryRead::Large { main } => return self.catch_up_large(from, main),
                HistoryRead::Revisions(revisions) => {
                    let event_range = Arc::new(EventRange::new(from, to, revisions));
                    self.event_ranges
                        .insert(&event_range, self.options.stretches_kept);
                    event_range
                }
            },
        };
        let revisions = (from, 0)..(event_range.to, 0);
        let chosen: Vec<(i64, u32)> = self
            .unsynced
            .range(revisions.clone())
            .take(self.options.watchers_per_step)
            .copied()
            .collect();
        let budget = EncodeBudget::new(self.response_bytes_max);
        let mut encoder = HistoryEncoder::new(&event_range, budget);
        let groups = chosen
            .iter()
            .map(|&(_, watcher)| self.watchers[watcher].group);
        encoder.match_groups(&self.groups, groups.collect());
        for &(next, watcher) in &chosen {
            self.send_history(watcher, next, &mut encoder)?;
        }
        let is_done = chosen.len() < self.options.watchers_per_step;
        Ok(if is_done { event_range.to + 1 } else { from })
    }

    /// Sends an unsynced watcher its events of the encoder's range, from revision `next` on, and moves its cursor past the
    /// range. If its stream gets full, the watcher becomes a victim instead.
    fn send_history(
        &mut self,
        watcher: u32,
        mut next: i64,
        encoder: &mut HistoryEncoder<'_>,
    ) -> Result<(), Error> {
        let Watcher { group, filter, .. } = self.watchers[watcher];
        while next < encoder.range.to {
            let watched = (group, self.groups.range(group));
            let (events, next_cursor) =
                encoder.next_batch(&self.source, &self.options, watched, filter, next)?;
            if !self.send_or_make_victim(watcher, next, &events) {
                return Ok(());
            }
            next = next_cursor;
        }
        self.leave_state(watcher);
        self.enter_state(watcher, next);
        Ok(())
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
            matches: BTreeMap::new(),
            prev_kvs: PrevKvCache::default(),
            budget,
            batches: BTreeMap::new(),
        }
    }

    /// Fills `matches` with the positions of the events that each group in `wanted` watches.
    fn match_groups(&mut self, groups: &WatcherGroups, mut wanted: Vec<u32>) {
        wanted.sort_unstable();
        wanted.dedup();
        self.matches = wanted.iter().map(|&group| (group, Vec::new())).collect();
        if wanted.len() <= RANGES_COMPARED_MAX {
            for (&group, found) in &mut self.matches {
                let range = groups.range(group);
                found.extend(
                    (0..)
                        .zip(&self.events)
                        .filter(|(_, event)| range.contains(&event.key))
                        .map(|(at, _)| at),
                );
            }
            return;
        }
        let mut index = RangeIndex::new(u64::from(wanted[0]));
        for &group in &wanted {
            index.insert(groups, group);
        }
        for (at, event) in (0..).zip(&self.events) {
            index.for_each_containing(groups, &event.key, |group| {
                if let Some(found) = self.matches.get_mut(&group) {
                    found.push(at);
                }
            });
        }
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
            Some(revisions) => EventBatch::deferred(DeferredEvents {
                range: range.clone(),
                filter,
                revisions,
            }),
            None => builder.finish(),
        };
        let batch = (events, next_cursor);
        self.batches.insert((group, filter, first), batch.clone());
        Ok(batch)
    }
}
