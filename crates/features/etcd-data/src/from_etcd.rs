//! Conversion of a directory of etcd to Quorate's format.
use std::sync::Arc;

use quorate_core::{ClusterMember, mark_new_history};
use quorate_disk::{Disk, OpenMode};
use quorate_wal::{Batch, Entry, Wal};

use crate::database::Database;
use crate::directories::{Directories, Format, exists, sync_dir};
use crate::error::{Error, io_error};
use crate::journal::{self, Journal, STAGING_DIR};
use crate::log_reader::TornWrite;
use crate::plan::Plan;
use crate::space::ENTRY_OVERHEAD_BYTES;
use crate::state::MemberState;

/// Size of the entries at which an append to the new log ends, in bytes.
const APPEND_BYTES: u64 = 512 << 10;
/// Name of the file that [`mark_new_history`] writes into `member`.
const NEW_HISTORY_FILE: &str = "new-history";

/// Options of [`take_over`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Options of the new log.
    pub wal: quorate_wal::Options,
    /// True to accept a directory whose v2 store has keys. Only etcd's kept files contain them afterwards.
    pub drop_v2_keys: bool,
    /// Prefix under which the sole member of a cluster imports its v2 store into the v3 store, unless `drop_v2_keys` is
    /// true. There is no import with an alarm, or if there are v3 keys under this prefix.
    pub v2_prefix: Option<String>,
    /// Current time in nanoseconds since 1970. Keys of the v2 store that have expired by then do not count.
    pub now_ns: Option<i64>,
    /// Cluster to create if there is a database with data but no log.
    pub new_cluster: Option<NewCluster>,
    /// Highest version of a cluster that is taken over, up to 3.8. `None` stands for 3.7.
    pub version_max: Option<quorate_proto::Version>,
}

/// A new cluster of one member for a database that was copied into an empty directory.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The member.
    pub member: ClusterMember,
    /// True to accept any database. Otherwise it must be a backup, because another one may belong to a log that is lost.
    pub is_forced: bool,
}

/// Step of [`take_over`], for the log of the server.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// A conversion that was committed before a crash is being completed.
    Completing,
    /// etcd's files are being checked.
    Checking,
    /// The check has passed, and the new files are being written.
    Writing {
        /// The member.
        state: &'a MemberState,
        /// Estimated size of the new files in bytes.
        needed_bytes: u64,
    },
    /// Rows of the database have been copied.
    Copied {
        /// Number of copied rows.
        rows: u64,
        /// Number of all rows.
        rows_total: u64,
    },
    /// A copy of the directory had two states of Quorate's database, and one was moved aside.
    MovedSecondCopy {
        /// Its new path.
        path: &'a std::path::Path,
    },
}

/// Result of [`take_over`].
#[derive(Clone, Debug)]
pub struct TakeOver {
    /// The member.
    pub state: MemberState,
    /// True if the database had no log and became a new cluster.
    pub is_new_cluster: bool,
    /// Incomplete write at the end of etcd's log, which was not copied.
    pub torn_write: Option<TornWrite>,
    /// Number of keys of the v2 store that were not copied.
    pub v2_keys: u64,
    /// True if the last entries of the new log import the v2 store.
    pub imports_v2_keys: bool,
    /// Number of applied entries after the end of etcd's log. A crash or a received snapshot causes them, but so does the loss of
    /// the newest part of the log.
    pub unsaved_entries: u64,
}

/// Decides whether a member is converted. It gets the member's id, and the members at the end of its log. An error is the reason
/// not to convert it.
pub type MemberCheck<'a> = dyn Fn(u64, &[ClusterMember]) -> Result<(), String> + 'a;

