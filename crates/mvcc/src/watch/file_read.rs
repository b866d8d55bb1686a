//! Reads of the backend. If the hub's reader is memory-only, the owner of the hub runs those that need the file on another thread.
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
#[doc(hidden)]
#[derive(Debug)]
pub struct FileRead {
    /// Stream on whose behalf the file is read.
    pub stream: StreamId,
    source: (Reader, WatchOptions),
    work: Work,
    outcome: Result<Outcome, Error>,
}

// They keep the hub unwind safe.
impl std::panic::UnwindSafe for FileRead {}
impl std::panic::RefUnwindSafe for FileRead {}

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
    /// Reads the file.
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
    fn run(&mut self, source: &impl History, options: &WatchOptions) -> Result<Outcome, Error> {
        let outcome = match self {
            Self::Scan(revisions, bytes_max) => scan(source, options, revisions, *bytes_max),
            Self::Search(search) => search
                .step(source, options)
                .map(|main| main.map_or(Outcome::Done, Outcome::Large)),
            Self::Changes(changes) => changes
                .read(source)
                .map(|read| read.map_or(Outcome::Damaged, Outcome::Events)),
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
    #[doc(hidden)]
    pub fn take_reads(&mut self) -> Vec<FileRead> {
        std::mem::take(&mut self.reads.due)
    }

    /// Takes back a read that has run. [`advance`](WatchHub::advance) sends its result, or returns its error, which is final.
    #[doc(hidden)]
    pub fn finish_read(&mut self, read: FileRead) {
        self.reads.finished.push_back(read);
    }

    /// Reads and sends the next events of the watcher at `position`. If that would block, the watcher waits for the file.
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
            self.queue.insert(position, line);
            let is_next = self.queue.line(line).next() == Some(position);
            if !is_next || self.reads.running.contains(&subject) {
                return Ok(());
            }
            // Its number must not pass to another range meanwhile.
            self.groups.retain(group);
        }
        let head = self.queue.line(line).next().expect("it has the turn");
        let stream = self.watchers[head.watcher].stream;
        self.reads.running.insert(subject);
        self.streams.reserve(stream, read.bytes());
        self.request_read(stream, Work::History(position, read));
        Ok(())
    }

    /// Requests the previous key-values for which the next responses of a stream wait, unless they are being read.
    pub(super) fn read_previous_values(&mut self, stream: StreamIndex) {
        let batches = self
            .streams
            .claim_incomplete(stream, self.options.stretch_bytes);
        if !batches.is_empty() {
            self.request_read(stream, Work::PreviousValues(batches));
        }
    }

    fn request_read(&mut self, stream: StreamIndex, work: Work) {
        let reader = self.source.as_reader().expect("only a reader would block");
        self.reads.due.push(FileRead {
            stream: self.streams.id_of(stream),
            source: (reader.blocking(), self.options.clone()),
            work,
            outcome: Ok(Outcome::Done),
        });
    }

    pub(super) fn step_finished_reads(&mut self, work: &mut usize) -> Result<(), Error> {
        if !self.reads.finished.is_empty() {
            self.streams.wake_completed();
        }
        while *work < self.options.catch_up_work_max()
            && let Some(finished) = self.reads.finished.pop_front()
        {
            let outcome = finished.outcome?;
            let Work::History(position @ Position { subject, .. }, read) = finished.work else {
                continue;
            };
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

    fn use_outcome(
        &mut self,
        position: Position,
        read: HistoryRead,
        outcome: Outcome,
        work: &mut usize,
    ) -> Result<(), Error> {
        // Rows may have been removed during the read, but the compact revision moves before that.
        let from = position.next;
        let outcome = Some(outcome).filter(|_| from >= self.source.compact_revision());
        match (read, outcome) {
            (HistoryRead::Changes(_), Some(Outcome::Events(events))) => {
                return self.send_event_range(position, &events, work);
            }
            (HistoryRead::Changes(_), _) => self.fall_back_to_scan(position),
            (_, Some(Outcome::Events(events))) => return self.send_scanned(position, events, work),
            (HistoryRead::Search(search), Some(Outcome::Done)) => {
                return self.send_scanned(position, search.finish(from), work);
            }
            (HistoryRead::Search(search), Some(Outcome::Large(_))) => {
                self.reads.search = Some((position, search))
            }
            (_, Some(Outcome::Large(main))) => {
                let watchers = self.queue.sharing(position, from..main + 1);
                let ranges =
                    watchers.map(|one| self.groups.range(self.watchers[one.watcher].group));
                let search = SpanSearch::new(main, ranges, &self.options);
                self.reads.search = Some((position, Box::new(search)));
            }
            // Their clients read the current state again, as after a compaction.
            (_, Some(Outcome::Damaged)) => {
                for Position { watcher, .. } in self.sharing(position, from..from + 1) {
                    self.cancel_as_compacted(watcher, self.synced_revision + 1);
                }
            }
            // Compacted watchers are canceled in their next turn.
            (_, None | Some(Outcome::Done)) => {}
        }
        *work += self.options.stretch_rows;
        Ok(())
    }

    fn send_scanned(
        &mut self,
        position: Position,
        events: EventRange,
        work: &mut usize,
    ) -> Result<(), Error> {
        let events = Arc::new(events);
        let kept = self.options.stretches_kept;
        self.event_ranges.insert(&events, kept);
        self.send_event_range(position, &events, work)
    }
}

/// Reads the first whole revisions of a range, unless the first one has more than `revision_bytes_max` bytes.
fn scan(
    source: &impl History,
    options: &WatchOptions,
    &Range { start, end }: &Range<i64>,
    revision_bytes_max: Option<usize>,
) -> Result<Outcome, Error> {
    let rows_max = options.stretch_rows;
    let bytes_max = options.stretch_bytes;
    let found = |revisions| Outcome::Events(EventRange::new(start, end, revisions));
    let Some(revision_bytes_max) = revision_bytes_max else {
        return source.history(start, end, rows_max, bytes_max).map(found);
    };
    let read = |from, to, rows| source.events(from..Revision::new(to, 0), rows, bytes_max);
    let mut events = read(Revision::new(start, 0), end, rows_max)?;
    let main = events.last().map_or(end, |last| last.revision.main);
    let complete = events.partition_point(|event| event.revision.main < main);
    let mut bytes = 0;
    while let Some(next) = events.last().map(revision_after) {
        if complete > 0 {
            // The last revision may be incomplete. It is read again with the next events, unless nothing follows it.
            if main + 1 < end || !read(next, end, 1)?.is_empty() {
                events.truncate(complete);
            }
            break;
        }
        let more = read(next, main + 1, rows_max)?;
        let memory = |event: &EventRecord| size_of_val(event) + event.record.len();
        bytes += more.iter().map(memory).sum::<usize>();
        if bytes > revision_bytes_max {
            return Ok(Outcome::Large(main));
        } else if more.is_empty() {
            break;
        }
        events.extend(more);
    }
    Ok(found(into_revisions(events)))
}
