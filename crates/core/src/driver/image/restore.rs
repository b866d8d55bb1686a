//! Restore of a backup into a new data directory.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Applied, Backend, Revision, Table};
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode, create_dir_durable, is_volume_metadata};
use quorate_proto::{ClusterId, MemberId, Version, leasepb, raftpb};
use quorate_snap::{HashStatus, ImageReader, Snapshot, SnapshotId, Snapshotter};
use quorate_wal::{Batch, HardState, SnapshotMark, Wal};

use super::check::STORAGE_VERSION_KEY;
use super::error::io_error_at;
use super::import::{BatchPipeline, finish_import, import_image_with, load_rows};
use super::new_history_marker::mark_new_history;
use super::row_source::RowSource;
use super::{ImageError, Import, Sequential};
use crate::cluster::CLUSTER_VERSION_KEY;
use crate::go_json::go_json;
use crate::raft_conversion::{conf_state_json, conf_state_to_raft};
use crate::{CONF_STATE_KEY, COPY_VERSION_MAX, ClusterMember, cluster_id, member_id};

/// Name by which the database in `member/snap` is opened. The server makes it a symbolic link to `db`.
pub const BACKEND_FILE: &str = "quorate.db";
/// Name in the data directory that exists while a restore is under way.
pub const RESTORING: &str = "restoring";
/// File name of the database while it is written.
const UNFINISHED_FILE: &str = "quorate.db.restore";
/// Term of the entries that create a cluster. Source: etcd v3.7.1 etcdutl/snapshot/v3_snapshot.go `saveWALAndSnap`.
const INITIAL_TERM: u64 = 1;
const SCHEDULED_COMPACTION_KEY: &[u8] = b"scheduledCompactRev";

/// Options of a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreConfig {
    /// Path of the backup, or of the database file of a stopped member of either kind.
    pub backup: PathBuf,
    /// Skips the hash check, and accepts a backup without a hash.
    pub skip_hash_check: bool,
    /// Path of the new data directory. It may exist if it is empty, apart from files that belong to a volume.
    pub data_dir: PathBuf,
    /// Path of the new log directory, with the same condition. Default: `member/wal` in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// Name of the member that will use the directory.
    pub name: String,
    /// All members of the new cluster.
    pub members: Vec<InitialMember>,
    /// Cluster token, which is hashed into the new ids.
    pub token: String,
    /// Number by which the revision is raised. Everything before the new revision is marked as compacted.
    pub bump_revision: Option<u64>,
    /// Options of the new log.
    pub log: quorate_wal::Options,
}

/// An initial member of the new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialMember {
    /// Its name.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
}

/// Result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Id of the member that will use the directory.
    pub member_id: MemberId,
    /// Id of the new cluster.
    pub cluster_id: ClusterId,
    /// Revision at which its store starts, unless a compaction was newer.
    pub revision: i64,
}

/// Creates a data directory from a backup. It keeps keys, leases, users, roles, alarms and the cluster version, and has
/// new members.
///
/// The hash of the backup is checked first, and its pages and rows while they pass through `pipeline`. The copy of a rejected backup is
/// removed, and never gets the name of a database.
///
/// Run the restore once for each member of the new cluster,
/// with the same backup and the same members.
///
/// Source: etcd v3.7.1 etcdutl/snapshot/v3_snapshot.go `Restore`. Differs from etcd: a damaged backup
/// leaves no files. The log starts after the initial entries instead of repeating them.
///
/// # Errors
/// See [`ImageError`]. [`ImageError::Io`], [`ImageError::Backend`] and [`ImageError::Wal`] may leave an unfinished
/// directory. No member starts on it: a file marks the restore from its first step, the database gets its final name only
/// when it is complete, and the log is created last.
///
/// # Durability
/// The whole directory is durable when this function returns, if the parents of `data_dir` and `wal_dir` are.
pub fn restore_backup(
    disk: &Arc<dyn Disk>,
    restore: &RestoreConfig,
    pipeline: &mut dyn BatchPipeline,
) -> Result<Restored, ImageError> {
    let initial_cluster = InitialCluster::from_config(restore)?;
    check_directories(&**disk, restore)?;
    // The marker comes first, because no member may start on the directory while the backup is read.
    let marker = Marker::create(&**disk, &restore.data_dir)?;
    let written = open_backup(disk, restore)
        .and_then(|backup| write_backend(disk, restore, &*backup, &initial_cluster, pipeline));
    // A rejected backup leaves no files behind.
    let revision = written.inspect_err(|_| marker.cancel())?;
    mark_new_history(&**disk, &restore.data_dir).map_err(io_error_at(&restore.data_dir))?;
    write_snapshot_and_wal(disk, restore, &initial_cluster)?;
    marker.remove()?;
    Ok(Restored {
        member_id: initial_cluster.member_id,
        cluster_id: initial_cluster.cluster_id,
        revision: revision.main,
    })
}

