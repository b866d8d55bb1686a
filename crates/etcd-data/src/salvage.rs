//! The search for damage in Quorate's database, and a copy of what is readable.
use std::collections::BTreeMap;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{
    Applied, Backend, CONSISTENT_INDEX_KEY, Revision, Scanned, Scanner, TERM_KEY, Table, TableRow,
};
use quorate_core::BboltEncoder;
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode};
use quorate_snap::ImageHash;
use quorate_wal::{Recovered, Wal};

use crate::database::COMPACTION_KEYS;
use crate::directories::{Directories, Format, exists, remove_if_exists, sync_dir};
use crate::error::{Error, database_error, io_error};
use crate::from_etcd::find_format;
use crate::journal::Journal;

mod rebuild;
mod replay;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Size of the rows at which a batch ends, in bytes. Each batch is written in one transaction.
const BATCH_BYTES: usize = 8 << 20;
/// Name of the new database while it is written.
const UNFINISHED_FILE: &str = "quorate.db.salvage";
/// Name of the database to which the end of the log is applied.
const REPLAY_FILE: &str = "quorate.db.replay";
/// Key of a row in `meta` that each salvage changes. **Shape:** a number other than 0, in 8 bytes, big-endian.
const MARK_KEY: &[u8] = b"quorateSalvage";

/// Damage in a database.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Description of each damage, with its position and the remedy.
    pub(crate) texts: Vec<String>,
    /// First damage that a start would meet.
    pub(crate) fatal: Option<quorate_backend::Error>,
}

/// Result of [`salvage`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Salvaged {
    /// True if the database was rebuilt from the WAL, with its history. Nothing is lost then, and `keys` may be 0.
    pub is_rebuilt: bool,
    /// True if no readable WAL continues the database. Writes that were never flushed to it are then lost.
    pub lacks_wal: bool,
    /// Number of keys that were copied.
    pub keys: usize,
    /// Revision of the new database. It has no earlier one.
    pub revision: i64,
    /// Keys whose current value is damaged. They do not exist any more.
    pub lost_keys: Vec<Bytes>,
    /// First and last revision of each run of changes whose keys are unknown; no last one if they were the newest. These keys may
    /// be missing, have an older value, or exist although they were deleted.
    pub lost_revisions: Vec<(i64, Option<i64>)>,
    /// Path at which the damaged file is now.
    pub kept: PathBuf,
}

/// Reads all pages of the database that are in use, and changes nothing.
pub(crate) fn find_damage(disk: &Arc<dyn Disk>, path: &Path) -> Findings {
    let mut findings = Findings::default();
    if let Err(error) = findings.scan(disk, path) {
        findings.add_fatal(error);
    }
    findings
}

impl Findings {
    fn scan(&mut self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), quorate_backend::Error> {
        let mut scanner = Scanner::open(Arc::clone(disk), path)?;
        if let Err(error) = scanner.other_rows() {
            self.add_fatal(error);
        }
        let mut revisions = Vec::new();
        scanner.visit_keys(|scanned| match scanned {
            Scanned::Row { revision, .. } => revisions.push(revision),
            Scanned::Gap { error, .. } => self.add_fatal(error),
        })?;
        for revision in revisions {
            match scanner.record(revision)? {
                Ok(_) => {}
                Err(error) if scanner.lacks_large_values() => self.add_fatal(error),
                Err(error) => self.texts.push(error.to_string()),
            }
        }
        let error = scanner.check_bookkeeping().err();
        self.texts.extend(error.map(|error| error.to_string()));
        Ok(())
    }

    fn add_fatal(&mut self, error: quorate_backend::Error) {
        self.texts.push(error.to_string());
        self.fatal.get_or_insert(error);
    }
}

