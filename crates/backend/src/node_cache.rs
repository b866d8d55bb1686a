//! Cache of the tree nodes that lead to records: branches, leaves with small rows and heads, and the keys of chunks.
//!
//! A large value that is read once stays only in the page cache, from which the system can take it back. A copy from there costs
//! as much as sending the value, so a second read keeps the record beside its leaf, if the cache has free space.
//!
//! A node is never stale, because it counts only for the link that it was verified against, and that link has the checksum of its
//! content. Whole records are also found by their revisions, without a walk from the root, because they never change. Heads do
//! change, so they are found only through the links of a commit.

use crate::revision::Revision;
use crate::tree::Link;
use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// A node is cached if it has at most the capacity, divided by this number.
const NODE_DIVISOR: u64 = 8;
/// Estimated memory of a cached node or record without its bytes.
const OVERHEAD_BYTES: u64 = 100;
/// Most nodes that the clock passes before readers get the lock again.
const STEP_NODES: usize = 64;

/// A cache that grows with its use, up to a capacity. It evicts by the clock algorithm.
pub(crate) struct NodeCache(RwLock<Nodes>);

/// The cached nodes.
#[derive(Default)]
pub(crate) struct Nodes {
    /// The nodes, at the numbers of their first pages.
    by_page: Vec<Option<Box<CachedNode>>>,
    /// Rows of cached leaves, by their last revisions. **Invariant:** their ranges of revisions do not overlap.
    leaves: BTreeMap<Revision, LeafRows>,
    /// The next candidates for an eviction. **Invariant:** it has each position of a node in `by_page` once.
    clock: VecDeque<usize>,
    bytes: u64,
    capacity_bytes: u64,
}

/// Revision of a row in a leaf of table `key`, and the position of its record there. That is empty if the row is a head.
pub(crate) type RowSpan = (Revision, Range<u32>);

struct LeafRows {
    page: usize,
    /// **Invariant:** not empty, and ascending.
    rows: Box<[RowSpan]>,
}

/// A node, or its beginning.
struct CachedNode {
    link: Link,
    /// True if it was found since the clock last passed it.
    is_used: AtomicBool,
    bytes: Box<[u8]>,
    /// Its last revision, if it is a leaf of table `key`.
    last: Option<Revision>,
    /// A bit for each row whose large value was read. A page has fewer heads than these bits.
    read_rows: [AtomicU64; 2],
    /// Whole records of the rows whose large values were read again, by the numbers of the rows.
    records: Vec<Option<Bytes>>,
    memory_bytes: u64,
}

impl NodeCache {
    pub(crate) fn new(capacity_bytes: u64) -> NodeCache {
        NodeCache(RwLock::new(Nodes {
            capacity_bytes,
            ..Nodes::default()
        }))
    }

