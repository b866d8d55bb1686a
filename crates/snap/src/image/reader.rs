//! Reader of database images.

use super::hash::{IMAGE_HASH_BYTES, ImageHash};
use super::page::{
    BUCKET_BYTES, FIRST_PAGE, META_BYTES, Meta, NO_FREE_LIST, PAGE_BYTES_READ, ParsedMeta, VERSION,
    u64_at,
};
use super::rows::{PageSet, Root, Rows};
use crate::{Damage, Error};
use bytes::Bytes;
use quorate_disk::{Disk, File, OpenMode, read_exact_at};
use std::path::{Path, PathBuf};

/// Size of a sector in bytes. Images consist of whole sectors, so a file with 32 more bytes ends with a hash. Source: etcd v3.7.1
/// `hasChecksum`.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: u64 = IMAGE_HASH_BYTES as u64;
/// Maximum number of buckets in an image. etcd has ten.
const BUCKETS_MAX: usize = 256;
/// Maximum size of a bucket's row in bytes: a quarter of the largest page.
const BUCKET_ROW_BYTES_MAX: usize = BUCKET_BYTES + 65_536 / 4;
/// Number of bytes that are hashed at once.
const HASH_STEP_BYTES: u64 = 1 << 20;
/// Offsets of fields in a meta page, for reports of damage.
const PAGE_SIZE_AT: u64 = 24;
const ROOT_PAGE_AT: u64 = 32;
const PAGE_COUNT_AT: u64 = 56;

/// Reads a database image of etcd.
pub struct ImageReader {
    source: Source,
    buckets: Vec<Bucket>,
}

struct Bucket {
    name: Bytes,
    page: u64,
    inline: Bytes,
}

/// File of the image, and the content of its valid meta page.
pub(super) struct Source {
    file: Box<dyn File>,
    path: PathBuf,
    meta: Meta,
    /// Size of the file in bytes without the hash at its end.
    len: u64,
    has_hash: bool,
}

/// Result of checking the hash at the end of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashStatus {
    /// The hash is correct.
    Whole,
    /// The image or the hash is damaged.
    Broken,
    /// The file has no hash. It is a copy of a member's database file.
    Absent,
}

impl ImageReader {
    /// Opens an image, with or without a hash at its end, and reads its list of buckets. It checks neither the hash nor
    /// the rows of the buckets.
    ///
    /// # Errors
    /// [`Error::NotAnImage`], [`Error::NewerImage`], [`Error::ImageDamaged`], [`Error::Io`].
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<ImageReader, Error> {
        let io = |source| Error::Io {
            action: "read",
            path: path.to_owned(),
            source,
        };
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        let mut len = file.len().map_err(io)?;
        let has_hash = len % SECTOR_BYTES == HASH_BYTES;
        if has_hash {
            len -= HASH_BYTES;
        }
        let meta = find_meta(&*file, path, len)?;
        let source = Source {
            file,
            path: path.to_owned(),
            meta,
            len,
            has_hash,
        };
        source.check_meta()?;
        let mut buckets = Vec::new();
        let rows_are_buckets = true;
        for row in Rows::new(&source, Root::Page(meta.root), rows_are_buckets, None) {
            let (name, row) = row?;
            buckets.push(Bucket::decode(&source, name, &row)?);
            if buckets.len() > BUCKETS_MAX {
                return Err(source.damage("image has too many buckets", 0));
            }
        }
        Ok(ImageReader { source, buckets })
    }

    /// Returns the names of the buckets, in order.
    pub fn buckets(&self) -> impl Iterator<Item = &[u8]> {
        self.buckets.iter().map(|bucket| &bucket.name[..])
    }

    /// Returns the keys and values of a bucket, ordered by key. There are none if the bucket does not exist. The iterator ends
    /// after its first error.
    pub fn rows(&self, bucket: &[u8]) -> impl Iterator<Item = Result<(Bytes, Bytes), Error>> {
        let bucket = self.buckets.iter().find(|found| found.name == bucket);
        let rows = bucket.map(|bucket| Rows::new(&self.source, bucket.root(), false, None));
        rows.into_iter().flatten()
    }

