//! Applying of one committed request to the stores.
use quorate_auth::Identity;
use quorate_backend::ApplyTxn;
use quorate_lease::Lessor;
use quorate_mvcc::{CompactionJob, LeaseChanges, PartialTxn, ReadLimit, WorkMeter, WriteResult};
use quorate_proto::LeaseId;

use super::long_write::{KeysWritten, Progress};
use crate::output::LogEvent;
use crate::quota::{self, Quota};
use crate::{ApplyResult, Error, Request, StateCapture, Stores};

/// Context in which an entry is applied.
#[derive(Clone, Copy)]
pub(super) struct ApplyContext<'a> {
    pub(super) meter: &'a WorkMeter,
    pub(super) quota: Option<&'a Quota>,
    pub(super) index: u64,
    pub(super) now_ms: u64,
    pub(super) persist_checkpoints: bool,
    /// Limit of the response; `None` if no client of this member waits for it.
    pub(super) response_limit: Option<ReadLimit>,
}

/// Effects of a batch of applied entries that the member must handle.
#[derive(Default)]
pub(crate) struct Effects {
    /// Compactions to run once the batch is durable, with the indexes of their entries.
    pub(crate) compactions: Vec<(u64, CompactionJob)>,
    pub(crate) revoked: Vec<LeaseId>,
    /// Number of keys that were deleted with their leases.
    pub(crate) revoked_keys: u64,
    /// True if a request exceeded the quota.
    pub(crate) out_of_space: bool,
    pub(crate) cluster_changed: bool,
    /// True if members or their roles changed. The configuration is stored and shown once per batch, because a new
    /// cluster adds each initial member with its own entry.
    pub(crate) is_reconfigured: bool,
    /// Index of the first entry that concerned alarms.
    pub(crate) alarms_index: Option<u64>,
    pub(crate) alarm_changes: Vec<LogEvent>,
    pub(crate) state_capture: Option<StateCapture>,
}

impl Stores {
    /// Applies one request. The checks have the same order as in etcd's chain of appliers: corrupt alarm, capped
    /// (NOSPACE alarm), auth, quota, backend. A request that only exceeds the quota is applied, and returns `NoSpace`.
    /// Skips the steps in `progress`. If the meter interrupts the request, `progress` has the steps up to there.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go.
    pub(super) fn apply(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext<'_>,
        identity: &Identity,
        request: &Request,
        progress: &mut Progress,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        // Requests about the cluster itself come from members, and skip all checks.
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
        let permission = match progress.permission.take() {
            Some(checked_by_job) => checked_by_job,
            // `check_auth` returns `None` if the meter has interrupted it.
            None => self
                .check_auth(ctx.meter, identity, request)
                .ok_or(quorate_mvcc::Error::Interrupted)?,
        };
        permission?;
        progress.permission = Some(Ok(()));
        let cost = quota::cost(request);
        let fits = cost == 0 || ctx.quota.is_none_or(|quota| quota.check_room(cost));
        let applied = match progress.written.take().map(|written| *written) {
            // A long write has already run on a fork of the store, on another thread. Its changes are adopted here.
            Some((fork, result)) => {
                self.kv.join(fork);
                self.finish_write(txn, result?, effects)
            }
            None => self.apply_to_backend(txn, ctx, request, &mut progress.partial_txn, effects),
        };
        match applied {
            Ok(_) | Err(Error::AnswerTooLarge) if !fits => {
                effects.out_of_space = true;
                Err(Error::NoSpace)
            }
            applied => applied,
        }
    }

