//! Description of a data directory of either format.
use std::sync::Arc;

use quorate_disk::{Disk, OpenMode};

use crate::Options;
use crate::directories::{Directories, Format, exists, file_bytes};
use crate::error::{Error, database_error};
use crate::from_etcd::find_format;
use crate::journal::Journal;
use crate::kept_files::{KeptFiles, kept_files};
use crate::log_reader::TornWrite;
use crate::plan::Plan;
use crate::salvage::{Findings, find_damage};
use crate::state::MemberState;
use crate::to_etcd::StoppedMember;

/// Description of a data directory.
#[derive(Debug)]
pub struct Inspection {
    /// Format of the files; `None` if there are none, or during a conversion.
    pub format: Option<Format>,
    /// The member; `None` if its files cannot be read.
    pub state: Option<MemberState>,
    /// Size of the database in bytes.
    pub database_bytes: u64,
    /// Size that Quorate's database has in etcd's format, in bytes; `None` if it is not read.
    pub etcd_database_bytes: Option<u64>,
    /// Description of each damage in Quorate's database, with its position and the remedy.
    pub damage: Vec<String>,
    /// Size of the log in bytes.
    pub log_bytes: u64,
    /// Files from before conversions.
    pub kept: Vec<KeptFiles>,
    /// Action of a start of Quorate with default options, or the reason why it would fail.
    pub start: Result<StartAction, Error>,
}

/// Action of a start of Quorate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartAction {
    /// There is no member yet: the start creates a cluster or joins one.
    Bootstrap,
    /// The member of Quorate continues.
    Restart,
    /// The start installs a received snapshot or creates the database, and the member continues.
    Recover,
    /// The start completes an interrupted conversion.
    CompleteConversion,
    /// The start takes over the member of etcd.
    TakeOver {
        /// Estimated size of the new files in bytes.
        needed_bytes: u64,
        /// Incomplete write at the end of the log, which is dropped.
        torn_write: Option<TornWrite>,
    },
    /// The database is a backup without a log. The start makes a new cluster of it, if that has only this member.
    RestoreBackup,
}

/// Describes a data directory without changing it. Reads the log and the whole database, unless the member is running.
///
/// # Errors
/// [`Error::Io`] if the files cannot be listed. All other errors are in [`Inspection::start`].
pub fn inspect(disk: &Arc<dyn Disk>, dirs: &Directories) -> Result<Inspection, Error> {
    let is_converting = exists(&**disk, &Journal::path(dirs))?;
    let format = dirs.format(&**disk)?.filter(|_| !is_converting);
    // Without the link, Quorate's database has only the name that etcd uses.
    let database_path = match (format, dirs.lacks_link(&**disk)?) {
        (None, _) => None,
        (Some(_), true) => Some(dirs.database(Format::Etcd)),
        (Some(format), false) => Some(dirs.database(format)),
    };
    let database_bytes = match database_path {
        Some(path) if exists(&**disk, &path)? => file_bytes(&**disk, &path)?,
        _ => 0,
    };
    let segments = dirs.segments(&**disk)?;
    let sizes = segments.iter().map(|s| file_bytes(&**disk, &s.path));
    let mut inspection = Inspection {
        format,
        state: None,
        database_bytes,
        etcd_database_bytes: None,
        damage: Vec::new(),
        log_bytes: sizes.sum::<Result<_, _>>()?,
        kept: kept_files(&**disk, dirs)?,
        start: Ok(StartAction::Bootstrap),
    };
    inspection.start = start_action(disk, dirs, &mut inspection);
    Ok(inspection)
}

/// Determines what a start of Quorate would do with the directory. Adds to `inspection` what it reads, so that
/// this is there even if a later check fails.
fn start_action(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    inspection: &mut Inspection,
) -> Result<StartAction, Error> {
    let _locks = dirs.lock_existing(&**disk, OpenMode::Read)?;
    if dirs.find_interrupted_replacement(&**disk)?.is_some() {
        return Ok(StartAction::Recover);
    }
    if Journal::read(&**disk, dirs)?.is_some() {
        return Ok(StartAction::CompleteConversion);
    }
    match find_format(&**disk, dirs)? {
        None => Ok(StartAction::Bootstrap),
        Some(Format::Quorate) => restart_action(disk, dirs, inspection),
        Some(Format::Etcd) => match Plan::read(&**disk, dirs, None) {
            Ok(None) => Ok(StartAction::Bootstrap),
            Ok(Some(plan)) => {
                inspection.state = Some(plan.state.clone());
                let needed = plan.check(&**disk, dirs, &Options::default())?;
                Ok(StartAction::TakeOver {
                    needed_bytes: needed.total_bytes(),
                    torn_write: plan.log.and_then(|log| log.torn_write),
                })
            }
            // A database without a WAL is usable only if it is a backup snapshot.
            Err(Error::LogMissing { .. }) if Plan::is_backup(&**disk, dirs)? => {
                Ok(StartAction::RestoreBackup)
            }
            Err(error) => Err(error),
        },
    }
}

/// Determines what a start would do with a directory of Quorate. Adds the damage and the member's state to `inspection`.
fn restart_action(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    inspection: &mut Inspection,
) -> Result<StartAction, Error> {
    let path = dirs.find_database(&**disk)?;
    let findings = match exists(&**disk, &path)? {
        true => find_damage(disk, &path),
        false => Findings::default(),
    };
    inspection.damage = findings.texts;
    let member = match StoppedMember::open(disk, dirs, &path) {
        // The database is missing or older than the WAL, in a way that a start recovers from.
        Err(Error::StartFirst { .. }) => return Ok(StartAction::Recover),
        opened => opened?,
    };
    inspection.etcd_database_bytes = member.etcd_database_bytes();
    inspection.state = Some(member.state);
    match findings.fatal {
        Some(error) => Err(database_error(&path)(error)),
        None => Ok(StartAction::Restart),
    }
}
