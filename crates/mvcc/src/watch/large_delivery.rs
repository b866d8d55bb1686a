//! Delivery of a batch of revisions that is too much work for one step: it has many events, or many ranges watch each of them.
//!
//! The events are sorted by key. The first steps find the groups that watch any of them, each group once. The next steps send
//! each of these groups its events. So work and memory grow with events plus groups, and with the bytes that are encoded.
//!
//! The hub's cursor moves only at the end. Until then some synced watchers are ahead of it. So no watcher becomes synced, no
//! watcher catches up, and no progress is reported.
use std::collections::BTreeSet;
use std::sync::Arc;

use super::batch_encoder::IndexedEncoder;
use super::delivery::WatcherBatch;
use super::history::History;
use super::hub::WatchHub;
use super::indexed_events::IndexedEvents;
use super::indexes::{GroupIndex, WatcherIndex};
use super::interval_tree::Ranges as _;
use super::watcher::{State, Watcher};
use crate::{Error, RevisionEvents};

/// State of the delivery of the revisions after the hub's cursor.
#[derive(Debug)]
pub(super) struct LargeDelivery {
    encoder: IndexedEncoder,
    /// Last revision of the batch.
    last: i64,
    /// Rank of the next event whose groups are searched.
    next_rank: usize,
    /// Groups that were found and not sent their events yet. A number may belong to a newer group, which has no members.
    groups: BTreeSet<GroupIndex>,
}

impl LargeDelivery {
    /// Returns true if the synced watchers of a group have all their events of the batch.
    fn has_served(&self, group: GroupIndex) -> bool {
        self.next_rank == self.encoder.events.len() && !self.groups.contains(&group)
    }
}

impl<H: History> WatchHub<H> {
    /// Begins the delivery of the revisions after the cursor.
    pub(super) fn begin_large_delivery(&mut self, revisions: &[Arc<RevisionEvents>]) {
        let events = IndexedEvents::new(revisions.to_vec());
        self.large_delivery = Some(Box::new(LargeDelivery {
            encoder: IndexedEncoder::new(events, self.response_bytes_max),
            last: revisions[revisions.len() - 1].main,
            next_rank: 0,
            groups: BTreeSet::new(),
        }));
    }

    /// Continues the delivery, if there is one. After its last step, moves the cursor and answers the requests for progress.
    pub(super) fn step_large_delivery(&mut self) -> Result<(), Error> {
        let Some(mut delivery) = self.large_delivery.take() else {
            return Ok(());
        };
        let result = self.deliver_part(&mut delivery);
        let is_done = matches!(result, Ok(true));
        if !is_done {
            // The next step continues, also after an error.
            self.large_delivery = Some(delivery);
            return result.map(drop);
        }
        self.synced_revision = delivery.last;
        self.start_future_watchers();
        self.answer_progress_requests();
        Ok(())
    }

    /// Ends the delivery early, if there is one. The watchers that it has served wait for the revision after it, so
    /// they get no event twice. Watchers that were kept unsynced only because of the delivery become synced again.
    pub(super) fn abandon_large_delivery(&mut self) {
        let Some(delivery) = self.large_delivery.take() else {
            return;
        };
        let cursor = |(at, watcher): (WatcherIndex, &Watcher)| match watcher.state {
            State::Synced { .. } if delivery.has_served(watcher.group) => {
                Some((at, delivery.last + 1))
            }
            State::Unsynced { next, .. } if next > self.synced_revision => Some((at, next)),
            _ => None,
        };
        let cursors: Vec<(WatcherIndex, i64)> = self.watchers.iter().filter_map(cursor).collect();
        for (watcher, next) in cursors {
            self.move_cursor(watcher, next);
        }
    }

    /// Does the work of one step. Returns true if all groups are served.
    ///
    /// First the groups of each event are searched, in key order. Then each group is sent its events.
    fn deliver_part(&mut self, delivery: &mut LargeDelivery) -> Result<bool, Error> {
        let mut work = 0;
        while work < self.options.step_work_max() {
            if delivery.next_rank < delivery.encoder.events.len() {
                let (key, previous) = delivery.encoder.events.key_and_previous(delivery.next_rank);
                self.groups.for_each_containing(key, previous, |group| {
                    delivery.groups.insert(group);
                    work += 1;
                });
                delivery.next_rank += 1;
            } else if let Some(&group) = delivery.groups.first() {
                let batches = self.encode_group(&mut delivery.encoder, group, &mut work)?;
                work += self.send_batches(&batches);
                delivery.groups.pop_first();
            } else {
                return Ok(true);
            }
            work += 1;
        }
        Ok(false)
    }

    /// Encodes the events for each filter that synced watchers of a group have, and adds the work done to `work`.
    /// Returns nothing if the group was removed after it was found.
    fn encode_group(
        &self,
        encoder: &mut IndexedEncoder,
        group: GroupIndex,
        work: &mut usize,
    ) -> Result<Vec<WatcherBatch>, Error> {
        let mut batches = Vec::new();
        if !self.groups.contains(group) {
            return Ok(batches);
        }
        for filter in self.groups.filters(&self.watchers, group) {
            let range = self.groups.range(group);
            if let Some((events, revision)) = encoder.encode(&self.source, range, filter, work)? {
                batches.push(WatcherBatch {
                    group,
                    filter,
                    events,
                    revision,
                });
            }
        }
        Ok(batches)
    }
}
