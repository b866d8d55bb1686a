//! Power losses and process kills at every disk operation.

use crate::harness::{
    IDENTITY, Model, Progress, Script, Step, create, dir, entries_batch, entry, filler, open,
    options, sim_disk,
};
use quorate_disk::{CrashPolicy, Fault, Operation, OperationKind, SimDisk};
use quorate_random::SplitMix64;
use quorate_wal::{Error, Wal};
use std::path::Path;

/// Opens the log after a crash, checks it, and continues it through two more crashes.
fn check_after(script: &Script, progress: Progress, disk: &SimDisk, seed: u64) {
    let (wal, recovered) = match open(disk, &script.options) {
        Ok(opened) => opened,
        Err(Error::NotFound { .. }) => {
            assert!(!progress.created, "seed {seed}: the log is gone");
            create(disk, &script.options).unwrap();
            return;
        }
        Err(error) => panic!("seed {seed}: {error}"),
    };
    assert_eq!(recovered.identity, IDENTITY);
    let mut found = Model::from_recovered(recovered);
    script.check(progress, &found);
    drop(wal);
    // The returned data is durable, and truncated data never reappears.
    let lost = disk.crash(&CrashPolicy::KeepNone);
    let (mut wal, recovered) = open(&lost, &script.options).unwrap();
    assert_eq!(recovered.torn_tail, None);
    assert_eq!(Model::from_recovered(recovered), found, "seed {seed}");
    let next = entry(u64::MAX, found.last_index() + 1, filler(seed, 70));
    let batch = entries_batch(1, vec![next]);
    let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
    found.apply(&batch);
    let lost = lost.crash(&CrashPolicy::KeepNone);
    let (_, recovered) = open(&lost, &script.options).unwrap();
    assert_eq!(Model::from_recovered(recovered), found, "seed {seed}");
}

#[test]
fn power_loss_at_any_operation_keeps_durable_entries() {
    for seed in 0..test_size::pick(1, 6) {
        let script = Script::draw(seed, 24, 4096, 900);
        let disk = sim_disk(seed);
        script.run(&disk).1.unwrap();
        for stop in 0..=disk.operations() {
            let disk = sim_disk(seed);
            disk.power_off_at(stop);
            let (progress, _) = script.run(&disk);
            for policy in [CrashPolicy::KeepNone, CrashPolicy::KeepAll] {
                check_after(&script, progress, &disk.crash(&policy), stop);
            }
            for draw in 0..6 {
                let draw = (seed << 40) | (stop << 8) | draw;
                let left = disk.crash(&CrashPolicy::Seeded(draw));
                check_after(&script, progress, &left, draw);
            }
        }
    }
}

#[test]
fn power_loss_during_segment_reuse_keeps_durable_entries() {
    for seed in 0..6 {
        let script = Script::rotate(seed, 7);
        let disk = sim_disk(seed);
        disk.start_trace();
        script.run(&disk).1.unwrap();
        let trace = disk.take_trace();
        let used_again = |kind, part: &str| {
            let path = |done: &&Operation| done.path.to_str().unwrap().contains(part);
            trace
                .iter()
                .filter(|done| done.kind == kind)
                .filter(path)
                .count()
        };
        // Released segments were overwritten with zeros in place and renamed to segments.
        assert!(used_again(OperationKind::Write, "spare-") > 1);
        assert!(used_again(OperationKind::Rename, "spare-") > 1);
        for stop in 0..=disk.operations() {
            let disk = sim_disk(seed);
            disk.power_off_at(stop);
            let (progress, _) = script.run(&disk);
            for policy in [CrashPolicy::KeepNone, CrashPolicy::KeepAll] {
                check_after(&script, progress, &disk.crash(&policy), stop);
            }
            for draw in 0..6 {
                let draw = (seed << 40) | (stop << 8) | draw;
                let left = disk.crash(&CrashPolicy::Seeded(draw));
                check_after(&script, progress, &left, draw);
            }
        }
    }
}

