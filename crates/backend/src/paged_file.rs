//! Storage backend for redb on a [`disk::File`](quorate_disk::File), with a checksum for every page.
//!
//! redb verifies its own checksums only in a full repair, which quick repair avoids. So this module has its own file layout and
//! verifies every page that it reads from the disk before redb gets it.
//!
//! **Shape** of the file, in pages of 4096 bytes:
//!
//! | page | content |
//! |---|---|
//! | 0, 1 | two copies of the [`Superblock`], which holds redb's header |
//! | 2 | checksums of the 1024 pages that follow: CRC-32C, 4 bytes little endian each; 0 = never written |
//! | 3 .. 1026 | redb's pages 0 to 1023; page 0 is unused, it lives in the superblock |
//! | 1027 | checksums of the next 1024 pages, and so on |
//!
//! A checksum covers the page's number, the file's identity and the page's content. So it also detects a page from another
//! position or another file, and a page that was never written. [`unverified`] detects a page of another commit.
//!
//! A power loss keeps the last commit complete, because losing any part of these writes does no harm:
//!
//! | write | reason |
//! |---|---|
//! | a page | redb never overwrites a page that belongs to the last commit |
//! | a checksum page | entries of pages in the last commit keep their value, and a sector is kept or lost as a whole |
//! | a superblock | it overwrites the copy that is not the newest synced one; both are equal after each sync |
//! | a shorter length | the superblock that allows it is synced before |
//!
//! Pages are written separately, because Linux caches a large write as one folio, and treats all of it as dirty when one page is reused.

use crate::checksum::crc32c_append;
use crate::damage::{Damage, REMEDY};
use crate::error::Error;
use crate::superblock::{Decoded, FORMAT_VERSION, SUPERBLOCK_BYTES, Superblock, is_bbolt};
use crate::thresholds::Thresholds;
use crate::tree::Commit;
use crate::{Identity, Options};
use parking_lot::{Mutex, RwLock};
use quorate_disk::{Disk, File, OpenMode, read_exact_at};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

mod discard;
mod raw;
mod read;
mod scrub;
mod unverified;

pub(crate) use raw::{Condition, RawFile, RawNode};
pub(crate) use read::ReadMode;
pub use scrub::ScrubStep;
use unverified::UnverifiedNodes;
pub(crate) use unverified::stale_node;

/// Size of a page in bytes.
pub(crate) const PAGE_BYTES: u64 = 4096;
/// Number of pages that share one page of checksums.
const GROUP_PAGES: u64 = 1024;
/// Number of pages before the first group.
const SUPERBLOCK_PAGES: u64 = 2;
/// Positions of the two copies of the superblock.
const SUPERBLOCK_AT: [u64; 2] = [0, PAGE_BYTES];
/// Checksum entry of a page that was never written.
const UNWRITTEN: u32 = 0;
/// Most pages in one write: those of a chunk. Linux caches a large write as one folio, and treats all of it as dirty when one of
/// its pages is reused.
const WRITE_PAGES_MAX: usize = 4;

pub(crate) const PAGE_LEN: usize = 4096;
const GROUP_LEN: usize = 1024;

/// The file that stores redb's pages.
pub(crate) struct PagedFile {
    file: Box<dyn File>,
    path: PathBuf,
    identity: Option<Identity>,
    format_version: u32,
    /// Logical length in bytes, as redb sees it; a multiple of [`PAGE_BYTES`].
    len: AtomicU64,
    superblock: Mutex<SuperblockState>,
    groups: RwLock<Vec<Option<Group>>>,
    unverified: UnverifiedNodes,
    /// Held during every write.
    write_lock: Mutex<()>,
    /// Error of the first failed write or sync. All later ones repeat it, since redb ignores that of an evicted page.
    failure: OnceLock<(io::ErrorKind, String)>,
    /// True during a bulk load. Syncs are then skipped, since the file is useless after a crash anyway.
    is_bulk_loading: AtomicBool,
    damage: Damage,
    thresholds: RwLock<Thresholds>,
}

