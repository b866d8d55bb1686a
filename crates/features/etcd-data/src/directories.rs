//! The directories of a member: names of their files, their format and their locks.
//!
//! Source: etcd v3.7.1 server/storage/datadir/datadir.go, server/storage/wal/util.go.
use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_core::BACKEND_FILE;
use quorate_disk::replace::{finish_replacements, interrupted_replacements};
use quorate_disk::{Disk, File, OpenMode, read_exact_at};

use crate::error::{Error, io_error};
use crate::record;

pub(crate) const ETCD_DATABASE_FILE: &str = "db";
const LOCK_FILE: &str = "lock";

/// Program whose files a directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// etcd.
    Etcd,
    /// Quorate.
    Quorate,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Quorate => "Quorate",
        })
    }
}

/// The directories of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directories {
    pub(crate) data: PathBuf,
    pub(crate) snap: PathBuf,
    pub(crate) wal: PathBuf,
}

/// A segment of a log.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) path: PathBuf,
}

impl Directories {
    /// Returns the directories for the flags `--data-dir` and `--wal-dir`.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let member = data_dir.join("member");
        Self {
            data: data_dir.to_owned(),
            snap: member.join("snap"),
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_owned),
        }
    }

    /// Returns the path of the database in a format.
    #[must_use]
    pub fn database(&self, format: Format) -> PathBuf {
        self.snap.join(match format {
            Format::Etcd => ETCD_DATABASE_FILE,
            Format::Quorate => BACKEND_FILE,
        })
    }

    /// Returns the directory of the database and that of the log.
    pub(crate) fn both(&self) -> [&Path; 2] {
        [&self.snap, &self.wal]
    }

    /// Returns the subdirectories called `name` of the database directory and of the log directory.
    pub(crate) fn join(&self, name: &str) -> Self {
        Self {
            data: self.data.clone(),
            snap: self.snap.join(name),
            wal: self.wal.join(name),
        }
    }

    /// Returns the segments of the log in order. Both formats name them alike.
    pub(crate) fn segments(&self, disk: &dyn Disk) -> Result<Vec<Segment>, Error> {
        let segment = |name: String| {
            let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
            // The index is not needed, but must be well-formed.
            parse_hex(index)?;
            Some(Segment {
                sequence: parse_hex(sequence)?,
                path: self.wal.join(&name),
            })
        };
        let names = list(disk, &self.wal)?;
        Ok(names.into_iter().filter_map(segment).collect())
    }

    /// Returns the format of the database, Quorate's if there are both; without a database, that of the log. `None` if there is
    /// neither a database nor a log.
    pub(crate) fn format(&self, disk: &dyn Disk) -> Result<Option<Format>, Error> {
        // `lacks_link` finds Quorate's database under etcd's name, `db`, if the link to it was lost.
        if self.has_database(disk, Format::Quorate)? || self.lacks_link(disk)? {
            return Ok(Some(Format::Quorate));
        }
        if self.has_database(disk, Format::Etcd)? {
            return Ok(Some(Format::Etcd));
        }
        self.log_format(disk)
    }

    /// Returns `Etcd` if the first segment begins like one of etcd, and otherwise `Quorate`; `None` if there is no segment.
    pub(crate) fn log_format(&self, disk: &dyn Disk) -> Result<Option<Format>, Error> {
        let Some(Segment { path, .. }) = self.segments(disk)?.into_iter().next() else {
            return Ok(None);
        };
        let file = disk.open(&path, OpenMode::Read);
        let mut head = [0; record::SEGMENT_HEAD_BYTES];
        match file.and_then(|file| read_exact_at(&*file, &mut head, 0)) {
            Ok(()) if record::is_segment_head(&head) => Ok(Some(Format::Etcd)),
            Ok(()) => Ok(Some(Format::Quorate)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Some(Format::Quorate)),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Returns a file that is missing because its replacement was interrupted, if there is one.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn find_interrupted_replacement(&self, disk: &dyn Disk) -> Result<Option<PathBuf>, Error> {
        for dir in self.with_replaced_files() {
            let missing = interrupted_replacements(disk, &dir).map_err(io_error("list", &dir))?;
            if let Some(path) = missing.into_iter().next() {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Finishes the replacements of files that a crash or a failure has interrupted. The caller holds the member's lock.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn finish_replacements(&self, disk: &dyn Disk) -> Result<(), Error> {
        for dir in self.with_replaced_files() {
            finish_replacements(disk, &dir).map_err(io_error("finish a replacement in", &dir))?;
        }
        Ok(())
    }

    /// Does the same as [`Self::finish_replacements`], and takes the locks if there is anything to do.
    ///
    /// # Errors
    /// The directory is in use, or [`Error::Io`].
    pub fn lock_and_finish_replacements(&self, disk: &dyn Disk) -> Result<(), Error> {
        if self.find_interrupted_replacement(disk)?.is_none() {
            return Ok(());
        }
        let _locks = self.lock_existing(disk, OpenMode::ReadWrite)?;
        self.finish_replacements(disk)
    }

    /// Returns the directories in which files are replaced.
    #[must_use]
    pub fn with_replaced_files(&self) -> [PathBuf; 3] {
        [
            self.data.join("member"),
            self.snap.clone(),
            self.wal.clone(),
        ]
    }

    pub(crate) fn log_missing(&self) -> Error {
        Error::LogMissing {
            wal_dir: self.wal.clone(),
            snap_dir: self.snap.clone(),
        }
    }

    fn lock_path(&self) -> PathBuf {
        self.data.join("member").join(LOCK_FILE)
    }

    /// Acquires the lock that a running Quorate holds. Creates its file if needed.
    pub(crate) fn lock(&self, disk: &dyn Disk) -> Result<Box<dyn File>, Error> {
        lock(disk, &self.lock_path(), OpenMode::CreateOrOpen)
    }

    /// Acquires the locks of Quorate and of etcd, where their files exist, opening these in `mode`. Creates nothing.
    ///
    /// etcd releases the lock of its database for a moment when it replaces the file, so the lock of its log is checked
    /// too.
    pub(crate) fn lock_existing(&self, disk: &dyn Disk, mode: OpenMode) -> Result<Locks, Error> {
        let lock_if_exists = |path: PathBuf| match exists(disk, &path)? {
            true => lock(disk, &path, mode).map(Some),
            false => Ok(None),
        };
        let locks = Locks {
            member: lock_if_exists(self.lock_path())?,
            etcd_database: match self.has_database(disk, Format::Etcd)? {
                true => lock_if_exists(self.database(Format::Etcd))?,
                false => None,
            },
        };
        if let Some(Segment { path, .. }) = self.segments(disk)?.pop() {
            let is_locked = disk.has_record_lock(&path);
            if is_locked.map_err(io_error("check the lock of", &path))? {
                return Err(Error::InUse(path));
            }
        }
        Ok(locks)
    }
}

/// Locks that keep other processes away from a member's files.
pub(crate) struct Locks {
    member: Option<Box<dyn File>>,
    etcd_database: Option<Box<dyn File>>,
}

impl Locks {
    /// Acquires Quorate's lock file, unless it is held already. A conversion never moves that file.
    pub(crate) fn lock_member(&mut self, disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
        if self.member.is_none() {
            self.member = Some(dirs.lock(disk)?);
        }
        Ok(())
    }

    /// Returns true if no lock is held.
    pub(crate) fn is_empty(&self) -> bool {
        self.member.is_none() && self.etcd_database.is_none()
    }
}

/// Opens a file and acquires its lock. Fails with `Error::InUse` if the lock is held already.
fn lock(disk: &dyn Disk, path: &Path, mode: OpenMode) -> Result<Box<dyn File>, Error> {
    let file = disk.open(path, mode).map_err(io_error("open", path))?;
    match file.try_lock().map_err(io_error("lock", path))? {
        true => Ok(file),
        false => Err(Error::InUse(path.to_owned())),
    }
}

pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match exists(disk, path)? {
        true => disk.remove_file(path).map_err(io_error("remove", path)),
        false => Ok(()),
    }
}

/// Parses exactly 16 hexadecimal digits.
fn parse_hex(text: &str) -> Option<u64> {
    let is_hex = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    u64::from_str_radix(text, 16).ok().filter(|_| is_hex)
}

/// Returns true if etcd or Quorate gives such a name to a file in the directory of the log or of the database. Other files,
/// such as an operator's copies, are never moved.
pub(crate) fn is_member_file(name: &str) -> bool {
    // `#` stands for a decimal number, and `%` for 16 hexadecimal digits.
    const PATTERNS: [&str; 31] = [
        ETCD_DATABASE_FILE,
        "db.tmp",
        "db.tmp.#",
        "db.replacement",
        "db.displaced.#",
        "tmp#",
        "#.tmp",
        "%-%.wal",
        "%-%.wal.broken",
        "%-%.wal.tmp",
        "%-%.snap",
        "%-%.snap.broken",
        "%-%.snap.tmp",
        "%.snap.db",
        "%.snap.db.tmp",
        "#.snap.db.tmp",
        BACKEND_FILE,
        "quorate.db.install",
        "quorate.db.install.new",
        "quorate.db.defrag",
        "quorate.db.defrag.new",
        "quorate.db.new",
        "quorate.db.replacement",
        "quorate.db.displaced.#",
        "%.state.db",
        "%.state.db.tmp",
        "#.state.db.tmp",
        "#.state.db.tmp.new",
        "prepared-#.tmp",
        "inline-#.tmp",
        "spare-#.tmp",
    ];
    let matches = |pattern: &&str| pattern.chars().try_fold(name, strip_symbol) == Some("");
    PATTERNS.iter().any(matches)
}

/// Removes from the start of `name` what one pattern symbol matches: `#` a decimal number, `%` 16 hexadecimal digits,
/// any other character itself. Returns `None` if it does not match.
fn strip_symbol(name: &str, symbol: char) -> Option<&str> {
    match symbol {
        '#' => {
            let rest = name.trim_start_matches(|digit: char| digit.is_ascii_digit());
            (rest.len() < name.len()).then_some(rest)
        }
        '%' => {
            let (digits, rest) = name.split_at_checked(16)?;
            parse_hex(digits).map(|_| rest)
        }
        _ => name.strip_prefix(symbol),
    }
}

pub(crate) fn is_directory(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match disk.read_dir(path) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), NotADirectory | NotFound) => Ok(false),
        Err(error) => Err(io_error("list", path)(error)),
    }
}

/// Lists the names in a directory in order, without those that are not UTF-8. A missing directory counts as empty.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, Error> {
    match disk.read_dir(dir) {
        Ok(names) => Ok(names
            .into_iter()
            .filter_map(|name| name.into_string().ok())
            .collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(io_error("list", dir)(error)),
    }
}

pub(crate) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    disk.exists(path).map_err(io_error("look for", path))
}

pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.sync_dir(dir).map_err(io_error("sync", dir))
}

pub(crate) fn file_bytes(disk: &dyn Disk, path: &Path) -> Result<u64, Error> {
    let file = disk.open(path, OpenMode::Read);
    file.and_then(|file| file.len())
        .map_err(io_error("read the size of", path))
}

/// Removes a directory with the files in it, if it exists.
pub(crate) fn remove_dir_with_files(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if !exists(disk, dir)? {
        return Ok(());
    }
    for name in list(disk, dir)? {
        let path = dir.join(name);
        disk.remove_file(&path).map_err(io_error("remove", &path))?;
    }
    disk.remove_dir(dir).map_err(io_error("remove", dir))
}
