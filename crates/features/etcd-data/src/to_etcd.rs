//! Conversion of a directory of Quorate to etcd's format.
//!
//! The result is that of a member of etcd that has just installed a snapshot at the applied index: the database, a snapshot file
//! with the v2 store for versions before 3.7, and a log with the later entries.
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::Backend;
use quorate_core::{BboltEncoder, Cluster, image_file, rows_file};
use quorate_disk::{CopyOnWriteDisk, Disk, File, OpenMode};
use quorate_proto::Version;
use quorate_wal::{Entry, HardState, SnapshotMark, Wal};

use crate::database::{Summary, backend_options};
use crate::directories::{Directories, Format, exists};
use crate::error::{Error, corrupt, database_error, io_error};
use crate::from_etcd::{complete_interrupted, find_format};
use crate::journal::{self, Journal};
use crate::log_writer::{LogWriter, segment_name};
use crate::membership::{Change, is_v2_request};
use crate::plan::Plan;
use crate::snapshot_file;
use crate::space::{ENTRY_OVERHEAD_BYTES, Needed};
use crate::state::MemberState;

/// First version of etcd that cannot apply requests to the v2 store.
const VERSION_WITHOUT_V2: Version = Version { major: 3, minor: 7 };
/// Number of bytes that are written at once.
pub(crate) const WRITE_BYTES: usize = 1 << 20;
/// Space for the snapshot file, the journal and the directories, in bytes.
const SMALL_FILES_BYTES: u64 = 1 << 20;
/// Size of the segment that etcd preallocates when it starts, in bytes. Source: etcd v3.7.1 server/storage/wal/wal.go
/// `SegmentSizeBytes`, file_pipeline.go.
const ETCD_PREALLOCATED_BYTES: u64 = 64_000_000;

/// A stopped member of Quorate, opened without changing its files.
pub(crate) struct StoppedMember {
    pub(crate) state: MemberState,
    backend: Backend,
    /// Entries after the applied index.
    entries: Vec<Entry>,
}

/// Converts a directory of Quorate to etcd's format, after completing an interrupted conversion.
///
/// # Errors
/// See [`Error`]. A directory that is etcd's already is [`Error::NoMember`].
///
/// # Durability
/// The new files are durable and in place when this returns.
pub fn to_etcd(disk: &Arc<dyn Disk>, dirs: &Directories) -> Result<MemberState, Error> {
    dirs.lock_and_finish_replacements(&**disk)?;
    let completed = complete_interrupted(&**disk, dirs, || {})?;
    let mut locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
    // Another process may have begun a conversion before the locks were acquired.
    if exists(&**disk, &Journal::path(dirs))? {
        return Err(Error::InUse(Journal::path(dirs)));
    }
    let no_member = || Error::NoMember {
        dir: dirs.data.clone(),
        format: Format::Quorate,
    };
    // The interrupted conversion was from Quorate to etcd and is now complete, so only the state remains to be read.
    if completed == Some(Format::Quorate) {
        let plan = Plan::read(&**disk, dirs, None)?;
        return plan.map(|plan| plan.state).ok_or_else(no_member);
    }
    if find_format(&**disk, dirs)? != Some(Format::Quorate) {
        return Err(no_member());
    }
    // If a copy of the directory has left the database only under etcd's name, rename it back to `quorate.db`.
    if dirs.lacks_link(&**disk)? {
        dirs.unlink_database(&**disk)?;
    }
    let path = dirs.database(Format::Quorate);
    let member = StoppedMember::open(disk, dirs, &path)?;
    member.check_entries()?;
    let txn = member.backend.read().map_err(database_error(&path))?;
    let image = BboltEncoder::open(txn).map_err(database_error(&path))?;
    let cluster = Cluster::restore(&member.backend, 0);
    let cluster = cluster.map_err(|error| corrupt(&path, 0, error.to_string()))?;
    let sizes = member.entries.iter().map(|entry| entry.data.len() as u64);
    let entry_bytes: u64 = sizes.map(|bytes| bytes + ENTRY_OVERHEAD_BYTES).sum();
    let needed = Needed {
        database_bytes: image.image_bytes() + SMALL_FILES_BYTES,
        log_bytes: entry_bytes + ETCD_PREALLOCATED_BYTES,
    };
    // Files from a failed attempt are removed first, so that the check counts their space as free.
    journal::remove_staging(&**disk, dirs)?;
    needed.check(&**disk, dirs)?;
    journal::convert(&**disk, dirs, &mut locks, Format::Quorate, |staging| {
        write_database(&**disk, staging, image)?;
        member.write_log(&**disk, staging, &cluster)
    })?;
    Ok(member.state)
}

