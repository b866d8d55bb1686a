//! The system calls on names. Each is relative to a directory handle, which may be the working directory.

use crate::direct::DirectFile;
use crate::error_hints::explain;
use crate::real::RealFile;
use crate::{File, FreeSpace, OpenMode, system};
use rustix::fs::{self, AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Stat, StatVfs, Uid};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Flock, FlockType, fcntl_getlk};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Mode of new files.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);
/// Mode of new directories.
const DIRECTORY_MODE: Mode = Mode::RWXU;

/// A name, as the system calls take it.
#[derive(Clone, Copy)]
pub(crate) struct Location<'a> {
    pub(crate) dir: BorrowedFd<'a>,
    /// The way from `dir` to the name.
    pub(crate) relative: &'a Path,
    /// The whole path, for messages.
    pub(crate) path: &'a Path,
}

impl<'a> Location<'a> {
    /// Returns the location of a path with its usual meaning.
    pub(crate) fn of(path: &'a Path) -> Self {
        Self {
            dir: CWD,
            relative: path,
            path,
        }
    }

    pub(crate) fn open(self, mode: OpenMode) -> io::Result<RealFile> {
        self.open_std(mode).map(RealFile::new)
    }

    pub(crate) fn open_std(self, mode: OpenMode) -> io::Result<std::fs::File> {
        let flags = match mode {
            OpenMode::Read => OFlags::RDONLY,
            OpenMode::ReadWrite => OFlags::RDWR,
            OpenMode::Create => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
            OpenMode::CreateOrOpen => OFlags::RDWR | OFlags::CREATE,
        };
        Ok(self.open_with(flags)?.into())
    }

    /// Opens a directory as the start of other locations. That needs no permission to list it.
    pub(crate) fn open_dir(self) -> io::Result<OwnedFd> {
        self.open_with(system::HANDLE_ONLY | OFlags::DIRECTORY)
    }

    /// Creates the directory and its missing parents, and calls `on_created` for each new one. An existing directory is
    /// no error.
    pub(crate) fn create_dir_all(
        self,
        on_created: &dyn Fn(Location<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.relative.as_os_str().is_empty() {
            return Ok(());
        }
        let mut created = fs::mkdirat(self.dir, self.relative, DIRECTORY_MODE);
        if created == Err(Errno::NOENT)
            && let Some(parent) = self.relative.parent()
        {
            let parent = Location {
                relative: parent,
                ..self
            };
            parent.create_dir_all(on_created)?;
            created = fs::mkdirat(self.dir, self.relative, DIRECTORY_MODE);
        }
        match created {
            Ok(()) => on_created(self),
            // For an existing directory, a read-only file system may report its own error instead of `EEXIST`.
            Err(_) if self.has_type(FileType::Directory) => Ok(()),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Lists the names in the directory, sorted, without `.` and `..`.
    pub(crate) fn read_dir(self) -> io::Result<Vec<OsString>> {
        let dir = self.open_with(OFlags::RDONLY | OFlags::DIRECTORY)?;
        let mut names = Vec::new();
        for entry in Dir::new(dir)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                names.push(name.to_owned());
            }
        }
        names.sort();
        // A name that is replaced during the listing may appear twice.
        names.dedup();
        Ok(names)
    }

    /// Returns the status of the file, or of the target of a link; `None` if there is none.
    pub(crate) fn stat(self) -> io::Result<Option<Stat>> {
        match fs::statat(self.dir, self.relative, AtFlags::empty()) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(self.explain(error)),
        }
    }

    pub(crate) fn read_link(self) -> io::Result<Option<PathBuf>> {
        match fs::readlinkat(self.dir, self.relative, Vec::new()) {
            Ok(target) => Ok(Some(OsString::from_vec(target.into_bytes()).into())),
            Err(Errno::NOENT | Errno::INVAL) => Ok(None),
            Err(error) => Err(self.explain(error)),
        }
    }

    pub(crate) fn create_link(self, target: &Path) -> io::Result<()> {
        let created = fs::symlinkat(target, self.dir, self.relative);
        created.map_err(|error| self.explain_in_parent(error))
    }

    /// Changes the owner. Follows no link.
    pub(crate) fn set_owner(self, user: Uid, group: Gid) -> io::Result<()> {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        let changed = fs::chownat(self.dir, self.relative, Some(user), Some(group), flags);
        changed.map_err(|error| self.explain(error))
    }

    pub(crate) fn rename(self, to: Location<'_>) -> io::Result<()> {
        let renamed = fs::renameat(self.dir, self.relative, to.dir, to.relative);
        renamed.map_err(|error| to.explain_in_parent(error))
    }

