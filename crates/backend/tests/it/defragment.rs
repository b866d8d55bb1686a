//! Tests of defragmentation: the space that it frees, writes during its steps, and crashes.

use crate::support::{Model, PATH, disk, flush, key_value, open, read_all, small_options};
use bytes::Bytes;
use quorate_backend::{
    Backend, DefragmentJob, DefragmentOptions, DefragmentResult, DefragmentStep, Error, Identity,
    Options, Revision, Table, Thresholds,
};
use quorate_disk::{CrashPolicy, Disk, FailureEffect, Fault, OperationKind, SimDisk};
use std::path::Path;
use std::sync::Arc;

const POLICIES: [CrashPolicy; 4] = [
    CrashPolicy::KeepNone,
    CrashPolicy::KeepAll,
    CrashPolicy::Seeded(1),
    CrashPolicy::Seeded(2),
];
/// Path of the copy.
const COPY: &str = "/data/db.defrag";

/// Options with small steps that copy the file however small the gain is.
const OPTIONS: DefragmentOptions = DefragmentOptions {
    step_bytes: 16 << 10,
    gain_bytes_min: 0,
};

/// Applies one batch: it adds a revision and a lease, and deletes a lease.
fn apply(backend: &Backend, model: &mut Model, index: u64, record_bytes: usize) {
    let rev = Revision::new(i64::try_from(index).unwrap() + 1, 0);
    let record = key_value(index, record_bytes);
    let mut txn = backend.begin_apply(index, 1 + index / 50);
    txn.put_revision(rev, false, record.clone());
    model.set(Table::Key, rev.table_key(false).as_bytes(), Some(record));
    let lease = Bytes::copy_from_slice(&index.to_be_bytes());
    txn.put(Table::Lease, &(index % 40).to_be_bytes(), lease.clone());
    model.set(Table::Lease, &(index % 40).to_be_bytes(), Some(lease));
    let deleted_id = (index + 20) % 40;
    txn.delete(Table::Lease, &deleted_id.to_be_bytes());
    model.set(Table::Lease, &deleted_id.to_be_bytes(), None);
    txn.commit(index * 77);
    model.set_applied(backend.applied());
}

/// Deletes revisions, as a compaction does.
fn compact(
    backend: &Backend,
    model: &mut Model,
    mains: impl Iterator<Item = i64>,
) -> Result<(), Error> {
    let mut txn = backend.maintenance()?;
    for main in mains {
        let rev = Revision::new(main, 0);
        txn.delete_revision(rev, false);
        model.set(Table::Key, rev.table_key(false).as_bytes(), None);
    }
    let mark = Bytes::copy_from_slice(&model.applied.index.to_be_bytes());
    txn.put(Table::Meta, b"mark", mark.clone());
    model.set(Table::Meta, b"mark", Some(mark));
    txn.commit()
}

/// Writes a few hundred rows and deletes nine in ten of them again.
fn fill(backend: &Backend, model: &mut Model, record_bytes: usize) -> Result<(), Error> {
    for index in 1..=400 {
        apply(backend, model, index, record_bytes);
        if index % 50 == 0 {
            backend.freeze().unwrap().run()?;
        }
    }
    let gone = (2..=400).filter(|main| main % 10 != 0);
    compact(backend, model, gone)
}

fn run(mut job: DefragmentJob, mut between: impl FnMut()) -> Result<DefragmentResult, Error> {
    loop {
        match job.step()? {
            DefragmentStep::Done(done) => return Ok(done),
            DefragmentStep::More(more) => job = more,
        }
        between();
    }
}

pub(crate) fn defragment(backend: &Backend) -> Result<DefragmentResult, Error> {
    run(backend.defragment(OPTIONS)?, || {})
}

pub(crate) fn filled(disk: &SimDisk) -> (Backend, Model) {
    let backend = open(disk).unwrap();
    let mut model = Model::default();
    fill(&backend, &mut model, 2_000).unwrap();
    (backend, model)
}

fn check(backend: &Backend, model: &Model) {
    assert_eq!(&read_all(&backend.read().unwrap(), 64).unwrap(), model);
}

