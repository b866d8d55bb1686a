//! A real disk that works through the directories that it has opened, wherever their paths lead later.

use crate::location::{Location, with_direct_io};
use crate::real::RealFile;
use crate::{Disk, File, FreeSpace, OpenMode, spare};
use parking_lot::Mutex;
use rustix::fs::{Gid, Stat, Uid, fstat};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// The disk of the operating system, with pinned directories.
///
/// After [`Disk::pin_dir`], each path in that directory is resolved from its handle. So nothing reaches a directory that takes its
/// place, by a rename or a mount. Other paths have their usual meaning.
#[derive(Debug, Default)]
pub struct PinnedDisk {
    /// Never locked during a system call.
    names: Mutex<Names>,
    /// Owner of new files and directories, if that is not this process.
    owner: Option<(Uid, Gid)>,
}

#[derive(Debug, Default)]
struct Names {
    dirs: BTreeMap<PathBuf, Arc<PinnedDir>>,
    /// The files that are open for writing. Only a rename or a removal by this disk changes their paths here.
    files: Vec<(PathBuf, OpenFile)>,
    /// The links within one directory that this disk has followed, with their targets.
    links: BTreeMap<PathBuf, PathBuf>,
}

#[derive(Clone, Debug)]
struct OpenFile {
    handle: Weak<std::fs::File>,
    /// False if the link count was 0 at the opening. Some file systems in user space report no link counts.
    has_link_count: bool,
}

#[derive(Debug)]
struct PinnedDir {
    handle: OwnedFd,
    /// Its path as of the working directory at the time of pinning. An embedding program may change that directory.
    absolute: PathBuf,
}

/// A path, with the innermost pinned directory around it.
struct Found<'a> {
    dir: Option<Arc<PinnedDir>>,
    relative: &'a Path,
    path: &'a Path,
}

impl PinnedDisk {
    /// Creates a disk whose new files and directories belong to another user and group. That needs the rights of root.
    #[must_use]
    pub fn with_owner(user: u32, group: u32) -> Self {
        Self {
            owner: Some((Uid::from_raw(user), Gid::from_raw(group))),
            ..Self::default()
        }
    }

    /// Forgets all directories, so that paths have their usual meaning again.
    pub fn unpin_all(&self) {
        *self.names.lock() = Names::default();
    }

    /// Returns true if the path of a pinned directory is known to lead to nothing, or to another directory.
    #[must_use]
    pub fn has_lost_dir(&self) -> bool {
        let dirs = self.names.lock().dirs.clone();
        dirs.iter()
            .any(|(path, dir)| self.leads_elsewhere(path, &dir.handle))
    }

    /// Returns the path of a file that is open for writing, but that another process has deleted, moved or replaced, so
    /// that a new process would not find it any more.
    ///
    /// `paths_of` gets the path of each open file, and returns all paths at which a new process would look for it; none if the file
    /// does not matter. A path that cannot be checked, for example for lack of permission, counts as intact.
    #[must_use]
    pub fn find_lost_file(&self, paths_of: impl Fn(&Path) -> Vec<PathBuf>) -> Option<PathBuf> {
        let files = self.names.lock().files.clone();
        for (path, open_file) in files {
            let paths = paths_of(&path);
            if paths.is_empty() {
                continue;
            }
            let Some(file) = open_file.handle.upgrade() else {
                continue;
            };
            // On SMB, the name of a deleted file may lead to it until it is closed.
            let is_deleted = open_file.has_link_count && has_no_links(&file);
            let leads_elsewhere = |path: &PathBuf| self.leads_elsewhere(path, &*file);
            let is_unreachable = is_deleted || paths.iter().all(leads_elsewhere);
            // This disk may have renamed or removed the file meanwhile.
            if is_unreachable && self.names.lock().has_file(&path, &open_file) {
                return Some(path);
            }
        }
        None
    }

    /// Opens a file like [`Disk::open`], for code that needs the type of the standard library. In a mode that may
    /// create the file, it also sets the configured owner.
    ///
    /// # Errors
    /// Those of [`Disk::open`].
    pub fn open_std(&self, path: &Path, mode: OpenMode) -> io::Result<std::fs::File> {
        let found = self.find(path);
        let file = found.location().open_std(mode)?;
        if matches!(mode, OpenMode::Create | OpenMode::CreateOrOpen) {
            self.give_to_owner(found.location())?;
        }
        Ok(file)
    }

