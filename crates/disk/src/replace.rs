//! Replacement of one file by another, so that no failure and no crash costs both.
//!
//! A rename that fails may have had an effect. SMB cannot replace an open file: Linux then removes the target, and fails all the
//! same. So the new file first gets a name that a start looks for, and an open file is moved aside where that is needed.
//!
//! | step | names afterwards | [`finish_replacements`] |
//! |---|---|---|
//! | 1. the complete new file is staged | `FILE`, `FILE.replacement` | does nothing |
//! | 2. the old file is moved aside, if the file system cannot replace it | `FILE.displaced.N`, `FILE.replacement` | runs step 3 |
//! | 3. the new file gets its name | `FILE`, `FILE.displaced.N` | does nothing |
//! | 4. the old file is removed | `FILE` | does nothing |
//!
//! Other file systems skip steps 2 and 4, so that `FILE` exists at all times.
//!
//! Source: Linux 6.1 `fs/smb/client/inode.c` `cifs_rename2`.

use crate::{Disk, OpenMode, is_refusal};
use std::ffi::OsStr;
use std::io;
use std::io::ErrorKind::{CrossesDevices, ResourceBusy};
use std::path::{Path, PathBuf};

/// Extension of a complete file that is about to replace another one.
const REPLACEMENT: &str = "replacement";
/// Extension, before a number, of a file that is only needed until its replacement is in place.
const DISPLACED: &str = "displaced";

/// Error of [`replace_file`].
#[derive(Debug)]
pub enum ReplaceError {
    /// The old file is in place, and may be used further. The new one may be removed.
    Unchanged(io::Error),
    /// A start finds the old file or the new one. Neither may be changed or removed.
    InDoubt(io::Error),
}

impl From<ReplaceError> for io::Error {
    fn from(error: ReplaceError) -> Self {
        match error {
            ReplaceError::Unchanged(source) | ReplaceError::InDoubt(source) => source,
        }
    }
}

/// Replaces the file at `path` with the synced file `new`, which is in the same directory. Both may be open.
///
/// # Errors
/// See [`ReplaceError`].
///
/// # Durability
/// The name is durable when this returns. After a crash, [`finish_replacements`] leaves one of the two files at `path`.
pub fn replace_file(disk: &dyn Disk, new: &Path, path: &Path) -> Result<(), ReplaceError> {
    let replacement = stage_replacement(disk, new, path)?;
    let Err(error) = rename_over(disk, &replacement, path) else {
        return Ok(());
    };
    // After other errors, a server may have done the rename although cached names say otherwise.
    let is_mount = matches!(error.kind(), ResourceBusy | CrossesDevices);
    let is_refused = is_refusal(&error) || is_mount;
    let exists = |path| disk.exists(path).unwrap_or(false);
    if is_refused && exists(path) && exists(&replacement) {
        let _ = disk.remove_file(&replacement);
        return Err(ReplaceError::Unchanged(error));
    }
    Err(ReplaceError::InDoubt(error))
}

/// Gives the synced file `new` the name under which a start takes it for a missing `path`. Returns that name.
///
/// # Errors
/// See [`ReplaceError`].
///
/// # Durability
/// The name is durable when this returns.
pub fn stage_replacement(
    disk: &dyn Disk,
    new: &Path,
    path: &Path,
) -> Result<PathBuf, ReplaceError> {
    let replacement = path.with_added_extension(REPLACEMENT);
    if let Err(error) = disk.rename(new, &replacement) {
        let _ = disk.remove_file(&replacement);
        return Err(ReplaceError::Unchanged(error));
    }
    let synced = disk.sync_dir(directory_of(path));
    synced.map_err(ReplaceError::InDoubt)?;
    Ok(replacement)
}

/// Renames `from` over `to`, which is in the same directory and may be open.
///
/// # Errors
/// Any I/O error. `to` may then be missing, so a start must know how to continue from `from`. The same holds for a crash.
///
/// # Durability
/// The name is durable when this returns.
pub fn rename_over(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let displaced = displace_if_needed(disk, to)?;
    disk.rename(from, to)?;
    disk.sync_dir(directory_of(to))?;
    if let Some(displaced) = displaced {
        // If this fails, `remove_leftovers` removes the file.
        let _ = disk.remove_file(&displaced);
    }
    Ok(())
}

/// Returns the files in `dir` that are missing because their replacement was interrupted. A missing directory has none.
///
/// # Errors
/// Any I/O error.
pub fn interrupted_replacements(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let names = match disk.read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    let mut missing = Vec::new();
    for name in names {
        if let Some(path) = without_extension(&dir.join(name), REPLACEMENT)
            && !disk.exists(&path)?
        {
            missing.push(path);
        }
    }
    Ok(missing)
}

