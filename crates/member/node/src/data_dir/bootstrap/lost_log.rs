//! A database whose log is lost or too old, so that acknowledged writes may be missing.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Identity};
use quorate_core::Cluster;
use quorate_disk::Disk;
use quorate_wal::{Batch, HardState, Recovered, SnapshotMark, Wal};

use super::{Error, Options, exists};

/// Handles a start without a log. If there is a database that has applied entries, this creates an empty log with its
/// ids and returns true, or fails with `Error::LogMissing` unless `--force-new-cluster` is set (`options.alone`).
/// Returns false if there is no such database.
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
    let Some((_, applied)) = read_position(disk, backend_path)? else {
        return Ok(false);
    };
    skip_to(applied, wal, recovered)?;
    tracing::warn!(
        "consistent-index" = applied.index,
        "the database had no WAL; writes after this index are lost, and their revisions will be reused"
    );
    Ok(true)
}

/// Moves the start of a WAL that ends before its database to the database's last entry. This happens to a copy of a
/// running member's files. It does nothing unless the member is the only voter or the start is forced, because other
/// members may rely on a vote or an entry that the WAL has lost.
pub(super) fn continue_short_log(
    backend: &Backend,
    wal: &mut Wal,
    recovered: &mut Recovered,
    is_forced: bool,
) -> Result<(), Error> {
    let applied = backend.durable();
    let own_id = recovered.identity.member_id;
    let last_entry_index = recovered.entries.last().map(|entry| entry.index);
    let last_index = last_entry_index.or(recovered.snapshot.map(|mark| mark.index));
    let ends_before_database = last_index.is_some_and(|index| index < applied.index);
    let is_only_voter = || {
        Cluster::restore(backend, usize::MAX)
            .is_ok_and(|cluster| cluster.conf_state().voters == [own_id])
    };
    if ends_before_database && (is_forced || is_only_voter()) {
        skip_to(applied, wal, recovered)?;
        tracing::warn!(
            "last-index" = last_index,
            "consistent-index" = applied.index,
            "the WAL is older than the database; continuing from the database, without any later writes, whose revisions will be reused"
        );
    }
    Ok(())
}

/// Appends a snapshot marker for the given applied entry durably, so that the log begins after it. Updates `recovered`
/// to match, which drops its entries.
fn skip_to(
    Applied { index, term, .. }: Applied,
    wal: &mut Wal,
    recovered: &mut Recovered,
) -> Result<(), Error> {
    recovered.entries.clear();
    recovered.snapshot = Some(SnapshotMark { index, term });
    recovered.hard_state = HardState {
        term: term.max(recovered.hard_state.term),
        commit: index,
        ..recovered.hard_state
    };
    let batch = Batch {
        snapshot: recovered.snapshot,
        hard_state: Some(recovered.hard_state),
        must_sync: true,
        ..Batch::default()
    };
    wal.append(&[batch]).map(drop).map_err(Error::Wal)
}

/// Returns the ids that a database records, if any, and its last applied entry; `None` if the database does not exist
/// or has applied nothing.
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
