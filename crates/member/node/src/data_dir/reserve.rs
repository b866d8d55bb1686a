//! Disk space that a member allocates in advance, so that it outlasts a disk that other programs fill.
//!
//! etcd has its next WAL segment for that. Here, a write that fails for lack of space takes what it needs from a reserve file, and
//! is retried. The rest stays allocated, because the other programs would take it. A failed sync is never retried.
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_disk::{Disk, File, FreeSpace, Mapped, NoSyncDisk, OpenMode, PinnedDisk};

use crate::config::Config;

/// Full size of a reserve. Source: etcd v3.7.1 server/storage/wal/wal.go `SegmentSizeBytes`.
const RESERVE_BYTES: u64 = 64_000_000;
/// Free space that the growth of a reserve leaves, in bytes.
const FREE_BYTES_MIN: u64 = 32 << 20;
/// Bytes that the first retry of a write releases. Each further one releases twice as many.
const FIRST_RELEASE_BYTES: u64 = 64 << 10;

const DATA_RESERVE: &str = "reserve";
/// Reserve of a WAL on its own file system. All releases take it for a temporary file of the WAL.
const WAL_RESERVE: &str = "spare-reserve.tmp";

/// A disk whose writes draw on the reserves.
#[derive(Clone)]
pub(crate) struct ReserveDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) member_dir: PathBuf,
    pub(crate) wal_dir: PathBuf,
}

struct ReserveFile {
    file: Box<dyn File>,
    path: PathBuf,
    disk: ReserveDisk,
}

impl ReserveDisk {
    /// Grows the reserves as far as the free space allows. The member also works without them.
    pub(crate) fn refill(&self) {
        let _ = self.refill_for(&self.member_dir);
        let _ = self.refill_for(&self.wal_dir);
    }

    /// Grows the reserve for `dir` up to `RESERVE_BYTES`, but leaves `FREE_BYTES_MIN` free on its disk.
    fn refill_for(&self, dir: &Path) -> io::Result<()> {
        let file = self
            .disk
            .open(&self.reserve_for(dir), OpenMode::CreateOrOpen)?;
        let free_bytes = self.disk.free_space(dir)?.map_or(0, |free| free.bytes);
        // A copy of the directory may have a sparse file, so its length is not reliable.
        let allocated_bytes = file.allocated_bytes()?;
        let available_bytes = free_bytes.saturating_sub(FREE_BYTES_MIN);
        let wanted_bytes = allocated_bytes
            .saturating_add(available_bytes)
            .min(RESERVE_BYTES);
        if wanted_bytes > allocated_bytes {
            file.allocate(wanted_bytes)?;
        }
        Ok(())
    }

    /// Removes the reserves.
    pub(crate) fn release(&self) {
        for dir in [&self.member_dir, &self.wal_dir] {
            let _ = self.disk.remove_file(&self.reserve_for(dir));
        }
    }

    /// Returns the path of the reserve that is on the same file system as `path`.
    fn reserve_for(&self, path: &Path) -> PathBuf {
        let device = |dir| Some(self.disk.free_space(dir).ok()??.device);
        match path.starts_with(&self.wal_dir) && device(&self.wal_dir) != device(&self.member_dir) {
            true => self.wal_dir.join(WAL_RESERVE),
            false => self.member_dir.join(DATA_RESERVE),
        }
    }

    /// Runs an idempotent write to `path` until it no longer lacks space, or the reserve is used up.
    fn retry<T>(&self, path: &Path, write: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut release_bytes = FIRST_RELEASE_BYTES;
        loop {
            let result = write();
            let lacks_space = result.as_ref().is_err_and(is_disk_full);
            if !lacks_space || release_bytes > RESERVE_BYTES {
                return result;
            }
            let has_released = self.shrink(path, release_bytes).unwrap_or(false);
            if !has_released {
                return result;
            }
            release_bytes *= 2;
        }
    }

    /// Shortens the reserve for `path`. Returns false if it was empty.
    fn shrink(&self, path: &Path, bytes: u64) -> io::Result<bool> {
        let file = self
            .disk
            .open(&self.reserve_for(path), OpenMode::ReadWrite)?;
        let len = file.len()?;
        file.set_len(len.saturating_sub(bytes))?;
        // A file system may reuse the freed blocks only after the truncation is durable.
        file.sync_all()?;
        Ok(len > 0)
    }

