//! Tests of damaged files.

use crate::support::{Model, PATH, check_records, disk, flush, key_value, open, read_all};
use bytes::Bytes;
use quorate_backend::{Backend, DefragmentOptions, Error, Revision, RevisionRow, Table, fuzz};
use quorate_disk::{CrashPolicy, Disk, OpenMode, SimDisk};
use std::path::Path;

pub(crate) fn filled(seed: u64) -> (SimDisk, Model) {
    let disk = disk(seed);
    let backend = open(&disk).unwrap();
    for index in 1..=20 {
        let main = i64::try_from(index).unwrap() + 1;
        let mut txn = backend.begin_apply(index, 1);
        for sub in 0..10 {
            let record = key_value(index, if sub == 0 { 900 } else { 200 });
            txn.put_revision(Revision::new(main, sub), false, record);
        }
        txn.put(Table::Lease, &index.to_be_bytes(), Bytes::from(vec![3; 50]));
        txn.commit(index);
        if index % 6 == 0 {
            flush(&backend);
        }
    }
    flush(&backend);
    let model = read_all(&backend.read().unwrap(), 100).unwrap();
    drop(backend);
    (disk.crash(&CrashPolicy::KeepNone), model)
}

/// Checks the reads of single records in a copy of a damaged file, before a scan has met the damage.
fn check_records_in(file: &[u8], model: &Model) {
    let disk = disk(1);
    disk.poke(Path::new(PATH), file.to_vec()).unwrap();
    if let Ok(backend) = open(&disk) {
        check_records(&backend, model);
    }
}

#[test]
fn flipped_bit_in_any_page_is_detected_or_harmless() {
    let (disk, model) = filled(1);
    let path = Path::new(PATH);
    let good = disk.peek(path).unwrap();
    let mut errors = 0;
    for page in 0..good.len() / 4096 {
        let mut bad = good.clone();
        bad[page * 4096 + (page * 37) % 512] ^= 1 << (page % 8);
        check_records_in(&bad, &model);
        disk.poke(path, bad).unwrap();
        let found = open(&disk).and_then(|backend| read_all(&backend.read()?, 100));
        match found {
            Ok(found) => assert_eq!(found, model, "page {page}"),
            Err(Error::Corrupt { offset, path, .. }) => {
                assert_eq!(path, Path::new(PATH));
                let offset = usize::try_from(offset.unwrap()).unwrap();
                // The error names the damaged page, or, if page 2 is damaged, a page whose checksum it holds.
                assert!(offset / 4096 == page || page == 2, "page {page}: {offset}");
                errors += 1;
            }
            Err(other) => panic!("page {page}: {other}"),
        }
    }
    assert!(errors > 10, "{errors} pages of the file matter");
}

#[test]
fn one_intact_superblock_copy_is_enough() {
    let (disk, model) = filled(1);
    let path = Path::new(PATH);
    let good = disk.peek(path).unwrap();
    for copy in [0, 4096] {
        for bit in test_size::sample(60, (0..512 * 8).step_by(7)) {
            let mut bad = good.clone();
            bad[copy + bit / 8] ^= 1 << (bit % 8);
            disk.poke(path, bad).unwrap();
            let backend = open(&disk).unwrap();
            assert_eq!(backend.applied(), model.applied, "bit {bit} at {copy}");
        }
    }
    let mut bad = good;
    bad[100] ^= 1;
    bad[4196] ^= 1;
    disk.poke(path, bad).unwrap();
    assert!(matches!(
        open(&disk),
        Err(Error::Corrupt {
            offset: Some(0),
            ..
        })
    ));
}

#[test]
fn truncated_file_is_rejected() {
    let (disk, _) = filled(1);
    let path = Path::new(PATH);
    let good = disk.peek(path).unwrap();
    for len in [
        good.len() - 1,
        good.len() - 4096,
        good.len() / 2,
        12_288,
        8192,
    ] {
        disk.poke(path, good[..len].to_vec()).unwrap();
        let error = open(&disk).expect_err("it is refused");
        assert!(matches!(error, Error::Corrupt { .. }), "{len}: {error}");
        assert_eq!(disk.peek(path).unwrap().len(), len);
    }
}

#[test]
fn page_of_another_file_is_detected_or_harmless() {
    let (disk, model) = filled(1);
    let (other, _) = filled(1);
    let path = Path::new(PATH);
    let older = {
        let backend = open(&other).unwrap();
        let mut txn = backend.begin_apply(50, 1);
        txn.put(Table::Lease, &3_u64.to_be_bytes(), Bytes::from_static(b"x"));
        txn.commit(1);
        flush(&backend);
        drop(backend);
        other.peek(path).unwrap()
    };
    let good = disk.peek(path).unwrap();
    for page in 3..good.len().min(older.len()) / 4096 {
        let mut bad = good.clone();
        let span = page * 4096..(page + 1) * 4096;
        bad[span.clone()].copy_from_slice(&older[span]);
        check_records_in(&bad, &model);
        disk.poke(path, bad).unwrap();
        if let Ok(found) = open(&disk).and_then(|backend| read_all(&backend.read()?, 100)) {
            assert_eq!(found, model, "page {page}");
        }
    }
}

