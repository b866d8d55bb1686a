//! Applying of committed entries to the stores, and the replies to their callers.
//!
//! 1. `apply_committed` gets the entries from raft's `Ready` (`replication.rs`), and opens one transaction for all of them.
//! 2. `Stores::apply` checks alarms, permissions and quota, and calls the store of each request: for a put, `Store::put_within`
//!    (`mvcc/src/store.rs`).
//! 3. The transaction is committed to the backend's memtable, which is flushed later, and the stores publish their new state.
//! 4. `finish_replies` puts the result of each waiter into `Actions::replies`. The server delivers them by their tokens.
use quorate_auth::Identity;
use quorate_backend::{Applied as AppliedPoint, ApplyTxn};
use quorate_lease::Lessor;
use quorate_mvcc::{CompactionJob, LeaseChanges, ReadLimit, WriteResult};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::AlarmType;
use raft::eraftpb::{Entry, EntryType};

use super::Member;
use crate::actions::LogEvent;
use crate::internal_raft_request::{self, Content};
use crate::memory_log::EntryId;
use crate::quota::{self, Quota};
use crate::stores::{Stores, response_limit};
use crate::waiters::Waiter;
use crate::{ApplyResult, Error, Request, StateCapture, SubmitResult, Token, digest};

/// A batch of entries that is being applied.
pub(super) struct ApplyBatch {
    pub(super) txn: ApplyTxn,
    effects: Effects,
    replies: Vec<(Waiter, Result<ApplyResult, Error>)>,
    /// Results of configuration changes.
    pub(super) changes: Vec<(Token, SubmitResult)>,
    /// True if a request exceeded the quota.
    out_of_space: bool,
    /// True if members or their roles changed. The configuration is stored and shown once per batch, because a new
    /// cluster adds each initial member with its own entry.
    pub(super) is_reconfigured: bool,
}

/// Context in which an entry is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct ApplyContext {
    pub(super) index: u64,
    pub(super) now_ms: u64,
    pub(super) persist_checkpoints: bool,
    /// Limit of the response; `None` if no client of this member waits for it.
    pub(super) response_limit: Option<ReadLimit>,
}

/// Effects of a batch of applied entries that the member must handle.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) compaction: Option<CompactionJob>,
    pub(super) revoked: Vec<LeaseId>,
    /// Number of keys that were deleted with their leases. During a NOSPACE alarm, also of those with a lease that a client deleted.
    pub(super) revoked_keys: u64,
    /// True if a client deleted keys without a lease during a NOSPACE alarm.
    pub(super) deleted_while_full: bool,
    pub(super) cluster_changed: bool,
    /// Index of the first entry that concerned alarms.
    pub(super) alarms_index: Option<u64>,
    state_capture: Option<StateCapture>,
}

impl Member {
    /// Applies a batch of committed entries, publishes the new state, then replies to the callers.
    ///
    /// One transaction contains the whole batch: the backend stores all of it or nothing.
    pub(super) fn apply_committed(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        self.node.mut_store().set_snapshot_at(None);
        let mut batch = ApplyBatch {
            txn: self.stores.backend.begin_apply(last.index, last.term),
            effects: Effects::default(),
            replies: Vec::new(),
            changes: Vec::new(),
            out_of_space: false,
            is_reconfigured: false,
        };
        // Kept to find out after the batch whether the cluster version has changed.
        let version_before = self.shared_status.cluster_version();
        self.request_timer.start();
        for entry in entries {
            if let Err(why) = self.apply_entry(&mut batch, entry) {
                // Half of the batch is in memory, and nothing of it on disk. Only a restart makes the two consistent again.
                return self.fail_member(format!("cannot apply entry {}: {why}", entry.index));
            }
        }
        if batch.is_reconfigured {
            self.store_conf_state(&mut batch.txn);
        }
        batch.effects.cluster_changed |= self.update_storage_version(&mut batch.txn);
        let ApplyBatch {
            txn,
            effects,
            replies,
            changes,
            out_of_space,
            is_reconfigured,
        } = batch;
        txn.commit(self.applied.digest);
        // Readers and watchers see the batch from here on. The server then wakes the threads that have watchers.
        self.stores.auth.publish();
        self.stores.kv.publish();
        self.actions.published = true;
        if let Some(capture) = effects.state_capture {
            self.shared_status.set_state_capture(capture);
        }
        self.shared_status.set_applied(last.index);
        self.node.mut_store().set_snapshot_at(Some(EntryId {
            index: last.index,
            term: last.term,
        }));
        // Only now may raft accept the next configuration change, and only then do callers get the result of this one.
        self.node.advance_apply_to(last.index);
        self.finish_effects(effects, &version_before);
        if is_reconfigured {
            self.update_cluster_status();
        }
        self.actions.replies.extend(changes);
        self.finish_replies(replies, out_of_space);
        self.continue_revoking();
        self.compact_log();
        if self.stores.backend.pending_bytes() >= self.config.flush_bytes {
            self.start_flush();
        }
    }

