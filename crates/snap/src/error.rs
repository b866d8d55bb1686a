//! Errors of snapshot files and database images.

use crate::Identity;
use std::fmt;
use std::io;
use std::path::PathBuf;

/// Error of a snapshot file or database image, grouped by the caller's next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The body exceeds the maximum size of the format. Nothing was written.
    #[error("snapshot of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Size in bytes.
        bytes: u64,
        /// Maximum size in bytes.
        bytes_max: u64,
    },
    /// A newer release wrote the file.
    #[error("{path} has format version {found}, this release reads up to {supported}")]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Newest version that this release reads.
        supported: u32,
    },
    /// The file belongs to another member or cluster.
    #[error("{path} belongs to {found}, not to {expected}")]
    ForeignIdentity {
        /// The file.
        path: PathBuf,
        /// Identity of the caller.
        expected: Identity,
        /// Identity in the file.
        found: Identity,
    },
    /// The file is a snapshot file of etcd.
    #[error("{path} is an etcd snapshot file")]
    NotASnapshot {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a database image of etcd.
    #[error("{path} is not an etcd database file")]
    NotAnImage {
        /// The file.
        path: PathBuf,
    },
    /// A newer release of bbolt, etcd's storage engine, wrote the image.
    #[error("{path} has image version {found}, this release reads up to {supported}")]
    NewerImage {
        /// The file.
        path: PathBuf,
        /// Format version of the image.
        found: u32,
        /// Newest version that this release reads.
        supported: u32,
    },
    /// The image is truncated or damaged.
    #[error("{path} is damaged: {damage}")]
    ImageDamaged {
        /// The file.
        path: PathBuf,
        /// Description of the damage.
        damage: Damage,
    },
    /// The row does not fit into an image.
    #[error("an image cannot hold a key of {key_bytes} bytes with a value of {value_bytes} bytes")]
    UnfitRow {
        /// Size of the key in bytes.
        key_bytes: usize,
        /// Size of the value in bytes.
        value_bytes: usize,
    },
    /// The rows written to an image differ from the rows that were measured.
    #[error("rows changed while an image was written")]
    LayoutChanged,
    /// The output of an image returned an error.
    #[error("cannot write an image: {0}")]
    Output(#[source] io::Error),
    /// An I/O operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// Operation that failed.
        action: &'static str,
        /// File or directory of the operation.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
}

/// Description of a damaged file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Damage {
    /// Part that is damaged.
    pub what: &'static str,
    /// Byte offset of the damaged field.
    pub offset: u64,
    /// Expected value. It equals `found` if there is no single correct value.
    pub expected: u64,
    /// Value that was found.
    pub found: u64,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Damage {
            what,
            offset,
            expected,
            found,
        } = self;
        if expected == found {
            return write!(f, "{what} at byte {offset}");
        }
        write!(
            f,
            "{what} at byte {offset}: expected {expected:#x}, found {found:#x}"
        )
    }
}
