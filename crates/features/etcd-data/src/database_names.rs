//! The two names of the database. Scripts test for `member/snap/db` and copy it, so that is the file. `quorate.db` is a symbolic link
//! to it, through which Quorate opens it. The first bytes tell the format, not the name.
//!
//! | `quorate.db` | `db` | cause | a start |
//! |---|---|---|---|
//! | file | none | release 0.1.2, a conversion, or a file system without links | renames the file, and then the new link |
//! | none | Quorate's | a crash between these renames, or a copy without links | adds the link |
//! | file | the same bytes | a copy that has followed the link | replaces the file with the link |
//! | file | another state of that database | the same, while the member was running | uses [one](two_copies), and renames the other to `quorate.db.copy.N` |
//! | file without a database | Quorate's | a copy that has stored the link as text | renames it likewise, and adds the link |
//! | file | another database of Quorate | one name was replaced | fails, and keeps both |
//! | link to any other path | file | a copy that has made the link absolute | replaces the link, and never follows it |
//! | link | etcd's | a snapshot was copied over it | converts it, unless Quorate's WAL is there |
//!
//! Commands that only read use the file that a start would use, and change no name.
//!
//! Code that replaces or moves the database must call `Disk::resolve` first.
use std::path::{Path, PathBuf};

use quorate_disk::{Disk, OpenMode, read_exact_at};

use crate::directories::{
    Directories, ETCD_DATABASE_FILE, Format, exists, remove_if_exists, sync_dir,
};
use crate::error::{Error, io_error};
use crate::log_reader::map;

mod two_copies;

/// Name of the link while it is created.
const NEW_LINK: &str = "quorate.db.link";
/// First bytes of Quorate's database.
const QUORATE_MAGIC: &[u8] = b"QUORATEB";
/// Positions of the two copies of its header.
const QUORATE_HEADERS_AT: [u64; 2] = [0, 4096];
/// Magic number of etcd's database, and its position. Source: bbolt 1.5 `internal/common/types.go`.
const BBOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const BBOLT_MAGIC_AT: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Missing,
    Known(Format),
    Unknown,
}

/// Moves Quorate's database to `db`, and links `quorate.db` to it, unless `db` exists. The database may be open.
///
/// # Errors
/// [`Error::Io`]. On a file system without links, the database keeps its one name.
///
/// # Durability
/// Both names are durable when this returns. After a crash the database has at least one of them.
pub fn link_database(disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
    let link = dirs.database(Format::Quorate);
    let file = dirs.database(Format::Etcd);
    if !exists(disk, &link)? || exists(disk, &file)? {
        return Ok(());
    }
    let new_link = dirs.snap.join(NEW_LINK);
    // A crash may have left the temporary link.
    let _ = disk.remove_file(&new_link);
    let created = disk.create_link(ETCD_DATABASE_FILE.as_ref(), &new_link);
    if created.is_err() {
        // The file system may not support links.
        return Ok(());
    }
    dirs.rename(disk, &link, &file)?;
    dirs.rename(disk, &new_link, &link)
}

/// Recreates the link `quorate.db` to `db` if a copy of the directory has lost it or replaced it with a file. If that
/// left two different copies of the database, one is moved aside, and its new path is returned.
///
/// # Errors
/// [`Error::TwoDatabases`], [`Error::InUse`], [`Error::Io`].
pub fn restore_link(disk: &dyn Disk, dirs: &Directories) -> Result<Option<PathBuf>, Error> {
    if !dirs.lacks_link(disk)? {
        return Ok(None);
    }
    let _locks = dirs.lock_existing(disk, OpenMode::ReadWrite)?;
    let moved = dirs.unlink_database(disk)?;
    link_database(disk, dirs)?;
    Ok(moved)
}

