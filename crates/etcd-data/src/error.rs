//! Errors of converting and inspecting a data directory.
use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_core::{ImageError, humanized};
use quorate_wal::Identity;

use crate::{Format, remedy};

/// Error of converting or inspecting a data directory. The directory is unchanged, except that [`Error::Io`] may leave a
/// committed conversion, which the next call completes.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// Another process holds the lock of this file.
    InUse(PathBuf),
    /// A file system has too little space for the new files.
    NoSpace {
        /// Directory on that file system.
        dir: PathBuf,
        /// Estimated size of the new files.
        needed_bytes: u64,
        /// Free space.
        free_bytes: u64,
    },
    /// The v2 store has keys, which Quorate does not serve.
    V2Keys {
        /// Number of keys.
        count: u64,
    },
    /// The member would not work after the conversion, for this reason.
    Refused(String),
    /// A newer etcd wrote the directory.
    NewerVersion {
        /// File with the version.
        path: PathBuf,
        /// Storage or cluster version.
        version: String,
    },
    /// The directory has no member of the format that is to be converted.
    NoMember {
        /// The data directory.
        dir: PathBuf,
        /// Expected format.
        format: Format,
    },
    /// The directory has a database with data in each format.
    BothFormats {
        /// Database of etcd.
        etcd: PathBuf,
        /// Database of Quorate.
        quorate: PathBuf,
    },
    /// A conversion of this data directory is running or was interrupted.
    Converting(PathBuf),
    /// Only the program that wrote the directory can recover it.
    StartFirst {
        /// Program that wrote the directory.
        format: Format,
        /// Description of the state.
        why: String,
    },
    /// There is data but no log: acknowledged writes may be missing.
    LogMissing {
        /// Directory that should contain the log.
        wal_dir: PathBuf,
        /// Directory of the database.
        snap_dir: PathBuf,
    },
    /// The log lacks entries.
    MissingEntries {
        /// Directory of the log.
        wal_dir: PathBuf,
        /// First missing index.
        first_index: u64,
        /// Last missing index.
        last_index: u64,
    },
    /// The database is older than the log, and the received database that would replace it is missing or too old.
    MissingSnapshot {
        /// Expected file.
        path: PathBuf,
        /// Consistent index of the database.
        applied_index: u64,
        /// Index after which the log begins.
        snapshot_index: u64,
    },
    /// The database belongs to another cluster than the log.
    ForeignDatabase {
        /// The database.
        path: PathBuf,
        /// Owner of the log.
        identity: Identity,
    },
    /// A file is damaged.
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Position of the damage in bytes.
        offset: u64,
        /// Description of the damage.
        what: String,
    },
    /// A database cannot be read or written.
    Database {
        /// The database.
        path: PathBuf,
        /// The reason.
        source: Box<ImageError>,
    },
    /// A salvage would make this member differ from the other members of its cluster.
    NotAlone,
    /// The damage is in a part of the database without which it is of no use.
    NotSalvageable(Box<quorate_backend::Error>),
    /// Quorate's log cannot be read or written.
    Wal(quorate_wal::Error),
    /// A call to the operating system failed.
    Io {
        /// Failed action, such as "open".
        action: &'static str,
        /// File or directory.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
}

/// Returns a function that adds the action and the path to an error of the system.
pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

/// Returns a function that adds the path to an error of a database.
pub(crate) fn database_error<E: Into<ImageError>>(path: &Path) -> impl FnOnce(E) -> Error {
    move |source| Error::Database {
        path: path.to_owned(),
        source: Box::new(source.into()),
    }
}

pub(crate) fn corrupt(path: &Path, offset: usize, what: impl Into<String>) -> Error {
    Error::Corrupt {
        path: path.to_owned(),
        offset: offset as u64,
        what: what.into(),
    }
}

