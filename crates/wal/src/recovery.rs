//! Opens a log: reads the segments that have entries after the snapshot mark, checks them and repairs the end.

use crate::blocks::Blocks;
use crate::fields::{Fields, all_zero, file_len, memory_len, used_len};
use crate::io_context::io_context;
use crate::log_extent::{LogExtent, Truncation};
use crate::record::{self, Damage, HEADER_BYTES, ParsedRecord, Record, RecordType};
use crate::segment::{is_temporary, parse_segment_name};
use crate::segment_header::{
    FORMAT_VERSION, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentHeaderError,
};
use crate::{Corruption, Entry, Error, HardState, Identity, Recovered, SnapshotMark, TornTail};
use bytes::Bytes;
use quorate_disk::{Disk, File, Mapped, OpenMode, is_unreadable, read_exact_at};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Files of a directory that belong to the log.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Sequence numbers and paths of the segments, in order.
    pub(crate) segments: Vec<(u64, PathBuf)>,
    /// Temporary files that never became segments.
    pub(crate) temporary: Vec<PathBuf>,
}

impl Listing {
    /// Lists a directory. A missing directory counts as empty.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Listing, Error> {
        let names = match disk.read_dir(dir) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(io_context("list", dir)(error)),
        };
        let mut listing = Listing::default();
        for name in names {
            if let Some(sequence) = parse_segment_name(&name) {
                listing.segments.push((sequence, dir.join(name)));
            } else if is_temporary(&name) {
                listing.temporary.push(dir.join(name));
            }
        }
        listing.segments.sort();
        Ok(listing)
    }

    /// Removes the temporary files.
    pub(crate) fn remove_temporary(&self, disk: &dyn Disk) -> Result<(), Error> {
        for path in &self.temporary {
            disk.remove_file(path).map_err(io_context("remove", path))?;
        }
        Ok(())
    }
}

/// Segment that is being read.
struct Segment {
    path: PathBuf,
    header: SegmentHeader,
    header_crc: u32,
    /// The content, with zeros for the unreadable blocks. Checksums show whether a record has lost anything by that.
    bytes: Mapped,
    /// Positions of the unreadable blocks, in order.
    unreadable: Vec<Range<usize>>,
}

impl Segment {
    /// Returns the position of the first unreadable block that ends after `offset`.
    fn next_unreadable(&self, offset: u64) -> Option<u64> {
        let mut blocks = self.unreadable.iter();
        let block = blocks.find(|block| file_len(block.end) > offset)?;
        Some(file_len(block.start))
    }
}

/// Location of an entry that is part of the log read so far.
struct EntryLocation {
    segment: usize,
    term: u64,
    index: u64,
    kind: u8,
    payload: Range<usize>,
}

/// State from which the writer continues.
pub(crate) struct Opened {
    pub(crate) recovered: Recovered,
    pub(crate) extent: LogExtent,
    /// Sequence number, path and highest entry index of each segment, in order. The last segment is the active one.
    pub(crate) segments: Vec<(u64, PathBuf, u64)>,
    pub(crate) file: Box<dyn File>,
    /// Checksum seed of the active segment.
    pub(crate) seed: u32,
    /// End of the last record in the active segment, and the checksum of that record.
    pub(crate) position: u64,
    pub(crate) chain: u32,
    pub(crate) capacity: u64,
}

/// Result of scanning the records of a segment.
#[derive(Debug, Clone, Copy)]
struct ScanResult {
    /// End of the last complete batch, and the checksum of its last record.
    end: u64,
    chain: u32,
    /// Offset up to which the records prove that the segment was durable.
    durable: u64,
    /// Highest entry index in the segment.
    max_index: u64,
}