impl Directories {
    /// Returns true if there is a database of this format, under the name that [`Self::database`] returns.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn has_database(&self, disk: &dyn Disk, format: Format) -> Result<bool, Error> {
        let (link, file) = self.contents(disk)?;
        let etcd = Content::Known(Format::Etcd);
        if format == Format::Quorate {
            // If `quorate.db` links to a `db` that has been overwritten with etcd's format, Quorate's database is gone.
            let both_lead_to_etcd = link == etcd && file == etcd;
            return Ok(link != Content::Missing && !both_lead_to_etcd);
        }
        if file == Content::Unknown && link != Content::Unknown {
            // A `db` with an unknown format is a damaged database: Quorate's if `quorate.db` links to it, and otherwise
            // etcd's.
            return Ok(!self.has_link(disk)?);
        }
        Ok(file == etcd)
    }

    /// Returns true if `db` is a database of Quorate, but `quorate.db` is not a link to it. A `db` with an unknown
    /// format counts as Quorate's only if `quorate.db` is a link to some other path.
    pub(crate) fn lacks_link(&self, disk: &dyn Disk) -> Result<bool, Error> {
        Ok(match self.contents(disk)?.1 {
            Content::Known(Format::Quorate) => !self.has_link(disk)?,
            Content::Unknown => self.has_stray_link(disk)?,
            Content::Known(Format::Etcd) | Content::Missing => false,
        })
    }

    /// Returns the path at which Quorate's database can be read, even if a copy of the directory has lost or followed
    /// the link. If the two names hold different states, it chooses one. Changes nothing.
    ///
    /// # Errors
    /// [`Error::TwoDatabases`]; a file cannot be read.
    pub fn find_database(&self, disk: &dyn Disk) -> Result<PathBuf, Error> {
        let link = self.database(Format::Quorate);
        let file = self.database(Format::Etcd);
        if !self.lacks_link(disk)? {
            return Ok(link);
        }
        if !self.has_two_copies(disk)? {
            return Ok(file);
        }
        if content(disk, &link)? == Content::Known(Format::Etcd) {
            return Err(Error::TwoDatabases(self.snap.clone()));
        }
        two_copies::choose(disk, self, [&file, &link]).map(Path::to_owned)
    }

    /// Returns true if `db` is a database of Quorate, and `quorate.db` is a separate file with different content.
    fn has_two_copies(&self, disk: &dyn Disk) -> Result<bool, Error> {
        let link = self.database(Format::Quorate);
        let file = self.database(Format::Etcd);
        Ok(self.lacks_link(disk)?
            && !self.has_stray_link(disk)?
            && exists(disk, &link)?
            && *map(disk, &link)? != *map(disk, &file)?)
    }

    /// Undoes the link, so that the database has only the name of its format, as a conversion needs it. If there are two different
    /// copies, it moves the unused one aside and returns its new path.
    pub(crate) fn unlink_database(&self, disk: &dyn Disk) -> Result<Option<PathBuf>, Error> {
        let link = self.database(Format::Quorate);
        let file = self.database(Format::Etcd);
        let mut moved = None;
        if self.has_two_copies(disk)? {
            let used = self.find_database(disk)?;
            let unused = if used == link { &file } else { &link };
            moved = Some(self.move_aside(disk, unused)?);
        }
        if self.lacks_link(disk)? {
            self.rename(disk, &file, &link)?;
            // The rename does nothing if both are hard links to one file.
            remove_if_exists(disk, &file)?;
        } else if self.has_any_link(disk)? {
            if self.has_database(disk, Format::Quorate)? {
                self.rename(disk, &file, &link)?;
            } else {
                // The link leads to etcd's database or to nothing, so only the link is removed.
                disk.remove_file(&link).map_err(io_error("remove", &link))?;
            }
        }
        Ok(moved)
    }

    /// Renames a file to the first free name `quorate.db.copy.N`, and returns that path.
    fn move_aside(&self, disk: &dyn Disk, path: &Path) -> Result<PathBuf, Error> {
        let aside = |number: u64| self.snap.join(format!("quorate.db.copy.{number}"));
        let mut number = 1;
        while exists(disk, &aside(number))? {
            number += 1;
        }
        self.rename(disk, path, &aside(number))?;
        Ok(aside(number))
    }

    fn has_link(&self, disk: &dyn Disk) -> Result<bool, Error> {
        let link = self.database(Format::Quorate);
        Ok(
            disk.resolve(&link).map_err(io_error("look for", &link))?
                == self.database(Format::Etcd),
        )
    }

    /// Returns true if `quorate.db` is a link to `db`, or stands for one.
    pub(crate) fn has_any_link(&self, disk: &dyn Disk) -> Result<bool, Error> {
        Ok(self.has_link(disk)? || self.has_stray_link(disk)?)
    }

    /// Returns true if `quorate.db` is a link to another path, although `db` is a regular file. Its target may be the database of the
    /// directory that this one was copied from.
    fn has_stray_link(&self, disk: &dyn Disk) -> Result<bool, Error> {
        let is_link = |path: &Path| {
            let target = disk.read_link(path).map_err(io_error("look for", path))?;
            Ok::<_, Error>(target.is_some())
        };
        let file = self.database(Format::Etcd);
        Ok(is_link(&self.database(Format::Quorate))?
            && !self.has_link(disk)?
            && exists(disk, &file)?
            && !is_link(&file)?)
    }

    /// Returns the formats of `quorate.db` and of `db`, in that order. If `db` is a regular file, a `quorate.db` that
    /// links to another path is not followed, and counts as a link to `db`.
    fn contents(&self, disk: &dyn Disk) -> Result<(Content, Content), Error> {
        let file = content(disk, &self.database(Format::Etcd))?;
        let link = match self.has_stray_link(disk)? {
            true => file,
            false => content(disk, &self.database(Format::Quorate))?,
        };
        Ok((link, file))
    }

    fn rename(&self, disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
        disk.rename(from, to).map_err(io_error("rename", from))?;
        sync_dir(disk, &self.snap)
    }
}

/// Determines the format of a database file from its magic number. Quorate's header has two copies, and the second one
/// is consulted only if the start of the file has neither magic number.
fn content(disk: &dyn Disk, path: &Path) -> Result<Content, Error> {
    if !exists(disk, path)? {
        return Ok(Content::Missing);
    }
    // An error is not reported here. The code that later opens the file reports it, or repairs the file.
    let Ok(file) = disk.open(path, OpenMode::Read) else {
        return Ok(Content::Unknown);
    };
    let has_magic = |offset: u64, magic: &[u8]| {
        let mut stored = vec![0; magic.len()];
        read_exact_at(&*file, &mut stored, offset).is_ok() && stored == magic
    };
    let [has_first_header, has_second_header] =
        QUORATE_HEADERS_AT.map(|offset| has_magic(offset, QUORATE_MAGIC));
    Ok(if has_first_header {
        Content::Known(Format::Quorate)
    } else if has_magic(BBOLT_MAGIC_AT, &BBOLT_MAGIC) {
        Content::Known(Format::Etcd)
    } else if has_second_header {
        Content::Known(Format::Quorate)
    } else {
        Content::Unknown
    })
}
