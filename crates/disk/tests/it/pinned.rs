//! Tests of the disk with pinned directories.

use quorate_disk::{Disk, OpenMode, PinnedDisk, RealDisk, replace_atomic};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns a disk with the pinned directory `data` in `top`, and the path of that.
fn pinned_in(top: &Path) -> (PinnedDisk, PathBuf) {
    let disk = PinnedDisk::default();
    let dir = top.join("data");
    disk.create_dir_all(&dir).unwrap();
    disk.pin_dir(&dir).unwrap();
    (disk, dir)
}

fn lost(disk: &PinnedDisk) -> Option<PathBuf> {
    disk.find_lost_file(|path| vec![path.to_owned()])
}

#[test]
fn all_operations_stay_in_a_directory_that_was_moved() {
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    assert!(!disk.has_lost_dir());
    let moved = top.path().join("moved");
    fs::rename(&dir, &moved).unwrap();
    fs::create_dir(&dir).unwrap();
    assert!(disk.has_lost_dir());

    disk.create_dir_all(&dir.join("a/b")).unwrap();
    disk.remove_dir(&dir.join("a/b")).unwrap();
    replace_atomic(&disk, &dir.join("a/file"), b"text").unwrap();
    disk.create_link("file".as_ref(), &dir.join("a/link"))
        .unwrap();
    disk.open_direct(&dir.join("gone"), OpenMode::Create)
        .unwrap();
    disk.remove_file(&dir.join("gone")).unwrap();
    assert_eq!(disk.read_dir(&dir).unwrap(), ["a"]);
    assert_eq!(fs::read(moved.join("a/link")).unwrap(), b"text");
    assert!(RealDisk.read_dir(&dir).unwrap().is_empty());

    disk.unpin_all();
    assert!(!disk.exists(&dir.join("a")).unwrap());
}

#[test]
fn deleted_directory_is_not_created_again() {
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    fs::remove_dir(&dir).unwrap();
    assert!(disk.create_dir_all(&dir.join("a/b")).is_err());
    assert!(disk.open(&dir.join("file"), OpenMode::Create).is_err());
    assert!(!dir.exists());
}

/// A downgrade renames the database of a running member, and a defragmentation then replaces it under that name.
#[test]
fn file_that_this_disk_replaces_under_a_new_name_is_not_lost() {
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    let [former, name, copy] = ["former", "name", "copy"].map(|name| dir.join(name));
    let _old = disk.open(&former, OpenMode::Create).unwrap();
    let _new = disk.open(&copy, OpenMode::Create).unwrap();
    fs::rename(&former, &name).unwrap();
    disk.rename(&copy, &name).unwrap();
    assert_eq!(lost(&disk), None);
}

#[test]
fn only_changes_by_others_lose_an_open_file() {
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    let [name, copy, removed] = ["name", "copy", "removed"].map(|name| dir.join(name));
    let _old = disk.open(&name, OpenMode::Create).unwrap();
    let new = disk.open(&copy, OpenMode::Create).unwrap();
    let _removed = disk.open(&removed, OpenMode::Create).unwrap();
    disk.rename(&copy, &name).unwrap();
    disk.remove_file(&removed).unwrap();
    assert_eq!(lost(&disk), None);

    fs::rename(&name, &copy).unwrap();
    assert_eq!(lost(&disk), Some(name.clone()));
    assert_eq!(
        disk.find_lost_file(|_| vec![name.clone(), copy.clone()]),
        None
    );
    assert_eq!(disk.find_lost_file(|_| Vec::new()), None);
    fs::write(&name, "another file").unwrap();
    assert_eq!(lost(&disk), Some(name));
    drop(new);
    assert_eq!(lost(&disk), None);
}

#[test]
fn concurrent_replacements_are_never_taken_for_a_loss() {
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    std::thread::scope(|scope| {
        let replacing = scope.spawn(|| {
            let mut _current = None;
            for _ in 0..2_000 {
                let new = disk.open(&dir.join("copy"), OpenMode::Create).unwrap();
                disk.rename(&dir.join("copy"), &dir.join("name")).unwrap();
                _current = Some(new);
            }
        });
        while !replacing.is_finished() {
            assert_eq!(lost(&disk), None);
        }
    });
}

/// Like the name of a deleted file on SMB, a link in `/proc` still leads to the file.
#[test]
fn open_file_without_links_is_lost_although_a_path_leads_to_it() {
    use std::os::fd::AsRawFd as _;
    let top = tempfile::tempdir().unwrap();
    let (disk, dir) = pinned_in(top.path());
    let name = dir.join("name");
    let _open = disk.open(&name, OpenMode::Create).unwrap();
    let reader = fs::File::open(&name).unwrap();
    let lingering = PathBuf::from(format!("/proc/self/fd/{}", reader.as_raw_fd()));
    let find_lost = || disk.find_lost_file(|_| vec![lingering.clone()]);
    assert_eq!(find_lost(), None);
    fs::remove_file(&name).unwrap();
    assert_eq!(find_lost(), Some(name));
}