#[test]
fn page_of_another_commit_with_its_checksum_is_detected_or_harmless() {
    let (disk, model) = filled(1);
    let path = Path::new(PATH);
    let good = disk.peek(path).unwrap();
    let backend = open(&disk).unwrap();
    (22..30).for_each(|main| put_and_flush(&backend, main, 300));
    drop(backend);
    let newer = disk.peek(path).unwrap();
    let mut stale = 0;
    for page in 3..good.len().min(newer.len()) / 4096 {
        let mut bad = good.clone();
        let checksum = 2 * 4096 + (page - 3) * 4;
        for span in [page * 4096..(page + 1) * 4096, checksum..checksum + 4] {
            bad[span.clone()].copy_from_slice(&newer[span]);
        }
        check_records_in(&bad, &model);
        disk.poke(path, bad).unwrap();
        match open(&disk).and_then(|backend| read_all(&backend.read()?, 100)) {
            Ok(found) => assert_eq!(found, model, "page {page}"),
            Err(error) => stale += usize::from(error.to_string().contains("another commit")),
        }
    }
    assert!(stale > 0);
}

#[test]
fn damaged_files_are_read_correctly_or_rejected() {
    for seed in 0..test_size::pick(5, 150) {
        fuzz::damaged_file(seed);
    }
}

/// Lengths of the values of revisions 1 to 6, each flushed alone. The short ones share a page.
const VALUE_LENS: [usize; 6] = [40_000, 600, 700, 40_000, 800, 20_000];

pub(crate) fn revision(main: usize) -> Revision {
    Revision::new(i64::try_from(main).unwrap(), 0)
}

pub(crate) fn put_and_flush(backend: &Backend, main: usize, len: usize) {
    let mut txn = backend.begin_apply(main as u64, 1);
    txn.put_revision(revision(main), false, key_value(main as u64, len));
    txn.commit(0);
    flush(backend);
}

/// Returns copies of a file with large values, each with a flipped bit in another page of these values.
fn files_with_damaged_value() -> Vec<SimDisk> {
    let good = disk(1);
    let path = Path::new(PATH);
    let backend = open(&good).unwrap();
    for (main, len) in (1..).zip(VALUE_LENS) {
        put_and_flush(&backend, main, len);
    }
    drop(backend);
    let good = good.peek(path).unwrap();
    let damage = |page: usize| {
        let mut bad = good.clone();
        bad[page * 4096 + 2] ^= 1;
        let [probe, copy] = [disk(1), disk(1)];
        probe.poke(path, bad.clone()).unwrap();
        let backend = open(&probe).ok()?;
        let is_read = (1..=6).all(|main| backend.value(revision(main)).is_ok());
        copy.poke(path, bad).unwrap();
        copy.sync_dir(Path::new("/data")).unwrap();
        (!is_read && !backend.is_unreadable()).then_some(copy)
    };
    let is_written = |page: &usize| good[page * 4096..][..4096] != [0; 4096];
    let pages = (3..good.len() / 4096).filter(is_written);
    let files: Vec<_> = pages.filter_map(damage).collect();
    assert!(files.len() >= 25, "{}", files.len());
    files
}

#[test]
fn damaged_value_is_named_and_remembered_and_others_stay_readable() {
    for disk in files_with_damaged_value() {
        let backend = open(&disk).unwrap();
        let mut damaged = Vec::new();
        for (main, len) in (1..).zip(VALUE_LENS) {
            match backend.value(revision(main)) {
                Ok(found) => assert_eq!(found.unwrap(), key_value(main as u64, len)),
                Err(error) => {
                    let text = error.to_string();
                    let key = format!("\"key\" at revision {main}");
                    for part in [PATH, "is corrupt at byte", &key, "put or delete the key"] {
                        assert!(text.contains(part), "{text}");
                    }
                    assert_eq!(backend.take_damage_reports(), [text]);
                    damaged.push(revision(main));
                }
            }
        }
        put_and_flush(&backend, 7, 30_000);
        let disk = disk.crash(&CrashPolicy::KeepNone);
        let backend = open(&disk).unwrap();
        let known = backend.damaged_values().into_iter();
        assert_eq!(known.map(|v| v.revision).collect::<Vec<_>>(), damaged);
        let newest = backend.value(revision(7)).unwrap();
        assert_eq!(newest.unwrap(), key_value(7, 30_000));
    }
}

