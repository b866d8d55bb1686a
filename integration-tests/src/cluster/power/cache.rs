//! Model of a disk with a volatile write cache.

use std::fmt;

use crate::random::Random;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4_096;

/// Disk in memory. A write is durable only after a later flush.
pub(super) struct CachedDisk {
    durable: Vec<u8>,
    /// Writes since the last flush, in order.
    cache: Vec<CachedWrite>,
    /// Number of writes that were in the cache when the power failed, or `None` while the disk has power.
    cached_at_cut: Option<usize>,
}

/// Effect of a power cut on the cache.
#[derive(Debug, Clone, Copy)]
pub(super) struct CacheLoss {
    pub(super) granularity: Granularity,
    /// Probability that a piece survives, in percent.
    pub(super) survival_percent: u64,
}

/// Piece of a write that survives or is lost as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Granularity {
    Request,
    Page,
    Sector,
}

struct CachedWrite {
    offset: usize,
    bytes: Vec<u8>,
}

impl CacheLoss {
    pub(super) fn draw(random: &mut Random) -> CacheLoss {
        CacheLoss {
            granularity: random.pick(&[
                Granularity::Request,
                Granularity::Page,
                Granularity::Sector,
            ]),
            survival_percent: random.pick(&[0, 15, 50, 50, 85, 97]),
        }
    }
}

impl CachedDisk {
    /// Creates a disk of zeros. It needs memory only for the parts that get other bytes.
    pub(super) fn new(len: usize) -> CachedDisk {
        CachedDisk {
            durable: vec![0; len],
            cache: Vec::new(),
            cached_at_cut: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.durable.len()
    }

    pub(super) fn has_power(&self) -> bool {
        self.cached_at_cut.is_none()
    }

    pub(super) fn cached_bytes(&self) -> usize {
        self.cache.iter().map(|write| write.bytes.len()).sum()
    }

    /// Returns the bytes that were written last, up to the end of the disk.
    pub(super) fn read(&self, offset: usize, len: usize) -> Vec<u8> {
        let end = offset.saturating_add(len).min(self.len());
        let start = offset.min(end);
        let mut bytes = self.durable[start..end].to_vec();
        for write in &self.cache {
            let from = start.max(write.offset);
            let to = end.min(write.offset + write.bytes.len());
            if from < to {
                let written = &write.bytes[from - write.offset..to - write.offset];
                bytes[from - start..to - start].copy_from_slice(written);
            }
        }
        bytes
    }

    /// Adds a write to the cache. Returns false if it does not fit on the disk.
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let fits = offset.saturating_add(bytes.len()) <= self.len();
        if fits {
            let bytes = bytes.to_vec();
            self.cache.push(CachedWrite { offset, bytes });
        }
        fits
    }

    /// Makes all writes durable, unless the power has failed.
    pub(super) fn flush(&mut self) {
        if self.has_power() {
            for write in std::mem::take(&mut self.cache) {
                self.store(write.offset, &write.bytes);
            }
        }
    }

    /// Cuts the power. Later writes can be read, so that the file system unmounts without errors, but none of them survives.
    pub(super) fn cut_power(&mut self) {
        self.cached_at_cut.get_or_insert(self.cache.len());
    }

    /// Restores the power, and keeps a random part of the cache as it was at the cut. Returns the number of lost bytes.
    ///
    /// # Panics
    /// The disk has power.
    pub(super) fn restore_power(&mut self, loss: CacheLoss, random: &mut Random) -> usize {
        let count = self.cached_at_cut.take().expect("the power was cut");
        let mut lost_bytes = 0;
        for write in std::mem::take(&mut self.cache).into_iter().take(count) {
            let mut offset = write.offset;
            let mut rest = &write.bytes[..];
            while !rest.is_empty() {
                let len = match loss.granularity {
                    Granularity::Request => rest.len(),
                    Granularity::Page => PAGE_BYTES - offset % PAGE_BYTES,
                    Granularity::Sector => SECTOR_BYTES - offset % SECTOR_BYTES,
                };
                let piece = &rest[..len.min(rest.len())];
                if random.below(100) < loss.survival_percent {
                    self.store(offset, piece);
                } else {
                    lost_bytes += piece.len();
                }
                offset += piece.len();
                rest = &rest[piece.len()..];
            }
        }
        lost_bytes
    }

