//! Returns the unused space of a file to a disk that has no room for a copy.

use super::Backend;
use crate::error::Error;
use crate::paged_file::PagedFile;
use crate::redb_file::RedbFile;
use std::sync::Arc;

#[doc(hidden)]
impl Backend {
    /// Closes the backend, and shrinks its file in place. Batches that are not flushed are discarded.
    ///
    /// # Errors
    /// [`Error::Locked`] if another handle exists, [`Error::Corrupt`], [`Error::Io`].
    ///
    /// # Durability
    /// After an error or a crash, the file has the same rows. Its next opening may have to read all of it.
    pub fn shrink(self) -> Result<(), Error> {
        let mut relocation = self.relocate().for_full_disk();
        while relocation.step()? {}
        let mut txn = self.maintenance()?;
        txn.reset_high_water();
        txn.commit()?;
        let path = self.snapshot().file().pages().path().to_owned();
        let (disk, options) = (Arc::clone(&self.shared.disk), self.shared.options);
        drop((relocation, self));
        RedbFile::shrink(PagedFile::open(&*disk, &path, &options)?, &options)
    }

    /// Returns true if the file was opened after a [`shrink`](Self::shrink) that stopped while it moved pages.
    #[must_use]
    pub fn was_shrink_interrupted(&self) -> bool {
        self.snapshot().file().was_rebuilt
    }
}
