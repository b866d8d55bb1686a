//! Applies committed entries outside a member, for example for a restore.
use std::collections::VecDeque;

use quorate_auth::AuthStore;
use quorate_backend::{Applied, Backend};
use quorate_lease::Lessor;
use quorate_mvcc::{CompactionJob, CompactionProgress, Store};
use raft::eraftpb::Entry;

use crate::applier::{ApplyBatch, ApplyError, CommittedEntry, LocalContext};
use crate::raft_conversion::{conf_state_to_raft, wal_entry_to_raft};
use crate::{Alarms, ApplyResult, Cluster, Error, Request, Stores, digest, internal_raft_request};

/// Number of unflushed bytes from which an [`Applier`] flushes.
const FLUSH_BYTES: u64 = 8 << 20;

/// Result of the last entry of a batch, if that is a request.
type LastResult = Option<Result<ApplyResult, Error>>;

/// Settings of a member that the effect of an entry depends on, as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplySettings {
    /// Shortest TTL of a lease, in seconds.
    pub min_ttl_s: i64,
    /// True if checkpoints of leases are stored whatever the cluster version is.
    pub lease_checkpoint: bool,
    /// Largest number of learners.
    pub max_learners: usize,
}

/// Applies committed entries to stores that belong to no member, such as those of a restored image. It flushes and
/// compacts on the caller's thread.
pub struct Applier {
    stores: Stores,
    lease_checkpoint: bool,
    /// Unfinished compactions, oldest first. One stays here only while a reader holds it up.
    compactions: VecDeque<CompactionJob>,
    is_poisoned: bool,
}

impl Applier {
    /// Creates an applier that continues after the applied index of the stores. `lease_checkpoint` is the members'
    /// [`Settings::lease_checkpoint`](crate::Settings::lease_checkpoint), which matters below cluster version 3.6.
    pub fn new(stores: Stores, lease_checkpoint: bool) -> Self {
        Self {
            compactions: stores.kv.pending_compaction().into_iter().collect(),
            stores,
            lease_checkpoint,
            is_poisoned: false,
        }
    }

    /// Creates an applier with the stores in a backend, which applies entries as a member with these settings does.
    ///
    /// # Errors
    /// [`ApplyError::Restore`].
    pub fn open(backend: Backend, settings: ApplySettings) -> Result<Self, ApplyError> {
        fn failed(error: impl std::error::Error + Send + Sync + 'static) -> ApplyError {
            ApplyError::Restore(error.into())
        }
        let lease_options = quorate_lease::Options {
            min_ttl_s: settings.min_ttl_s,
            ..quorate_lease::Options::default()
        };
        let mut lessor = Lessor::restore(&backend, lease_options).map_err(failed)?;
        let (kv, attachments) = Store::restore(&backend, Default::default()).map_err(failed)?;
        lessor.attach_restored(attachments);
        let stores = Stores {
            kv,
            lessor,
            alarms: Alarms::restore(&backend).map_err(failed)?,
            auth: AuthStore::restore(&backend, Default::default()).map_err(failed)?,
            cluster: Cluster::restore(&backend, settings.max_learners).map_err(failed)?,
            backend,
        };
        Ok(Self::new(stores, settings.lease_checkpoint))
    }

    /// Applies the next entries in one transaction, and runs their compactions. `now_ms` only dates the tokens of
    /// logins, which are not stored.
    ///
    /// # Errors
    /// [`ApplyError::OutOfOrder`] changes nothing. After any other error all calls fail, and the backend has either all
    /// of these entries or none. It has none if a digest differs from that of the stores, and both are known.
    ///
    /// # Durability
    /// None before [`Self::flush`].
    pub fn apply(&mut self, now_ms: u64, entries: &[CommittedEntry]) -> Result<(), ApplyError> {
        self.apply_with_result(now_ms, entries).map(drop)
    }

    /// Returns the revision after the next entries. It flushes nothing, and runs no compaction.
    ///
    /// # Errors
    /// Those of [`Self::apply`].
    pub fn revision_after(mut self, entries: &[CommittedEntry]) -> Result<i64, ApplyError> {
        check_order(self.applied(), entries)?;
        self.poison_on_error(|applier| applier.apply_batch(0, entries))?;
        Ok(self.stores.kv.current_revision())
    }

    /// Applies a request of root as the next entry, and returns its result. The entry is a normal one of the last
    /// applied term, and its index serves as the request id.
    ///
    /// # Errors
    /// Those of [`Self::apply`].
    pub fn apply_request(&mut self, request: &Request) -> Result<LastResult, ApplyError> {
        let applied = self.applied();
        let root = self.stores.auth.reader().root_identity();
        let entry = quorate_wal::Entry {
            term: applied.term.max(1),
            index: applied.index + 1,
            kind: 0,
            data: internal_raft_request::encode(applied.index + 1, &root, request, None),
        };
        self.apply_with_result(
            0,
            &[CommittedEntry {
                entry,
                digest: None,
            }],
        )
    }

