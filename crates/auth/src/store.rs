//! The writer of the auth store: restore, publishing to readers, turning authentication on and off, and logins.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{ApplyTxn, Backend, LastChange, Table};
use quorate_proto::LeaseId;

use crate::double_buffer::DoubleBuffer;
use crate::reader::Shared;
use crate::state::{ROOT, State, User};
use crate::users_by_role::UsersByRole;
use crate::{
    Access, AuthReader, Error, Identity, Operation, Stage, TokenProvider, authorize, record,
};

/// The users, roles and permissions of a member. It applies changes in log order.
///
/// Each change is written in the transaction of its log entry, together with the auth revision. Later entries see it at once,
/// and [readers](AuthReader) see it after [`publish`](Self::publish). A rejected request changes nothing.
///
/// A transaction that is dropped after it has changed the store poisons it. All changes, permission checks and logins then return
/// [`Error::Poisoned`], or panic if they cannot return an error.
///
/// Source: etcd v3.7.1 `server/auth/store.go`.
pub struct AuthStore {
    pub(crate) state: DoubleBuffer,
    pub(crate) holders: UsersByRole,
    pub(crate) shared: Arc<Shared>,
    options: Options,
    last_change: LastChange,
}

/// Options of an [`AuthStore`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Bcrypt cost for new passwords. A cost that bcrypt does not support is replaced by 10.
    pub bcrypt_cost: u32,
    /// Kind of the tokens that clients get at a login.
    pub token_provider: TokenProvider,
}

/// Auth revision of a new store.
const REVISION_FIRST: u64 = 1;

impl AuthStore {
    /// Restores the store from a backend. In a new database, also writes the first auth revision.
    ///
    /// The result depends only on the rows, not on whether this member wrote them or received them in a snapshot. Tokens are not
    /// stored, so users must log in again.
    ///
    /// # Errors
    /// If the backend cannot be read or written, or a row is damaged.
    ///
    /// # Durability
    /// The first auth revision is on disk when this function returns.
    pub fn restore(backend: &Backend, options: Options) -> Result<AuthStore, Error> {
        let mut state = State::load(backend)?;
        if state.revision == 0 {
            state.revision = REVISION_FIRST;
            let mut txn = backend.maintenance()?;
            txn.put(
                Table::Auth,
                record::REVISION_KEY,
                record::encode_revision(REVISION_FIRST),
            );
            txn.commit()?;
        }
        let state = Arc::new(state);
        Ok(AuthStore {
            shared: Arc::new(Shared::new(Arc::clone(&state), options)),
            holders: UsersByRole::new(&state.users),
            state: DoubleBuffer::new(state),
            options,
            last_change: LastChange::default(),
        })
    }

    /// Makes an existing reader and all its clones read this store from now on, as after the installation of a
    /// snapshot.
    ///
    /// Tokens stay valid if both stores have the same auth revision. Otherwise this member has missed changes, perhaps to the
    /// users of the tokens, and all simple tokens are removed.
    ///
    /// # Panics
    /// Same as [`publish`](Self::publish).
    #[track_caller]
    pub fn adopt(&mut self, reader: &AuthReader) {
        self.last_change.assert_committed();
        let shared = reader.shared();
        if shared.snapshot().revision != self.state.revision {
            shared.invalidate_all();
        }
        self.shared = Arc::clone(shared);
        self.publish();
    }

    /// Returns a handle for other threads. It sees the published state.
    pub fn reader(&self) -> AuthReader {
        AuthReader::new(Arc::clone(&self.shared))
    }

    /// Makes all changes visible to readers. Call it after the transaction with the changes was committed.
    ///
    /// # Panics
    /// That transaction is still open, or was dropped. Nothing is published then.
    #[track_caller]
    pub fn publish(&mut self) {
        self.last_change.assert_committed();
        self.shared.publish(self.state.state());
    }

