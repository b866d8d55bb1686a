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
use quorate_core::{BACKEND_FILE, Import, backend_path, import_image};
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
    let hash = hash_of_file(
        Path::new(OsStr::from_bytes(&invocation.args[0])),
        &invocation.flags,
    );
    print(&printer.file_hash(&hash.map_err(|error| Failure::error(error.to_string()))?)?);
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
    let database = database_of(flags);
    let disk = match disk_for_owner_of(&database) {
        Some(disk) => disk,
        None => check_owner(&database).map(|()| data::disk())?,
    };
    let run = || -> AnyResult<()> {
        if let Some(dirs) = etcd_directories(flags) {
            return Ok(defragment_etcd(&*disk, &dirs)?);
        }
        let backend = open_data_dir(&disk, flags)?;
        match backend.defragment(DefragmentOptions::default())?.run() {
            Err(quorate_backend::Error::Io { source, .. })
                if matches!(
                    source.kind(),
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                ) =>
            {
                Ok(backend.shrink()?)
            }
            copied => Ok(copied.map(drop)?),
        }
    };
    run().map_err(|error| {
        Failure::error(format!("Failed to defragment etcd data[{dir}] ({error})"))
    })?;
    Ok((dir, duration::format(begun.elapsed())))
}

/// Returns the hash of the key history up to `--rev` in a backup, a database file or a data directory.
fn hash_of_file(path: &Path, flags: &Flags) -> AnyResult<HashKv> {
    let path = database_path(path)?;
    check_exists(&path)?;
    let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(Arc::new(RealDisk)));
    let backend = match ImageReader::open(&RealDisk, &path) {
        Ok(image) => load_image(&image, &path)?,
        Err(not_an_image) => {
            open(&view, &path, flags).map_err(|error| -> Box<dyn std::error::Error> {
                match error {
                    quorate_backend::Error::ForeignFile { .. } => not_an_image.into(),
                    error => explain(error),
                }
            })?
        }
    };
    let (store, _) = Store::restore(&backend, quorate_mvcc::Options::default())?;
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

/// Returns the database file that `path` means: the one in it if `path` is a data directory, Quorate's database if it is
/// a missing `db` file of etcd next to that; otherwise `path` itself.
fn database_path(path: &Path) -> AnyResult<PathBuf> {
    let dirs = Directories::new(path, None);
    let sibling = path.with_file_name(BACKEND_FILE);
    Ok(if path.is_dir() && is_etcds(&dirs) {
        dirs.database(Format::Etcd)
    } else if path.is_dir() {
        dirs.find_database(&RealDisk)?
    } else if path.ends_with("db") && !path.exists() && sibling.exists() {
        sibling
    } else {
        path.to_owned()
    })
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

/// Loads the image at `path` into a temporary database, so that the hash is computed by the same code as in a member. That
/// lies in `TMPDIR`, or else beside the image or in shared memory, which even a read-only container has.
pub(super) fn load_image(image: &ImageReader, path: &Path) -> AnyResult<Backend> {
    let create_in = |parent: &Path| {
        tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
    };
    let dir = create_in(&std::env::temp_dir()).or_else(|error| {
        let others = path.parent().into_iter().chain([Path::new("/dev/shm")]);
        others.flat_map(create_in).next().ok_or(error)
    })?;
    let backend = Backend::open(
        Arc::new(RealDisk),
        &dir.path().join(BACKEND_FILE),
        Options::default(),
    )?;
    // The open file stays usable. Without a name, no copy of the data remains if the program is killed.
    let file = dir.path().join(BACKEND_FILE);
    std::fs::remove_file(file)?;
    // NFS keeps an open file under a hidden name, so the empty directory may remain there.
    drop(dir);
    import_image(image, &backend, Import::default())?;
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
    let backend = open_data_dir(&data::disk(), flags)?;
    let current = match backend.read()?.get(Table::Meta, STORAGE_VERSION_KEY)? {
        Some(stored) => target_version(
            String::from_utf8_lossy(&stored)
                .rsplit_once('.')
                .unwrap_or_default()
                .0,
        )?,
        None => VERSION_MIN,
    };
    let text = format!("{}.{}", target.0, target.1);
    if current == target {
        log::write(
            "info",
            "storage version up-to-date",
            &[("storage-version", &text)],
        );
        return Ok(());
    }
    let refusal = migration_error(current, target);
    if let Some(error) = refusal.as_ref().filter(|_| !flags.bool("force")) {
        return Err(format!("cannot create migration plan: {error}").into());
    }
    let mut txn = backend.maintenance()?;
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
    if current.0 != target.0 {
        return Some("changing major storage version is not supported".to_owned());
    }
    let (major, minor) = if current > VERSION_MAX {
        current
    } else {
        (VERSION_MAX.0, VERSION_MAX.1 + 1)
    };
    (current.max(target) > VERSION_MAX)
        .then(|| format!("version \"{major}.{minor}.0\" is not supported"))
}

fn open_data_dir(disk: &Arc<dyn Disk>, flags: &Flags) -> AnyResult<Backend> {
    let dir = file_flag(flags, "data-dir").unwrap_or_default();
    check_is_not_inside(&dir)?;
    if etcd_directories(flags).is_some() {
        let dir = dir.display();
        return Err(format!("{dir} is still in etcd's format; use etcd's etcdutl").into());
    }
    let dirs = Directories::new(&dir, None);
    report_second_copy(quorate_etcd_data::restore_link(&**disk, &dirs)?);
    let path = backend_path(&dir);
    check_exists(&path)?;
    open(disk, &path, flags).map_err(explain)
}

/// Returns the error of an opening for the user. This program has no database open yet, so only another process can hold the lock.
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
        match Backend::open(
            Arc::clone(disk),
            path,
            Options {
                create: false,
                ..Options::default()
            },
        ) {
            Err(quorate_backend::Error::Locked { .. }) if may_wait() => {
                std::thread::sleep(LOCK_POLL_INTERVAL)
            }
            opened => return opened,
        }
    }
}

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
