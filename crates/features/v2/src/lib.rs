//! The tree of files and directories of etcd's v2 API, stored as ordinary keys of the v3 store.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```text
//! KeyRequest --read--> Tree::get --> Event
//!            --write-> Tree::plan --> v3 transaction --raft--> Plan::finish --> Event, or plan again
//!            --watch-> WatchHub <-- revisions of the store --> ExpiryQueue --> Tree::plan_expiry
//! ```
//!
//! The raft log only gets v3 transactions, so members that do not serve the v2 API apply the same entries. [`Layout`] describes
//! the keys. A transaction checks only the facts that its write depends on, and returns the previous node itself. So
//! concurrent writes of one key do not conflict unless they have conditions.
//!
//! ```
//! use std::{path::Path, sync::Arc};
//!
//! use quorate_mvcc::quorate_backend::{self, Backend, quorate_disk::SimDisk};
//! use quorate_mvcc::{ReadLimit, Store};
//! use quorate_v2::{Call, KeyPath, KeyRequest, Layout, Tree};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = Backend::open(Arc::new(SimDisk::new(1)), Path::new("db"), quorate_backend::Options::default())?;
//! let (mut store, _leases) = Store::restore(&backend, quorate_mvcc::Options::default())?;
//! let layout = Layout::default();
//! let reader = store.reader();
//! let now_ns = 0;
//!
//! let Call::Write(write) = KeyRequest::parse("PUT", b"/a/b", b"", b"value=1")?.call else { unreachable!() };
//! let (request, plan) = Tree::read(&layout, &reader, |tree| tree.plan(now_ns, &write, 0))?;
//! let mut txn = backend.begin_apply(1, 1);
//! let result = store.txn(&mut txn, &request, |_lease| false);
//! txn.commit(0);
//! store.publish();
//! assert_eq!(plan.finish(&result?)?.map(|event| event.status()), Some(201));
//!
//! let path = KeyPath::parse(b"/a")?;
//! let listing = Tree::read(&layout, &reader, |tree| tree.get(now_ns, &path, false, ReadLimit::NONE))?;
//! assert_eq!(listing.node.children[0].value.as_deref(), Some(&b"1"[..]));
//! # Ok(())
//! # }
//! ```

mod error;
mod path;

mod form;
mod node;
mod request;

mod layout;
mod tree;
mod txn;
mod write;

mod expiry;
mod history;
mod hub;

mod account;
mod auth;
mod auth_request;
mod go_json;

mod dump;
mod import;
mod memory_tree;

pub use account::{Permissions, Role, User};
pub use auth::AuthPlan;
pub use auth_request::{AuthCall, AuthRequest, AuthTarget};
pub use dump::Dump;
pub use error::{Error, ErrorCode};
pub use expiry::ExpiryQueue;
pub use form::{is_form, unescape_path};
pub use history::{HISTORY_CHANGES_MAX, HistorySearch, SearchState, read_revisions};
pub use hub::{UnreadEvent, WatchHub, WatchOutput, WatcherId};
pub use import::Import;
pub use layout::{Layout, PREFIX_DEFAULT};
pub use memory_tree::MemoryTree;
pub use node::{Action, Event, Node};
pub use path::{DEPTH_MAX, KeyPath, PATH_BYTES_MAX, clean_path};
pub use request::{Call, Condition, KeyRequest, Operation, Watch, Write};
pub use tree::Tree;
pub use write::Plan;
