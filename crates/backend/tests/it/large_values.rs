//! Tests of values that are stored apart from their keys, and of files from before that.

use crate::defragment::defragment;
use crate::support::{PATH, disk, flush, key_value, open, read_all, small_options};
use bytes::Bytes;
use quorate_backend::{
    Backend, DefragmentOptions, DefragmentStep, Error, FORMAT_VERSION, Revision, Table,
};
use quorate_disk::{RealDisk, SimDisk};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

/// Applies and flushes records with the next revisions. Returns these.
pub(crate) fn write(backend: &Backend, records: &[Bytes]) -> Vec<Revision> {
    let first = backend.flushed_revision().map_or(1, |rev| rev.main + 1);
    let applied = backend.applied();
    let mut txn = backend.begin_apply(applied.index + 1, applied.term.max(1));
    let revisions: Vec<_> = (first..)
        .take(records.len())
        .map(|main| Revision::new(main, 0))
        .collect();
    for (rev, record) in revisions.iter().zip(records) {
        txn.put_revision(*rev, false, record.clone());
    }
    txn.commit(0);
    flush(backend);
    revisions
}

pub(crate) fn delete(backend: &Backend, revisions: &[Revision]) {
    let mut txn = backend.maintenance().unwrap();
    for rev in revisions {
        txn.delete_revision(*rev, false);
    }
    txn.commit().unwrap();
}

/// Returns the size of the pages of the file that were ever written.
pub(crate) fn written_bytes(disk: &SimDisk) -> usize {
    let file = disk.peek(Path::new(PATH)).unwrap();
    file.chunks(4096).filter(|page| *page != [0; 4096]).count() * 4096
}

#[test]
fn values_stay_readable_while_their_neighbours_are_deleted() {
    let backend = open(&disk(1)).unwrap();
    let empty_bytes = backend.sizes().in_use_bytes;
    // The first value ends exactly with its chunk.
    let lens = [16_365, 600, 0, 16_366, 511, 100_000, 700, 800, 32_733, 900];
    let mut records: Vec<_> = (0..).zip(lens).map(|(n, len)| key_value(n, len)).collect();
    records.push(Bytes::from_static(b"\0begins like a head"));
    let mut left: Vec<_> = write(&backend, &records).into_iter().zip(records).collect();
    while !left.is_empty() {
        let (revisions, records): (Vec<_>, Vec<_>) = left.iter().cloned().unzip();
        let found = backend.values(&revisions, usize::MAX).unwrap();
        assert!(found.into_iter().flatten().eq(records));
        let (gone, record) = left.remove(5 % left.len());
        let before = backend.read().unwrap();
        delete(&backend, &[gone]);
        assert_eq!(before.value(gone).unwrap(), Some(record));
        assert_eq!(backend.read().unwrap().value(gone).unwrap(), None);
    }
    // One page remains for the consistent index.
    assert_eq!(backend.sizes().in_use_bytes, empty_bytes + 4096);
}

#[test]
fn values_are_packed_and_their_space_is_used_again() {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    let records = vec![key_value(1, 10 << 10); 100];
    let fill = || {
        (0..8)
            .flat_map(|_| write(&backend, &records))
            .collect::<Vec<_>>()
    };
    let revisions = fill();
    let full = written_bytes(&disk);
    assert!(full < 800 * (10 << 10) * 105 / 100, "{full}");
    let len = backend.sizes().file_bytes;
    delete(&backend, &revisions);
    for _ in 0..2 {
        delete(&backend, &fill());
    }
    assert!(backend.sizes().file_bytes <= len);
}

#[test]
fn lengths_are_those_of_whole_records() {
    let backend = open(&disk(1)).unwrap();
    let records: Vec<_> = (0..40).map(|n| key_value(1, n * 100)).collect();
    write(&backend, &records);
    let mut txn = backend.begin_apply(2, 1);
    txn.put_revision(Revision::new(41, 0), false, records[9].clone());
    txn.commit(0);
    let wanted = [41, 30, 1, 99, 8, 30].map(|main| Revision::new(main, 0));
    let expected = [Some(9), Some(29), Some(0), None, Some(7), Some(29)];
    let expected = expected.map(|at| at.map(|at: usize| records[at].len()));
    assert_eq!(backend.value_lens(&wanted).unwrap(), expected);
}

