//! Commands `defrag --data-dir`, `hashkv` and `migrate` of etcdutl, which work on the files of a stopped member.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_backend::{Backend, DefragmentOptions, Options, Table};
use quorate_core::quorate_mvcc::{self, HashKv, Store};
use quorate_core::{BACKEND_FILE, Import, Sequential, backend_path, import_image};
use quorate_disk::{CopyOnWriteDisk, Disk, RealDisk};
use quorate_etcd_data::{Directories, Format, defragment_etcd};
use quorate_go_std::pflag::Flags;
use quorate_go_std::strconv::parse_int;
use quorate_snap::ImageReader;

use super::Invocation;
use super::data::{self, check_is_not_inside, check_owner, disk_for_owner_of, report_second_copy};
use super::invocation::file_flag;
use crate::failure::{Failure, Outcome};
use crate::go::duration;
use crate::log;
use crate::print::Printer;
use crate::terminal::print;

/// Pause between two attempts to open a database that is in use.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";
/// Oldest storage version. It is stored as the absence of a version.
const VERSION_MIN: Version = (3, 5);
const VERSION_MAX: Version = (3, 7);

/// Major and minor version.
type Version = (i64, i64);
type AnyResult<T> = Result<T, Box<dyn std::error::Error>>;

/// Defragments a data directory, and prints the result.
pub(super) fn defrag(flags: &Flags) -> Outcome {
    let (dir, took) = defragment(flags)?;
    print(format!("Finished defragmenting directory[{dir}]. took {took}\n").as_bytes());
    Ok(())
}

/// Defragments a data directory, and logs the result as etcdutl does.
pub(super) fn defrag_with_log(flags: &Flags) -> Outcome {
    let (dir, took) = defragment(flags)?;
    log::write(
        "info",
        "finished defragmenting directory",
        &[("path", &dir), ("took", &took)],
    );
    Ok(())
}

/// Prints the hash of the key history in a backup, in etcd's database, or in Quorate's database or data directory.
///
/// Source: etcd v3.7.1 `etcdutl/etcdutl/hashkv_command.go`.
pub(super) fn hash_kv(invocation: &Invocation) -> Outcome {
    let printer = Printer::new(&invocation.flags.string("write-out"), false)?;
    let path = Path::new(OsStr::from_bytes(&invocation.args[0]));
    let hash =
        hash_of_file(path, &invocation.flags).map_err(|error| Failure::error(error.to_string()))?;
    print(&printer.file_hash(&hash)?);
    Ok(())
}

/// Sets the storage version of a data directory.
///
/// Source: etcd v3.7.1 `etcdutl/etcdutl/migrate_command.go`.
///
/// Differs from etcd: the log is not searched for entries that an older etcd cannot read, since etcd never reads this log.
pub(super) fn migrate(flags: &Flags) -> Outcome {
    let target = target_version(&flags.string("target-version")).map_err(Failure::bad_args)?;
    set_storage_version(flags, target).map_err(|error| Failure::error(error.to_string()))
}