    /// Returns the size of the file system that has a path, in bytes, if it is known.
    #[must_use]
    pub fn size_bytes(&self, path: &Path) -> Option<u64> {
        let figures = self.find(path).location().file_system()?;
        Some(figures.f_blocks.saturating_mul(figures.f_frsize))
    }

    /// Does the same as [`check_spare_space`](crate::check_spare_space).
    ///
    /// # Errors
    /// The same.
    pub fn check_spare_space(&self, dir: &Path, needed_bytes: u64) -> io::Result<()> {
        spare::check(self.find(dir).location(), needed_bytes)
    }

    /// Does the same as [`RealDisk::sync_dir_if_supported`](crate::RealDisk::sync_dir_if_supported).
    ///
    /// # Errors
    /// The same.
    pub fn sync_dir_if_supported(&self, path: &Path) -> io::Result<bool> {
        self.find(path).location().sync_dir()
    }

    /// Splits a path into the innermost pinned directory around it, if there is one, and the part below that.
    fn find<'a>(&self, path: &'a Path) -> Found<'a> {
        let names = self.names.lock();
        for ancestor in path.ancestors() {
            if let Some(dir) = names.dirs.get(ancestor)
                && let Ok(relative) = path.strip_prefix(ancestor)
            {
                let is_the_dir = relative.as_os_str().is_empty();
                return Found {
                    dir: Some(Arc::clone(dir)),
                    relative: if is_the_dir { ".".as_ref() } else { relative },
                    path,
                };
            }
        }
        Found {
            dir: None,
            relative: path,
            path,
        }
    }

    /// Returns true if a path is known not to lead to an open file or directory, neither as given nor as an absolute path.
    fn leads_elsewhere(&self, path: &Path, handle: impl AsFd) -> bool {
        let fails = |path: &Path| leads_to(path, &handle) == Some(false);
        fails(path) && fails(&self.absolute(path))
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        let found = self.find(path);
        match &found.dir {
            Some(dir) => dir.absolute.join(found.relative),
            None => path.to_owned(),
        }
    }

    /// Opens a file. If it is writable, records it under its resolved name for [`Self::find_lost_file`].
    fn open_real(&self, path: &Path, mode: OpenMode) -> io::Result<RealFile> {
        let file = RealFile::new(self.open_std(path, mode)?);
        if mode != OpenMode::Read {
            let name = self.resolve(path)?;
            let open_file = OpenFile {
                handle: Arc::downgrade(&file.0),
                has_link_count: !has_no_links(&file.0),
            };
            let mut names = self.names.lock();
            names
                .files
                .retain(|(_, file)| file.handle.strong_count() > 0);
            names.files.push((name, open_file));
        }
        Ok(file)
    }

    fn give_to_owner(&self, location: Location<'_>) -> io::Result<()> {
        match self.owner {
            Some((user, group)) => location.set_owner(user, group),
            None => Ok(()),
        }
    }

    /// Updates the recorded path of an open file that another process has renamed to `path`. Does nothing otherwise.
    fn adopt_name(&self, path: &Path) {
        // Only a name that exists and is no symbolic link can be that of an open file.
        let link_target = self.read_link(path);
        let stat = self.find(path).location().stat();
        let (Ok(None), Ok(Some(named_stat))) = (link_target, stat) else {
            return;
        };
        let files = self.names.lock().files.clone();
        for (former_path, open_file) in files {
            let open_stat = open_file
                .handle
                .upgrade()
                .and_then(|file| fstat(&*file).ok());
            let is_same_file = open_stat.is_some_and(|stat| identity(stat) == identity(named_stat));
            if is_same_file && former_path != path {
                let mut names = self.names.lock();
                let renamed = names.forget(&former_path);
                names.remember(path, renamed);
            }
        }
    }

    /// Recreates a link that this disk has followed before and that another process has deleted, and returns its
    /// target. Returns `None` if no such link is known, if `path` exists, or if the target is gone too.
    ///
    /// Without the link, a caller that replaces the file would write under the link's name, and leave the old target
    /// behind.
    fn restore_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        let Some(target) = self.names.lock().links.get(path).cloned() else {
            return Ok(None);
        };
        if self.exists(path)? || !self.exists(&path.with_file_name(&target))? {
            return Ok(None);
        }
        match self.create_link(&target, path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => self.read_link(path),
        }
    }
}

