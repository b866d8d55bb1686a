//! Compares permission checks with a model that checks each key separately. Requests, permissions, changes and restarts are
//! random.
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_auth::{AuthStore, Error, Identity, Operation, Stage};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::{Fixture, READ, READWRITE, WRITE};

/// Returns keys that represent all keys: between two adjacent ones, no range of these tests begins or ends. The key right after a
/// single key is in the list too.
fn all_keys() -> Vec<Vec<u8>> {
    let behind = |key: &[u8]| [key.to_vec(), [key, &[0]].concat(), [key, b"x"].concat()];
    let mut all: Vec<Vec<u8>> = KEYS.iter().flat_map(|key| behind(key)).collect();
    all.push(vec![0xff; 3]);
    all
}

/// Keys at which ranges begin and end.
const KEYS: [&[u8]; 6] = [b"\0", b"a", b"b", b"b\0", b"c", b"d"];

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::sample::select(KEYS.as_slice()).prop_map(<[u8]>::to_vec)
}

fn any_range() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    let end = prop_oneof![2 => Just(vec![]), 1 => Just(vec![0]), 4 => key()];
    (key(), end)
}

/// Generates ranges for requests. None ends before its key: etcd's results for those follow no simple rule. The tests of the
/// range tree compare them with recorded ones.
fn requested_range() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    any_range().prop_map(|(key, end)| match &end[..] {
        [] | [0] => (key, end),
        _ => (key.clone().min(end.clone()), key.max(end)),
    })
}

fn keys_in(key: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let within = |k: &Vec<u8>| match end {
        [] => k == key,
        [0] => &k[..] >= key,
        end => &k[..] >= key && &k[..] < end,
    };
    let found: Vec<Vec<u8>> = all_keys().into_iter().filter(within).collect();
    // An empty range is allowed if its key is.
    if found.is_empty() {
        vec![key.to_vec()]
    } else {
        found
    }
}

fn keys_of_lease(id: LeaseId) -> Vec<Bytes> {
    let keys: &[&'static str] = match id.0 {
        1 => &["a"],
        2 => &["b", "c"],
        _ => &[],
    };
    keys.iter().map(|&k| Bytes::from(k)).collect()
}

const USERS: [&str; 3] = ["root", "u", "v"];
const ROLES: [&str; 3] = ["root", "r", "s"];

#[derive(Clone, Debug)]
enum Step {
    UserAdd(usize),
    UserDelete(usize),
    ChangePassword(usize),
    GrantRole(usize, usize),
    RevokeRole(usize, usize),
    RoleAdd(usize),
    RoleDelete(usize),
    Grant(usize, i32, (Vec<u8>, Vec<u8>)),
    Revoke(usize, (Vec<u8>, Vec<u8>)),
    Enable,
    Disable,
    Restart(bool),
    /// Adds a role, or with `None` turns authentication on, in a transaction that is dropped.
    Drop(Option<usize>),
    Check(Caller, CheckedRequest),
}

#[derive(Clone, Debug)]
enum Caller {
    Nobody,
    Unknown,
    User(usize),
    Stale(usize),
}

#[derive(Clone, Debug)]
enum CheckedRequest {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    ReadTxn(pb::TxnRequest),
    Watch(pb::WatchCreateRequest),
    LeaseGrant,
    LeaseRevoke(i64),
    KeepAlive(i64),
    TimeToLive(i64, bool),
    Leases,
    Manage,
    UserGet(usize),
    RoleGet(usize),
    Compact,
}

fn range() -> impl Strategy<Value = pb::RangeRequest> {
    requested_range().prop_map(|(key, end)| pb::RangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..Default::default()
    })
}

fn put() -> impl Strategy<Value = pb::PutRequest> {
    (
        key(),
        prop_oneof![3 => Just(0), 2 => 1..5i64],
        any::<bool>(),
    )
        .prop_map(|(key, lease, prev_kv)| pb::PutRequest {
            key: key.into(),
            lease,
            prev_kv,
            ..Default::default()
        })
}

fn delete() -> impl Strategy<Value = pb::DeleteRangeRequest> {
    (requested_range(), any::<bool>()).prop_map(|((key, end), prev_kv)| pb::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv,
    })
}

