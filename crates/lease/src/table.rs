//! Table of the leases in memory, with a hash index by id.

use std::hash::BuildHasher as _;
use std::num::NonZeroU32;

use hashbrown::{DefaultHashBuilder, HashTable};
use quorate_proto::LeaseId;

use crate::chunks::Chunks;
use crate::slab::Slab;

/// All leases, by slot and by id.
///
/// **Shape**: a lease costs 28 bytes in its slot and 6 to 12 in the index, and 8 more with a checkpoint.
#[derive(Debug)]
pub(crate) struct LeaseTable {
    leases: Slab<Lease>,
    /// Checkpointed remaining seconds; 0 without a checkpoint.
    remaining_s: Chunks<i64>,
    /// Slots by id; never iterated. Each shard grows by itself, so that no grant has to move all leases.
    shards: [HashTable<u32>; SHARDS],
    hasher: DefaultHashBuilder,
}

const SHARDS: usize = 64;

/// A lease without its keys.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
pub(crate) struct Lease {
    pub(crate) id: LeaseId,
    pub(crate) ttl_s: i64,
    /// Time at which the lease ends; valid only while primary.
    pub(crate) end_ms: u64,
    /// Number of the last change to the end, which wraps around. It orders leases that end in the same millisecond.
    pub(crate) expiry_sequence: NonZeroU32,
}

impl LeaseTable {
    pub(crate) fn new() -> Self {
        Self {
            leases: Slab::new(),
            remaining_s: Chunks::new(),
            shards: std::array::from_fn(|_| HashTable::new()),
            hasher: DefaultHashBuilder::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns the slot of a lease.
    pub(crate) fn slot(&self, id: LeaseId) -> Option<u32> {
        let (shard, hash) = self.locate(id);
        let found = self.shards[shard].find(hash, |&slot| id == { self.get(slot).id });
        found.copied()
    }

    /// Stores a lease and returns its slot.
    ///
    /// # Panics
    /// A lease with this id exists.
    pub(crate) fn insert(&mut self, lease: Lease) -> u32 {
        let id = lease.id;
        assert!(self.slot(id).is_none(), "lease {id} is there twice");
        let (shard, hash) = self.locate(id);
        let slot = self.leases.insert(lease);
        let rehash = |&slot: &u32| self.hasher.hash_one(self.leases.get(slot).id);
        self.shards[shard].insert_unique(hash, slot, rehash);
        slot
    }

    /// Removes the lease of a slot in use.
    pub(crate) fn remove(&mut self, slot: u32) {
        let id = self.leases.remove(slot).id;
        let (shard, hash) = self.locate(id);
        let entry = self.shards[shard].find_entry(hash, |&found| found == slot);
        entry.expect("each lease is in the index").remove();
        self.remaining_s.reset(slot);
    }

    pub(crate) fn get(&self, slot: u32) -> &Lease {
        self.leases.get(slot)
    }

    pub(crate) fn get_mut(&mut self, slot: u32) -> &mut Lease {
        self.leases.get_mut(slot)
    }

    /// Iterates over the leases, ordered by slot.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &Lease)> {
        self.leases.iter()
    }

    /// Returns the leases by slot, without the index.
    pub(crate) fn slab(&self) -> &Slab<Lease> {
        &self.leases
    }

    /// Returns the checkpointed remaining seconds of a lease; 0 without a checkpoint.
    pub(crate) fn remaining_s(&self, slot: u32) -> i64 {
        self.remaining_s.value(slot)
    }

    pub(crate) fn set_remaining_s(&mut self, slot: u32, remaining_s: i64) {
        if remaining_s == 0 {
            self.remaining_s.reset(slot);
        } else {
            *self.remaining_s.get_mut(slot) = remaining_s;
        }
    }

    /// Returns the shard and the hash of an id. Bits in the middle of the hash select the shard, because its hash table
    /// uses the lowest and the highest ones.
    fn locate(&self, id: LeaseId) -> (usize, u64) {
        let hash = self.hasher.hash_one(id);
        (usize::from(hash.to_be_bytes()[2]) % SHARDS, hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(id: i64) -> Lease {
        Lease {
            id: LeaseId(id),
            ttl_s: 1,
            end_ms: 0,
            expiry_sequence: NonZeroU32::MIN,
        }
    }

    #[test]
    fn slot_of_a_lease_has_28_bytes() {
        assert_eq!(size_of::<crate::slab::Slot<Lease>>(), 28);
    }

    #[test]
    fn next_lease_in_a_slot_has_no_checkpoint() {
        let mut table = LeaseTable::new();
        let slot = table.insert(lease(1));
        table.set_remaining_s(slot, 5);
        table.remove(slot);
        assert_eq!(table.insert(lease(2)), slot);
        assert_eq!((table.slot(LeaseId(1)), table.remaining_s(slot)), (None, 0));
    }
}
