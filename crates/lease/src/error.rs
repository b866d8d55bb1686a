//! Errors of the lessor.

use quorate_proto::LeaseId;

/// Reason why an operation of the lessor failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The TTL is above [`TTL_MAX_S`](crate::TTL_MAX_S).
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// A lease with this id already exists.
    #[error("lease already exists")]
    Exists,
    /// The lease does not exist.
    #[error("lease not found")]
    NotFound,
    /// This lessor is not the primary one. Only the leader renews leases.
    #[error("not a primary lessor")]
    NotPrimary,
    /// The lease has expired and its revocation is in progress. Wait until the lease is gone or this lessor is demoted.
    #[error("lease expired")]
    Expired,
    /// The lease has a checkpointed remaining TTL. It must be cleared through the log before the lease can be renewed.
    #[error("lease has a stored checkpoint")]
    CheckpointStored,
    /// A row of the table `lease` is damaged.
    #[error("lease {} is corrupt: {what}", lease_name(.key))]
    Corrupt {
        /// Key of the row.
        key: Vec<u8>,
        /// Description of the damage.
        what: &'static str,
    },
    /// The backend cannot be read.
    #[error("leases cannot be read: {0}")]
    Backend(#[from] quorate_backend::Error),
    /// A transaction was dropped after it had changed the lessor. [Restore](crate::Lessor::restore) the lessor to recover.
    #[error("a transaction was dropped after it had changed the lessor")]
    Poisoned,
}

/// Returns the id in the key of a row, or the key itself if it is no id.
fn lease_name(key: &[u8]) -> String {
    match <[u8; 8]>::try_from(key) {
        Ok(id) => LeaseId(i64::from_be_bytes(id)).to_string(),
        Err(_) => format!("with key {key:02x?}"),
    }
}
