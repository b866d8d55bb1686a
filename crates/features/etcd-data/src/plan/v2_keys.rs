//! Keys that clients have in etcd's v2 store, and their import into the v3 store.
//!
//! The import consists of ordinary transactions at the end of the new log. So the conversion stays atomic, and etcd's
//! entries keep their revisions. Only the sole member of a cluster may add entries to its log by itself.
use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Revision, Table};
use quorate_disk::Disk;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, InternalRaftRequest, RequestHeader, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::raftpb::EntryType;
use quorate_snap::ImageReader;
use quorate_v2::{Dump, Import, Layout, MemoryTree};
use quorate_wal::Entry;

use super::Plan;
use crate::error::{Error, database_error};
use crate::membership::{Change, is_v2_request};
use crate::v2_store;

/// Content of the v2 store.
#[derive(Debug)]
pub(crate) struct V2Keys {
    /// `None` if the snapshot or an entry is beyond the limits of a tree.
    tree: Option<MemoryTree>,
    /// Number of keys in the snapshot and of writes after it. No more keys can exist.
    count_max: u64,
}

impl V2Keys {
    pub(super) fn new() -> Self {
        Self {
            tree: Some(MemoryTree::default()),
            count_max: 0,
        }
    }

    /// Reads the JSON of a snapshot that has `count` keys.
    pub(super) fn of_snapshot(json: &[u8], count: u64) -> Self {
        Self {
            tree: v2_store::restore(json).ok(),
            count_max: count,
        }
    }

    /// Applies a log entry. If it is malformed or does not fit in the tree, the tree is dropped, and only `count_max` remains.
    pub(super) fn apply(&mut self, entry: &Entry) {
        if let Some(Change::V2Key) = Change::of(entry) {
            self.count_max += 1;
        }
        if let Some(tree) = &mut self.tree
            && v2_store::apply(tree, entry).is_err()
        {
            self.tree = None;
        }
    }

    pub(super) fn expire(&mut self, now_ns: i64) {
        if let Some(tree) = &mut self.tree {
            v2_store::expire(tree, now_ns);
        }
    }

    /// Returns the number of keys, or an upper bound if there is no tree. While authentication is on, users and roles
    /// count too: without them, the v2 API would be open to everybody.
    pub(crate) fn count(&self) -> u64 {
        self.dump().map_or(self.count_max, |dump| {
            let files = dump.nodes.values().filter(|node| !node.is_dir).count();
            let accounts = dump.users.len() + dump.roles.len();
            (files + if dump.is_auth_enabled { accounts } else { 0 }) as u64
        })
    }

    fn dump(&self) -> Option<Dump> {
        Dump::from_store(self.tree.as_ref()?).ok()
    }
}

/// Returns the entries that import the v2 store below `prefix`, to follow the entries of `plan`. Returns `None` if the
/// store is empty or not a valid tree, if there is no log, if the cluster has other members or an uncommitted change of
/// members, or if an alarm or existing keys might make the entries fail.
pub(super) fn import_entries(
    disk: &dyn Disk,
    plan: &Plan,
    prefix: &str,
) -> Result<Option<Vec<Entry>>, Error> {
    let layout = Layout::new(prefix);
    let has_content = |dump: &Dump| dump.nodes.len() + dump.users.len() + dump.roles.len() > 0;
    let dump = plan.v2_keys.dump().filter(has_content);
    let last_index = plan.state.last_index;
    let Some(import) = dump.and_then(|dump| Import::new(&layout, &dump, last_index).ok()) else {
        return Ok(None);
    };
    let members = plan.final_members(disk)?;
    let is_sole_member =
        matches!(&members[..], [member] if member.id == plan.state.identity.member_id);
    if !is_sole_member
        || log_prevents_import(disk, plan, prefix)?
        || database_prevents_import(disk, plan, &layout)?
    {
        return Ok(None);
    }
    let txns = [import.begin].into_iter().chain(import.steps);
    let entries = (last_index + 1..).zip(txns).map(|(index, txn)| Entry {
        term: plan.state.hard_state.term,
        index,
        kind: EntryType::EntryNormal as u8,
        data: as_root(index, txn),
    });
    Ok(Some(entries.collect()))
}

/// Encodes a transaction with the request id `id` as coming from `root`, so that it is applied whether or not
/// authentication is on. That user always exists while authentication is on.
fn as_root(id: u64, txn: TxnRequest) -> Bytes {
    let request = InternalRaftRequest {
        header: Some(RequestHeader {
            id,
            username: "root".to_owned(),
            // A request is rejected only if its auth revision is below the store's, so the highest one always passes.
            auth_revision: u64::MAX,
        }),
        txn: Some(txn),
        ..InternalRaftRequest::default()
    };
    request.encode_to_vec().into()
}

/// The field of an `InternalRaftRequest` with an alarm.
#[derive(prost::Message)]
struct WithAlarm {
    #[prost(message, optional, tag = "10")]
    alarm: Option<AlarmRequest>,
}

/// Returns true if an entry that is not applied yet raises an alarm, may write below `prefix`, or changes the members
/// without being committed.
fn log_prevents_import(disk: &dyn Disk, plan: &Plan, prefix: &str) -> Result<bool, Error> {
    // A backup without a log gets no import.
    let Some(log) = &plan.log else {
        return Ok(true);
    };
    let key_prefix = format!("{prefix}/").into_bytes();
    let prevents_import = |entry: &Entry| {
        if entry.kind == EntryType::EntryConfChange as u8 {
            return entry.index > plan.state.hard_state.commit;
        }
        if is_v2_request(entry) {
            return false;
        }
        let alarm = WithAlarm::decode(entry.data.clone())
            .ok()
            .and_then(|request| request.alarm);
        let raises_alarm = alarm.is_some_and(|alarm| alarm.action() == AlarmAction::Activate);
        // The request is not decoded for this. Any occurrence of the prefix in its bytes counts.
        let mentions_prefix = entry
            .data
            .windows(key_prefix.len())
            .any(|bytes| bytes == key_prefix);
        raises_alarm || mentions_prefix
    };
    let (_, unapplied) = log.split_after(plan.applied.index);
    let mut is_prevented = false;
    log.visit(disk, unapplied, |entry| {
        is_prevented |= prevents_import(&entry);
        Ok(())
    })?;
    Ok(is_prevented)
}

/// Returns true if the database has an alarm, which rejects puts, or keys in the ranges of `layout`.
fn database_prevents_import(disk: &dyn Disk, plan: &Plan, layout: &Layout) -> Result<bool, Error> {
    let path = &plan.database.path;
    if plan.database.rows == 0 {
        return Ok(false);
    }
    let image = ImageReader::open(disk, path).map_err(database_error(path))?;
    if image.rows(Table::Alarm.name().as_bytes()).next().is_some() {
        return Ok(true);
    }
    let ranges = layout.ranges();
    // The rows are ordered by revision, so the last change of each key decides whether it exists.
    let mut live_keys = BTreeSet::new();
    for row in image.rows(Table::Key.name().as_bytes()) {
        let (revision, value) = row.map_err(database_error(path))?;
        let key = KeyValue::decode(value).unwrap_or_default().key;
        let is_in_ranges = ranges
            .iter()
            .any(|(start, end)| *start <= key && key < *end);
        if !is_in_ranges {
            continue;
        }
        let is_tombstone =
            Revision::from_table_key(&revision).is_some_and(|(_, is_tombstone)| is_tombstone);
        if is_tombstone {
            live_keys.remove(&key);
        } else {
            live_keys.insert(key);
        }
    }
    Ok(!live_keys.is_empty())
}

#[cfg(test)]
mod tests;