fn txn() -> impl Strategy<Value = pb::TxnRequest> {
    let leaf = prop_oneof![
        range().prop_map(Request::RequestRange),
        put().prop_map(Request::RequestPut),
        delete().prop_map(Request::RequestDeleteRange),
    ];
    let of = |op: BoxedStrategy<Request>| {
        let compare = requested_range().prop_map(|(key, end)| pb::Compare {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        });
        let op = prop::option::weighted(0.95, op)
            .prop_map(|request| pb::RequestOp { request })
            .boxed();
        let compares = prop::collection::vec(compare, 0..2);
        let branch = prop::collection::vec(op, 0..3).boxed();
        (compares, branch.clone(), branch).prop_map(|(compare, success, failure)| pb::TxnRequest {
            compare,
            success,
            failure,
        })
    };
    let nested = leaf.clone().boxed().prop_recursive(3, 12, 3, move |inner| {
        prop_oneof![2 => leaf.clone(), 1 => of(inner.boxed()).prop_map(Request::RequestTxn)]
    });
    of(nested.boxed())
}

fn checked_request() -> impl Strategy<Value = CheckedRequest> {
    prop_oneof![
        6 => range().prop_map(CheckedRequest::Range),
        6 => put().prop_map(CheckedRequest::Put),
        6 => delete().prop_map(CheckedRequest::Delete),
        8 => txn().prop_map(CheckedRequest::Txn),
        2 => txn().prop_map(CheckedRequest::ReadTxn),
        3 => requested_range().prop_map(|(key, end)| CheckedRequest::Watch(pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        })),
        1 => Just(CheckedRequest::LeaseGrant),
        2 => (1..5i64).prop_map(CheckedRequest::LeaseRevoke),
        2 => (1..5i64).prop_map(CheckedRequest::KeepAlive),
        2 => (1..5i64, any::<bool>()).prop_map(|(id, keys)| CheckedRequest::TimeToLive(id, keys)),
        1 => Just(CheckedRequest::Leases),
        1 => Just(CheckedRequest::Manage),
        1 => (0..3usize).prop_map(CheckedRequest::UserGet),
        1 => (0..3usize).prop_map(CheckedRequest::RoleGet),
        1 => Just(CheckedRequest::Compact),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let who = prop_oneof![
        1 => Just(Caller::Nobody),
        1 => Just(Caller::Unknown),
        12 => (0..3usize).prop_map(Caller::User),
        1 => (0..3usize).prop_map(Caller::Stale),
    ];
    let kind = prop::sample::select(vec![READ, WRITE, READWRITE]);
    prop_oneof![
        1 => (0..3usize).prop_map(Step::UserAdd),
        1 => (0..3usize).prop_map(Step::UserDelete),
        1 => (0..3usize).prop_map(Step::ChangePassword),
        3 => (0..3usize, 0..3usize).prop_map(|(u, r)| Step::GrantRole(u, r)),
        2 => (0..3usize, 0..3usize).prop_map(|(u, r)| Step::RevokeRole(u, r)),
        1 => (0..3usize).prop_map(Step::RoleAdd),
        1 => (0..3usize).prop_map(Step::RoleDelete),
        12 => (0..3usize, kind, any_range()).prop_map(|(r, kind, span)| Step::Grant(r, kind, span)),
        4 => (0..3usize, any_range()).prop_map(|(r, span)| Step::Revoke(r, span)),
        2 => Just(Step::Enable),
        1 => Just(Step::Disable),
        2 => any::<bool>().prop_map(Step::Restart),
        1 => prop::option::of(0..3usize).prop_map(Step::Drop),
        40 => (who, checked_request()).prop_map(|(who, ask)| Step::Check(who, ask)),
    ]
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Read,
    Write,
}

/// A requirement of a request, for single keys.
enum Requirement {
    Key(Kind, Vec<u8>),
    /// All these keys, unless the caller is an admin.
    Lease(Kind, Vec<Bytes>),
    Admin,
    User,
    /// An admin, or any caller if this is true.
    AdminOr(bool),
}

/// Key, `range_end` and kind of a permission.
type Granted = (Vec<u8>, Vec<u8>, i32);

#[derive(Default)]
struct Model {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, BTreeSet<String>>,
    /// Permissions in the order in which `role_get` returns them.
    roles: BTreeMap<String, Vec<Granted>>,
}

type Verdict = Result<(), String>;

fn reject(error: &Error) -> Verdict {
    Err(error.to_string())
}

