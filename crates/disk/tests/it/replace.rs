//! Tests of the replacement of a file.

use quorate_disk::replace::{
    ReplaceError, cancel_replacement, finish_replacements, remove_leftovers, replace_file,
    stage_replacement,
};
use quorate_disk::{
    CrashPolicy, Disk, FailureEffect, Fault, OpenMode, OperationKind, SimDisk, replace_atomic,
};
use std::path::Path;

const DIR: &str = "/";
const FILE: &str = "/db";
const NEW: &str = "/copy";

/// Returns a disk with the durable files `FILE` and `NEW`.
fn disk(replaces_open_files: bool) -> SimDisk {
    let disk = SimDisk::new(1);
    if !replaces_open_files {
        disk.refuse_to_replace_open_files();
    }
    disk.poke(FILE.as_ref(), b"old".into()).unwrap();
    disk.poke(NEW.as_ref(), b"new".into()).unwrap();
    disk.sync_dir(DIR.as_ref()).unwrap();
    disk.kill()
}

/// Replaces `FILE` while it is open, and removes the new file where a caller may.
fn replace_open(disk: &SimDisk, prepare: impl FnOnce(u64)) -> Result<(), ReplaceError> {
    let _open = disk.open(FILE.as_ref(), OpenMode::ReadWrite).unwrap();
    prepare(disk.operations());
    let result = replace_file(disk, NEW.as_ref(), FILE.as_ref());
    if matches!(result, Err(ReplaceError::Unchanged(_))) {
        let _ = disk.remove_file(NEW.as_ref());
    }
    result
}

/// Returns the content that a start finds, and checks that it leaves no other version.
fn content_after_start(disk: &SimDisk) -> Vec<u8> {
    finish_replacements(disk, DIR.as_ref()).unwrap();
    remove_leftovers(disk, DIR.as_ref()).unwrap();
    let names = disk.list(DIR.as_ref()).unwrap();
    let is_expected = |name: &_| name == "db" || name == "copy" || name == "db.tmp";
    assert!(names.iter().all(is_expected), "{names:?}");
    disk.peek(FILE.as_ref()).unwrap()
}

/// Returns the number of operations of a replacement that succeeds.
fn operation_count(replaces_open_files: bool) -> u64 {
    let disk = disk(replaces_open_files);
    replace_open(&disk, |_| {}).unwrap();
    assert_eq!(disk.list(DIR.as_ref()).unwrap(), ["db"]);
    disk.operations()
}

fn check_start(disk: &SimDisk, result: &Result<(), ReplaceError>) {
    for seed in 0..30 {
        let content = content_after_start(&disk.crash(&CrashPolicy::Seeded(seed)));
        match result {
            Ok(()) => assert_eq!(content, b"new"),
            Err(ReplaceError::Unchanged(_)) => assert_eq!(content, b"old"),
            Err(ReplaceError::InDoubt(_)) => assert!(content == b"old" || content == b"new"),
        }
    }
}

#[test]
fn start_finds_a_file_after_any_failure() {
    for replaces_open_files in [true, false] {
        for at in 0..operation_count(replaces_open_files) {
            for effect in FailureEffect::ALL {
                for fault in [Fault::Fail, Fault::NoSpace] {
                    let disk = disk(replaces_open_files);
                    disk.set_failure_effect(effect);
                    let result = replace_open(&disk, |first| disk.inject(first + at, fault));
                    check_start(&disk, &result);
                }
            }
        }
    }
}

#[test]
fn start_finds_a_file_after_any_crash() {
    for replaces_open_files in [true, false] {
        for at in 0..operation_count(replaces_open_files) {
            let disk = disk(replaces_open_files);
            let result = replace_open(&disk, |first| disk.power_off_at(first + at));
            check_start(&disk, &result);
        }
    }
}

/// Scripts copy the database at any time.
#[test]
fn file_never_lacks_its_name_where_an_open_file_can_be_replaced() {
    for at in 0..operation_count(true) {
        let disk = disk(true);
        let _ = replace_open(&disk, |first| disk.power_off_at(first + at));
        assert!(disk.kill().exists(FILE.as_ref()).unwrap(), "operation {at}");
    }
}

#[test]
fn start_finds_the_new_content_of_a_small_file_that_was_open() {
    let disk = disk(false);
    let reader = disk.open(FILE.as_ref(), OpenMode::Read).unwrap();
    replace_atomic(&disk, FILE.as_ref(), b"newer").unwrap_err();
    drop(reader);
    let after = disk.crash(&CrashPolicy::KeepAll);
    assert_eq!(content_after_start(&after), b"newer");
}

#[test]
fn staged_file_neither_replaces_an_existing_one_nor_outlasts_its_cancellation() {
    let disk = disk(true);
    stage_replacement(&disk, NEW.as_ref(), FILE.as_ref()).unwrap();
    assert_eq!(content_after_start(&disk.kill()), b"old");
    cancel_replacement(&disk, FILE.as_ref()).unwrap();
    disk.remove_file(FILE.as_ref()).unwrap();
    finish_replacements(&disk, DIR.as_ref()).unwrap();
    assert!(disk.list(DIR.as_ref()).unwrap().is_empty());
}

#[test]
fn leftovers_of_a_missing_file_are_kept() {
    let disk = disk(false);
    let displaced = Path::new("/db.displaced.1");
    disk.inject_next_in(
        "/db.replacement".as_ref(),
        OperationKind::Rename,
        Fault::Fail,
    );
    replace_open(&disk, |_| {}).unwrap_err();
    remove_leftovers(&disk, DIR.as_ref()).unwrap();
    assert_eq!(disk.peek(displaced).unwrap(), b"old");
    assert_eq!(content_after_start(&disk), b"new");
}
