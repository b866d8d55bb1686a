//! Release of the space of a file that a defragmentation has replaced.

use crate::paged_file::PagedFile;
use crate::redb_file::RedbFile;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that one step cuts off.
const STEP_BYTES: u64 = 4 << 20;
/// Pause between two steps. The file system may report freed blocks to the device later, and syncs wait behind these reports. So
/// neither the duration of a step nor that of the next writes shows how fast is too fast.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(15);

/// A file without a name. Closing it would free all of its blocks at once, which delays the syncs of other files. So it is
/// truncated in steps before.
pub(super) enum ReplacedFile {
    /// Readers may still use the database.
    Open(Arc<RedbFile>),
    /// Nobody reads the file any more.
    Closed(Arc<PagedFile>),
}

impl ReplacedFile {
    /// Wraps a replaced file to free its space in steps. Returns `None` if the file must keep its content, because it
    /// may have another name, or another reader such as a backup job.
    pub(super) fn new(file: Arc<RedbFile>) -> Option<ReplacedFile> {
        let handle = file.pages().file();
        let is_unused =
            handle.is_removed().unwrap_or(false) && !handle.has_other_handles().unwrap_or(true);
        is_unused.then_some(ReplacedFile::Open(file))
    }

    pub(super) fn has_readers(&self) -> bool {
        matches!(self, ReplacedFile::Open(file) if Arc::strong_count(file) > 1)
    }

    /// Truncates the file by `STEP_BYTES`. Returns `None` if less is left, readers still use the file, or an error
    /// occurs; closing the file then frees the remaining space.
    pub(super) fn step(self) -> Option<ReplacedFile> {
        let pages = match self {
            ReplacedFile::Open(file) => Arc::into_inner(file)?.close(),
            ReplacedFile::Closed(pages) => pages,
        };
        let file = pages.file();
        let len = file.len().ok()?.checked_sub(STEP_BYTES)?;
        file.set_len(len).and_then(|()| file.sync_data()).ok()?;
        Some(ReplacedFile::Closed(pages))
    }
}
