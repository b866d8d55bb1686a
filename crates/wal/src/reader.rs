//! Reader of committed entries, which changes nothing and may run beside the writer.
//!
//! The files also hold entries that were overwritten, or that a received snapshot made void. So the reader first reads
//! the record headers, and notes where the last version of each entry lies. By raft's log matching, these versions are
//! the committed ones if they lead up to an entry that is known to be committed: the caller's, or the one that the header
//! of the next segment names. So a search reads about one segment, however long the log is.
//!
//! | the writer meanwhile | the reader |
//! |---|---|
//! | appends | stops at the first incomplete record. It needs none of them: the committed entry was written before |
//! | starts a new segment | does not need it, for the same reason |
//! | releases a segment, and reuses its file | fails with [`Error::MissingEntries`]: the checksums include the segment's number |

use crate::record::{RecordHeader, RecordType};
use crate::recovery::Listing;
use crate::{Entry, Error};
use quorate_disk::Disk;
use segment_file::{Position, SegmentFile};
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod records;
mod segment_file;

pub use records::StoredRecord;

/// Index and term of an entry that is committed, and that the writer has made durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastCommitted {
    /// Index of the entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// Reads committed entries from the files of a log. It takes no lock, and keeps no file open between calls.
pub struct LogReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Committed entries that were found and not read yet. **Invariant:** their indexes ascend without a gap.
    runs: VecDeque<Run>,
    /// Index and position after the last entry that was read. All later entries lie after that position.
    read_until: Option<(u64, Position)>,
}

/// Entries of one term that follow each other in one segment.
struct Run {
    path: PathBuf,
    /// Position at or before the record of entry `first`, with no other entry between them.
    position: Position,
    first: u64,
    last: u64,
    term: u64,
}

