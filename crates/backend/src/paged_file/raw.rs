//! Reads the nodes of a damaged file, and recovers those that their links can prove.
//!
//! | page checksums | link | cause | result |
//! |---|---|---|---|
//! | match | matches | | [`Condition::Intact`] |
//! | differ | matches | damage in the page checksums or in unused bytes; a slow copy | [`Condition::WrongPageChecksum`] |
//! | differ by one bit in each page | matches after these are flipped back | flipped bits | [`Condition::Corrected`] |
//! | match | differs | a slow copy; a lost write | [`Condition::Stale`] |
//! | differ | differs | any other damage | [`Condition::Damaged`] |

use super::unverified::stale_node;
use super::{
    GROUP_PAGES, PAGE_BYTES, PAGE_LEN, PagedFile, check_length, checksums_offset,
    choose_superblock, io_error, open_locked, page_checksum, page_offset,
};
use crate::checksum::find_flipped_bit;
use crate::damage::{DamageKind, PageDamage};
use crate::error::Error;
use crate::options::Identity;
use crate::superblock::{CHUNKS_VERSION, Superblock};
use crate::tree::{Commit, Link};
use quorate_disk::{Disk, File, OpenMode, is_refusal, read_exact_at};
use std::io;
use std::path::{Path, PathBuf};

/// A database file that is only read, without redb.
pub(crate) struct RawFile {
    file: Box<dyn File>,
    path: PathBuf,
    block: Superblock,
    len: u64,
    /// Number and content of the page of checksums that was read last.
    checksums: Option<(u64, Vec<u8>)>,
    /// Error of a read that was refused. Its pages are returned as unreadable, although they may be intact.
    refusal: Option<io::Error>,
}

/// The bytes of a node, and how far they can be trusted.
pub(crate) struct RawNode {
    pub(crate) bytes: Vec<u8>,
    pub(crate) condition: Condition,
    /// The error that redb would get; `None` if the node is intact.
    pub(crate) damage: Option<PageDamage>,
    /// Positions in the node of the pages that differ from their checksums.
    pub(crate) bad_pages: Vec<usize>,
}

/// Result of reading a node, as in the module's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Intact,
    WrongPageChecksum,
    Corrected,
    Stale,
    Damaged,
}

impl RawNode {
    /// Returns true if the bytes are not the node.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.condition, Condition::Stale | Condition::Damaged)
    }
}

impl PagedFile {
    /// Returns a reader of the last commit through another handle. The caller must prevent the reuse of that commit's pages.
    pub(crate) fn raw(&self, file: Box<dyn File>) -> RawFile {
        RawFile {
            file,
            path: self.path.clone(),
            block: self.superblock.lock().block.clone(),
            len: self.physical_len(),
            checksums: None,
            refusal: None,
        }
    }
}

