//! Reads of the backend. If the hub's reader is memory-only, the owner of the hub runs those that need the file on another thread.
//!
//! A watcher's *subject* says what is read for it: all events, or those that the key index lists for its range. Each
//! subject has one file read at a time. Its other watchers wait in a FIFO queue, the subject's *line*.
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::catch_up_queue::{Line, Position, Subject};
use super::deferred::revision_after;
use super::encode::IncompleteBatch;
use super::history::{EventRange, History, into_revisions};
use super::hub::WatchHub;
use super::indexes::StreamIndex;
use super::interval_tree::Ranges as _;
use super::message::StreamId;
use super::options::WatchOptions;
use super::range_changes::RangeChanges;
use super::span_search::SpanSearch;
use crate::{Error, EventRecord, Reader, Revision};

/// A read that may wait for the disk. Run it, and then pass it to [`WatchHub::finish_read`].
#[derive(Debug)]
pub struct FileRead {
    /// Stream on whose behalf the file is read.
    pub stream: StreamId,
    source: (Reader, WatchOptions),
    work: Work,
    outcome: Result<Outcome, Error>,
}

#[derive(Debug)]
enum Work {
    History(Position, HistoryRead),
    PreviousValues(Vec<Arc<IncompleteBatch>>),
}

#[derive(Debug)]
pub(super) enum HistoryRead {
    /// The first whole revisions of a range, unless the first one has more bytes than the limit.
    Scan(Range<i64>, Option<usize>),
    /// The next rows of such a large revision.
    Search(Box<SpanSearch>),
    Changes(RangeChanges),
}

#[derive(Debug)]
enum Outcome {
    Events(EventRange),
    /// This revision must be searched, or searched further.
    Large(i64),
    Done,
    Damaged,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// **Limit:** with `finished`, one for each subject and one for each stream.
    pub(super) due: Vec<FileRead>,
    pub(super) finished: VecDeque<FileRead>,
    pub(super) running: BTreeSet<Subject>,
    /// Unfinished search, which continues in place of the next scan.
    pub(super) search: Option<(Position, Box<SpanSearch>)>,
    /// True if the last scan was for the watcher that is furthest behind.
    pub(super) scans_oldest: bool,
}

impl FileRead {
    /// Reads the file, and keeps the outcome for [`WatchHub::finish_read`].
    #[must_use]
    pub fn run(mut self) -> FileRead {
        let (reader, options) = &self.source;
        self.outcome = match &mut self.work {
            Work::History(_, read) => read.run(reader, options),
            Work::PreviousValues(batches) => {
                let read = batches.iter().try_for_each(|batch| batch.complete(reader));
                read.map(|()| Outcome::Done)
            }
        };
        self
    }
}

impl HistoryRead {
    /// Does the read. A damaged value is an outcome, not an error.
    fn run(&mut self, source: &impl History, options: &WatchOptions) -> Result<Outcome, Error> {
        let outcome = match self {
            Self::Scan(revisions, bytes_max) => scan(source, options, revisions, *bytes_max),
            Self::Search(search) => match search.step(source, options) {
                Ok(Some(main)) => Ok(Outcome::Large(main)),
                Ok(None) => Ok(Outcome::Done),
                Err(error) => Err(error),
            },
            Self::Changes(changes) => match changes.read(source) {
                Ok(Some(events)) => Ok(Outcome::Events(events)),
                Ok(None) => Ok(Outcome::Damaged),
                Err(error) => Err(error),
            },
        };
        match outcome {
            Err(error) if source.is_damaged_value(&error) => Ok(Outcome::Damaged),
            other => other,
        }
    }

    /// Returns the room that the result needs in the stream, as far as it is known.
    fn bytes(&self) -> usize {
        match self {
            Self::Changes(changes) => changes.bytes(),
            Self::Scan(..) | Self::Search(_) => 0,
        }
    }
}

impl<H: History> WatchHub<H> {
    /// Returns the reads that the owner must run. There are none unless the hub's reader is [memory-only](Reader::memory_only).
    pub fn take_reads(&mut self) -> Vec<FileRead> {
        std::mem::take(&mut self.reads.due)
    }

