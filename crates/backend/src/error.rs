//! Errors of the backend.

use std::io;
use std::path::PathBuf;

/// Reason why an operation of the backend failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file does not exist and [`Options::create`](crate::Options::create) is off.
    #[error("database {path} does not exist")]
    NotFound {
        /// Path of the file.
        path: PathBuf,
    },
    /// Another process, or another handle of this process, has the file open. The file was not changed.
    #[error("database {path} is already open in this or another process")]
    Locked {
        /// Path of the file.
        path: PathBuf,
    },
    /// The file is not a Quorate database. The file was not changed.
    #[error("{path} is not a quorate database: {found}")]
    ForeignFile {
        /// Path of the file.
        path: PathBuf,
        /// Description of the format that was found.
        found: &'static str,
    },
    /// The file belongs to another member or another cluster. The file was not changed.
    #[error("database {path} belongs to {}, expected {expected}", owner(.found))]
    ForeignIdentity {
        /// Path of the file.
        path: PathBuf,
        /// Identity from [`Options::identity`](crate::Options::identity).
        expected: crate::Identity,
        /// Identity in the file; `None` if it was created without one.
        found: Option<crate::Identity>,
    },
    /// The file was written by a newer release. The file was not changed.
    #[error("database {path} has format version {found}, newest supported is {supported}")]
    NewerFormat {
        /// Path of the file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Newest format version that this release supports.
        supported: u32,
    },
    /// The file is damaged. Values that were read before are correct, since data with a wrong checksum is never used.
    #[error("database {path} is corrupt{}: {what}", position(.offset))]
    Corrupt {
        /// Path of the file.
        path: PathBuf,
        /// Position of the damage in the file, in bytes, if it is known.
        offset: Option<u64>,
        /// Description of the damage.
        what: String,
    },
    /// An I/O operation failed.
    #[error("database {path}: {source}")]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Another defragmentation is already in progress.
    #[error("defragmentation is already in progress")]
    Defragmenting,
    /// Too many rows changed between two steps of a defragmentation. The database was not changed.
    #[error("the database is changing faster than it can be defragmented")]
    Overtaken,
    /// Another file replaces this one, so its defragmentation was stopped.
    #[error("the database was replaced during defragmentation")]
    Replaced,
    /// An earlier write failed. Nothing more becomes durable until the file is opened again.
    #[error("an earlier write to the database failed")]
    Poisoned,
    /// A memory-only handle needs the file. Repeat the read with another handle, on a thread that may block.
    #[error("the data is not in memory")]
    WouldBlock,
}

fn owner(identity: &Option<crate::Identity>) -> String {
    identity.map_or("no member".to_owned(), |identity| identity.to_string())
}

fn position(offset: &Option<u64>) -> String {
    offset.map_or(String::new(), |offset| format!(" at byte {offset}"))
}
