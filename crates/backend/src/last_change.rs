//! The fate of the transaction in which a store has last changed its state in memory.

use crate::apply::ApplyTxn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const OPEN: u64 = 0;
const DROPPED: u64 = u64::MAX;

/// Fate of one transaction, which outlives it: [`OPEN`], [`DROPPED`], or the sequence number of its commit.
#[derive(Debug, Default)]
pub(crate) struct Fate(AtomicU64);

impl Fate {
    pub(crate) fn set_committed(&self, sequence: u64) {
        self.0.store(sequence, Ordering::Release);
    }

    /// Records the end of the transaction. Without a commit before, it was dropped.
    pub(crate) fn end(&self) {
        if self.get() == OPEN {
            self.0.store(DROPPED, Ordering::Release);
        }
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// The last transaction for which a store has changed its state in memory. By default there is none.
#[derive(Clone, Debug, Default)]
pub struct LastChange(Option<Arc<Fate>>);

impl LastChange {
    pub(crate) fn committed(sequence: Option<u64>) -> Self {
        Self(sequence.map(|sequence| Arc::new(Fate(sequence.into()))))
    }

    /// Records a change in `txn`.
    ///
    /// # Panics
    /// The transaction of the previous change was dropped.
    pub fn record(&mut self, txn: &ApplyTxn) {
        self.assert_not_dropped();
        let is_known = |fate: &Arc<Fate>| Arc::ptr_eq(fate, txn.fate());
        if !self.0.as_ref().is_some_and(is_known) {
            self.0 = Some(Arc::clone(txn.fate()));
        }
    }

    /// Returns true if the transaction was dropped, so that the store is ahead of the database for good.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.get() == Some(DROPPED)
    }

    /// Checks that the store may be used, for a call that cannot return an error.
    ///
    /// # Panics
    /// The transaction was dropped.
    #[track_caller]
    pub fn assert_not_dropped(&self) {
        assert!(
            !self.is_dropped(),
            "a transaction was dropped after it had changed this store; restore the store from the backend"
        );
    }

    /// Checks that the change may be shown to readers.
    ///
    /// # Panics
    /// The transaction is still open, or was dropped.
    #[track_caller]
    pub fn assert_committed(&self) {
        self.assert_not_dropped();
        assert!(
            self.get() != Some(OPEN),
            "the transaction is still open; commit it before you publish its changes"
        );
    }

    /// Returns true if the transaction was committed before the commit with this sequence number, or if there is none.
    pub(crate) fn is_committed_before(&self, sequence: u64) -> bool {
        match self.get() {
            None => true,
            Some(OPEN | DROPPED) => false,
            Some(committed_at) => committed_at < sequence,
        }
    }

    fn get(&self) -> Option<u64> {
        self.0.as_ref().map(|fate| fate.get())
    }
}
