//! The quorate server: a member as a program of its own, or inside another one.
//!
//! ```
//! # fn main() -> Result<(), quorate_server::Error> {
//! let server = quorate_server::start(&[])?;
//! server.wait_until_ready(std::time::Duration::from_secs(10))?;
//! println!("connect to {}", server.client_urls()[0]);
//! # Ok(())
//! # }
//! ```
//!
//! **This crate is offered** for other programs.
//!
//! # Features
//!
//! All are on by default. Without them a build has far fewer packages, and only one C library. The public items are the same, and a
//! flag or a command of a part that was left out is refused.
//!
//! | feature | part |
//! |---|---|
//! | `allocator` | mimalloc. The program uses it, and an idle member lets it return free memory |
//! | `backup` | the continuous backup: `--backup-url` |
//! | `console` | the pages under `/console/` |
//! | `discovery` | `--discovery-endpoints` and `--discovery-srv` |
//! | `profiler` | `--enable-pprof` |
//! | `proxies` | the commands `gateway` and `grpc-proxy` |
//! | `traces` | `--enable-distributed-tracing` |
//!
//! Add this to the manifest of your workspace. Otherwise a debug build reads the whole database at each start:
//!
//! ```toml
//! [profile.dev.package.redb]
//! debug-assertions = false
//! ```
//!
//! With `backup`, `cargo update idna_adapter --precise 1.0.0` saves 19 packages that only host names outside of ASCII need.
//!
//! # Conflicts with other packages
//!
//! | symptom | cause | remedy |
//! |---|---|---|
//! | the build fails with `PROTOC version not usable` | a build script of `raft` rejects any `protoc` but version 3 in the variable `PROTOC` | unset `PROTOC`, and put `protoc` on `PATH` if another package needs it |
//! | Cargo cannot select a version of `redb` | the file format needs exactly `redb` 4.4.0, and a build has only one 4.x | depend on `redb = "4.4"`, or on version 5 |
//! | `rustls` panics because it cannot choose a `CryptoProvider` | this crate enables `aws-lc-rs`, and your program `ring` | call `install_default` of your provider first |
//!
//! # Threads
//!
//! [`start`] embeds a member, and [`run()`] is the program `quorate`. Both open the listeners, start a node, which restores its
//! state through [`recovery`], and connect it with the API server. The crate `quorate-node` lists the threads of the node. These
//! are the others:
//!
//! | thread | work |
//! |---|---|
//! | `start` | starts and stops the others; in the program it also chooses their scheduling policy |
//! | `conn-N` | client connections: framing, decoding, reads, watches, encoding |
//! | `metrics` | the metrics listeners, if there are any; between two runs it responds only to probes |
//! | `blocking`, `file-read` | pools for large reads, hashes and snapshots of clients, and for small reads of the file |
//! | `lookup` | pool for the lookups of host names, shared by the process |
//! | `tls-client-N`, `tls-peer-0`, `tls-metrics-0` | TLS handshakes of accepted connections |
//! | `credentials` | follows the files of certificates and keys, if there are any |
//! | `log` | writes log lines |
//! | `log-gzip` | compresses rotated log files, if that is enabled |
//! | `traces` | sends spans to the collector, if tracing is enabled |
//! | `profile` | records and encodes a profile; it exists only while needed |
//! | `mlock` | keeps the database file in RAM, with `--memory-mlock` |
//! | `start-progress` | logs the progress of the start, and extends the time limit of the service manager; it ends when the member is ready |
//! | `key-index` | insert the rows of a large database into its key index, during a start |
//! | `signals` | waits for SIGTERM and SIGINT |

mod api_options;
pub mod bootstrap;
mod bound_urls;
mod check;
mod connection_limits;
mod connection_threads;
mod credentials;
mod discovery;
mod embed;
mod error;
mod features;
mod insight;
mod leader_client;
mod lifetime;
mod listen;
mod member;
mod metrics;
mod observability;
mod peer_addresses;
mod ports;
mod process;
mod proxies;
pub mod recovery;
mod run;
mod serving_thread;
mod shadow;
mod startup_log;
#[cfg_attr(not(feature = "traces"), path = "no_traces.rs")]
mod traces;
mod v2_options;

// Public signatures contain types of these crates and of their re-exports.
pub use quorate_config as config;
pub use quorate_config::version;
pub use quorate_core;
pub use quorate_log as log;

pub use embed::{Server, start, start_cluster};
pub use error::{Error, ErrorKind};
pub use proxies::run_proxy;
pub use run::run;