#[test]
fn replaced_row_releases_its_value() {
    let backend = open(&disk(1)).unwrap();
    let rev = write(&backend, &[key_value(1, 40_000)])[0];
    let mut txn = backend.maintenance().unwrap();
    txn.put(
        Table::Key,
        rev.table_key(false).as_bytes(),
        key_value(2, 600),
    );
    txn.commit().unwrap();
    assert_eq!(
        backend.read().unwrap().value(rev).unwrap(),
        Some(key_value(2, 600))
    );
    assert!(backend.sizes().in_use_bytes < 30_000);
}

/// The file is that of a server with format version 1, after puts of `small` and of `large/1` to `large/3`, each with 10,240
/// times its digit.
#[test]
fn file_of_version_1_is_used_as_it_is_until_a_defragmentation_converts_it() {
    let mut file = Vec::new();
    let recorded = include_bytes!("../recorded/version-1.db.gz");
    flate2::read::GzDecoder::new(&recorded[..])
        .read_to_end(&mut file)
        .unwrap();
    let disk = disk(1);
    disk.poke(Path::new(PATH), file).unwrap();
    let backend = open(&disk).unwrap();
    assert!(
        backend
            .value(Revision::new(4, 0))
            .unwrap()
            .unwrap()
            .ends_with(&[b'2'; 10_240])
    );
    let added = write(&backend, &[key_value(1, 20_000)])[0];
    delete(&backend, &[Revision::new(3, 0)]);
    let expected = read_all(&backend.read().unwrap(), 10).unwrap();
    assert_eq!(expected.revisions().len(), 4);
    drop(backend);

    let backend = open(&disk).unwrap();
    assert_eq!(backend.format_version(), 1);
    assert_eq!(backend.value(added).unwrap(), Some(key_value(1, 20_000)));
    let options = DefragmentOptions {
        gain_bytes_min: 1 << 30,
        ..DefragmentOptions::default()
    };
    let done = backend.defragment(options).unwrap().run().unwrap();
    assert_eq!(done.after.in_use_bytes, done.before.in_use_bytes);
    drop(backend);

    let backend = open(&disk).unwrap();
    assert_eq!(backend.format_version(), FORMAT_VERSION);
    assert_eq!(read_all(&backend.read().unwrap(), 10).unwrap(), expected);
}

#[test]
fn replaced_file_is_truncated_only_without_readers_and_other_names() -> Result<(), Error> {
    use std::os::unix::fs::OpenOptionsExt as _;
    const O_PATH: i32 = 0o10_000_000;
    let records = vec![key_value(1, 1 << 20); 18];
    for user in test_size::sample(4, ["none", "reader", "link", "handle"]) {
        let has_reader = user == "reader";
        let has_link = user == "link";
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let backend = Backend::open(Arc::new(RealDisk), &path, small_options())?;
        let revisions = write(&backend, &records);
        let reader = has_reader.then(|| backend.read().unwrap());
        delete(&backend, &revisions[1..]);
        if has_link {
            std::fs::hard_link(&path, dir.path().join("link")).unwrap();
        }
        // A handle with this flag shows the size, but cannot read.
        let flags = if user == "handle" { 0 } else { O_PATH };
        let mut open = std::fs::OpenOptions::new();
        let old = open.read(true).custom_flags(flags).open(&path).unwrap();
        let len = old.metadata().unwrap().len();
        let mut job = backend.defragment(DefragmentOptions::default())?;
        let mut saw_reader = false;
        while let DefragmentStep::More(more) = job.step()? {
            job = more;
            saw_reader |= job.old_file_has_readers();
        }
        assert_eq!(saw_reader, has_reader);
        assert_eq!(old.metadata().unwrap().len() == len, user != "none");
        if let Some(reader) = reader {
            assert_eq!(reader.value(revisions[9])?.as_ref(), Some(&records[9]));
        }
        // Holes of the new file are no reason for another copy.
        assert!(!defragment(&backend)?.copied);
    }
    Ok(())
}