/// Reads a log, repairs its end and makes everything that it returns durable. Locks the last segment, and removes
/// temporary files. If `expected` is set, the log must belong to that member.
pub(crate) fn open(
    disk: &dyn Disk,
    dir: &Path,
    expected: Option<Identity>,
) -> Result<Opened, Error> {
    let listing = Listing::read(disk, dir)?;
    let Some((_, last_path)) = listing.segments.last() else {
        return Err(Error::NotFound {
            dir: dir.to_owned(),
        });
    };
    let opened = disk.open_direct(last_path, OpenMode::ReadWrite);
    let file = opened.map_err(io_context("open", last_path))?;
    if !file.try_lock().map_err(io_context("lock", last_path))? {
        return Err(Error::InUse {
            path: last_path.clone(),
        });
    }
    let mut headers = read_segment_headers(disk, dir, &listing, expected)?;
    let covered_count = count_covered(&headers);
    let successors = headers.iter().skip(1).take(covered_count);
    let last_indexes = successors.map(|(_, header, _)| header.next_index.saturating_sub(1));
    let mut max_indexes = Vec::from_iter(last_indexes);
    let segments = map_segments(disk, headers.split_off(covered_count))?;
    let mut reader = Reader::new(&segments);
    let scans = reader.read_all(dir)?;
    let (mut recovered, extent) = reader.finish(dir)?;
    max_indexes.extend(scans.iter().map(|scan| scan.max_index));
    let mut segment_summaries = Vec::with_capacity(max_indexes.len());
    for ((sequence, path), max_index) in listing.segments.iter().zip(max_indexes) {
        segment_summaries.push((*sequence, path.clone(), max_index));
    }
    let closed_segments = listing.segments.iter().skip(covered_count).rev().skip(1);
    for (_, path) in closed_segments {
        sync_closed_segment(disk, path)?;
    }
    let (Some(active), Some(active_scan)) = (segments.into_iter().next_back(), scans.last()) else {
        return Err(Error::NotFound {
            dir: dir.to_owned(),
        });
    };
    let seed = active.header.seed();
    let capacity = match active.next_unreadable(active_scan.end) {
        // The log continues in a new segment before it reaches an unreadable block.
        Some(block_start) => block_start.max(active_scan.end),
        None => file_len(active.bytes.len()),
    };
    // Nothing on disk has been changed up to here, so a log that fails a check stays as it was.
    recovered.torn_tail = repair(disk, dir, &*file, active, *active_scan)?;
    listing.remove_temporary(disk)?;
    Ok(Opened {
        recovered,
        extent,
        segments: segment_summaries,
        file,
        seed,
        position: active_scan.end,
        chain: active_scan.chain,
        capacity,
    })
}

/// Returns the number of oldest segments that a snapshot covers. They are kept only for readers, and may be as large as the database.
///
/// The segment with the mark's own entry does not count: if the mark contradicts that entry, the later ones are void.
fn count_covered(headers: &[(PathBuf, SegmentHeader, u32)]) -> usize {
    let mark = headers.last().map_or(0, |(_, last, _)| last.snapshot.index);
    let begins_before_mark = |(_, header, _): &(_, SegmentHeader, _)| header.next_index <= mark;
    headers.iter().rposition(begins_before_mark).unwrap_or(0)
}

/// Reads and checks all segment headers, and returns each with its path and checksum. This happens before any record is
/// read and before anything is changed.
fn read_segment_headers(
    disk: &dyn Disk,
    dir: &Path,
    listing: &Listing,
    expected: Option<Identity>,
) -> Result<Vec<(PathBuf, SegmentHeader, u32)>, Error> {
    let mut headers: Vec<(PathBuf, SegmentHeader, u32)> = Vec::new();
    let mut identity = expected;
    let mut next_sequence = None;
    for (sequence, path) in &listing.segments {
        let (header, crc) = read_segment_header(disk, path)?;
        // Without an expected identity, all segments must have that of the first one.
        let expected = *identity.get_or_insert(header.identity);
        if header.identity != expected {
            return Err(Error::ForeignIdentity {
                path: path.clone(),
                expected,
                found: header.identity,
            });
        }
        if header.sequence != *sequence {
            return Err(corrupt(
                path,
                0,
                header.next_index,
                "sequence number does not match the file name",
                *sequence,
                header.sequence,
            ));
        }
        if let Some(missing) = next_sequence
            && missing != *sequence
        {
            return Err(Error::MissingSegment {
                dir: dir.to_owned(),
                sequence: missing,
            });
        }
        next_sequence = sequence.checked_add(1);
        headers.push((path.clone(), header, crc));
    }
    Ok(headers)
}

