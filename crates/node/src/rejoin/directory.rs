//! The data directory of a member that rejoins: the note that outlasts a crash, and the removal of the old files.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{BACKEND_FILE, unmark_new_history};
use quorate_disk::{Disk, OpenMode, create_dir_durable, read_exact_at, replace_atomic};
use quorate_proto::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use super::Voter;
use crate::bootstrap::{Error, Options, disk_error, lock_directory, move_old_database};

/// Subdirectory of the log's directory in which the last replaced log is kept.
const REPLACED_DIR: &str = "replaced";
/// Largest note that is read, in bytes.
const NOTE_BYTES_MAX: u64 = 1 << 20;

/// The file `member/rejoin.json`. It exists from before the removal of the old id until the new one has a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Note {
    /// Cluster that may add this member although it does not list it, because the old id may be removed already.
    pub(super) cluster_id: u64,
    /// Id that is removed.
    pub(super) old_id: Option<u64>,
    /// Peer URLs of its voters.
    pub voters: Vec<Vec<String>>,
    /// True while the old files are moved away. What is left of them must not be opened.
    pub is_replaced: bool,
    /// True if somebody else has removed the old id, and no data was lost.
    #[serde(default)]
    pub(super) was_removed: bool,
}

fn note_path(data_dir: &Path) -> PathBuf {
    data_dir.join("member/rejoin.json")
}

impl Note {
    /// Creates the note of a member that is about to be replaced in a cluster with these voters.
    #[must_use]
    pub fn new(cluster_id: ClusterId, old_id: Option<MemberId>, voters: &[Voter]) -> Self {
        Self {
            cluster_id: cluster_id.0,
            old_id: old_id.map(|id| id.0),
            voters: voters.iter().map(|voter| voter.peer_urls.clone()).collect(),
            is_replaced: false,
            was_removed: false,
        }
    }

    /// Returns the note, if there is one that can be read.
    #[must_use]
    pub fn read(disk: &dyn Disk, data_dir: &Path) -> Option<Self> {
        let file = disk.open(&note_path(data_dir), OpenMode::Read).ok()?;
        let mut bytes = vec![0; usize::try_from(file.len().ok()?.min(NOTE_BYTES_MAX)).ok()?];
        read_exact_at(&*file, &mut bytes, 0).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Stores the note durably.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn write(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
        let (path, bytes) = (
            note_path(data_dir),
            serde_json::to_vec(self).unwrap_or_default(),
        );
        create_dir_durable(disk, &data_dir.join("member"))
            .and_then(|_| replace_atomic(disk, &path, &bytes))
            .map_err(disk_error("write", &path))
    }

    /// Removes the note, if there is one. If that fails, the next start does it.
    pub fn remove(disk: &dyn Disk, data_dir: &Path) {
        let removed = disk.remove_file(&note_path(data_dir));
        let _ = removed.and_then(|()| disk.sync_dir(&data_dir.join("member")));
    }
}

/// Empties the directories of a member whose old id is removed. The log is kept as evidence, and so is the database if there is room.
///
/// # Errors
/// The directory is in use, or cannot be changed.
///
/// # Durability
/// All of it is durable when this returns. After a crash in it, the note says so.
pub fn set_aside(disk: &Arc<dyn Disk>, options: &Options, mut note: Note) -> Result<(), Error> {
    let data_dir = &options.data_dir;
    let _lock = lock_directory(disk, data_dir)?;
    note.is_replaced = true;
    note.write(&**disk, data_dir)?;
    let (snap_dir, wal_dir) = (data_dir.join("member/snap"), options.wal_dir());
    move_log(&**disk, &wal_dir).map_err(disk_error("move the log in", &wal_dir))?;
    move_old_database(disk, &snap_dir.join(BACKEND_FILE), &data_dir.join("member"))?;
    remove_snapshots(&**disk, &snap_dir).map_err(disk_error("empty", &snap_dir))?;
    unmark_new_history(&**disk, data_dir).map_err(disk_error("write into", data_dir))?;
    note.is_replaced = false;
    note.write(&**disk, data_dir)
}

/// The directory may be a mount point, so the segments stay inside it.
fn move_log(disk: &dyn Disk, wal_dir: &Path) -> std::io::Result<()> {
    let (segments, kept) = (
        files_of_kind(disk, wal_dir, "wal")?,
        wal_dir.join(REPLACED_DIR),
    );
    if segments.is_empty() {
        return Ok(());
    }
    create_dir_durable(disk, &kept)?;
    for name in files_of_kind(disk, &kept, "wal")? {
        disk.remove_file(&kept.join(name))?;
    }
    for name in segments {
        disk.rename(&wal_dir.join(&name), &kept.join(&name))?;
    }
    disk.sync_dir(&kept)?;
    disk.sync_dir(wal_dir)
}

/// They belong to the old id. A start removes all other files that a member leaves there.
fn remove_snapshots(disk: &dyn Disk, snap_dir: &Path) -> std::io::Result<()> {
    create_dir_durable(disk, snap_dir)?;
    for name in files_of_kind(disk, snap_dir, "snap")? {
        disk.remove_file(&snap_dir.join(name))?;
    }
    disk.sync_dir(snap_dir)
}

fn files_of_kind(disk: &dyn Disk, dir: &Path, extension: &str) -> std::io::Result<Vec<PathBuf>> {
    if !disk.exists(dir)? {
        return Ok(Vec::new());
    }
    let names = disk.read_dir(dir)?.into_iter().map(PathBuf::from);
    Ok(names
        .filter(|name| name.extension().is_some_and(|found| found == extension))
        .collect())
}
