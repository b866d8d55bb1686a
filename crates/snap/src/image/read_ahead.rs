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
            // The part that the last read has is not read again.
            let mut bytes = Vec::with_capacity(length(end - offset));
            if (self.start..self.end).contains(&offset) {
                bytes.extend_from_slice(&self.bytes.slice(length(offset - self.start)..));
            }
            let known = bytes.len();
            bytes.resize(length(end - offset), 0);
            let (_, unknown) = bytes.split_at_mut(known);
            source.read_into(unknown, offset + known as u64)?;
            *self = Self {
                start: offset,
                end,
                bytes: bytes.into(),
            };
        }
        let position = length(offset - self.start);
        Ok(self.bytes.slice(position..position + length(len)))
    }
}

fn length(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a run of pages fits in memory")
}
