//! A sparse array in copy-on-write chunks.

use std::sync::Arc;

/// Values by slot number, in chunks that are allocated when they are first written. A slot has the default value until then.
///
/// A `Vec` would copy all values when it grows, and the allocator would keep the old copy for a while. A clone shares the
/// chunks, and a shared chunk is copied before it is written.
#[derive(Clone, Debug)]
pub(crate) struct Chunks<T> {
    /// Each chunk is empty or has [`CHUNK_SLOTS`] values.
    chunks: Vec<Arc<[T]>>,
}

const CHUNK_SLOTS: usize = 1_024;

impl<T: Clone + Default> Chunks<T> {
    pub(crate) fn new() -> Self {
        Self { chunks: Vec::new() }
    }

    /// Returns the value of a slot, or `None` if its chunk was never written.
    pub(crate) fn get(&self, slot: u32) -> Option<&T> {
        let slot = slot as usize;
        self.chunks.get(slot / CHUNK_SLOTS)?.get(slot % CHUNK_SLOTS)
    }

    /// Returns a copy of the value of a slot, or the default value if the slot was never written.
    pub(crate) fn value(&self, slot: u32) -> T
    where
        T: Copy,
    {
        self.get(slot).copied().unwrap_or_default()
    }

    /// Returns the value of a slot, for changing it. Allocates its chunk if needed, and copies a chunk that a clone
    /// shares.
    pub(crate) fn get_mut(&mut self, slot: u32) -> &mut T {
        let chunk = slot as usize / CHUNK_SLOTS;
        let offset = slot as usize % CHUNK_SLOTS;
        if self.chunks.len() <= chunk {
            self.chunks.resize_with(chunk + 1, Arc::default);
        }
        let chunk = &mut self.chunks[chunk];
        if chunk.is_empty() {
            *chunk = (0..CHUNK_SLOTS).map(|_| T::default()).collect();
        }
        &mut Arc::make_mut(chunk)[offset]
    }

    /// Gives a slot the default value again. Does not allocate a chunk that was never written.
    pub(crate) fn reset(&mut self, slot: u32) {
        if self.get(slot).is_some() {
            *self.get_mut(slot) = T::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_chunks_are_allocated() {
        let mut chunks = Chunks::<u64>::new();
        *chunks.get_mut(5_000) = 7;
        chunks.reset(3);
        assert_eq!((chunks.get(3), chunks.get(5_001)), (None, Some(&0)));
        assert_eq!((chunks.value(5_000), chunks.value(9_000)), (7, 0));
        chunks.reset(5_000);
        assert_eq!(chunks.value(5_000), 0);
    }
}
