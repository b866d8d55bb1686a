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
use quorate_wal::{Entry, SalvagedLog};

use super::AnyError;
use super::copy::{compact_revision, copy_keys};
use super::rebuild::SETTINGS;

/// Number of rows before the damage that are tried as the anchor.
const ANCHORS_MAX: usize = 1_000;

/// Writes all current keys to a new database at `path`, and opens it. Returns `None` if the entries do not prove them. May leave a file.
pub(super) fn replay(
    disk: &Arc<dyn Disk>,
    entries: &[Entry],
    damaged: &mut Scanner,
    other_rows: &[TableRow],
    path: &Path,
) -> Result<Option<Scanner>, AnyError> {
    let mut requests = Vec::new();
    for entry in entries.iter().filter(|entry| entry.kind == 0) {
        match InternalRaftRequest::decode(entry.data.clone()) {
            Ok(all) if !changes_rules(&all) => {
                requests.extend(request_of(all).map(|request| (request, entry)))
            }
            // Only the last permissions and alarms are known, so an earlier request may have been denied.
            _ => requests.clear(),
        }
    }
    let (requests, entries): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
    // Below the compact revision, versions that the requests have read may be gone.
    let rows = rows_from(damaged, compact_revision(other_rows));
    let Some((anchor, at)) = find_anchor(damaged, &rows, &requests)? else {
        return Ok(None);
    };
    let backend = Backend::open(Arc::clone(disk), path, Default::default())?;
    let base = copy_keys(damaged, None, &backend, anchor)?;
    if !base.lost_keys.is_empty() || !base.lost_revisions.is_empty() {
        return Ok(None);
    }
    let (_, requests) = requests.split_at(at + 1);
    add_other_rows(&backend, other_rows, requests);
    backend.freeze().map(|job| job.run()).transpose()?;
    let mut applier = Applier::open(backend, SETTINGS)?;
    for (index, entry) in (2..).zip(entries.into_iter().skip(at + 1)) {
        let entry = Entry {
            index,
            ..entry.clone()
        };
        applier.apply(
            0,
            &[CommittedEntry {
                entry,
                digest: None,
            }],
        )?;
    }
    applier.flush()?;
    let newest = applier.stores().backend.flushed_revision();
    drop(applier);
    let mut replayed = Scanner::open(&**disk, path)?;
    for revision in rows.iter().flatten().filter(|row| row.main > anchor) {
        if let Some(record) = damaged.record(*revision)
            && Some(record) != replayed.record(*revision)
        {
            return Ok(None);
        }
    }
    Ok((rows.last() == Some(&newest)).then_some(replayed))
}

/// Returns the last run of consecutive entries up to an index.
pub(super) fn entries_up_to(log: &SalvagedLog, last: u64) -> &[Entry] {
    let (entries, _) = log
        .entries
        .split_at(log.entries.partition_point(|e| e.index <= last));
    let mut runs = entries.chunk_by(|a, b| a.index + 1 == b.index);
    runs.next_back().unwrap_or_default()
}

/// Returns true if an entry has a transaction that may read at an older revision.
pub(super) fn reads_before(entry: &Entry, revision: i64) -> bool {
    let request = InternalRaftRequest::decode(entry.data.clone()).ok();
    let mut txns = Vec::from_iter(request.filter(|_| entry.kind == 0).and_then(|all| all.txn));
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

/// Returns true if a request may change which requests are denied.
fn changes_rules(all: &InternalRaftRequest) -> bool {
    all.alarm
        .is_some_and(|alarm| alarm.action() != AlarmAction::Get)
        || all.auth_enable.is_some()
        || all.auth_disable.is_some()
        || all.auth_user_add.is_some()
        || all.auth_user_delete.is_some()
        || all.auth_user_change_password.is_some()
        || all.auth_user_grant_role.is_some()
        || all.auth_user_revoke_role.is_some()
        || all.auth_role_add.is_some()
        || all.auth_role_delete.is_some()
        || all.auth_role_grant_permission.is_some()
        || all.auth_role_revoke_permission.is_some()
}

/// Returns the request if it can change keys or leases.
fn request_of(all: InternalRaftRequest) -> Option<Request> {
    all.put
        .map(Request::Put)
        .or(all.delete_range.map(Request::DeleteRange))
        .or(all.txn.map(Request::Txn))
        .or(all.lease_grant.map(Request::LeaseGrant))
        .or(all.lease_revoke.map(Request::LeaseRevoke))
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

/// Returns an intact revision before the first damage, and the position of the only request that can have made it.
fn find_anchor(
    scanner: &mut Scanner,
    rows: &[Option<Revision>],
    requests: &[Request],
) -> Result<Option<(i64, usize)>, AnyError> {
    let mut writers = BTreeMap::<(Bytes, Bytes), Vec<usize>>::new();
    for (at, request) in requests.iter().enumerate() {
        let puts = match request {
            Request::Put(put) => vec![put],
            Request::Txn(txn) => puts_of(txn),
            _ => Vec::new(),
        };
        for put in puts {
            writers
                .entry((put.key.clone(), put.value.clone()))
                .or_default()
                .push(at);
        }
    }
    let readable = rows
        .iter()
        .map_while(|row| row.filter(|row| scanner.record(*row).is_some()));
    let readable = Vec::from_iter(readable);
    // The last revision may have further rows in the damage.
    let last = readable.last().map_or(0, |row| row.main);
    for row in readable
        .iter()
        .rev()
        .filter(|row| row.main < last)
        .take(ANCHORS_MAX)
    {
        let kv = KeyValue::decode(scanner.record(*row).unwrap_or_default())?;
        if let Some([at]) = writers.get(&(kv.key, kv.value)).map(Vec::as_slice) {
            return Ok(Some((row.main, *at)));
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

/// Adds users, roles, alarms and leases, including the leases that the requests revoke.
fn add_other_rows(backend: &Backend, other_rows: &[TableRow], requests: &[Request]) {
    let mut txn = backend.begin_apply(1, 1);
    for (table, key, value) in other_rows.iter().filter(|row| row.0 != Table::Meta) {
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
