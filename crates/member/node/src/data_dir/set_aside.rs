//! Moves the files of a copy that a member gives up. This is the only place where a start removes a database or a log.
//!
//! The database becomes `member/quorate.db.replaced`, and the segments go to `replaced` in the log's directory, which may be a mount
//! point. If `member/snap` is one, the database gets that name there. Before that, the files that are there make way:
//!
//! | they | what happens to them |
//! |---|---|
//! | have a mark with their history, and the cluster is now proven to have all of it | they are removed |
//! | are any others, also those of an earlier release | they get the next free number: `quorate.db.replaced.1`, `replaced.1` |
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::{Lineage, Relation, Thresholds, backend_path, unmark_new_history};
use quorate_disk::replace::cancel_replacement;
use quorate_disk::{Disk, OpenMode, create_dir_durable};
use quorate_proto::{ClusterId, MemberId};
use quorate_wal::Wal;
use serde::{Deserialize, Serialize};

use super::moves::copy_file;
use super::{DataDir, Facts, notes};
use crate::data_dir::bootstrap::{Error, disk_error};

/// Name in `member` of the last replaced database.
pub const REPLACED_FILE: &str = "quorate.db.replaced";
/// Name in `member` of the database that a shadow had before its last copy.
const PREVIOUS_COPY_FILE: &str = "quorate.db.previous";
/// Subdirectory of the log's directory with the last replaced log.
const REPLACED_DIR: &str = "replaced";
/// Extension of the mark, which lies beside the file or directory.
const MARK: &str = "history";

/// Policy for the files that a member replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldFiles {
    /// They stay until a person removes them.
    Kept,
    /// The cluster has all their data. They stay as evidence until the next such event, and the database only if there is room for two more.
    Evidence,
}

/// The file `member/rejoin.json`. It exists from before the removal of the old id until the new one has a log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// Cluster that may add this member although it does not list it, because the old id may be removed already.
    pub(crate) cluster_id: u64,
    /// Id that is removed.
    pub(crate) old_id: Option<u64>,
    /// Peer URLs of its voters. There are none if the files are only set aside, and the member goes on like an empty one.
    pub voters: Vec<Vec<String>>,
    /// True while the old files are moved away. What is left of them must not be opened.
    pub is_replaced: bool,
    /// True if somebody else has removed the old id.
    pub(crate) was_removed: bool,
}

impl Note {
    /// Creates the note of a member that is about to be replaced in a cluster whose voters have these peer URLs.
    #[must_use]
    pub fn new(cluster_id: ClusterId, old_id: Option<MemberId>, voters: Vec<Vec<String>>) -> Self {
        Self {
            cluster_id: cluster_id.0,
            old_id: old_id.map(|id| id.0),
            voters,
            ..Self::default()
        }
    }

    /// Removes the note, if there is one. If that fails, the next start does it.
    pub fn remove(disk: &dyn Disk, data_dir: &Path) {
        let _ = notes::remove(disk, data_dir, notes::REJOIN);
    }
}

impl DataDir {
    /// Stores the note of a rejoin durably.
    ///
    /// # Errors
    /// The directory is in use, or cannot be changed.
    pub fn note_rejoin(&mut self, note: &Note) -> Result<(), Error> {
        self.lock_for_change()?;
        notes::write(&*self.disk, self.path(), notes::REJOIN, note)
    }

    /// Moves the member's WAL and database aside, which leaves it without data. `old_files` says whether they must be
    /// kept, and `facts` describe the directory as it was when that was decided. Finishes an interrupted call if
    /// `facts` have its note.
    ///
    /// # Errors
    /// The directory is in use, or cannot be changed.
    ///
    /// # Durability
    /// All of it is durable when this returns. After a crash in it, the note says so.
    pub fn set_aside(&mut self, facts: &Facts, old_files: OldFiles) -> Result<(), Error> {
        let interrupted = facts.note.clone().filter(|note| note.is_replaced);
        self.move_aside(facts, interrupted.unwrap_or_default(), old_files)
    }

