//! `--backup-restore`: fills the empty data directory of a single member from the archive.
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;

use quorate_archive::{
    Catalog, Error, Lineage, Plan, Replay, ReplayOptions, Scope, Standing, Target,
};
use quorate_core::{InitialMember, RestoreConfig, cluster_id, member_id, restore_backup};
use quorate_disk::{Disk, NoSyncDisk, RealDisk, create_dir_durable};

use super::OpenArchive;
use crate::config::{Config, InitialClusterConfig};
use crate::data_dir::{Content, Facts, RESTORING_DIR};
use crate::error::StartError;
use crate::startup_log::url_texts;

/// Number by which the revision is raised above the end of the archive.
const REVISION_BUMP: u64 = 1_000_000_000;

/// Restores the only member of the `initial` cluster, or makes the last step of a restore that a crash has interrupted. Returns false
/// if the archive is empty. `is_running` returns true if a member of a cluster responds at some peer URLs.
pub(crate) fn restore(
    config: &Config,
    facts: &Facts,
    initial: Option<&InitialClusterConfig>,
    is_running: &dyn Fn(u64, Vec<Vec<String>>) -> bool,
) -> Result<bool, StartError> {
    let temp = config.data_dir.join(RESTORING_DIR);
    let local = |error| StartError::Restore(Error::Local(error));
    let finish = || {
        move_into_place(&temp, &config.data_dir)
            .map(|()| true)
            .map_err(local)
    };
    if facts.content == Content::Restoring {
        return finish();
    }
    let Some((archive, initial)) = OpenArchive::open(config)?.zip(initial) else {
        return Ok(false);
    };
    // A volume that is not mounted would otherwise look like an empty archive.
    if let Some(dir) =
        quorate_bucket::directory_of(&archive.options.url).filter(|dir| !dir.exists())
    {
        return Err(StartError::NoArchiveDirectory(dir));
    }
    let restore = RestoreConfig {
        backup: temp.join("snapshot.db"),
        data_dir: temp.join("data"),
        wal_dir: Some(config.wal_dir()).filter(|dir| *dir != config.data_dir.join("member/wal")),
        name: config.name.clone(),
        members: vec![InitialMember {
            name: config.name.clone(),
            peer_urls: url_texts(&initial.members[&config.name]),
        }],
        token: initial.token.clone(),
        ..RestoreConfig::default()
    };
    let _ = fs::remove_dir_all(&temp);
    create_dir_durable(&RealDisk, &temp).map_err(local)?;
    let peers = Peers {
        is_running,
        has_listened: config.healing().rejoins,
    };
    match restore_to_temp(&archive.patient()?, &temp, &restore, &peers) {
        Ok(()) => finish(),
        Err(error) => {
            let _ = fs::remove_dir_all(&temp);
            if matches!(error, StartError::Restore(Error::Empty)) && !names_a_moment(&archive) {
                tracing::warn!("the archive is empty; starting without data");
                return Ok(false);
            }
            Err(error)
        }
    }
}

/// Knowledge of the other members of an earlier cluster.
struct Peers<'a> {
    is_running: &'a dyn Fn(u64, Vec<Vec<String>>) -> bool,
    /// True if the member has listened in vain whether they call.
    has_listened: bool,
}

fn names_a_moment(OpenArchive { options, .. }: &OpenArchive) -> bool {
    let has_moment = options.restore_revision.is_some() || options.restore_time_ms.is_some();
    has_moment || !options.restore_timeline.is_empty()
}

/// Finds the moment that the flags name.
fn plan<'a>(opened: &OpenArchive, catalog: &'a Catalog) -> Result<Plan<'a>, StartError> {
    let options = &opened.options;
    let named = Some(&options.restore_timeline).filter(|text| !text.is_empty());
    let selector = named.map(|text| text.parse()).transpose().map_err(|()| {
        StartError::Refused(
            "--backup-restore-timeline must be an id as `quoratectl backup list` shows it"
                .to_owned(),
        )
    })?;
    let target = (options.restore_revision.map(Target::Revision))
        .or(options.restore_time_ms.map(Target::Time));
    let scope = Scope {
        selector,
        cluster_id: None,
        now_ms: Some(crate::crate_options::unix_time_ms()),
    };
    let plan = catalog.plan(&opened.archive, target.unwrap_or(Target::Latest), scope)?;
    let timeline = plan.history.timeline.id;
    tracing::info!(url = options.url, %timeline, revision = plan.revision, "restoring from the archive");
    if target.is_some() || Lineage::of(&catalog.timelines).standing(timeline) != Standing::Newest {
        tracing::warn!(
            "the flags name an earlier moment than the newest; remove them when this member serves, or it goes back again with its next empty directory"
        );
    }
    Ok(plan)
}

fn restore_to_temp(
    opened: &OpenArchive,
    temp: &Path,
    restore: &RestoreConfig,
    peers: &Peers<'_>,
) -> Result<(), StartError> {
    let archive = &opened.archive;
    let own_id = member_id(&restore.members[0].peer_urls, &restore.token, None);
    let own_cluster = cluster_id(&[own_id]).0;
    let catalog = Catalog::load(archive)?;
    let plan = plan(opened, &catalog)?;
    let options = ReplayOptions {
        disk: &(Arc::new(NoSyncDisk) as Arc<dyn Disk>),
        dir: temp,
        checks_digests: true,
        on_progress: &|_| {},
        goes_on: &|| true,
    };
    let replay = Replay::run(archive, &plan, options)?;
    // A cluster that has grown from this member still has the flags of its first day.
    let members = Vec::from_iter(
        replay
            .stores()
            .cluster
            .members()
            .map(|m| m.peer_urls.clone()),
    );
    if plan.history.timeline.cluster_id == own_cluster && members.len() > 1 {
        let has_ended =
            peers.has_listened || names_a_moment(opened) || catalog.of(plan.history).is_stopped();
        if !has_ended || (peers.is_running)(own_cluster, members) {
            return Err(StartError::RestoreWithPeers);
        }
    }
    let mut file = BufWriter::new(File::create(&restore.backup).map_err(Error::Local)?);
    let bump = Some((catalog.highest_revision(), REVISION_BUMP));
    let revision = replay.write_snapshot(bump, &mut file, &|_| {})?;
    file.flush().map_err(Error::Local)?;
    restore_backup(&(Arc::new(RealDisk) as Arc<dyn Disk>), restore).map_err(Error::from)?;
    tracing::info!(revision, "restored from the archive");
    Ok(())
}

fn move_into_place(temp: &Path, data_dir: &Path) -> io::Result<()> {
    let member = data_dir.join("member");
    // A start that has failed may have left these, without any data.
    let _ = fs::remove_file(member.join("lock"));
    for dir in ["snap", "wal"] {
        let _ = fs::remove_dir(member.join(dir));
    }
    RealDisk.rename(&temp.join("data/member"), &member)?;
    RealDisk.sync_dir(data_dir)?;
    fs::remove_dir_all(temp)
}
