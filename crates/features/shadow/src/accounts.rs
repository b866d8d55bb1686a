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
        // An auth revision begins at 1, even if the snapshot has no row for it.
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

    /// Adds a row of one of the auth tables. Source: etcd v3.7.1 `server/storage/schema/{auth,auth_users,auth_roles}.go`.
    fn add(&mut self, table: Table, key: Bytes, value: Bytes) -> Result<(), Error> {
        let name = String::from_utf8_lossy(&key).into_owned();
        match (table, &key[..]) {
            (Table::AuthUsers, _) => {
                self.users.insert(name, User::decode(&*value)?);
            }
            (Table::AuthRoles, _) => {
                let role = Role::decode(&*value)?;
                self.roles.insert(name, role.key_permission);
            }
            (_, b"authEnabled") => self.state.is_enabled = value[..] == [1],
            (_, b"authRevision") => {
                let big_endian = <[u8; 8]>::try_from(&value[..]).unwrap_or_default();
                self.state.revision = u64::from_be_bytes(big_endian);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the requests that turn these accounts into those of `source`. All revocations come before the first
    /// grant, so that old and new permissions are never combined.
    pub(crate) fn changes_to(mut self, source: &Self) -> Vec<Request> {
        // No request changes the option `no_password`, so such a user is deleted and added again.
        let must_delete = |name: &String, user: &mut User| match source.users.get(name) {
            Some(source_user) => has_no_password(source_user) != has_no_password(user),
            None => true,
        };
        let deleted_users = self.users.extract_if(.., must_delete);
        let deleted_users = Vec::from_iter(deleted_users.map(|(name, _)| name));
        let deleted_roles = self
            .roles
            .extract_if(.., |name, _| !source.roles.contains_key(name));
        let deleted_roles = Vec::from_iter(deleted_roles.map(|(name, _)| name));
        // Deleting a role also revokes it from its users.
        for user in self.users.values_mut() {
            user.roles.retain(|role| !deleted_roles.contains(role));
        }

        // The root user and role can be deleted only while authentication is off.
        let deletes_root = deleted_users
            .iter()
            .chain(&deleted_roles)
            .any(|name| name == ROOT);
        let stays_enabled = self.state.is_enabled && source.state.is_enabled && !deletes_root;
        let mut requests = Vec::new();
        if self.state.is_enabled && !stays_enabled {
            requests.push(Request::AuthDisable(pb::AuthDisableRequest {}));
        }
        for name in deleted_users {
            requests.push(Request::AuthUserDelete(pb::AuthUserDeleteRequest { name }));
        }
        for role in deleted_roles {
            requests.push(Request::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }));
        }
        let mut changes = Changes::default();
        for (name, new) in &source.roles {
            changes.add_role(name, self.roles.get(name), new);
        }
        for (name, new) in &source.users {
            changes.add_user(name, self.users.get(name), new);
        }
        requests.extend(changes.first.into_iter().chain(changes.grants));
        if source.state.is_enabled && !stays_enabled {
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
    /// Adds the requests that change the permissions of a role from `old` to `new`. `old` is `None` if the role must be created.
    fn add_role(&mut self, name: &str, old: Option<&Vec<Permission>>, new: &[Permission]) {
        if old.is_none() {
            let add = pb::AuthRoleAddRequest {
                name: name.to_owned(),
            };
            self.first.push(Request::AuthRoleAdd(add));
        }
        let mut old = old.map(|old| permission_set(old)).unwrap_or_default();
        let new = permission_set(new);
        let mut revoked_ranges = BTreeSet::new();
        for (key, range_end, _) in old.difference(&new) {
            revoked_ranges.insert((key.clone(), range_end.clone()));
        }
        // A revocation removes all permissions for its range, so those that stay must be granted again.
        old.retain(|(key, range_end, _)| {
            !revoked_ranges.contains(&(key.clone(), range_end.clone()))
        });
        for (key, range_end) in revoked_ranges {
            let revoke = pb::AuthRoleRevokePermissionRequest {
                role: name.to_owned(),
                key,
                range_end,
            };
            self.first.push(Request::AuthRoleRevokePermission(revoke));
        }
        for (key, range_end, perm_type) in new.difference(&old).cloned() {
            let grant = pb::AuthRoleGrantPermissionRequest {
                name: name.to_owned(),
                perm: Some(Permission {
                    perm_type,
                    key,
                    range_end,
                }),
            };
            self.grants.push(Request::AuthRoleGrantPermission(grant));
        }
    }

    /// Adds the requests that change the password and the roles of a user from `old` to `new`. `old` is `None` if the user must be
    /// created.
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
        let old_roles = BTreeSet::from_iter(old.iter().flat_map(|user| &user.roles));
        let new_roles = BTreeSet::from_iter(&new.roles);
        for &role in old_roles.difference(&new_roles) {
            let revoke = pb::AuthUserRevokeRoleRequest {
                name: name.to_owned(),
                role: role.clone(),
            };
            self.first.push(Request::AuthUserRevokeRole(revoke));
        }
        for &role in new_roles.difference(&old_roles) {
            let grant = pb::AuthUserGrantRoleRequest {
                user: name.to_owned(),
                role: role.clone(),
            };
            self.grants.push(Request::AuthUserGrantRole(grant));
        }
    }
}

/// Returns the permissions as an ordered set of key, range end and type.
fn permission_set(permissions: &[Permission]) -> BTreeSet<(Bytes, Bytes, i32)> {
    let as_tuple = |perm: &Permission| (perm.key.clone(), perm.range_end.clone(), perm.perm_type);
    permissions.iter().map(as_tuple).collect()
}

fn has_no_password(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

#[cfg(test)]
mod tests;
