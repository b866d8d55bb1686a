//! TLS for clients and members, with the rules and texts of etcd.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! This crate parses and verifies certificates itself (`certificate`, `path_search.rs`), because `webpki` and `x509-cert` reject some
//! chains that Go accepts, and vice versa. `aws-lc-rs` verifies signatures. A test compares the results with Go's for the chains in
//! `tests/data/chains`.
//!
//! [`TlsOptions`] has the settings of etcd's flags. From it, [`ServerTls`] accepts connections, and [`ClientTls`] secures outgoing
//! ones. Both read their files again when these change, so that certificates can be rotated while a member runs.
//!
//! ```no_run
//! use quorate_tls::{ServerTls, TlsOptions};
//!
//! # async fn serve(socket: tokio::net::TcpStream) -> Result<(), Box<dyn std::error::Error>> {
//! let mut options = TlsOptions::default();
//! options.cert_file = Some("server.crt".into());
//! options.key_file = Some("server.key".into());
//! let tls = ServerTls::new(&options, &[b"h2", b"http/1.1"])?;
//! let stream = tls.accept(socket).await?;
//! # Ok(())
//! # }
//! ```

mod authorities;
mod certificate;
mod cipher_suites;
mod client;
mod client_address;
mod client_hello;
mod error;
mod files;
pub mod fuzz;
mod go_errors;
mod host_name;
mod identity;
mod key_exchange;
mod options;
mod own_certificate;
mod path_search;
mod reloading;
mod revocations;
mod rustls_config;
mod self_signed;
mod server;
mod tickets;
mod validity;
mod verified_chains;
mod verifier;

pub use cipher_suites::check_cipher_suites;
pub use client::{ClientStream, ClientTls};
pub use error::Error;
pub use files::Files;
pub use go_errors::go_error_text;
pub use options::{TlsOptions, TlsVersion};
pub use own_certificate::{check_own_certificate, own_common_name};
pub use reloading::Watched;
pub use self_signed::self_signed;
pub use server::{HANDSHAKE_TIMEOUT, Rejection, ServerStream, ServerTls, common_name};
pub use validity::Validity;
