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
    #[doc(hidden)]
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
            let mut taken = |txn: &TxnRequest| {
                let succeeded = path.next_branch(txn).0;
                [succeeded, !succeeded]
            };
            match find_put(request, None, &mut taken) {
                Err(key) if view.get(key, pin.current)?.is_some() => return Ok(None),
                Err(_) => return Err(Error::KeyNotFound.into()),
                Ok(_) => path.rewind(),
            }
            fail_other_branches(&mut guarded, &mut path, key);
            Ok(Some(guarded))
        })
    }
}

/// Returns the key of a put with `ignore_value` or `ignore_lease` that the transaction may have deleted before, for some result of
/// its compares. Such a transaction must pass [`Reader::guard_txn`] before it is proposed.
#[doc(hidden)]
pub fn deleted_key_put(request: &TxnRequest) -> Option<&Bytes> {
    find_put(request, None, &mut |txn| [true, !txn.compare.is_empty()]).err()
}

/// Searches the branches for which `may_take` returns true, success first. `deleted` is the lowest key from which earlier
/// operations may have deleted all keys. Returns that key after this transaction, or as the error the key of the put.
fn find_put<'a>(
    request: &'a TxnRequest,
    deleted: Option<&'a Bytes>,
    may_take: &mut impl FnMut(&TxnRequest) -> [bool; 2],
) -> Result<Option<&'a Bytes>, &'a Bytes> {
    let mut lowest = deleted;
    let branches = [&request.success, &request.failure].into_iter();
    for (branch, _) in branches.zip(may_take(request)).filter(|(_, may)| *may) {
        let mut from = deleted;
        for op in branch {
            match &op.request {
                Some(Request::RequestDeleteRange(delete)) if *delete.range_end == [0] => {
                    from = from.into_iter().chain([&delete.key]).min();
                }
                Some(Request::RequestPut(put))
                    if (put.ignore_value || put.ignore_lease)
                        && from.is_some_and(|from| *from <= put.key) =>
                {
                    return Err(&put.key);
                }
                Some(Request::RequestTxn(nested)) => from = find_put(nested, from, may_take)?,
                _ => {}
            }
        }
        lowest = lowest.into_iter().chain(from).min();
    }
    Ok(lowest)
}

/// Begins each branch that `path` does not take with a put of `key` that fails. A range would not do: older members of etcd drop
/// ranges unchecked if no client of theirs waits.
fn fail_other_branches(request: &mut TxnRequest, path: &mut TxnPath, key: &Bytes) {
    let (taken, other) = match path.next_branch(request).0 {
        true => (&mut request.success, &mut request.failure),
        false => (&mut request.failure, &mut request.success),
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
