//! Recovers lost changes from a WAL that begins before them.
//!
//! Entries carry no revisions. So a readable put before the damage, which only one entry has, serves as the anchor. The later requests
//! are applied to the keys of that revision. The result counts only if it reproduces every readable row after the anchor, and ends with one.
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Backend, Revision, Scanned, Scanner, Table, TableRow};
use quorate_core::{Applier, CommittedEntry, Request};
use quorate_disk::Disk;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest, request_op};
use quorate_proto::leasepb::Lease;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::raftpb::EntryType;
use quorate_wal::{Entry, SalvagedLog};

use super::AnyError;
use super::copy::{compact_revision, copy_keys};
use super::rebuild::SETTINGS;

/// Number of rows before the damage that are tried as the anchor.
const ANCHORS_MAX: usize = 1_000;

/// Recovers the current keys of `damaged` by replaying `entries`, as the header of this module describes. Writes them
/// to a new database at `path`, and opens it. `other_rows` are the rows of `damaged` outside its table of keys.
///
/// Returns `None` if the entries do not prove the keys. May leave a file.
pub(super) fn replay(
    disk: &Arc<dyn Disk>,
    entries: &[Entry],
    damaged: &mut Scanner,
    other_rows: &[TableRow],
    path: &Path,
) -> Result<Option<Scanner>, AnyError> {
    let (requests, entries) = replayable_requests(entries);
    // Below the compact revision, versions that the requests have read may be gone.
    let rows = rows_from(damaged, compact_revision(other_rows));
    let Some((anchor_revision, anchor_position)) = find_anchor(damaged, &rows, &requests)? else {
        return Ok(None);
    };

    // Build the state at the anchor, which must be complete.
    let backend = Backend::open(Arc::clone(disk), path, Default::default())?;
    let base = copy_keys(damaged, None, &backend, anchor_revision)?;
    if !base.lost_keys.is_empty() || !base.lost_revisions.is_empty() {
        return Ok(None);
    }
    let (_, later_requests) = requests.split_at(anchor_position + 1);
    add_other_rows(&backend, other_rows, later_requests);
    if let Some(flush) = backend.freeze() {
        flush.run()?;
    }

    // Apply the later requests. They get new indexes without gaps, after the index 1 of that state.
    let mut applier = Applier::open(backend, SETTINGS)?;
    let later_entries = entries.into_iter().skip(anchor_position + 1);
    for (index, entry) in (2..).zip(later_entries) {
        let committed = CommittedEntry {
            entry: Entry {
                index,
                ..entry.clone()
            },
            digest: None,
        };
        applier.apply(0, &[committed])?;
    }
    applier.flush()?;
    let newest_revision = applier.stores().backend.flushed_revision();
    drop(applier);

    // The result must reproduce each readable row after the anchor, and end with the same row.
    let mut replayed = Scanner::open(&**disk, path)?;
    for revision in rows
        .iter()
        .flatten()
        .filter(|row| row.main > anchor_revision)
    {
        if let Some(record) = damaged.record(*revision)
            && Some(record) != replayed.record(*revision)
        {
            return Ok(None);
        }
    }
    let has_same_end = rows.last() == Some(&newest_revision);
    Ok(has_same_end.then_some(replayed))
}

/// Returns the requests that can change keys or leases, and the entry of each. They begin after the last entry that may have changed
/// permissions or alarms.
fn replayable_requests(entries: &[Entry]) -> (Vec<Request>, Vec<&Entry>) {
    let mut requests = Vec::new();
    for entry in entries.iter().filter(|entry| is_normal(entry)) {
        match InternalRaftRequest::decode(entry.data.clone()) {
            Ok(raft_request) if !changes_rules(&raft_request) => {
                if let Some(request) = request_of(raft_request) {
                    requests.push((request, entry));
                }
            }
            // Only the final permissions and alarms are known, so it is unknown whether the requests before this one
            // were denied.
            _ => requests.clear(),
        }
    }
    requests.into_iter().unzip()
}

fn is_normal(entry: &Entry) -> bool {
    entry.kind == EntryType::EntryNormal as u8
}

/// Returns the last run of consecutive entries up to an index.
pub(super) fn entries_up_to(log: &SalvagedLog, last: u64) -> &[Entry] {
    let (entries, _) = log
        .entries
        .split_at(log.entries.partition_point(|e| e.index <= last));
    let mut runs = entries.chunk_by(|a, b| a.index + 1 == b.index);
    runs.next_back().unwrap_or_default()
}

