//! Work on a file with damaged pages.
//!
//! | a read fails in | result |
//! |---|---|
//! | a large value, by its checksum | the reader gets an error with the key; the file is opened again, and lists the revision |
//! | a write transaction | the file is opened again, and the transaction is repeated without changing a chunk |
//! | any other page of a reader | the reader gets an error with the position; the file is opened again |
//! | any page of a reader, with an I/O error | the same, but the page counts as damaged only until it can be read |
//! | any page of a reader, because the host refuses it | the same, but nothing counts as damaged |
//! | opening the file again | the file is unreadable |
//!
//! A [`ReadTxn`](crate::ReadTxn) from before the failure gets only errors after it.
//!
//! The file is reopened because redb fails every operation after one failed read. All chunks then stay unchanged until a defragmentation
//! has copied the file. The member stops if an entry or a flush needs the damaged page, or if reopening fails.

use super::file_writer::FileWriter;
use super::{Backend, Shared};
use crate::damage::DamagedValue;
use crate::error::Error;
use crate::paged_file::{ScrubStep, io_error};
use crate::redb_file::Snapshot;
use crate::scan::{Finding, Scanner};
use quorate_disk::{Disk, OpenMode};
use std::sync::Arc;

/// Most attempts of a read that fails because others meet damage.
const READ_ATTEMPTS_MAX: usize = 4;

impl Backend {
    /// Returns the stored values that reads have found damaged, also before the file was opened.
    #[must_use]
    pub fn damaged_values(&self) -> Vec<DamagedValue> {
        self.snapshot().file().pages().damage().values()
    }

    /// Returns the text of the first failed read outside a large value. The rows of that page are missing, so the file cannot be
    /// copied or compacted, and a member does not start on it.
    #[must_use]
    pub fn damaged_page(&self) -> Option<String> {
        self.snapshot().file().pages().damage().page()
    }

    /// Describes a [damaged page](Self::damaged_page) or a [damaged value](Self::damaged_values), if reads have found one.
    #[must_use]
    pub fn known_damage(&self) -> Option<String> {
        if !self.has_damage() {
            return None;
        }
        if let Some(page) = self.damaged_page() {
            return Some(page);
        }
        self.damaged_values().pop().map(|value| value.to_string())
    }

    /// Returns true if the error of a read comes from damage that the backend can work around, so that other rows can
    /// still be read.
    #[must_use]
    pub fn gets_around(&self, error: &Error) -> bool {
        // After one failed read, redb fails all open transactions. Their readers may see that as `Poisoned`.
        let is_read_error = matches!(
            error,
            Error::Corrupt { .. } | Error::Io { .. } | Error::Poisoned
        );
        let snapshot = self.snapshot();
        let damage = snapshot.file().pages().damage();
        let has_known_cause = damage.is_found() || damage.has_failed_read();
        is_read_error && has_known_cause && !self.is_unreadable() && !self.is_poisoned()
    }

    /// Returns true if the file may have a damaged page, even an unused one, which only a defragmentation removes. Also
    /// returns true while a page cannot be read.
    #[must_use]
    pub fn has_damage(&self) -> bool {
        self.snapshot().file().pages().damage().is_present()
    }

    /// Repeats the reads that have ended with an I/O error. Those that succeed no longer count as damage.
    pub fn retry_unreadable_pages(&self) {
        let snapshot = self.snapshot();
        let pages = snapshot.file().pages();
        for extent in pages.damage().unreadable() {
            // The first error is still recorded.
            let _ = pages.read_again(extent);
        }
    }

    /// Compares some pages of the file with their checksums, bypassing all caches. `from` is 0 for the first step, and
    /// then the `next` of the previous one. A step in a file that is being replaced finds nothing.
    ///
    /// # Errors
    /// The file cannot be opened, or a read is refused.
    pub fn scrub_step(&self, disk: &dyn Disk, from: u64) -> Result<ScrubStep, Error> {
        let file = Arc::clone(self.shared.view.read().snapshot.file());
        let pages = file.pages();
        let path = pages.path();
        let direct = disk.open_direct(path, OpenMode::Read);
        let direct = direct.map_err(|e| io_error(path, e))?;
        let step = pages.scrub_step(&*direct, from);
        let mut step = step.map_err(|e| io_error(path, e))?;
        drop(direct);
        // If this file has lost its name, `path` may have led to its replacement, whose pages have other checksums.
        if pages.file().is_removed().unwrap_or(true) {
            step.suspects.clear();
        }
        Ok(step)
    }