    /// Moves the WAL and the database away. Each step is durable before the next one begins. `note` records the
    /// progress, and is removed at the end unless it lists voters, which the rest of a rejoin needs.
    ///
    /// | step | a start after a crash in it |
    /// |---|---|
    /// | 1. free the destinations | finds the member's files intact, and decides again |
    /// | 2. set `is_replaced` in the note | does the same, or continues with step 3 |
    /// | 3. move the files | does not open the rest. It repeats this step and keeps all files, because the proof is gone |
    /// | 4. clear `is_replaced` | repeats step 3 without an effect, or finds an empty member |
    ///
    /// After step 2, the destinations hold a part of this member's files. So step 1 is repeated only to keep step 3 from overwriting one.
    fn move_aside(
        &mut self,
        facts: &Facts,
        mut note: Note,
        old_files: OldFiles,
    ) -> Result<(), Error> {
        self.lock_for_change()?;
        if !note.is_replaced {
            if self.may_have_files() {
                self.make_way(proof(facts, old_files))?;
            }
            note.is_replaced = true;
            self.note_rejoin(&note)?;
        } else if self.would_overwrite().unwrap_or(true) {
            self.make_way(None)?;
        }
        self.move_files(facts, old_files)?;
        note.is_replaced = false;
        match note.voters.is_empty() {
            true => notes::remove(&*self.disk, self.path(), notes::REJOIN),
            false => self.note_rejoin(&note),
        }
    }

    /// Returns false only if it is certain that there is neither a WAL nor a database.
    fn may_have_files(&self) -> bool {
        Wal::exists(&*self.disk, &self.options.wal_dir()).unwrap_or(true)
            || self.disk.exists(&backend_path(self.path())).unwrap_or(true)
    }

    /// Returns true if a file that is still to be moved has the name of a moved one. Somebody has then copied files here.
    fn would_overwrite(&self) -> io::Result<bool> {
        let disk = &*self.disk;
        let wal_dir = self.options.wal_dir();
        let segments = files_of_kind(disk, &wal_dir, "wal")?;
        let moved = files_of_kind(disk, &wal_dir.join(REPLACED_DIR), "wal")?;
        let database = disk.resolve(&backend_path(self.path()))?;
        let has_two_databases =
            disk.exists(&database)? && disk.exists(&self.replaced_database())?;
        Ok(has_two_databases || segments.iter().any(|name| moved.contains(name)))
    }

    /// Moves the WAL and the database, and removes the files that describe them. It can be repeated.
    fn move_files(&self, facts: &Facts, old_files: OldFiles) -> Result<(), Error> {
        let disk = &*self.disk;
        let path = self.path();
        let wal_dir = self.options.wal_dir();
        let snap_dir = self.snap_dir();
        move_log(disk, &wal_dir, proof(facts, old_files))
            .map_err(disk_error("move the WAL in", &wal_dir))?;
        self.move_database(facts, old_files)?;
        remove_snapshots(disk, &snap_dir).map_err(disk_error("empty", &snap_dir))?;
        unmark_new_history(disk, path).map_err(disk_error("write into", path))?;
        notes::remove(disk, path, notes::HISTORY)?;
        notes::remove(disk, path, notes::LOST)
    }

    /// Moves aside the files of a member whose old id is removed. Counts that as a rejoin at `unix_ms` toward the daily
    /// limit, unless somebody else has removed the id.
    ///
    /// # Errors
    /// The same as for [`Self::set_aside`].
    pub fn leave_old_id(
        &mut self,
        facts: &Facts,
        note: Note,
        old_files: OldFiles,
        unix_ms: u64,
    ) -> Result<(), Error> {
        // The member may have waited for a long time, and somebody may have put other files here. Those must be kept.
        let is_unchanged = self
            .read(false)
            .is_ok_and(|current| current.copy == facts.copy);
        let old_files = if is_unchanged {
            old_files
        } else {
            OldFiles::Kept
        };
        let old_id = note.old_id;
        let was_removed = note.was_removed;
        self.move_aside(facts, note, old_files)?;
        if !was_removed {
            let mut repairs = facts.repairs.clone();
            repairs.add_rejoin(old_id, unix_ms);
            self.note_repairs(&repairs);
        }
        Ok(())
    }

