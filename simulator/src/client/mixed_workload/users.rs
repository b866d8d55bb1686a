//! Logins, users and roles.
use quorate_auth::{Identity, TOKEN_LETTERS, password};
use quorate_core::{Error, Request};
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb as pb;

use super::propose::AfterApply;
use super::reads::Read;
use super::{CheckResult, MixedWorkload};
use crate::World;
use crate::check::{Violation, refusal};
use crate::model::Refusal;

/// Names of all users. The first one may do everything.
const USERS: [&str; 4] = ["root", "ann", "ben", "cid"];
const ROLES: [&str; 3] = ["root", "low", "high"];
const PASSWORDS: [&str; 2] = ["one", "two"];
/// Key ranges of permissions. No two of them have the same first key.
const PERMISSION_RANGES: [(&str, &str); 5] = [
    ("k00", "k04"),
    ("k04", "k08"),
    ("k06", ""),
    ("k08", "\0"),
    ("\0", "\0"),
];

/// Login state of a client.
#[derive(Clone, Debug, Default)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) token: Option<String>,
}

impl Account {
    /// Creates an account for each client. None of them is logged in.
    pub(super) fn all(clients: u64) -> Vec<Self> {
        (0..clients).map(|_| Self::default()).collect()
    }
}

impl MixedWorkload {
    pub(super) fn account(&self, client: u64) -> Option<&Account> {
        self.accounts.get(usize::try_from(client).ok()?)
    }

    pub(super) fn account_mut(&mut self, client: u64) -> Option<&mut Account> {
        self.accounts.get_mut(usize::try_from(client).ok()?)
    }

    /// Begins the login of a client, often as root.
    pub(super) fn log_in(&mut self, world: &mut World, machine: u64, client: u64) -> CheckResult {
        let name = match self.random.below(6) {
            0..2 => USERS[0].to_owned(),
            _ => self.draw_name(&USERS),
        };
        // In most cases the client uses the right password.
        let newest = self.model.auth_at(self.model.index());
        let known = newest
            .password_hash_of(&name)
            .and_then(|hash| self.passwords.get(hash))
            .filter(|_| !self.random.clone().one_in(6))
            .cloned();
        let password = known.unwrap_or_else(|| PASSWORDS[0].to_owned());
        self.read(
            world,
            machine,
            client,
            Read::Password { name, password },
            false,
        )
    }

    /// Checks a password on a member, and requests a token if it is right.
    pub(super) fn check_password(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        name: String,
        password: &str,
    ) -> CheckResult {
        let (Some(auth), Some(index)) = (world.auth(machine), Self::applied_index(world, machine))
        else {
            return Ok(());
        };
        let state = self.model.auth_at(index);
        let expected = if !state.is_enabled() {
            Err(Refusal::AuthNotEnabled)
        } else if state.roles_of(&name).is_none() {
            Err(Refusal::AuthFailed)
        } else {
            match state.password_hash_of(&name) {
                None => Err(Refusal::NoPasswordUser),
                Some(hash) if self.passwords.get(hash).is_some_and(|p| p == password) => {
                    Ok(state.revision())
                }
                Some(_) => Err(Refusal::AuthFailed),
            }
        };
        let got = auth.check_password(&name, password);
        let got = got.map_err(|e| refusal(&Error::Auth(e)));
        if got != expected.map_err(Some) {
            let text = format!(
                "m{machine} at entry {index} decides {got:?} about the login of {name}, not {expected:?}"
            );
            return Err(Violation::new("logins are the model's", text));
        }
        let Ok(checked) = got else {
            world.hit("login refused");
            return Ok(());
        };
        let mut letters = [0_u32; TOKEN_LETTERS];
        for letter in &mut letters {
            *letter = u32::try_from(self.random.number() >> 32).unwrap_or(0);
        }
        let request = Request::Authenticate(pb::InternalAuthenticateRequest {
            simple_token: auth.token_prefix(&letters),
            name: name.clone(),
            ..pb::InternalAuthenticateRequest::default()
        });
        let then = AfterApply::KeepToken {
            client,
            name,
            checked,
        };
        self.propose(world, machine, client, request, then)
    }

    fn draw_name(&mut self, names: &[&str]) -> String {
        self.random.pick(names).unwrap_or("root").to_owned()
    }

    /// Changes or reads users and roles.
    pub(super) fn manage_auth(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
    ) -> CheckResult {
        let newest = self.model.auth_at(self.model.index());
        let request = if newest.is_enabled() {
            self.draw_management()
        } else {
            self.draw_setup(&newest)
        };
        let request = match request {
            Request::AuthUserAdd(_) | Request::AuthUserChangePassword(_) => {
                match self.with_hashed_password(world, machine, client, request)? {
                    Some(request) => request,
                    None => return Ok(()),
                }
            }
            other => other,
        };
        self.propose(world, machine, client, request, AfterApply::Nothing)
    }

    /// Replaces the password in a request by its hash, as the member does. Returns `None` if the client has no
    /// permission or hashing fails.
    fn with_hashed_password(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        request: Request,
    ) -> CheckResult<Option<Request>> {
        let (Some(auth), Some(identity)) =
            (world.auth(machine), self.identity(world, machine, client)?)
        else {
            return Ok(None);
        };
        if !may_manage(&auth, &identity) {
            world.hit("refused before hashing");
            return Ok(None);
        }
        let mut salt = [0; 16];
        salt[..8].copy_from_slice(&self.random.number().to_le_bytes());
        let cost = auth.bcrypt_cost();
        Ok(match request {
            Request::AuthUserAdd(mut add) => {
                let plain = add.password.clone();
                let done = password::prepare_user_add(&mut add, cost, salt);
                self.passwords.insert(add.hashed_password.clone(), plain);
                done.ok().map(|()| Request::AuthUserAdd(add))
            }
            Request::AuthUserChangePassword(mut change) => {
                let plain = change.password.clone();
                let done = password::prepare_user_change_password(&mut change, cost, salt);
                self.passwords.insert(change.hashed_password.clone(), plain);
                done.ok().map(|()| Request::AuthUserChangePassword(change))
            }
            other => Some(other),
        })
    }