/// Finishes the [interrupted replacements](interrupted_replacements) in `dir`. Replaces and removes nothing.
///
/// # Errors
/// Any I/O error.
///
/// # Durability
/// The names are durable when this returns.
pub fn finish_replacements(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for path in interrupted_replacements(disk, dir)? {
        finish_replacement(disk, &path)?;
    }
    Ok(())
}

/// Puts the staged replacement of the missing file `path` in its place. Returns false if there is none.
///
/// # Errors
/// Any I/O error.
///
/// # Durability
/// The name is durable when this returns.
pub fn finish_replacement(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    let replacement = path.with_added_extension(REPLACEMENT);
    if !disk.exists(&replacement)? {
        return Ok(false);
    }
    disk.rename(&replacement, path)?;
    disk.sync_dir(directory_of(path))?;
    Ok(true)
}

/// Removes the staged replacement of `path`, if there is one. Call this before the file is removed or moved away on purpose, so that
/// no start brings it back.
///
/// # Errors
/// Any I/O error.
///
/// # Durability
/// The removal is durable when this returns.
pub fn cancel_replacement(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let replacement = path.with_added_extension(REPLACEMENT);
    if disk.exists(&replacement)? {
        disk.remove_file(&replacement)?;
        disk.sync_dir(directory_of(path))?;
    }
    Ok(())
}

/// Removes the staged and the displaced versions of the files that exist in `dir`. The caller must have verified these files,
/// because another program may have created an empty one in the place of a missing one. Returns their paths.
///
/// # Errors
/// Any I/O error.
pub fn remove_leftovers(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let leftovers = leftovers(disk, dir)?;
    for leftover in &leftovers {
        disk.remove_file(leftover)?;
    }
    Ok(leftovers)
}

/// Does the same as [`remove_leftovers`] for one file.
///
/// # Errors
/// Any I/O error.
pub fn remove_leftovers_of(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let is_its = |leftover: &&PathBuf| {
        original_of(leftover).is_some_and(|of| of.file_name() == path.file_name())
    };
    let leftovers = leftovers(disk, directory_of(path))?;
    leftovers
        .iter()
        .filter(is_its)
        .try_for_each(|leftover| disk.remove_file(leftover))
}

/// Returns the staged and the displaced versions of the files that exist in `dir`.
///
/// # Errors
/// Any I/O error.
pub fn leftovers(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut leftovers = Vec::new();
    for name in disk.read_dir(dir)? {
        let leftover = dir.join(name);
        if let Some(path) = original_of(&leftover)
            && disk.exists(&path)?
        {
            leftovers.push(leftover);
        }
    }
    Ok(leftovers)
}

/// Moves the file at `path` aside if its file system cannot replace an open file. Returns the new path.
fn displace_if_needed(disk: &dyn Disk, path: &Path) -> io::Result<Option<PathBuf>> {
    if !disk.exists(path)? {
        return Ok(None);
    }
    let [displaced, probe_source, probe_target] = unused_names(disk, path)?;
    let can_replace = replace_open_file(disk, &probe_source, &probe_target).is_ok();
    for probe in [probe_source, probe_target] {
        // At least one of the two no longer exists.
        let _ = disk.remove_file(&probe);
    }
    if can_replace {
        return Ok(None);
    }
    disk.rename(path, &displaced)?;
    Ok(Some(displaced))
}

/// Creates two empty files, and renames one over the other while both are open.
fn replace_open_file(disk: &dyn Disk, source: &Path, target: &Path) -> io::Result<()> {
    let _source = disk.open(source, OpenMode::Create)?;
    let _target = disk.open(target, OpenMode::Create)?;
    disk.rename(source, target)
}

/// Returns names of the form `PATH.displaced.N` that the directory does not list. On SMB, a removed file occupies its name until
/// it is closed, and only a listing shows that.
fn unused_names<const COUNT: usize>(disk: &dyn Disk, path: &Path) -> io::Result<[PathBuf; COUNT]> {
    let listed = disk.read_dir(directory_of(path))?;
    let is_listed = |path: &Path| listed.iter().any(|name| path.ends_with(name));
    let mut number = 0_u64;
    Ok(std::array::from_fn(|_| {
        loop {
            number += 1;
            let candidate = path.with_added_extension(format!("{DISPLACED}.{number}"));
            if !is_listed(&candidate) {
                return candidate;
            }
        }
    }))
}

/// Returns the file of which `leftover` is a staged or a displaced version.
fn original_of(leftover: &Path) -> Option<PathBuf> {
    let extension = leftover.extension().and_then(OsStr::to_str)?;
    match extension.parse::<u64>() {
        Ok(_) => without_extension(&leftover.with_extension(""), DISPLACED),
        Err(_) => without_extension(leftover, REPLACEMENT),
    }
}

fn without_extension(path: &Path, extension: &str) -> Option<PathBuf> {
    (path.extension()? == extension).then(|| path.with_extension(""))
}

/// Returns the directory that holds `path`, which is `.` for a bare file name.
pub(crate) fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
