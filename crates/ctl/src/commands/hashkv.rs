//! The command `hashkv` of etcdutl, which reads a snapshot or the files of a stopped member.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::BACKEND_FILE;
use quorate_core::quorate_mvcc::{self, HashKv, Store};
use quorate_disk::{CopyOnWriteDisk, Disk, RealDisk};
use quorate_etcd_data::{Directories, Format};
use quorate_snap::ImageReader;

use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::global_flags::WRITE_OUT;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::print::Printer;
use crate::shared::offline::{AnyResult, check_exists, explain, is_etcds, load_image, open};
use crate::terminal::print;

const REV: Flag<i64> = Flag::new("rev", "last revision to hash (default: the latest)");

pub(crate) const COMMAND: Command = Command::new(
    "hashkv <filename>",
    "Prints the hash of the key history in a snapshot or data directory",
    |call| hash_kv(&call),
)
.under(Heading::Maintenance)
.flags(&[&REV])
.checks(Invocation::check_one_argument);

/// Prints the hash of the key history in a backup, in etcd's database, or in Quorate's database or data directory.
///
/// Source: etcd v3.7.1 `etcdutl/etcdutl/hashkv_command.go`.
fn hash_kv(invocation: &Invocation) -> Outcome {
    let printer = Printer::new(&invocation.flags.get(&WRITE_OUT), false)?;
    let path = Path::new(OsStr::from_bytes(&invocation.args[0]));
    let hash =
        hash_of_file(path, &invocation.flags).map_err(|error| Failure::error(error.to_string()))?;
    print(&printer.file_hash(&hash)?);
    Ok(())
}

/// Returns the hash of the key history up to `--rev` in a backup, a database file or a data directory.
fn hash_of_file(path: &Path, flags: &Flags) -> AnyResult<HashKv> {
    check_is_not_being_replaced(path)?;
    let path = database_path(path)?;
    check_exists(&path)?;
    // Opening a database may write to it. This disk keeps such writes from reaching the file.
    let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(Arc::new(RealDisk)));
    // An image is a file in etcd's format: a snapshot or its database. Any other file is tried as Quorate's database.
    let backend = match ImageReader::open(&RealDisk, &path) {
        Ok(image) => load_image(&image, &path)?,
        Err(not_an_image) => match open(&view, &path, flags) {
            Ok(backend) => backend,
            // The file is not a Quorate database either, so the error about etcd's format is more useful.
            Err(quorate_backend::Error::ForeignFile { .. }) => return Err(not_an_image.into()),
            Err(error) => return Err(explain(error)),
        },
    };
    let (store, _) = Store::restore(&backend, quorate_mvcc::Options::default())?;
    // Two errors get etcd's texts.
    store
        .reader()
        .hash_kv(flags.get(&REV))
        .map_err(|error| match error {
            quorate_mvcc::Error::Compacted => "mvcc: required revision has been compacted".into(),
            quorate_mvcc::Error::FutureRevision => {
                "mvcc: required revision is a future revision".into()
            }
            error => error.into(),
        })
}

/// Returns the database file that `path` refers to. `path` is a file or a data directory.
fn database_path(path: &Path) -> AnyResult<PathBuf> {
    if path.is_dir() {
        let dirs = Directories::new(path, None);
        if is_etcds(&dirs) {
            return Ok(dirs.database(Format::Etcd));
        }
        return Ok(dirs.find_database(&RealDisk)?);
    }
    // A script may name etcd's file `db` in a directory that only has Quorate's database.
    let sibling = path.with_file_name(BACKEND_FILE);
    if path.ends_with("db") && !path.exists() && sibling.exists() {
        return Ok(sibling);
    }
    Ok(path.to_owned())
}

/// Fails if the database at `path`, a file or a data directory, is missing because its replacement was interrupted.
fn check_is_not_being_replaced(path: &Path) -> AnyResult<()> {
    let database = if path.is_dir() {
        Directories::new(path, None).database(Format::Etcd)
    } else {
        path.to_owned()
    };
    let Some(dir) = database.parent().filter(|_| !database.exists()) else {
        return Ok(());
    };
    let missing = quorate_disk::replace::interrupted_replacements(&RealDisk, dir);
    match missing.unwrap_or_default().first() {
        None => Ok(()),
        Some(file) => Err(format!(
            "the replacement of {} was interrupted; start the member or run `defrag --data-dir` to finish it",
            file.display()
        )
        .into()),
    }
}
