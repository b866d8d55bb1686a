//! Errors of converting and inspecting a data directory.
use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_core::{ImageError, humanized};
use quorate_wal::Identity;

use crate::{Format, remedy};

/// Error of converting or inspecting a data directory. The directory is unchanged, except that [`Error::Io`] may leave a
/// committed conversion, which the next call completes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process holds the lock of this file.
    #[error("{0} is locked by another process; stop the member first")]
    InUse(PathBuf),
    /// A file system has too little space for the new files.
    #[error(
        "not enough space in {dir}: the new files need {needed_bytes} bytes ({}), and {free_bytes} bytes ({}) are free",
        humanized(*.needed_bytes), humanized(*.free_bytes)
    )]
    NoSpace {
        /// Directory on that file system.
        dir: PathBuf,
        /// Estimated size of the new files.
        needed_bytes: u64,
        /// Free space.
        free_bytes: u64,
    },
    /// The v2 store has keys, which Quorate does not serve.
    #[error(
        "detected disallowed custom content in v2store: {count} keys of the v2 API would be lost; copy them to a new cluster \
         with `quoratectl v2 import` (a single member may keep them with --enable-v2; --drop-v2-keys discards them)"
    )]
    V2Keys {
        /// Number of keys.
        count: u64,
    },
    /// The member would not work after the conversion, for this reason.
    #[error("{0}; the data directory is unchanged, and etcd can start on it")]
    Refused(String),
    /// A newer etcd wrote the directory.
    #[error(
        "{path} has version {version}, which is newer than the one that this member reports; set --reported-version=3.8 (this \
         prevents rolling back to 3.7; a later version must first be downgraded with etcd)"
    )]
    NewerVersion {
        /// File with the version.
        path: PathBuf,
        /// Storage or cluster version.
        version: String,
    },
    /// The directory has no member of the format that is to be converted.
    #[error("{dir} contains no {format} member")]
    NoMember {
        /// The data directory.
        dir: PathBuf,
        /// Expected format.
        format: Format,
    },
    /// The directory has a database with data in each format.
    #[error(
        "there are two databases, {etcd} (etcd) and {quorate} (Quorate); move away the one that does not belong to the WAL"
    )]
    BothFormats {
        /// Database of etcd.
        etcd: PathBuf,
        /// Database of Quorate.
        quorate: PathBuf,
    },
    /// `db` and `quorate.db` in this directory belong to different members or lineages.
    #[error(
        "there are two databases in {0}, db and quorate.db; move away the one that does not belong to the WAL"
    )]
    TwoDatabases(PathBuf),
    /// A database of etcd has replaced the one that belongs to Quorate's log.
    #[error(
        "{0} is a snapshot or database of etcd, but the WAL is Quorate's; to use that file, restore it into a new directory with \
         `quoratectl snapshot restore`"
    )]
    Overwritten(PathBuf),
    /// This segment of Quorate lies among the files of etcd.
    #[error(
        "{0} is Quorate's, but the other files are etcd's; if a restored directory was copied over this one, move it aside \
         and restore into an empty directory"
    )]
    MixedFormats(PathBuf),
    /// A conversion of this data directory is running or was interrupted.
    #[error("the conversion of {0} is not complete; start Quorate on this directory to finish it")]
    Converting(PathBuf),
    /// Only the program that wrote the directory can recover it.
    #[error("{why}; start {format} on this directory, let it catch up, and stop it again")]
    StartFirst {
        /// Program that wrote the directory.
        format: Format,
        /// Description of the state.
        why: String,
    },
    /// There is data but no log: acknowledged writes may be missing.
    #[error(
        "no write-ahead log in {wal_dir}, but {snap_dir} holds data; {}",
        remedy::LOST_LOG
    )]
    LogMissing {
        /// Directory that should contain the log.
        wal_dir: PathBuf,
        /// Directory of the database.
        snap_dir: PathBuf,
    },
    /// The log lacks entries.
    #[error(
        "the write-ahead log in {wal_dir} lacks the entries {first_index} to {last_index}; {}",
        remedy::LOST_DATA
    )]
    MissingEntries {
        /// Directory of the log.
        wal_dir: PathBuf,
        /// First missing index.
        first_index: u64,
        /// Last missing index.
        last_index: u64,
    },
    /// The database is older than the log, and the received database that would replace it is missing or too old.
    #[error(
        "failed to find database snapshot file {path}: the database ends at {applied_index}, but the write-ahead log \
         begins after {snapshot_index}; {}",
        remedy::LOST_DATA
    )]
    MissingSnapshot {
        /// Expected file.
        path: PathBuf,
        /// Consistent index of the database.
        applied_index: u64,
        /// Index after which the log begins.
        snapshot_index: u64,
    },
    /// The database belongs to another cluster than the log.
    #[error("{path} belongs to another cluster than the write-ahead log of {identity}")]
    ForeignDatabase {
        /// The database.
        path: PathBuf,
        /// Owner of the log.
        identity: Identity,
    },
    /// The database was restored, and the log in this directory is from before that.
    #[error(
        "the WAL in {0} has a different lineage than the database, which was restored; move that WAL aside"
    )]
    LogPrecedesRestore(PathBuf),
    /// A file is damaged.
    #[error("{path} is corrupt at byte {offset}: {what}; {}", remedy::LOST_DATA)]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Position of the damage in bytes.
        offset: u64,
        /// Description of the damage.
        what: String,
    },
    /// A database cannot be read or written.
    #[error(fmt = write_database_error)]
    Database {
        /// The database.
        path: PathBuf,
        /// The reason.
        source: Box<ImageError>,
    },
    /// A salvage would make this member differ from the other members of its cluster.
    #[error(
        "the cluster has other members, which still have the lost keys; replace this member instead (use --force and then \
         --survivor only if those members are permanently lost)"
    )]
    NotAlone,
    /// The damage is in a part of the database without which it is of no use.
    #[error("{}; only keys and values can be salvaged: {}", without_advice(.0), remedy::LOST_DATA)]
    NotSalvageable(Box<quorate_backend::Error>),
    /// Quorate's log cannot be read or written.
    #[error(fmt = write_log_error)]
    Wal(#[source] quorate_wal::Error),
    /// A call to the operating system failed.
    #[error("cannot {action} {path}: {source}")]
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

/// Writes the message of `Error::Database`, naming the path only once.
fn write_database_error(
    path: &Path,
    source: &ImageError,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    match source {
        // The texts of these errors contain the path already.
        ImageError::Image(_) | ImageError::Backend(_) => write!(f, "{source}"),
        _ => write!(f, "cannot use {}: {source}", path.display()),
    }
}

fn write_log_error(error: &quorate_wal::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    remedy::write_log_error(f, error)
}

/// Returns the text of an error without its advice, which would lead back to the salvage.
fn without_advice(error: &quorate_backend::Error) -> String {
    let text = error.to_string();
    let found = text.split_once("; ").map_or(&text[..], |(found, _)| found);
    found.to_owned()
}
