//! Long writes: requests that read or delete so many keys that their work on the key-value store runs on another thread.
use std::collections::BTreeSet;

use quorate_auth::Identity;
use quorate_backend::ApplyTxn;
use quorate_lease::{KeySnapshot, Lessor};
use quorate_mvcc::{DeleteResult, LeaseChanges, ReadLimit, Store, TxnResult, WriteResult};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, TxnRequest, request_op};
use raft::eraftpb::Entry;

use crate::{Request, Stores};

/// A long write to run on another thread. Pass its result to [`Member::handle_long_write`](crate::Member::handle_long_write).
#[doc(hidden)]
pub struct LongWriteJob(Stage);

enum Stage {
    Writing(Box<Writer>),
    /// The job only gives other input of the raft loop a turn.
    Detaching(Box<LongWriteResult>),
}

struct Writer {
    write: LongWrite,
    kv: Store,
    txn: ApplyTxn,
}

/// Result of a [`LongWriteJob`]. Readers see nothing of it yet.
#[doc(hidden)]
pub struct LongWriteResult {
    pub(super) txn: ApplyTxn,
    pub(super) written: Written,
}

/// A request that has passed its checks, with all that it needs from the other stores.
pub(crate) struct LongWrite {
    work: Work,
    response_limit: Option<ReadLimit>,
    key_counts: (usize, usize),
}

enum Work {
    Delete(DeleteRangeRequest),
    /// A transaction, and those of its leases that exist.
    Txn(TxnRequest, BTreeSet<i64>),
    Revoke(LeaseId, KeySnapshot),
}

pub(super) struct Written {
    pub(super) kv: Store,
    pub(super) result: Result<KeysWritten, quorate_mvcc::Error>,
    /// [`Stores::key_counts`] before the write.
    pub(super) key_counts: (usize, usize),
}

/// Result of the key-value store, which the lessor has not seen yet.
pub(super) enum KeysWritten {
    Delete(WriteResult<DeleteResult>),
    Txn(WriteResult<TxnResult>),
    Revoke {
        id: LeaseId,
        key_count: usize,
        changes: LeaseChanges,
    },
}

impl LongWrite {
    /// Returns `None` unless the request is permitted, and may have the work of at least `keys_min` keys.
    pub(super) fn of(
        stores: &Stores,
        identity: &Identity,
        request: &Request,
        keys_min: usize,
        response_limit: Option<ReadLimit>,
    ) -> Option<Self> {
        let Stores { kv, lessor, .. } = stores;
        let work = match request {
            Request::DeleteRange(delete) if kv.delete_work(delete) >= keys_min => {
                Work::Delete(delete.clone())
            }
            Request::Txn(txn) if kv.txn_work(txn) >= keys_min => {
                let mut leases = BTreeSet::new();
                add_leases(txn, &mut leases);
                leases.retain(|id| lessor.exists(LeaseId(*id)));
                Work::Txn(txn.clone(), leases)
            }
            Request::LeaseRevoke(revoke) if lessor.key_count_of(LeaseId(revoke.id)) >= keys_min => {
                Work::Revoke(LeaseId(revoke.id), lessor.key_snapshot(LeaseId(revoke.id))?)
            }
            _ => return None,
        };
        stores.check(identity, request).ok()?;
        Some(Self {
            work,
            response_limit,
            key_counts: stores.key_counts(),
        })
    }

    /// Returns the job for this write of `entry`. All earlier entries must be published.
    pub(crate) fn into_job(self, stores: &Stores, entry: &Entry) -> LongWriteJob {
        LongWriteJob(Stage::Writing(Box::new(Writer {
            write: self,
            kv: stores.kv.fork(),
            txn: stores.backend.begin_apply(entry.index, entry.term),
        })))
    }
}

impl LongWriteJob {
    /// Makes the write.
    #[must_use]
    pub fn run(self) -> LongWriteResult {
        match self.0 {
            Stage::Writing(writer) => writer.run(),
            Stage::Detaching(result) => *result,
        }
    }
}

impl LongWriteResult {
    /// Detaches up to `keys_max` of the deleted keys from their leases. Returns true if more are left.
    pub(crate) fn detach_some(&mut self, lessor: &mut Lessor, keys_max: usize) -> bool {
        let deleted = match &mut self.written.result {
            Ok(KeysWritten::Delete(written)) => &mut written.result.changes.deleted,
            Ok(KeysWritten::Txn(written)) => &mut written.result.changes.deleted,
            Ok(KeysWritten::Revoke { changes, .. }) => &mut changes.deleted,
            Err(_) => return false,
        };
        for key in deleted.drain(deleted.len().saturating_sub(keys_max)..) {
            lessor.detach(&key);
        }
        !deleted.is_empty()
    }

    /// Returns a job that returns this result again.
    pub(crate) fn into_job(self) -> LongWriteJob {
        LongWriteJob(Stage::Detaching(Box::new(self)))
    }
}

impl Writer {
    fn run(self) -> LongWriteResult {
        let Self {
            write,
            mut kv,
            mut txn,
        } = self;
        let (limit, key_counts) = (write.response_limit, write.key_counts);
        let result = match write.work {
            Work::Delete(request) => kv
                .delete_range_within(&mut txn, &request, limit)
                .map(KeysWritten::Delete),
            Work::Txn(request, leases) => kv
                .txn_within(&mut txn, &request, |id| leases.contains(&id), limit)
                .map(KeysWritten::Txn),
            Work::Revoke(id, snapshot) => {
                let mut keys = snapshot.keys();
                keys.sort_unstable();
                kv.delete_keys(&mut txn, &keys)
                    .map(|changes| KeysWritten::Revoke {
                        id,
                        key_count: keys.len(),
                        changes,
                    })
            }
        };
        LongWriteResult {
            txn,
            written: Written {
                kv,
                result,
                key_counts,
            },
        }
    }
}

/// Adds the leases of all puts of a transaction.
fn add_leases(txn: &TxnRequest, leases: &mut BTreeSet<i64>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(request_op::Request::RequestPut(put)) => leases.extend([put.lease]),
            Some(request_op::Request::RequestTxn(nested)) => add_leases(nested, leases),
            _ => {}
        }
    }
}
