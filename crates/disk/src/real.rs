//! The disk of the operating system.

use crate::direct::DirectFile;
use crate::error_hints::{explain, explain_lock, explain_write};
use crate::{Disk, File, FreeSpace, Mapped, OpenMode, system};
use rustix::fs::{Access, AtFlags, CWD, accessat, statvfs};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};
use std::ffi::OsString;
use std::fs::{DirBuilder, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Mode of new files.
const FILE_MODE: u32 = 0o600;
/// Mode of new directories.
const DIRECTORY_MODE: u32 = 0o700;
/// Largest number of buffers in one vectored write. Source: Linux, `IOV_MAX`.
const GATHER_BUFFERS_MAX: usize = 1024;

/// The disk of the operating system. Paths have their usual meaning.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl RealDisk {
    /// Returns the size of the file system that has a path, in bytes, if it is known.
    #[doc(hidden)]
    #[must_use]
    pub fn size_bytes(self, path: &Path) -> Option<u64> {
        let found = statvfs(path).ok().filter(|found| found.f_blocks > 0)?;
        Some(found.f_blocks.saturating_mul(found.f_frsize))
    }
}

#[derive(Debug)]
pub(crate) struct RealFile(pub(crate) std::fs::File);

impl Drop for RealFile {
    /// Releases the lock, if there is one. Closing is not enough while another thread starts a program: until that runs, the new
    /// process shares all open files with their locks.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl RealFile {
    fn open(path: &Path, mode: OpenMode) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create_new(true);
            }
            OpenMode::CreateOrOpen => {
                options.write(true).create(true).truncate(false);
            }
        }
        let file = options.open(path).map_err(|error| explain(path, error))?;
        Ok(RealFile(file))
    }

    /// Handles the `result` of `fallocate`. A lack of space or an I/O error is returned; after any other failure the
    /// file is only extended to `len`. Many file systems do not support `fallocate`, and some always interrupt it.
    fn extend_if_not_reserved(&self, len: u64, result: rustix::io::Result<()>) -> io::Result<()> {
        match result {
            Ok(()) => Ok(()),
            Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG | Errno::IO)) => {
                Err(explain_write(&self.0, error.into()))
            }
            Err(_) if self.len()? < len => self.set_len(len),
            Err(_) => Ok(()),
        }
    }
}