impl RawFile {
    /// Opens and locks a file with an intact superblock, whatever its identity and length are.
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Result<RawFile, Error> {
        let file = open_locked(disk, path, OpenMode::Read)?;
        let len = file.len().map_err(|source| io_error(path, source))?;
        Ok(RawFile {
            block: choose_superblock(&*file, path, len)?.0,
            file,
            path: path.to_owned(),
            len,
            checksums: None,
            refusal: None,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.block.identity
    }

    /// Returns true if the format of the file has heads and chunks.
    pub(crate) fn has_chunks(&self) -> bool {
        self.block.version >= CHUNKS_VERSION
    }

    pub(crate) fn commit(&self) -> Commit {
        Commit::decode(&self.block.redb_header).unwrap_or_default()
    }

    /// Fails if the file has a length with which it does not open as a database.
    pub(crate) fn check_length(&self) -> Result<(), Error> {
        check_length(&self.path, self.len, &self.block).map(drop)
    }

    /// Fails if a read was refused since the last call.
    pub(crate) fn check_not_refused(&mut self) -> Result<(), Error> {
        match self.refusal.take() {
            Some(source) => Err(io_error(&self.path, source)),
            None => Ok(()),
        }
    }

    /// Reads a node, checks it against its link and its page checksums, and corrects flipped bits.
    pub(crate) fn read_node(&mut self, link: Link) -> RawNode {
        let file_pages = usize::try_from(self.len / PAGE_BYTES).unwrap_or(usize::MAX);
        let mut bytes = vec![0; link.pages().min(file_pages) * PAGE_LEN];
        let bad_pages = self.read_pages(link.page.into(), &mut bytes);
        let matches_link = link.matches(&bytes);
        let condition = if bad_pages.is_empty() {
            if matches_link {
                Condition::Intact
            } else {
                Condition::Stale
            }
        } else if matches_link {
            Condition::WrongPageChecksum
        } else {
            let is_corrected = correct(link, &mut bytes, &bad_pages);
            if is_corrected {
                Condition::Corrected
            } else {
                Condition::Damaged
            }
        };
        RawNode {
            damage: match condition {
                Condition::Stale => Some(stale_node(link, &bytes)),
                _ => bad_pages.first().map(|(_, damage)| *damage),
            },
            bad_pages: bad_pages.into_iter().map(|(at, _)| at).collect(),
            bytes,
            condition,
        }
    }

    /// Reads consecutive pages. Returns the positions of those that are unreadable or differ from their checksums.
    fn read_pages(&mut self, first: u64, out: &mut [u8]) -> Vec<(usize, PageDamage)> {
        let is_in_one_group = first % GROUP_PAGES + out.len() as u64 / PAGE_BYTES <= GROUP_PAGES;
        // One read gets all pages, unless a page of checksums lies between them. If it fails, each page is read alone.
        let is_read_at_once = is_in_one_group && self.try_read(out, page_offset(first));
        let mut bad = Vec::new();
        for (at, (page, content)) in (first..).zip(out.chunks_mut(PAGE_LEN)).enumerate() {
            let offset = page_offset(page);
            let is_read = is_read_at_once || self.try_read(content, offset);
            let kind = if is_read {
                DamageKind::Checksum
            } else {
                DamageKind::Unreadable
            };
            let damage = PageDamage {
                offset,
                expected: self.stored_checksum(page),
                found: page_checksum(self.block.identity, page, content),
                kind,
            };
            if damage.found != damage.expected || kind == DamageKind::Unreadable {
                bad.push((at, damage));
            }
        }
        bad
    }

    /// Fills `out` from an offset on. Returns false if that fails, and records a refusal.
    fn try_read(&mut self, out: &mut [u8], offset: u64) -> bool {
        let Err(error) = read_exact_at(&*self.file, out, offset) else {
            return true;
        };
        if is_refusal(&error) {
            self.refusal = Some(error);
        }
        false
    }

    /// Returns the checksum that the file has for a page; 0 if that cannot be read.
    fn stored_checksum(&mut self, page: u64) -> u32 {
        let group = page / GROUP_PAGES;
        let cached = self.checksums.take().filter(|(cached, _)| *cached == group);
        let cached = cached.unwrap_or_else(|| {
            let mut bytes = vec![0; PAGE_LEN];
            if !self.try_read(&mut bytes, checksums_offset(group)) {
                bytes.fill(0);
            }
            (group, bytes)
        });
        let (_, checksums) = self.checksums.insert(cached);
        let at = usize::try_from(page % GROUP_PAGES).expect("a group is small");
        let (entries, _) = checksums.as_chunks();
        u32::from_le_bytes(entries[at])
    }
}

/// Flips back the bit that the checksum of each bad page points to. Returns true if the node then matches its link.
fn correct(link: Link, bytes: &mut [u8], bad: &[(usize, PageDamage)]) -> bool {
    for (at, damage) in bad {
        if let Some(bit) = find_flipped_bit(damage.expected ^ damage.found, PAGE_LEN) {
            bytes[at * PAGE_LEN + bit / 8] ^= 1 << (bit % 8);
        }
    }
    link.matches(bytes)
}