impl Model {
    fn check_admin(&self, who: &Identity) -> Verdict {
        if who.username.is_empty() {
            return reject(&Error::UserEmpty);
        }
        match self.users.get(&who.username) {
            None => reject(&Error::UserNotFound),
            Some(roles) if roles.contains("root") => Ok(()),
            Some(_) => reject(&Error::PermissionDenied),
        }
    }

    fn check_key(&self, who: &Identity, kind: Kind, key: &[u8]) -> Verdict {
        if who.revision == 0 {
            return reject(&Error::UserEmpty);
        }
        if who.revision < self.revision {
            return reject(&Error::AuthOldRevision);
        }
        let roles = self.users.get(&who.username).cloned().unwrap_or_default();
        let kinds = if kind == Kind::Read {
            [READ, READWRITE]
        } else {
            [WRITE, READWRITE]
        };
        let grants = roles.iter().filter_map(|r| self.roles.get(r)).flatten();
        let allowed = grants
            .filter(|p| kinds.contains(&p.2))
            .any(|p| match &p.1[..] {
                [] => key == p.0,
                [0] => key >= &p.0[..],
                end => key >= &p.0[..] && key < end,
            });
        if roles.contains("root") || allowed {
            Ok(())
        } else {
            reject(&Error::PermissionDenied)
        }
    }

    fn decide(&self, who: &Identity, needs: &[Requirement]) -> Verdict {
        if !self.enabled {
            return Ok(());
        }
        for need in needs {
            match need {
                Requirement::Key(kind, key) => self.check_key(who, *kind, key)?,
                Requirement::Lease(..) if self.check_admin(who).is_ok() => {}
                Requirement::Lease(kind, keys) => keys
                    .iter()
                    .try_for_each(|key| self.check_key(who, *kind, key))?,
                Requirement::Admin => self.check_admin(who)?,
                Requirement::User if who.revision == 0 => return reject(&Error::UserEmpty),
                Requirement::User | Requirement::AdminOr(true) => {}
                Requirement::AdminOr(false) => self.check_admin(who)?,
            }
        }
        Ok(())
    }

    fn change(&mut self, step: &Step) -> Verdict {
        let name = |list: [&str; 3], n: usize| list[n].to_owned();
        match step {
            Step::UserAdd(u) => {
                if self.users.contains_key(USERS[*u]) {
                    return reject(&Error::UserAlreadyExist);
                }
                self.users.insert(name(USERS, *u), BTreeSet::new());
            }
            Step::UserDelete(0) if self.enabled => return reject(&Error::InvalidAuthMgmt),
            Step::UserDelete(u) => {
                self.users
                    .remove(USERS[*u])
                    .ok_or(Error::UserNotFound.to_string())?;
            }
            Step::ChangePassword(u) => {
                self.users
                    .get(USERS[*u])
                    .ok_or(Error::UserNotFound.to_string())?;
            }
            Step::GrantRole(u, r) => {
                let user = self
                    .users
                    .get_mut(USERS[*u])
                    .ok_or(Error::UserNotFound.to_string())?;
                if *r != 0 && !self.roles.contains_key(ROLES[*r]) {
                    return reject(&Error::RoleNotFound);
                }
                if !user.insert(name(ROLES, *r)) {
                    return Ok(());
                }
            }
            Step::RevokeRole(0, 0) if self.enabled => return reject(&Error::InvalidAuthMgmt),
            Step::RevokeRole(u, r) => {
                let user = self
                    .users
                    .get_mut(USERS[*u])
                    .ok_or(Error::UserNotFound.to_string())?;
                if !user.remove(ROLES[*r]) {
                    return reject(&Error::RoleNotGranted);
                }
            }
            Step::RoleAdd(r) => {
                if self.roles.contains_key(ROLES[*r]) {
                    return reject(&Error::RoleAlreadyExist);
                }
                self.roles.insert(name(ROLES, *r), Vec::new());
            }
            Step::RoleDelete(0) if self.enabled => return reject(&Error::InvalidAuthMgmt),
            Step::RoleDelete(r) => {
                self.roles
                    .remove(ROLES[*r])
                    .ok_or(Error::RoleNotFound.to_string())?;
                self.users.values_mut().for_each(|roles| {
                    roles.remove(ROLES[*r]);
                });
            }
            Step::Grant(r, kind, (key, end)) => {
                if !end.is_empty() && end[..] != [0] && end <= key {
                    return reject(&Error::InvalidAuthMgmt);
                }
                let role = self
                    .roles
                    .get_mut(ROLES[*r])
                    .ok_or(Error::RoleNotFound.to_string())?;
                match role.iter_mut().find(|p| p.0 == *key) {
                    Some(first) if first.1 == *end => first.2 = *kind,
                    _ => {
                        role.push((key.clone(), end.clone(), *kind));
                        role.sort_by(|a, b| a.0.cmp(&b.0));
                    }
                }
            }
            Step::Revoke(r, (key, end)) => {
                let role = self
                    .roles
                    .get_mut(ROLES[*r])
                    .ok_or(Error::RoleNotFound.to_string())?;
                let before = role.len();
                role.retain(|p| (&p.0, &p.1) != (key, end));
                if role.len() == before {
                    return reject(&Error::PermissionNotGranted);
                }
            }
            Step::Enable => {
                let roles = self.users.get("root");
                if !self.enabled && roles.is_none() {
                    return reject(&Error::RootUserNotExist);
                }
                if !self.enabled && roles.is_some_and(|roles| !roles.contains("root")) {
                    return reject(&Error::RootRoleNotExist);
                }
                self.enabled = true;
                return Ok(());
            }
            Step::Disable if !self.enabled => return Ok(()),
            Step::Disable => self.enabled = false,
            Step::Restart(_) | Step::Drop(_) | Step::Check(..) => return Ok(()),
        }
        self.revision += 1;
        Ok(())
    }
}

