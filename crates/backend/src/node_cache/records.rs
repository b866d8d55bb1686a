//! The part of the cache that finds whole records by their revisions, without a walk from the root.
//!
//! The records belong to cached leaves of table `key`, and are evicted with them. So they share the lock and the capacity of the
//! nodes.

use crate::revision::Revision;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Revision of a row in a leaf of table `key`, and the position of its record there. That is empty if the row is a head.
pub(crate) type RowSpan = (Revision, Range<u32>);

/// Index from revisions to the rows of cached leaves.
#[derive(Default)]
pub(super) struct RowIndex {
    /// The leaves, by their last revisions. **Invariant:** their ranges of revisions do not overlap.
    leaves: BTreeMap<Revision, LeafRows>,
}

struct LeafRows {
    page: usize,
    /// **Invariant:** not empty, and ascending.
    rows: Box<[RowSpan]>,
}

/// Place of a row in a cached leaf.
pub(super) struct RowPlace {
    /// Number of the leaf's first page.
    pub(super) page: usize,
    /// Number of the row in the leaf.
    pub(super) row: usize,
    /// Position of its record in the leaf; empty if the row is a head.
    pub(super) span: Range<usize>,
}

/// The records of the heads in one leaf. A record is kept from the second read of its large value on.
#[derive(Default)]
pub(super) struct LargeRecords {
    /// A bit for each row whose large value was read. A page has fewer heads than these bits.
    read_rows: [AtomicU64; 2],
    /// The kept records, by the numbers of their rows.
    records: Vec<Option<Bytes>>,
}

impl RowIndex {
    /// Adds the rows of the leaf at a page, in place of those of the leaves that overlap it. Does nothing if there are no rows.
    pub(super) fn insert(&mut self, page: usize, rows: Box<[RowSpan]>) {
        if let (Some(&(first, _)), Some(&(last, _))) = (rows.first(), rows.last()) {
            self.forget(first, last);
            self.leaves.insert(last, LeafRows { page, rows });
        }
    }

    /// Returns the place of the row of a revision, if a leaf has it.
    pub(super) fn find(&self, revision: Revision) -> Option<RowPlace> {
        let (_, leaf) = self.leaves.range(revision..).next()?;
        let row = leaf.rows.iter().position(|(other, _)| *other == revision)?;
        let (_, span) = &leaf.rows[row];
        Some(RowPlace {
            page: leaf.page,
            row,
            span: span.start as usize..span.end as usize,
        })
    }

    /// Forgets the rows of the leaves that reach into a range of revisions. Their nodes stay until the clock drops them.
    pub(super) fn forget(&mut self, first: Revision, last_inclusive: Revision) {
        while let Some((&leaf_last, leaf)) = self.leaves.range(first..).next() {
            let (leaf_first, _) = leaf.rows[0];
            if leaf_first > last_inclusive {
                return;
            }
            self.leaves.remove(&leaf_last);
        }
    }

    /// Forgets the rows of the leaf at a page, which end at `last`, unless another leaf has replaced them.
    pub(super) fn remove(&mut self, page: usize, last: Revision) {
        if self.leaves.get(&last).is_some_and(|leaf| leaf.page == page) {
            self.leaves.remove(&last);
        }
    }
}

impl LargeRecords {
    /// Returns the record of a row, if it is kept.
    pub(super) fn get(&self, row: usize) -> Option<Bytes> {
        self.records.get(row)?.clone()
    }

    /// Notes a read of a row's large value. Returns true if it was read before.
    pub(super) fn mark_read(&self, row: usize) -> bool {
        let bits = &self.read_rows[row / 64 % self.read_rows.len()];
        let bit = 1 << (row % 64);
        bits.fetch_or(bit, Relaxed) & bit != 0
    }

    /// Keeps the record of a row. Returns false if it is kept already.
    pub(super) fn insert(&mut self, row: usize, record: &Bytes) -> bool {
        self.records.resize(self.records.len().max(row + 1), None);
        let is_new = self.records[row].is_none();
        if is_new {
            self.records[row] = Some(record.clone());
        }
        is_new
    }
}
