//! One batch of committed entries on its way into the stores.
use std::ops::Deref;

use prost::Message as _;
use quorate_auth::Identity;
use quorate_backend::{Applied, ApplyTxn, Table};
use quorate_mvcc::{ReadLimit, WorkMeter};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use raft::eraftpb::{ConfState, Entry, EntryType};

use super::ApplyError;
use super::long_write::{LongWrite, Progress, leases_of};
use super::request::{ApplyContext, Effects, is_interrupted};
use crate::digest::{EntryEffect, fold_digest};
use crate::internal_raft_request::{self, Content};
use crate::raft_conversion::{CONF_STATE_KEY, conf_state_json};
use crate::versions::Version;
use crate::{
    ApplyResult, AuthResponse, ChangeError, ClusterMember, Error, PeerChange, Quota, Request,
    Stores,
};

/// A batch of entries that is being applied. Each entry passes [`Self::execute`] and then [`Self::finish_entry`].
///
/// After an error, a part of the batch is in the stores' memory and nothing of it in the backend. The stores must then
/// be restored again.
pub(crate) struct ApplyBatch {
    txn: ApplyTxn,
    /// Index, term and digest after the last finished entry.
    applied: Applied,
    effects: Effects,
    /// Steps of the next entry that a job has finished.
    progress: Progress,
}

/// Values that differ between members which apply the same entry. None of them enters the digest.
#[derive(Clone, Copy)]
pub(crate) struct LocalContext<'a> {
    pub(crate) now_ms: u64,
    /// True if checkpoints of leases are stored whatever the cluster version is.
    pub(crate) lease_checkpoint: bool,
    /// `None` if the entry cannot exceed a quota.
    pub(crate) quota: Option<&'a Quota>,
    /// Limit of the response; `None` if no client waits for it.
    pub(crate) response_limit: Option<ReadLimit>,
    /// Meter for the work of the request.
    pub(crate) meter: &'a WorkMeter,
}

/// Content of an executed entry, with its result.
pub(crate) enum EntryOutcome<'a> {
    /// An entry without data.
    Empty,
    /// A request that changes nothing.
    NoOp,
    Request(DecodedRequest<'a>, Result<ApplyResult, Error>),
    ConfChange(Box<AppliedChange>),
    /// A request that its meter has interrupted. The batch must end before it.
    LongWrite(Box<LongWrite>),
}

/// The request of an entry.
pub(crate) enum DecodedRequest<'a> {
    /// Its proposer has kept it.
    Kept(&'a Request),
    FromEntry(Box<Request>),
}

/// A configuration change that the stores have applied or rejected.
pub(crate) struct AppliedChange {
    pub(crate) change: ConfChange,
    /// The member before the change; `None` if it was unknown.
    pub(crate) before: Option<ClusterMember>,
    pub(crate) result: Result<PeerChange, ChangeError>,
}

/// Effect of a batch on the storage version.
pub(crate) enum StorageVersion {
    /// It needs no change.
    Current,
    /// It changed from `before` to `version`.
    Changed { before: String, version: String },
    /// It cannot change to `version` yet, because an entry in the log needs a higher one.
    Kept { version: String, needed: Version },
}

impl ApplyBatch {
    /// Begins the batch of the entries after `applied`, up to `last`.
    pub(crate) fn begin(stores: &Stores, applied: Applied, last: &Entry) -> Self {
        Self {
            txn: stores.backend.begin_apply(last.index, last.term),
            applied,
            effects: Effects::default(),
            progress: Progress::default(),
        }
    }

    /// Begins the batch of the one entry after `applied`, which is a long write with this progress.
    pub(crate) fn resume(txn: ApplyTxn, applied: Applied, progress: Progress) -> Self {
        Self {
            txn,
            applied,
            effects: Effects::default(),
            progress,
        }
    }

