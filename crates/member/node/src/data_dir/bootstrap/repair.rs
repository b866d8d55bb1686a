//! Replaces the database of a stopped member with the state of another one. The log stays, with its term, vote and later entries.
//!
//! | step | a start after a crash in it |
//! |---|---|
//! | the rows are loaded into `INDEX.state.db` | removes that file, and finds the old database |
//! | `INDEX` is marked in the log, as a received snapshot is | installs the new database if the old one is older and opens; else finds the old one |
//! | the old database is moved away | installs the new database |
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_backend::Applied;
use quorate_core::{BACKEND_FILE, BulkLoad, ImageError, RowDecoder, is_received_file};
use quorate_wal::{Batch, HardState, Identity, Recovered, SnapshotMark, Wal};

use super::{Error, SnapshotDir, disk_error};
use crate::data_dir::{DataDir, Facts, OldFiles};

const READ_BYTES: usize = 256 << 10;

/// A data directory whose log is intact, and whose database may be replaced.
pub struct Repair<'a> {
    wal: Wal,
    log: Recovered,
    place: SnapshotDir,
    dir: &'a DataDir,
}

/// Reason why a state was not installed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The rows cannot be received.
    #[error("cannot receive the state: {0}")]
    Receive(io::Error),
    /// The rows are malformed, or cannot be stored.
    #[error("cannot load the state: {0}")]
    Load(#[from] ImageError),
    /// The state does not belong to this member's log, as the text says.
    #[error("rejected the received state: {0}")]
    Unfit(String),
    /// The log or the directory cannot be changed.
    #[error("{0}")]
    Directory(#[from] Error),
}

impl InstallError {
    /// Returns true if a later attempt with the same source may succeed. A source sends only a current state, so one that does not
    /// fit this member's log never will.
    #[must_use]
    pub fn may_recover(&self) -> bool {
        matches!(self, Self::Receive(_) | Self::Load(_))
    }
}

impl Error {
    /// Returns true if the database is damaged, missing or too old, so that a [`Repair`] helps.
    #[must_use]
    pub fn is_of_database(&self) -> bool {
        use quorate_backend::Error::{Corrupt, ForeignFile, Io};
        match self {
            // An unreadable sector has no `ErrorKind` of its own, so all I/O errors count but refusals.
            Self::Backend(Io { source, .. }) => !quorate_disk::is_refusal(source),
            Self::Backend(error) => matches!(error, Corrupt { .. } | ForeignFile { .. }),
            error => matches!(
                error,
                Self::Recovery(_) | Self::ConfState | Self::BackendTooOld { .. }
            ),
        }
    }
}

impl<'a> Repair<'a> {
    /// Locks the data directory, and reads the log.
    ///
    /// # Errors
    /// The directory is in use, or its log is missing or damaged.
    pub fn begin(dir: &'a mut DataDir) -> Result<Self, Error> {
        dir.lock_for_change()?;
        let disk = dir.disk();
        let options = dir.options();
        let wal_dir = options.wal_dir();
        let (wal, log) =
            Wal::open(disk.clone(), &wal_dir, options.wal.clone()).map_err(Error::Wal)?;
        let backend_options = quorate_backend::Options {
            identity: Some(quorate_backend::Identity {
                cluster_id: log.identity.cluster_id,
                member_id: log.identity.member_id,
            }),
            ..options.backend
        };
        let snap_dir = dir.snap_dir();
        Ok(Self {
            place: SnapshotDir::new(
                disk,
                &snap_dir,
                snap_dir.join(BACKEND_FILE),
                backend_options,
            ),
            wal,
            log,
            dir,
        })
    }

    /// Returns the ids of the member and of its cluster.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.log.identity
    }

    /// Fails if the WAL has never recorded a leader's term, because it may then have replaced a lost WAL. Installing a
    /// state would hide that loss from the startup checks.
    ///
    /// # Errors
    /// The reason in words.
    pub fn check_log(&self) -> Result<(), String> {
        if self.log.hard_state.term > super::INITIAL_TERM {
            return Ok(());
        }
        Err(
            "this member's WAL has never recorded a leader, so an earlier WAL may have been lost"
                .to_owned(),
        )
    }

    /// Loads another member's state from `rows`, checks it against the WAL, marks it there as a snapshot, and moves the
    /// old database away, so that the next start installs the state. Returns its applied index.
    ///
    /// `old_files` says whether the old database must be kept, and `facts` describe the directory as it was when that
    /// was decided. With `keeps_log`, a copy of the WAL is kept too.
    ///
    /// # Errors
    /// See [`InstallError`]. The old database is still in its place, unless the error is `Directory`.
    ///
    /// # Durability
    /// All of it is durable when this returns.
    pub fn install(
        mut self,
        rows: &mut dyn Read,
        facts: &Facts,
        old_files: OldFiles,
        keeps_log: bool,
    ) -> Result<u64, InstallError> {
        self.check_log().map_err(InstallError::Unfit)?;
        let (path, applied) = self.load(rows)?;
        if let Err(why) = self.check(&path, applied) {
            // The next start removes a file that is left.
            let _ = self.place.disk.remove_file(&path);
            return Err(InstallError::Unfit(why));
        }
        self.dir.prepare_repair(facts, old_files, keeps_log)?;
        self.mark(applied)?;
        self.dir.move_database(facts, old_files)?;
        Ok(applied.index)
    }

    /// Loads the rows into a new database in the snapshot directory. Returns its path and its last applied entry.
    fn load(&self, rows: &mut dyn Read) -> Result<(PathBuf, Applied), InstallError> {
        let SnapshotDir {
            disk,
            snap_dir,
            options,
            ..
        } = &self.place;
        // A file from an earlier attempt may have the name that this attempt needs.
        let names = disk
            .read_dir(snap_dir)
            .map_err(disk_error("list", snap_dir))?;
        for name in names {
            if is_received_file(&name.to_string_lossy()) {
                let path = snap_dir.join(name);
                disk.remove_file(&path)
                    .map_err(disk_error("remove", &path))?;
            }
        }
        let load = BulkLoad::begin(disk, snap_dir, 0, *options)?;
        let mut decoder = RowDecoder::default();
        let mut bytes = vec![0; READ_BYTES];
        loop {
            let len = rows.read(&mut bytes).map_err(InstallError::Receive)?;
            if len == 0 {
                break;
            }
            decoder.push(&bytes[..len]);
            while let Some(batch) = decoder.next_batch()? {
                load.append(&batch)?;
            }
        }
        let (batch, info) = decoder.finish()?;
        load.append(&batch)?;
        Ok((load.persist(info)?, info.applied))
    }

    /// Checks the received database at `path`, whose last entry has `index` and `term`. It must list this member, reach
    /// the start of the WAL, and agree with the entries that the WAL has committed.
    fn check(&self, path: &Path, Applied { index, term, .. }: Applied) -> Result<(), String> {
        let members = self.place.read_database_metadata(path)?.conf_state;
        let own_id = self.log.identity.member_id;
        let wal_start = self.log.snapshot.unwrap_or_default();
        let term_in_wal = match self.log.entries.iter().find(|entry| entry.index == index) {
            Some(entry) => Some(entry.term),
            None if index == wal_start.index => Some(wal_start.term),
            None => None,
        };
        if !members.voters.contains(&own_id) && !members.learners.contains(&own_id) {
            Err("it does not list this member".to_owned())
        } else if index < wal_start.index {
            Err(format!(
                "it ends at entry {index}, but the WAL begins after entry {}",
                wal_start.index
            ))
        } else if index <= self.log.hard_state.commit && term_in_wal != Some(term) {
            Err(format!(
                "its entry {index} differs from the one that this member committed"
            ))
        } else {
            Ok(())
        }
    }

    /// Appends a snapshot marker for the received state to the WAL. The WAL keeps its later entries if it contains the
    /// state's last entry. Otherwise it drops them, because they can never be committed.
    fn mark(&mut self, Applied { index, term, .. }: Applied) -> Result<(), Error> {
        let mark = SnapshotMark { index, term };
        let before = self.log.hard_state;
        if self.log.snapshot == Some(mark) {
            return Ok(());
        }
        let hard_state = HardState {
            term: before.term.max(term),
            vote: if term > before.term { 0 } else { before.vote },
            commit: before.commit.max(index),
        };
        let batch = Batch {
            snapshot: Some(mark),
            hard_state: Some(hard_state),
            must_sync: true,
            ..Batch::default()
        };
        self.wal.append(&[batch]).map(drop).map_err(Error::Wal)
    }
}
