//! A directory that goes away.
use std::fs;
use std::os::unix::fs::symlink;

use super::*;
use crate::directory::Directory;

#[test]
fn a_root_that_has_vanished_is_an_error_until_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let away = dir.path().join("away");
    let writer = Directory::new(root.clone(), Arc::default());
    put(&writer, "t/log/a", b"old").unwrap();
    let unused = Directory::new(root.clone(), Arc::default());
    let upload = writer.create("t/log/b", 0).unwrap();
    fs::rename(&root, &away).unwrap();
    assert_fails(upload.finish(), "has vanished");
    assert_all_fail(&writer, "has vanished");
    assert_all_fail(&unused, "has vanished");
    assert!(!root.exists());
    symlink(&away, &root).unwrap();
    put(&writer, "t/log/c", b"").unwrap();
    assert_eq!(list(&unused, "t/log", "").unwrap(), "a:3 c:0");
}

#[test]
fn an_emptied_root_is_empty() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let store = Directory::new(root.clone(), Arc::default());
    put(&store, "t/log/a", b"old").unwrap();
    fs::remove_dir_all(root.join("t")).unwrap();
    assert!(store.dirs("").unwrap().is_empty());
    put(&store, "t/log/b", b"").unwrap();
    fs::rename(&root, dir.path().join("away")).unwrap();
    fs::create_dir(&root).unwrap();
    assert_eq!(list(&store, "t/log", "").unwrap(), "");
}

#[test]
fn a_root_on_another_file_system_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    symlink(dir.path(), &root).unwrap();
    let store = Directory::new(root.clone(), Arc::default());
    fs::remove_file(&root).unwrap();
    // This one needs no right to mount, and takes no file.
    symlink("/proc/self", &root).unwrap();
    assert_all_fail(&store, "different file system");
}
