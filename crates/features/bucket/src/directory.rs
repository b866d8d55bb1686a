//! The store in a directory. Only its owner can read it.
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_archive::{Page, PageBuilder, Store, StoreError, Upload};
use quorate_disk::{Disk as _, RealDisk, check_spare_space};
use tempfile::NamedTempFile;

use self::root::Root;
use crate::Usage;

mod root;

/// Directory of the unfinished files, next to the directories of a timeline's objects.
const UNFINISHED_DIR: &str = "unfinished";
/// Time without a write after which an unfinished file is taken for the remains of a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// Bytes of an upload between two checks of the free space.
const CHECK_STEP_BYTES: usize = 1 << 20;

pub(crate) struct Directory {
    root: Arc<Root>,
    usage: Arc<Usage>,
}

struct FileUpload<'a> {
    file: BufWriter<NamedTempFile>,
    path: PathBuf,
    store: &'a Directory,
    /// Bytes that may be written before the free space is checked again.
    allowed_bytes: usize,
}

impl Directory {
    pub(crate) fn new(root: PathBuf, usage: Arc<Usage>) -> Self {
        let root = Root::open(root);
        Self { root, usage }
    }

    /// Calls `visit` with the names in a directory that sort after `after`. A missing directory is empty. The root is checked before
    /// and after, so that an unmounted share is an error and not an empty listing.
    fn visit_names(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.usage.count_request(0);
        self.root.check()?;
        let dir = self.root.join(dir);
        let entries = ignore_missing(fs::read_dir(&dir)).map_err(failed("list", &dir))?;
        for entry in entries.into_iter().flatten() {
            let file_name = entry.map_err(failed("list", &dir))?.file_name();
            if let Some(name) = file_name.to_str().filter(|name| *name > after) {
                visit(name)?;
            }
        }
        self.root.check()
    }

    /// Works like [`Self::visit_names`], and passes the metadata too.
    fn visit(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, &fs::Metadata),
    ) -> Result<(), StoreError> {
        self.visit_names(dir, after, &mut |name| {
            if let Some(metadata) = self.metadata(dir, name)? {
                visit(name, &metadata);
            }
            Ok(())
        })
    }

    /// Returns the metadata of a listed entry, unless that has been deleted since.
    fn metadata(&self, dir: &str, name: &str) -> Result<Option<fs::Metadata>, StoreError> {
        let dir = self.root.join(dir);
        ignore_missing(fs::metadata(dir.join(name))).map_err(failed("list", &dir))
    }
}

impl Store for Directory {
    /// Begins an upload into a temporary file in `UNFINISHED_DIR`, which `finish` renames to `name`. Also removes the
    /// temporary files that a crash has left there.
    fn create(&self, name: &str, _: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        let path = self.root.join(name);
        let dir = Path::new(name).parent().unwrap_or(Path::new(""));
        self.root.create_dir(dir)?;
        let unfinished = self.root.create_dir(&dir.with_file_name(UNFINISHED_DIR))?;
        remove_abandoned(&unfinished);
        let file = NamedTempFile::new_in(&unfinished).map_err(failed("write in", &unfinished))?;
        Ok(Box::new(FileUpload {
            file: BufWriter::new(file),
            path,
            store: self,
            allowed_bytes: 0,
        }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        self.usage.count_request(0);
        let path = self.root.join(name);
        self.root.check()?;
        let file = ignore_missing(File::open(&path)).map_err(failed("open", &path))?;
        // If the share was unmounted meanwhile, that must be reported instead of a missing object.
        self.root.check()?;
        Ok(Box::new(file.ok_or(StoreError::NotFound)?))
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        self.visit(dir, after, &mut |name, file| visit(name, file.len()))
    }

    /// Reads all names, because a directory has no order, but only the sizes of those in the page.
    fn page(&self, dir: &str, after: &str, count: usize) -> Result<Page, StoreError> {
        let mut builder = PageBuilder::new(count);
        self.visit_names(dir, after, &mut |name| {
            builder.add(name, 0);
            Ok(())
        })?;
        let mut page = builder.finish();
        for (name, size_bytes) in &mut page.objects {
            match self.metadata(dir, name)? {
                Some(file) => *size_bytes = file.len(),
                None => name.clear(),
            }
        }
        page.objects.retain(|(name, _)| !name.is_empty());
        self.root.check()?;
        Ok(page)
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        let mut names = Vec::new();
        self.visit(dir, "", &mut |name, metadata| {
            names.extend(metadata.is_dir().then(|| name.to_owned()));
        })?;
        Ok(names)
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.usage.count_request(0);
        self.root.check()?;
        for path in names.iter().map(|name| self.root.join(name)) {
            ignore_missing(fs::remove_file(&path)).map_err(failed("delete", &path))?;
        }
        self.root.check()
    }
}

impl Write for FileUpload<'_> {
    /// Writes to the temporary file. Every `CHECK_STEP_BYTES`, it fails if the file system is running out of space.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.allowed_bytes == 0 {
            let temporary_path = self.file.get_ref().path();
            check_spare_space(temporary_path, 0).map_err(failed("write", &self.path))?;
            self.allowed_bytes = CHECK_STEP_BYTES;
        }
        self.allowed_bytes = self.allowed_bytes.saturating_sub(bytes.len());
        let count = self
            .file
            .write(bytes)
            .map_err(failed("write", &self.path))?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Upload for FileUpload<'_> {
    /// Syncs the temporary file, renames it to the object's name, and syncs the directory. Fails if the root has been
    /// unmounted, because the object may then be on the wrong file system.
    fn finish(self: Box<Self>) -> Result<(), StoreError> {
        let Self {
            file, path, store, ..
        } = *self;
        let persist = || {
            let file = file.into_inner()?;
            file.as_file().sync_all()?;
            let size_bytes = file.persist(&path)?.metadata()?.len();
            store.usage.count_request(size_bytes);
            match path.parent() {
                Some(dir) => RealDisk.sync_dir(dir),
                None => Ok(()),
            }
        };
        store.root.check()?;
        persist().map_err(failed("write", &path))?;
        store.root.check()
    }
}

/// Removes the unfinished files that a crash has left in `dir`. Ignores all errors.
fn remove_abandoned(dir: &Path) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    for entry in entries.flatten() {
        let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) else {
            continue;
        };
        if modified.elapsed().is_ok_and(|age| age > ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn failed(action: &str, path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |error| StoreError::Failed(format!("cannot {action} {}: {error}", path.display()))
}
