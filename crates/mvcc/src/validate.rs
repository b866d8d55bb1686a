//! Validation of requests before they are proposed.
//!
//! The checks depend only on the request. They have the same order as in etcd, so that a request with several errors gets the
//! same error.
//!
//! Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/key.go`.

use std::collections::BTreeSet;

use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use crate::RangeFilters;
use crate::interval_set::IntervalSet;
use crate::put_guard::deleted_key_put;
use crate::range::is_default_order;
use crate::{Error, KeyRange};

/// Limits for requests.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Most compares, and most operations per branch, in a transaction. Nested transactions share the limit.
    pub txn_ops_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { txn_ops_max: 128 }
    }
}

/// Checks a range request.
///
/// # Errors
/// [`Error::EmptyKey`], [`Error::InvalidSortOption`].
pub fn range(request: &RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if SortOrder::try_from(request.sort_order).is_err()
        || SortTarget::try_from(request.sort_target).is_err()
    {
        return Err(Error::InvalidSortOption);
    }
    Ok(())
}

/// Checks a range request with a streamed response.
///
/// # Errors
/// Those of [`range`], then [`Error::StreamSortOrder`], [`Error::StreamRevisionFilter`].
pub fn range_stream(request: &RangeRequest) -> Result<(), Error> {
    range(request)?;
    if !is_default_order(request) {
        return Err(Error::StreamSortOrder);
    }
    if !RangeFilters::of(request).is_empty() {
        return Err(Error::StreamRevisionFilter);
    }
    Ok(())
}

/// Checks a put request.
///
/// # Errors
/// [`Error::EmptyKey`], [`Error::ValueProvided`], [`Error::LeaseProvided`].
pub fn put(request: &PutRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

/// Checks a delete request.
///
/// # Errors
/// [`Error::EmptyKey`].
pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        Err(Error::EmptyKey)
    } else {
        Ok(())
    }
}

/// Checks a transaction, including nested ones.
///
/// # Errors
/// [`Error::TooManyOps`], [`Error::EmptyKey`], the errors of its operations, and [`Error::KeyNotFound`] for an operation without
/// a request. After these checks, [`Error::DuplicateKey`]. Last, [`Error::KeyNotFound`] for a put that keeps the value or the
/// lease of a key which the transaction may have deleted. Differs from etcd, whose members crash when they apply such a put.
pub fn txn(request: &TxnRequest, limits: &Limits) -> Result<(), Error> {
    txn_unguarded(request, limits)?;
    deleted_key_put(request).map_or(Ok(()), |_| Err(Error::KeyNotFound))
}

/// Checks a transaction as etcd does. The caller must also check it with [`deleted_key_put`].
///
/// # Errors
/// Those of [`txn`] but the last.
pub fn txn_unguarded(request: &TxnRequest, limits: &Limits) -> Result<(), Error> {
    check_ops(request, limits.txn_ops_max)?;
    // These checks come after the number of operations is checked, so that their work is limited.
    changes_of_branch(&request.success)?;
    changes_of_branch(&request.failure)?;
    Ok(())
}

/// Checks the compares and operations of a transaction. `budget` is the most compares, or operations in a branch, that
/// it may have; nested transactions get what is left.
fn check_ops(request: &TxnRequest, budget: usize) -> Result<(), Error> {
    let ops = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    let Some(left) = budget.checked_sub(ops) else {
        return Err(Error::TooManyOps);
    };
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    request
        .success
        .iter()
        .chain(&request.failure)
        .try_for_each(|op| check_op(op, left))
}

/// Checks one operation of a transaction. `budget` is the limit of operations for a nested transaction.
fn check_op(op: &RequestOp, budget: usize) -> Result<(), Error> {
    match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete_range(request),
        Some(Request::RequestTxn(request)) => check_ops(request, budget),
        None => Err(Error::KeyNotFound),
    }
}

/// Keys that the operations of a branch change.
#[derive(Default)]
struct BranchChanges<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: IntervalSet,
}

/// Returns the keys that a branch changes. Fails if it puts a key twice, or puts a key that it also deletes.
///
/// Because of the order of the steps, the check misses some pairs, as in etcd. The deletes of a nested transaction are added only
/// after its puts were compared with those of this level. So the second of two nested transactions may delete a key that the
/// first one puts, but not the other way round.
///
/// Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/key.go` `checkIntervals`.
fn changes_of_branch(ops: &[RequestOp]) -> Result<BranchChanges<'_>, Error> {
    let mut changes = BranchChanges::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(request)) = &op.request {
            // etcd's check takes the `range_end` of one zero byte literally, which gives an empty interval. So it
            // ignores open-ended deletions, and this check must accept the same transactions.
            let is_open_ended = *request.range_end == [0];
            if !is_open_ended {
                let range = KeyRange::from_wire(&request.key, &request.range_end);
                changes.deletes.insert(&range);
            }
        }
    }
    for op in ops {
        if let Some(Request::RequestTxn(request)) = &op.request {
            let success = changes_of_branch(&request.success)?;
            let failure = changes_of_branch(&request.failure)?;
            changes.add_nested(success, failure)?;
        }
    }
    for op in ops {
        if let Some(Request::RequestPut(request)) = &op.request {
            changes.add_put(&request.key)?;
        }
    }
    Ok(changes)
}

impl<'a> BranchChanges<'a> {
    /// Adds a put. Fails if its key is already put or deleted.
    fn add_put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        if self.deletes.contains(key) {
            return Err(Error::DuplicateKey);
        }
        let is_new = self.puts.insert(key);
        if is_new {
            Ok(())
        } else {
            Err(Error::DuplicateKey)
        }
    }

    /// Adds the changes of both branches of a nested transaction. Fails if it puts a key that is already put or
    /// deleted.
    fn add_nested(
        &mut self,
        success: BranchChanges<'a>,
        failure: BranchChanges<'a>,
    ) -> Result<(), Error> {
        for key in &success.puts {
            self.add_put(key)?;
        }
        for key in &failure.puts {
            // Only one of the two branches will run, so both may put the same key.
            let is_new = self.puts.insert(key) || success.puts.contains(key);
            if self.deletes.contains(key) || !is_new {
                return Err(Error::DuplicateKey);
            }
        }
        self.deletes.merge(success.deletes);
        self.deletes.merge(failure.deletes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
