//! Reads single records without redb, which can neither read a part of a node nor try a read without waiting.
//!
//! | read | verified by | cached |
//! |---|---|---|
//! | a branch, or a leaf of table `key` | its page checksums and its link | the node |
//! | a leaf of chunks that is not cached | its page checksums and its link | its keys |
//! | the pages of one value in a cached leaf of chunks | their page checksums, which the whole read has proved to be this node's | the record, from its second read on |
//!
//! This reader has no errors, and records no damage. If it returns `None`, for whatever reason, the caller asks redb.
//!
//! The file is not memory-mapped, because I/O errors would become signals, and the kernel could reread a page after its checksum was
//! verified.

use super::{CHUNKS_TABLE, RedbFile};
use crate::node_cache::RowSpan;
use crate::paged_file::{PAGE_BYTES, PAGE_LEN, ReadMode};
use crate::revision::Revision;
use crate::row_head::{Head, RESERVED_BYTES_MAX, chunk_number, is_head};
use crate::table::Table;
use crate::tree::{Commit, DEPTH_MAX, Link, Node};
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use std::ops::Range;
use std::sync::OnceLock;

/// The trees of one commit.
pub(super) struct Trees {
    commit: Commit,
    /// Set by the first reader that finds them.
    roots: OnceLock<Roots>,
}

/// Roots of the tables. An empty table has none.
#[derive(Clone, Copy)]
struct Roots {
    rows: Option<Link>,
    chunks: Option<Link>,
}

/// Reader of the records of one commit. Records that are read in the order of their revisions share their reads.
pub(crate) struct RecordReader<'a> {
    file: &'a RedbFile,
    trees: &'a Trees,
    window: Window,
    /// Number of the chunk in which the previous value ended.
    last_chunk: Option<u64>,
}

/// A row of table `key`.
pub(crate) enum FoundRow {
    Record(Bytes),
    /// Its value is in the chunks.
    Head(Revision, Bytes),
}

/// The verified pages of the last read.
#[derive(Default)]
struct Window {
    /// Node of the pages; `None` if the read has failed.
    link: Option<Link>,
    /// Position of the pages in their node.
    range: Range<usize>,
    /// The pages, and the rest of earlier reads.
    buffer: Vec<u8>,
}

/// The trees that lead to a record.
#[derive(Clone, Copy)]
enum Tree {
    Directory,
    Rows,
    Chunks,
}

/// A node on the way to a row is not in the page cache, cannot be read, or is damaged.
struct UnreadNode;

impl Trees {
    pub(super) fn new(commit: Commit) -> Trees {
        let roots = OnceLock::new();
        Trees { commit, roots }
    }
}

impl FoundRow {
    /// Returns the length of the whole record in bytes.
    pub(crate) fn record_len(&self) -> Option<usize> {
        match self {
            FoundRow::Record(record) => Some(record.len()),
            FoundRow::Head(_, head) => Some(Head::decode(head)?.record_len()),
        }
    }
}

impl<'a> RecordReader<'a> {
    /// Creates a reader. The caller must prevent the reuse of the commit's pages.
    pub(super) fn new(file: &'a RedbFile, trees: &'a Trees) -> Self {
        RecordReader {
            file,
            trees,
            window: Window::default(),
            last_chunk: None,
        }
    }

    /// Returns the record of a revision, also of a tombstone.
    pub(crate) fn record(&mut self, revision: Revision, mode: ReadMode) -> Option<Bytes> {
        let row = self.row(revision, mode)?;
        self.assemble(row, mode)
    }