/// The file that keeps a member from starting on an unfinished restore.
struct Marker<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    /// Directories that were created for it, the innermost first.
    new_dirs: Vec<&'a Path>,
}

impl<'a> Marker<'a> {
    /// Creates the file and its directory durably.
    fn create(disk: &'a dyn Disk, dir: &'a Path) -> Result<Self, ImageError> {
        let is_missing = |dir: &&Path| disk.exists(dir).is_ok_and(|exists| !exists);
        let new_dirs = dir.ancestors().take_while(is_missing).collect();
        make_directory(disk, dir)?;
        let path = dir.join(RESTORING);
        let created = disk.open(&path, OpenMode::Create);
        created.map_err(io_error_at(&path))?;
        disk.sync_dir(dir).map_err(io_error_at(dir))?;
        Ok(Self {
            disk,
            dir,
            new_dirs,
        })
    }

    fn remove(&self) -> Result<(), ImageError> {
        let path = self.dir.join(RESTORING);
        self.disk.remove_file(&path).map_err(io_error_at(&path))?;
        self.disk.sync_dir(self.dir).map_err(io_error_at(self.dir))
    }

    /// Removes all that was created, up to an unfinished database. The marker stays if anything else does. Ignores errors, because the
    /// caller reports why the restore has failed.
    fn cancel(&self) {
        let snap_dir = snap_dir(self.dir);
        let member_dir = self.dir.join("member");
        let _ = self.disk.remove_file(&snap_dir.join(UNFINISHED_FILE));
        let _ = self.disk.remove_dir(&snap_dir);
        let _ = self.disk.remove_dir(&member_dir);
        if self.disk.exists(&member_dir).unwrap_or(true) || self.disk.sync_dir(self.dir).is_err() {
            return;
        }
        let _ = self.remove();
        for dir in &self.new_dirs {
            let _ = self.disk.remove_dir(dir);
        }
    }
}

/// Opens a backup, or a database file of Quorate without changing it, and checks its hash. A file without a valid hash is accepted
/// only with `skip_hash_check`.
fn open_backup(
    disk: &Arc<dyn Disk>,
    restore: &RestoreConfig,
) -> Result<Box<dyn RowSource>, ImageError> {
    let path = &restore.backup;
    let not_an_image = match ImageReader::open(&**disk, path) {
        Ok(image) => {
            if !restore.skip_hash_check {
                match image.check_hash()? {
                    HashStatus::Whole => {}
                    HashStatus::Broken => return Err(ImageError::BrokenSeal(path.clone())),
                    HashStatus::Absent => return Err(ImageError::NoSeal(path.clone())),
                }
            }
            if image.buckets().next().is_none() {
                return Err(ImageError::NoTables(path.clone()));
            }
            return Ok(Box::new(image));
        }
        Err(error @ quorate_snap::Error::NotAnImage { .. }) => error,
        Err(error) => return Err(error.into()),
    };
    // The file may be a Quorate database. Opening one may write to it, so the writes go to a copy-on-write view.
    let view = Arc::new(CopyOnWriteDisk::new(Arc::clone(disk)));
    let backend = match Backend::open(view, path, quorate_backend::Options::default()) {
        Err(quorate_backend::Error::ForeignFile { .. }) => return Err(not_an_image.into()),
        opened => opened?,
    };
    // A database file never has a hash.
    if !restore.skip_hash_check {
        return Err(ImageError::NoSeal(path.clone()));
    }
    if backend.durable().index == 0 {
        return Err(ImageError::NoTables(path.clone()));
    }
    Ok(Box::new(backend))
}