    /// Draws a request that helps to enable authentication.
    fn draw_setup(&mut self, newest: &crate::model::Auth) -> Request {
        // In most cases, users with limited permissions are created before authentication is enabled.
        if !self.random.one_in(4)
            && let Some(request) = self.draw_missing(newest)
        {
            return request;
        }
        let missing = ROLES.iter().find(|r| newest.permissions_of(r).is_none());
        if newest.roles_of("root").is_none() {
            return self.draw_user_add("root".to_owned());
        }
        if newest.roles_of("root").is_some_and(|r| r.is_empty()) {
            let user = "root".to_owned();
            let role = "root".to_owned();
            return Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user, role });
        }
        match missing {
            Some(role) if self.random.one_in(2) => Request::AuthRoleAdd(pb::AuthRoleAddRequest {
                name: (*role).to_owned(),
            }),
            _ if self.random.one_in(2) => Request::AuthEnable(pb::AuthEnableRequest {}),
            _ => self.draw_management(),
        }
    }

    /// Draws a request that adds the next missing user, role, role grant or permission of the usual setup. Returns
    /// `None` if nothing is missing.
    fn draw_missing(&mut self, newest: &crate::model::Auth) -> Option<Request> {
        for (name, role) in USERS.into_iter().zip(ROLES) {
            let Some(roles) = newest.roles_of(name) else {
                return Some(self.draw_user_add(name.to_owned()));
            };
            let permissions = newest.permissions_of(role);
            if name != "root" && permissions.is_none() {
                let name = role.to_owned();
                return Some(Request::AuthRoleAdd(pb::AuthRoleAddRequest { name }));
            }
            if roles.is_empty() {
                let user = name.to_owned();
                let role = role.to_owned();
                return Some(Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
                    user,
                    role,
                }));
            }
            if name != "root" && permissions.is_some_and(|p| p.is_empty()) {
                return Some(self.draw_grant(role.to_owned()));
            }
        }
        None
    }

    fn draw_user_add(&mut self, name: String) -> Request {
        let no_password = name != "root" && self.random.one_in(6);
        Request::AuthUserAdd(pb::AuthUserAddRequest {
            name,
            password: if no_password {
                String::new()
            } else {
                self.draw_name(&PASSWORDS)
            },
            options: no_password.then_some(UserAddOptions { no_password }),
            hashed_password: String::new(),
        })
    }

    /// Draws any request that changes or reads users, roles or the state of authentication.
    fn draw_management(&mut self) -> Request {
        let user = self.draw_name(&USERS);
        let role = self.draw_name(&ROLES);
        match self.random.below(40) {
            0..5 => self.draw_user_add(user),
            5 | 6 => Request::AuthUserDelete(pb::AuthUserDeleteRequest { name: user }),
            7 | 8 => Request::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
                name: user,
                password: self.draw_name(&PASSWORDS),
                hashed_password: String::new(),
            }),
            9..15 => Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user, role }),
            15 => Request::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest { name: user, role }),
            16 => Request::AuthUserGet(pb::AuthUserGetRequest { name: user }),
            17 => Request::AuthUserList(pb::AuthUserListRequest {}),
            18 => Request::AuthRoleList(pb::AuthRoleListRequest {}),
            19 => Request::AuthRoleGet(pb::AuthRoleGetRequest { role }),
            20..24 => Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: role }),
            24 => Request::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }),
            // Fewer grants than revocations: users who may do everything test nothing.
            25..29 => self.draw_grant(role),
            29..35 => {
                let (key, range_end) = self.draw_permission_range();
                Request::AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                    role,
                    key,
                    range_end,
                })
            }
            35 => Request::AuthEnable(pb::AuthEnableRequest {}),
            36 => Request::AuthDisable(pb::AuthDisableRequest {}),
            _ => Request::AuthStatus(pb::AuthStatusRequest {}),
        }
    }

    fn draw_permission_range(&mut self) -> (bytes::Bytes, bytes::Bytes) {
        let (key, end) = self
            .random
            .pick(&PERMISSION_RANGES)
            .unwrap_or(PERMISSION_RANGES[0]);
        (key.into(), end.into())
    }

    /// Draws a request that grants a random permission to the role `name`.
    fn draw_grant(&mut self, name: String) -> Request {
        let (key, range_end) = self.draw_permission_range();
        let perm_type = i32::try_from(self.random.below(3)).unwrap_or(0);
        let perm = Permission {
            perm_type,
            key,
            range_end,
        };
        Request::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name,
            perm: (!self.random.one_in(20)).then_some(perm),
        })
    }
}

/// Returns true if the caller has administrator rights. The service layer hashes passwords only for such callers.
fn may_manage(auth: &quorate_auth::AuthReader, identity: &Identity) -> bool {
    let accesses = [quorate_auth::Access::Admin];
    auth.authorize_accesses(identity, &accesses, |_| Vec::new())
        .is_ok()
}
