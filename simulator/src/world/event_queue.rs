//! Queue of events.
use std::cmp::Ordering;

use super::{Event, World};

/// Event in the queue.
pub(super) struct QueuedEvent {
    pub(super) at_ms: u64,
    pub(super) sequence: u64,
    /// Number of the machine, or 0 for the world itself.
    pub(super) machine: u64,
    pub(super) epoch: u64,
    pub(super) event: Event,
    /// True if the event was postponed because of a pause.
    pub(super) is_postponed: bool,
}

impl Ord for QueuedEvent {
    /// Orders the earliest event as the greatest.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at_ms, other.sequence).cmp(&(self.at_ms, self.sequence))
    }
}

impl PartialOrd for QueuedEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for QueuedEvent {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for QueuedEvent {}

impl World {
    /// Schedules `event` in `ms` milliseconds for the member that `machine` has now, or for the world if `machine` is
    /// 0.
    pub(super) fn after(&mut self, ms: u64, machine: u64, event: Event) {
        let epoch = self.machines.get(&machine).map_or(0, |m| m.epoch);
        self.after_in_epoch(ms, machine, epoch, event);
    }

    /// Works like `after`, but for the member of the given `epoch`. The event is dropped if the machine's member has
    /// started or stopped since, unless it is a message.
    pub(super) fn after_in_epoch(&mut self, ms: u64, machine: u64, epoch: u64, event: Event) {
        self.enqueue(ms, machine, epoch, event, false);
    }

    /// Postpones an event until a pause of its machine ends.
    pub(super) fn postpone(&mut self, ms: u64, machine: u64, epoch: u64, event: Event) {
        self.enqueue(ms, machine, epoch, event, true);
    }

    /// Adds an event that is due in `ms` milliseconds to the queue. `is_put_off` marks it as postponed by a pause.
    fn enqueue(&mut self, ms: u64, machine: u64, epoch: u64, event: Event, is_put_off: bool) {
        self.sequence += 1;
        self.queue.push(QueuedEvent {
            at_ms: self.now_ms + ms,
            sequence: self.sequence,
            machine,
            epoch,
            event,
            is_postponed: is_put_off,
        });
    }

    /// Moves all postponed events to the current time, in their original order, because all pauses have ended.
    pub(super) fn release_postponed(&mut self) {
        let mut items = std::mem::take(&mut self.queue).into_vec();
        for item in items.iter_mut().filter(|item| item.is_postponed) {
            item.at_ms = self.now_ms;
        }
        self.queue = items.into();
    }
}
