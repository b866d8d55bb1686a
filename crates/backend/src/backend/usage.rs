//! The memory and the disk space that a backend takes.

use super::Backend;
use crate::Sizes;
use crate::error::Error;
use crate::paged_file::io_error;
use crate::size_accounting::database_bytes;
use std::sync::Arc;

impl Backend {
    /// Drops the cached values that have not been used for many calls, and those for which memory is short. Until the next call,
    /// the cache may take half of the sum of its present size and `free_bytes`.
    #[doc(hidden)]
    pub fn trim_cache(&self, free_bytes: u64) {
        let (cache, bytes_max) = (&self.shared.cache, self.shared.options.value_cache_bytes);
        cache.trim(cache.bytes().midpoint(free_bytes).min(bytes_max));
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
