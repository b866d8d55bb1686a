//! Options and errors of restoring a member's state. The server has the function that does it.
use quorate_backend::Backend;
use quorate_core::{RestoreError, Stores};
use quorate_mvcc::KeyIndexBuilder;

/// Function that restores all replicated state from a backend, with the key index if that is built already.
pub type Restore = fn(&Backend, &Options, Option<KeyIndexBuilder>) -> Result<Stores, Error>;

/// Options for restoring a state.
#[derive(Clone, Debug)]
pub struct Options {
    /// Options of the key-value store.
    pub kv: quorate_mvcc::Options,
    /// Options of the lessor.
    pub lease: quorate_lease::Options,
    /// Options of the auth store.
    pub auth: quorate_auth::Options,
    /// Largest number of learners in the cluster.
    pub max_learners: usize,
}

/// Error of restoring a state. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The leases cannot be restored.
    #[error("cannot restore leases: {0}")]
    Lease(quorate_lease::Error),
    /// The keys cannot be restored.
    #[error("cannot restore keys: {0}")]
    Kv(#[source] quorate_mvcc::Error),
    /// The alarms cannot be restored.
    #[error("cannot restore alarms: {0}")]
    Alarms(RestoreError),
    /// The users and roles cannot be restored.
    #[error("cannot restore users and roles: {0}")]
    Auth(quorate_auth::Error),
    /// The members and versions cannot be restored.
    #[error("cannot restore members: {0}")]
    Cluster(RestoreError),
}

/// Restores the state for the tests of this crate, in the order of `server/src/recovery.rs`.
#[cfg(test)]
pub(crate) fn restore(
    backend: &Backend,
    options: &Options,
    key_index: Option<KeyIndexBuilder>,
) -> Result<Stores, Error> {
    let mut lessor =
        quorate_lease::Lessor::restore(backend, options.lease).map_err(Error::Lease)?;
    let (kv, attachments) =
        quorate_mvcc::Store::restore_with_index(backend, options.kv.clone(), key_index)
            .map_err(Error::Kv)?;
    lessor.attach_restored(attachments);
    Ok(Stores {
        backend: backend.clone(),
        kv,
        lessor,
        alarms: quorate_core::Alarms::restore(backend).map_err(Error::Alarms)?,
        auth: quorate_auth::AuthStore::restore(backend, options.auth).map_err(Error::Auth)?,
        cluster: quorate_core::Cluster::restore(backend, options.max_learners)
            .map_err(Error::Cluster)?,
    })
}