/// Replaces the damaged database of a stopped member with one that is rebuilt from the log, or else has the readable keys, without
/// their history. The log stays, so
/// the next start applies the entries that the database lacks. Returns `None`, and changes nothing, if there is no damage.
///
/// # Errors
/// - [`Error::NotAlone`] if the cluster has other members, unless `is_forced`. They would disagree with this one.
/// - [`Error::NotSalvageable`] if the damage is in anything but keys and values: the file's header, leases, users or members.
///
/// # Durability
/// The new database is durable and in place when this returns. After a crash between its two renames the member has no database;
/// the next call then starts again from the kept file.
pub fn salvage(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    is_forced: bool,
) -> Result<Option<Salvaged>, Error> {
    let _locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
    if exists(&**disk, &Journal::path(dirs))? {
        return Err(Error::Converting(dirs.data.clone()));
    }
    let (path, unfinished) = (
        dirs.database(Format::Quorate),
        dirs.snap.join(UNFINISHED_FILE),
    );
    let rename = |from: &Path, to: &Path| disk.rename(from, to).map_err(io_error("rename", from));
    let file = disk.resolve(&path).map_err(io_error("look for", &path))?;
    let mut number = 1;
    let kept = |number: u32| path.with_extension(format!("db.damaged.{number}"));
    while exists(&**disk, &kept(number))? {
        number += 1;
    }
    if exists(&**disk, &unfinished)? && number > 1 && !exists(&**disk, &path)? {
        number -= 1;
        rename(&kept(number), &file)?;
    }
    remove_if_exists(&**disk, &unfinished)?;
    if find_format(&**disk, dirs)? != Some(Format::Quorate) {
        return Err(Error::NoMember {
            dir: dirs.data.clone(),
            format: Format::Quorate,
        });
    }
    if find_damage(disk, &path).texts.is_empty() {
        return Ok(None);
    }
    let mut salvaged = rebuild_or_copy(disk, dirs, &unfinished, is_forced).inspect_err(|_| {
        // The next call removes the file if this fails.
        let _ = disk.remove_file(&unfinished);
    })?;
    salvaged.kept = kept(number);
    rename(&file, &salvaged.kept)?;
    rename(&unfinished, &file)?;
    sync_dir(&**disk, &dirs.snap)?;
    Ok(Some(salvaged))
}

/// Reads the WAL without changing it. Returns `None` if it is missing or damaged.
fn read_wal(disk: &Arc<dyn Disk>, dirs: &Directories) -> Option<Recovered> {
    let view = Arc::new(CopyOnWriteDisk::new(Arc::clone(disk)));
    let (_, log) = Wal::open(view, &dirs.wal, quorate_wal::Options::default()).ok()?;
    Some(log)
}

fn rebuild_or_copy(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    new: &Path,
    is_forced: bool,
) -> Result<Salvaged, Error> {
    let path = dirs.database(Format::Quorate);
    let unreadable = |source| Error::NotSalvageable(Box::new(source));
    let scanner = match Scanner::open(Arc::clone(disk), &path) {
        opened @ (Ok(_)
        | Err(
            quorate_backend::Error::Corrupt { .. } | quorate_backend::Error::ForeignFile { .. },
        )) => opened,
        Err(error) => return Err(unreadable(error)),
    };
    let log = read_wal(disk, dirs);
    let applied = scanner.as_ref().ok().map(Scanner::applied);
    let rebuilt = log
        .as_ref()
        .map_or(Ok(None), |log| rebuild::rebuild(disk, log, applied, new))
        .map_err(io::Error::other);
    if let Some(revision) = rebuilt.map_err(io_error("rebuild", &path))? {
        return Ok(Salvaged {
            is_rebuilt: true,
            revision,
            ..Salvaged::default()
        });
    }
    remove_if_exists(&**disk, new)?;
    let mut scanner = scanner.map_err(unreadable)?;
    let lacks_wal = !(log.as_ref()).is_some_and(|log| rebuild::continues(log, scanner.applied()));
    let mut entries = log.map(|log| log.entries).unwrap_or_default();
    let unapplied =
        entries.split_off(entries.partition_point(|entry| entry.index <= scanner.applied().index));
    let rows = scanner.other_rows().map_err(unreadable)?;
    if !is_forced && rows.iter().filter(|row| row.0 == Table::Members).count() > 1 {
        return Err(Error::NotAlone);
    }
    let scratch = new.with_file_name(REPLAY_FILE);
    remove_if_exists(&**disk, &scratch)?;
    let copied = replay::replay(disk, &entries, &mut scanner, &rows, &scratch)
        .map_err(|error| io_error("apply the WAL to", &scratch)(io::Error::other(error)))
        .and_then(|mut replayed| {
            copy(disk, &mut scanner, replayed.as_mut(), rows, new).map_err(database_error(&path))
        });
    remove_if_exists(&**disk, &scratch)?;
    let mut salvaged = Salvaged {
        lacks_wal,
        ..copied?
    };
    // The copy has no history, so such a transaction fails when it is applied again.
    if unapplied
        .iter()
        .any(|entry| replay::reads_before(entry, salvaged.revision))
    {
        salvaged.lost_revisions.push((salvaged.revision + 1, None));
    }
    Ok(salvaged)
}

