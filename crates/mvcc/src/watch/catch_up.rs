//! Turns of unsynced watchers. A turn finds the next events of one watcher, and sends them to all that need them and have room.
//!
//! Each unsynced watcher waits in a *line*, a FIFO queue: that of its stream, or that of the watchers that need a read
//! of the database file. The lines take turns. A watcher's *subject* says what is read for it: all events, or only
//! those that the key index lists for its range. Watchers with the same subject can share a read.
use std::ops::Range;
use std::sync::Arc;

use super::catch_up_queue::{Line, Position, Subject};
use super::file_read::HistoryRead;
use super::history::{EventRange, History};
use super::hub::WatchHub;
use super::indexes::WatcherIndex;
use super::interval_tree::Ranges as _;
use super::range_changes::ChangeQuery;
use crate::Error;
use crate::event_log::LogRead;

/// Action that a turn takes for a watcher. The first one that is possible is chosen.
enum Turn {
    /// The watcher has begun or ceased to need history. It queues again under its new subject.
    ChangeSubject,
    /// The key index lists the events in its range.
    ReadKeyIndex,
    /// The event log has its next events.
    SendFromLog(EventRange),
    /// Its next events are compacted.
    Cancel,
    /// An earlier scan has read its next events.
    SendFromCache(Arc<EventRange>),
    /// It needs a scan, and moves to the line of those that do.
    WaitForFile,
    /// It needs a scan, and its line has the turn.
    ReadFile,
}

impl<H: History> WatchHub<H> {
    /// Sends the results of file reads, and then gives turns to unsynced watchers, until the step has done its share of work.
    ///
    /// A line loses its turn if the file is already being read for its subject, or if its stream has no room; it is
    /// woken when that changes. Any other line queues for its next turn, even after an error. A watcher that waits for
    /// the file and whose stream has no room moves back to the line of its stream.
    ///
    /// Also frees the cached encoders when no line has a turn, and the cached events when no watcher is unsynced.
    pub(super) fn step_catch_up(&mut self) -> Result<(), Error> {
        let mut work = 0;
        self.step_finished_reads(&mut work)?;
        if self.queue.has_turns() {
            self.log_first = self.source.event_log().first_revision();
        }
        while work < self.options.catch_up_work_max()
            && let Some((line, position)) = self.queue.next_turn()
        {
            work += 1;
            let stream = self.watchers[position.watcher].stream;
            let turn = match (line, self.streams.room_for_turn(stream)) {
                (Line::File(subject), _) if self.reads.running.contains(&subject) => continue,
                (Line::Stream(_), None) => continue,
                (Line::File(_), None) => {
                    self.queue.insert(position, Line::Stream(stream));
                    Ok(())
                }
                (_, Some(room_bytes)) => self.take_turn(line, position, room_bytes, &mut work),
            };
            self.queue.wake(line);
            self.change_lists.drop_unused(position.subject, &self.queue);
            turn?;
        }
        if !self.queue.has_turns() {
            self.large_encoders.clear();
        }
        if self.queue.len() == 0 {
            self.event_ranges.clear();
            self.reads.search = None;
        }
        Ok(())
    }

    /// Serves the watcher at `position`, whose line has the turn. `room_bytes` is the free space in its stream's queue.
    /// Adds the work done to `work`.
    fn take_turn(
        &mut self,
        line: Line,
        position: Position,
        room_bytes: usize,
        work: &mut usize,
    ) -> Result<(), Error> {
        match self.choose_turn(line, position) {
            Turn::ChangeSubject => self.move_cursor(position.watcher, position.next),
            Turn::ReadKeyIndex => self.read_key_index(position, room_bytes, work)?,
            Turn::SendFromLog(events) => self.send_event_range(position, &events, work)?,
            Turn::Cancel => {
                let compact_revision = self.source.compact_revision();
                self.cancel_as_compacted(position.watcher, compact_revision);
            }
            Turn::SendFromCache(events) => self.send_event_range(position, &events, work)?,
            Turn::WaitForFile => self.queue.insert(position, Line::File(position.subject)),
            Turn::ReadFile => self.read_file(position, work)?,
        }
        Ok(())
    }

    /// Chooses the cheapest source that has the next events of the watcher at `position`. The event log comes before
    /// the check for a compaction, because it may still have compacted events.
    fn choose_turn(&mut self, line: Line, position: Position) -> Turn {
        let Position {
            subject,
            next,
            watcher,
        } = position;
        if subject != self.subject_of(watcher, next) {
            return Turn::ChangeSubject;
        }
        if matches!(subject, Subject::Range { .. }) {
            return Turn::ReadKeyIndex;
        }
        if let Some(events) = self.read_log(self.revisions_for(position)) {
            return Turn::SendFromLog(events);
        }
        if next < self.source.compact_revision() {
            return Turn::Cancel;
        }
        let range = self.groups.range(self.watchers[watcher].group);
        if let Some(events) = self.event_ranges.find(next, range) {
            return Turn::SendFromCache(events);
        }
        if line != Line::File(subject) {
            return Turn::WaitForFile;
        }
        Turn::ReadFile
    }

