//! Users and roles as the auth calls list them, without passwords.
//!
//! Each change raises the auth revision by one. If the visible differences need all of its rise, no password has changed.
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Request;
use quorate_proto::authpb::{Permission, User};

use super::{Accounts, AuthState, ROOT};

/// The responses of the source's list and get calls.
#[derive(Debug, Default)]
pub struct Listing {
    /// The state before the first call.
    pub state: AuthState,
    /// True if it was the same after the last one.
    pub is_consistent: bool,
    /// The roles of each user.
    pub users: BTreeMap<String, Vec<String>>,
    /// The permissions of each role.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

impl Accounts {
    /// Returns what the calls would list.
    #[must_use]
    pub fn into_listing(self) -> Listing {
        let users = self
            .users
            .into_iter()
            .map(|(name, user)| (name, user.roles));
        Listing {
            state: self.state,
            is_consistent: true,
            users: users.collect(),
            roles: self.roles,
        }
    }

    /// Returns the listed accounts with the passwords of these earlier ones, and true if those are proven to be current. New users
    /// are left out. Without that proof, so are new grants, which an old password must not get.
    pub(crate) fn updated(self, listing: Listing, has_passwords: bool) -> (Self, bool) {
        let Listing {
            state,
            is_consistent,
            users,
            mut roles,
        } = listing;
        // The get call does not show the stored permissions of this role, which have no effect.
        if let Some(permissions) = roles.get_mut(ROOT) {
            *permissions = self.roles.get(ROOT).cloned().unwrap_or_default();
        }
        let has_all_users = users.keys().all(|name| self.users.contains_key(name));
        let users = BTreeMap::from_iter(users.into_iter().filter_map(|(name, mut granted)| {
            granted.retain(|role| role == ROOT || roles.contains_key(role));
            let user = User {
                roles: granted,
                ..self.users.get(&name)?.clone()
            };
            Some((name, user))
        }));
        let mut updated = Self {
            state,
            users,
            roles,
        };
        let explained = self
            .state
            .revision
            .saturating_add(least_changes(&self.clone().changes_to(&updated)));
        let is_complete =
            has_passwords && is_consistent && has_all_users && explained == state.revision;
        if !is_complete {
            updated.keep_grants_of(&self);
        }
        (updated, is_complete)
    }

    /// Removes all rights that the users have gained since `earlier`, which has each of them.
    fn keep_grants_of(&mut self, earlier: &Self) {
        for (name, user) in &mut self.users {
            user.roles
                .retain(|role| earlier.users[name].roles.contains(role));
        }
        for (name, permissions) in &mut self.roles {
            permissions.retain(|one| earlier.roles.get(name).is_none_or(|old| old.contains(one)));
        }
        let has_root = self
            .users
            .get(ROOT)
            .is_some_and(|user| user.roles.iter().any(|role| role == ROOT));
        self.state.is_enabled &= earlier.state.is_enabled || has_root;
    }
}

/// Returns a lower bound for the number of changes that have the effect of some requests.
fn least_changes(requests: &[Request]) -> u64 {
    let granted = BTreeSet::from_iter(requests.iter().filter_map(|request| {
        match request {
            Request::AuthRoleGrantPermission(grant) => grant
                .perm
                .as_ref()
                .map(|perm| (&grant.name, &perm.key, &perm.range_end)),
            _ => None,
        }
    }));
    let mut count = granted.len() as u64;
    let mut users = BTreeSet::new();
    let mut roles = BTreeMap::<_, u64>::new();
    for request in requests {
        match request {
            Request::AuthEnable(_) | Request::AuthRoleGrantPermission(_) => {}
            // One grant changes the type of a permission.
            Request::AuthRoleRevokePermission(r)
                if granted.contains(&(&r.role, &r.key, &r.range_end)) => {}
            Request::AuthRoleRevokePermission(r) => *roles.entry(&r.role).or_default() += 1,
            // A user who has lost two roles may have been deleted and added with another password.
            Request::AuthUserRevokeRole(r) => {
                *roles.entry(&r.role).or_default() += u64::from(users.insert(&r.name))
            }
            _ => count += 1,
        }
    }
    // Two changes delete a role and add it again, which revokes any number of grants.
    count + roles.values().map(|revoked| *revoked.min(&2)).sum::<u64>()
}
