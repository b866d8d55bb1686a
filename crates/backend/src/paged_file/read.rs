//! Reads pages, and verifies them against their checksums.

use super::{
    GROUP_LEN, GROUP_PAGES, Group, PAGE_LEN, PagedFile, UNWRITTEN, checksums_offset, is_header,
    page_offset, split_by_group, to_usize,
};
use crate::backend::debug_assert_may_block;
use crate::damage::{DamageKind, Extent, PageDamage, REMEDY};
use quorate_disk::read_exact_at;
use std::io;

/// Behavior of a read whose pages are not in the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// It waits for the disk.
    Wait,
    /// It fails with `WouldBlock`, and tells the system to fetch the pages. It may wait for their checksums.
    Hint,
    /// It fails with `WouldBlock`.
    CachedOnly,
}

impl PagedFile {
    /// Reads whole pages or a part of the header for redb. A wrong checksum is an error that carries a [`PageDamage`].
    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if is_header(offset, out.len()) {
            return self.read_header(offset, out);
        }
        self.read_pages(offset, out, ReadMode::Wait)?;
        let verified = self.unverified.verify(offset, out);
        verified.map_err(|damage| io::Error::new(io::ErrorKind::InvalidData, damage))
    }

    /// Reads whole pages, and verifies their checksums. The caller must verify that they belong to its commit.
    pub(crate) fn read_pages(&self, offset: u64, out: &mut [u8], mode: ReadMode) -> io::Result<()> {
        self.check_range(offset, out.len())?;
        for (first, span) in split_by_group(offset, out.len()) {
            let pages = &mut out[span];
            self.read_unverified(first, pages, mode)?;
            self.verify_pages(first, pages)?;
        }
        Ok(())
    }

    /// Repeats a read that has ended with an I/O error, and forgets that error unless it comes again. This does not involve redb,
    /// which would have to be opened again after a failure. The checksums are left to the next real read of the pages.
    pub(crate) fn read_again(&self, extent: Extent) -> io::Result<()> {
        // The file may have become shorter.
        if self.check_range(extent.offset, extent.len).is_ok() {
            let mut bytes = vec![0; extent.len];
            for (first, span) in split_by_group(extent.offset, extent.len) {
                self.read_unverified(first, &mut bytes[span], ReadMode::Wait)?;
            }
        }
        self.damage.remove_unreadable(extent);
        Ok(())
    }

    /// Loads the checksums of a group if they are not in memory.
    pub(super) fn load_group(&self, group: u64, mode: ReadMode) -> io::Result<()> {
        let slot = to_usize(group)?;
        match self.groups.read().get(slot) {
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(Some(_)) => return Ok(()),
            Some(None) => {}
        }
        let mut bytes = [0; PAGE_LEN];
        let offset = checksums_offset(group);
        match mode {
            ReadMode::Wait | ReadMode::Hint => read_exact_at(&*self.file, &mut bytes, offset)?,
            ReadMode::CachedOnly => self.file.read_cached_at(&mut bytes, offset)?,
        }
        let mut sums = Box::new([UNWRITTEN; GROUP_LEN]);
        for (sum, bytes) in sums.iter_mut().zip(bytes.as_chunks::<4>().0) {
            *sum = u32::from_le_bytes(*bytes);
        }
        // Another thread may have loaded the group meanwhile. Its copy is kept, since it may have newer checksums.
        if let Some(entry @ None) = self.groups.write().get_mut(slot) {
            *entry = Some(Group {
                checksums: sums,
                dirty: false,
            });
        }
        Ok(())
    }

    /// Reads redb's header from its copy in the superblock. Bytes after its end are zero.
    fn read_header(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.check_range(offset, out.len())?;
        let superblock = self.superblock.lock();
        let header = &superblock.block.redb_header;
        let start = to_usize(offset)?;
        for (at, byte) in out.iter_mut().enumerate() {
            *byte = header.get(start + at).copied().unwrap_or(0);
        }
        Ok(())
    }

    /// Reads pages of one group, and loads their checksums.
    fn read_unverified(&self, first: u64, out: &mut [u8], mode: ReadMode) -> io::Result<()> {
        if mode != ReadMode::CachedOnly {
            debug_assert_may_block();
        }
        self.load_group(first / GROUP_PAGES, mode)?;
        let offset = page_offset(first);
        match mode {
            ReadMode::Wait => read_exact_at(&*self.file, out, offset).map_err(|error| {
                let text = format!("cannot read at byte {offset}: {error}");
                io::Error::new(error.kind(), format!("{text}; if this persists, {REMEDY}"))
            }),
            ReadMode::Hint => {
                let read = self.file.read_cached_at(out, offset);
                read.inspect_err(|_| self.file.will_need(offset, out.len() as u64))
            }
            ReadMode::CachedOnly => self.file.read_cached_at(out, offset),
        }
    }

    /// Verifies pages of one group, whose checksums are loaded. A page that was never written must be all zeros.
    fn verify_pages(&self, first: u64, pages: &[u8]) -> io::Result<()> {
        let groups = self.groups.read();
        let slot = to_usize(first / GROUP_PAGES)?;
        let Some(Some(group)) = groups.get(slot) else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        for (page, content) in (first..).zip(pages.chunks(PAGE_LEN)) {
            let expected = group.checksums[to_usize(page % GROUP_PAGES)?];
            let found = self.checksum(page, content);
            let intact = if expected == UNWRITTEN {
                content.iter().all(|byte| *byte == 0)
            } else {
                expected == found
            };
            if !intact {
                let damage = PageDamage {
                    offset: page_offset(page),
                    expected,
                    found,
                    kind: DamageKind::Checksum,
                };
                return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
            }
        }
        Ok(())
    }
}
