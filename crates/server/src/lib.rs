//! The quorate server: threads, recovery and shutdown.
//!
//! This crate connects the parts. The crates below it make the decisions. [`run()`] opens the data directory
//! ([`bootstrap`]), restores all replicated state ([`recovery`]), and starts the threads.
//!
//! | thread | work |
//! |---|---|
//! | `engine` | the raft loop: raft, proposals, applying entries |
//! | `wal` | appends to the log and syncs it, batch after batch; the raft loop itself does a small append if nothing else waits |
//! | `backend` | flushes to the database, and steps of compactions |
//! | `chores` | snapshot files, and preparing the next log segment |
//! | `defragment` | copies the database when much of its space is free, or when it has an older format |
//! | `peers` | connections to other members, and their requests |
//! | `image`, `fill`, `install`, `close`, `forget` | send, receive, install and remove snapshots; they exist only while needed |
//! | `conn-N` | client connections: framing, decoding, reads, watches, encoding |
//! | `metrics` | the metrics listeners, if there are any |
//! | `tls-client-N`, `tls-peer-0`, `tls-metrics-0` | TLS handshakes of accepted connections |
//! | `credentials` | follows the files of certificates and keys, if there are any |
//! | `log` | writes log lines |
//! | `log-gzip` | compresses rotated log files, if that is enabled |
//! | `traces` | sends spans to the collector, if tracing is enabled |
//! | `profile` | records and encodes a profile; it exists only while needed |
//! | `mlock` | keeps the database file in RAM, with `--memory-mlock` |
//! | `start-progress` | extends the time limit of the service manager while the start works; it ends when the member is ready |
//! | `free-space` | measures the free space of the disks, and keeps the reserve |
//! | `summary` | reads all keys for a comparison of states; it exists only while needed |
//! | `signals` | waits for SIGTERM and SIGINT |
//! | main | starts and stops the others, and chooses their scheduling policy |

pub mod bootstrap;
mod certificate_reload;
mod cgroup;
mod connection_limits;
mod connection_threads;
mod crate_options;
mod data_dir;
mod data_dir_lock;
mod defragment;
mod discovery;
mod disk_threads;
mod force_new_cluster;
mod found_or_join;
mod jwt_keys;
mod listen;
mod local_client;
mod memory_budgets;
mod memory_lock;
mod metrics;
mod no_sync;
mod observability;
mod operator_log;
mod peers;
mod proxies;
mod queue;
mod raft_logger;
mod raft_loop;
pub mod recovery;
mod renamed;
mod resources;
mod run;
mod runtime_thread;
mod scheduling;
mod sd_notify;
mod signals;
mod snapshot;
mod start_error;
mod startup_log;
mod tls;
mod v2_options;
mod wal_thread;

// Public signatures contain types of these crates and of their re-exports.
pub use proxies::run_proxy;
pub use quorate_config as config;
pub use quorate_config::version;
pub use quorate_core;
pub use quorate_log as log;

#[doc(hidden)]
pub use resources::memory_limit_bytes;
pub use run::run;
