//! Format of redb's B-trees, as far as it is needed to verify and read them without redb.
//!
//! The header links to two directories of tables, a directory links to the root of each table, and a branch links to its children.
//! Each link has the checksum of its target. So a node that matches its link provably belongs to the commit in the header, which the
//! checksum of a page cannot show: that is equally valid for an earlier or later use of the page.
//!
//! **Shape** of a node with `n` keys, numbers little endian. Ends are offsets in the node, and are omitted for a fixed width.
//!
//! | node | content |
//! |---|---|
//! | leaf | 1, padding, `n` in 2 bytes; `n` key ends and `n` value ends of 4 bytes; keys; values |
//! | branch | 2, padding, `n` in 2 bytes, 4 bytes of padding; `n + 1` checksums of 16 bytes; `n + 1` page numbers of 8 bytes; `n` key ends; keys |
//!
//! A checksum is the XXH3-128 of a node up to its last key or value. Child `i` has the keys after key `i - 1`, up to key `i`.
//!
//! Source: redb 4.4.0 `src/tree_store/btree_base.rs`, `table_tree_base.rs`, `page_store/header.rs`, `page_store/base.rs`.
//!
//! This file must be reviewed with each redb version. Salvage and `data inspect` also read the trees without redb (`scan.rs`), and
//! `etcd-data/src/salvage.rs` lists the possible results.

use std::ops::Range;
use twox_hash::XxHash3_128;

const LEAF: u8 = 1;
const BRANCH: u8 = 2;
/// First byte of the definition of a table with one value per key. Quorate and redb itself use no others.
const NORMAL_TABLE: u8 = 3;
/// Largest order of a node.
const ORDER_MAX: u8 = 20;
/// Most levels of a tree. Source: redb 4.4.0 `src/tree_store/btree_base.rs` `MAX_BTREE_DEPTH`.
pub(crate) const DEPTH_MAX: usize = 128;

/// Reference to a node, with all that is needed to verify it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    /// Number of the node's first page.
    pub(crate) page: u32,
    /// Lowest 64 bits of the node's checksum.
    pub(crate) checksum: u64,
    /// Binary logarithm of the number of pages. **Invariant:** at most [`ORDER_MAX`].
    order: u8,
    shape: Shape,
}

/// Kind of rows in a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// Width of each key, if that is fixed.
    key_bytes: Option<u8>,
    /// Width of each value, if that is fixed.
    value_bytes: Option<u8>,
    /// True if the values are definitions of tables.
    is_directory: bool,
}

/// The last commit, as redb's header describes it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Commit {
    /// Directory of Quorate's tables.
    pub(crate) tables: Option<Link>,
    /// Directory of redb's own tables, which track the free pages.
    pub(crate) system_tables: Option<Link>,
    region_header_pages: u32,
    region_data_pages: u32,
}

/// A leaf or a branch. Its methods return `None` for bytes that are neither.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    bytes: &'a [u8],
    shape: Shape,
}

impl Link {
    /// Returns the number of the node's pages.
    pub(crate) fn pages(self) -> usize {
        1 << self.order
    }

    /// Interprets the bytes of the pages that it refers to.
    pub(crate) fn node(self, bytes: &[u8]) -> Node<'_> {
        let shape = self.shape;
        Node { bytes, shape }
    }

    /// Returns true if the bytes are the node that it was written for.
    pub(crate) fn matches(self, bytes: &[u8]) -> bool {
        self.node(bytes).checksum() == Some(self.checksum)
    }

    #[cfg(test)]
    pub(crate) fn for_test(page: u32, checksum: u64) -> Link {
        let shape = Shape {
            key_bytes: None,
            value_bytes: None,
            is_directory: false,
        };
        Link {
            page,
            checksum,
            order: 0,
            shape,
        }
    }
}

impl Commit {
    /// Decodes the primary commit slot. Returns `None` if the header is too short, as in a file that redb has not initialized.
    pub(crate) fn decode(header: &[u8]) -> Option<Commit> {
        let slot = header.get(64 + 128 * usize::from(header.get(9)? & 1)..)?;
        let mut commit = Commit {
            region_header_pages: u32::from_le_bytes(field(header, 16)?),
            region_data_pages: u32::from_le_bytes(field(header, 20)?),
            ..Commit::default()
        };
        let shape = Shape {
            key_bytes: None,
            value_bytes: None,
            is_directory: true,
        };
        let root = |flag_at: usize, at: usize| {
            slot.get(flag_at).filter(|exists| **exists != 0)?;
            commit.link(field(slot, at)?, field(slot, at + 8)?, shape)
        };
        let tables = root(1, 8);
        let system_tables = root(2, 40);
        commit.tables = tables;
        commit.system_tables = system_tables;
        Some(commit)
    }

    /// Returns the root of the table with this definition; `None` if the table is empty.
    pub(crate) fn table_root(&self, definition: &[u8]) -> Option<Link> {
        let width = |at: usize| match definition.get(at)? {
            0 => Some(None),
            _ => u8::try_from(u32::from_le_bytes(field(definition, at + 1)?))
                .ok()
                .map(Some),
        };
        if *definition.first()? != NORMAL_TABLE || *definition.get(9)? == 0 {
            return None;
        }
        let shape = Shape {
            key_bytes: width(42)?,
            value_bytes: width(47)?,
            is_directory: false,
        };
        self.link(field(definition, 10)?, field(definition, 18)?, shape)
    }

