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
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

mod records;

pub(crate) use records::RowSpan;
use records::{LargeRecords, RowIndex, RowPlace};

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
    /// Rows of the cached leaves of table `key`.
    rows: RowIndex,
    /// The next candidates for an eviction. **Invariant:** it has each position of a node in `by_page` once.
    clock: VecDeque<usize>,
    bytes: u64,
    capacity_bytes: u64,
}

/// A node, or its beginning.
struct CachedNode {
    link: Link,
    /// True if it was found since the clock last passed it.
    is_used: AtomicBool,
    bytes: Box<[u8]>,
    /// Its last revision, if it is a leaf of table `key`.
    last: Option<Revision>,
    large_records: LargeRecords,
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

    /// Caches a node, or its beginning, unless it is too large, and evicts others to stay within the capacity. The
    /// whole node must have matched `link`. Only a leaf of table `key` has `rows`, by which `record` finds its
    /// revisions.
    pub(crate) fn insert(&self, link: Link, bytes: &[u8], rows: Box<[RowSpan]>) {
        let node = Box::new(CachedNode {
            link,
            is_used: AtomicBool::new(false),
            bytes: bytes.into(),
            last: rows.last().map(|(revision, _)| *revision),
            large_records: LargeRecords::default(),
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
        // A node that replaces another one takes over its place in the clock.
        let has_replaced = nodes.remove(page);
        if !has_replaced {
            nodes.clock.push_back(page);
        }
        nodes.rows.insert(page, rows);
        nodes.bytes += node.memory_bytes;
        nodes.by_page[page] = Some(node);
        while nodes.bytes > nodes.capacity_bytes {
            nodes.evict();
        }
    }

    /// Returns the whole record of a revision, if a cached leaf has it.
    pub(crate) fn record(&self, revision: Revision) -> Option<Bytes> {
        let nodes = self.0.read();
        let RowPlace { page, row, span } = nodes.rows.find(revision)?;
        let node = nodes.by_page[page].as_deref()?;
        // An empty span means that the row is only a head. Its large record is there only if `offer_record` has kept
        // it.
        let record = if span.is_empty() {
            node.large_records.get(row)?
        } else {
            // It is copied, so that a response does not keep the leaf in memory.
            Bytes::copy_from_slice(&node.bytes[span])
        };
        node.mark_used();
        Some(record)
    }

    /// Notes that a large value was read. Keeps its record if it was read before, and evicts nothing for it.
    pub(crate) fn offer_record(&self, revision: Revision, record: &Bytes) {
        let bytes = OVERHEAD_BYTES + record.len() as u64;
        // Most offers end here, without a lock that stops the readers.
        if self.0.read().note_read(revision, bytes).is_none() {
            return;
        }
        // The cache may have changed between the two locks.
        let nodes = &mut *self.0.write();
        let Some(place) = nodes.note_read(revision, bytes) else {
            return;
        };
        let Some(node) = &mut nodes.by_page[place.page] else {
            return;
        };
        let is_new = node.large_records.insert(place.row, record);
        if is_new {
            node.memory_bytes += bytes;
            nodes.bytes += bytes;
        }
    }

    /// Stops finding the record of a revision, whose row was deleted or replaced.
    pub(crate) fn forget(&self, revision: Revision) {
        self.0.write().rows.forget(revision, revision);
    }

    /// Returns the memory of the cached nodes.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.read().bytes
    }

    /// Sets the capacity, and evicts the nodes beyond it.
    pub(crate) fn set_capacity(&self, capacity_bytes: u64) {
        let mut nodes = self.0.write();
        // `bump` lets other threads use the cache between evictions. The capacity follows the size down, so that an
        // `insert` in between does not have to evict all the rest.
        while nodes.bytes > capacity_bytes {
            nodes.evict();
            nodes.capacity_bytes = nodes.bytes;
            RwLockWriteGuard::bump(&mut nodes);
        }
        nodes.capacity_bytes = capacity_bytes;
    }

    /// Drops the nodes that were not used since the last call. Releases the lock for readers after every few nodes.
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
        if node.link != link {
            return None;
        }
        node.mark_used();
        Some(&node.bytes)
    }

    /// Notes a read of the large value of a revision. Returns the place of its row if the record is to be kept: the value was read
    /// before, and the cache has `bytes` of free space.
    fn note_read(&self, revision: Revision, bytes: u64) -> Option<RowPlace> {
        let place = self.rows.find(revision)?;
        let node = self.by_page[place.page].as_ref()?;
        let was_read = node.large_records.mark_read(place.row);
        let fits = self.bytes + bytes <= self.capacity_bytes;
        (was_read && fits).then_some(place)
    }

    /// Drops one node: the first unused one among the next `STEP_NODES`, or else the one after them.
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
        let was_used = next.is_some_and(|node| node.is_used.swap(false, Relaxed));
        if was_used {
            self.clock.rotate_left(1);
        } else {
            self.drop_next();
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
        if let Some(last) = node.last {
            self.rows.remove(page, last);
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
