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
use super::indexes::{GroupIndex, WatcherIndex};
use super::interval_tree::Ranges as _;
use super::stream::SendResult;
use super::watcher::Watcher;
use super::watcher_group::WatchFilter;
use crate::Error;

/// Most encoders of large revisions that are kept between turns.
const ENCODERS_MAX: usize = 2;

impl<H: History> WatchHub<H> {
    /// Sends an event range to the watcher at `first`, and to the others that need it, until the step's limit is reached.
    /// Adds the work done to `work`.
    pub(super) fn send_event_range(
        &mut self,
        first: Position,
        events: &EventRange,
        work: &mut usize,
    ) -> Result<(), Error> {
        let watchers = self.sharing(first, events.from..events.to);
        *work += watchers.len() + events.work();
        let Some(spans) = &events.spans else {
            return match &events.revisions[..] {
                [only] if only.events.len() > self.options.stretch_rows => {
                    self.send_large_revision(&watchers, events)
                }
                _ => self.send_revisions(&watchers, events),
            };
        };
        // The revision was too large for the memory. `spans` says only where each watched range has events in it, so
        // the responses are deferred: their events are read when the client has room for them.
        for Position { watcher, .. } in watchers {
            let Need { range, filter, .. } = self.need_of(watcher, events.from);
            let Some(span) = spans.span(range, filter) else {
                // The search did not cover this range. The watcher stays in the queue for a later one.
                continue;
            };
            let batch = match span {
                Some(revisions) => defer(&self.source, range, filter, revisions),
                None => EventBatch::default(),
            };
            self.send_up_to(watcher, events.to - 1, &batch);
        }
        Ok(())
    }

    /// Sends a single revision with very many events to watchers, until the step's limit of work is reached. Its events
    /// are sorted by key, so that each range finds its own quickly. The encoder is cached, so later turns need no sort.
    fn send_large_revision(
        &mut self,
        watchers: &[Position],
        events: &EventRange,
    ) -> Result<(), Error> {
        let main = events.revisions[0].main;
        let encoders = &mut self.large_encoders;
        let cached_at = encoders
            .iter()
            .position(|(cached_main, _)| *cached_main == main);
        let mut encoder = match cached_at.and_then(|at| encoders.remove(at)) {
            Some((_, encoder)) => encoder,
            None => {
                let events = IndexedEvents::new(events.revisions.clone());
                IndexedEncoder::new(events, self.response_bytes_max)
            }
        };
        let mut work = 0;
        for &Position { next, watcher, .. } in watchers {
            if work < self.options.step_work_max() && self.accepts_events(watcher) {
                let Need { range, filter, .. } = self.need_of(watcher, next);
                let encoded = encoder.encode(&self.source, range, filter, &mut work)?;
                // Without events, the batch is empty, and only the watcher's cursor moves.
                let (batch, _) = encoded.unwrap_or_default();
                self.send_up_to(watcher, main, &batch);
            }
        }
        self.large_encoders.push_front((main, encoder));
        self.large_encoders.truncate(ENCODERS_MAX);
        Ok(())
    }

    /// Sends whole revisions to watchers, until the step's limit of responses or of work is reached.
    ///
    /// A *backlog* is the number of responses that are due if each revision gets its own. If that of a stream is too
    /// large, any revisions may be merged into one response. Otherwise only those up to the watcher's `live_revision`,
    /// which predate the watcher, may be merged.
    fn send_revisions(&mut self, watchers: &[Position], events: &EventRange) -> Result<(), Error> {
        let watchers = self.grouped_by_content(watchers);
        let options = self.options.clone();
        let budget = EncodeBudget::new(self.response_bytes_max);
        let mut encoder = HistoryEncoder::new(events, &options, budget);
        let responses_max = self
            .streams
            .responses_queued
            .saturating_add(options.step_responses_max() as u64);
        let mut stream_backlogs = BTreeMap::new();
        let mut last_content = None;
        let mut watcher_backlog = 0;
        for position in watchers {
            let Position { next, watcher, .. } = position;
            let content = self.content_key(&position);
            let needs_encoding = last_content != Some(content);
            let is_out_of_work = needs_encoding && encoder.work >= options.step_work_max();
            if self.streams.responses_queued >= responses_max || is_out_of_work {
                break;
            }
            if !self.accepts_events(watcher) {
                continue;
            }
            if needs_encoding {
                last_content = Some(content);
                watcher_backlog = encoder.backlog(self.need_of(watcher, next));
            }
            // The backlog of a stream is that of its watchers so far in this turn.
            let backlog = stream_backlogs
                .entry(self.watchers[watcher].stream)
                .or_insert(0);
            *backlog += watcher_backlog;
            let merged_max = if *backlog > options.backlog_responses_max() {
                i64::MAX
            } else {
                self.watchers[watcher].live_revision
            };
            let mut reached = next;
            let result = self.send_history(watcher, &mut reached, merged_max, &mut encoder);
            // The cursor must pass the sent events even after an error.
            if reached > next {
                self.move_cursor(watcher, reached);
            }
            result?;
        }
        Ok(())
    }

    /// Reorders watchers so that those with the same events are adjacent and are served in the same step. Each such set
    /// takes the place of its first watcher.
    fn grouped_by_content(&self, watchers: &[Position]) -> Vec<Position> {
        let mut watchers = watchers.to_vec();
        let mut first_ranks = BTreeMap::new();
        for (rank, position) in watchers.iter().enumerate() {
            first_ranks
                .entry(self.content_key(position))
                .or_insert(rank);
        }
        watchers.sort_by_cached_key(|position| first_ranks[&self.content_key(position)]);
        watchers
    }

    /// Returns the next revision, the group and the filter of a watcher. Watchers that agree in these get the same events.
    fn content_key(&self, position: &Position) -> (i64, GroupIndex, WatchFilter) {
        let Watcher { group, filter, .. } = self.watchers[position.watcher];
        (position.next, group, filter)
    }

    /// Describes the events that a watcher needs from revision `next` on.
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

    /// Queues events, if there are any, with `revision` in the header. Returns false if the stream is full. A watcher
    /// that gets events is no longer `quiet`, so it skips its next periodic progress notification.
    fn try_send(&mut self, watcher: WatcherIndex, revision: i64, events: &EventBatch) -> bool {
        if events.is_empty() {
            return true;
        }
        let watcher = &mut self.watchers[watcher];
        let streams = &mut self.streams;
        let result = streams.send(
            watcher.stream,
            watcher.watch_id,
            watcher.fragment,
            revision,
            events,
        );
        if result == SendResult::Full {
            return false;
        }
        watcher.quiet = false;
        true
    }
}
