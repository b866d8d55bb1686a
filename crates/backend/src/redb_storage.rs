//! The storage of one redb database: a [`PagedFile`], until a read fails.
//!
//! redb returns only errors after a failed read. To go on, another database is opened on the same file, as after a crash of the
//! process. The failed one must then neither write nor return a page, which its successor may have overwritten.

use crate::damage::{DamagedValue, Extent, PageDamage, cause};
use crate::error::Error;
use crate::paged_file::{PagedFile, corrupt, io_error};
use crate::revision::Revision;
use redb::StorageBackend;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

/// Storage backend that redb owns. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct RedbStorage {
    pub(crate) pages: Arc<PagedFile>,
    /// Set by the first failed read.
    failure: Arc<OnceLock<ReadFailure>>,
}

#[derive(Debug, Clone, Copy)]
enum ReadFailure {
    /// A checksum is wrong.
    Damaged(PageDamage),
    /// The system has returned an error.
    Unreadable(Extent),
}

/// Cause of an operation that fails only because an earlier read has failed.
#[derive(Debug)]
struct EarlierFailure;

impl RedbStorage {
    pub(crate) fn new(pages: Arc<PagedFile>) -> RedbStorage {
        RedbStorage {
            pages,
            failure: Arc::default(),
        }
    }

    /// Returns true if a read has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Converts an error of redb. After a read of a damaged page, each one is `Error::Corrupt` with its position.
    pub(crate) fn convert_error(&self, error: impl Into<redb::Error>) -> Error {
        let error = error.into();
        let path = self.pages.path();
        if let Some(value) = cause::<DamagedValue>(&error) {
            return value.to_error(path);
        }
        let earlier = match self.failure.get() {
            Some(ReadFailure::Damaged(page)) => Some(page),
            _ => None,
        };
        if let Some(page) = cause::<PageDamage>(&error).or(earlier) {
            return corrupt(path, Some(page.offset), page.to_string());
        }
        match error {
            redb::Error::Io(source) => io_error(path, source),
            redb::Error::PreviousIo => Error::Poisoned,
            other => corrupt(path, None, other.to_string()),
        }
    }

    /// Converts the error of a reader, and records the damage if its own read has failed outside a large value.
    pub(crate) fn convert_read_error(&self, error: impl Into<redb::Error>) -> Error {
        self.convert_row_error(error, None)
    }

    /// Converts the error of a reader that has looked for the revision `wanted`. If its own read has failed outside a large value,
    /// records the page as unreadable or as damaged.
    pub(crate) fn convert_row_error(
        &self,
        error: impl Into<redb::Error>,
        wanted: Option<Revision>,
    ) -> Error {
        let error = error.into();
        let is_own_page_read = matches!(error, redb::Error::Io(_))
            && cause::<DamagedValue>(&error).is_none()
            && cause::<EarlierFailure>(&error).is_none();
        let error = self.convert_error(error);
        if !is_own_page_read {
            return error;
        }
        let damage = self.pages.damage();
        match (self.failure.get(), &error) {
            (_, Error::Io { source, .. }) if quorate_disk::is_refusal(source) => {}
            (Some(ReadFailure::Unreadable(extent)), Error::Io { .. }) => {
                damage.add_unreadable(*extent, &error, wanted);
            }
            _ => damage.add_page(&error, wanted),
        }
        error
    }

    /// Records a failed read, after which this storage fails all operations.
    fn record_failure(&self, error: &io::Error, extent: Extent) {
        let damage = self.pages.damage();
        damage.set_failed_read();
        let page_damage = error
            .get_ref()
            .and_then(|cause| cause.downcast_ref::<PageDamage>());
        let failure = match page_damage {
            Some(page) => {
                damage.set_found();
                ReadFailure::Damaged(*page)
            }
            None => ReadFailure::Unreadable(extent),
        };
        self.failure.get_or_init(|| failure);
    }

    fn check_not_failed(&self) -> io::Result<()> {
        match self.has_failed() {
            true => Err(io::Error::other(EarlierFailure)),
            false => Ok(()),
        }
    }
}

impl StorageBackend for RedbStorage {
    fn len(&self) -> io::Result<u64> {
        Ok(self.pages.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let result = self.pages.read(offset, out);
        // The check comes after the read: if the file was reopened meanwhile, the new database may have overwritten the
        // page. It also comes before `record_failure`, so that the first failure keeps its own error.
        self.check_not_failed()?;
        if let Err(error) = &result {
            self.record_failure(
                error,
                Extent {
                    offset,
                    len: out.len(),
                },
            );
        }
        result
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_not_failed()?;
        self.pages.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.check_not_failed()?;
        self.pages.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.check_not_failed()?;
        self.pages.write(offset, data)
    }
}

impl fmt::Display for EarlierFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an earlier read failed")
    }
}

impl std::error::Error for EarlierFailure {}
