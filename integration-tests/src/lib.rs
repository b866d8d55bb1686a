//! Tests with real processes: a harness that starts, kills and restarts servers, a player for recorded responses, and a crash
//! loop.
//!
//! The server under test is `QUORATE_BIN`, or the binary `quorate` next to the test's own executable. If `QUORATE_REFERENCE_ETCD`
//! names a real etcd 3.7, the tests also run against that, to check the tests themselves.

mod binary;
pub mod checker;
mod client;
pub mod cluster;
mod crash;
mod ctl;
mod dynamic_api;
mod failure;
pub mod framing;
mod history;
pub mod inspect;
mod interrupt;
mod launcher;
mod login;
mod normalize;
mod panics;
pub mod polling;
mod ports;
pub mod program;
mod random;
mod raw_codec;
mod replay;
pub mod requests;
mod reverse_proxy;
mod runtime;
mod server;
mod skip;
pub mod v2;
mod verified_writes;
mod workload;

pub use binary::Binary;
pub use client::{Client, Sender, client_tls, error_text};
pub use crash::{CrashOptions, CrashReport, crash_loop};
pub use ctl::{Ctl, CtlOutput, ctl, ctl_ok, quoratectl, try_ctl};
pub use failure::{Failure, Outcome};
pub use interrupt::catch_interrupt;
pub use launcher::{Launch, Server};
pub use panics::find_panic;
pub use ports::free_port;
pub use random::Random;
pub use raw_codec::RawCodec;
pub use replay::{Replayed, replay_file, replay_group};
pub use reverse_proxy::{ReverseProxy, ReverseProxyKind};
pub use runtime::runtime;
pub use server::ServerSetup;
pub use skip::skip;
pub use test_kit::{Authority, CertificateFiles, KillOnDrop, TlsFiles, http1};
