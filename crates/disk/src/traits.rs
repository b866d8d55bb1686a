//! Traits of the disk and its files. All durable data goes through them.

use crate::Mapped;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Mode in which [`Disk::open`] opens a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens for reading. The file must exist.
    Read,
    /// Opens for reading and writing. The file must exist.
    ReadWrite,
    /// Creates the file for reading and writing. The file must not exist.
    Create,
    /// Opens for reading and writing, and creates the file if it does not exist. An existing file keeps its content.
    CreateOrOpen,
}

/// A directory tree. The main implementations are [`RealDisk`](crate::RealDisk) and [`SimDisk`](crate::SimDisk).
pub trait Disk: Send + Sync {
    /// Opens a file. A new file gets mode 0600.
    ///
    /// # Errors
    /// `NotFound` or `AlreadyExists`, depending on the mode, or any other I/O error.
    ///
    /// # Durability
    /// The name of a new file is durable only after [`Disk::sync_dir`] on its directory.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>>;

    /// Opens a file with direct I/O, so that writes bypass the page cache. Works like [`Disk::open`] if the file system does not
    /// support that. Meant for files that are written once, in order, and not read again soon. [`File::block_bytes`] gives the
    /// best size of writes.
    ///
    /// # Errors
    /// Same as [`Disk::open`].
    ///
    /// # Durability
    /// Same as [`Disk::open`]: bytes are durable only after a sync.
    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.open(path, mode)
    }

    /// Creates a directory and its missing parents with mode 0700. Existing directories stay unchanged.
    ///
    /// # Errors
    /// Any I/O error, for example if a file has the name of the directory.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Lists the names in a directory, sorted by their bytes.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>>;

    /// Returns true if a file or directory with this name exists.
    ///
    /// # Errors
    /// The check itself failed.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Renames a file or directory. An existing file with the new name is replaced atomically.
    ///
    /// # Errors
    /// `CrossesDevices` if the names are on different mounts, or any other I/O error. The call may have had an effect all the
    /// same: on NFS it may have succeeded, and on SMB it may have removed the file `to`, which cannot be replaced while it is open.
    ///
    /// # Durability
    /// The new name is durable only after [`Disk::sync_dir`]. A crash before that leaves the old names or the new ones, never
    /// neither.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes the name of a file. Open handles stay usable.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in this directory durable. Does nothing on file systems that cannot sync a directory.
    ///
    /// # Errors
    /// Any I/O error. Do not retry.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// `DirectoryNotEmpty`, `Unsupported` if the implementation cannot remove directories, or any other I/O error.
    fn remove_dir(&self, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the free space of the file system that holds a path; `None` if it is unknown or unlimited.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn free_space(&self, _path: &Path) -> io::Result<Option<FreeSpace>> {
        Ok(None)
    }

    /// Returns true if another process holds a record lock (`fcntl`) on a file, as etcd does on its log. These locks are
    /// independent of those of [`File::try_lock`].
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn has_record_lock(&self, _path: &Path) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns the target of a symbolic link; `None` if the path is missing or is no link.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_link(&self, _path: &Path) -> io::Result<Option<PathBuf>> {
        Ok(None)
    }

    /// Creates a symbolic link to `target` at `path`.
    ///
    /// # Errors
    /// `Unsupported`, or any other I/O error.
    fn create_link(&self, _target: &Path, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the target of `path` if it is a symbolic link to a name in the same directory, and otherwise `path`. Rename or remove
    /// that to keep the link.
    ///
    /// # Errors
    /// Any I/O error.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(match self.read_link(path)? {
            Some(target) if is_bare_name(&target) => path.with_file_name(target),
            _ => path.to_owned(),
        })
    }

    /// Makes all later paths in this directory refer to the directory that `path` leads to now, if the implementation can. A
    /// directory is pinned only once, and must not be renamed or removed through this disk afterwards.
    ///
    /// # Errors
    /// `NotFound`, or any other I/O error.
    fn pin_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// Returns true if a path has no directory part.
pub(crate) fn is_bare_name(path: &Path) -> bool {
    path.parent() == Some(Path::new(""))
}

/// Free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeSpace {
    /// Number of bytes that this process may still write.
    pub bytes: u64,
    /// Number of the device. Paths with the same device share their free space.
    pub device: u64,
}

