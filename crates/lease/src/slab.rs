//! A slab with 32-bit slot numbers, whose clones share their memory.

use crate::chunks::Chunks;

/// Storage of values under small, stable slot numbers. Slots are reused after removal.
///
/// There is a value for each key with a lease, so numbers have 32 bits, and the free slots need no list of their own.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    slots: Chunks<Slot<T>>,
    /// Number of slots that were ever used.
    end: u32,
    /// Next free slot; [`NIL`] if there is none.
    free: u32,
    len: usize,
}

/// Slot number that means "no slot".
pub(crate) const NIL: u32 = u32::MAX;

#[derive(Clone, Debug)]
pub(crate) enum Slot<T> {
    /// A free slot, with the number of the next free one.
    Free(u32),
    Used(T),
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self::Free(NIL)
    }
}

impl<T: Clone> Slab<T> {
    pub(crate) fn new() -> Self {
        Self {
            slots: Chunks::new(),
            end: 0,
            free: NIL,
            len: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Stores a value and returns its slot.
    ///
    /// # Panics
    /// The slab already has 2^32 - 1 values.
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        self.len += 1;
        if self.free == NIL {
            // A slot that was never used is free, and has no successor in the free list.
            assert!(self.end != NIL, "slab is full");
            self.free = self.end;
            self.end += 1;
        }
        let slot = self.free;
        match std::mem::replace(self.slots.get_mut(slot), Slot::Used(value)) {
            Slot::Free(next) => self.free = next,
            Slot::Used(_) => panic!("slot {slot} of the free list is in use"),
        }
        slot
    }

    /// Removes the value of a slot in use.
    ///
    /// # Panics
    /// The slot is free.
    pub(crate) fn remove(&mut self, slot: u32) -> T {
        match std::mem::replace(self.slots.get_mut(slot), Slot::Free(self.free)) {
            Slot::Used(value) => {
                self.free = slot;
                self.len -= 1;
                value
            }
            Slot::Free(_) => panic!("slot {slot} is removed twice"),
        }
    }

    /// Returns the value of a slot in use.
    ///
    /// # Panics
    /// The slot is free.
    pub(crate) fn get(&self, slot: u32) -> &T {
        match self.slots.get(slot) {
            Some(Slot::Used(value)) => value,
            _ => panic!("slot {slot} is not in use"),
        }
    }

    /// Returns the value of a slot in use, for changing it.
    ///
    /// # Panics
    /// The slot is free.
    pub(crate) fn get_mut(&mut self, slot: u32) -> &mut T {
        match self.slots.get_mut(slot) {
            Slot::Used(value) => value,
            Slot::Free(_) => panic!("slot {slot} is not in use"),
        }
    }

    /// Iterates over the slots in use, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..self.end).filter_map(|n| match self.slots.get(n)? {
            Slot::Used(value) => Some((n, value)),
            Slot::Free(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_slots_are_reused_and_other_values_stay() {
        let mut slab = Slab::new();
        let a = slab.insert("a");
        let b = slab.insert("b");
        assert_eq!(slab.remove(a), "a");
        let c = slab.insert("c");
        assert_eq!((c, slab.len(), *slab.get(b)), (a, 2, "b"));
        *slab.get_mut(b) = "d";
        assert_eq!(slab.iter().collect::<Vec<_>>(), [(c, &"c"), (b, &"d")]);
    }

    #[test]
    #[should_panic(expected = "removed twice")]
    fn removing_twice_panics() {
        let mut slab = Slab::new();
        let a = slab.insert(());
        slab.remove(a);
        slab.remove(a);
    }
}
