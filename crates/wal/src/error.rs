//! Errors of the log.

use crate::Identity;
use crate::log_extent::OutOfOrder;
use std::fmt;
use std::io;
use std::path::PathBuf;

/// Error of the log, grouped by the caller's next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request breaks an order that every correct caller keeps. Nothing was written and the log stays usable.
    #[error("{what}: bound is {bound}, got {found}")]
    OutOfOrder {
        /// Description of the violation.
        what: &'static str,
        /// Limit that was broken.
        bound: u64,
        /// Value that the caller passed.
        found: u64,
    },
    /// An entry or an append exceeds the maximum size of the format. Nothing was written and the log stays usable.
    #[error("{bytes} bytes exceed the limit of {bytes_max}")]
    TooLarge {
        /// Size in bytes.
        bytes: u64,
        /// Maximum size in bytes.
        bytes_max: u64,
    },
    /// The directory contains no log.
    #[error("no WAL in {dir}")]
    NotFound {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory already contains a log.
    #[error("{dir} already contains a WAL")]
    AlreadyExists {
        /// The directory.
        dir: PathBuf,
    },
    /// Another process has the log open.
    #[error("{path} is already open in this or another process")]
    InUse {
        /// The locked file.
        path: PathBuf,
    },
    /// A file has the name of a segment but is no segment of Quorate, for example a segment of etcd.
    #[error("{path} is not a Quorate WAL segment")]
    NotALog {
        /// The file.
        path: PathBuf,
    },
    /// A newer release wrote the log.
    #[error("{path} has format version {found}, this release reads up to {supported}")]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Newest version that this release reads.
        supported: u32,
    },
    /// The log belongs to another member or cluster.
    #[error("{path} belongs to {found}, not to {expected}")]
    ForeignIdentity {
        /// The file.
        path: PathBuf,
        /// Identity that the caller requested.
        expected: Identity,
        /// Identity in the file.
        found: Identity,
    },
    /// A segment between two others is missing.
    #[error("segment {sequence:016x} is missing in {dir}")]
    MissingSegment {
        /// The directory.
        dir: PathBuf,
        /// Sequence number of the missing segment.
        sequence: u64,
    },
    /// Entries are missing between the snapshot mark and the first entry, or between the last entry and the commit index.
    #[error("entries {first_index} to {last_index} are missing in {dir}")]
    MissingEntries {
        /// The directory.
        dir: PathBuf,
        /// Index of the first missing entry.
        first_index: u64,
        /// Index of the last missing entry.
        last_index: u64,
    },
    /// Durable data is damaged. Nothing was changed on disk.
    #[error("{0}")]
    Corrupt(Box<Corruption>),
    /// An I/O operation failed. The log stays usable if a segment could not be created or removed; any other failure poisons it.
    /// [`Wal::is_poisoned`](crate::Wal::is_poisoned) returns the state.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// Operation that failed.
        action: &'static str,
        /// File or directory of the operation.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// An earlier write or sync failed. The process must stop; the next opening recovers the log.
    #[error("an earlier WAL write or sync failed")]
    Poisoned,
}

/// Location and kind of a damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// The damaged file.
    pub path: PathBuf,
    /// Byte offset of the damaged segment header or record.
    pub offset: u64,
    /// Index of the entry at that offset, or of the next entry expected there.
    pub index: u64,
    /// Description of the damage.
    pub what: &'static str,
    /// Expected value, such as a checksum or an offset.
    pub expected: u64,
    /// Value that was found. It equals `expected` if the damage has no such values.
    pub found: u64,
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is corrupt at byte {}, index {}: {}",
            self.path.display(),
            self.offset,
            self.index,
            self.what
        )?;
        if self.expected == self.found {
            return Ok(());
        }
        write!(
            f,
            ": expected {:#x}, found {:#x}",
            self.expected, self.found
        )
    }
}

impl From<OutOfOrder> for Error {
    fn from(error: OutOfOrder) -> Error {
        out_of_order(error.what, error.bound, error.found)
    }
}

pub(crate) fn out_of_order(what: &'static str, bound: u64, found: u64) -> Error {
    Error::OutOfOrder { what, bound, found }
}