    /// Returns the size of the image's pages in bytes, without unused space at the end of the file and without the hash.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.source.meta.pages * self.source.page_bytes()
    }

    /// Reads all used pages and checks their structure. Also checks that no page is used twice.
    ///
    /// # Errors
    /// [`Error::ImageDamaged`], [`Error::Io`].
    pub fn check(&self) -> Result<(), Error> {
        self.all_rows().try_for_each(|row| row.map(drop))
    }

    /// Returns the rows of all buckets, each with the position of its bucket in [`buckets`](Self::buckets). It makes the checks of
    /// [`check`](Self::check) on the way, and ends after its first error.
    pub fn all_rows(&self) -> impl Iterator<Item = Result<(usize, Bytes, Bytes), Error>> + Send {
        let pages = PageSet::new(self.source.meta.pages);
        let root = Root::Page(self.source.meta.root);
        let rows_are_buckets = true;
        AllRows {
            image: self,
            bucket: None,
            rows: Rows::new(&self.source, root, rows_are_buckets, Some(pages)),
            has_failed: false,
        }
    }

    /// Reads the whole file and compares it with the hash at its end.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn check_hash(&self) -> Result<HashStatus, Error> {
        if !self.source.has_hash {
            return Ok(HashStatus::Absent);
        }
        let mut hash = ImageHash::default();
        let mut buffer = Vec::new();
        let mut offset = 0;
        while offset < self.source.len {
            let step = HASH_STEP_BYTES.min(self.source.len - offset);
            buffer.resize(usize::try_from(step).unwrap_or(0), 0);
            self.source.read_into(&mut buffer, offset)?;
            hash.update(&buffer);
            offset += step;
        }
        let expected = self.source.read(self.source.len, HASH_BYTES)?;
        Ok(if expected == hash.finish() {
            HashStatus::Whole
        } else {
            HashStatus::Broken
        })
    }
}

/// Iterator of [`ImageReader::all_rows`].
struct AllRows<'a> {
    image: &'a ImageReader,
    /// Position of the bucket that `rows` reads; `None` for the list of buckets.
    bucket: Option<usize>,
    rows: Rows<'a>,
    has_failed: bool,
}

impl Iterator for AllRows<'_> {
    type Item = Result<(usize, Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.has_failed {
            match (self.rows.next(), self.bucket) {
                (Some(Ok((key, value))), Some(bucket)) => return Some(Ok((bucket, key, value))),
                (Some(Ok(_)), None) => {}
                (Some(Err(error)), _) => {
                    self.has_failed = true;
                    return Some(Err(error));
                }
                (None, _) => {
                    let next = self.bucket.map_or(0, |bucket| bucket + 1);
                    let root = self.image.buckets.get(next)?.root();
                    self.rows = Rows::new(&self.image.source, root, false, self.rows.pages.take());
                    self.bucket = Some(next);
                }
            }
        }
        None
    }
}

impl std::fmt::Debug for ImageReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ImageReader")
            .field("path", &self.source.path)
            .field("meta", &self.source.meta)
            .finish_non_exhaustive()
    }
}

impl Bucket {
    /// Decodes a row of the root bucket: the number of the bucket's root page, its sequence, and for page 0 an inline
    /// leaf.
    fn decode(source: &Source, name: Bytes, row: &Bytes) -> Result<Bucket, Error> {
        let has_valid_len = (BUCKET_BYTES..=BUCKET_ROW_BYTES_MAX).contains(&row.len());
        let Some(page) = u64_at(row, 0).filter(|_| has_valid_len) else {
            return Err(source.damage("row is not a bucket", 0));
        };
        // The bytes are copied, so that the page can be freed.
        Ok(Bucket {
            name: Bytes::copy_from_slice(&name),
            page,
            inline: Bytes::copy_from_slice(row.get(BUCKET_BYTES..).unwrap_or_default()),
        })
    }

    fn root(&self) -> Root {
        match self.page {
            0 => Root::Inline(self.inline.clone()),
            page => Root::Page(page),
        }
    }
}

impl Source {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number of pages in the image.
    pub(super) fn pages(&self) -> u64 {
        self.meta.pages
    }

    pub(super) fn page_bytes(&self) -> u64 {
        u64::from(self.meta.page_bytes)
    }

    /// Returns the number of pages that this number of bytes needs.
    pub(super) fn pages_of(&self, bytes: usize) -> u64 {
        u64::try_from(bytes)
            .unwrap_or(u64::MAX)
            .div_ceil(self.page_bytes())
    }

