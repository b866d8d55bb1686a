//! The fair queue of unsynced watchers.
//!
//! Each of them waits in one *line*. The lines take turns, and a turn serves the watcher that has waited longest in its line. A line
//! that cannot use its turn sleeps until its stream is read, or until a file read ends.
//!
//! The turn also serves other watchers that need the same events. If the hub is idle and its streams are drained, every watcher is current.
//! As in etcd, revisions share a response only if they predate the watcher, or if its stream is more than 128 responses behind.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::indexes::{GroupIndex, StreamIndex, WatcherIndex};

/// Events that are read for a watcher. Watchers with the same subject can share a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// All events, from the log or by a scan of the backend.
    All,
    /// The events that the key index lists for the range of a group.
    Range { group: GroupIndex, no_put: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Line {
    /// Watchers of a stream.
    Stream(StreamIndex),
    /// Watchers that need the file. Each subject has one file read at a time.
    File(Subject),
}

/// Place of an unsynced watcher. Watchers that can share a read are neighbours in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) subject: Subject,
    /// First revision that the watcher lacks.
    pub(super) next: i64,
    pub(super) watcher: WatcherIndex,
}

impl Position {
    /// Returns the lowest position of the watchers that need a revision of a subject next.
    pub(super) fn lowest(subject: Subject, next: i64) -> Position {
        Position {
            subject,
            next,
            watcher: WatcherIndex::MIN,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct CatchUpQueue {
    /// Line and ticket of each watcher. It gets a new ticket whenever it is served.
    places: BTreeMap<Position, (Line, u64)>,
    lines: BTreeMap<(Line, u64), Position>,
    /// The lines in `awake`, each with the last ticket at the time when it began to wait.
    turns: VecDeque<(Line, u64)>,
    awake: BTreeSet<Line>,
    last_ticket: u64,
}

impl CatchUpQueue {
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Adds a watcher at the end of a line. One that moves from another line keeps its ticket.
    pub(super) fn insert(&mut self, position: Position, line: Line) {
        self.last_ticket += 1;
        let ticket = self.remove(position).unwrap_or(self.last_ticket);
        self.places.insert(position, (line, ticket));
        self.lines.insert((line, ticket), position);
        self.wake(line);
    }

    /// Removes a watcher, and returns its ticket.
    pub(super) fn remove(&mut self, position: Position) -> Option<u64> {
        let place = self.places.remove(&position)?;
        self.lines.remove(&place);
        let (_, ticket) = place;
        Some(ticket)
    }

    /// Lets a line wait for a turn, unless it is empty.
    pub(super) fn wake(&mut self, line: Line) {
        if !self.awake.contains(&line) && self.line(line).next().is_some() {
            self.awake.insert(line);
            self.turns.push_back((line, self.last_ticket));
        }
    }

    /// Returns the line whose turn it is, and its first watcher. The line then sleeps until [`wake`](Self::wake) is called.
    pub(super) fn next_turn(&mut self) -> Option<(Line, Position)> {
        loop {
            let (line, last_ticket) = self.turns.pop_front()?;
            self.awake.remove(&line);
            // Only the watchers that were in the line when it began to wait count. If the reads of others have served them
            // all, the line has had its turn, and queues again.
            match self.lines.range((line, 0)..=(line, last_ticket)).next() {
                Some((_, &position)) => return Some((line, position)),
                None => self.wake(line),
            }
        }
    }

    /// Iterates over the watchers of a line, from its head.
    pub(super) fn line(&self, line: Line) -> impl Iterator<Item = Position> {
        let watchers = self.lines.range((line, 0)..(line, u64::MAX));
        watchers.map(|(_, &position)| position)
    }

    /// Iterates over the watchers that have the subject of `first`, and need one of `revisions` next. It begins at `first`.
    pub(super) fn sharing(
        &self,
        first: Position,
        revisions: Range<i64>,
    ) -> impl Iterator<Item = Position> {
        let start = Position::lowest(first.subject, revisions.start);
        let end = Position::lowest(first.subject, revisions.end);
        let later = self.places.range(first..end);
        let earlier = self.places.range(start..first);
        later.chain(earlier).map(|(&position, _)| position)
    }
}
