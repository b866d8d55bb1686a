//! Tests of bulk loading.

use crate::support::{Model, disk, flush, open, read_all};
use bytes::Bytes;
use quorate_backend::{Applied, Backend, Error, Revision, Table, TableRow};
use quorate_disk::{CrashPolicy, Disk as _, Fault, OperationKind, SimDisk};
use std::path::Path;

/// Returns `count` rows of table `key`, then as many of table `lease`, both numbered from `first` on.
fn rows(first: i64, count: i64) -> Vec<TableRow> {
    let value = |n: i64| Bytes::from(vec![7; usize::try_from(n * 37 % 900).unwrap()]);
    let lease = |n: i64| {
        let id = Bytes::copy_from_slice(&n.to_be_bytes());
        (Table::Lease, id, value(n))
    };
    let key = |n: i64| {
        let key = Revision::new(n, 0).table_key(n % 5 == 0);
        let key = Bytes::copy_from_slice(key.as_bytes());
        (Table::Key, key, value(n))
    };
    let all = || first..first + count;
    all().map(key).chain(all().map(lease)).collect()
}

fn model(rows: &[TableRow]) -> Model {
    let mut model = Model::default();
    for (table, key, value) in rows {
        model.set(*table, key, Some(value.clone()));
    }
    model
}

fn read_model(backend: &Backend) -> Model {
    read_all(&backend.read().unwrap(), 64).unwrap()
}

#[test]
fn append_rows_writes_same_rows_as_maintenance() {
    let first = rows(1, 400);
    let second = rows(401, 300);
    let disk_of_appended = disk(1);
    let appended = open(&disk_of_appended).unwrap();
    appended.append_rows(&first).unwrap();
    assert_eq!(appended.flushed_revision(), Some(Revision::new(400, 0)));
    appended.append_rows(&second).unwrap();
    appended.append_rows(&[]).unwrap();
    let all = [first, second].concat();
    assert_eq!(read_model(&appended), model(&all));

    let other_disk = disk(1);
    let written = open(&other_disk).unwrap();
    let mut txn = written.maintenance().unwrap();
    for (table, key, value) in &all {
        txn.put(*table, key, value.clone());
    }
    txn.commit().unwrap();
    assert_eq!(read_model(&appended), read_model(&written));
    assert_eq!(appended.sizes().in_use_bytes, written.sizes().in_use_bytes);

    appended.begin_apply(9, 2).commit(5);
    flush(&appended);
    drop(appended);
    let appended = open(&disk_of_appended).unwrap();
    let applied = Applied {
        index: 9,
        term: 2,
        digest: 5,
    };
    assert_eq!(appended.applied(), applied);
    assert_eq!(appended.flushed_revision(), Some(Revision::new(700, 0)));
}

#[test]
fn unsorted_rows_are_rejected_and_poison_backend() {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    backend.append_rows(&rows(10, 5)).unwrap();
    let error = backend.append_rows(&rows(14, 5)).unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    let error = backend.append_rows(&rows(20, 5)).unwrap_err();
    assert!(matches!(error, Error::Poisoned), "{error}");
    drop(backend);
    assert_eq!(read_model(&open(&disk).unwrap()), model(&rows(10, 5)));
}

#[test]
#[should_panic(expected = "a file in use")]
fn append_rows_panics_after_first_apply() {
    let backend = open(&disk(1)).unwrap();
    backend.begin_apply(1, 1).commit(0);
    let _ = backend.append_rows(&rows(1, 1));
}

#[test]
fn power_loss_leaves_only_complete_row_batches() {
    let sound = disk(1);
    let first = rows(1, 40);
    let second = rows(41, 40);
    let fill = |disk: &SimDisk, done: &mut usize| -> Result<(), Error> {
        let backend = open(disk)?;
        for batch in [&first, &second] {
            backend.append_rows(batch)?;
            *done += 1;
        }
        Ok(())
    };
    fill(&sound, &mut 0).unwrap();
    let states = [
        Model::default(),
        model(&first),
        model(&[first.clone(), second.clone()].concat()),
    ];
    for at in test_size::sample(13, 0..sound.operations()) {
        let disk = disk(1);
        disk.power_off_at(disk.operations() + at);
        let mut done = 0;
        let _ended = fill(&disk, &mut done);
        for policy in [CrashPolicy::KeepNone, CrashPolicy::Seeded(at)] {
            let found = read_model(&open(&disk.crash(&policy)).unwrap());
            let is_whole = states[done..].iter().take(2).any(|state| *state == found);
            assert!(is_whole, "operation {at}, {policy:?}, {done} done");
        }
    }
}

