//! Rebuilds a damaged database without any loss, from a WAL that still begins with its first entry.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Identity};
use quorate_core::{Applier, ApplySettings, CommittedEntry};
use quorate_disk::Disk;
use quorate_wal::Recovered;

use super::AnyError;

/// Number of entries in one transaction.
const BATCH_ENTRIES: usize = 64;
/// Settings of a member with the default flags.
pub(super) const SETTINGS: ApplySettings = ApplySettings {
    min_ttl_s: 2,
    lease_checkpoint: false,
    max_learners: 1,
};

/// Applies the log to a new database at `path`, and returns its revision. `wanted` is the position of the damaged database, if that
/// is readable. Returns `None`, and may leave a file, if the log lacks entries or leads to another running digest.
///
/// # Errors
/// The new database cannot be written.
pub(super) fn rebuild(
    disk: &Arc<dyn Disk>,
    log: &Recovered,
    wanted: Option<Applied>,
    path: &Path,
) -> Result<Option<i64>, AnyError> {
    if log.entries.first().is_none_or(|entry| entry.index != 1) {
        return Ok(None);
    }
    let identity = Some(Identity {
        cluster_id: log.identity.cluster_id,
        member_id: log.identity.member_id,
    });
    let options = quorate_backend::Options {
        identity,
        ..quorate_backend::Options::default()
    };
    let mut applier = Applier::open(Backend::open(Arc::clone(disk), path, options)?, SETTINGS)?;
    let last = wanted.map_or(log.hard_state.commit, |wanted| wanted.index);
    let entries = log
        .entries
        .iter()
        .take_while(|entry| entry.index <= last)
        .cloned();
    let entries = Vec::from_iter(entries.map(|entry| CommittedEntry {
        entry,
        digest: None,
    }));
    for batch in entries.chunks(BATCH_ENTRIES) {
        applier.apply(0, batch)?;
    }
    applier.flush()?;
    let is_same = wanted.is_none_or(|wanted| applier.applied() == wanted);
    Ok(is_same.then(|| applier.stores().kv.current_revision()))
}
