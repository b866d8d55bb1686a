//! The features that etcd lacks, and that a flag turns on. The node checks, starts, measures and stops them only through this file.
#[cfg_attr(not(feature = "backup"), path = "no_backup.rs")]
pub(crate) mod backup;
pub(crate) mod insight;
mod limits;
pub(crate) mod root_user;
pub(crate) mod shadow;

use std::sync::Arc;

use quorate_core::Handles;
use quorate_insight::service::Backups;
use quorate_limits::Limiter;
use quorate_metrics::TextEncoder;
use quorate_net::Clock;
use quorate_shadow::Record;

use crate::config::{Config, MemoryBudgets};
use crate::error::StartError;
use crate::extras::backup::{Backup, OpenArchive};
use crate::extras::insight::SharedInsight;
use crate::extras::limits::Limits;
use crate::extras::shadow::Shadow;
use crate::peers::{ClusterClient, ClusterClock, Handshakes, OwnReport};
use crate::storage::feed::Feeds;
use crate::tasks::Workers;

/// Writes metrics.
pub type MetricsSource = Box<dyn Fn(&mut TextEncoder) + Send + Sync>;

/// Parts of the node that an extra may use.
pub(crate) struct StartArgs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) budgets: MemoryBudgets,
    pub(crate) handles: Handles,
    pub(crate) cluster: ClusterClient,
    pub(crate) workers: Workers,
    pub(crate) clock: Clock,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) feeds: Feeds,
    pub(crate) handshakes: Handshakes,
    pub(crate) backup_report: OwnReport,
    pub(crate) insight: SharedInsight,
    /// True if this start has made the member a single-member cluster.
    pub(crate) is_forced: bool,
    /// The record of a shadow.
    pub(crate) shadow: Option<Record>,
    /// Makes the member shut down cleanly, and start again.
    pub(crate) restart: Arc<dyn Fn() + Send + Sync>,
}

/// The extras of a running node. Dropping it ends their threads.
#[derive(Default)]
pub struct RunningExtras {
    limits: Option<Limits>,
    pub(crate) shadow: Option<shadow::Running>,
    backup: Option<Backup>,
}

/// Checks the files that the flags of the extras name, and returns the warnings about them.
///
/// # Errors
/// The reason why a file cannot be used.
pub fn check(config: &Config) -> Result<Vec<String>, String> {
    let warnings = limits::check_file(config)?;
    shadow::check_settings(config)?;
    Ok(warnings)
}

impl RunningExtras {
    /// Starts the extras that must be in place before the raft loop runs.
    pub(crate) fn start_before_raft(&mut self, args: &StartArgs<'_>) -> std::io::Result<()> {
        self.limits = Some(Limits::start(
            args.config,
            &args.handles,
            args.clock,
            &args.workers,
        )?);
        self.shadow = shadow::start(args)?;
        Ok(())
    }

    /// Starts the extras that need the running raft loop.
    pub(crate) fn start_after_raft(&mut self, args: &StartArgs<'_>) -> Result<(), StartError> {
        self.backup = OpenArchive::open(args.config)?
            .map(|archive| archive.start(args))
            .transpose()?;
        Ok(())
    }

    /// Stops all extras while the raft loop still runs. Returns the work that is due once the database is flushed.
    pub(crate) fn stop(self) -> Option<impl FnOnce()> {
        drop(self.limits);
        let store_record = self.shadow.map(shadow::Running::stop);
        self.backup.inspect(Backup::finish);
        store_record
    }

    /// Returns the sources of their metrics.
    pub(crate) fn metrics(&self) -> Vec<MetricsSource> {
        let mut sources: Vec<MetricsSource> = Vec::new();
        if let Some(backup) = &self.backup {
            sources.push(Box::new(backup.metrics()));
        }
        if let Some(shared) = self.limits.as_ref().map(|limits| limits.shared.clone()) {
            sources.push(Box::new(move |text| shared.render_metrics(text)));
        }
        if let Some(shadow) = self.shadow() {
            sources.push(Box::new(move |text| shadow.render_metrics(text)));
        }
        sources
    }

    /// Returns the limits by prefix.
    #[must_use]
    pub fn limiter(&self) -> Option<Arc<Limiter>> {
        Some(self.limits.as_ref()?.shared.limiter.clone())
    }

    /// Returns the handle of the follower, if the member is a shadow.
    #[must_use]
    pub fn shadow(&self) -> Option<Shadow> {
        self.shadow.as_ref().map(|running| running.handle.clone())
    }

    /// Returns a function that lists what the continuous backup can restore, if there is one. It waits for the store.
    pub fn backup_listing(
        &self,
    ) -> impl Fn() -> Result<Option<Backups>, String> + Send + Sync + use<> {
        let listing = self.backup.as_ref().map(Backup::listing);
        move || listing.as_ref().map(|list| list()).transpose()
    }
}
