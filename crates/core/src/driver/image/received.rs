//! Files of a received snapshot in `member/snap`: their names, and each step from the first byte to the installed database.
//!
//! | step | image | rows |
//! |---|---|---|
//! | it arrives, as transfer `N` | `N.snap.db.tmp`: [`IncomingImage`] | `N.state.db.tmp`: [`BulkLoad`] |
//! | it is complete and durable | `INDEX.snap.db`, with the index of its message | `INDEX.state.db`, with the index of its state |
//! | its state is newer than its message | [`rename_received`] | |
//! | it replaces the database | [`install_image`], by way of `quorate.db.install` | [`install_rows`] |
//! | or it is not needed | `INDEX.snap.db.tmp`: [`rename_received_for_removal`] | `INDEX.state.db.tmp`: the same |
//!
//! `INDEX` has 16 hexadecimal digits. A start installs the snapshot that is marked in the log, if that is not done yet, and
//! removes all other such files ([`is_received_file`]).
//!
//! Source: etcd v3.7.1 server/etcdserver/api/snap/db.go, for the name of a complete image.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Applied, Backend, CONSISTENT_INDEX_KEY, TERM_KEY, Table, TableRow};
use quorate_disk::replace::{remove_leftovers_of, rename_over};
use quorate_disk::{Disk, File, OpenMode};
use quorate_snap::{HashStatus, ImageHash, ImageReader};

use super::error::io_error_at;
use super::import::import_image_with;
use super::{BACKEND_FILE, BatchPipeline, ImageError, Import, RowSnapshotInfo};
use crate::{DIGEST_KEY, digest_of_row};

/// Suffix of a database loaded from a received snapshot, until it is installed or deleted. The names of unfinished
/// databases contain it too.
pub const ROWS_SUFFIX: &str = ".state.db";
/// Suffix of a received image.
const IMAGE_SUFFIX: &str = ".snap.db";
/// Further suffix of a file that is not complete yet, or no longer needed.
const TEMP_SUFFIX: &str = ".tmp";
/// Name of the new database while it is written from an image.
const UNFINISHED_FILE: &str = "quorate.db.install";

/// Returns the file name of a received image in `member/snap`. Source: etcd v3.7.1 snapshotter DBFilePath.
pub fn image_file(index: u64) -> String {
    format!("{index:016x}{IMAGE_SUFFIX}")
}

/// Returns the file name, in `member/snap`, of the database loaded from the received snapshot at an index.
#[must_use]
pub fn rows_file(index: u64) -> String {
    format!("{index:016x}{ROWS_SUFFIX}")
}

/// Returns true if a file in `member/snap` belongs to a received snapshot, at any of its steps.
#[must_use]
pub fn is_received_file(name: &str) -> bool {
    let complete = name.strip_suffix(TEMP_SUFFIX).unwrap_or(name);
    // Databases have temporary files of their own, with longer names.
    complete.ends_with(IMAGE_SUFFIX)
        || name.contains(ROWS_SUFFIX)
        || name.starts_with(UNFINISHED_FILE)
}

/// Image that is stored under a temporary name while it arrives. Dropping it deletes the file.
pub struct IncomingImage {
    handle: Box<dyn File>,
    file: TempFile,
    hash: ImageHash,
    written_bytes: u64,
}

impl IncomingImage {
    /// Creates an empty file. `number` distinguishes images that arrive at the same time.
    ///
    /// # Errors
    /// Returns the error of the disk.
    pub fn begin(disk: &Arc<dyn Disk>, snap_dir: &Path, number: u64) -> io::Result<Self> {
        let file = TempFile::new(disk, snap_dir, number, IMAGE_SUFFIX);
        Ok(Self {
            handle: disk.open(&file.path, OpenMode::Create)?,
            file,
            hash: ImageHash::default(),
            written_bytes: 0,
        })
    }