    /// Returns child `n` of a branch.
    pub(crate) fn child(&self, branch: Node<'_>, n: usize) -> Option<Link> {
        let number_at = 8 + 16 * (branch.len() + 1) + 8 * n;
        let number = field(branch.bytes, number_at)?;
        let checksum = field(branch.bytes, 8 + 16 * n)?;
        self.link(number, checksum, branch.shape)
    }

    /// Returns all links in a node.
    pub(crate) fn links(&self, node: Node<'_>) -> Vec<Link> {
        if node.is_branch() {
            let children = (0..=node.len()).filter_map(|n| self.child(node, n));
            children.collect()
        } else if node.shape.is_directory {
            let roots = node.rows().filter_map(|(_, table)| self.table_root(table));
            roots.collect()
        } else {
            Vec::new()
        }
    }

    /// Decodes a page number: 20 bits for the index in a region, 20 for the region, and the highest 5 for the order.
    fn link(&self, number: [u8; 8], checksum: [u8; 8], shape: Shape) -> Option<Link> {
        let order = number[7] >> 3;
        let number = u64::from_le_bytes(number);
        let index = number & (0xf_ffff >> order);
        let region = (number >> 20) & 0xf_ffff;
        let header_pages = u64::from(self.region_header_pages);
        let region_pages = header_pages + u64::from(self.region_data_pages);
        let page = 1 + region * region_pages + header_pages + (index << order);
        (order <= ORDER_MAX).then_some(Link {
            page: u32::try_from(page).ok()?,
            checksum: u64::from_le_bytes(checksum),
            order,
            shape,
        })
    }
}

impl<'a> Node<'a> {
    pub(crate) fn is_branch(self) -> bool {
        self.bytes.first() == Some(&BRANCH)
    }

    /// Returns the number of keys.
    pub(crate) fn len(self) -> usize {
        field(self.bytes, 2).map_or(0, |len| u16::from_le_bytes(len).into())
    }

    /// Returns the lowest 64 bits of the checksum.
    pub(crate) fn checksum(self) -> Option<u64> {
        let checksum = XxHash3_128::oneshot(self.used_bytes()?);
        field(&checksum.to_le_bytes(), 0).map(u64::from_le_bytes)
    }

    /// Returns the node up to its last key or value.
    pub(crate) fn used_bytes(self) -> Option<&'a [u8]> {
        match *self.bytes.first()? {
            LEAF => self.bytes.get(..self.value_start(self.len())?),
            BRANCH => self.without_values(),
            _ => None,
        }
    }

    /// Returns the node up to its last key. That suffices to find a row, and the position of its value.
    pub(crate) fn without_values(self) -> Option<&'a [u8]> {
        self.bytes.get(..self.key_start(self.len())?)
    }

    /// Returns key `n`, or `None` after the last one.
    pub(crate) fn key(self, n: usize) -> Option<&'a [u8]> {
        (n < self.len()).then_some(())?;
        self.bytes.get(self.key_start(n)?..self.key_start(n + 1)?)
    }

    /// Returns row `n` of a leaf, or `None` after the last one.
    pub(crate) fn row(self, n: usize) -> Option<(&'a [u8], &'a [u8])> {
        Some((self.key(n)?, self.bytes.get(self.value_range(n)?)?))
    }

    /// Returns the position of value `n` in a leaf.
    pub(crate) fn value_range(self, n: usize) -> Option<Range<usize>> {
        Some(self.value_start(n)?..self.value_start(n + 1)?)
    }

    /// Returns the rows of a leaf in order.
    pub(crate) fn rows(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        (0..).map_while(move |n| self.row(n))
    }

    /// Returns the number of the first key for which `is_before` is false, or the number of keys.
    pub(crate) fn partition_point(self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.key(middle).is_none_or(&is_before) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Returns the offsets of the key ends, of the value ends and of the keys.
    fn sections(self) -> [usize; 3] {
        let ends_bytes = |width: Option<u8>| width.map_or(4 * self.len(), |_| 0);
        let (key_ends, value_ends_bytes) = match self.is_branch() {
            true => (8 + 24 * (self.len() + 1), 0),
            false => (4, ends_bytes(self.shape.value_bytes)),
        };
        let value_ends = key_ends + ends_bytes(self.shape.key_bytes);
        [key_ends, value_ends, value_ends + value_ends_bytes]
    }

    fn key_start(self, n: usize) -> Option<usize> {
        let [ends, _, first] = self.sections();
        self.start(n, first, ends, self.shape.key_bytes)
    }

    fn value_start(self, n: usize) -> Option<usize> {
        let [_, ends, _] = self.sections();
        let first = self.key_start(self.len())?;
        self.start(n, first, ends, self.shape.value_bytes)
    }

    /// Returns the offset of item `n` of a section that begins at `first`.
    fn start(self, n: usize, first: usize, ends: usize, width: Option<u8>) -> Option<usize> {
        match (width, n) {
            (Some(width), _) => first.checked_add(usize::from(width) * n),
            (None, 0) => Some(first),
            (None, _) => {
                usize::try_from(u32::from_le_bytes(field(self.bytes, ends + 4 * (n - 1))?)).ok()
            }
        }
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
