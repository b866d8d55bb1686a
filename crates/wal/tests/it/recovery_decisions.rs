//! Tests for each row of the table of recovery decisions on the crate page.

use crate::harness::{
    IDENTITY, Model, create, dir, entries_batch, entry, filler, open, options, segments,
};
use quorate_disk::{CrashPolicy, Disk, Fault, OpenMode, OperationKind, SimDisk};
use quorate_wal::{Batch, Error, HardState, Identity, Options, SnapshotMark, Wal};
use std::path::Path;
use std::sync::Arc;

/// Writes a log with `count` entries of 900 bytes in segments of 4 KiB.
fn log(count: u64) -> (SimDisk, Options) {
    let disk = SimDisk::new(1);
    let options = options(4096);
    let mut wal = create(&disk, &options).unwrap();
    for index in 1..=count {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 900))]);
        let _ = wal.append(&[batch]).unwrap();
    }
    (disk, options)
}

/// Opens a log that must be rejected, and checks that no file and no name changed.
fn open_rejected_and_unchanged(disk: &SimDisk, options: &Options) -> Error {
    let state = |disk: &SimDisk| {
        let names = disk.read_dir(dir()).unwrap();
        let files = names
            .iter()
            .map(|name| disk.peek(&dir().join(name)).unwrap());
        (names.clone(), files.collect::<Vec<_>>())
    };
    let before = state(disk);
    let error = open(disk, options).map(|_| ()).unwrap_err();
    assert_eq!(state(disk), before);
    assert_eq!(disk.unsynced(), []);
    error
}

#[test]
fn opening_empty_directory_returns_not_found() {
    let disk = SimDisk::new(0);
    assert!(matches!(
        open(&disk, &options(4096)),
        Err(Error::NotFound { .. })
    ));
    disk.create_dir_all(dir()).unwrap();
    assert!(matches!(
        open(&disk, &options(4096)),
        Err(Error::NotFound { .. })
    ));
}

#[test]
fn log_in_use_cannot_be_opened_again() {
    let (disk, options) = log(2);
    let (wal, _) = open(&disk, &options).unwrap();
    assert!(matches!(open(&disk, &options), Err(Error::InUse { .. })));
    drop(wal);
    let (_wal, _) = open(&disk, &options).unwrap();
    let again = create(&disk, &options).unwrap_err();
    assert!(matches!(again, Error::AlreadyExists { .. }));
}

#[test]
fn log_of_another_member_is_rejected_and_left_unchanged() {
    let (disk, mine) = log(9);
    let theirs = Options {
        identity: Some(Identity {
            member_id: 9,
            ..IDENTITY
        }),
        ..mine.clone()
    };
    let error = open_rejected_and_unchanged(&disk, &theirs);
    assert!(matches!(
        error,
        Error::ForeignIdentity {
            found: IDENTITY,
            ..
        }
    ));
    assert_eq!(
        error.to_string(),
        "/wal/0000000000000001-0000000000000001.wal belongs to member 3e of cluster c1, not to member 9 of cluster c1"
    );
    // Puts a segment of another member into this log, and opens it with and without an expected owner.
    let other = SimDisk::new(2);
    let identity = Identity {
        cluster_id: 5,
        ..IDENTITY
    };
    Wal::create(Arc::new(other.clone()), dir(), identity, mine.clone()).unwrap();
    let segment = other.peek(&segments(&other)[0]).unwrap();
    disk.poke(&segments(&disk)[1], segment).unwrap();
    let anyone = Options {
        identity: None,
        ..mine.clone()
    };
    for options in [&mine, &anyone] {
        let error = open_rejected_and_unchanged(&disk, options);
        assert!(matches!(error, Error::ForeignIdentity { .. }));
    }
}

#[test]
fn etcd_file_and_newer_format_are_rejected_and_left_unchanged() {
    let (disk, options) = log(9);
    let path = &segments(&disk)[0];
    let ours = disk.peek(path).unwrap();
    // First record of an etcd segment: its length, then the checksum record.
    let mut etcd = vec![4, 0, 0, 0, 0, 0, 0, 0x84, 8, 4, 16, 0, 0, 0, 0, 0];
    etcd.resize(4096, 0);
    disk.poke(path, etcd).unwrap();
    assert!(matches!(
        open_rejected_and_unchanged(&disk, &options),
        Error::NotALog { .. }
    ));
    let mut newer = ours.clone();
    newer[8] = 2;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&newer[..12]);
    hasher.update(&newer[16..128]);
    newer[12..16].copy_from_slice(&hasher.finalize().to_le_bytes());
    disk.poke(path, newer).unwrap();
    let error = open_rejected_and_unchanged(&disk, &options);
    assert!(matches!(
        error,
        Error::NewerFormat {
            found: 2,
            supported: 1,
            ..
        }
    ));
}