    /// Appends the next bytes of the image.
    ///
    /// # Errors
    /// Returns the error of the disk. The image is unusable then.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.handle.write_all_at(bytes, self.written_bytes)?;
        self.written_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Appends the hash that [`install_image`] checks, makes the image durable, renames it to [`image_file`], and returns
    /// its path. If there already is an image for this index, that one stays and this one is deleted.
    ///
    /// # Errors
    /// Returns the error of the disk. The new file is deleted.
    ///
    /// # Durability
    /// The image and its name are durable when this function returns.
    pub fn persist(self, index: u64) -> io::Result<PathBuf> {
        self.handle
            .write_all_at(&self.hash.finish(), self.written_bytes)?;
        self.handle.sync_all()?;
        let final_path = self.file.snap_dir.join(image_file(index));
        if self.file.disk.exists(&final_path)? {
            // Its creator may not have synced the directory yet.
            self.file.disk.sync_dir(&self.file.snap_dir)?;
        } else {
            self.file.persist(&final_path)?;
        }
        Ok(final_path)
    }
}

impl std::fmt::Debug for IncomingImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IncomingImage")
            .field("path", &self.file.path)
            .finish_non_exhaustive()
    }
}

/// Bulk load of a database under a temporary name. Dropping it deletes the file.
pub struct BulkLoad {
    // Must be closed before its file is deleted.
    backend: Backend,
    file: TempFile,
}

impl BulkLoad {
    /// Creates an empty database. `number` distinguishes databases that are loaded at the same time.
    ///
    /// # Errors
    /// Returns an error if the file cannot be created.
    pub fn begin(
        disk: &Arc<dyn Disk>,
        snap_dir: &Path,
        number: u64,
        options: quorate_backend::Options,
    ) -> Result<Self, ImageError> {
        let file = TempFile::new(disk, snap_dir, number, ROWS_SUFFIX);
        let backend = Backend::open(Arc::clone(disk), &file.path, options)?;
        backend.begin_bulk_load();
        Ok(Self { backend, file })
    }

    /// Appends rows. Each key must come after all keys that its table already has.
    ///
    /// # Errors
    /// Returns an error if the rows cannot be written. The database is unusable then.
    ///
    /// # Panics
    /// Panics if a row is not from a [`RowDecoder`](super::RowDecoder).
    pub fn append(&self, rows: &[TableRow]) -> Result<(), ImageError> {
        Ok(self.backend.append_rows(rows)?)
    }

    /// Returns a handle of the database, for [`Backend::write_back`].
    #[must_use]
    pub fn backend(&self) -> Backend {
        self.backend.clone()
    }

    /// Records the applied index, makes the database durable, renames it to [`rows_file`], and returns its path.
    /// The caller must have dropped all other handles.
    ///
    /// # Errors
    /// Returns an error if a step fails, or if there already is a database for that index. That one stays, because it
    /// is in use or will be deleted soon. The new file is deleted.
    ///
    /// # Durability
    /// The database and its name are durable when this function returns. A crash before that leaves a file with a temporary name.
    pub fn persist(self, info: RowSnapshotInfo) -> Result<PathBuf, ImageError> {
        // Must be closed before its file is deleted.
        let Self { file, backend } = self;
        finish(&backend, info.applied)?;
        drop(backend);
        let final_path = file.snap_dir.join(rows_file(info.applied.index));
        let renamed = match file.disk.exists(&final_path) {
            Ok(false) => file.persist(&final_path),
            Ok(true) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(e) => Err(e),
        };
        renamed.map_err(io_error_at(&final_path))?;
        Ok(final_path)
    }
}

impl std::fmt::Debug for BulkLoad {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkLoad")
            .field("path", &self.file.path)
            .finish_non_exhaustive()
    }
}

/// Makes all loaded rows durable, together with the applied index.
fn finish(backend: &Backend, applied: Applied) -> Result<(), ImageError> {
    backend
        .begin_apply(applied.index, applied.term)
        .commit(applied.digest);
    if let Some(job) = backend.freeze() {
        job.run()?;
    }
    assert_eq!(backend.durable(), applied, "all of the state is durable");
    Ok(())
}

/// Temporary file that is deleted on drop, unless it was renamed.
struct TempFile {
    disk: Arc<dyn Disk>,
    snap_dir: PathBuf,
    path: PathBuf,
}

