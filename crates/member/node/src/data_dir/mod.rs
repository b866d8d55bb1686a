//! The data directory of a stopped member: its lock, the [`Facts`] that a start decides by, and all changes that a start makes.
//!
//! A path does not identify a directory. `DataDir` therefore pins the data, `member`, snapshot and WAL directories in a `PinnedDisk`, which
//! resolves all later paths from their handles. The lints of this crate forbid other ways to open a file.
//!
//! Startup uses these files in `member`, which earlier releases ignore:
//!
//! - `history` has the part of the lineage that is no longer in the WAL, as JSON plus a CRC-32C line. It is ignored unless it matches the
//!   WAL.
//! - `lost.json` is evidence that this member ID has lost data. A peer's claim counts only if the peer provably shares the lineage, or if
//!   no client has written here.
//! - `forced.json` lists the flags that have already taken effect.
//! - `own-urls.json` lists the addresses at which the member has run since `--update-peer-urls` last moved it.
//! - `quorate.db.replaced.history`, and `replaced.history` next to the WAL, have the lineage of replaced files whose data the cluster
//!   provably contains.
//!
//! Only `set_aside.rs` discards a member's copy of the data.
pub mod bootstrap;
mod copy;
pub(crate) mod force_new_cluster;
pub(crate) mod in_use;
pub(crate) mod moves;
pub(crate) mod notes;
pub(crate) mod options;
pub mod recovery;
mod repairs;
pub(crate) mod reserve;
mod restored_wal;
mod set_aside;
pub(crate) mod snapshot_dir;
pub(crate) mod unused_space;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{Lineage, backend_path};
use quorate_disk::{Disk, File, create_dir_durable};
use quorate_shadow::Record;
use quorate_wal::Wal;

use self::copy::WalUse;
use crate::data_dir::bootstrap::{
    Error, LOCK_FILE, Opened, Options, Start, disk_error, etcd_files, exists,
    lock_and_finish_replacements,
};
use crate::data_dir::recovery::Restore;

pub(crate) use self::copy::is_one_lineage;
pub use self::copy::{DataCopy, Peer};
pub use self::notes::{Forced, store_history, store_loss, store_sources};
pub use self::repairs::{Fault, Repairs};
pub use self::set_aside::{Note, OldFiles, REPLACED_FILE};

/// Directory of the database and the snapshots, in the data directory.
pub(crate) const SNAP_DIR: &str = "member/snap";
/// Directory of the log, in the data directory, unless `--wal-dir` is set.
pub(crate) const DEFAULT_WAL_DIR: &str = "member/wal";
/// Directory of the temporary files of a restore, in the data directory. `snapshot restore` marks its work with a file of this name.
pub(crate) const RESTORING_DIR: &str = quorate_core::RESTORING;

/// The new database of a salvage, until that is complete.
pub(crate) const UNFINISHED_SALVAGE: &str = "member/snap/quorate.db.salvage";
/// Names that only an interrupted restore, salvage or rejoin leaves in an otherwise empty data directory.
const UNFINISHED: [&str; 5] = [
    RESTORING_DIR,
    "member/snap/quorate.db.restore",
    "member/snap/quorate.db.restore.new",
    UNFINISHED_SALVAGE,
    "member/rejoin.json",
];

/// A data directory, with its lock once that is taken.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    /// Paths and options of the files. The kind of start in them means nothing.
    options: Options,
    lock: Option<Box<dyn File>>,
    /// False if the operator has turned automatic defragmentation off.
    pub(crate) may_shrink: bool,
}

/// Kind of what a data directory has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Content {
    /// No log, and no database with entries.
    #[default]
    Empty,
    /// Files of etcd, or an interrupted conversion.
    Etcd,
    /// The rest of files that were being set aside.
    Moving,
    /// The files of a restore that has ended before its last step.
    Restoring,
    /// A log that has never had a leader or a backup in it.
    Unused,
    /// Any other log, sound or not.
    Data,
    /// A database without a log.
    Database,
}

/// All that a start knows of its directory.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Kind of the files.
    pub content: Content,
    /// Their history. It is missing if there are none, and for a member without peers whose WAL was skipped.
    pub copy: Option<DataCopy>,
    /// A file of work that was interrupted before it had given the member its data.
    pub unfinished: Option<PathBuf>,
    /// Evidence that the member has lost data under its current id.
    pub loss: Option<String>,
    /// The rejoin that is under way.
    pub note: Option<Note>,
    /// Earlier repairs and rejoins.
    pub repairs: Repairs,
    /// Peer URLs of the voters that can repair it.
    pub sources: Vec<Vec<String>>,
    /// Flags that have had their effect.
    pub forced: Forced,
    /// The files of a shadow.
    pub shadow: ShadowFiles,
    /// True if the disk has room for a second database.
    pub has_room: bool,
    /// True if the log was left unread, because the stored history covers the database. Only a restart may go by such facts.
    pub has_skipped_wal: bool,
}

/// Files of a member that is or was a shadow.
#[derive(Clone, Debug, Default)]
pub struct ShadowFiles {
    /// True if there is a record, readable or not.
    pub has_record: bool,
    /// The record.
    pub record: Option<Record>,
    /// True if a snapshot waits for its installation.
    pub has_snapshot: bool,
}

