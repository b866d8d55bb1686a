//! Description of a data directory of either format.
use std::sync::Arc;

use quorate_disk::{Disk, OpenMode};

use crate::Options;
use crate::directories::{Directories, Format, exists, file_bytes};
use crate::error::Error;
use crate::from_etcd::find_format;
use crate::journal::Journal;
use crate::kept_files::{KeptFiles, kept_files};
use crate::log_reader::TornWrite;
use crate::plan::Plan;
use crate::state::MemberState;
use crate::to_etcd::StoppedMember;

/// Description of a data directory.
#[derive(Debug)]
#[non_exhaustive]
pub struct Inspection {
    /// Format of the files; `None` if there are none, or during a conversion.
    pub format: Option<Format>,
    /// The member; `None` if its files cannot be read.
    pub state: Option<MemberState>,
    /// Size of the database in bytes.
    pub database_bytes: u64,
    /// Size of the log in bytes.
    pub log_bytes: u64,
    /// Files from before conversions.
    pub kept: Vec<KeptFiles>,
    /// Action of a start of Quorate with default options, or the reason why it would fail.
    pub start: Result<StartAction, Error>,
}

/// Action of a start of Quorate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

/// Describes a data directory without changing it. Reads all of etcd's files, and the log and the metadata of Quorate's. The
/// files of a running member are not read.
///
/// # Errors
/// [`Error::Io`] if the files cannot be listed. All other errors are in [`Inspection::start`].
pub fn inspect(disk: &Arc<dyn Disk>, dirs: &Directories) -> Result<Inspection, Error> {
    let is_converting = exists(&**disk, &Journal::path(dirs))?;
    let format = dirs.format(&**disk)?.filter(|_| !is_converting);
    let database_bytes = match format.map(|format| dirs.database(format)) {
        Some(path) if exists(&**disk, &path)? => file_bytes(&**disk, &path)?,
        _ => 0,
    };
    let segments = dirs.segments(&**disk)?;
    let sizes = segments.iter().map(|s| file_bytes(&**disk, &s.path));
    let mut state = None;
    Ok(Inspection {
        format,
        database_bytes,
        log_bytes: sizes.sum::<Result<_, _>>()?,
        kept: kept_files(&**disk, dirs)?,
        start: start_action(disk, dirs, &mut state),
        state,
    })
}

/// Determines what a start of Quorate would do with the directory. Sets `state` as soon as the member is read, so that
/// it is there even if a later check fails.
fn start_action(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    state: &mut Option<MemberState>,
) -> Result<StartAction, Error> {
    let _locks = dirs.lock_existing(&**disk, OpenMode::Read)?;
    if Journal::read(&**disk, dirs)?.is_some() {
        return Ok(StartAction::CompleteConversion);
    }
    match find_format(&**disk, dirs)? {
        None => Ok(StartAction::Bootstrap),
        Some(Format::Quorate) => match StoppedMember::open(disk, dirs) {
            Ok(member) => {
                *state = Some(member.state);
                Ok(StartAction::Restart)
            }
            Err(Error::StartFirst { .. }) => Ok(StartAction::Recover),
            Err(error) => Err(error),
        },
        Some(Format::Etcd) => match Plan::read(&**disk, dirs, None) {
            Ok(None) => Ok(StartAction::Bootstrap),
            Ok(Some(plan)) => {
                *state = Some(plan.state.clone());
                let needed = plan.check(&**disk, dirs, &Options::default())?;
                Ok(StartAction::TakeOver {
                    needed_bytes: needed.total_bytes(),
                    torn_write: plan.log.and_then(|log| log.torn_write),
                })
            }
            Err(Error::LogMissing { .. }) if Plan::is_backup(&**disk, dirs)? => {
                Ok(StartAction::RestoreBackup)
            }
            Err(error) => Err(error),
        },
    }
}