    /// Returns true if authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.state.enabled
    }

    /// Returns the auth revision.
    pub fn revision(&self) -> u64 {
        self.state.revision
    }

    /// Returns the options.
    pub fn options(&self) -> Options {
        self.options
    }

    /// Checks that the caller may do the operation. `keys_of_lease` returns the keys attached to a lease, and none if the lease
    /// does not exist.
    ///
    /// # Errors
    /// The first error in the order of etcd's checks: [`Error::UserEmpty`], [`Error::AuthOldRevision`],
    /// [`Error::UserNotFound`], [`Error::PermissionDenied`].
    pub fn authorize(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.check_usable()?;
        authorize::authorize(&self.state, identity, stage, operation, keys_of_lease)
    }

    /// Checks that the caller has the listed accesses.
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    pub fn authorize_accesses(
        &self,
        identity: &Identity,
        accesses: &[Access<'_>],
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.check_usable()?;
        authorize::authorize_accesses(&self.state, identity, accesses, keys_of_lease)
    }

    /// Checks an operation like [`authorize`](Self::authorize), with keys that are borrowed and in any order.
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    pub fn authorize_borrowed<K: IntoIterator<Item: AsRef<[u8]>>>(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> K,
    ) -> Result<(), Error> {
        self.check_usable()?;
        authorize::authorize(&self.state, identity, stage, operation, keys_of_lease)
    }

    /// Turns authentication on. Does nothing if it is on already. The auth revision does not change.
    ///
    /// # Errors
    /// [`Error::RootUserNotExist`], [`Error::RootRoleNotExist`].
    pub fn enable(&mut self, txn: &mut ApplyTxn) -> Result<(), Error> {
        self.check_usable()?;
        if self.state.enabled {
            return Ok(());
        }
        let root = self.state.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
        if !root.is_root() {
            return Err(Error::RootRoleNotExist);
        }
        txn.put(
            Table::Auth,
            record::ENABLED_KEY,
            record::encode_enabled(true),
        );
        // This lets the store notice if `txn` is dropped instead of committed, which poisons it.
        self.last_change.record(txn);
        self.state.set_enabled(true);
        Ok(())
    }

    /// Turns authentication off, increments the auth revision and removes all simple tokens. Does nothing if it is off already.
    ///
    /// # Panics
    /// The store is [poisoned](Error::Poisoned).
    #[track_caller]
    pub fn disable(&mut self, txn: &mut ApplyTxn) {
        self.last_change.assert_not_dropped();
        if !self.state.enabled {
            return;
        }
        txn.put(
            Table::Auth,
            record::ENABLED_KEY,
            record::encode_enabled(false),
        );
        self.state.set_enabled(false);
        self.advance_revision(txn);
        self.shared.invalidate_all();
    }

    /// Creates a token for a user whose password the proposing member has checked, and returns it. `index` is the log index of
    /// the previous entry, and `simple_token` has the letters that the proposing member chose.
    ///
    /// The token is empty if tokens are signed. The proposing member then creates it with [`AuthReader::sign_token`].
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`]; [`Error::AuthFailed`] if the user no longer exists or has no password, if this member uses
    /// simple tokens and `simple_token` is empty, and always if tokens are turned off.
    pub fn authenticate(
        &self,
        name: &str,
        simple_token: &str,
        index: u64,
        now_ms: u64,
    ) -> Result<String, Error> {
        self.check_usable()?;
        if !self.state.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = self.state.users.get(name).ok_or(Error::AuthFailed)?;
        if user.has_no_password() {
            return Err(Error::AuthFailed);
        }
        self.shared.assign_token(simple_token, index, name, now_ms)
    }

    /// Fails with `Poisoned` if a transaction was dropped after it had changed the store.
    pub(crate) fn check_usable(&self) -> Result<(), Error> {
        match self.last_change.is_dropped() {
            true => Err(Error::Poisoned),
            false => Ok(()),
        }
    }

    /// Ends a change: increments the auth revision, which invalidates older identities.
    pub(crate) fn advance_revision(&mut self, txn: &mut ApplyTxn) {
        self.last_change.record(txn);
        let revision = record::encode_revision(self.state.advance_revision());
        txn.put(Table::Auth, record::REVISION_KEY, revision);
    }

    /// Writes a user to the transaction and to memory. Changes neither the auth revision nor the index of users by role.
    pub(crate) fn put_user(&mut self, txn: &mut ApplyTxn, name: &str, user: User) {
        let value = record::encode_user(name, &user);
        txn.put(Table::AuthUsers, name.as_bytes(), value);
        self.state.set_user(name, Some(user));
    }
}

impl fmt::Debug for AuthStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthStore")
            .field("enabled", &self.state.enabled)
            .field("revision", &self.state.revision)
            .field("users", &self.state.users.len())
            .field("roles", &self.state.roles.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use quorate_backend::quorate_disk::SimDisk;
    use quorate_proto::authpb::{Permission, UserAddOptions, permission};
    use quorate_proto::etcdserverpb as pb;

    use super::*;
    use crate::KeyRange;
    use crate::key_range_set::JOINED;
    use crate::range_perm_cache::AccessKind;
    use crate::role_names::NAMES_READ;

    fn add_user(store: &mut AuthStore, txn: &mut ApplyTxn, name: &str) {
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            options: Some(UserAddOptions { no_password: true }),
            ..Default::default()
        };
        store.user_add(txn, &request).unwrap();
    }

    fn grant(store: &mut AuthStore, txn: &mut ApplyTxn, user: &str, role: &str) {
        let request = pb::AuthUserGrantRoleRequest {
            user: user.into(),
            role: role.into(),
        };
        store.user_grant_role(txn, &request).unwrap();
    }

    /// Adds a role that may read the key with the same name.
    fn add_role(store: &mut AuthStore, txn: &mut ApplyTxn, name: &str) {
        let request = pb::AuthRoleAddRequest { name: name.into() };
        store.role_add(txn, &request).unwrap();
        let perm = Permission {
            perm_type: permission::Type::Read as i32,
            key: name.to_owned().into(),
            range_end: Bytes::new(),
        };
        let request = pb::AuthRoleGrantPermissionRequest {
            name: name.into(),
            perm: Some(perm),
        };
        store.role_grant_permission(txn, &request).unwrap();
    }

    /// Returns the number of role names that a change decoded, and the number of permissions that it merged.
    fn count_reads(change: impl FnOnce()) -> (usize, usize) {
        let before = (NAMES_READ.get(), JOINED.get());
        change();
        (NAMES_READ.get() - before.0, JOINED.get() - before.1)
    }

    #[test]
    fn role_change_reads_few_names_and_permissions() {
        const MANY: usize = 2_000;
        let disk = Arc::new(SimDisk::new(1));
        let backend = Backend::open(disk, "db".as_ref(), Default::default()).unwrap();
        let mut store = AuthStore::restore(&backend, Options::default()).unwrap();
        let mut txn = backend.begin_apply(1, 1);
        add_user(&mut store, &mut txn, "u");
        add_role(&mut store, &mut txn, "common");
        for n in 0..MANY {
            add_user(&mut store, &mut txn, &n.to_string());
            grant(&mut store, &mut txn, &n.to_string(), "common");
        }

        // A check follows each grant. It must not merge the permissions of all roles each time.
        let (_, permissions) = count_reads(|| {
            for n in 0..MANY {
                let role = format!("r{n}");
                add_role(&mut store, &mut txn, &role);
                grant(&mut store, &mut txn, "u", &role);
                let user = &store.state.users["u"];
                let key = KeyRange::single(role.as_bytes());
                assert!(store.state.allows(user, AccessKind::Read, key));
            }
        });
        assert!(permissions < MANY * MANY / 16, "{permissions} permissions");

        add_role(&mut store, &mut txn, "more");
        let (names, _) = count_reads(|| grant(&mut store, &mut txn, "u", "more"));
        assert!(names < 50, "{names} names for one role more");
        let request = pb::AuthRoleDeleteRequest {
            role: "more".into(),
        };
        let (names, _) = count_reads(|| store.role_delete(&mut txn, &request).unwrap());
        assert!(names < 50, "{names} names for one role less");
        assert!(!store.state.users["u"].roles.contains("more"));
        assert!(store.state.users["7"].roles.contains("common"));
        txn.commit(0);
    }
}
