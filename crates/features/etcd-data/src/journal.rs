//! The steps that replace a member's files, and the journal with which they continue after a crash.
//!
//! The journal has the name of a log segment, so that neither program takes the directory for an empty one while it has no log.
//! etcd does not start with it, because it does not continue the checksum of etcd's log.
//!
//! **Shape**: one record of etcd's log, whose data is the text `FORMAT.NUMBER STEP`, such as `etcd.1 keep`. The first word is the
//! name of the subdirectories for the old files.
use std::path::{Path, PathBuf};

use quorate_disk::{Disk, create_dir_durable, replace_atomic};

use crate::directories::{
    Directories, Format, Locks, exists, is_directory, is_member_file, list, remove_dir_with_files,
    sync_dir,
};
use crate::error::{Error, corrupt, io_error};
use crate::kept_files::KeptName;
use crate::log_reader::map;
use crate::record::{self, Frame};

const JOURNAL_FILE: &str = "ffffffffffffffff-ffffffffffffffff.wal";
/// Type of the journal's record. etcd has none with this number.
const JOURNAL_RECORD: i64 = 0x51;
/// Name of the subdirectories in which the new files are written.
pub(crate) const STAGING_DIR: &str = "staging";

/// A committed conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Journal {
    /// Subdirectories for the old files.
    pub(crate) kept: KeptName,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The files in place are old ones.
    Keep,
    /// The files in place are new ones.
    Install,
}

/// Removes the files of a conversion that was not committed, so that their space is free.
///
/// The caller holds the locks, and has found the member's log without a journal.
pub(crate) fn remove_staging(disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
    for dir in dirs.both() {
        let staging = dir.join(STAGING_DIR);
        if exists(disk, &staging)? {
            remove_dir_with_files(disk, &staging)?;
            // A file system may free the space only when the removal is durable.
            sync_dir(disk, dir)?;
        }
    }
    Ok(())
}

/// Replaces the files of a member, which have the format `from`, by those that `write` creates in the staging directories. The
/// old files are moved to subdirectories such as `etcd.1`. Adds Quorate's lock to `locks` if it is not held yet.
///
/// Removes the new files if `write` fails. Call [`remove_staging`] first.
///
/// # Durability
/// `write` must sync the content of its files. The conversion is durable when this returns.
pub(crate) fn convert(
    disk: &dyn Disk,
    dirs: &Directories,
    locks: &mut Locks,
    from: Format,
    write: impl FnOnce(&Directories) -> Result<(), Error>,
) -> Result<(), Error> {
    let staging = dirs.join(STAGING_DIR);
    let stage = || {
        for dir in staging.both() {
            create_dir(disk, dir)?;
        }
        write(&staging)?;
        for dir in staging.both() {
            sync_dir(disk, dir)?;
        }
        locks.lock_member(disk, dirs)?;
        // The database must have a single name before it is moved, so its link is undone.
        dirs.unlink_database(disk)?;
        KeptName::next(disk, dirs, from)
    };
    let kept = stage().inspect_err(|_| {
        for dir in staging.both() {
            // An error is ignored, because the next conversion removes any leftovers.
            let _ = remove_dir_with_files(disk, dir);
        }
    })?;
    // Writing the journal commits the conversion.
    let journal = Journal {
        kept,
        step: Step::Keep,
    };
    journal.write(disk, dirs)?;
    journal.complete(disk, dirs)
}

impl Journal {
    pub(crate) fn path(dirs: &Directories) -> PathBuf {
        dirs.wal.join(JOURNAL_FILE)
    }

    /// Returns the committed conversion, if there is one.
    pub(crate) fn read(disk: &dyn Disk, dirs: &Directories) -> Result<Option<Self>, Error> {
        let path = Self::path(dirs);
        if !exists(disk, &path)? {
            return Ok(None);
        }
        let journal = Self::decode(&map(disk, &path)?);
        let damaged = || corrupt(&path, 0, "it is not a conversion journal");
        journal.ok_or_else(damaged).map(Some)
    }

    /// Finishes a committed conversion: moves the old files aside and the new ones into place, and removes the journal.
    /// Each step can be repeated after a crash.
    pub(crate) fn complete(mut self, disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
        // A process that was killed may have left the journal unsynced.
        sync_dir(disk, &dirs.wal)?;
        if self.step == Step::Keep {
            let kept = dirs.join(&self.kept.to_string());
            for (dir, kept) in dirs.both().into_iter().zip(kept.both()) {
                keep_files(disk, dir, kept)?;
            }
            self.step = Step::Install;
            self.write(disk, dirs)?;
        }
        let staging = dirs.join(STAGING_DIR);
        for (dir, staging) in dirs.both().into_iter().zip(staging.both()) {
            install_files(disk, staging, dir)?;
        }
        let path = Self::path(dirs);
        disk.remove_file(&path).map_err(io_error("remove", &path))?;
        sync_dir(disk, &dirs.wal)
    }

    /// Creates or replaces the journal file, atomically and durably.
    fn write(self, disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
        let step = match self.step {
            Step::Keep => "keep",
            Step::Install => "install",
        };
        let text = format!("{} {step}", self.kept);
        let mut bytes = Vec::new();
        record::encode(&mut bytes, &mut 0, JOURNAL_RECORD, Some(text.into()));
        let path = Self::path(dirs);
        replace_atomic(disk, &path, &bytes).map_err(io_error("write", &path))
    }

    /// Decodes the shape in the header of this module. Returns `None` for anything else.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let Frame::Record(record, _) = record::decode(bytes, 0, 0) else {
            return None;
        };
        let (kept, step) = str::from_utf8(record.data()).ok()?.split_once(' ')?;
        let step = match (record.r#type(), step) {
            (JOURNAL_RECORD, "keep") => Step::Keep,
            (JOURNAL_RECORD, "install") => Step::Install,
            _ => return None,
        };
        let kept = KeptName::parse(kept)?;
        Some(Self { kept, step })
    }
}

/// Moves the member's old files from `dir` into the subdirectory `kept`, durably. A file whose name is in `kept` already is
/// removed instead.
fn keep_files(disk: &dyn Disk, dir: &Path, kept: &Path) -> Result<(), Error> {
    create_dir(disk, kept)?;
    for name in list(disk, dir)? {
        if name == JOURNAL_FILE || !is_member_file(&name) || is_directory(disk, &dir.join(&name))? {
            continue;
        }
        let (from, to) = (dir.join(&name), kept.join(&name));
        if exists(disk, &to)? {
            // The real file was moved before a crash. This one is an empty database from a failed start of etcd since
            // then.
            disk.remove_file(&from).map_err(io_error("remove", &from))?;
        } else {
            disk.rename(&from, &to).map_err(io_error("move", &from))?;
        }
    }
    sync_dir(disk, kept)?;
    sync_dir(disk, dir)
}

/// Moves the new files from `staging` into `dir` and removes `staging`, durably.
fn install_files(disk: &dyn Disk, staging: &Path, dir: &Path) -> Result<(), Error> {
    for name in list(disk, staging)? {
        let from = staging.join(&name);
        let moved = disk.rename(&from, &dir.join(&name));
        moved.map_err(io_error("move", &from))?;
    }
    // The files must be durable in their place before their directory is removed.
    sync_dir(disk, dir)?;
    remove_dir_with_files(disk, staging)?;
    sync_dir(disk, dir)
}

fn create_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    // The result is false only if a directory above the member's cannot be read, which the server logs at its start.
    let _is_durable = create_dir_durable(disk, dir).map_err(io_error("create", dir))?;
    Ok(())
}
