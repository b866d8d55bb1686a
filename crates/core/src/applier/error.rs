//! Errors of applying committed entries.

/// Reason why committed entries cannot be applied. A request that the stores reject is no such reason.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// An entry does not follow the one before it. Nothing was changed.
    #[error(
        "entry {index} of term {term} does not follow entry {after_index} of term {after_term}"
    )]
    OutOfOrder {
        /// Index of the entry.
        index: u64,
        /// Its term.
        term: u64,
        /// Index of the entry before it.
        after_index: u64,
        /// Term of that entry.
        after_term: u64,
    },
    /// The entry has another effect than it had at its source: the stores have another state or another history.
    #[error("the digest after entry {index} is {found:x}, expected {expected:x}")]
    Diverged {
        /// Index of the entry.
        index: u64,
        /// Digest that came with the entry.
        expected: u64,
        /// Digest of the stores.
        found: u64,
    },
    /// The request of the entry cannot be decoded.
    #[error(
        "cannot apply entry {index}: {why}; replace this member so that it gets a fresh copy of the data"
    )]
    DamagedRequest {
        /// Index of the entry.
        index: u64,
        /// Description of the damage.
        why: String,
    },
    /// The configuration change of the entry cannot be decoded.
    #[error("cannot apply entry {index}: {source}")]
    DamagedChange {
        /// Index of the entry.
        index: u64,
        /// Error of the decoder.
        source: prost::DecodeError,
    },
    /// This release does not know the request.
    #[error(
        "cannot apply entry {index}: it contains a request from a newer version; upgrade this member"
    )]
    UnknownRequest {
        /// Index of the entry.
        index: u64,
    },
    /// This release does not know the type of the configuration change.
    #[error("cannot apply entry {index}: it is a configuration change from a newer version")]
    UnknownChange {
        /// Index of the entry.
        index: u64,
    },
    /// The entry is a joint configuration change.
    #[error("cannot apply entry {index}: joint configuration changes are not supported")]
    JointChange {
        /// Index of the entry.
        index: u64,
    },
    /// Raft rejects a configuration change that the stores have accepted.
    #[error("cannot apply entry {index}: {source}")]
    Raft {
        /// Index of the entry.
        index: u64,
        /// Error of raft.
        source: raft::Error,
    },
    /// A store has failed while it executed the request.
    #[error("cannot apply entry {index}: {why}")]
    Store {
        /// Index of the entry.
        index: u64,
        /// Text of the store's error.
        why: String,
    },
    /// The stores cannot be restored from the backend.
    #[error("cannot read the database: {0}")]
    Restore(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A flush has failed.
    #[error("cannot flush the database: {0}")]
    Flush(#[source] quorate_backend::Error),
    /// A compaction has failed.
    #[error("cannot compact the database: {0}")]
    Compaction(#[source] quorate_mvcc::Error),
    /// An earlier call has failed. The stores must be restored again.
    #[error("an earlier batch of entries failed")]
    Poisoned,
}
