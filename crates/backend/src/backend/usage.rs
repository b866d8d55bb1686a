//! The memory and the disk space that a backend takes.

use super::Backend;
use crate::block::ReadAround;
use crate::error::Error;
use crate::paged_file::io_error;
use crate::size_accounting::database_bytes;
use crate::{Revision, Sizes};
use std::sync::Arc;

impl Backend {
    /// Drops the cached values that have not been used for many calls, and those for which memory is short. Until the next call,
    /// the cache may take half of the sum of its present size and `free_bytes`.
    #[doc(hidden)]
    pub fn trim_cache(&self, free_bytes: u64) {
        let (cache, bytes_max) = (&self.shared.cache, self.shared.options.value_cache_bytes);
        cache.trim(cache.bytes().midpoint(free_bytes).min(bytes_max));
    }

    /// Returns the bytes that the cache of values can take without evicting any.
    #[doc(hidden)]
    #[must_use]
    pub fn cache_free_bytes(&self) -> u64 {
        self.shared.cache.free_bytes()
    }

    /// Reads records into the cache, in the order of the file. It stops at an error, which their own reads then return.
    #[doc(hidden)]
    pub fn prefetch(&self, mut revisions: Vec<Revision>) {
        let shared = &self.shared;
        revisions.sort_unstable();
        let snapshot = shared.snapshot();
        let mut blocks = snapshot.blocks();
        for (at, &rev) in revisions.iter().enumerate() {
            if shared.value_in_memory(rev).is_none() {
                let around = ReadAround {
                    bytes: 0,
                    ..shared.cache.around(rev)
                };
                match blocks.read(rev, &revisions[at + 1..], around) {
                    Ok(Some(block)) => shared.cache.insert(block, usize::MAX),
                    Ok(None) | Err(_) => return,
                }
            }
        }
    }

    /// Returns the number of revision rows in the file.
    ///
    /// # Errors
    /// The file cannot be read.
    #[doc(hidden)]
    pub fn stored_revisions(&self) -> Result<u64, Error> {
        self.access.check()?;
        self.snapshot().revision_count()
    }

    /// Returns the space that the file takes on the disk, in bytes. It is less than [`Sizes::file_bytes`] if the file has holes.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn disk_bytes(&self) -> Result<u64, Error> {
        let file = Arc::clone(self.shared.view.read().snapshot.file());
        let pages = file.pages();
        let allocated = pages.file().allocated_bytes();
        let allocated = allocated.map_err(|source| io_error(pages.path(), source))?;
        Ok(allocated.min(pages.physical_len()))
    }

    /// Returns the sizes of the database without reading the file. Rows that are not flushed yet are included; until then a
    /// replaced row counts twice.
    #[must_use]
    pub fn sizes(&self) -> Sizes {
        let view = self.shared.view.read();
        let pending: u64 = view
            .memtables()
            .map(|layer| layer.read().logical_bytes())
            .sum();
        let in_use_bytes = database_bytes(view.durable.rows_bytes + pending);
        Sizes {
            total_bytes: view.durable.high_water_bytes.max(in_use_bytes),
            in_use_bytes,
            file_bytes: view.snapshot.file().pages().physical_len(),
        }
    }
}
