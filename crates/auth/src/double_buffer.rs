//! Two versions of the auth state, so that a change need not copy all users and roles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use crate::range_perm_cache::Role;
use crate::state::{State, User};

/// The auth state that receives changes, and the version before it.
///
/// Readers keep the published version, so the first change after a publish needs another one. It reuses the previous version if
/// no reader holds that any more, and copies only the users and roles that have changed since. Otherwise it clones the state.
#[derive(Debug)]
pub(crate) struct DoubleBuffer {
    state: Arc<State>,
    /// The version before `state`.
    previous: Option<Arc<State>>,
    /// Differences between `previous` and `state`.
    changed: Changed,
}

/// Names of changed users and roles.
#[derive(Debug, Default)]
struct Changed {
    users: BTreeSet<String>,
    roles: BTreeSet<String>,
}

impl DoubleBuffer {
    pub(crate) fn new(state: Arc<State>) -> Self {
        Self {
            state,
            previous: None,
            changed: Changed::default(),
        }
    }

    /// Returns the version to publish.
    pub(crate) fn state(&self) -> &Arc<State> {
        &self.state
    }

    pub(crate) fn set_enabled(&mut self, enabled: bool) {
        self.state_mut().enabled = enabled;
    }

    /// Increments the auth revision and returns it.
    pub(crate) fn advance_revision(&mut self) -> u64 {
        let state = self.state_mut();
        state.revision += 1;
        state.revision
    }

    /// Adds or replaces the user with this name, or removes it if `user` is `None`.
    pub(crate) fn set_user(&mut self, name: &str, user: Option<User>) {
        let state = self.state_mut();
        set(&mut state.users, name, user.map(Arc::new));
        self.changed.users.insert(name.to_owned());
    }

    /// Adds or replaces the role with this name, or removes it if `role` is `None`.
    pub(crate) fn set_role(&mut self, name: &str, role: Option<Role>) {
        let state = self.state_mut();
        set(&mut state.roles, name, role.map(Arc::new));
        self.changed.roles.insert(name.to_owned());
    }

    /// Increments [`State::permission_changes`]. Must be called after a change to a role that users have. A role that is revoked
    /// from its users needs no call, since the users themselves change.
    pub(crate) fn count_permission_change(&mut self) {
        self.state_mut().permission_changes += 1;
    }

    /// Returns the state for a change. If readers share it, first switches to a copy that they do not see.
    fn state_mut(&mut self) -> &mut State {
        if Arc::get_mut(&mut self.state).is_none() {
            let next = self.next_version();
            self.previous = Some(std::mem::replace(&mut self.state, next));
            self.changed = Changed::default();
        }
        Arc::make_mut(&mut self.state)
    }

    /// Returns a copy of the current state that no reader holds. If the previous version is free, it is reused, and
    /// only the users and roles that have changed since are updated in it.
    fn next_version(&mut self) -> Arc<State> {
        let previous = self.previous.take();
        // A slow reader may still hold the previous version.
        let Some(mut next) = previous.and_then(Arc::into_inner) else {
            return Arc::new(State::clone(&self.state));
        };
        for name in &self.changed.users {
            set(&mut next.users, name, self.state.users.get(name).cloned());
        }
        for name in &self.changed.roles {
            set(&mut next.roles, name, self.state.roles.get(name).cloned());
        }
        Arc::new(State {
            users: next.users,
            roles: next.roles,
            ..*self.state
        })
    }
}

/// Sets a value, or removes it if the new one is `None`.
fn set<T>(all: &mut BTreeMap<String, Arc<T>>, name: &str, value: Option<Arc<T>>) {
    match value {
        Some(value) => all.insert(name.to_owned(), value),
        None => all.remove(name),
    };
}

impl Deref for DoubleBuffer {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the addresses of the names of all roles, which differ in a copy.
    fn role_name_addresses(state: &State) -> Vec<*const u8> {
        state.roles.keys().map(|name| name.as_ptr()).collect()
    }

    #[test]
    fn buffers_alternate_without_copying() {
        let mut buffer = DoubleBuffer::new(Arc::default());
        for n in 0..100 {
            buffer.set_role(&format!("role {n:02}"), Some(Role::default()));
        }
        let mut published = Arc::clone(buffer.state());
        buffer.set_user("u", None);
        let addresses = [
            role_name_addresses(&published),
            role_name_addresses(&buffer),
        ];
        for n in 0..10 {
            assert_eq!(role_name_addresses(&buffer), addresses[1 - n % 2]);
            published = Arc::clone(buffer.state());
            // The next version must contain the replaced role.
            buffer.set_role("role 50", Some(Role::default()));
            buffer.count_permission_change();
            assert_ne!(published.permission_changes, buffer.permission_changes);
        }
    }

    #[test]
    fn next_version_contains_all_earlier_changes() {
        let mut buffer = DoubleBuffer::new(Arc::default());
        for n in 0..10_u64 {
            let _published = Arc::clone(buffer.state());
            buffer.set_role(&format!("r{n}"), Some(Role::default()));
            buffer.set_role(&format!("r{}", n.wrapping_sub(3)), None);
            assert_eq!(buffer.advance_revision(), n + 1);
        }
        let names: Vec<&str> = buffer.roles.keys().map(String::as_str).collect();
        assert_eq!(names, ["r7", "r8", "r9"]);
    }

    #[test]
    fn version_held_by_reader_does_not_change() {
        let mut buffer = DoubleBuffer::new(Arc::default());
        let mut kept = Vec::new();
        for n in 0..4 {
            kept.push(Arc::clone(buffer.state()));
            buffer.set_role(&format!("r{n}"), Some(Role::default()));
        }
        let lens: Vec<usize> = kept.iter().map(|state| state.roles.len()).collect();
        assert_eq!((lens, buffer.roles.len()), (vec![0, 1, 2, 3], 4));
    }
}