impl RealDisk {
    /// Makes the names in a directory durable. Returns false if the file system does not support that.
    ///
    /// Some network and shared file systems cannot sync a directory. A crash of the machine that holds them may lose new names.
    ///
    /// # Errors
    /// Any I/O error. Do not retry.
    pub fn sync_dir_if_supported(&self, path: &Path) -> io::Result<bool> {
        let dir = std::fs::File::open(path).map_err(|error| explain(path, error))?;
        let Err(error) = dir.sync_all() else {
            return Ok(true);
        };
        match Errno::from_io_error(&error) {
            Some(Errno::INVAL | Errno::BADF | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(false),
            _ => Err(error),
        }
    }

    /// Checks that this process may create files in a directory, so that a missing permission is found at the start, not hours
    /// later.
    ///
    /// # Errors
    /// Permission denied, or a read-only file system. A directory that does not exist or cannot be checked is no error.
    pub fn check_writable(&self, dir: &Path) -> io::Result<()> {
        let wanted = Access::WRITE_OK | Access::EXEC_OK;
        match accessat(CWD, dir, wanted, AtFlags::EACCESS) {
            Err(error @ (Errno::ACCESS | Errno::ROFS)) => Err(explain(dir, error.into())),
            _ => Ok(()),
        }
    }
}

/// Returns the directory that holds a name.
fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RealFile::open(path, mode)?))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = RealFile::open(path, mode)?;
        // The flag is not passed to `open`: if the file system rejects it there, `open` may still have created the file.
        match system::set_direct_io(&file.0, true) {
            Ok(_) => Ok(Box::new(DirectFile::new(file))),
            Err(_) => Ok(Box::new(file)),
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
            .map_err(|error| explain(path, error))
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        let mut names = std::fs::read_dir(path)
            .map_err(|error| explain(path, error))?
            .map(|entry| entry.map(|entry| entry.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists().map_err(|error| explain(path, error))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        match path.read_link() {
            Ok(name) if name.parent() == Some(Path::new("")) => Ok(path.with_file_name(name)),
            Err(error)
                if !matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::InvalidInput
                ) =>
            {
                Err(explain(path, error))
            }
            _ => Ok(path.to_owned()),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to).map_err(|error| explain(parent_of(to), error))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path).map_err(|error| explain(parent_of(path), error))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.sync_dir_if_supported(path)?;
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path).map_err(|error| explain(parent_of(path), error))
    }

    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        let device = std::fs::metadata(path)?.dev();
        // Some file systems in user space do not support the call, or report no blocks at all.
        let known = statvfs(path).ok().filter(|found| found.f_blocks > 0);
        // Root may also write to the blocks that a file system reserves.
        let is_root = rustix::process::geteuid().is_root();
        Ok(known.map(|found| FreeSpace {
            bytes: if is_root {
                found.f_bfree
            } else {
                found.f_bavail
            }
            .saturating_mul(found.f_frsize),
            device,
        }))
    }

    fn has_record_lock(&self, path: &Path) -> io::Result<bool> {
        let file = RealFile::open(path, OpenMode::Read)?;
        match fcntl_getlk(&file.0, &Flock::from(FlockType::WriteLock)) {
            Ok(conflict) => Ok(conflict.is_some()),
            // Nobody holds a lock on a file system that has none.
            Err(Errno::INVAL | Errno::NOLCK | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        // The unit is 512 bytes, whatever the block size of the file system is.
        Ok(self.0.metadata()?.blocks().saturating_mul(512))
    }

    fn is_removed(&self) -> io::Result<bool> {
        Ok(self.0.metadata()?.nlink() == 0)
    }

    fn has_other_handles(&self) -> io::Result<bool> {
        system::is_only_handle(&self.0).map(|is_only| !is_only)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let result = self.0.set_len(len);
        result.map_err(|error| explain_write(&self.0, error))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let result = self.0.write_all_at(buf, offset);
        result.map_err(|error| explain_write(&self.0, error))
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        let mut position = offset;
        for chunk in bufs.chunks(GATHER_BUFFERS_MAX) {
            let mut slices: Vec<IoSlice<'_>> = chunk.iter().map(|buf| IoSlice::new(buf)).collect();
            position = write_slices(&self.0, &mut slices, position)
                .map_err(|error| explain_write(&self.0, error))?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        let reserved = system::reserve(&self.0, len);
        self.extend_if_not_reserved(len, reserved)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        system::punch_hole(&self.0, offset, len)
    }

    fn map(&self) -> io::Result<Mapped> {
        Mapped::map(&self.0)
    }

    fn try_lock(&self) -> io::Result<bool> {
        match self.0.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(explain_lock(error)),
        }
    }
}

/// Writes all slices and returns the position after them.
fn write_slices(file: &std::fs::File, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<u64> {
    let mut rest = slices;
    let mut position = offset;
    // Empty buffers at the front are dropped: otherwise a write of 0 bytes would look like a full disk.
    IoSlice::advance_slices(&mut rest, 0);
    while !rest.is_empty() {
        let count = match rustix::io::pwritev(file, rest, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => count,
            Err(Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        };
        IoSlice::advance_slices(&mut rest, count);
        position = u64::try_from(count)
            .ok()
            .and_then(|count| position.checked_add(count))
            .ok_or(io::ErrorKind::FileTooLarge)?;
    }
    Ok(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_extended_if_space_cannot_be_reserved() {
        let file = RealFile(tempfile::tempfile().unwrap());
        file.write_all_at(b"kept", 0).unwrap();
        for error in [Errno::OPNOTSUPP, Errno::NOSYS, Errno::INTR, Errno::PERM] {
            let len = file.len().unwrap() + 100;
            file.extend_if_not_reserved(len, Err(error)).unwrap();
            file.extend_if_not_reserved(2, Err(error)).unwrap();
            assert_eq!(file.len().unwrap(), len);
        }
        let mut start = [1; 5];
        file.read_at(&mut start, 0).unwrap();
        assert_eq!(&start, b"kept\0");
        let full = file.extend_if_not_reserved(9000, Err(Errno::NOSPC));
        assert_eq!(full.unwrap_err().kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn lock_ends_with_its_file_although_a_new_process_shares_that() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let open = || RealFile::open(path.path(), OpenMode::ReadWrite).unwrap();
        let first = open();
        assert!(first.try_lock().unwrap());
        drop(open());
        assert!(!open().try_lock().unwrap());
        let _inherited = first.0.try_clone().unwrap();
        drop(first);
        assert!(open().try_lock().unwrap());
    }

    #[test]
    fn unwritable_directory_is_detected() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        RealDisk.check_writable(dir.path()).unwrap();
        RealDisk.check_writable(&dir.path().join("none")).unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o500)).unwrap();
        // Root may write everywhere.
        let may_write = std::fs::File::create(dir.path().join("file")).is_ok();
        assert_eq!(RealDisk.check_writable(dir.path()).is_ok(), may_write);
    }

    #[test]
    fn unsupported_directory_sync_is_no_error() {
        // `/proc` is not stored on any disk.
        let path = Path::new("/proc/self");
        assert!(!RealDisk.sync_dir_if_supported(path).unwrap());
        RealDisk.sync_dir(path).unwrap();
        let dir = tempfile::tempdir().unwrap();
        assert!(RealDisk.sync_dir_if_supported(dir.path()).unwrap());
    }
}
