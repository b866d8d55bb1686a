//! The disk of the operating system.

use crate::error_hints::{explain, explain_lock, explain_write};
use crate::location::{Location, with_direct_io};
use crate::locks::{self, read_despite_lock};
use crate::open_misses::OpenMisses;
use crate::{Disk, File, FreeSpace, Mapped, OpenMode, system};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::TryLockError;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Largest number of buffers in one vectored write. Source: Linux, `IOV_MAX`.
const GATHER_BUFFERS_MAX: usize = 1024;

/// The disk of the operating system. Paths have their usual meaning.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

/// An open file. A [`PinnedDisk`](crate::PinnedDisk) has a weak reference to it.
#[derive(Debug)]
pub(crate) struct RealFile(pub(crate) Arc<std::fs::File>, OpenMisses);

impl Drop for RealFile {
    /// Releases the lock, if there is one. Closing is not enough while another thread starts a program: until that runs, the new
    /// process shares all open files with their locks.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl RealFile {
    pub(crate) fn new(file: std::fs::File) -> RealFile {
        RealFile(Arc::new(file), OpenMisses::default())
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
        Location::of(path).sync_dir()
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

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Location::of(path).open(mode)?))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Location::of(path).open(mode).map(with_direct_io)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        Location::of(path).create_dir_all(&|_| Ok(()))
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        Location::of(path).read_dir()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(Location::of(path).stat()?.is_some())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Location::of(from).rename(Location::of(to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        Location::of(path).remove_file()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.sync_dir_if_supported(path).map(drop)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        Location::of(path).remove_dir()
    }

    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        Location::of(path).free_space()
    }

    fn has_record_lock(&self, path: &Path) -> io::Result<bool> {
        Location::of(path).has_record_lock()
    }

    fn read_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        Location::of(path).read_link()
    }

    fn create_link(&self, target: &Path, path: &Path) -> io::Result<()> {
        Location::of(path).create_link(target)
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

    fn has_other_names(&self) -> io::Result<bool> {
        Ok(self.0.metadata()?.nlink() > 1)
    }

    fn has_other_handles(&self) -> io::Result<bool> {
        system::is_only_handle(&self.0).map(|is_only| !is_only)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let result = self.0.set_len(len);
        result.map_err(|error| explain_write(&self.0, error))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let result = read_despite_lock(&self.0, |file| file.read_at(buf, offset));
        self.1.count_ordinary_read();
        result
    }

    /// Reads with `RWF_NOWAIT`. Fails with `WouldBlock` on a cache miss, and without trying after too many recent
    /// misses.
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let Self(file, open_misses) = self;
        // Any failure counts as a miss. If the cause is not the cache, the caller's ordinary read reports it.
        let fill_from_cache = || {
            let count = system::read_without_wait(file, buf, offset);
            count.is_ok_and(|count| count == buf.len())
        };
        match open_misses.try_read(fill_from_cache) {
            true => Ok(()),
            false => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn will_need(&self, offset: u64, len: u64) {
        // A length of 0 would mean the rest of the file.
        if len > 0 {
            let _ = system::will_need(&self.0, offset..offset.saturating_add(len));
        }
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let result = self.0.write_all_at(buf, offset);
        result.map_err(|error| explain_write(&self.0, error))
    }

    /// Writes the buffers with `pwritev`, at most `GATHER_BUFFERS_MAX` at a time.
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
        read_despite_lock(&self.0, Mapped::map)
    }

    fn try_lock(&self) -> io::Result<bool> {
        locks::register(&self.0);
        let locked = match self.0.try_lock() {
            // NFS grants an exclusive lock only to a handle that can write. A shared one still excludes all writers.
            Err(TryLockError::Error(error))
                if Errno::from_io_error(&error) == Some(Errno::BADF) =>
            {
                self.0.try_lock_shared()
            }
            locked => locked,
        };
        match locked {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(explain_lock(error)),
        }
    }
}

/// Writes all slices at `offset`, continuing after partial writes, and returns the position after them.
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
        let file = RealFile::new(tempfile::tempfile().unwrap());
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
    fn cached_read_fills_the_whole_buffer_or_would_block() {
        let file = RealFile::new(tempfile::tempfile().unwrap());
        file.write_all_at(b"cached", 0).unwrap();
        let mut bytes = [0; 4];
        // Not all file systems have such reads.
        let is_supported = system::read_without_wait(&file.0, &mut bytes, 0).is_ok();
        assert_eq!(file.read_cached_at(&mut bytes, 2).is_ok(), is_supported);
        assert_eq!(&bytes == b"ched", is_supported);
        let past_the_end = file.read_cached_at(&mut bytes, 3).unwrap_err();
        assert_eq!(past_the_end.kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn lock_ends_with_its_file_although_a_new_process_shares_that() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let open = || Location::of(path.path()).open(OpenMode::ReadWrite).unwrap();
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
