//! Cache of decoded request headers.
use std::collections::VecDeque;
use std::sync::Arc;

use crate::head::RequestHead;

/// Most headers in the cache.
const HEADS_MAX: usize = 8;

/// Longest header block in the cache, in bytes.
const BLOCK_MAX_BYTES: usize = 512;

/// Decoded headers by their header block. A block decodes to the same header while the decoder's table does not change.
#[derive(Debug, Default)]
pub(crate) struct KnownHeads {
    /// Newest first.
    heads: VecDeque<(Box<[u8]>, Arc<RequestHead>)>,
    /// Version of the decoder's table for which the cache is valid.
    table_version: u64,
}

impl KnownHeads {
    /// Returns the cached header of a block. Returns `None` if there is none for this version of the decoder's table.
    pub(crate) fn get(&self, block: &[u8], table_version: u64) -> Option<Arc<RequestHead>> {
        if self.table_version != table_version {
            return None;
        }
        let (_, head) = self.heads.iter().find(|(known, _)| **known == *block)?;
        Some(head.clone())
    }

    /// Caches the header of a block that did not change the decoder's table, unless the block is long. Drops the headers of
    /// another table version, and the oldest one if the cache is full.
    pub(crate) fn insert(&mut self, block: &[u8], table_version: u64, head: &Arc<RequestHead>) {
        if self.table_version != table_version {
            self.heads.clear();
            self.table_version = table_version;
        }
        if block.len() <= BLOCK_MAX_BYTES {
            self.heads.truncate(HEADS_MAX - 1);
            self.heads.push_front((block.into(), head.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_blocks_are_known_until_the_table_changes() {
        let mut known = KnownHeads::default();
        let head = Arc::new(RequestHead::default());
        let blocks: Vec<[u8; 2]> = (0..=9).map(|n| [0x82, n]).collect();
        blocks.iter().for_each(|b| known.insert(b, 1, &head));
        for (n, block) in blocks.iter().enumerate() {
            assert_eq!(known.get(block, 1).is_some(), n >= 2);
            assert!(known.get(block, 2).is_none());
        }
        known.insert(&[1], 2, &head);
        assert!(known.get(&[1], 2).is_some() && known.heads.len() == 1);
        known.insert(&[7; BLOCK_MAX_BYTES + 1], 2, &head);
        assert_eq!(known.heads.len(), 1);
    }
}