#[test]
fn missing_segments_are_reported() {
    let (disk, options) = log(16);
    let paths = segments(&disk);
    assert!(paths.len() >= 4);
    let without = |path: &Path| {
        let disk = disk.crash(&CrashPolicy::KeepAll);
        disk.remove_file(path).unwrap();
        disk.sync_dir(dir()).unwrap();
        disk
    };
    let error = open_rejected_and_unchanged(&without(&paths[1]), &options);
    assert!(matches!(error, Error::MissingSegment { sequence: 2, .. }));
    let error = open_rejected_and_unchanged(&without(&paths[0]), &options);
    assert!(matches!(
        error,
        Error::MissingEntries { first_index: 1, .. }
    ));
    // If the newest segment is missing, only the commit index in the remaining segments can show it.
    let (_, recovered) = open(&without(paths.last().unwrap()), &options).unwrap();
    assert!(recovered.entries.len() < 16);
    let renamed = disk.crash(&CrashPolicy::KeepAll);
    let swapped = dir().join("0000000000000005-0000000000000009.wal");
    renamed.rename(paths.last().unwrap(), &swapped).unwrap();
    renamed.sync_dir(dir()).unwrap();
    assert!(matches!(
        open_rejected_and_unchanged(&renamed, &options),
        Error::Corrupt(_)
    ));
}

#[test]
fn incomplete_segment_before_last_one_is_rejected() {
    let (disk, options) = log(12);
    let path = &segments(&disk)[1];
    let mut bytes = disk.peek(path).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[used - 400..].fill(0);
    disk.poke(path, bytes).unwrap();
    let Error::Corrupt(corruption) = open_rejected_and_unchanged(&disk, &options) else {
        panic!("a torn segment in the middle was taken");
    };
    assert_eq!(&corruption.path, path);
    assert_eq!(corruption.what, "segment ends too early");
}

#[test]
fn old_copy_of_segment_is_detected() {
    let write = |changed: u64| {
        let disk = SimDisk::new(1);
        let options = options(4096);
        let mut wal = create(&disk, &options).unwrap();
        for index in 1..=12 {
            let seed = if index == 5 { changed } else { index };
            let batch = entries_batch(index, vec![entry(1, index, filler(seed, 900))]);
            let _ = wal.append(&[batch]).unwrap();
        }
        (disk, options)
    };
    let (disk, options) = write(5);
    let path = &segments(&disk)[1];
    disk.poke(path, write(50).0.peek(path).unwrap()).unwrap();
    let Error::Corrupt(corruption) = open_rejected_and_unchanged(&disk, &options) else {
        panic!("another version of a segment was taken");
    };
    assert_eq!(&corruption.path, path);
    assert_eq!(corruption.what, "segment end does not match the next one");
}

#[test]
fn corruption_error_names_file_offset_and_index() {
    let (disk, options) = log(3);
    let path = &segments(&disk)[0];
    let mut bytes = disk.peek(path).unwrap();
    // Byte of the second entry, which follows the segment header and a record with 48 + 900 bytes and its end.
    bytes[1100] ^= 1;
    disk.poke(path, bytes).unwrap();
    let error = open_rejected_and_unchanged(&disk, &options);
    let text = error.to_string();
    assert!(
        text.starts_with(
            "/wal/0000000000000001-0000000000000001.wal is corrupt at byte 1080, index 2: record"
        ),
        "{text}"
    );
}

#[test]
fn torn_tail_is_reported_and_never_reappears() {
    let (disk, options) = log(2);
    let path = &segments(&disk)[0];
    let mut bytes = disk.peek(path).unwrap();
    bytes[1536..2048].fill(0);
    disk.poke(path, bytes).unwrap();
    let (mut wal, recovered) = open(&disk, &options).unwrap();
    let torn = recovered.torn_tail.unwrap();
    assert_eq!((&torn.path, torn.offset), (path, 1080));
    assert!(torn.bytes > 400);
    assert_eq!(recovered.entries.len(), 1);
    // Writes the same entry again with half the length. The rest of the truncated one must not be read as the next record.
    let again = entries_batch(1, vec![entry(1, 2, filler(2, 450))]);
    let _ = wal.append(&[again]).unwrap();
    drop(wal);
    let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
    assert_eq!(recovered.torn_tail, None);
    assert_eq!(recovered.entries[1].data.len(), 450);
}

#[test]
fn only_leftover_temporary_files_are_removed() {
    let (disk, options) = log(2);
    for name in [
        "prepared-7.tmp",
        "inline-3.tmp",
        "spare-1.tmp",
        "notes.txt",
        "x.wal.broken",
    ] {
        disk.poke(&dir().join(name), vec![1; 10]).unwrap();
    }
    open(&disk, &options).unwrap();
    let names = disk.read_dir(dir()).unwrap();
    let first = "0000000000000001-0000000000000001.wal";
    assert_eq!(names, [first, "notes.txt", "x.wal.broken"]);
}

