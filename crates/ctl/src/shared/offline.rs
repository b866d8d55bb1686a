//! The files of a stopped member, for `defrag`, `hashkv` and `migrate`.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_backend::{Backend, Options};
use quorate_core::{BACKEND_FILE, Import, Sequential, backend_path, import_image};
use quorate_disk::{Disk, RealDisk};
use quorate_etcd_data::{Directories, Format};
use quorate_snap::ImageReader;

use crate::cli::flags::Flags;
use crate::cli::global_flags::TIMEOUT;
use crate::commands::data;
use crate::commands::data::{check_is_not_inside, report_second_copy};
use crate::shared::flags::DATA_DIR;

/// Pause between two attempts to open a database that is in use.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) type AnyResult<T> = Result<T, Box<dyn std::error::Error>>;

/// Puts the files in `--data-dir` in place whose replacement was interrupted. Until then, the database may be missing.
pub(crate) fn finish_replacements(flags: &Flags) -> AnyResult<()> {
    let dirs = Directories::new(&flags.path(&DATA_DIR).unwrap_or_default(), None);
    // A directory that cannot be listed is reported when its database is opened.
    if let Ok(Some(_)) = dirs.find_interrupted_replacement(&RealDisk) {
        dirs.lock_and_finish_replacements(&*data::disk())?;
    }
    Ok(())
}

/// Returns the path of the database in `--data-dir`, in either format.
pub(crate) fn database_of(flags: &Flags) -> PathBuf {
    let dirs = Directories::new(&flags.path(&DATA_DIR).unwrap_or_default(), None);
    let file = dirs.database(Format::Etcd);
    match file.exists() {
        true => file,
        false => dirs.database(Format::Quorate),
    }
}

/// Returns the directories of `--data-dir` if its database is still etcd's.
pub(crate) fn etcd_directories(flags: &Flags) -> Option<Directories> {
    let dirs = Directories::new(&flags.path(&DATA_DIR)?, None);
    is_etcds(&dirs).then_some(dirs)
}

pub(crate) fn is_etcds(dirs: &Directories) -> bool {
    let has = |format| dirs.has_database(&RealDisk, format).unwrap_or(false);
    !has(Format::Quorate) && has(Format::Etcd)
}

/// Loads `image`, the file in etcd's format at `path`, into a temporary database, so that it is read by the same code
/// as in a member.
///
/// The database is created in `TMPDIR`, or else beside the image or in shared memory, which even a read-only container has.
pub(crate) fn load_image(image: &ImageReader, path: &Path) -> AnyResult<Backend> {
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

/// Opens the database in `--data-dir`. Fails if the directory is still in etcd's format.
pub(crate) fn open_data_dir(disk: &Arc<dyn Disk>, flags: &Flags) -> AnyResult<Backend> {
    let dir = flags.path(&DATA_DIR).unwrap_or_default();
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
pub(crate) fn explain(error: quorate_backend::Error) -> Box<dyn std::error::Error> {
    match error {
        quorate_backend::Error::Locked { path } => {
            format!("database {} is in use by another process", path.display()).into()
        }
        error => error.into(),
    }
}

/// Opens a database. If it is in use and the program has the flag `--timeout`, waits that long, or without a limit for zero.
pub(crate) fn open(
    disk: &Arc<dyn Disk>,
    path: &Path,
    flags: &Flags,
) -> Result<Backend, quorate_backend::Error> {
    let timeout = flags.get(&TIMEOUT);
    let begun = Instant::now();
    let may_wait = || flags.has(&TIMEOUT) && (timeout.is_zero() || begun.elapsed() < timeout);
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
pub(crate) fn check_exists(path: &Path) -> Result<(), String> {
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
