//! Finds the members of a new cluster through a discovery service or DNS.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! [`join_cluster`] and [`srv_cluster`] return a list in the format of `--initial-cluster`. They block, and log through `tracing`.
//! [`client_endpoints`] finds the endpoints for clients in DNS.
//!
//! ```no_run
//! let mut options = quorate_discovery::ServiceOptions::default();
//! options.endpoints = vec!["https://discovery.example.com:2379".into()];
//! options.token = "cluster-1".into();
//! let initial_cluster = quorate_discovery::join_cluster(&options, 0x1234, "m1=http://10.0.0.1:2380")?;
//! # Ok::<(), quorate_discovery::Error>(())
//! ```

mod blocking;
mod error;
mod registry;
mod service;
mod srv;

pub use error::Error;
pub use quorate_client::Security;
pub use quorate_dns::Resolver;
pub use service::{ServiceOptions, join_cluster};
pub use srv::{SrvCluster, SrvOptions, client_endpoints, srv_cluster};
