//! Index between leases and their keys, and snapshots of these keys.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};

use crate::chunks::Chunks;
use crate::slab::{NIL, Slab};

const TABLES: usize = 256;

/// Returns the table of a hash, from bits that the tables themselves do not use.
fn table_of(hash: u64) -> usize {
    usize::from(hash.to_le_bytes()[5])
}

/// Keys attached to leases. A key is attached to at most one lease.
///
/// **Shape**: the keys of a lease form a doubly linked list through the items. So an attached key costs its bytes and about 45
/// more, a lease without keys costs at most eight, and attaching and detaching take constant time. The key is copied when it is attached,
/// since its request may be large and must not be kept in memory for it.
#[derive(Debug)]
pub(crate) struct Attachments {
    items: Slab<Item>,
    /// Items by key; never iterated. A table pauses the member while it grows, so there are many.
    by_key: Box<[HashTable<u32>; TABLES]>,
    hasher: DefaultHashBuilder,
    /// List of keys of each lease, indexed by the lease's slot.
    lists: Chunks<List>,
}

/// Attached keys at one moment. It shares its memory with the lessor, and any thread can list it.
#[derive(Debug)]
pub struct KeySnapshot {
    items: Arc<Slab<Item>>,
    /// List of the lease; `None` for the keys of all leases.
    list: Option<List>,
}

impl KeySnapshot {
    /// Returns the number of keys.
    pub fn key_count(&self) -> usize {
        self.list.map_or(self.items.len(), |list| list.len as usize)
    }

    /// Iterates over the keys in no particular order, without copying them.
    pub fn iter(&self) -> Box<dyn Iterator<Item = &[u8]> + '_> {
        match self.list {
            Some(list) => Box::new(list.iter(&self.items)),
            None => Box::new(self.items.iter().map(|(_, item)| &*item.key)),
        }
    }

    /// Returns the keys. Those of a single lease are in the order in which they were attached.
    pub fn keys(&self) -> Vec<Bytes> {
        match self.list {
            Some(list) => list.keys(&self.items),
            None => self.iter().map(Bytes::copy_from_slice).collect(),
        }
    }
}

#[derive(Clone, Debug)]
struct Item {
    key: Box<[u8]>,
    lease: u32,
    prev: u32,
    next: u32,
}

#[derive(Clone, Copy, Debug)]
struct List {
    head: u32,
    len: u32,
}

impl List {
    /// Iterates over the keys, the newest first.
    fn iter(self, items: &Slab<Item>) -> impl Iterator<Item = &[u8]> {
        let item_at = move |slot| (slot != NIL).then(|| items.get(slot));
        let newest_first =
            std::iter::successors(item_at(self.head), move |item| item_at(item.next));
        newest_first.map(|item| &*item.key)
    }

    /// Returns the keys in the order in which they were attached.
    fn keys(self, items: &Slab<Item>) -> Vec<Bytes> {
        let mut keys = Vec::with_capacity(self.len as usize);
        keys.extend(self.iter(items).map(Bytes::copy_from_slice));
        keys.reverse();
        keys
    }
}

impl Default for List {
    fn default() -> Self {
        Self { head: NIL, len: 0 }
    }
}

impl Attachments {
    pub(crate) fn new() -> Self {
        Self {
            items: Slab::new(),
            by_key: Box::new([const { HashTable::new() }; TABLES]),
            hasher: DefaultHashBuilder::default(),
            lists: Chunks::new(),
        }
    }

    /// Returns the number of attached keys.
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the slot of the lease that the key is attached to.
    pub(crate) fn lease_of(&self, key: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash_one(key);
        let item =
            self.by_key[table_of(hash)].find(hash, |&item| *self.items.get(item).key == *key)?;
        Some(self.items.get(*item).lease)
    }

    /// Attaches the key to the lease in slot `lease`, and detaches it from any other lease.
    pub(crate) fn attach(&mut self, key: &[u8], lease: u32) {
        let hash = self.hasher.hash_one(key);
        let items = &self.items;
        let existing = self.by_key[table_of(hash)]
            .find(hash, |&item| *items.get(item).key == *key)
            .copied();
        let item = match existing {
            Some(item) if self.items.get(item).lease == lease => return,
            Some(item) => {
                self.unlink(item);
                item
            }
            None => {
                let item = self.items.insert(Item {
                    key: key.into(),
                    lease,
                    prev: NIL,
                    next: NIL,
                });
                let rehash = |&slot: &u32| self.hasher.hash_one(&*self.items.get(slot).key);
                self.by_key[table_of(hash)].insert_unique(hash, item, rehash);
                item
            }
        };
        self.link(item, lease);
    }

    /// Detaches the key from its lease, if it has one.
    pub(crate) fn detach(&mut self, key: &[u8]) {
        let hash = self.hasher.hash_one(key);
        let items = &self.items;
        let found =
            self.by_key[table_of(hash)].find_entry(hash, |&item| *items.get(item).key == *key);
        if let Ok(entry) = found {
            let (item, _) = entry.remove();
            self.unlink(item);
            self.items.remove(item);
        }
    }

