//! Applying of committed entries by a member, and the replies to their callers.
//!
//! 1. `apply_committed` takes the entries that raft has committed (`replication.rs`) from the backlog, and opens one [`ApplyBatch`].
//! 2. `Stores::apply` (`applier/request.rs`) checks alarms, permissions and quota, and calls the store of each request: for a put,
//!    `Store::put_metered` (`mvcc/src/store.rs`).
//! 3. The transaction is committed to the backend's memtable, which is flushed later, and the stores publish their new state.
//! 4. `finish_replies` puts the result of each waiter into `Actions::replies`. The server delivers them by their tokens.
//!
//! A batch ends early when the work budget of the turn is spent, and before a long write (`long_writes.rs`).
use quorate_mvcc::WorkMeter;
use quorate_proto::etcdserverpb::AlarmType;
use raft::eraftpb::{Entry, EntryType};

use super::Member;
use crate::actions::{FailureKind, LogEvent};
use crate::applier::{ApplyBatch, ApplyError, Effects, EntryOutcome, LocalContext, LongWrite};
use crate::internal_raft_request;
use crate::memory_log::EntryId;
use crate::stores::response_limit;
use crate::waiters::Waiter;
use crate::{ApplyResult, Error, Request, SubmitResult, Token};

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
        while !self.backlog.is_empty() && !self.is_apply_blocked() && !self.has_failed() {
            if self.long_writes.is_turn_spent() {
                return self.long_writes.pause();
            }
            let count = self.backlog.len().min(self.config.bounds.backlog_entries);
            let batch = ApplyBatch::begin(&self.stores, self.applied, &self.backlog[count - 1]);
            self.request_timer.start();
            self.apply_batch(batch, count);
        }
    }

    /// Applies up to `count` entries of the backlog, publishes the new state, then replies to the callers.
    ///
    /// One transaction contains the whole batch: the backend stores all of it or nothing. The batch ends early when the
    /// work budget of the turn is spent, or before an entry that needs too much work, which continues on another
    /// thread.
    pub(super) fn apply_batch(&mut self, mut batch: ApplyBatch, count: usize) {
        // The stores match no index while the batch is open, so raft cannot take a snapshot of them.
        self.node.mut_store().set_snapshot_at(None);
        let mut results = BatchResults::default();
        // Kept to find out after the batch whether the cluster version has changed.
        let version_before = self.shared_status.cluster_version();
        for _ in 0..count {
            let entry = self.backlog.pop_front().expect("the caller has counted it");
            let meter = self.long_writes.meter();
            match self.apply_entry(&mut batch, &meter, &entry, &mut results) {
                Ok(None) if self.long_writes.is_turn_spent() => {
                    batch.end_early();
                    break;
                }
                Ok(None) => {}
                Ok(Some(write)) => {
                    // The interrupted entry is not applied yet. It stays first in the backlog until its job has
                    // finished.
                    self.backlog.push_front(entry);
                    batch.end_early();
                    self.finish_batch(batch, results, &version_before);
                    return self.start_long_write(*write, meter.needed_file());
                }
                // Half of the batch is in memory, and nothing of it on disk. Only a restart makes the two consistent again.
                Err(error) => return self.fail_member(FailureKind::Apply, error.to_string()),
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
        let last = self.applied;
        // Readers and watchers see the batch from here on. The server then wakes the threads that have watchers.
        let conf_state = self.node.store().conf_state();
        let required = self.version_monitor.required_version();
        let (mut effects, storage_version) = batch.commit(&mut self.stores, conf_state, required);
        self.actions.published = true;
        if effects.is_reconfigured {
            self.log_conf_state();
        }
        self.log_storage_version(storage_version);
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
        self.finish_effects(&mut effects, version_before);
        if effects.is_reconfigured {
            self.update_cluster_status();
        }
        self.actions.replies.extend(results.changes);
        self.finish_replies(results.requests, effects.out_of_space);
        self.continue_revoking();
        self.end_lagging_feeds();
        self.compact_log();
        if self.stores.backend.pending_bytes() >= self.config.flush_bytes {
            self.start_flush();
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
            Some(_) => self.callers.waiters.take_for_entry(id, &entry.data),
            None => None,
        };
        let revision_before = self.stores.kv.current_revision();
        // If this member proposed the request, its waiter may still have it decoded, which saves decoding the entry.
        let request = waiter.as_ref().and_then(Waiter::request);
        let client_waits = matches!(waiter, Some(Waiter::Client { .. }));
        let local = LocalContext {
            now_ms: self.now_ms,
            lease_checkpoint: self.config.lease_checkpoint,
            quota: &self.quota,
            meter,
            response_limit: client_waits.then(|| response_limit(self.config.max_request_bytes)),
        };
        let identity = header.map(internal_raft_request::identity_of);
        let decoded = identity.zip(request);
        let outcome = batch.execute(&mut self.stores, local, entry, decoded)?;
        self.long_writes
            .spend(meter.done() + outcome.unmetered_work(entry));
        match outcome {
            EntryOutcome::LongWrite(write) => {
                if let Some(waiter) = waiter {
                    // The waiter is put back until the entry is finished. Its original deadline is still queued.
                    self.callers.waiters.register_without_deadline(id, waiter);
                }
                return Ok(Some(write));
            }
            EntryOutcome::Empty => self.apply_empty_entry(entry.term),
            EntryOutcome::NoOp => self.record_required_version(entry.index, &entry.data),
            EntryOutcome::Request(ref request, ref result) => self.measure_apply(request, result),
            EntryOutcome::ConfChange(ref applied) => {
                let reply = self.apply_conf_change(entry.index, applied)?;
                results.changes.extend(reply);
            }
        }
        self.applied = batch.finish_entry(&self.stores, entry, &outcome)?;
        // Record the applied entry for comparisons between members, for open feeds, in the identity of this history,
        // and for the report of who has written each revision.
        self.digests.push(entry.index, self.applied.digest);
        self.feeds.record(self.applied, entry.data.len());
        self.extend_lineage(entry);
        self.note_own_revision(id, entry, &outcome, revision_before);
        if let Some(result) = outcome.into_result()
            && let Some(waiter) = waiter
        {
            self.finish_own_request_timer(id, true);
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
        if self.is_leader() && term == self.node.raft.term && self.leadership.catch_up(term) {
            let extension_ms = self.lease_extension_ms();
            self.stores.lessor.promote(self.now_ms, extension_ms);
            self.poll_versions_now();
        }
        self.fail_lost_calls(term);
        self.repeat_bound_writes(term);
        self.mark_conf_changes_lost();
        self.ask_read_index(true);
    }

    /// Acts on the effects of an applied batch: updates metrics and status, handles changes of alarms and of the
    /// cluster version, replies to renewals of revoked leases, and starts a compaction. `version_before` is the cluster
    /// version before the batch.
    fn finish_effects(&mut self, effects: &mut Effects, version_before: &str) {
        self.shared_status
            .metrics()
            .deletes
            .add(effects.revoked_keys);
        self.record_alarms(effects);
        if effects.cluster_changed {
            self.update_cluster_status();
            if version_before != self.stores.cluster.version() {
                self.handle_cluster_version_change(version_before);
            }
            self.poll_versions_now();
        }
        self.actions.notices.append(&mut effects.alarm_changes);
        if effects.alarms_index.is_some() {
            self.shared_status.set_alarms(self.stores.alarm_list());
        }
        for token in self.callers.renewals.take_revoked(&effects.revoked) {
            self.reply(token, SubmitResult::LeaseRenewed { ttl_s: 0 });
        }
        for (index, job) in effects.compactions.drain(..) {
            self.callers.compactions.schedule(index, job);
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
        // `NoSpace` alone does not call for an alarm: it may come from an alarm that a later entry of the batch has
        // cleared.
        let alarm_is_due = out_of_space && !self.stores.alarms.is_active(AlarmType::Nospace);
        for (waiter, result) in replies {
            match waiter {
                Waiter::Client {
                    caller, request, ..
                } => match result {
                    Err(Error::NoSpace) if alarm_is_due => over_quota.push(caller),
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
                // The entry has cleared the lease's checkpoint, so the renewal that waited for that can be retried.
                Waiter::Renewal(id, caller) => self.renew(caller, id),
                Waiter::Downgrade(caller, _) => self.reply(caller.token, SubmitResult::Done),
                // Configuration changes get their reply when they are applied. No entry has the id of a rejected request.
                Waiter::Internal | Waiter::Change { .. } | Waiter::AwaitingNospaceAlarm(_) => {}
            }
        }
        self.shared_status
            .set_pending(self.callers.waiters.len() as u64);
        if alarm_is_due {
            self.raise_nospace_alarm(over_quota);
        }
    }

    /// Replies to a caller. If it requested a physical compaction, it gets the reply when the compaction is done.
    fn reply_applied(&mut self, token: Token, request: Option<&Request>, applied: ApplyResult) {
        let outcome = SubmitResult::Applied(applied);
        match request {
            Some(Request::Compaction(r)) if r.physical => {
                self.callers.compactions.delay_reply(token, outcome);
            }
            _ => self.reply(token, outcome),
        }
    }
}