    pub(crate) fn remove_file(self) -> io::Result<()> {
        let removed = fs::unlinkat(self.dir, self.relative, AtFlags::empty());
        removed.map_err(|error| self.explain_in_parent(error))
    }

    pub(crate) fn remove_dir(self) -> io::Result<()> {
        let removed = fs::unlinkat(self.dir, self.relative, AtFlags::REMOVEDIR);
        removed.map_err(|error| self.explain_in_parent(error))
    }

    /// Syncs a directory. Returns false if its file system does not support that.
    pub(crate) fn sync_dir(self) -> io::Result<bool> {
        let dir = std::fs::File::from(self.open_with(OFlags::RDONLY)?);
        let Err(error) = dir.sync_all() else {
            return Ok(true);
        };
        match Errno::from_io_error(&error) {
            Some(Errno::INVAL | Errno::BADF | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(false),
            _ => Err(error),
        }
    }

    /// Returns the figures of the file system, if it has any.
    pub(crate) fn file_system(self) -> Option<StatVfs> {
        figures_of(&self.open_with(system::HANDLE_ONLY).ok()?.into())
    }

    /// Returns the space that this process may still use on the file system, or `None` if that reports no figures.
    pub(crate) fn free_space(self) -> io::Result<Option<FreeSpace>> {
        let handle = std::fs::File::from(self.open_with(system::HANDLE_ONLY)?);
        let device = handle.metadata()?.dev();
        let Some(figures) = figures_of(&handle) else {
            return Ok(None);
        };
        // Root may also write to the blocks that a file system reserves.
        let blocks = match is_root_of_host() {
            true => figures.f_bfree,
            false => figures.f_bavail,
        };
        let bytes = blocks.saturating_mul(figures.f_frsize);
        Ok(Some(FreeSpace { bytes, device }))
    }

    /// Returns true if another process holds an `fcntl` lock on the file.
    pub(crate) fn has_record_lock(self) -> io::Result<bool> {
        let file = self.open_with(OFlags::RDONLY)?;
        match fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)) {
            Ok(conflict) => Ok(conflict.is_some()),
            // Nobody holds a lock on a file system that has none.
            Err(Errno::INVAL | Errno::NOLCK | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn has_type(self, wanted: FileType) -> bool {
        let stat = self.stat().ok().flatten();
        stat.is_some_and(|stat| FileType::from_raw_mode(stat.st_mode) == wanted)
    }

    fn open_with(self, flags: OFlags) -> io::Result<OwnedFd> {
        let flags = flags | OFlags::CLOEXEC;
        let opened = retry_on_intr(|| fs::openat(self.dir, self.relative, flags, FILE_MODE));
        opened.map_err(|error| self.explain(error))
    }

    fn explain(self, error: Errno) -> io::Error {
        explain(self.path, error.into())
    }

    /// Explains an error that concerns the directory which holds the name.
    fn explain_in_parent(self, error: Errno) -> io::Error {
        explain(self.path.parent().unwrap_or(self.path), error.into())
    }
}

/// Turns direct I/O on for a file, if its file system supports that.
///
/// The flag is not passed to `open`: if the file system rejects it there, `open` may still have created the file.
pub(crate) fn with_direct_io(file: RealFile) -> Box<dyn File> {
    match system::set_direct_io(&file.0, true) {
        Ok(()) => Box::new(DirectFile::new(file)),
        Err(_) => Box::new(file),
    }
}

/// Some file systems in user space do not support the call, or report no blocks at all.
fn figures_of(handle: &std::fs::File) -> Option<StatVfs> {
    let figures = fs::fstatvfs(handle).ok();
    figures.filter(|figures| figures.f_blocks > 0)
}

/// Returns true if this process is root outside of any user namespace too. Without `/proc`, it assumes that there is no namespace.
fn is_root_of_host() -> bool {
    static KEEPS_ROOT: LazyLock<bool> = LazyLock::new(|| {
        let map = std::fs::read_to_string("/proc/self/uid_map").ok();
        map.is_none_or(|map| keeps_root(&map))
    });
    rustix::process::geteuid().is_root() && *KEEPS_ROOT
}

/// Returns true if a `uid_map` maps root to root. Source: user_namespaces(7).
fn keeps_root(map: &str) -> bool {
    map.split_whitespace().take(2).eq(["0", "0"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_of_a_user_namespace_is_not_root_of_the_host() {
        assert!(keeps_root("         0          0 4294967295\n"));
        assert!(!keeps_root("0 1000 1\n1 100000 65536\n"));
        assert!(keeps_root("0 0 1\n"));
        assert!(!keeps_root(""));
    }
}
