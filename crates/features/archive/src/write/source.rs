//! The member whose history is archived.
use std::ops::{ControlFlow, RangeInclusive};

use quorate_backend::{ReadTxn, Revision};
use quorate_core::{CommittedEntry, DatedMark, Lineage, StoreHandles};

/// A member, as the writer sees it.
pub trait Source {
    /// Waits until all entries are applied that the cluster has committed, and returns the applied index.
    ///
    /// # Errors
    /// The member does not reach a majority.
    fn catch_up(&mut self) -> Result<u64, SourceError>;

    /// Returns the first of these applied entries, at least one.
    ///
    /// # Errors
    /// [`SourceError::Gone`] if the log no longer has the first one.
    fn read(&mut self, indexes: RangeInclusive<u64>) -> Result<Vec<CommittedEntry>, SourceError>;

    /// Returns the marks of the entries after an index, the oldest first.
    fn marks_after(&self, index: u64) -> Vec<DatedMark>;

    /// Returns the identity of its history.
    fn history(&self) -> Lineage;

    /// Keeps the log from this entry on, as far as its limit allows.
    fn keep_from(&mut self, index: u64);

    /// Returns the current state.
    ///
    /// # Errors
    /// The database cannot be read.
    fn snapshot(&mut self) -> Result<Snapshot, SourceError>;

    /// Returns the size of the database, in bytes.
    fn database_bytes(&self) -> u64;

    /// Returns the cluster's time, in milliseconds since 1970.
    fn time_ms(&self) -> u64;
}

/// Failure of a [`Source`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// The log no longer has an entry.
    #[error("the WAL no longer contains the entries that the archive needs")]
    Gone,
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

/// A member's state after one entry.
pub struct Snapshot {
    pub(crate) txn: ReadTxn,
    pub(crate) revision: i64,
    /// A number that changes whenever a salvage changes the state outside the log. [`Self::of`] leaves it 0.
    pub salvage_mark: u64,
}

impl Snapshot {
    /// Takes the current state of these stores. Index and revision come from one transaction.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn of(stores: &StoreHandles) -> Result<Self, SourceError> {
        let failed = |error: quorate_backend::Error| SourceError::Failed(error.to_string());
        let mut revision = stores.reader.current_revision();
        let txn = stores.backend.read().map_err(failed)?;
        // The transaction may include batches that were applied after the revision was read, so advance to its last
        // row.
        let newer = Revision::new(revision + 1, 0);
        let visited = txn.visit_heads(newer, Revision::MAX, |row, _, _, _| {
            revision = row.main;
            ControlFlow::Continue(())
        });
        visited.map_err(failed)?;
        Ok(Self {
            txn,
            revision,
            salvage_mark: 0,
        })
    }

    /// Returns true if the state has a put, as opposed to only deletions, after `revision`. A read error counts as
    /// false.
    pub(crate) fn has_put_after(&self, revision: i64) -> bool {
        let first = Revision::new(revision.saturating_add(1), 0);
        let mut has_put = false;
        let visited = self
            .txn
            .visit_heads(first, Revision::MAX, |_, is_tombstone, _, _| {
                has_put = !is_tombstone;
                match has_put {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            });
        visited.is_ok() && has_put
    }

    pub(crate) fn index(&self) -> u64 {
        self.txn.applied().index
    }
}
