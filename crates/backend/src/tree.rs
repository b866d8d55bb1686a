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

// Offsets in redb's header.
const FLAGS_AT: usize = 9;
const REGION_HEADER_PAGES_AT: usize = 16;
const REGION_DATA_PAGES_AT: usize = 20;
const COMMIT_SLOTS_AT: usize = 64;
/// Size of each of the two commit slots.
const COMMIT_SLOT_BYTES: usize = 128;

// Offsets in a commit slot. A root is a page number, followed by a checksum.
const HAS_TABLES_AT: usize = 1;
const HAS_SYSTEM_TABLES_AT: usize = 2;
const TABLES_ROOT_AT: usize = 8;
const SYSTEM_TABLES_ROOT_AT: usize = 40;

// Offsets in the definition of a table. A width is a byte that is 0 unless it is fixed, followed by the width in 4 bytes.
const HAS_ROOT_AT: usize = 9;
const ROOT_AT: usize = 10;
const KEY_WIDTH_AT: usize = 42;
const VALUE_WIDTH_AT: usize = 47;

// Sizes of the parts of a node.
const LEAF_HEADER_BYTES: usize = 4;
const BRANCH_HEADER_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 16;
const PAGE_NUMBER_BYTES: usize = 8;
const END_BYTES: usize = 4;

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

/// Offsets of the sections of a node.
struct Sections {
    key_ends: usize,
    value_ends: usize,
    keys: usize,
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
        let primary_slot = usize::from(header.get(FLAGS_AT)? & 1);
        let slot = header.get(COMMIT_SLOTS_AT + COMMIT_SLOT_BYTES * primary_slot..)?;
        let mut commit = Commit {
            region_header_pages: u32::from_le_bytes(field(header, REGION_HEADER_PAGES_AT)?),
            region_data_pages: u32::from_le_bytes(field(header, REGION_DATA_PAGES_AT)?),
            ..Commit::default()
        };
        let shape = Shape {
            key_bytes: None,
            value_bytes: None,
            is_directory: true,
        };
        commit.tables = commit.root(slot, HAS_TABLES_AT, TABLES_ROOT_AT, shape);
        commit.system_tables =
            commit.root(slot, HAS_SYSTEM_TABLES_AT, SYSTEM_TABLES_ROOT_AT, shape);
        Some(commit)
    }

    /// Returns the root of the table with this definition; `None` if the table is empty.
    pub(crate) fn table_root(&self, definition: &[u8]) -> Option<Link> {
        if *definition.first()? != NORMAL_TABLE {
            return None;
        }
        // The inner option is `None` for a width that is not fixed.
        let fixed_width = |at: usize| -> Option<Option<u8>> {
            if *definition.get(at)? == 0 {
                return Some(None);
            }
            let width = u32::from_le_bytes(field(definition, at + 1)?);
            u8::try_from(width).ok().map(Some)
        };
        let shape = Shape {
            key_bytes: fixed_width(KEY_WIDTH_AT)?,
            value_bytes: fixed_width(VALUE_WIDTH_AT)?,
            is_directory: false,
        };
        self.root(definition, HAS_ROOT_AT, ROOT_AT, shape)
    }

    /// Returns child `n` of a branch.
    pub(crate) fn child(&self, branch: Node<'_>, n: usize) -> Option<Link> {
        let child_count = branch.len() + 1;
        let numbers_at = BRANCH_HEADER_BYTES + CHECKSUM_BYTES * child_count;
        let number = field(branch.bytes, numbers_at + PAGE_NUMBER_BYTES * n)?;
        let checksum = field(branch.bytes, BRANCH_HEADER_BYTES + CHECKSUM_BYTES * n)?;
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

    /// Decodes the root at offset `root_at`. Returns `None` if the byte at `has_root_at` is 0, as for an empty tree.
    fn root(&self, bytes: &[u8], has_root_at: usize, root_at: usize, shape: Shape) -> Option<Link> {
        if *bytes.get(has_root_at)? == 0 {
            return None;
        }
        let number = field(bytes, root_at)?;
        let checksum = field(bytes, root_at + PAGE_NUMBER_BYTES)?;
        self.link(number, checksum, shape)
    }

    /// Decodes a page number: 20 bits for the index in a region, 20 for the region, and the highest 5 for the order.
    fn link(&self, number: [u8; 8], checksum: [u8; 8], shape: Shape) -> Option<Link> {
        const FIELD_BITS: u32 = 20;
        const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;
        let [.., highest_byte] = number;
        let order = highest_byte >> 3;
        let number = u64::from_le_bytes(number);
        // The index counts nodes of this order, not pages.
        let index = number & (FIELD_MASK >> order);
        let region = (number >> FIELD_BITS) & FIELD_MASK;
        let header_pages = u64::from(self.region_header_pages);
        let region_pages = header_pages + u64::from(self.region_data_pages);
        // The regions follow the page of redb's header.
        let region_start = 1 + region * region_pages;
        let page = region_start + header_pages + (index << order);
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
        if n >= self.len() {
            return None;
        }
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
            if self.key(middle).is_none_or(&is_before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Returns the offsets of the node's key ends, value ends and keys, as the table at the top of this file lays them
    /// out.
    fn sections(self) -> Sections {
        // Keys or values of a fixed width have no ends.
        let ends_bytes = |width: Option<u8>| match width {
            Some(_) => 0,
            None => END_BYTES * self.len(),
        };
        let (key_ends, value_ends_bytes) = if self.is_branch() {
            let children_bytes = (CHECKSUM_BYTES + PAGE_NUMBER_BYTES) * (self.len() + 1);
            (BRANCH_HEADER_BYTES + children_bytes, 0)
        } else {
            (LEAF_HEADER_BYTES, ends_bytes(self.shape.value_bytes))
        };
        let value_ends = key_ends + ends_bytes(self.shape.key_bytes);
        Sections {
            key_ends,
            value_ends,
            keys: value_ends + value_ends_bytes,
        }
    }

    fn key_start(self, n: usize) -> Option<usize> {
        let Sections { key_ends, keys, .. } = self.sections();
        self.start(n, keys, key_ends, self.shape.key_bytes)
    }

    fn value_start(self, n: usize) -> Option<usize> {
        let value_ends = self.sections().value_ends;
        let values = self.key_start(self.len())?;
        self.start(n, values, value_ends, self.shape.value_bytes)
    }

    /// Returns the offset of item `n` of a section that begins at `first`. Without a fixed `width`, an item begins where the one
    /// before it ends, and these ends are stored from offset `ends` on.
    fn start(self, n: usize, first: usize, ends: usize, width: Option<u8>) -> Option<usize> {
        if let Some(width) = width {
            return first.checked_add(usize::from(width) * n);
        }
        if n == 0 {
            return Some(first);
        }
        let previous_end = field(self.bytes, ends + END_BYTES * (n - 1))?;
        usize::try_from(u32::from_le_bytes(previous_end)).ok()
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
