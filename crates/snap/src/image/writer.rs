//! Writer of database images.

use super::page::{
    BUCKET_BYTES, BUCKET_FLAG, ELEMENT_BYTES, FIRST_PAGE, HEADER_BYTES, Meta, NO_FREE_LIST,
    PAGE_BYTES, PageHeader, PageKind,
};
use crate::Error;
use std::io::{self, Write};

/// Maximum size of a key in bytes. Source: bbolt v1.5.0 bucket.go `MaxKeySize`.
const KEY_BYTES_MAX: usize = 32_768;
/// Maximum size of a value in bytes. Source: bbolt v1.5.0 bucket.go `MaxValueSize`.
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
/// Maximum size in bytes of a leaf page inside its bucket's row. Source: bbolt v1.5.0 bucket.go `maxInlineBucketSize`.
const INLINE_BYTES_MAX: usize = PAGE_BYTES / 4;
/// Minimum number of children of a branch. Deletions in bbolt rely on it. Source: bbolt v1.5.0 node.go `minKeys`.
const CHILDREN_MIN: usize = 2;
/// Transaction id of the first meta page. The second meta page has the previous id, as in a copy that bbolt writes.
const TRANSACTION: u64 = 2;

/// Number of pages and root page of an image. The first page of the image contains both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    pages: u64,
    root: u64,
}

impl Layout {
    /// Returns the size of the image in bytes, without the hash at its end.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_SIZE
    }
}

const PAGE_SIZE: u64 = PAGE_BYTES as u64;

/// Writes an image as a stream. The same rows always produce the same bytes.
///
/// The first page contains the number of pages, so the caller must write all rows twice: first to a writer from
/// [`measure`](ImageWriter::measure), whose `finish` returns the [`Layout`], and then to a writer from [`new`](ImageWriter::new).
/// The writer needs memory for one page per level of a tree, and for one row.
///
/// ```
/// use quorate_snap::ImageWriter;
/// # fn fill<W: std::io::Write>(image: &mut ImageWriter<W>) -> Result<(), quorate_snap::Error> {
/// #     image.bucket(b"key")?;
/// #     image.row(b"a", b"1")
/// # }
/// let mut measured = ImageWriter::measure();
/// fill(&mut measured)?;
/// let (_, layout) = measured.finish()?;
///
/// let mut image = ImageWriter::new(Vec::new(), layout)?;
/// fill(&mut image)?;
/// let (bytes, _) = image.finish()?;
/// assert_eq!(bytes.len() as u64, layout.bytes());
/// # Ok::<(), quorate_snap::Error>(())
/// ```
pub struct ImageWriter<W> {
    pages: PageWriter<W>,
    expected: Option<Layout>,
    root: Tree,
    open_bucket: Option<OpenBucket>,
    last_bucket: Vec<u8>,
}

struct OpenBucket {
    tree: Tree,
    last_key: Vec<u8>,
}

/// Output of complete pages.
struct PageWriter<W> {
    out: W,
    /// True if pages are only counted. A leaf then stores the sizes of its rows and its first key, but no other data.
    is_measuring: bool,
    next: u64,
    /// Buffer for the page being written, reused for all pages.
    buffer: Vec<u8>,
}

/// B+tree that is being written, leaves first. Only the last page of each level is still in memory.
struct Tree {
    levels: Vec<Node>,
}

/// Page that is being filled.
#[derive(Default)]
struct Node {
    elements: Vec<Element>,
    data: Vec<u8>,
    /// Size of the page's data in bytes. It also counts data that is not stored while measuring.
    data_bytes: usize,
}

struct Element {
    flags: u32,
    page: u64,
    key_bytes: usize,
    value_bytes: usize,
}

impl ImageWriter<io::Sink> {
    /// Creates a writer that only measures the image.
    #[must_use]
    pub fn measure() -> ImageWriter<io::Sink> {
        ImageWriter::with(io::sink(), None)
    }

    /// Adds a row of which only the key and the length of the value are known. The layout depends on nothing else.
    ///
    /// # Errors
    /// Same as [`row`](ImageWriter::row).
    ///
    /// # Panics
    /// Same as [`row`](ImageWriter::row), and if the writer is not from [`measure`](ImageWriter::measure).
    pub fn measure_row(&mut self, key: &[u8], value_bytes: usize) -> Result<(), Error> {
        assert!(self.pages.is_measuring, "only a measured row has no value");
        self.add_row(key, &[], value_bytes)
    }
}