    /// Reads all pages of the last commit, bypassing all caches, and returns their damage. Returns `None` if the file
    /// was replaced or opened again meanwhile, because the result is then unreliable.
    ///
    /// # Errors
    /// [`Error::Io`] if the file cannot be opened or a read is refused; [`Error::Corrupt`] if its list of tables is lost.
    pub fn find_damage(&self, disk: &dyn Disk) -> Result<Option<Vec<Finding>>, Error> {
        // No page of this or a later commit is reused while the snapshot lives, unless redb fails.
        let snapshot = self.snapshot();
        let file = snapshot.file();
        let pages = snapshot.file().pages();
        let direct = disk.open_direct(pages.path(), OpenMode::Read);
        let direct = direct.map_err(|e| io_error(pages.path(), e))?;
        // The header is copied while no write is in progress, so that it is that of a complete commit.
        let writer = self.shared.writer.lock();
        let raw = pages.raw(direct);
        drop(writer);
        let scanner = Scanner::new(raw);
        if file.has_failed() || pages.file().is_removed().unwrap_or(true) {
            return Ok(None);
        }
        Ok(Some(scanner?.findings()))
    }

    /// Notes that the file [may have a damaged page](Self::has_damage).
    pub fn suspect_damage(&self) {
        self.snapshot().file().pages().damage().set_found();
    }

    /// Returns a text for each damage that was found since the last call, and that the backend gets around.
    #[must_use]
    pub fn take_damage_reports(&self) -> Vec<String> {
        let snapshot = self.snapshot();
        snapshot.file().pages().damage().take_reports()
    }

    /// Returns the text of the error that has made the file [unreadable](Self::is_unreadable).
    #[must_use]
    pub fn read_failure(&self) -> Option<String> {
        self.snapshot().file().pages().damage().fatal()
    }
}

impl Shared {
    /// Reads the values that the file lists as damaged, so that those which still fail are recorded as damaged again.
    /// The file is reopened after each failed read, since redb then fails every operation.
    pub(super) fn recall_damage(&self) -> Result<(), Error> {
        let file = Arc::clone(self.snapshot().file());
        let Some(revisions) = file.read_damaged_revisions()? else {
            return Ok(());
        };
        let damage = file.pages().damage();
        damage.set_found();
        // The lock keeps the list from being rewritten until all are read. Otherwise a crash could leave a shorter
        // list.
        let mut writer = self.writer.lock();
        for revision in revisions {
            // A failed read records the damage itself. Its error matters only if the file has become unreadable.
            let result = writer.file.snapshot()?.revision(revision);
            if damage.is_fatal() {
                result?;
            }
            if writer.file.has_failed() {
                writer.file = writer.file.reopen(&self.options)?;
            }
        }
        Ok(())
    }

    /// Returns the snapshot of the last commit. After a read of a damaged value, it first opens the file again.
    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        let snapshot = Arc::clone(&self.view.read().snapshot);
        if !needs_recovery(&snapshot) {
            return snapshot;
        }
        self.recover(&mut self.writer.lock());
        Arc::clone(&self.view.read().snapshot)
    }

    /// Runs a read on the snapshot of the last commit. Repeats it if redb has failed meanwhile, perhaps for another reader.
    pub(super) fn read_file<T>(
        &self,
        mut read: impl FnMut(&Snapshot) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut snapshot = self.snapshot();
        for _ in 1..READ_ATTEMPTS_MAX {
            match read(&snapshot) {
                Err(_) if needs_recovery(&snapshot) => snapshot = self.snapshot(),
                result => return result,
            }
        }
        read(&snapshot)
    }

    /// Opens the file again if redb has failed, and stores the revisions of the damaged values in it. The file is unreadable if
    /// that fails.
    pub(super) fn recover(&self, writer: &mut FileWriter) {
        let old_snapshot = Arc::clone(&self.view.read().snapshot);
        if !needs_recovery(&old_snapshot) {
            return;
        }
        let damage = old_snapshot.file().pages().damage();
        let revisions = damage.take_unsaved();
        // `write_file` opens a failed file again, even if there is nothing to write.
        let written = self.write_file(writer, |file, state| {
            if damage.is_found() {
                file.write_damaged_revisions(&revisions)?;
            }
            Ok(state)
        });
        match written {
            Ok((guard, snapshot)) => {
                self.view.write().snapshot = snapshot;
                guard.disarm();
            }
            Err(error) => damage.set_fatal(&error),
        }
    }
}

/// Forgets the damaged values whose rows a compaction has deleted. All are checked, because a reader of an older
/// snapshot may record a value even after its deletion.
pub(super) fn forget_deleted_values(snapshot: &Snapshot) {
    let damage = snapshot.file().pages().damage();
    for value in damage.values() {
        if matches!(snapshot.record_len(value.revision), Ok(None)) {
            damage.remove_value(value.revision);
        }
    }
}

/// Returns true if [`Shared::recover`] has something to do.
pub(super) fn needs_recovery(snapshot: &Snapshot) -> bool {
    let file = snapshot.file();
    let damage = snapshot.file().pages().damage();
    !damage.is_fatal() && (file.has_failed() || damage.is_unsaved())
}
