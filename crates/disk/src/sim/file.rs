//! Content of a simulated file: the current bytes, and the older versions that a power loss may bring back.

use quorate_random::SplitMix64;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Size of a sector, in bytes. A power loss keeps or loses a sector as a whole.
pub const SECTOR_BYTES: usize = 512;
/// Most versions kept of one unsynced sector. Beyond that, the oldest version after the durable one is dropped.
const SECTOR_VERSIONS_MAX: usize = 8;
/// Most sizes kept of one unsynced file. Beyond that, the oldest size after the durable one is dropped.
const LENGTHS_MAX: usize = 16;

/// Content of a sector at one time, with zeros after the end of the file.
type SectorData = Box<[u8; SECTOR_BYTES]>;

/// Earlier versions of a sector that is not durable.
#[derive(Debug, Clone)]
struct Versions {
    durable: SectorData,
    /// Versions that were overwritten since the last sync, oldest first.
    later: Vec<SectorData>,
}

impl Versions {
    fn len(&self) -> usize {
        1 + self.later.len()
    }

    /// Returns a version by its number; 0 is the durable one.
    fn get(&self, number: usize) -> Option<&SectorData> {
        match number {
            0 => Some(&self.durable),
            _ => self.later.get(number - 1),
        }
    }
}

/// Content of a file, with all that a power loss may restore.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// Bytes that a read returns.
    current: Vec<u8>,
    /// Sectors that were changed since the last sync.
    dirty: BTreeMap<usize, Versions>,
    /// Durable versions of the sectors that a failed sync dropped. A later sync does not make such a sector durable; only a new
    /// write followed by a sync does.
    dropped: BTreeMap<usize, SectorData>,
    /// Size after the last sync. A power loss that keeps nothing restores it.
    durable_len: usize,
    /// Sizes of the file since the last sync, oldest first, the current one last. Empty if the size did not change.
    lengths: Vec<usize>,
    /// True for each sector that has space reserved.
    reserved: Vec<bool>,
    /// Sectors that cannot be read until they are written again.
    unreadable: BTreeSet<usize>,
    /// True for each sector that was read since it was last written. Only these count as cached, so that tests meet both cases.
    cached: Vec<bool>,
}

impl Content {
    /// Returns a file with these bytes, all durable.
    pub(super) fn durable(bytes: Vec<u8>) -> Content {
        let sectors = bytes.len().div_ceil(SECTOR_BYTES);
        Content {
            durable_len: bytes.len(),
            current: bytes,
            reserved: vec![true; sectors],
            ..Content::default()
        }
    }

    /// Makes a sector unreadable.
    pub(super) fn make_unreadable(&mut self, sector: usize) {
        self.unreadable.insert(sector);
    }

    /// Returns true if a range of bytes touches an unreadable sector.
    pub(super) fn is_unreadable(&self, from: usize, to: usize) -> bool {
        !self.unreadable.is_empty() && self.unreadable.range(sectors_of(from, to)).next().is_some()
    }

    /// Copies the unreadable sectors from the content before a power loss: a power loss repairs no sector.
    pub(super) fn with_unreadable_sectors_of(mut self, before: &Content) -> Content {
        self.unreadable.clone_from(&before.unreadable);
        self
    }

    /// Notes that a range of bytes was read.
    pub(super) fn cache(&mut self, from: usize, to: usize) {
        let sectors = sectors_of(from, to.min(self.len()));
        if !sectors.is_empty() {
            self.cached
                .resize(self.cached.len().max(sectors.end), false);
            self.cached[sectors].fill(true);
        }
    }

    pub(super) fn is_cached(&self, from: usize, to: usize) -> bool {
        let sectors = self.cached.get(sectors_of(from, to));
        sectors.is_some_and(|sectors| !sectors.contains(&false))
    }

    pub(super) fn drop_page_cache(&mut self) {
        self.cached.clear();
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.current
    }

    pub(super) fn len(&self) -> usize {
        self.current.len()
    }

    /// Returns the number of sectors that have space reserved.
    pub(super) fn reserved_sectors(&self) -> usize {
        self.reserved.iter().filter(|reserved| **reserved).count()
    }

    /// Returns the number of sectors in this range that have no space reserved.
    pub(super) fn unreserved_sectors(&self, from: usize, to: usize) -> usize {
        sectors_of(from, to)
            .filter(|sector| self.reserved.get(*sector) != Some(&true))
            .count()
    }

    /// Reserves space for the range, and extends the file with zeros to the end of the range.
    pub(super) fn reserve(&mut self, from: usize, to: usize) {
        self.mark_reserved(from, to);
        if to > self.current.len() {
            self.set_len(to);
        }
    }