/// Returns the header of a segment file and the header's checksum.
fn read_segment_header(disk: &dyn Disk, path: &Path) -> Result<(SegmentHeader, u32), Error> {
    let file = disk
        .open(path, OpenMode::Read)
        .map_err(io_context("open", path))?;
    match read_header_of(&*file, path) {
        Err(Error::Io { source, .. }) if is_unreadable(&source) => {}
        read => return read,
    }
    // The read is retried with direct I/O. The failure may have been transient, or that of a neighbouring block in the page cache.
    let file = disk.open_direct(path, OpenMode::Read);
    let file = file.map_err(io_context("open", path))?;
    match read_header_of(&*file, path) {
        Err(Error::Io { source, .. }) if is_unreadable(&source) => Err(unreadable(path, 0, 0)),
        read => read,
    }
}

/// Does the same as [`read_segment_header`], for a file that is open.
pub(crate) fn read_header_of(file: &dyn File, path: &Path) -> Result<(SegmentHeader, u32), Error> {
    let mut bytes = vec![0; memory_len(SEGMENT_HEADER_BYTES)];
    match read_exact_at(file, &mut bytes, 0) {
        Ok(()) => {}
        // A file that is too short for a segment header counts as damaged, like one with a bad header.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => bytes.clear(),
        Err(error) => return Err(io_context("read", path)(error)),
    }
    SegmentHeader::decode(&bytes).map_err(|error| match error {
        SegmentHeaderError::NotOurs => Error::NotALog {
            path: path.to_owned(),
        },
        SegmentHeaderError::Newer(found) => Error::NewerFormat {
            path: path.to_owned(),
            found,
            supported: FORMAT_VERSION,
        },
        SegmentHeaderError::Damaged { expected, found } => {
            let expected = u64::from(expected);
            let found = u64::from(found);
            corrupt(path, 0, 0, "segment head checksum", expected, found)
        }
    })
}

/// Maps the segments into memory. A segment that cannot be mapped is copied instead, with zeros for its unreadable blocks.
fn map_segments(
    disk: &dyn Disk,
    headers: Vec<(PathBuf, SegmentHeader, u32)>,
) -> Result<Vec<Segment>, Error> {
    let mut segments = Vec::with_capacity(headers.len());
    for (path, header, header_crc) in headers {
        let opened = disk.open(&path, OpenMode::Read);
        let file = opened.map_err(io_context("open", &path))?;
        let mut unreadable = Vec::new();
        let bytes = match file.map() {
            Ok(bytes) => bytes,
            // A copy would need even more memory.
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                return Err(io_context("map", &path)(error));
            }
            Err(_) => {
                let blocks = Blocks::read(disk, &path)?;
                unreadable = blocks.unreadable;
                Mapped::from_bytes(blocks.bytes)
            }
        };
        segments.push(Segment {
            path,
            header,
            header_crc,
            bytes,
            unreadable,
        });
    }
    Ok(segments)
}

/// Reads the records of all segments in order.
struct Reader<'a> {
    segments: &'a [Segment],
    extent: LogExtent,
    entries: Vec<EntryLocation>,
    hard_state: HardState,
    identity: Identity,
}

