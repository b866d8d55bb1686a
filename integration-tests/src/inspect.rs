//! Access to the memory, the metrics and the files of a server from outside.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use crate::{Failure, Outcome};

/// Returns a figure of a process such as `VmHWM`, in bytes, unless the process has ended.
#[must_use]
pub fn memory_bytes(pid: u32, name: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(name))?;
    Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? << 10)
}

/// Returns [`memory_bytes`] in MiB.
#[must_use]
pub fn memory_mib(pid: u32, name: &str) -> Option<u32> {
    u32::try_from(memory_bytes(pid, name)? >> 20).ok()
}

/// Returns the value of a sample in the text of `/metrics`. `name` includes its labels.
#[must_use]
pub fn metric_value<T: FromStr>(text: &str, name: &str) -> Option<T> {
    let mut lines = text.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Resets `VmHWM` of a process, unless it has ended. Source: Linux `Documentation/filesystems/proc.rst`.
pub fn reset_peak_memory(pid: u32) {
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
}

/// Flips a bit in each occurrence of `mark` in a file, which may be in use.
///
/// # Errors
/// The file lacks the mark, or cannot be changed.
pub fn flip_bits(path: &Path, mark: &[u8]) -> Outcome {
    change_marks(path, mark, 1)
}

/// Inverts a byte in each occurrence of `mark` in a file, which no checksum can correct.
///
/// # Errors
/// The file lacks the mark, or cannot be changed.
pub fn invert_bytes(path: &Path, mark: &[u8]) -> Outcome {
    change_marks(path, mark, u8::MAX)
}

fn change_marks(path: &Path, mark: &[u8], bits: u8) -> Outcome {
    let bytes = fs::read(path)?;
    let file = File::options().write(true).open(path)?;
    let marks = Vec::from_iter(memchr::memmem::find_iter(&bytes, mark));
    if marks.is_empty() {
        return Err(Failure::new("the file lacks the marked value"));
    }
    for at in marks {
        file.write_all_at(&[bytes[at] ^ bits], at as u64)?;
    }
    Ok(file.sync_all()?)
}

/// Returns the files below a directory, in the order in which it lists them. Follows links.
///
/// # Errors
/// A directory cannot be read.
pub fn files_below(dir: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(files_below(&path)?),
            false => files.push(path),
        }
    }
    Ok(files)
}

/// Copies a directory with `cp -a` to a path that does not exist yet.
///
/// # Errors
/// The copy fails.
pub fn copy_dir(from: &Path, to: &Path) -> Outcome {
    match Command::new("cp").arg("-a").args([from, to]).status()? {
        status if status.success() => Ok(()),
        status => Err(Failure::new(format!("cp ended with {status}"))),
    }
}

/// Returns the space that a file or a directory tree takes on its disk, in bytes. Missing files take none.
#[must_use]
pub fn disk_bytes(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}

/// Removes the files of a stopped server from the page cache, as a reboot does.
///
/// # Errors
/// One cannot be read.
pub fn evict_from_page_cache(path: &Path) -> Outcome {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| evict_from_page_cache(&entry?.path()));
    }
    let file = File::open(path)?;
    file.sync_all()?;
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)
        .map_err(std::io::Error::from)?;
    Ok(())
}