    /// Returns the revisions that the watcher at `position` needs in order to become synced.
    fn revisions_for(&self, position: Position) -> Range<i64> {
        position.next..self.synced_revision + 1
    }

    /// Reads and sends the next events that the key index lists for the range of the watcher at `position`, about as
    /// many as fit into `room_bytes`. If the index cannot list them cheaply, the watcher switches to a scan of all
    /// events.
    fn read_key_index(
        &mut self,
        position: Position,
        room_bytes: usize,
        work: &mut usize,
    ) -> Result<(), Error> {
        let reader = self.source.as_reader();
        let reader = reader.expect("only the watchers of a store use its key index");
        let revisions = self.revisions_for(position);
        let range = self.groups.range(self.watchers[position.watcher].group);
        let query = ChangeQuery {
            subject: position.subject,
            range,
            revisions,
        };
        // Responses are a little larger than their records.
        let record_bytes = room_bytes / 8 * 7;
        let lists = &mut self.change_lists;
        match lists.next_changes(reader, query, &self.options, record_bytes, work) {
            Some(changes) => self.read(position, HistoryRead::Changes(changes), work)?,
            None => self.fall_back_to_scan(position),
        }
        Ok(())
    }

    /// Continues the search of a revision that is too large for the memory, if one is unfinished. Otherwise scans the
    /// backend for a watcher in the line of `position`.
    fn read_file(&mut self, position: Position, work: &mut usize) -> Result<(), Error> {
        if let Some((search_position, search)) = self.reads.search.take() {
            return self.read(search_position, HistoryRead::Search(search), work);
        }
        // Every second scan is for the watcher that is furthest behind, so that it catches up with the others and can
        // then share their scans.
        self.reads.scans_oldest = !self.reads.scans_oldest;
        let position = if self.reads.scans_oldest {
            let line = self.queue.line(Line::File(position.subject));
            let with_room = line.filter(|waiting| self.accepts_events(waiting.watcher));
            with_room.min().unwrap_or(position)
        } else {
            position
        };
        let read = HistoryRead::Scan(self.revisions_for(position), self.response_bytes_max);
        self.read(position, read, work)
    }

    /// Returns the subject of a watcher that needs revision `next`. The key index is used for revisions that predate
    /// the watcher or that the event log has dropped. A watcher that has only fallen behind shares the log with the
    /// others.
    pub(super) fn subject_of(&self, watcher: WatcherIndex, next: i64) -> Subject {
        let watcher = &self.watchers[watcher];
        let is_history = next <= watcher.live_revision || next < self.log_first;
        let uses_index = is_history && !watcher.needs_scan && self.source.as_reader().is_some();
        watcher.subject(uses_index)
    }

    /// Switches the watchers with the subject and the next revision of `position` to a scan of all events, because the
    /// key index cannot serve them.
    pub(super) fn fall_back_to_scan(&mut self, position: Position) {
        let revision = position.next..position.next + 1;
        for Position { next, watcher, .. } in self.sharing(position, revision) {
            self.watchers[watcher].needs_scan = true;
            // The cursor stays the same. The call queues the watcher again, under its new subject.
            self.move_cursor(watcher, next);
        }
    }

    /// Returns the watchers that can share a read of `revisions` for the one at `first`, as many as one step serves.
    /// Those whose stream is full are left out.
    pub(super) fn sharing(&self, first: Position, revisions: Range<i64>) -> Vec<Position> {
        let watchers = self.queue.sharing(first, revisions);
        let watchers = watchers.take(self.options.watchers_per_step.max(1));
        watchers
            .filter(|position| self.accepts_events(position.watcher))
            .collect()
    }

    pub(super) fn accepts_events(&self, watcher: WatcherIndex) -> bool {
        !self.streams.at(self.watchers[watcher].stream).is_full
    }

    /// Returns the first events of some revisions, or `None` if the log no longer has them.
    fn read_log(&self, Range { start, end }: Range<i64>) -> Option<EventRange> {
        let rows_max = self.options.stretch_rows;
        let bytes_max = self.options.stretch_bytes;
        let log = self.source.event_log();
        let mut revisions = Vec::new();
        let read = log.read(start, end, rows_max, bytes_max, &mut revisions);
        (read == LogRead::Read).then(|| EventRange::new(start, end, revisions))
    }
}
