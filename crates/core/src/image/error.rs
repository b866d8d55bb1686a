//! Errors of images and row snapshots.
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// Error of writing, reading or restoring a database snapshot.
#[derive(Debug)]
#[non_exhaustive]
pub enum ImageError {
    /// A row is not valid for its bucket.
    Row {
        /// Name of the bucket.
        bucket: String,
        /// Description of the fault.
        what: &'static str,
    },
    /// A received row snapshot is damaged. Contains a description.
    State(&'static str),
    /// The image has a bucket that this version does not know.
    UnknownBucket(String),
    /// A newer version wrote the image. Contains its storage version.
    NewerStorage(String),
    /// The hash at the end of the image does not match.
    BrokenSeal(PathBuf),
    /// The image has no hash, but one is required.
    NoSeal(PathBuf),
    /// The data directory is not empty.
    NotEmpty(PathBuf),
    /// The directory of the log is not empty.
    WalDirExists(PathBuf),
    /// The name of the restored member is not in the initial cluster.
    UnknownMember(String),
    /// The bumped revision would be too large.
    RevisionOverflow,
    /// A directory or file cannot be used.
    Io {
        /// Its path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The image file cannot be read or written.
    Image(quorate_snap::Error),
    /// The database failed.
    Backend(quorate_backend::Error),
    /// The log failed.
    Wal(quorate_wal::Error),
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

impl fmt::Display for ImageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Row { bucket, what } => {
                write!(f, "snapshot is damaged: a row of bucket {bucket} is {what}")
            }
            Self::State(what) => write!(f, "received state is {what}"),
            Self::UnknownBucket(name) => write!(
                f,
                "snapshot is foreign or newer: bucket {name:?} is not known"
            ),
            Self::NewerStorage(version) => {
                write!(f, "snapshot has storage version {version}, which is newer")
            }
            Self::BrokenSeal(path) => write!(
                f,
                "snapshot {} is damaged: its sha256 does not match",
                path.display()
            ),
            Self::NoSeal(_) => f.write_str("snapshot missing hash but --skip-hash-check=false"),
            Self::NotEmpty(path) => write!(
                f,
                "data-dir \"{}\" not empty or could not be read",
                path.display()
            ),
            Self::WalDirExists(path) => write!(f, "wal-dir \"{}\" exists", path.display()),
            Self::UnknownMember(name) => write!(
                f,
                "couldn't find local name \"{name}\" in the initial cluster configuration"
            ),
            Self::RevisionOverflow => f.write_str("revision is too large to be bumped so far"),
            Self::Io { path, source } => write!(f, "cannot use {}: {source}", path.display()),
            Self::Image(e) => e.fmt(f),
            Self::Backend(e) => e.fmt(f),
            Self::Wal(e) => e.fmt(f),
        }
    }
}

impl std::error::Error for ImageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            Self::Image(e) => Some(e),
            Self::Backend(e) => Some(e),
            Self::Wal(e) => Some(e),
            _ => None,
        }
    }
}

impl From<quorate_snap::Error> for ImageError {
    fn from(e: quorate_snap::Error) -> Self {
        Self::Image(e)
    }
}

impl From<quorate_backend::Error> for ImageError {
    fn from(e: quorate_backend::Error) -> Self {
        Self::Backend(e)
    }
}

impl From<quorate_wal::Error> for ImageError {
    fn from(e: quorate_wal::Error) -> Self {
        Self::Wal(e)
    }
}
