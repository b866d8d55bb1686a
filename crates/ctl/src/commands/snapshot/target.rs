//! Target of a backup. A regular file appears when the backup is complete; anything else is written to directly.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_disk::{Disk as _, RealDisk, explain};

/// Name that means standard output.
const STDOUT: &str = "-";
/// Maximum number of symbolic links followed in a row.
///
/// Source: Linux, `MAXSYMLINKS`.
const LINKS_MAX: usize = 40;

/// Target to which a backup is written.
#[derive(Debug)]
pub(super) struct Target {
    file: Option<File>,
    /// Temporary file and its final path; `None` if the bytes are written directly to the target.
    rename_to: Option<(PathBuf, PathBuf)>,
    /// Standard streams whose messages would end up in the backup.
    used_std_streams: StdStreams,
}

/// Standard streams that lead to the backup's target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct StdStreams {
    pub(super) stdout: bool,
    pub(super) stderr: bool,
}

/// Destination of a path.
#[derive(Debug, PartialEq, Eq)]
enum Destination {
    /// File descriptor of this process, and its path.
    Descriptor(u32, PathBuf),
    /// Path in the file system, which may not exist yet; never a symbolic link.
    Path(PathBuf),
}

impl Target {
    /// Opens a pipe, a device or a descriptor, or creates a temporary file next to the file to be created or replaced.
    ///
    /// Opening a pipe waits for its reader.
    pub(super) fn open(name: &Path) -> Result<Target, String> {
        if name.as_os_str().is_empty() {
            return Err("the file name is empty".to_owned());
        }
        let destination = if name == Path::new(STDOUT) {
            Destination::Descriptor(1, name.to_owned())
        } else {
            resolve(name).map_err(|e| open_error_text(name, e))?
        };
        let path = match destination {
            Destination::Descriptor(number, path) => {
                let file = open_descriptor(number, &path).map_err(|e| open_error_text(name, e))?;
                return Target::for_stream(name, file);
            }
            Destination::Path(path) => path,
        };
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => Err(format!(
                "could not open {} (Is a directory)",
                name.display()
            )),
            Ok(metadata) if !metadata.is_file() => {
                let file = OpenOptions::new().write(true).open(&path);
                Target::for_stream(name, file.map_err(|e| open_error_text(name, e))?)
            }
            _ => Target::for_file(path),
        }
    }

    /// Creates a target that writes directly to `file`, such as a pipe or a device. Rejects a terminal.
    fn for_stream(name: &Path, file: File) -> Result<Target, String> {
        if file.is_terminal() {
            return Err(format!(
                "{} is a terminal; write the snapshot to a file or a pipe",
                name.display()
            ));
        }
        let used_streams = match file.metadata() {
            Ok(target) => StdStreams {
                stdout: is_same_file(io::stdout().as_fd(), &target),
                stderr: is_same_file(io::stderr().as_fd(), &target),
            },
            Err(_) => StdStreams::default(),
        };
        Ok(Target {
            file: Some(file),
            rename_to: None,
            used_std_streams: used_streams,
        })
    }

    /// Creates a target that writes to `PATH.part`, which `finish` renames to `path`.
    fn for_file(path: PathBuf) -> Result<Target, String> {
        let mut temp_path = path.clone().into_os_string();
        temp_path.push(".part");
        let part = PathBuf::from(temp_path);
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&part)
            .map_err(|e| open_error_text(&part, e))?;
        Ok(Target {
            file: Some(file),
            rename_to: Some((part, path)),
            used_std_streams: StdStreams::default(),
        })
    }

    /// Returns the standard streams that lead to the target. Messages on them would end up in the backup.
    pub(super) fn used_std_streams(&self) -> StdStreams {
        self.used_std_streams
    }

    /// Returns the path of the temporary file, if there is one.
    pub(super) fn temp_path(&self) -> Option<&Path> {
        self.rename_to.as_ref().map(|(part, _)| part.as_path())
    }

    /// Appends bytes to the target. A pipe or a device is written on another thread, so that a slow reader does not
    /// block the connection to the server.
    pub(super) async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        // The file moves into the write and back. After a failed write, it is closed.
        let mut file = self.file.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let write = move || file.write_all(&bytes).map(|()| file);
        let written = if self.rename_to.is_some() {
            write()
        } else {
            tokio::task::spawn_blocking(write).await?
        };
        self.file = Some(written?);
        Ok(())
    }

    /// Syncs the backup if the target supports that. Then renames the temporary file, if any, to its final path and
    /// syncs its directory. A complete backup is never removed, because a failed rename may have removed the previous one.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        match file.sync_all() {
            // Pipes and most devices do not support syncing.
            Err(e) if self.rename_to.is_none() && e.kind() == io::ErrorKind::InvalidInput => {}
            synced => synced.map_err(|e| format!("could not fsync snapshot: {e}"))?,
        }
        let Some((part, path)) = self.rename_to.take() else {
            return Ok(());
        };
        let (from, to) = (part.display(), path.display());
        fs::rename(&part, &path).map_err(|e| format!("could not rename {from} to {to} ({e})"))?;
        // An error is ignored, because some directories cannot be opened or synced. etcdctl does not sync the directory
        // at all.
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        let _ = RealDisk.sync_dir(dir.unwrap_or(".".as_ref()));
        Ok(())
    }

    /// Removes the temporary file, unless it is complete.
    pub(super) fn abandon(&self) {
        if let Some(part) = self.temp_path() {
            // An error is ignored, since the name shows that the file is not a complete backup.
            let _ = fs::remove_file(part);
        }
    }
}

