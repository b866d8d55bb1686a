//! Decides what Quorate's files will contain for a directory of etcd. Nothing here writes.
//!
//! Source: etcd v3.7.1 server/etcdserver/bootstrap.go `recoverSnapshot`, server/storage/backend.go `RecoverSnapshotBackend`.
mod replay;
mod v2_keys;

use quorate_backend::Applied;
use quorate_core::{ClusterMember, cluster_id, image_file, unknown_digest_until};
use quorate_disk::Disk;
use quorate_proto::raftpb::ConfChangeType;
use quorate_proto::{MemberId, Version};
use quorate_wal::{Entry, HardState, Identity, SnapshotMark};

use self::replay::{Replayed, log_from_older_snapshot, replay};
use self::v2_keys::V2Keys;
use crate::database::Database;
use crate::directories::{Directories, Format, list};
use crate::error::{Error, corrupt};
use crate::log_reader::{Location, Log};
use crate::membership::{Change, Membership};
use crate::space::{ENTRY_OVERHEAD_BYTES, Needed};
use crate::state::MemberState;
use crate::{NewCluster, Options};

/// Largest number of applied entries that are copied, for followers that lag behind. Source: etcd v3.7.1
/// `DefaultSnapshotCatchUpEntries`.
const CATCHUP_ENTRIES_MAX: usize = 5_000;
/// Largest size of these entries in bytes.
const CATCHUP_BYTES_MAX: usize = 16 << 20;
/// Largest number of entries that etcd applies before it has saved them: one batch of 1 MiB, in which a request takes more than 16
/// bytes. Source: etcd v3.7.1 server/etcdserver/raft.go `maxSizePerMsg`.
const UNSAVED_ENTRIES_MAX: u64 = (1 << 20) / 16;
/// Term of the entries that create a cluster.
const INITIAL_TERM: u64 = 1;
const DEFAULT_VERSION_MAX: Version = Version { major: 3, minor: 7 };

/// Content of the new files.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) state: MemberState,
    pub(crate) database: Database,
    pub(crate) applied: Applied,
    /// Members that replace those of the database.
    pub(crate) membership: Option<Membership>,
    /// The log of etcd; `None` for a database without one.
    pub(crate) log: Option<Log>,
    /// Position after which the new log begins.
    pub(crate) mark: SnapshotMark,
    /// True if the member was restored from a backup and has not run since.
    pub(crate) is_new_history: bool,
    /// Keys of the v2 store that the new files do not have.
    pub(crate) v2_keys: V2Keys,
    /// Entries that follow those of etcd, and import the v2 store.
    pub(crate) import: Vec<Entry>,
    /// Number of applied entries after the end of etcd's log.
    pub(crate) unsaved_entries: u64,
}

impl Plan {
    /// Reads and checks a directory of etcd, and plans its take-over.
    ///
    /// Without a log, it returns `None` if the database is empty. It plans `new_cluster` if the database is a backup or if that is
    /// forced. Snapshot files, or any other database without a log, give `Error::LogMissing`.
    pub(crate) fn read(
        disk: &dyn Disk,
        dirs: &Directories,
        new_cluster: Option<&NewCluster>,
    ) -> Result<Option<Self>, Error> {
        let database = Database::open(disk, dirs.database(Format::Etcd))?;
        if !dirs.segments(disk)?.is_empty() {
            return Self::for_member(disk, dirs, database).map(Some);
        }
        if has_snapshot_files(disk, dirs)? {
            return Err(dirs.log_missing());
        }
        if database.is_empty() {
            return Ok(None);
        }
        let is_backup = database.is_backup()?;
        match new_cluster {
            Some(new) if is_backup || new.is_forced => Self::for_backup(database, new).map(Some),
            _ => Err(dirs.log_missing()),
        }
    }

    /// Returns true if a directory without a log holds a backup.
    pub(crate) fn is_backup(disk: &dyn Disk, dirs: &Directories) -> Result<bool, Error> {
        let database = Database::open(disk, dirs.database(Format::Etcd))?;
        Ok(!has_snapshot_files(disk, dirs)? && database.is_backup()?)
    }

