//! Opens the data directory of a node, after founding or joining a cluster if it has no data.
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::backend_path;
use quorate_disk::{Disk, NoSyncDisk, RealDisk};
use quorate_proto::etcdserverpb as pb;

use super::Options;
use crate::bootstrap::{Opened, Start};
use crate::config::{Config, LOOKUP_TIMEOUT};
use crate::error::StartError;
use crate::metrics::{MeteredDisk, Metrics};
use crate::{crate_options, data_dir, data_dir_lock, defragment, found_or_join, recovery, rejoin};

/// An opened data directory, with what its start has found out.
pub(super) struct DataDir {
    pub(super) opened: Opened,
    pub(super) recovery: recovery::Options,
    /// Members of the cluster that this one joins; empty for other starts.
    pub(super) remotes: Vec<pb::Member>,
}

/// Logs why the directory was not opened, unless the next start joins as planned.
pub(super) fn log_failure(error: &StartError) {
    if !matches!(error, StartError::Rejoin(rejoin::RejoinError::NotAdded)) {
        tracing::error!(%error, "bootstrap failed");
    }
}

/// Opens the data directory, founding or joining a cluster if it has no log, and defragments the database as configured.
pub(super) fn open_data_dir<R>(
    options: &Options<'_, R>,
    metrics: &Metrics,
) -> Result<DataDir, StartError> {
    let config = options.config;
    let disk = create_disk(config, metrics);
    let start = kind_of_start(options, disk.as_ref())?;
    let bootstrap = crate_options::bootstrap_options(config, &options.budgets, start);
    let (restore, waits) = (options.restore, options.waits_for_data_dir);
    let opened = data_dir_lock::open_when_unlocked(&disk, &bootstrap, config, restore, waits)
        .map_err(StartError::Open)?;
    if opened.is_new {
        rejoin::finish(config);
    }
    if !config.unsafe_no_fsync {
        data_dir::warn_if_dirs_cannot_sync([&opened.wal_dir, &opened.place.snap_dir]);
    }
    if config.bootstrap_defragment_bytes > 0 {
        defragment::defragment_at_start(config, &opened.stores.backend)
            .map_err(StartError::Defragment)?;
    }
    Ok(DataDir {
        opened,
        recovery: bootstrap.recovery,
        remotes: match bootstrap.start {
            Start::Join { members, .. } => members,
            Start::Restart | Start::Found { .. } => Vec::new(),
        },
    })
}

/// Decides whether the member restarts, founds a cluster or joins one. Without a log it asks the other members.
fn kind_of_start<R>(options: &Options<'_, R>, disk: &dyn Disk) -> Result<Start, StartError> {
    let config = options.config;
    // A member with data ignores the initial cluster, as in etcd.
    let wal_dir = config.wal_dir();
    data_dir::check_writable([&wal_dir, &config.data_dir.join("member/snap")])?;
    let has_log = quorate_wal::Wal::exists(disk, &wal_dir).map_err(StartError::FindLog)?;
    // A forced start makes a log for a database that has lost its own.
    let has_log = has_log || config.force_new_cluster && backend_path(&config.data_dir).exists();
    let (tls, listeners) = (&options.peer_tls, &options.peer_listeners);
    if config.healing().rejoins
        && !config.force_new_cluster
        && let Some(start) = rejoin::start_if_lost(config, tls, listeners, has_log)?
    {
        return Ok(start);
    }
    if !config.healing().join.is_empty() {
        return match has_log {
            true => Ok(Start::Restart),
            false => found_or_join::bootstrap_without_wal(config, tls, None, listeners),
        };
    }
    let lookup_max = if has_log {
        Duration::ZERO
    } else {
        LOOKUP_TIMEOUT
    };
    match config.parse_initial_cluster(Instant::now() + lookup_max) {
        Ok(initial) if has_log && initial.joins => Ok(Start::Restart),
        Ok(initial) if has_log => Ok(found_or_join::new_cluster(&config.name, &initial)),
        Ok(initial) => found_or_join::bootstrap_without_wal(config, tls, Some(initial), listeners),
        Err(_) if has_log => Ok(Start::Restart),
        Err(e) => Err(StartError::InitialCluster(e)),
    }
}

/// Returns the real disk with metrics, and without syncs if `--unsafe-no-fsync` is set.
fn create_disk(config: &Config, metrics: &Metrics) -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = if config.unsafe_no_fsync {
        Arc::new(NoSyncDisk)
    } else {
        Arc::new(RealDisk)
    };
    Arc::new(MeteredDisk::new(disk, metrics.clone(), config.wal_dir()))
}
