//! The WAL of a restore that was run without the member's `--wal-dir`, and so is in `member/wal`.
use std::path::PathBuf;

use quorate_disk::create_dir_durable;
use quorate_etcd_data::{Directories, inspect};
use quorate_wal::Wal;

use super::bootstrap::{Error, INITIAL_TERM, disk_error};
use super::moves::move_file;
use super::{DEFAULT_WAL_DIR, DataDir, notes};

impl DataDir {
    /// Returns the only segment in `member/wal`, if `--wal-dir` has no WAL, and that segment is the member's whole WAL: it belongs
    /// to the database, neither has seen a leader, and Quorate has not opened the directory with another WAL.
    pub(crate) fn find_restored_wal(&self) -> Option<PathBuf> {
        let wal_dir = self.options.wal_dir.as_ref()?;
        if Wal::exists(&*self.disk, wal_dir).unwrap_or(true) {
            return None;
        }
        // A member stores this file when it has opened a WAL. Its database may not show its writes for some seconds.
        let lineage_file = self.member_dir().join(notes::HISTORY);
        if self.disk.exists(&lineage_file).unwrap_or(true) {
            return None;
        }
        let usual_dir = self.path().join(DEFAULT_WAL_DIR);
        let names = self.disk.read_dir(&usual_dir).ok()?;
        let mut segments = names.into_iter().map(|name| usual_dir.join(name));
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|end| end == "wal");
        let segment = segments.find(is_segment)?;
        if segments.any(|path| is_segment(&path)) {
            return None;
        }
        let inspection = inspect(&self.disk, &Directories::new(self.path(), None)).ok()?;
        let state = inspection.state?;
        let has_never_run =
            state.hard_state.term == INITIAL_TERM && state.applied_index == state.last_index;
        has_never_run.then_some(segment)
    }

    /// Moves the result of [`Self::find_restored_wal`] to `--wal-dir`.
    pub(crate) fn adopt_restored_wal(&mut self) -> Result<(), Error> {
        let Some(segment) = self.find_restored_wal() else {
            return Ok(());
        };
        self.lock_for_change()?;
        let wal_dir = self.options.wal_dir();
        create_dir_durable(&*self.disk, &wal_dir).map_err(disk_error("create", &wal_dir))?;
        let target = wal_dir.join(segment.file_name().unwrap_or_default());
        move_file(&*self.disk, &segment, &target).map_err(disk_error("move", &segment))?;
        tracing::warn!(
            from = %segment.display(),
            to = %target.display(),
            "the backup was restored without --wal-dir; moved its WAL there"
        );
        Ok(())
    }
}
