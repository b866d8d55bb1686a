//! Look-ups in the hosts file and in DNS, by the rules and with the error texts of Go's resolver.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! [`Resolver::default`] uses the files of the system. [`Resolver::new`] takes a name server and a hosts file.
//!
//! ```no_run
//! # async fn example() -> std::io::Result<()> {
//! let resolver = quorate_dns::Resolver::default();
//! for record in resolver.lookup_srv("etcd-server", "example.com").await? {
//!     println!("{}:{}", record.target, record.port);
//! }
//! # Ok(())
//! # }
//! ```

mod exchange;
mod hosts;
mod mock;
mod resolv_conf;
mod resolver;
mod shared_lookups;
mod srv;
mod static_libc;

pub use mock::MockServer;
pub use resolver::{Resolver, lookup_addr};
pub use shared_lookups::{SharedLookups, keep_lookup_thread};
pub use srv::Srv;
pub use static_libc::use_builtin_lookups;
