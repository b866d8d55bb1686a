//! Writes of appends, and rejected appends.

use crate::harness::{IDENTITY, Model, create, dir, entries_batch, entry, filler, open, options};
use quorate_disk::{CrashPolicy, OperationKind, RealDisk, SimDisk};
use quorate_wal::{Batch, Error, HardState, Options, SnapshotMark, Wal};
use std::sync::Arc;

fn state(term: u64, vote: u64, commit: u64) -> Option<HardState> {
    Some(HardState { term, vote, commit })
}

#[test]
fn append_of_many_batches_uses_one_write_and_one_sync() {
    let disk = SimDisk::new(1);
    let mut wal = create(&disk, &options(1 << 20)).unwrap();
    disk.start_trace();
    let batches: Vec<Batch> = (1..=40)
        .map(|index| Batch {
            hard_state: state(1, 1, index - 1),
            ..entries_batch(index, vec![entry(1, index, filler(index, 2000))])
        })
        .collect();
    assert_eq!(wal.append(&batches).unwrap().ticket(), 40);
    let kinds: Vec<_> = disk.take_trace().iter().map(|done| done.kind).collect();
    assert_eq!(kinds, [OperationKind::Write, OperationKind::Sync]);
}

#[test]
fn sync_happens_only_when_a_batch_needs_it() {
    let disk = SimDisk::new(1);
    let mut wal = create(&disk, &options(1 << 20)).unwrap();
    let kinds = |disk: &SimDisk| -> Vec<_> {
        let trace = disk.take_trace();
        trace.iter().map(|done| done.kind).collect()
    };
    let _ = wal
        .append(&[entries_batch(1, vec![entry(1, 1, "a")])])
        .unwrap();
    disk.start_trace();
    let commit = |commit, must_sync| Batch {
        hard_state: state(1, 0, commit),
        must_sync,
        ..Batch::default()
    };
    let _ = wal.append(&[commit(1, false)]).unwrap();
    assert_eq!(kinds(&disk), [OperationKind::Write]);
    // An unchanged hard state is not written again, but the earlier write is synced.
    let _ = wal.append(&[commit(1, true)]).unwrap();
    assert_eq!(kinds(&disk), [OperationKind::Sync]);
    let _ = wal.append(&[commit(1, true)]).unwrap();
    let _ = wal.append(&[]).unwrap();
    assert_eq!(kinds(&disk), []);
    let mark = Some(SnapshotMark { index: 1, term: 1 });
    let marked = Batch {
        snapshot: mark,
        ..Batch::default()
    };
    let _ = wal.append(std::slice::from_ref(&marked)).unwrap();
    assert_eq!(kinds(&disk), [OperationKind::Write, OperationKind::Sync]);
    let _ = wal.append(&[marked]).unwrap();
    assert_eq!(kinds(&disk), []);
}

#[test]
fn invalid_batches_are_rejected_and_change_nothing() {
    let disk = SimDisk::new(1);
    let options = options(1 << 16);
    let mut wal = create(&disk, &options).unwrap();
    let mark = |index, term| Some(SnapshotMark { index, term });
    let good = Batch {
        hard_state: state(3, 1, 2),
        ..entries_batch(1, (1..=4).map(|index| entry(3, index, "e")).collect())
    };
    let _ = wal.append(std::slice::from_ref(&good)).unwrap();
    let marked = Batch {
        snapshot: mark(2, 3),
        ..Batch::default()
    };
    let _ = wal.append(std::slice::from_ref(&marked)).unwrap();
    let with_state = |hard_state| Batch {
        hard_state,
        ..Batch::default()
    };
    let with_mark = |snapshot| Batch {
        snapshot,
        ..Batch::default()
    };
    for bad in [
        entries_batch(2, vec![entry(3, 7, "gap")]),
        entries_batch(2, vec![entry(3, 6, "a"), entry(3, 8, "gap")]),
        entries_batch(2, vec![entry(3, 2, "committed")]),
        entries_batch(2, vec![entry(3, 1, "before the mark")]),
        with_state(state(2, 1, 2)),
        with_state(state(3, 1, 6)),
        with_mark(mark(1, 3)),
        with_mark(mark(u64::MAX, 3)),
    ] {
        let both = [entries_batch(2, vec![entry(4, 5, "good")]), bad];
        let refused = wal.append(&both).unwrap_err();
        assert!(matches!(refused, Error::OutOfOrder { .. }), "{refused}");
    }
    assert!(!wal.is_poisoned());
    drop(wal);
    let (_, recovered) = open(&disk, &options).unwrap();
    let mut model = Model::default();
    model.apply(&good);
    model.apply(&marked);
    assert_eq!(Model::from_recovered(recovered), model);
}

