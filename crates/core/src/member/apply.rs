//! Applying of committed entries by a member, and the replies to their callers.
//!
//! 1. `apply_committed` takes the entries that raft has committed (`ready.rs`) from the backlog, and opens one [`ApplyBatch`].
//! 2. `Stores::apply` (`applier/request.rs`) checks alarms, permissions and quota, and calls the store of each request: for a put,
//!    `Store::put_metered` (`mvcc/src/store.rs`).
//! 3. The transaction is committed to the backend's memtable, which is flushed later, and the stores publish their new state.
//! 4. `finish_replies` puts the result of each waiter into `Output::replies`. The server delivers them by their tokens.
//!
//! A batch ends early when the work budget of the turn is spent, and before a long write (`parts/applying/long_writes.rs`).
use quorate_mvcc::WorkMeter;
use quorate_proto::etcdserverpb::AlarmType;
use raft::eraftpb::{Entry, EntryType};

use super::Member;
use crate::applier::{
    AppliedChange, ApplyBatch, ApplyError, Effects, EntryOutcome, LocalContext, LongWrite,
};
use crate::output::{FailureKind, LogEvent};
use crate::parts::membership;
use crate::stores::response_limit;
use crate::versions::Version;
use crate::waiters::Waiter;
use crate::{ApplyResult, ChangeError, Error, Request, SubmitResult, Token, internal_raft_request};

/// Results of a batch. Their callers get them after the batch is published.
#[derive(Default)]
struct BatchResults {
    requests: Vec<(Waiter, Result<ApplyResult, Error>)>,
    /// Results of configuration changes.
    changes: Vec<(Token, SubmitResult)>,
}

impl Member {
    /// Applies the committed entries in the backlog in batches, until something blocks them. If the work budget of this
    /// turn of the raft loop is spent, the rest waits for the next turn.
    pub(super) fn apply_committed(&mut self) {
        while !self.cx.has_failed()
            && let Some((batch, count)) =
                self.applying
                    .begin_batch(&self.cx, &self.node, &self.stores)
        {
            self.apply_batch(batch, count);
        }
    }

    /// Decides whether committed entries wait for compactions.
    pub(super) fn pace_replay(&mut self) {
        self.replay
            .pace(&self.cx, &self.node, &mut self.applying, &self.stores);
    }

    /// Applies up to `count` entries of the backlog, publishes the new state, then replies to the callers.
    ///
    /// One transaction contains the whole batch: the backend stores all of it or nothing. The batch ends early when the
    /// work budget of the turn is spent, or before an entry that needs too much work, which continues on another
    /// thread.
    pub(super) fn apply_batch(&mut self, mut batch: ApplyBatch, count: usize) {
        self.node.withdraw_snapshot();
        let mut results = BatchResults::default();
        // Kept to find out after the batch whether the cluster version has changed.
        let version_before = self.cx.status.cluster_version();
        for _ in 0..count {
            let entry = self.applying.take_entry();
            let meter = self.applying.meter();
            match self.apply_entry(&mut batch, &meter, &entry, &mut results) {
                Ok(None) if self.applying.is_turn_spent() => {
                    batch.end_early();
                    break;
                }
                Ok(None) => {}
                Ok(Some(write)) => {
                    // The interrupted entry is not applied yet. It stays first in the backlog until its job has
                    // finished.
                    self.applying.put_back_entry(entry);
                    batch.end_early();
                    self.finish_batch(batch, results, &version_before);
                    return self.applying.start_long_write(
                        &self.cx,
                        &self.stores,
                        *write,
                        meter.needed_file(),
                    );
                }
                // Half of the batch is in memory, and nothing of it on disk. Only a restart makes the two consistent again.
                Err(error) => return self.cx.fail_member(FailureKind::Apply, error.to_string()),
            }
        }
        self.finish_batch(batch, results, &version_before);
    }

