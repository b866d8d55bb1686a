//! Former names of public items, for programs that still use them.

use std::time::Instant;

use quorate_log::Record;

use crate::error::Error;
use crate::initial_cluster::InitialClusterConfig;
use crate::member_config::Config;
use crate::peer_connections::PeerConnectionOptions;

/// Former name of [`MetricsLevel`](crate::MetricsLevel). An enum is exported a second time, because its variants cannot be
/// imported through a type alias.
#[doc(hidden)]
pub use crate::member_config::MetricsLevel as Metrics;

/// Former name of [`InitialClusterConfig`].
#[doc(hidden)]
#[deprecated(note = "renamed to `InitialClusterConfig`")]
pub type Bootstrap = InitialClusterConfig;

/// Former name of [`PeerConnectionOptions`].
#[doc(hidden)]
#[deprecated(note = "renamed to `PeerConnectionOptions`")]
pub type LinkOptions = PeerConnectionOptions;

impl Config {
    /// Former name of [`parse_initial_cluster`](Self::parse_initial_cluster).
    ///
    /// # Errors
    /// Those of [`parse_initial_cluster`](Self::parse_initial_cluster).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `parse_initial_cluster`")]
    pub fn bootstrap(&self, until: Instant) -> Result<InitialClusterConfig, Error> {
        self.parse_initial_cluster(until)
    }

    /// Former name of [`startup_record`](Self::startup_record).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `startup_record`")]
    pub fn start_line(&self, member_initialized: bool) -> Record {
        self.startup_record(member_initialized)
    }
}