    /// Plans the take-over of a member that has a log. Checks that its log and its database fit together.
    ///
    /// It picks the database, finds the term of its last applied entry, and replays the log for the members and the v2
    /// keys. From these it derives the hard state and the entries of the new log.
    fn for_member(disk: &dyn Disk, dirs: &Directories, database: Database) -> Result<Self, Error> {
        let mut log = Log::read(disk, dirs)?;
        let mut database = choose_database(disk, dirs, database, &log)?;
        check_same_cluster(disk, &database, &log)?;
        let index = database.summary.index;
        let unsaved_entries = count_unsaved(dirs, index, &log)?;
        let (term, is_in_log) = applied_term(&database, &log)?;
        // etcd before 3.6 rebuilds its members from a snapshot file. If the newest file is missing, an older one is
        // used.
        let longer_log = log_from_older_snapshot(disk, dirs, &database, &log)?;
        let Replayed {
            mut membership,
            v2_keys,
            version_max,
            last_v2_index,
        } = replay(disk, dirs, &database, longer_log.as_ref().unwrap_or(&log))?;
        if !is_in_log {
            // The database is ahead of the log, so its members are used and the new log begins at its index.
            let stored = &database.summary.membership;
            let replayed = membership.take();
            // If they differ, either the database is stale, or the log lacks a change of the members.
            if replayed.is_some_and(|replayed| !replayed.has_same_peers(stored)) {
                return Err(start_etcd_first(
                    &database,
                    ", and its member list differs from the WAL's",
                ));
            }
            log.snapshot = SnapshotMark { index, term };
            log.entries.clear();
        }
        let last_index = log.last_index();
        if log.hard_state.commit > last_index {
            return Err(Error::MissingEntries {
                wal_dir: dirs.wal.clone(),
                first_index: last_index + 1,
                last_index: log.hard_state.commit,
            });
        }
        database.check()?;
        // Only a restore gives a database keys that no leader has touched, and the log that it writes begins with a snapshot.
        let is_restored = term == INITIAL_TERM && database.summary.revision > 1;
        if is_restored && log.snapshot.index == 0 {
            return Err(Error::LogPrecedesRestore(dirs.wal.clone()));
        }
        // A database without a term is from etcd 3.4, and may already contain effects of the entries after its index.
        // Its running digest, which members compare, is therefore marked as unknown for all entries of the log.
        let digest = match database.summary.term {
            Some(_) => 0,
            None => unknown_digest_until(index, last_index),
        };
        let summary = &database.summary;
        let effective = membership.as_ref().unwrap_or(&summary.membership);
        if index > 0 && effective.members.values().all(|member| member.is_learner) {
            return Err(corrupt(&database.path, 0, "the cluster has no voter"));
        }
        let mut state = MemberState::new(log.identity, summary, effective);
        state.hard_state = hard_state(&log, index);
        state.last_index = last_index;
        state.etcd_version_min = state.etcd_version_min.max(version_max);
        Ok(Self {
            // A snapshot while the term is still the initial one is taken as a sign of `etcdutl snapshot restore`.
            is_new_history: log.snapshot.index > 0 && state.hard_state.term == INITIAL_TERM,
            state,
            applied: Applied {
                index,
                term,
                digest,
            },
            mark: catchup_mark(&log, index, last_v2_index),
            database,
            membership,
            log: Some(log),
            unsaved_entries,
            v2_keys,
            import: Vec::new(),
        })
    }

    /// Plans a new single-member cluster with the data of a database, as a snapshot restore does. The Raft state
    /// restarts at index 1 and term 1, and `new.member` replaces the stored members.
    fn for_backup(mut database: Database, new: &NewCluster) -> Result<Self, Error> {
        database.check()?;
        let id = new.member.id;
        let identity = Identity {
            cluster_id: cluster_id(&[MemberId(id)]).0,
            member_id: id,
        };
        let membership = Membership {
            members: [(id, new.member.clone())].into(),
            version: database.summary.membership.version.clone(),
            ..Membership::default()
        };
        let index = 1;
        let term = INITIAL_TERM;
        let state = MemberState {
            hard_state: HardState {
                term,
                vote: id,
                commit: index,
            },
            applied_index: index,
            last_index: index,
            ..MemberState::new(identity, &database.summary, &membership)
        };
        Ok(Self {
            state,
            database,
            applied: Applied {
                index,
                term,
                digest: 0,
            },
            membership: Some(membership),
            log: None,
            mark: SnapshotMark { index, term },
            is_new_history: true,
            v2_keys: V2Keys::new(),
            import: Vec::new(),
            unsaved_entries: 0,
        })
    }

    /// Returns the entries of the new log.
    pub(crate) fn entries(&self) -> &[Location] {
        let log = self.log.as_ref();
        log.map_or(&[], |log| log.split_after(self.mark.index).1)
    }