#[test]
fn defragmentation_shrinks_file_and_keeps_all_rows() {
    let disk = disk(1);
    let backend = open(&disk).unwrap();
    let mut model = Model::default();
    fill(&backend, &mut model, 12_000).unwrap();
    let done = defragment(&backend).unwrap();
    assert!(done.copied);
    assert!(
        done.after.file_bytes * 3 < done.before.file_bytes,
        "{done:?}"
    );
    assert_eq!(done.after.total_bytes, done.after.in_use_bytes);
    assert_eq!(done.after.in_use_bytes, done.before.in_use_bytes);
    assert!(done.before.total_bytes > 2 * done.after.total_bytes);
    check(&backend, &model);
    assert_eq!(backend.durable(), backend.applied());
    assert!(!disk.exists(Path::new(COPY)).unwrap());
    // The copy is the database file now.
    apply(&backend, &mut model, 401, 10);
    flush(&backend);
    compact(&backend, &mut model, [401].into_iter()).unwrap();
    let len = backend.sizes().file_bytes;
    drop(backend);
    let backend = open(&disk).unwrap();
    assert!(backend.sizes().file_bytes <= len);
    check(&backend, &model);
}

#[test]
fn defragmentation_with_little_gain_only_updates_size() {
    let disk = disk(1);
    let (backend, model) = filled(&disk);
    let options = DefragmentOptions {
        gain_bytes_min: 1 << 30,
        ..OPTIONS
    };
    let done = run(backend.defragment(options).unwrap(), || {}).unwrap();
    assert!(!done.copied);
    assert_eq!(done.after.file_bytes, done.before.file_bytes);
    assert_eq!(done.after.total_bytes, done.after.in_use_bytes);
    assert!(done.after.total_bytes < done.before.total_bytes);
    check(&backend, &model);
}

#[test]
fn defragmentation_keeps_member_identity() {
    let disk = disk(1);
    let options = Options {
        identity: Some(Identity {
            cluster_id: 7,
            member_id: 8,
        }),
        ..small_options()
    };
    let open = |disk: &SimDisk| Backend::open(Arc::new(disk.clone()), Path::new(PATH), options);
    let backend = open(&disk).unwrap();
    let mut model = Model::default();
    fill(&backend, &mut model, 2_000).unwrap();
    assert!(defragment(&backend).unwrap().copied);
    drop(backend);
    check(&open(&disk).unwrap(), &model);
}

/// Writes of each kind happen between all steps, until the copy is complete.
#[test]
fn applies_flushes_and_compactions_work_between_defragment_steps() {
    for every in 1..6 {
        let disk = disk(every);
        let (backend, mut model) = filled(&disk);
        let before = backend.read().unwrap();
        let expected_before = model.clone();
        let mut index = 400;
        let mut steps = 0;
        let done = run(backend.defragment(OPTIONS).unwrap(), || {
            steps += 1;
            for _ in 0..every {
                index += 1;
                apply(&backend, &mut model, index, 700);
            }
            if steps % 2 == 0 {
                flush(&backend);
            }
            if steps % 4 == 0 {
                let newest = i64::try_from(index).unwrap();
                compact(&backend, &mut model, [steps * 10, newest].into_iter()).unwrap();
            }
            check(&backend, &model);
        });
        assert!(done.unwrap().copied);
        assert!(steps > 4, "{steps}");
        check(&backend, &model);
        assert_eq!(
            read_all(&before, 64).unwrap(),
            expected_before,
            "who began before reads on"
        );
        drop(before);
        if backend.durable() != backend.applied() {
            flush(&backend);
        }
        drop(backend);
        check(&open(&disk).unwrap(), &model);
    }
}

#[test]
fn overtaken_defragmentation_fails_and_keeps_the_database() {
    let disk = disk(1);
    let (backend, mut model) = filled(&disk);
    backend.set_thresholds(Thresholds {
        changed_rows_max: 3,
        ..Thresholds::default()
    });
    let job = backend.defragment(OPTIONS).unwrap();
    compact(&backend, &mut model, 2..10).unwrap();
    assert!(matches!(run(job, || {}), Err(Error::Overtaken)));
    check(&backend, &model);
    defragment(&backend).unwrap();
    check(&backend, &model);
}

#[test]
fn defragmented_copy_includes_concurrent_flushes() {
    let disk = disk(3);
    let (backend, mut model) = filled(&disk);
    std::thread::scope(|scope| {
        let defragmenting = scope.spawn(|| {
            for _ in 0..4 {
                defragment(&backend).unwrap();
            }
        });
        let mut index = 400;
        while !defragmenting.is_finished() || index < 500 {
            index += 1;
            apply(&backend, &mut model, index, 300);
            if index % 5 == 0 {
                flush(&backend);
            }
        }
    });
    apply(&backend, &mut model, 1_000_000, 10);
    flush(&backend);
    drop(backend);
    check(&open(&disk).unwrap(), &model);
}

