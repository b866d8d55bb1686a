//! Release of the space of a file that a defragmentation has replaced.

use crate::paged_file::PagedFile;
use crate::redb_file::RedbFile;
use quorate_disk::removed_file::{may_shorten, shorten};
use std::sync::Arc;

/// Most steps that only wait for readers.
const WAITS_MAX: u32 = 300;

/// A file without a name, which is shortened in steps before it is closed.
pub(super) enum ReplacedFile {
    /// Readers may still use the database.
    Open { file: Arc<RedbFile>, waits: u32 },
    /// Nobody reads the file any more.
    Closed(Arc<PagedFile>),
}

impl ReplacedFile {
    /// Wraps a replaced file to free its space in steps. Returns `None` if the file must keep its content.
    pub(super) fn new(file: Arc<RedbFile>) -> Option<ReplacedFile> {
        may_shorten(file.pages().file()).then_some(ReplacedFile::Open { file, waits: 0 })
    }

    pub(super) fn has_readers(&self) -> bool {
        matches!(self, ReplacedFile::Open { file, .. } if Arc::strong_count(file) > 1)
    }

    /// Shortens the file, unless it has readers. Returns `None` if little is left, readers have used it for too long, or an
    /// error occurs; closing the file then frees the remaining space.
    pub(super) fn step(self) -> Option<ReplacedFile> {
        let pages = match self {
            ReplacedFile::Open { file, waits } => match Arc::try_unwrap(file) {
                Ok(file) => file.close(),
                Err(file) => {
                    let waits = waits + 1;
                    return (waits < WAITS_MAX).then_some(ReplacedFile::Open { file, waits });
                }
            },
            ReplacedFile::Closed(pages) => pages,
        };
        let is_shorter = shorten(pages.file()) && pages.file().sync_data().is_ok();
        is_shorter.then_some(ReplacedFile::Closed(pages))
    }
}