impl<W: Write> ImageWriter<W> {
    /// Creates a writer for a measured image and writes the two meta pages.
    ///
    /// # Errors
    /// [`Error::Output`].
    pub fn new(out: W, layout: Layout) -> Result<ImageWriter<W>, Error> {
        let mut image = ImageWriter::with(out, Some(layout));
        for page in 0..FIRST_PAGE {
            let meta = Meta {
                page_bytes: u32::try_from(PAGE_BYTES).unwrap_or(u32::MAX),
                root: layout.root,
                free_list: NO_FREE_LIST,
                pages: layout.pages,
                transaction: TRANSACTION - page,
            };
            let mut bytes = Vec::with_capacity(PAGE_BYTES);
            meta.encode(page, &mut bytes);
            bytes.resize(PAGE_BYTES, 0);
            image.pages.out.write_all(&bytes).map_err(Error::Output)?;
        }
        Ok(image)
    }

    /// Creates a writer for an image with the `expected` layout, or with `None` one that only measures.
    fn with(out: W, expected: Option<Layout>) -> ImageWriter<W> {
        ImageWriter {
            pages: PageWriter {
                out,
                is_measuring: expected.is_none(),
                next: FIRST_PAGE,
                buffer: Vec::new(),
            },
            expected,
            root: Tree::new(),
            open_bucket: None,
            last_bucket: Vec::new(),
        }
    }

    /// Returns the output of the image.
    pub fn output(&mut self) -> &mut W {
        &mut self.pages.out
    }

    /// Starts the next bucket.
    ///
    /// # Errors
    /// [`Error::Output`].
    ///
    /// # Panics
    /// If the names of the buckets are not in ascending order.
    pub fn bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.close_bucket()?;
        assert!(
            name > self.last_bucket.as_slice(),
            "buckets come in order of their names"
        );
        self.last_bucket.clear();
        self.last_bucket.extend_from_slice(name);
        self.open_bucket = Some(OpenBucket {
            tree: Tree::new(),
            last_key: Vec::new(),
        });
        Ok(())
    }

    /// Adds a row to the current bucket.
    ///
    /// # Errors
    /// [`Error::UnfitRow`] if the format cannot hold the row, [`Error::Output`].
    ///
    /// # Panics
    /// If no bucket was started, or if the keys are not in ascending order.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.add_row(key, value, value.len())
    }

    /// Adds a row. `value_bytes` is the length of `value`, unless the image is only measured.
    fn add_row(&mut self, key: &[u8], value: &[u8], value_bytes: usize) -> Result<(), Error> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
            return Err(Error::UnfitRow {
                key_bytes: key.len(),
                value_bytes,
            });
        }
        let bucket = self
            .open_bucket
            .as_mut()
            .expect("rows come behind a bucket");
        assert!(
            key > bucket.last_key.as_slice(),
            "rows come in order of their keys"
        );
        bucket.last_key.clear();
        bucket.last_key.extend_from_slice(key);
        bucket
            .tree
            .push(&mut self.pages, 0, key, value, value_bytes)
    }

    /// Finishes the image. Returns the output and the layout.
    ///
    /// # Errors
    /// [`Error::Output`]; [`Error::LayoutChanged`] if the number of pages or the root page differs from the measured layout.
    /// The written bytes are then useless.
    pub fn finish(mut self) -> Result<(W, Layout), Error> {
        self.close_bucket()?;
        let root = self.root.finish(&mut self.pages)?;
        let layout = Layout {
            pages: self.pages.next,
            root,
        };
        if self.expected.is_some_and(|expected| expected != layout) {
            return Err(Error::LayoutChanged);
        }
        Ok((self.pages.out, layout))
    }

    /// Finishes the open bucket, if there is one, and adds it to the root bucket: inline if it is small enough.
    fn close_bucket(&mut self) -> Result<(), Error> {
        let Some(mut bucket) = self.open_bucket.take() else {
            return Ok(());
        };
        // The row has the bucket's root page, which is 0 for an inline bucket, and its sequence, which is always 0.
        let mut row = Vec::with_capacity(BUCKET_BYTES);
        if let Some(leaf) = bucket.tree.only_leaf().filter(|leaf| leaf.fits_inline()) {
            row.resize(BUCKET_BYTES, 0);
            leaf.encode(0, PageKind::Leaf, 0, &mut row);
            // While measuring, the leaf lacks its data, so the row is padded to its real size.
            row.resize(BUCKET_BYTES + leaf.bytes(), 0);
        } else {
            let root = bucket.tree.finish(&mut self.pages)?;
            row.extend(root.to_le_bytes());
            row.resize(BUCKET_BYTES, 0);
        }
        let name = std::mem::take(&mut self.last_bucket);
        self.root
            .push(&mut self.pages, BUCKET_FLAG, &name, &row, row.len())?;
        self.last_bucket = name;
        Ok(())
    }
}