impl StoppedMember {
    /// Reads the log and opens the database at `path`. Fails if they do not fit together. Opening may repair either, so
    /// it goes through a copy-on-write view that leaves the files unchanged.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dirs: &Directories,
        path: &Path,
    ) -> Result<Self, Error> {
        if dirs.segments(&**disk)?.is_empty() {
            return Err(dirs.log_missing());
        }
        let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(disk.clone()));
        let opened = Wal::open(view.clone(), &dirs.wal, quorate_wal::Options::default());
        let (_, mut log) = opened.map_err(Error::Wal)?;
        let mark = log.snapshot.unwrap_or_default();
        let too_old =
            |applied_index| database_too_old(&**disk, dirs, path, applied_index, mark.index);
        if !exists(&**disk, path)? {
            return Err(too_old(0));
        }
        let backend = Backend::open(view, path, backend_options(log.identity, false));
        let backend = backend.map_err(database_error(path))?;
        let summary = Summary::of_backend(&backend).map_err(database_error(path))?;
        let last_index = log.entries.last().map_or(mark.index, |entry| entry.index);
        if summary.index < mark.index {
            return Err(too_old(summary.index));
        }
        if summary.index > last_index {
            return Err(Error::MissingEntries {
                wal_dir: dirs.wal.clone(),
                first_index: last_index + 1,
                last_index: summary.index,
            });
        }
        log.entries.retain(|entry| entry.index > summary.index);
        let mut state = MemberState::new(log.identity, &summary, &summary.membership);
        state.last_index = last_index;
        state.hard_state = HardState {
            commit: log.hard_state.commit.max(summary.index),
            ..log.hard_state
        };
        // An unapplied entry may raise the cluster version, and with it the oldest etcd that can run the member.
        for change in log.entries.iter().filter_map(Change::of) {
            if let Change::Version(version) = change {
                state.etcd_version_min = state.etcd_version_min.max(Version::parse(&version));
            }
        }
        Ok(Self {
            state,
            backend,
            entries: log.entries,
        })
    }

    /// Returns the size that the database has in etcd's format, in bytes. Reads no large value.
    pub(crate) fn etcd_database_bytes(&self) -> Option<u64> {
        let image = BboltEncoder::open(self.backend.read().ok()?).ok()?;
        Some(image.image_bytes())
    }

    /// Fails if an unapplied entry is a request to the v2 store and the member needs etcd 3.7 or later, which crashes
    /// at it.
    fn check_entries(&self) -> Result<(), Error> {
        let is_rejected = self.state.etcd_version_min >= Some(VERSION_WITHOUT_V2);
        match self.entries.iter().find(|entry| is_v2_request(entry)) {
            Some(entry) if is_rejected => Err(Error::StartFirst {
                format: Format::Quorate,
                why: format!(
                    "etcd 3.7 cannot apply entry {}, which an older version wrote",
                    entry.index
                ),
            }),
            _ => Ok(()),
        }
    }

    /// Writes etcd's log as one segment with the unapplied entries, and a snapshot file if any entry was applied. etcd begins a
    /// new segment at its next write if this one is too large.
    fn write_log(
        &self,
        disk: &dyn Disk,
        staging: &Directories,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let mut writer = LogWriter::new(self.state.identity);
        let applied = self.backend.durable();
        if applied.index > 0 {
            let mark = SnapshotMark {
                index: applied.index,
                term: applied.term,
            };
            let v2_store = cluster.to_v2_store().into();
            let mut file = NewFile::create(disk, &staging.snap.join(snapshot_file::name(mark)))?;
            file.append(&snapshot_file::encode(mark, cluster.conf_state(), v2_store))?;
            file.sync()?;
            writer.snapshot(mark, Some(cluster.conf_state()));
        }
        let mut file = NewFile::create(disk, &staging.wal.join(segment_name(0, 0)))?;
        for entry in &self.entries {
            writer.entry(entry);
            if writer.output.len() >= WRITE_BYTES {
                file.append(&std::mem::take(&mut writer.output))?;
            }
        }
        writer.hard_state(self.state.hard_state);
        file.append(&writer.output)?;
        file.sync()
    }
}

/// Returns the error for a database at `path` that is missing, or older than the snapshot after which the log begins.
/// It is `StartFirst` if starting Quorate would recover from that, and `MissingSnapshot` otherwise.
fn database_too_old(
    disk: &dyn Disk,
    dirs: &Directories,
    path: &Path,
    applied_index: u64,
    snapshot_index: u64,
) -> Error {
    let received_names = [rows_file(snapshot_index), image_file(snapshot_index)];
    let is_present = |name: &String| disk.exists(&dirs.snap.join(name)).unwrap_or(false);
    // A start creates the database from a complete log, or installs the received snapshot.
    let can_start_recover = snapshot_index == 0 || received_names.iter().any(is_present);
    if can_start_recover {
        return Error::StartFirst {
            format: Format::Quorate,
            why: format!("{} is not up to date with the WAL", path.display()),
        };
    }
    Error::MissingSnapshot {
        path: dirs.snap.join(image_file(snapshot_index)),
        applied_index,
        snapshot_index,
    }
}

/// Writes an image as etcd's database in `staging`, and syncs it.
fn write_database(
    disk: &dyn Disk,
    staging: &Directories,
    mut image: BboltEncoder,
) -> Result<(), Error> {
    let mut file = NewFile::create(disk, &staging.database(Format::Etcd))?;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let read = (&mut image)
            .take(WRITE_BYTES as u64)
            .read_to_end(&mut buffer);
        if read.map_err(io_error("encode", &file.path))? == 0 {
            return file.sync();
        }
        file.append(&buffer)?;
    }
}

/// A file that is written from front to back.
pub(crate) struct NewFile {
    file: Box<dyn File>,
    path: PathBuf,
    len: u64,
}

impl NewFile {
    pub(crate) fn create(disk: &dyn Disk, path: &Path) -> Result<Self, Error> {
        let file = disk.open(path, OpenMode::Create);
        Ok(Self {
            file: file.map_err(io_error("create", path))?,
            path: path.to_owned(),
            len: 0,
        })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let written = self.file.write_all_at(bytes, self.len);
        self.len += bytes.len() as u64;
        written.map_err(io_error("write", &self.path))
    }

    pub(crate) fn sync(self) -> Result<(), Error> {
        self.file.sync_all().map_err(io_error("sync", &self.path))
    }
}
