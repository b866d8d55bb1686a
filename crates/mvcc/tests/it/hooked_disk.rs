//! A disk that lets a test act in the middle of a read, and counts the bytes that are read.

use std::ffi::OsString;
use std::io::Result;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_disk::{Disk, File, Mapped, OpenMode, SimDisk};

/// Function that runs once, before the next read of any file.
pub(crate) type Hook = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

pub(crate) struct HookedDisk(
    pub(crate) SimDisk,
    pub(crate) Hook,
    pub(crate) Arc<AtomicUsize>,
);

struct HookedFile(Box<dyn File>, Hook, Arc<AtomicUsize>);

impl Disk for HookedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let file = self.0.open(path, mode)?;
        Ok(Box::new(HookedFile(file, self.1.clone(), self.2.clone())))
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.0.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<OsString>> {
        self.0.read_dir(path)
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.0.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.0.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<()> {
        self.0.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.0.sync_dir(path)
    }
}

impl File for HookedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let hook = self.1.lock().take();
        if let Some(hook) = hook {
            hook();
        }
        self.2.fetch_add(buf.len(), Relaxed);
        self.0.read_at(buf, offset)
    }

    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> Result<()> {
        self.0.read_cached_at(buf, offset)?;
        self.2.fetch_add(buf.len(), Relaxed);
        Ok(())
    }

    fn len(&self) -> Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.0.set_len(len)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> Result<()> {
        self.0.write_all_at(buf, offset)
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> Result<()> {
        self.0.write_all_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> Result<()> {
        self.0.sync_all()
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.0.allocate(len)
    }

    fn map(&self) -> Result<Mapped> {
        self.0.map()
    }

    fn try_lock(&self) -> Result<bool> {
        self.0.try_lock()
    }
}
