//! Changes of users and roles, and the permissions for keys.
//!
//! Source: etcd v3.4.16 etcdserver/api/v2http/client_auth.go, etcdserver/api/v2auth/auth.go, also for the texts of the errors.
use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use quorate_mvcc::ReadLimit;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use serde::Serialize;

use crate::account::{GUEST, ROOT};
use crate::auth_request::{RoleBody, UserBody};
use crate::go_json::{GoStruct, from_go_json, to_go_json};
use crate::{
    Action, AuthCall, AuthRequest, AuthTarget, Error, Layout, Permissions, Role, Tree, User, txn,
};

/// Limit of the list of all users or all roles.
const LIST_LIMIT: ReadLimit = ReadLimit {
    keys_max: 100_000,
    bytes_max: 32 << 20,
};

/// Maximum number of roles of a user.
const USER_ROLES_MAX: usize = 1_000;

/// Maximum size of the roles in a response with users, in bytes. A role counts for each user that has it.
const EXPANDED_ROLES_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize)]
struct UserWithRoles {
    user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Role>,
}

/// Response to a request to `/v2/auth`, and the transaction that must succeed first. If it fails, plan the request again.
#[derive(Debug)]
pub struct AuthPlan {
    /// The transaction; `None` for a read.
    pub txn: Option<TxnRequest>,
    /// HTTP status.
    pub status: u16,
    /// Line of JSON, or nothing.
    pub body: String,
}

fn auth_error(status: u16, text: impl fmt::Display) -> Error {
    Error::message(status, format!("auth: {text}"))
}

/// Encodes a value as a line of JSON.
fn line(value: &impl Serialize) -> String {
    to_go_json(value) + "\n"
}

/// Returns the operations that store a user. The hash has a key of its own, outside of the tree's prefix.
pub(crate) fn put_user(layout: &Layout, user: &User) -> Vec<RequestOp> {
    vec![
        txn::put(layout.user(&user.name), to_go_json(&without_password(user))),
        txn::put(layout.password(&user.name), user.password.clone()),
    ]
}

pub(crate) fn put_role(layout: &Layout, role: &Role) -> RequestOp {
    txn::put(layout.role(&role.name), to_go_json(role))
}

/// Removes duplicates from a user's roles, and adds the role `root` to the user `root` if it is missing.
fn normalize_roles(user: &mut User) {
    if let Some(roles) = &mut user.roles
        && roles.len() > 1
    {
        let mut seen = BTreeSet::new();
        roles.retain(|role| seen.insert(role.clone()));
    }
    if user.name == ROOT && !user.is_root() {
        user.roles.get_or_insert_default().push(ROOT.to_owned());
    }
}

fn check_role_count(user: &User) -> Result<(), Error> {
    if user.roles.as_ref().map_or(0, Vec::len) > USER_ROLES_MAX {
        return Err(auth_error(
            400,
            format!("A user can have at most {USER_ROLES_MAX} roles."),
        ));
    }
    Ok(())
}

fn without_password(user: &User) -> User {
    User {
        password: String::new(),
        ..user.clone()
    }
}

impl Layout {
    /// Returns an operation that fails its whole v3 transaction if authentication of the v2 API is on, and else does nothing.
    ///
    /// It fails by reading a future revision. A failing put would count against the quota, and so block deletions. The read is in a
    /// nested transaction, because members of etcd before 3.7 skip other reads if no client waits on them.
    pub fn fail_if_auth_enabled(&self) -> RequestOp {
        let unless = |compare, op| {
            txn::op(Request::RequestTxn(TxnRequest {
                compare: vec![compare],
                success: Vec::new(),
                failure: vec![op],
            }))
        };
        let fail = txn::op(Request::RequestRange(RangeRequest {
            key: self.auth_enabled.clone(),
            revision: i64::MAX,
            ..RangeRequest::default()
        }));
        let is_off = txn::has_value(self.auth_enabled.clone(), "false".into());
        unless(txn::absent(self.auth_enabled.clone()), unless(is_off, fail))
    }
}

