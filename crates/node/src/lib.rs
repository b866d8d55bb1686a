//! One running member without its API server: the raft loop, its threads, its peers and snapshots.
//!
//! **This crate is not offered**, and may change with any release. Programs start a member with `quorate_server::start`.
//!
//! A [`start::Starter`] decides how the member starts, and opens its data directory. [`Node::start`] starts the threads. [`Node::stop`] ends them, and the node can then be
//! started again. A node handles no signal, ends no process, and changes no setting of the process.
//!
//! `tasks/mod.rs` lists all threads and background tasks.
#![cfg_attr(
    not(feature = "backup"),
    expect(dead_code, reason = "some parts serve only the backup")
)]

#[cfg_attr(not(feature = "backup"), path = "no_backup.rs")]
mod backup;
pub mod bootstrap;
mod client_api;
mod crate_options;
pub mod data_dir;
mod defragment;
mod disk_threads;
mod error;
mod extras;
mod feed;
mod force_new_cluster;
pub mod initial_cluster;
mod insight;
mod limits;
mod local_client;
mod metrics;
mod node;
mod operator_log;
mod peers;
mod queue;
mod raft_logger;
mod raft_loop;
pub mod recovery;
pub mod rejoin;
mod renamed;
pub mod repair;
mod restore;
mod root_user;
mod runtime_thread;
mod scrub;
mod shadow;
mod snapshot;
pub mod start;
mod startup_log;
mod tasks;
mod wal_thread;
mod workers;

pub(crate) use quorate_config as config;
pub(crate) use quorate_config::version;
pub(crate) use quorate_log as log;

pub use crate_options::{ms, unix_time_ns};
pub use data_dir::checks::{
    check_names as check_data_dir_names, has_database, inspect as inspect_data_dir,
};
pub use defragment::{
    log_finished as log_defragment_finished, log_started as log_defragment_started,
};
#[doc(hidden)]
pub use disk_threads::CacheTrimmer;
pub(crate) use disk_threads::free_space::is_of_full_disk;
pub use error::{ExitReason, Failure, StartError};
pub use extras::{MetricsSource, RunningExtras, check as check_extras};
#[doc(hidden)]
pub use feed::{Feed, Feeds};
#[doc(hidden)]
pub use insight::ActivityCall;
pub use node::{Node, NodeEvent, Options};
pub use peers::{Capabilities, CatchUp};
pub use root_user::RootUser;
pub use runtime_thread::RuntimeThread;
pub use shadow::Shadow;
pub use startup_log::url_texts;