#[test]
fn bulk_load_is_synced_by_write_back_and_durable_after_flush() {
    let rows = rows(1, 400);
    let disk = disk(1);
    let filled = open(&disk).unwrap();
    filled.begin_bulk_load();
    let counts = |disk: &SimDisk| {
        let trace = disk.take_trace();
        let count = |kind| trace.iter().filter(|o| o.kind == kind).count();
        (count(OperationKind::Write), count(OperationKind::Sync))
    };
    disk.start_trace();
    for rows in rows.chunks(100) {
        filled.append_rows(rows).unwrap();
    }
    assert_eq!(counts(&disk).1, 0, "nothing waits for the disk");
    assert_eq!(read_model(&filled), model(&rows), "and all is read");
    disk.start_trace();
    filled.write_back().unwrap();
    assert_eq!(counts(&disk), (0, 1));
    filled.begin_apply(9, 2).commit(5);
    flush(&filled);
    let crashed = disk.crash(&CrashPolicy::KeepNone);
    let found = open(&crashed).unwrap();
    assert_eq!(found.durable().index, 9);
    let mut read = read_model(&found);
    read.tables.remove(&Table::Meta);
    assert_eq!(read.tables, model(&rows).tables);
}

#[test]
fn maintenance_commit_makes_bulk_load_durable() {
    let disk = disk(1);
    let filled = open(&disk).unwrap();
    filled.begin_bulk_load();
    filled.append_rows(&rows(1, 50)).unwrap();
    let mut txn = filled.maintenance().unwrap();
    txn.put(Table::Auth, b"k", Bytes::from_static(b"v"));
    txn.commit().unwrap();
    let found = open(&disk.crash(&CrashPolicy::KeepNone)).unwrap();
    assert_eq!(read_model(&found), read_model(&filled));
}

#[test]
fn nothing_becomes_durable_after_failed_write_back() {
    let disk = disk(1);
    let filled = open(&disk).unwrap();
    filled.begin_bulk_load();
    filled.append_rows(&rows(1, 50)).unwrap();
    disk.inject_next(OperationKind::Sync, Fault::Fail);
    let error = filled.write_back().unwrap_err();
    assert!(matches!(error, Error::Io { .. }), "{error}");
    filled.begin_apply(9, 2).commit(5);
    filled.freeze().unwrap().run().unwrap_err();
    assert_eq!(filled.durable(), Applied::default());
    assert!(filled.is_poisoned());
}

#[test]
fn write_back_does_not_report_earlier_append_error() {
    let disk = disk(1);
    let filled = open(&disk).unwrap();
    filled.begin_bulk_load();
    disk.inject_next(OperationKind::Write, Fault::NoSpace);
    let error = filled.append_rows(&rows(1, 50)).unwrap_err();
    assert!(matches!(error, Error::Io { .. }), "{error}");
    filled.write_back().unwrap();
    filled.append_rows(&rows(51, 50)).unwrap_err();
}

#[test]
#[should_panic(expected = "a file in use is filled")]
fn bulk_load_panics_after_first_apply() {
    let backend = open(&disk(1)).unwrap();
    backend.begin_apply(1, 1).commit(0);
    backend.begin_bulk_load();
}

#[test]
fn failed_creation_leaves_directory_unchanged() {
    for kind in [
        OperationKind::SetLen,
        OperationKind::Write,
        OperationKind::Sync,
        OperationKind::Rename,
    ] {
        let disk = disk(1);
        let before = disk.read_dir(Path::new("/data")).unwrap();
        disk.inject_next(kind, Fault::Fail);
        open(&disk).unwrap_err();
        assert_eq!(
            disk.read_dir(Path::new("/data")).unwrap(),
            before,
            "{kind:?}"
        );
    }
}
