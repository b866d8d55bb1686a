//! Write-back cache: pages that redb wrote and that are not in the file yet.
//!
//! redb writes its dirty pages one by one, in an order of its own, but a page need not be in the file before the next sync. So
//! pages are collected until then, and neighbours are written together. Fewer, larger writes in ascending order take a fraction
//! of the system time.

use std::collections::BTreeMap;
use std::io;

use parking_lot::RwLock;
use quorate_disk::{File, read_exact_at};

use crate::paged_file::{PAGE_BYTES, PAGE_LEN, page_offset};
use crate::thresholds::Thresholds;

/// Dirty pages by number. One thread at a time writes; any number of threads read.
#[derive(Default)]
pub(crate) struct DirtyPages {
    pages: RwLock<BTreeMap<u64, Box<[u8]>>>,
}

impl DirtyPages {
    /// Caches consecutive pages of one checksum group, from page number `first` on. They reach the file at the next
    /// sync at the latest; large writes go there at once.
    ///
    /// # Errors
    /// The file cannot be written. Reads still return the new content of the pages.
    pub(crate) fn write(
        &self,
        file: &dyn File,
        first: u64,
        data: &[u8],
        limits: &Thresholds,
    ) -> io::Result<()> {
        if data.len() >= limits.write_through_bytes {
            file.write_all_at(data, page_offset(first))?;
            let mut pages = self.pages.write();
            for (page, _) in (first..).zip(data.chunks(PAGE_LEN)) {
                pages.remove(&page);
            }
            return Ok(());
        }
        let mut pages = self.pages.write();
        for (page, content) in (first..).zip(data.chunks(PAGE_LEN)) {
            pages.insert(page, content.into());
        }
        let full = pages.len() > limits.dirty_pages_max;
        drop(pages);
        if full {
            self.write_out(file, limits)
        } else {
            Ok(())
        }
    }

    /// Writes all pages to the file. Only a sync makes them durable.
    ///
    /// # Errors
    /// The file cannot be written. Reads still return the new content of the pages.
    pub(crate) fn write_out(&self, file: &dyn File, limits: &Thresholds) -> io::Result<()> {
        // Reads continue meanwhile and find each page here until it is in the file.
        let pages = self.pages.read();
        let mut runs: Vec<(u64, Vec<&[u8]>)> = Vec::new();
        let mut end = None;
        for (page, content) in &*pages {
            let offset = page_offset(*page);
            match runs.last_mut() {
                Some((_, run)) if end == Some(offset) && run.len() < limits.write_pages_max => {
                    run.push(content)
                }
                _ => runs.push((offset, vec![content])),
            }
            end = Some(offset + PAGE_BYTES);
        }
        for (offset, run) in runs {
            file.write_all_vectored_at(&run, offset)?;
        }
        drop(pages);
        self.pages.write().clear();
        Ok(())
    }

    /// Reads consecutive pages of one checksum group, from page number `first` on, from the cache or from the file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn read(&self, file: &dyn File, first: u64, out: &mut [u8]) -> io::Result<()> {
        let pages = self.pages.read();
        let last = first + (out.len() / PAGE_LEN) as u64;
        if pages.range(first..last).next().is_none() {
            // Pages that have left the cache are in the file now.
            drop(pages);
            return read_exact_at(file, out, page_offset(first));
        }
        for (page, out) in (first..).zip(out.chunks_mut(PAGE_LEN)) {
            match pages.get(&page) {
                Some(content) => out.copy_from_slice(content),
                None => read_exact_at(file, out, page_offset(page))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_disk::{Disk, Fault, OpenMode, OperationKind, SimDisk};
    use std::path::Path;

    fn file(disk: &SimDisk) -> Box<dyn File> {
        let file = disk.open(Path::new("/db"), OpenMode::CreateOrOpen).unwrap();
        file.set_len(page_offset(4000)).unwrap();
        file
    }

    fn page(content: u8) -> Vec<u8> {
        vec![content; PAGE_LEN]
    }

    #[test]
    fn adjacent_pages_are_written_together() {
        let disk = SimDisk::new(1);
        let file = file(&disk);
        let (dirty_pages, limits) = (DirtyPages::default(), &Thresholds::default());
        for number in [7, 3, 5, 4, 20, 6] {
            dirty_pages.write(&*file, number, &page(1), limits).unwrap();
        }
        let before = disk.operations();
        dirty_pages.write_out(&*file, limits).unwrap();
        assert_eq!(disk.operations() - before, 2, "pages 3 to 7, and 20");
        dirty_pages.write_out(&*file, limits).unwrap();
        assert_eq!(disk.operations() - before, 2, "nothing is written twice");
    }

    #[test]
    fn latest_page_is_read_before_and_after_write_out() {
        let disk = SimDisk::new(1);
        let file = file(&disk);
        let (dirty_pages, limits) = (DirtyPages::default(), &Thresholds::default());
        dirty_pages
            .write(&*file, 1, &[page(1), page(2), page(3)].concat(), limits)
            .unwrap();
        dirty_pages.write_out(&*file, limits).unwrap();
        dirty_pages.write(&*file, 2, &page(8), limits).unwrap();
        dirty_pages.write(&*file, 2, &page(9), limits).unwrap();
        let read = || {
            let mut out = vec![0; 3 * PAGE_LEN];
            dirty_pages.read(&*file, 1, &mut out).unwrap();
            [out[0], out[PAGE_LEN], out[2 * PAGE_LEN]]
        };
        assert_eq!(read(), [1, 9, 3]);
        dirty_pages.write_out(&*file, limits).unwrap();
        assert_eq!(read(), [1, 9, 3]);
    }

    #[test]
    fn large_write_replaces_buffered_pages() {
        let disk = SimDisk::new(1);
        let file = file(&disk);
        let (dirty_pages, limits) = (DirtyPages::default(), &Thresholds::default());
        dirty_pages.write(&*file, 5, &page(1), limits).unwrap();
        dirty_pages
            .write(&*file, 1, &vec![2; limits.write_through_bytes], limits)
            .unwrap();
        dirty_pages.write_out(&*file, limits).unwrap();
        let mut out = page(0);
        dirty_pages.read(&*file, 5, &mut out).unwrap();
        assert_eq!(out, page(2));
    }

    #[test]
    fn buffered_page_count_is_bounded() {
        let disk = SimDisk::new(1);
        let file = file(&disk);
        let (dirty_pages, limits) = (DirtyPages::default(), &Thresholds::default());
        for number in 1..=3000 {
            dirty_pages.write(&*file, number, &page(1), limits).unwrap();
            assert!(dirty_pages.pages.read().len() <= limits.dirty_pages_max);
        }
    }

    #[test]
    fn pages_stay_readable_after_failed_write() {
        let disk = SimDisk::new(1);
        let file = file(&disk);
        let (dirty_pages, limits) = (DirtyPages::default(), &Thresholds::default());
        dirty_pages.write(&*file, 1, &page(1), limits).unwrap();
        disk.inject_next(OperationKind::Write, Fault::NoSpace);
        dirty_pages.write_out(&*file, limits).unwrap_err();
        let mut out = page(0);
        dirty_pages.read(&*file, 1, &mut out).unwrap();
        assert_eq!(out, page(1));
    }
}