impl TempFile {
    /// Chooses the temporary name for transfer `number`, and deletes an older file with this name. Creates no file.
    fn new(disk: &Arc<dyn Disk>, snap_dir: &Path, number: u64, suffix: &str) -> Self {
        let file = Self {
            disk: Arc::clone(disk),
            snap_dir: snap_dir.to_owned(),
            path: snap_dir.join(format!("{number}{suffix}{TEMP_SUFFIX}")),
        };
        file.remove();
        file
    }

    /// Renames the file to `final_path` and syncs the directory. Deletes the file if either fails.
    fn persist(&self, final_path: &Path) -> io::Result<()> {
        let renamed = self.disk.rename(&self.path, final_path);
        let synced = renamed.and_then(|()| self.disk.sync_dir(&self.snap_dir));
        synced.inspect_err(|_| {
            // The leader retries with a newer snapshot, so this file would otherwise stay until the next start.
            let _ = self.disk.remove_file(final_path);
        })
    }

    /// Deletes the file if it exists. If that fails, the next start deletes it.
    fn remove(&self) {
        if self.disk.exists(&self.path).unwrap_or(false) {
            let _ = self.disk.remove_file(&self.path);
        }
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Renames the received image or database at `path` to the file name for `index`, the applied index of its state. Does
/// nothing if it already has that name. If another file has it, that one stays, because it may be needed, and this one is deleted.
///
/// # Errors
/// Returns the error of the disk.
///
/// # Durability
/// The name is durable when this function returns.
pub fn rename_received(
    disk: &dyn Disk,
    snap_dir: &Path,
    path: &Path,
    index: u64,
) -> io::Result<()> {
    let is_database = path.to_string_lossy().ends_with(ROWS_SUFFIX);
    let name = if is_database {
        rows_file(index)
    } else {
        image_file(index)
    };
    let final_path = snap_dir.join(name);
    if final_path == path {
        return Ok(());
    }
    match disk.exists(&final_path)? {
        true => disk.remove_file(path)?,
        false => disk.rename(path, &final_path)?,
    }
    disk.sync_dir(snap_dir)
}

/// Renames the files of a received snapshot that is no longer needed. Returns the new paths, which the caller removes.
///
/// Renaming is fast for files of any size. If the same snapshot arrives again, it is stored anew.
///
/// # Errors
/// Returns the error of the disk. The next start removes the files that are left, under either name.
pub fn rename_received_for_removal(
    disk: &dyn Disk,
    snap_dir: &Path,
    index: u64,
) -> io::Result<Vec<PathBuf>> {
    let mut renamed = Vec::new();
    for name in [rows_file(index), image_file(index)] {
        let path = snap_dir.join(&name);
        if disk.exists(&path)? {
            let new_path = snap_dir.join(format!("{name}{TEMP_SUFFIX}"));
            disk.rename(&path, &new_path)?;
            renamed.push(new_path);
        }
    }
    Ok(renamed)
}

/// Creates a database from a received image, replaces the current one with it, and opens it. The image must end with
/// its hash ([`ImageHash`](crate::ImageHash)), because nothing else would detect a flipped bit.
///
/// The old database may be open. Its existing handles continue to work. The rows move through `pipeline`, which may use more threads.
///
/// A file left by an interrupted attempt is deleted first. An image whose state is older than `index` is rejected. The
/// database's name may be a symbolic link, so it is resolved, and the new file replaces its target.
///
/// # Errors
/// Returns an error if the image is damaged or the new database cannot be written. The image then still exists, unless the
/// new database is in place.
///
/// # Durability
/// After a crash there is the image or the whole new database. The image is deleted when this function returns.
pub fn install_image(
    disk: &Arc<dyn Disk>,
    snap_dir: &Path,
    index: u64,
    options: quorate_backend::Options,
    pipeline: &mut dyn BatchPipeline,
) -> Result<Backend, ImageError> {
    let image_path = snap_dir.join(image_file(index));
    let unfinished = snap_dir.join(UNFINISHED_FILE);
    let finished = snap_dir.join(BACKEND_FILE);
    if disk.exists(&unfinished).map_err(io_error_at(&unfinished))? {
        disk.remove_file(&unfinished)
            .map_err(io_error_at(&unfinished))?;
    }
    let image = ImageReader::open(&**disk, &image_path).map_err(ImageError::Image)?;
    if image.check_hash().map_err(ImageError::Image)? != HashStatus::Whole {
        return Err(ImageError::BrokenSeal(image_path));
    }
    let applied = read_applied(&image)?;
    if applied.index < index {
        return Err(ImageError::Row {
            bucket: Table::Meta.name().to_owned(),
            what: "older than its snapshot",
        });
    }
    let backend = Backend::open(disk.clone(), &unfinished, options).map_err(ImageError::Backend)?;
    let import = Import {
        applied: Some(applied),
        ..Import::default()
    };
    import_image_with(&image, &backend, import, pipeline)?;
    drop(backend);
    replace_database(&**disk, &unfinished, &finished).map_err(io_error_at(&finished))?;
    disk.remove_file(&image_path)
        .map_err(io_error_at(&image_path))?;
    Backend::open(disk.clone(), &finished, options).map_err(ImageError::Backend)
}

/// Renames the database of a snapshot over the one at `path`. If that is a symbolic link, it stays, and its target is replaced.
fn replace_database(disk: &dyn Disk, new: &Path, path: &Path) -> io::Result<()> {
    let target = disk.resolve(path)?;
    rename_over(disk, new, &target)?;
    // A failed defragmentation may have left copies of the old database. If this fails, the next start removes them.
    let _ = remove_leftovers_of(disk, &target);
    Ok(())
}

/// Replaces the database with the one loaded from a received row snapshot, and opens it. Returns `None` if there is
/// none for this index; there may be an image. After a successful replacement, an image for the same index is deleted.
///
/// # Errors
/// Returns the errors of [`install_image`].
///
/// # Durability
/// After a crash the received database has its former name, or is in place of the old one.
pub fn install_rows(
    disk: &Arc<dyn Disk>,
    snap_dir: &Path,
    index: u64,
    options: quorate_backend::Options,
) -> Result<Option<Backend>, ImageError> {
    let received = snap_dir.join(rows_file(index));
    let finished = snap_dir.join(BACKEND_FILE);
    if !disk.exists(&received).map_err(io_error_at(&received))? {
        return Ok(None);
    }
    // The received database is opened first only to check that its state is at least as new as the snapshot.
    let backend = Backend::open(disk.clone(), &received, options).map_err(ImageError::Backend)?;
    if backend.durable().index < index {
        return Err(ImageError::Row {
            bucket: Table::Meta.name().to_owned(),
            what: "older than its snapshot",
        });
    }
    drop(backend);
    replace_database(&**disk, &received, &finished).map_err(io_error_at(&finished))?;
    let image = snap_dir.join(image_file(index));
    if disk.exists(&image).map_err(io_error_at(&image))? {
        disk.remove_file(&image).map_err(io_error_at(&image))?;
    }
    let backend = Backend::open(disk.clone(), &finished, options).map_err(ImageError::Backend)?;
    Ok(Some(backend))
}

/// Reads the applied index, its term and, if present, its digest from an image.
fn read_applied(image: &ImageReader) -> Result<Applied, ImageError> {
    let mut index = 0;
    let mut term = 0;
    let mut digest = None;
    for row in image.rows(Table::Meta.name().as_bytes()) {
        let (key, value) = row.map_err(ImageError::Image)?;
        if key == CONSISTENT_INDEX_KEY {
            index = parse_u64(&value)?;
        } else if key == TERM_KEY {
            term = parse_u64(&value)?;
        } else if key == DIGEST_KEY {
            digest = Some(value);
        }
    }
    Ok(Applied {
        index,
        term,
        digest: digest_of_row(digest.as_deref(), index),
    })
}

fn parse_u64(value: &Bytes) -> Result<u64, ImageError> {
    let bytes = <[u8; 8]>::try_from(&value[..]).map_err(|_| ImageError::Row {
        bucket: Table::Meta.name().to_owned(),
        what: "not a number",
    })?;
    Ok(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests;