impl LogReader {
    /// Creates a reader for the log in `dir`. Reads nothing yet.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path) -> LogReader {
        LogReader {
            disk,
            dir: dir.to_owned(),
            runs: VecDeque::new(),
            read_until: None,
        }
    }

    /// Returns the first entries of `indexes`: at least one, and no further one once they have `bytes_max` of data.
    /// Returns none only if `indexes` has none up to `committed`. It is fastest if each call continues the one before.
    ///
    /// # Errors
    /// - [`Error::MissingEntries`]: the first entry was released or cannot be found, or a received snapshot has
    ///   replaced it. A snapshot that has replaced a later one may cause it too.
    /// - [`Error::Corrupt`], also if the log lacks `committed`; [`Error::Io`]; the errors of a bad segment header.
    pub fn read(
        &mut self,
        indexes: RangeInclusive<u64>,
        bytes_max: usize,
        committed: LastCommitted,
    ) -> Result<Vec<Entry>, Error> {
        let first = *indexes.start();
        let last = committed.index.min(*indexes.end());
        if first > last {
            return Ok(Vec::new());
        }
        let result = self
            .locate(first, committed)
            .and_then(|()| self.read_run(last, bytes_max));
        result.map_err(|error| {
            // The located entries may be out of date, so the next call searches again.
            self.runs.clear();
            if self.is_released(&error) {
                missing(&self.dir, first, committed.index)
            } else {
                error
            }
        })
    }

    /// Checks the records of the closed segments, and those of the open one up to the entry `synced`, which must be
    /// durable. Returns the first error of each segment, except of those that the writer has released meanwhile. Calls
    /// `pause` with the size of each payload, and skips the rest of the segment if it returns false.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn scrub(
        &self,
        synced: u64,
        pause: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Vec<Error>, Error> {
        let listing = Listing::read(&*self.disk, &self.dir)?;
        let paths = Vec::from_iter(listing.segments.into_iter().map(|(_, path)| path));
        let mut errors = Vec::new();
        for (number, path) in paths.iter().enumerate() {
            let next_path = paths.get(number + 1).map(PathBuf::as_path);
            if let Err(error) = self.scrub_segment(path, next_path, synced, pause)
                && !self.is_released(&error)
            {
                errors.push(error);
            }
        }
        Ok(errors)
    }

    /// Does `scrub` for one segment. `next_path` is the segment after it, or `None` if it is the open one.
    fn scrub_segment(
        &self,
        path: &Path,
        next_path: Option<&Path>,
        synced: u64,
        pause: &mut dyn FnMut(usize) -> bool,
    ) -> Result<(), Error> {
        let mut segment = SegmentFile::open(&*self.disk, path)?;
        let mut position = segment.start();
        // The open segment is checked only up to the entry `synced`, or a snapshot mark that covers it. Later records
        // may still be in the middle of a write.
        let is_open = next_path.is_none();
        if is_open && segment.next_index() > synced {
            return Ok(());
        }
        while let Some(header) = segment.header_at(position)? {
            let payload_len = segment.read_payload(position, &header)?.len();
            let may_continue = pause(payload_len);
            let reaches_synced =
                header.record_type != RecordType::HardState && header.index >= synced;
            if !may_continue || (is_open && reaches_synced) {
                return Ok(());
            }
            position = position.after(&header);
        }
        // No intact record follows. The open segment has ended before `synced`, and a closed one must end exactly where
        // the header of the next one says.
        let Some(next_path) = next_path else {
            let what = "WAL ends before a committed entry";
            return Err(position.corrupt(path, synced, what, synced, 0));
        };
        let next = SegmentFile::open(&*self.disk, next_path)?;
        next.check_follows(path, position, next.next_index())
    }

    /// Sets `runs` to the locations of the entries from `first` to at most `committed`, unless it already begins at `first`.
    /// Scans the record headers until no later record can overwrite that entry.
    fn locate(&mut self, first: u64, committed: LastCommitted) -> Result<(), Error> {
        if self.runs.front().is_some_and(|run| run.first == first) {
            return Ok(());
        }
        let mut search = Search {
            dir: &self.dir,
            first,
            committed,
            runs: VecDeque::new(),
        };
        let segments = self.segments_from(first)?;
        // The search can resume after the last entry that was read, if that is before `first`.
        let resume = self.read_until.filter(|(next, _)| *next <= first);
        let mut last_scanned: Option<(PathBuf, Position)> = None;
        for path in &segments {
            let mut segment = SegmentFile::open(&*self.disk, path)?;
            let start = segment.start();
            // A damaged record ends the scan of a segment, and may hide an entry that overwrites others.
            if let Some((previous_path, previous_end)) = &last_scanned {
                segment.check_follows(previous_path, *previous_end, search.next())?;
                if search.end_at_commit(segment.commit()) {
                    self.runs = search.runs;
                    return Ok(());
                }
                if search.runs.is_empty() && segment.commit() >= first {
                    return Err(missing(&self.dir, first, committed.index));
                }
            }
            let start = match resume {
                Some((_, position)) if position.sequence > start.sequence => continue,
                Some((_, position)) if position.sequence == start.sequence => position,
                _ => start,
            };
            let end = search.scan(&mut segment, start)?;
            last_scanned = Some((path.clone(), end));
        }
        self.runs = search.finish(last_scanned)?;
        Ok(())
    }

    /// Returns the segments that may have the last version of the entry `first`: the newest one that was created before that entry
    /// existed, and all later ones. Returns all segments if there is no such one.
    fn segments_from(&self, first: u64) -> Result<VecDeque<PathBuf>, Error> {
        let listing = Listing::read(&*self.disk, &self.dir)?;
        let mut segments = VecDeque::new();
        for (_, path) in listing.segments.into_iter().rev() {
            let next_index = SegmentFile::open(&*self.disk, &path)?.next_index();
            segments.push_front(path);
            if next_index <= first {
                break;
            }
        }
        Ok(segments)
    }

    /// Reads entries of the first run, up to index `last` and about `bytes_max`, but at least one. Removes them from
    /// `runs`, and notes in `read_until` where the next search may resume.
    fn read_run(&mut self, last: u64, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let Some(run) = self.runs.front_mut() else {
            return Ok(entries);
        };
        let mut segment = SegmentFile::open(&*self.disk, &run.path)?;
        let mut bytes = 0;
        while run.first <= last.min(run.last) && (entries.is_empty() || bytes < bytes_max) {
            let entry = segment.read_entry(&mut run.position, run.first)?;
            run.first += 1;
            bytes += entry.data.len();
            entries.push(entry);
        }
        self.read_until = Some((run.first, run.position));
        self.runs.pop_front_if(|run| run.first > run.last);
        Ok(entries)
    }

    /// Returns true if the error concerns a segment that the writer has released, so that its file no longer exists.
    fn is_released(&self, error: &Error) -> bool {
        let path = match error {
            Error::Io { path, .. } | Error::NotALog { path } => path,
            Error::Corrupt(corruption) => &corruption.path,
            _ => return false,
        };
        let opened = self.disk.open(path, quorate_disk::OpenMode::Read);
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }
}

