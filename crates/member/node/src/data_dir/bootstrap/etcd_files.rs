//! Takes over a data directory of etcd before it is opened, and logs the steps.
mod peer_check;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::humanized;
use quorate_disk::Disk;
use quorate_etcd_data::{
    Directories, Format, MemberCheck, MemberState, NewCluster, Progress, TakeOver, check_take_over,
    drop_etcd_files, kept_files,
};
use quorate_net::unix_time_ns;
use quorate_proto::{ClusterId, MemberId, Version};

use super::{Error, Options, Start};
use crate::config::{Config, GoDuration};

/// Shortest time between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn directories(options: &Options) -> Directories {
    Directories::new(&options.data_dir, options.wal_dir.as_deref())
}

fn conversion_options(options: &Options, config: &Config) -> quorate_etcd_data::Options {
    let mut conversion = quorate_etcd_data::Options {
        wal: options.wal.clone(),
        drop_v2_keys: config.migration.drops_v2_keys,
        ..quorate_etcd_data::Options::default()
    };
    conversion.v2_prefix.clone_from(&config.v2_prefix);
    conversion.version_max = Version::parse(config.platform.version.cluster);
    conversion.now_ns = Some(unix_time_ns());
    conversion.new_cluster = new_cluster(options);
    conversion
}

/// Returns a check that runs `check_flags`, and then tests TLS with the other members.
fn with_peer_check<'a>(
    check_flags: &'a MemberCheck<'_>,
    config: &'a Config,
) -> Box<MemberCheck<'a>> {
    Box::new(|own_id, members| {
        check_flags(own_id, members)?;
        peer_check::check(config, own_id, members)
    })
}

/// Runs the checks of [`take_over`] that need no lock. Returns the state of etcd's member and the free space that the
/// conversion needs, in bytes; `None` if there is no member to convert.
pub(crate) fn check(
    disk: &dyn Disk,
    options: &Options,
    config: &Config,
    check_flags: &MemberCheck<'_>,
) -> Result<Option<(MemberState, u64)>, Error> {
    let check = with_peer_check(check_flags, config);
    let dirs = directories(options);
    let conversion = conversion_options(options, config);
    check_take_over(disk, &dirs, &conversion, &check).map_err(Error::TakeOver)
}

/// Converts the data directory if it belongs to etcd, and logs the progress. Fails without converting it if
/// `check_flags` fails, or if the member would not be able to use TLS with the other members.
pub(crate) fn take_over(
    disk: &Arc<dyn Disk>,
    options: &Options,
    config: &Config,
    check_flags: &MemberCheck<'_>,
) -> Result<(), Error> {
    let conversion = conversion_options(options, config);
    let data_dir = options.data_dir.display();
    let started = Instant::now();
    let mut logged_at = started;
    let mut log_progress = |progress: Progress<'_>| match progress {
        Progress::Completing => {
            tracing::warn!("data-dir" = %data_dir, "completing an interrupted conversion of the data directory");
        }
        Progress::MovedSecondCopy { path } => {
            tracing::warn!(path = %path.display(), "found a second copy of the database and moved it aside; you can remove it once the member is running");
        }
        Progress::Checking => {
            tracing::info!("data-dir" = %data_dir, "found an etcd data directory; checking it");
        }
        Progress::Writing {
            state,
            needed_bytes,
        } => log_state(state, needed_bytes),
        Progress::Copied { rows, rows_total } if logged_at.elapsed() >= PROGRESS_INTERVAL => {
            logged_at = Instant::now();
            tracing::info!(rows, "rows-total" = rows_total, "copying the etcd database");
        }
        _ => {}
    };
    let dirs = directories(options);
    let check = with_peer_check(check_flags, config);
    let result = quorate_etcd_data::take_over(disk, &dirs, &conversion, &mut log_progress, &check);
    if let Some(taken) = result.map_err(Error::TakeOver)? {
        log_warnings(&taken);
        tracing::info!(
            "data-dir" = %data_dir,
            took = %GoDuration::from(started.elapsed()),
            "converted the etcd data directory"
        );
    }
    Ok(())
}

/// Returns the new single-member cluster to create if etcd's database has no WAL.
///
/// Returns `None` if this start does not bootstrap a cluster, or if it has other initial members and no
/// `--force-new-cluster`. All initial members would need the same database, which only `snapshot restore` ensures.
fn new_cluster(options: &Options) -> Option<NewCluster> {
    let Start::Found { member_id, members } = &options.start else {
        return None;
    };
    let this_member = members.iter().find(|member| member.id == member_id.0)?;
    if members.len() > 1 && !options.alone {
        return None;
    }
    Some(NewCluster {
        member: this_member.clone(),
        is_forced: options.alone,
    })
}