impl DataDir {
    /// Creates the handle. Reads and locks nothing yet.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, options: Options) -> Self {
        Self {
            disk,
            options,
            lock: None,
            may_shrink: true,
        }
    }

    /// Pins the directories that exist, and takes the lock if a member has ever run here. Creates nothing, but finishes the
    /// interrupted replacement of a file.
    ///
    /// # Errors
    /// [`Error::InUse`], or an error of the disk.
    pub fn lock(&mut self) -> Result<(), Error> {
        self.pin_dirs()?;
        if self.lock.is_none() && exists(&self.disk, &self.member_dir().join(LOCK_FILE))? {
            self.take_lock()?;
        }
        Ok(())
    }

    /// Takes the lock, and creates its file if that is needed.
    pub(crate) fn lock_for_change(&mut self) -> Result<(), Error> {
        if self.lock.is_none() {
            let dir = self.member_dir();
            create_dir_durable(&*self.disk, &dir).map_err(disk_error("create", &dir))?;
            self.pin_dirs()?;
            self.take_lock()?;
        }
        Ok(())
    }

    fn take_lock(&mut self) -> Result<(), Error> {
        self.lock = Some(lock_and_finish_replacements(&self.disk, &self.options)?);
        Ok(())
    }

    fn pin_dirs(&self) -> Result<(), Error> {
        for dir in self.options.dirs() {
            if exists(&self.disk, &dir)? {
                self.disk.pin_dir(&dir).map_err(disk_error("open", &dir))?;
            }
        }
        Ok(())
    }

    /// Releases the lock, for a conversion or a restore, which replace the files.
    pub(crate) fn unlock(&mut self) {
        self.lock = None;
    }

    /// Reads the facts about the directory, and changes nothing. `may_skip_wal` leaves the WAL unread if the member has
    /// no peers, or has shut down cleanly.
    ///
    /// # Errors
    /// The directories cannot be listed. Damaged files are no error.
    pub fn read(&self, may_skip_wal: bool) -> Result<Facts, Error> {
        let disk = &*self.disk;
        let path = self.path();
        let mut facts = Facts {
            note: notes::read(disk, path, notes::REJOIN),
            repairs: notes::read(disk, path, notes::REPAIRS),
            sources: notes::read(disk, path, notes::PEERS),
            forced: notes::read(disk, path, notes::FORCED),
            shadow: ShadowFiles {
                has_record: exists(&self.disk, &self.member_dir().join(notes::SHADOW))?,
                record: notes::read(disk, path, notes::SHADOW),
                has_snapshot: exists(&self.disk, &self.member_dir().join(notes::SHADOW_SNAPSHOT))?,
            },
            unfinished: self.find_unfinished()?,
            has_room: true,
            ..Facts::default()
        };
        let has_log = Wal::exists(disk, &self.options.wal_dir()).map_err(Error::Wal)?;
        let has_database = exists(&self.disk, &backend_path(path))?;
        // A restore builds the database here, and moves it into place after the WAL.
        let restored = backend_path(&path.join(RESTORING_DIR).join("data"));
        let is_being_set_aside = facts.note.as_ref().is_some_and(|note| note.is_replaced);
        facts.content = if is_being_set_aside {
            Content::Moving
        } else if quorate_etcd_data::needs_take_over(disk, &etcd_files::directories(&self.options))
        {
            Content::Etcd
        } else if has_log && !has_database && self.disk.exists(&restored).unwrap_or(false) {
            Content::Restoring
        } else if has_log || has_database {
            let has_lost = exists(&self.disk, &self.member_dir().join(notes::LOST))?;
            let wal = match has_log {
                false => WalUse::Missing,
                true if may_skip_wal && !has_lost => WalUse::Optional,
                true => WalUse::Required,
            };
            return Ok(self.read_copy(facts, wal));
        } else {
            Content::Empty
        };
        Ok(facts)
    }

    fn find_unfinished(&self) -> Result<Option<PathBuf>, Error> {
        for path in UNFINISHED.map(|name| self.path().join(name)) {
            if exists(&self.disk, &path)? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Opens the directory on `disk` for a member, and passes the lock on to it. `alone` forces a new cluster. Also
    /// returns the member's lineage.
    ///
    /// Removes files that have become obsolete: the empty database of an interrupted first start, the evidence of lost
    /// data once a new cluster is forced, and the note of a rejoin once the new id has a WAL.
    ///
    /// # Errors
    /// Those of [`bootstrap::open`].
    pub fn open(
        &mut self,
        disk: &Arc<dyn Disk>,
        start: Start,
        alone: bool,
        restore: Restore,
    ) -> Result<(Opened, Lineage), Error> {
        if start.identity().is_some() {
            self.remove_unused_database()?;
        }
        let options = Options {
            start,
            alone,
            ..self.options.clone()
        };
        let opened =
            bootstrap::open_with_lock(disk, &options, restore, self.lock.take(), self.may_shrink)?;
        if alone {
            notes::remove(&*self.disk, self.path(), notes::LOST)?;
        }
        if opened.is_new {
            Note::remove(&*self.disk, self.path());
        }
        let lineage = self.recover_lineage(&opened);
        Ok((opened, lineage))
    }

    /// Stores which flags have had their effect, unless that is stored already.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn note_forced(&self, facts: &Facts, forced: &Forced) -> Result<(), Error> {
        match facts.forced == *forced {
            true => Ok(()),
            false => notes::write(&*self.disk, self.path(), notes::FORCED, forced),
        }
    }

    /// Stores the list of repairs. A failure is only logged: the repair then does not count toward the daily limit.
    pub fn note_repairs(&self, repairs: &Repairs) {
        if let Err(error) = notes::write(&*self.disk, self.path(), notes::REPAIRS, repairs) {
            tracing::warn!(%error, "cannot record the repair");
        }
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn path(&self) -> &Path {
        &self.options.data_dir
    }

    pub(crate) fn member_dir(&self) -> PathBuf {
        self.path().join("member")
    }

    pub(crate) fn snap_dir(&self) -> PathBuf {
        self.options.snap_dir()
    }
}