    /// Applies one entry in the batch's transaction, and advances the applied index and the digest. An error is fatal.
    fn apply_entry(&mut self, batch: &mut ApplyBatch, entry: &Entry) -> Result<(), String> {
        let expected = self.applied.index + 1;
        assert_eq!(
            entry.index, expected,
            "committed entries come in order without a gap"
        );
        let is_rejected = match entry.get_entry_type() {
            EntryType::EntryNormal => self.apply_normal(batch, entry)?,
            EntryType::EntryConfChange => self.apply_conf_change(batch, entry)?,
            EntryType::EntryConfChangeV2 => {
                return Err("joint configuration changes are not supported".to_owned());
            }
        };
        let revision = self.stores.kv.current_revision().cast_unsigned();
        // The branch that a transaction took may be visible only in its writes.
        let content = u64::from(batch.txn.take_content());
        let effect = (revision << 1 | u64::from(is_rejected)).rotate_left(32) ^ content;
        let digest = digest::fold_digest(self.applied.digest, entry, effect);
        self.digests.push(entry.index, digest);
        self.applied = AppliedPoint {
            index: entry.index,
            term: entry.term,
            digest,
        };
        Ok(())
    }

    /// Applies a normal entry, and adds the result for its waiter to the batch. Returns true if it was rejected for a
    /// reason that is the same on every member. An error is fatal: the request is damaged or unknown, or a store has
    /// failed.
    fn apply_normal(&mut self, batch: &mut ApplyBatch, entry: &Entry) -> Result<bool, String> {
        if entry.data.is_empty() {
            self.apply_empty_entry(entry.term);
            return Ok(false);
        }
        let header = internal_raft_request::header(&entry.data);
        let waiter = header
            .as_ref()
            .and_then(|h| self.waiters.take_for_entry(h.id, &entry.data));
        let id = header.as_ref().map_or(0, |h| h.id);
        let decoded;
        let (identity, request) = match (&waiter, header) {
            // The request was decoded when it was proposed.
            (
                Some(Waiter::Client {
                    request: Some(request),
                    ..
                }),
                Some(header),
            ) => (internal_raft_request::identity_of(header), request),
            _ => {
                let envelope = internal_raft_request::decode(&entry.data).map_err(|why| {
                    format!("{why}; added to its cluster anew, the member gets the state instead")
                })?;
                match envelope.content {
                    Content::NoOp => {
                        self.record_required_version(entry.index, &entry.data);
                        return Ok(false);
                    }
                    // If this member skipped the request, its state would diverge from the others.
                    Content::Unknown => {
                        return Err(
                            "it holds a request of a newer version; run that one".to_owned()
                        );
                    }
                    Content::Request(request) => decoded = request,
                }
                (envelope.identity, &*decoded)
            }
        };
        let ctx = self.apply_context(entry.index, request, waiter.as_ref());
        let effects = &mut batch.effects;
        let result = self.stores.apply(
            &mut batch.txn,
            ctx,
            &identity,
            request,
            &self.quota,
            effects,
        );
        self.measure_apply(request, &result);
        // Members may have different token settings, so a login may fail on only some. That must not change the digest.
        let is_login = matches!(request, Request::Authenticate(_));
        if let Err(error) = &result
            && error.is_fatal()
        {
            return Err(error.to_string());
        }
        if let Some(job) = effects.compaction.take() {
            self.compactions.schedule(entry.index, job);
        }
        // The quota and the size of the response are checked per member, and such a request is applied anyway.
        let is_rejected = matches!(&result, Err(e) if !e.is_rejection_after_apply());
        batch.out_of_space |= matches!(result, Err(Error::NoSpace));
        if let Some(waiter) = waiter {
            self.finish_own_request_timer(id, true);
            batch.replies.push((waiter, result));
        }
        Ok(is_rejected && !is_login)
    }

    /// Returns the context in which a request is applied.
    fn apply_context(
        &self,
        index: u64,
        request: &Request,
        waiter: Option<&Waiter>,
    ) -> ApplyContext {
        ApplyContext {
            index,
            now_ms: self.now_ms,
            persist_checkpoints: self.config.lease_checkpoint
                || matches!(request, Request::LeaseCheckpoint(_)) && self.stores_checkpoints(),
            response_limit: matches!(waiter, Some(Waiter::Client { .. }))
                .then(|| response_limit(self.config.max_request_bytes)),
        }
    }

