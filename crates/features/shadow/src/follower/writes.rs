//! The writes to the copy: one batch at a time, with the result of each request checked.
use std::collections::BTreeMap;

use quorate_core::Request;
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::CompactionRequest;
use quorate_proto::membershippb::ClusterVersionSetRequest;

use super::{Follower, Phase};
use crate::Action;
use crate::leases::Leases;
use crate::proof::other_data;
use crate::version::cluster_version;

/// Size in bytes from which a batch takes no further revision.
const BATCH_BYTES: usize = 512 << 10;

/// Expected result of a request that is no transaction.
const NO_REVISION: i64 = 0;

/// State of the copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Local {
    /// A write that has failed, or one from before the start, may still take effect.
    Unsettled {
        due_ms: u64,
    },
    Settling,
    Idle,
    /// Leases are checked for keys. Nothing is written meanwhile.
    Inspecting,
    Writing {
        /// Revision that each request must lead to, or 0 if it is no transaction.
        revisions: Vec<i64>,
    },
}

impl Follower {
    /// Starts the next write to the copy, unless the follower has stopped. After the start
    /// or a failed write, the copy must first settle: the driver waits until no earlier write can take effect any more.
    pub(super) fn advance_writes(&mut self, copy: &Reader) {
        let has_stopped = matches!(self.link.phase, Phase::Halted | Phase::Ended);
        if has_stopped {
            return;
        }
        match self.local {
            Local::Unsettled { due_ms } if self.now.ms >= due_ms && !self.is_forced() => {
                self.local = Local::Settling;
                self.actions.push(Action::Settle);
            }
            Local::Idle => self.write_next(copy),
            _ => {}
        }
    }

    /// Starts the most urgent work on the copy: changes of accounts, then ended leases, and otherwise one batch with the cluster
    /// version, a compaction, lease grants and revisions.
    fn write_next(&mut self, copy: &Reader) {
        if let Some(requests) = self.auth.changes.take() {
            return self.write(without_revisions(requests).collect());
        }
        let ended = self.leases.take_ended();
        // A lease that has ended on the source is revoked only if it has no keys in the copy, which the driver finds
        // out.
        if !ended.is_empty() {
            self.local = Local::Inspecting;
            return self.actions.push(Action::FindUnused(ended));
        }
        let compaction = self.due_compaction(copy);
        let revisions = self.take_revisions(copy);
        let version_update = self.take_version_update();
        let grants = self.leases.take_grants();
        // The grants come before the revisions, whose puts need their leases.
        let others = version_update.into_iter().chain(compaction).chain(grants);
        let batch = Vec::from_iter(without_revisions(others).chain(revisions));
        if !batch.is_empty() {
            self.write(batch);
        }
    }

    /// Returns the compaction that follows the source's, if the copy has reached that revision and is not compacted there yet.
    fn due_compaction(&self, copy: &Reader) -> Option<Request> {
        let revision = self.maintenance.compaction()?;
        let is_due = self.link.is_verified()
            && revision > copy.compact_revision()
            && revision <= copy.current_revision();
        is_due.then_some(Request::Compaction(CompactionRequest {
            revision,
            physical: false,
        }))
    }

    /// Returns the request that gives the copy the cluster version of its source, once for each version. The caller must write it.
    fn take_version_update(&mut self) -> Option<Request> {
        if !self.link.is_verified() {
            return None;
        }
        let source_version = cluster_version(&self.source.status)?;
        if self.written_version == Some(source_version) {
            return None;
        }
        self.written_version = Some(source_version);
        Some(Request::ClusterVersionSet(ClusterVersionSetRequest {
            ver: source_version.to_string(),
        }))
    }

    /// Takes the next revisions whose leases and permissions are known. Returns the transaction of each, with the revision that it must create.
    fn take_revisions(&mut self, copy: &Reader) -> Vec<(Request, i64)> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.queue.front() {
            // Building the transaction of a large revision reads the copy, which must have all earlier revisions by
            // then. So such a revision must be the first of its batch.
            let fits =
                batch.is_empty() || (!next.needs_copy() && bytes + next.bytes <= BATCH_BYTES);
            if !fits || !self.leases.want_all(&next.leases) || self.awaits_clearance(next.main) {
                break;
            }
            let Some(next) = self.queue.pop() else { break };
            let main = next.main;
            bytes += next.bytes;
            batch.push((Request::Txn(next.into_txn(copy)), main));
        }
        batch
    }

    fn write(&mut self, batch: Vec<(Request, i64)>) {
        let (requests, revisions) = batch.into_iter().unzip();
        self.local = Local::Writing { revisions };
        self.actions.push(Action::Write(requests));
    }

    /// Handles the results of a batch. Halts if a transaction has led to another revision than on the source. After a
    /// failed write, disconnects, and lets the copy settle before it tries again.
    pub(super) fn handle_written(&mut self, results: Vec<Result<i64, String>>) {
        let Local::Writing { revisions } = std::mem::replace(&mut self.local, Local::Idle) else {
            return;
        };
        self.handle_auth_written(results.iter().all(Result::is_ok));
        for (result, expected) in results.into_iter().zip(revisions) {
            match result {
                Ok(revision) if revision == expected => {}
                Ok(_) => return self.halt(other_data(expected - 1)),
                Err(error) => return self.fail_locally(&error),
            }
        }
    }

    /// Revokes the ended leases that were found to have no keys.
    pub(super) fn handle_unused(&mut self, ids: Vec<i64>) {
        if self.link.phase == Phase::Halted {
            self.local = Local::Idle;
            return;
        }
        let revocations = self.leases.revoke(ids);
        self.write(without_revisions(revocations).collect());
    }

    /// Resumes from the state of the copy, now that no earlier write can take effect. `leases` has the TTL of each of its leases.
    pub(super) fn handle_settled(
        &mut self,
        leases: Result<BTreeMap<i64, i64>, String>,
        copy: &Reader,
    ) {
        match leases {
            Ok(held) => {
                self.local = Local::Idle;
                self.leases = Leases::of(held);
                self.written_version = None;
                self.queue.restart_after(copy.current_revision());
            }
            Err(error) => self.fail_locally(&error),
        }
    }

    fn fail_locally(&mut self, error: &str) {
        self.local = Local::Unsettled {
            due_ms: self.now.ms + self.link.retry_pause_ms(),
        };
        self.fail(format!("the shadow cannot write its data: {error}"));
    }
}

/// Pairs requests that are no transactions with their expected result.
fn without_revisions(
    requests: impl IntoIterator<Item = Request>,
) -> impl Iterator<Item = (Request, i64)> {
    requests.into_iter().map(|request| (request, NO_REVISION))
}
