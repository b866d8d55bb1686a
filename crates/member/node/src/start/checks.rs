//! Checks the data directory before anything in it is changed, and logs the result for operators.
//!
//! Source: etcd v3.7.1 server/etcdmain/etcd.go `identifyDataDirOrDie`, client/pkg/fileutil/fileutil.go
//! `CheckDirPermission`.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these checks change nothing, and come before the directories are opened"
)]
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_disk::{Disk as _, PinnedDisk, RealDisk, is_volume_metadata};

use crate::error::StartError;
use crate::log::{Level, Logger, Record};

/// Mode that gives access only to the owner.
const PRIVATE_MODE: u32 = 0o700;
const PERMISSION_BITS: u32 = 0o777;
/// Largest number of names that are logged.
const NAMES_MAX: usize = 20;

/// Checks the names in the data directory, and logs whether it has a member, any unknown files, and loose permissions.
///
/// # Errors
///
/// Returns an error if the directory cannot be listed, or if a server of this version cannot start with its contents.
pub fn inspect(dir: &Path, logger: &Logger) -> Result<(), StartError> {
    let shown = || dir.to_string_lossy().into_owned();
    let names = names(dir)?;
    let has = |name: &str| names.iter().any(|known| known == name);
    let others = names
        .iter()
        .filter(|name| !matches!(name.as_str(), "member" | "proxy" | "fixtures"));
    for name in others.take(NAMES_MAX) {
        logger.write(
            &Record::new(Level::Warn, "found invalid file under data directory")
                .text("filename", name.as_str())
                .text("data-dir", shown()),
        );
    }
    check_names(dir)?;
    let (message, kind) = if has("member") {
        ("server has already been initialized", "member")
    } else {
        ("Initialize and start etcd server", "empty")
    };
    logger.write(
        &Record::new(Level::Info, message)
            .text("data-dir", shown())
            .text("dir-type", kind),
    );
    for path in [dir.to_owned(), dir.join("member")] {
        if let Some(warning) = loose_permission(&path) {
            logger.write(&Record::new(Level::Warn, "check file permission").text("error", warning));
        }
    }
    Ok(())
}

/// Returns the names in a directory, except for the metadata of a volume. A missing directory has none.
fn names(dir: &Path) -> Result<Vec<String>, StartError> {
    match RealDisk.read_dir(dir) {
        Ok(names) => Ok(names
            .iter()
            .filter(|name| !is_volume_metadata(name))
            .map(|name| name.to_string_lossy().into_owned())
            .collect()),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(StartError::ListDataDir(dir.to_owned(), e)),
    }
}

/// Makes the checks of [`inspect`] without logging anything.
///
/// # Errors
/// The directory cannot be listed, or contains the files of etcd's v2 proxy.
pub fn check_names(dir: &Path) -> Result<(), StartError> {
    let names = names(dir)?;
    let has = |name: &str| names.iter().any(|known| known == name);
    match (has("proxy"), has("member")) {
        (true, true) => Err(StartError::MemberAndProxyDir),
        (true, false) => Err(StartError::ProxyDir),
        (false, _) => Ok(()),
    }
}

/// Checks that files can be created in the directories of log and snapshots. Otherwise the problem would show only when
/// a file is needed.
///
/// # Errors
/// Returns an error that names the directory and the reason.
pub(crate) fn check_writable(dirs: [&Path; 2]) -> Result<(), StartError> {
    for dir in dirs {
        let checked = RealDisk.check_writable(dir);
        checked.map_err(|e| StartError::NotWritable(dir.to_owned(), e))?;
    }
    Ok(())
}

/// Logs a warning for each directory whose file system cannot sync directories.
pub(crate) fn warn_if_dirs_cannot_sync(disk: &PinnedDisk, dirs: [&Path; 2]) {
    for dir in dirs {
        if let Ok(false) = disk.sync_dir_if_supported(dir) {
            tracing::warn!(
                path = %dir.display(),
                "the file system cannot sync directories, so a machine crash may lose this member's data; use another file system"
            );
        }
    }
}

/// Returns a warning if the mode of a directory is not 0700; `None` if it is, or if it cannot be read.
fn loose_permission(path: &Path) -> Option<String> {
    let mode = fs::metadata(path).ok()?.permissions().mode() & PERMISSION_BITS;
    (mode != PRIVATE_MODE).then(|| {
        format!(
            "directory {:?} exist, but the permission is {:?}. The recommended permission is {:?} to prevent possible \
             unprivileged access to the data",
            path.to_string_lossy(),
            mode_text('d', mode),
            mode_text('-', PRIVATE_MODE),
        )
    })
}

/// Formats permissions as `ls` does, after the file type character `kind`.
fn mode_text(kind: char, mode: u32) -> String {
    let mut text = String::from(kind);
    let mut mask = 0o400;
    for letter in "rwxrwxrwx".chars() {
        text.push(if mode & mask == 0 { '-' } else { letter });
        mask >>= 1;
    }
    text
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, create_dir, set_permissions};

    use super::*;
    use crate::log::Format;

    fn logger() -> Logger {
        Logger::with_sinks(Level::Info, Format::Json, Vec::new()).unwrap()
    }

    #[test]
    fn proxy_data_dir_is_rejected_but_new_or_member_data_dir_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        inspect(&missing, &logger()).unwrap();
        assert!(!missing.exists());
        inspect(dir.path(), &logger()).unwrap();
        create_dir(dir.path().join("member")).unwrap();
        create_dir(dir.path().join("lost+found")).unwrap();
        inspect(dir.path(), &logger()).unwrap();
        create_dir(dir.path().join("proxy")).unwrap();
        assert!(matches!(
            inspect(dir.path(), &logger()),
            Err(StartError::MemberAndProxyDir)
        ));
        fs::remove_dir(dir.path().join("member")).unwrap();
        assert!(inspect(dir.path(), &logger()).is_err());
        let file = dir.path().join("file");
        fs::File::create(&file).unwrap();
        assert!(inspect(&file, &logger()).is_err());
    }

    #[test]
    fn loose_data_dir_permissions_get_warning_of_etcd() {
        let dir = tempfile::tempdir().unwrap();
        set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        let warning = loose_permission(dir.path()).unwrap();
        let expected = format!(
            "directory {:?} exist, but the permission is \"drwxr-xr-x\". The recommended permission is \"-rwx------\" to \
             prevent possible unprivileged access to the data",
            dir.path().to_str().unwrap()
        );
        assert_eq!(warning, expected);
        set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        assert_eq!(loose_permission(dir.path()), None);
    }
}
