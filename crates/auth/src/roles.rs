//! Methods of the store that read and change roles.
use std::slice;

use bytes::Bytes;
use quorate_backend::{ApplyTxn, Table};
use quorate_proto::authpb::{Permission, permission};
use quorate_proto::etcdserverpb as pb;

use crate::permission_list::PermissionList;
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
        self.check_usable()?;
        if request.name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.state.roles.contains_key(&request.name) {
            return Err(Error::RoleAlreadyExist);
        }
        self.put_role(txn, &request.name, PermissionList::default());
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
        self.check_usable()?;
        if self.state.enabled && request.role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        // This only checks that the role exists.
        self.role(&request.role)?;
        txn.delete(Table::AuthRoles, request.role.as_bytes());
        self.state.set_role(&request.role, None);
        // `holders` is the index of users by role.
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
        Ok(permissions.decode(0..permissions.len()).collect())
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
        self.check_usable()?;
        let granted = request.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
        let range = KeyRange {
            key: &granted.key,
            range_end: &granted.range_end,
        };
        if !range.is_grantable() {
            return Err(Error::InvalidAuthMgmt);
        }
        let list = self.role(&request.name)?;
        let same_key = list.positions_of(&granted.key);
        let first = list.decode(same_key.clone()).next();
        let permissions = if first.is_some_and(|first| first.range_end == granted.range_end) {
            list.replace(same_key.start..same_key.start + 1, slice::from_ref(granted))
        } else if list.len() >= go_sort::SHIFTING_MIN {
            // In a long list, Go's sort puts the permission after those with the same key, so the others need no decoding.
            list.replace(same_key.end..same_key.end, slice::from_ref(granted))
        } else {
            let mut permissions = list.decode(0..list.len()).collect();
            go_sort::insert_permission(&mut permissions, granted.clone());
            PermissionList::new(&permissions)
        };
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
        self.check_usable()?;
        let list = self.role(&request.role)?;
        let same_key = list.positions_of(&request.key);
        let mut kept: Vec<Permission> = list.decode(same_key.clone()).collect();
        kept.retain(|permission| permission.range_end != request.range_end);
        if kept.len() == same_key.len() {
            return Err(Error::PermissionNotGranted);
        }
        let permissions = list.replace(same_key, &kept);
        self.put_role(txn, &request.role, permissions);
        self.advance_revision(txn);
        Ok(())
    }

    fn role(&self, name: &str) -> Result<&PermissionList, Error> {
        self.state
            .roles
            .get(name)
            .map(|role| role.list())
            .ok_or(Error::RoleNotFound)
    }

    /// Writes a role to the transaction and to memory. If a user has the role, invalidates the cached permissions of
    /// all users: `count_permission_change` increments the counter against which those caches are checked.
    fn put_role(&mut self, txn: &mut ApplyTxn, name: &str, permissions: PermissionList) {
        let value = record::encode_role(name, &permissions);
        txn.put(Table::AuthRoles, name.as_bytes(), value);
        self.state.set_role(name, Some(Role::from(permissions)));
        if self.holders.has_any(name) {
            self.state.count_permission_change();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost::Message as _;
    use quorate_backend::Backend;
    use quorate_disk::SimDisk;
    use quorate_proto::authpb;

    use super::*;
    use crate::Options;
    use crate::permission_list::DECODED;

    #[test]
    fn change_of_large_role_decodes_few_permissions_and_stores_all() {
        let disk = Arc::new(SimDisk::new(1));
        let backend = Backend::open(disk, "db".as_ref(), Default::default()).unwrap();
        let mut store = AuthStore::restore(&backend, Options::default()).unwrap();
        let mut txn = backend.begin_apply(1, 1);
        let name = || "r".to_owned();
        store
            .role_add(&mut txn, &pb::AuthRoleAddRequest { name: name() })
            .unwrap();
        let mut expected: Vec<Permission> = Vec::new();
        for n in 0..900 {
            let granted = Permission {
                perm_type: n % 7 % 3,
                key: format!("k{}", n * 37 % 200).into(),
                range_end: ["", "x", "y"][usize::try_from(n).unwrap() % 3].into(),
            };
            let is_same = |p: &Permission| p.key == granted.key && p.range_end == granted.range_end;
            let decoded_before = DECODED.get();
            if n % 5 == 0 && expected.iter().any(is_same) {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role: name(),
                    key: granted.key.clone(),
                    range_end: granted.range_end.clone(),
                };
                store.role_revoke_permission(&mut txn, &request).unwrap();
                expected.retain(|p| !is_same(p));
            } else {
                let name = name();
                let perm = Some(granted.clone());
                let request = pb::AuthRoleGrantPermissionRequest { name, perm };
                store.role_grant_permission(&mut txn, &request).unwrap();
                match expected.iter_mut().find(|p| p.key == granted.key) {
                    Some(first) if is_same(first) => *first = granted,
                    _ => go_sort::insert_permission(&mut expected, granted),
                }
            }
            assert!(DECODED.get() - decoded_before < 100);
        }
        assert!(expected.len() > 500);
        assert_eq!(store.role_get("r").unwrap(), expected);
        let role = authpb::Role {
            name: "r".into(),
            key_permission: expected,
        };
        let stored = txn.get(Table::AuthRoles, b"r").unwrap();
        assert_eq!(stored.unwrap(), role.encode_to_vec());
        txn.commit(0);
    }
}
