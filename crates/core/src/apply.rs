//! Applying of committed entries, in log order, to all replicated state.
use quorate_auth::{AuthStore, Identity, Stage};
use quorate_backend::{ApplyTxn, Backend};
use quorate_lease::Lessor;
use quorate_mvcc::{CompactionJob, LeaseChanges, ReadLimit, Store, WriteResult};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::AlarmType;

use crate::alarms::Alarms;
use crate::cluster::Cluster;
use crate::quota::{self, Quota};
use crate::{ApplyResult, AuthResponse, Error, Request};

/// Maximum number of keys that are read for the response to a replicated request.
const RESPONSE_KEYS_MAX: usize = 4_000_000;
/// Maximum size of such a response in memory, in bytes, approximately.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Returns how much the member may read and hold in memory for the response to a replicated request. Two values of the
/// maximum size always fit.
///
/// The member reads this data while it applies entries, when it can do nothing else. A caller can check before it
/// proposes whether the response will fit: [`Reader::response_bytes`](quorate_mvcc::Reader::response_bytes).
///
/// Differs from etcd, which builds responses of any size, and then rejects those of 2 GiB or more.
pub fn response_limit(max_request_bytes: usize) -> ReadLimit {
    ReadLimit {
        keys_max: RESPONSE_KEYS_MAX,
        bytes_max: RESPONSE_BYTES_MAX.max(max_request_bytes.saturating_mul(2)),
    }
}

/// All replicated state, restored from the backend. [`crate::Member`] starts with it.
pub struct Stores {
    /// Backend that stores all of them.
    pub backend: Backend,
    /// Keys and values.
    pub kv: Store,
    /// Leases.
    pub lessor: Lessor,
    /// Users and roles.
    pub auth: AuthStore,
    /// Alarms.
    pub alarms: Alarms,
    /// Members and versions.
    pub cluster: Cluster,
}

/// Context in which an entry is applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApplyContext {
    pub(crate) index: u64,
    pub(crate) now_ms: u64,
    pub(crate) persist_checkpoints: bool,
    /// Limit of the response; `None` if no client of this member waits for it.
    pub(crate) response_limit: Option<ReadLimit>,
}

/// Effects of a batch of applied entries that the member must handle.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) compaction: Option<CompactionJob>,
    pub(crate) revoked: Vec<LeaseId>,
    /// Number of keys that were deleted with their leases. During a NOSPACE alarm, also of those with a lease that a client deleted.
    pub(crate) revoked_keys: u64,
    /// True if a client deleted keys without a lease during a NOSPACE alarm.
    pub(crate) deleted_while_full: bool,
    pub(crate) cluster_changed: bool,
    pub(crate) alarms_changed: bool,
}

impl Stores {
    /// Applies one request. The checks have the same order as in etcd's chain of appliers: corrupt alarm, capped
    /// (NOSPACE alarm), auth, quota, backend. A request that only exceeds the quota is applied, and returns `NoSpace`.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go.
    pub(crate) fn apply(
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

    /// Returns the number of all keys, and of those with a lease.
    fn key_counts(&self) -> (usize, usize) {
        (self.kv.reader().keys_total(), self.lessor.key_count())
    }

    /// Rejects a request that an active CORRUPT or NOSPACE alarm forbids.
    fn check_alarms(&self, request: &Request) -> Result<(), Error> {
        let writes = matches!(
            request,
            Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::Compaction(_)
                | Request::LeaseGrant(_)
                | Request::LeaseRevoke(_)
        );
        if writes && self.alarms.is_active(AlarmType::Corrupt) {
            return Err(Error::Corrupt);
        }
        if quota::cost(request) > 0 && self.alarms.is_active(AlarmType::Nospace) {
            return Err(Error::NoSpace);
        }
        Ok(())
    }

    fn check_auth(&self, identity: &Identity, request: &Request) -> Result<(), Error> {
        let keys_of = |id| self.lessor.keys(id).unwrap_or_default();
        Ok(self
            .auth
            .authorize(identity, Stage::Apply, &request.operation(), keys_of)?)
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
                effects.alarms_changed = true;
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

    /// Executes a request about authentication, users or roles. Panics for any other request.
    fn apply_auth(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext,
        request: &Request,
    ) -> Result<AuthResponse, Error> {
        let auth = &mut self.auth;
        match request {
            Request::AuthEnable(_) => auth.enable(txn)?,
            Request::AuthDisable(_) => auth.disable(txn),
            Request::AuthStatus(_) => {
                return Ok(AuthResponse::Status {
                    enabled: auth.is_enabled(),
                    revision: auth.revision(),
                });
            }
            Request::Authenticate(r) => {
                // The token must have the same name on members of etcd. They use the consistent index, which is that of
                // the previous entry. Source: etcd v3.7.1 server/etcdserver/apply/backend.go Authenticate.
                let (letters, index) = (&r.simple_token, ctx.index - 1);
                let token = auth.authenticate(&r.name, letters, index, ctx.now_ms)?;
                return Ok(AuthResponse::Token(token));
            }
            Request::AuthUserAdd(r) => auth.user_add(txn, r)?,
            Request::AuthUserDelete(r) => auth.user_delete(txn, r)?,
            Request::AuthUserGet(r) => return Ok(AuthResponse::Names(auth.user_get(&r.name)?)),
            Request::AuthUserChangePassword(r) => auth.user_change_password(txn, r)?,
            Request::AuthUserGrantRole(r) => auth.user_grant_role(txn, r)?,
            Request::AuthUserRevokeRole(r) => auth.user_revoke_role(txn, r)?,
            Request::AuthUserList(_) | Request::AuthRoleList(_) if ctx.response_limit.is_none() => {
            }
            Request::AuthUserList(_) => return Ok(AuthResponse::Names(auth.user_list())),
            Request::AuthRoleList(_) => return Ok(AuthResponse::Names(auth.role_list())),
            Request::AuthRoleAdd(r) => auth.role_add(txn, r)?,
            Request::AuthRoleDelete(r) => auth.role_delete(txn, r)?,
            Request::AuthRoleGet(r) => {
                return Ok(AuthResponse::Permissions(auth.role_get(&r.role)?));
            }
            Request::AuthRoleGrantPermission(r) => auth.role_grant_permission(txn, r)?,
            Request::AuthRoleRevokePermission(r) => auth.role_revoke_permission(txn, r)?,
            _ => unreachable!("every other request is handled before"),
        }
        Ok(AuthResponse::Done)
    }

    /// Makes all applied changes visible to readers and watchers. Call it after the transaction of the batch is committed.
    pub(crate) fn publish(&mut self) {
        self.auth.publish();
        self.kv.publish();
    }

    /// Returns all active alarms, for clients.
    pub(crate) fn alarm_list(&self) -> Vec<pb::AlarmMember> {
        self.alarms.list(AlarmType::None as i32)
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
