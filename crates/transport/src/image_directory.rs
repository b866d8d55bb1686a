//! Directory of received images, for programs that use this crate alone. The server has its own [`SnapshotStore`], which
//! also loads rows and works on any disk.
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::{SnapshotFile, SnapshotStore};

/// Suffix of images that are being received.
const TEMPORARY_SUFFIX: &str = ".snap.db.tmp";

/// Stores received images in a directory as `INDEX.snap.db`, with 16 hexadecimal digits.
///
/// | state found | cause | action |
/// |---|---|---|
/// | `N.snap.db.tmp` | crash while an image was received | removed when the directory is opened |
/// | `INDEX.snap.db` | complete, durable image | kept; another image with the same index is dropped |
///
/// Source: etcd v3.7.1 server/etcdserver/api/snap/db.go.
#[derive(Debug)]
pub struct ImageDirectory {
    directory: PathBuf,
    next: AtomicU64,
}

impl ImageDirectory {
    /// Opens an existing directory and removes incomplete images.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read, or an incomplete image cannot be removed.
    pub fn open(directory: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry
                .file_name()
                .to_string_lossy()
                .ends_with(TEMPORARY_SUFFIX)
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self {
            directory: directory.to_owned(),
            next: AtomicU64::new(0),
        })
    }
}

impl SnapshotStore for ImageDirectory {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("{number}{TEMPORARY_SUFFIX}"));
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.open(&path)?;
        Ok(Box::new(TemporaryImage {
            file,
            path,
            directory: self.directory.clone(),
        }))
    }
}

/// Image that is being written. Its temporary file is removed on drop.
struct TemporaryImage {
    file: File,
    path: PathBuf,
    directory: PathBuf,
}

impl SnapshotFile for TemporaryImage {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        self.persist_with(index, |directory| File::open(directory)?.sync_all())
    }
}

impl TemporaryImage {
    /// Syncs the image, renames it to the final name for `index`, and returns that path. An existing image with this name is
    /// kept instead. `sync` makes the name durable in the directory. If that fails, the renamed image is removed again.
    fn persist_with(
        &self,
        index: u64,
        sync: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        self.file.sync_all()?;
        let final_path = self.directory.join(format!("{index:016x}.snap.db"));
        let is_new = !final_path.try_exists()?;
        if is_new {
            fs::rename(&self.path, &final_path)?;
        }
        // An existing image needs this too: its creator may not have synced the directory yet.
        let synced = sync(&self.directory);
        if synced.is_err() && is_new {
            // The leader will retry with a newer snapshot, so nothing would use or remove this image until the next
            // start.
            let _ = fs::remove_file(&final_path);
        }
        synced.map(|()| final_path)
    }
}

impl Drop for TemporaryImage {
    fn drop(&mut self) {
        // The temporary file no longer exists if the image was kept. A remaining file is removed at the next start.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn image_is_stored_completely_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let store = ImageDirectory::open(directory.path()).unwrap();
        let mut dropped = store.create().unwrap();
        dropped.append(b"half").unwrap();
        drop(dropped);
        assert_eq!(names(directory.path()), Vec::<String>::new());

        let mut image = store.create().unwrap();
        image.append(b"who").unwrap();
        image.append(b"le").unwrap();
        let path = image.keep(0x1f).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        let mut again = store.create().unwrap();
        again.append(b"other").unwrap();
        assert_eq!(again.keep(0x1f).unwrap(), path);
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert_eq!(names(directory.path()), ["000000000000001f.snap.db"]);
    }

    /// The next snapshot has another name, so nothing else would remove this image.
    #[test]
    fn new_image_is_removed_if_directory_sync_fails() {
        let directory = tempfile::tempdir().unwrap();
        let unfinished = || {
            let path = directory.path().join(format!("0{TEMPORARY_SUFFIX}"));
            TemporaryImage {
                file: File::create(&path).unwrap(),
                path,
                directory: directory.path().to_owned(),
            }
        };
        let failing = |_: &Path| Err(io::Error::other("no sync"));
        unfinished().persist_with(1, failing).unwrap_err();
        assert_eq!(names(directory.path()), Vec::<String>::new());
        unfinished().persist_with(1, |_| Ok(())).unwrap();
        unfinished().persist_with(1, failing).unwrap_err();
        assert_eq!(names(directory.path()), ["0000000000000001.snap.db"]);
    }

    #[test]
    fn temporary_images_left_by_crash_are_removed_at_next_start() {
        let directory = tempfile::tempdir().unwrap();
        let store = ImageDirectory::open(directory.path()).unwrap();
        std::mem::forget(store.create().unwrap());
        File::create(directory.path().join("other")).unwrap();
        assert_eq!(names(directory.path()).len(), 2);
        ImageDirectory::open(directory.path()).unwrap();
        assert_eq!(names(directory.path()), ["other"]);
    }
}