/// Members of a new cluster, and the values computed from them.
struct InitialCluster {
    member_id: MemberId,
    cluster_id: ClusterId,
    /// Ordered by id.
    members: Vec<ClusterMember>,
    /// Index of the last entry that adds an initial member.
    last_index: u64,
}

impl InitialCluster {
    /// Computes the ids of the new cluster and of its members. Fails if no member has the name `restore.name`.
    fn from_config(restore: &RestoreConfig) -> Result<Self, ImageError> {
        let mut members: Vec<ClusterMember> = restore
            .members
            .iter()
            .map(|member| ClusterMember {
                id: member_id(&member.peer_urls, &restore.token, None).0,
                peer_urls: member.peer_urls.clone(),
                name: member.name.clone(),
                ..ClusterMember::default()
            })
            .collect();
        members.sort_by_key(|member| member.id);
        let ids: Vec<MemberId> = members.iter().map(|member| MemberId(member.id)).collect();
        let own = members
            .iter()
            .find(|member| member.name == restore.name)
            .ok_or_else(|| ImageError::UnknownMember(restore.name.clone()))?;
        Ok(Self {
            member_id: MemberId(own.id),
            cluster_id: cluster_id(&ids),
            last_index: u64::try_from(members.len()).unwrap_or(u64::MAX),
            members,
        })
    }
}

fn conf_state_of(members: &[ClusterMember]) -> raftpb::ConfState {
    raftpb::ConfState {
        voters: members.iter().map(|member| member.id).collect(),
        auto_leave: Some(false),
        ..raftpb::ConfState::default()
    }
}

/// Returns the rows that replace the old members and configuration in the database.
fn member_rows(members: &[ClusterMember]) -> Vec<(Table, Bytes, Bytes)> {
    let mut rows = Vec::with_capacity(members.len());
    for member in members {
        let key = Bytes::from(format!("{:x}", member.id));
        let value = Bytes::from(go_json(member));
        rows.push((Table::Members, key, value));
    }
    let conf_state = conf_state_json(&conf_state_to_raft(&conf_state_of(members)));
    let key = Bytes::from_static(CONF_STATE_KEY);
    rows.push((Table::Meta, key, conf_state.into()));
    rows
}

/// Rejects directories that are not empty. Differs from etcd: the log directory may exist if it is empty, so that both
/// directories can be roots of volumes.
fn check_directories(disk: &dyn Disk, restore: &RestoreConfig) -> Result<(), ImageError> {
    if !is_empty_dir(disk, &restore.data_dir)? {
        return Err(ImageError::NotEmpty(restore.data_dir.clone()));
    }
    match &restore.wal_dir {
        Some(wal_dir) if !is_empty_dir(disk, wal_dir)? => {
            Err(ImageError::WalDirExists(wal_dir.clone()))
        }
        _ => Ok(()),
    }
}