fn open_error_text(path: &Path, error: io::Error) -> String {
    format!(
        "could not open {} ({})",
        path.display(),
        explain(path, error)
    )
}

/// Follows symbolic links, even to a path that does not exist. Links of file descriptors are not followed, since they
/// only describe the open file.
fn resolve(name: &Path) -> io::Result<Destination> {
    let mut path = name.to_owned();
    for _ in 0..LINKS_MAX {
        let directory = match path.parent() {
            Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
            Some(parent) => parent,
            None => return Ok(Destination::Path(path)),
        };
        if let Some(number) = descriptor(directory, &path) {
            return Ok(Destination::Descriptor(number, path));
        }
        match fs::read_link(&path) {
            Ok(next) => path = directory.join(next),
            Err(_) => return Ok(Destination::Path(path)),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Returns the number of a file descriptor of this process if the path names one, as paths in `/dev/fd` do.
fn descriptor(directory: &Path, path: &Path) -> Option<u32> {
    let number = path.file_name()?.to_str()?.parse().ok()?;
    let own = fs::canonicalize("/proc/self/fd").ok()?;
    (fs::canonicalize(directory).ok()? == own).then_some(number)
}

/// Opens a file descriptor of this process for writing. `path` is its entry in `/dev/fd` or `/proc`.
fn open_descriptor(number: u32, path: &Path) -> io::Result<File> {
    // Duplicating the descriptor keeps the file position and append mode, so that a shell's `>>` and other writers
    // work.
    let duplicate = |fd: BorrowedFd<'_>| Ok(File::from(fd.try_clone_to_owned()?));
    match number {
        1 => duplicate(io::stdout().as_fd()),
        2 => duplicate(io::stderr().as_fd()),
        _ => OpenOptions::new().append(true).open(path),
    }
}

/// Returns true if `fd` has the same device and inode as `target`.
fn is_same_file(fd: BorrowedFd<'_>, target: &Metadata) -> bool {
    let file = fd.try_clone_to_owned().map(File::from);
    file.and_then(|file| file.metadata())
        .is_ok_and(|stream| (stream.dev(), stream.ino()) == (target.dev(), target.ino()))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn symlinks_are_followed_except_to_file_descriptors() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        symlink("second", path("first")).unwrap();
        symlink(path("missing"), path("second")).unwrap();
        symlink("loop", path("loop")).unwrap();
        symlink("/dev/fd/1", path("out")).unwrap();
        let resolved = |name: &str| resolve(&path(name)).unwrap();
        assert_eq!(resolved("first"), Destination::Path(path("missing")));
        assert_eq!(resolved("missing"), Destination::Path(path("missing")));
        assert!(matches!(resolved("out"), Destination::Descriptor(1, _)));
        assert!(resolve(&path("loop")).is_err());
        let file = File::create(path("file")).unwrap();
        let number = file.as_raw_fd();
        let by_number = PathBuf::from(format!("/dev/fd/{number}"));
        assert!(
            matches!(resolve(&by_number), Ok(Destination::Descriptor(n, _)) if n == number.cast_unsigned())
        );
    }

    #[test]
    fn file_is_replaced_only_when_complete_and_symlink_to_it_stays() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let link = dir.path().join("link");
        File::create(&file).unwrap();
        symlink("file", &link).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let mut target = Target::open(&link).unwrap();
        runtime
            .block_on(target.write(Bytes::from_static(b"new")))
            .unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"");
        target.finish().unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert!(link.is_symlink());
        let target = Target::open(&link).unwrap();
        target.abandon();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        assert!(Target::open(dir.path()).unwrap_err().contains("directory"));
    }

    #[test]
    fn complete_backup_is_kept_if_its_rename_fails() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let mut target = Target::open(&file).unwrap();
        fs::create_dir(&file).unwrap();
        assert!(target.finish().unwrap_err().contains("file.part"));
        target.abandon();
        assert!(dir.path().join("file.part").exists());
    }

    #[test]
    fn pipe_or_device_receives_bytes_and_is_not_replaced() {
        let (mut reader, writer) = io::pipe().unwrap();
        let path = PathBuf::from(format!("/dev/fd/{}", writer.as_raw_fd()));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        for path in [path.as_path(), Path::new("/dev/null")] {
            let mut target = Target::open(path).unwrap();
            assert_eq!(target.temp_path(), None);
            runtime
                .block_on(target.write(Bytes::from_static(b"new")))
                .unwrap();
            target.finish().unwrap();
        }
        drop(writer);
        assert_eq!(io::read_to_string(&mut reader).unwrap(), "new");
        assert!(!fs::metadata("/dev/null").unwrap().is_file());
    }
}
