//! Rebuilds a damaged database without any loss, from a WAL that still begins with its first entry.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Identity};
use quorate_core::{Applier, ApplySettings, CommittedEntry};
use quorate_disk::Disk;
use quorate_wal::Recovered;

use super::{AnyError, Salvaged};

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
    apply_up_to(&mut applier, log, last)?;
    let is_same = wanted.is_none_or(|wanted| applier.applied() == wanted);
    Ok(is_same.then(|| applier.stores().kv.current_revision()))
}

/// Applies all entries that a database lacks, and updates its description. The stored commit index may lag behind acknowledged
/// writes, so the entries after it count too.
///
/// # Errors
/// The database cannot be written.
pub(super) fn apply_rest(
    backend: Backend,
    log: &Recovered,
    salvaged: &mut Salvaged,
) -> Result<(), AnyError> {
    let mut applier = Applier::open(backend, SETTINGS)?;
    apply_up_to(&mut applier, log, u64::MAX)?;
    let kv = &applier.stores().kv;
    (salvaged.revision, salvaged.keys) = (kv.current_revision(), kv.reader().keys_total());
    Ok(())
}

/// Returns true if a log has all entries that follow the position of a database.
pub(super) fn continues(log: &Recovered, applied: Applied) -> bool {
    let entries = log.entries.iter().map(|entry| (entry.index, entry.term));
    let mut positions = entries.chain(log.snapshot.map(|mark| (mark.index, mark.term)));
    positions.any(|position| position == (applied.index, applied.term))
}

fn apply_up_to(applier: &mut Applier, log: &Recovered, last: u64) -> Result<(), AnyError> {
    let applied = applier.applied().index;
    let entries = (log.entries.iter()).filter(|entry| applied < entry.index && entry.index <= last);
    let entries = Vec::from_iter(entries.map(|entry| CommittedEntry {
        entry: entry.clone(),
        digest: None,
    }));
    for batch in entries.chunks(BATCH_ENTRIES) {
        applier.apply(0, batch)?;
    }
    Ok(applier.flush()?)
}
