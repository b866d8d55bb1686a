//! Handles for threads that must not wait for the disk.
//!
//! Such a handle reads only the memtables, the backend's cache and the system's page cache. It never uses redb, which fails every
//! operation after one failed read.

use super::Backend;
use crate::error::Error;
use crate::redb_file::Snapshot;
use std::cell::Cell;
use std::sync::Arc;

/// Permission of a handle to wait for the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileAccess {
    Allowed,
    Denied,
}

impl FileAccess {
    pub(super) fn check(self) -> Result<(), Error> {
        match self {
            FileAccess::Allowed => Ok(()),
            FileAccess::Denied => Err(Error::WouldBlock),
        }
    }
}

impl Backend {
    /// Returns a handle whose reads fail with [`Error::WouldBlock`] if they need the disk. It cannot begin a read transaction.
    #[must_use]
    pub fn memory_only(&self) -> Backend {
        Backend {
            shared: Arc::clone(&self.shared),
            access: FileAccess::Denied,
        }
    }

    /// Returns the snapshot of the last commit. Only a handle with access to the file first recovers from a failed read.
    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        match self.access {
            FileAccess::Allowed => self.shared.snapshot(),
            FileAccess::Denied => Arc::clone(&self.shared.view.read().snapshot),
        }
    }
}

thread_local! {
    /// Only the debug assertion reads this.
    static MAY_BLOCK: Cell<bool> = const { Cell::new(true) };
}

/// Makes each later read of a database file that may wait on this thread fail a debug assertion.
pub fn forbid_file_reads() {
    MAY_BLOCK.set(false);
}

/// Runs a rare, small read that cannot be moved to another thread, although [`forbid_file_reads`] was called on this one.
pub fn permit_file_read<T>(read: impl FnOnce() -> T) -> T {
    let before = MAY_BLOCK.replace(true);
    let result = read();
    MAY_BLOCK.set(before);
    result
}

pub(crate) fn debug_assert_may_block() {
    debug_assert!(
        MAY_BLOCK.get(),
        "this thread must not read the database file"
    );
}
