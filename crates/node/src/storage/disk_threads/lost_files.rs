//! Finds out whether a restart would still find the open WAL and database.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::backend_path;
use quorate_disk::{Disk as _, PinnedDisk};
use quorate_etcd_data::{Directories, Format};

use crate::config::Config;

/// Compares the open files of a member with their paths.
#[derive(Clone, Debug)]
pub(crate) struct PathCheck {
    disk: Arc<PinnedDisk>,
    wal_dir: PathBuf,
    /// The link through which the database is opened.
    link: PathBuf,
    /// The file to which that link leads. A start finds the database under either name.
    database: PathBuf,
}

impl PathCheck {
    pub(crate) fn new(config: &Config, disk: Arc<PinnedDisk>) -> Self {
        Self {
            disk,
            wal_dir: config.wal_dir(),
            link: backend_path(&config.data_dir),
            database: Directories::new(&config.data_dir, None).database(Format::Etcd),
        }
    }

    /// Describes the loss, if a path no longer leads to an open file.
    pub(crate) fn find_loss(&self) -> Option<String> {
        // This creates the link again if only that was deleted.
        let _ = self.disk.resolve(&self.link);
        let path = self.disk.find_lost_file(|path| self.paths_of(path))?;
        Some(format!(
            "{} no longer leads to the file that this member has open",
            path.display()
        ))
    }

    /// Returns the paths at which a start looks for a file; none if it does not need the file.
    fn paths_of(&self, file: &Path) -> Vec<PathBuf> {
        let is_segment = file.parent() == Some(&self.wal_dir)
            && file.extension().is_some_and(|extension| extension == "wal");
        if is_segment {
            vec![file.to_owned()]
        } else if file == self.link || file == self.database {
            vec![self.link.clone(), self.database.clone()]
        } else {
            Vec::new()
        }
    }
}
