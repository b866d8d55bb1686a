//! Reads the v2 store of a directory of etcd: a snapshot, and the entries that were written after it.

use bytes::Bytes;
use quorate_disk::Disk;
use quorate_wal::Entry;

use crate::directories::Directories;
use crate::error::{Error, corrupt};
use crate::log_reader::{Log, map};
use crate::snapshot_file;

/// Stored form of the v2 store of etcd 3.5 or older.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredV2Store {
    /// JSON of the store in the newest snapshot; `None` if the log is complete from its first entry.
    pub snapshot: Option<Bytes>,
    /// Entries after the snapshot, also those that are not known to be committed: the log records a commit only later.
    pub entries: Vec<Entry>,
}

/// Reads the v2 store in the directory of a stopped member. It needs no database, and changes nothing.
///
/// # Errors
/// [`Error::Corrupt`] or [`Error::MissingEntries`] if the log or the snapshot is damaged or missing.
pub fn read_v2_store(disk: &dyn Disk, dirs: &Directories) -> Result<StoredV2Store, Error> {
    let log = Log::read_from_snapshot_file(disk, dirs)?;
    let mut store = StoredV2Store::default();
    if log.snapshot.index > 0 {
        let path = dirs.snap.join(snapshot_file::name(log.snapshot));
        let json = snapshot_file::decode(&map(disk, &path)?, log.snapshot);
        store.snapshot = Some(json.map_err(|what| corrupt(&path, 0, what))?);
    }
    log.visit(disk, &log.entries, |entry| {
        store.entries.push(entry);
        Ok(())
    })?;
    Ok(store)
}