    /// Takes back a read that has run. [`advance`](WatchHub::advance) sends its result, or returns its error, which is final.
    pub fn finish_read(&mut self, read: FileRead) {
        self.reads.finished.push_back(read);
    }

    /// Reads and sends the next events of the watcher at `position`. If that would block, the read is handed to the owner of the
    /// hub instead, and for a read by the key index, room is reserved in the stream. Such a read is dropped if it is not first in
    /// its line, or if another one runs for its subject; it is tried again in the watcher's turn.
    pub(super) fn read(
        &mut self,
        position: Position,
        mut read: HistoryRead,
        work: &mut usize,
    ) -> Result<(), Error> {
        let outcome = read.run(&self.source, &self.options);
        if !outcome.as_ref().is_err_and(Error::would_block) {
            return self.use_outcome(position, read, outcome?, work);
        }
        let subject = position.subject;
        let line = Line::File(subject);
        if let Subject::Range { group, .. } = subject {
            // A read by the key index was tried at once, so its watcher may not be in the line yet.
            self.queue.insert(position, line);
            let is_next = self.queue.line(line).next() == Some(position);
            if !is_next || self.reads.running.contains(&subject) {
                return Ok(());
            }
            // The group's number must not pass to another range while the read runs.
            self.groups.retain(group);
        }
        let head = self.queue.line(line).next().expect("it has the turn");
        let stream = self.watchers[head.watcher].stream;
        self.reads.running.insert(subject);
        self.streams.reserve(stream, read.bytes());
        self.request_read(stream, Work::History(position, read));
        Ok(())
    }

    /// Queues a file read for the `prev_kv` values that the next responses of a stream lack. It covers the first response and
    /// further ones within `stretch_bytes`, without values that are already requested. Does nothing if the first needs no new
    /// read.
    pub(super) fn read_previous_values(&mut self, stream: StreamIndex) {
        let batches = self
            .streams
            .claim_incomplete(stream, self.options.stretch_bytes);
        if !batches.is_empty() {
            self.request_read(stream, Work::PreviousValues(batches));
        }
    }

    /// Queues a read for the owner of the hub, which gets it from `take_reads`.
    fn request_read(&mut self, stream: StreamIndex, work: Work) {
        let reader = self.source.as_reader().expect("only a reader would block");
        self.reads.due.push(FileRead {
            stream: self.streams.id_of(stream),
            source: (reader.blocking(), self.options.clone()),
            work,
            outcome: Ok(Outcome::Done),
        });
    }

    /// Sends the results of the reads that the owner has run, until the step has done its share of work.
    pub(super) fn step_finished_reads(&mut self, work: &mut usize) -> Result<(), Error> {
        if !self.reads.finished.is_empty() {
            // Streams whose next response has now got its previous key-values become ready.
            self.streams.wake_completed();
        }
        while *work < self.options.catch_up_work_max()
            && let Some(finished) = self.reads.finished.pop_front()
        {
            let outcome = finished.outcome?;
            // A read of previous key-values has stored its result in its batches.
            let Work::History(position, read) = finished.work else {
                continue;
            };
            // The rest undoes what `read` has reserved, and lets the watchers that waited for this read take turns
            // again.
            let subject = position.subject;
            self.reads.running.remove(&subject);
            self.streams.release(finished.stream, read.bytes());
            self.use_outcome(position, read, outcome, work)?;
            self.queue.wake(Line::Stream(finished.stream.slot));
            self.queue.wake(Line::File(subject));
            if let Subject::Range { group, .. } = subject {
                self.change_lists.drop_unused(subject, &self.queue);
                self.groups.release(group);
            }
        }
        Ok(())
    }