    /// Commits and publishes the applied entries of a batch, of which there may be none, and replies to their callers.
    /// `version_before` is the cluster version before the batch.
    ///
    /// Then starts the work that the batch has made due: revoking more expired leases, ending feeds that lag too far,
    /// compacting the log in memory, and flushing.
    fn finish_batch(&mut self, batch: ApplyBatch, results: BatchResults, version_before: &str) {
        let last = self.applying.applied();
        // Readers and watchers see the batch from here on. The server then wakes the threads that have watchers.
        let conf_state = self.node.store().conf_state();
        let required = self.membership.required_version();
        let (mut effects, storage_version) = batch.commit(&mut self.stores, conf_state, required);
        self.cx.output.published = true;
        if effects.is_reconfigured {
            self.node.log_conf_state(&mut self.cx);
        }
        self.membership
            .log_storage_version(&mut self.cx, storage_version);
        if let Some(capture) = effects.state_capture {
            self.cx.status.set_state_capture(capture);
        }
        self.cx.status.set_applied(last.index);
        // Only now may raft accept the next configuration change, and only then do callers get the result of this one.
        self.node.advance_applied(last);
        self.finish_effects(&mut effects, version_before);
        if effects.is_reconfigured {
            self.update_cluster_status();
        }
        self.cx.output.replies.extend(results.changes);
        self.finish_replies(results.requests, effects.out_of_space);
        self.pace_replay();
        if self
            .leases
            .is_next_expiry_due(&self.node, self.applying.applied())
        {
            let entries = self.revoke_expired_leases();
            self.propose(entries);
        }
        self.end_lagging_feeds();
        self.node
            .compact_log(&mut self.cx, &self.stores.backend, self.applying.applied());
        if self.stores.backend.pending_bytes() >= self.cx.settings.flush_bytes {
            self.storage.start_flush(&mut self.cx, &self.stores.backend);
        }
    }

    /// Applies one entry in the batch, does what follows from it for raft, and adds the result for its waiter to
    /// `results`. If the meter interrupts the entry, returns it as a long write, which is not applied yet. An error is
    /// fatal.
    fn apply_entry(
        &mut self,
        batch: &mut ApplyBatch,
        meter: &WorkMeter,
        entry: &Entry,
        results: &mut BatchResults,
    ) -> Result<Option<Box<LongWrite>>, ApplyError> {
        let header = match entry.get_entry_type() {
            EntryType::EntryNormal => internal_raft_request::header(&entry.data),
            _ => None,
        };
        let id = header.as_ref().map_or(0, |header| header.id);
        let waiter = match header {
            Some(_) => self.proposals.take_waiter(id, entry),
            None => None,
        };
        let revision_before = self.stores.kv.current_revision();
        // If this member proposed the request, its waiter may still have it decoded, which saves decoding the entry.
        let request = waiter.as_ref().and_then(Waiter::request);
        let client_waits = matches!(waiter, Some(Waiter::Client { .. }));
        let local = LocalContext {
            now_ms: self.cx.now_ms,
            lease_checkpoint: self.cx.settings.lease_checkpoint,
            quota: Some(self.quota_monitor.quota()).filter(|_| !self.cx.status.is_replaying()),
            meter,
            response_limit: client_waits
                .then(|| response_limit(self.cx.settings.max_request_bytes)),
        };
        let user = header.as_ref().map(|header| header.username.clone());
        let identity = header.map(internal_raft_request::identity_of);
        let decoded = identity.zip(request);
        let outcome = batch.execute(&mut self.stores, local, entry, decoded)?;
        self.applying
            .spend(meter.done() + outcome.unmetered_work(entry));
        match outcome {
            EntryOutcome::LongWrite(write) => {
                if let Some(waiter) = waiter {
                    self.proposals.put_back_waiter(id, waiter);
                }
                return Ok(Some(write));
            }
            EntryOutcome::Empty => self.apply_empty_entry(entry.term),
            EntryOutcome::NoOp => self
                .membership
                .record_required_version(entry.index, &entry.data),
            EntryOutcome::Request(ref request, ref result) => {
                self.applying.measure_apply(&mut self.cx, request, result)
            }
            EntryOutcome::ConfChange(ref applied) => {
                let reply = self.apply_conf_change(entry.index, applied)?;
                results.changes.extend(reply);
            }
        }
        let applied = batch.finish_entry(&self.stores, entry, &outcome)?;
        // Record the applied entry for comparisons between members, for open feeds, in the identity of this history,
        // and for the report of who has written each revision.
        self.applying.set_applied(applied);
        self.feeds().record(applied, entry.data.len());
        let (guard, cx, view) = self.split_guard();
        guard.extend_lineage(cx, view, entry);
        self.proposals
            .note_user(&self.stores, user, revision_before);
        self.proposals.note_own_revision(
            &self.cx,
            &self.stores,
            id,
            entry,
            &outcome,
            revision_before,
        );
        if let Some(result) = outcome.into_result()
            && let Some(waiter) = waiter
        {
            self.proposals.finish_own_request_timer(&self.cx, id, true);
            results.requests.push((waiter, result));
        }
        Ok(None)
    }