    /// Frees the destinations for the files that a repair replaces. With `copies_log`, also keeps a copy of the WAL,
    /// which may have entries that the cluster lacks.
    pub(crate) fn prepare_repair(
        &self,
        facts: &Facts,
        old_files: OldFiles,
        copies_log: bool,
    ) -> Result<(), Error> {
        self.make_way(proof(facts, old_files))?;
        let wal_dir = self.options.wal_dir();
        if copies_log && let Err(error) = copy_log(&*self.disk, &wal_dir) {
            // The original is still there.
            let _ = remove(&*self.disk, &wal_dir.join(REPLACED_DIR));
            return Err(disk_error("keep a copy of the WAL in", &wal_dir)(error));
        }
        Ok(())
    }

    /// Moves the database of a shadow away for a newer copy of the same history. It takes the place of the one before it.
    pub(crate) fn keep_previous_copy(&self) -> io::Result<()> {
        let old = self.disk.resolve(&backend_path(self.path()))?;
        if self.disk.exists(&old)? {
            cancel_replacement(&*self.disk, &old)?;
            self.rename_database(&old, PREVIOUS_COPY_FILE)?;
        }
        self.disk.sync_dir(&self.snap_dir())
    }

    /// Gives the database a name in `member`, or in its own directory if that is on another file system. Returns the new path.
    fn rename_database(&self, old: &Path, name: &str) -> io::Result<PathBuf> {
        let mut new = self.member_dir().join(name);
        match self.disk.rename(old, &new) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                new = self.snap_dir().join(name);
                self.disk.rename(old, &new)?;
            }
            renamed => renamed?,
        }
        self.disk.sync_dir(&new.with_file_name(""))?;
        Ok(new)
    }

    /// Returns the path of the last replaced database.
    pub(crate) fn replaced_database(&self) -> PathBuf {
        let on_own_volume = self.snap_dir().join(REPLACED_FILE);
        match self.disk.exists(&on_own_volume) {
            Ok(true) => on_own_volume,
            _ => self.member_dir().join(REPLACED_FILE),
        }
    }

    /// Frees the paths for the replaced WAL and database. Files from an earlier replacement are removed if the lineage
    /// in `proof` contains theirs, and are renamed otherwise.
    fn make_way(&self, proof: Option<&Lineage>) -> Result<(), Error> {
        let places = [
            self.options.wal_dir().join(REPLACED_DIR),
            self.member_dir().join(REPLACED_FILE),
            self.snap_dir().join(REPLACED_FILE),
        ];
        make_way(&*self.disk, &places, proof)
            .map_err(disk_error("keep the replaced files in", self.path()))
    }

    /// Renames the database to `REPLACED_FILE`, and stores its lineage next to it if the cluster has all its data.
    /// Removes it instead if it is only `OldFiles::Evidence`, and the disk lacks room for two more databases.
    pub(crate) fn move_database(&self, facts: &Facts, old_files: OldFiles) -> Result<(), Error> {
        let disk = &*self.disk;
        let old = backend_path(self.path());
        let rename_or_remove = || {
            let old = disk.resolve(&old)?;
            if !disk.exists(&old)? {
                return Ok(());
            }
            cancel_replacement(disk, &old)?;
            let file_bytes = disk.open(&old, OpenMode::Read).and_then(|file| file.len());
            let has_room = match disk.free_space(&self.snap_dir()) {
                Ok(Some(free)) => file_bytes.is_ok_and(|bytes| free.bytes / 2 >= bytes),
                Ok(None) | Err(_) => true,
            };
            if old_files == OldFiles::Evidence && !has_room {
                disk.remove_file(&old)?;
            } else {
                let new = self.rename_database(&old, REPLACED_FILE)?;
                mark(disk, &new, proof(facts, old_files))?;
            }
            disk.sync_dir(&self.snap_dir())
        };
        rename_or_remove().map_err(disk_error("move", &old))
    }
}

/// Returns the lineage of the files if the cluster is proven to have all their data.
fn proof(facts: &Facts, old_files: OldFiles) -> Option<&Lineage> {
    match old_files {
        OldFiles::Evidence => facts.copy.as_ref()?.whole.as_ref(),
        OldFiles::Kept => None,
    }
}

/// Stores the lineage of replaced files next to them, if the cluster is proven to have their data.
fn mark(disk: &dyn Disk, place: &Path, proof: Option<&Lineage>) -> io::Result<()> {
    let path = place.with_added_extension(MARK);
    let newest = proof.map(|lineage| lineage.newest(Thresholds::default().excerpt_branches));
    newest.map_or(Ok(()), |lineage| {
        notes::write_checked(disk, &path, &lineage)
    })
}