/// An open file. All positions are explicit, so that one handle serves several readers and the writer.
pub trait File: Send + Sync {
    /// Returns the size in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Returns true if the file is empty.
    ///
    /// # Errors
    /// Same as [`File::len`].
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Returns the space that the file takes on the disk, in bytes. Holes take none. The default is the size.
    ///
    /// # Errors
    /// Any I/O error.
    fn allocated_bytes(&self) -> io::Result<u64> {
        self.len()
    }

    /// Returns true if the file is known to have no name any more, not even a hard link.
    ///
    /// # Errors
    /// Any I/O error.
    fn is_removed(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns true if the file is known to have further names, which are hard links.
    ///
    /// # Errors
    /// Any I/O error.
    fn has_other_names(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns true if another handle, of any process, may have the file open. The default is true.
    ///
    /// # Errors
    /// It cannot be found out.
    fn has_other_handles(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Truncates the file, or extends it with zeros. Reserves no space.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Reads at an offset and returns the number of bytes read. This may be less than the buffer's size; 0 means the end of the
    /// file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills the buffer from an offset on, if the page cache has all of these bytes. Never waits for the disk.
    ///
    /// # Errors
    /// `WouldBlock` if the bytes are not cached, or the file system cannot tell. The default always returns that.
    fn read_cached_at(&self, _buf: &mut [u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Begins to read `len` bytes at an offset into the page cache, and returns without waiting for them. It is only a hint.
    fn will_need(&self, _offset: u64, _len: u64) {}

    /// Writes all bytes at an offset.
    ///
    /// # Errors
    /// Any I/O error. Any part of the bytes may then have been written.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// Writes all buffers in order from an offset on, with as few vectored writes as the system allows.
    ///
    /// # Errors
    /// Same as [`File::write_all_at`].
    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()>;

    /// Returns the block size for writes, in bytes. A write should end at a multiple of it; otherwise the rest of the last block
    /// must be read first. Returns 1 if this makes no difference.
    fn block_bytes(&self) -> u64 {
        1
    }

    /// Makes the content and the size durable.
    ///
    /// # Errors
    /// Any I/O error. Do not retry: the system may already have dropped the data that it could not write.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the content, the size and all other attributes durable.
    ///
    /// # Errors
    /// Same as [`File::sync_data`].
    fn sync_all(&self) -> io::Result<()>;

    /// Reserves space for the first `len` bytes, and extends the file to at least that size. New bytes read as zeros.
    ///
    /// If the file system cannot reserve space, this only extends the file. A caller that depends on the space must then write to
    /// all of it.
    ///
    /// # Errors
    /// `StorageFull` if there is no space, or any other I/O error.
    fn allocate(&self, len: u64) -> io::Result<()>;

    /// Frees the space of `len` bytes at an offset, both multiples of 4096. They read as zeros afterwards; the size stays.
    ///
    /// # Errors
    /// `Unsupported`, or any other I/O error.
    fn punch_hole(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Maps the whole file for reading: a memory map for real files, a copy for simulated ones.
    ///
    /// The file must not be truncated while the map lives. All of it is read first. If the system later evicts a page and cannot read
    /// it again, the process dies with a bus error, so drop the map soon.
    ///
    /// # Errors
    /// Any I/O error, also for a single unreadable block.
    fn map(&self) -> io::Result<Mapped>;

    /// Acquires the exclusive lock of the file if it is free. The lock is released when the handle is dropped.
    ///
    /// On NFS, handles of [`OpenMode::Read`] share the lock with each other, and exclude only those that can write. On SMB,
    /// other processes cannot read a locked file.
    ///
    /// # Errors
    /// Any I/O error. If another handle holds the lock, the result is `Ok(false)`.
    fn try_lock(&self) -> io::Result<bool>;
}

/// Fills the buffer from an offset on, with as many reads as needed.
///
/// # Errors
/// `UnexpectedEof` if the file ends first, or any other I/O error.
pub fn read_exact_at(file: &dyn File, buf: &mut [u8], offset: u64) -> io::Result<()> {
    let mut rest = buf;
    let mut position = offset;
    while !rest.is_empty() {
        let count = match file.read_at(rest, position) {
            Ok(0) => {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    format!("file ends at byte {position}"),
                ));
            }
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        rest = rest.get_mut(count..).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "read returned more than was asked",
            )
        })?;
        position = position.saturating_add(u64::try_from(count).unwrap_or(u64::MAX));
    }
    Ok(())
}
