//! A disk that measures the writes and syncs of the log and of snapshot files, and the syncs of the database.
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::BACKEND_FILE;
use quorate_disk::{Disk, File, FreeSpace, Mapped, OpenMode};

use super::Metrics;
use crate::config::GoDuration;

/// Duration of a log sync above which it is logged as slow. Source: etcd v3.7.1 server/storage/wal/wal.go,
/// warnSyncDuration.
const SLOW_SYNC: Duration = Duration::from_secs(1);
/// Suffix of the name of a snapshot file while it is written.
const TEMPORARY_SNAPSHOT_SUFFIX: &str = ".snap.tmp";
/// Suffix of the name of a received database. It stays open when it gets the name of the database in use.
const RECEIVED_DATABASE_SUFFIX: &str = ".state.db";

/// Kind of a measured file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Log,
    Snapshot,
    Database,
}

/// Forwards all calls to another disk, and measures those for files of the log, of snapshots and of the database.
pub(crate) struct MeteredDisk {
    disk: Arc<dyn Disk>,
    metrics: Metrics,
    wal_dir: PathBuf,
    /// Time at which the snapshot file was opened that is being written. There is only one at a time.
    snapshot_begun: Mutex<Option<Instant>>,
}

impl MeteredDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, metrics: Metrics, wal_dir: PathBuf) -> Self {
        Self {
            disk,
            metrics,
            wal_dir,
            snapshot_begun: Mutex::new(None),
        }
    }

    /// Wraps a newly opened file so that it is measured, if it belongs to the log, is a snapshot being written, or is a
    /// database. Returns other files unchanged.
    fn metered(&self, path: &Path, file: Box<dyn File>) -> Box<dyn File> {
        let kind = if is_temporary_snapshot(path) {
            *self.snapshot_begun.lock() = Some(Instant::now());
            Kind::Snapshot
        } else if is_database(path) {
            Kind::Database
        } else if path.parent() == Some(&self.wal_dir) {
            Kind::Log
        } else {
            return file;
        };
        Box::new(MeteredFile {
            file,
            metrics: self.metrics.clone(),
            kind,
            has_appended: AtomicBool::new(false),
        })
    }
}

fn is_temporary_snapshot(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.ends_with(TEMPORARY_SNAPSHOT_SUFFIX))
}

/// Returns true for the database, and for the copies that may replace it.
fn is_database(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| {
        name.starts_with(BACKEND_FILE) || name.contains(RECEIVED_DATABASE_SUFFIX)
    })
}

#[warn(clippy::missing_trait_methods)]
impl Disk for MeteredDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(self.metered(path, self.disk.open(path, mode)?))
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(self.metered(path, self.disk.open_direct(path, mode)?))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.disk.read_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        self.disk.resolve(path)
    }

    /// Renames a file. The rename of a temporary snapshot file completes its save, whose duration is then recorded.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)?;
        if is_temporary_snapshot(from)
            && let Some(begun) = self.snapshot_begun.lock().take()
        {
            self.metrics.observe_snapshot_save(begun.elapsed());
        }
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        self.disk.free_space(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn has_record_lock(&self, path: &Path) -> io::Result<bool> {
        self.disk.has_record_lock(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        self.disk.read_link(path)
    }

    fn create_link(&self, target: &Path, path: &Path) -> io::Result<()> {
        self.disk.create_link(target, path)
    }

    fn pin_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.pin_dir(path)
    }
}

struct MeteredFile {
    file: Box<dyn File>,
    metrics: Metrics,
    kind: Kind,
    /// True if entries were appended since the last sync. Syncs of new segments are not measured.
    has_appended: AtomicBool,
}