/// Writes the result of [`salvage`] to `output`, as etcd's snapshot file. Changes nothing in the data directory. Entries that only
/// the WAL has are included. `temporary` is the path for a database that it removes again.
///
/// # Errors
/// [`Error::NotSalvageable`] as for [`salvage`]; the errors of writing.
pub fn salvage_to_snapshot(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    temporary: &Path,
    output: &mut dyn Write,
) -> Result<Salvaged, Error> {
    let _locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
    let kept = dirs.database(Format::Quorate);
    let mut salvaged = rebuild_or_copy(disk, dirs, temporary, true)?;
    let backend = Backend::open(
        Arc::clone(disk),
        temporary,
        quorate_backend::Options::default(),
    )
    .map_err(database_error(temporary))?;
    if let Some(log) = read_wal(disk, dirs).filter(|_| !salvaged.lacks_wal) {
        rebuild::apply_rest(backend.clone(), &log, &mut salvaged)
            .map_err(|error| io_error("apply the WAL to", temporary)(io::Error::other(error)))?;
    }
    let txn = backend.read().map_err(database_error(temporary))?;
    let written = BboltEncoder::open(txn)
        .map_err(io::Error::other)
        .and_then(|mut image| {
            let (mut hash, mut bytes) = (ImageHash::default(), vec![0; BATCH_BYTES]);
            while let len @ 1.. = image.read(&mut bytes)? {
                let (piece, _) = bytes.split_at(len);
                hash.update(piece);
                output.write_all(piece)?;
            }
            output.write_all(&hash.finish())
        });
    (written.and_then(|()| disk.remove_file(temporary)))
        .map_err(io_error("write a snapshot from", temporary))?;
    Ok(Salvaged { kept, ..salvaged })
}

/// Writes a new database with the current version of each key, and with `other_rows`. The keys come from `replayed` if there is one.
fn copy(
    disk: &Arc<dyn Disk>,
    scanner: &mut Scanner,
    replayed: Option<&mut Scanner>,
    mut other_rows: Vec<TableRow>,
    path: &Path,
) -> Result<Salvaged, quorate_backend::Error> {
    let options = quorate_backend::Options {
        identity: scanner.identity(),
        ..quorate_backend::Options::default()
    };
    let backend = Backend::open(Arc::clone(disk), path, options)?;
    let mut salvaged = copy_keys(replayed.unwrap_or(scanner), &backend, i64::MAX)?;
    salvaged.revision = salvaged.revision.max(compact_revision(&other_rows));
    other_rows.retain(|(table, key, _)| {
        *table != Table::Meta || ![CONSISTENT_INDEX_KEY, TERM_KEY].contains(&&key[..])
    });
    let Applied {
        index,
        term,
        digest,
    } = scanner.applied();
    let earlier = other_rows
        .iter()
        .find(|(table, key, _)| *table == Table::Meta && key == MARK_KEY);
    let mark = earlier
        .map_or(0, |(_, _, value)| decode_mark(value))
        .max(index)
        .saturating_add(1);
    let mut txn = backend.begin_apply(index, term);
    for (table, key, value) in other_rows {
        txn.put(table, &key, value);
    }
    txn.put(
        Table::Meta,
        MARK_KEY,
        Bytes::copy_from_slice(&mark.to_be_bytes()),
    );
    for key in COMPACTION_KEYS {
        txn.put(
            Table::Meta,
            key,
            table_key(Revision::new(salvaged.revision, 0)),
        );
    }
    // With another digest, members that still have the lost keys notice the difference.
    txn.commit(digest / 2);
    backend.freeze().map(|job| job.run()).transpose()?;
    Ok(salvaged)
}

