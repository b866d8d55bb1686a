//! Transitions between the states of a watcher.

use super::history::History;
use super::hub::WatchHub;
use super::narrow_catch_up::Subject;
use super::watcher::State;

impl<H: History> WatchHub<H> {
    /// Moves the cursor of the synced watchers without sending events. Watchers that need the skipped events become unsynced.
    pub(super) fn move_synced_revision(&mut self, revision: i64) {
        self.log_first = self.source.event_log().first_revision();
        self.abandon_large_delivery();
        if revision == self.synced_revision {
            return;
        }
        let is_moved = |state: State| match state {
            State::Synced { .. } => true,
            State::Future { next } => next <= revision + 1,
            State::Unsynced { next } => next > revision,
            State::Victim { .. } | State::Compacted => false,
        };
        let moved: Vec<u32> = self
            .watchers
            .iter()
            .filter(|(_, watcher)| is_moved(watcher.state))
            .map(|(at, _)| at)
            .collect();
        let cursors: Vec<(u32, i64)> = moved
            .into_iter()
            .map(|watcher| (watcher, self.leave_state(watcher)))
            .collect();
        self.synced_revision = revision;
        for (watcher, next) in cursors {
            self.enter_state(watcher, next);
        }
    }

    /// Removes a watcher from its current state, and returns the next revision that it needs. The caller must set a new
    /// state at once.
    pub(super) fn leave_state(&mut self, at: u32) -> i64 {
        let watcher = &mut self.watchers[at];
        let (stream, group, filter) = (watcher.stream, watcher.group, watcher.filter);
        match watcher.state {
            State::Synced { position } => {
                if let Some(moved) = self.groups.remove_member(group, filter, position) {
                    self.watchers[moved].state = State::Synced { position };
                }
                self.synced_revision + 1
            }
            State::Future { next } => {
                self.future_watchers.remove(&(next, at));
                next
            }
            State::Unsynced { next } => {
                self.unsynced.remove(&(next, at));
                self.narrow
                    .unsynced
                    .remove(&(Subject::of(watcher), next, at));
                self.slow_count -= 1;
                self.streams.at_mut(stream).slow_count -= 1;
                next
            }
            State::Victim { next, ticket } => {
                self.slow_count -= 1;
                let stream = self.streams.at_mut(stream);
                stream.slow_count -= 1;
                stream.victims.remove(&(ticket, at));
                next
            }
            State::Compacted => {
                self.streams.at_mut(stream).compacted -= 1;
                self.synced_revision + 1
            }
        }
    }

    /// Makes a watcher synced, unsynced or waiting for the future, depending on `next`, the next revision it needs.
    pub(super) fn enter_state(&mut self, at: u32, next: i64) {
        self.watchers[at].state = if next > self.synced_revision + 1 {
            self.future_watchers.insert((next, at));
            State::Future { next }
        } else if next == self.synced_revision + 1 && self.large_delivery.is_none() {
            self.watchers[at].needs_scan = false;
            State::Synced {
                position: self.groups.add_member(&self.watchers, at),
            }
        } else {
            if self.may_use_index(at, next) {
                self.narrow
                    .unsynced
                    .insert((Subject::of(&self.watchers[at]), next, at));
            } else {
                self.unsynced.insert((next, at));
            }
            self.slow_count += 1;
            self.streams.at_mut(self.watchers[at].stream).slow_count += 1;
            State::Unsynced { next }
        };
    }

    /// Stops all events and progress notifications of a watcher, because revisions that it needs are compacted.
    pub(super) fn make_compacted(&mut self, at: u32) {
        self.leave_state(at);
        let watcher = &mut self.watchers[at];
        watcher.state = State::Compacted;
        self.streams.at_mut(watcher.stream).compacted += 1;
    }

    /// Makes an unsynced watcher a victim if others already wait for its stream to drain, so that nothing is read for it in vain.
    /// Returns true if it did.
    pub(super) fn join_victims(&mut self, at: u32, next: i64) -> bool {
        let is_full = self.streams.at(self.watchers[at].stream).owes_victims();
        if is_full {
            self.make_victim(at, next);
        }
        is_full
    }

    /// Makes a watcher wait until its stream drains. It then continues at revision `next`.
    pub(super) fn make_victim(&mut self, at: u32, next: i64) {
        self.leave_state(at);
        let watcher = &mut self.watchers[at];
        self.slow_count += 1;
        let stream = self.streams.at_mut(watcher.stream);
        stream.slow_count += 1;
        let last = stream.victims.last();
        let ticket = last.map_or(0, |&(ticket, _)| ticket.saturating_add(1));
        stream.victims.insert((ticket, at));
        watcher.state = State::Victim { next, ticket };
    }
}