    /// Opens a file with `open`, and wraps it so that its writes draw on the reserve.
    fn wrap(
        &self,
        path: &Path,
        open: impl Fn() -> io::Result<Box<dyn File>>,
    ) -> io::Result<Box<dyn File>> {
        Ok(Box::new(ReserveFile {
            file: self.retry(path, open)?,
            path: path.to_owned(),
            disk: self.clone(),
        }))
    }
}

/// Implements methods by those of a field.
macro_rules! forward {
    ($field:ident: $($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> $result {
            self.$field.$name($($argument),*)
        })*
    };
}

#[warn(clippy::missing_trait_methods)]
impl Disk for ReserveDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.wrap(path, || self.disk.open(path, mode))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.wrap(path, || self.disk.open_direct(path, mode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(to, || self.disk.rename(from, to))
    }

    forward! { disk:
        create_dir_all(path: &Path) -> io::Result<()>;
        read_dir(path: &Path) -> io::Result<Vec<OsString>>;
        exists(path: &Path) -> io::Result<bool>;
        read_link(path: &Path) -> io::Result<Option<PathBuf>>;
        create_link(target: &Path, path: &Path) -> io::Result<()>;
        pin_dir(path: &Path) -> io::Result<()>;
        resolve(path: &Path) -> io::Result<PathBuf>;
        remove_file(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        remove_dir(path: &Path) -> io::Result<()>;
        free_space(path: &Path) -> io::Result<Option<FreeSpace>>;
        has_record_lock(path: &Path) -> io::Result<bool>;
    }
}

#[warn(clippy::missing_trait_methods)]
impl File for ReserveFile {
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.retry(&self.path, || self.file.set_len(len))
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.disk
            .retry(&self.path, || self.file.write_all_at(buf, offset))
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        self.disk
            .retry(&self.path, || self.file.write_all_vectored_at(bufs, offset))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.disk.retry(&self.path, || self.file.allocate(len))
    }

    forward! { file:
        len() -> io::Result<u64>;
        is_empty() -> io::Result<bool>;
        allocated_bytes() -> io::Result<u64>;
        is_removed() -> io::Result<bool>;
        has_other_names() -> io::Result<bool>;
        has_other_handles() -> io::Result<bool>;
        read_at(buf: &mut [u8], offset: u64) -> io::Result<usize>;
        read_cached_at(buf: &mut [u8], offset: u64) -> io::Result<()>;
        will_need(offset: u64, len: u64) -> ();
        block_bytes() -> u64;
        sync_data() -> io::Result<()>;
        sync_all() -> io::Result<()>;
        punch_hole(offset: u64, len: u64) -> io::Result<()>;
        map() -> io::Result<Mapped>;
        try_lock() -> io::Result<bool>;
    }
}

/// Returns the disk with the member's reserves, without syncs if `--unsafe-no-fsync` is set.
pub(crate) fn plain_disk(config: &Config, disk: &Arc<PinnedDisk>) -> Arc<ReserveDisk> {
    Arc::new(ReserveDisk {
        disk: match config.unsafe_no_fsync {
            true => Arc::new(NoSyncDisk(disk.clone())),
            false => disk.clone(),
        },
        member_dir: config.data_dir.join("member"),
        wal_dir: config.wal_dir(),
    })
}

/// Returns true if a write has failed for lack of space.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use quorate_disk::SimDisk;

    use super::*;

    #[test]
    fn writes_take_what_they_need_until_the_reserve_is_used_up() {
        const STEP: u64 = FIRST_RELEASE_BYTES;
        let sim = SimDisk::new(1);
        let dir = Path::new("/");
        let disk = ReserveDisk {
            disk: Arc::new(sim.clone()),
            member_dir: dir.into(),
            wal_dir: dir.into(),
        };
        let free_bytes = || sim.free_space(dir).unwrap().unwrap().bytes;
        sim.set_capacity(Some(FREE_BYTES_MIN + 4 * STEP));
        disk.refill();
        sim.set_capacity(Some(4 * STEP));
        let file = disk.open(Path::new("/data"), OpenMode::Create).unwrap();
        let bytes = vec![1; STEP.try_into().unwrap()];
        for step in 0..4 {
            file.write_all_at(&bytes, step * STEP).unwrap();
            assert_eq!(free_bytes(), 0);
        }
        let error = file.write_all_at(&bytes, 4 * STEP).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        sim.set_capacity(Some(FREE_BYTES_MIN + 8 * STEP));
        disk.refill();
        assert_eq!(free_bytes(), FREE_BYTES_MIN);
    }
}
