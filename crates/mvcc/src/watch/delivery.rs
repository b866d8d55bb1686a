//! Delivery of events: from the event log to the queues of the streams, and out of them.
//!
//! [`WatchHub::advance`] reads the revisions after the hub's cursor from the log. `deliver` finds the watchers of each event by
//! their key ranges, encodes each distinct set of events once, and queues a response on each watcher's stream. The owner of the
//! hub gets these streams from [`WatchHub::take_ready`], and their responses from [`WatchHub::take`].
//!
//! `large_delivery.rs` takes over if a batch of revisions is too much work for one step.
use std::collections::BTreeMap;
use std::sync::Arc;

use super::batch_encoder::BatchEncoder;
use super::catch_up_queue::Line;
use super::encode::EventBatch;
use super::history::History;
use super::hub::WatchHub;
use super::indexes::{GroupIndex, StreamIndex, WatcherIndex};
use super::interval_tree::Ranges as _;
use super::message::{StreamId, WatchResponse};
use super::packed_range::PackedRange;
use super::slab::Slab;
use super::stream::SendResult;
use super::subscription::Skippable;
use super::watcher::Watcher;
use super::watcher_group::{Member, WatchFilter};
use crate::event_log::{LogRead, approximate_bytes};
use crate::{Error, EventRecord, RevisionEvents};

/// Events of several revisions for the synced watchers of one filter group.
#[derive(Debug)]
pub(super) struct WatcherBatch {
    pub(super) group: GroupIndex,
    pub(super) filter: WatchFilter,
    pub(super) events: EventBatch,
    /// Main revision of the last event.
    pub(super) revision: i64,
}

impl<H: History> WatchHub<H> {
    /// Does a limited amount of work: sends events and progress notifications, and removes the watchers of closed
    /// streams. Returns true if there is more to do right away.
    ///
    /// # Errors
    /// The backend cannot be read. No watcher has skipped any events, and a later call tries again.
    pub fn advance(&mut self) -> Result<bool, Error> {
        // Watchers that have waited get the room of a stream before new events do.
        let catch_up_result = match self.large_delivery {
            None => self.step_catch_up(),
            Some(_) => Ok(()),
        };
        // Synced watchers are served even if the catch-up has failed.
        self.step_synced()?;
        self.answer_progress_requests();
        catch_up_result?;
        if self.large_delivery.is_none() {
            self.step_progress();
        }
        self.step_close();
        // While a watcher is unsynced, the log must not drop events early: after a compaction, only it has them.
        let has_unsynced_watchers = self.queue.len() > 0;
        self.log_hold = has_unsynced_watchers.then(|| self.source.event_log().hold());
        let has_unread = self.groups.subscription().mark_read(self.synced_revision);
        Ok(has_unread || self.has_work())
    }

    /// Returns true if [`advance`](WatchHub::advance) has work besides new revisions, or if reads are due.
    pub fn has_work(&self) -> bool {
        self.queue.has_turns()
            || !self.reads.due.is_empty()
            || !self.reads.finished.is_empty()
            || !self.progress_rounds.is_empty()
            || !self.closing_streams.is_empty()
    }

    /// Returns the streams that have new responses, or responses left after [`take`](WatchHub::take), since the last call.
    pub fn take_ready(&mut self) -> Vec<StreamId> {
        self.streams.take_ready()
    }

    /// Takes responses off a stream's queue: as many as `bytes_max` allows, but at least one if there is one, and none after a
    /// deferred one. Watchers that waited for the stream to drain resume with the next [`advance`](WatchHub::advance).
    pub fn take(&mut self, stream: StreamId, bytes_max: usize) -> Vec<WatchResponse> {
        let Some(at) = self.streams.resolve(stream) else {
            return Vec::new();
        };
        let responses = self.streams.take(at, bytes_max);
        self.resume_stream(at);
        responses
    }

    /// Continues the work of a stream after responses have left its queue: requests the previous key-values that its
    /// next responses lack, and lets its unsynced watchers catch up if there is room.
    pub(super) fn resume_stream(&mut self, at: StreamIndex) {
        self.read_previous_values(at);
        if !self.streams.at(at).is_full {
            self.queue.wake(Line::Stream(at));
        }
    }

