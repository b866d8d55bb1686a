//! Iterates over a tree of pages in order of the keys.

use super::page::{
    BUCKET_FLAG, ELEMENT_BYTES, FIRST_PAGE, HEADER_BYTES, PageHeader, PageKind, u32_at, u64_at,
};
use super::read_ahead::ReadAhead;
use super::reader::Source;
use crate::{Damage, Error};
use bytes::Bytes;

/// Maximum depth of a tree. Branches have at least two children in bbolt, and hundreds in images that Quorate writes.
const LEVELS_MAX: usize = 64;
/// Maximum size in bytes of a run of pages that is read. It is several times the largest value that a server can be configured to
/// accept.
const RUN_BYTES_MAX: u64 = 512 << 20;

/// Iterator over the rows of a bucket, in ascending order of the keys. It ends after the first error.
///
/// It checks each page when it reads it: page number, kind, sizes, offsets, and the order of the keys inside a page, between
/// pages and against the parent branches. So no page is visited twice and the iteration always ends.
pub(super) struct Rows<'a> {
    source: &'a Source,
    /// Path from the root. The last page is a leaf, except at the start.
    path: Vec<Step>,
    last_key: Option<Bytes>,
    rows_are_buckets: bool,
    pub(super) pages: Option<PageSet>,
    failed: bool,
    read_ahead: ReadAhead,
    /// Root page that was not read yet.
    root: Option<Root>,
}

/// Location of the root page of a bucket.
pub(super) enum Root {
    Page(u64),
    Inline(Bytes),
}

/// Page on the path.
struct Step {
    page: Page,
    /// Position of the next element.
    next: usize,
    /// All keys in the page must be less than this key.
    limit: Option<Bytes>,
}

/// Page in memory with a checked header.
pub(super) struct Page {
    /// Offset of the page in the file; 0 if the page is inside a bucket's row.
    offset: u64,
    kind: PageKind,
    count: usize,
    bytes: Bytes,
}

struct Element {
    flags: u32,
    page: u64,
    key: Bytes,
    value: Bytes,
}

/// Set of visited pages.
pub(super) struct PageSet {
    seen: Vec<u64>,
}

impl PageSet {
    pub(super) fn new(pages: u64) -> PageSet {
        let words = usize::try_from(pages.div_ceil(64)).unwrap_or(usize::MAX);
        PageSet {
            seen: vec![0; words],
        }
    }

    /// Adds a page. Returns false if it was added before or does not exist.
    fn insert(&mut self, page: u64) -> bool {
        let word = usize::try_from(page / 64).unwrap_or(usize::MAX);
        let Some(word) = self.seen.get_mut(word) else {
            return false;
        };
        let bit = 1_u64 << (page % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

impl<'a> Rows<'a> {
    /// Creates an iterator over the tree at `root`. `rows_are_buckets` is true for the root bucket. With `pages`, it
    /// records each page that it reads there, and fails if one was already recorded.
    pub(super) fn new(
        source: &'a Source,
        root: Root,
        rows_are_buckets: bool,
        pages: Option<PageSet>,
    ) -> Rows<'a> {
        Rows {
            source,
            path: Vec::new(),
            last_key: None,
            rows_are_buckets,
            pages,
            failed: false,
            read_ahead: ReadAhead::default(),
            root: Some(root),
        }
    }

    /// Walks the tree depth first to the next row, and checks its order and its type. Returns its key and value, or
    /// `None` after the last row.
    fn advance(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        if let Some(root) = self.root.take() {
            let page = match root {
                Root::Page(page) => self.read(page)?,
                Root::Inline(bytes) => Page::inline(self.source, bytes)?,
            };
            self.path.push(Step {
                page,
                next: 0,
                limit: None,
            });
        }
        loop {
            let Some(step) = self.path.last_mut() else {
                return Ok(None);
            };
            if step.next >= step.page.count {
                self.path.pop();
                continue;
            }
            let element = step.page.element(self.source, step.next)?;
            step.next += 1;
            let offset = step.page.offset;
            if reaches_limit(&element.key, step.limit.as_ref()) {
                return Err(self.source.damage("key is outside of its branch", offset));
            }
            if step.page.kind == PageKind::Branch {
                self.descend(&element)?;
                continue;
            }
            if !self.follows_last_key(&element.key) {
                return Err(self.source.damage("keys are out of order", offset));
            }
            let expected_flags = if self.rows_are_buckets {
                BUCKET_FLAG
            } else {
                0
            };
            if element.flags != expected_flags {
                return Err(self.source.damage("row has the wrong type", offset));
            }
            self.last_key = Some(element.key.clone());
            return Ok(Some((element.key, element.value)));
        }
    }

    /// Returns true if a key is greater than that of the last returned row.
    fn follows_last_key(&self, key: &Bytes) -> bool {
        self.last_key.as_ref().is_none_or(|last| key > last)
    }

    /// Reads and checks the child page of a branch element, and makes it the current page. The caller has checked the
    /// element's key against the upper bound of the branch.
    fn descend(&mut self, element: &Element) -> Result<(), Error> {
        let step = self.path.last().expect("just looked at");
        let offset = step.page.offset;
        // The keys of the child end before the next element of the branch, or else at the limit of the branch itself.
        let limit = if step.next < step.page.count {
            Some(step.page.element(self.source, step.next)?.key)
        } else {
            step.limit.clone()
        };
        if reaches_limit(&element.key, limit.as_ref()) || !self.follows_last_key(&element.key) {
            return Err(self.source.damage("branches are out of order", offset));
        }
        if self.path.len() >= LEVELS_MAX {
            return Err(self.source.damage("tree has too many levels", offset));
        }
        let page = self.read(element.page)?;
        // Without this check, branches could lead to the same pages again and again, without any row that reveals it.
        if page.count == 0 {
            return Err(self
                .source
                .damage("page below a branch is empty", page.offset));
        }
        let first = page.element(self.source, 0)?.key;
        if first < element.key {
            return Err(self
                .source
                .damage("key is outside of its branch", page.offset));
        }
        self.path.push(Step {
            page,
            next: 0,
            limit,
        });
        Ok(())
    }

    /// Reads a page and records it in `self.pages`, if that is set. Fails if it is recorded twice.
    fn read(&mut self, number: u64) -> Result<Page, Error> {
        let page = Page::read(self.source, &mut self.read_ahead, number)?;
        if let Some(pages) = &mut self.pages {
            for number in number..number + self.source.pages_of(page.bytes.len()) {
                if !pages.insert(number) {
                    return Err(self.source.damage("page is used twice", page.offset));
                }
            }
        }
        Ok(page)
    }
}

/// Returns true if there is a limit, and the key is not less than it.
fn reaches_limit(key: &Bytes, limit: Option<&Bytes>) -> bool {
    limit.is_some_and(|limit| key >= limit)
}

impl Iterator for Rows<'_> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let row = self.advance();
        self.failed = row.is_err();
        row.transpose()
    }
}