    /// Locks the cache for lookups. The lock must not be held during I/O.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Nodes> {
        self.0.read()
    }

    /// Caches a node, or its beginning, unless it is too large. The whole node must have matched `link`. Only a leaf of table `key`
    /// has `rows`.
    pub(crate) fn insert(&self, link: Link, bytes: &[u8], rows: Box<[RowSpan]>) {
        let node = Box::new(CachedNode {
            link,
            is_used: AtomicBool::new(false),
            bytes: bytes.into(),
            last: rows.last().map(|(revision, _)| *revision),
            read_rows: Default::default(),
            records: Vec::new(),
            memory_bytes: OVERHEAD_BYTES + (bytes.len() + size_of_val(&*rows)) as u64,
        });
        let mut nodes = self.0.write();
        if node.memory_bytes > nodes.capacity_bytes / NODE_DIVISOR {
            return;
        }
        let page = link.page as usize;
        if nodes.by_page.len() <= page {
            nodes.by_page.resize_with(page + 1, || None);
        }
        if !nodes.remove(page) {
            nodes.clock.push_back(page);
        }
        if let Some(last) = node.last {
            nodes.forget_rows(rows[0].0, last);
            nodes.leaves.insert(last, LeafRows { page, rows });
        }
        nodes.bytes += node.memory_bytes;
        nodes.by_page[page] = Some(node);
        while nodes.bytes > nodes.capacity_bytes {
            nodes.evict();
        }
    }

    /// Returns the whole record of a revision, if a cached leaf has it.
    pub(crate) fn record(&self, revision: Revision) -> Option<Bytes> {
        let nodes = self.0.read();
        let (leaf, row) = nodes.find_row(revision)?;
        let node = nodes.by_page[leaf.page].as_deref()?;
        let span = &leaf.rows[row].1;
        let record = match span.is_empty() {
            true => node.records.get(row)?.clone()?,
            // It is copied, so that a response does not keep the leaf in memory.
            false => Bytes::copy_from_slice(&node.bytes[span.start as usize..span.end as usize]),
        };
        node.mark_used();
        Some(record)
    }

    /// Notes that a large value was read. Keeps its record if it was read before, and evicts nothing for it.
    pub(crate) fn offer_record(&self, revision: Revision, record: &Bytes) {
        let bytes = OVERHEAD_BYTES + record.len() as u64;
        let place = |nodes: &Nodes| {
            let (leaf, row) = nodes.find_row(revision)?;
            let was_read = nodes.by_page[leaf.page].as_ref()?.mark_read(row);
            let fits = nodes.bytes + bytes <= nodes.capacity_bytes;
            (was_read && fits).then_some((leaf.page, row))
        };
        // Most offers end here, without a lock that stops the readers.
        if place(&self.0.read()).is_none() {
            return;
        }
        let nodes = &mut *self.0.write();
        if let Some((page, row)) = place(nodes)
            && let Some(node) = &mut nodes.by_page[page]
        {
            node.records.resize(node.records.len().max(row + 1), None);
            if node.records[row].is_none() {
                node.records[row] = Some(record.clone());
                node.memory_bytes += bytes;
                nodes.bytes += bytes;
            }
        }
    }

    /// Stops finding the record of a revision, whose row was deleted or replaced.
    pub(crate) fn forget(&self, revision: Revision) {
        self.0.write().forget_rows(revision, revision);
    }

    /// Returns the memory of the cached nodes.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.read().bytes
    }

    /// Sets the capacity, and evicts the nodes beyond it.
    pub(crate) fn set_capacity(&self, capacity_bytes: u64) {
        let mut nodes = self.0.write();
        // The capacity falls step by step, so that no reader has to evict the rest.
        while nodes.bytes > capacity_bytes {
            nodes.evict();
            nodes.capacity_bytes = nodes.bytes;
            RwLockWriteGuard::bump(&mut nodes);
        }
        nodes.capacity_bytes = capacity_bytes;
    }

    /// Drops the nodes that were not used since the last call.
    pub(crate) fn drop_unused(&self) {
        let mut nodes = self.0.write();
        for passed in 1..=nodes.clock.len() {
            nodes.pass_or_drop_next();
            if passed.is_multiple_of(STEP_NODES) {
                RwLockWriteGuard::bump(&mut nodes);
            }
        }
        if nodes.clock.is_empty() {
            nodes.by_page = Vec::new();
            nodes.clock = VecDeque::new();
        }
    }
}

impl Nodes {
    /// Returns the bytes that were cached for a link.
    pub(crate) fn get(&self, link: Link) -> Option<&[u8]> {
        let node = self.by_page.get(link.page as usize)?.as_deref()?;
        (node.link == link).then(|| {
            node.mark_used();
            &*node.bytes
        })
    }

    /// Returns the leaf that has a revision, and the number of its row.
    fn find_row(&self, revision: Revision) -> Option<(&LeafRows, usize)> {
        let (_, leaf) = self.leaves.range(revision..).next()?;
        let row = leaf.rows.iter().position(|row| row.0 == revision)?;
        Some((leaf, row))
    }

    /// Forgets the rows of the leaves that reach into a range of revisions. Their nodes stay until the clock drops them.
    fn forget_rows(&mut self, first: Revision, last_inclusive: Revision) {
        while let Some((&key, leaf)) = self.leaves.range(first..).next()
            && leaf.rows[0].0 <= last_inclusive
        {
            self.leaves.remove(&key);
        }
    }

    /// Drops one node: the first unused one among the next few, if there is any.
    fn evict(&mut self) {
        let count = self.clock.len();
        for _ in 0..STEP_NODES {
            self.pass_or_drop_next();
            if self.clock.len() < count {
                return;
            }
        }
        self.drop_next();
    }

    /// Drops the next node if it is unused. Otherwise it becomes the last one, and counts as unused.
    fn pass_or_drop_next(&mut self) {
        let next = self
            .clock
            .front()
            .and_then(|page| self.by_page[*page].as_ref());
        match next.is_some_and(|node| node.is_used.swap(false, Relaxed)) {
            true => self.clock.rotate_left(1),
            false => self.drop_next(),
        }
    }

    fn drop_next(&mut self) {
        if let Some(page) = self.clock.pop_front() {
            self.remove(page);
        }
    }

