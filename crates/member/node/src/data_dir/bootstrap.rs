//! Opens a data directory: decides between a first start and a restart, opens the log and the backend, and restores the
//! state.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lost_log::{adopt_database, begin_after_database, continue_short_log};
use prost::Message as _;
use quorate_backend::{Backend, COPY_SUFFIX};
use quorate_core::Sequential;
use quorate_core::{
    BACKEND_FILE, Cluster, ClusterMember, RecoveredLog, Stores, image_file, is_received_file,
    mark_new_history, rows_file,
};
use quorate_disk::replace::remove_leftovers;
use quorate_disk::{Disk, File, OpenMode, create_dir_durable};
use quorate_proto::raftpb::{ConfChange, ConfChangeType, ConfState};
use quorate_proto::{ClusterId, MemberId};
use quorate_snap::Snapshotter;
use quorate_wal::{Batch, Entry, HardState, Recovered, Wal};

use crate::data_dir::recovery::{self, Restore};
use crate::data_dir::unused_space::shrink_if_disk_is_full;
use crate::data_dir::{DEFAULT_WAL_DIR, SNAP_DIR, force_new_cluster, is_one_lineage, notes};

mod durability;
mod error;
pub(crate) mod etcd_files;
mod identity;
mod lost_log;
mod repair;

pub use super::snapshot_dir::SnapshotDir;
pub use error::Error;
pub(crate) use error::disk_error;
pub use identity::Start;
pub use repair::{InstallError, Repair};

/// Options for [`open`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Directory of the log; `member/wal` in the data directory if `None`.
    pub wal_dir: Option<PathBuf>,
    /// Kind of start for a directory without a log. A directory with a log needs this only if the start that created
    /// the log stopped before it had written the initial members.
    pub start: Start,
    /// True if a member with data must continue as the only one of its cluster (`--force-new-cluster`).
    pub alone: bool,
    /// Options of the log.
    pub wal: quorate_wal::Options,
    /// Options of the backend.
    pub backend: quorate_backend::Options,
    /// Options for restoring the state.
    pub recovery: recovery::Options,
}

impl Options {
    pub(crate) fn wal_dir(&self) -> PathBuf {
        let usual = || self.data_dir.join(DEFAULT_WAL_DIR);
        self.wal_dir.clone().unwrap_or_else(usual)
    }

    pub(crate) fn snap_dir(&self) -> PathBuf {
        self.data_dir.join(SNAP_DIR)
    }

    /// Returns the member's directories, each after those that contain it.
    pub(crate) fn dirs(&self) -> [PathBuf; 4] {
        [
            self.data_dir.clone(),
            self.data_dir.join("member"),
            self.snap_dir(),
            self.wal_dir(),
        ]
    }
}

/// An opened data directory.
pub struct Opened {
    /// Id of this member.
    pub member_id: MemberId,
    /// Id of its cluster.
    pub cluster_id: ClusterId,
    /// The log, ready to append.
    pub wal: Wal,
    /// Contents of the log.
    pub log: RecoveredLog,
    /// Torn tail that was removed, if the last write was incomplete.
    pub torn_tail: Option<quorate_wal::TornTail>,
    /// All replicated state.
    pub stores: Stores,
    /// Snapshot files.
    pub snapshotter: Snapshotter,
    /// True if this was the first start.
    pub is_new: bool,
    /// Directory of the log.
    pub wal_dir: PathBuf,
    /// Directory and options for the databases of received snapshots.
    pub place: SnapshotDir,
    /// Lock of the directory. It is held while the member runs, so that no second process opens the directory.
    pub lock: Box<dyn File>,
}

/// Term of the entries that add the initial members. Source: etcd v3.7.1 raft Bootstrap.
pub(crate) const INITIAL_TERM: u64 = 1;
pub(crate) const LOCK_FILE: &str = "lock";
/// Entry type of a configuration change.
pub(crate) const CONF_CHANGE: u8 = 1;

/// Opens a data directory. An empty one starts a new cluster or joins one, as [`Options::start`] says.
///
/// # Errors
/// See [`Error`]. A directory stays unchanged if it belongs to another program, has a newer format or is in use.
///
/// # Durability
/// All that the next start needs is on stable storage when it returns, even if the directory has just been copied.
pub fn open(disk: &Arc<dyn Disk>, options: &Options, restore: Restore) -> Result<Opened, Error> {
    open_with_lock(disk, options, restore, None, false)
}