    /// Executes the next entry. `kept` is its request with the proposer's identity, if the caller has them decoded.
    /// Fails if the entry is damaged or unknown.
    pub(crate) fn execute<'a>(
        &mut self,
        stores: &mut Stores,
        local: LocalContext<'_>,
        entry: &Entry,
        kept: Option<(Identity, &'a Request)>,
    ) -> Result<EntryOutcome<'a>, ApplyError> {
        let expected = self.applied.index + 1;
        assert_eq!(
            entry.index, expected,
            "committed entries come in order without a gap"
        );
        match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => Ok(EntryOutcome::Empty),
            EntryType::EntryNormal => self.execute_request(stores, local, entry, kept),
            EntryType::EntryConfChange => self.execute_conf_change(stores, entry),
            EntryType::EntryConfChangeV2 => Err(ApplyError::JointChange { index: entry.index }),
        }
    }

    /// Adds the executed entry to the digest, and returns the position after it. Fails if a store has failed.
    pub(crate) fn finish_entry(
        &mut self,
        stores: &Stores,
        entry: &Entry,
        outcome: &EntryOutcome<'_>,
    ) -> Result<Applied, ApplyError> {
        if let EntryOutcome::Request(_, Err(error)) = outcome
            && error.is_fatal()
        {
            let index = entry.index;
            let why = error.to_string();
            return Err(ApplyError::Store { index, why });
        }
        let effect = EntryEffect {
            revision: stores.kv.current_revision(),
            is_rejected: outcome.is_rejected_everywhere(),
            records_crc: self.txn.take_content(),
        };
        self.applied = Applied {
            index: entry.index,
            term: entry.term,
            digest: fold_digest(self.applied.digest, entry, effect.to_bits()),
        };
        Ok(self.applied)
    }

    /// Ends the batch after the last finished entry.
    pub(crate) fn end_early(&mut self) {
        self.txn.end_at(self.applied.index, self.applied.term);
    }

    /// Commits the batch to the backend's memtable, and publishes the new state to readers and watchers.
    ///
    /// `conf_state` is the configuration after the batch. `required` is the version that an entry in the caller's log
    /// needs, if any does.
    pub(crate) fn commit(
        mut self,
        stores: &mut Stores,
        conf_state: &ConfState,
        required: Option<Version>,
    ) -> (Effects, StorageVersion) {
        // As in etcd, this also follows a mere update of URLs: the old row may belong to another cluster, and hashes
        // cover it.
        if self.effects.is_reconfigured {
            let row = conf_state_json(conf_state);
            self.txn.put(Table::Meta, CONF_STATE_KEY, row.into());
        }
        let storage_version = self.update_storage_version(stores, required);
        self.txn.commit(self.applied.digest);
        stores.auth.publish();
        stores.kv.publish();
        (self.effects, storage_version)
    }

    /// Executes the request of a normal entry, after decoding it unless it was `kept`. If the work meter interrupts the
    /// request, returns it as a `LongWrite`, with all that another thread needs to continue it.
    fn execute_request<'a>(
        &mut self,
        stores: &mut Stores,
        local: LocalContext<'_>,
        entry: &Entry,
        kept: Option<(Identity, &'a Request)>,
    ) -> Result<EntryOutcome<'a>, ApplyError> {
        let index = entry.index;
        let (identity, request) = match kept {
            Some((identity, request)) => (identity, DecodedRequest::Kept(request)),
            None => {
                let envelope = internal_raft_request::decode(&entry.data)
                    .map_err(|why| ApplyError::DamagedRequest { index, why })?;
                match envelope.content {
                    Content::NoOp => return Ok(EntryOutcome::NoOp),
                    // If this member skipped the request, its state would diverge from the others.
                    Content::Unknown => return Err(ApplyError::UnknownRequest { index }),
                    Content::Request(request) => {
                        (envelope.identity, DecodedRequest::FromEntry(request))
                    }
                }
            }
        };
        let mut progress = std::mem::take(&mut self.progress);
        let is_checkpoint = matches!(*request, Request::LeaseCheckpoint(_));
        let ctx = ApplyContext {
            meter: local.meter,
            quota: local.quota,
            index,
            now_ms: local.now_ms,
            // The cluster version is looked up only for a checkpoint, the only request that needs this flag.
            persist_checkpoints: local.lease_checkpoint
                || (is_checkpoint && stores.stores_checkpoints()),
            response_limit: local.response_limit,
        };
        let txn = &mut self.txn;
        let effects = &mut self.effects;
        let result = stores.apply(txn, ctx, &identity, &request, &mut progress, effects);
        if is_interrupted(&result) {
            return Ok(EntryOutcome::LongWrite(Box::new(LongWrite {
                identity,
                leases: stores.lessor.key_snapshots(leases_of(&request)),
                request: request.into_owned(),
                response_limit: local.response_limit,
                progress,
            })));
        }
        Ok(EntryOutcome::Request(request, result))
    }

    /// Applies a configuration change to the list of members, unless it breaks a rule.
    fn execute_conf_change(
        &mut self,
        stores: &mut Stores,
        entry: &Entry,
    ) -> Result<EntryOutcome<'static>, ApplyError> {
        let index = entry.index;
        let change = ConfChange::decode(entry.data.clone())
            .map_err(|source| ApplyError::DamagedChange { index, source })?;
        let validation = stores.cluster.validate(&change);
        if validation == Err(ChangeError::UnknownType) {
            return Err(ApplyError::UnknownChange { index });
        }
        let before = stores.cluster.member(change.node_id()).cloned();
        let result = validation.map(|()| stores.cluster.apply_change(&mut self.txn, &change));
        self.effects.is_reconfigured |= result.is_ok();
        Ok(EntryOutcome::ConfChange(Box::new(AppliedChange {
            change,
            before,
            result,
        })))
    }

    /// Sets the storage version to the cluster version. It stays if an entry in the log needs a higher version
    /// (`required`), and the next batch tries again.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/version/monitor.go, server/storage/schema/schema.go UnsafeMigrate. Differs
    /// from etcd: it changes with a batch of entries, not separately every four seconds.
    fn update_storage_version(
        &mut self,
        stores: &mut Stores,
        required: Option<Version>,
    ) -> StorageVersion {
        let Some(next_version) = stores.cluster.next_storage_version() else {
            return StorageVersion::Current;
        };
        let version = next_version.to_owned();
        let is_too_low = |needed| Version::parse(&version).is_none_or(|version| version < needed);
        match required {
            Some(needed) if is_too_low(needed) => StorageVersion::Kept { version, needed },
            _ => {
                let before = stores.cluster.set_storage_version(&mut self.txn, &version);
                self.effects.cluster_changed = true;
                StorageVersion::Changed { before, version }
            }
        }
    }
}

