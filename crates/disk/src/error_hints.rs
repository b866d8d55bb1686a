//! Hints for operators in I/O errors: owner and mode of the file, user of this process, free space.

use rustix::fs::StatVfs;
use rustix::io::Errno;
use std::fmt::Write as _;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Permission bits of a mode.
const PERMISSION_BITS: u32 = 0o7777;

/// Adds to an I/O error the facts that an operator needs to fix it: owner, mode and the user of this process, or the free space.
///
/// `path` is the file or directory that was to be opened, created or listed; for a rename or removal, the directory that holds
/// the name. The kind of the error stays the same. Errors of other kinds are returned unchanged.
#[must_use]
pub fn explain(path: &Path, error: io::Error) -> io::Error {
    let hint = match error.kind() {
        ErrorKind::PermissionDenied => permission_hint(path),
        ErrorKind::StorageFull => space_hint(path),
        ErrorKind::ReadOnlyFilesystem => {
            return append_hint(&error, "remount the file system read-write");
        }
        _ => None,
    };
    match hint {
        Some(hint) => append_hint(&error, &hint),
        None => error,
    }
}

/// Returns true if the device cannot deliver the bytes of a read. Source: Linux `block/blk-core.c`, `blk_errors`.
#[must_use]
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::NODATA | Errno::ILSEQ | Errno::BADMSG)
    )
}

/// Returns true if the host has refused a call, so that the error says nothing about the content of the file.
#[must_use]
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::OutOfMemory
            | ErrorKind::PermissionDenied
            | ErrorKind::QuotaExceeded
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::StorageFull
    )
}

/// Adds the free space to the error of a write if the disk is full. Returns other errors unchanged.
pub(crate) fn explain_write(file: &File, error: io::Error) -> io::Error {
    match (error.kind(), rustix::fs::fstatvfs(file)) {
        (ErrorKind::StorageFull, Ok(stats)) => append_hint(&error, &space_left(&stats)),
        _ => error,
    }
}

/// Adds the likely cause to the error of a read that was refused although the file is open. Returns other errors unchanged.
pub(crate) fn explain_read(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::PermissionDenied => append_hint(
            &error,
            "another process may hold the file's lock, which also blocks reads on SMB",
        ),
        _ => error,
    }
}

/// Adds to the error of a file system without locks why they are needed. Returns other errors unchanged.
pub(crate) fn explain_lock(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::Unsupported => append_hint(
            &error,
            "its file system does not support locks, which keep a second process from corrupting the data",
        ),
        _ => error,
    }
}

/// Describes the owner and the mode of the file or directory that has denied an access to `path`.
fn permission_hint(path: &Path) -> Option<String> {
    let (denied_path, metadata) = nearest_existing(path)?;
    Some(Ownership::from_metadata(&metadata).explain(&denied_path))
}

/// Describes the free space of the file system of `path`.
fn space_hint(path: &Path) -> Option<String> {
    let (existing_path, _) = nearest_existing(path)?;
    let stats = rustix::fs::statvfs(&existing_path).ok()?;
    Some(space_left(&stats))
}

fn append_hint(error: &io::Error, explanation: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}: {explanation}"))
}

/// Returns the absolute path itself, or else its nearest parent directory that this process can see, with its metadata. If an
/// access was denied, this is the one that denied it.
fn nearest_existing(path: &Path) -> Option<(PathBuf, Metadata)> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors()
        .find_map(|path| Some((path.to_owned(), path.metadata().ok()?)))
}

/// Owner and mode of a file or directory, and the user of this process.
struct Ownership {
    owner: (u32, u32),
    mode: u32,
    is_dir: bool,
    /// User and group of this process.
    process: (u32, u32),
}

impl Ownership {
    fn from_metadata(metadata: &Metadata) -> Self {
        let process_user = rustix::process::geteuid().as_raw();
        let process_group = rustix::process::getegid().as_raw();
        Self {
            owner: (metadata.uid(), metadata.gid()),
            mode: metadata.mode() & PERMISSION_BITS,
            is_dir: metadata.is_dir(),
            process: (process_user, process_group),
        }
    }

    /// Returns the hint for a denied access to `path`: who owns it, and how to fix the permissions.
    fn explain(&self, path: &Path) -> String {
        let (user, group) = self.owner;
        let (own_user, own_group) = self.process;
        let mut text = format!(
            "{} belongs to user {user}, group {group}, with mode {:04o}, and this process runs as user {own_user}, group \
             {own_group}: ",
            path.display(),
            self.mode
        );
        let needed = if self.is_dir { 0o700 } else { 0o600 };
        if user != own_user {
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "run it as user {user}, or give user {own_user} access with chown or chmod"
            );
        } else if self.mode & needed == needed {
            text += "these permissions are sufficient, so check for file attributes (lsattr), a security module such as SELinux, or an NFS server that does not trust this user";
        } else {
            text += if self.is_dir {
                "change the mode with chmod u+rwx"
            } else {
                "change the mode with chmod u+rw"
            };
        }
        text
    }
}

/// Describes the free space. A file system without free inodes is full as well, however many bytes are free.
fn space_left(stats: &StatVfs) -> String {
    let bytes = stats.f_bavail.saturating_mul(stats.f_frsize);
    if stats.f_files > 0 && stats.f_favail == 0 {
        return format!(
            "no inodes are left ({bytes} bytes are free); remove files, or enlarge the file system"
        );
    }
    format!("{bytes} bytes are left; remove files, or enlarge the file system")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain_ownership(owner: u32, mode: u32, own: u32) -> String {
        let ownership = Ownership {
            owner: (owner, 8),
            mode,
            is_dir: true,
            process: (own, 9),
        };
        ownership.explain(Path::new("/d"))
    }

    #[test]
    fn permission_error_explains_owner_mode_user_and_remedy() {
        assert_eq!(
            explain_ownership(0, 0o700, 5),
            "/d belongs to user 0, group 8, with mode 0700, and this process runs as user 5, group 9: run it as user 0, or give \
             user 5 access with chown or chmod"
        );
        assert!(explain_ownership(5, 0o500, 5).ends_with("chmod u+rwx"));
        assert!(explain_ownership(5, 0o700, 5).contains("SELinux"));
    }

    #[test]
    fn permission_error_names_nearest_existing_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/c");
        let error = explain(&path, ErrorKind::PermissionDenied.into());
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        let start = format!(
            "permission denied: {} belongs to user ",
            dir.path().display()
        );
        assert!(error.to_string().starts_with(&start), "{error}");
        let here = std::env::current_dir().unwrap();
        assert!(nearest_existing(Path::new("none/of/these")).is_some_and(|(path, _)| path == here));
    }

    #[test]
    fn full_disk_error_shows_remaining_space() {
        let file = tempfile::tempfile().unwrap();
        for error in [
            explain(Path::new("none"), ErrorKind::StorageFull.into()),
            explain_write(&file, ErrorKind::StorageFull.into()),
        ] {
            assert_eq!(error.kind(), ErrorKind::StorageFull);
            assert!(error.to_string().contains("left; remove files"), "{error}");
        }
        let error = explain_write(&file, ErrorKind::Other.into());
        assert_eq!(error.to_string(), "other error");
    }
}
