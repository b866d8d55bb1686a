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

    /// Combines a listing, which has no passwords, with the passwords of these earlier accounts. `has_passwords` is true if those
    /// were all current. Returns the new accounts, and true if their passwords are proven to be current still.
    ///
    /// New users are left out, because their passwords are unknown. Without that proof, so are new grants, because an
    /// outdated password must not gain rights.
    pub(crate) fn updated(self, listing: Listing, has_passwords: bool) -> (Self, bool) {
        let Listing {
            state,
            is_consistent,
            users,
            mut roles,
        } = listing;
        // For the root role, the source lists full access instead of its stored permissions, which have no effect. So
        // the earlier ones are kept.
        if let Some(permissions) = roles.get_mut(ROOT) {
            *permissions = self.roles.get(ROOT).cloned().unwrap_or_default();
        }
        let has_all_users = users.keys().all(|name| self.users.contains_key(name));
        let mut known_users = BTreeMap::new();
        for (name, mut granted) in users {
            let Some(earlier) = self.users.get(&name) else {
                continue;
            };
            granted.retain(|role| role == ROOT || roles.contains_key(role));
            let user = User {
                roles: granted,
                ..earlier.clone()
            };
            known_users.insert(name, user);
        }
        let mut updated = Self {
            state,
            users: known_users,
            roles,
        };
        // If the visible changes explain the whole rise of the auth revision, no password has changed.
        let visible_changes = self.clone().changes_to(&updated);
        let explained_revision = self
            .state
            .revision
            .saturating_add(least_changes(&visible_changes));
        let is_complete =
            has_passwords && is_consistent && has_all_users && explained_revision == state.revision;
        if !is_complete {
            updated.keep_grants_of(&self);
        }
        (updated, is_complete)
    }

    /// Removes all rights that the users have gained since `earlier`, which must contain each of these users.
    fn keep_grants_of(&mut self, earlier: &Self) {
        for (name, user) in &mut self.users {
            user.roles
                .retain(|role| earlier.users[name].roles.contains(role));
        }
        for (name, permissions) in &mut self.roles {
            // A new role keeps its permissions, because no user is granted it.
            if let Some(earlier_permissions) = earlier.roles.get(name) {
                permissions.retain(|permission| earlier_permissions.contains(permission));
            }
        }
        // Authentication cannot be turned on before the root user has the root role.
        let has_root = self
            .users
            .get(ROOT)
            .is_some_and(|user| user.roles.iter().any(|role| role == ROOT));
        if !earlier.state.is_enabled && !has_root {
            self.state.is_enabled = false;
        }
    }
}

/// Returns a lower bound for the number of auth revisions that the source needed to achieve the effect of these requests.
///
/// If the source's auth revision has risen by exactly this number, it has made no other change, such as a new password.
fn least_changes(requests: &[Request]) -> u64 {
    let mut granted_ranges = BTreeSet::new();
    for request in requests {
        if let Request::AuthRoleGrantPermission(grant) = request
            && let Some(perm) = &grant.perm
        {
            granted_ranges.insert((&grant.name, &perm.key, &perm.range_end));
        }
    }
    let mut count = granted_ranges.len() as u64;
    let mut users_with_revocation = BTreeSet::new();
    let mut revocations_by_role = BTreeMap::<_, u64>::new();
    for request in requests {
        match request {
            // Enabling authentication does not raise the revision, and grants are counted above.
            Request::AuthEnable(_) | Request::AuthRoleGrantPermission(_) => {}
            Request::AuthRoleRevokePermission(revoke) => {
                // One grant is enough to change the type of a permission.
                if !granted_ranges.contains(&(&revoke.role, &revoke.key, &revoke.range_end)) {
                    *revocations_by_role.entry(&revoke.role).or_default() += 1;
                }
            }
            Request::AuthUserRevokeRole(revoke) => {
                // Only one counts per user: a user who has lost two roles may have been deleted and added with another password.
                let is_first_of_user = users_with_revocation.insert(&revoke.name);
                if is_first_of_user {
                    *revocations_by_role.entry(&revoke.role).or_default() += 1;
                }
            }
            _ => count += 1,
        }
    }
    // At most two count per role: deleting the role and adding it again revokes any number of grants.
    for revocations in revocations_by_role.into_values() {
        count += revocations.min(2);
    }
    count
}
