//! Evaluation of the compares of a transaction.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::etcdserverpb::Compare;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

use crate::index::KeyParts;
use crate::record::{KeyVersion, Record};
use crate::view::{ReadError, View};
use crate::{KeyRange, WorkMeter};

/// Returns true if all compares hold at main revision `at`. Each one is charged to the view's work meter, which may
/// interrupt the evaluation with an error.
pub(crate) fn all_hold(view: &View<'_>, at: i64, compares: &[Compare]) -> Result<bool, ReadError> {
    for compare in compares {
        view.record_source.count_visited(WorkMeter::KEY_OPERATION)?;
        if !holds(view, at, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns true if a compare holds for every key of its range. If the range has no keys, the compare is evaluated for an absent
/// key.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `applyCompare`.
fn holds(view: &View<'_>, at: i64, compare: &Compare) -> Result<bool, ReadError> {
    let range = KeyRange::from_wire(&compare.key, &compare.range_end);
    if let Some(key) = range.as_single() {
        return match view.get(key, at)? {
            Some(version) => key_holds(view, compare, &version),
            None => Ok(holds_for_missing_key(compare)),
        };
    }
    // The walk collects versions under the index lock. They are compared between its chunks, because that may read records.
    let chunk = std::cell::RefCell::new(Vec::new());
    let mut has_keys = false;
    let mut all_keys_hold = true;
    let collect = |_: KeyParts<'_>, version: KeyVersion| {
        chunk.borrow_mut().push(version);
        ControlFlow::Continue(())
    };
    let compare_chunk = || {
        for version in chunk.borrow_mut().drain(..) {
            has_keys = true;
            if !key_holds(view, compare, &version)? {
                all_keys_hold = false;
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    };
    view.walk(&range, at, collect, compare_chunk)?;
    if !has_keys {
        return Ok(holds_for_missing_key(compare));
    }
    Ok(all_keys_hold)
}

/// Returns true if a compare holds for an absent key. Its numbers are 0. A compare of its value never holds, not even with
/// `NotEqual`.
fn holds_for_missing_key(compare: &Compare) -> bool {
    let numbers = KeyVersion {
        revision: quorate_backend::Revision { main: 0, sub: 0 },
        create_revision: 0,
        version: 0,
        record_bytes: 0,
    };
    match target(compare) {
        Some(CompareTarget::Value) => false,
        Some(CompareTarget::Lease) => satisfies(compare, 0.cmp(&lease_of_compare(compare))),
        _ => satisfies(compare, number_ordering(compare, &numbers)),
    }
}

/// Returns true if a compare holds for one version of an existing key.
fn key_holds(view: &View<'_>, compare: &Compare, version: &KeyVersion) -> Result<bool, ReadError> {
    let ordering = match target(compare) {
        Some(CompareTarget::Value) => {
            let (bytes, record) = read_record(view, version)?;
            let given: &[u8] = match &compare.target_union {
                Some(TargetUnion::Value(value)) => value,
                _ => &[],
            };
            bytes[record.value].cmp(given)
        }
        Some(CompareTarget::Lease) => {
            let (_, record) = read_record(view, version)?;
            record.lease.cmp(&lease_of_compare(compare))
        }
        _ => number_ordering(compare, version),
    };
    Ok(satisfies(compare, ordering))
}

fn read_record(view: &View<'_>, version: &KeyVersion) -> Result<(Bytes, Record), ReadError> {
    let bytes = view.record_to_compare(version.revision)?;
    let record = Record::parse_stored(&bytes, version.revision)?;
    Ok((bytes, record))
}

/// Compares the key's version, create revision or mod revision with the number in the request. If the request has a
/// value for another target, its number counts as 0.
fn number_ordering(compare: &Compare, version: &KeyVersion) -> Ordering {
    match (target(compare), &compare.target_union) {
        (Some(CompareTarget::Version), Some(TargetUnion::Version(given))) => {
            version.version.cmp(given)
        }
        (Some(CompareTarget::Version), _) => version.version.cmp(&0),
        (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(given))) => {
            version.create_revision.cmp(given)
        }
        (Some(CompareTarget::Create), _) => version.create_revision.cmp(&0),
        (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(given))) => {
            version.revision.main.cmp(given)
        }
        (Some(CompareTarget::Mod), _) => version.revision.main.cmp(&0),
        // A compare with an unknown target counts as equal.
        _ => Ordering::Equal,
    }
}

/// Returns the lease id that the compare asks for, or 0 if it has a value for another target.
fn lease_of_compare(compare: &Compare) -> i64 {
    match compare.target_union {
        Some(TargetUnion::Lease(lease)) => lease,
        _ => 0,
    }
}

/// Returns true if the ordering of the key's field against the requested value matches the compare's operator.
fn satisfies(compare: &Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        // A compare with an unknown operator always holds.
        Err(_) => true,
    }
}

fn target(compare: &Compare) -> Option<CompareTarget> {
    CompareTarget::try_from(compare.target).ok()
}
