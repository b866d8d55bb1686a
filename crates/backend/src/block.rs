//! Blocks: the unit in which records are read from the file and cached.

use crate::revision::Revision;
use bytes::Bytes;

/// Memory of a row in a block without its record, in bytes.
pub(crate) const ROW_OVERHEAD_BYTES: usize = size_of::<(Revision, usize)>();
/// Estimated memory of a cached block without its rows, in bytes.
const BLOCK_OVERHEAD_BYTES: usize = 160;

/// The records of consecutive rows of table `key`, in one buffer.
pub(crate) struct Block {
    /// Revision of each row, and the end of its record in `records`. **Invariant:** not empty, and ascending.
    rows: Box<[(Revision, usize)]>,
    records: Bytes,
}

/// The rows around a wanted one that a block may take as well.
#[derive(Clone, Copy)]
pub(crate) struct ReadAround {
    /// Only rows above this revision.
    pub(crate) after: Revision,
    /// Only rows below this revision.
    pub(crate) before: Revision,
    /// Most bytes of such rows on each side, without the values in chunks.
    pub(crate) bytes: usize,
}

impl Block {
    pub(crate) fn new(rows: Vec<(Revision, usize)>, records: Bytes) -> Block {
        assert!(!rows.is_empty(), "a block has a row");
        Block {
            rows: rows.into(),
            records,
        }
    }

    pub(crate) fn first(&self) -> Revision {
        self.rows[0].0
    }

    pub(crate) fn last(&self) -> Revision {
        self.rows[self.rows.len() - 1].0
    }

    /// Returns the record of a revision. It shares the buffer of the block.
    pub(crate) fn record(&self, revision: Revision) -> Option<Bytes> {
        let at = self.rows.iter().position(|row| row.0 == revision)?;
        let start = at.checked_sub(1).map_or(0, |before| self.rows[before].1);
        Some(self.records.slice(start..self.rows[at].1))
    }

    pub(crate) fn record_bytes(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (BLOCK_OVERHEAD_BYTES + size_of_val(&*self.rows) + self.records.len()) as u64
    }
}