/// The superblock in memory.
struct SuperblockState {
    block: Superblock,
    /// Number of the copy that holds the newest synced superblock.
    synced_copy: usize,
    /// True if the other copy holds a newer superblock that is not synced.
    pending: bool,
}

/// Checksums of [`GROUP_PAGES`] pages.
struct Group {
    checksums: Box<[u32; GROUP_LEN]>,
    dirty: bool,
}

impl PagedFile {
    /// Creates an empty file, and overwrites an existing one.
    pub(crate) fn create(
        disk: &dyn Disk,
        path: &Path,
        identity: Option<Identity>,
    ) -> Result<PagedFile, Error> {
        let file = disk
            .open(path, OpenMode::CreateOrOpen)
            .map_err(|source| io_error(path, source))?;
        lock(&*file, path)?;
        let block = Superblock {
            version: FORMAT_VERSION,
            identity,
            generation: 1,
            committed_len: 0,
            redb_header: Vec::new(),
        };
        let bytes = block.encode();
        file.set_len(0)
            .and_then(|()| file.set_len(SUPERBLOCK_PAGES * PAGE_BYTES))
            .and_then(|()| file.write_all_at(&bytes, SUPERBLOCK_AT[0]))
            .and_then(|()| file.write_all_at(&bytes, SUPERBLOCK_AT[1]))
            .and_then(|()| file.sync_data())
            .map_err(|source| io_error(path, source))?;
        Ok(PagedFile::from_parts(file, path, block, 0, 0))
    }