#[warn(clippy::missing_trait_methods)]
impl Disk for PinnedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.open_real(path, mode)?))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.open_real(path, mode).map(with_direct_io)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let on_created = |dir: Location<'_>| self.give_to_owner(dir);
        self.find(path).location().create_dir_all(&on_created)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.find(path).location().read_dir()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.find(path).location().stat()?.is_some())
    }

    /// Renames a file, and updates the recorded paths of open files: the moved one gets the new path, and a replaced
    /// one is forgotten, so that `find_lost_file` reports neither.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // Another process may have renamed an open file to `to`. It must count as replaced too.
        self.adopt_name(to);
        // Both files are left out of `names` during the system call, so that `find_lost_file` never sees a state in
        // between.
        let moved = self.names.lock().forget(from);
        let replaced = self.names.lock().forget(to);
        let target = self.find(to);
        let result = self.find(from).location().rename(target.location());
        let mut names = self.names.lock();
        if result.is_ok() {
            names.remember(to, moved);
        } else {
            names.remember(from, moved);
            names.remember(to, replaced);
        }
        result
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let removed = self.names.lock().forget(path);
        let result = self.find(path).location().remove_file();
        result.inspect_err(|_| self.names.lock().remember(path, removed))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.sync_dir_if_supported(path).map(drop)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.find(path).location().remove_dir()
    }

    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        self.find(path).location().free_space()
    }

    fn has_record_lock(&self, path: &Path) -> io::Result<bool> {
        self.find(path).location().has_record_lock()
    }

    fn read_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        self.find(path).location().read_link()
    }

    fn create_link(&self, target: &Path, path: &Path) -> io::Result<()> {
        let found = self.find(path);
        found.location().create_link(target)?;
        self.give_to_owner(found.location())
    }

    /// Returns the target of `path` if it is a link to a name in the same directory, and otherwise `path`. Remembers
    /// such a link, and recreates it if another process has deleted it since.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let target = match self.read_link(path)? {
            Some(target) => Some(target),
            None => self.restore_link(path)?,
        };
        let Some(name) = target.filter(|target| crate::traits::is_bare_name(target)) else {
            return Ok(path.to_owned());
        };
        let resolved = path.with_file_name(&name);
        self.names.lock().links.insert(path.to_owned(), name);
        Ok(resolved)
    }

    /// Opens a handle of the directory, through which all later paths in it are resolved. Also records its absolute
    /// path, with which `has_lost_dir` detects that it was moved or replaced.
    fn pin_dir(&self, path: &Path) -> io::Result<()> {
        if self.names.lock().dirs.contains_key(path) {
            return Ok(());
        }
        let handle = self.find(path).location().open_dir()?;
        let absolute = std::path::absolute(self.absolute(path))?;
        let dir = Arc::new(PinnedDir { handle, absolute });
        self.names.lock().dirs.insert(path.to_owned(), dir);
        Ok(())
    }
}

impl Names {
    /// Forgets a name that is about to change. Returns the open files that have it.
    fn forget(&mut self, path: &Path) -> Vec<OpenFile> {
        self.links.remove(path);
        let taken = self.files.extract_if(.., |(known, _)| known == path);
        taken.map(|(_, file)| file).collect()
    }

    fn remember(&mut self, path: &Path, files: Vec<OpenFile>) {
        let named = files.into_iter().map(|file| (path.to_owned(), file));
        self.files.extend(named);
    }

    fn has_file(&self, path: &Path, wanted: &OpenFile) -> bool {
        let mut files = self.files.iter();
        files.any(|(known, file)| known == path && file.handle.ptr_eq(&wanted.handle))
    }
}

impl Found<'_> {
    fn location(&self) -> Location<'_> {
        match &self.dir {
            Some(dir) => Location {
                dir: dir.handle.as_fd(),
                relative: self.relative,
                path: self.path,
            },
            None => Location::of(self.path),
        }
    }
}

fn identity(stat: Stat) -> impl PartialEq {
    (stat.st_dev, stat.st_ino)
}

/// Returns true if the link count of an open file is known to be 0.
fn has_no_links(file: &std::fs::File) -> bool {
    fstat(file).is_ok_and(|stat| stat.st_nlink == 0)
}

/// Returns true if a path with its usual meaning leads to an open file or directory; `None` if that cannot be found out.
///
/// Both are examined at the time of the call, because overlay and FUSE file systems may change a file's inode number.
fn leads_to(path: &Path, handle: impl AsFd) -> Option<bool> {
    match (rustix::fs::stat(path), fstat(handle)) {
        (Ok(named), Ok(open)) => Some(identity(named) == identity(open)),
        (Err(Errno::NOENT | Errno::NOTDIR), _) => Some(false),
        // Another client of an NFS server has deleted the file.
        (_, Err(Errno::STALE)) => Some(false),
        _ => None,
    }
}
