//! Fills the empty data directory of an initial member from a backup. Its files get their place only when they are complete.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{
    BACKEND_FILE, InitialMember, RestoreConfig, Sequential, backend_path, mark_new_history,
    restore_backup,
};
use quorate_disk::{Disk, create_dir_durable, remove_tree};

use crate::config::{InitialClusterConfig, url_texts};
use crate::data_dir::moves::move_file;
use crate::data_dir::{DEFAULT_WAL_DIR, DataDir, RESTORING_DIR, SNAP_DIR};
use crate::error::StartError;

/// Number by which the revision is raised above that of the backup, so that clients drop what they have cached.
pub(crate) const REVISION_BUMP: u64 = 1_000_000_000;

/// The restore of one member.
pub struct Restore {
    disk: Arc<dyn Disk>,
    /// Directory of its temporary files.
    pub(crate) temp: PathBuf,
    /// Settings of the new member and its cluster, without a backup.
    pub(crate) member: RestoreConfig,
    data_dir: PathBuf,
}

impl Restore {
    /// Prepares the restore of the initial member `name` into a temporary directory inside `dir`.
    pub(crate) fn new(dir: &DataDir, name: &str, initial: &InitialClusterConfig) -> Self {
        let temp = dir.path().join(RESTORING_DIR);
        let members = initial.members.iter().map(|(name, urls)| InitialMember {
            name: name.clone(),
            peer_urls: url_texts(urls),
        });
        let wal_dir = dir.options().wal_dir();
        let has_separate_wal_dir = wal_dir != dir.path().join(DEFAULT_WAL_DIR);
        let member = RestoreConfig {
            data_dir: temp.join("data"),
            wal_dir: has_separate_wal_dir.then_some(wal_dir),
            name: name.to_owned(),
            log: dir.options().wal.clone(),
            members: members.collect(),
            token: initial.token.clone(),
            ..RestoreConfig::default()
        };
        Self {
            temp,
            member,
            data_dir: dir.path().to_owned(),
            disk: dir.disk().clone(),
        }
    }

    /// Restores a snapshot file.
    ///
    /// # Errors
    /// The file is no valid snapshot, or the directory cannot be changed.
    pub fn of_file(&self, file: &Path) -> Result<(), StartError> {
        tracing::warn!(
            path = %file.display(),
            "restoring --initial-snapshot; remove the flag once the cluster is serving, or it will roll back to that file if all \
             members lose their data"
        );
        self.run(Some(REVISION_BUMP), || Ok(file.to_owned()))
    }

    /// Restores the snapshot file whose path `prepare` returns; `prepare` may write that file into [`Self::temp`]. The
    /// files are built there too, and then moved into place. `bump_revision` is the number by which to raise the
    /// revision, if any.
    pub(crate) fn run(
        &self,
        bump_revision: Option<u64>,
        prepare: impl FnOnce() -> Result<PathBuf, StartError>,
    ) -> Result<(), StartError> {
        self.remove_leftovers();
        create_dir_durable(&*self.disk, &self.temp).map_err(|error| self.failure(&error))?;
        let restored = prepare().and_then(|backup| {
            let member = RestoreConfig {
                backup,
                bump_revision,
                ..self.member.clone()
            };
            let restored = restore_backup(&self.disk, &member, &mut Sequential);
            restored.map_err(|error| self.failure(&error))
        });
        if restored.is_err() {
            let _ = remove_tree(&*self.disk, &self.temp);
        }
        let restored = restored?;
        tracing::info!(revision = restored.revision, "restored the backup");
        self.finish()
    }

    /// Makes the last step, also after a crash has interrupted it.
    pub(crate) fn finish(&self) -> Result<(), StartError> {
        self.move_into_place().map_err(|error| self.failure(&error))
    }

    /// Removes the files of a restore that a crash has interrupted: the temporary directory, and the `.tmp` files in a
    /// separate WAL directory.
    fn remove_leftovers(&self) {
        let _ = remove_tree(&*self.disk, &self.temp);
        let Some(wal_dir) = &self.member.wal_dir else {
            return;
        };
        let names = self.disk.read_dir(wal_dir).unwrap_or_default();
        for path in names.iter().map(|name| wal_dir.join(name)) {
            if path.extension().is_some_and(|extension| extension == "tmp") {
                let _ = self.disk.remove_file(&path);
            }
        }
    }

    /// Moves the restored files into the data directory, marks it as the start of a new history, and removes the
    /// temporary directory. The database moves last, so a start after a crash before that finds the restore unfinished.
    /// Files are moved one by one, because the target directories may be mount points.
    fn move_into_place(&self) -> io::Result<()> {
        let restored = self.temp.join("data");
        for dir in [SNAP_DIR, DEFAULT_WAL_DIR] {
            if self.disk.exists(&restored.join(dir))? {
                self.move_files(&restored.join(dir), &self.data_dir.join(dir))?;
            }
        }
        mark_new_history(&*self.disk, &self.data_dir)?;
        let database = self.disk.resolve(&backend_path(&self.data_dir))?;
        move_file(&*self.disk, &backend_path(&restored), &database)?;
        remove_tree(&*self.disk, &self.temp)?;
        self.disk.sync_dir(&self.data_dir)
    }

    /// Moves all files of a directory, except for the database.
    fn move_files(&self, from: &Path, to: &Path) -> io::Result<()> {
        create_dir_durable(&*self.disk, to)?;
        for name in self.disk.read_dir(from)? {
            if name != BACKEND_FILE {
                move_file(&*self.disk, &from.join(&name), &to.join(&name))?;
            }
        }
        Ok(())
    }

    fn failure(&self, error: &dyn std::error::Error) -> StartError {
        let dir = self.data_dir.display();
        StartError::Refused(format!("cannot restore the backup into {dir}: {error}"))
    }
}