impl Tree {
    fn new() -> Tree {
        Tree {
            levels: vec![Node::default()],
        }
    }

    /// Returns the tree's leaf if the whole tree is that one leaf.
    fn only_leaf(&self) -> Option<&Node> {
        match self.levels.as_slice() {
            [leaf] => Some(leaf),
            _ => None,
        }
    }

    /// Appends a row to the last leaf, after writing that leaf out if it is full. `flags` is `BUCKET_FLAG` for a row
    /// that is a bucket, and otherwise 0. `value_bytes` is the value's length, also when the image is only measured and
    /// `value` is empty.
    fn push<W: Write>(
        &mut self,
        pages: &mut PageWriter<W>,
        flags: u32,
        key: &[u8],
        value: &[u8],
        value_bytes: usize,
    ) -> Result<(), Error> {
        let leaf = self.levels.first_mut().expect("a tree has leaves");
        if !leaf.elements.is_empty() && !leaf.has_room_for(key.len() + value_bytes) {
            let (first_key, page) = pages.write(leaf, PageKind::Leaf)?;
            leaf.clear();
            self.push_child(pages, 1, &first_key, page)?;
        }
        let leaf = self.levels.first_mut().expect("a tree has leaves");
        if pages.is_measuring {
            leaf.count(flags, key, value_bytes);
        } else {
            leaf.push(flags, 0, key, value);
        }
        Ok(())
    }

    /// Adds a written page, whose first key is `key`, to its parent branch at `level`; the leaves are level 0. A full
    /// branch is written first and added to its own parent. Its last child moves to the new branch, which thus has the
    /// minimum number of children even if no further page follows.
    fn push_child<W: Write>(
        &mut self,
        pages: &mut PageWriter<W>,
        level: usize,
        key: &[u8],
        page: u64,
    ) -> Result<(), Error> {
        if self.levels.len() == level {
            self.levels.push(Node::default());
        }
        let branch = self.levels.get_mut(level).expect("just made");
        let written = if branch.elements.len() > CHILDREN_MIN && !branch.has_room_for(key.len()) {
            let last = branch.split_last();
            let written = pages.write(branch, PageKind::Branch)?;
            *branch = last;
            Some(written)
        } else {
            None
        };
        branch.push(0, page, key, &[]);
        match written {
            Some((first_key, page)) => self.push_child(pages, level + 1, &first_key, page),
            None => Ok(()),
        }
    }

    /// Writes all remaining pages and returns the root page of the tree.
    fn finish<W: Write>(&mut self, pages: &mut PageWriter<W>) -> Result<u64, Error> {
        let mut level = 0;
        loop {
            let node = std::mem::take(self.levels.get_mut(level).expect("not the last level"));
            let kind = if level == 0 {
                PageKind::Leaf
            } else {
                PageKind::Branch
            };
            assert!(
                level == 0 || node.elements.len() >= CHILDREN_MIN,
                "a branch has children"
            );
            let (first_key, page) = pages.write(&node, kind)?;
            level += 1;
            if self.levels.len() == level {
                return Ok(page);
            }
            self.push_child(pages, level, &first_key, page)?;
        }
    }
}

impl Node {
    /// Returns the encoded size of the node, without padding.
    fn bytes(&self) -> usize {
        HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.data_bytes
    }