fn needs_of_range(kind: Kind, key: &[u8], end: &[u8], needs: &mut Vec<Requirement>) {
    needs.extend(
        keys_in(key, end)
            .into_iter()
            .map(|key| Requirement::Key(kind, key)),
    );
}

fn needs_of_put(put: &pb::PutRequest, needs: &mut Vec<Requirement>) {
    needs.push(Requirement::Key(Kind::Write, put.key.to_vec()));
    needs.push(Requirement::Lease(
        Kind::Write,
        keys_of_lease(LeaseId(put.lease)),
    ));
    if put.prev_kv {
        needs.push(Requirement::Key(Kind::Read, put.key.to_vec()));
    }
}

fn needs_of_delete(delete: &pb::DeleteRangeRequest, needs: &mut Vec<Requirement>) {
    needs_of_range(Kind::Write, &delete.key, &delete.range_end, needs);
    if delete.prev_kv {
        needs_of_range(Kind::Read, &delete.key, &delete.range_end, needs);
    }
}

fn needs_of_txn(txn: &pb::TxnRequest, needs: &mut Vec<Requirement>) {
    for compare in &txn.compare {
        needs_of_range(Kind::Read, &compare.key, &compare.range_end, needs);
    }
    for op in [&txn.success, &txn.failure].into_iter().flatten() {
        match &op.request {
            Some(Request::RequestRange(r)) => {
                needs_of_range(Kind::Read, &r.key, &r.range_end, needs)
            }
            Some(Request::RequestPut(r)) => needs_of_put(r, needs),
            Some(Request::RequestDeleteRange(r)) => needs_of_delete(r, needs),
            Some(Request::RequestTxn(r)) => needs_of_txn(r, needs),
            None => {}
        }
    }
}