#[test]
fn append_larger_than_segment_gets_its_own_segment() {
    let disk = SimDisk::new(1);
    let options = options(4096);
    let mut wal = create(&disk, &options).unwrap();
    let mut model = Model::default();
    let first = entries_batch(1, vec![entry(1, 1, filler(1, 1000))]);
    let _ = wal.append(std::slice::from_ref(&first)).unwrap();
    model.apply(&first);
    let job = wal.take_prepare_job().unwrap();
    wal.accept_prepared(job.run().unwrap());
    for (index, len) in [(2, 50_000), (3, 3000), (4, 0), (5, 9000)] {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, len))]);
        let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
        model.apply(&batch);
    }
    assert_eq!(wal.segment_count(), 4);
    drop(wal);
    let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
    assert_eq!(Model::from_recovered(recovered), model);
}

#[test]
fn segment_switch_uses_preallocated_segment() {
    let disk = SimDisk::new(1);
    let options = options(8192);
    let mut wal = create(&disk, &options).unwrap();
    // Most of the first segment is still free, so there is no job yet.
    assert!(wal.take_prepare_job().is_none());
    let batch = entries_batch(1, vec![entry(1, 1, filler(1, 2100))]);
    let _ = wal.append(&[batch]).unwrap();
    let job = wal.take_prepare_job().unwrap();
    wal.accept_prepared(job.run().unwrap());
    assert!(wal.take_prepare_job().is_none());
    disk.start_trace();
    for index in 2..=11 {
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 900))]);
        let _ = wal.append(&[batch]).unwrap();
    }
    assert_eq!(wal.segment_count(), 2);
    let trace = disk.take_trace();
    assert!(
        trace
            .iter()
            .all(|done| done.kind != OperationKind::Allocate)
    );
}

/// Appends entries until the log has `count` segments, and half of the last one is used.
fn fill_segments(wal: &mut Wal, indexes: &mut impl Iterator<Item = u64>, count: usize) {
    let mut append = |wal: &mut Wal| {
        let index = indexes.next().unwrap();
        let batch = entries_batch(index, vec![entry(1, index, filler(index, 2100))]);
        let _ = wal.append(&[batch]).unwrap();
    };
    while wal.segment_count() < count {
        append(wal);
    }
    append(wal);
}

#[test]
fn late_and_dropped_jobs_leave_no_files() {
    let disk = SimDisk::new(1);
    let mut wal = create(&disk, &options(8192)).unwrap();
    let mut indexes = 1..;
    let other_files = |wal: &Wal| disk.list(dir()).unwrap().len() - wal.segment_count();
    for count in 1..5 {
        fill_segments(&mut wal, &mut indexes, count);
        drop(wal.take_prepare_job().unwrap().step().unwrap());
        assert_eq!(other_files(&wal), 1);
    }
    fill_segments(&mut wal, &mut indexes, 5);
    let late = wal.take_prepare_job().unwrap().run().unwrap();
    fill_segments(&mut wal, &mut indexes, 7);
    assert!(wal.take_prepare_job().is_none());
    wal.accept_prepared(late);
    fill_segments(&mut wal, &mut indexes, 8);
    assert_eq!(other_files(&wal), 0);
}