    /// Returns true if the node still fits in one page after an element with `more_bytes` of key and value is added.
    fn has_room_for(&self, more_bytes: usize) -> bool {
        self.bytes() + ELEMENT_BYTES + more_bytes <= PAGE_BYTES
    }

    /// Returns true if this leaf is small enough to be stored in its bucket's row.
    fn fits_inline(&self) -> bool {
        self.bytes() <= INLINE_BYTES_MAX
    }

    fn clear(&mut self) {
        self.elements.clear();
        self.data.clear();
        self.data_bytes = 0;
    }

    /// Appends an element with its data: a row with `flags` in a leaf, or the child `page` in a branch.
    fn push(&mut self, flags: u32, page: u64, key: &[u8], value: &[u8]) {
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        self.add(flags, page, key.len(), value.len());
    }

    /// Adds the sizes of a row without its data, except for the first key.
    fn count(&mut self, flags: u32, key: &[u8], value_bytes: usize) {
        if self.elements.is_empty() {
            self.data.extend_from_slice(key);
        }
        self.add(flags, 0, key.len(), value_bytes);
    }

    /// Records an element and its sizes, without storing its key or value.
    fn add(&mut self, flags: u32, page: u64, key_bytes: usize, value_bytes: usize) {
        self.elements.push(Element {
            flags,
            page,
            key_bytes,
            value_bytes,
        });
        self.data_bytes += key_bytes + value_bytes;
    }

    /// Moves the last element to a new node.
    fn split_last(&mut self) -> Node {
        let last = self
            .elements
            .pop()
            .expect("only a node with elements is split");
        let bytes = last.key_bytes + last.value_bytes;
        let data = self.data.split_off(self.data.len() - bytes);
        self.data_bytes -= bytes;
        Node {
            elements: vec![last],
            data_bytes: bytes,
            data,
        }
    }

    fn first_key(&self) -> Vec<u8> {
        let bytes = self.elements.first().map_or(0, |first| first.key_bytes);
        self.data.get(..bytes).unwrap_or_default().to_vec()
    }

    /// Appends the node as the page with number `page`, without padding. `overflow` is the number of further pages.
    fn encode(&self, page: u64, kind: PageKind, overflow: u32, out: &mut Vec<u8>) {
        let header = PageHeader {
            page,
            kind: kind.number(),
            count: u16::try_from(self.elements.len()).expect("a page has few elements"),
            overflow,
        };
        header.encode(out);
        let mut earlier_data_bytes = 0;
        for (position, element) in self.elements.iter().enumerate() {
            // An element stores the distance to its key: past the remaining elements, and the data of the earlier ones.
            let distance = (self.elements.len() - position) * ELEMENT_BYTES + earlier_data_bytes;
            match kind {
                PageKind::Leaf => {
                    out.extend(element.flags.to_le_bytes());
                    out.extend(u32_of(distance).to_le_bytes());
                    out.extend(u32_of(element.key_bytes).to_le_bytes());
                    out.extend(u32_of(element.value_bytes).to_le_bytes());
                }
                PageKind::Branch => {
                    out.extend(u32_of(distance).to_le_bytes());
                    out.extend(u32_of(element.key_bytes).to_le_bytes());
                    out.extend(element.page.to_le_bytes());
                }
            }
            earlier_data_bytes += element.key_bytes + element.value_bytes;
        }
        out.extend_from_slice(&self.data);
    }
}

impl<W: Write> PageWriter<W> {
    /// Writes a node as the next page or run of pages, or only counts them while measuring. Returns its first key and its page
    /// number.
    fn write(&mut self, node: &Node, kind: PageKind) -> Result<(Vec<u8>, u64), Error> {
        let count = node.bytes().div_ceil(PAGE_BYTES);
        let page = self.next;
        if !self.is_measuring {
            self.buffer.clear();
            node.encode(page, kind, u32_of(count - 1), &mut self.buffer);
            self.buffer.resize(count * PAGE_BYTES, 0);
            self.out.write_all(&self.buffer).map_err(Error::Output)?;
        }
        self.next += u64::from(u32_of(count));
        Ok((node.first_key(), page))
    }
}

/// Converts a size inside a page. The size always fits, because rows are limited.
fn u32_of(size: usize) -> u32 {
    u32::try_from(size).expect("the size of a row is limited")
}
