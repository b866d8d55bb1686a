//! Cache of the records that were read from the file.
//!
//! The file is ordered by revision, so a range of keys is scattered over it. A miss therefore also caches the rows around the
//! wanted one, which costs about as much as the miss itself. A full cache takes only wanted rows.
//!
//! A list of a small part of the keys would thus cache most of the file. So such neighbours are paid from a credit, which hits
//! among them refill.

use crate::block::{Block, ReadAround};
use crate::revision::Revision;
use crate::thresholds::Thresholds;
use bytes::Bytes;
use parking_lot::{RwLock, RwLockWriteGuard};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// A block is cached if it has at most the capacity, divided by this number.
const BLOCK_DIVISOR: u64 = 8;
/// Number of blocks among which the least recently used one is evicted.
const EVICTION_CANDIDATES: usize = 4;
/// Credit for each byte of a hit in a block with neighbours. The credit lasts if one in so many neighbours is used.
const CREDIT_PER_HIT_BYTE: u64 = 8;

/// A cache that grows with its use, up to a capacity. Entries are never stale, since the record of a revision never changes.
pub(crate) struct ValueCache(RwLock<Blocks>);

#[derive(Default)]
struct Blocks {
    /// **Invariant:** the blocks do not overlap.
    by_last: BTreeMap<Revision, Entry>,
    bytes: u64,
    capacity_bytes: u64,
    /// Part of [`Thresholds::around_credit_bytes`] that is spent. Each trim halves it.
    spent_bytes: AtomicU64,
    /// Number of trims so far, which is the clock of the cache.
    trims: u32,
    /// Revision after which the next eviction looks for candidates.
    hand: Revision,
    thresholds: Thresholds,
}

struct Entry {
    block: Block,
    has_neighbours: bool,
    /// Value of `trims` at the last use.
    used: AtomicU32,
}

impl ValueCache {
    pub(crate) fn new(capacity_bytes: u64) -> ValueCache {
        ValueCache(RwLock::new(Blocks {
            capacity_bytes,
            ..Blocks::default()
        }))
    }