#[test]
fn segment_for_large_appends_is_reused_without_writing_zeros() {
    let disk = SimDisk::new(1);
    let options = options(1 << 20);
    let mut wal = create(&disk, &options).unwrap();
    let mut model = Model::default();
    for index in 1..=12 {
        let mark = SnapshotMark {
            index: index - 1,
            term: 1,
        };
        let batch = Batch {
            snapshot: (index > 1).then_some(mark),
            ..entries_batch(index, vec![entry(1, index, filler(index, 300 << 10))])
        };
        let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
        model.apply(&batch);
        wal.release_to(mark.index).unwrap();
        if let Some(job) = wal.take_prepare_job() {
            disk.start_trace();
            wal.accept_prepared(job.run().unwrap());
            let trace = disk.take_trace();
            assert!(trace.iter().all(|done| done.kind != OperationKind::Write));
        }
        let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
        assert!(recovered.torn_tail.is_none());
        assert_eq!(Model::from_recovered(recovered), model);
    }
}

#[test]
fn log_with_many_segments_is_recovered_on_real_disk() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("member/wal");
    let identity = IDENTITY;
    let options = Options {
        segment_bytes: 1 << 16,
        identity: Some(identity),
    };
    let disk = Arc::new(RealDisk);
    let mut wal = Wal::create(disk.clone(), &dir, identity, options.clone()).unwrap();
    let mut model = Model::default();
    for index in 1..=300 {
        if let Some(job) = wal.take_prepare_job() {
            wal.accept_prepared(job.run().unwrap());
        }
        let len = usize::try_from(index * 37 % 3000).unwrap();
        let batch = Batch {
            hard_state: state(1, 1, index - 1),
            must_sync: index % 10 == 0,
            ..entries_batch(index, vec![entry(1, index, filler(index, len))])
        };
        let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
        model.apply(&batch);
    }
    let marked = Batch {
        snapshot: Some(SnapshotMark {
            index: 200,
            term: 1,
        }),
        ..Batch::default()
    };
    let _ = wal.append(std::slice::from_ref(&marked)).unwrap();
    model.apply(&marked);
    wal.release_to(200).unwrap();
    drop(wal);
    for _ in 0..2 {
        let (_, recovered) = Wal::open(disk.clone(), &dir, options.clone()).unwrap();
        assert_eq!(Model::from_recovered(recovered), model);
    }
}

#[test]
fn wal_types_can_be_sent_to_other_threads() {
    fn is_send<T: Send>() {}
    is_send::<Wal>();
    is_send::<quorate_wal::PrepareJob>();
    is_send::<quorate_wal::PreparedSegment>();
    is_send::<quorate_wal::Synced>();
}

#[test]
fn log_is_recovered_with_different_disk_block_sizes() {
    for block_bytes in [512, 4096] {
        let disk = SimDisk::new(1);
        disk.set_block_bytes(block_bytes);
        let mut wal = create(&disk, &options(1 << 16)).unwrap();
        let mut model = Model::default();
        for index in 1..=9 {
            // The zeros after the last record must stay zeros when a shorter append follows.
            let batch = entries_batch(index, vec![entry(1, index, filler(index, 300))]);
            let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
            model.apply(&batch);
        }
        drop(wal);
        let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options(1 << 16)).unwrap();
        assert_eq!(recovered.torn_tail, None);
        assert_eq!(Model::from_recovered(recovered), model);
    }
}

#[test]
fn log_on_real_disk_survives_segment_switches_and_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk);
    let path = dir.path().join("wal");
    let options = options(64 << 10);
    let mut model = Model::default();
    let mut wal = Wal::create(disk.clone(), &path, IDENTITY, options.clone()).unwrap();
    for index in 1..=120_u64 {
        let len = usize::try_from(index * 7919 % 9000).unwrap();
        let mut batch = entries_batch(index, vec![entry(1, index, filler(index, len))]);
        batch.must_sync = index % 3 > 0;
        if index % 25 == 0 {
            batch.snapshot = Some(SnapshotMark {
                index: index - 1,
                term: 1,
            });
        }
        let _ = wal.append(std::slice::from_ref(&batch)).unwrap();
        model.apply(&batch);
        if index % 25 == 0 {
            wal.release_to(index).unwrap();
        }
        if let Some(job) = wal.take_prepare_job() {
            wal.accept_prepared(job.run().unwrap());
        }
        if index % 17 == 0 {
            drop(wal);
            let (opened, recovered) = Wal::open(disk.clone(), &path, options.clone()).unwrap();
            assert_eq!(Model::from_recovered(recovered), model);
            wal = opened;
        }
    }
}