    /// Applies entries as [`Self::apply`] does, and returns the result of the last one if it is a request. Flushes if
    /// many bytes are unflushed, or if a compaction is pending, which needs the flush.
    fn apply_with_result(
        &mut self,
        now_ms: u64,
        entries: &[CommittedEntry],
    ) -> Result<LastResult, ApplyError> {
        check_order(self.applied(), entries)?;
        self.poison_on_error(|applier| {
            let result = applier.apply_batch(now_ms, entries)?;
            let is_large = applier.stores.backend.pending_bytes() >= FLUSH_BYTES;
            if is_large || !applier.compactions.is_empty() {
                applier.flush_and_compact()?;
            }
            Ok(result)
        })
    }

    /// Makes all applied entries durable, and continues unfinished compactions.
    ///
    /// # Errors
    /// [`ApplyError::Flush`], [`ApplyError::Compaction`], [`ApplyError::Poisoned`]. All further calls fail.
    pub fn flush(&mut self) -> Result<(), ApplyError> {
        self.poison_on_error(Self::flush_and_compact)
    }

    /// Returns index, term and digest of the last applied entry.
    pub fn applied(&self) -> Applied {
        self.stores.backend.applied()
    }

    /// Returns the stores.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Runs `work`, unless earlier work has failed. If `work` fails, all later calls fail too.
    fn poison_on_error<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, ApplyError>,
    ) -> Result<T, ApplyError> {
        if self.is_poisoned {
            return Err(ApplyError::Poisoned);
        }
        let result = work(self);
        self.is_poisoned = result.is_err();
        result
    }

    /// Applies entries that are in order, checks their digests, and queues their compactions. Returns the result of the
    /// last entry if it is a request.
    fn apply_batch(
        &mut self,
        now_ms: u64,
        entries: &[CommittedEntry],
    ) -> Result<LastResult, ApplyError> {
        let Some(last) = entries.last() else {
            return Ok(None);
        };
        let mut result = None;
        let mut batch = ApplyBatch::begin(&self.stores, self.applied(), &last.to_raft());
        let local = LocalContext {
            now_ms,
            lease_checkpoint: self.lease_checkpoint,
            // A request that exceeds a quota is applied anyway. Only the alarm, which is an entry, rejects requests.
            quota: None,
            response_limit: None,
            meter: &quorate_mvcc::WorkMeter::unlimited(),
        };
        for committed in entries {
            let entry = committed.to_raft();
            let outcome = batch.execute(&mut self.stores, local, &entry, None)?;
            let applied = batch.finish_entry(&self.stores, &entry, &outcome)?;
            committed.check_digest(applied.digest)?;
            result = outcome.into_result();
        }
        let conf_state = conf_state_to_raft(&self.stores.cluster.conf_state());
        // There is no log whose entries could need a higher storage version.
        let (effects, _) = batch.commit(&mut self.stores, &conf_state, None);
        let jobs = effects.compactions.into_iter().map(|(_, job)| job);
        self.compactions.extend(jobs);
        Ok(result)
    }

    /// Flushes, and then compacts, because a compaction deletes only rows on disk.
    fn flush_and_compact(&mut self) -> Result<(), ApplyError> {
        if let Some(job) = self.stores.backend.freeze() {
            job.run().map_err(ApplyError::Flush)?;
        }
        while let Some(job) = self.compactions.front_mut() {
            match job.run().map_err(ApplyError::Compaction)? {
                CompactionProgress::Done(_) => self.compactions.pop_front(),
                // The job stays queued and continues after the next flush.
                CompactionProgress::More | CompactionProgress::Blocked => break,
            };
        }
        Ok(())
    }
}

impl CommittedEntry {
    fn to_raft(&self) -> Entry {
        wal_entry_to_raft(self.entry.clone())
    }

    /// Fails if the digest after this entry differs from `found`, and both are known.
    fn check_digest(&self, found: u64) -> Result<(), ApplyError> {
        match self.digest.zip(digest::known(found)) {
            Some((expected, found)) if expected != found => Err(ApplyError::Diverged {
                index: self.entry.index,
                expected,
                found,
            }),
            _ => Ok(()),
        }
    }
}

/// Checks that the entries follow `applied` without a gap, and that their terms never decrease.
fn check_order(applied: Applied, entries: &[CommittedEntry]) -> Result<(), ApplyError> {
    let mut after_index = applied.index;
    let mut after_term = applied.term;
    for CommittedEntry { entry, .. } in entries {
        let index = entry.index;
        let term = entry.term;
        if after_index.checked_add(1) != Some(index) || term < after_term {
            return Err(ApplyError::OutOfOrder {
                index,
                term,
                after_index,
                after_term,
            });
        }
        after_index = index;
        after_term = term;
    }
    Ok(())
}
