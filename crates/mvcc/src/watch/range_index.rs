//! Lookup of watched ranges by key: hash tables for single keys, and an interval tree for the others.

use std::hash::BuildHasher as _;
use std::ops::ControlFlow;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::interval_tree::{IntervalTree, Ranges};
use super::packed_range::PackedRange;

/// Number of hash tables for single keys. A table that grows moves all of its entries, so each must be small.
const TABLE_COUNT: usize = 256;

/// Index of key ranges that finds all ranges with a given key. Each range is in the index at most once.
///
/// It stores only the numbers of the ranges. The caller keeps the ranges, and passes them to each call.
#[derive(Debug)]
pub(super) struct RangeIndex<N> {
    /// Ranges of a single key, spread over tables by their hash. Never iterated.
    singles: Vec<HashTable<N>>,
    single_count: usize,
    hasher: DefaultHashBuilder,
    intervals: IntervalTree<N>,
}

impl<N: Copy + Eq> RangeIndex<N> {
    pub(super) fn new(seed: u64) -> RangeIndex<N> {
        RangeIndex {
            singles: (0..TABLE_COUNT).map(|_| HashTable::new()).collect(),
            single_count: 0,
            hasher: DefaultHashBuilder::default(),
            intervals: IntervalTree::new(seed),
        }
    }

    /// Returns the number of the range with exactly these bounds.
    pub(super) fn find(&self, ranges: &impl Ranges<N>, range: &PackedRange) -> Option<N> {
        match range.as_single() {
            Some(key) => self.find_single(ranges, key),
            None => self.intervals.find(ranges, range),
        }
    }

    /// Adds the range with this number, which must not be in the index yet.
    pub(super) fn insert(&mut self, ranges: &impl Ranges<N>, number: N) {
        let Some(key) = ranges.range(number).as_single() else {
            return self.intervals.insert(ranges, number);
        };
        let hash = self.hasher.hash_one(key);
        let rehash = |&other: &N| {
            let (other_key, _) = ranges.range(other).bounds();
            self.hasher.hash_one(other_key)
        };
        self.singles[table_of(hash)].insert_unique(hash, number, rehash);
        self.single_count += 1;
    }

    /// Removes the range with this number. A hash table that becomes empty frees its memory.
    pub(super) fn remove(&mut self, ranges: &impl Ranges<N>, number: N) {
        let Some(key) = ranges.range(number).as_single() else {
            return self.intervals.remove(ranges, number);
        };
        let hash = self.hasher.hash_one(key);
        let table = &mut self.singles[table_of(hash)];
        if let Ok(entry) = table.find_entry(hash, |&other| other == number) {
            entry.remove();
            self.single_count -= 1;
        }
        if table.is_empty() {
            *table = HashTable::new();
        }
    }

    /// Calls `found` with the number of every range that contains the key, until it breaks. With `previous`, which must not be
    /// greater than the key, leaves out the ranges that contain it. So calls for ascending keys find each range once.
    pub(super) fn try_for_each_containing(
        &self,
        ranges: &impl Ranges<N>,
        key: &[u8],
        previous: Option<&[u8]>,
        mut found: impl FnMut(N) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if previous != Some(key)
            && let Some(number) = self.find_single(ranges, key)
        {
            found(number)?;
        }
        self.intervals
            .try_for_each_containing(ranges, key, previous, &mut found)
    }

    /// Does the same as [`RangeIndex::try_for_each_containing`] for all such ranges.
    pub(super) fn for_each_containing(
        &self,
        ranges: &impl Ranges<N>,
        key: &[u8],
        previous: Option<&[u8]>,
        mut found: impl FnMut(N),
    ) {
        let _ = self.try_for_each_containing(ranges, key, previous, |number| {
            found(number);
            ControlFlow::Continue(())
        });
    }

    /// Returns the number of the range that consists of only this key.
    fn find_single(&self, ranges: &impl Ranges<N>, key: &[u8]) -> Option<N> {
        if self.single_count == 0 {
            return None;
        }
        let hash = self.hasher.hash_one(key);
        let is_key = |&number: &N| ranges.range(number).as_single() == Some(key);
        self.singles[table_of(hash)].find(hash, is_key).copied()
    }
}

/// Chooses a table by bits in the middle of the hash. The table itself uses the lowest and the highest bits.
fn table_of(hash: u64) -> usize {
    (hash >> 32) as usize % TABLE_COUNT
}