#[test]
fn new_segment_takes_only_a_part_of_the_free_space() {
    let disk = SimDisk::new(1);
    let mut wal = create(&disk, &options(64 << 20)).unwrap();
    disk.set_capacity(Some(24 << 20));
    let batch = entries_batch(1, vec![entry(1, 1, vec![7; 3 << 20])]);
    let _synced = wal.append(&[batch]).unwrap();
    let _segment = wal.take_prepare_job().unwrap().run().unwrap();
    let free = quorate_disk::Disk::free_space(&disk, dir()).unwrap();
    assert_eq!(free.unwrap().bytes >> 20, 14);
}

#[test]
fn mark_with_the_current_term_instead_of_that_of_its_entry_is_rejected() {
    for (commit, hard_state) in [
        (10, None),
        (10, state(2, 1, 5)),
        (5, None),
        (5, state(2, 1, 5)),
    ] {
        let disk = SimDisk::new(1);
        let options = options(1 << 16);
        let mut wal = create(&disk, &options).unwrap();
        let entries = Batch {
            hard_state: state(2, 1, commit),
            ..entries_batch(1, (1..=10).map(|index| entry(1, index, "e")).collect())
        };
        let _ = wal.append(&[entries]).unwrap();
        let mark = Batch {
            snapshot: Some(SnapshotMark { index: 5, term: 2 }),
            hard_state,
            ..Batch::default()
        };
        assert!(matches!(wal.append(&[mark]), Err(Error::OutOfOrder { .. })));
        let (_, log) = open(&disk.kill(), &options).unwrap();
        assert_eq!(log.entries.len(), 10);
    }
}

#[test]
fn entries_that_a_mark_has_discarded_do_not_return_after_a_release() {
    let disk = SimDisk::new(1);
    let options = options(1 << 16);
    let mut wal = create(&disk, &options).unwrap();
    for indexes in [1..=6, 7..=9] {
        wal.cut();
        let entries = indexes.map(|index| entry(1, index, "e")).collect();
        let _ = wal.append(&[entries_batch(1, entries)]).unwrap();
    }
    for (index, segments) in [(6, 2), (9, 1)] {
        let mark = Batch {
            snapshot: Some(SnapshotMark { index, term: 2 }),
            ..Batch::default()
        };
        let _ = wal.append(&[mark]).unwrap();
        for _ in 0..2 {
            wal.release_to(index).unwrap();
            drop(wal);
            let recovered;
            (wal, recovered) = open(&disk, &options).unwrap();
            assert_eq!((recovered.entries, wal.segment_count()), (vec![], segments));
        }
    }
}

#[test]
fn released_segment_with_a_hard_link_keeps_its_content() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wal");
    let mut wal = Wal::create(Arc::new(RealDisk), &path, IDENTITY, options(64 << 10)).unwrap();
    let mut archived = Vec::new();
    for index in 1..=100 {
        let batch = Batch {
            snapshot: (index > 1).then_some(SnapshotMark {
                index: index - 1,
                term: 1,
            }),
            ..entries_batch(index, vec![entry(1, index, filler(index, 4_000))])
        };
        let _ = wal.append(&[batch]).unwrap();
        for segment in wal.closed_segments() {
            let link = dir.path().join(segment.file_name().unwrap());
            if std::fs::hard_link(segment, &link).is_ok() {
                archived.push((std::fs::read(&link).unwrap(), link));
            }
        }
        wal.release_to(index).unwrap();
        if let Some(job) = wal.take_prepare_job() {
            wal.accept_prepared(job.run().unwrap());
        }
    }
    assert!(archived.len() > 3, "{}", archived.len());
    for (content, link) in archived {
        assert!(std::fs::read(&link).unwrap() == content, "{link:?}");
    }
}