    /// Opens a file. Before anything is written, it checks the file's format, identity and length.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        options: &Options,
    ) -> Result<PagedFile, Error> {
        let file = open_locked(disk, path, OpenMode::ReadWrite)?;
        let physical = file.len().map_err(|source| io_error(path, source))?;
        let (block, copy) = choose_superblock(&*file, path, physical)?;
        if let Some(expected) = options.identity
            && block.identity != Some(expected)
        {
            return Err(Error::ForeignIdentity {
                path: path.to_path_buf(),
                expected,
                found: block.identity,
            });
        }
        let len = check_length(path, physical, &block)?;
        // The superblock that was read may be only in the page cache. It must become durable here, because from now on the other
        // copy is overwritten, and this one must survive a crash.
        file.sync_data().map_err(|source| io_error(path, source))?;
        Ok(PagedFile::from_parts(file, path, block, copy, len))
    }

    /// Wraps an open file. `synced_copy` is the number of the superblock copy that holds `block`, and `len` is the logical length.
    fn from_parts(
        file: Box<dyn File>,
        path: &Path,
        block: Superblock,
        synced_copy: usize,
        len: u64,
    ) -> PagedFile {
        let mut groups = Vec::new();
        groups.resize_with(group_count(len), || None);
        PagedFile {
            file,
            path: path.to_path_buf(),
            identity: block.identity,
            format_version: block.version,
            len: AtomicU64::new(len),
            unverified: UnverifiedNodes::new(&block.redb_header),
            superblock: Mutex::new(SuperblockState {
                block,
                synced_copy,
                pending: false,
            }),
            groups: RwLock::new(groups),
            write_lock: Mutex::new(()),
            failure: OnceLock::new(),
            is_bulk_loading: AtomicBool::new(false),
            damage: Damage::default(),
            thresholds: RwLock::default(),
        }
    }

    pub(crate) fn thresholds(&self) -> Thresholds {
        *self.thresholds.read()
    }

    pub(crate) fn set_thresholds(&self, thresholds: Thresholds) {
        *self.thresholds.write() = thresholds;
    }

    /// Sets the final path of the file, for use in error messages.
    pub(crate) fn with_path(self, path: &Path) -> PagedFile {
        PagedFile {
            path: path.to_path_buf(),
            ..self
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity
    }

    pub(crate) fn format_version(&self) -> u32 {
        self.format_version
    }

    pub(crate) fn file(&self) -> &dyn File {
        &*self.file
    }

    /// Returns the size of the real file in bytes.
    pub(crate) fn physical_len(&self) -> u64 {
        physical_len(self.len.load(Ordering::Acquire))
    }

    /// Enables or disables bulk loading, which skips all syncs. The first sync after a bulk load covers everything that was
    /// written.
    pub(crate) fn set_bulk_loading(&self, is_bulk_loading: bool) {
        self.is_bulk_loading
            .store(is_bulk_loading, Ordering::Release);
    }

    /// Syncs the file; the writer may continue meanwhile. Does nothing after a failed write, which has already returned its error.
    pub(crate) fn write_back(&self) -> Result<(), Error> {
        if self.failure.get().is_some() {
            return Ok(());
        }
        self.file
            .sync_data()
            .inspect_err(|error| self.fail(error))
            .map_err(|source| io_error(&self.path, source))
    }

    /// Rejects all further writes.
    pub(crate) fn block_writes(&self) {
        self.fail(&io::Error::other("an earlier write failed"));
    }

    fn fail(&self, error: &io::Error) {
        self.failure
            .get_or_init(|| (error.kind(), error.to_string()));
    }

    pub(crate) fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Returns the length that redb sees, in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    pub(crate) fn set_len(&self, len: u64) -> io::Result<()> {
        self.write_guarded(|| self.resize(len))
    }

    /// Writes the changed checksums, and syncs the file and its superblock. Does nothing during a bulk load.
    pub(crate) fn sync_data(&self) -> io::Result<()> {
        if self.is_bulk_loading.load(Ordering::Acquire) {
            return Ok(());
        }
        self.write_guarded(|| {
            self.write_checksums()?;
            self.sync_superblock(&mut self.superblock.lock())
        })
    }

    /// Writes whole pages, or redb's header, at a logical offset.
    pub(crate) fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.check_range(offset, data.len())?;
        self.write_guarded(|| {
            if is_header(offset, data.len()) {
                return self.write_header(offset, data);
            }
            // The old nodes on these pages are gone, so the new content must not be checked against their links.
            self.unverified.overwrite(offset, data.len());
            for (first, span) in split_by_group(offset, data.len()) {
                self.write_pages(first, &data[span])?;
            }
            Ok(())
        })
    }

    /// Runs a function that writes. After the first failure, all further writes are rejected.
    fn write_guarded<T>(&self, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _writer = self.write_lock.lock();
        if let Some((kind, text)) = self.failure.get() {
            return Err(io::Error::new(*kind, text.clone()));
        }
        write().inspect_err(|error| self.fail(error))
    }

    /// Returns the last commit. No write may be in progress.
    pub(crate) fn commit(&self) -> Commit {
        Commit::decode(&self.superblock.lock().block.redb_header).unwrap_or_default()
    }

    /// Writes redb's header into the superblock, together with the current length as the committed one.
    fn write_header(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset != 0 || data.len() > crate::superblock::REDB_HEADER_BYTES_MAX {
            return Err(io::Error::other("redb's header has an unexpected shape"));
        }
        let mut superblock = self.superblock.lock();
        superblock.block.redb_header = data.to_vec();
        superblock.block.committed_len = self.len.load(Ordering::Acquire);
        self.write_superblock(&mut superblock)
    }

    /// Writes the superblock to the copy that is not the newest synced one.
    fn write_superblock(&self, superblock: &mut SuperblockState) -> io::Result<()> {
        superblock.block.generation += 1;
        superblock.pending = true;
        self.file.write_all_at(
            &superblock.block.encode(),
            SUPERBLOCK_AT[1 - superblock.synced_copy],
        )
    }

    /// Syncs the file. If that made a new superblock durable, writes it over the older copy as well, without a second sync.
    fn sync_superblock(&self, superblock: &mut SuperblockState) -> io::Result<()> {
        self.file.sync_data()?;
        if superblock.pending {
            superblock.pending = false;
            superblock.synced_copy = 1 - superblock.synced_copy;
            self.file.write_all_at(
                &superblock.block.encode(),
                SUPERBLOCK_AT[1 - superblock.synced_copy],
            )?;
        }
        Ok(())
    }

    fn checksum(&self, page: u64, content: &[u8]) -> u32 {
        page_checksum(self.identity, page, content)
    }

    /// Writes pages of one group, from page number `first` on, and records their checksums in memory. The next sync
    /// writes these to the file.
    fn write_pages(&self, first: u64, data: &[u8]) -> io::Result<()> {
        self.load_group(first / GROUP_PAGES, ReadMode::Wait)?;
        let mut is_reused = false;
        {
            let mut groups = self.groups.write();
            let slot = to_usize(first / GROUP_PAGES)?;
            let Some(Some(group)) = groups.get_mut(slot) else {
                return Err(io::ErrorKind::UnexpectedEof.into());
            };
            for (page, content) in (first..).zip(data.chunks(PAGE_LEN)) {
                let checksum = self.checksum(page, content);
                let entry = &mut group.checksums[to_usize(page % GROUP_PAGES)?];
                is_reused |= *entry != UNWRITTEN && *entry != checksum;
                *entry = checksum;
            }
            group.dirty = true;
        }
        if is_reused {
            // The old checksums in the file are cleared first. Otherwise, if the process is killed before the sync, a
            // scrub would compare the new pages with them and report damage.
            let unwritten = UNWRITTEN.to_le_bytes().repeat(data.len() / PAGE_LEN);
            let offset_in_checksums = first % GROUP_PAGES * size_of::<u32>() as u64;
            let offset = checksums_offset(first / GROUP_PAGES) + offset_in_checksums;
            self.file.write_all_at(&unwritten, offset)?;
        }
        let first_pages = (first..).step_by(WRITE_PAGES_MAX);
        for (page, part) in first_pages.zip(data.chunks(WRITE_PAGES_MAX * PAGE_LEN)) {
            self.file.write_all_at(part, page_offset(page))?;
        }
        Ok(())
    }

    /// Writes the checksum pages that have changed.
    fn write_checksums(&self) -> io::Result<()> {
        // The pages are encoded first, so that the lock is not held during I/O.
        let mut pages = Vec::new();
        for (number, group) in (0..).zip(self.groups.write().iter_mut()) {
            if let Some(group) = group
                && group.dirty
            {
                group.dirty = false;
                pages.push((number, encode_checksums(&group.checksums)));
            }
        }
        for (number, bytes) in pages {
            self.file.write_all_at(&bytes, checksums_offset(number))?;
        }
        Ok(())
    }

    /// Fails unless the byte range ends within the file, and is either whole pages or a part of redb's header.
    fn check_range(&self, offset: u64, len: usize) -> io::Result<()> {
        let end = u64::try_from(len)
            .ok()
            .and_then(|len| offset.checked_add(len));
        if end.is_none_or(|end| end > self.len.load(Ordering::Acquire)) {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{len} bytes at {offset} are past the end of the file"),
            ));
        }
        let aligned = offset.is_multiple_of(PAGE_BYTES) && len.is_multiple_of(PAGE_LEN);
        if aligned || is_header(offset, len) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{len} bytes at {offset} are not whole pages"
        )))
    }

    /// Sets the logical length of the file.
    fn resize(&self, len: u64) -> io::Result<()> {
        if !len.is_multiple_of(PAGE_BYTES) {
            return Err(io::Error::other("length is not a whole number of pages"));
        }
        let mut superblock = self.superblock.lock();
        if len < superblock.block.committed_len {
            // A file that is shorter than its committed length counts as damaged, so the new one must be durable first.
            superblock.block.committed_len = len;
            self.write_superblock(&mut superblock)?;
            self.sync_superblock(&mut superblock)?;
        }
        drop(superblock);
        if len < self.len.load(Ordering::Acquire) {
            self.clear_checksums(len)?;
        }
        self.file.set_len(physical_len(len))?;
        self.len.store(len, Ordering::Release);
        let count = group_count(len);
        self.groups.write().resize_with(count, || None);
        Ok(())
    }

    /// Marks the pages after the new end as never written, because they read as zeros if the file grows again.
    fn clear_checksums(&self, len: u64) -> io::Result<()> {
        let pages = len / PAGE_BYTES;
        let kept = pages % GROUP_PAGES;
        if kept == 0 {
            // The file ends at the end of a group, so the later checksum pages are cut off as a whole.
            return Ok(());
        }
        self.load_group(pages / GROUP_PAGES, ReadMode::Wait)?;
        let slot = to_usize(pages / GROUP_PAGES)?;
        if let Some(Some(group)) = self.groups.write().get_mut(slot) {
            group.checksums[to_usize(kept)?..].fill(UNWRITTEN);
            group.dirty = true;
        }
        Ok(())
    }
}