/// Returns the stage at which the request is checked, its operation, and its requirements there.
fn requirements_of<'a>(
    model: &Model,
    who: &Identity,
    ask: &'a CheckedRequest,
) -> (Stage, Operation<'a>, Vec<Requirement>) {
    const ALL: &[LeaseId] = &[LeaseId(1), LeaseId(2), LeaseId(3)];
    let mut needs = Vec::new();
    let (stage, operation) = match ask {
        CheckedRequest::Range(r) => {
            needs_of_range(Kind::Read, &r.key, &r.range_end, &mut needs);
            (Stage::Door, Operation::Range(r))
        }
        CheckedRequest::Put(r) => {
            needs_of_put(r, &mut needs);
            (Stage::Apply, Operation::Put(r))
        }
        CheckedRequest::Delete(r) => {
            needs_of_delete(r, &mut needs);
            (Stage::Apply, Operation::DeleteRange(r))
        }
        CheckedRequest::Txn(r) => {
            needs_of_txn(r, &mut needs);
            (Stage::Apply, Operation::Txn(r))
        }
        CheckedRequest::ReadTxn(r) => {
            needs_of_txn(r, &mut needs);
            (Stage::Door, Operation::ReadOnlyTxn(r))
        }
        CheckedRequest::Watch(r) => {
            needs_of_range(Kind::Read, &r.key, &r.range_end, &mut needs);
            (Stage::Door, Operation::Watch(r))
        }
        CheckedRequest::LeaseGrant => {
            needs.push(Requirement::User);
            (Stage::Door, Operation::LeaseGrant)
        }
        CheckedRequest::LeaseRevoke(id) => {
            needs.push(Requirement::Lease(Kind::Write, keys_of_lease(LeaseId(*id))));
            (Stage::Apply, Operation::LeaseRevoke(LeaseId(*id)))
        }
        CheckedRequest::KeepAlive(id) => {
            needs.extend([
                Requirement::User,
                Requirement::Lease(Kind::Write, keys_of_lease(LeaseId(*id))),
            ]);
            (Stage::Door, Operation::LeaseKeepAlive(LeaseId(*id)))
        }
        CheckedRequest::TimeToLive(id, keys) => {
            needs.push(Requirement::User);
            if *keys {
                needs.push(Requirement::Lease(Kind::Read, keys_of_lease(LeaseId(*id))));
            }
            (
                Stage::Door,
                Operation::LeaseTimeToLive {
                    id: LeaseId(*id),
                    keys: *keys,
                },
            )
        }
        CheckedRequest::Leases => {
            needs.push(Requirement::User);
            needs.extend(
                ALL.iter()
                    .map(|&id| Requirement::Lease(Kind::Read, keys_of_lease(id))),
            );
            (Stage::Door, Operation::LeaseLeases(ALL))
        }
        CheckedRequest::Manage => {
            needs.push(Requirement::Admin);
            (Stage::Apply, Operation::AuthManagement)
        }
        CheckedRequest::UserGet(u) => {
            needs.push(Requirement::AdminOr(who.username == USERS[*u]));
            (Stage::Apply, Operation::UserGet(USERS[*u]))
        }
        CheckedRequest::RoleGet(r) => {
            let has = model
                .users
                .get(&who.username)
                .is_some_and(|roles| roles.contains(ROLES[*r]));
            needs.push(Requirement::AdminOr(has));
            (Stage::Apply, Operation::RoleGet(ROLES[*r]))
        }
        CheckedRequest::Compact => {
            needs.push(Requirement::Admin);
            (Stage::Door, Operation::Compact)
        }
    };
    (stage, operation, needs)
}

fn change(fixture: &mut Fixture, step: &Step) -> Result<(), Error> {
    match step {
        Step::UserAdd(u) => fixture.user_add_with(USERS[*u], String::new(), None),
        Step::UserDelete(u) => fixture.user_delete(USERS[*u]),
        Step::ChangePassword(u) => fixture.user_change_password(USERS[*u], String::new()),
        Step::GrantRole(u, r) => fixture.user_grant_role(USERS[*u], ROLES[*r]),
        Step::RevokeRole(u, r) => fixture.user_revoke_role(USERS[*u], ROLES[*r]),
        Step::RoleAdd(r) => fixture.role_add(ROLES[*r]),
        Step::RoleDelete(r) => fixture.role_delete(ROLES[*r]),
        Step::Grant(r, kind, (key, end)) => fixture.grant(ROLES[*r], *kind, key, end),
        Step::Revoke(r, (key, end)) => fixture.revoke(ROLES[*r], key, end),
        Step::Enable => fixture.enable(),
        Step::Disable => {
            fixture.disable();
            Ok(())
        }
        Step::Restart(reopen) => {
            let reader = fixture.reader();
            fixture.restart(*reopen);
            if !reopen {
                fixture.auth.adopt(&reader);
            }
            Ok(())
        }
        Step::Drop(role) => {
            drop_txn(fixture, role.map(|r| ROLES[r]));
            Ok(())
        }
        Step::Check(..) => Ok(()),
    }
}

