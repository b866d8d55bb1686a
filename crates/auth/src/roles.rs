//! Methods of the store that read and change roles.
use bytes::Bytes;
use quorate_backend::{ApplyTxn, Table};
use quorate_proto::authpb::{Permission, permission};
use quorate_proto::etcdserverpb as pb;

use crate::range_perm_cache::Role;
use crate::state::ROOT;
use crate::{AuthStore, Error, KeyRange, go_sort, record};

impl AuthStore {
    /// Adds a role without permissions.
    ///
    /// # Errors
    /// [`Error::RoleEmpty`], [`Error::RoleAlreadyExist`].
    pub fn role_add(
        &mut self,
        txn: &mut ApplyTxn,
        request: &pb::AuthRoleAddRequest,
    ) -> Result<(), Error> {
        if request.name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.state.roles.contains_key(&request.name) {
            return Err(Error::RoleAlreadyExist);
        }
        self.put_role(txn, &request.name, Vec::new());
        self.advance_revision(txn);
        Ok(())
    }

    /// Deletes a role and revokes it from all users. Increments the auth revision once.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMgmt`] for root while authentication is on, [`Error::RoleNotFound`].
    pub fn role_delete(
        &mut self,
        txn: &mut ApplyTxn,
        request: &pb::AuthRoleDeleteRequest,
    ) -> Result<(), Error> {
        if self.state.enabled && request.role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.role(&request.role)?;
        txn.delete(Table::AuthRoles, request.role.as_bytes());
        self.state.set_role(&request.role, None);
        for name in self.holders.remove_role(&request.role) {
            let mut user = self.user(&name)?.clone();
            user.roles.remove(&request.role);
            self.put_user(txn, &name, user);
        }
        self.advance_revision(txn);
        Ok(())
    }

    /// Returns the stored permissions of a role. For the role root, returns one permission to read and write all keys.
    ///
    /// # Errors
    /// [`Error::RoleNotFound`].
    pub fn role_get(&self, name: &str) -> Result<Vec<Permission>, Error> {
        let permissions = self.role(name)?;
        if name == ROOT {
            return Ok(vec![Permission {
                perm_type: permission::Type::Readwrite as i32,
                key: Bytes::new(),
                range_end: Bytes::from_static(&[0]),
            }]);
        }
        Ok(permissions.to_vec())
    }

    /// Returns the names of all roles in ascending order.
    pub fn role_list(&self) -> Vec<String> {
        self.state.roles.keys().cloned().collect()
    }

    /// Grants a permission to a role.
    ///
    /// If the first permission of the role with the same key also has the same `range_end`, its type is replaced. Otherwise the
    /// permission is added. So a role with several ranges that start at one key may get two permissions for the same range. etcd
    /// does the same, and all members must have the same roles.
    ///
    /// # Errors
    /// [`Error::PermissionNotGiven`]; [`Error::InvalidAuthMgmt`] if the range is invalid; [`Error::RoleNotFound`].
    pub fn role_grant_permission(
        &mut self,
        txn: &mut ApplyTxn,
        request: &pb::AuthRoleGrantPermissionRequest,
    ) -> Result<(), Error> {
        let granted = request.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
        let range = KeyRange {
            key: &granted.key,
            range_end: &granted.range_end,
        };
        if !range.is_grantable() {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut permissions = self.role(&request.name)?.to_vec();
        let at = permissions.partition_point(|p| p.key < granted.key);
        match permissions.get_mut(at) {
            Some(first) if first.key == granted.key && first.range_end == granted.range_end => {
                first.perm_type = granted.perm_type;
            }
            _ => go_sort::insert_permission(&mut permissions, copy_permission(granted)),
        }
        self.put_role(txn, &request.name, permissions);
        self.advance_revision(txn);
        Ok(())
    }

    /// Revokes all permissions of a role with exactly this key and `range_end`.
    ///
    /// # Errors
    /// [`Error::RoleNotFound`], [`Error::PermissionNotGranted`].
    pub fn role_revoke_permission(
        &mut self,
        txn: &mut ApplyTxn,
        request: &pb::AuthRoleRevokePermissionRequest,
    ) -> Result<(), Error> {
        let mut permissions = self.role(&request.role)?.to_vec();
        let before = permissions.len();
        permissions.retain(|p| p.key != request.key || p.range_end != request.range_end);
        if permissions.len() == before {
            return Err(Error::PermissionNotGranted);
        }
        self.put_role(txn, &request.role, permissions);
        self.advance_revision(txn);
        Ok(())
    }

    fn role(&self, name: &str) -> Result<&[Permission], Error> {
        self.state
            .roles
            .get(name)
            .map(|role| role.permissions())
            .ok_or(Error::RoleNotFound)
    }

    /// Writes a role to the transaction and to memory. If a user has the role, invalidates the cached permissions of all users.
    fn put_role(&mut self, txn: &mut ApplyTxn, name: &str, permissions: Vec<Permission>) {
        let value = record::encode_role(name, &permissions);
        txn.put(Table::AuthRoles, name.as_bytes(), value);
        self.state.set_role(name, Some(Role::new(permissions)));
        if self.holders.has_any(name) {
            self.state.count_permission_change();
        }
    }
}

/// Copies a permission, so that it does not keep the request's buffer in memory.
fn copy_permission(permission: &Permission) -> Permission {
    Permission {
        perm_type: permission.perm_type,
        key: Bytes::copy_from_slice(&permission.key),
        range_end: Bytes::copy_from_slice(&permission.range_end),
    }
}