impl fmt::Debug for PagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PagedFile")
            .field("path", &self.path)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

/// Returns true if the bytes are in redb's header. redb reads and writes only the header in parts of a page.
fn is_header(offset: u64, len: usize) -> bool {
    offset < PAGE_BYTES && len < PAGE_LEN
}

/// Splits a range of whole pages at the ends of groups. Returns the first page and the byte range of each part.
fn split_by_group(offset: u64, len: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    let mut page = offset / PAGE_BYTES;
    let mut start = 0;
    std::iter::from_fn(move || {
        if start >= len {
            return None;
        }
        let pages_left_in_group = GROUP_PAGES - page % GROUP_PAGES;
        let end = len.min(start + usize::try_from(pages_left_in_group).ok()? * PAGE_LEN);
        let part = (page, start..end);
        page += pages_left_in_group;
        start = end;
        Some(part)
    })
}

/// Returns the checksum of a page's number, the file's identity and the page's content. It is never `UNWRITTEN`.
fn page_checksum(identity: Option<Identity>, page: u64, content: &[u8]) -> u32 {
    let mut prefix = [0; 24];
    prefix[..8].copy_from_slice(&page.to_le_bytes());
    if let Some(identity) = identity {
        prefix[8..16].copy_from_slice(&identity.cluster_id.to_le_bytes());
        prefix[16..].copy_from_slice(&identity.member_id.to_le_bytes());
    }
    let sum = crc32c_append(crc32c_append(0, &prefix), content);
    if sum == UNWRITTEN { 1 } else { sum }
}

