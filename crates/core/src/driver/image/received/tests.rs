use quorate_disk::{CrashPolicy, FailureEffect, Fault, OperationKind, SimDisk};

use super::*;

const DIR: &str = "/snap";

fn new_disk() -> (SimDisk, Arc<dyn Disk>) {
    let disk = SimDisk::new(1);
    quorate_disk::create_dir_durable(&disk, Path::new(DIR)).unwrap();
    (disk.clone(), Arc::new(disk))
}

fn names(disk: &SimDisk) -> Vec<String> {
    let names = disk.read_dir(Path::new(DIR)).unwrap().into_iter();
    names.map(|name| name.into_string().unwrap()).collect()
}

fn incoming(disk: &Arc<dyn Disk>, number: u64, chunks: &[&str]) -> IncomingImage {
    let mut image = IncomingImage::begin(disk, Path::new(DIR), number).unwrap();
    for chunk in chunks {
        image.append(chunk.as_bytes()).unwrap();
    }
    image
}

#[test]
fn image_is_stored_with_its_hash_or_not_at_all_and_the_first_one_stays() {
    let (disk, shared) = new_disk();
    drop(incoming(&shared, 1, &["half"]));
    assert_eq!(names(&disk), [""; 0]);
    let path = incoming(&shared, 2, &["who", "le"]).persist(0x1f).unwrap();
    let again = incoming(&shared, 3, &["other"]).persist(0x1f).unwrap();
    assert_eq!(again, path);
    assert_eq!(names(&disk), ["000000000000001f.snap.db"]);
    let stored = disk.crash(&CrashPolicy::KeepNone).peek(&path).unwrap();
    assert_eq!(stored, [&b"whole"[..], &ImageHash::of(b"whole")].concat());
}

#[test]
fn failed_directory_sync_removes_only_the_new_image() {
    let (disk, shared) = new_disk();
    let persist_failing = || {
        disk.inject_next(OperationKind::SyncDir, Fault::Fail);
        incoming(&shared, 1, &["image"]).persist(1).unwrap_err();
    };
    persist_failing();
    assert_eq!(names(&disk), [""; 0]);
    incoming(&shared, 1, &["image"]).persist(1).unwrap();
    persist_failing();
    assert_eq!(names(&disk), [image_file(1)]);
}

#[test]
fn files_of_every_step_are_recognized_and_others_are_not() {
    let (disk, shared) = new_disk();
    let dir = Path::new(DIR);
    let _arriving = incoming(&shared, 1, &["half"]);
    let _loading = BulkLoad::begin(&shared, dir, 2, quorate_backend::Options::default()).unwrap();
    let path = incoming(&shared, 3, &["newer"]).persist(5).unwrap();
    rename_received(&disk, dir, &path, 6).unwrap();
    incoming(&shared, 4, &["unused"]).persist(7).unwrap();
    assert_eq!(rename_received_for_removal(&disk, dir, 7).unwrap().len(), 1);
    let names = names(&disk);
    assert!(
        names.len() == 4 && names.contains(&image_file(6)),
        "{names:?}"
    );
    assert!(names.iter().all(|name| is_received_file(name)), "{names:?}");
    assert!(is_received_file(&rows_file(1)) && is_received_file(UNFINISHED_FILE));
    let others = [BACKEND_FILE, "db", "0000000000000002-0000000000000005.snap"];
    assert!(!others.into_iter().any(is_received_file));
}

#[test]
fn rename_that_fails_after_its_effect_leaves_no_image() {
    let (disk, shared) = new_disk();
    disk.set_failure_effect(FailureEffect::Whole);
    disk.inject_next(OperationKind::Rename, Fault::Fail);
    incoming(&shared, 1, &["image"]).persist(1).unwrap_err();
    assert_eq!(names(&disk), [""; 0]);
}

#[test]
fn image_with_a_newer_state_leaves_the_one_of_that_index_alone() {
    let (disk, shared) = new_disk();
    let needed = incoming(&shared, 1, &["needed"]).persist(6).unwrap();
    let path = incoming(&shared, 2, &["second"]).persist(5).unwrap();
    rename_received(&disk, Path::new(DIR), &path, 6).unwrap();
    assert_eq!(names(&disk), [image_file(6)]);
    assert!(disk.peek(&needed).unwrap().starts_with(b"needed"));
}
