//! The history of one cluster: random entries, applied by the production code, with the state after each.
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use quorate_archive::{Snapshot, SourceError};
use quorate_backend::Backend;
use quorate_core::{Applier, ApplySettings, CommittedEntry, Origin, Quota, StoreHandles, Stores};
use quorate_disk::SimDisk;
use quorate_proto::etcdserverpb as pb;
use quorate_wal::Entry;

use crate::Random;

pub(super) const SETTINGS: ApplySettings = ApplySettings {
    min_ttl_s: 2,
    lease_checkpoint: false,
    max_learners: 1,
};

/// State after an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) revision: i64,
    /// Covers all entries so far, and their effects.
    digest: u64,
    keys: Vec<bytes::Bytes>,
    leases: Vec<quorate_proto::LeaseId>,
    roles: Vec<String>,
}

/// A committed entry, the time of its commit, and the state after it.
pub(super) struct Step {
    pub(super) entry: CommittedEntry,
    pub(super) time_ms: u64,
    pub(super) state: State,
}

pub(super) struct ClusterLog {
    applier: Applier,
    /// The entry with the index `i` is at `i - 1`.
    pub(super) steps: Vec<Step>,
}

impl State {
    pub(super) fn of(stores: &Stores) -> Self {
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..pb::RangeRequest::default()
        };
        Self {
            revision: stores.kv.current_revision(),
            digest: stores.backend.applied().digest,
            keys: stores.kv.reader().range(&all).expect("sound disk").kvs,
            leases: stores.lessor.leases(),
            roles: stores.auth.role_list(),
        }
    }
}

impl ClusterLog {
    /// Creates a history that begins with these steps of another one.
    pub(super) fn after(steps: &[Step]) -> Self {
        let backend = Backend::open(
            Arc::new(SimDisk::new(1)),
            Path::new("/db"),
            Default::default(),
        );
        let mut history = Self {
            applier: Applier::open(backend.expect("sound disk"), SETTINGS).expect("it is empty"),
            steps: Vec::new(),
        };
        for step in steps {
            history.commit(step.entry.entry.data.clone(), step.time_ms);
        }
        history
    }

    /// Returns a copy in which each put has had another value.
    pub(super) fn with_wrong_state(&self) -> Self {
        let mut wrong = Self::after(&[]);
        for step in &self.steps {
            let mut request = pb::InternalRaftRequest::decode(step.entry.entry.data.clone())
                .expect("it is sound");
            request
                .put
                .iter_mut()
                .for_each(|put| put.value = "wrong".into());
            wrong.apply(
                request.encode_to_vec().into(),
                wrong.applier.applied().index + 1,
            );
        }
        wrong
    }

    /// Returns the identity that its members know.
    pub(super) fn identity(&self) -> quorate_core::Lineage {
        let origin = Origin { id: 0, revision: 1 };
        let first = Vec::from_iter(self.steps.first().map(|step| step.entry.entry.clone()));
        quorate_core::Lineage::recover(None, Some(origin), Default::default(), &first, 1)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.steps.len() as u64
    }

    pub(super) fn step(&self, index: u64) -> Option<&Step> {
        self.steps.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }

    /// Commits a random entry. Some are empty, and so equal in all histories.
    pub(super) fn commit_random(&mut self, random: &mut Random, time_ms: u64) {
        let key = bytes::Bytes::from(format!("k{}", random.below(6)));
        let id = random.between(1, 3).cast_signed();
        let mut request = pb::InternalRaftRequest {
            id: random.number(),
            ..pb::InternalRaftRequest::default()
        };
        match random.below(12) {
            0 | 1 if !self.steps.is_empty() => return self.commit(bytes::Bytes::new(), time_ms),
            2 => request.lease_grant = Some(pb::LeaseGrantRequest { ttl: 60, id }),
            3 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id }),
            4 => {
                request.auth_role_add = Some(pb::AuthRoleAddRequest {
                    name: format!("r{}", random.below(9)),
                })
            }
            5 => {
                request.delete_range = Some(pb::DeleteRangeRequest {
                    key,
                    ..Default::default()
                })
            }
            6 if random.one_in(4) => {
                let revision = self.applier.stores().kv.current_revision() - id;
                request.compaction = Some(pb::CompactionRequest {
                    revision,
                    physical: false,
                });
            }
            kind => {
                let value = random.number().to_string().into();
                let lease = if kind == 7 { id } else { 0 };
                request.put = Some(pb::PutRequest {
                    key,
                    value,
                    lease,
                    ..Default::default()
                });
            }
        }
        self.commit(request.encode_to_vec().into(), time_ms);
    }

    pub(super) fn snapshot(&self) -> Result<Snapshot, SourceError> {
        let stores = self.applier.stores();
        Snapshot::of(&StoreHandles {
            reader: stores.kv.reader().clone(),
            backend: stores.backend.clone(),
            quota: Quota::new(stores.backend.clone(), -1),
        })
    }

    fn apply(&mut self, data: bytes::Bytes, index: u64) -> CommittedEntry {
        let entry = Entry {
            term: 2,
            index,
            kind: 0,
            data,
        };
        let mut entry = CommittedEntry {
            entry,
            digest: None,
        };
        self.applier
            .apply(0, std::slice::from_ref(&entry))
            .expect("the entry is sound");
        entry.digest = Some(self.applier.applied().digest);
        entry
    }

    fn commit(&mut self, data: bytes::Bytes, time_ms: u64) {
        let entry = self.apply(data, self.last_index() + 1);
        let state = State::of(self.applier.stores());
        self.steps.push(Step {
            entry,
            time_ms,
            state,
        });
    }
}
