//! Guard against the transaction that crashes members of etcd.
//!
//! etcd's validation misses a put of a key that an earlier deletion to the end of all keys removes. If that put has
//! `ignore_value` or `ignore_lease`, members of etcd crash when they apply it, and again after each restart. So such an entry
//! must never be in the log. Other deletions need no guard: validation rejects a later put of their keys.
//!
//! Whether a transaction reaches that put depends on its compares, and these may change before it is applied. So the proposer
//! evaluates them, and adds a failing put to each branch that it does not expect. Every member then either takes the expected
//! branches or rejects the whole transaction.

use bytes::Bytes;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use crate::txn::TxnPath;
use crate::view::{Budget, ReadLimit, View};
use crate::{Error, Reader};

/// Lease of the failing put. Members choose only positive ids, and no client has a reason to ask for this one.
const MISSING_LEASE: i64 = -0x5eb4_7c19_d3a6_820f;

impl Reader {
    /// Returns a transaction that is safe to propose. It has the result of `request` if the compares come out as they do now.
    /// Otherwise it fails with [`Error::LeaseNotFound`] and changes nothing. It needs the same permissions.
    ///
    /// Returns `None` if the transaction would now delete a key and then put it with `ignore_value` or `ignore_lease`.
    ///
    /// # Errors
    /// [`Error::KeyNotFound`] if that key does not exist anyway, [`Error::TooLarge`] if the compares exceed the limit.
    pub fn guard_txn(
        &self,
        request: &TxnRequest,
        limit: ReadLimit,
    ) -> Result<Option<TxnRequest>, Error> {
        let mut guarded = request.clone();
        let Some(key) = deleted_key_put(request) else {
            return Ok(Some(guarded));
        };
        let budget = Budget::new(limit);
        self.shared().read_pinned(&self.backend, |view, pin| {
            let view = View {
                budget: Some(&budget),
                ..*view
            };
            let mut path = TxnPath::from_compares(&view, pin.current, request)?;
            // Unlike `deleted_key_put`, this search follows only the branches that the compares choose now.
            let mut take_chosen = |txn: &TxnRequest| {
                let (succeeded, _) = path.next_branch(txn);
                [succeeded, !succeeded]
            };
            if let Err(put_key) = find_put(request, None, &mut take_chosen) {
                // The transaction would now reach a put of a key that it has deleted.
                return match view.get(put_key, pin.current)? {
                    Some(_) => Ok(None),
                    None => Err(Error::KeyNotFound.into()),
                };
            }
            path.rewind();
            fail_other_branches(&mut guarded, &mut path, key);
            Ok(Some(guarded))
        })
    }
}

/// Returns the key of a put with `ignore_value` or `ignore_lease` that the transaction may have deleted before, for some result of
/// its compares. Such a transaction must pass [`Reader::guard_txn`] before it is proposed.
pub fn deleted_key_put(request: &TxnRequest) -> Option<&Bytes> {
    find_put(request, None, &mut |txn| [true, !txn.compare.is_empty()]).err()
}

/// Searches a transaction for a put with `ignore_value` or `ignore_lease` after an open-ended deletion that covers its key.
/// Returns the key of that put as the error.
///
/// `deleted_from` is the lowest start of the open-ended deletions before this transaction. The result is the lowest start after
/// it. `may_take` returns whether to search the success branch and the failure branch.
fn find_put<'a>(
    request: &'a TxnRequest,
    deleted_from: Option<&'a Bytes>,
    may_take: &mut impl FnMut(&TxnRequest) -> [bool; 2],
) -> Result<Option<&'a Bytes>, &'a Bytes> {
    let mut lowest = deleted_from;
    let branches = [&request.success, &request.failure];
    for (branch, may_run) in branches.into_iter().zip(may_take(request)) {
        if !may_run {
            continue;
        }
        let mut branch_deleted_from = deleted_from;
        for op in branch {
            match &op.request {
                Some(Request::RequestDeleteRange(delete)) if *delete.range_end == [0] => {
                    branch_deleted_from = lower_key(branch_deleted_from, Some(&delete.key));
                }
                Some(Request::RequestPut(put)) if put.ignore_value || put.ignore_lease => {
                    let is_deleted = branch_deleted_from.is_some_and(|from| *from <= put.key);
                    if is_deleted {
                        return Err(&put.key);
                    }
                }
                Some(Request::RequestTxn(nested)) => {
                    branch_deleted_from = find_put(nested, branch_deleted_from, may_take)?;
                }
                _ => {}
            }
        }
        lowest = lower_key(lowest, branch_deleted_from);
    }
    Ok(lowest)
}

/// Returns the lower one of the keys that are present.
fn lower_key<'a>(first: Option<&'a Bytes>, second: Option<&'a Bytes>) -> Option<&'a Bytes> {
    first.into_iter().chain(second).min()
}

/// Inserts a put of `key` with a missing lease, which fails, at the start of each branch that `path` does not take. A
/// failing range would not work: older etcd members skip ranges without checking them if no client waits on that
/// member.
fn fail_other_branches(request: &mut TxnRequest, path: &mut TxnPath, key: &Bytes) {
    let (succeeded, _) = path.next_branch(request);
    let (taken, other) = if succeeded {
        (&mut request.success, &mut request.failure)
    } else {
        (&mut request.failure, &mut request.success)
    };
    let put = PutRequest {
        key: key.clone(),
        lease: MISSING_LEASE,
        ..PutRequest::default()
    };
    let request = Some(Request::RequestPut(put));
    other.insert(0, RequestOp { request });
    for op in taken {
        if let Some(Request::RequestTxn(nested)) = &mut op.request {
            fail_other_branches(nested, path, key);
        }
    }
}
