//! Transitions between the states of a watcher.

use super::catch_up_queue::{Line, Position, Subject};
use super::history::History;
use super::hub::WatchHub;
use super::indexes::WatcherIndex;
use super::message::WatchResponse;
use super::watcher::State;

impl<H: History> WatchHub<H> {
    /// Moves the cursor of the synced watchers without sending events. Watchers that need the skipped events become unsynced.
    ///
    /// Every watcher keeps the next revision that it needs. Those whose state depends on the move leave their state
    /// before it, and get the one that fits the new cursor after it. A large delivery that is under way is abandoned.
    pub(super) fn move_synced_revision(&mut self, revision: i64) {
        self.log_first = self.source.event_log().first_revision();
        self.abandon_large_delivery();
        if revision == self.synced_revision {
            return;
        }
        let is_moved = |state: State| match state {
            State::Synced { .. } => true,
            State::Future { next } => next <= revision + 1,
            State::Unsynced { next, .. } => next > revision,
            State::Compacted => false,
        };
        let moved: Vec<WatcherIndex> = self
            .watchers
            .iter()
            .filter(|(_, watcher)| is_moved(watcher.state))
            .map(|(at, _)| at)
            .collect();
        let cursors: Vec<(WatcherIndex, i64)> = moved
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
    pub(super) fn leave_state(&mut self, at: WatcherIndex) -> i64 {
        let watcher = &mut self.watchers[at];
        let stream = watcher.stream;
        let group = watcher.group;
        let filter = watcher.filter;
        match watcher.state {
            State::Synced { position } => {
                // Another watcher of the group may take over the freed position.
                if let Some(moved) = self.groups.remove_member(group, filter, position) {
                    self.watchers[moved].state = State::Synced { position };
                }
                self.synced_revision + 1
            }
            State::Future { next } => {
                self.future_watchers.remove(&(next, at));
                next
            }
            State::Unsynced { next, uses_index } => {
                self.queue.remove(Position {
                    subject: watcher.subject(uses_index),
                    next,
                    watcher: at,
                });
                self.streams.at_mut(stream).slow_count -= 1;
                next
            }
            State::Compacted => {
                self.streams.at_mut(stream).compacted -= 1;
                self.synced_revision + 1
            }
        }
    }

    /// Makes a watcher synced, unsynced or waiting for the future, depending on `next`, the next revision it needs. No
    /// watcher becomes synced during a large delivery, which may already have served its group.
    pub(super) fn enter_state(&mut self, at: WatcherIndex, next: i64) {
        if next > self.synced_revision + 1 {
            self.future_watchers.insert((next, at));
            self.watchers[at].state = State::Future { next };
        } else if next == self.synced_revision + 1 && self.large_delivery.is_none() {
            self.watchers[at].needs_scan = false;
            let position = self.groups.add_member(&self.watchers, at);
            self.watchers[at].state = State::Synced { position };
        } else {
            self.enter_queue(at, next);
        }
    }

    /// Makes a watcher unsynced: it waits behind the other unsynced watchers of its stream for the events from revision
    /// `next` on, which are read through the key index or from all events.
    pub(super) fn enter_queue(&mut self, at: WatcherIndex, next: i64) {
        let subject = self.subject_of(at, next);
        let stream = self.watchers[at].stream;
        let position = Position {
            subject,
            next,
            watcher: at,
        };
        self.queue.insert(position, Line::Stream(stream));
        self.streams.at_mut(stream).slow_count += 1;
        let uses_index = subject != Subject::All;
        self.watchers[at].state = State::Unsynced { next, uses_index };
    }

    /// Sets the next revision that a watcher needs.
    pub(super) fn move_cursor(&mut self, at: WatcherIndex, next: i64) {
        self.leave_state(at);
        self.enter_state(at, next);
    }

    /// Stops all events and progress notifications of a watcher, because revisions that it needs are compacted.
    pub(super) fn make_compacted(&mut self, at: WatcherIndex) {
        self.leave_state(at);
        let watcher = &mut self.watchers[at];
        watcher.state = State::Compacted;
        self.streams.at_mut(watcher.stream).compacted += 1;
    }

    /// Cancels a watcher because revisions that it needs are compacted. It keeps its watch id until the client cancels it.
    ///
    /// Source: etcd v3.7.1 `server/storage/mvcc/watcher_group.go` `chooseAll`.
    pub(super) fn cancel_as_compacted(&mut self, watcher: WatcherIndex, compact_revision: i64) {
        self.make_compacted(watcher);
        let canceled = &self.watchers[watcher];
        let response = WatchResponse::compacted(canceled.watch_id, compact_revision);
        self.streams.push(canceled.stream, response);
    }
}