    /// Applies an empty entry, and makes pending member changes and the current ReadIndex request be sent again. The
    /// first one of a term shows its leader that all entries of earlier terms are applied, so it promotes its lessor.
    /// Later ones replace member changes that raft dropped while another one was pending. They must not promote the
    /// lessor again, because that would restart the TTL of every lease.
    ///
    /// Differs from etcd, where every empty entry promotes the leader's lessor.
    fn apply_empty_entry(&mut self, term: u64) {
        if self.is_leader() && term == self.node.raft.term && self.leadership.catch_up(term) {
            self.stores
                .lessor
                .promote(self.now_ms, self.config.election_timeout_ms());
            self.poll_versions_now();
        }
        self.mark_conf_changes_lost();
        self.ask_read_index(true);
    }

    /// Acts on the effects of an applied batch: updates metrics and status, replies to renewals of revoked leases, and
    /// starts a compaction. `version_before` is the cluster version before the batch.
    fn finish_effects(&mut self, effects: Effects, version_before: &str) {
        self.shared_status
            .metrics()
            .deletes
            .add(effects.revoked_keys);
        self.record_deletions(&effects);
        if effects.cluster_changed {
            self.update_cluster_status();
            if version_before != self.stores.cluster.version() {
                self.handle_cluster_version_change(version_before);
            }
            self.poll_versions_now();
        }
        if effects.alarms_index.is_some() {
            self.shared_status.set_alarms(self.stores.alarm_list());
        }
        for token in self.lease_renewals.take_revoked(&effects.revoked) {
            self.reply(token, SubmitResult::LeaseRenewed { ttl_s: 0 });
        }
        self.start_compaction();
    }

    /// Gives each waiter of an applied batch its result. If a request exceeded the quota (`out_of_space`), proposes a
    /// NOSPACE alarm; the callers of such requests get their reply after the alarm.
    fn finish_replies(
        &mut self,
        replies: Vec<(Waiter, Result<ApplyResult, Error>)>,
        out_of_space: bool,
    ) {
        let mut over_quota = Vec::new();
        for (waiter, result) in replies {
            match waiter {
                Waiter::Client {
                    caller, request, ..
                } => match result {
                    Err(Error::NoSpace) if !self.stores.alarms.is_active(AlarmType::Nospace) => {
                        over_quota.push(caller);
                    }
                    Err(error) => self.reply(caller.token, SubmitResult::Failed(error)),
                    Ok(applied) => self.reply_applied(caller.token, request.as_ref(), applied),
                },
                Waiter::Publish => self.finish_publishing(),
                Waiter::Alarm(refused) => self.reply_no_space(refused),
                Waiter::AutoCompaction { revision, began_ms } => {
                    self.finish_auto_compaction(revision, began_ms, result);
                }
                Waiter::ClusterVersion => {
                    let version = self.stores.cluster.version().to_owned();
                    self.actions.notices.push(LogEvent::VersionUpdated(version));
                }
                Waiter::Renewal(id, caller) => self.renew(caller, id),
                Waiter::Downgrade(caller, _) => self.reply(caller.token, SubmitResult::Done),
                // Configuration changes get their reply when they are applied. No entry has the id of a rejected request.
                Waiter::Internal | Waiter::Change { .. } | Waiter::AwaitingNospaceAlarm(_) => {}
            }
        }
        self.shared_status.set_pending(self.waiters.len() as u64);
        let alarm_is_due = out_of_space && !self.stores.alarms.is_active(AlarmType::Nospace);
        if alarm_is_due || !over_quota.is_empty() {
            self.raise_nospace_alarm(over_quota);
        }
    }

    /// Replies to a caller. If it requested a physical compaction, it gets the reply when the compaction is done.
    fn reply_applied(&mut self, token: Token, request: Option<&Request>, applied: ApplyResult) {
        let outcome = SubmitResult::Applied(applied);
        match request {
            Some(Request::Compaction(r)) if r.physical => {
                self.compactions.delay_reply(token, outcome);
            }
            _ => self.reply(token, outcome),
        }
    }
}

