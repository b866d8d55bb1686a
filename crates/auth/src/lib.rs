//! Users, roles, permission checks and tokens, with etcd's rules.
//!
//! **This crate is offered** for other programs.
//!
//! - [`AuthStore`] is used by the thread that applies the log. It changes users, roles and permissions in the transaction of a
//!   log entry, and checks at apply whether an entry is allowed.
//! - [`AuthReader`] is used by all other threads. It maps tokens to identities, checks passwords and authorizes reads, from an
//!   immutable snapshot of the store.
//!
//! There is one permission check for all requests. [`Operation::accesses`] flattens a request, nested transactions included,
//! into a list of [`Access`]es that the caller needs, and one function checks the list.
//!
//! # Always commit the transaction
//!
//! Each call changes [`AuthStore`] at once, before the transaction is committed. If the transaction is dropped instead, for
//! example by a `?` after a call, the store is **poisoned**: it returns [`Error::Poisoned`] or panics, and its readers keep the last
//! published state. A rejected request changes nothing. So always commit the transaction, whatever the calls return,
//! and return errors after that, as in the example below. If the transaction was dropped anyway, discard the store and
//! [restore](AuthStore::restore) it from the backend.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//! use quorate_auth::quorate_backend::{ApplyTxn, Backend, quorate_disk::SimDisk};
//! use quorate_auth::quorate_proto::authpb::{Permission, permission};
//! use quorate_auth::quorate_proto::etcdserverpb as pb;
//! use quorate_auth::{AuthStore, Error, Identity, Operation, Options, Stage, password};
//!
//! /// Adds a user with read permission, and turns authentication on.
//! fn set_up(store: &mut AuthStore, txn: &mut ApplyTxn) -> Result<(), Error> {
//!     for name in ["root", "alice"] {
//!         let mut add = pb::AuthUserAddRequest { name: name.into(), password: "secret".into(), ..Default::default() };
//!         password::prepare_user_add(&mut add, store.reader().bcrypt_cost(), [7; 16])?;
//!         store.user_add(txn, &add)?;
//!     }
//!     store.user_grant_role(txn, &pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() })?;
//!     store.role_add(txn, &pb::AuthRoleAddRequest { name: "reader".into() })?;
//!     store.role_grant_permission(txn, &pb::AuthRoleGrantPermissionRequest {
//!         name: "reader".into(),
//!         perm: Some(Permission { perm_type: permission::Type::Read as i32, key: "a".into(), range_end: "c".into() }),
//!     })?;
//!     store.user_grant_role(txn, &pb::AuthUserGrantRoleRequest { user: "alice".into(), role: "reader".into() })?;
//!     store.enable(txn)
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let disk = Arc::new(SimDisk::new(1));
//! let backend = Backend::open(disk, "db".as_ref(), Default::default())?;
//! let mut store = AuthStore::restore(&backend, Options { bcrypt_cost: 4, ..Options::default() })?;
//! let reader = store.reader();
//!
//! let mut txn = backend.begin_apply(1, 1);
//! let result = set_up(&mut store, &mut txn);
//! txn.commit(0);
//! store.publish();
//! // Return errors only after the commit.
//! result?;
//!
//! // A login: any thread checks the password, and a log entry assigns the token.
//! let revision = reader.check_password("alice", "secret")?;
//! let token = store.authenticate("alice", &reader.token_prefix(&[1 << 30; 16]), 2, 0)?;
//! assert_eq!((revision, &*token), (reader.revision(), "nnnnnnnnnnnnnnnn.2"));
//!
//! let alice = reader.identity_of_token(Some(&token), 1_000)?;
//! let range = pb::RangeRequest { key: "b".into(), ..Default::default() };
//! assert!(reader.authorize(&alice, Stage::Door, &Operation::Range(&range), |_| vec![]).is_ok());
//! assert!(reader.authorize(&Identity::NONE, Stage::Door, &Operation::Range(&range), |_| vec![]).is_err());
//! let put = pb::PutRequest { key: "b".into(), ..Default::default() };
//! assert!(store.authorize(&alice, Stage::Apply, &Operation::Put(&put), |_| vec![]).is_err());
//! # Ok(())
//! # }
//! ```

mod store;

mod go_sort;
mod roles;
mod users;

mod access;
mod authorize;
mod key_range;
mod key_range_set;
mod permission_list;
mod range_perm_cache;
mod range_tree;
mod users_by_role;

mod identity;
mod jwt;
pub mod password;
mod reader;
mod root_key;
mod token;

mod double_buffer;
mod error;
mod record;
mod role_names;
mod state;

// Public signatures use types of these crates.
pub use bytes;
pub use quorate_backend;
pub use quorate_proto;

pub use access::{Access, Operation, Stage};
pub use error::Error;
pub use identity::Identity;
pub use jwt::{JWT_TTL_MS_DEFAULT, JwtKeys, JwtOptions};
pub use key_range::KeyRange;
pub use reader::{AuthReader, PasswordCheck};
pub use root_key::RootKey;
pub use store::{AuthStore, Options};
pub use token::{
    TOKEN_LETTERS, TOKEN_TTL_MS_DEFAULT, TOKENS_MAX_DEFAULT, TokenProvider, token_fingerprint,
    token_index, token_letters,
};