#[test]
fn log_survives_loss_of_any_subset_of_unsynced_sectors() {
    let mut subsets = 0_u32;
    for seed in 100..test_size::pick(103, 116) {
        let script = Script::draw(seed, 8, 4096, 700);
        let disk = sim_disk(seed);
        script.run(&disk).1.unwrap();
        for stop in 0..=disk.operations() {
            let disk = sim_disk(seed);
            disk.power_off_at(stop);
            let (progress, _) = script.run(&disk);
            let count = disk.unsynced().len();
            // Filling a segment with zeros leaves many identical sectors. Their subsets add no new cases.
            if count > 9 {
                continue;
            }
            for bits in 0..1_u32 << count {
                let keep = (0..count).map(|bit| bits >> bit & 1 == 1).collect();
                let left = disk.crash(&CrashPolicy::Keep(keep));
                check_after(&script, progress, &left, u64::from(bits));
                subsets += 1;
            }
        }
    }
    assert!(subsets > test_size::pick(100, 2000), "{subsets}");
}

#[test]
fn log_of_killed_process_survives_later_power_loss() {
    for seed in 200..206 {
        let script = Script::draw(seed, 20, 4096, 600);
        let disk = sim_disk(seed);
        script.run(&disk).1.unwrap();
        for stop in 0..=disk.operations() {
            let disk = sim_disk(seed);
            // Lets one operation fail, as if the process had been killed there. The page cache keeps its content.
            disk.inject(stop, Fault::Fail);
            let (progress, _) = script.run(&disk);
            disk.clear_faults();
            check_after(&script, progress, &disk, stop);
        }
    }
}

#[test]
fn recovery_can_be_interrupted_repeatedly() {
    for seed in 300..340 {
        let script = Script::draw(seed, 20, 4096, 900);
        let disk = sim_disk(seed);
        script.run(&disk).1.unwrap();
        let mut random = SplitMix64::new(seed);
        let mut disk = sim_disk(seed);
        disk.power_off_at(random.below(disk.operations().max(150)));
        let (progress, _) = script.run(&disk);
        for depth in 0..10 {
            disk = disk.crash(&CrashPolicy::Seeded(seed * 16 + depth));
            disk.power_off_at(random.below(14));
            if let Ok((_, recovered)) = open(&disk, &script.options) {
                script.check(progress, &Model::from_recovered(recovered));
            }
        }
        let disk = disk.crash(&CrashPolicy::Seeded(seed));
        check_after(&script, progress, &disk, seed);
    }
}

#[test]
fn failed_write_or_sync_poisons_wal_but_keeps_durable_entries() {
    for kind in [OperationKind::Write, OperationKind::Sync] {
        for seed in 0..40 {
            let disk = sim_disk(seed);
            let options = options(1 << 16);
            let mut wal = create(&disk, &options).unwrap();
            let first = entries_batch(1, vec![entry(1, 1, filler(1, 3000))]);
            let second = entries_batch(2, vec![entry(1, 2, filler(2, 3000))]);
            let _ = wal.append(std::slice::from_ref(&first)).unwrap();
            disk.inject_next(kind, Fault::Fail);
            let failed = wal.append(std::slice::from_ref(&second)).unwrap_err();
            assert!(matches!(failed, Error::Io { .. }));
            assert!(wal.is_poisoned());
            assert!(matches!(
                wal.append(std::slice::from_ref(&second)),
                Err(Error::Poisoned)
            ));
            assert!(matches!(wal.append(&[]), Err(Error::Poisoned)));
            assert!(matches!(wal.release_to(1), Err(Error::Poisoned)));
            assert!(wal.take_prepare_job().is_none());
            drop(wal);
            // Restarts without a power loss. All data that this opening returns must survive a later one.
            let (wal, recovered) = open(&disk, &options).unwrap();
            let found = recovered.entries.len();
            assert!((1..=2).contains(&found));
            drop(wal);
            let lost = disk.crash(&CrashPolicy::KeepNone);
            let (_, recovered) = open(&lost, &options).unwrap();
            assert_eq!(recovered.entries.len(), found);
        }
    }
}

