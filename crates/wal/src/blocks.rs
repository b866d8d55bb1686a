//! Reads a segment of which the disk may be unable to deliver some blocks.

use crate::Error;
use crate::fields::{file_len, memory_len};
use crate::io_context::io_context;
use quorate_disk::{Disk, OpenMode, is_unreadable, read_exact_at};
use std::ops::Range;
use std::path::Path;

/// Unit in which a part of a file is readable or not, in bytes.
const BLOCK_BYTES: usize = 4096;
/// Size of the reads while none fails, in bytes.
const PIECE_BYTES: usize = 256 * BLOCK_BYTES;

/// A copy of a file.
pub(crate) struct Blocks {
    /// The content, with zeros for the unreadable blocks.
    pub(crate) bytes: Vec<u8>,
    /// Positions of the unreadable blocks, in order.
    pub(crate) unreadable: Vec<Range<usize>>,
}

impl Blocks {
    /// Reads a file with direct I/O, because the page cache would also fail the neighbours of an unreadable block.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Blocks, Error> {
        let file = disk.open_direct(path, OpenMode::Read);
        let file = file.map_err(io_context("open", path))?;
        let len = file.len().map_err(io_context("read", path))?;
        let mut bytes = vec![0; memory_len(len)];
        let mut unreadable = Vec::new();
        let piece_offsets = (0..).step_by(PIECE_BYTES);
        for (piece, start) in bytes.chunks_mut(PIECE_BYTES).zip(piece_offsets) {
            if read_exact_at(&*file, piece, file_len(start)).is_ok() {
                continue;
            }
            // The piece is read again block by block, to find the unreadable ones.
            let offsets = (start..).step_by(BLOCK_BYTES);
            for (block, at) in piece.chunks_mut(BLOCK_BYTES).zip(offsets) {
                match read_exact_at(&*file, block, file_len(at)) {
                    Err(error) if is_unreadable(&error) => {
                        block.fill(0);
                        unreadable.push(at..at + block.len());
                    }
                    read => read.map_err(io_context("read", path))?,
                }
            }
        }
        Ok(Blocks { bytes, unreadable })
    }
}
