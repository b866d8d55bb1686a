//! The choice of the chunks that a relocation empties.
//!
//! A value that crosses the end of a chunk links it to the next one. Linked chunks form a *run*. Moving all values of a run frees
//! exactly its chunks, and leaves no gap in any other. So a large value is never moved for a small gain.

use crate::row_head::CHUNK_BYTES;
use std::collections::BTreeSet;
use std::ops::Range;

/// The use of all chunks of a file. It takes a thousandth of their size.
#[derive(Default)]
pub(crate) struct ChunkUsage {
    /// **Invariant:** ordered by number.
    chunks: Vec<Chunk>,
}

struct Chunk {
    number: u64,
    /// A short chunk counts with the full size.
    unused_bytes: u32,
    is_linked_to_next: bool,
}

impl ChunkUsage {
    /// Returns the number of the last chunk that was added.
    pub(crate) fn last(&self) -> Option<u64> {
        self.chunks.last().map(|chunk| chunk.number)
    }

    /// Adds a chunk after the last one.
    pub(crate) fn push(&mut self, number: u64, live_bytes: u64) {
        let unused_bytes = (CHUNK_BYTES as u64).saturating_sub(live_bytes);
        self.chunks.push(Chunk {
            number,
            unused_bytes: u32::try_from(unused_bytes).expect("a chunk is small"),
            is_linked_to_next: false,
        });
    }

    /// Records that one value spans the chunks with these numbers: links each of them but the last to the next one.
    pub(crate) fn link(&mut self, numbers: Range<u64>) {
        let first = self
            .chunks
            .partition_point(|chunk| chunk.number < numbers.start);
        let last_number = numbers.end.saturating_sub(1);
        for chunk in &mut self.chunks[first..] {
            if chunk.number >= last_number {
                break;
            }
            chunk.is_linked_to_next = true;
        }
    }

    pub(crate) fn unused_bytes(&self) -> u64 {
        unused_bytes(&self.chunks)
    }

    /// Returns the numbers of the chunks to empty: those of the sparsest runs, as many as needed so that the remaining
    /// chunks have at most `unused_bytes_max` unused bytes.
    pub(crate) fn sparsest(&self, unused_bytes_max: u64) -> BTreeSet<u64> {
        let mut runs = Vec::from_iter(
            self.chunks
                .split_inclusive(|chunk| !chunk.is_linked_to_next),
        );
        // The densest runs come first, and stay as long as they fit into the limit.
        runs.sort_by_cached_key(|run| unused_bytes(run) / run.len() as u64);
        let mut kept_count = 0;
        let mut kept_unused_bytes = 0;
        for run in &runs {
            kept_unused_bytes += unused_bytes(run);
            if kept_unused_bytes > unused_bytes_max {
                break;
            }
            kept_count += 1;
        }
        let sparse_chunks = runs.into_iter().skip(kept_count).flatten();
        sparse_chunks.map(|chunk| chunk.number).collect()
    }
}

fn unused_bytes(chunks: &[Chunk]) -> u64 {
    chunks
        .iter()
        .map(|chunk| u64::from(chunk.unused_bytes))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_runs_are_chosen_and_the_sparsest_first() {
        let mut usage = ChunkUsage::default();
        for (number, unused) in [
            (1, 16_000),
            (2, 0),
            (3, 0),
            (5, 9_000),
            (6, 7_000),
            (7, 12_000),
        ] {
            usage.push(number, CHUNK_BYTES as u64 - unused);
        }
        for numbers in [1..4, 5..7, 7..8, 0..0, 20..30] {
            usage.link(numbers);
        }
        assert_eq!(usage.sparsest(44_000), [].into());
        assert_eq!(usage.sparsest(43_999), [7].into());
        assert_eq!(usage.sparsest(16_000), [5, 6, 7].into());
    }
}