impl<'a> Reader<'a> {
    /// Creates a reader with the state that the header of the first segment records.
    fn new(segments: &'a [Segment]) -> Reader<'a> {
        let header = segments.first().map(|segment| &segment.header);
        let mark = header.map(|header| header.snapshot).unwrap_or_default();
        let next_index = header.map_or(1, |header| header.next_index);
        let no_identity = Identity {
            cluster_id: 0,
            member_id: 0,
        };
        Reader {
            segments,
            extent: LogExtent::new(mark, next_index),
            entries: Vec::new(),
            hard_state: header.map(|header| header.hard_state).unwrap_or_default(),
            identity: header.map_or(no_identity, |header| header.identity),
        }
    }

    /// Reads the records of all segments, and returns where each segment ends. Fails if committed entries are missing.
    fn read_all(&mut self, dir: &Path) -> Result<Vec<ScanResult>, Error> {
        let mut scans = Vec::with_capacity(self.segments.len());
        for (number, segment) in self.segments.iter().enumerate() {
            let end = match self.segments.get(number + 1) {
                Some(next) => self.read_closed(number, segment, &next.header)?,
                None => self.read_active(number, segment)?,
            };
            scans.push(end);
        }
        if self.hard_state.commit >= self.extent.next() {
            return Err(Error::MissingEntries {
                dir: dir.to_owned(),
                first_index: self.extent.next(),
                last_index: self.hard_state.commit,
            });
        }
        Ok(scans)
    }

    /// Reads a segment that is not the last one, and fails unless it ends exactly as `next_header` says. It was completely
    /// durable before the next segment got its name.
    fn read_closed(
        &mut self,
        number: usize,
        segment: &Segment,
        next_header: &SegmentHeader,
    ) -> Result<ScanResult, Error> {
        let mut scanner = SegmentScanner::new(segment);
        while scanner.position < next_header.previous_end {
            match self.peek(&scanner)? {
                ParsedRecord::Record(record) => {
                    self.add_record(number, segment, &mut scanner, record)?
                }
                ParsedRecord::Damaged(damage) => return Err(self.damaged(&scanner, damage)),
                ParsedRecord::Empty | ParsedRecord::Torn => {
                    return Err(self.corrupt(
                        &scanner,
                        "segment ends too early",
                        next_header.previous_end,
                        scanner.position,
                    ));
                }
            }
        }
        let scan = scanner.last_complete;
        if scan.end != next_header.previous_end || scan.chain != next_header.previous_chain {
            return Err(self.corrupt(
                &scanner,
                "segment end does not match the next one",
                u64::from(next_header.previous_chain),
                u64::from(scan.chain),
            ));
        }
        Ok(scan)
    }

    /// Reads the last segment up to its last complete batch; a torn write may follow. Fails if a record is damaged, or if a
    /// later record proves that the missing bytes were durable.
    fn read_active(&mut self, number: usize, segment: &Segment) -> Result<ScanResult, Error> {
        let mut scanner = SegmentScanner::new(segment);
        loop {
            match self.peek(&scanner)? {
                ParsedRecord::Record(record) => {
                    self.add_record(number, segment, &mut scanner, record)?
                }
                ParsedRecord::Damaged(damage) => return Err(self.damaged(&scanner, damage)),
                ParsedRecord::Empty | ParsedRecord::Torn => break,
            }
        }
        // All bytes that were durable once must still exist. If a later record proves that more bytes were durable, this end is
        // damage.
        let used = used_len(&segment.bytes);
        let bytes = segment.bytes.get(..used).unwrap_or_default();
        let end = scanner.last_complete;
        if let Some(proof) =
            record::find_durability_proof(bytes, scanner.position, scanner.seed, end.end)
        {
            let what = "synced bytes are missing before a valid record";
            return Err(self.corrupt(&scanner, what, proof.synced_to, end.end));
        }
        Ok(end)
    }

    /// Parses the next record. Unreadable blocks read as zeros, so they could look like the end of the log or a torn
    /// write. If one follows, this fails unless it finds an intact record, or zeros in place of a header that is itself
    /// readable.
    fn peek(&self, scanner: &SegmentScanner<'_>) -> Result<ParsedRecord, Error> {
        let parsed = scanner.peek();
        let Some(block_start) = scanner.segment.next_unreadable(scanner.position) else {
            return Ok(parsed);
        };
        match parsed {
            ParsedRecord::Record(_) => Ok(parsed),
            ParsedRecord::Empty if scanner.position + HEADER_BYTES <= block_start => Ok(parsed),
            _ => Err(unreadable(
                &scanner.segment.path,
                block_start,
                self.extent.next(),
            )),
        }
    }

    /// Adds a record of segment `number` to the scanner's open batch, and applies the batch if this is its last record.
    /// So a batch that a crash has cut short has no effect.
    fn add_record(
        &mut self,
        number: usize,
        segment: &Segment,
        scanner: &mut SegmentScanner<'_>,
        record: Record,
    ) -> Result<(), Error> {
        let ends_batch = record.header.last_of_batch;
        scanner.advance(&record);
        scanner.batch.push(record);
        if !ends_batch {
            return Ok(());
        }
        for record in std::mem::take(&mut scanner.batch) {
            let index = record.header.index;
            if let Err((what, expected, found)) = self.apply(number, segment, record, scanner) {
                let offset = scanner.last_complete.end;
                return Err(corrupt(&segment.path, offset, index, what, expected, found));
            }
        }
        scanner.complete_batch();
        Ok(())
    }

    /// Applies a record of segment `number` to the recovered entries, hard state and snapshot mark. An error has a
    /// description, the expected value and the found one.
    fn apply(
        &mut self,
        number: usize,
        segment: &Segment,
        record: Record,
        scanner: &mut SegmentScanner<'_>,
    ) -> Result<(), (&'static str, u64, u64)> {
        let header = record.header;
        let effect = match header.record_type {
            RecordType::HardState => {
                let payload = segment.bytes.get(record.payload).unwrap_or_default();
                let vote = Fields(payload).u64();
                self.hard_state = HardState {
                    term: header.term,
                    vote: vote.ok_or(("hard state is too short", 8, file_len(payload.len())))?,
                    commit: header.index,
                };
                return Ok(());
            }
            RecordType::Snapshot => self.extent.set_mark(SnapshotMark {
                index: header.index,
                term: header.term,
            }),
            RecordType::Entry => self.extent.push(header.index, header.term),
        };
        // `extent` has decided which of the entries so far the record replaces or covers. `entries` must follow it.
        match effect.map_err(|error| (error.what, error.bound, error.found))? {
            Truncation::KeepFront(count) => self.entries.truncate(memory_len(count)),
            Truncation::DropFront(count) => {
                let count = memory_len(count).min(self.entries.len());
                self.entries.drain(..count);
            }
        }
        if header.record_type == RecordType::Entry {
            scanner.max_index = scanner.max_index.max(header.index);
            self.entries.push(EntryLocation {
                segment: number,
                term: header.term,
                index: header.index,
                kind: header.kind,
                payload: record.payload,
            });
        }
        Ok(())
    }

    /// Returns the recovered log, with its entries copied out of the mapped files, and its index range. Fails if
    /// entries are missing after the snapshot mark.
    fn finish(self, dir: &Path) -> Result<(Recovered, LogExtent), Error> {
        let mark = self.extent.mark();
        if self.extent.first() != mark.index.saturating_add(1) {
            return Err(Error::MissingEntries {
                dir: dir.to_owned(),
                first_index: mark.index.saturating_add(1),
                last_index: self.extent.first().saturating_sub(1),
            });
        }
        let entries = self.entries.into_iter().map(|location| {
            let segment = self.segments.get(location.segment);
            let payload = segment.and_then(|segment| segment.bytes.get(location.payload));
            Entry {
                term: location.term,
                index: location.index,
                kind: location.kind,
                data: Bytes::copy_from_slice(payload.unwrap_or_default()),
            }
        });
        let recovered = Recovered {
            identity: self.identity,
            hard_state: self.hard_state,
            snapshot: Some(mark).filter(|mark| *mark != SnapshotMark::default()),
            entries: entries.collect(),
            torn_tail: None,
        };
        Ok((recovered, self.extent))
    }

    /// Returns the error for a damaged record at the scanner's position.
    fn damaged(&self, scanner: &SegmentScanner<'_>, damage: Damage) -> Error {
        let index = damage.index.unwrap_or(self.extent.next());
        let Damage {
            what,
            expected,
            found,
            ..
        } = damage;
        corrupt(
            &scanner.segment.path,
            scanner.position,
            index,
            what,
            expected,
            found,
        )
    }

    /// Returns a corruption error for the scanner's position and the index of the next entry.
    fn corrupt(
        &self,
        scanner: &SegmentScanner<'_>,
        what: &'static str,
        expected: u64,
        found: u64,
    ) -> Error {
        let index = self.extent.next();
        corrupt(
            &scanner.segment.path,
            scanner.position,
            index,
            what,
            expected,
            found,
        )
    }
}

/// Scanner over the records of one segment.
struct SegmentScanner<'a> {
    segment: &'a Segment,
    seed: u32,
    /// Offset of the next record, and the checksum of the record before it.
    position: u64,
    chain: u32,
    max_index: u64,
    durable: u64,
    last_complete: ScanResult,
    /// Records of the incomplete batch.
    batch: Vec<Record>,
    end: u64,
}