/// Logs that the conversion begins, with the ids and log position of etcd's member and the disk space that it needs.
fn log_state(state: &MemberState, needed_bytes: u64) {
    tracing::info!(
        "cluster-id" = %ClusterId(state.identity.cluster_id),
        "local-member-id" = %MemberId(state.identity.member_id),
        "cluster-version" = state.cluster_version,
        "consistent-index" = state.applied_index,
        "commit-index" = state.hard_state.commit,
        "last-index" = state.last_index,
        term = state.hard_state.term,
        revision = state.revision,
        "needed-size" = humanized(needed_bytes),
        "converting the etcd data directory"
    );
}

/// Logs a warning for each unusual finding of a finished conversion, such as a torn write or dropped v2 keys.
fn log_warnings(taken: &TakeOver) {
    if let Some(torn) = &taken.torn_write {
        tracing::warn!(
            path = %torn.path.display(),
            offset = torn.offset,
            "the last write to etcd's WAL is incomplete and was not copied"
        );
    }
    if taken.unsaved_entries > 0 {
        tracing::warn!(
            entries = taken.unsaved_entries,
            "the database of etcd is ahead of its log; replace this member if WAL files were lost"
        );
    }
    if taken.v2_keys > 0 {
        tracing::warn!(count = taken.v2_keys, "dropped the v2 keys");
    }
    if taken.imports_v2_keys {
        tracing::warn!(
            "moved the v2 keys into the v3 store; etcd's v2 API will not see them after a rollback"
        );
    }
    if taken.is_new_cluster {
        tracing::warn!("the database had no WAL; bootstrapping a new cluster from it");
    }
    if taken.state.cluster_version.starts_with("3.4.") && taken.state.members.len() > 1 {
        tracing::warn!(
            "etcd 3.4 members cannot apply all Quorate requests; migrate them to Quorate too"
        );
    }
}

/// Logs the files that conversions have kept, after removing those of etcd if `drops_etcd_files` is true. A failure
/// does not stop the member, which needs none of them.
pub(crate) fn handle_kept_files(disk: &dyn Disk, options: &Options, drops_etcd_files: bool) {
    if let Err(error) = drop_and_log(disk, &directories(options), drops_etcd_files) {
        tracing::warn!(error = %error, "failed to handle the files left over from a conversion");
    }
}

/// Removes the kept files of etcd if `drops_etcd_files` is true, and logs the files that are still kept from
/// conversions.
fn drop_and_log(
    disk: &dyn Disk,
    dirs: &Directories,
    drops_etcd_files: bool,
) -> Result<(), quorate_etcd_data::Error> {
    if drops_etcd_files {
        for files in drop_etcd_files(disk, dirs)? {
            let path = files.path.display();
            let size = humanized(files.bytes);
            tracing::info!(%path, size, "removed the old etcd files");
        }
    }
    for files in kept_files(disk, dirs)? {
        let message = match files.format {
            Format::Etcd => {
                "keeping the old etcd files; remove them with `quoratectl data drop-etcd` when you no longer need them"
            }
            Format::Quorate => "found outdated Quorate files; you can remove them",
        };
        let path = files.path.display();
        let size = humanized(files.bytes);
        tracing::info!(%path, size, "size-bytes" = files.bytes, "{message}");
    }
    Ok(())
}

/// Returns true if `member/snap/db` is a database of etcd, or one that a member would not find under its own name.
pub(super) fn needs_conversion(disk: &Arc<dyn Disk>, options: &Options) -> Result<bool, Error> {
    let dirs = directories(options);
    let has = |format| dirs.has_database(&**disk, format).map_err(Error::TakeOver);
    Ok(super::exists(disk, &dirs.database(Format::Etcd))?
        && (has(Format::Etcd)? || !has(Format::Quorate)?))
}

/// Makes the database available under both Quorate's and etcd's file name. Warns if etcd's name cannot be created.
pub(crate) fn link_database(disk: &dyn Disk, options: &Options) -> Result<(), Error> {
    let dirs = directories(options);
    quorate_etcd_data::link_database(disk, &dirs).map_err(Error::TakeOver)?;
    let path = dirs.database(Format::Etcd);
    if has_file(disk, &dirs.database(Format::Quorate)) && !has_file(disk, &path) {
        tracing::warn!(path = %path.display(), "cannot create a symbolic link; scripts will not find the database under etcd's name");
    }
    Ok(())
}

/// Returns true if the data directory has a database of Quorate or of etcd.
#[must_use]
pub fn has_database(disk: &dyn Disk, dir: &Path) -> bool {
    let dirs = Directories::new(dir, None);
    has_file(disk, &dirs.database(Format::Quorate)) || has_file(disk, &dirs.database(Format::Etcd))
}

fn has_file(disk: &dyn Disk, path: &Path) -> bool {
    disk.exists(path).unwrap_or(false)
}