    /// Applies an empty entry. The first one of a term shows its leader that all entries of earlier terms are applied,
    /// so it promotes its lessor. Later ones replace member changes that raft dropped while another one was pending.
    /// They must not promote the lessor again, because that would restart the TTL of every lease.
    ///
    /// On every member, an empty entry also shows that requests may have been lost. Writes that were bound to an
    /// earlier term are proposed again. Unbound ones fail if they were forwarded to a leader whose process has ended.
    /// Pending member changes and the current ReadIndex request are sent again.
    ///
    /// Differs from etcd, where every empty entry promotes the leader's lessor.
    fn apply_empty_entry(&mut self, term: u64) {
        if self.node.catch_up_in(term) {
            let extension_ms = self.elections.lease_extension_ms(&self.cx);
            self.stores.lessor.promote(self.cx.now_ms, extension_ms);
            self.membership.poll_versions_now();
        }
        let lost_calls = self.elections.take_lost_calls(term);
        self.proposals.fail_lost_calls(&mut self.cx, lost_calls);
        self.proposals.repeat_bound_writes(term);
        self.proposals.mark_conf_changes_lost(&self.cx);
        self.reads
            .ask_read_index(&mut self.cx, &mut self.node, true);
    }

    /// Acts on the effects of an applied batch: updates metrics and status, handles changes of alarms and of the
    /// cluster version, replies to renewals of revoked leases, and starts a compaction. `version_before` is the cluster
    /// version before the batch.
    fn finish_effects(&mut self, effects: &mut Effects, version_before: &str) {
        self.cx.status.metrics().deletes.add(effects.revoked_keys);
        self.quota_monitor.record_alarms(&self.stores, effects);
        if effects.cluster_changed {
            self.update_cluster_status();
            if version_before != self.stores.cluster.version() {
                self.handle_cluster_version_change(version_before);
            }
            self.membership.poll_versions_now();
        }
        self.cx.output.notices.append(&mut effects.alarm_changes);
        if effects.alarms_index.is_some() {
            self.cx.status.set_alarms(self.stores.alarm_list());
        }
        self.leases.finish_revoked(&mut self.cx, &effects.revoked);
        if let Some((index, _)) = effects.compactions.first() {
            let quota = self.quota_monitor.quota();
            self.replay
                .note_compactions(&self.cx, &self.stores, quota, *index);
        }
        self.storage.schedule_compactions(
            &mut self.cx,
            &self.stores.backend,
            effects.compactions.drain(..),
        );
    }