    /// Returns the row of a revision. Reads no chunk.
    pub(crate) fn row(&mut self, revision: Revision, mode: ReadMode) -> Option<FoundRow> {
        if let Some(record) = self.file.nodes.record(revision) {
            return Some(FoundRow::Record(record));
        }
        let root = self.roots(mode)?.rows?;
        for is_tombstone in [false, true] {
            let key = revision.table_key(is_tombstone);
            let copy_row = |_, leaf: Node<'_>, n| {
                let (_, row) = leaf.row(n)?;
                Some(Bytes::copy_from_slice(row))
            };
            let lookup = self.find(Tree::Rows, root, key.as_bytes(), mode, copy_row);
            let Some(row) = lookup.ok()? else {
                continue;
            };
            if self.file.has_chunks() && is_head(&row) {
                return Some(FoundRow::Head(revision, row));
            }
            return Some(FoundRow::Record(row));
        }
        None
    }

    /// Returns the whole record of a row.
    pub(crate) fn assemble(&mut self, row: FoundRow, mode: ReadMode) -> Option<Bytes> {
        match row {
            FoundRow::Record(record) => Some(record),
            FoundRow::Head(revision, head) => {
                let record = self.read_value(&Head::decode(&head)?, mode)?;
                self.file.nodes.offer_record(revision, &record);
                Some(record)
            }
        }
    }

    /// Returns the whole record of a head, with its value read from the chunks. Returns `None` if a part cannot be read
    /// in this mode.
    fn read_value(&mut self, head: &Head<'_>, mode: ReadMode) -> Option<Bytes> {
        let (before, after) = head.around_value();
        let mut record = Vec::with_capacity(head.record_len().min(RESERVED_BYTES_MAX));
        record.extend_from_slice(before);
        // If this value begins in the chunk where the previous one ended, the reads are probably sequential, so the
        // rest of each chunk is read ahead.
        let reads_ahead = self.last_chunk == Some(head.chunks().start);
        for (number, part) in head.parts() {
            match self.read_part(number, part, reads_ahead, mode) {
                Some(bytes) => record.extend_from_slice(bytes),
                // The loop continues, so that the system also prefetches the other parts. The length check below fails.
                None if mode == ReadMode::Hint => {}
                None => return None,
            }
            self.last_chunk = Some(number);
        }
        record.extend_from_slice(after);
        (record.len() == head.record_len()).then(|| record.into())
    }

    /// Returns some bytes of a chunk. With `reads_ahead`, it also reads the rest of the chunk.
    fn read_part(
        &mut self,
        number: u64,
        part: Range<usize>,
        reads_ahead: bool,
        mode: ReadMode,
    ) -> Option<&[u8]> {
        let root = self.roots(mode)?.chunks?;
        let locate = |link, leaf: Node<'_>, n| Some((link, leaf.value_range(n)?));
        let lookup = self.find(Tree::Chunks, root, &number.to_le_bytes(), mode, locate);
        // `chunk` and `wanted` are positions in the leaf.
        let (link, chunk) = lookup.ok().flatten()?;
        let wanted = chunk.start + part.start..chunk.start + part.end;
        if wanted.end > chunk.end {
            return None;
        }
        if self.window.get(link, &wanted).is_none() {
            let end = if reads_ahead { chunk.end } else { wanted.end };
            self.window.read(self.file, link, wanted.start..end, mode)?;
        }
        self.window.get(link, &wanted)
    }

    /// Returns the roots of table `key` and of the chunks, or `None` if the directory of tables cannot be read.
    fn roots(&mut self, mode: ReadMode) -> Option<Roots> {
        let Trees { commit, roots } = self.trees;
        if let Some(roots) = roots.get() {
            return Some(*roots);
        }
        let directory = commit.tables?;
        let mut root_of = |name: &str| {
            let decode_root = |_, leaf: Node<'_>, n| {
                let (_, definition) = leaf.row(n)?;
                commit.table_root(definition)
            };
            self.find(
                Tree::Directory,
                directory,
                name.as_bytes(),
                mode,
                decode_root,
            )
            .ok()
        };
        let found = Roots {
            rows: root_of(Table::Key.name())?,
            chunks: root_of(CHUNKS_TABLE)?,
        };
        Some(*roots.get_or_init(|| found))
    }

    /// Walks from `root` to the row with a key, through the cache of nodes. If the row exists, returns the result of `visit` for
    /// the link of its leaf, that leaf, and the number of the row in it.
    fn find<T>(
        &mut self,
        tree: Tree,
        root: Link,
        key: &[u8],
        mode: ReadMode,
        visit: impl FnOnce(Link, Node<'_>, usize) -> Option<T>,
    ) -> Result<Option<T>, UnreadNode> {
        let is_before = |other: &[u8]| match tree {
            Tree::Directory | Tree::Rows => other < key,
            Tree::Chunks => chunk_number(other) < chunk_number(key),
        };
        let mut nodes = self.file.nodes.read();
        let mut link = root;
        for _ in 0..DEPTH_MAX {
            let bytes = match nodes.get(link) {
                Some(bytes) => bytes,
                None => {
                    // The cache is unlocked during the read, which also inserts into it.
                    let load = || self.window.load_node(self.file, tree, link, mode);
                    RwLockReadGuard::unlocked(&mut nodes, load).ok_or(UnreadNode)?;
                    self.window.bytes()
                }
            };
            let node = link.node(bytes);
            let n = node.partition_point(is_before);
            if node.is_branch() {
                link = self.trees.commit.child(node, n).ok_or(UnreadNode)?;
            } else if node.key(n) == Some(key) {
                return Ok(visit(link, node, n));
            } else {
                return Ok(None);
            }
        }
        Err(UnreadNode)
    }
}

