//! Transactions: their results, the choice of branches, the checks before they run, and the execution of read-only ones.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use crate::compare::all_hold;
use crate::interval_set::IntervalSet;
use crate::range::{CountMode, RangeResult, read_range};
use crate::view::{ReadError, View};
use crate::{Error, KeyRange, LeaseChanges};

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Revision of the store after the transaction.
    pub revision: i64,
    /// True if all compares held.
    pub succeeded: bool,
    /// Results of the operations of the branch that ran, in order.
    pub responses: Vec<OpResult>,
    /// Lease changes, which the caller must pass to the lessor.
    pub changes: LeaseChanges,
}

/// Result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// Result of a range.
    Range(RangeResult),
    /// Result of a put.
    Put {
        /// Revision of the transaction's changes.
        revision: i64,
        /// Previous record, if it was requested.
        prev: Option<Bytes>,
    },
    /// Result of a deletion.
    Delete {
        /// Revision of the transaction's changes, or the revision before the transaction if nothing has changed so far.
        revision: i64,
        /// Number of deleted keys.
        deleted: i64,
        /// Previous records in key order, if they were requested.
        prevs: Vec<Bytes>,
    },
    /// Result of a nested transaction.
    Txn {
        /// True if all of its compares held.
        succeeded: bool,
        /// Results of the operations of the branch that ran, in order.
        responses: Vec<OpResult>,
    },
    /// Result of an operation without a request. It changes nothing, and validation rejects it.
    Empty,
}

/// Returns true if all operations in both branches are ranges, so that the transaction never changes anything. A nested
/// transaction counts as a change.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `IsTxnReadonly`.
pub fn is_read_only(request: &TxnRequest) -> bool {
    ops(request).all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Returns true if all ranges of a read-only transaction are serializable, so that a member may respond from its local state.
///
/// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `IsTxnSerializable`.
pub fn is_serializable(request: &TxnRequest) -> bool {
    ops(request)
        .all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

/// Returns the operations of both branches.
fn ops(request: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    request.success.iter().chain(&request.failure)
}

/// Chosen branch of each transaction in a tree of nested ones, in the order in which they run.
///
/// All compares are evaluated before anything is changed. Those of a nested transaction are evaluated only if its branch was
/// chosen.
#[derive(Debug)]
pub(crate) struct TxnPath {
    branches: Vec<bool>,
    next: usize,
}

impl TxnPath {
    /// Evaluates the compares of a transaction and its nested ones at a main revision.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `compareToPath`.
    pub(crate) fn from_compares(
        view: &View<'_>,
        at: i64,
        request: &TxnRequest,
    ) -> Result<TxnPath, ReadError> {
        let mut branches = Vec::new();
        compare_to_path(view, at, request, &mut branches)?;
        Ok(TxnPath { branches, next: 0 })
    }

    /// Returns whether the compares of the next transaction held, and the operations that it runs.
    pub(crate) fn next_branch<'a>(&mut self, request: &'a TxnRequest) -> (bool, &'a [RequestOp]) {
        let succeeded = self.branches[self.next];
        self.next += 1;
        (succeeded, branch(request, succeeded))
    }

    /// Goes back to the first transaction.
    pub(crate) fn rewind(&mut self) {
        self.next = 0;
    }
}

/// Appends to `branches` whether the compares hold at revision `at`, then does the same for each nested transaction of
/// the chosen branch.
fn compare_to_path(
    view: &View<'_>,
    at: i64,
    request: &TxnRequest,
    branches: &mut Vec<bool>,
) -> Result<(), ReadError> {
    let succeeded = all_hold(view, at, &request.compare)?;
    branches.push(succeeded);
    for op in branch(request, succeeded) {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            compare_to_path(view, at, nested, branches)?;
        }
    }
    Ok(())
}

/// Returns the operations that run if the compares have this outcome.
pub(crate) fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded {
        &request.success
    } else {
        &request.failure
    }
}

/// Checks the operations of a transaction before the first of them runs.
pub(crate) struct PreCheck<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) current: i64,
    pub(crate) compact: i64,
    pub(crate) lease_exists: &'a dyn Fn(i64) -> bool,
    /// Ranges that the operations checked so far delete.
    deleted: IntervalSet,
    /// Keys that the operations checked so far put, unless a later one deletes them.
    put: BTreeSet<Bytes>,
}