/// Frees the paths in `places`, which may hold files of an earlier replacement. Such files are removed if their marked
/// lineage is contained in `proof`. The others get the next free number as an extension, the same for all of them.
fn make_way(disk: &dyn Disk, places: &[PathBuf], proof: Option<&Lineage>) -> io::Result<()> {
    let mut kept = Vec::new();
    for place in places {
        let mark = place.with_added_extension(MARK);
        let parent = place.with_file_name("");
        let marked: Option<Lineage> = notes::read_checked(disk, &mark);
        // No mark may be left for the files that come next.
        if disk.exists(&mark)? {
            disk.remove_file(&mark)?;
            disk.sync_dir(&parent)?;
        }
        // The cluster that had them may be gone.
        if marked
            .zip(proof)
            .is_some_and(|(old, new)| old.relation_to(new) == Relation::Contained)
        {
            remove(disk, place)?;
            disk.sync_dir(&parent)?;
        } else if disk.exists(place)? {
            kept.push((place, parent));
        }
    }
    let numbered = |place: &Path, number: u64| place.with_added_extension(number.to_string());
    let is_taken = |number| -> io::Result<bool> {
        for place in places {
            if disk.exists(&numbered(place, number))? {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let mut number = 1;
    while is_taken(number)? {
        number += 1;
    }
    for (place, parent) in kept {
        disk.rename(place, &numbered(place, number))?;
        disk.sync_dir(&parent)?;
    }
    Ok(())
}

/// Removes a replaced database, or a directory of replaced segments.
fn remove(disk: &dyn Disk, place: &Path) -> io::Result<()> {
    if !disk.exists(place)? {
        return Ok(());
    }
    if place.ends_with(REPLACED_FILE) {
        return disk.remove_file(place);
    }
    for name in disk.read_dir(place)? {
        disk.remove_file(&place.join(name))?;
    }
    disk.remove_dir(place)
}

/// Moves the WAL segments to the subdirectory `REPLACED_DIR` durably, and marks it with the lineage in `proof`.
fn move_log(disk: &dyn Disk, wal_dir: &Path, proof: Option<&Lineage>) -> io::Result<()> {
    let segments = files_of_kind(disk, wal_dir, "wal")?;
    if segments.is_empty() {
        return Ok(());
    }
    let replaced = wal_dir.join(REPLACED_DIR);
    create_dir_durable(disk, &replaced)?;
    for name in segments {
        disk.rename(&wal_dir.join(&name), &replaced.join(&name))?;
    }
    disk.sync_dir(&replaced)?;
    disk.sync_dir(wal_dir)?;
    mark(disk, &replaced, proof)
}

/// Copies the WAL segments to the subdirectory `REPLACED_DIR` durably.
fn copy_log(disk: &dyn Disk, wal_dir: &Path) -> io::Result<()> {
    let replaced = wal_dir.join(REPLACED_DIR);
    create_dir_durable(disk, &replaced)?;
    for name in files_of_kind(disk, wal_dir, "wal")? {
        copy_file(disk, &wal_dir.join(&name), &replaced.join(&name))?;
    }
    disk.sync_dir(&replaced)
}

/// Removes the WAL snapshots, which belong to the old ID and hold no data. A start removes the temporary files that a
/// member leaves in `snap_dir`.
fn remove_snapshots(disk: &dyn Disk, snap_dir: &Path) -> io::Result<()> {
    create_dir_durable(disk, snap_dir)?;
    for name in files_of_kind(disk, snap_dir, "snap")? {
        disk.remove_file(&snap_dir.join(name))?;
    }
    disk.sync_dir(snap_dir)
}

/// Returns the names of the files in `dir` with this extension. A missing directory has none.
fn files_of_kind(disk: &dyn Disk, dir: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    if !disk.exists(dir)? {
        return Ok(Vec::new());
    }
    let names = disk.read_dir(dir)?.into_iter().map(PathBuf::from);
    Ok(names
        .filter(|name| name.extension().is_some_and(|found| found == extension))
        .collect())
}

#[cfg(test)]
mod tests;