fn encode_checksums(sums: &[u32; GROUP_LEN]) -> [u8; PAGE_LEN] {
    let mut bytes = [0; PAGE_LEN];
    for (bytes, sum) in bytes.as_chunks_mut::<4>().0.iter_mut().zip(sums) {
        *bytes = sum.to_le_bytes();
    }
    bytes
}

fn checksums_offset(group: u64) -> u64 {
    (SUPERBLOCK_PAGES + group * (GROUP_PAGES + 1)) * PAGE_BYTES
}

fn page_offset(page: u64) -> u64 {
    checksums_offset(page / GROUP_PAGES) + (1 + page % GROUP_PAGES) * PAGE_BYTES
}

fn physical_len(len: u64) -> u64 {
    let pages = len / PAGE_BYTES;
    (SUPERBLOCK_PAGES + pages + pages.div_ceil(GROUP_PAGES)) * PAGE_BYTES
}

/// Converts the length of the real file to the one that redb sees. Returns `None` if no valid file has that length.
fn logical_len(physical: u64) -> Option<u64> {
    let pages = (physical / PAGE_BYTES).checked_sub(SUPERBLOCK_PAGES)?;
    let len = (pages - pages.div_ceil(GROUP_PAGES + 1)) * PAGE_BYTES;
    (physical_len(len) == physical).then_some(len)
}

fn group_count(len: u64) -> usize {
    usize::try_from((len / PAGE_BYTES).div_ceil(GROUP_PAGES))
        .expect("a file's groups fit in memory")
}

fn to_usize(value: u64) -> io::Result<usize> {
    usize::try_from(value).map_err(|_| io::ErrorKind::FileTooLarge.into())
}

