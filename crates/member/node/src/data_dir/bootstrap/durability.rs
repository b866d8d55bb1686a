//! Makes what a start has found durable. A file that can be read may still be only in the page cache, for example after `cp -a`.
//!
//! The WAL and the database sync their own content when they are opened.
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use quorate_core::new_history_path;
use quorate_disk::{Disk, OpenMode};

use super::{Error, Options, disk_error};
use crate::data_dir::notes;

/// Syncs the small files in `member` that determine how the member starts, the `.snap` files, the member's directories,
/// and all directories above them. Files and parent directories that this process may not access are skipped.
pub(super) fn sync_names_and_notes(disk: &dyn Disk, options: &Options) -> Result<(), Error> {
    let notes = notes::DECISIVE.map(|name| options.data_dir.join("member").join(name));
    for path in notes.iter().chain([&new_history_path(&options.data_dir)]) {
        sync_file(disk, path)?;
    }
    let snap_dir = options.snap_dir();
    let names = disk.read_dir(&snap_dir);
    for name in names.map_err(disk_error("list", &snap_dir))? {
        let path = snap_dir.join(name);
        if path.extension().is_some_and(|kind| kind == "snap") {
            sync_file(disk, &path)?;
        }
    }
    let member_dirs = options.dirs();
    for dir in &member_dirs {
        disk.sync_dir(dir).map_err(disk_error("sync", dir))?;
    }
    let mut ancestors = BTreeSet::from_iter(member_dirs.iter().flat_map(|dir| dir.ancestors()));
    ancestors.retain(|ancestor| member_dirs.iter().all(|dir| dir != ancestor));
    for dir in ancestors {
        // The last ancestor of a relative path is the empty path.
        let is_working_dir = dir.as_os_str().is_empty();
        let dir = if is_working_dir { ".".as_ref() } else { dir };
        if let Err(error) = disk.sync_dir(dir)
            && !is_out_of_reach(&error)
        {
            return Err(disk_error("sync", dir)(error));
        }
    }
    Ok(())
}

/// Syncs a file, unless it is missing or this process may not open it. The start cannot have read such a file either.
fn sync_file(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match disk.open(path, OpenMode::Read) {
        Ok(file) => file.sync_all().map_err(disk_error("sync", path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if is_out_of_reach(&error) => Ok(()),
        Err(error) => Err(disk_error("open", path)(error)),
    }
}

/// Returns true if a file or directory is not one that this process can have changed.
fn is_out_of_reach(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
    )
}

#[cfg(test)]
mod tests {
    use quorate_disk::{CrashPolicy, Fault, OperationKind, SimDisk};

    use super::*;
    use crate::config::{Loaded, MemoryBudgets, load};
    use crate::data_dir::bootstrap::Start;
    use crate::data_dir::options::bootstrap_options;

    #[test]
    fn names_and_notes_of_a_fresh_copy_survive_a_power_loss() {
        let flags = ["quorate", "--data-dir=/a/b/data", "--wal-dir=/c/wal"];
        let Loaded::Start { config, .. } = load(flags.map(Into::into), []) else {
            panic!("bad flags");
        };
        let budgets = MemoryBudgets::new(64 << 20, 1 << 20);
        let options = bootstrap_options(&config, &budgets, Start::Restart);
        let disk = SimDisk::new(1);
        for dir in options.dirs() {
            disk.create_dir_all(&dir).unwrap();
        }
        let names = ["history", "lost.json", "new-history", "snap/1-1.snap"];
        let paths = names.map(|name| options.data_dir.join("member").join(name));
        for path in &paths {
            let file = disk.open(path, OpenMode::Create).unwrap();
            file.write_all_at(b"text", 0).unwrap();
        }
        disk.inject_next(OperationKind::Open, Fault::Fail);
        sync_names_and_notes(&disk, &options).unwrap_err();
        sync_names_and_notes(&disk, &options).unwrap();
        let after = disk.crash(&CrashPolicy::KeepNone);
        assert!(after.exists(&options.wal_dir()).unwrap());
        for path in &paths {
            assert_eq!(after.peek(path).unwrap(), b"text");
        }
    }
}
