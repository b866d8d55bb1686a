//! Finds out whether a restart would still find the WAL and the database.
//!
//! Every second, the `disk-watch` thread compares the open WAL segment and database with their paths. After a loss the member is suspended:
//! it accepts no writes and does not vote, but keeps its files open (`core/src/parts/guard/suspension.rs`).
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::{MemberStatus, backend_path};
use quorate_disk::{Disk as _, PinnedDisk};
use quorate_etcd_data::{Directories, Format};

use crate::config::Config;
use crate::queue::{Event, Queue};
use crate::storage::wal_thread::WalWriter;

/// Longest wait for the writer of the WAL. The other checks must go on while its disk hangs.
const WRITER_WAIT: Duration = Duration::from_millis(100);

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

    /// Returns a description of the loss if a WAL segment or the database is open, but no longer at its path: it was
    /// deleted, moved or hidden by a mount. Returns `None` if all are in place.
    pub(crate) fn find_loss(&self) -> Option<String> {
        // Resolving recreates the database's symbolic link if only the link was deleted.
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

/// Tells the raft loop when files are lost, and when they are back.
pub(super) struct FileWatch {
    pub(super) paths: PathCheck,
    pub(super) wal: Arc<Mutex<WalWriter>>,
    pub(super) status: Arc<MemberStatus>,
    pub(super) queue: Queue,
    /// The missing segment that was reported last.
    pub(super) reported: Option<PathBuf>,
    /// True if the cluster had all data of the suspended member at the last check.
    pub(super) was_data_kept: bool,
}

impl FileWatch {
    /// Tells the Raft loop if the open files have been lost or found again. Otherwise looks for deleted WAL segments.
    pub(super) fn check(&mut self) {
        let is_data_kept = self.status.is_data_kept();
        if is_data_kept && !self.was_data_kept {
            tracing::warn!(
                "the cluster has all data of this member; put its files back, or stop and replace it"
            );
        }
        self.was_data_kept = is_data_kept;
        match (self.paths.find_loss(), self.status.suspension()) {
            (Some(cause), None) => self.queue.push(Event::FilesLost(cause)),
            (Some(_), Some(_)) => {}
            (None, Some(_)) => self.queue.push(Event::FilesFound),
            (None, None) => self.check_closed_segments(),
        }
    }

    /// Looks for a deleted WAL segment, and reports each one once. The raft loop treats it like a damaged one: it takes
    /// a snapshot, after which no restart needs the segment.
    fn check_closed_segments(&mut self) {
        let Some(missing) = self.find_missing_segment() else {
            return;
        };
        if self.reported.as_ref() != Some(&missing) {
            tracing::error!(
                path = %missing.display(),
                "a WAL segment was deleted; saving a Raft snapshot, so that a restart does not need it"
            );
            self.queue.push(Event::LogDamaged);
            self.reported = Some(missing);
        }
    }

    /// Returns the newest closed segment that is missing; `None` if there is none, or if the WAL's writer is busy.
    fn find_missing_segment(&self) -> Option<PathBuf> {
        let closed = || Some(self.wal.try_lock_for(WRITER_WAIT)?.closed_segments());
        let is_missing = |path: &PathBuf| matches!(self.paths.disk.exists(path), Ok(false));
        let missing = closed()?.into_iter().rfind(is_missing)?;
        // The WAL may have released it meanwhile.
        closed()?.contains(&missing).then_some(missing)
    }
}