/// Returns true if an entry has a transaction with a range, at any depth, that reads at a revision below `revision`.
pub(super) fn reads_before(entry: &Entry, revision: i64) -> bool {
    if !is_normal(entry) {
        return false;
    }
    let Ok(request) = InternalRaftRequest::decode(entry.data.clone()) else {
        return false;
    };
    let mut txns = Vec::from_iter(request.txn);
    while let Some(txn) = txns.pop() {
        for op in txn.success.into_iter().chain(txn.failure) {
            match op.request {
                Some(request_op::Request::RequestRange(range))
                    if (1..revision).contains(&range.revision) =>
                {
                    return true;
                }
                Some(request_op::Request::RequestTxn(nested)) => txns.push(nested),
                _ => {}
            }
        }
    }
    false
}

/// Returns true if a request changes alarms, users, roles or whether auth is enabled, and so which requests are denied.
fn changes_rules(request: &InternalRaftRequest) -> bool {
    request
        .alarm
        .is_some_and(|alarm| alarm.action() != AlarmAction::Get)
        || request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}

/// Returns the request if it can change keys or leases.
fn request_of(request: InternalRaftRequest) -> Option<Request> {
    request
        .put
        .map(Request::Put)
        .or(request.delete_range.map(Request::DeleteRange))
        .or(request.txn.map(Request::Txn))
        .or(request.lease_grant.map(Request::LeaseGrant))
        .or(request.lease_revoke.map(Request::LeaseRevoke))
}

/// Returns the revision of each row from `first` on, and `None` for each gap.
fn rows_from(scanner: &mut Scanner, first: i64) -> Vec<Option<Revision>> {
    let mut rows = Vec::new();
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row { revision, .. } if revision.main < first => {}
        Scanned::Row { revision, .. } => rows.push(Some(revision)),
        Scanned::Gap { .. } => rows.push(None),
    });
    rows
}

/// Returns an intact revision before the first damage, and the position in `requests` of the only request that can have made it.
/// `rows` has the revisions of the database in order, with `None` for each gap.
fn find_anchor(
    scanner: &mut Scanner,
    rows: &[Option<Revision>],
    requests: &[Request],
) -> Result<Option<(i64, usize)>, AnyError> {
    // For each pair of a key and a value, the positions of the requests that put it.
    let mut positions_by_put = BTreeMap::<(Bytes, Bytes), Vec<usize>>::new();
    for (position, request) in requests.iter().enumerate() {
        let puts = match request {
            Request::Put(put) => vec![put],
            Request::Txn(txn) => puts_of(txn),
            _ => Vec::new(),
        };
        for put in puts {
            let key_and_value = (put.key.clone(), put.value.clone());
            positions_by_put
                .entry(key_and_value)
                .or_default()
                .push(position);
        }
    }
    let mut before_damage = Vec::new();
    for row in rows {
        match *row {
            Some(revision) if scanner.record(revision).is_some() => before_damage.push(revision),
            _ => break,
        }
    }
    // The last readable revision may have further rows in the damaged part, so it is no candidate.
    let last_revision = before_damage.last().map_or(0, |row| row.main);
    let candidates = before_damage
        .iter()
        .rev()
        .filter(|row| row.main < last_revision);
    for row in candidates.take(ANCHORS_MAX) {
        let kv = KeyValue::decode(scanner.record(*row).unwrap_or_default())?;
        if let Some(positions) = positions_by_put.get(&(kv.key, kv.value))
            && let [only_position] = positions[..]
        {
            return Ok(Some((row.main, only_position)));
        }
    }
    Ok(None)
}

fn puts_of(txn: &TxnRequest) -> Vec<&PutRequest> {
    let operations = txn.success.iter().chain(&txn.failure);
    let puts = operations.filter_map(|operation| match &operation.request {
        Some(request_op::Request::RequestPut(put)) => Some(put),
        _ => None,
    });
    puts.collect()
}

/// Adds the users, roles, alarms and leases of `other_rows` to the replay's database, as its entry 1.
///
/// `other_rows` is the final state, which lacks the leases that `requests` revoke. These are recreated, so that the
/// replayed puts can use them and the revocations delete their keys.
fn add_other_rows(backend: &Backend, other_rows: &[TableRow], requests: &[Request]) {
    let mut txn = backend.begin_apply(1, 1);
    for (table, key, value) in other_rows
        .iter()
        .filter(|(table, ..)| *table != Table::Meta)
    {
        txn.put(*table, key, value.clone());
    }
    for request in requests {
        if let Request::LeaseRevoke(revoke) = request {
            let lease = Lease {
                id: revoke.id,
                ttl: SETTINGS.min_ttl_s,
                ..Lease::default()
            };
            txn.put(
                Table::Lease,
                &revoke.id.to_be_bytes(),
                lease.encode_to_vec().into(),
            );
        }
    }
    txn.commit(0);
}
