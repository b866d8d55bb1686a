//! The files of a shadow, and the changes that a start makes for it.
//!
//! | file in `member` | contents |
//! |---|---|
//! | `shadow.json` | the [`Record`]. While it has no promotion, the directory starts only as a shadow |
//! | `shadow.snapshot.tmp` | a snapshot that is being fetched |
//! | `shadow.snapshot` | a whole snapshot that is proven to continue the copy. A start installs it again until it is removed |
//!
//! A snapshot is installed as a repair installs a state: it gets an index after the end of the log, and is marked there.
use std::io;
use std::path::{Path, PathBuf};

use quorate_backend::{Applied, Backend};
use quorate_core::{
    ClusterMember, backend_path, bump_revision, import_copy, mark_new_history, rows_file,
};
use quorate_disk::{Disk, OpenMode, create_dir_durable};
use quorate_shadow::{Accounts, Origin, Promotion, Record};
use quorate_snap::ImageReader;
use quorate_wal::{Batch, HardState, Identity, SnapshotMark, Wal};

use crate::data_dir::bootstrap::{Error, INITIAL_TERM, disk_error};
use crate::data_dir::{DataDir, notes};
use crate::storage::restore::REVISION_BUMP;

type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn temporary_snapshot(data_dir: &Path) -> PathBuf {
    snapshot(data_dir).with_added_extension("tmp")
}

fn snapshot(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join(notes::SHADOW_SNAPSHOT)
}

pub(crate) fn has_snapshot(dir: &DataDir) -> bool {
    dir.disk().exists(&snapshot(dir.path())).unwrap_or(true)
}

/// Stores the record durably.
pub(super) fn store(disk: &dyn Disk, data_dir: &Path, record: &Record) -> Result<(), Error> {
    notes::write(disk, data_dir, notes::SHADOW, record)
}

/// Makes the temporary snapshot the one that the next start installs, durably.
pub(super) fn accept_snapshot(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    let temporary = temporary_snapshot(data_dir);
    disk.open(&temporary, OpenMode::Read)?.sync_all()?;
    disk.rename(&temporary, &snapshot(data_dir))?;
    disk.sync_dir(&data_dir.join("member"))
}

/// Makes an empty directory that of a shadow, whose first snapshot is in the temporary file.
pub(crate) fn accept_first_snapshot(dir: &DataDir, record: &Record) -> Result<(), String> {
    store(&**dir.disk(), dir.path(), record).map_err(|error| error.to_string())?;
    accept_snapshot(&**dir.disk(), dir.path())
        .map_err(|error| format!("cannot store the source's snapshot: {error}"))
}

/// Installs the downloaded snapshot: loads it into a new database, marks that in the WAL, and moves the old database
/// aside, so that opening the directory picks the new one. Stores `record`, updated with this copy at time `unix_ms`.
///
/// `own` becomes the only member of the copy. A directory without a WAL gets one with the IDs of `founder`. If the
/// snapshot cannot be loaded, it is removed, and the shadow continues with its old copy.
pub(crate) fn install(
    dir: &mut DataDir,
    own: ClusterMember,
    founder: Option<Identity>,
    mut record: Record,
    unix_ms: u64,
) -> Result<(), Failure> {
    dir.lock_for_change()?;
    let disk = dir.disk().clone();
    let wal_dir = dir.options().wal_dir();
    let log_options = dir.options().wal.clone();
    for path in [&wal_dir, &dir.snap_dir()] {
        create_dir_durable(&*disk, path).map_err(disk_error("create", path))?;
    }
    let (wal, log) = if Wal::exists(&*disk, &wal_dir)? {
        let (wal, log) = Wal::open(disk.clone(), &wal_dir, log_options.clone())?;
        (Some(wal), Some(log))
    } else {
        (None, None)
    };
    let identity = match (&log, founder) {
        (Some(log), _) => log.identity,
        (None, Some(founder)) => distinct_from_source(founder, record.cluster_id),
        (None, None) => return Err(Error::NothingToStart.into()),
    };
    let old_state = log.as_ref().map(|log| log.hard_state).unwrap_or_default();
    let last_index = log.and_then(|log| {
        let last_entry_index = log.entries.last().map(|entry| entry.index);
        last_entry_index.max(log.snapshot.map(|mark| mark.index))
    });
    let wal_end = SnapshotMark {
        index: last_index.unwrap_or(0),
        term: old_state.term.max(INITIAL_TERM),
    };
    let mark = match load(dir, own, identity, wal_end, &mut record, unix_ms) {
        Ok(mark) => mark,
        Err(error) => {
            // A member with a WAL but no database is in the middle of an earlier attempt, and still needs the snapshot.
            if wal.is_none() || disk.exists(&backend_path(dir.path()))? {
                notes::remove(&*disk, dir.path(), notes::SHADOW_SNAPSHOT)?;
            }
            return Err(error);
        }
    };
    let mut wal = match wal {
        Some(wal) => wal,
        None => Wal::create(disk.clone(), &wal_dir, identity, log_options)?,
    };
    let hard_state = Some(HardState {
        term: mark.term,
        commit: mark.index,
        ..old_state
    });
    let _synced = wal.append(&[Batch {
        snapshot: Some(mark),
        hard_state,
        must_sync: true,
        ..Batch::default()
    }])?;
    mark_new_history(&*disk, dir.path())?;
    dir.keep_previous_copy()?;
    store(&*disk, dir.path(), &record)?;
    tracing::info!(
        revision = record.origin.revision,
        source = format!("{:x}", record.cluster_id),
        "copied the source"
    );
    Ok(notes::remove(&*disk, dir.path(), notes::SHADOW_SNAPSHOT)?)
}