    /// Acts on the outcome of a read for the watcher at `position`: sends its events, prepares the next read, or cancels the
    /// watchers that need a damaged value. If a read by the key index meets compacted or damaged rows, a scan takes its place.
    fn use_outcome(
        &mut self,
        position: Position,
        read: HistoryRead,
        outcome: Outcome,
        work: &mut usize,
    ) -> Result<(), Error> {
        // Rows may have been removed during the read, but the compact revision moves before that.
        let from = position.next;
        let is_compacted = from < self.source.compact_revision();
        match (read, outcome) {
            (HistoryRead::Changes(_), Outcome::Events(events)) if !is_compacted => {
                return self.send_event_range(position, &events, work);
            }
            (HistoryRead::Changes(_), _) => self.fall_back_to_scan(position),
            // Compacted watchers are canceled in their next turn.
            _ if is_compacted => {}
            (_, Outcome::Events(events)) => return self.send_scanned(position, events, work),
            (HistoryRead::Search(search), Outcome::Done) => {
                return self.send_scanned(position, search.finish(from), work);
            }
            (HistoryRead::Search(search), Outcome::Large(_)) => {
                self.reads.search = Some((position, search))
            }
            // A scan has met a large revision. It is searched for the ranges of all watchers that need it.
            (_, Outcome::Large(main)) => {
                let positions = self.queue.sharing(position, from..main + 1);
                let groups = positions.map(|other| self.watchers[other.watcher].group);
                let ranges = groups.map(|group| self.groups.range(group));
                let search = SpanSearch::new(main, ranges, &self.options);
                self.reads.search = Some((position, Box::new(search)));
            }
            // The clients of these watchers read the current state again, as after a compaction.
            (_, Outcome::Damaged) => {
                for Position { watcher, .. } in self.sharing(position, from..from + 1) {
                    self.cancel_as_compacted(watcher, self.synced_revision + 1);
                }
            }
            (_, Outcome::Done) => {}
        }
        // A read that sends nothing still counts as a full batch of rows.
        *work += self.options.stretch_rows;
        Ok(())
    }

    /// Caches the result of a scan for other watchers, and sends it.
    fn send_scanned(
        &mut self,
        position: Position,
        events: EventRange,
        work: &mut usize,
    ) -> Result<(), Error> {
        let events = Arc::new(events);
        self.event_ranges
            .insert(&events, self.options.stretches_kept);
        self.send_event_range(position, &events, work)
    }
}

/// Reads the first whole revisions in `start..end`, within the limits of one read. Returns `Large` instead if the rest
/// of the first revision beyond that read has more than `revision_bytes_max` bytes. With `None`, it may have any size.
fn scan(
    source: &impl History,
    options: &WatchOptions,
    &Range { start, end }: &Range<i64>,
    revision_bytes_max: Option<usize>,
) -> Result<Outcome, Error> {
    let rows_max = options.stretch_rows;
    let bytes_max = options.stretch_bytes;
    let outcome_of = |revisions| Outcome::Events(EventRange::new(start, end, revisions));
    let Some(revision_bytes_max) = revision_bytes_max else {
        return source
            .history(start, end, rows_max, bytes_max)
            .map(outcome_of);
    };
    let read = |from, to, rows| source.events(from..Revision::new(to, 0), rows, bytes_max);
    let mut events = read(Revision::new(start, 0), end, rows_max)?;
    let Some(mut next) = events.last().map(revision_after) else {
        return Ok(outcome_of(Vec::new()));
    };
    // The limits may have cut the last revision.
    let last_main = next.main;
    let complete_len = events.partition_point(|event| event.revision.main < last_main);
    if complete_len > 0 {
        // The last revision is left to the next scan, unless nothing follows what was read.
        if last_main + 1 < end || !read(next, end, 1)?.is_empty() {
            events.truncate(complete_len);
        }
        return Ok(outcome_of(into_revisions(events)));
    }
    // There is only one revision, so it is read to its end.
    let memory_bytes = |event: &EventRecord| size_of_val(event) + event.record.len();
    let mut bytes = 0;
    loop {
        let more = read(next, last_main + 1, rows_max)?;
        bytes += more.iter().map(memory_bytes).sum::<usize>();
        if bytes > revision_bytes_max {
            return Ok(Outcome::Large(last_main));
        }
        let Some(last) = more.last() else {
            return Ok(outcome_of(into_revisions(events)));
        };
        next = revision_after(last);
        events.extend(more);
    }
}