    /// Removes the node at a page, but not its place in the clock. Returns false if there is none.
    fn remove(&mut self, page: usize) -> bool {
        let Some(node) = self.by_page[page].take() else {
            return false;
        };
        self.bytes -= node.memory_bytes;
        if let Some(last) = node.last
            && self.leaves.get(&last).is_some_and(|leaf| leaf.page == page)
        {
            self.leaves.remove(&last);
        }
        true
    }
}

impl CachedNode {
    fn mark_used(&self) {
        // All threads read the upper nodes, so these are written only if that changes them.
        if !self.is_used.load(Relaxed) {
            self.is_used.store(true, Relaxed);
        }
    }

    /// Notes a read of a row's large value. Returns true if it was read before.
    fn mark_read(&self, row: usize) -> bool {
        let bits = &self.read_rows[row / 64 % self.read_rows.len()];
        let bit = 1 << (row % 64);
        bits.fetch_or(bit, Relaxed) & bit != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: [u8; 900] = [0; 900];

    fn has(cache: &NodeCache, page: u32) -> bool {
        cache.read().get(Link::for_test(page, 0)).is_some()
    }

    #[test]
    fn node_of_a_reused_page_is_not_found_and_then_replaced() {
        let cache = NodeCache::new(1 << 20);
        let older = Link::for_test(7, 1);
        let newer = Link::for_test(7, 1 << 40 | 1);
        cache.insert(older, b"older", Box::default());
        assert!(cache.read().get(newer).is_none());
        cache.insert(newer, b"newer", Box::default());
        assert_eq!(cache.read().get(newer).unwrap(), b"newer");
        assert!(cache.read().get(older).is_none());
        cache.set_capacity(0);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn full_cache_keeps_its_capacity_and_the_nodes_in_use() {
        let cache = NodeCache::new(100_000);
        for page in 1..1_000 {
            cache.insert(Link::for_test(page, 0), &NODE, Box::default());
            assert!(has(&cache, 1));
        }
        assert_eq!(cache.bytes(), 100_000);
        cache.set_capacity(10_000);
        assert_eq!(cache.bytes(), 10_000);
        assert!(has(&cache, 1));
    }

    fn revision(main: i64) -> Revision {
        Revision::new(main, 0)
    }

    #[test]
    fn record_is_kept_at_its_second_read_while_there_is_free_space() {
        let cache = NodeCache::new(10_000);
        let heads = [1, 2, 3].map(|main| (revision(main), 0..0));
        cache.insert(Link::for_test(1, 0), &NODE, heads.into());
        let record = Bytes::from(vec![7; 3_900]);
        let kept = || [1, 2, 3].map(|main| cache.record(revision(main)).is_some());
        for expected in [[false; 3], [true, true, false], [true, true, false]] {
            for main in 1..=3 {
                cache.offer_record(revision(main), &record);
            }
            assert_eq!(kept(), expected);
        }
        cache.insert(Link::for_test(1, 1), &NODE, Box::default());
        assert_eq!((cache.bytes(), kept()), (1_000, [false; 3]));
    }

    #[test]
    fn newer_leaf_and_a_deletion_hide_the_rows_of_older_leaves() {
        let cache = NodeCache::new(1 << 20);
        let insert = |page, mains: &[i64]| {
            let rows = mains.iter().map(|main| (revision(*main), 1..2));
            cache.insert(Link::for_test(page, 0), b"leaf", rows.collect());
        };
        let found =
            || Vec::from_iter((1..12).filter(|main| cache.record(revision(*main)).is_some()));
        insert(1, &[1, 2]);
        insert(2, &[3, 5]);
        insert(3, &[6, 7]);
        insert(4, &[9, 11]);
        insert(5, &[5, 6]);
        assert_eq!(found(), [1, 2, 5, 6, 9, 11]);
        cache.forget(revision(8));
        cache.forget(revision(1));
        assert_eq!(found(), [5, 6, 9, 11]);
        assert_eq!(cache.record(revision(9)).unwrap(), "e");
    }

    #[test]
    fn only_unused_nodes_expire() {
        let cache = NodeCache::new(1 << 20);
        for page in 1..1_000 {
            cache.insert(Link::for_test(page, 0), &NODE, Box::default());
        }
        for _ in 0..3 {
            assert!(has(&cache, 7));
            cache.drop_unused();
            assert_eq!(cache.bytes(), 1_000);
        }
        cache.drop_unused();
        assert_eq!(cache.bytes(), 0);
    }
}
