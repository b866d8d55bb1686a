//! Long writes run on another thread, so that heartbeats, replication and lease renewals continue.
//!
//! The entry of such a write waits at the front of the backlog, and all later ones behind it. So no store changes during its job.
//! The deleted keys are then detached from their leases in steps, and the entry is applied as a batch of its own.
use std::collections::BTreeSet;

use quorate_proto::LeaseId;
use raft::eraftpb::{Entry, EntryType};

use super::Member;
use crate::applier::{ApplyBatch, LongWrite, LongWriteJob, LongWriteResult};
use crate::internal_raft_request::{self, Content};
use crate::{Request, Stores};

/// Number of keys that are detached in one step, as a multiple of those of the shortest long write.
const DETACHED_FACTOR: usize = 8;

#[derive(Default)]
pub(super) struct LongWrites {
    /// Number of keys from which a request is a long write; `None` if the driver runs no jobs.
    pub(super) keys_min: Option<usize>,
    running: Option<Running>,
}

#[derive(Default)]
struct Running {
    /// The job, until the driver takes it.
    job: Option<LongWriteJob>,
    /// Leases that the first `searched` entries of the backlog revoke.
    revoked: BTreeSet<LeaseId>,
    searched: usize,
}

impl LongWrites {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}

impl Member {
    /// Returns the job to run next. There is one at a time.
    pub(super) fn take_long_write(&mut self) -> Option<LongWriteJob> {
        self.long_writes.running.as_mut()?.job.take()
    }

    /// Applies the entry of a finished job, and the entries that have waited for it.
    #[doc(hidden)]
    pub fn handle_long_write(&mut self, mut result: LongWriteResult) {
        if self.has_failed() {
            return;
        }
        if let LongWrites {
            keys_min: Some(keys_min),
            running: Some(running),
        } = &mut self.long_writes
            && result.detach_some(&mut self.stores.lessor, *keys_min * DETACHED_FACTOR)
        {
            running.job = Some(result.into_job());
            return;
        }
        self.long_writes.running = None;
        let entry = self.backlog.remove(0);
        self.apply_batch(ApplyBatch::of_long_write(self.applied, result), &[entry]);
        self.process_ready();
    }

    pub(super) fn start_long_write(&mut self, write: LongWrite, entry: &Entry) {
        self.long_writes.running = Some(Running {
            job: Some(write.into_job(&self.stores, entry)),
            ..Running::default()
        });
    }

    /// Returns true if a long write holds up the revocation of a lease. Another member may have acknowledged that revocation.
    pub(super) fn is_revocation_waiting(&mut self, id: LeaseId) -> bool {
        let Some(running) = &mut self.long_writes.running else {
            return false;
        };
        while let Some(entry) = self.backlog.get(running.searched)
            && running.note_revocation(&self.stores, entry)
        {
            running.searched += 1;
        }
        running.revoked.contains(&id) && !self.is_single_member()
    }
}

impl Running {
    /// Updates `revoked` with the next entry. Returns false, and forgets all, if that entry may change which requests are permitted.
    fn note_revocation(&mut self, stores: &Stores, entry: &Entry) -> bool {
        if entry.get_entry_type() == EntryType::EntryNormal
            && let Ok(envelope) = internal_raft_request::decode(&entry.data)
            && let Content::Request(request) = envelope.content
        {
            match &*request {
                Request::LeaseRevoke(revoke) => {
                    let is_permitted = stores.check(&envelope.identity, &request).is_ok();
                    self.revoked
                        .extend(is_permitted.then_some(LeaseId(revoke.id)));
                }
                Request::LeaseGrant(grant) => _ = self.revoked.remove(&LeaseId(grant.id)),
                Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::Compaction(_)
                | Request::LeaseCheckpoint(_)
                | Request::Authenticate(_) => {}
                _ => {
                    self.revoked.clear();
                    return false;
                }
            }
        }
        true
    }
}
