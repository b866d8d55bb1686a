//! The error type of this crate.

/// Errors of the store, grouped by the action that the caller should take.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum Error {
    // Errors of the request. Nothing was changed.
    /// The key is empty.
    #[error("key is not provided")]
    EmptyKey,
    /// A put with `ignore_value` or `ignore_lease` has a key that does not exist, or an operation of a transaction is empty.
    #[error("key not found")]
    KeyNotFound,
    /// A put has both `ignore_value` and a value.
    #[error("value is provided")]
    ValueProvided,
    /// A put has both `ignore_lease` and a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// A transaction has more operations than allowed.
    #[error("too many operations in transaction")]
    TooManyOps,
    /// A branch of a transaction changes a key twice.
    #[error("duplicate key in transaction")]
    DuplicateKey,
    /// The sort order or sort target is not a known number.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// A streamed range has a sort order other than by key.
    #[error("streamed range does not support custom sort orders")]
    StreamSortOrder,
    /// A streamed range has a revision filter.
    #[error("streamed range does not support revision filters")]
    StreamRevisionFilter,
    /// The lease of a put does not exist.
    #[error("lease not found")]
    LeaseNotFound,

    // Errors of the requested revision. Nothing was changed.
    /// The revision is below the compact revision.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is above the current revision.
    #[error("required revision is a future revision")]
    FutureRevision,

    // The response is larger than the caller allows. Nothing was changed.
    /// A read needs more keys or more bytes than its [`ReadLimit`](crate::ReadLimit) allows.
    #[error("the read is larger than allowed")]
    TooLarge,

    // Errors after which the store is unusable. The member must stop and recover.
    /// A stored record does not decode, or one that must exist is missing.
    #[error("record at revision {main}_{sub} is damaged: expected {expected}")]
    Corrupt {
        /// Main revision of the record.
        main: i64,
        /// Sub revision of the record.
        sub: i64,
        /// Description of the expected content.
        expected: &'static str,
    },
    /// A value in the `meta` table does not decode.
    #[error("value of {key} is damaged: expected 17 bytes, found {found_len}")]
    CorruptMeta {
        /// Name of the key in the `meta` table.
        key: &'static str,
        /// Length of the value found, in bytes.
        found_len: usize,
    },
    /// An earlier write failed halfway, or its transaction was dropped. [Restore](crate::Store::restore) the store to recover.
    #[error(
        "an earlier failure left the store unusable: a write failed halfway, or its transaction was dropped"
    )]
    Poisoned,
    /// The backend failed.
    #[error("backend failed: {0}")]
    Backend(#[from] quorate_backend::Error),

    /// A [`WorkMeter`](crate::WorkMeter) has interrupted a write, which must continue on another thread.
    #[error("the write is interrupted")]
    Interrupted,
}

impl Error {
    /// Returns true if a [memory-only](crate::Reader::memory_only) reader needs the file. Nothing has failed then.
    pub fn would_block(&self) -> bool {
        matches!(self, Error::Backend(quorate_backend::Error::WouldBlock))
    }
}