    /// Sends the next revisions of the log to the synced watchers, until the step's limit is reached or a stream becomes half
    /// full. If the log no longer has the next revision, the watchers become unsynced instead. Revisions that no
    /// watcher needs are skipped. A batch that is too much work for one step starts a large delivery, which the next
    /// calls continue before anything else.
    ///
    /// After an error, no events of the current batch of revisions are queued, and the next call tries again.
    pub(super) fn step_synced(&mut self) -> Result<(), Error> {
        if self.large_delivery.is_some() {
            return self.step_large_delivery();
        }
        if self.skip_unwatched().is_all {
            return Ok(());
        }
        let last = self.source.event_log().last_revision();
        if self.synced_revision >= last {
            return Ok(());
        }
        if self.watchers.len() == 0 {
            self.synced_revision = last;
            return Ok(());
        }
        let mut revisions = Vec::new();
        let revisions_max = self.options.live_revisions_per_step;
        let read = self.source.event_log().read(
            self.synced_revision + 1,
            i64::MAX,
            revisions_max,
            self.options.step_bytes_max(),
            &mut revisions,
        );
        if read == LogRead::Forgotten {
            // The log has dropped unsent revisions. The watchers read them from the backend, each with its own cursor.
            self.move_synced_revision(last);
            return Ok(());
        }
        self.streams.take_half_full_flag();
        let mut responses = 0;
        let mut rest = &revisions[..];
        while !rest.is_empty() {
            self.start_future_watchers();
            let (batch, later) = rest.split_at(self.batch_len(rest));
            let Some(count) = self.deliver(batch)? else {
                self.begin_large_delivery(batch);
                return self.step_large_delivery();
            };
            responses += count;
            if self.streams.take_half_full_flag() || responses >= self.options.step_responses_max()
            {
                break;
            }
            rest = later;
        }
        Ok(())
    }

    /// Moves the cursor past the next revisions, as far as the log knows that they have no event in any range of this hub.
    /// Watchers whose start revision is passed become synced. The result has `is_all` set if nothing is left to read.
    pub(super) fn skip_unwatched(&mut self) -> Skippable {
        let skippable = self.groups.subscription().skippable();
        if skippable.revision > self.synced_revision {
            self.synced_revision = skippable.revision;
            let first_unread = skippable.revision + 1;
            while let Some(&(next, watcher)) = self.future_watchers.first()
                && next <= first_unread
            {
                self.move_cursor(watcher, first_unread);
            }
        }
        skippable
    }

    /// Returns the number of revisions to merge into one response per watcher: one, unless `live_batch_bytes` allows more.
    fn batch_len(&self, revisions: &[Arc<RevisionEvents>]) -> usize {
        // A watcher that waits for a revision joins its group only when the cursor is just before that revision.
        let next_future_start = self
            .future_watchers
            .first()
            .map_or(i64::MAX, |&(next, _)| next);
        let mut bytes = 0;
        for (count, revision) in revisions.iter().enumerate() {
            bytes += approximate_bytes(revision);
            let fits = revision.main < next_future_start && bytes <= self.options.live_batch_bytes;
            if count > 0 && !fits {
                return count;
            }
        }
        revisions.len()
    }

    /// Sends a batch of revisions to all synced watchers and moves their cursor. Returns the number of responses. Returns `None`
    /// and changes nothing if that is too much work for one step.
    fn deliver(&mut self, revisions: &[Arc<RevisionEvents>]) -> Result<Option<usize>, Error> {
        let first = revisions[0].main;
        assert!(
            first == self.synced_revision + 1,
            "revision {first} after {}",
            self.synced_revision
        );
        let Some(batches) = self.encode_batches(revisions)? else {
            return Ok(None);
        };
        let response_count = self.send_batches(&batches);
        self.synced_revision = revisions[revisions.len() - 1].main;
        Ok(Some(response_count))
    }

    /// Queues events of the revisions after the cursor for the synced watchers of their groups. A watcher that gets
    /// events is no longer `quiet`, so it skips its next periodic progress notification. Watchers whose stream is full
    /// become unsynced. Returns the number of responses, including those that did not fit.
    pub(super) fn send_batches(&mut self, batches: &[WatcherBatch]) -> usize {
        let first = self.synced_revision + 1;
        let mut full = Vec::new();
        let mut response_count = 0;
        for batch in batches {
            let send = |watchers: &mut Slab<WatcherIndex, Watcher>, member: &Member| {
                response_count += 1;
                if self.streams.send(
                    member.stream,
                    member.watch_id,
                    member.fragment,
                    batch.revision,
                    &batch.events,
                ) == SendResult::Full
                {
                    full.push(member.watcher);
                } else if member.notify {
                    watchers[member.watcher].quiet = false;
                }
            };
            self.groups
                .for_each_member(&mut self.watchers, batch.group, batch.filter, send);
        }
        for watcher in full {
            self.leave_state(watcher);
            self.enter_queue(watcher, first);
        }
        response_count
    }