    /// Writes bytes without syncing them, and extends the file if needed. The written sectors become readable and uncached.
    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        for sector in sectors_of(offset, end) {
            self.save_version(sector);
            self.unreadable.remove(&sector);
            if let Some(is_cached) = self.cached.get_mut(sector) {
                *is_cached = false;
            }
        }
        self.mark_reserved(offset, end);
        if end > self.current.len() {
            self.set_len(end);
        }
        self.current[offset..end].copy_from_slice(bytes);
    }

    /// Fills a range with zeros, as far as the file reaches, and frees its whole sectors.
    pub(super) fn punch_hole(&mut self, bytes: std::ops::Range<usize>) {
        let end = bytes.end.min(self.current.len());
        self.write(&vec![0; end.saturating_sub(bytes.start)], bytes.start);
        let whole_sectors = bytes.start.div_ceil(SECTOR_BYTES)..end / SECTOR_BYTES;
        if let Some(sectors) = self.reserved.get_mut(whole_sectors) {
            sectors.fill(false);
        }
    }

    /// Truncates the file or extends it with zeros, and remembers what a power loss may restore.
    pub(super) fn set_len(&mut self, len: usize) {
        if len == self.current.len() {
            return;
        }
        if len < self.current.len() {
            for sector in sectors_of(len, self.current.len()) {
                self.save_version(sector);
            }
            let sector_count = len.div_ceil(SECTOR_BYTES);
            self.reserved.truncate(sector_count);
            self.unreadable.retain(|sector| *sector < sector_count);
        }
        self.current.resize(len, 0);
        if self.lengths.len() >= LENGTHS_MAX {
            self.lengths.remove(0);
        }
        self.lengths.push(len);
    }

    /// Makes everything durable, except the sectors that an earlier failed sync dropped.
    pub(super) fn sync(&mut self) {
        self.dirty.clear();
        self.lengths.clear();
        self.durable_len = self.current.len();
    }

    /// Simulates a failed sync: at random, each unsynced sector becomes durable or is dropped. A dropped sector still reads as
    /// written, but a power loss restores its old content.
    pub(super) fn fail_sync(&mut self, random: &mut SplitMix64) {
        for (sector, versions) in std::mem::take(&mut self.dirty) {
            if random.below(2) == 0 {
                self.dropped.insert(sector, versions.durable);
            }
        }
    }

    /// Returns true if the size is not durable.
    pub(super) fn length_is_unsynced(&self) -> bool {
        !self.lengths.is_empty()
    }

    /// Returns the numbers of the sectors that changed since the last sync, in order. Sectors that a failed sync dropped are
    /// not included.
    pub(super) fn unsynced_sectors(&self) -> impl Iterator<Item = usize> + '_ {
        self.dirty.keys().copied()
    }

    /// Returns the content after a power loss.
    ///
    /// The callbacks choose which version survives. Version 0 is the durable one, and the last one is the current one.
    /// `choose_length` gets the number of versions of the size. `choose_sector` gets each unsynced sector and its number of versions.
    pub(super) fn after_power_loss(
        &self,
        choose_length: impl FnOnce(usize) -> usize,
        mut choose_sector: impl FnMut(usize, usize) -> usize,
    ) -> Vec<u8> {
        let len = match choose_length(self.lengths.len() + 1) {
            0 => self.durable_len,
            choice => self.lengths.get(choice - 1).copied().unwrap_or(self.len()),
        };
        // Begin with the current content, and copy older versions of sectors over it.
        let mut bytes = self.current.clone();
        let padded_len = bytes.len().max(len).next_multiple_of(SECTOR_BYTES);
        bytes.resize(padded_len, 0);
        for (&sector, image) in &self.dropped {
            copy_sector(&mut bytes, sector, image);
        }
        let is_truncation_lost = len > self.current.len();
        for (&sector, older_versions) in &self.dirty {
            // If the file was truncated and that is not durable, the current zeros are not a version of the sector.
            let was_cut_off = sector * SECTOR_BYTES >= self.current.len();
            let has_current_version = !(was_cut_off && is_truncation_lost);
            let version_count = older_versions.len() + usize::from(has_current_version);
            let choice = choose_sector(sector, version_count);
            if let Some(image) = older_versions.get(choice) {
                copy_sector(&mut bytes, sector, image);
            }
        }
        bytes.truncate(len);
        bytes
    }

    /// Saves the current content of a sector before it changes, as a version that a power loss may restore. The first
    /// version saved since a sync is the durable one, unless a failed sync has dropped the sector.
    fn save_version(&mut self, sector: usize) {
        let present = self
            .current
            .get(sector * SECTOR_BYTES..)
            .unwrap_or_default();
        let image = match present.first_chunk() {
            Some(whole) => Box::new(*whole),
            None => {
                let mut image = Box::new([0; SECTOR_BYTES]);
                image[..present.len()].copy_from_slice(present);
                image
            }
        };
        match self.dirty.entry(sector) {
            Entry::Occupied(mut entry) => {
                let versions = entry.get_mut();
                if versions.len() >= SECTOR_VERSIONS_MAX {
                    versions.later.remove(0);
                }
                versions.later.push(image);
            }
            Entry::Vacant(entry) => {
                // If a failed sync has dropped the sector, its durable version is older than the current one.
                entry.insert(Versions {
                    durable: self.dropped.remove(&sector).unwrap_or(image),
                    later: Vec::new(),
                });
            }
        }
    }

    fn mark_reserved(&mut self, from: usize, to: usize) {
        let sectors = to.div_ceil(SECTOR_BYTES);
        if self.reserved.len() < sectors {
            self.reserved.resize(sectors, false);
        }
        for sector in sectors_of(from, to) {
            self.reserved[sector] = true;
        }
    }
}

/// Returns the sectors that a range of bytes touches.
fn sectors_of(from: usize, to: usize) -> std::ops::Range<usize> {
    if from >= to {
        return 0..0;
    }
    from / SECTOR_BYTES..to.div_ceil(SECTOR_BYTES)
}

fn copy_sector(bytes: &mut [u8], sector: usize, image: &SectorData) {
    let start = sector * SECTOR_BYTES;
    if let Some(target) = bytes.get_mut(start..) {
        let len = target.len().min(SECTOR_BYTES);
        target[..len].copy_from_slice(&image[..len]);
    }
}
