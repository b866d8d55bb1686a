//! Delivery of past events to unsynced watchers, from the event log or the backend.
//!
//! Revisions share a response only where they would in etcd: if they are older than their watcher, or if its stream is more than
//! `BACKLOG_RESPONSES_MAX` responses behind.
//!
//! Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `syncWatchers`. Differs from etcd: there the header has the store's
//! revision even if more events follow, and a client that resumes after it misses them. Here it has a revision up to which the
//! watcher has all events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::deferred::EncodeBudget;
use super::delivery::STEP_RESPONSES_MAX;
use super::encode::EventBatch;
use super::history::{EventRange, History};
use super::history_encoder::{HistoryEncoder, Need};
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use super::large_revision::HistoryRead;
use super::message::WatchResponse;
use super::options::BACKLOG_RESPONSES_MAX;
use super::stream::SendResult;
use super::watcher::{State, Watcher};
use crate::Error;
use crate::event_log::LogRead;

/// Revisions at which the next catch-up steps begin, for events from the log and from the backend. Each step continues after the
/// last one and finally starts again from the oldest watcher. In the log, watchers that are far apart take turns. The backend
/// has one scan, which takes along the watchers that it passes. Those that arrive behind it share the next one.
#[derive(Debug, Default)]
pub(super) struct CatchUpCursors {
    in_log: i64,
    in_backend: i64,
}

impl<H: History> WatchHub<H> {
    /// Sends the next events to unsynced watchers: some through the key index, one event range from the log, and up to two from the backend.
    pub(super) fn step_catch_up(&mut self) -> Result<(), Error> {
        self.forget_large_revisions();
        if self.slow_count == 0 {
            self.event_ranges.clear();
            self.narrow.forget_lists();
            return Ok(());
        }
        let log_first = self.source.event_log().first_revision();
        self.log_first = log_first;
        if self.step_narrow_catch_up()? {
            // They share their reads and their budget only if they begin together.
            return Ok(());
        }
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
            let next = self.catch_up_from(from)?;
            self.catch_up_cursors.in_backend = if next == from { turn.min(from) } else { next };
            // The watchers that are nearly synced do not wait for the scan.
            let newest = self.unsynced.range(..(log_first, 0)).next_back();
            if let Some(&(newest, _)) = newest.filter(|(newest, _)| *newest > next) {
                self.catch_up_from(newest)?;
            }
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
            if self.streams.has_room(self.watchers[watcher].stream) {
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
        let watchers = self.unsynced.range((from, 0)..(event_range.to, 0));
        let mut watchers = Vec::from_iter(watchers.take(self.options.watchers_per_step).copied());
        if from >= self.log_first {
            let is_done = self.send_event_range(&watchers, &event_range)?;
            return Ok(if is_done { event_range.to + 1 } else { from });
        }
        // The scan pauses when a stream is full. Otherwise the watchers of that stream would drift apart, into a scan for each.
        let count = watchers.len();
        watchers.retain(|&(next, watcher)| !self.join_victims(watcher, next));
        let is_done = self.send_event_range(&watchers, &event_range)?;
        let is_served = |(_, watcher): &&(i64, u32)| {
            !matches!(self.watchers[*watcher].state, State::Victim { .. })
        };
        Ok(
            if is_done && watchers.iter().filter(is_served).count() == count {
                event_range.to
            } else {
                from
            },
        )
    }

    /// Sends an event range to unsynced watchers, each given after its next revision, until the step's limit is reached. Returns
    /// true if that limit was not reached.
    pub(super) fn send_event_range(
        &mut self,
        watchers: &[(i64, u32)],
        event_range: &EventRange,
    ) -> Result<bool, Error> {
        let mut by_need: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        for &(next, watcher) in watchers {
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
        let (mut full_streams, mut backlogs) = (BTreeSet::new(), BTreeMap::new());
        let responses_max = self.streams.responses_queued + STEP_RESPONSES_MAX as u64;
        for &(next, ref alike) in &chosen {
            if encoder.work >= self.options.step_work_max() {
                return Ok(false);
            }
            let watcher_backlog = encoder.backlog(self.need_of(alike[0], next));
            for &watcher in alike {
                if self.streams.responses_queued >= responses_max {
                    return Ok(false);
                }
                let Watcher {
                    stream,
                    live_revision,
                    ..
                } = self.watchers[watcher];
                // The backlog of a stream is that of its watchers so far in this step.
                let backlog = backlogs.entry(stream).or_insert(0);
                *backlog += watcher_backlog;
                let merged_max = match *backlog > BACKLOG_RESPONSES_MAX {
                    true => i64::MAX,
                    false => live_revision,
                };
                if full_streams.contains(&stream) {
                    self.make_victim(watcher, next);
                } else if !self.send_history(watcher, next, merged_max, &mut encoder)? {
                    full_streams.insert(stream);
                }
            }
        }
        Ok(watchers.len() < self.options.watchers_per_step)
    }

    fn need_of(&self, watcher: u32, next: i64) -> Need<'_> {
        let Watcher { group, filter, .. } = self.watchers[watcher];
        Need {
            group,
            range: self.groups.range(group),
            filter,
            next,
        }
    }

    /// Sends an unsynced watcher its events of the encoder's range, from revision `next` on, and moves its cursor past the
    /// range. Revisions up to `merged_max` may share a response. If the stream gets full, the watcher becomes a victim instead,
    /// and the result is false.
    fn send_history(
        &mut self,
        watcher: u32,
        mut next: i64,
        merged_max: i64,
        encoder: &mut HistoryEncoder<'_>,
    ) -> Result<bool, Error> {
        while next < encoder.range.to {
            let need = self.need_of(watcher, next);
            let batch = encoder.next_batch(&self.source, &self.options, need, merged_max)?;
            if !self.send_or_make_victim(watcher, next, batch.revision, &batch.events) {
                return Ok(false);
            }
            // The cursor moves with each response, since the next one may fail.
            next = batch.next;
            self.leave_state(watcher);
            self.enter_state(watcher, next);
        }
        Ok(true)
    }

    /// Queues events, if there are any, for an unsynced watcher that needs revision `next`. They must be all its events up to
    /// `revision`. If its stream is full, makes the watcher a victim and returns false.
    pub(super) fn send_or_make_victim(
        &mut self,
        watcher: u32,
        next: i64,
        revision: i64,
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
            .send(stream, watch_id, fragment, revision, events);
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