/// Returns true if the directory is missing, or contains only files that belong to a volume.
fn is_empty_dir(disk: &dyn Disk, dir: &Path) -> Result<bool, ImageError> {
    match disk.read_dir(dir) {
        Ok(names) => Ok(names.iter().all(|name| is_volume_metadata(name))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        Err(error) => Err(io_error_at(dir)(error)),
    }
}

/// Returns the revision that is `bump` above `newest`. Source: etcd v3.7.1 etcdutl/snapshot/v3_snapshot.go
/// `modifyLatestRevision`.
fn raise_revision(newest: Revision, bump: u64) -> Result<Revision, ImageError> {
    let bump = i64::try_from(bump).map_err(|_| ImageError::RevisionOverflow)?;
    let main = newest.main.checked_add(bump);
    // The store needs a free revision above this one.
    main.filter(|main| *main < i64::MAX - 1)
        .map(|main| Revision::new(main, 0))
        .ok_or(ImageError::RevisionOverflow)
}

/// Raises the revision of a backend that no store uses any more to `bump` above `revision`, and marks all history before it
/// as compacted. `revision` must not be below that of the backend. Returns the new revision.
///
/// # Errors
/// [`ImageError::RevisionOverflow`].
pub fn bump_revision(backend: &Backend, revision: i64, bump: u64) -> Result<i64, ImageError> {
    let newest = raise_revision(Revision::new(revision, 0), bump)?;
    let applied = backend.applied();
    let mut txn = backend.begin_apply(applied.index, applied.term);
    // As in etcd: a scheduled compaction at the new revision, and an empty record that makes it the newest revision.
    let mark = Bytes::copy_from_slice(newest.table_key(false).as_bytes());
    txn.put(Table::Meta, SCHEDULED_COMPACTION_KEY, mark);
    txn.put_revision(newest, false, Bytes::new());
    txn.commit(applied.digest);
    Ok(newest.main)
}

/// Creates the database from the backup, with the members of the new cluster. Returns its newest revision. If that was raised, all
/// history before it is marked as compacted.
fn write_backend(
    disk: &Arc<dyn Disk>,
    restore: &RestoreConfig,
    backup: &dyn RowSource,
    initial_cluster: &InitialCluster,
    pipeline: &mut dyn BatchPipeline,
) -> Result<Revision, ImageError> {
    let snap_dir = snap_dir(&restore.data_dir);
    make_directory(&**disk, &snap_dir)?;
    let unfinished = snap_dir.join(UNFINISHED_FILE);
    let options = quorate_backend::Options {
        identity: Some(quorate_backend::Identity {
            cluster_id: initial_cluster.cluster_id.0,
            member_id: initial_cluster.member_id.0,
        }),
        ..quorate_backend::Options::default()
    };
    let backend = Backend::open(Arc::clone(disk), &unfinished, options)?;
    let mut import = Import {
        applied: Some(Applied {
            index: initial_cluster.last_index,
            term: INITIAL_TERM,
            digest: 0,
        }),
        without: vec![Table::Members, Table::MembersRemoved],
        with: member_rows(&initial_cluster.members),
        newest: None,
    };
    let info = load_rows(backup, &backend, &import.without, pipeline)?;
    let mut newest = info.revision;
    if let Some(bump) = restore.bump_revision {
        newest = raise_revision(newest, bump)?;
        // As in etcd: a scheduled compaction at the new revision, and an empty record that makes it the newest
        // revision.
        let mark = Bytes::copy_from_slice(newest.table_key(false).as_bytes());
        let key = Bytes::from_static(SCHEDULED_COMPACTION_KEY);
        import.with.push((Table::Meta, key, mark));
        import.newest = Some((newest, Bytes::new()));
    }
    finish_import(&backend, import, &info)?;
    drop(backend);
    let path = backend_path(&restore.data_dir);
    disk.rename(&unfinished, &path)
        .map_err(io_error_at(&path))?;
    disk.sync_dir(&snap_dir).map_err(io_error_at(&snap_dir))?;
    Ok(newest)
}

/// Fills a new backend with the keys, leases and users of another cluster's image, for the sole member `own`. Each lease gets its
/// full TTL. Members, alarms and a downgrade are left out. The versions are kept, but lowered to at most `COPY_VERSION_MAX`.
/// `applied` becomes the last applied entry of the new backend.
///
/// # Errors
/// Those of [`import_image`](super::import_image).
pub fn import_copy(
    image: &ImageReader,
    backend: &Backend,
    applied: Applied,
    own: ClusterMember,
) -> Result<(), ImageError> {
    // These rows are written after those of the image, and replace the ones with the same keys.
    let mut rows = member_rows(&[own]);
    for row in image.rows(Table::Lease.name().as_bytes()) {
        let (key, value) = row?;
        // A remaining TTL is a checkpoint, which would shorten the lease.
        if let Ok(mut lease) = leasepb::Lease::decode(value)
            && lease.remaining_ttl != 0
        {
            lease.remaining_ttl = 0;
            rows.push((Table::Lease, key, lease.encode_to_vec().into()));
        }
    }
    for (table, version_key) in [
        (Table::Meta, STORAGE_VERSION_KEY),
        (Table::Cluster, CLUSTER_VERSION_KEY),
    ] {
        for row in image.rows(table.name().as_bytes()) {
            let (key, value) = row?;
            if key == version_key
                && let Some(version) = Version::parse(&String::from_utf8_lossy(&value))
            {
                let capped = version.min(COPY_VERSION_MAX);
                rows.push((table, key, capped.to_string().into()));
            }
        }
    }
    let import = Import {
        applied: Some(applied),
        without: vec![
            Table::Members,
            Table::MembersRemoved,
            Table::Alarm,
            Table::Cluster,
        ],
        with: rows,
        newest: None,
    };
    import_image_with(image, backend, import, &mut Sequential).map(drop)
}

/// Writes a snapshot file that contains only the members, and a log that starts after it.
fn write_snapshot_and_wal(
    disk: &Arc<dyn Disk>,
    restore: &RestoreConfig,
    initial_cluster: &InitialCluster,
) -> Result<(), ImageError> {
    let member = initial_cluster.member_id.0;
    let cluster = initial_cluster.cluster_id.0;
    let position = SnapshotId {
        term: INITIAL_TERM,
        index: initial_cluster.last_index,
    };
    let body = raftpb::Snapshot {
        data: Some(
            serde_json::to_vec(&initial_cluster.members)
                .expect("members are plain data")
                .into(),
        ),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state_of(&initial_cluster.members)),
            index: Some(position.index),
            term: Some(position.term),
        }),
    };
    let snap_identity = quorate_snap::Identity {
        cluster_id: cluster,
        member_id: member,
    };
    let snapshotter = Snapshotter::open(
        Arc::clone(disk),
        &snap_dir(&restore.data_dir),
        snap_identity,
    )?;
    snapshotter.save(&Snapshot {
        id: position,
        body: body.encode_to_vec().into(),
    })?;
    let wal_dir = restore
        .wal_dir
        .clone()
        .unwrap_or_else(|| restore.data_dir.join("member").join("wal"));
    let wal_identity = quorate_wal::Identity {
        cluster_id: cluster,
        member_id: member,
    };
    let options = restore.log.clone();
    let mut wal = Wal::create(Arc::clone(disk), &wal_dir, wal_identity, options)?;
    let batch = Batch {
        snapshot: Some(SnapshotMark {
            index: position.index,
            term: position.term,
        }),
        hard_state: Some(HardState {
            term: INITIAL_TERM,
            // All members of the new cluster store a vote for the same one, as after an election.
            vote: initial_cluster.members.first().map_or(0, |first| first.id),
            commit: initial_cluster.last_index,
        }),
        must_sync: true,
        ..Batch::default()
    };
    let _synced = wal.append(&[batch])?;
    Ok(())
}

/// Returns the path of a member's database.
#[must_use]
pub fn backend_path(data_dir: &Path) -> PathBuf {
    snap_dir(data_dir).join(BACKEND_FILE)
}

fn snap_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("snap")
}

/// Creates a directory and its missing parents. Makes their names durable, as far as the existing parents can be read.
fn make_directory(disk: &dyn Disk, path: &Path) -> Result<(), ImageError> {
    let _is_durable = create_dir_durable(disk, path).map_err(io_error_at(path))?;
    Ok(())
}