    /// Returns the members that the cluster has once all entries of the log are applied, including uncommitted ones.
    /// An uncommitted entry may never take effect, so the members and the peer URLs that it would remove stay.
    pub(crate) fn final_members(&self, disk: &dyn Disk) -> Result<Vec<ClusterMember>, Error> {
        let stored = &self.database.summary.membership;
        let mut membership = self.membership.as_ref().unwrap_or(stored).clone();
        if let Some(log) = &self.log {
            let (_, unapplied) = log.split_after(self.applied.index);
            let conf_changes = unapplied.iter().filter(|entry| entry.is_conf_change);
            log.visit(disk, conf_changes, |entry| {
                let before = membership.clone();
                if let Some(change) = Change::of(&entry) {
                    membership.apply(change, stored);
                }
                if entry.index > log.hard_state.commit {
                    membership.include(before);
                }
                Ok(())
            })?;
        }
        Ok(membership.members.into_values().collect())
    }

    /// Removes the expired keys of the v2 store, and plans the import of the others if `options` ask for it and it is
    /// possible.
    pub(crate) fn keep_v2_keys(&mut self, disk: &dyn Disk, options: &Options) -> Result<(), Error> {
        if let Some(now_ns) = options.now_ns {
            self.v2_keys.expire(now_ns);
        }
        if !options.drop_v2_keys
            && let Some(prefix) = &options.v2_prefix
            && let Some(import) = v2_keys::import_entries(disk, self, prefix)?
        {
            self.state.last_index += import.len() as u64;
            self.import = import;
            // `v2_keys` counts the keys that would be lost, and none are now.
            self.v2_keys = V2Keys::new();
        }
        Ok(())
    }

    /// Fails if the cluster is too new, if keys of the v2 store would be lost without `drop_v2_keys`, or if the new files do not
    /// fit on the disk. Returns their estimated size.
    pub(crate) fn check(
        &self,
        disk: &dyn Disk,
        dirs: &Directories,
        options: &Options,
    ) -> Result<Needed, Error> {
        let version_max = options.version_max.unwrap_or(DEFAULT_VERSION_MAX);
        if let Some(version) = self.state.etcd_version_min.filter(|v| *v > version_max) {
            return Err(Error::NewerVersion {
                path: self.database.path.clone(),
                version: version.to_string(),
            });
        }
        let count = self.v2_keys.count();
        if count > 0 && !options.drop_v2_keys {
            return Err(Error::V2Keys { count });
        }
        let sizes = self.entries().iter().map(|entry| entry.data_bytes);
        let sizes = sizes.chain(self.import.iter().map(|entry| entry.data.len()));
        let entry_bytes = sizes.map(|bytes| bytes as u64 + ENTRY_OVERHEAD_BYTES).sum();
        let row_bytes = self.database.backend_bytes;
        let segment_bytes = options.wal.segment_bytes;
        let needed = Needed::for_quorate(row_bytes, entry_bytes, segment_bytes);
        needed.check(disk, dirs).map(|()| needed)
    }
}

/// Returns true if there are snapshot files, which only a member with a log writes.
fn has_snapshot_files(disk: &dyn Disk, dirs: &Directories) -> Result<bool, Error> {
    let names = list(disk, &dirs.snap)?;
    Ok(names.iter().any(|name| name.ends_with(".snap")))
}

/// Returns `database` if it has reached the log's snapshot, and otherwise the received database of that snapshot, which etcd
/// had not installed yet. Fails if that one is missing or too old.
fn choose_database(
    disk: &dyn Disk,
    dirs: &Directories,
    database: Database,
    log: &Log,
) -> Result<Database, Error> {
    let snapshot_index = log.snapshot.index;
    if database.summary.index >= snapshot_index {
        return Ok(database);
    }
    let received = Database::open(disk, dirs.snap.join(image_file(snapshot_index)))?;
    if received.summary.index < snapshot_index {
        return Err(Error::MissingSnapshot {
            path: received.path,
            applied_index: database.summary.index,
            snapshot_index,
        });
    }
    Ok(received)
}

/// Rejects a database that knows none of the members in the log. Members are compared because a database stores no
/// cluster id. A database without a term, as etcd 3.4 writes it, always passes.
fn check_same_cluster(disk: &dyn Disk, database: &Database, log: &Log) -> Result<(), Error> {
    let summary = &database.summary;
    // A restore by etcd 3.4 leaves the members of the old cluster in the database.
    if summary.term.is_none() || summary.membership.knows(log.identity.member_id) {
        return Ok(());
    }
    let mut ids = log.snapshot_members.clone();
    let changes = log.entries.iter().filter(|entry| entry.is_conf_change);
    log.visit(disk, changes, |entry| {
        if let Some(Change::Members(change)) = Change::of(&entry)
            && change.r#type() == ConfChangeType::ConfChangeAddNode
        {
            ids.push(change.node_id());
        }
        Ok(())
    })?;
    if ids.is_empty() || ids.iter().any(|id| summary.membership.knows(*id)) {
        return Ok(());
    }
    Err(Error::ForeignDatabase {
        path: database.path.clone(),
        identity: log.identity,
    })
}