    /// Returns the number of keys of a lease.
    pub(crate) fn len_of(&self, lease: u32) -> usize {
        self.list(lease).len as usize
    }

    /// Returns the keys of a lease in byte order.
    pub(crate) fn keys(&self, lease: u32) -> Vec<Bytes> {
        let mut keys = self.keys_in_attach_order(lease);
        keys.sort_unstable();
        keys
    }

    /// Returns the keys of a lease in the order in which they were attached.
    pub(crate) fn keys_in_attach_order(&self, lease: u32) -> Vec<Bytes> {
        self.list(lease).keys(&self.items)
    }

    /// Iterates over the keys of a lease, the newest first.
    pub(crate) fn iter(&self, lease: u32) -> impl Iterator<Item = &[u8]> {
        self.list(lease).iter(&self.items)
    }

    /// Returns the keys of a lease as they are now.
    pub(crate) fn snapshot(&self, lease: u32) -> KeySnapshot {
        self.narrow(&self.snapshot_all(), lease)
    }

    /// Returns the keys of one lease from a snapshot of the current state.
    pub(crate) fn narrow(&self, all: &KeySnapshot, lease: u32) -> KeySnapshot {
        KeySnapshot {
            items: Arc::clone(&all.items),
            list: Some(self.list(lease)),
        }
    }

    /// Returns the keys of all leases as they are now.
    pub(crate) fn snapshot_all(&self) -> KeySnapshot {
        KeySnapshot {
            items: Arc::new(self.items.clone()),
            list: None,
        }
    }

    /// Detaches all keys from the lease in slot `lease`.
    pub(crate) fn detach_all(&mut self, lease: u32) {
        let mut slot = self.list(lease).head;
        while slot != NIL {
            let item = self.items.remove(slot);
            let hash = self.hasher.hash_one(&*item.key);
            let table = &mut self.by_key[table_of(hash)];
            let Ok(entry) = table.find_entry(hash, |&indexed| indexed == slot) else {
                panic!("an attached key is not in the index");
            };
            entry.remove();
            slot = item.next;
        }
        self.lists.reset(lease);
    }

    /// Returns the head and the length of the key list of the lease in this slot.
    fn list(&self, lease: u32) -> List {
        self.lists.value(lease)
    }

    /// Puts a key's item at the front of a lease's list.
    fn link(&mut self, item: u32, lease: u32) {
        let list = self.lists.get_mut(lease);
        let head = std::mem::replace(&mut list.head, item);
        list.len += 1;
        if head != NIL {
            self.items.get_mut(head).prev = item;
        }
        let node = self.items.get_mut(item);
        node.lease = lease;
        node.prev = NIL;
        node.next = head;
    }

    /// Takes a key's item out of its lease's list. The item itself stays stored.
    fn unlink(&mut self, item: u32) {
        let &Item {
            lease, prev, next, ..
        } = self.items.get(item);
        let list = self.lists.get_mut(lease);
        list.len -= 1;
        if prev == NIL {
            list.head = next;
        } else {
            self.items.get_mut(prev).next = next;
        }
        if next != NIL {
            self.items.get_mut(next).prev = prev;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn attachments_match_map_model(steps in prop::collection::vec((0..4u8, 0..6u8, 0..4u32), 1..80)) {
            let mut attachments = Attachments::new();
            let mut model = BTreeMap::<Vec<u8>, u32>::new();
            for (what, key, lease) in steps {
                let key = vec![b'k', key];
                match what {
                    0 | 1 => {
                        attachments.attach(&key, lease);
                        model.insert(key, lease);
                    }
                    2 => {
                        attachments.detach(&key);
                        model.remove(&key);
                    }
                    _ => {
                        attachments.detach_all(lease);
                        model.retain(|_, l| *l != lease);
                    }
                }
                prop_assert_eq!(attachments.len(), model.len());
                for n in 0..6 {
                    prop_assert_eq!(attachments.lease_of(&[b'k', n]), model.get(&[b'k', n][..]).copied());
                }
                for lease in 0..4 {
                    let want: BTreeSet<Vec<u8>> = model.iter().filter(|&(_, &l)| l == lease).map(|(k, _)| k.clone()).collect();
                    let got: Vec<Vec<u8>> = attachments.keys(lease).iter().map(|k| k.to_vec()).collect();
                    prop_assert_eq!(got, want.into_iter().collect::<Vec<_>>());
                }
            }
        }
    }

    #[test]
    fn attached_key_does_not_keep_request_in_memory() {
        let request = Bytes::from(vec![7; 1 << 20]);
        let mut attachments = Attachments::new();
        attachments.attach(&request.slice(..4), 0);
        assert!(request.is_unique(), "the key must have been copied");
    }
}