impl fmt::Display for Error {
    #[expect(clippy::too_many_lines, reason = "one text for each variant")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InUse(path) => write!(
                f,
                "{} is locked by another process; stop the member first",
                path.display()
            ),
            Self::NoSpace {
                dir,
                needed_bytes,
                free_bytes,
            } => write!(
                f,
                "not enough space in {}: the new files need {needed_bytes} bytes ({}), and {free_bytes} bytes ({}) are free",
                dir.display(),
                humanized(*needed_bytes),
                humanized(*free_bytes)
            ),
            Self::V2Keys { count } => write!(
                f,
                "detected disallowed custom content in v2store: {count} keys of the v2 API would be lost; the only member \
                 of a cluster keeps them with --enable-v2, if it has no alarm and no v3 keys below --v2-prefix; otherwise \
                 copy them with `quoratectl v2 import`, or give them up with --drop-v2-keys"
            ),
            Self::Refused(reason) => write!(
                f,
                "{reason}; the data directory is unchanged, and etcd can start on it"
            ),
            Self::NewerVersion { path, version } => write!(
                f,
                "{} has version {version}, which is newer than 3.7; downgrade the cluster with etcd first",
                path.display()
            ),
            Self::NoMember { dir, format } => {
                write!(f, "{} holds no member of {format}", dir.display())
            }
            Self::BothFormats { etcd, quorate } => write!(
                f,
                "there are two databases, {} of etcd and {} of Quorate; remove the one that does not belong to the log",
                etcd.display(),
                quorate.display()
            ),
            Self::Converting(dir) => write!(
                f,
                "the conversion of {} is not complete; start the server, or run `quoratectl data to-etcd`",
                dir.display()
            ),
            Self::StartFirst { format, why } => write!(
                f,
                "{why}; start {format} on this directory, let it catch up, and stop it again"
            ),
            Self::LogMissing { wal_dir, snap_dir } => write!(
                f,
                "no write-ahead log in {}, but {} holds data; {}",
                wal_dir.display(),
                snap_dir.display(),
                remedy::LOST_LOG
            ),
            Self::MissingEntries {
                wal_dir,
                first_index,
                last_index,
            } => write!(
                f,
                "the write-ahead log in {} lacks the entries {first_index} to {last_index}; {}",
                wal_dir.display(),
                remedy::LOST_DATA
            ),
            Self::MissingSnapshot {
                path,
                applied_index,
                snapshot_index,
            } => write!(
                f,
                "failed to find database snapshot file {}: the database ends at {applied_index}, but the write-ahead log \
                 begins after {snapshot_index}; {}",
                path.display(),
                remedy::LOST_DATA
            ),
            Self::ForeignDatabase { path, identity } => write!(
                f,
                "{} belongs to another cluster than the write-ahead log of {identity}",
                path.display()
            ),
            Self::Corrupt { path, offset, what } => {
                write!(f, "{} is corrupt at byte {offset}: {what}; {}", path.display(), remedy::LOST_DATA)
            }
            Self::Database { path, source } => match **source {
                // The texts of these errors contain the path already.
                ImageError::Image(_) | ImageError::Backend(_) => source.fmt(f),
                _ => write!(f, "cannot use {}: {source}", path.display()),
            },
            Self::NotAlone => f.write_str(
                "the cluster has other members, which have the lost keys: replace this member instead; if they are lost for \
                 good, add --force, and start it with --force-new-cluster",
            ),
            Self::NotSalvageable(error) => {
                // The advice of such an error leads back here.
                let text = error.to_string();
                let found = text.split_once("; ").map_or(&text[..], |(found, _)| found);
                write!(f, "{found}; only keys and values can be salvaged: {}", remedy::LOST_DATA)
            }
            Self::Wal(error) => remedy::write_log_error(f, error),
            Self::Io {
                action,
                path,
                source,
            } => write!(f, "cannot {action} {}: {source}", path.display()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Database { source, .. } => Some(source),
            Self::Wal(source) => Some(source),
            Self::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}
