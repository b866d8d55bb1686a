//! Reads of pages, which become larger as long as the pages follow each other in the file.

use super::reader::Source;
use crate::Error;
use bytes::Bytes;

/// Most bytes that are read ahead. Each row keeps the whole read in memory.
const AHEAD_BYTES_MAX: u64 = 64 << 10;

/// The bytes of the last read.
#[derive(Default)]
pub(super) struct ReadAhead {
    start: u64,
    end: u64,
    bytes: Bytes,
}

impl ReadAhead {
    /// Returns `len` bytes at `offset`. They must lie within the pages of the image.
    pub(super) fn read(&mut self, source: &Source, offset: u64, len: u64) -> Result<Bytes, Error> {
        if offset < self.start || offset + len > self.end {
            // If this read continues the last one, it reads ahead by the size of that one.
            let is_sequential = self.start < offset && offset <= self.end;
            let ahead = if is_sequential {
                AHEAD_BYTES_MAX.min(self.end - self.start)
            } else {
                0
            };
            let end = (offset + len + ahead).min(source.pages() * source.page_bytes());
            *self = Self {
                start: offset,
                end,
                bytes: source.read(offset, end - offset)?.into(),
            };
        }
        let position =
            |offset: u64| usize::try_from(offset - self.start).expect("these bytes are in memory");
        Ok(self.bytes.slice(position(offset)..position(offset + len)))
    }
}
