//! Identities and permissions of clients: compares the decisions of members with the model.
use bytes::Bytes;
use quorate_auth::{Identity, Operation, Stage};
use quorate_core::Error;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;

use super::{CheckResult, MixedWorkload};
use crate::World;
use crate::check::{Violation, refusal};
use crate::model::{AccessKind, Auth, Caller, KeyRange, Refusal};

impl MixedWorkload {
    /// Returns the identity that a member finds for a client. Returns `None` if it cannot be determined now.
    ///
    /// # Errors
    /// The member assigns the client's token to another user.
    pub(super) fn identity(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
    ) -> CheckResult<Option<Identity>> {
        let (Some(auth), Some(place)) = (world.auth(machine), Self::applied_index(world, machine))
        else {
            return Ok(None);
        };
        if !auth.is_enabled() {
            return Ok(Some(Identity::NONE));
        }
        let Some(token) = self.account(client).and_then(|a| a.token.clone()) else {
            return Ok(Some(Identity::NONE));
        };
        if auth
            .token_waits_for(&token)
            .is_some_and(|index| index > place)
        {
            world.hit("token waits for the log");
            return Ok(None);
        }
        let now_ms = world.member_now_ms(machine);
        let expected = self.model.auth_at(place);
        match auth.identity_of_token(Some(&token), now_ms) {
            Ok(identity) => {
                let is_right = expected.user_of(&token) == Some(&identity.username)
                    && expected.revision() == identity.revision;
                if !is_right {
                    let text = format!("m{machine} takes {token} for {identity:?}");
                    return Err(Violation::new("tokens are those of their users", text));
                }
                Ok(Some(identity))
            }
            Err(_) => {
                // The token may also have expired, or the member may have lost it in a restart.
                world.hit("token refused");
                if let Some(account) = self.account_mut(client) {
                    account.token = None;
                }
                Ok(Some(Identity::NONE))
            }
        }
    }

    /// Returns true if a member permits an operation now. `keys` are the keys of the lease that the operation is about.
    ///
    /// # Errors
    /// The member decides differently than the model.
    pub(super) fn authorize(
        &self,
        world: &mut World,
        machine: u64,
        identity: &Identity,
        operation: &Operation<'_>,
        keys: &[Bytes],
    ) -> CheckResult<bool> {
        let (Some(auth), Some(index)) = (world.auth(machine), Self::applied_index(world, machine))
        else {
            return Ok(false);
        };
        let got = auth
            .authorize(identity, Stage::Door, operation, |_| keys.to_vec())
            .map_err(|e| refusal(&Error::Auth(e)));
        let caller = Caller {
            name: identity.username.clone(),
            revision: identity.revision,
        };
        let expected = expected_permission(&self.model.auth_at(index), &caller, operation, keys);
        if got != expected.map_err(Some) {
            let text = format!(
                "m{machine} decides {got:?} about {operation:?} of {identity:?}, not {expected:?}"
            );
            return Err(Violation::new("permissions are the model's", text));
        }
        if got.is_err() {
            world.hit("refused at the door");
        }
        Ok(got.is_ok())
    }

    /// Returns the keys that are attached to a lease, or to any lease, as a member knows them now.
    pub(super) fn lease_keys(world: &World, machine: u64, id: Option<i64>) -> Vec<Bytes> {
        let member = world.machine(machine).and_then(|m| m.member());
        let Some(lessor) = member.map(|m| &m.stores().lessor) else {
            return Vec::new();
        };
        let ids = match id {
            Some(id) => vec![quorate_proto::LeaseId(id)],
            None => lessor.leases(),
        };
        let keys = ids.into_iter().filter_map(|id| lessor.keys(id));
        keys.flatten().collect()
    }
}

/// Returns the model's decision on `operation` by `caller`: `Ok` if it is permitted. `keys` are the keys of the lease
/// that the operation is about.
fn expected_permission(
    auth: &Auth,
    caller: &Caller,
    operation: &Operation<'_>,
    keys: &[Bytes],
) -> Result<(), Refusal> {
    let no_keys = |_: i64| Vec::new();
    match operation {
        Operation::Range(r) => auth.may(
            caller,
            AccessKind::Read,
            &KeyRange::new(&r.key, &r.range_end),
        ),
        Operation::ReadOnlyTxn(r) => auth.may_txn(caller, r, &no_keys),
        Operation::Watch(r) => {
            let key = if r.key.is_empty() {
                Bytes::from_static(&[0])
            } else {
                r.key.clone()
            };
            auth.may(caller, AccessKind::Read, &KeyRange::new(&key, &r.range_end))
        }
        Operation::Compact | Operation::Maintenance | Operation::MemberChange => {
            auth.is_admin(caller)
        }
        Operation::Alarm(r) if r.action != i32::from(AlarmAction::Get) => auth.is_admin(caller),
        Operation::LeaseKeepAlive(_) => auth
            .is_authenticated(caller)
            .and_then(|()| auth.may_all(caller, AccessKind::Write, keys)),
        Operation::LeaseTimeToLive { keys: true, .. } | Operation::LeaseLeases(_) => auth
            .is_authenticated(caller)
            .and_then(|()| auth.may_all(caller, AccessKind::Read, keys)),
        Operation::LeaseGrant
        | Operation::LeaseRevoke(_)
        | Operation::LeaseTimeToLive { .. }
        | Operation::Alarm(_)
        | Operation::MemberList
        | Operation::Status => auth.is_authenticated(caller),
        _ => Ok(()),
    }
}
