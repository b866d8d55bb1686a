//! Replays the entries after the snapshot, for the state that etcd does not keep in its database.
use bytes::Bytes;
use quorate_disk::Disk;
use quorate_proto::Version;

use super::v2_keys::V2Keys;
use crate::database::{Database, check_version};
use crate::directories::{Directories, exists};
use crate::error::{Error, corrupt};
use crate::log_reader::{Log, map};
use crate::membership::{Change, Membership, is_v2_request};
use crate::snapshot_file;

/// First version of etcd that reads its members from the database.
const VERSION_WITHOUT_V2_MEMBERS: Version = Version { major: 3, minor: 6 };

/// Result of reading the entries after the snapshot.
pub(super) struct Replayed {
    /// Members at the consistent index, if those of the database are not reliable.
    pub(super) membership: Option<Membership>,
    pub(super) v2_keys: V2Keys,
    /// Highest cluster version in the entries that are not applied yet.
    pub(super) version_max: Option<Version>,
    /// Index of the last applied request to the v2 store; 0 if none was read.
    pub(super) last_v2_index: u64,
}

/// Replays the entries after the snapshot to find the members (for etcd before 3.6), the v2 keys, the last applied v2
/// request, and the highest cluster version that is not applied yet. Fails if that version is too new.
pub(super) fn replay(
    disk: &dyn Disk,
    dirs: &Directories,
    database: &Database,
    log: &Log,
) -> Result<Replayed, Error> {
    let summary = &database.summary;
    let uses_v2_store = is_of_etcd_before_3_6(database, log);
    let mut membership = None;
    let mut v2_keys = V2Keys::new();
    if uses_v2_store {
        if let Some((json, snapshot_membership, key_count)) =
            read_v2_store(disk, dirs, database, log)?
        {
            v2_keys = V2Keys::of_snapshot(&json, key_count);
            if !snapshot_membership.members.is_empty() {
                membership = Some(snapshot_membership);
            }
        } else if log.snapshot.index == 0 {
            // The log is complete, so its first entries add the initial members.
            membership = Some(Membership::default());
        }
    }
    // The v2 store is only as new as the snapshot, so it needs the applied entries too.
    let (_, unapplied) = log.split_after(summary.index);
    let entries = if uses_v2_store {
        &log.entries
    } else {
        unapplied
    };
    let mut version_max = None;
    let mut last_v2_index = 0;
    log.visit(disk, entries, |entry| {
        let is_applied = entry.index <= summary.index;
        if is_applied && is_v2_request(&entry) {
            last_v2_index = entry.index;
        }
        v2_keys.apply(&entry);
        let Some(change) = Change::of(&entry) else {
            return Ok(());
        };
        if is_applied {
            if let Some(membership) = &mut membership {
                membership.apply(change, &summary.membership);
            }
        } else if let Change::Version(version) = change {
            check_version(&dirs.wal, &version)?;
            version_max = version_max.max(Version::parse(&version));
        }
        Ok(())
    })?;
    if let Some(membership) = &mut membership {
        membership.complete_from(&summary.membership);
    }
    Ok(Replayed {
        membership,
        v2_keys,
        version_max,
        last_v2_index,
    })
}

/// Returns true if the members in the v2 store count, and not those in the database.
///
/// Only etcd before 3.6 writes no storage version, but it keeps that of a backup which it restores. It then still shows in the
/// cluster version, or before its first start in a snapshot record without members, which only etcd 3.4 writes.
fn is_of_etcd_before_3_6(database: &Database, log: &Log) -> bool {
    let summary = &database.summary;
    let cluster_version = Version::parse(&summary.membership.version);
    summary.storage_version.is_empty()
        || cluster_version.is_some_and(|version| version < VERSION_WITHOUT_V2_MEMBERS)
        || (log.snapshot.index > 0 && log.snapshot_members.is_empty())
}

/// Returns the JSON of the v2 store at the snapshot, its membership and its number of keys; `None` if there is none.
fn read_v2_store(
    disk: &dyn Disk,
    dirs: &Directories,
    database: &Database,
    log: &Log,
) -> Result<Option<(Bytes, Membership, u64)>, Error> {
    if log.snapshot.index == 0 {
        return Ok(None);
    }
    let path = dirs.snap.join(snapshot_file::name(log.snapshot));
    // etcd 3.7 runs without the file, even in a cluster of an older version, so a missing file is accepted. Only for a
    // database of etcd 3.4, which has no term, is it an error.
    if database.summary.term.is_some() && !exists(disk, &path)? {
        return Ok(None);
    }
    let damaged = |what| corrupt(&path, 0, what);
    let json = snapshot_file::decode(&map(disk, &path)?, log.snapshot).map_err(damaged)?;
    if json.is_empty() {
        return Ok(None);
    }
    let (membership, keys) = Membership::from_v2_store(&json).map_err(damaged)?;
    Ok(Some((json, membership, keys)))
}

/// Reads the log again, starting at the newest snapshot whose file exists. etcd before 3.6 does the same to rebuild its
/// members if the file of the newest snapshot is missing.
///
/// Returns `None` if that file exists, if the database has the members, or if the log does not reach back that far.
///
/// Source: etcd v3.7.1 server/etcdserver/api/snap/snapshotter.go `LoadNewestAvailable`.
pub(super) fn log_from_older_snapshot(
    disk: &dyn Disk,
    dirs: &Directories,
    database: &Database,
    log: &Log,
) -> Result<Option<Log>, Error> {
    let summary = &database.summary;
    let newest = log.snapshot;
    let has_members_in_database = !summary.storage_version.is_empty()
        || Version::parse(&summary.membership.version) >= Some(VERSION_WITHOUT_V2_MEMBERS);
    if has_members_in_database || newest.index == 0 {
        return Ok(None);
    }
    if exists(disk, &dirs.snap.join(snapshot_file::name(newest)))? {
        return Ok(None);
    }
    match Log::read_from_snapshot_file(disk, dirs) {
        Ok(longer) if longer.term_at(newest.index) == Some(newest.term) => Ok(Some(longer)),
        Ok(_) | Err(Error::MissingEntries { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
