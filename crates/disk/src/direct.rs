//! Files written with direct I/O (`O_DIRECT`), without the page cache.
//!
//! The WAL uses it, because writing through the page cache costs extra memory and a writeback.

use crate::error_hints::explain_write;
use crate::locks::read_despite_lock;
use crate::real::RealFile;
use crate::{File, Mapped, system};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

/// Alignment of all positions, lengths and memory addresses in direct I/O, in bytes: one page, which suits all devices.
pub(crate) const BLOCK_BYTES: u64 = 4096;
const BLOCK_LEN: usize = 4096;
/// Largest size of a file's buffer, in bytes. The buffer is kept between writes, since fresh memory costs more than the copy.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// Initial size of a file's buffer, in bytes.
const BUFFER_BYTES_MIN: usize = 64 << 10;

/// A file that is written, and read unless it is mapped, with direct I/O.
///
/// A write through the page cache costs a page of memory, a copy and the write-back of the page. Direct I/O costs only the copy
/// into aligned memory. The device accepts only whole blocks. So a write that begins or ends inside a block also writes the rest
/// of that block: the block in which the last write ended is still in the buffer, others are read first.
#[derive(Debug)]
pub(crate) struct DirectFile {
    file: RealFile,
    buffer: Mutex<AlignedBuffer>,
    /// True until a transfer of this handle is rejected. A reader of a locked file may turn direct I/O off earlier.
    is_direct: AtomicBool,
}

/// Page-aligned buffer for one transfer.
#[derive(Debug, Default)]
struct AlignedBuffer {
    memory: Vec<u8>,
    /// Position in `memory` of the first block; its address is a multiple of [`BLOCK_BYTES`].
    start: usize,
    len: usize,
    /// Position in the file of the block that the first block of the buffer is a copy of.
    cached_block: Option<u64>,
}

impl AlignedBuffer {
    /// Grows the buffer to `bytes`, or to [`BUFFER_BYTES_MAX`] if that is less. Keeps the cached block.
    fn reserve(&mut self, bytes: usize) {
        let wanted = bytes.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        if self.len >= wanted {
            return;
        }
        let len = wanted.next_power_of_two();
        // One extra block leaves room to begin at an aligned address.
        let mut memory = vec![0; len + BLOCK_LEN];
        let start = memory.as_ptr().align_offset(BLOCK_LEN).min(BLOCK_LEN);
        if self.cached_block.is_some() {
            memory[start..start + BLOCK_LEN].copy_from_slice(self.block(0));
        }
        self.memory = memory;
        self.start = start;
        self.len = len;
    }

    fn bytes(&self, range: Range<usize>) -> &[u8] {
        &self.memory[self.start..][range]
    }

    fn bytes_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        &mut self.memory[self.start..][range]
    }

    /// Returns the block that begins at this byte of the buffer.
    fn block(&self, at: usize) -> &[u8] {
        self.bytes(at..at + BLOCK_LEN)
    }
}

impl DirectFile {
    /// Wraps a file that has direct I/O enabled.
    pub(crate) fn new(file: RealFile) -> DirectFile {
        DirectFile {
            file,
            buffer: Mutex::default(),
            is_direct: AtomicBool::new(true),
        }
    }

    /// Writes `bufs` at any offset as whole blocks, through the aligned buffer. The bytes around them keep their
    /// content: a partly written first or last block is read from the file first, unless the buffer still has it.
    fn write(&self, buffer: &mut AlignedBuffer, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        let total: usize = bufs.iter().map(|buf| buf.len()).sum();
        let end = end_position(offset, total)?;
        if total == 0 {
            return Ok(());
        }
        let block_offset = offset_in_block(offset);
        buffer.reserve(block_offset.saturating_add(total));
        // The first `filled` bytes of the buffer wait to be written at `position` in the file.
        let mut position = offset - offset % BLOCK_BYTES;
        let mut filled = block_offset;
        // True if the first block of the buffer also holds the file's bytes after the written ones.
        let mut first_is_complete = block_offset > 0;
        if first_is_complete && buffer.cached_block != Some(position) {
            self.read_block(buffer, 0, position)?;
        }
        // The buffer is about to be overwritten. `write_tail` caches the new last block.
        buffer.cached_block = None;
        for buf in bufs {
            let mut remaining = *buf;
            if filled == 0 && is_aligned(remaining) {
                // The device accepts aligned memory as it is, such as the zeros of a new file, so it is not copied.
                let blocks_len = remaining.len() - remaining.len() % BLOCK_LEN;
                self.write_blocks(&remaining[..blocks_len], position)?;
                position = end_position(position, blocks_len)?;
                remaining = &remaining[blocks_len..];
            }
            while !remaining.is_empty() {
                let count = remaining.len().min(buffer.len - filled);
                let target = buffer.bytes_mut(filled..filled + count);
                target.copy_from_slice(&remaining[..count]);
                filled += count;
                remaining = &remaining[count..];
                if filled == buffer.len {
                    self.write_blocks(buffer.bytes(0..filled), position)?;
                    position = end_position(position, filled)?;
                    filled = 0;
                    first_is_complete = false;
                }
            }
        }
        if filled > 0 {
            self.write_tail(buffer, position, filled, first_is_complete, end)?;
        }
        Ok(())
    }

