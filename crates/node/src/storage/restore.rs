//! Fills the empty data directory of an initial member from a backup. Its files get their place only when they are complete.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use quorate_core::{InitialMember, RestoreConfig, restore_backup};
use quorate_disk::{Disk, RealDisk, create_dir_durable};

use crate::config::{Config, InitialClusterConfig, url_texts};
use crate::data_dir::RESTORING_DIR;
use crate::error::StartError;

/// Number by which the revision is raised above that of the backup, so that clients drop what they have cached.
pub(crate) const REVISION_BUMP: u64 = 1_000_000_000;

/// The restore of one member.
pub(crate) struct Restore {
    /// Directory of its temporary files.
    pub(crate) temp: PathBuf,
    /// Settings of the new member and its cluster, without a backup.
    pub(crate) member: RestoreConfig,
    data_dir: PathBuf,
}

impl Restore {
    pub(crate) fn new(config: &Config, initial: &InitialClusterConfig) -> Self {
        let temp = config.data_dir.join(RESTORING_DIR);
        let members = initial.members.iter().map(|(name, urls)| InitialMember {
            name: name.clone(),
            peer_urls: url_texts(urls),
        });
        let member = RestoreConfig {
            data_dir: temp.join("data"),
            wal_dir: Some(config.wal_dir())
                .filter(|dir| *dir != config.data_dir.join("member/wal")),
            name: config.name.clone(),
            members: members.collect(),
            token: initial.token.clone(),
            ..RestoreConfig::default()
        };
        Self {
            temp,
            member,
            data_dir: config.data_dir.clone(),
        }
    }

    /// Restores a snapshot file.
    pub(crate) fn of_file(&self, file: &Path) -> Result<(), StartError> {
        tracing::warn!(
            path = %file.display(),
            "restoring --initial-snapshot; remove the flag when the cluster serves, or it goes back to that file if all members are empty again"
        );
        self.run(Some(REVISION_BUMP), || Ok(file.to_owned()))
    }

    /// Restores the snapshot file whose path `prepare` returns. That may write it into [`Self::temp`].
    pub(crate) fn run(
        &self,
        bump_revision: Option<u64>,
        prepare: impl FnOnce() -> Result<PathBuf, StartError>,
    ) -> Result<(), StartError> {
        self.remove_leftovers();
        create_dir_durable(&RealDisk, &self.temp).map_err(|error| self.failure(&error))?;
        let restored = prepare().and_then(|backup| {
            let member = RestoreConfig {
                backup,
                bump_revision,
                ..self.member.clone()
            };
            let restored = restore_backup(&(Arc::new(RealDisk) as Arc<dyn Disk>), &member);
            restored.map_err(|error| self.failure(&error))
        });
        let restored = restored.inspect_err(|_| drop(fs::remove_dir_all(&self.temp)))?;
        tracing::info!(revision = restored.revision, "restored the backup");
        self.finish()
    }

    /// Makes the last step, also after a crash has interrupted it.
    pub(crate) fn finish(&self) -> Result<(), StartError> {
        self.move_into_place().map_err(|error| self.failure(&error))
    }

    /// Removes the temporary files of a restore that a crash has ended.
    fn remove_leftovers(&self) {
        let _ = fs::remove_dir_all(&self.temp);
        let files = self.member.wal_dir.iter().flat_map(fs::read_dir).flatten();
        for path in files.flatten().map(|file| file.path()) {
            if path.extension().is_some_and(|extension| extension == "tmp") {
                let _ = fs::remove_file(path);
            }
        }
    }

    fn move_into_place(&self) -> io::Result<()> {
        let member = self.data_dir.join("member");
        // A start that has failed may have left these, without any data.
        let _ = fs::remove_file(member.join("lock"));
        let link = quorate_core::backend_path(&self.data_dir);
        if link.is_symlink() && !link.try_exists()? {
            fs::remove_file(link)?;
        }
        for dir in ["snap", "wal"] {
            let _ = fs::remove_dir(member.join(dir));
        }
        RealDisk.rename(&self.temp.join("data/member"), &member)?;
        RealDisk.sync_dir(&self.data_dir)?;
        fs::remove_dir_all(&self.temp)
    }

    fn failure(&self, error: &dyn std::error::Error) -> StartError {
        let dir = self.data_dir.display();
        StartError::Refused(format!("cannot restore the backup into {dir}: {error}"))
    }
}
