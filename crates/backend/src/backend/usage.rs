//! The memory and the disk space that a backend takes.

use super::Backend;
use crate::Sizes;
use crate::error::Error;
use crate::paged_file::io_error;
use crate::size_accounting::database_bytes;
use std::sync::Arc;

impl Backend {
    /// Halves the cache of values if little was read from the file since the last call. It grows again by itself.
    #[doc(hidden)]
    pub fn shrink_unused_cache(&self) {
        self.shared.cache.shrink_if_unused();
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