/// Defragments a filled database twice, with writes between the steps. Records the state that is durable, and the one that may
/// be.
fn defragment_under_load(
    backend: &Backend,
    model: &mut Model,
    durable: &mut Model,
    next: &mut Model,
) -> Result<(), Error> {
    let mut index = 400;
    for _ in 0..2 {
        let mut job = backend.defragment(OPTIONS)?;
        while let DefragmentStep::More(more) = job.step()? {
            job = more;
            index += 1;
            apply(backend, model, index, 900);
            next.clone_from(model);
            if index % 2 == 0 {
                backend.freeze().unwrap().run()?;
                durable.clone_from(model);
            }
            if index % 6 == 0 {
                let main = 10 * i64::try_from(index - 400).unwrap();
                let compacted = compact(backend, model, [main].into_iter());
                next.clone_from(model);
                compacted?;
                durable.clone_from(model);
            }
        }
    }
    Ok(())
}

/// A crash at any operation of a defragmentation leaves a complete state, and the next defragmentation succeeds.
#[test]
fn power_loss_during_defragmentation_leaves_consistent_state() {
    let disk = disk(1);
    let (backend, model) = filled(&disk);
    drop(backend);
    let filled = disk.crash(&CrashPolicy::KeepAll);
    let run = |disk: &SimDisk| {
        let backend = open(disk)?;
        let mut now = model.clone();
        let mut durable = model.clone();
        let mut next = model.clone();
        let end = defragment_under_load(&backend, &mut now, &mut durable, &mut next);
        Ok::<_, Error>((end, durable, next))
    };
    let sound = filled.crash(&CrashPolicy::KeepAll);
    let from = sound.operations();
    run(&sound).unwrap().0.unwrap();
    let operations = sound.operations();
    assert!(operations > from + 100, "{from} {operations}");
    let mut copies = 0;
    for at in test_size::sample(211, from..operations) {
        let disk = filled.crash(&CrashPolicy::KeepAll);
        disk.power_off_at(at);
        // Closing the file returns no error, so a run may not notice a power loss at that time.
        let (durable, next) = match run(&disk) {
            Ok((_, durable, next)) => (durable, next),
            Err(_) => (model.clone(), model.clone()),
        };
        for policy in &POLICIES {
            let context = format!("operation {at}, {policy:?}");
            let disk = disk.crash(policy);
            copies += u32::from(disk.exists(Path::new(COPY)).unwrap());
            let backend = open(&disk).unwrap_or_else(|error| panic!("{context}: {error}"));
            let found = read_all(&backend.read().unwrap(), 64).unwrap();
            assert!(
                found == durable || found == next,
                "{context}: index {} is neither {} nor {}, or not whole",
                found.applied.index,
                durable.applied.index,
                next.applied.index,
            );
            // The next defragmentation overwrites the copy that the crash left.
            defragment(&backend).unwrap_or_else(|error| panic!("{context}: {error}"));
            drop(backend);
            check(&open(&disk).unwrap(), &found);
            assert!(!disk.exists(Path::new(COPY)).unwrap(), "{context}");
        }
    }
    assert!(
        copies > test_size::pick(0, 10),
        "{copies} crashes left a copy"
    );
}

/// A full disk stops the defragmentation, and the database stays in use.
#[test]
fn full_disk_stops_defragmentation_but_not_database() {
    let sound = disk(1);
    let (backend, _) = filled(&sound);
    let from = sound.operations();
    defragment(&backend).unwrap();
    let operations = sound.operations();
    let mut failed = 0;
    for at in test_size::sample(61, from..operations) {
        let disk = disk(1);
        let (backend, mut model) = filled(&disk);
        assert_eq!(disk.operations(), from);
        disk.inject(at, Fault::NoSpace);
        match defragment(&backend) {
            // Reads and syncs need no space.
            Ok(_) => continue,
            Err(Error::Io { source, .. }) => {
                assert_eq!(source.kind(), std::io::ErrorKind::StorageFull);
            }
            Err(other) => panic!("operation {at}: {other}"),
        }
        failed += 1;
        assert!(!backend.is_poisoned());
        assert!(!disk.exists(Path::new(COPY)).unwrap());
        apply(&backend, &mut model, 401, 100);
        flush(&backend);
        assert!(defragment(&backend).unwrap().copied, "space again");
        drop(backend);
        check(&open(&disk).unwrap(), &model);
    }
    assert!(failed > test_size::pick(0, 20), "{failed}");
}

