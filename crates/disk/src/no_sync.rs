//! A disk that does not sync, for temporary files and `--unsafe-no-fsync`.
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{Disk, File, FreeSpace, Mapped, OpenMode};

/// Another disk without its durability: a crash of the machine may lose anything.
pub struct NoSyncDisk(pub Arc<dyn Disk>);

struct NoSyncFile(Box<dyn File>);

impl Disk for NoSyncDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(NoSyncFile(self.0.open(path, mode)?)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.0.read_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        self.0.resolve(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir(path)
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        self.0.free_space(path)
    }

    fn has_record_lock(&self, path: &Path) -> io::Result<bool> {
        self.0.has_record_lock(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        self.0.read_link(path)
    }

    fn create_link(&self, target: &Path, path: &Path) -> io::Result<()> {
        self.0.create_link(target, path)
    }

    fn pin_dir(&self, path: &Path) -> io::Result<()> {
        self.0.pin_dir(path)
    }
}

impl File for NoSyncFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.0.allocated_bytes()
    }

    fn is_removed(&self) -> io::Result<bool> {
        self.0.is_removed()
    }

    fn has_other_names(&self) -> io::Result<bool> {
        self.0.has_other_names()
    }

    fn has_other_handles(&self) -> io::Result<bool> {
        self.0.has_other_handles()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_cached_at(buf, offset)
    }

    fn will_need(&self, offset: u64, len: u64) {
        self.0.will_need(offset, len);
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        self.0.write_all_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.punch_hole(offset, len)
    }

    fn map(&self) -> io::Result<Mapped> {
        self.0.map()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.0.try_lock()
    }
}