/// Returns the length that redb sees in a file of `physical` bytes. Fails if the file is cut off.
fn check_length(path: &Path, physical: u64, block: &Superblock) -> Result<u64, Error> {
    let Some(len) = logical_len(physical) else {
        return Err(corrupt(
            path,
            None,
            format!("length {physical} is not a whole number of pages"),
        ));
    };
    if len < block.committed_len {
        return Err(corrupt(
            path,
            Some(physical),
            format!(
                "file ends after {len} of {} committed bytes",
                block.committed_len
            ),
        ));
    }
    Ok(len)
}

fn open_locked(disk: &dyn Disk, path: &Path, mode: OpenMode) -> Result<Box<dyn File>, Error> {
    let file = disk
        .open(path, mode)
        .map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => Error::NotFound {
                path: path.to_path_buf(),
            },
            _ => io_error(path, source),
        })?;
    lock(&*file, path)?;
    Ok(file)
}

fn lock(file: &dyn File, path: &Path) -> Result<(), Error> {
    match file.try_lock() {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Locked {
            path: path.to_path_buf(),
        }),
        Err(source) => Err(io_error(path, source)),
    }
}

/// Returns the newest intact superblock and the number of its copy. `physical` is the length of the file. Fails if
/// neither copy is intact, or if one has a newer format.
fn choose_superblock(
    file: &dyn File,
    path: &Path,
    physical: u64,
) -> Result<(Superblock, usize), Error> {
    if physical < SUPERBLOCK_PAGES * PAGE_BYTES {
        return Err(Error::ForeignFile {
            path: path.to_path_buf(),
            found: "too short",
        });
    }
    let mut newest: Option<(Superblock, usize)> = None;
    let mut damaged = false;
    for (copy, at) in SUPERBLOCK_AT.into_iter().enumerate() {
        let mut bytes = [0; SUPERBLOCK_BYTES];
        read_exact_at(file, &mut bytes, at).map_err(|source| io_error(path, source))?;
        match Superblock::decode(&bytes) {
            Decoded::Valid(block) => {
                let is_newest = newest
                    .as_ref()
                    .is_none_or(|(other, _)| other.generation < block.generation);
                if is_newest {
                    newest = Some((block, copy));
                }
            }
            Decoded::Newer(found) => {
                return Err(Error::NewerFormat {
                    path: path.to_path_buf(),
                    found,
                    supported: FORMAT_VERSION,
                });
            }
            Decoded::Damaged => damaged = true,
            Decoded::Foreign => {
                if copy == 0 && is_bbolt(&bytes) {
                    return Err(Error::ForeignFile {
                        path: path.to_path_buf(),
                        found: "a bbolt database in etcd's format",
                    });
                }
            }
        }
    }
    match newest {
        Some(newest) => Ok(newest),
        None if damaged => Err(corrupt(
            path,
            Some(0),
            "both superblocks fail their checksum".to_owned(),
        )),
        None => Err(Error::ForeignFile {
            path: path.to_path_buf(),
            found: "unknown format",
        }),
    }
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> Error {
    Error::Io {
        path: path.to_path_buf(),
        source,
    }
}

/// Returns the error for damage, with the remedy.
pub(crate) fn corrupt(path: &Path, offset: Option<u64>, mut what: String) -> Error {
    what.extend(["; ", REMEDY]);
    Error::Corrupt {
        path: path.to_path_buf(),
        offset,
        what,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_disk::SimDisk;

    const PATH: &str = "/db";
    const HEADER: usize = 320;

    fn superblocks(disk: &SimDisk) -> [Superblock; 2] {
        let bytes = disk.peek(Path::new(PATH)).unwrap();
        SUPERBLOCK_AT.map(|at| {
            let at = usize::try_from(at).unwrap();
            let block = bytes[at..at + SUPERBLOCK_BYTES].try_into().unwrap();
            match Superblock::decode(&block) {
                Decoded::Valid(block) => block,
                other => panic!("{other:?}"),
            }
        })
    }

    fn file(disk: &SimDisk) -> PagedFile {
        PagedFile::create(disk, Path::new(PATH), None).unwrap()
    }

    #[test]
    fn newest_synced_superblock_is_never_overwritten() {
        let disk = SimDisk::new(1);
        let pages = file(&disk);
        pages.set_len(8 * PAGE_BYTES).unwrap();
        let mut synced = superblocks(&disk)[0].clone();
        for round in 0..10 {
            for write in 0..1 + round % 3 {
                pages.write(0, &[round * 10 + write; HEADER]).unwrap();
                assert!(superblocks(&disk).contains(&synced), "round {round}");
            }
            pages.sync_data().unwrap();
            let [first, second] = superblocks(&disk);
            assert_eq!(first, second, "both copies are equal after a sync");
            assert!(first.generation > synced.generation);
            assert_eq!(first.redb_header, [round * 10 + round % 3; HEADER]);
            synced = first;
        }
    }

    #[test]
    fn equal_pages_have_different_checksums() {
        let disk = SimDisk::new(1);
        let pages = file(&disk);
        pages.set_len(8 * PAGE_BYTES).unwrap();
        pages.write(PAGE_BYTES, &[7; 3 * PAGE_LEN]).unwrap();
        pages.sync_data().unwrap();
        let bytes = disk.peek(Path::new(PATH)).unwrap();
        let sums = &bytes[2 * PAGE_LEN..2 * PAGE_LEN + 16];
        assert_eq!(sums[..4], [0; 4], "page 0 is in the superblock");
        assert!(sums[4..8] != sums[8..12] && sums[8..12] != sums[12..16]);
    }

    #[test]
    fn file_extended_after_truncation_reads_as_zeros() {
        let disk = SimDisk::new(1);
        let pages = file(&disk);
        let len = (GROUP_PAGES + 20) * PAGE_BYTES;
        pages.set_len(len).unwrap();
        let span = 8 * PAGE_BYTES..len;
        let content = vec![9; usize::try_from(span.end - span.start).unwrap()];
        pages.write(span.start, &content).unwrap();
        pages.write(0, &[1; HEADER]).unwrap();
        pages.sync_data().unwrap();
        for shorter in [GROUP_PAGES + 3, GROUP_PAGES, 10] {
            pages.set_len(shorter * PAGE_BYTES).unwrap();
            let mut kept = vec![0; PAGE_LEN];
            pages.read((shorter - 1) * PAGE_BYTES, &mut kept).unwrap();
            assert_eq!(kept, [9; PAGE_LEN]);
            pages.read(shorter * PAGE_BYTES, &mut kept).unwrap_err();
            pages.set_len(len).unwrap();
            let mut new = vec![1; PAGE_LEN * 2];
            pages.read(shorter * PAGE_BYTES, &mut new).unwrap();
            assert_eq!(new, [0; PAGE_LEN * 2]);
            let block = &superblocks(&disk)[0];
            assert!(block.committed_len <= shorter * PAGE_BYTES);
        }
    }

    #[test]
    fn logical_and_physical_lengths_convert_both_ways() {
        for pages in (0..5000).chain([1 << 20, (1 << 20) + 1]) {
            let len = pages * PAGE_BYTES;
            assert_eq!(logical_len(physical_len(len)), Some(len));
        }
        for physical in [0, 4096, 8191, 8193, 12_288, 8192 + 1026 * 4096] {
            assert_eq!(logical_len(physical), None, "{physical}");
        }
    }

    #[test]
    fn blocked_file_rejects_writes_without_disk_access() {
        let disk = SimDisk::new(1);
        let pages = file(&disk);
        pages.set_len(8 * PAGE_BYTES).unwrap();
        pages.block_writes();
        let before = disk.operations();
        pages.write(PAGE_BYTES, &[1; PAGE_LEN]).unwrap_err();
        pages.write(0, &[1; HEADER]).unwrap_err();
        pages.set_len(16 * PAGE_BYTES).unwrap_err();
        pages.sync_data().unwrap_err();
        assert_eq!(disk.operations(), before);
    }
}
