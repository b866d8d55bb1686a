//! Defragmentation of a database that is still etcd's.
use std::io::{self, Write};
use std::path::Path;

use quorate_disk::replace::replace_file;
use quorate_disk::{Disk, OpenMode};
use quorate_snap::{ImageReader, ImageWriter};

use crate::directories::{Directories, Format, exists};
use crate::error::{Error, database_error, io_error};
use crate::journal::Journal;
use crate::to_etcd::{NewFile, WRITE_BYTES};

/// Name of the copy. etcd removes such a file when it starts. Source: etcd v3.7.1 server/storage/backend/backend.go `defrag`.
const COPY_FILE: &str = "db.tmp.0";

/// Replaces the database of a stopped member of etcd with a copy without free pages, in the same format.
///
/// # Errors
/// See [`Error`]. The database is unchanged then, or the next call or conversion puts the copy in its place.
///
/// # Durability
/// The copy is durable and in place when this returns.
pub fn defragment_etcd(disk: &dyn Disk, dirs: &Directories) -> Result<(), Error> {
    dirs.lock_and_finish_replacements(disk)?;
    let _locks = dirs.lock_existing(disk, OpenMode::ReadWrite)?;
    if exists(disk, &Journal::path(dirs))? {
        return Err(Error::Converting(dirs.data.clone()));
    }
    let path = dirs.database(Format::Etcd);
    let copy = dirs.snap.join(COPY_FILE);
    // An earlier attempt may have left the file. An error is ignored here, because creating the file then fails too.
    let _ = disk.remove_file(&copy);
    let replace = || replace_file(disk, &copy, &path).map_err(io::Error::from);
    write_copy(disk, &path, &copy)
        .and_then(|()| replace().map_err(io_error("replace", &path)))
        // A copy that may be needed has another name.
        .inspect_err(|_| drop(disk.remove_file(&copy)))
}

/// Checks the database at `path`, and writes its rows to the new file `copy`. A first pass computes the layout of the copy.
fn write_copy(disk: &dyn Disk, path: &Path, copy: &Path) -> Result<(), Error> {
    let image = ImageReader::open(disk, path).map_err(database_error(path))?;
    image.check().map_err(database_error(path))?;
    let mut sizer = ImageWriter::measure();
    copy_rows(&image, path, &mut sizer, |_| Ok(()))?;
    let (_, layout) = sizer.finish().map_err(database_error(path))?;
    let mut file = NewFile::create(disk, copy)?;
    let mut writer = ImageWriter::new(Vec::new(), layout).map_err(database_error(copy))?;
    copy_rows(&image, path, &mut writer, |output| {
        if output.len() >= WRITE_BYTES {
            file.append(&std::mem::take(output))?;
        }
        Ok(())
    })?;
    let (last_output, _) = writer.finish().map_err(database_error(copy))?;
    file.append(&last_output)?;
    file.sync()
}

/// Passes all buckets of `image` to a writer, and calls `drain` with its output after each row. `path` is only for
/// errors.
fn copy_rows<W: Write>(
    image: &ImageReader,
    path: &Path,
    writer: &mut ImageWriter<W>,
    mut drain: impl FnMut(&mut W) -> Result<(), Error>,
) -> Result<(), Error> {
    for name in image.buckets() {
        writer.bucket(name).map_err(database_error(path))?;
        for row in image.rows(name) {
            let written = row.and_then(|(key, value)| writer.row(&key, &value));
            written.map_err(database_error(path))?;
            drain(writer.output())?;
        }
    }
    Ok(())
}