    /// Returns the error for damage at a byte offset of the image.
    pub(super) fn damage(&self, what: &'static str, offset: u64) -> Error {
        Error::ImageDamaged {
            path: self.path.clone(),
            damage: Damage {
                what,
                offset,
                expected: 0,
                found: 0,
            },
        }
    }

    pub(super) fn read(&self, offset: u64, bytes: u64) -> Result<Vec<u8>, Error> {
        let mut out = vec![0; usize::try_from(bytes).unwrap_or(0)];
        self.read_into(&mut out, offset)?;
        Ok(out)
    }

    pub(super) fn read_into(&self, out: &mut [u8], offset: u64) -> Result<(), Error> {
        read_exact_at(&*self.file, out, offset).map_err(|source| Error::Io {
            action: "read",
            path: self.path.clone(),
            source,
        })
    }

    /// Fails unless the page size is supported, the file has all pages, and the root and the free list are among them.
    fn check_meta(&self) -> Result<(), Error> {
        let Meta {
            page_bytes,
            root,
            free_list,
            pages,
            ..
        } = self.meta;
        if !page_bytes.is_power_of_two() || !PAGE_BYTES_READ.contains(&page_bytes) {
            return Err(self.damage("page size is invalid", PAGE_SIZE_AT));
        }
        let needed_len = pages.checked_mul(u64::from(page_bytes));
        if needed_len.is_none_or(|needed_len| needed_len > self.len) {
            return Err(Error::ImageDamaged {
                path: self.path.clone(),
                damage: Damage {
                    what: "file is truncated",
                    offset: PAGE_COUNT_AT,
                    expected: needed_len.unwrap_or(u64::MAX),
                    found: self.len,
                },
            });
        }
        let in_bounds = |page: u64| (FIRST_PAGE..pages).contains(&page);
        let is_free_list_valid = free_list == NO_FREE_LIST || in_bounds(free_list);
        if !in_bounds(root) || !is_free_list_valid {
            return Err(self.damage("page number is out of bounds", ROOT_PAGE_AT));
        }
        Ok(())
    }
}

/// Reads both meta pages and returns the newer intact one. If neither is intact, the error describes the last one with
/// bbolt's magic number.
fn find_meta(file: &dyn File, path: &Path, len: u64) -> Result<Meta, Error> {
    let first = read_meta(file, path, 0, len)?;
    let sizes = PAGE_BYTES_READ;
    let second_offsets: Vec<u32> = match first {
        ParsedMeta::Whole(meta) => vec![meta.page_bytes],
        // If the first meta page is damaged, the page size is unknown. The second meta page is at one of these offsets.
        _ => sizes.filter(|size| size.is_power_of_two()).collect(),
    };
    let mut best = first;
    for offset in second_offsets {
        let second = read_meta(file, path, u64::from(offset), len)?;
        let is_better = match (best, second) {
            (ParsedMeta::Whole(best), ParsedMeta::Whole(second)) => {
                second.transaction > best.transaction
            }
            (ParsedMeta::Whole(_), _) | (_, ParsedMeta::Foreign) => false,
            _ => true,
        };
        if is_better {
            best = second;
        }
    }
    match best {
        ParsedMeta::Whole(meta) => Ok(meta),
        ParsedMeta::OtherVersion(found) => Err(Error::NewerImage {
            path: path.to_owned(),
            found,
            supported: VERSION,
        }),
        ParsedMeta::Damaged => Err(Error::ImageDamaged {
            path: path.to_owned(),
            damage: Damage {
                what: "neither meta page has the right checksum",
                offset: 0,
                expected: 0,
                found: 0,
            },
        }),
        ParsedMeta::Foreign => Err(Error::NotAnImage {
            path: path.to_owned(),
        }),
    }
}

/// Reads the meta page at `offset`. Returns `Foreign` if the image, of `len` bytes, ends before it does.
fn read_meta(file: &dyn File, path: &Path, offset: u64, len: u64) -> Result<ParsedMeta, Error> {
    let mut bytes = [0; META_BYTES];
    let end = offset + u64::try_from(META_BYTES).unwrap_or(u64::MAX);
    if end > len {
        return Ok(ParsedMeta::Foreign);
    }
    read_exact_at(file, &mut bytes, offset).map_err(|source| Error::Io {
        action: "read",
        path: path.to_owned(),
        source,
    })?;
    Ok(Meta::decode(&bytes))
}
