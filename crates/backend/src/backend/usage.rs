//! The memory and the disk space that a backend takes.

use super::Backend;
use crate::Sizes;
use crate::error::Error;
use crate::node_cache::NodeCache;
use crate::paged_file::io_error;
use crate::size_accounting::database_bytes;
use std::sync::Arc;

/// Each commit writes redb's map of free pages, which takes about the size of the file divided by this number.
const FREE_MAP_DIVISOR: u64 = 8192;
/// A commit is worthwhile if its changes are this many times larger than that map.
const WORTHWHILE_FACTOR: u64 = 4;

impl Backend {
    /// Returns the size of the changes that a commit should have, if it can wait for them. Each commit also writes a map of the whole
    /// file, so work in smaller steps would grow with the square of the size.
    #[must_use]
    pub fn worthwhile_commit_bytes(&self) -> u64 {
        let view = self.shared.view.read();
        view.snapshot.file().pages().physical_len() / FREE_MAP_DIVISOR * WORTHWHILE_FACTOR
    }

    /// Returns the running passes over this database.
    #[must_use]
    pub fn passes(&self) -> &crate::Passes {
        &self.shared.passes
    }

    /// Returns the memory of the cache of values and tree nodes.
    #[must_use]
    pub fn cache_bytes(&self) -> u64 {
        self.node_cache().bytes()
    }

    /// Replaces [`Options::value_cache_bytes`](crate::Options::value_cache_bytes), and shrinks that cache if it is larger.
    pub fn set_cache_capacity(&self, bytes: u64) {
        self.node_cache().set_capacity(bytes);
    }

    /// Drops the part of that cache that was not used since the last call.
    pub fn trim_cache(&self) {
        self.node_cache().drop_unused();
    }

    fn node_cache(&self) -> Arc<NodeCache> {
        Arc::clone(&self.shared.view.read().snapshot.file().nodes)
    }

    /// Returns the number of revision rows in the file.
    ///
    /// # Errors
    /// The file cannot be read.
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
            .map(|memtable| memtable.read().logical_bytes())
            .sum();
        let in_use_bytes = database_bytes(view.durable.rows_bytes + pending);
        Sizes {
            total_bytes: view.durable.high_water_bytes.max(in_use_bytes),
            in_use_bytes,
            file_bytes: view.snapshot.file().pages().physical_len(),
        }
    }
}
