//! Long writes: requests that their [`WorkMeter`] has interrupted, and which continue on another thread.
use std::collections::{BTreeMap, BTreeSet};

use quorate_auth::{Access, AuthReader, Identity, Stage};
use quorate_backend::ApplyTxn;
use quorate_lease::{KeySnapshot, Lessor};
use quorate_mvcc::{
    DeleteResult, LeaseChanges, PartialTxn, PutResult, ReadLimit, Store, TxnResult, WorkMeter,
    WriteResult,
};
use quorate_proto::LeaseId;
use raft::eraftpb::Entry;

use super::read_ahead::ReadAhead;
use crate::stores::CHECKED_KEY_WORK;
use crate::{Request, Stores};

/// Work to run on another thread. Pass its result to [`Member::handle_long_write`](crate::Member::handle_long_write).
pub struct LongWriteJob(Step);

enum Step {
    Check(Box<LongWrite>, AuthReader),
    Write(Box<Writer>),
    Pause(Box<LongWriteResult>),
}

struct Writer {
    write: LongWrite,
    kv: Store,
    txn: ApplyTxn,
    read_ahead: Option<ReadAhead>,
}

/// Result of a [`LongWriteJob`]. Readers see nothing of it yet.
#[derive(Default)]
pub struct LongWriteResult {
    /// Progress of the next entry; `None` after a pause between two entries.
    pub(crate) progress: Option<Progress>,
    /// Transaction with the records of that entry, if it is written.
    pub(crate) txn: Option<ApplyTxn>,
    /// Work that the job did for that entry, and which the raft loop would have had to count.
    pub(crate) work: usize,
    /// Index of the last entry whose values the job has read ahead, or 0.
    pub(crate) read_ahead_index: u64,
}

/// Finished steps of a request.
#[derive(Default)]
pub(crate) struct Progress {
    /// Result of its permission check.
    pub(super) permission: Option<Result<(), quorate_auth::Error>>,
    pub(super) partial_txn: Option<Box<PartialTxn>>,
    /// The fork that has made the write, and its result.
    pub(super) written: Option<Box<(Store, Result<KeysWritten, quorate_mvcc::Error>)>>,
}

/// An interrupted request.
pub(crate) struct LongWrite {
    pub(super) identity: Identity,
    pub(super) request: Request,
    pub(super) response_limit: Option<ReadLimit>,
    /// Those of its leases that exist.
    pub(super) leases: BTreeMap<LeaseId, KeySnapshot>,
    pub(super) progress: Progress,
}

/// Result of the key-value store, which the lessor has not seen yet.
pub(super) enum KeysWritten {
    Put(WriteResult<PutResult>),
    Delete(WriteResult<DeleteResult>),
    Txn(WriteResult<TxnResult>),
    Revoke {
        id: LeaseId,
        key_count: usize,
        changes: LeaseChanges,
    },
}

/// Returns the leases that a request revokes or attaches keys to.
pub(super) fn leases_of(request: &Request) -> BTreeSet<LeaseId> {
    let lease = |access| match access {
        Access::WriteLeaseKeys(id) => Some(id),
        _ => None,
    };
    let accesses = request.operation().accesses(Stage::Apply);
    accesses.into_iter().filter_map(lease).collect()
}

impl LongWrite {
    /// Returns the job for the interrupted step of this write of `entry`: the permission check if it has no result yet,
    /// otherwise the write itself, followed by `read_ahead`. All earlier entries must be published.
    pub(crate) fn into_job(
        self,
        stores: &Stores,
        entry: &Entry,
        read_ahead: Option<ReadAhead>,
    ) -> LongWriteJob {
        LongWriteJob(match self.progress.permission {
            None => Step::Check(Box::new(self), stores.auth.reader()),
            Some(_) => Step::Write(Box::new(Writer {
                write: self,
                kv: stores.kv.fork(),
                txn: stores.backend.begin_apply(entry.index, entry.term),
                read_ahead,
            })),
        })
    }

    /// Checks the request's permissions, including those for the keys of its leases, and records the result in its progress.
    fn check(mut self, auth: &AuthReader) -> LongWriteResult {
        let keys_of = |id| self.leases.get(&id).into_iter().flat_map(KeySnapshot::iter);
        let operation = self.request.operation();
        let permission = auth.authorize_borrowed(&self.identity, Stage::Apply, &operation, keys_of);
        self.progress.permission = Some(permission);
        let key_count: usize = self.leases.values().map(KeySnapshot::key_count).sum();
        LongWriteResult {
            progress: Some(self.progress),
            work: key_count * CHECKED_KEY_WORK,
            ..LongWriteResult::default()
        }
    }

