//! A segment that is read while the writer may change it.

use crate::fields::{file_len, memory_len};
use crate::io_context::io_context;
use crate::record::{HEADER_BYTES, RecordHeader, RecordType, next_header_offset, record_end};
use crate::recovery::{corrupt, read_header_of};
use crate::segment_header::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::{Entry, Error};
use bytes::Bytes;
use quorate_disk::{Disk, File, OpenMode};
use std::path::{Path, PathBuf};

/// Least number of bytes that are read at once.
const WINDOW_BYTES: usize = 256 << 10;

/// Place between two records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    /// Number of the segment.
    pub(super) sequence: u64,
    /// End of the record before, and its checksum.
    end: u64,
    chain: u32,
}

impl Position {
    /// Returns the position after the next record, which has this header.
    pub(super) fn after(self, header: &RecordHeader) -> Position {
        Position {
            sequence: self.sequence,
            end: record_end(self.payload_offset() + u64::from(header.payload_len)),
            chain: header.crc,
        }
    }

    /// Returns the error for damage at this position, where the entry `index` was expected.
    pub(super) fn corrupt(
        self,
        path: &Path,
        index: u64,
        what: &'static str,
        expected: u64,
        found: u64,
    ) -> Error {
        corrupt(path, self.header_offset(), index, what, expected, found)
    }

    fn header_offset(self) -> u64 {
        next_header_offset(self.end)
    }

    fn payload_offset(self) -> u64 {
        self.header_offset() + HEADER_BYTES
    }
}

/// An open segment.
///
/// It is not mapped, because the writer may shorten a released file. It is read with direct I/O, as it is written: pages in
/// the cache would slow down the appends, and could be older than the file.
pub(super) struct SegmentFile {
    file: Box<dyn File>,
    path: PathBuf,
    header: SegmentHeader,
    header_crc: u32,
    seed: u32,
    /// The bytes that were read last, and their offset.
    window: Vec<u8>,
    window_offset: u64,
}

impl SegmentFile {
    /// Opens a segment, and checks its header.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<SegmentFile, Error> {
        let opened = disk.open_direct(path, OpenMode::Read);
        let file = opened.map_err(io_context("open", path))?;
        let (header, header_crc) = read_header_of(&*file, path)?;
        Ok(SegmentFile {
            file,
            path: path.to_owned(),
            seed: header.seed(),
            header,
            header_crc,
            window: Vec::new(),
            window_offset: 0,
        })
    }

    pub(super) fn identity(&self) -> crate::Identity {
        self.header.identity
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the index of the next entry at the time when the segment was created.
    pub(super) fn next_index(&self) -> u64 {
        self.header.next_index
    }

    /// Returns the commit index at the time when the segment was created.
    pub(super) fn commit(&self) -> u64 {
        self.header.hard_state.commit
    }

    /// Returns the position before the first record.
    pub(super) fn start(&self) -> Position {
        Position {
            sequence: self.header.sequence,
            end: SEGMENT_HEADER_BYTES,
            chain: self.header_crc,
        }
    }

    /// Fails unless this segment's header says that the previous segment, at `path`, ends at `end`. `index`, the entry
    /// that is expected next, is only used in the error.
    pub(super) fn check_follows(
        &self,
        path: &Path,
        end: Position,
        index: u64,
    ) -> Result<(), Error> {
        let expected_end = self.header.previous_end;
        if end.end == expected_end && end.chain == self.header.previous_chain {
            return Ok(());
        }
        let what = "segment end does not match the next one";
        Err(end.corrupt(path, index, what, expected_end, end.end))
    }

    /// Returns the header of the record after `position`, or `None` if no intact one continues the record before.
    pub(super) fn header_at(&mut self, position: Position) -> Result<Option<RecordHeader>, Error> {
        let seed = self.seed;
        let offset = position.header_offset();
        let bytes = self.bytes_at(offset, memory_len(HEADER_BYTES))?;
        let header = RecordHeader::decode(bytes, seed, offset);
        Ok(header.filter(|header| header.previous_crc == position.chain))
    }

    /// Reads the next entry after `position`, which must be the one at `index`, and moves `position` past it. Hard
    /// states and snapshot marks before it are skipped.
    pub(super) fn read_entry(
        &mut self,
        position: &mut Position,
        index: u64,
    ) -> Result<Entry, Error> {
        let header = loop {
            match self.header_at(*position)? {
                Some(header) if header.record_type != RecordType::Entry => {
                    *position = position.after(&header);
                }
                Some(header) if header.index == index => break header,
                other => {
                    let what = "entry is missing";
                    let found = other.map_or(0, |other| other.index);
                    return Err(position.corrupt(&self.path, index, what, index, found));
                }
            }
        };
        let data = self.read_payload(*position, &header)?;
        *position = position.after(&header);
        Ok(Entry {
            term: header.term,
            index,
            kind: header.kind,
            data,
        })
    }

    /// Reads and checks the payload of the record after `position`.
    pub(super) fn read_payload(
        &mut self,
        position: Position,
        header: &RecordHeader,
    ) -> Result<Bytes, Error> {
        let payload_len = memory_len(header.payload_len.into());
        let data = Bytes::copy_from_slice(self.bytes_at(position.payload_offset(), payload_len)?);
        let crc = crc32fast::hash(&data);
        if crc != header.payload_crc || data.len() != payload_len {
            let what = "record payload checksum";
            let expected = header.payload_crc.into();
            return Err(position.corrupt(&self.path, header.index, what, expected, crc.into()));
        }
        Ok(data)
    }

    /// Returns `len` bytes from `offset` on, or fewer if the file ends before.
    fn bytes_at(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let window_end = self.window_offset + file_len(self.window.len());
        if offset < self.window_offset || offset + file_len(len) > window_end {
            self.read_window(offset, len.max(WINDOW_BYTES))
                .map_err(io_context("read", &self.path))?;
        }
        let start = memory_len(offset - self.window_offset);
        let rest = self.window.get(start..).unwrap_or_default();
        Ok(rest.get(..len).unwrap_or(rest))
    }

    /// Fills the window with `len` bytes from `offset` on, or with the rest of the file if that is shorter.
    fn read_window(&mut self, offset: u64, len: usize) -> std::io::Result<()> {
        let rest_len = memory_len(self.file.len()?.saturating_sub(offset));
        self.window_offset = offset;
        self.window.resize(len.min(rest_len), 0);
        quorate_disk::read_exact_at(&*self.file, &mut self.window, offset)
    }
}