impl<'a> PreCheck<'a> {
    pub(crate) fn new(
        view: &'a View<'a>,
        current: i64,
        compact: i64,
        lease_exists: &'a dyn Fn(i64) -> bool,
    ) -> PreCheck<'a> {
        PreCheck {
            view,
            current,
            compact,
            lease_exists,
            deleted: IntervalSet::default(),
            put: BTreeSet::new(),
        }
    }

    /// Checks the operations that will run, so that none can fail after something was changed.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/txn/txn.go` `checkTxn`. Differs from etcd: a put that keeps the value or the lease
    /// of a key fails here if an earlier operation deletes that key. etcd checks only against the state before the transaction,
    /// and crashes on such a put.
    pub(crate) fn check(
        &mut self,
        request: &TxnRequest,
        path: &mut TxnPath,
    ) -> Result<(), ReadError> {
        let (_, ops) = path.next_branch(request);
        for op in ops {
            match &op.request {
                Some(Request::RequestRange(range)) => self.check_range(range)?,
                Some(Request::RequestPut(put)) => self.check_put(put)?,
                Some(Request::RequestDeleteRange(delete)) => {
                    let range = KeyRange::from_wire(&delete.key, &delete.range_end);
                    self.forget_puts(&range);
                    self.deleted.insert(&range);
                }
                Some(Request::RequestTxn(nested)) => self.check(nested, path)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Removes the keys of a deleted range from `self.put`. Each put is removed only once, however many deletions there are.
    fn forget_puts(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }
        let bounds = (Bound::Included(&range.start()[..]), range.end());
        let deleted: Vec<Bytes> = self.put.range::<[u8], _>(bounds).cloned().collect();
        for key in &deleted {
            self.put.remove(key);
        }
    }

    /// Checks the revision of a range. Unlike in a plain range request, a negative revision counts as compacted if it is below
    /// the compact revision.
    fn check_range(&self, request: &RangeRequest) -> Result<(), Error> {
        match request.revision {
            0 => Ok(()),
            revision if revision > self.current => Err(Error::FutureRevision),
            revision if revision < self.compact => Err(Error::Compacted),
            _ => Ok(()),
        }
    }

    /// Checks that the lease of a put exists and, with `ignore_value` or `ignore_lease`, that its key existed before the
    /// transaction and is not deleted now. Then records the put.
    fn check_put(&mut self, request: &PutRequest) -> Result<(), ReadError> {
        if request.lease != 0 && !(self.lease_exists)(request.lease) {
            return Err(Error::LeaseNotFound.into());
        }
        if request.ignore_value || request.ignore_lease {
            let is_deleted =
                self.deleted.contains(&request.key) && !self.put.contains(&request.key);
            if is_deleted || self.view.get(&request.key, self.current)?.is_none() {
                return Err(Error::KeyNotFound.into());
            }
        }
        self.put.insert(request.key.clone());
        Ok(())
    }
}

/// Evaluates the compares of a read-only transaction and checks its operations. Returns whether the compares held, and the
/// ranges to read. Panics if the chosen branch has another kind of operation.
pub(crate) fn chosen_ranges<'a>(
    view: &View<'_>,
    request: &'a TxnRequest,
    current: i64,
    compact: i64,
) -> Result<(bool, Vec<&'a RangeRequest>), ReadError> {
    let mut path = TxnPath::from_compares(view, current, request)?;
    // Only puts ask for a lease, and there are none.
    let lease_exists = |_| false;
    PreCheck::new(view, current, compact, &lease_exists).check(request, &mut path)?;
    path.rewind();
    let (succeeded, ops) = path.next_branch(request);
    let range = |op: &'a RequestOp| match &op.request {
        Some(Request::RequestRange(range)) => range,
        _ => {
            panic!("a transaction with an operation that is no range was taken for a read-only one")
        }
    };
    Ok((succeeded, ops.iter().map(range).collect()))
}

/// Runs a read-only transaction.
pub(crate) fn read_only(
    view: &View<'_>,
    request: &TxnRequest,
    current: i64,
    compact: i64,
) -> Result<TxnResult, ReadError> {
    let (succeeded, ranges) = chosen_ranges(view, request, current, compact)?;
    let mut responses = Vec::with_capacity(ranges.len());
    for range in ranges {
        responses.push(OpResult::Range(read_range(
            view,
            range,
            current,
            compact,
            CountMode::All,
        )?));
    }
    let changes = LeaseChanges {
        revision: current,
        ..LeaseChanges::default()
    };
    Ok(TxnResult {
        revision: current,
        succeeded,
        responses,
        changes,
    })
}
