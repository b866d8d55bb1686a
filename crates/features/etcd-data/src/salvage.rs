//! The search for damage in Quorate's database, and a copy of all that checksums or the WAL can prove.
//!
//! | the first row that applies | new database | loss |
//! |---|---|---|
//! | the scanner recovers all rows | an exact copy | none |
//! | the WAL has all entries from the first on | [rebuilt](rebuild) | none |
//! | it ends early, and more than keys and values is lost | rebuilt up to its end | the later writes |
//! | the WAL begins before the lost changes | the [replayed](replay) keys | history |
//! | only keys and values are lost | the readable keys, and those of an [earlier state](earlier) | history, and the reported keys and revisions |
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Backend, ReadTxn, Scanner, Table, TableRow};
use quorate_core::BboltEncoder;
use quorate_disk::replace::stage_replacement;
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode};
use quorate_snap::ImageHash;
use quorate_wal::{SalvagedLog, Wal};

use crate::directories::{Directories, Format, exists, remove_if_exists, sync_dir};
use crate::error::{Error, database_error, io_error};
use crate::from_etcd::find_format;
use crate::journal::Journal;

mod copy;
mod earlier;
mod rebuild;
mod replay;

use copy::{copy_all, copy_current};
use earlier::EarlierState;
pub(crate) use rebuild::continues;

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
pub struct Salvaged {
    /// True if the database was rebuilt from the WAL.
    pub is_rebuilt: bool,
    /// True if the new database has all keys and their history.
    pub has_history: bool,
    /// True if the WAL may lack entries that follow the database. These writes are then lost.
    pub lacks_wal: bool,
    /// True if clients may have seen revisions that the new database gives to other changes.
    pub may_reuse_revisions: bool,
    /// Number of keys in the new database.
    pub keys: usize,
    /// Revision of the new database.
    pub revision: i64,
    /// Keys whose current value is damaged. They do not exist any more.
    pub lost_keys: Vec<Bytes>,
    /// First and last revision of each run of changes whose keys are unknown; no last one if they were the newest. These keys may
    /// be missing, have an older value, or exist although they were deleted.
    pub lost_revisions: Vec<(i64, Option<i64>)>,
    /// Path at which the damaged file is now.
    pub kept: PathBuf,
}

/// Returns the damage in the database at `path`. Reads all pages that are in use, and changes nothing.
pub(crate) fn find_damage(disk: &Arc<dyn Disk>, path: &Path) -> Findings {
    let mut findings = Findings::default();
    let mut add = |error: quorate_backend::Error, is_fatal| {
        findings.texts.push(error.to_string());
        if is_fatal {
            findings.fatal.get_or_insert(error);
        }
    };
    match Scanner::open(&**disk, path) {
        Ok(scanner) => {
            for finding in scanner.findings() {
                add(finding.error, finding.is_fatal);
            }
        }
        Err(error) => add(error, true),
    }
    findings
}