#[test]
fn segment_switch_that_fails_at_rename_or_later_poisons_wal() {
    for (kind, poisons) in [
        (OperationKind::Allocate, false),
        (OperationKind::Lock, false),
        (OperationKind::Rename, true),
        (OperationKind::SyncDir, true),
    ] {
        let disk = SimDisk::new(0);
        let options = options(4096);
        let mut wal = create(&disk, &options).unwrap();
        let batch = |index| entries_batch(index, vec![entry(1, index, filler(index, 3000))]);
        let _ = wal.append(&[batch(1)]).unwrap();
        disk.inject_next(kind, Fault::Fail);
        assert!(wal.append(&[batch(2)]).is_err(), "{kind:?}");
        assert_eq!(wal.is_poisoned(), poisons, "{kind:?}");
        assert_eq!(wal.append(&[batch(2)]).is_err(), poisons, "{kind:?}");
        drop(wal);
        let (_, recovered) = open(&disk, &options).unwrap();
        assert_eq!(recovered.entries.len(), if poisons { 1 } else { 2 });
    }
}

#[test]
fn unsynced_batch_survives_crash_completely_or_not_at_all() {
    let disk = SimDisk::new(5);
    let options = options(1 << 16);
    let mut wal = create(&disk, &options).unwrap();
    let before = entries_batch(1, vec![entry(1, 1, "x")]);
    let _ = wal.append(&[before]).unwrap();
    disk.inject_next(OperationKind::Sync, Fault::Fail);
    let entries = (2..6)
        .map(|index| entry(2, index, filler(index, 700)))
        .collect();
    let batch = entries_batch(2, entries);
    assert!(wal.append(std::slice::from_ref(&batch)).is_err());
    let mut sizes = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let left = disk.crash(&CrashPolicy::Seeded(seed));
        let (_, recovered) = open(&left, &options).unwrap();
        sizes.insert(recovered.entries.len());
    }
    assert!(sizes.iter().all(|len| [1, 5].contains(len)), "{sizes:?}");
}

#[test]
fn unfinished_creation_leaves_empty_or_no_log() {
    let count = {
        let disk = SimDisk::new(9);
        create(&disk, &options(4096)).unwrap();
        disk.operations()
    };
    for stop in 0..count {
        let disk = SimDisk::new(9);
        disk.power_off_at(stop);
        assert!(create(&disk, &options(4096)).is_err());
        for seed in 0..20 {
            let left = disk.crash(&CrashPolicy::Seeded(seed));
            if Wal::exists(&left, dir()).unwrap() {
                let (_, recovered) = open(&left, &options(4096)).unwrap();
                assert_eq!(Model::from_recovered(recovered), Model::default());
            } else {
                create(&left, &options(4096)).unwrap();
            }
        }
    }
    assert!(!Wal::exists(&SimDisk::new(0), Path::new("/none")).unwrap());
}

#[test]
fn random_scripts_contain_all_kinds_of_steps() {
    let mut reopened = 0;
    let mut released = 0;
    let mut prepared = 0;
    let mut marked = 0;
    let mut replaced = 0;
    for seed in 0..6 {
        let script = Script::draw(seed, 24, 4096, 900);
        let mut last = 0;
        for step in &script.steps {
            match step {
                Step::Reopen => reopened += 1,
                Step::Release(index) => released += u32::from(*index > 0),
                Step::Prepare => prepared += 1,
                Step::Append(batches) => {
                    for batch in batches {
                        marked += u32::from(batch.snapshot.is_some());
                        let first = batch.entries.first().map_or(u64::MAX, |entry| entry.index);
                        replaced += u32::from(first <= last);
                        last = batch.entries.last().map_or(last, |entry| entry.index);
                    }
                }
            }
        }
    }
    for count in [reopened, released, prepared, marked, replaced] {
        assert!(
            count > 1,
            "{reopened} {released} {prepared} {marked} {replaced}"
        );
    }
}