    /// Turns the watchers whose start revision is the next one to be sent into synced watchers.
    pub(super) fn start_future_watchers(&mut self) {
        while let Some(&(next, watcher)) = self.future_watchers.first() {
            if next > self.synced_revision + 1 {
                break;
            }
            self.move_cursor(watcher, next);
        }
    }

    /// Encodes the events of a batch of revisions once for each combination of range and filter that synced watchers
    /// have. Returns `None` if there are too many events or matches for one step.
    fn encode_batches(
        &self,
        revisions: &[Arc<RevisionEvents>],
    ) -> Result<Option<Vec<WatcherBatch>>, Error> {
        if revisions[0].events.len() > self.options.stretch_rows {
            return Ok(None);
        }
        let events: Vec<&EventRecord> = revisions
            .iter()
            .flat_map(|revision| &revision.events)
            .collect();
        // Each match is a group, and the position in `events` of an event in its range.
        let mut matches: Vec<(GroupIndex, u32)> = Vec::new();
        for (at, event) in (0..).zip(&events) {
            if matches.len() > self.options.step_work_max() {
                return Ok(None);
            }
            self.groups
                .for_each_containing(&event.key, None, |group| matches.push((group, at)));
        }
        // Sorting puts the matches of each group together, in event order. With one event, each group has one match.
        if events.len() > 1 {
            matches.sort_unstable();
        }
        let encoder = BatchEncoder::new(self.response_bytes_max);
        let mut encoder = EventEncoder::new(&self.source, events, encoder);
        let mut batches = Vec::new();
        for group_matches in matches.chunk_by(|(group, _), (next_group, _)| group == next_group) {
            let (group, _) = group_matches[0];
            let range = self.groups.range(group);
            for filter in self.groups.filters(&self.watchers, group) {
                if let Some((events, revision)) =
                    encoder.encode_matching(group_matches, range, filter)?
                {
                    batches.push(WatcherBatch {
                        group,
                        filter,
                        events,
                        revision,
                    });
                }
            }
        }
        Ok(Some(batches))
    }
}

/// Encodes events from a batch of revisions. Each set of events is encoded only once.
struct EventEncoder<'a, H> {
    source: &'a H,
    /// All events of the batch, in order.
    events: Vec<&'a EventRecord>,
    encoder: BatchEncoder,
    /// All events of the batch, encoded without and with previous key-values.
    whole: [Option<EventBatch>; 2],
    /// Other sets of events, by their positions and whether they include previous key-values.
    parts: BTreeMap<(Vec<u32>, bool), EventBatch>,
}

impl<'a, H: History> EventEncoder<'a, H> {
    fn new(source: &'a H, events: Vec<&'a EventRecord>, encoder: BatchEncoder) -> Self {
        EventEncoder {
            source,
            events,
            encoder,
            whole: [None, None],
            parts: BTreeMap::new(),
        }
    }

    /// Encodes the events in `matched`, pairs of group and event position, that pass the filter. Returns them with the
    /// main revision of the last one, or `None` if no event passes.
    fn encode_matching(
        &mut self,
        matched: &[(GroupIndex, u32)],
        range: &PackedRange,
        filter: WatchFilter,
    ) -> Result<Option<(EventBatch, i64)>, Error> {
        let wanted: Vec<u32> = matched
            .iter()
            .map(|&(_, at)| at)
            .filter(|&at| filter.wants(self.events[at as usize].kind))
            .collect();
        let Some(last) = wanted.last() else {
            return Ok(None);
        };
        let revision = self.events[*last as usize].revision.main;
        let is_whole = wanted.len() == self.events.len();
        let whole = &mut self.whole[usize::from(filter.prev_kv)];
        if is_whole && let Some(batch) = whole {
            return Ok(Some((batch.clone(), revision)));
        }
        let cache_key = (wanted, filter.prev_kv);
        if let Some(batch) = self.parts.get(&cache_key) {
            return Ok(Some((batch.clone(), revision)));
        }
        let (wanted, _) = &cache_key;
        let event_at = |at: u32| self.events[at as usize];
        let batch = self
            .encoder
            .encode(self.source, event_at, wanted, range, filter)?;
        if is_whole {
            *whole = Some(batch.clone());
        } else {
            self.parts.insert(cache_key, batch.clone());
        }
        Ok(Some((batch, revision)))
    }
}