    /// Executes a request that has passed the checks of alarms and permissions. `partial_txn` holds the progress of a
    /// transaction that the meter has interrupted.
    fn apply_to_backend(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext<'_>,
        request: &Request,
        partial_txn: &mut Option<Box<PartialTxn>>,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        let Self { kv, lessor, .. } = self;
        let meter = ctx.meter;
        let limit = ctx.response_limit;
        let exists = |id| lessor.exists(LeaseId(id));
        Ok(match request {
            Request::Put(r) => {
                let written = kv.put_metered(txn, meter, r, exists, limit)?;
                self.finish_write(txn, KeysWritten::Put(written), effects)?
            }
            Request::DeleteRange(r) => {
                let written = kv.delete_range_metered(txn, meter, r, limit)?;
                self.finish_write(txn, KeysWritten::Delete(written), effects)?
            }
            Request::Txn(r) => {
                let written = kv.txn_metered(txn, meter, r, exists, limit, partial_txn)?;
                self.finish_write(txn, KeysWritten::Txn(written), effects)?
            }
            Request::Compaction(r) => {
                let job = kv.compact(txn, r.revision)?;
                effects.compactions.push((ctx.index, job));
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
            Request::LeaseRevoke(r) => self.revoke(txn, meter, LeaseId(r.id), effects)?,
            Request::LeaseCheckpoint(r) => {
                for checkpoint in &r.checkpoints {
                    let id = LeaseId(checkpoint.id);
                    lessor.checkpoint(txn, id, checkpoint.remaining_ttl, ctx.persist_checkpoints);
                }
                ApplyResult::Done
            }
            Request::Alarm(r) => {
                effects.alarms_index.get_or_insert(ctx.index);
                // One special alarm request makes every member capture its state at this index, for a comparison.
                let capture = StateCapture::if_requested(request, ctx.index, self);
                effects.state_capture = capture.or(effects.state_capture);
                // The change is logged only if the request has really raised or cleared an alarm.
                let count_before = self.alarm_list().len();
                let selected = self.alarms.apply(txn, r);
                let count_after = self.alarm_list().len();
                if count_after != count_before
                    && let Some(alarm) = selected.first()
                {
                    effects.alarm_changes.push(LogEvent::AlarmChanged {
                        index: ctx.index,
                        name: alarm.alarm().as_str_name(),
                        id: alarm.member_id,
                        is_active: count_after > count_before,
                    });
                }
                ApplyResult::Alarm(selected)
            }
            _ => ApplyResult::Auth {
                answer: self.apply_auth(txn, ctx, request)?,
                revision: self.kv.current_revision(),
            },
        })
    }

    /// Revokes a lease and deletes its keys. The work for all keys is charged first, so that an interruption by the
    /// meter leaves everything unchanged.
    fn revoke(
        &mut self,
        txn: &mut ApplyTxn,
        meter: &WorkMeter,
        id: LeaseId,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        meter.charge(self.lessor.key_count_of(id) * WorkMeter::KEY_OPERATION)?;
        let keys = self.lessor.keys(id).ok_or(quorate_lease::Error::NotFound)?;
        let changes = self.kv.delete_keys(txn, &keys)?;
        self.finish_write(
            txn,
            KeysWritten::Revoke {
                id,
                key_count: keys.len(),
                changes,
            },
            effects,
        )
    }

    /// Passes the changes of keys to the lessor, and returns the result of their request. For a revocation, whose keys
    /// are deleted by now, removes the lease itself and records that in `effects`.
    fn finish_write(
        &mut self,
        txn: &mut ApplyTxn,
        written: KeysWritten,
        effects: &mut Effects,
    ) -> Result<ApplyResult, Error> {
        Ok(match written {
            KeysWritten::Put(written) => {
                update_lease_attachments(&mut self.lessor, &written.result.changes);
                ApplyResult::Put(into_response(written)?)
            }
            KeysWritten::Delete(written) => {
                update_lease_attachments(&mut self.lessor, &written.result.changes);
                ApplyResult::DeleteRange(into_response(written)?)
            }
            KeysWritten::Txn(written) => {
                update_lease_attachments(&mut self.lessor, &written.result.changes);
                ApplyResult::Txn(into_response(written)?)
            }
            KeysWritten::Revoke {
                id,
                key_count,
                changes,
            } => {
                self.lessor.revoke(txn, id)?;
                effects.revoked.push(id);
                effects.revoked_keys += key_count as u64;
                ApplyResult::LeaseRevoke {
                    revision: changes.revision,
                }
            }
        })
    }
}

/// Returns true if a request has no result yet, because its meter has interrupted it.
pub(super) fn is_interrupted(result: &Result<ApplyResult, Error>) -> bool {
    matches!(result, Err(Error::Mvcc(quorate_mvcc::Error::Interrupted)))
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
