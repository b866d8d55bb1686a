//! A slab that grows and shrinks in chunks, for the watchers, groups and streams of a hub.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

use super::indexes::SlabIndex;

/// Number of slots in a chunk.
const CHUNK_SLOTS: u32 = 1024;

/// Storage of values under small, stable numbers. Numbers are reused after removal.
///
/// It grows and shrinks by chunks, so that no insertion moves many values. Unlike the slab of `quorate-lease`, it can look up
/// numbers that may be free, such as that of a canceled watcher.
#[derive(Debug)]
pub(super) struct Slab<I, T> {
    chunks: Vec<Chunk<T>>,
    /// Positions of the chunks that are not full. The first one is filled first, so that later ones can become empty.
    with_room: BTreeSet<u32>,
    len: usize,
    index_type: PhantomData<I>,
}

#[derive(Debug)]
struct Chunk<T> {
    slots: Vec<Option<T>>,
    /// Positions of the free slots.
    free: Vec<u32>,
}

impl<I: SlabIndex, T> Default for Slab<I, T> {
    fn default() -> Self {
        Slab::new()
    }
}

impl<I: SlabIndex, T> Slab<I, T> {
    pub(super) fn new() -> Slab<I, T> {
        Slab {
            chunks: Vec::new(),
            with_room: BTreeSet::new(),
            len: 0,
            index_type: PhantomData,
        }
    }

    /// Stores a value and returns its number.
    pub(super) fn insert(&mut self, value: T) -> I {
        if self.with_room.is_empty() {
            self.with_room.insert(to_number(self.chunks.len()));
            self.chunks.push(Chunk::new());
        }
        let position = *self.with_room.first().expect("a chunk was added above");
        let chunk = &mut self.chunks[position as usize];
        let slot = match chunk.free.pop() {
            Some(slot) => slot,
            None => {
                chunk.slots.push(None);
                to_number(chunk.slots.len() - 1)
            }
        };
        chunk.slots[slot as usize] = Some(value);
        if chunk.is_full() {
            self.with_room.remove(&position);
        }
        self.len += 1;
        let number = position as usize * CHUNK_SLOTS as usize + slot as usize;
        I::from_number(to_number(number))
    }

    /// Removes the value at a number and returns it.
    ///
    /// # Panics
    /// There is no value at this number.
    pub(super) fn remove(&mut self, at: I) -> T {
        let position = at.number() / CHUNK_SLOTS;
        let slot = at.number() % CHUNK_SLOTS;
        let chunk = &mut self.chunks[position as usize];
        if chunk.is_full() {
            self.with_room.insert(position);
        }
        let value = chunk.slots[slot as usize].take();
        chunk.free.push(slot);
        // An empty chunk frees its memory, unless it is the first one.
        if position > 0 && chunk.free.len() == chunk.slots.len() {
            *chunk = Chunk::new();
        }
        self.len -= 1;
        value.expect("the slot is in use")
    }

    pub(super) fn get(&self, at: I) -> Option<&T> {
        let chunk = self.chunks.get((at.number() / CHUNK_SLOTS) as usize)?;
        chunk
            .slots
            .get((at.number() % CHUNK_SLOTS) as usize)?
            .as_ref()
    }

    pub(super) fn get_mut(&mut self, at: I) -> Option<&mut T> {
        let chunk = self.chunks.get_mut((at.number() / CHUNK_SLOTS) as usize)?;
        chunk
            .slots
            .get_mut((at.number() % CHUNK_SLOTS) as usize)?
            .as_mut()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Iterates over the values, ordered by their numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (I, &T)> {
        (0..)
            .zip(&self.chunks)
            .flat_map(|(position, chunk)| (position * CHUNK_SLOTS..).zip(&chunk.slots))
            .filter_map(|(at, slot)| Some((I::from_number(at), slot.as_ref()?)))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        let slots = self.chunks.iter_mut().flat_map(|chunk| &mut chunk.slots);
        slots.flatten()
    }
}

impl<T> Chunk<T> {
    fn new() -> Chunk<T> {
        Chunk {
            slots: Vec::new(),
            free: Vec::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.free.is_empty() && self.slots.len() == CHUNK_SLOTS as usize
    }
}

fn to_number(position: usize) -> u32 {
    u32::try_from(position).expect("fewer than 2^32 values fit in memory")
}

impl<I: SlabIndex, T> Index<I> for Slab<I, T> {
    type Output = T;

    fn index(&self, at: I) -> &T {
        self.get(at).expect("the slot is in use")
    }
}

impl<I: SlabIndex, T> IndexMut<I> for Slab<I, T> {
    fn index_mut(&mut self, at: I) -> &mut T {
        self.get_mut(at).expect("the slot is in use")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_chunks_are_freed_and_low_numbers_are_reused_first() {
        let mut slab: Slab<u32, u32> = Slab::new();
        for value in 0..3 * CHUNK_SLOTS {
            assert_eq!(slab.insert(value), value);
        }
        for at in (CHUNK_SLOTS..2 * CHUNK_SLOTS).chain([7, 2 * CHUNK_SLOTS]) {
            assert_eq!(slab.remove(at), at);
            assert_eq!(slab.get(at), None);
        }
        assert_eq!(slab.chunks[1].slots.capacity(), 0);
        assert_eq!(slab.len(), slab.iter().count());
        assert!(slab.iter().all(|(at, value)| at == *value));
        assert_eq!([slab.insert(0), slab.insert(0)], [7, CHUNK_SLOTS]);
    }
}
