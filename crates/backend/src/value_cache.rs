//! Cache of values that were read from the file.

use crate::revision::Revision;
use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use std::hash::{BuildHasher, Hasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Estimated memory of an entry without its value, in bytes.
const ENTRY_MEMORY_BYTES: u64 = 96;
/// Smallest size of values that are not cached, in bytes.
const VALUE_BYTES_MAX: usize = 1 << 20;
/// Estimated mean size of a value, in bytes. It determines the size of the cache's hash table.
const VALUE_BYTES_MEAN: u64 = 512;

type Entries = Cache<Revision, Bytes, ByteWeighter, FixedHash, DefaultLifecycle<Revision, Bytes>>;

/// Size below which the cache does not shrink, in bytes.
const SHRUNK_BYTES_MIN: u64 = 1 << 20;

/// A cache with a limit in bytes. Entries are never stale, since the record of a revision never changes.
///
/// It shrinks while little is read from the file, and grows back as soon as more is read than it holds.
pub(crate) struct ValueCache {
    entries: Option<Entries>,
    capacity_bytes_max: u64,
    capacity_bytes: AtomicU64,
    /// Bytes that were read from the file since the capacity was last considered.
    missed_bytes: AtomicU64,
}

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<Revision, Bytes> for ByteWeighter {
    fn weight(&self, _: &Revision, value: &Bytes) -> u64 {
        value.len() as u64 + ENTRY_MEMORY_BYTES
    }
}

/// A hasher with the same result in every process, so that runs are reproducible.
#[derive(Clone, Copy, Default)]
struct FixedHash;

struct FixedHasher(u64);

/// An odd number with evenly spread bits. Source: the golden ratio in 64 bits.
const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

impl BuildHasher for FixedHash {
    type Hasher = FixedHasher;

    fn build_hasher(&self) -> FixedHasher {
        FixedHasher(0)
    }
}

impl Hasher for FixedHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(29) ^ value).wrapping_mul(MULTIPLIER);
    }

    fn write_i64(&mut self, value: i64) {
        self.write_u64(value.cast_unsigned());
    }

    fn finish(&self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(MULTIPLIER);
        mixed ^ (mixed >> 29)
    }
}

impl ValueCache {
    pub(crate) fn new(capacity_bytes: u64) -> ValueCache {
        ValueCache {
            entries: (capacity_bytes > 0).then(|| Self::new_entries(capacity_bytes)),
            capacity_bytes_max: capacity_bytes,
            capacity_bytes: AtomicU64::new(capacity_bytes),
            missed_bytes: AtomicU64::new(0),
        }
    }

    fn new_entries(capacity_bytes: u64) -> Entries {
        let items = usize::try_from(capacity_bytes / VALUE_BYTES_MEAN)
            .unwrap_or(usize::MAX)
            .max(1);
        let options = OptionsBuilder::new()
            .weight_capacity(capacity_bytes)
            .estimated_items_capacity(items)
            .build()
            .expect("both capacities are set");
        Cache::with_options(
            options,
            ByteWeighter,
            FixedHash,
            DefaultLifecycle::default(),
        )
    }

    /// Halves the cache if a quarter of it would hold what was read from the file since the last call.
    pub(crate) fn shrink_if_unused(&self) {
        let capacity_bytes = self.capacity_bytes.load(Relaxed);
        if self.missed_bytes.swap(0, Relaxed) < capacity_bytes / 4 {
            self.resize(capacity_bytes / 2);
        }
    }

    fn resize(&self, bytes: u64) {
        let bytes = bytes.max(SHRUNK_BYTES_MIN).min(self.capacity_bytes_max);
        if let Some(entries) = &self.entries
            && self.capacity_bytes.swap(bytes, Relaxed) != bytes
        {
            entries.set_capacity(bytes);
        }
    }

    pub(crate) fn get(&self, rev: Revision) -> Option<Bytes> {
        self.entries.as_ref()?.get(&rev)
    }

    /// Caches a value, unless it has 1 MiB or more or the cache is disabled.
    pub(crate) fn insert(&self, rev: Revision, value: &Bytes) {
        if let Some(entries) = &self.entries
            && value.len() < VALUE_BYTES_MAX
        {
            let missed_bytes = self
                .missed_bytes
                .fetch_add(ByteWeighter.weight(&rev, value), Relaxed);
            if missed_bytes > self.capacity_bytes.load(Relaxed) {
                self.resize(2 * missed_bytes);
            }
            entries.insert(rev, value.clone());
        }
    }

    pub(crate) fn remove(&self, rev: Revision) {
        if let Some(entries) = &self.entries {
            entries.remove(&rev);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_stays_within_its_byte_limit() {
        let cache = ValueCache::new(100_000);
        let value = Bytes::from(vec![7; 1000]);
        for main in 0..1000 {
            cache.insert(Revision::new(main, 0), &value);
        }
        assert!(cache.entries.as_ref().unwrap().weight() <= 100_000);
        cache.insert(Revision::new(5000, 1), &value);
        assert_eq!(cache.get(Revision::new(5000, 1)), Some(value));
        cache.remove(Revision::new(5000, 1));
        assert_eq!(cache.get(Revision::new(5000, 1)), None);
    }

    #[test]
    fn cache_shrinks_without_misses_and_grows_with_them() {
        let (cache, value) = (ValueCache::new(16 << 20), Bytes::from(vec![7; 1000]));
        let fill = || (0..20_000).for_each(|main| cache.insert(Revision::new(main, 0), &value));
        let weight = || cache.entries.as_ref().unwrap().weight();
        fill();
        cache.shrink_if_unused();
        assert!(weight() > 15 << 20);
        (0..10).for_each(|_| cache.shrink_if_unused());
        assert!(weight() <= SHRUNK_BYTES_MIN);
        fill();
        assert!((8 << 20..=16 << 20).contains(&weight()));
    }

    #[test]
    fn cache_without_capacity_stores_nothing() {
        let cache = ValueCache::new(0);
        cache.insert(Revision::MIN, &Bytes::from_static(b"x"));
        assert_eq!(cache.get(Revision::MIN), None);
    }

    #[test]
    fn hashes_of_adjacent_revisions_are_well_distributed() {
        let mut low_bits = [0_u32; 64];
        for main in 0..6400 {
            let hash = FixedHash.hash_one(Revision::new(main, 0));
            low_bits[usize::try_from(hash % 64).unwrap()] += 1;
        }
        assert!(low_bits.iter().all(|count| (40..200).contains(count)));
    }
}
