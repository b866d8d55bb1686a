//! `--backup-restore`: fills the empty data directory of a single member from the end of the archive.
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;

use quorate_archive::{Catalog, Error, Replay, ReplayOptions, Scope, Target};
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
/// if the archive is empty.
pub(crate) fn restore(
    config: &Config,
    facts: &Facts,
    initial: Option<&InitialClusterConfig>,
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
    match restore_to_temp(&archive, &temp, &restore) {
        Ok(()) => finish(),
        Err(error) => {
            let _ = fs::remove_dir_all(&temp);
            if let StartError::Restore(Error::Empty) = error {
                tracing::warn!("the archive is empty; starting without data");
                return Ok(false);
            }
            Err(error)
        }
    }
}

fn restore_to_temp(
    opened: &OpenArchive,
    temp: &Path,
    restore: &RestoreConfig,
) -> Result<(), StartError> {
    let (archive, url) = (&opened.archive, &opened.options.url);
    let own_id = member_id(&restore.members[0].peer_urls, &restore.token, None);
    let own_cluster = cluster_id(&[own_id]).0;
    let catalog = Catalog::load(archive)?;
    // A member with other URLs has another cluster id.
    let has_own = catalog
        .timelines
        .iter()
        .any(|t| t.timeline.cluster_id == own_cluster);
    let scope = Scope {
        selector: None,
        cluster_id: has_own.then_some(own_cluster),
    };
    let plan = catalog.plan(archive, Target::Latest, scope)?;
    let timeline = plan.history.timeline;
    tracing::info!(url, timeline = %timeline.id, revision = plan.revision, "restoring from the archive");
    let options = ReplayOptions {
        disk: &(Arc::new(NoSyncDisk) as Arc<dyn Disk>),
        dir: temp,
        checks_digests: true,
        on_progress: &|_| {},
    };
    let replay = Replay::run(archive, &plan, options)?;
    // A cluster that has grown from this member still has the flags of its first day.
    if timeline.cluster_id == own_cluster && replay.stores().cluster.members().count() > 1 {
        return Err(StartError::RestoreWithPeers);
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