/// Converts a directory of etcd to Quorate's format, if `check` passes. That is called before the conversion writes anything.
///
/// First it repairs what a copy or a crash has left: a Quorate database without its link gets back the name `quorate.db`, and a
/// committed conversion is completed. Returns `None` if there is no member of etcd to convert; an empty database of etcd is then
/// removed. A directory of Quorate costs only a few lookups.
///
/// # Errors
/// [`Error::Refused`] with the reason that `check` gives, or another [`Error`].
///
/// # Durability
/// The new files are durable and in place when this returns.
pub fn take_over(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    options: &Options,
    progress: &mut dyn FnMut(Progress<'_>),
    check: &MemberCheck<'_>,
) -> Result<Option<TakeOver>, Error> {
    dirs.lock_and_finish_replacements(&**disk)?;
    if dirs.lacks_link(&**disk)? {
        let _locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
        if let Some(path) = &dirs.unlink_database(&**disk)? {
            progress(Progress::MovedSecondCopy { path });
        }
    }
    let completed = complete_interrupted(&**disk, dirs, || progress(Progress::Completing))?;
    let may_have_work = completed.is_some()
        || dirs.has_database(&**disk, Format::Etcd)?
        || find_format(&**disk, dirs)? == Some(Format::Etcd);
    if !may_have_work {
        return Ok(None);
    }
    let mut locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
    // If there was no file to lock, Quorate's lock file is created to keep other processes out.
    if locks.is_empty() {
        locks.lock_member(&**disk, dirs)?;
    }
    // Another process may have begun or finished a conversion before the locks were free.
    if exists(&**disk, &Journal::path(dirs))? {
        return Err(Error::InUse(Journal::path(dirs)));
    }
    if find_format(&**disk, dirs)? != Some(Format::Etcd) {
        return remove_empty_database(&**disk, dirs).map(|()| None);
    }
    progress(Progress::Checking);
    let Some(mut plan) = Plan::read(&**disk, dirs, options.new_cluster.as_ref())? else {
        return remove_empty_database(&**disk, dirs).map(|()| None);
    };
    let members = plan.final_members(&**disk)?;
    check(plan.state.identity.member_id, &members).map_err(Error::Refused)?;
    // Plan the import of the v2 store, if the options ask for it.
    plan.keep_v2_keys(&**disk, options)?;
    // Files from a failed attempt are removed first, so that the check counts their space as free.
    journal::remove_staging(&**disk, dirs)?;
    let needed = plan.check(&**disk, dirs, options)?;
    progress(Progress::Writing {
        state: &plan.state,
        needed_bytes: needed.total_bytes(),
    });
    journal::convert(&**disk, dirs, &mut locks, Format::Etcd, |staging| {
        let rows_total = plan.database.rows;
        plan.database.copy_to(
            disk,
            &staging.database(Format::Quorate),
            plan.state.identity,
            plan.applied,
            plan.membership.as_ref(),
            &mut |rows| progress(Progress::Copied { rows, rows_total }),
        )?;
        write_log(disk, staging, &plan, options)?;
        set_new_history(&**disk, dirs, plan.is_new_history)
    })?;
    Ok(Some(TakeOver {
        state: plan.state,
        is_new_cluster: plan.log.is_none(),
        torn_write: plan.log.and_then(|log| log.torn_write),
        v2_keys: plan.v2_keys.count(),
        imports_v2_keys: !plan.import.is_empty(),
        unsaved_entries: plan.unsaved_entries,
    }))
}

/// Returns true if [`take_over`] has work to do, or a reason to fail.
pub fn needs_take_over(disk: &dyn Disk, dirs: &Directories) -> bool {
    exists(disk, &Journal::path(dirs)).unwrap_or(true)
        || dirs.has_database(disk, Format::Etcd).unwrap_or(true)
        || dirs.lacks_link(disk).unwrap_or(true)
        || !matches!(find_format(disk, dirs), Ok(None | Some(Format::Quorate)))
}

/// Makes the checks of [`take_over`] without changing anything or keeping a lock, so that etcd may still run. Returns the member
/// and the estimated size of the new files; `None` if there is nothing to convert.
///
/// # Errors
/// Those of the conversion. Beside a running etcd, a file may also have changed while it was read.
pub fn check_take_over(
    disk: &dyn Disk,
    dirs: &Directories,
    options: &Options,
    check: &MemberCheck<'_>,
) -> Result<Option<(MemberState, u64)>, Error> {
    // This fails if the directory has two databases that do not belong together.
    dirs.find_database(disk)?;
    // Nothing is converted if a conversion is already committed, or if the database is Quorate's.
    if exists(disk, &Journal::path(dirs))?
        || dirs.lacks_link(disk)?
        || find_format(disk, dirs)? != Some(Format::Etcd)
    {
        return Ok(None);
    }
    let Some(mut plan) = Plan::read(disk, dirs, options.new_cluster.as_ref())? else {
        return Ok(None);
    };
    let members = plan.final_members(disk)?;
    check(plan.state.identity.member_id, &members).map_err(Error::Refused)?;
    plan.keep_v2_keys(disk, options)?;
    let needed = plan.check(disk, dirs, options)?;
    Ok(Some((plan.state, needed.total_bytes())))
}

/// Returns true if etcd or Quorate runs on a directory.
pub fn is_in_use(disk: &dyn Disk, dirs: &Directories) -> bool {
    matches!(
        dirs.lock_existing(disk, OpenMode::Read),
        Err(Error::InUse(_))
    )
}

/// Completes a conversion that was committed. Returns the format from which it converted, if there was one. Calls
/// `on_start` before it moves any file.
pub(crate) fn complete_interrupted(
    disk: &dyn Disk,
    dirs: &Directories,
    on_start: impl FnOnce(),
) -> Result<Option<Format>, Error> {
    if !exists(disk, &Journal::path(dirs))? {
        return Ok(None);
    }
    let _lock = dirs.lock(disk)?;
    // Another process may have completed the conversion before the lock was acquired.
    let Some(journal) = Journal::read(disk, dirs)? else {
        return Ok(None);
    };
    on_start();
    journal.complete(disk, dirs)?;
    Ok(Some(journal.kept.format))
}

/// Returns the format of a directory without a journal; `None` if it has no member. Fails if it has Quorate's database and one
/// of etcd with data, or if it has no member but the staging directory of a conversion.
pub(crate) fn find_format(disk: &dyn Disk, dirs: &Directories) -> Result<Option<Format>, Error> {
    let format = dirs.format(disk)?;
    let has_etcd_data = || -> Result<bool, Error> {
        Ok(dirs.has_database(disk, Format::Etcd)?
            && !Database::open(disk, dirs.database(Format::Etcd))?.is_empty())
    };
    match format {
        // A conversion was interrupted while it moved the files, and its journal is in another `--wal-dir` than this one.
        None if exists(disk, &dirs.join(STAGING_DIR).snap)? => Err(dirs.log_missing()),
        // A database of etcd is in the place of the one that belongs to Quorate's log. An empty one does not count.
        Some(Format::Etcd)
            if dirs.has_any_link(disk)? && dirs.log_format(disk)? == Some(Format::Quorate) =>
        {
            match has_etcd_data()? {
                true => Err(Error::Overwritten(dirs.database(Format::Etcd))),
                false => Ok(Some(Format::Quorate)),
            }
        }
        Some(Format::Quorate) if has_etcd_data()? => Err(Error::BothFormats {
            etcd: dirs.database(Format::Etcd),
            quorate: dirs.database(Format::Quorate),
        }),
        _ => Ok(format),
    }
}

/// Removes etcd's database if it exists; the caller has checked that it is empty. etcd creates such a file before it finds out
/// that it cannot start.
fn remove_empty_database(disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
    let path = dirs.database(Format::Etcd);
    if dirs.has_database(disk, Format::Etcd)? {
        disk.remove_file(&path).map_err(io_error("remove", &path))?;
        sync_dir(disk, &dirs.snap)?;
    }
    Ok(())
}

/// Writes the file that marks a cluster restored from a backup, or removes it if `is_new` is false. An earlier
/// conversion may have left one, and etcd may have run since.
fn set_new_history(disk: &dyn Disk, dirs: &Directories, is_new: bool) -> Result<(), Error> {
    if is_new {
        return mark_new_history(disk, &dirs.data).map_err(io_error("write into", &dirs.data));
    }
    let member = dirs.data.join("member");
    let path = member.join(NEW_HISTORY_FILE);
    if exists(disk, &path)? {
        disk.remove_file(&path).map_err(io_error("remove", &path))?;
        sync_dir(disk, &member)?;
    }
    Ok(())
}

/// Creates Quorate's log in `staging` with the plan's snapshot position, entries and hard state, and syncs it. The
/// entries that import the v2 store, if any, follow etcd's.
fn write_log(
    disk: &Arc<dyn Disk>,
    staging: &Directories,
    plan: &Plan,
    options: &Options,
) -> Result<(), Error> {
    let identity = plan.state.identity;
    let created = Wal::create(disk.clone(), &staging.wal, identity, options.wal.clone());
    let mut wal = created.map_err(Error::Wal)?;
    let mut append = |batch| wal.append(&[batch]).map(drop).map_err(Error::Wal);
    // The first batch has the snapshot position, and the last one the hard state.
    let mut batch = Batch {
        snapshot: (plan.mark.index > 0).then_some(plan.mark),
        ..Batch::default()
    };
    let mut batch_bytes = 0;
    let mut push = |entry: Entry| {
        batch_bytes += entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
        batch.entries.push(entry);
        if batch_bytes >= APPEND_BYTES {
            batch_bytes = 0;
            append(std::mem::take(&mut batch))?;
        }
        Ok(())
    };
    if let Some(log) = &plan.log {
        log.visit(&**disk, plan.entries(), &mut push)?;
    }
    plan.import.iter().cloned().try_for_each(push)?;
    batch.hard_state = Some(plan.state.hard_state);
    batch.must_sync = true;
    append(batch)
}