/// Returns the rows of a leaf of table `key`.
fn row_spans(leaf: Node<'_>) -> Option<Box<[RowSpan]>> {
    let span = |n| {
        let (key, row) = leaf.row(n)?;
        let (revision, _) = Revision::from_table_key(key)?;
        // A head is not a record, which an empty range shows.
        let range = if is_head(row) {
            0..0
        } else {
            leaf.value_range(n)?
        };
        let start = u32::try_from(range.start).ok()?;
        let end = u32::try_from(range.end).ok()?;
        Some((revision, start..end))
    };
    (0..leaf.len()).map(span).collect()
}

impl Window {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.range.len()]
    }

    /// Returns some bytes of a node, if the last read has them.
    fn get(&self, link: Link, part: &Range<usize>) -> Option<&[u8]> {
        if self.link != Some(link) || part.end > self.range.end {
            return None;
        }
        let start = part.start.checked_sub(self.range.start)?;
        self.bytes().get(start..start + part.len())
    }

    /// Reads a whole node, verifies it against its link, and caches it; of a leaf of chunks, only the keys are cached.
    /// Returns `None` if the node cannot be read or is damaged.
    fn load_node(&mut self, file: &RedbFile, tree: Tree, link: Link, mode: ReadMode) -> Option<()> {
        let len = link.pages() * PAGE_LEN;
        if len as u64 > file.pages().len() {
            return None;
        }
        self.read(file, link, 0..len, mode)?;
        let bytes = self.bytes();
        if !link.matches(bytes) {
            self.link = None;
            return None;
        }
        let node = link.node(bytes);
        let (cached_bytes, rows) = match tree {
            Tree::Rows if !node.is_branch() => (node.used_bytes()?, row_spans(node)?),
            Tree::Directory | Tree::Rows => (node.used_bytes()?, Box::default()),
            Tree::Chunks => (node.without_values()?, Box::default()),
        };
        file.nodes.insert(link, cached_bytes, rows);
        Some(())
    }

    /// Reads the pages that have some bytes of a node, and verifies their checksums.
    fn read(
        &mut self,
        file: &RedbFile,
        link: Link,
        part: Range<usize>,
        mode: ReadMode,
    ) -> Option<()> {
        self.link = None;
        let first_page_start = part.start / PAGE_LEN * PAGE_LEN;
        self.range = first_page_start..part.end.next_multiple_of(PAGE_LEN);
        let len = self.range.len();
        if self.buffer.len() < len {
            self.buffer = vec![0; len];
        }
        let offset = u64::from(link.page) * PAGE_BYTES + self.range.start as u64;
        let pages = file.pages();
        pages
            .read_pages(offset, &mut self.buffer[..len], mode)
            .ok()?;
        // After a failed read, the file is reopened as a new database. That one does not know this reader, and may have
        // overwritten these pages.
        if file.has_failed() {
            return None;
        }
        self.link = Some(link);
        Some(())
    }
}