impl Stores {
    /// Applies one request. The checks have the same order as in etcd's chain of appliers: corrupt alarm, capped
    /// (NOSPACE alarm), auth, quota, backend. A request that only exceeds the quota is applied, and returns `NoSpace`.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go.
    fn apply(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext,
        identity: &Identity,
        request: &Request,
        quota: &Quota,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        match request {
            Request::ClusterVersionSet(r) => {
                self.cluster.apply_version(txn, &r.ver);
                effects.cluster_changed = true;
                return Ok(ApplyResult::Done);
            }
            Request::ClusterMemberAttrSet(r) => {
                self.cluster.apply_attributes(txn, r);
                effects.cluster_changed = true;
                return Ok(ApplyResult::Done);
            }
            Request::DowngradeInfoSet(r) => {
                self.cluster.apply_downgrade(txn, r.enabled, &r.ver);
                effects.cluster_changed = true;
                return Ok(ApplyResult::Done);
            }
            _ => {}
        }
        self.check_alarms(request)?;
        self.check_auth(identity, request)?;
        let cost = quota::cost(request);
        let fits = cost == 0 || quota.check_room(cost);
        let may_free_space = matches!(request, Request::DeleteRange(_) | Request::Txn(_))
            && self.alarms.is_active(AlarmType::Nospace);
        let before = may_free_space.then(|| self.key_counts());
        let applied = self.apply_to_backend(txn, ctx, request, effects);
        if let Some((keys_before, leased_before)) = before {
            let (keys, leased) = self.key_counts();
            let deleted_leased = leased_before.saturating_sub(leased);
            effects.revoked_keys += deleted_leased as u64;
            effects.deleted_while_full |= keys_before.saturating_sub(keys) > deleted_leased;
        }
        match applied {
            Ok(_) | Err(Error::AnswerTooLarge) if !fits => Err(Error::NoSpace),
            applied => applied,
        }
    }

    /// Executes a request that has passed the checks of alarms and permissions.
    fn apply_to_backend(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext,
        request: &Request,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        let Self { kv, lessor, .. } = self;
        Ok(match request {
            Request::Put(r) => {
                let written =
                    kv.put_within(txn, r, |id| lessor.exists(LeaseId(id)), ctx.response_limit)?;
                update_lease_attachments(lessor, &written.result.changes);
                ApplyResult::Put(into_response(written)?)
            }
            Request::DeleteRange(r) => {
                let written = kv.delete_range_within(txn, r, ctx.response_limit)?;
                update_lease_attachments(lessor, &written.result.changes);
                ApplyResult::DeleteRange(into_response(written)?)
            }
            Request::Txn(r) => {
                let written =
                    kv.txn_within(txn, r, |id| lessor.exists(LeaseId(id)), ctx.response_limit)?;
                update_lease_attachments(lessor, &written.result.changes);
                ApplyResult::Txn(into_response(written)?)
            }
            Request::Compaction(r) => {
                effects.compaction = Some(kv.compact(txn, r.revision)?);
                ApplyResult::Compaction {
                    revision: kv.current_revision(),
                }
            }
            Request::LeaseGrant(r) => {
                let granted = lessor.grant(txn, LeaseId(r.id), r.ttl, ctx.now_ms)?;
                ApplyResult::LeaseGrant {
                    id: granted.id,
                    ttl_s: granted.ttl_s,
                }
            }
            Request::LeaseRevoke(r) => self.revoke(txn, LeaseId(r.id), effects)?,
            Request::LeaseCheckpoint(r) => {
                for checkpoint in &r.checkpoints {
                    let id = LeaseId(checkpoint.id);
                    lessor.checkpoint(txn, id, checkpoint.remaining_ttl, ctx.persist_checkpoints);
                }
                ApplyResult::Done
            }
            Request::Alarm(r) => {
                effects.alarms_index.get_or_insert(ctx.index);
                let capture = StateCapture::if_requested(request, ctx.index, self);
                effects.state_capture = capture.or(effects.state_capture);
                ApplyResult::Alarm(self.alarms.apply(txn, r))
            }
            _ => ApplyResult::Auth {
                answer: self.apply_auth(txn, ctx, request)?,
                revision: self.kv.current_revision(),
            },
        })
    }

    /// Revokes a lease and deletes its keys.
    fn revoke(
        &mut self,
        txn: &mut ApplyTxn,
        id: LeaseId,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        let keys = self.lessor.keys(id).ok_or(quorate_lease::Error::NotFound)?;
        let changes = self.kv.delete_keys(txn, &keys)?;
        self.lessor.revoke(txn, id)?;
        update_lease_attachments(&mut self.lessor, &changes);
        effects.revoked.push(id);
        effects.revoked_keys += keys.len() as u64;
        Ok(ApplyResult::LeaseRevoke {
            revision: self.kv.current_revision(),
        })
    }
}

/// Returns the result of a write, or an error if its response was too large.
fn into_response<R>(written: WriteResult<R>) -> Result<R, Error> {
    if written.is_answer_too_large {
        Err(Error::AnswerTooLarge)
    } else {
        Ok(written.result)
    }
}

/// Updates the lessor's record of which keys are attached to which leases.
fn update_lease_attachments(lessor: &mut Lessor, changes: &LeaseChanges) {
    for (key, lease) in &changes.attached {
        lessor.attach(key.clone(), LeaseId(*lease));
    }
    for key in &changes.deleted {
        lessor.detach(key);
    }
}