    /// Gives each waiter of an applied batch its result. If a request exceeded the quota (`out_of_space`), proposes a
    /// NOSPACE alarm; the callers of such requests get their reply after the alarm.
    fn finish_replies(
        &mut self,
        replies: Vec<(Waiter, Result<ApplyResult, Error>)>,
        out_of_space: bool,
    ) {
        let mut over_quota = Vec::new();
        // `NoSpace` alone does not call for an alarm: it may come from an alarm that a later entry of the batch has
        // cleared.
        let alarm_is_due = out_of_space && !self.stores.alarms.is_active(AlarmType::Nospace);
        for (waiter, result) in replies {
            match waiter {
                Waiter::Client {
                    caller, request, ..
                } => match result {
                    Err(Error::NoSpace) if alarm_is_due => over_quota.push(caller),
                    Err(error) => self.cx.reply(caller.token, SubmitResult::Failed(error)),
                    Ok(applied) => self.reply_applied(caller.token, request.as_ref(), applied),
                },
                Waiter::Publish => self
                    .membership
                    .finish_publishing(&mut self.cx, &self.stores.cluster),
                Waiter::Alarm(refused) => self.proposals.reply_no_space(&mut self.cx, refused),
                Waiter::AutoCompaction {
                    revision, began_ms, ..
                } => {
                    self.storage
                        .finish_auto_compaction(&mut self.cx, revision, began_ms, result);
                }
                Waiter::ClusterVersion => {
                    let version = self.stores.cluster.version().to_owned();
                    self.cx.log(LogEvent::VersionUpdated(version));
                }
                // The entry has cleared the lease's checkpoint, so the renewal that waited for that can be retried.
                Waiter::Renewal(id, caller) => self.renew(caller, id),
                Waiter::Downgrade(caller, _) => self.cx.reply(caller.token, SubmitResult::Done),
                // Configuration changes get their reply when they are applied. No entry has the id of a rejected request.
                Waiter::Internal | Waiter::Change { .. } | Waiter::AwaitingNospaceAlarm(_) => {}
            }
        }
        self.proposals.publish_pending(&self.cx);
        if alarm_is_due {
            self.proposals.raise_nospace_alarm(
                &mut self.cx,
                &mut self.node,
                &self.stores,
                &self.peers,
                over_quota,
            );
        }
    }

    /// Replies to a caller. If it requested a physical compaction, it gets the reply when the compaction is done.
    fn reply_applied(&mut self, token: Token, request: Option<&Request>, applied: ApplyResult) {
        let outcome = SubmitResult::Applied(applied);
        match request {
            Some(Request::Compaction(r)) if r.physical => {
                self.storage.reply_after_compaction(token, outcome)
            }
            _ => self.cx.reply(token, outcome),
        }
    }

    /// Passes the configuration change at `index` to raft, after the stores have applied or rejected it. Also logs it,
    /// and tells the driver to update its connections, or to stop if this member was removed. Returns the result for
    /// its caller, if that waits here. An error is fatal.
    fn apply_conf_change(
        &mut self,
        index: u64,
        applied: &AppliedChange,
    ) -> Result<Option<(Token, SubmitResult)>, ApplyError> {
        if matches!(applied.result, Err(ChangeError::TooManyLearners)) {
            self.guard.note_rejected_learner();
        }
        membership::log_applied_change(&mut self.cx, &self.stores.cluster, applied);
        let reconfigured = self.node.reconfigure(applied);
        reconfigured.map_err(|source| ApplyError::Raft { index, source })?;
        membership::update_connections(&mut self.cx, applied);
        // A WAL snapshot stores the current configuration, so none may be taken at an index before this change.
        self.storage.set_conf_index(index);
        // Raft drops other member changes while one is pending, so those that still wait may have to be proposed again.
        self.proposals.mark_conf_changes_lost(&self.cx);
        let Some((token, id)) = self
            .proposals
            .take_change_waiter(applied.change.id.unwrap_or(0))
        else {
            return Ok(None);
        };
        Ok(Some((
            token,
            membership::result_of_change(&mut self.cx, &self.stores.cluster, applied, id),
        )))
    }

    /// Handles a new cluster version: logs it, and stops the member if it is higher than the member supports. If it is
    /// lower than `before`, forces a WAL snapshot, after which older entries no longer hold up the storage version.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/backend.go ClusterVersionSet.
    fn handle_cluster_version_change(&mut self, before: &str) {
        let version = self.stores.cluster.version().to_owned();
        let lowered = Version::parse(before) > Version::parse(&version);
        if lowered {
            self.storage
                .force_snapshot_at(self.applying.applied().index);
        }
        self.cx.log(LogEvent::ClusterVersion {
            before: before.to_owned(),
            version,
        });
        membership::check_cluster_version(&mut self.cx, &self.stores.cluster);
    }
}