/// Work that every entry costs, for its waiter, its digest and its reply, in the unit of [`WorkMeter`].
const ENTRY_WORK: usize = 64;
/// Number of bytes of an entry whose decoding, permission checks and checksums count as one unit.
const ENTRY_BYTES_PER_UNIT: usize = 16;
/// Work of a request to the auth store, which may rewrite a whole role or user.
const AUTH_WORK: usize = 1_024;

/// Returns the work for an entry outside the stores.
pub(super) fn entry_work(entry: &Entry) -> usize {
    ENTRY_WORK + entry.data.len() / ENTRY_BYTES_PER_UNIT
}

impl EntryOutcome<'_> {
    /// Returns the work for this entry that no meter has counted, because it cannot be interrupted. A successful auth
    /// request costs extra, plus one unit for each name or permission in its response.
    pub(crate) fn unmetered_work(&self, entry: &Entry) -> usize {
        let Self::Request(_, Ok(ApplyResult::Auth { answer, .. })) = self else {
            return entry_work(entry);
        };
        let listed = match answer {
            AuthResponse::Names(names) => names.len(),
            AuthResponse::Permissions(permissions) => permissions.len(),
            _ => 0,
        };
        entry_work(entry) + AUTH_WORK + listed
    }

    /// Returns the result of a request, or `None` for any other entry.
    pub(crate) fn into_result(self) -> Option<Result<ApplyResult, Error>> {
        match self {
            Self::Request(_, result) => Some(result),
            Self::Empty | Self::NoOp | Self::LongWrite(_) | Self::ConfChange(_) => None,
        }
    }

    /// Returns true if the entry was rejected for a reason that is the same on every member. Only such a rejection may
    /// enter the digest, which members compare.
    fn is_rejected_everywhere(&self) -> bool {
        match self {
            Self::Empty | Self::NoOp | Self::LongWrite(_) | Self::Request(_, Ok(_)) => false,
            Self::Request(request, Err(error)) => {
                // Members may have different token settings, so a login may fail on only some.
                let is_login = matches!(**request, Request::Authenticate(_));
                // The quota and the size of the response are checked per member, and such a request is applied anyway.
                !is_login && !error.is_rejection_after_apply()
            }
            // Members may rightly decide differently about learners, if a member of etcd has proposed one.
            Self::ConfChange(applied) => {
                let adds_voter = applied.change.r#type() == ConfChangeType::ConfChangeAddNode;
                adds_voter && applied.result.is_err()
            }
        }
    }
}

impl DecodedRequest<'_> {
    fn into_owned(self) -> Request {
        match self {
            Self::Kept(request) => request.clone(),
            Self::FromEntry(request) => *request,
        }
    }
}

impl Deref for DecodedRequest<'_> {
    type Target = Request;

    fn deref(&self) -> &Request {
        match self {
            Self::Kept(request) => request,
            Self::FromEntry(request) => request,
        }
    }
}