    fn store(&mut self, offset: usize, bytes: &[u8]) {
        let target = &mut self.durable[offset..offset + bytes.len()];
        // Zeros over zeros would allocate memory.
        if target != bytes {
            target.copy_from_slice(bytes);
        }
    }
}

impl fmt::Debug for CachedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "disk with {} cached writes", self.cache.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restore(disk: &mut CachedDisk, granularity: Granularity, survival_percent: u64) -> usize {
        let loss = CacheLoss {
            granularity,
            survival_percent,
        };
        disk.restore_power(loss, &mut Random::new(1))
    }

    #[test]
    fn read_returns_the_last_write_of_each_byte() {
        let mut disk = CachedDisk::new(8);
        disk.write(0, b"aaaaaa");
        disk.flush();
        disk.write(1, b"bbb");
        disk.write(3, b"cc");
        assert_eq!(disk.read(0, 8), b"abbcca\0\0");
        assert_eq!(disk.read(2, 2), b"bc");
        assert_eq!(disk.cached_bytes(), 5);
    }

    #[test]
    fn requests_end_at_the_end_of_the_disk() {
        let mut disk = CachedDisk::new(4);
        assert!(disk.write(2, b"ab"));
        assert!(!disk.write(3, b"cd"));
        assert_eq!(disk.read(3, 10), b"b");
        assert_eq!(disk.read(9, 1), b"");
    }

    #[test]
    fn cut_loses_only_writes_after_the_last_flush() {
        let mut disk = CachedDisk::new(4);
        disk.write(0, b"aaaa");
        disk.flush();
        disk.write(1, b"bb");
        disk.cut_power();
        assert_eq!(restore(&mut disk, Granularity::Request, 0), 2);
        assert_eq!(disk.read(0, 4), b"aaaa");
    }

    #[test]
    fn writes_and_flushes_after_the_cut_have_no_effect() {
        let mut disk = CachedDisk::new(2);
        disk.write(0, b"a");
        disk.cut_power();
        disk.write(1, b"b");
        disk.flush();
        disk.cut_power();
        assert_eq!(disk.read(0, 2), b"ab");
        assert_eq!(restore(&mut disk, Granularity::Request, 100), 0);
        assert_eq!(disk.read(0, 2), b"a\0");
    }

    #[test]
    fn cut_tears_writes_at_the_boundaries_of_its_granularity() {
        const REQUEST_BYTES: usize = 4 * PAGE_BYTES;
        const DISK_BYTES: usize = 32 * REQUEST_BYTES;
        let cases = [
            (Granularity::Request, REQUEST_BYTES),
            (Granularity::Page, PAGE_BYTES),
            (Granularity::Sector, SECTOR_BYTES),
        ];
        for (granularity, piece_bytes) in cases {
            let mut disk = CachedDisk::new(DISK_BYTES);
            for offset in (0..DISK_BYTES).step_by(REQUEST_BYTES) {
                disk.write(offset, &[1; REQUEST_BYTES]);
            }
            disk.cut_power();
            let lost_bytes = restore(&mut disk, granularity, 50);
            let bytes = disk.read(0, DISK_BYTES);
            let is_torn = |piece: &[u8]| piece.contains(&0) && piece.contains(&1);
            assert!(!bytes.chunks(piece_bytes).any(is_torn));
            assert!(bytes.chunks(2 * piece_bytes).any(is_torn));
            assert_eq!(bytes.iter().filter(|byte| **byte == 0).count(), lost_bytes);
        }
    }
}
