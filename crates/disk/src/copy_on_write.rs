//! A view of a disk that never changes it.

use crate::{Disk, File, Mapped, OpenMode, read_exact_at};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Size of the pieces in which changed content is kept, in bytes.
const PAGE_BYTES: u64 = 4096;

/// A view of a disk that never changes it, for tools that read files whose opening repairs them.
///
/// A write to a file stays in the memory of its handle, and only that handle sees it. Removing a file succeeds and does
/// nothing. Creating and renaming fail. Locks are those of the real files.
pub struct CopyOnWriteDisk(Arc<dyn Disk>);

struct CopyOnWriteFile {
    file: Box<dyn File>,
    changes: Mutex<Changes>,
}

struct Changes {
    len: u64,
    /// Number of bytes of the real file that were never truncated. **Invariant:** `real_len <= len`.
    real_len: u64,
    /// Written pages, by their offset.
    pages: BTreeMap<u64, Vec<u8>>,
}

impl CopyOnWriteDisk {
    /// Creates a view of a disk.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> CopyOnWriteDisk {
        CopyOnWriteDisk(disk)
    }
}

impl Disk for CopyOnWriteDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        CopyOnWriteFile::open(mode, || self.0.open(path, OpenMode::Read))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        CopyOnWriteFile::open(mode, || self.0.open_direct(path, OpenMode::Read))
    }

    fn create_dir_all(&self, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.0.read_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        self.0.read_link(path)
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove_file(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl CopyOnWriteFile {
    /// Opens the real file with `open_real`, and wraps it. Fails if `mode` asks for a new file.
    fn open(
        mode: OpenMode,
        open_real: impl FnOnce() -> io::Result<Box<dyn File>>,
    ) -> io::Result<Box<dyn File>> {
        if mode == OpenMode::Create {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let file = open_real()?;
        let len = file.len()?;
        let changes = Mutex::new(Changes {
            len,
            real_len: len,
            pages: BTreeMap::new(),
        });
        Ok(Box::new(CopyOnWriteFile { file, changes }))
    }

    /// Fills a buffer from the real file, and with zeros from `real_len` on.
    fn read_real(&self, real_len: u64, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let count = in_memory(real_len.saturating_sub(offset)).min(buf.len());
        let (real, zeros) = buf.split_at_mut(count);
        zeros.fill(0);
        read_exact_at(&*self.file, real, offset)
    }
}

impl File for CopyOnWriteFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }

    /// Changes the length in memory only. Real bytes that are cut off stay hidden if the file grows again.
    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = len;
        changes.real_len = changes.real_len.min(len);
        changes.pages.retain(|start, _| *start < len);
        // The part of the last page that was cut off must read as zeros if the file grows again.
        let len_in_last_page = len % PAGE_BYTES;
        if let Some(page) = changes.pages.get_mut(&(len - len_in_last_page)) {
            page[in_memory(len_in_last_page)..].fill(0);
        }
        Ok(())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let changes = self.changes.lock();
        let count = in_memory(changes.len.saturating_sub(offset)).min(buf.len());
        let buf = &mut buf[..count];
        self.read_real(changes.real_len, buf, offset)?;
        // Copy the written pages over the real content. Only the first page can begin before `offset`.
        let first_page_start = offset - offset % PAGE_BYTES;
        let end = offset + count as u64;
        for (page_start, page) in changes.pages.range(first_page_start..end) {
            let offset_in_page = in_memory(offset.saturating_sub(*page_start));
            let offset_in_buf = in_memory(page_start.saturating_sub(offset));
            let source = &page[offset_in_page..];
            let target = &mut buf[offset_in_buf..];
            let overlap = source.len().min(target.len());
            target[..overlap].copy_from_slice(&source[..overlap]);
        }
        Ok(count)
    }

    /// Writes into pages in memory. A page is copied from the real file when it is first written.
    fn write_all_at(&self, mut buf: &[u8], mut offset: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        let real_len = changes.real_len;
        while !buf.is_empty() {
            let page_start = offset - offset % PAGE_BYTES;
            let page = match changes.pages.entry(page_start) {
                Entry::Occupied(page) => page.into_mut(),
                Entry::Vacant(vacant) => {
                    let mut page = vec![0; in_memory(PAGE_BYTES)];
                    self.read_real(real_len, &mut page, page_start)?;
                    vacant.insert(page)
                }
            };
            let target = &mut page[in_memory(offset - page_start)..];
            let (piece, remaining) = buf.split_at(target.len().min(buf.len()));
            target[..piece.len()].copy_from_slice(piece);
            buf = remaining;
            offset += piece.len() as u64;
            changes.len = changes.len.max(offset);
        }
        Ok(())
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        self.write_all_at(&bufs.concat(), offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = changes.len.max(len);
        Ok(())
    }

    /// Maps the real file if this handle has not changed it, and otherwise returns a copy with the changes.
    fn map(&self) -> io::Result<Mapped> {
        let (len, is_unmodified) = {
            let changes = self.changes.lock();
            let is_unmodified = changes.pages.is_empty() && changes.real_len == changes.len;
            (changes.len, is_unmodified)
        };
        if is_unmodified && self.file.len()? == len {
            return self.file.map();
        }
        let mut bytes = vec![0; in_memory(len)];
        read_exact_at(self, &mut bytes, 0)?;
        Ok(Mapped::from_bytes(bytes))
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}

/// Converts a length or offset to `usize`, saturating.
fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;
    use quorate_random::SplitMix64;

    #[test]
    fn handle_sees_its_changes_and_the_disk_does_not() {
        let path = Path::new("/file");
        for seed in 0..50 {
            let mut random = SplitMix64::new(seed);
            let original = random.bytes(20_000);
            let disk = SimDisk::new(seed);
            disk.poke(path, original.clone()).unwrap();
            let view = CopyOnWriteDisk::new(Arc::new(disk.clone()));
            let file = view.open(path, OpenMode::ReadWrite).unwrap();
            let mut model = original.clone();
            for _ in 0..10 {
                let at = random.index(25_000);
                if random.one_in(3) {
                    file.set_len(at as u64).unwrap();
                    model.resize(at, 0);
                } else {
                    let bytes = [&[1][..], &random.bytes(9_000)].concat();
                    file.write_all_at(&bytes, at as u64).unwrap();
                    model.resize(model.len().max(at + bytes.len()), 0);
                    model[at..at + bytes.len()].copy_from_slice(&bytes);
                }
                assert_eq!(&*file.map().unwrap(), model);
                let from = random.index(30_000);
                let mut part = [0; 5_000];
                let count = file.read_at(&mut part, from as u64).unwrap();
                let expected = model.get(from..).unwrap_or_default();
                assert_eq!(part[..count], expected[..expected.len().min(5_000)]);
            }
            view.remove_file(path).unwrap();
            assert!(view.rename(path, Path::new("/other")).is_err());
            assert_eq!(disk.peek(path).unwrap(), original);
        }
    }
}