#[test]
fn writes_get_around_damage_that_nobody_has_read_and_a_copy_removes_it() {
    for disk in files_with_damaged_value() {
        let backend = open(&disk).unwrap();
        put_and_flush(&backend, 7, 30_000);
        for main in 1..=6 {
            let mut txn = backend.maintenance().unwrap();
            txn.delete_revision(revision(main), false);
            txn.commit().unwrap();
        }
        assert!(backend.has_damage() && !backend.is_unreadable());
        assert_eq!(backend.take_damage_reports().len(), 1);
        let job = backend.defragment(DefragmentOptions::default()).unwrap();
        assert!(job.run().unwrap().copied);
        drop(backend);
        let backend = open(&disk).unwrap();
        let rows = read_all(&backend.read().unwrap(), 100).unwrap().revisions();
        assert_eq!(rows.len(), 1);
        assert_eq!(rows[0].record, key_value(7, 30_000));
        assert!(!backend.has_damage());
    }
}

#[test]
fn flushes_and_other_reads_succeed_while_a_reader_meets_damage() {
    for disk in files_with_damaged_value() {
        let backend = open(&disk).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for main in 7..12 {
                    put_and_flush(&backend, main, 5_000);
                    let found = backend.value(revision(main)).unwrap();
                    assert_eq!(found.unwrap(), key_value(main as u64, 5_000));
                }
            });
            while backend.durable().index < 8 && !backend.is_poisoned() {
                std::thread::yield_now();
            }
            assert!((1..=6).any(|main| backend.value(revision(main)).is_err()));
        });
        let txn = backend.read().unwrap();
        let rows = txn.revisions(revision(7), Revision::MAX, 100, usize::MAX);
        assert_eq!(rows.unwrap().len(), 5);
    }
}

#[test]
fn damaged_page_of_rows_fails_only_the_reads_that_need_it() {
    let (good, model) = filled(1);
    let path = Path::new(PATH);
    let rows = model.revisions();
    let good = good.peek(path).unwrap();
    let mut damaged_pages = 0;
    for page in (3..good.len() / 4096).filter(|page| good[page * 4096] != 0) {
        let mut bad = good.clone();
        let disk = disk(1);
        bad[page * 4096 + 9] ^= 1;
        disk.poke(path, bad).unwrap();
        let Ok(backend) = open(&disk) else { continue };
        if read_all(&backend.read().unwrap(), 100).is_ok() || !backend.damaged_values().is_empty() {
            continue;
        }
        assert!(!backend.is_unreadable(), "page {page}");
        let reported = backend.take_damage_reports();
        assert_eq!(reported, [backend.known_damage().unwrap()]);
        let lost = || {
            let is_lost = |row: &&RevisionRow| match backend.value(row.rev) {
                Ok(found) => found
                    .inspect(|found| assert_eq!(*found, row.record))
                    .is_none(),
                Err(error) => error.to_string().contains("is corrupt at byte"),
            };
            rows.iter().filter(is_lost).count()
        };
        let count = lost();
        damaged_pages += usize::from((1..=20).contains(&count));
        // Rows that are known to be lost do not make it open the file again.
        let open_txn = backend.read().unwrap();
        assert_eq!(lost(), count);
        if let Some(row) = rows.iter().find(|row| backend.value(row.rev).is_ok()) {
            assert_eq!(open_txn.value(row.rev).unwrap().unwrap(), row.record);
            put_and_flush(&backend, 30, 100);
        }
    }
    assert!(damaged_pages >= 10, "{damaged_pages}");
}

#[test]
fn read_error_counts_as_damage_only_until_it_has_passed() {
    let (good, model) = filled(1);
    let rows = model.revisions();
    let path = Path::new(PATH);
    let bytes = good.peek(path).unwrap();
    let mut failed_pages = 0;
    for page in 3..bytes.len() / 4096 {
        let disk = good.crash(&CrashPolicy::KeepAll);
        let backend = open(&disk).unwrap();
        disk.make_sector_unreadable(path, page * 8).unwrap();
        let errors = || Vec::from_iter(rows.iter().filter_map(|row| backend.value(row.rev).err()));
        if errors().is_empty() || backend.is_unreadable() {
            continue;
        }
        failed_pages += 1;
        backend.retry_unreadable_pages();
        assert!(backend.known_damage().is_some(), "page {page}");
        for error in errors() {
            assert!(matches!(error, Error::Io { .. }), "{error}");
            assert!(backend.gets_around(&error));
        }

        // A write makes the sector readable again.
        let file = disk.open(path, OpenMode::ReadWrite).unwrap();
        let offset = page * 4096;
        file.write_all_at(&bytes[offset..offset + 4096], offset as u64)
            .unwrap();
        assert!(errors().is_empty(), "page {page}");
        backend.retry_unreadable_pages();
        assert!(!backend.has_damage() && backend.known_damage().is_none());
        drop(backend);
        assert!(!open(&disk).unwrap().has_damage());
    }
    assert!(failed_pages > 3, "{failed_pages}");
}
