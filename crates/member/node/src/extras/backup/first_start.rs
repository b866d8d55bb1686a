//! The archive at the first start of a cluster: `--backup-restore` and `--backup-guard`.
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_archive::{
    Catalog, Error, Plan, Replay, ReplayOptions, Scope, Standing, Target, TimelineRelations,
};
use quorate_core::{cluster_id, member_id};
use quorate_disk::{Disk, NoSyncDisk, OpenMode, PinnedDisk};

use super::OpenArchive;
use crate::config::Config;
use crate::error::StartError;
use crate::storage::restore::{REVISION_BUMP, Restore};

/// Returns true if the archive has a timeline; false if it is empty, or none is configured. An archive in a local
/// directory that does not exist is an error, unless its parent exists and `--backup-restore` is not set.
#[expect(
    clippy::disallowed_methods,
    reason = "the archive is no part of the data directory"
)]
pub(crate) fn has_data(config: &Config) -> Result<bool, StartError> {
    let Some(opened) = OpenArchive::open(config)? else {
        return Ok(false);
    };
    match opened.missing_directory() {
        // The parent exists, so the volume counts as mounted. A new cluster creates the directory itself.
        Some(dir) if !opened.options.restores && dir.parent().is_some_and(Path::exists) => {
            tracing::warn!(path = %dir.display(), "the archive does not exist; starting without data");
            Ok(false)
        }
        Some(dir) => Err(StartError::NoArchiveDirectory(dir)),
        None => Ok(!Catalog::load(&opened.archive)?.timelines.is_empty()),
    }
}

/// Restores a member from the archive. Returns false if none is configured, or if it is empty and the flags name no
/// timeline or point in time.
///
/// `is_running` takes a cluster ID and the peer URLs of each member, and returns true if one of those members responds.
pub(crate) fn restore(
    config: &Config,
    disk: &Arc<PinnedDisk>,
    restore: &Restore,
    is_running: &dyn Fn(u64, Vec<Vec<String>>) -> bool,
) -> Result<bool, StartError> {
    let Some(opened) = OpenArchive::open(config)? else {
        return Ok(false);
    };
    if let Some(dir) = opened.missing_directory() {
        return Err(StartError::NoArchiveDirectory(dir));
    }
    let healing = &config.healing;
    let lists_all_voters = healing.follows_initial_cluster || restore.member.members.len() > 1;
    let peers = Peers {
        is_running,
        are_empty: healing.rejoins && lists_all_voters,
    };
    let result = restore.run(None, || {
        write_snapshot(disk, &opened.patient()?, restore, &peers)
    });
    match result {
        Err(StartError::Restore(Error::Empty)) if !opened.options.names_a_moment() => {
            tracing::warn!("the archive is empty; starting without data");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

impl OpenArchive {
    /// Returns the directory of the archive if it is missing. A volume that is not mounted must not count as an empty archive.
    #[expect(
        clippy::disallowed_methods,
        reason = "the archive is no part of the data directory"
    )]
    fn missing_directory(&self) -> Option<PathBuf> {
        quorate_bucket::directory_of(&self.options.url).filter(|dir| !dir.exists())
    }
}

/// Knowledge of the other members of an earlier cluster.
struct Peers<'a> {
    is_running: &'a dyn Fn(u64, Vec<Vec<String>>) -> bool,
    /// True if all initial members have responded that they are empty, and the flags are known to list the peers.
    are_empty: bool,
}

/// Plans the restore of the timeline and the point in time that the flags name, and logs it.
fn plan<'a>(opened: &OpenArchive, catalog: &'a Catalog) -> Result<Plan<'a>, StartError> {
    let options = &opened.options;
    let selector = match options.restore_timeline.as_str() {
        "" => None,
        text => Some(text.parse().map_err(|()| {
            StartError::Refused(
                "--backup-restore-timeline must be an ID from `quoratectl backup list`".to_owned(),
            )
        })?),
    };
    let target = options
        .restore_revision
        .map(Target::Revision)
        .or(options.restore_time_ms.map(Target::Time));
    let scope = Scope {
        selector,
        cluster_id: None,
        now_ms: Some(quorate_net::unix_time_ms()),
    };
    let plan = catalog.plan(&opened.archive, target.unwrap_or(Target::Latest), scope)?;
    let timeline = plan.chain.timeline.id;
    tracing::info!(url = options.url, %timeline, revision = plan.revision, "restoring from the archive");
    if target.is_some()
        || TimelineRelations::of(&catalog.timelines).standing(timeline) != Standing::Newest
    {
        tracing::warn!(
            "restoring an earlier point in time; remove the restore flags once this member is serving, or it will roll back again \
             if it loses its data directory"
        );
    }
    Ok(plan)
}

/// Replays the archive up to the point in time that the flags name, writes the state to a temporary snapshot file, and
/// returns its path. Refuses to restore a member of this same cluster whose peers may still be running.
fn write_snapshot(
    disk: &Arc<PinnedDisk>,
    opened: &OpenArchive,
    restore: &Restore,
    peers: &Peers<'_>,
) -> Result<PathBuf, StartError> {
    let archive = &opened.archive;
    let Restore { temp, member, .. } = restore;
    let ids = member
        .members
        .iter()
        .map(|m| member_id(&m.peer_urls, &member.token, None));
    let own_cluster = cluster_id(&Vec::from_iter(ids)).0;
    let catalog = Catalog::load(archive)?;
    let plan = plan(opened, &catalog)?;
    let options = ReplayOptions {
        disk: &(Arc::new(NoSyncDisk(disk.clone())) as Arc<dyn Disk>),
        dir: temp,
        checks_digests: true,
        on_progress: &|_| {},
        goes_on: &|| true,
    };
    let replay = Replay::run(archive, &plan, options)?;
    // A cluster that has grown from this member still has its original flags, so only the archive shows its peers.
    let archived_members = replay.stores().cluster.members();
    let peer_urls = Vec::from_iter(archived_members.map(|member| member.peer_urls.clone()));
    if plan.chain.timeline.cluster_id == own_cluster && peer_urls.len() > 1 {
        // Require some evidence that the peers are gone: all are empty, the operator has named a
        // point to restore, or the archive records a shutdown. Even then, none of them may respond now.
        let has_cluster_ended = peers.are_empty
            || opened.options.names_a_moment()
            || catalog.of(&plan.chain).is_stopped();
        if !has_cluster_ended || (peers.is_running)(own_cluster, peer_urls) {
            return Err(StartError::RestoreWithPeers);
        }
    }
    let path = temp.join("snapshot.db");
    let file = disk.open_std(&path, OpenMode::Create);
    let mut file = BufWriter::new(file.map_err(Error::Local)?);
    // Raise the revision above all that the archive has seen, so that clients drop what they have cached.
    let bump = Some((catalog.highest_revision(), REVISION_BUMP));
    replay.write_snapshot(bump, &mut file, &|_| {})?;
    file.flush().map_err(Error::Local)?;
    Ok(path)
}