/// Replaces the damaged database of a stopped member with the best copy in the module's table. The log stays, so the next start
/// applies the entries that the database lacks. Returns `None`, and changes nothing, if the database has no damage.
///
/// # Errors
/// - [`Error::NotAlone`] if data is lost and the cluster has other members, unless `is_forced`. They would disagree with this one.
/// - [`Error::NotSalvageable`] if the damage is in anything but keys and values: the file's header, leases, users or members.
///
/// # Durability
/// The new database is durable and in place when this returns. After a crash, a start finds the damaged database or the new one.
pub fn salvage(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    is_forced: bool,
) -> Result<Option<Salvaged>, Error> {
    let _locks = dirs.lock_existing(&**disk, OpenMode::ReadWrite)?;
    dirs.finish_replacements(&**disk)?;
    if exists(&**disk, &Journal::path(dirs))? {
        return Err(Error::Converting(dirs.data.clone()));
    }
    let path = dirs.database(Format::Quorate);
    let unfinished = dirs.snap.join(UNFINISHED_FILE);
    let rename = |from: &Path, to: &Path| {
        disk.rename(from, to).map_err(io_error("rename", from))?;
        sync_dir(&**disk, &dirs.snap)
    };
    // `path` may be a link. `file` is its target, which is the one to replace.
    let file = disk.resolve(&path).map_err(io_error("look for", &path))?;
    // The damaged file will be kept under the first free name `quorate.db.damaged.N`.
    let mut number = 1;
    let kept_path = |number: u32| path.with_extension(format!("db.damaged.{number}"));
    while exists(&**disk, &kept_path(number))? {
        number += 1;
    }
    // A crash of a release before 0.1.6 may leave no database, and a start then creates an empty one. The last kept file is put back,
    // and the salvage starts again.
    let is_empty = || Scanner::open(&**disk, &path).is_ok_and(|file| file.applied().index == 0);
    let was_interrupted =
        exists(&**disk, &unfinished)? && number > 1 && (!exists(&**disk, &path)? || is_empty());
    if was_interrupted {
        number -= 1;
        rename(&kept_path(number), &file)?;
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
    // If the directory was copied while the member ran, the database may be older than the WAL's snapshot. A start
    // applies no entry before that snapshot, so those entries are applied here.
    let up_to_snapshot = |log: &SalvagedLog| log.snapshot.index;
    let recovered = recover(disk, dirs, &path, &unfinished, is_forced, up_to_snapshot);
    let (_, mut salvaged) = recovered.inspect_err(|_| {
        // The next call removes the file if this fails.
        let _ = disk.remove_file(&unfinished);
    })?;
    salvaged.kept = kept_path(number);
    let staged = stage_replacement(&**disk, &unfinished, &file).map_err(io::Error::from);
    let staged = staged.map_err(io_error("rename", &unfinished))?;
    rename(&file, &salvaged.kept)?;
    rename(&staged, &file)?;
    Ok(Some(salvaged))
}

/// Returns true if the WAL may lack entries that follow the intact database, as [`Salvaged::lacks_wal`] does. Changes nothing.
///
/// # Errors
/// The database does not open, or [`Error::Wal`].
pub fn lacks_wal(disk: &dyn Disk, dirs: &Directories) -> Result<bool, Error> {
    let path = dirs.find_database(disk)?;
    let scanner = Scanner::open(disk, &path).map_err(database_error(&path))?;
    let log = read_log(disk, dirs, Some(&scanner))?;
    Ok(!rebuild::completes(&log, scanner.applied()))
}

/// Fails if the WAL is missing, or is too damaged for a start. Changes nothing.
///
/// # Errors
/// [`Error::LogMissing`], [`Error::Wal`].
pub fn check_wal(disk: &Arc<dyn Disk>, dirs: &Directories) -> Result<(), Error> {
    let view = Arc::new(CopyOnWriteDisk::new(Arc::clone(disk)));
    match Wal::open(view, &dirs.wal, quorate_wal::Options::default()) {
        Ok(_) => Ok(()),
        Err(quorate_wal::Error::NotFound { .. }) => Err(dirs.log_missing()),
        Err(error) => Err(Error::Wal(error)),
    }
}

/// Reads what is left of the WAL. If the `database` is readable, its cluster and member ids tell whose WAL is expected.
fn read_log(
    disk: &dyn Disk,
    dirs: &Directories,
    database: Option<&Scanner>,
) -> Result<SalvagedLog, Error> {
    let owner = database.and_then(Scanner::identity);
    let owner = owner.map(|owner| quorate_wal::Identity {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
    });
    SalvagedLog::read(disk, &dirs.wal, owner).map_err(Error::Wal)
}

/// Writes the best copy of the database at `path` to `new`, by the table in the header of this module. Then applies the log to it, up
/// to the index that `last_index_of` returns. Returns the open copy, and a description of what was lost.
///
/// `is_forced` accepts lost keys even if the cluster has other members.
fn recover(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
    path: &Path,
    new: &Path,
    is_forced: bool,
    last_index_of: impl FnOnce(&SalvagedLog) -> u64,
) -> Result<(Backend, Salvaged), Error> {
    // A database that is too damaged to open may still be rebuilt from the log, so that error is kept for later.
    let mut scanner = match Scanner::open(&**disk, path) {
        Err(error) if !is_damage(&error) => return Err(not_salvageable(error)),
        opened => opened,
    };
    let log = read_log(&**disk, dirs, scanner.as_ref().ok())?;
    let failed = |error| io_error("apply the WAL to", new)(io::Error::other(error));
    let position = scanner.as_ref().ok().map(Scanner::applied);
    let log_ends_early = position.is_some_and(|position| position.index > log.last_index);

    let mut rebuilt = None;
    let is_complete = scanner.as_mut().is_ok_and(|scanner| scanner.is_complete());
    if !is_complete {
        // A rebuild must normally reach the database's position. But if the log ends earlier and the leases, users or
        // members are unreadable, the state at the end of the log is all that can be kept.
        let accepts_earlier_state = log_ends_early
            && scanner
                .as_mut()
                .is_ok_and(|scanner| scanner.other_rows().is_err());
        let wanted = if accepts_earlier_state {
            None
        } else {
            position
        };
        rebuilt = rebuild::rebuild(disk, &log, wanted, new).map_err(failed)?;
    }
    let mut salvaged = match rebuilt {
        Some(salvaged) => salvaged,
        None => {
            remove_if_exists(&**disk, new)?;
            let scanner = scanner.map_err(not_salvageable)?;
            copy_readable(disk, scanner, &log, new, is_forced)?
        }
    };

    let backend = Backend::open(Arc::clone(disk), new, quorate_backend::Options::default());
    let backend = backend.map_err(database_error(new))?;
    let applied = backend.applied();
    salvaged.lacks_wal = log_ends_early || !rebuild::completes(&log, applied);
    // A later request on a lost key may change more or fewer keys than it did, and so shift all revisions after it.
    let has_loss = !salvaged.lost_keys.is_empty() || !salvaged.lost_revisions.is_empty();
    let may_shift_revisions = has_loss && log.last_index > applied.index;
    let has_lost_newest = salvaged
        .lost_revisions
        .iter()
        .any(|(_, last)| last.is_none());
    salvaged.may_reuse_revisions = salvaged.lacks_wal || may_shift_revisions || has_lost_newest;

    // Entries are applied only if the log continues the copy's position.
    let last_index = match continues(&log, applied) {
        true => last_index_of(&log),
        false => applied.index,
    };
    rebuild::apply_up_to(&backend, &log, last_index, &mut salvaged).map_err(failed)?;
    // A rebuild from a log that ends early has lost all revisions after its own.
    if log_ends_early && salvaged.is_rebuilt {
        salvaged.lost_revisions.push((salvaged.revision + 1, None));
    }
    Ok((backend, salvaged))
}

/// Returns true if an error comes from the content of the database, or from an unreadable block of its file.
fn is_damage(error: &quorate_backend::Error) -> bool {
    use quorate_backend::Error::{Corrupt, ForeignFile, Io};
    match error {
        Io { source, .. } => quorate_disk::is_unreadable(source),
        _ => matches!(error, Corrupt { .. } | ForeignFile { .. }),
    }
}

fn not_salvageable(source: quorate_backend::Error) -> Error {
    Error::NotSalvageable(Box::new(source))
}

/// Copies the readable rows of a database to `new`. If rows are lost, that needs a single-member cluster, or `is_forced`.
fn copy_readable(
    disk: &Arc<dyn Disk>,
    mut scanner: Scanner,
    log: &SalvagedLog,
    new: &Path,
    is_forced: bool,
) -> Result<Salvaged, Error> {
    // These are the rows of all tables but the keys: leases, users, members and metadata.
    let rows = scanner.other_rows().map_err(not_salvageable)?;
    if scanner.is_complete() {
        return copy_all(disk, &mut scanner, rows, new).map_err(database_error(new));
    }
    let member_count = rows
        .iter()
        .filter(|(table, ..)| *table == Table::Members)
        .count();
    if member_count > 1 && !is_forced {
        return Err(Error::NotAlone);
    }
    copy_without_history(disk, &mut scanner, log, rows, new)
}

/// Writes a database at `new` with the current keys, as far as the file and the log prove them, and with `rows`, those
/// of the other tables. Lost changes are replayed from the log in a scratch database, which is removed again.
fn copy_without_history(
    disk: &Arc<dyn Disk>,
    scanner: &mut Scanner,
    log: &SalvagedLog,
    rows: Vec<TableRow>,
    new: &Path,
) -> Result<Salvaged, Error> {
    let scratch = new.with_file_name(REPLAY_FILE);
    let applied = scanner.applied().index;
    let failed = |error| io_error("apply the WAL to", &scratch)(io::Error::other(error));
    let copy = || {
        remove_if_exists(&**disk, &scratch)?;
        let entries = replay::entries_up_to(log, applied);
        let mut replayed =
            replay::replay(disk, entries, scanner, &rows, &scratch).map_err(failed)?;
        // If the log cannot replay the lost changes, an earlier state may still have the old rows.
        let mut earlier = None;
        if replayed.is_none() {
            remove_if_exists(&**disk, &scratch)?;
            earlier = EarlierState::rebuild(disk, log, scanner, &rows, &scratch).map_err(failed)?;
        }
        copy_current(disk, scanner, replayed.as_mut(), earlier, rows, new)
            .map_err(database_error(new))
    };
    let copied = copy();
    remove_if_exists(&**disk, &scratch)?;
    let mut salvaged = copied?;
    // The copy has no history, so a transaction that reads an older revision fails when it is applied again.
    let mut unapplied = log.entries_after(applied).iter();
    if unapplied.any(|entry| replay::reads_before(entry, salvaged.revision)) {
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
    let kept = dirs.find_database(&**disk)?;
    // The stored commit index may lag behind acknowledged writes, so the entries after it count too.
    let whole_log = |_: &SalvagedLog| u64::MAX;
    let is_forced = true;
    let (backend, salvaged) = recover(disk, dirs, &kept, temporary, is_forced, whole_log)?;
    let txn = backend.read().map_err(database_error(temporary))?;
    write_snapshot(txn, output)
        .and_then(|()| disk.remove_file(temporary))
        .map_err(io_error("write a snapshot from", temporary))?;
    Ok(Salvaged { kept, ..salvaged })
}

/// Writes a database as etcd's snapshot file: the image, followed by its hash.
fn write_snapshot(txn: ReadTxn, output: &mut dyn Write) -> io::Result<()> {
    let mut image = BboltEncoder::open(txn).map_err(io::Error::other)?;
    let mut hash = ImageHash::default();
    let mut buffer = vec![0; BATCH_BYTES];
    loop {
        let len = image.read(&mut buffer)?;
        if len == 0 {
            return output.write_all(&hash.finish());
        }
        let (piece, _) = buffer.split_at(len);
        hash.update(piece);
        output.write_all(piece)?;
    }
}

/// Returns a number that changes whenever a salvage has changed the state outside the log; 0 if none has.
///
/// # Errors
/// The database cannot be read.
pub fn salvage_mark(backend: &Backend) -> Result<u64, quorate_backend::Error> {
    Ok(backend
        .read()?
        .get(Table::Meta, MARK_KEY)?
        .map_or(0, |value| decode_mark(&value)))
}

fn decode_mark(value: &[u8]) -> u64 {
    value.try_into().map_or(0, u64::from_be_bytes)
}
