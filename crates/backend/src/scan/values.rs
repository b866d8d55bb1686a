//! Reads the large values of a damaged file from their chunks.

use super::tree_reader::{Leaf, TreeReader, Walk};
use crate::damage::PageDamage;
use crate::paged_file::PAGE_LEN;
use crate::row_head::{Head, chunk_number};
use crate::tree::Link;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

/// Offset of the chunk in a leaf without other rows: after the header, the end of the value and the chunk's number.
const ONLY_CHUNK_AT: usize = 16;

/// Reader of whole records.
pub(super) struct ValueReader {
    chunks: Option<Link>,
    /// Numbers of all chunks; empty unless the intact pages of a lost leaf may be used.
    numbers: BTreeSet<u64>,
}

/// Result of reading a large value.
pub(super) struct Value {
    /// The whole record; `None` if a part is lost.
    pub(super) record: Option<Vec<u8>>,
    /// The first damage at which redb would fail to read it.
    pub(super) damage: Option<PageDamage>,
}

impl ValueReader {
    pub(super) fn new(chunks: Option<Link>) -> ValueReader {
        let numbers = BTreeSet::new();
        ValueReader { chunks, numbers }
    }

    /// Lets reads use the intact pages of lost leaves. Only their page checksums prove these, so the file must not have pages of
    /// several commits. `live_bytes` is the root of the table that lists the chunks.
    pub(super) fn use_intact_pages(&mut self, trees: &mut TreeReader, live_bytes: Option<Link>) {
        let mut walk = Walk::new(live_bytes);
        while let Some(leaf) = trees.next_leaf(&mut walk) {
            let Ok(node) = leaf.node() else {
                // With an incomplete list, `intact_part` could mistake a leaf of several chunks for one of a single
                // chunk.
                return self.numbers.clear();
            };
            self.numbers
                .extend(node.rows().map(|(key, _)| chunk_number(key)));
        }
    }

    /// Assembles the whole record of a head from its chunks. Stops at the first part that is lost.
    pub(super) fn read(&self, trees: &mut TreeReader, head: &Head<'_>) -> Value {
        let (before, after) = head.around_value();
        let mut record = before.to_vec();
        let mut damage = None;
        let lost = |damage| Value {
            record: None,
            damage,
        };
        for (number, part) in head.parts() {
            let Some(root) = self.chunks else {
                return lost(damage);
            };
            let leaf = trees.find(root, |key| chunk_number(key) < number);
            damage = damage.or(leaf.path().find_map(|node| node.damage));
            let bytes = match leaf.node() {
                Ok(node) => node
                    .rows()
                    .find(|(key, _)| chunk_number(key) == number)
                    .and_then(|(_, chunk)| chunk.get(part)),
                Err(_) => self.intact_part(&leaf, number, part),
            };
            let Some(bytes) = bytes else {
                return lost(damage);
            };
            record.extend_from_slice(bytes);
        }
        record.extend_from_slice(after);
        Value {
            record: Some(record),
            damage,
        }
    }

    /// Returns a part of the only chunk of a lost leaf, if it lies on pages that match their checksums.
    fn intact_part<'a>(&self, leaf: &'a Leaf, number: u64, part: Range<usize>) -> Option<&'a [u8]> {
        let (after, up_to) = leaf.bounds();
        let after = after.map_or(Bound::Unbounded, |key| Bound::Excluded(chunk_number(key)));
        let up_to = up_to.map_or(u64::MAX, chunk_number);
        // The position of the chunk in the leaf is known only if the leaf has no other one.
        let from_leaf_on = self.numbers.range((after, Bound::Unbounded));
        let numbers_in_leaf = from_leaf_on.take_while(|other| **other <= up_to);
        if !numbers_in_leaf.eq([&number]) {
            return None;
        }
        let in_leaf = ONLY_CHUNK_AT + part.start..ONLY_CHUNK_AT + part.end;
        let pages = in_leaf.start / PAGE_LEN..in_leaf.end.div_ceil(PAGE_LEN);
        if leaf.raw.bad_pages.iter().any(|page| pages.contains(page)) {
            return None;
        }
        leaf.raw.bytes.get(in_leaf)
    }
}