/// Defragments the database in `--data-dir`. Returns the directory and the time taken, as texts.
fn defragment(flags: &Flags) -> Outcome<(String, String)> {
    let dir = flags.string("data-dir");
    let begun = Instant::now();
    let failed = |error| Failure::error(format!("Failed to defragment etcd data[{dir}] ({error})"));
    finish_replacements(flags).map_err(failed)?;
    let database = database_of(flags);
    // The new file must belong to the database's owner. If this process cannot give files away, it must be that owner.
    let disk = match disk_for_owner_of(&database) {
        Some(disk) => disk,
        None => {
            check_owner(&database)?;
            data::disk()
        }
    };
    let run = || -> AnyResult<()> {
        if let Some(dirs) = etcd_directories(flags) {
            return Ok(defragment_etcd(&*disk, &dirs)?);
        }
        let backend = open_data_dir(&disk, flags)?;
        match backend.defragment(DefragmentOptions::default())?.run() {
            Ok(_) => {}
            // Without free space for a copy, the file is shrunk in place.
            Err(error) if is_out_of_space(&error) => backend.shrink()?,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    };
    run().map_err(failed)?;
    Ok((dir, duration::format(begun.elapsed())))
}

/// Puts the files in `--data-dir` in place whose replacement was interrupted. Until then, the database may be missing.
fn finish_replacements(flags: &Flags) -> AnyResult<()> {
    let dirs = Directories::new(&file_flag(flags, "data-dir").unwrap_or_default(), None);
    // A directory that cannot be listed is reported when its database is opened.
    if let Ok(Some(_)) = dirs.find_interrupted_replacement(&RealDisk) {
        dirs.lock_and_finish_replacements(&*data::disk())?;
    }
    Ok(())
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

fn is_out_of_space(error: &quorate_backend::Error) -> bool {
    let quorate_backend::Error::Io { source, .. } = error else {
        return false;
    };
    matches!(
        source.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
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
        .hash_kv(flags.int("rev"))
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

/// Returns the path of the database in `--data-dir`, in either format.
fn database_of(flags: &Flags) -> PathBuf {
    let dirs = Directories::new(&file_flag(flags, "data-dir").unwrap_or_default(), None);
    let file = dirs.database(Format::Etcd);
    match file.exists() {
        true => file,
        false => dirs.database(Format::Quorate),
    }
}

/// Returns the directories of `--data-dir` if its database is still etcd's.
fn etcd_directories(flags: &Flags) -> Option<Directories> {
    let dirs = Directories::new(&file_flag(flags, "data-dir")?, None);
    is_etcds(&dirs).then_some(dirs)
}

fn is_etcds(dirs: &Directories) -> bool {
    let has = |format| dirs.has_database(&RealDisk, format).unwrap_or(false);
    !has(Format::Quorate) && has(Format::Etcd)
}

/// Loads `image`, the file in etcd's format at `path`, into a temporary database, so that it is read by the same code
/// as in a member.
///
/// The database is created in `TMPDIR`, or else beside the image or in shared memory, which even a read-only container has.
pub(super) fn load_image(image: &ImageReader, path: &Path) -> AnyResult<Backend> {
    let create_in = |parent: &Path| {
        tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
    };
    let dir = create_in(&std::env::temp_dir()).or_else(|error| {
        let mut fallbacks = path.parent().into_iter().chain([Path::new("/dev/shm")]);
        fallbacks
            .find_map(|parent| create_in(parent).ok())
            .ok_or(error)
    })?;
    let backend = Backend::open(
        Arc::new(RealDisk),
        &dir.path().join(BACKEND_FILE),
        Options::default(),
    )?;
    // The file is unlinked at once and stays usable while it is open. So no copy of the data remains if the program is
    // killed.
    let file = dir.path().join(BACKEND_FILE);
    std::fs::remove_file(file)?;
    // NFS keeps an open file under a hidden name, so the empty directory may remain there.
    drop(dir);
    import_image(image, &backend, Import::default(), &mut Sequential)?;
    Ok(backend)
}

/// Parses a storage version of the form `X.Y`. Fails if it is older than 3.5.
fn target_version(text: &str) -> Result<Version, String> {
    let parts: Vec<&str> = text.split('.').collect();
    let [major, minor] = parts[..] else {
        return Err(format!(
            "wrong target version format, expected \"X.Y\", got {text:?}"
        ));
    };
    let number = |part: &str| {
        parse_int(part.as_bytes(), 10)
            .map_err(|error| format!("failed to parse target version: {error}"))
    };
    match (number(major)?, number(minor)?) {
        (major, minor) if (major, minor) < VERSION_MIN => Err(format!(
            "target version \"{major}.{minor}\" not supported. Minimal \"3.5\""
        )),
        version => Ok(version),
    }
}

/// Writes `target` as the storage version of the database in `--data-dir`, and logs the result. Refuses an unsupported
/// change unless `--force` is set.
fn set_storage_version(flags: &Flags, target: Version) -> AnyResult<()> {
    finish_replacements(flags)?;
    let backend = open_data_dir(&data::disk(), flags)?;
    let current = match backend.read()?.get(Table::Meta, STORAGE_VERSION_KEY)? {
        Some(stored) => {
            // It is stored as `X.Y.0`.
            let stored = String::from_utf8_lossy(&stored);
            let (major_minor, _) = stored.rsplit_once('.').unwrap_or_default();
            target_version(major_minor)?
        }
        None => VERSION_MIN,
    };
    let (major, minor) = target;
    let text = format!("{major}.{minor}");
    if current == target {
        log::write(
            "info",
            "storage version up-to-date",
            &[("storage-version", &text)],
        );
        return Ok(());
    }
    let refusal = migration_error(current, target);
    if let Some(error) = &refusal
        && !flags.bool("force")
    {
        return Err(format!("cannot create migration plan: {error}").into());
    }
    let mut txn = backend.maintenance()?;
    // etcd 3.5 has no storage version, so it is represented by a missing key.
    if target == VERSION_MIN {
        txn.delete(Table::Meta, STORAGE_VERSION_KEY);
    } else {
        txn.put(Table::Meta, STORAGE_VERSION_KEY, format!("{text}.0").into());
    }
    txn.commit()?;
    match refusal {
        Some(_) => log::write(
            "warn",
            "forcefully set storage version",
            &[("storage-version", &text)],
        ),
        None => log::write(
            "info",
            "updated storage version",
            &[("new-storage-version", &format!("{text}.0"))],
        ),
    }
    Ok(())
}

/// Returns the reason why the storage version cannot change from `current` to `target`, or `None` if it can.
///
/// Source: etcd v3.7.1 `server/storage/schema/migration.go` `newPlan`.
fn migration_error(current: Version, target: Version) -> Option<String> {
    let (current_major, _) = current;
    let (target_major, _) = target;
    if current_major != target_major {
        return Some("changing major storage version is not supported".to_owned());
    }
    // The error names the first unsupported version on the way from `current` to `target`.
    let (major, minor) = if current > VERSION_MAX {
        current
    } else if target > VERSION_MAX {
        let (major, minor) = VERSION_MAX;
        (major, minor + 1)
    } else {
        return None;
    };
    Some(format!("version \"{major}.{minor}.0\" is not supported"))
}

/// Opens the database in `--data-dir`. Fails if the directory is still in etcd's format.
fn open_data_dir(disk: &Arc<dyn Disk>, flags: &Flags) -> AnyResult<Backend> {
    let dir = file_flag(flags, "data-dir").unwrap_or_default();
    check_is_not_inside(&dir)?;
    if etcd_directories(flags).is_some() {
        let dir = dir.display();
        return Err(format!("{dir} is still in etcd's format; use etcd's etcdutl").into());
    }
    let dirs = Directories::new(&dir, None);
    // The database is opened through a symbolic link, which a copy of the directory may have lost or turned into a
    // second file.
    let second_copy = quorate_etcd_data::restore_link(&**disk, &dirs)?;
    report_second_copy(second_copy);
    let path = backend_path(&dir);
    check_exists(&path)?;
    open(disk, &path, flags).map_err(explain)
}

/// Rewords a lock error from opening a database. This program has no database open yet, so another process must hold
/// the lock.
fn explain(error: quorate_backend::Error) -> Box<dyn std::error::Error> {
    match error {
        quorate_backend::Error::Locked { path } => {
            format!("database {} is in use by another process", path.display()).into()
        }
        error => error.into(),
    }
}

/// Opens a database. If it is in use and the program has the flag `--timeout`, waits that long, or without a limit for zero.
fn open(
    disk: &Arc<dyn Disk>,
    path: &Path,
    flags: &Flags,
) -> Result<Backend, quorate_backend::Error> {
    let timeout = flags.duration("timeout");
    let begun = Instant::now();
    let may_wait =
        || flags.kind("timeout").is_some() && (timeout.is_zero() || begun.elapsed() < timeout);
    loop {
        let options = Options {
            create: false,
            ..Options::default()
        };
        match Backend::open(Arc::clone(disk), path, options) {
            Err(quorate_backend::Error::Locked { .. }) if may_wait() => {
                std::thread::sleep(LOCK_POLL_INTERVAL)
            }
            opened => return opened,
        }
    }
}

/// Fails unless `path` is a regular file. A missing file gets Go's error text.
pub(super) fn check_exists(path: &Path) -> Result<(), String> {
    match path.metadata() {
        Ok(metadata) if metadata.is_file() => Ok(()),
        Ok(_) => Err(format!("{} is not a regular file", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(format!(
            "stat {}: no such file or directory",
            path.display()
        )),
        Err(error) => Err(format!("stat {}: {error}", path.display())),
    }
}
