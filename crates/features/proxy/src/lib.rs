//! Two proxies in front of a cluster: a TCP gateway and a gRPC proxy.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```text
//! gateway:    client -> balancer -> member
//! gRPC proxy: client -> ApiServer -> service -> namespace -> cache or watch hub -> upstream -> member
//! ```
//!
//! The gateway has one thread. The gRPC proxy has one for each processor, each with its own connection to a member. Its threads
//! share the cache and the watch hub.
//!
//! ```
//! use quorate_proxy::{Command, Parsed};
//!
//! let args = ["gateway", "start", "--endpoints=10.0.0.1:2379"].map(String::from);
//! assert!(matches!(Command::parse(&args), Some(Ok(Parsed::Start(_)))));
//! ```

mod command;
mod flags;
mod gateway;
mod grpc;
mod process;
mod srv;

// Public signatures contain types of this crate.
pub use quorate_log;

pub use command::{Command, Parsed};
