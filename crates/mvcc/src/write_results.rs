//! Results of puts and deletions.

use bytes::Bytes;

/// Lease changes of a write, for the lessor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseChanges {
    /// Revision of the store after the write.
    pub revision: i64,
    /// Keys that were put, in order, with their new lease; lease 0 detaches the key. A new key without a lease may be missing.
    /// The keys may be slices of larger buffers, so copy those that you keep.
    pub attached: Vec<(Bytes, i64)>,
    /// Keys that were deleted, in order. No key is in both lists, since only its last change counts.
    pub deleted: Vec<Bytes>,
}

/// Result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutResult {
    /// Revision of the put.
    pub revision: i64,
    /// Previous record, if it was requested and existed.
    pub prev: Option<Bytes>,
    /// Lease changes, which the caller must pass to the lessor.
    pub changes: LeaseChanges,
}

/// Result of a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteResult {
    /// Revision of the store after the deletion. It is a new one only if keys were deleted.
    pub revision: i64,
    /// Number of deleted keys.
    pub deleted: i64,
    /// Previous records in key order, if they were requested.
    pub prevs: Vec<Bytes>,
    /// Lease changes, which the caller must pass to the lessor.
    pub changes: LeaseChanges,
}
