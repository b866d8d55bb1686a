//! Turns of unsynced watchers. A turn finds the next events of one watcher, and sends them to all that need them and have room.
use std::ops::Range;

use super::catch_up_queue::{Line, Position, Subject};
use super::file_read::HistoryRead;
use super::history::{EventRange, History};
use super::hub::WatchHub;
use super::interval_tree::Ranges as _;
use crate::Error;
use crate::event_log::LogRead;

impl<H: History> WatchHub<H> {
    /// Sends the results of file reads, and gives turns, until the step has done its share of work.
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
            let stream = self.watchers[position.2].stream;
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
            self.change_lists.drop_unused(position.0, &self.queue);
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

    fn take_turn(
        &mut self,
        line: Line,
        position: Position,
        room_bytes: usize,
        work: &mut usize,
    ) -> Result<(), Error> {
        let (subject, from, watcher) = position;
        let revisions = from..self.synced_revision + 1;
        let range = self.groups.range(self.watchers[watcher].group);
        if subject != self.subject_of(watcher, from) {
            self.move_cursor(watcher, from);
        } else if let (Subject::Range { .. }, Some(reader)) = (subject, self.source.as_reader()) {
            // Responses are a little larger than their records.
            let limits = (&self.options, room_bytes / 8 * 7);
            match (self.change_lists).next_changes(
                reader,
                (subject, range),
                revisions,
                limits,
                work,
            ) {
                Some(changes) => self.read(position, HistoryRead::Changes(changes), work)?,
                None => self.fall_back_to_scan(position),
            }
        } else if let Some(events) = self.read_log(revisions.clone()) {
            self.send_event_range(position, &events, work)?;
        } else if from < self.source.compact_revision() {
            self.cancel_as_compacted(watcher, self.source.compact_revision());
        } else if let Some(events) = self.event_ranges.find(from, range) {
            self.send_event_range(position, &events, work)?;
        } else if line != Line::File(subject) {
            self.queue.insert(position, Line::File(subject));
        } else if let Some((position, search)) = self.reads.search.take() {
            self.read(position, HistoryRead::Search(search), work)?;
        } else {
            // Every second scan is for the watcher that is furthest behind. It thus reaches the others, and shares their scans.
            self.reads.scans_oldest ^= true;
            let waiting = self
                .queue
                .line(line)
                .filter(|one| self.accepts_events(one.2));
            let oldest = self.reads.scans_oldest.then(|| waiting.min()).flatten();
            let position = oldest.unwrap_or(position);
            let read = HistoryRead::Scan(position.1..revisions.end, self.response_bytes_max);
            self.read(position, read, work)?;
        }
        Ok(())
    }

    /// Returns the subject of a watcher that needs revision `next`. One that has only fallen behind shares the log with the others.
    pub(super) fn subject_of(&self, watcher: u32, next: i64) -> Subject {
        let watcher = &self.watchers[watcher];
        let is_history = next <= watcher.live_revision || next < self.log_first;
        watcher.subject(is_history && !watcher.needs_scan && self.source.as_reader().is_some())
    }

    /// Lets the watchers at a position read all events, because the key index cannot serve them.
    pub(super) fn fall_back_to_scan(&mut self, position: Position) {
        for (_, next, watcher) in self.sharing(position, position.1..position.1 + 1) {
            self.watchers[watcher].needs_scan = true;
            self.move_cursor(watcher, next);
        }
    }

    /// Returns the watchers that can share a read of `revisions` for the one at `first`, as many as one step serves.
    pub(super) fn sharing(&self, first: Position, revisions: Range<i64>) -> Vec<Position> {
        let watchers = self.queue.sharing(first, revisions);
        let watchers = watchers.take(self.options.watchers_per_step.max(1));
        watchers.filter(|one| self.accepts_events(one.2)).collect()
    }

    pub(super) fn accepts_events(&self, watcher: u32) -> bool {
        !self.streams.at(self.watchers[watcher].stream).is_full
    }

    /// Returns the first events of some revisions, or `None` if the log no longer has them.
    fn read_log(&self, Range { start, end }: Range<i64>) -> Option<EventRange> {
        let (rows_max, bytes_max) = (self.options.stretch_rows, self.options.stretch_bytes);
        let (log, mut revisions) = (self.source.event_log(), Vec::new());
        let read = log.read(start, end, rows_max, bytes_max, &mut revisions);
        (read == LogRead::Read).then(|| EventRange::new(start, end, revisions))
    }
}
