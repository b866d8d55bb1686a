//! Chooses between the two files that a copy of a running member's directory has if it followed the link.
//!
//! | the first row that applies | choice |
//! |---|---|
//! | their members differ, or a revision that both have | none |
//! | one cannot be read at all | the other |
//! | only the older one is intact, and the WAL continues it | the older one |
//! | otherwise | the newer one |
use std::path::Path;

use quorate_backend::Error::{Corrupt, ForeignFile};
use quorate_backend::{Scanned, Scanner};
use quorate_disk::Disk;
use quorate_wal::SalvagedLog;

use crate::directories::Directories;
use crate::error::{Error, database_error};
use crate::salvage::continues;

/// Returns the file to use, by the table in the header of this module. That is the first one if both are equally good.
///
/// # Errors
/// [`Error::TwoDatabases`] if they are not two states of one database.
pub(super) fn choose<'a>(
    disk: &dyn Disk,
    dirs: &Directories,
    paths: [&'a Path; 2],
) -> Result<&'a Path, Error> {
    let refusal = || Error::TwoDatabases(dirs.snap.clone());
    let [first_identity, second_identity] =
        paths.map(|path| readable(path, Scanner::read_identity(disk, path)));
    if let (Some(first), Some(second)) = (first_identity?, second_identity?)
        && first != second
    {
        return Err(refusal());
    }
    let [first_path, second_path] = paths;
    let [first, second] = paths.map(|path| readable(path, Scanner::open(disk, path)));
    let mut copies = match (first?, second?) {
        (Some(first), Some(second)) => [(first_path, first), (second_path, second)],
        (None, Some(_)) => return Ok(second_path),
        (_, None) => return Ok(first_path),
    };
    copies.sort_by_key(|(_, copy)| std::cmp::Reverse(copy.applied().index));
    let [(newer_path, mut newer), (older_path, mut older)] = copies;
    if contradict(&mut newer, &mut older) {
        return Err(refusal());
    }
    let is_only_older_intact = !newer.findings().is_empty() && older.findings().is_empty();
    if !is_only_older_intact {
        return Ok(newer_path);
    }
    // The newer copy is damaged. The older one is used if the WAL has the entries that bring it up to date.
    let log = SalvagedLog::read(disk, &dirs.wal, None).map_err(Error::Wal)?;
    let applied = older.applied();
    let older_loses_nothing = applied == newer.applied()
        || (log.snapshot.index <= applied.index && continues(&log, applied));
    Ok(if older_loses_nothing {
        older_path
    } else {
        newer_path
    })
}

/// Returns `None` if a read has failed because of the content of a file.
fn readable<T>(path: &Path, read: Result<T, quorate_backend::Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Corrupt { .. } | ForeignFile { .. }) => Ok(None),
        read => read.map(Some).map_err(database_error(path)),
    }
}

/// Returns true if two files have different records for a revision that both can read.
fn contradict(a: &mut Scanner, b: &mut Scanner) -> bool {
    let mut revisions = Vec::new();
    a.visit_keys(|scanned| {
        if let Scanned::Row { revision, .. } = scanned {
            revisions.push(revision);
        }
    });
    revisions.into_iter().any(|revision| {
        let both = b.record(revision).zip(a.record(revision));
        both.is_some_and(|(b, a)| a != b)
    })
}
