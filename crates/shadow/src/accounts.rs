//! Users and roles. A watch does not show them, and only a snapshot has the hashes of their passwords.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Backend, Table};
use quorate_core::Request;
use quorate_proto::authpb::{Permission, Role, User};
use quorate_proto::etcdserverpb as pb;
use quorate_snap::ImageReader;
use serde::{Deserialize, Serialize};

pub use self::listing::Listing;
use crate::Error;

mod listing;

const ROOT: &str = "root";
const TABLES: [Table; 3] = [Table::Auth, Table::AuthRoles, Table::AuthUsers];

/// All that the status of authentication tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthState {
    /// The auth revision, which begins at 1.
    pub revision: u64,
    /// True if authentication is on.
    pub is_enabled: bool,
}

/// Users and roles of a store, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Accounts {
    /// Its state.
    pub state: AuthState,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Accounts {
    /// Reads those of a snapshot.
    ///
    /// # Errors
    /// It is damaged.
    pub fn of_image(image: &ImageReader) -> Result<Self, Error> {
        let mut accounts = Self::default();
        for table in TABLES {
            for row in image.rows(table.name().as_bytes()) {
                let (key, value) = row?;
                accounts.add(table, key, value)?;
            }
        }
        accounts.state.revision = accounts.state.revision.max(1);
        Ok(accounts)
    }

    /// Reads those of a database.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn of_backend(backend: &Backend) -> Result<Self, Error> {
        let mut accounts = Self::default();
        let txn = backend.read()?;
        for table in TABLES {
            for (key, value) in txn.scan(table, Bound::Unbounded, usize::MAX)? {
                accounts.add(table, key, value)?;
            }
        }
        Ok(accounts)
    }

    /// Source: etcd v3.7.1 `server/storage/schema/{auth,auth_users,auth_roles}.go`.
    fn add(&mut self, table: Table, key: Bytes, value: Bytes) -> Result<(), Error> {
        let name = String::from_utf8_lossy(&key).into_owned();
        match (table, &key[..]) {
            (Table::AuthUsers, _) => drop(self.users.insert(name, User::decode(&*value)?)),
            (Table::AuthRoles, _) => drop(
                self.roles
                    .insert(name, Role::decode(&*value)?.key_permission),
            ),
            (_, b"authEnabled") => self.state.is_enabled = value == [1][..],
            (_, b"authRevision") => {
                self.state.revision = value[..].try_into().map_or(0, u64::from_be_bytes)
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the requests after which these accounts are those of `source`. They grant nothing before they have revoked all.
    pub(crate) fn changes_to(mut self, source: &Self) -> Vec<Request> {
        let is_kept = |name: &String, user: &User| {
            source
                .users
                .get(name)
                .is_some_and(|new| has_no_password(new) == has_no_password(user))
        };
        let users = Vec::from_iter(
            self.users
                .extract_if(.., |name, user| !is_kept(name, user))
                .map(|(name, _)| name),
        );
        let roles = Vec::from_iter(
            self.roles
                .extract_if(.., |name, _| !source.roles.contains_key(name))
                .map(|(name, _)| name),
        );
        // No store lets root go while authentication is on.
        let stays_enabled =
            source.state.is_enabled && users.iter().chain(&roles).all(|name| name != ROOT);
        let mut requests = Vec::new();
        if self.state.is_enabled && !stays_enabled {
            requests.push(Request::AuthDisable(pb::AuthDisableRequest {}));
        }
        for user in self.users.values_mut() {
            user.roles.retain(|role| !roles.contains(role));
        }
        requests.extend(
            users
                .into_iter()
                .map(|name| Request::AuthUserDelete(pb::AuthUserDeleteRequest { name })),
        );
        requests.extend(
            roles
                .into_iter()
                .map(|role| Request::AuthRoleDelete(pb::AuthRoleDeleteRequest { role })),
        );
        let mut changes = Changes::default();
        for (name, new) in &source.roles {
            changes.add_role(name, self.roles.get(name), new);
        }
        for (name, new) in &source.users {
            changes.add_user(name, self.users.get(name), new);
        }
        requests.extend(changes.first.into_iter().chain(changes.grants));
        if source.state.is_enabled && !(self.state.is_enabled && stays_enabled) {
            requests.push(Request::AuthEnable(pb::AuthEnableRequest {}));
        }
        requests
    }
}

#[derive(Default)]
struct Changes {
    /// Requests that give nobody a permission.
    first: Vec<Request>,
    grants: Vec<Request>,
}

impl Changes {
    fn add_role(&mut self, name: &str, old: Option<&Vec<Permission>>, new: &[Permission]) {
        if old.is_none() {
            self.first
                .push(Request::AuthRoleAdd(pb::AuthRoleAddRequest {
                    name: name.to_owned(),
                }));
        }
        let old = old.map_or(&[][..], Vec::as_slice);
        let set = |all: &[Permission]| {
            BTreeSet::from_iter(
                all.iter()
                    .map(|p| (p.key.clone(), p.range_end.clone(), p.perm_type)),
            )
        };
        let mut old = set(old);
        let new = set(new);
        let revoked = BTreeSet::from_iter(
            old.difference(&new)
                .map(|(key, end, _)| (key.clone(), end.clone())),
        );
        // A revocation takes all permissions for its range.
        old.retain(|(key, end, _)| !revoked.contains(&(key.clone(), end.clone())));
        self.first
            .extend(revoked.into_iter().map(|(key, range_end)| {
                Request::AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                    role: name.to_owned(),
                    key,
                    range_end,
                })
            }));
        self.grants.extend(
            new.difference(&old)
                .cloned()
                .map(|(key, range_end, perm_type)| {
                    let perm = Some(Permission {
                        perm_type,
                        key,
                        range_end,
                    });
                    Request::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
                        name: name.to_owned(),
                        perm,
                    })
                }),
        );
    }

    fn add_user(&mut self, name: &str, old: Option<&User>, new: &User) {
        let hashed_password = STANDARD.encode(&new.password);
        match old {
            None => self
                .first
                .push(Request::AuthUserAdd(pb::AuthUserAddRequest {
                    name: name.to_owned(),
                    options: new.options,
                    hashed_password,
                    ..Default::default()
                })),
            Some(old) if old.password != new.password => {
                self.first.push(Request::AuthUserChangePassword(
                    pb::AuthUserChangePasswordRequest {
                        name: name.to_owned(),
                        hashed_password,
                        ..Default::default()
                    },
                ));
            }
            Some(_) => {}
        }
        let old = BTreeSet::from_iter(old.iter().flat_map(|user| &user.roles));
        let new = BTreeSet::from_iter(&new.roles);
        self.first.extend(old.difference(&new).map(|role| {
            Request::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest {
                name: name.to_owned(),
                role: (*role).clone(),
            })
        }));
        self.grants.extend(new.difference(&old).map(|role| {
            Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
                user: name.to_owned(),
                role: (*role).clone(),
            })
        }));
    }
}

fn has_no_password(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

#[cfg(test)]
mod tests;
