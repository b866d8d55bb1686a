//! Applies the entries of a WAL to a salvaged database, or rebuilds one without any loss if the WAL still has its first entry.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Identity};
use quorate_core::{Applier, ApplySettings, CommittedEntry};
use quorate_disk::Disk;
use quorate_wal::SalvagedLog;

use super::{AnyError, Salvaged};

/// Number of entries in one transaction.
const BATCH_ENTRIES: usize = 64;
/// Settings of a member with the default flags.
pub(super) const SETTINGS: ApplySettings = ApplySettings {
    min_ttl_s: 2,
    lease_checkpoint: false,
    max_learners: 1,
};

/// Applies the log from its first entry to a new database at `path`, up to `wanted`, the position of the damaged
/// database. Without `wanted`, it stops at the commit index. Returns `None`, and may leave a file, if the log lacks
/// entries or leads to another running digest.
///
/// # Errors
/// The new database cannot be written.
pub(super) fn rebuild(
    disk: &Arc<dyn Disk>,
    log: &SalvagedLog,
    wanted: Option<Applied>,
    path: &Path,
) -> Result<Option<Salvaged>, AnyError> {
    let last = wanted.map_or(log.hard_state.commit, |wanted| wanted.index);
    let Some((applied, salvaged)) = rebuild_up_to(disk, log, last, path)? else {
        return Ok(None);
    };
    let has_wanted_position = wanted.is_none_or(|wanted| applied == wanted);
    Ok(has_wanted_position.then_some(salvaged))
}

/// Applies the log up to the index `last` to a new database at `path`. Returns its position and description, or `None` if the log
/// lacks entries.
///
/// # Errors
/// The new database cannot be written.
pub(super) fn rebuild_up_to(
    disk: &Arc<dyn Disk>,
    log: &SalvagedLog,
    last: u64,
    path: &Path,
) -> Result<Option<(Applied, Salvaged)>, AnyError> {
    // `entries_after(0)` is the gapless run from index 1, and is empty if the log no longer has that entry.
    let (Some(identity), Some(end)) = (log.identity, log.entries_after(0).last()) else {
        return Ok(None);
    };
    if end.index < last {
        return Ok(None);
    }
    let options = quorate_backend::Options {
        identity: Some(Identity {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
        }),
        ..quorate_backend::Options::default()
    };
    let backend = Backend::open(Arc::clone(disk), path, options)?;
    let mut salvaged = Salvaged {
        is_rebuilt: true,
        has_history: true,
        ..Salvaged::default()
    };
    apply_up_to(&backend, log, last, &mut salvaged)?;
    Ok(Some((backend.applied(), salvaged)))
}

/// Applies the entries that a database lacks, up to the index `last` or the first missing one, and flushes it. Sets the
/// resulting revision and number of keys in `salvaged`.
///
/// # Errors
/// The database cannot be written.
pub(super) fn apply_up_to(
    backend: &Backend,
    log: &SalvagedLog,
    last: u64,
    salvaged: &mut Salvaged,
) -> Result<(), AnyError> {
    let mut applier = Applier::open(backend.clone(), SETTINGS)?;
    let entries = log.entries_after(applier.applied().index).iter();
    let entries = entries.take_while(|entry| entry.index <= last);
    let entries = Vec::from_iter(entries.map(|entry| CommittedEntry {
        entry: entry.clone(),
        digest: None,
    }));
    for batch in entries.chunks(BATCH_ENTRIES) {
        applier.apply(0, batch)?;
    }
    applier.flush()?;
    let kv = &applier.stores().kv;
    salvaged.revision = kv.current_revision();
    salvaged.keys = kv.reader().keys_total();
    Ok(())
}

/// Returns true if the log continues a database at the position `applied`: the terms agree at that index. If the log
/// has lost that entry, it suffices that the log goes on with no lower term, or is known to have reached that index.
pub(crate) fn continues(log: &SalvagedLog, applied: Applied) -> bool {
    let first_at_or_after = log
        .entries
        .iter()
        .find(|entry| entry.index >= applied.index);
    if let Some(entry) = first_at_or_after
        && entry.index == applied.index
    {
        return entry.term == applied.term;
    }
    if log.snapshot.index == applied.index {
        return log.snapshot.term == applied.term;
    }
    // Without the entry at that position, the terms cannot be compared exactly.
    match first_at_or_after {
        Some(later) => later.term >= applied.term,
        None => log.last_index >= applied.index,
    }
}

/// Returns true if a log provably has all entries that follow the position of a database.
pub(super) fn completes(log: &SalvagedLog, applied: Applied) -> bool {
    let later = log.entries_after(applied.index);
    let last = later.last().map_or(applied.index, |entry| entry.index);
    log.last_index > 0
        && continues(log, applied)
        && last == log.last_index
        && !log.has_unknown_end()
}
