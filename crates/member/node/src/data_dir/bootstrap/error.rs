//! Errors of opening a data directory.
use std::fmt;
use std::path::{Path, PathBuf};

use quorate_core::ImageError;
use quorate_etcd_data::remedy;

use crate::data_dir::recovery;

/// Error of opening a data directory. Nothing in the directory was changed, unless the variant says so.
#[derive(Debug)]
pub enum Error {
    /// A call to the operating system failed.
    Disk {
        /// Failed action, such as "open".
        action: &'static str,
        /// File or directory.
        path: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
    /// Another process uses the directory.
    InUse(PathBuf),
    /// The directory belongs to etcd. [`quorate_etcd_data::take_over()`] converts it.
    Etcd(PathBuf),
    /// The directory of etcd cannot be taken over.
    TakeOver(quorate_etcd_data::Error),
    /// The directory has no data, and no initial cluster was given.
    NothingToStart,
    /// There is a database but no log: acknowledged writes may be missing.
    LogMissing {
        /// Directory that should contain the log.
        wal_dir: PathBuf,
        /// Last index that the database has applied.
        applied: u64,
    },
    /// The database is ahead of the log: acknowledged writes may be missing.
    LogTooShort {
        /// Last index of the log.
        last: u64,
        /// Last index that the database has applied.
        applied: u64,
    },
    /// The log begins after the last entry of the database: the database is an older copy.
    BackendTooOld {
        /// Last index that the database has applied.
        applied: u64,
        /// Index after which the log begins.
        first: u64,
    },
    /// The log in this directory has the ids of the database, and another history.
    LogOfOtherHistory(PathBuf),
    /// Error of the log.
    Wal(quorate_wal::Error),
    /// Error of the database.
    Backend(quorate_backend::Error),
    /// Error of the snapshot files.
    Snap(quorate_snap::Error),
    /// The state in the database cannot be restored.
    Recovery(recovery::Error),
    /// The received snapshot cannot be installed.
    Install(ImageError),
    /// The stored configuration of the cluster is damaged.
    ConfState,
    /// The member cannot continue alone, because it was removed from its cluster.
    Removed,
}

impl Error {
    /// Returns the kind of the I/O error that has caused it, if there is one.
    pub(crate) fn io_kind(&self) -> Option<std::io::ErrorKind> {
        let mut causes =
            std::iter::successors(std::error::Error::source(self), |error| error.source());
        causes.find_map(|error| error.downcast_ref().map(std::io::Error::kind))
    }

    /// Returns true if the log is missing, damaged or too old, so that the member cannot go on under its id.
    #[must_use]
    pub fn is_of_log(&self) -> bool {
        use quorate_wal::Error::{Corrupt, MissingEntries, MissingSegment, NotALog};
        matches!(
            self,
            Self::LogMissing { .. }
                | Self::LogTooShort { .. }
                | Self::Wal(
                    Corrupt(_) | MissingEntries { .. } | MissingSegment { .. } | NotALog { .. }
                )
        )
    }

    /// Returns true if another process holds a file in the directory, but not the lock of the directory. That process
    /// is about to exit, or it is etcd, or it uses the same log with another data directory.
    pub(crate) fn is_file_in_use(&self) -> bool {
        matches!(
            self,
            Self::Wal(quorate_wal::Error::InUse { .. })
                | Self::Backend(quorate_backend::Error::Locked { .. })
                | Self::TakeOver(quorate_etcd_data::Error::InUse(_))
        )
    }
}

/// Returns a function that adds the action and the path to an error of the system.
pub(crate) fn disk_error<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(std::io::Error) -> Error + 'a {
    move |source| Error::Disk {
        action,
        path: path.to_owned(),
        source,
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk {
                action,
                path,
                source,
            } => write!(f, "cannot {action} {}: {source}", path.display()),
            Self::LogOfOtherHistory(wal_dir) => write!(
                f,
                "the WAL in {} has a different lineage than the database; point --wal-dir at the WAL that belongs to this database",
                wal_dir.display()
            ),
            Self::InUse(path) => write!(
                f,
                "data directory {} is in use by another process, or by another member in this one",
                path.display()
            ),
            Self::Etcd(path) => write!(
                f,
                "data directory {} belongs to etcd, and must be converted before it is opened",
                path.display()
            ),
            Self::TakeOver(e) => e.fmt(f),
            Self::NothingToStart => f.write_str("there is no data and no initial cluster"),
            Self::LogMissing { wal_dir, applied } => write!(
                f,
                "no write-ahead log in {}, but the database holds entries up to {applied}; {}",
                wal_dir.display(),
                remedy::LOST_LOG
            ),
            Self::LogTooShort { last, applied } => {
                write!(
                    f,
                    "the write-ahead log ends at {last}, but the database holds entries up to {applied}; {}",
                    remedy::DAMAGED_LOG
                )
            }
            Self::BackendTooOld { applied, first } => {
                write!(
                    f,
                    "failed to find database snapshot file (snap: snapshot file doesn't exist): the database ends at \
                     {applied}, but the write-ahead log begins after {first}; {}",
                    remedy::LOST_DATA
                )
            }
            Self::Wal(e) => remedy::write_log_error(f, e),
            Self::Backend(e) => e.fmt(f),
            Self::Snap(e) => e.fmt(f),
            Self::Recovery(e) => e.fmt(f),
            Self::Install(e) => write!(f, "cannot install a snapshot from the leader: {e}"),
            Self::ConfState => f.write_str("the stored cluster configuration is damaged; replace this member"),
            Self::Removed => f.write_str(
                "a member that was removed from its cluster cannot force a new cluster; restore a backup instead",
            ),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(match self {
            Self::Disk { source, .. } => source,
            Self::TakeOver(error) => error,
            Self::Wal(error) => error,
            Self::Backend(error) => error,
            Self::Snap(error) => error,
            Self::Recovery(error) => error,
            Self::Install(error) => error,
            _ => return None,
        })
    }
}
