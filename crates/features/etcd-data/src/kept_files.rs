//! The old files that a conversion has kept.
use std::fmt;
use std::path::PathBuf;

use quorate_disk::Disk;

use crate::directories::{
    Directories, Format, exists, file_bytes, list, remove_dir_with_files, sync_dir,
};
use crate::error::Error;
use crate::journal::Journal;

/// A directory with files from before a conversion. They are outdated as soon as the member has run again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptFiles {
    /// Program that wrote the files.
    pub format: Format,
    /// The directory.
    pub path: PathBuf,
    /// Size of its files in bytes.
    pub bytes: u64,
}

/// Name of such a directory: `etcd.1`, `quorate.2` and so on. The number counts the conversions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptName {
    pub(crate) format: Format,
    number: u64,
}

impl KeptName {
    /// Returns the name for the next directory of old files, numbered above all existing ones.
    pub(crate) fn next(disk: &dyn Disk, dirs: &Directories, format: Format) -> Result<Self, Error> {
        let names = [list(disk, &dirs.snap)?, list(disk, &dirs.wal)?].concat();
        let numbers = names.iter().filter_map(|name| Self::parse(name));
        let last = numbers.map(|name| name.number).max().unwrap_or(0);
        let number = last.saturating_add(1);
        Ok(Self { format, number })
    }

    /// Parses a name such as `etcd.1`. Returns `None` for any other name.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (format, number) = text.split_once('.')?;
        let format = match format {
            "etcd" => Format::Etcd,
            "quorate" => Format::Quorate,
            _ => return None,
        };
        let number = number.parse().ok()?;
        Some(Self { format, number })
    }
}

impl fmt::Display for KeptName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.format {
            Format::Etcd => write!(f, "etcd.{}", self.number),
            Format::Quorate => write!(f, "quorate.{}", self.number),
        }
    }
}

/// Lists the directories with files from before a conversion.
///
/// # Errors
/// [`Error::Io`].
pub fn kept_files(disk: &dyn Disk, dirs: &Directories) -> Result<Vec<KeptFiles>, Error> {
    let mut kept = Vec::new();
    for dir in dirs.both() {
        for name in list(disk, dir)? {
            let Some(KeptName { format, .. }) = KeptName::parse(&name) else {
                continue;
            };
            let path = dir.join(name);
            let files = list(disk, &path)?.into_iter();
            let sizes = files.map(|name| file_bytes(disk, &path.join(name)));
            let bytes = sizes.sum::<Result<_, _>>()?;
            kept.push(KeptFiles {
                format,
                path,
                bytes,
            });
        }
    }
    Ok(kept)
}

/// Removes the files of etcd that [`take_over`](crate::take_over()) has kept, and returns their directories. The member may be
/// running.
///
/// # Errors
/// [`Error::Converting`]; [`Error::LogMissing`] or [`Error::NoMember`] if the log or the database is missing, so that the kept
/// files may be the member's only data; [`Error::Io`], after which some files may remain.
pub fn drop_etcd_files(disk: &dyn Disk, dirs: &Directories) -> Result<Vec<KeptFiles>, Error> {
    let mut kept = kept_files(disk, dirs)?;
    kept.retain(|files| files.format == Format::Etcd);
    // The listing comes before this check on purpose. A conversion creates its journal before its directories, so
    // without a journal all directories that were listed are complete.
    if exists(disk, &Journal::path(dirs))? {
        return Err(Error::Converting(dirs.data.clone()));
    }
    if !kept.is_empty() {
        check_member(disk, dirs)?;
    }
    for files in &kept {
        remove_dir_with_files(disk, &files.path)?;
        if let Some(parent) = files.path.parent() {
            sync_dir(disk, parent)?;
        }
    }
    Ok(kept)
}

/// Checks that there is a log, and a database in its format.
fn check_member(disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
    let format = dirs.log_format(disk)?.ok_or_else(|| dirs.log_missing())?;
    let path = dirs.database(format);
    if dirs.has_database(disk, format)? && file_bytes(disk, &path)? > 0 {
        return Ok(());
    }
    // Without the link, Quorate's database has only the name that etcd uses.
    if format == Format::Quorate && dirs.lacks_link(disk)? {
        return Ok(());
    }
    let dir = dirs.data.clone();
    Err(Error::NoMember { dir, format })
}
