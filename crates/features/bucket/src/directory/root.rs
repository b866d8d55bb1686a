//! The top directory of a store, and the check that it is still the same.
//!
//! A share that is not mounted leaves nothing or an empty directory in its place. Both must not pass for an empty archive.
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use quorate_archive::StoreError;
use quorate_disk::{Disk as _, RealDisk, create_dir_durable, mounts};

use super::{failed, ignore_missing};

/// Longest wait for the first look at the directory. A share that hangs must not hold up the start of a member.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(1);

pub(super) struct Root {
    path: PathBuf,
    /// `None` until the directory has existed.
    seen: Mutex<Option<Seen>>,
}

#[derive(Clone)]
struct Seen {
    /// Numbers of device and inode.
    id: (u64, u64),
    /// Description of the mount, or the number of the device where the system has none. That number may change with a remount.
    mount: String,
}

impl Root {
    /// Checks the directory at `path` once to record its mount, because a member may make its first call much later,
    /// when it takes over as the writer. The check runs on its own thread, and is awaited for at most
    /// [`FIRST_LOOK_MAX`].
    pub(super) fn open(path: PathBuf) -> Arc<Self> {
        let seen = Mutex::default();
        let root = Arc::new(Self { path, seen });
        let shared = Arc::clone(&root);
        let (sender, done) = mpsc::sync_channel(1);
        let builder = thread::Builder::new().name("backup-dir".to_owned());
        let has_started = builder.spawn(move || sender.send(shared.check())).is_ok();
        if has_started {
            // The result is not needed, because the first call finds the same error.
            let _ = done.recv_timeout(FIRST_LOOK_MAX);
        }
        root
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Fails if the directory's volume is not mounted yet, or if it has existed, and is now missing or on another mount. Otherwise
    /// records its current identity.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        let gone = |what: &str| {
            let path = self.path.display();
            Err(StoreError::Failed(format!(
                "the directory {path} {what}; mount it again, or restart the member if the change is intended"
            )))
        };
        let previous = self.seen().clone();
        if previous.is_none()
            && let Some(point) = mounts::missing_volume(&self.path)
        {
            return Err(StoreError::Failed(format!(
                "{} is in /etc/fstab but is not mounted; mount it, or remove its outdated line",
                point.display()
            )));
        }
        // Appending `.` makes the call fail if the path is a file instead of a directory.
        let metadata = ignore_missing(fs::metadata(self.path.join(".")));
        let Some(metadata) = metadata.map_err(failed("open", &self.path))? else {
            return match previous {
                Some(_) => gone("has vanished"),
                None => Ok(()),
            };
        };
        let id = (metadata.dev(), metadata.ino());
        if previous.as_ref().is_some_and(|previous| previous.id == id) {
            return Ok(());
        }
        // The directory is new, or its numbers have changed. A remount changes them too, so the mounts are compared.
        let canonical = fs::canonicalize(&self.path).map_err(failed("open", &self.path))?;
        let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
        let mount = mount_of(&canonical, &String::from_utf8_lossy(&table));
        let mount = mount.unwrap_or_else(|| metadata.dev().to_string());
        if previous.is_some_and(|previous| previous.mount != mount) {
            return gone("is now on a different file system");
        }
        *self.seen() = Some(Seen { id, mount });
        Ok(())
    }

    /// Creates a directory below the root durably, and returns its path. Creates the root only if it has never existed.
    pub(super) fn create_dir(&self, dir: &Path) -> Result<PathBuf, StoreError> {
        self.check()?;
        if self.seen().is_none() {
            create_dir_durable(&RealDisk, &self.path).map_err(failed("create", &self.path))?;
            self.check()?;
        }
        let mut parent = self.path.clone();
        for name in dir {
            let path = parent.join(name);
            if !path.is_dir() {
                let created = DirBuilder::new().mode(0o700).create(&path);
                if let Err(error) = created
                    && error.kind() != io::ErrorKind::AlreadyExists
                {
                    return Err(failed("create", &path)(error));
                }
                RealDisk
                    .sync_dir(&parent)
                    .map_err(failed("create", &path))?;
            }
            parent = path;
        }
        Ok(parent)
    }

    fn seen(&self) -> MutexGuard<'_, Option<Seen>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the fields of the mount of `path` that stay the same with a remount. `table` has the format of `mountinfo` in proc(5).
fn mount_of(path: &Path, table: &str) -> Option<String> {
    let mounts = table.lines().filter_map(|line| {
        let (mount_fields, file_system_fields) = line.split_once(" - ")?;
        // Skip the mount ID, the parent ID and the device numbers.
        let mut mount_fields = mount_fields.split(' ').skip(3);
        let root = mount_fields.next()?;
        let escaped_point = mount_fields.next()?;
        let mut file_system_fields = file_system_fields.split(' ');
        let file_system_type = file_system_fields.next()?;
        let source = file_system_fields.next()?;
        // The kernel escapes spaces and backslashes in octal.
        let point = escaped_point.replace("\\040", " ").replace("\\134", "\\");
        let fields = [root, escaped_point, file_system_type, source];
        path.starts_with(&point).then_some((point.len(), fields))
    });
    // The longest mount point wins. Of several mounts at one point, the last one is on top.
    let (_, fields) = mounts.max_by_key(|(point_len, _)| *point_len)?;
    Some(fields.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_the_same_after_a_remount_and_not_after_an_unmount() {
        let mount = |line: &str| {
            let table = format!("20 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n{line}");
            mount_of(Path::new("/mnt/my share/prod"), &table).unwrap()
        };
        let shared = mount("31 20 0:50 / /mnt/my\\040share rw - nfs4 nas:/backup rw");
        let again = mount("47 20 0:61 / /mnt/my\\040share rw shared:9 - nfs4 nas:/backup rw,hard");
        let bound = mount("31 20 8:1 /srv /mnt/my\\040share rw - ext4 /dev/sda1 rw");
        assert_eq!(shared, again);
        assert_ne!(shared, mount(""));
        assert_ne!(bound, mount(""));
        assert_eq!(mount("31 20 0:50 / /mnt/my rw - tmpfs none rw"), mount(""));
    }
}