impl Tree<'_> {
    /// Returns true if authentication of the v2 API is on.
    ///
    /// # Errors
    /// The store fails.
    pub fn is_auth_enabled(&self) -> Result<bool, Error> {
        let switch = self.record(&self.layout.auth_enabled)?;
        Ok(switch.is_some_and(|switch| switch.value != "false"))
    }

    /// Returns a user with the hash of its password; `None` if its record is missing or invalid.
    ///
    /// # Errors
    /// The store fails.
    pub fn user(&self, name: &str) -> Result<Option<User>, Error> {
        let record = self.record(&self.layout.user(name))?;
        let Some(mut user) = record.and_then(|record| from_go_json::<User>(&record.value)) else {
            return Ok(None);
        };
        normalize_roles(&mut user);
        // The hash has a key of its own. Without that key, any hash in the user's record stays, which is where etcd
        // stores it.
        if let Some(hash) = self.record(&self.layout.password(name))? {
            user.password = String::from_utf8_lossy(&hash.value).into_owned();
        }
        Ok(Some(user))
    }

    /// Returns true if a user, or with `None` a guest, may access a path as the client has sent it. For a guest, `is_recursive`
    /// is ignored.
    ///
    /// # Errors
    /// The store fails.
    pub fn allows(
        &self,
        user: Option<&User>,
        path: &[u8],
        is_write: bool,
        is_recursive: bool,
    ) -> Result<bool, Error> {
        let Some(user) = user else {
            let guest = self.role(GUEST)?;
            return Ok(guest.is_some_and(|role| role.allows(path, is_write, false)));
        };
        for name in user.roles.iter().flatten() {
            let role = self.role(name)?;
            if role.is_some_and(|role| role.allows(path, is_write, is_recursive)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the response to a request, and the transaction for its changes. The caller has checked the permission.
    ///
    /// # Errors
    /// The error of the request at this revision.
    pub fn plan_auth(&self, request: &AuthRequest) -> Result<AuthPlan, Error> {
        let layout = self.layout;
        let (ops, status, body) = match (request.call, &request.target) {
            // The lists can only be read.
            (AuthCall::Get, target) | (_, target @ (AuthTarget::Users | AuthTarget::Roles)) => {
                return Ok(AuthPlan {
                    txn: None,
                    status: 200,
                    body: self.describe(target)?,
                });
            }
            (call, AuthTarget::Enable) => {
                let enables = call == AuthCall::Put;
                (self.switch_auth(enables)?, 200, String::new())
            }
            (AuthCall::Put, AuthTarget::User(_)) => {
                let (user, status) = self.changed_user(&request.user)?;
                (
                    put_user(layout, &user),
                    status,
                    line(&without_password(&user)),
                )
            }
            (AuthCall::Put, AuthTarget::Role(_)) => match self.changed_role(&request.role)? {
                Some(role) => (vec![put_role(layout, &role)], 200, line(&role)),
                None => {
                    let new_role = &request.role.role;
                    (vec![put_role(layout, new_role)], 201, line(&request.role))
                }
            },
            (AuthCall::Delete, AuthTarget::User(name)) => {
                (self.delete_user(name)?, 200, String::new())
            }
            (AuthCall::Delete, AuthTarget::Role(name)) => {
                (self.delete_role(name)?, 200, String::new())
            }
        };
        Ok(AuthPlan {
            txn: Some(self.auth_txn(request, ops)?),
            status,
            body,
        })
    }

    /// Builds a transaction that runs `ops` only if the auth records that `request` depends on are unchanged, and no
    /// import has happened. It also writes the action key, so that it counts as a write of the v2 API.
    fn auth_txn(
        &self,
        request: &AuthRequest,
        mut ops: Vec<RequestOp>,
    ) -> Result<TxnRequest, Error> {
        let layout = self.layout;
        let mut keys = vec![layout.auth_enabled.clone()];
        match &request.target {
            AuthTarget::User(name) => keys.push(layout.user(name)),
            AuthTarget::Role(name) => keys.push(layout.role(name)),
            // Enabling authentication depends on these two.
            _ => keys.extend([layout.user(ROOT), layout.role(GUEST)]),
        }
        let mut compare = vec![self.same_indexes()];
        for key in keys {
            let revision = self.record(&key)?.map_or(0, |record| record.mod_revision);
            compare.push(txn::modified_at(key, revision));
        }
        ops.push(txn::put(layout.action.clone(), Action::Set.name()));
        Ok(TxnRequest {
            compare,
            success: ops,
            failure: Vec::new(),
        })
    }

    /// Returns a role; `None` if its record is missing or invalid. The role `root` always exists.
    fn role(&self, name: &str) -> Result<Option<Role>, Error> {
        if name == ROOT {
            return Ok(Some(Role::with_all_permissions(ROOT)));
        }
        let record = self.record(&self.layout.role(name))?;
        Ok(record.and_then(|record| from_go_json(&record.value)))
    }

    fn existing_role(&self, name: &str) -> Result<Role, Error> {
        self.role(name)?
            .ok_or_else(|| auth_error(404, format!("Role {name} does not exist.")))
    }

    fn existing_user(&self, name: &str) -> Result<User, Error> {
        self.user(name)?
            .ok_or_else(|| auth_error(404, format!("User {name} does not exist.")))
    }

    /// Decodes all JSON records in a key range, and skips invalid ones. Fails if the range exceeds `LIST_LIMIT`.
    fn all<T: GoStruct>(&self, range: (Bytes, Bytes)) -> Result<Vec<T>, Error> {
        let (key, range_end) = range;
        let mut limit = LIST_LIMIT;
        let records = self.records(key, range_end, false, &mut limit)?;
        Ok(records
            .iter()
            .filter_map(|record| from_go_json(&record.value))
            .collect())
    }

    /// Subtracts the stored size of a user's roles from `bytes_left`, without decoding them. Fails if too little is left.
    fn charge_roles(&self, user: &User, bytes_left: &mut usize) -> Result<(), Error> {
        for name in user.roles.iter().flatten() {
            let record = self.record(&self.layout.role(name))?;
            let bytes = size_of::<Role>() + record.map_or(0, |record| record.value.len());
            *bytes_left = bytes_left.checked_sub(bytes).ok_or_else(|| {
                let text =
                    format!("The roles in the response exceed {EXPANDED_ROLES_BYTES_MAX} bytes.");
                auth_error(500, text)
            })?;
        }
        Ok(())
    }

    /// Returns the JSON body of the response to a `GET` of `target`. Users are listed with the full contents of their
    /// roles, which together may have at most `EXPANDED_ROLES_BYTES_MAX`.
    fn describe(&self, target: &AuthTarget) -> Result<String, Error> {
        let mut bytes_left = EXPANDED_ROLES_BYTES_MAX;
        Ok(match target {
            AuthTarget::Enable => format!("{{\"enabled\":{}}}\n", self.is_auth_enabled()?),
            AuthTarget::Role(name) => line(&self.existing_role(name)?),
            AuthTarget::User(name) => {
                let user = self.existing_user(name)?;
                self.charge_roles(&user, &mut bytes_left)?;
                let mut roles = Vec::new();
                for role_name in user.roles.iter().flatten() {
                    roles.push(self.existing_role(role_name)?);
                }
                line(&UserWithRoles {
                    user: user.name,
                    roles,
                })
            }
            AuthTarget::Roles => {
                let mut roles: Vec<Role> = self.all(self.layout.all_roles())?;
                roles.push(Role::with_all_permissions(ROOT));
                roles.sort_by(|a, b| a.name.cmp(&b.name));
                format!("{{\"roles\":{}}}\n", to_go_json(&roles))
            }
            AuthTarget::Users => {
                let mut users = Vec::new();
                for mut user in self.all::<User>(self.layout.all_users())? {
                    normalize_roles(&mut user);
                    self.charge_roles(&user, &mut bytes_left)?;
                    // Unlike a single user, the list leaves out roles that do not exist.
                    let mut roles = Vec::new();
                    for role_name in user.roles.iter().flatten() {
                        if let Some(role) = self.role(role_name)? {
                            roles.push(role);
                        }
                    }
                    users.push(UserWithRoles {
                        user: user.name,
                        roles,
                    });
                }
                // An empty list is `null`, as in Go.
                let users = (!users.is_empty()).then_some(users);
                format!("{{\"users\":{}}}\n", to_go_json(&users))
            }
        })
    }

    /// Returns the operations that turn authentication on or off. Fails if it is in that state already. Turning it on
    /// needs the user `root`, and creates a guest role with all permissions if there is none.
    fn switch_auth(&self, is_on: bool) -> Result<Vec<RequestOp>, Error> {
        if self.is_auth_enabled()? == is_on {
            return Err(auth_error(
                409,
                if is_on {
                    "already enabled"
                } else {
                    "already disabled"
                },
            ));
        }
        if is_on && self.user(ROOT)?.is_none() {
            return Err(auth_error(409, "No root user available, please create one"));
        }
        let mut ops = vec![txn::put(
            self.layout.auth_enabled.clone(),
            is_on.to_string(),
        )];
        if is_on && self.role(GUEST)?.is_none() {
            ops.push(put_role(self.layout, &Role::with_all_permissions(GUEST)));
        }
        Ok(ops)
    }

    /// Returns the user that a `PUT` creates or changes, and the status of the response. Stores nothing.
    ///
    /// A request is an update if it grants or revokes roles, or if it names an existing user and lists no roles. Any
    /// other creates the user. As in etcd, a creation has status 201 only if it lists no roles.
    fn changed_user(&self, body: &UserBody) -> Result<(User, u16), Error> {
        let requested = &body.user;
        let name = &requested.name;
        let has_roles = requested
            .roles
            .as_ref()
            .is_some_and(|roles| !roles.is_empty());
        let changes_roles = !body.grant.is_empty() || !body.revoke.is_empty();
        if has_roles && changes_roles {
            return Err(Error::message(
                400,
                "User JSON contains both roles and grant/revoke",
            ));
        }
        let exists = self.user(name)?.is_some();
        let is_update = changes_roles || (exists && !has_roles);
        if is_update {
            return Ok((self.merged_user(body)?, 200));
        }
        if requested.password.is_empty() {
            return Err(auth_error(
                400,
                format!("Cannot create user {name} with an empty password"),
            ));
        }
        if exists {
            return Err(auth_error(409, format!("User {name} already exists.")));
        }
        let mut user = requested.clone();
        normalize_roles(&mut user);
        check_role_count(&user)?;
        Ok((user, if has_roles { 200 } else { 201 }))
    }

    /// Returns the stored user with the request's grants, revocations and password applied. Fails if nothing changes.
    fn merged_user(&self, body: &UserBody) -> Result<User, Error> {
        let name = &body.user.name;
        let old = self.existing_user(name)?;
        let mut roles: BTreeSet<&String> = old.roles.iter().flatten().collect();
        for role in &body.grant {
            let is_new = roles.insert(role);
            if !is_new {
                let text = format!("Granting duplicate role {role} for user {name}");
                return Err(auth_error(409, text));
            }
        }
        for role in &body.revoke {
            let was_granted = roles.remove(role);
            if !was_granted {
                let text = format!("Revoking ungranted role {role} for user {name}");
                return Err(auth_error(409, text));
            }
        }
        let password = if body.user.password.is_empty() {
            &old.password
        } else {
            &body.user.password
        };
        let user = User {
            name: name.clone(),
            password: password.clone(),
            roles: Some(roles.into_iter().cloned().collect()),
        };
        // Only grants are checked, so that a user who already has too many roles can still be changed otherwise.
        if !body.grant.is_empty() {
            check_role_count(&user)?;
        }
        if user == old {
            let text = "User not updated. Use grant/revoke/password to update the user.";
            return Err(auth_error(400, text));
        }
        Ok(user)
    }

    /// Returns the role after a `PUT` that changes it, or `None` if the request creates it. Fails for the role `root`,
    /// for the creation of an existing role, and for an update that changes nothing.
    fn changed_role(&self, body: &RoleBody) -> Result<Option<Role>, Error> {
        let name = &body.role.name;
        // A request that neither grants nor revokes anything creates the role.
        let is_creation = body
            .grant
            .iter()
            .chain(&body.revoke)
            .all(Permissions::is_empty);
        if !is_creation && !body.role.permissions.is_empty() {
            return Err(Error::message(
                400,
                "Role JSON contains both permissions and grant/revoke",
            ));
        }
        reject_root_role(name)?;
        if is_creation {
            return match self.role(name)? {
                Some(_) => Err(auth_error(409, format!("Role {name} already exists."))),
                None => Ok(None),
            };
        }
        let old = self.existing_role(name)?;
        let grant = body.grant.clone().unwrap_or_default().kv;
        let revoke = body.revoke.clone().unwrap_or_default().kv;
        let mut role = old.clone();
        let kv = &mut role.permissions.kv;
        merge_patterns("read", &mut kv.read, grant.read, revoke.read)?;
        merge_patterns("write", &mut kv.write, grant.write, revoke.write)?;
        if role == old {
            return Err(auth_error(
                400,
                "Role not updated. Use grant/revoke to update the role.",
            ));
        }
        Ok(Some(role))
    }

    /// Returns the operations that delete a user and its password hash. Fails if the user does not exist, or is `root`
    /// while authentication is on.
    fn delete_user(&self, name: &str) -> Result<Vec<RequestOp>, Error> {
        if name == ROOT && self.is_auth_enabled()? {
            return Err(auth_error(
                403,
                "Cannot delete root user while auth is enabled.",
            ));
        }
        if self.record(&self.layout.user(name))?.is_none() {
            return Err(auth_error(404, format!("User {name} does not exist")));
        }
        Ok(vec![
            txn::take(self.layout.user(name)),
            txn::take(self.layout.password(name)),
        ])
    }

    fn delete_role(&self, name: &str) -> Result<Vec<RequestOp>, Error> {
        reject_root_role(name)?;
        if self.record(&self.layout.role(name))?.is_none() {
            return Err(auth_error(404, format!("Role {name} doesn't exist.")));
        }
        Ok(vec![txn::take(self.layout.role(name))])
    }
}

fn reject_root_role(name: &str) -> Result<(), Error> {
    if name == ROOT {
        return Err(auth_error(403, "Cannot modify role root: is root role."));
    }
    Ok(())
}

/// Adds `grant` to `patterns`, removes `revoke`, and sorts the result. Granting a pattern twice is an error, for whose
/// text `kind` is "read" or "write". Revoking a missing one is not.
fn merge_patterns(
    kind: &str,
    patterns: &mut Option<Vec<String>>,
    grant: Option<Vec<String>>,
    revoke: Option<Vec<String>>,
) -> Result<(), Error> {
    let mut merged = BTreeSet::from_iter(patterns.take().unwrap_or_default());
    for pattern in grant.iter().flatten() {
        let is_new = merged.insert(pattern.clone());
        if !is_new {
            let text = format!("Granting duplicate {kind} permission {pattern}");
            return Err(auth_error(409, text));
        }
    }
    for pattern in revoke.iter().flatten() {
        merged.remove(pattern);
    }
    *patterns = Some(merged.into_iter().collect());
    Ok(())
}