/// Drops a transaction. If it has changed the store, checks that this is poisoned, and restores it.
fn drop_txn(fixture: &mut Fixture, role: Option<&str>) {
    let state = |auth: &AuthStore| (auth.is_enabled(), auth.revision());
    let before = state(&fixture.auth);
    let reader = fixture.reader();
    let add = |name: &str| pb::AuthRoleAddRequest { name: name.into() };
    let mut txn = fixture.backend().begin_apply(fixture.index, 1);
    let _ = match role {
        Some(role) => fixture.auth.role_add(&mut txn, &add(role)),
        None => fixture.auth.enable(&mut txn),
    };
    drop(txn);
    if state(&fixture.auth) == before {
        return;
    }
    let mut txn = fixture.backend().begin_apply(fixture.index, 1);
    let root = fixture.identity("root");
    let auth = &mut fixture.auth;
    let later = [
        auth.role_add(&mut txn, &add("later")).err(),
        auth.authorize(&root, Stage::Apply, &Operation::Compact, keys_of_lease)
            .err(),
        auth.authenticate("root", "letters", 1, 0).err(),
    ];
    txn.commit(0);
    assert!(later.iter().all(|e| matches!(e, Some(Error::Poisoned))));
    assert!(catch_unwind(AssertUnwindSafe(|| auth.publish())).is_err());
    assert_eq!((reader.is_enabled(), reader.revision()), before);
    fixture.restart(role.is_some());
}

fn compare(fixture: &Fixture, model: &Model) -> Result<(), TestCaseError> {
    let auth = &fixture.auth;
    prop_assert_eq!(
        (auth.is_enabled(), auth.revision()),
        (model.enabled, model.revision)
    );
    let reader = fixture.reader();
    prop_assert_eq!(
        (reader.is_enabled(), reader.revision()),
        (model.enabled, model.revision)
    );
    prop_assert_eq!(
        auth.user_list(),
        model.users.keys().cloned().collect::<Vec<_>>()
    );
    prop_assert_eq!(
        auth.role_list(),
        model.roles.keys().cloned().collect::<Vec<_>>()
    );
    for (name, roles) in &model.users {
        prop_assert_eq!(
            auth.user_get(name).unwrap(),
            roles.iter().cloned().collect::<Vec<_>>()
        );
    }
    for (name, permissions) in model.roles.iter().filter(|(name, _)| *name != "root") {
        let shown = auth.role_get(name).unwrap();
        let shown: Vec<_> = shown
            .into_iter()
            .map(|p| (p.key.to_vec(), p.range_end.to_vec(), p.perm_type))
            .collect();
        prop_assert_eq!(&shown, permissions);
    }
    Ok(())
}

fn run(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut fixture = Fixture::new();
    let mut model = Model {
        revision: 1,
        ..Model::default()
    };
    // Start with users, roles and authentication on, so that early checks are useful.
    let start = [
        Step::UserAdd(0),
        Step::UserAdd(1),
        Step::UserAdd(2),
        Step::RoleAdd(1),
        Step::RoleAdd(2),
        Step::GrantRole(0, 0),
        Step::GrantRole(1, 1),
        Step::GrantRole(2, 2),
        Step::Enable,
    ];
    for step in start.iter().chain(steps) {
        let Step::Check(who, ask) = step else {
            prop_assert_eq!(
                change(&mut fixture, step).map_err(|e| e.to_string()),
                model.change(step),
                "{:?}",
                step
            );
            compare(&fixture, &model)?;
            continue;
        };
        let (name, revision) = match who {
            Caller::Nobody => ("", 0),
            Caller::Unknown => ("x", model.revision),
            Caller::User(u) => (USERS[*u], model.revision),
            Caller::Stale(u) => (USERS[*u], model.revision - 1),
        };
        let who = Identity {
            username: name.into(),
            revision,
        };
        let (stage, operation, needs) = requirements_of(&model, &who, ask);
        let want = model.decide(&who, &needs);
        let got = fixture
            .auth
            .authorize(&who, stage, &operation, keys_of_lease)
            .map_err(|e| e.to_string());
        prop_assert_eq!(
            &got,
            &want,
            "{:?} asks {:?}; roles {:?}",
            &who,
            ask,
            &model.roles
        );
        let got = fixture
            .reader()
            .authorize(&who, stage, &operation, keys_of_lease)
            .map_err(|e| e.to_string());
        prop_assert_eq!(got, want, "by the reader");
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: test_size::pick(25, 400), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_operations_match_auth_model(steps in prop::collection::vec(step(), 1..80)) {
        run(&steps)?;
    }
}