/// Opens the log and the database as `open` does, creates what is missing, checks that they belong together, and
/// restores the state. Then forces a new cluster if `options.alone` is set.
///
/// `lock` is the lock of the directory if the caller already holds it. With `may_shrink`, an oversized database on a
/// nearly full disk is shrunk first.
pub(crate) fn open_with_lock(
    disk: &Arc<dyn Disk>,
    options: &Options,
    restore: Restore,
    lock: Option<Box<dyn File>>,
    may_shrink: bool,
) -> Result<Opened, Error> {
    let snap_dir = options.snap_dir();
    let wal_dir = options.wal_dir();
    if etcd_files::needs_conversion(disk, options)? {
        return Err(Error::Etcd(options.data_dir.clone()));
    }
    for dir in &options.dirs() {
        if !exists(disk, dir)? {
            make_directory(disk, dir)?;
        }
        disk.pin_dir(dir).map_err(disk_error("open", dir))?;
    }
    let lock = match lock {
        Some(lock) => lock,
        None => lock_and_finish_replacements(disk, options)?,
    };
    durability::sync_names_and_notes(&**disk, options)?;
    // Files that a killed start left behind may not be a log yet.
    let has_log = Wal::exists(disk.as_ref(), &wal_dir).map_err(Error::Wal)?;
    let backend_path = snap_dir.join(BACKEND_FILE);
    // A forced start creates an empty log for a database that has lost its own. Any other start fails in that case.
    let has_log = has_log || adopt_database(disk, &backend_path, &wal_dir, options)?;
    let (mut wal, mut recovered) = if has_log {
        open_wal(disk, &wal_dir, &backend_path, options)?
    } else {
        create_wal(disk, &wal_dir, options)?
    };
    let identity = recovered.identity;
    let torn_tail = recovered.torn_tail.take();
    let backend_options = quorate_backend::Options {
        identity: Some(quorate_backend::Identity {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
        }),
        ..options.backend
    };
    let snapshot_dir = SnapshotDir::new(disk, &snap_dir, backend_path, backend_options);
    let mut backend = open_backend(&snapshot_dir, &recovered)?;
    let stored_lineage = notes::read_lineage(&**disk, &options.data_dir, identity);
    if has_log && !is_one_lineage(stored_lineage, Some(&backend), &recovered) {
        return Err(Error::LogOfOtherHistory(wal_dir));
    }
    // A log that ends before the database is advanced to it where that is safe. Otherwise the next check rejects it.
    continue_short_log(&backend, &mut wal, &mut recovered, options.alone)?;
    let mut log = check_log_matches_backend(&backend, recovered)?;
    // Only now is it proven that the member needs no other version of its files.
    for dir in etcd_files::directories(options).with_replaced_files() {
        match remove_leftovers(&**disk, &dir) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!(
                ?removed,
                "removed the leftovers of an interrupted replacement"
            ),
            Err(error) => {
                tracing::warn!(path = %dir.display(), %error, "cannot remove an outdated version of a file");
            }
        }
    }
    if may_shrink {
        backend = shrink_if_disk_is_full(&snapshot_dir, backend).map_err(Error::Backend)?;
    }
    let stores = restore(&backend, &options.recovery, None).map_err(Error::Recovery)?;
    log.conf_state = conf_state(&stores.cluster, &log.entries, backend.durable().index)?;
    if options.alone && has_log {
        restart_as_standalone(disk, options, &stores, &mut wal, &mut log)?;
    }
    let snap_identity = quorate_snap::Identity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    };
    let snapshotter =
        Snapshotter::open(disk.clone(), &snap_dir, snap_identity).map_err(Error::Snap)?;
    Ok(Opened {
        member_id: MemberId(identity.member_id),
        cluster_id: ClusterId(identity.cluster_id),
        wal,
        log,
        torn_tail,
        stores,
        snapshotter,
        is_new: !has_log,
        wal_dir,
        place: snapshot_dir,
        lock,
    })
}

/// Locks the data directory, and puts the files in their place whose replacement was interrupted.
pub(crate) fn lock_and_finish_replacements(
    disk: &Arc<dyn Disk>,
    options: &Options,
) -> Result<Box<dyn File>, Error> {
    let lock = lock_directory(disk, &options.data_dir)?;
    let finished = etcd_files::directories(options).finish_replacements(&**disk);
    finished.map_err(Error::TakeOver)?;
    Ok(lock)
}

