//! Atomic replacement of a whole file.

use crate::replace::{directory_of, stage_replacement};
use crate::{Disk, OpenMode};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Suffix of the temporary file's name.
const TEMPORARY_SUFFIX: &str = ".tmp";

/// Replaces the whole content of a file in one step, or creates the file.
///
/// Writes the bytes to `<path>.tmp` in the same directory, syncs that file, renames it over `path` and syncs the directory. A
/// `.tmp` file that a crash left is overwritten.
///
/// # Errors
/// Any I/O error. The file then has its old content or the new one. On SMB it may be missing if it was open; the new content is
/// then in `<path>.replacement`.
///
/// # Durability
/// The new content and the name are durable when this returns.
pub fn replace_atomic(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_of(path)?;
    let file = disk.open(&temporary, OpenMode::CreateOrOpen)?;
    file.set_len(0)?;
    file.write_all_at(bytes, 0)?;
    // The name must never lead to incomplete content, so the content is made durable before the rename.
    file.sync_all()?;
    drop(file);
    let source = match disk.exists(path)? {
        true => stage_replacement(disk, &temporary, path)?,
        false => temporary,
    };
    disk.rename(&source, path)?;
    disk.sync_dir(directory_of(path))
}

/// Returns `<path>.tmp`.
fn temporary_of(path: &Path) -> io::Result<PathBuf> {
    let name = path
        .file_name()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "path has no file name"))?;
    let mut name = OsString::from(name);
    name.push(TEMPORARY_SUFFIX);
    Ok(path.with_file_name(name))
}
