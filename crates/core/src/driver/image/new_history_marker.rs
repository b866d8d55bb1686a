//! Marker file of a data directory whose cluster history was restarted on purpose.
use std::io;
use std::path::{Path, PathBuf};

use quorate_disk::{Disk, OpenMode};

const FILE: &str = "new-history";
const TEXT: &[u8] =
    b"This member began its history anew, from a backup or as the only one left of its cluster.\n\
    Members that still hold the one before are no sign that this one has lost data.\n";

/// Returns the path of the marker.
#[must_use]
pub fn new_history_path(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join(FILE)
}

/// Marks a data directory as one with a new history: it was restored from a backup, or its member is the only one left.
/// Members of the previous history have the same ids and may still run. The marker tells this member that they are no
/// evidence of lost data.
///
/// # Errors
/// Returns the error of the disk.
///
/// # Durability
/// The marker is on stable storage when this function returns.
pub fn mark_new_history(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    let path = new_history_path(data_dir);
    let file = disk.open(&path, OpenMode::CreateOrOpen)?;
    file.write_all_at(TEXT, 0)?;
    file.sync_all()?;
    disk.sync_dir(&data_dir.join("member"))
}

/// Removes the mark of [`mark_new_history`] durably, if there is one.
///
/// # Errors
/// Returns the error of the disk.
pub fn unmark_new_history(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    if has_new_history(disk, data_dir)? {
        disk.remove_file(&new_history_path(data_dir))?;
    }
    disk.sync_dir(&data_dir.join("member"))
}

/// Returns true if [`mark_new_history`] marked the data directory.
///
/// # Errors
/// Returns the error of the disk.
pub fn has_new_history(disk: &dyn Disk, data_dir: &Path) -> io::Result<bool> {
    disk.exists(&new_history_path(data_dir))
}