/// Makes a member the only one of its cluster, and marks the data directory as the start of a new history, because
/// other members may still hold the old one. Fails with `Error::Removed` if the member was removed from its cluster.
fn restart_as_standalone(
    disk: &Arc<dyn Disk>,
    options: &Options,
    stores: &Stores,
    wal: &mut Wal,
    log: &mut RecoveredLog,
) -> Result<(), Error> {
    let own_id = wal.identity().member_id;
    if stores.cluster.is_removed(own_id) {
        return Err(Error::Removed);
    }
    mark_new_history(disk.as_ref(), &options.data_dir)
        .map_err(disk_error("write into", &options.data_dir))?;
    force_new_cluster::force_new_cluster(wal, log, own_id, stores.backend.durable().index)
}

/// Returns true if another process holds the lock of a data directory that was opened before.
pub(crate) fn is_locked(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<bool, Error> {
    let path = data_dir.join("member").join(LOCK_FILE);
    // A directory of etcd has no such file, and gets none before it is taken over.
    if !exists(disk, &path)? {
        return Ok(false);
    }
    match lock_directory(disk, data_dir) {
        Ok(_) => Ok(false),
        Err(Error::InUse(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Opens the database, and replaces it with the received snapshot if it is older than the newest snapshot in the log:
/// the member stopped before the installation. Then removes all remaining received files and copies of the database.
fn open_backend(snapshot_dir: &SnapshotDir, recovered: &Recovered) -> Result<Backend, Error> {
    let mut backend = Backend::open(
        snapshot_dir.disk.clone(),
        &snapshot_dir.backend_path,
        snapshot_dir.options,
    )
    .map_err(Error::Backend)?;
    let mark = recovered.snapshot.unwrap_or_default().index;
    let has = |name: String| exists(&snapshot_dir.disk, &snapshot_dir.snap_dir.join(name));
    let applied = backend.durable().index;
    if applied >= mark {
        tracing::info!(
            "consistent-index" = applied,
            "snapshot-index" = mark,
            "Skipping snapshot backend"
        );
    } else if has(rows_file(mark))? || has(image_file(mark))? {
        tracing::info!(
            "consistent-index" = applied,
            "snapshot-index" = mark,
            "Recovering from snapshot backend"
        );
        drop(backend);
        backend = snapshot_dir
            .install(mark, &mut Sequential)
            .map_err(Error::Install)?;
    }
    let names = snapshot_dir.disk.read_dir(&snapshot_dir.snap_dir);
    for name in names.map_err(disk_error("list", &snapshot_dir.snap_dir))? {
        let text = name.to_string_lossy();
        if is_received_file(&text) || text.ends_with(COPY_SUFFIX) {
            let path = snapshot_dir.snap_dir.join(&name);
            let removed = snapshot_dir.disk.remove_file(&path);
            removed.map_err(disk_error("remove", &path))?;
        }
    }
    Ok(backend)
}

/// Creates a directory durably, with all directories above it. If a crash removed the directory, the log in it would be
/// lost.
fn make_directory(disk: &Arc<dyn Disk>, path: &Path) -> Result<(), Error> {
    let is_durable = create_dir_durable(disk.as_ref(), path).map_err(disk_error("create", path))?;
    if !is_durable {
        tracing::warn!(
            path = %path.display(),
            "cannot sync the parent directory because it is not readable; a machine crash may lose the new directory"
        );
    }
    Ok(())
}

pub(crate) fn exists(disk: &Arc<dyn Disk>, path: &Path) -> Result<bool, Error> {
    disk.exists(path).map_err(disk_error("look for", path))
}

/// Locks a data directory that has `member`, and returns the handle that holds the lock. Fails with
/// `Error::InUse` if another process holds it.
fn lock_directory(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<Box<dyn File>, Error> {
    let path = &data_dir.join("member").join(LOCK_FILE);
    let file = disk
        .open(path, OpenMode::CreateOrOpen)
        .map_err(disk_error("open", path))?;
    if file.try_lock().map_err(disk_error("lock", path))? {
        Ok(file)
    } else {
        Err(Error::InUse(data_dir.to_owned()))
    }
}

/// Opens an existing log. Writes the initial members if it is empty and has the ids of the new cluster in
/// `options.start`: the first start stopped before writing them. The empty log of a member that has joined stays empty.
/// In a forced start, an empty log begins after the database.
fn open_wal(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    backend_path: &Path,
    options: &Options,
) -> Result<(Wal, Recovered), Error> {
    let (mut wal, mut recovered) =
        Wal::open(disk.clone(), dir, options.wal.clone()).map_err(Error::Wal)?;
    let is_empty = recovered.entries.is_empty()
        && recovered.snapshot.is_none()
        && recovered.hard_state == HardState::default();
    if !is_empty {
        return Ok((wal, recovered));
    }
    if options.alone && begin_after_database(disk, backend_path, &mut wal, &mut recovered)? {
        return Ok((wal, recovered));
    }
    if options.start.identity() == Some(recovered.identity) {
        write_initial_members(&mut wal, &mut recovered, options)?;
    }
    Ok((wal, recovered))
}

/// Creates the log of a member without data, with the entries of the initial members if it founds a cluster. Fails with
/// `Error::NothingToStart` for `Start::Restart`.
fn create_wal(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &Options,
) -> Result<(Wal, Recovered), Error> {
    let identity = options.start.identity().ok_or(Error::NothingToStart)?;
    let mut wal =
        Wal::create(disk.clone(), dir, identity, options.wal.clone()).map_err(Error::Wal)?;
    let mut recovered = Recovered {
        identity,
        hard_state: HardState::default(),
        snapshot: None,
        entries: Vec::new(),
        torn_tail: None,
    };
    write_initial_members(&mut wal, &mut recovered, options)?;
    Ok((wal, recovered))
}

/// Writes the first entries of a new cluster's log: the committed configuration changes that add its members. They are
/// the same on every initial member. Does nothing unless the start is `Start::Found`.
///
/// Source: etcd v3.7.1 server/etcdserver/bootstrap.go, raft v3.7.0 bootstrap.go.
fn write_initial_members(
    wal: &mut Wal,
    recovered: &mut Recovered,
    options: &Options,
) -> Result<(), Error> {
    let Start::Found { members, .. } = &options.start else {
        return Ok(());
    };
    let to_entry = |(index, member): (u64, &ClusterMember)| {
        let change = ConfChange {
            id: None,
            r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(member.id),
            context: Some(Cluster::member_context(member)),
        };
        Entry {
            term: INITIAL_TERM,
            index,
            kind: CONF_CHANGE,
            data: change.encode_to_vec().into(),
        }
    };
    recovered.entries = (1..).zip(members).map(to_entry).collect();
    recovered.hard_state = HardState {
        term: INITIAL_TERM,
        vote: 0,
        commit: members.len() as u64,
    };
    let batch = Batch {
        ticket: 0,
        entries: recovered.entries.clone(),
        hard_state: Some(recovered.hard_state),
        snapshot: None,
        must_sync: true,
    };
    let _synced = wal.append(&[batch]).map_err(Error::Wal)?;
    Ok(())
}

/// Checks that the backend's applied index lies within the log, and returns the log. Its `conf_state` is still empty.
fn check_log_matches_backend(
    backend: &Backend,
    recovered: Recovered,
) -> Result<RecoveredLog, Error> {
    let applied = backend.durable().index;
    let snapshot = recovered.snapshot.unwrap_or_default();
    let last = recovered.entries.last().map_or(snapshot.index, |e| e.index);
    if applied < snapshot.index {
        return Err(Error::BackendTooOld {
            applied,
            first: snapshot.index,
        });
    }
    if applied > last {
        return Err(Error::LogTooShort { last, applied });
    }
    Ok(RecoveredLog {
        snapshot,
        entries: recovered.entries,
        hard_state: recovered.hard_state,
        conf_state: ConfState::default(),
    })
}

/// Returns the index and the member id of an entry that adds an initial member; `None` for any other entry.
fn initial_member(entry: &Entry) -> Option<(u64, u64)> {
    if entry.kind != CONF_CHANGE || entry.term != INITIAL_TERM {
        return None;
    }
    let change = ConfChange::decode(entry.data.clone()).ok()?;
    let adds = change.r#type() == ConfChangeType::ConfChangeAddNode;
    adds.then_some((entry.index, change.node_id?))
}

/// Returns the Raft configuration at the applied index, or all initial members as voters if the entries that add them
/// are not all applied yet. Fails if entries were applied but there is no voter.
fn conf_state(cluster: &Cluster, entries: &[Entry], applied: u64) -> Result<ConfState, Error> {
    let initial_members: Vec<(u64, u64)> = entries.iter().map_while(initial_member).collect();
    let has_unapplied_initial_member = initial_members
        .last()
        .is_some_and(|(index, _)| *index > applied);
    if has_unapplied_initial_member {
        return Ok(ConfState {
            voters: initial_members.iter().map(|(_, id)| *id).collect(),
            ..ConfState::default()
        });
    }
    let conf_state = cluster.conf_state();
    if applied > 0 && conf_state.voters.is_empty() {
        return Err(Error::ConfState);
    }
    Ok(conf_state)
}