    /// Writes the first `filled` bytes of the buffer at `position` in the file, padded to whole blocks with the file's
    /// own bytes, and caches the last block for a write that continues there.
    ///
    /// `end` is the position after the data. `first_is_complete` means that the buffer's first block already has the padding.
    fn write_tail(
        &self,
        buffer: &mut AlignedBuffer,
        position: u64,
        filled: usize,
        first_is_complete: bool,
        end: u64,
    ) -> io::Result<()> {
        let padded_len = filled.next_multiple_of(BLOCK_LEN);
        let last_block = padded_len - BLOCK_LEN;
        let last_block_position = end_position(position, last_block)?;
        let needs_padding = filled < padded_len;
        let old_file_len = if needs_padding {
            Some(self.file.len()?)
        } else {
            None
        };
        let has_padding = last_block == 0 && first_is_complete;
        if needs_padding && !has_padding {
            // Read the last block from the file, and put the new bytes back over its beginning.
            let new_bytes = buffer.bytes(last_block..filled).to_vec();
            self.read_block(buffer, last_block, last_block_position)?;
            buffer
                .bytes_mut(last_block..filled)
                .copy_from_slice(&new_bytes);
        }
        self.write_blocks(buffer.bytes(0..padded_len), position)?;
        let padded_end = end_position(position, padded_len)?;
        if let Some(old_file_len) = old_file_len
            && old_file_len < padded_end
        {
            // Only whole blocks can be written, but the padding must not extend the file.
            self.file.set_len(old_file_len.max(end))?;
        }
        buffer.bytes_mut(0..padded_len).copy_within(last_block.., 0);
        buffer.cached_block = Some(last_block_position);
        Ok(())
    }

    /// Reads the file's block at `position` into the buffer at offset `to`. Bytes after the end of the file are zeros.
    fn read_block(&self, buffer: &mut AlignedBuffer, to: usize, position: u64) -> io::Result<()> {
        let block = buffer.bytes_mut(to..to + BLOCK_LEN);
        let count = self.read_blocks(block, position)?;
        block[count..].fill(0);
        Ok(())
    }

    /// Reads from `position` on until `into` is full or the file ends. Returns the number of bytes read. Turns direct
    /// I/O off and continues if the system rejects it.
    fn read_blocks(&self, into: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < into.len() {
            let at = end_position(position, filled)?;
            let rest = &mut into[filled..];
            match read_despite_lock(&self.file.0, |file| file.read_at(rest, at)) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The last block of a file may be partial. The next position is then not aligned, and the system rejects a read
                // there.
                Err(error) if filled > 0 && is_rejected(&error) => break,
                Err(error) if is_rejected(&error) => self.disable_direct_io()?,
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    /// Writes whole blocks from aligned memory at `position`. Turns direct I/O off and continues if the system rejects it.
    fn write_blocks(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            let at = end_position(position, done)?;
            match self.file.0.write_at(&bytes[done..], at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if is_rejected(&error) => self.disable_direct_io()?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Turns direct I/O off for this file, so that a transfer that was rejected for its alignment can be repeated. Fails if it
    /// has done so before.
    fn disable_direct_io(&self) -> io::Result<()> {
        match self.is_direct.swap(false, Ordering::Relaxed) {
            true => system::set_direct_io(&self.file.0, false),
            // The transfer was rejected for another reason.
            false => Err(io::ErrorKind::InvalidInput.into()),
        }
    }
}

impl File for DirectFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn has_other_names(&self) -> io::Result<bool> {
        self.file.has_other_names()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.buffer.lock().cached_block = None;
        self.file.set_len(len)
    }

    /// Reads through the aligned buffer, so one call returns at most `BUFFER_BYTES_MAX` bytes.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut buffer = self.buffer.lock();
        // The read covers whole blocks. The requested bytes begin at `block_offset` in the buffer.
        let block_offset = offset_in_block(offset);
        let requested_end = block_offset.saturating_add(buf.len());
        buffer.reserve(requested_end.next_multiple_of(BLOCK_LEN));
        buffer.cached_block = None;
        let end = requested_end.min(buffer.len);
        let blocks = buffer.bytes_mut(0..end.next_multiple_of(BLOCK_LEN));
        let read_len = self.read_blocks(blocks, offset - offset % BLOCK_BYTES)?;
        // The file may end within the requested bytes, or even before them.
        let data = buffer.bytes(block_offset.min(read_len)..end.min(read_len));
        buf[..data.len()].copy_from_slice(data);
        Ok(data.len())
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_vectored_at(&[buf], offset)
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        let result = self.write(&mut self.buffer.lock(), bufs, offset);
        result.map_err(|error| explain_write(&self.file.0, error))
    }

    fn block_bytes(&self) -> u64 {
        BLOCK_BYTES
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn map(&self) -> io::Result<Mapped> {
        self.file.map()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}

/// Returns true if the system rejects the alignment of a transfer, or direct I/O as such.
pub(crate) fn is_rejected(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
    )
}

/// Returns true if the bytes start at a block-aligned address and fill at least one block.
fn is_aligned(bytes: &[u8]) -> bool {
    bytes.len() >= BLOCK_LEN && bytes.as_ptr().align_offset(BLOCK_LEN) == 0
}

fn offset_in_block(offset: u64) -> usize {
    usize::try_from(offset % BLOCK_BYTES).unwrap_or(0)
}

/// Returns `offset + len`. Fails if that is not a valid offset in a file.
fn end_position(offset: u64, len: usize) -> io::Result<u64> {
    let len = u64::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let end = offset
        .checked_add(len)
        .filter(|end| *end <= i64::MAX.cast_unsigned());
    end.ok_or_else(|| io::ErrorKind::FileTooLarge.into())
}