#[test]
fn append_works_again_after_space_is_freed_on_full_disk() {
    let disk = SimDisk::new(1);
    let options = options(8192);
    let mut wal = create(&disk, &options).unwrap();
    disk.set_capacity(Some(12_000));
    let mut model = Model::default();
    let mut refused = 0;
    for index in 1..=20 {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 900))]);
        if let Err(error) = wal.append(std::slice::from_ref(&batch)) {
            assert!(matches!(&error, Error::Io { .. }), "{error}");
            assert!(!wal.is_poisoned());
            disk.set_capacity(None);
            refused += 1;
            let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
        }
        model.apply(&batch);
    }
    assert_eq!(refused, 1);
    drop(wal);
    let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
    assert_eq!(Model::from_recovered(recovered), model);
}

#[test]
fn failed_segment_preparation_removes_its_file() {
    let disk = SimDisk::new(1);
    let mut wal = create(&disk, &options(8192)).unwrap();
    let batch = entries_batch(1, vec![entry(1, 1, filler(1, 2100))]);
    let _ = wal.append(&[batch]).unwrap();
    let job = wal.take_prepare_job().unwrap();
    assert!(wal.take_prepare_job().is_none());
    disk.inject_next(OperationKind::Allocate, Fault::NoSpace);
    assert!(job.run().is_err());
    assert_eq!(disk.read_dir(dir()).unwrap().len(), 1);
}

#[test]
fn release_keeps_segments_after_snapshot_mark() {
    let (disk, options) = log(12);
    let (mut wal, _) = open(&disk, &options).unwrap();
    let before = segments(&disk);
    wal.release_to(12).unwrap();
    assert_eq!(segments(&disk), before);
    let mark = Batch {
        snapshot: Some(SnapshotMark { index: 7, term: 1 }),
        hard_state: Some(HardState {
            term: 1,
            vote: 3,
            commit: 9,
        }),
        ..Batch::default()
    };
    let _ = wal.append(&[mark]).unwrap();
    wal.release_to(12).unwrap();
    assert!(!segments(&disk).contains(&before[0]));
    // The first released segment is kept for reuse, the others are removed.
    let names = disk.read_dir(dir()).unwrap();
    let spares = names
        .iter()
        .filter(|name| name.to_str().unwrap().starts_with("spare-"));
    assert_eq!(spares.count(), 1);
    assert_eq!(wal.segment_count(), segments(&disk).len());
    drop(wal);
    let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
    assert_eq!(recovered.snapshot, Some(SnapshotMark { index: 7, term: 1 }));
    assert_eq!(recovered.hard_state.vote, 3);
    let indexes: Vec<u64> = recovered.entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indexes, [8, 9, 10, 11, 12]);
}

#[test]
fn released_segment_is_extended_and_reused_without_freeing_blocks() {
    let (disk, _) = log(12);
    let (mut wal, _) = open(&disk, &options(8192)).unwrap();
    let mark = Batch {
        snapshot: Some(SnapshotMark { index: 7, term: 1 }),
        ..Batch::default()
    };
    let _ = wal.append(&[mark]).unwrap();
    wal.release_to(7).unwrap();
    disk.start_trace();
    let mut index = 13;
    let mut append = |wal: &mut Wal| {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 900))]);
        let _ = wal.append(&[batch]).unwrap();
        index += 1;
    };
    let job = loop {
        append(&mut wal);
        if let Some(job) = wal.take_prepare_job() {
            break job;
        }
    };
    wal.accept_prepared(job.run().unwrap());
    // Freeing blocks can stall all writes to the device.
    let trace = disk.take_trace();
    let of_spare = |kind| {
        let of_kind = trace.iter().filter(|done| done.kind == kind);
        of_kind
            .filter(|done| done.path.to_string_lossy().contains("spare-"))
            .count()
    };
    assert_eq!(of_spare(OperationKind::Allocate), 1);
    assert_eq!(of_spare(OperationKind::SetLen), 0);
    let before = segments(&disk).len();
    while segments(&disk).len() == before {
        append(&mut wal);
    }
    let newest = segments(&disk).pop().unwrap();
    assert_eq!(disk.peek(&newest).unwrap().len(), 8192);
    drop(wal);
    let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options(8192)).unwrap();
    assert_eq!(recovered.entries.last().unwrap().index, index - 1);
}

#[test]
fn io_errors_are_returned_with_their_source() {
    let (disk, options) = log(2);
    // A segment that cannot be mapped is read instead.
    disk.inject_next(OperationKind::Map, Fault::Fail);
    assert_eq!(open(&disk, &options).unwrap().1.entries.len(), 2);
    disk.inject_next(OperationKind::Sync, Fault::Fail);
    let error = open(&disk, &options).unwrap_err();
    assert!(error.to_string().starts_with("cannot sync /wal/0000"));
    assert!(std::error::Error::source(&error).is_some());
    let file = disk.open(&segments(&disk)[0], OpenMode::Read).unwrap();
    assert!(file.try_lock().unwrap());
}
