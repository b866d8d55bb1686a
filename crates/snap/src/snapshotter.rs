//! Directory of snapshot files.

use crate::format::{BODY_BYTES_MAX, Decoded, FORMAT_VERSION, HEADER_BYTES, decode, encode};
use crate::{Damage, Error, Identity, Snapshot, SnapshotId};
use bytes::Bytes;
use quorate_disk::{Disk, OpenMode, create_dir_durable, read_exact_at, replace_atomic};
use std::ffi::OsStr;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Suffix of files that are being saved. `replace_atomic` adds it.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Suffix that is added to the names of damaged files.
const BROKEN_SUFFIX: &str = ".broken";

/// Saves, loads and removes the snapshot files of one directory.
#[derive(Clone)]
pub struct Snapshotter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
}

/// Result of loading a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Loaded {
    /// Newest intact snapshot.
    pub snapshot: Option<Snapshot>,
    /// Damaged files that were renamed, newest first.
    pub set_aside: Vec<Quarantined>,
}

/// Damaged file that was renamed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantined {
    /// Path before the renaming.
    pub path: PathBuf,
    /// Path after the renaming.
    pub moved_to: PathBuf,
    /// Description of the damage.
    pub damage: Damage,
}

impl fmt::Debug for Snapshotter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshotter")
            .field("dir", &self.dir)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl Snapshotter {
    /// Creates the directory if needed and removes temporary files of an interrupted save.
    ///
    /// # Errors
    /// [`Error::Io`].
    ///
    /// # Durability
    /// The directory is durable if its parent is.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, identity: Identity) -> Result<Snapshotter, Error> {
        let result = create_dir_durable(&*disk, dir);
        // The result is false if a parent directory could not be synced. The caller chose the location and is responsible for
        // that.
        let _is_durable = result.map_err(io_context("create", dir))?;
        for name in disk.read_dir(dir).map_err(io_context("list", dir))? {
            if is_temporary(&name) {
                let path = dir.join(name);
                disk.remove_file(&path)
                    .map_err(io_context("remove", &path))?;
            }
        }
        Ok(Snapshotter {
            disk,
            dir: dir.to_owned(),
            identity,
        })
    }

    /// Saves a snapshot atomically. It replaces a snapshot with the same id.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::Io`]: all other snapshots are unchanged. After [`Error::Io`] the new one may exist, but only
    /// complete.
    ///
    /// # Durability
    /// The snapshot and its name are durable when this returns.
    pub fn save(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let bytes = u64::try_from(snapshot.body.len()).unwrap_or(u64::MAX);
        if bytes > BODY_BYTES_MAX {
            return Err(Error::TooLarge {
                bytes,
                bytes_max: BODY_BYTES_MAX,
            });
        }
        let path = self.path(snapshot.id);
        let bytes = encode(self.identity, snapshot);
        replace_atomic(&*self.disk, &path, &bytes).map_err(io_context("save", &path))
    }

    /// Lists the snapshot files by name, newest first. It does not check their content.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn list(&self) -> Result<Vec<SnapshotId>, Error> {
        let names = self.disk.read_dir(&self.dir);
        let names = names.map_err(io_context("list", &self.dir))?;
        let mut ids: Vec<SnapshotId> = names
            .iter()
            .filter_map(|name| SnapshotId::parse_file_name(name))
            .collect();
        ids.sort_by(|a, b| b.cmp(a));
        Ok(ids)
    }

    /// Loads the newest intact snapshot and renames newer files that are damaged.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::ForeignIdentity`], [`Error::NotASnapshot`]: the file was not changed. [`Error::Io`]: a
    /// file that cannot be read does not count as damaged.
    pub fn load_newest(&self) -> Result<Loaded, Error> {
        self.load_newest_of(|_| true)
    }

    /// Loads the newest intact snapshot among the `wanted` ones, for example those that have a mark in the log. Renames newer
    /// wanted files that are damaged.
    ///
    /// # Errors
    /// Same as [`Snapshotter::load_newest`].
    pub fn load_newest_of(&self, wanted: impl Fn(SnapshotId) -> bool) -> Result<Loaded, Error> {
        let mut loaded = Loaded::default();
        for id in self.list()?.into_iter().filter(|id| wanted(*id)) {
            let path = self.path(id);
            match self.read(id, &path)? {
                Ok(snapshot) => {
                    loaded.snapshot = Some(snapshot);
                    break;
                }
                Err(damage) => {
                    let moved_to = self.quarantine(&path)?;
                    loaded.set_aside.push(Quarantined {
                        path,
                        moved_to,
                        damage,
                    });
                }
            }
        }
        if !loaded.set_aside.is_empty() {
            self.disk
                .sync_dir(&self.dir)
                .map_err(io_context("sync", &self.dir))?;
        }
        Ok(loaded)
    }

    /// Removes old snapshot files and keeps the newest `keep`, but at least one. Returns the removed ones, oldest first.
    ///
    /// Damaged files that were renamed are never removed.
    ///
    /// # Errors
    /// [`Error::Io`]: some of these files may remain; the caller may call again.
    ///
    /// # Durability
    /// The removals are durable when this returns.
    pub fn release(&self, keep: usize) -> Result<Vec<SnapshotId>, Error> {
        let mut removed: Vec<SnapshotId> = self.list()?.into_iter().skip(keep.max(1)).collect();
        removed.reverse();
        for id in &removed {
            let path = self.path(*id);
            self.disk
                .remove_file(&path)
                .map_err(io_context("remove", &path))?;
        }
        if !removed.is_empty() {
            self.disk
                .sync_dir(&self.dir)
                .map_err(io_context("sync", &self.dir))?;
        }
        Ok(removed)
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        self.dir.join(id.file_name())
    }

    /// Reads and checks a snapshot file. The inner error means a damaged file that may be skipped; the outer one, such
    /// as an I/O error or a foreign file, stops the loading.
    fn read(&self, id: SnapshotId, path: &Path) -> Result<Result<Snapshot, Damage>, Error> {
        let (bytes, len) = self.read_file(path)?;
        if len > HEADER_BYTES + BODY_BYTES_MAX {
            return Ok(Err(Damage {
                what: "file is too long",
                offset: 0,
                expected: HEADER_BYTES + BODY_BYTES_MAX,
                found: len,
            }));
        }
        match decode(&bytes) {
            Decoded::Damaged(damage) => Ok(Err(damage)),
            Decoded::Etcd => Err(Error::NotASnapshot {
                path: path.to_owned(),
            }),
            Decoded::Newer(found) => Err(Error::NewerFormat {
                path: path.to_owned(),
                found,
                supported: FORMAT_VERSION,
            }),
            Decoded::Whole(found, _) if found != self.identity => Err(Error::ForeignIdentity {
                path: path.to_owned(),
                expected: self.identity,
                found,
            }),
            Decoded::Whole(_, snapshot) if snapshot.id != id => Ok(Err(Damage {
                what: "term or index does not match the file name",
                offset: 32,
                expected: id.index,
                found: snapshot.id.index,
            })),
            Decoded::Whole(_, snapshot) => Ok(Ok(snapshot)),
        }
    }

    /// Reads a file and returns its length as well. If the file is too long for a snapshot, the returned bytes are empty.
    fn read_file(&self, path: &Path) -> Result<(Bytes, u64), Error> {
        let opened = self.disk.open(path, OpenMode::Read);
        let file = opened.map_err(io_context("open", path))?;
        let len = file.len().map_err(io_context("read", path))?;
        if len > HEADER_BYTES + BODY_BYTES_MAX {
            return Ok((Bytes::new(), len));
        }
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
        read_exact_at(&*file, &mut bytes, 0).map_err(io_context("read", path))?;
        Ok((bytes.into(), len))
    }

    /// Renames a damaged file to an unused name with `.broken`, and returns the new path.
    fn quarantine(&self, path: &Path) -> Result<PathBuf, Error> {
        let mut name = path.as_os_str().to_owned();
        name.push(BROKEN_SUFFIX);
        let mut moved_to = PathBuf::from(&name);
        let mut number = 0_u64;
        loop {
            let exists = self.disk.exists(&moved_to);
            if !exists.map_err(io_context("look for", &moved_to))? {
                break;
            }
            number += 1;
            let mut numbered = name.clone();
            numbered.push(format!(".{number}"));
            moved_to = PathBuf::from(numbered);
        }
        self.disk
            .rename(path, &moved_to)
            .map_err(io_context("set aside", path))?;
        Ok(moved_to)
    }
}

/// Returns true if this is the name of a snapshot file with `.tmp` added, as an interrupted save leaves it.
fn is_temporary(name: &OsStr) -> bool {
    let saved = name
        .to_str()
        .and_then(|name| name.strip_suffix(TEMPORARY_SUFFIX));
    saved.is_some_and(|saved| SnapshotId::parse_file_name(OsStr::new(saved)).is_some())
}

fn io_context<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Error + 'a {
    move |source| Error::Io {
        action,
        path: path.to_owned(),
        source,
    }
}
