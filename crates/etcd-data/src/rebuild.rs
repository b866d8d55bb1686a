//! Rebuilds a damaged database without any loss, from a WAL that still begins with its first entry.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Backend, Scanner};
use quorate_core::{Applier, ApplySettings, CommittedEntry};
use quorate_disk::{CopyOnWriteDisk, Disk};
use quorate_wal::Wal;

use crate::directories::Directories;

/// Number of entries in one transaction.
const BATCH_ENTRIES: usize = 64;
/// Settings of a member with the default flags.
const SETTINGS: ApplySettings = ApplySettings {
    min_ttl_s: 2,
    lease_checkpoint: false,
    max_learners: 1,
};

/// Applies the entries that the damaged database has applied to a new one at `path`, and returns its revision. Returns `None`,
/// and may leave a file, if the WAL lacks entries or the running digest does not prove the same result.
///
/// # Errors
/// The new database cannot be written.
pub(crate) fn rebuild(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    damaged: &Scanner,
    path: &Path,
) -> Result<Option<i64>, Box<dyn std::error::Error + Send + Sync>> {
    let view = Arc::new(CopyOnWriteDisk::new(Arc::clone(disk)));
    let wanted = damaged.applied();
    let entries = match Wal::open(view, &dirs.wal, quorate_wal::Options::default()) {
        Ok((_, log))
            if log.entries.first().is_some_and(|entry| entry.index == 1) && wanted.digest != 0 =>
        {
            log.entries
        }
        _ => return Ok(None),
    };
    let options = quorate_backend::Options {
        identity: damaged.identity(),
        ..quorate_backend::Options::default()
    };
    let mut applier = Applier::open(Backend::open(Arc::clone(disk), path, options)?, SETTINGS)?;
    let applied = entries
        .into_iter()
        .take_while(|entry| entry.index <= wanted.index);
    let applied = Vec::from_iter(applied.map(|entry| CommittedEntry {
        entry,
        digest: None,
    }));
    for batch in applied.chunks(BATCH_ENTRIES) {
        applier.apply(0, batch)?;
    }
    applier.flush()?;
    Ok((applier.applied() == wanted).then(|| applier.stores().kv.current_revision()))
}
