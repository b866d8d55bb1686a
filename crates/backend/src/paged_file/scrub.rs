//! Compares the bytes on the disk with their checksums, past all caches, while the file is in use.
//!
//! It does not know which pages redb uses. After a power loss, an unused one may differ from its checksum too.

use super::{
    GROUP_PAGES, PAGE_BYTES, PAGE_LEN, PagedFile, ReadMode, SUPERBLOCK_AT, UNWRITTEN,
    checksums_offset, page_offset, to_usize,
};
use crate::superblock::{Decoded, SUPERBLOCK_BYTES, Superblock};
use quorate_disk::{File, is_refusal, read_exact_at};
use std::io;
use std::ops::Range;

/// Result of one step of a scrub.
#[derive(Debug, Default)]
pub struct ScrubStep {
    /// Position of the next step; `None` at the end of the file.
    pub next: Option<u64>,
    /// Positions in the file of the pages that differ from their checksums, or cannot be read.
    pub suspects: Vec<u64>,
}

impl PagedFile {
    /// Checks the next pages from the logical position `from` on, and in the first step also the superblocks. `direct`
    /// is this file, opened for direct I/O. Fails if a read is refused.
    pub(crate) fn scrub_step(&self, direct: &dyn File, from: u64) -> io::Result<ScrubStep> {
        let first_page = from / PAGE_BYTES;
        let page_count = self.len() / PAGE_BYTES;
        let end_page = page_count.min(first_page + self.thresholds().scrub_step_pages);
        let next = end_page * PAGE_BYTES;
        let has_more = first_page < end_page && next < self.len();

        let mut suspects = Vec::new();
        if first_page == 0 {
            suspects = self.damaged_superblocks(direct)?;
        }
        for page in self.mismatching_pages(direct, first_page..end_page) {
            // A write in progress also causes a mismatch.
            if is_suspect(self.is_sound_between_writes(direct, page))? {
                suspects.push(page_offset(page));
            }
        }
        Ok(ScrubStep {
            next: has_more.then_some(next),
            suspects,
        })
    }

    /// Returns the positions of the superblocks that are not valid.
    fn damaged_superblocks(&self, direct: &dyn File) -> io::Result<Vec<u64>> {
        let _writer = self.write_lock.lock();
        let mut damaged = Vec::new();
        for at in SUPERBLOCK_AT {
            if is_suspect(is_superblock(direct, at))? {
                damaged.push(at);
            }
        }
        Ok(damaged)
    }

    /// Returns the pages of one group that differ from their stored checksums, or all `pages` if a read fails. Takes no lock.
    fn mismatching_pages(&self, direct: &dyn File, pages: Range<u64>) -> Vec<u64> {
        let mut bytes = vec![0; pages.clone().count() * PAGE_LEN];
        let checksums = stored_checksums(direct, pages.start);
        let read = read_exact_at(direct, &mut bytes, page_offset(pages.start));
        let (Ok(checksums), Ok(())) = (checksums, read) else {
            return pages.collect();
        };
        let mut mismatching = Vec::new();
        for (page, content) in pages.zip(bytes.chunks(PAGE_LEN)) {
            let expected = entry(&checksums, page);
            if expected != UNWRITTEN && expected != self.checksum(page, content) {
                mismatching.push(page);
            }
        }
        mismatching
    }

    /// Checks a page again while nothing is written. Returns true if its content and its stored checksum both agree
    /// with the checksum in memory, or if the file no longer has the page.
    fn is_sound_between_writes(&self, direct: &dyn File, page: u64) -> io::Result<bool> {
        let _writer = self.write_lock.lock();
        if page >= self.len() / PAGE_BYTES {
            return Ok(true);
        }
        self.load_group(page / GROUP_PAGES, ReadMode::Wait)?;
        let groups = self.groups.read();
        let Some(Some(group)) = groups.get(to_usize(page / GROUP_PAGES)?) else {
            return Ok(true);
        };
        let expected = group.checksums[to_usize(page % GROUP_PAGES)?];
        let mut content = [0; PAGE_LEN];
        read_exact_at(direct, &mut content, page_offset(page))?;
        // The stored checksums of a dirty group are written only by the next sync.
        let is_checksum_stored =
            group.dirty || entry(&stored_checksums(direct, page)?, page) == expected;
        if !is_checksum_stored {
            return Ok(false);
        }
        Ok(expected == UNWRITTEN || expected == self.checksum(page, &content))
    }
}

/// Reads the checksums of the group that has a page.
fn stored_checksums(direct: &dyn File, page: u64) -> io::Result<[u8; PAGE_LEN]> {
    let mut bytes = [0; PAGE_LEN];
    read_exact_at(direct, &mut bytes, checksums_offset(page / GROUP_PAGES))?;
    Ok(bytes)
}

fn entry(checksums: &[u8; PAGE_LEN], page: u64) -> u32 {
    let at = usize::try_from(page % GROUP_PAGES).expect("a group is small");
    u32::from_le_bytes(checksums.as_chunks().0[at])
}

fn is_superblock(direct: &dyn File, at: u64) -> io::Result<bool> {
    let mut bytes = [0; SUPERBLOCK_BYTES];
    read_exact_at(direct, &mut bytes, at)?;
    Ok(matches!(Superblock::decode(&bytes), Decoded::Valid(_)))
}

/// Returns true if a check has found a page damaged or unreadable. Fails if its read was refused.
fn is_suspect(is_intact: io::Result<bool>) -> io::Result<bool> {
    match is_intact {
        Ok(is_intact) => Ok(!is_intact),
        Err(error) if is_refusal(&error) => Err(error),
        Err(_) => Ok(true),
    }
}