/// Returns `identity` with a cluster ID that differs from the source's. Equal flags on two machines give equal IDs, and
/// a cluster must not mistake the archive of its promoted shadow for its own.
fn distinct_from_source(mut identity: Identity, source_cluster_id: u64) -> Identity {
    if identity.cluster_id == source_cluster_id {
        identity.cluster_id = !identity.cluster_id;
    }
    identity
}

/// Loads the snapshot into a new database whose index lies beyond `after`, the end of the WAL. The database has the IDs
/// of `owner`, and `own` as its only member. Notes the copy in `record`, with the time `unix_ms`.
///
/// Returns the snapshot marker that makes a start install this database once it is in the WAL.
fn load(
    dir: &DataDir,
    own: ClusterMember,
    owner: Identity,
    after: SnapshotMark,
    record: &mut Record,
    unix_ms: u64,
) -> Result<SnapshotMark, Failure> {
    let disk = dir.disk();
    let image = ImageReader::open(&**disk, &snapshot(dir.path()))?;
    let origin = Origin::of(&image)?;
    let auth = Accounts::of_image(&image)?.state;
    // The index is at least the revision. Otherwise a shadow of this shadow would mistake it for a restored cluster.
    let index = after.index + origin.revision.unsigned_abs();
    let mark = SnapshotMark { index, ..after };
    let path = dir.snap_dir().join(rows_file(index));
    if disk.exists(&path)? {
        disk.remove_file(&path)?;
    }
    let identity = quorate_backend::Identity {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
    };
    let options = quorate_backend::Options {
        identity: Some(identity),
        ..dir.options().backend
    };
    let own = ClusterMember {
        id: owner.member_id,
        ..own
    };
    let applied = Applied {
        index: mark.index,
        term: mark.term,
        digest: 0,
    };
    let imported = import_copy(
        &image,
        &Backend::open(disk.clone(), &path, options)?,
        applied,
        own,
    );
    imported.inspect_err(|_| drop(disk.remove_file(&path)))?;
    disk.sync_dir(&dir.snap_dir())?;
    record.note_copy(origin, auth, unix_ms);
    Ok(mark)
}

/// Finishes a forced promotion by raising the revision by `REVISION_BUMP`, and records that in `record`. It can be
/// repeated after a crash: a database that already has the raised revision is left alone.
pub(crate) fn raise_revision(dir: &mut DataDir, mut record: Record) -> Result<(), Failure> {
    dir.lock_for_change()?;
    let Some(Promotion { revision, .. }) = record.promotion else {
        return Ok(());
    };
    let backend = Backend::open(
        dir.disk().clone(),
        &backend_path(dir.path()),
        dir.options().backend,
    )?;
    let newest = backend.flushed_revision().map_or(0, |newest| newest.main);
    if newest < revision.saturating_add_unsigned(REVISION_BUMP) {
        bump_revision(&backend, revision, REVISION_BUMP)?;
        if let Some(flush) = backend.freeze() {
            flush.run()?;
        }
    }
    record.promotion = Some(Promotion {
        revision,
        needs_bump: false,
    });
    Ok(store(&**dir.disk(), dir.path(), &record)?)
}
