//! Reverse index of role grants: the users of each role.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::state::User;

/// Index from each role to the users who have it.
#[derive(Debug, Default)]
pub(crate) struct UsersByRole {
    /// **Invariant:** every role in the map has at least one user.
    by_role: BTreeMap<String, BTreeSet<String>>,
}

impl UsersByRole {
    pub(crate) fn new(users: &BTreeMap<String, Arc<User>>) -> Self {
        let mut holders = Self::default();
        for (name, user) in users {
            for role in user.roles.iter() {
                holders.insert(role, name);
            }
        }
        holders
    }

    /// Returns true if any user has the role.
    pub(crate) fn has_any(&self, role: &str) -> bool {
        self.by_role.contains_key(role)
    }

    pub(crate) fn insert(&mut self, role: &str, user: &str) {
        let users = self.by_role.entry(role.to_owned()).or_default();
        users.insert(user.to_owned());
    }

    pub(crate) fn remove(&mut self, role: &str, user: &str) {
        if let Some(users) = self.by_role.get_mut(role) {
            users.remove(user);
            if users.is_empty() {
                self.by_role.remove(role);
            }
        }
    }

    /// Removes a role from the index, and returns the users who had it.
    pub(crate) fn remove_role(&mut self, role: &str) -> BTreeSet<String> {
        self.by_role.remove(role).unwrap_or_default()
    }
}
