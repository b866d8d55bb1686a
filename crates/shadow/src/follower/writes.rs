//! The writes to the copy: one batch at a time, with the result of each request checked.
use std::collections::BTreeMap;

use quorate_core::Request;
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::CompactionRequest;
use quorate_proto::membershippb::ClusterVersionSetRequest;

use super::{Follower, Phase, Promoting};
use crate::Action;
use crate::leases::Leases;
use crate::proof::other_data;
use crate::version::cluster_version;

/// Size in bytes from which a batch takes no further revision.
const BATCH_BYTES: usize = 512 << 10;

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
    pub(super) fn advance_writes(&mut self, copy: &Reader) {
        match self.local {
            _ if matches!(self.link.phase, Phase::Halted | Phase::Ended) => {}
            _ if matches!(self.promotion, Some(Promoting::Forced)) => {}
            Local::Unsettled { due_ms } if self.now.ms >= due_ms => {
                self.local = Local::Settling;
                self.actions.push(Action::Settle);
            }
            Local::Idle => self.write_next(copy),
            _ => {}
        }
    }

    fn write_next(&mut self, copy: &Reader) {
        if let Some(requests) = self.auth.changes.take() {
            return self.write(Vec::from_iter(
                requests.into_iter().map(|request| (request, 0)),
            ));
        }
        let ended = self.leases.take_ended();
        if !ended.is_empty() {
            self.local = Local::Inspecting;
            return self.actions.push(Action::FindUnused(ended));
        }
        let compaction = self.maintenance.compaction().filter(|revision| {
            self.link.is_verified()
                && (copy.compact_revision() + 1..=copy.current_revision()).contains(revision)
        });
        let compaction = compaction.map(|revision| {
            Request::Compaction(CompactionRequest {
                revision,
                physical: false,
            })
        });
        let revisions = self.take_revisions(copy);
        let others = self
            .take_version_update()
            .into_iter()
            .chain(compaction)
            .chain(self.leases.take_grants());
        let batch = Vec::from_iter(others.map(|request| (request, 0)).chain(revisions));
        if !batch.is_empty() {
            self.write(batch);
        } else if !self.link.is_verified() && self.queue.front().is_some() {
            // They wait for leases, and come again with the next watch.
            self.queue.restart_after(copy.current_revision());
        }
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

    /// Takes the next revisions whose leases are known, each as its transaction.
    fn take_revisions(&mut self, copy: &Reader) -> Vec<(Request, i64)> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.queue.front()
            && (batch.is_empty() || !next.needs_copy() && bytes + next.bytes <= BATCH_BYTES)
            && self.leases.want_all(&next.leases)
            && let Some(next) = self.queue.pop()
        {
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

    pub(super) fn handle_unused(&mut self, ids: Vec<i64>) {
        if self.link.phase == Phase::Halted {
            self.local = Local::Idle;
            return;
        }
        let batch = Vec::from_iter(
            self.leases
                .revoke(ids)
                .into_iter()
                .map(|request| (request, 0)),
        );
        self.write(batch);
    }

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
