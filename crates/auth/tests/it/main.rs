//! Tests of the auth store: a comparison with a simple model, etcd's rules one by one, and faults of earlier versions of etcd.
#![allow(
    clippy::unwrap_used,
    reason = "a failure of a test's own set-up may panic"
)]

mod authorize;
mod faults;
mod model;
mod rules;

use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use bytes::Bytes;
use quorate_auth::{AuthReader, AuthStore, Error, Identity, Options};
use quorate_backend::{ApplyTxn, Backend};
use quorate_disk::SimDisk;
use quorate_proto::authpb::{Permission, UserAddOptions, permission};
use quorate_proto::etcdserverpb as pb;

/// An auth store with a backend on a simulated disk. Each change is a separate log entry and is published at once.
struct Fixture {
    disk: Arc<SimDisk>,
    backend: Option<Backend>,
    auth: AuthStore,
    index: u64,
}

const READ: i32 = permission::Type::Read as i32;
const WRITE: i32 = permission::Type::Write as i32;
const READWRITE: i32 = permission::Type::Readwrite as i32;

fn open(disk: &Arc<SimDisk>) -> Backend {
    Backend::open(disk.clone(), Path::new("db"), Default::default()).unwrap()
}

fn options() -> Options {
    Options {
        bcrypt_cost: 4,
        ..Options::default()
    }
}

impl Fixture {
    fn new() -> Self {
        Self::with(options())
    }

    fn with(options: Options) -> Self {
        let disk = Arc::new(SimDisk::new(1));
        let backend = open(&disk);
        Self {
            auth: AuthStore::restore(&backend, options).unwrap(),
            disk,
            backend: Some(backend),
            index: 0,
        }
    }

    /// Creates a store with authentication on, the user root, and a user `u` with the role `r`.
    fn enabled() -> Self {
        let mut fixture = Self::new();
        for name in ["root", "u"] {
            fixture.user_add(name).unwrap();
        }
        fixture.role_add("r").unwrap();
        fixture.user_grant_role("root", "root").unwrap();
        fixture.user_grant_role("u", "r").unwrap();
        fixture.enable().unwrap();
        fixture
    }

    fn backend(&self) -> &Backend {
        self.backend.as_ref().unwrap()
    }

    fn reader(&self) -> AuthReader {
        self.auth.reader()
    }

    /// Restores the store from the backend. With `reopen`, also writes the backend to disk and opens it again.
    fn restart(&mut self, reopen: bool) {
        let options = self.auth.options();
        if reopen {
            while let Some(job) = self.backend().freeze() {
                job.run().unwrap();
            }
            self.backend = None;
            self.backend = Some(open(&self.disk));
        }
        self.auth = AuthStore::restore(self.backend(), options).unwrap();
    }

    /// Runs a change in the transaction of a new log entry, commits it and publishes the result.
    fn apply<T>(&mut self, change: impl FnOnce(&mut AuthStore, &mut ApplyTxn) -> T) -> T {
        self.index += 1;
        let mut txn = self.backend.as_ref().unwrap().begin_apply(self.index, 1);
        let result = change(&mut self.auth, &mut txn);
        txn.commit(0);
        self.auth.publish();
        result
    }

    /// Returns the identity of a caller with a new token.
    fn identity(&self, name: &str) -> Identity {
        Identity {
            username: name.into(),
            revision: self.auth.revision(),
        }
    }

    fn enable(&mut self) -> Result<(), Error> {
        self.apply(|auth, txn| auth.enable(txn))
    }

    fn disable(&mut self) {
        self.apply(|auth, txn| auth.disable(txn));
    }

    fn user_add(&mut self, name: &str) -> Result<(), Error> {
        self.user_add_with(name, hashed("pw"), None)
    }

    fn user_add_with(
        &mut self,
        name: &str,
        hashed_password: String,
        no_password: Option<bool>,
    ) -> Result<(), Error> {
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            hashed_password,
            options: no_password.map(|no_password| UserAddOptions { no_password }),
            ..Default::default()
        };
        self.apply(|auth, txn| auth.user_add(txn, &request))
    }

    fn user_delete(&mut self, name: &str) -> Result<(), Error> {
        let request = pb::AuthUserDeleteRequest { name: name.into() };
        self.apply(|auth, txn| auth.user_delete(txn, &request))
    }

    fn user_change_password(&mut self, name: &str, hashed_password: String) -> Result<(), Error> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            hashed_password,
            ..Default::default()
        };
        self.apply(|auth, txn| auth.user_change_password(txn, &request))
    }

    fn user_grant_role(&mut self, user: &str, role: &str) -> Result<(), Error> {
        let request = pb::AuthUserGrantRoleRequest {
            user: user.into(),
            role: role.into(),
        };
        self.apply(|auth, txn| auth.user_grant_role(txn, &request))
    }

    fn user_revoke_role(&mut self, user: &str, role: &str) -> Result<(), Error> {
        let request = pb::AuthUserRevokeRoleRequest {
            name: user.into(),
            role: role.into(),
        };
        self.apply(|auth, txn| auth.user_revoke_role(txn, &request))
    }

    fn role_add(&mut self, name: &str) -> Result<(), Error> {
        let request = pb::AuthRoleAddRequest { name: name.into() };
        self.apply(|auth, txn| auth.role_add(txn, &request))
    }

    fn role_delete(&mut self, name: &str) -> Result<(), Error> {
        let request = pb::AuthRoleDeleteRequest { role: name.into() };
        self.apply(|auth, txn| auth.role_delete(txn, &request))
    }

    fn grant(
        &mut self,
        role: &str,
        perm_type: i32,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), Error> {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: role.into(),
            perm: Some(perm(perm_type, key, range_end)),
        };
        self.apply(|auth, txn| auth.role_grant_permission(txn, &request))
    }

    fn revoke(&mut self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.into(),
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
        };
        self.apply(|auth, txn| auth.role_revoke_permission(txn, &request))
    }
}

fn perm(perm_type: i32, key: &[u8], range_end: &[u8]) -> Permission {
    Permission {
        perm_type,
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
    }
}

/// Returns the hash of a password as in a log entry.
fn hashed(password: &str) -> String {
    base64::engine::general_purpose::STANDARD
        .encode(quorate_auth::password::hash(password, 4, [7; 16]).unwrap())
}

/// Compares errors by their messages, since errors of the backend do not implement `PartialEq`.
#[track_caller]
fn assert_error<T: std::fmt::Debug>(got: Result<T, Error>, want: &Error) {
    assert_eq!(
        got.map(|_| ()).map_err(|e| e.to_string()),
        Err(want.to_string())
    );
}