#[test]
fn defragmentation_works_where_an_open_file_cannot_be_replaced() {
    let disk = disk(1);
    disk.refuse_to_replace_open_files();
    let (backend, mut model) = filled(&disk);
    assert!(defragment(&backend).unwrap().copied);
    apply(&backend, &mut model, 401, 100);
    flush(&backend);
    drop(backend);
    assert_eq!(disk.list(Path::new("/data")).unwrap(), ["db"]);
    check(&open(&disk).unwrap(), &model);
}

/// The backend either refuses further writes, or they reach the file that is opened next.
#[test]
fn failed_change_of_a_name_costs_no_flushed_write() {
    use OperationKind::{Remove, Rename, SyncDir};
    for replaces_open_files in [true, false] {
        let start = disk(1);
        if !replaces_open_files {
            start.refuse_to_replace_open_files();
        }
        let (_, model) = filled(&start);
        let intact = start.kill();
        intact.start_trace();
        defragment(&open(&intact).unwrap()).unwrap();
        let mut changes = intact.take_trace();
        changes.retain(|operation| matches!(operation.kind, Rename | Remove | SyncDir));
        for change in changes {
            for effect in FailureEffect::ALL {
                let disk = start.kill();
                disk.set_failure_effect(effect);
                disk.inject(change.index, Fault::Fail);
                let backend = open(&disk).unwrap();
                let _ = defragment(&backend);
                let mut model = model.clone();
                if !backend.is_poisoned() {
                    apply(&backend, &mut model, 401, 100);
                    flush(&backend);
                }
                drop(backend);
                for policy in &POLICIES {
                    check(&open(&disk.crash(policy)).unwrap(), &model);
                }
            }
        }
    }
}

#[test]
fn failed_directory_sync_poisons_backend() {
    let disk = disk(1);
    let (backend, mut model) = filled(&disk);
    disk.inject_next(OperationKind::SyncDir, Fault::Fail);
    assert!(matches!(defragment(&backend), Err(Error::Io { .. })));
    assert!(backend.is_poisoned());
    let durable = model.clone();
    apply(&backend, &mut model, 401, 100);
    assert!(matches!(
        backend.freeze().unwrap().run(),
        Err(Error::Poisoned)
    ));
    assert!(matches!(backend.defragment(OPTIONS), Err(Error::Poisoned)));
    drop(backend);
    for policy in &POLICIES {
        check(&open(&disk.crash(policy)).unwrap(), &durable);
    }
}

/// A defragmentation must not replace a file that was renamed to the path meanwhile.
#[test]
fn defragmentation_does_not_replace_newer_file_at_its_path() {
    let disk = disk(1);
    let (backend, _) = filled(&disk);
    let job = backend.defragment(OPTIONS).unwrap();
    let DefragmentStep::More(mut job) = job.step().unwrap() else {
        panic!("there is much to gain");
    };
    let other = Path::new("/data/other");
    let newer = Backend::open(Arc::new(disk.clone()), other, small_options()).unwrap();
    let mut model = Model::default();
    apply(&newer, &mut model, 1_000, 10);
    flush(&newer);
    drop(newer);
    for _ in 0..3 {
        let DefragmentStep::More(more) = job.step().unwrap() else {
            panic!("there is more to copy");
        };
        job = more;
    }
    backend.release_path();
    disk.rename(other, Path::new(PATH)).unwrap();
    assert!(matches!(run(job, || {}), Err(Error::Replaced)));
    assert!(matches!(defragment(&backend), Err(Error::Replaced)));
    assert!(!disk.exists(Path::new(COPY)).unwrap());
    check(&open(&disk).unwrap(), &model);
}

#[test]
fn second_defragmentation_is_rejected_and_dropped_one_leaves_no_file() {
    let disk = disk(1);
    let (backend, model) = filled(&disk);
    let job = backend.defragment(OPTIONS).unwrap();
    assert!(matches!(
        backend.defragment(OPTIONS),
        Err(Error::Defragmenting)
    ));
    let DefragmentStep::More(job) = job.step().unwrap() else {
        panic!("there is much to gain");
    };
    assert!(disk.exists(Path::new(COPY)).unwrap());
    drop(job);
    assert!(!disk.exists(Path::new(COPY)).unwrap());
    assert!(defragment(&backend).unwrap().copied);
    check(&backend, &model);
}