impl Page {
    /// Reads the branch or leaf page with this number, together with the further pages of its run, and checks its header.
    fn read(source: &Source, ahead: &mut ReadAhead, number: u64) -> Result<Page, Error> {
        let page_bytes = source.page_bytes();
        if number < FIRST_PAGE || number >= source.pages() {
            return Err(Error::ImageDamaged {
                path: source.path().to_owned(),
                damage: Damage {
                    what: "page number is out of bounds",
                    offset: 0,
                    expected: source.pages(),
                    found: number,
                },
            });
        }
        let offset = number * page_bytes;
        let mut bytes = ahead.read(source, offset, page_bytes)?;
        let header = PageHeader::decode(&bytes)
            .ok_or_else(|| source.damage("page has no header", offset))?;
        if header.page != number {
            return Err(Error::ImageDamaged {
                path: source.path().to_owned(),
                damage: Damage {
                    what: "page number does not match",
                    offset,
                    expected: number,
                    found: header.page,
                },
            });
        }
        let run_pages = u64::from(header.overflow) + 1;
        if run_pages > source.pages() - number || run_pages * page_bytes > RUN_BYTES_MAX {
            return Err(source.damage("page extends out of bounds", offset));
        }
        if run_pages > 1 {
            bytes = ahead.read(source, offset, run_pages * page_bytes)?;
        }
        Page::from_parts(source, offset, header, bytes)
    }

    /// Decodes the leaf page that a small bucket stores in its own row.
    fn inline(source: &Source, bytes: Bytes) -> Result<Page, Error> {
        let header =
            PageHeader::decode(&bytes).ok_or_else(|| source.damage("bucket has no page", 0))?;
        let page = Page::from_parts(source, 0, header, bytes)?;
        if page.kind != PageKind::Leaf {
            return Err(source.damage("inline page is not a leaf", 0));
        }
        Ok(page)
    }

    /// Checks the kind and the number of elements in a header, and combines it with the bytes of its page.
    fn from_parts(
        source: &Source,
        offset: u64,
        header: PageHeader,
        bytes: Bytes,
    ) -> Result<Page, Error> {
        let kind = PageKind::from_number(header.kind)
            .ok_or_else(|| source.damage("page is of the wrong kind", offset))?;
        let count = usize::from(header.count);
        if HEADER_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(source.damage("page has too many elements", offset));
        }
        Ok(Page {
            offset,
            kind,
            count,
            bytes,
        })
    }

    fn element(&self, source: &Source, position: usize) -> Result<Element, Error> {
        let damage = || source.damage("element is outside its page", self.offset);
        self.try_element(position).ok_or_else(damage)
    }

    /// Decodes an element. Returns `None` if its key or value is not inside the page, after the elements.
    fn try_element(&self, position: usize) -> Option<Element> {
        let at = HEADER_BYTES + position * ELEMENT_BYTES;
        // A branch has no flags and no value, and a leaf has no page. `distance` leads from the element to its key.
        let (flags, page, distance, key_bytes, value_bytes) = match self.kind {
            PageKind::Branch => (
                0,
                u64_at(&self.bytes, at + 8)?,
                u32_at(&self.bytes, at)?,
                u32_at(&self.bytes, at + 4)?,
                0,
            ),
            PageKind::Leaf => (
                u32_at(&self.bytes, at)?,
                0,
                u32_at(&self.bytes, at + 4)?,
                u32_at(&self.bytes, at + 8)?,
                u32_at(&self.bytes, at + 12)?,
            ),
        };
        let size = |number: u32| usize::try_from(number).ok();
        let key_at = at.checked_add(size(distance)?)?;
        let value_at = key_at.checked_add(size(key_bytes)?)?;
        let end = value_at.checked_add(size(value_bytes)?)?;
        let behind_elements = key_at >= HEADER_BYTES + self.count * ELEMENT_BYTES;
        let fits = behind_elements && key_bytes > 0 && end <= self.bytes.len();
        fits.then(|| Element {
            flags,
            page,
            key: self.bytes.slice(key_at..value_at),
            value: self.bytes.slice(value_at..end),
        })
    }
}