/// Search for the last versions of the entries from `first` to `committed`.
struct Search<'a> {
    dir: &'a Path,
    first: u64,
    committed: LastCommitted,
    /// **Invariant:** empty, or from `first` on without a gap.
    runs: VecDeque<Run>,
}

impl Search<'_> {
    /// Returns the index of the first entry that was not found yet.
    fn next(&self) -> u64 {
        self.runs.back().map_or(self.first, |run| run.last + 1)
    }

    /// Adds the entries of a segment from `position` on to `runs`, and checks its snapshot marks. Records beyond the
    /// committed index are skipped. Returns the position after the last valid record.
    fn scan(
        &mut self,
        segment: &mut SegmentFile,
        mut position: Position,
    ) -> Result<Position, Error> {
        while let Some(header) = segment.header_at(position)? {
            match header.record_type {
                _ if header.index > self.committed.index => {}
                RecordType::Entry => self.add_entry(segment.path(), position, &header),
                RecordType::Snapshot => self.check_mark(&header)?,
                RecordType::HardState => {}
            }
            position = position.after(&header);
        }
        Ok(position)
    }

    /// Adds an entry, which replaces the one at the same index and all later ones. It extends the last run if it can.
    /// An entry before `first`, or after a gap, only replaces others, and is not added itself.
    fn add_entry(&mut self, path: &Path, position: Position, header: &RecordHeader) {
        let index = header.index;
        let term = header.term;
        if let Some(run) = self.runs.back_mut()
            && index == run.last + 1
            && term == run.term
            && position.sequence == run.position.sequence
        {
            run.last = index;
            return;
        }
        // The entries from `index` on are overwritten.
        self.drop_from(index);
        if index == self.next() {
            self.runs.push_back(Run {
                path: path.to_owned(),
                position,
                first: index,
                last: index,
                term,
            });
        }
    }

    /// Fails if a snapshot mark at or after `first` matches no entry that was found. Such a snapshot came from the
    /// leader and has replaced the log, so the entries before it may never have been committed.
    fn check_mark(&self, mark: &RecordHeader) -> Result<(), Error> {
        if mark.index < self.first || self.has(mark.index, mark.term) {
            return Ok(());
        }
        Err(missing(self.dir, self.first, mark.index))
    }

    /// Drops the entries after `commit`, and returns true, if the entry at that index has been found. `commit` is the commit index
    /// at the end of the scanned records.
    fn end_at_commit(&mut self, commit: u64) -> bool {
        let is_found = (self.first..self.next()).contains(&commit);
        if is_found {
            self.drop_from(commit + 1);
        }
        is_found
    }

    fn drop_from(&mut self, index: u64) {
        while self.runs.pop_back_if(|run| run.first >= index).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.last = run.last.min(index - 1);
        }
    }

    fn has(&self, index: u64, term: u64) -> bool {
        let has_entry = |run: &Run| run.term == term && (run.first..=run.last).contains(&index);
        self.runs.iter().any(has_entry)
    }

    /// Returns the runs, if they lead up to the committed entry. Otherwise fails with `Corrupt` if some entries were
    /// found, and with `MissingEntries` if none were. `end` is the path and the end of the last segment, for the error.
    fn finish(self, end: Option<(PathBuf, Position)>) -> Result<VecDeque<Run>, Error> {
        let LastCommitted { index, term } = self.committed;
        if self.has(index, term) {
            return Ok(self.runs);
        }
        match end {
            Some((path, end)) if !self.runs.is_empty() => {
                let what = "WAL ends before a committed entry";
                let next = self.next();
                Err(end.corrupt(&path, next, what, index, next - 1))
            }
            _ => Err(missing(self.dir, self.first, index)),
        }
    }
}

fn missing(dir: &Path, first_index: u64, last_index: u64) -> Error {
    Error::MissingEntries {
        dir: dir.to_owned(),
        first_index,
        last_index,
    }
}
