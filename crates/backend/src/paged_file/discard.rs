//! Returns the space of unused pages to the file system.

use super::{GROUP_LEN, GROUP_PAGES, PAGE_BYTES, PagedFile, ReadMode, UNWRITTEN, page_offset};
use std::io;

impl PagedFile {
    /// Turns the pages that are not in use into holes. `is_used` has an entry for each page. No database may be open on the file.
    pub(crate) fn discard(&self, is_used: &[bool]) -> io::Result<()> {
        // The checksums are cleared durably first. Otherwise, after a crash, a scrub would report the holes as damage.
        for (slot, is_used) in is_used.chunks(GROUP_LEN).enumerate() {
            self.load_group(slot as u64, ReadMode::Wait)?;
            if let Some(Some(group)) = self.groups.write().get_mut(slot) {
                for (checksum, &is_used) in group.checksums.iter_mut().zip(is_used) {
                    if !is_used && *checksum != UNWRITTEN {
                        *checksum = UNWRITTEN;
                        group.dirty = true;
                    }
                }
            }
        }
        self.sync_data()?;
        for (group, is_used) in (0..).zip(is_used.chunks(GROUP_LEN)) {
            let mut page = group * GROUP_PAGES;
            for run in is_used.chunk_by(bool::eq) {
                let is_free = !run[0];
                if is_free {
                    self.file
                        .punch_hole(page_offset(page), run.len() as u64 * PAGE_BYTES)?;
                }
                page += run.len() as u64;
            }
        }
        // A file system may reuse the freed blocks only after their release is durable.
        self.file.sync_all()
    }
}
