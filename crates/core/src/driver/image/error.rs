//! Errors of images and row snapshots.
use std::io;
use std::path::{Path, PathBuf};

/// Error of writing, reading or restoring a database snapshot.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImageError {
    /// The file is a database to which nothing was ever written.
    #[error("{0} is an empty database without tables, not a backup")]
    NoTables(PathBuf),
    /// A row is not valid for its bucket.
    #[error("snapshot is damaged: a row of bucket {bucket} is {what}")]
    Row {
        /// Name of the bucket.
        bucket: String,
        /// Description of the fault.
        what: &'static str,
    },
    /// A received row snapshot is damaged. Contains a description.
    #[error("received state is {0}")]
    State(&'static str),
    /// The image has a bucket that this version does not know.
    #[error(
        "snapshot contains unknown bucket {0:?}; it may be from a newer version or another product"
    )]
    UnknownBucket(String),
    /// A newer version wrote the image. Contains its storage version.
    #[error("snapshot has storage version {0}, which is newer than this release supports")]
    NewerStorage(String),
    /// The hash at the end of the image does not match.
    #[error("snapshot {0} is damaged: its sha256 does not match")]
    BrokenSeal(PathBuf),
    /// The image has no hash, but one is required.
    #[error("snapshot missing hash but --skip-hash-check=false")]
    NoSeal(PathBuf),
    /// The data directory is not empty.
    #[error("data-dir \"{0}\" not empty or could not be read")]
    NotEmpty(PathBuf),
    /// The directory of the log is not empty.
    #[error("wal-dir \"{0}\" exists")]
    WalDirExists(PathBuf),
    /// The name of the restored member is not in the initial cluster.
    #[error("couldn't find local name \"{0}\" in the initial cluster configuration")]
    UnknownMember(String),
    /// The bumped revision would be too large.
    #[error("the bumped revision would be too large")]
    RevisionOverflow,
    /// A directory or file cannot be used.
    #[error("cannot use {path}: {source}")]
    Io {
        /// Its path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The image file cannot be read or written.
    #[error("{0}")]
    Image(#[from] quorate_snap::Error),
    /// The database failed.
    #[error("{0}")]
    Backend(#[from] quorate_backend::Error),
    /// The log failed.
    #[error("{0}")]
    Wal(#[from] quorate_wal::Error),
}

/// Returns a function for `map_err` that adds `path` to an I/O error.
pub(super) fn io_error_at(path: &Path) -> impl FnOnce(io::Error) -> ImageError + use<> {
    let path = path.to_owned();
    |source| ImageError::Io { path, source }
}

impl ImageError {
    /// Returns true if the error comes from the database. A database that cannot be read stays unreadable until it is
    /// opened again.
    #[must_use]
    pub fn is_backend_error(&self) -> bool {
        matches!(self, Self::Backend(_))
    }

    /// Extracts the error of a [`BboltEncoder`](super::BboltEncoder) from the I/O error that its reader got.
    #[must_use]
    pub fn from_io_error(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}
