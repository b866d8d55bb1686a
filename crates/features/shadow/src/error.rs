//! Failures to read the copy or a snapshot of the source.

/// Failure of a read. The follower tries again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The keys of the copy cannot be read.
    #[error("cannot read the shadow's data: {0}")]
    Keys(#[from] quorate_mvcc::Error),
    /// Its users cannot be read.
    #[error("cannot read the shadow's data: {0}")]
    Backend(#[from] quorate_backend::Error),
    /// The snapshot is damaged, or has an unknown format.
    #[error("cannot use the source's snapshot: {0}")]
    Image(#[from] quorate_core::ImageError),
    /// The same for its pages.
    #[error("cannot use the source's snapshot: {0}")]
    Pages(#[from] quorate_snap::Error),
    /// A key, a user or a role is malformed.
    #[error("cannot decode a record: {0}")]
    Record(#[from] prost::DecodeError),
    /// The snapshot proves nothing yet.
    #[error("the snapshot is from a source member that is lagging or still compacting")]
    Early,
}
