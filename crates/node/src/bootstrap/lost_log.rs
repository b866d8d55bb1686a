//! A database whose log is lost. Only `--force-new-cluster` continues with it, because acknowledged writes may be missing.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Identity};
use quorate_disk::Disk;
use quorate_wal::{Batch, HardState, Recovered, SnapshotMark, Wal};

use super::{Error, Options, exists};

/// Creates an empty log for a database that has applied entries, and returns true. Returns false if there is no such
/// database, and fails with `Error::LogMissing` unless the start is forced. Must be called only if there is no log.
pub(super) fn adopt_database(
    disk: &Arc<dyn Disk>,
    backend_path: &Path,
    wal_dir: &Path,
    options: &Options,
) -> Result<bool, Error> {
    let Some((owner, applied)) = read_position(disk, backend_path)? else {
        return Ok(false);
    };
    let Some(owner) = owner.filter(|_| options.alone) else {
        return Err(Error::LogMissing {
            wal_dir: wal_dir.to_owned(),
            applied: applied.index,
        });
    };
    let identity = quorate_wal::Identity {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
    };
    Wal::create(disk.clone(), wal_dir, identity, options.wal.clone()).map_err(Error::Wal)?;
    Ok(true)
}

/// Makes an empty log begin after the last entry of its member's database. Returns false if that has applied nothing.
pub(super) fn begin_after_database(
    disk: &Arc<dyn Disk>,
    backend_path: &Path,
    wal: &mut Wal,
    recovered: &mut Recovered,
) -> Result<bool, Error> {
    let Some((_, Applied { index, term, .. })) = read_position(disk, backend_path)? else {
        return Ok(false);
    };
    recovered.snapshot = Some(SnapshotMark { index, term });
    recovered.hard_state = HardState {
        term,
        vote: 0,
        commit: index,
    };
    let batch = Batch {
        snapshot: recovered.snapshot,
        hard_state: Some(recovered.hard_state),
        must_sync: true,
        ..Batch::default()
    };
    let _synced = wal.append(&[batch]).map_err(Error::Wal)?;
    tracing::warn!(
        "consistent-index" = index,
        "the database had no log; writes after this index are lost"
    );
    Ok(true)
}

/// Returns the owner and the last entry of a database; `None` if it does not exist or has applied nothing.
fn read_position(
    disk: &Arc<dyn Disk>,
    path: &Path,
) -> Result<Option<(Option<Identity>, Applied)>, Error> {
    if !exists(disk, path)? {
        return Ok(None);
    }
    let options = quorate_backend::Options::default();
    let backend = Backend::open(disk.clone(), path, options).map_err(Error::Backend)?;
    let applied = backend.durable();
    Ok((applied.index > 0).then(|| (backend.identity(), applied)))
}
