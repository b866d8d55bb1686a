//! Users, roles, permissions and tokens.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;

use super::{AuthReply, KeyRange, Refusal};

mod manage;
mod range_tree;

use range_tree::covers;

/// Name of the user and of the role that may do everything.
const ROOT: &str = "root";

/// Kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessKind {
    /// Read access.
    Read,
    /// Write access.
    Write,
}

/// Caller of a request. `revision` is the auth revision at which the name was determined; 0 means no user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Name of the user.
    pub name: String,
    /// Auth revision.
    pub revision: u64,
}

/// User with its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct User {
    roles: BTreeSet<String>,
    /// Hash of the password. `None` if the user cannot log in.
    password_hash: Option<String>,
}

/// Users, roles, permissions and tokens.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, User>,
    /// Permissions by role, in stored order.
    roles: BTreeMap<String, Vec<Permission>>,
    /// Users by token.
    tokens: BTreeMap<String, String>,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            tokens: BTreeMap::new(),
        }
    }
}

impl Auth {
    /// Returns true if authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the auth revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the names of all users.
    pub fn users(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// Returns the names of all roles.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns the user of a token that is still valid.
    pub fn user_of(&self, token: &str) -> Option<&str> {
        self.tokens.get(token).map(String::as_str)
    }

    /// Returns the roles of a user, sorted.
    pub fn roles_of(&self, user: &str) -> Option<Vec<String>> {
        let user = self.users.get(user)?;
        Some(user.roles.iter().cloned().collect())
    }

    /// Returns the permissions of a role, as clients see them.
    pub fn permissions_of(&self, role: &str) -> Option<Vec<Permission>> {
        let permissions = self.roles.get(role)?;
        if role != ROOT {
            return Some(permissions.clone());
        }
        Some(vec![Permission {
            perm_type: 2,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }])
    }

    /// Returns the hash of a user's password, if there is one.
    pub fn password_hash_of(&self, user: &str) -> Option<&str> {
        self.users.get(user)?.password_hash.as_deref()
    }

    /// Checks that a caller may read or write a key range.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn may(&self, caller: &Caller, kind: AccessKind, range: &KeyRange) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        if caller.revision == 0 {
            return Err(Refusal::UserEmpty);
        }
        if caller.revision < self.revision {
            return Err(Refusal::AuthOldRevision);
        }
        let user = self
            .users
            .get(&caller.name)
            .ok_or(Refusal::PermissionDenied)?;
        if user.roles.contains(ROOT) || covers(&self.permitted_ranges(user, kind), range) {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }

    /// Checks that a caller is an administrator.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn is_admin(&self, caller: &Caller) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        if caller.name.is_empty() {
            return Err(Refusal::UserEmpty);
        }
        let user = self.users.get(&caller.name).ok_or(Refusal::UserNotFound)?;
        if user.roles.contains(ROOT) {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }

    /// Checks that a caller is authenticated.
    ///
    /// # Errors
    /// The caller is no user.
    pub fn is_authenticated(&self, caller: &Caller) -> Result<(), Refusal> {
        if self.enabled && caller.revision == 0 {
            return Err(Refusal::UserEmpty);
        }
        Ok(())
    }

    /// Checks that a caller may access all keys of a lease.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn may_all(
        &self,
        caller: &Caller,
        kind: AccessKind,
        keys: &[Bytes],
    ) -> Result<(), Refusal> {
        if self.is_admin(caller).is_ok() {
            return Ok(());
        }
        keys.iter()
            .try_for_each(|key| self.may(caller, kind, &KeyRange::single(key)))
    }

    /// Checks the permissions for a put. `keys_of` returns the keys that are attached to a lease.
    pub(super) fn may_put(
        &self,
        caller: &Caller,
        request: &pb::PutRequest,
        keys_of: &dyn Fn(i64) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        let key = KeyRange::single(&request.key);
        self.may(caller, AccessKind::Write, &key)?;
        self.may_all(caller, AccessKind::Write, &keys_of(request.lease))?;
        if request.prev_kv {
            self.may(caller, AccessKind::Read, &key)?;
        }
        Ok(())
    }

    /// Checks the permissions for a deletion.
    pub(super) fn may_delete(
        &self,
        caller: &Caller,
        request: &pb::DeleteRangeRequest,
    ) -> Result<(), Refusal> {
        let range = KeyRange::new(&request.key, &request.range_end);
        self.may(caller, AccessKind::Write, &range)?;
        if request.prev_kv {
            self.may(caller, AccessKind::Read, &range)?;
        }
        Ok(())
    }

    /// Checks the permissions for a transaction: for all compares and for both branches. `keys_of` returns the keys
    /// that are attached to a lease.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn may_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
        keys_of: &dyn Fn(i64) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        for compare in &request.compare {
            let range = KeyRange::new(&compare.key, &compare.range_end);
            self.may(caller, AccessKind::Read, &range)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Request::RequestRange(r)) => {
                    self.may(
                        caller,
                        AccessKind::Read,
                        &KeyRange::new(&r.key, &r.range_end),
                    )?;
                }
                Some(Request::RequestPut(r)) => self.may_put(caller, r, keys_of)?,
                Some(Request::RequestDeleteRange(r)) => self.may_delete(caller, r)?,
                Some(Request::RequestTxn(r)) => self.may_txn(caller, r, keys_of)?,
                None => {}
            }
        }
        Ok(())
    }

    fn permitted_ranges(&self, user: &User, kind: AccessKind) -> Vec<KeyRange> {
        /// Values of `Type` in `authpb.Permission`. Each constant names the only access that the type allows.
        const READ: i32 = 0;
        const WRITE: i32 = 1;
        user.roles
            .iter()
            .filter_map(|role| self.roles.get(role))
            .flatten()
            .filter(|p| match kind {
                AccessKind::Read => p.perm_type != WRITE,
                AccessKind::Write => p.perm_type != READ,
            })
            .map(|p| KeyRange::new(&p.key, &p.range_end))
            .collect()
    }
}

#[cfg(test)]
mod tests;
