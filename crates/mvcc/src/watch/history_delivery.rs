//! Delivery of past events to unsynced watchers.
//!
//! Revisions share a response only where they would in etcd: if they are older than their watcher, or if its stream is more than
//! `backlog_responses_max` responses behind.
//!
//! Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `syncWatchers`. Differs from etcd: there the header has the store's
//! revision even if more events follow, and a client that resumes after it misses them. Here it has a revision up to which the
//! watcher has all events.
use std::collections::BTreeMap;

use super::batch_encoder::{IndexedEncoder, defer};
use super::catch_up_queue::Position;
use super::deferred::EncodeBudget;
use super::encode::EventBatch;
use super::history::{EventRange, History};
use super::history_encoder::{HistoryEncoder, Need};
use super::hub::WatchHub;
use super::indexed_events::IndexedEvents;
use super::indexes::WatcherIndex;
use super::interval_tree::Ranges as _;
use super::stream::SendResult;
use super::watcher::Watcher;
use crate::Error;

/// Most encoders of large revisions that are kept between turns.
const ENCODERS_MAX: usize = 2;

impl<H: History> WatchHub<H> {
    /// Sends an event range to the watcher at `first`, and to the others that need it, until the step's limit is reached.
    pub(super) fn send_event_range(
        &mut self,
        first: Position,
        events: &EventRange,
        work: &mut usize,
    ) -> Result<(), Error> {
        let watchers = self.sharing(first, events.from..events.to);
        *work += watchers.len() + events.work();
        match (&events.spans, &events.revisions[..]) {
            (None, [large]) if large.events.len() > self.options.stretch_rows => {
                self.send_large_revision(&watchers, events)
            }
            (None, _) => self.send_revisions(&watchers, events),
            (Some(spans), _) => {
                for Position { watcher, .. } in watchers {
                    let Need { range, filter, .. } = self.need_of(watcher, events.from);
                    if let Some(span) = spans.span(range, filter) {
                        let batch = span.map(|span| defer(&self.source, range, filter, span));
                        self.send_up_to(watcher, events.to - 1, &batch.unwrap_or_default());
                    }
                }
                Ok(())
            }
        }
    }

    /// Sends a revision with so many events that they are sorted by key, once for all turns.
    fn send_large_revision(
        &mut self,
        watchers: &[Position],
        events: &EventRange,
    ) -> Result<(), Error> {
        let main = events.revisions[0].main;
        let encoders = &mut self.large_encoders;
        let kept = encoders.iter().position(|(kept, _)| *kept == main);
        let (_, mut encoder) = kept.and_then(|at| encoders.remove(at)).unwrap_or_else(|| {
            let events = IndexedEvents::new(events.revisions.clone());
            (main, IndexedEncoder::new(events, self.response_bytes_max))
        });
        let mut work = 0;
        for &Position { next, watcher, .. } in watchers {
            if work < self.options.step_work_max() && self.accepts_events(watcher) {
                let Need { range, filter, .. } = self.need_of(watcher, next);
                let encoded = encoder.encode(&self.source, range, filter, &mut work)?;
                self.send_up_to(watcher, main, &encoded.unwrap_or_default().0);
            }
        }
        self.large_encoders.push_front((main, encoder));
        self.large_encoders.truncate(ENCODERS_MAX);
        Ok(())
    }

    fn send_revisions(&mut self, watchers: &[Position], events: &EventRange) -> Result<(), Error> {
        // Watchers that get the same bytes are served in the same step, at the rank of the first one.
        let mut watchers = watchers.to_vec();
        let mut ranks = BTreeMap::new();
        let need = |hub: &Self, &Position { next, watcher, .. }: &Position| {
            let Watcher { group, filter, .. } = hub.watchers[watcher];
            (next, group, filter)
        };
        for (rank, position) in watchers.iter().enumerate() {
            ranks.entry(need(self, position)).or_insert(rank);
        }
        watchers.sort_by_cached_key(|position| ranks[&need(self, position)]);
        let options = self.options.clone();
        let budget = EncodeBudget::new(self.response_bytes_max);
        let mut encoder = HistoryEncoder::new(events, &options, budget);
        let responses_max = self
            .streams
            .responses_queued
            .saturating_add(options.step_responses_max() as u64);
        let mut backlogs = BTreeMap::new();
        let mut last_need = None;
        let mut own_backlog = 0;
        for position @ Position { next, watcher, .. } in watchers {
            let is_new = last_need != Some(need(self, &position));
            if self.streams.responses_queued >= responses_max
                || is_new && encoder.work >= options.step_work_max()
            {
                break;
            } else if !self.accepts_events(watcher) {
                continue;
            } else if is_new {
                last_need = Some(need(self, &position));
                own_backlog = encoder.backlog(self.need_of(watcher, next));
            }
            // The backlog of a stream is that of its watchers so far in this turn.
            let backlog = backlogs.entry(self.watchers[watcher].stream).or_insert(0);
            *backlog += own_backlog;
            let merged_max = match *backlog > options.backlog_responses_max() {
                true => i64::MAX,
                false => self.watchers[watcher].live_revision,
            };
            let mut reached = next;
            let sent = self.send_history(watcher, &mut reached, merged_max, &mut encoder);
            if reached > next {
                self.move_cursor(watcher, reached);
            }
            sent?;
        }
        Ok(())
    }

    fn need_of(&self, watcher: WatcherIndex, next: i64) -> Need<'_> {
        let Watcher { group, filter, .. } = self.watchers[watcher];
        Need {
            group,
            range: self.groups.range(group),
            filter,
            next,
        }
    }

    /// Sends a watcher its events from revision `next` on while they fit, and advances `next`. Revisions up to `merged_max` may
    /// share a response.
    fn send_history(
        &mut self,
        watcher: WatcherIndex,
        next: &mut i64,
        merged_max: i64,
        encoder: &mut HistoryEncoder<'_>,
    ) -> Result<(), Error> {
        while *next < encoder.range.to {
            let need = self.need_of(watcher, *next);
            let batch = encoder.next_batch(&self.source, need, merged_max)?;
            if !self.try_send(watcher, batch.revision, &batch.events) {
                break;
            }
            *next = batch.next;
        }
        Ok(())
    }

    /// Sends a watcher all its events up to revision `main`, and moves its cursor, unless its stream is full.
    fn send_up_to(&mut self, watcher: WatcherIndex, main: i64, events: &EventBatch) {
        if self.try_send(watcher, main, events) {
            self.move_cursor(watcher, main + 1);
        }
    }

    /// Queues events, if there are any. Returns false if the stream is full.
    fn try_send(&mut self, watcher: WatcherIndex, revision: i64, events: &EventBatch) -> bool {
        if events.is_empty() {
            return true;
        }
        let to = &mut self.watchers[watcher];
        let streams = &mut self.streams;
        let sent = streams.send(to.stream, to.watch_id, to.fragment, revision, events);
        to.quiet &= sent == SendResult::Full;
        sent == SendResult::Queued
    }
}
