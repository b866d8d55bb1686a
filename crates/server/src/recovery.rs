//! Restores a member's state, at the start of the process and for an installed snapshot. Nothing else restores it.
mod key_index;

use quorate_backend::Backend;
use quorate_core::{Alarms, Cluster, Stores};
use quorate_mvcc::{KeyIndexBuilder, Store};

pub use quorate_node::recovery::{Error, Options};

/// Restores all replicated state from a backend.
///
/// The order of the steps is etcd's. Keys need their leases, and no entry is applied before all steps are done.
///
/// # Errors
/// Returns an error if a table cannot be read or is damaged. Nothing was changed in that case.
pub fn restore(backend: &Backend, options: &Options) -> Result<Stores, Error> {
    restore_with_index(backend, options, None)
}

/// Does the same as [`restore`], but uses the key index that was built while the keys were loaded into the backend.
///
/// # Errors
/// The same as for [`restore`].
pub fn restore_with_index(
    backend: &Backend,
    options: &Options,
    key_index: Option<KeyIndexBuilder>,
) -> Result<Stores, Error> {
    let _span = tracing::info_span!("recovery", index = backend.applied().index).entered();
    // 1. The consistent index comes with the backend itself: opening it decides which entries count as applied.
    let backend = backend.clone();
    // 2. Leases before keys: keys are attached to their leases again, and a key whose lease is missing would become
    //    permanent.
    let mut lessor =
        quorate_lease::Lessor::restore(&backend, options.lease).map_err(Error::Lease)?;
    // 3. Keys: the index is rebuilt from the key table, and yields each key's lease.
    let key_index = match key_index {
        None => key_index::build(&backend, &options.kv).map_err(Error::Kv)?,
        built => built,
    };
    let (kv, attachments) =
        Store::restore_with_index(&backend, options.kv.clone(), key_index).map_err(Error::Kv)?;
    lessor.attach_restored(attachments);
    // 4. Alarms before anything is applied: an active alarm must reject a replayed entry again.
    let alarms = Alarms::restore(&backend).map_err(Error::Alarms)?;
    // 5. Users and roles: replayed entries are checked against them.
    let auth = quorate_auth::AuthStore::restore(&backend, options.auth).map_err(Error::Auth)?;
    // 6. Members and versions last: they decide who may vote and what is served, which needs all state above.
    let cluster = Cluster::restore(&backend, options.max_learners).map_err(Error::Cluster)?;
    Ok(Stores {
        backend,
        kv,
        lessor,
        auth,
        alarms,
        cluster,
    })
}