impl<'a> SegmentScanner<'a> {
    fn new(segment: &'a Segment) -> SegmentScanner<'a> {
        SegmentScanner {
            segment,
            seed: segment.header.seed(),
            position: record::next_header_offset(SEGMENT_HEADER_BYTES),
            chain: segment.header_crc,
            max_index: 0,
            durable: SEGMENT_HEADER_BYTES,
            last_complete: ScanResult {
                end: SEGMENT_HEADER_BYTES,
                chain: segment.header_crc,
                durable: SEGMENT_HEADER_BYTES,
                max_index: 0,
            },
            batch: Vec::new(),
            end: SEGMENT_HEADER_BYTES,
        }
    }

    /// Parses the record at the current position, without moving past it.
    fn peek(&self) -> ParsedRecord {
        record::read(&self.segment.bytes, self.position, self.seed, self.chain)
    }

    /// Moves past a record that `peek` has returned.
    fn advance(&mut self, record: &Record) {
        self.end = record.end;
        self.position = record::next_header_offset(record.end);
        self.chain = record.header.crc;
        self.durable = self.durable.max(record.header.synced_to);
    }

    /// Records the current position as the end of the last complete batch.
    fn complete_batch(&mut self) {
        self.last_complete = ScanResult {
            end: self.end,
            chain: self.chain,
            durable: self.durable,
            max_index: self.max_index,
        };
    }
}

/// Syncs a closed segment. It was durable when it was closed, but the file may be a copy of it that was never synced.
fn sync_closed_segment(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    let file = disk.open(path, OpenMode::Read);
    let file = file.map_err(io_context("open", path))?;
    file.sync_data().map_err(io_context("sync", path))
}

/// Overwrites the bytes after the last complete batch with zeros and makes everything before them durable. Returns the
/// overwritten range, if there is one.
///
/// All data that opening returns must survive the next power loss, whatever the previous process left in the page cache. After a
/// failed sync, the cache can hold bytes that are readable but will never be written to disk. So this function rewrites all bytes
/// that no record proves durable. It syncs the directory for the same reason.
fn repair(
    disk: &dyn Disk,
    dir: &Path,
    file: &dyn File,
    segment: Segment,
    end: ScanResult,
) -> Result<Option<TornTail>, Error> {
    let bytes = &segment.bytes;
    let from = memory_len(end.durable);
    let stop = memory_len(end.end);
    let unproven = bytes.get(from..stop).unwrap_or_default().to_vec();
    let tail = bytes.get(stop..).unwrap_or_default();
    let torn_len = used_len(tail);
    let path = segment.path.clone();
    // The file must not be written while it is mapped.
    drop(segment);
    if !all_zero(&unproven) {
        file.write_all_at(&unproven, end.durable)
            .map_err(io_context("rewrite the end of", &path))?;
    }
    if torn_len > 0 {
        file.write_all_at(&vec![0; torn_len], end.end)
            .map_err(io_context("cut the torn tail of", &path))?;
    }
    file.sync_data().map_err(io_context("sync", &path))?;
    disk.sync_dir(dir).map_err(io_context("sync", dir))?;
    Ok((torn_len > 0).then_some(TornTail {
        path,
        offset: end.end,
        bytes: file_len(torn_len),
    }))
}

/// Returns the error for a block that the disk cannot read.
fn unreadable(path: &Path, offset: u64, index: u64) -> Error {
    let what = "the disk cannot read this block (input/output error)";
    corrupt(path, offset, index, what, 0, 0)
}

pub(crate) fn corrupt(
    path: &Path,
    offset: u64,
    index: u64,
    what: &'static str,
    expected: u64,
    found: u64,
) -> Error {
    Error::Corrupt(Box::new(Corruption {
        path: path.to_owned(),
        offset,
        index,
        what,
        expected,
        found,
    }))
}