impl MeteredFile {
    /// Runs `sync` and records its duration. A sync of the log counts only if entries were appended since the last one,
    /// and is logged if it is slow.
    fn measure_sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let started = Instant::now();
        let result = sync();
        let took = started.elapsed();
        if self.kind == Kind::Snapshot {
            self.metrics.observe_snapshot_sync(took);
        } else if self.kind == Kind::Database {
            self.metrics.observe_backend_sync(took);
        } else if self.has_appended.swap(false, Ordering::Relaxed) {
            self.metrics.observe_wal_sync(took);
            if took > SLOW_SYNC {
                tracing::warn!(
                    took = %GoDuration::from(took),
                    "expected-duration" = %GoDuration::from(SLOW_SYNC),
                    "slow fdatasync"
                );
            }
        }
        result
    }
}

#[warn(clippy::missing_trait_methods)]
impl File for MeteredFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        self.file.allocated_bytes()
    }

    fn is_removed(&self) -> io::Result<bool> {
        self.file.is_removed()
    }

    fn has_other_names(&self) -> io::Result<bool> {
        self.file.has_other_names()
    }

    fn has_other_handles(&self) -> io::Result<bool> {
        self.file.has_other_handles()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_cached_at(buf, offset)
    }

    fn will_need(&self, offset: u64, len: u64) {
        self.file.will_need(offset, len);
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(buf, offset)
    }

    /// Writes the buffers. In a file of the log this is an append, so it is measured, and so is the next sync.
    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        let started = Instant::now();
        self.file.write_all_vectored_at(bufs, offset)?;
        if self.kind == Kind::Log {
            let bytes = bufs.iter().map(|buf| buf.len() as u64).sum();
            self.metrics.observe_wal_write(started.elapsed(), bytes);
            self.has_appended.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn block_bytes(&self) -> u64 {
        self.file.block_bytes()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.measure_sync(|| self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.measure_sync(|| self.file.sync_all())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.punch_hole(offset, len)
    }

    fn map(&self) -> io::Result<Mapped> {
        self.file.map()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.file.try_lock()
    }
}

#[cfg(test)]
mod tests {
    use quorate_disk::{SimDisk, replace_atomic};
    use quorate_metrics::TextEncoder;

    use super::*;

    #[test]
    fn only_wal_appends_snapshots_and_syncs_of_the_database_are_measured() {
        let metrics = Metrics::new();
        let sim: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let disk = MeteredDisk::new(sim, metrics.clone(), PathBuf::from("/d/wal"));
        for dir in ["/d", "/d/wal", "/d/snap"] {
            disk.create_dir_all(Path::new(dir)).unwrap();
        }
        let log = disk
            .open_direct(Path::new("/d/wal/1.wal"), OpenMode::Create)
            .unwrap();
        log.write_all_at(&[0; 64], 0).unwrap();
        log.sync_data().unwrap();
        for _ in 0..3 {
            log.write_all_vectored_at(&[b"ab", b"cde"], 0).unwrap();
            log.sync_data().unwrap();
        }
        let other = disk
            .open(Path::new("/d/snap/db"), OpenMode::Create)
            .unwrap();
        other.write_all_vectored_at(&[b"x"], 0).unwrap();
        other.sync_data().unwrap();
        let database = Path::new("/d/snap").join(BACKEND_FILE);
        let database = disk.open(&database, OpenMode::Create).unwrap();
        database.sync_data().unwrap();
        database.sync_data().unwrap();
        metrics.observe_backend_commit(Instant::now());
        replace_atomic(&disk, Path::new("/d/snap/1-1.snap"), b"body").unwrap();
        let mut out = TextEncoder::default();
        metrics.render(&mut out);
        let text = out.finish();
        for line in [
            "etcd_disk_wal_fsync_duration_seconds_count 3",
            "etcd_disk_wal_write_duration_seconds_count 3",
            "etcd_disk_wal_write_bytes_total 15",
            "etcd_snap_fsync_duration_seconds_count 1",
            "etcd_disk_backend_commit_duration_seconds_count 2",
            "quorate_backend_flush_duration_seconds_count 1",
            "etcd_debugging_snap_save_total_duration_seconds_count 1",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}\n{text}");
        }
    }
}