    pub(crate) fn set_thresholds(&self, thresholds: Thresholds) {
        self.0.write().thresholds = thresholds;
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<Bytes> {
        let blocks = self.0.read();
        let entry = blocks.at_or_after(revision)?;
        let record = entry.block.record(revision)?;
        entry.used.store(blocks.trims, Relaxed);
        if entry.has_neighbours {
            let earned = record.len() as u64 * CREDIT_PER_HIT_BYTE;
            let refill = |spent: u64| (spent > 0).then(|| spent.saturating_sub(earned));
            let _ = blocks.spent_bytes.fetch_update(Relaxed, Relaxed, refill);
        }
        Some(record)
    }

    /// Returns the rows that should be read together with a revision that the cache lacks.
    pub(crate) fn around(&self, revision: Revision) -> ReadAround {
        let blocks = self.0.read();
        let previous = blocks.by_last.range(..revision).next_back();
        let share = match blocks.spent_bytes.load(Relaxed) < blocks.thresholds.around_credit_bytes {
            true => blocks.free_bytes() / blocks.thresholds.around_divisor,
            false => 0,
        };
        ReadAround {
            after: previous.map_or(Revision::MIN, |(last, _)| *last),
            before: blocks
                .at_or_after(revision)
                .map_or(Revision::MAX, |next| next.block.first()),
            bytes: usize::try_from(share.min(blocks.thresholds.around_bytes_max)).unwrap_or(0),
        }
    }

    /// Caches a block, unless it is too large, or another reader has cached some of its rows meanwhile. Its records beyond
    /// `wanted_bytes` are neighbours.
    pub(crate) fn insert(&self, block: Block, wanted_bytes: usize) {
        let mut blocks = self.0.write();
        let next = blocks.at_or_after(block.first());
        let overlaps = next.is_some_and(|next| next.block.first() <= block.last());
        if overlaps || block.memory_bytes() > blocks.capacity_bytes / BLOCK_DIVISOR {
            return;
        }
        blocks.bytes += block.memory_bytes();
        let used = AtomicU32::new(blocks.trims);
        let neighbour_bytes = block.record_bytes().saturating_sub(wanted_bytes);
        *blocks.spent_bytes.get_mut() += neighbour_bytes as u64;
        blocks.by_last.insert(
            block.last(),
            Entry {
                block,
                has_neighbours: neighbour_bytes > 0,
                used,
            },
        );
        while blocks.bytes > blocks.capacity_bytes {
            blocks.evict();
        }
    }

    /// Drops the block that has a revision.
    pub(crate) fn remove(&self, revision: Revision) {
        let mut blocks = self.0.write();
        if let Some(Entry { block, .. }) = blocks.at_or_after(revision)
            && block.first() <= revision
        {
            let last = block.last();
            blocks.remove(last);
        }
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.0.read().free_bytes()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.read().bytes
    }

    /// Sets the capacity, and drops the blocks that were not used during the last [`Thresholds::unused_trims_max`] calls.
    pub(crate) fn trim(&self, capacity_bytes: u64) {
        let mut blocks = self.0.write();
        blocks.trims += 1;
        *blocks.spent_bytes.get_mut() /= 2;
        let mut after = blocks
            .trims
            .is_multiple_of(blocks.thresholds.trims_per_search)
            .then_some(Revision::MIN);
        while let Some(revision) = after {
            after = blocks.drop_unused(revision);
            RwLockWriteGuard::bump(&mut blocks);
        }
        // The capacity falls step by step, so that no reader has to evict the rest.
        while blocks.bytes > capacity_bytes {
            blocks.evict();
            blocks.capacity_bytes = blocks.bytes;
            RwLockWriteGuard::bump(&mut blocks);
        }
        blocks.capacity_bytes = capacity_bytes;
    }
}

impl Blocks {
    fn free_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.bytes)
    }

    /// Returns the first block that does not end before a revision.
    fn at_or_after(&self, revision: Revision) -> Option<&Entry> {
        self.by_last
            .range(revision..)
            .next()
            .map(|(_, entry)| entry)
    }

    /// Returns the end and the last use of the blocks that end after a revision.
    fn uses_after(&self, revision: Revision) -> impl Iterator<Item = (Revision, u32)> {
        let entries = self.by_last.range((Excluded(revision), Unbounded));
        entries.map(|(last, entry)| (*last, entry.used.load(Relaxed)))
    }

    fn remove(&mut self, last: Revision) {
        if let Some(entry) = self.by_last.remove(&last) {
            self.bytes -= entry.block.memory_bytes();
        }
    }

    /// Drops the least recently used of the next few blocks.
    fn evict(&mut self) {
        let later = self.by_last.range((Excluded(self.hand), Unbounded));
        let candidates = later.chain(&self.by_last).take(EVICTION_CANDIDATES);
        let passed = candidates.inspect(|(last, _)| self.hand = **last);
        if let Some((&last, _)) = passed.min_by_key(|(_, entry)| entry.used.load(Relaxed)) {
            self.remove(last);
        }
    }

    /// Drops the unused ones among some blocks after a revision. Returns the revision after which to continue.
    fn drop_unused(&mut self, after: Revision) -> Option<Revision> {
        let uses = Vec::from_iter(
            self.uses_after(after)
                .take(self.thresholds.search_step_blocks),
        );
        for &(last, used) in &uses {
            if self.trims - used >= self.thresholds.unused_trims_max {
                self.remove(last);
            }
        }
        uses.last().map(|(last, _)| *last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(main: i64) -> Revision {
        Revision::new(main, 0)
    }

    /// Returns a block with records of 100 bytes.
    fn block(mains: &[i64]) -> Block {
        let rows = mains
            .iter()
            .zip(1..)
            .map(|(main, count)| (revision(*main), count * 100));
        Block::new(rows.collect(), vec![0; mains.len() * 100].into())
    }

    #[test]
    fn blocks_never_overlap() {
        let cache = ValueCache::new(1 << 20);
        for mains in [&[3, 5][..], &[9], &[5, 6], &[1, 12]] {
            cache.insert(block(mains), 100);
        }
        let cached = || Vec::from_iter((1..13).filter(|main| cache.get(revision(*main)).is_some()));
        assert_eq!(cached(), [3, 5, 9]);
        let around = cache.around(revision(7));
        assert_eq!((around.after.main, around.before.main), (5, 9));
        cache.remove(revision(7));
        cache.remove(revision(3));
        assert_eq!(cached(), [9]);
    }

    #[test]
    fn full_cache_keeps_its_capacity_and_takes_only_wanted_rows() {
        let cache = ValueCache::new(100_000);
        (1..1_000).for_each(|main| cache.insert(block(&[main]), 100));
        assert!((99_000..=100_000).contains(&cache.bytes()));
        assert!(cache.around(revision(1_000)).bytes < crate::block::ROW_OVERHEAD_BYTES);
        cache.trim(10_000);
        assert!((9_000..=10_000).contains(&cache.bytes()));
    }

    #[test]
    fn neighbours_are_read_only_while_they_are_used() {
        let cache = ValueCache::new(1 << 30);
        cache.set_thresholds(Thresholds {
            around_credit_bytes: 400,
            ..Thresholds::default()
        });
        let reads_around = || cache.around(revision(99)).bytes > 0;
        cache.insert(block(&[1, 2, 3]), 100);
        assert!(reads_around());
        cache.insert(block(&[4, 5, 6]), 100);
        cache.insert(block(&[7]), 100);
        assert!(cache.get(revision(7)).is_some() && !reads_around());
        assert!(cache.get(revision(2)).is_some() && reads_around());
    }

    #[test]
    fn only_unused_blocks_expire() {
        let cache = ValueCache::new(1 << 20);
        (1..1_000).for_each(|main| cache.insert(block(&[main]), 100));
        for _ in 0..Thresholds::default().unused_trims_max {
            cache.trim(1 << 20);
            assert!(cache.get(revision(7)).is_some());
        }
        assert_eq!(cache.bytes(), block(&[7]).memory_bytes());
    }
}