    /// Executes the request on `kv`, which is a fork of the store. The lessor is updated later, on the raft loop.
    fn write(
        &mut self,
        kv: &mut Store,
        txn: &mut ApplyTxn,
        meter: &WorkMeter,
    ) -> Result<KeysWritten, quorate_mvcc::Error> {
        let limit = self.response_limit;
        let partial = &mut self.progress.partial_txn;
        let exists = |id| self.leases.contains_key(&LeaseId(id));
        Ok(match &self.request {
            Request::Put(r) => KeysWritten::Put(kv.put_metered(txn, meter, r, exists, limit)?),
            Request::DeleteRange(r) => {
                KeysWritten::Delete(kv.delete_range_metered(txn, meter, r, limit)?)
            }
            Request::Txn(r) => {
                KeysWritten::Txn(kv.txn_metered(txn, meter, r, exists, limit, partial)?)
            }
            Request::LeaseRevoke(r) => {
                // Only a lease with keys is interrupted, so it exists.
                // The keys are sorted, so that every member deletes them in the same order.
                let mut keys = self.leases[&LeaseId(r.id)].keys();
                keys.sort_unstable();
                KeysWritten::Revoke {
                    id: LeaseId(r.id),
                    key_count: keys.len(),
                    changes: kv.delete_keys(txn, &keys)?,
                }
            }
            _ => unreachable!("only writes of keys are interrupted"),
        })
    }
}

impl Writer {
    /// Executes the write without a work limit, and then loads the values that the following entries need.
    fn run(mut self) -> LongWriteResult {
        let meter = WorkMeter::unlimited();
        let result = self.write.write(&mut self.kv, &mut self.txn, &meter);
        let read_ahead_index = match self.read_ahead {
            Some(read_ahead) => read_ahead.run(&self.kv, &self.txn),
            None => 0,
        };
        self.write.progress.written = Some(Box::new((self.kv, result)));
        LongWriteResult {
            progress: Some(self.write.progress),
            txn: Some(self.txn),
            work: meter.done(),
            read_ahead_index,
        }
    }
}

impl LongWriteJob {
    /// Returns a job that only returns `result`, so that other input of the raft loop gets a turn.
    pub(crate) fn pause(result: LongWriteResult) -> Self {
        Self(Step::Pause(Box::new(result)))
    }

    /// Returns true if the job has no work, and so needs no other thread.
    #[must_use]
    pub fn is_pause(&self) -> bool {
        matches!(self.0, Step::Pause(_))
    }

    /// Does the work.
    #[must_use]
    pub fn run(self) -> LongWriteResult {
        match self.0 {
            Step::Check(write, auth) => write.check(&auth),
            Step::Write(writer) => writer.run(),
            Step::Pause(result) => *result,
        }
    }
}

impl LongWriteResult {
    /// Detaches as many deleted keys from their leases as `work_max` allows, but at least one. Returns true if more are left.
    ///
    /// This spreads the lessor's part of a large deletion over several turns of the raft loop. The detached keys are
    /// removed from the result, so that they are not detached again when the entry is finished.
    pub(crate) fn detach_some(&mut self, lessor: &mut Lessor, work_max: usize) -> bool {
        let Some(progress) = &mut self.progress else {
            return false;
        };
        let Some((_fork, result)) = progress.written.as_deref_mut() else {
            return false;
        };
        let deleted = match result {
            Ok(KeysWritten::Delete(written)) => &mut written.result.changes.deleted,
            Ok(KeysWritten::Txn(written)) => &mut written.result.changes.deleted,
            Ok(KeysWritten::Revoke { changes, .. }) => &mut changes.deleted,
            Ok(KeysWritten::Put(_)) | Err(_) => return false,
        };
        let keys_max = (work_max / WorkMeter::KEY_OPERATION).max(1);
        let remaining = deleted.len().saturating_sub(keys_max);
        for key in deleted.drain(remaining..) {
            lessor.detach(&key);
        }
        !deleted.is_empty()
    }
}