/// Returns the number of entries that the database has applied, but that lie after the end of the log.
///
/// Fails if there are more than a crash explains: part of the log is lost then, perhaps with acknowledged entries and a
/// vote. There is no limit after a snapshot from the leader, whose database may be any distance ahead of its index.
fn count_unsaved(dirs: &Directories, applied_index: u64, log: &Log) -> Result<u64, Error> {
    let count = applied_index.saturating_sub(log.last_index());
    if count > UNSAVED_ENTRIES_MAX && !log.is_snapshot_received {
        return Err(Error::MissingEntries {
            wal_dir: dirs.wal.clone(),
            first_index: log.last_index() + 1,
            last_index: applied_index,
        });
    }
    Ok(count)
}

/// Returns the term of the last applied entry, and true if the log contains that entry. If it does not, fails with
/// `Error::StartFirst` if the log ends with a torn write, or if the database's term is missing or older than the log's.
fn applied_term(database: &Database, log: &Log) -> Result<(u64, bool), Error> {
    let index = database.summary.index;
    // Some releases do not update the stored term with every entry. One older than the snapshot's term is stale.
    let stored_term = database
        .summary
        .term
        .filter(|term| *term >= log.snapshot.term);
    let logged_term = log.term_at(index);
    if let Some(term) = logged_term {
        // An uncommitted entry at that index may be one that a new leader has replaced, so its term must match.
        let is_committed = index <= log.hard_state.commit;
        let database_agrees = stored_term.is_none_or(|stored| stored == term);
        if is_committed || database_agrees {
            return Ok((term, true));
        }
    }
    if let Some(torn) = &log.torn_write {
        let offset = torn.offset;
        let path = torn.path.display();
        let detail = format!(", as it ends with an incomplete write at byte {offset} of {path}");
        return Err(start_etcd_first(database, &detail));
    }
    // The database's term must be at least that of the log's entry at this index, or else of its last committed entry.
    let last_committed = log.hard_state.commit.min(log.last_index());
    let term_min = logged_term.or(log.term_at(last_committed)).unwrap_or(0);
    match stored_term {
        Some(term) if term >= term_min => Ok((term, false)),
        _ => Err(start_etcd_first(database, "")),
    }
}

/// Returns the error for a database that is ahead of the log in a way that only etcd can resolve. `detail` is appended
/// to the message.
fn start_etcd_first(database: &Database, detail: &str) -> Error {
    let version = match database.summary.term {
        Some(_) => "",
        None => " (use etcd 3.4 for the next step, because later versions may refuse this too)",
    };
    Error::StartFirst {
        format: Format::Etcd,
        why: format!(
            "{} has applied the entry {}, which the write-ahead log does not contain{detail}{version}",
            database.path.display(),
            database.summary.index
        ),
    }
}

/// Returns the hard state for the new log: etcd's, with a commit index of at least `applied_index`. If the last entry has a
/// newer term, the hard state gets that term and no vote.
fn hard_state(log: &Log, applied_index: u64) -> HardState {
    let commit = log.hard_state.commit.max(applied_index);
    // etcd writes the hard state after the entries, so a crash may leave entries of a newer term. It sends no message
    // before that write, so it has not voted in that term.
    match log.term_at(log.last_index()) {
        Some(term) if term > log.hard_state.term => HardState {
            term,
            vote: 0,
            commit,
        },
        _ => HardState {
            commit,
            ..log.hard_state
        },
    }
}

/// Returns the index and term after which the new log begins.
///
/// It keeps a limited number of applied entries for followers that lag behind. It keeps none up to `last_v2_index`, the
/// last applied request to the v2 store, because a follower of etcd 3.7 would crash on receiving it.
fn catchup_mark(log: &Log, applied_index: u64, last_v2_index: u64) -> SnapshotMark {
    let (applied, _) = log.split_after(applied_index);
    let mut bytes = 0;
    for (kept_count, entry) in applied.iter().rev().enumerate() {
        bytes += entry.data_bytes;
        let exceeds_limits = kept_count >= CATCHUP_ENTRIES_MAX || bytes > CATCHUP_BYTES_MAX;
        if exceeds_limits || entry.index == last_v2_index {
            // This is the newest entry that is dropped.
            return SnapshotMark {
                index: entry.index,
                term: entry.term,
            };
        }
    }
    log.snapshot
}

#[cfg(test)]
mod tests;
