//! Returns the unused space of a file to a disk that has no room for a copy.

use super::Backend;
use crate::error::Error;
use crate::paged_file::PagedFile;
use crate::redb_file::RedbFile;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::sync::Arc;

/// Most attempts on a full disk. Each has the space that the one before has freed.
const ATTEMPTS_MAX: usize = 8;

impl Backend {
    /// Closes the backend, and shrinks its file in place. Batches that are not flushed are discarded. If the disk is
    /// too full even for that, punches holes for the free pages and tries again.
    ///
    /// # Errors
    /// [`Error::Locked`] if another handle exists, [`Error::Corrupt`], [`Error::Io`].
    ///
    /// # Durability
    /// After an error or a crash, the file has the same rows. Its next opening may have to read all of it.
    pub fn shrink(self) -> Result<(), Error> {
        let path = self.snapshot().file().pages().path().to_owned();
        let disk = Arc::clone(&self.shared.disk);
        let options = self.shared.options;
        let open_pages = || PagedFile::open(&*disk, &path, &options);
        let attempt = |backend: Backend| {
            backend.relocate_and_close()?;
            RedbFile::shrink(open_pages()?, &options)
        };
        let mut result = attempt(self);
        for _ in 1..ATTEMPTS_MAX {
            if !result.as_ref().is_err_and(is_disk_full) {
                break;
            }
            RedbFile::discard_free_pages(open_pages()?, &options)?;
            result = attempt(Backend::open(Arc::clone(&disk), &path, options)?);
        }
        result
    }

    /// Empties the sparse chunks, resets the size that quotas use, and drops this handle.
    fn relocate_and_close(self) -> Result<(), Error> {
        let mut relocation = self.relocate().for_full_disk();
        while relocation.step()? {}
        let mut txn = self.maintenance()?;
        txn.reset_high_water();
        txn.commit()
    }

    /// Returns true if the file was opened after a [`shrink`](Self::shrink) that stopped while it moved pages.
    #[must_use]
    pub fn was_shrink_interrupted(&self) -> bool {
        self.snapshot().file().was_rebuilt
    }
}

fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
}
