//! The configuration, as etcd has it: flags, `ETCD_*` variables or a YAML file. They become one typed [`Config`].
//!
//! **This crate is offered** only as `quorate_server::config`.
//!
//! One table of flags defines all sources and the help text. A value that has no effect is accepted, and
//! logged. All values are checked here; the files that they name are read by the server.
//!
//! ```
//! use quorate_config::{Loaded, load};
//!
//! let args = ["quorate", "--name=a", "--snapshot-count", "0x10"].map(Into::into);
//! let Loaded::Start { config, .. } = load(args, []) else { panic!("these flags are fine") };
//! assert_eq!((config.name.as_str(), config.snapshot_count), ("a", 16));
//! assert_eq!(config.data_dir.to_str(), Some("a.etcd"));
//! ```

mod auth_token;
mod auto_compaction;
mod backup;
mod cgroup;
mod config_dump;
mod discovery_options;
mod error;
mod extras;
mod feature_gates;
mod flag;
mod flag_set;
mod flag_table;
mod go_values;
mod healing;
mod help;
mod ignored_flags;
mod initial_cluster;
mod insight;
mod limits;
mod load;
mod log_options;
mod member_config;
mod memory_budgets;
mod memory_gauge;
mod migration;
mod moment;
mod observability;
mod old_flags;
mod own_variables;
mod peer_connections;
mod platform;
mod redact;
mod resource_limits;
mod resources;
mod shadow;
mod text_file;
mod tls_options;
mod url;
mod validate;
pub mod version;
mod yaml;

// Public signatures contain types of these crates.
pub use {quorate_log, quorate_tls};

pub use auth_token::{AuthToken, JwtConfig};
pub use auto_compaction::AutoCompaction;
pub use backup::BackupOptions;
pub use discovery_options::{Discovery, DiscoveryService};
pub use error::Error;
pub use extras::Extras;
pub use feature_gates::{FeatureGates, Gate};
pub use go_values::GoDuration;
pub use healing::HealingOptions;
pub use initial_cluster::{
    InitialClusterConfig, LOOKUP_TIMEOUT, PeerUrlsByName, check_members, parse_members,
    same_addresses,
};
pub use insight::{AuditLevel, GivenFlags, InsightOptions};
pub use load::{Exit, Loaded, load};
pub use member_config::{COMPACTION_SLEEP_INTERVAL, Config, Keepalive, MetricsLevel};
pub use memory_budgets::MemoryBudgets;
pub use memory_gauge::{Memory, MemoryGauge};
pub use migration::MigrationOptions;
pub use moment::parse_moment;
pub use observability::{Observability, TracingOptions};
pub use peer_connections::PeerConnectionOptions;
pub use platform::{Password, PlatformOptions};
pub use redact::redact_args;
pub use resource_limits::parse_byte_count;
pub use resources::Resources;
pub use shadow::ShadowOptions;
pub use text_file::{decode_text, read_text_file};
pub use tls_options::TlsConfig;
pub use url::{Scheme, Url, url_texts};
pub use yaml::check_yaml;
pub use {limits::LimitOptions, limits::QuotaGuard, yaml::read_records};

#[cfg(test)]
mod reference_page;
#[cfg(test)]
mod tests;