/// Returns a number that changes whenever a salvage has changed the state outside the log; 0 if none has.
///
/// # Errors
/// The database cannot be read.
#[doc(hidden)]
pub fn salvage_mark(backend: &Backend) -> Result<u64, quorate_backend::Error> {
    Ok(backend
        .read()?
        .get(Table::Meta, MARK_KEY)?
        .map_or(0, |value| decode_mark(&value)))
}

fn decode_mark(value: &[u8]) -> u64 {
    value.try_into().map_or(0, u64::from_be_bytes)
}

/// Copies the keys as they were at revision `end` to an empty database.
fn copy_keys(
    scanner: &mut Scanner,
    backend: &Backend,
    end: i64,
) -> Result<Salvaged, quorate_backend::Error> {
    let mut salvaged = Salvaged::default();
    let current = current_versions(scanner, end, &mut salvaged)?;
    backend.begin_bulk_load();
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for (revision, key) in current {
        let Ok(record) = scanner.record(revision)? else {
            salvaged.lost_keys.push(key);
            continue;
        };
        salvaged.keys += 1;
        bytes += size_of::<TableRow>() + record.len();
        batch.push((Table::Key, table_key(revision), record));
        if bytes >= BATCH_BYTES {
            backend.append_rows(&std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    backend.append_rows(&batch)?;
    salvaged.lost_keys.sort();
    Ok(salvaged)
}

fn compact_revision(rows: &[TableRow]) -> i64 {
    let marks = rows
        .iter()
        .filter(|(table, key, _)| *table == Table::Meta && COMPACTION_KEYS.contains(&&key[..]));
    let revisions = marks.filter_map(|(_, _, value)| Revision::from_table_key(value));
    revisions
        .map(|(revision, _)| revision.main)
        .max()
        .unwrap_or(0)
}

/// Returns each key that is not deleted at revision `end`, by the revision of its last readable change. Records the newest and the lost revisions.
fn current_versions(
    scanner: &mut Scanner,
    end: i64,
    salvaged: &mut Salvaged,
) -> Result<BTreeMap<Revision, Bytes>, quorate_backend::Error> {
    let mut keys = BTreeMap::new();
    scanner.visit_keys(|scanned| match scanned {
        Scanned::Row { revision, .. }
        | Scanned::Gap {
            after: Some(revision),
            ..
        } if revision.main > end => {}
        Scanned::Row {
            revision,
            tombstone,
            key,
        } => {
            salvaged.revision = revision.main;
            match tombstone {
                true => keys.remove(&key),
                false => keys.insert(key, revision),
            };
        }
        Scanned::Gap { after, before, .. } => {
            // A transaction may have further changes in the gap, so the revision before it counts too.
            let last = before.map(|next| next.main - i64::from(next.sub == 0));
            let first = after.map_or(1, |previous| previous.main);
            salvaged.lost_revisions.push((first, last));
        }
    })?;
    Ok(keys
        .into_iter()
        .map(|(key, revision)| (revision, key))
        .collect())
}

fn table_key(revision: Revision) -> Bytes {
    Bytes::copy_from_slice(revision.table_key(false).as_bytes())
}
