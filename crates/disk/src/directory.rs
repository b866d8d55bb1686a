//! Creation and removal of directories.

use crate::Disk;
use std::ffi::OsStr;
use std::io;
use std::path::Path;

/// Creates a directory and its missing parents, and makes their names durable: a directory whose name is lost loses its content.
///
/// Returns true if the names are durable. Returns false if a new directory lies in one that this process may write but
/// not read, since such a parent cannot be synced. If a directory in such a parent already existed, it is assumed that
/// its creator has synced the parent.
///
/// # Errors
/// Any I/O error, for example if a file has the name of the directory.
///
/// # Durability
/// The directory exists after a crash if this returned `true`.
pub fn create_dir_durable(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    let parent = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        // The root has no name that could be lost.
        None => return Ok(true),
    };
    let is_new = !disk.exists(path)?;
    let is_above_durable = if disk.exists(parent)? {
        true
    } else {
        create_dir_durable(disk, parent)?
    };
    if is_new {
        disk.create_dir_all(path)?;
    }
    match disk.sync_dir(parent) {
        Ok(()) => Ok(is_above_durable),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(!is_new),
        Err(error) => Err(error),
    }
}

/// Removes a file, or a directory with all its contents. Follows no link.
///
/// # Errors
/// `NotFound`, or any other I/O error.
pub fn remove_tree(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    // Removing it as a file first also removes a link to a directory without following it.
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {}
        removed => return removed,
    }
    for name in disk.read_dir(path)? {
        remove_tree(disk, &path.join(name))?;
    }
    disk.remove_dir(path)
}

/// Names that file systems and storage servers create at the root of a volume: ext's directory for recovered files, and
/// snapshots.
const VOLUME_NAMES: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

/// Returns true if a directory entry belongs to the volume whose root the directory is. A directory with only such entries counts
/// as empty.
#[must_use]
pub fn is_volume_metadata(name: &OsStr) -> bool {
    VOLUME_NAMES.iter().any(|known| name == *known)
}
