//! Kinds of requests that have a histogram of their durations.

pub use quorate_metrics::REQUEST_KINDS;

/// Kind of a read that the store answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// A range.
    Range,
    /// A transaction without writes.
    Txn,
}

impl ReadKind {
    /// Returns the index of the request kind. The kinds of replicated requests come first.
    pub(super) fn kind(self) -> usize {
        match self {
            Self::Range => REQUEST_KINDS.len() - 2,
            Self::Txn => REQUEST_KINDS.len() - 1,
        }
    }
}
