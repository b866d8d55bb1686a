//! One running member without its API server: the raft loop, its threads, its peers and snapshots.
//!
//! **This crate is not offered**, and may change with any release. Programs start a member with `quorate_server::start`.
//!
//! A [`start::Starter`] decides how the member starts, and opens its data directory. [`Node::start`] starts the threads. [`Node::stop`] ends them, and the node can then be
//! started again. A node handles no signal, ends no process, and changes no setting of the process.
//!
//! The crate's README.md lists the modules and queues. `tasks/mod.rs` lists all threads and background tasks.
#![cfg_attr(
    not(feature = "backup"),
    expect(dead_code, reason = "some parts serve only the backup")
)]
#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "tests prepare their files directly"
    )
)]

pub mod data_dir;
mod error;
mod extras;
pub mod healing;
mod node;
mod peers;
mod queue;
mod raft_loop;
mod report;
pub mod start;
mod storage;
mod tasks;

pub(crate) use quorate_config as config;
pub(crate) use quorate_config::version;
pub(crate) use quorate_log as log;

pub use data_dir::bootstrap::etcd_files::has_database;
pub use data_dir::{bootstrap, recovery};
pub use error::{ExitReason, Failure, StartError};
pub use extras::insight::ActivityCall;
pub use extras::insight::audit_writer::{AuditWriter, open_audit_log};
pub use extras::root_user::RootUser;
pub use extras::shadow::Shadow;
pub use extras::{MetricsSource, RunningExtras, check as check_extras};
pub use healing::learners::CatchUp;
pub use node::{Node, NodeEvent, Options};
pub use peers::{Capabilities, KnownVolumes, PeerAddresses, ask_waiting_member, token_checksum};
pub use report::turns::TurnLog;
pub use start::checks::{check_names as check_data_dir_names, inspect as inspect_data_dir};
pub use storage::defragment::{
    log_finished as log_defragment_finished, log_started as log_defragment_started,
};
pub use storage::disk_threads::CacheTrimmer;
pub use storage::feed::{Feed, Feeds};
pub use storage::restore::Restore;
