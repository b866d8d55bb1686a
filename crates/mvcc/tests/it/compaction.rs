//! Tests of compactions, also interrupted ones.

use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Backend, Revision};
use quorate_disk::{CrashPolicy, OperationKind};
use quorate_mvcc::{CompactionProgress, CompactionSummary, Error, Options, Store};

use crate::harness::{Db, small_options};
use crate::hooked_disk::{Hook, HookedDisk};

/// Returns a store at revision 20, after puts, updates and deletions of a few keys. Revision 20 is a deletion.
fn busy_store() -> Db {
    let mut db = Db::new(small_options());
    for i in 0..6 {
        db.put(&format!("k{i}"), "first");
    }
    for i in 0..6 {
        db.put(&format!("k{i}"), "second");
    }
    db.delete("k1", "k3");
    db.put("k1", "again");
    db.delete("k1", "");
    db.put("k9", "x");
    db.put("k9", "y");
    db.put("k0", "third");
    db.delete("k9", "");
    assert_eq!(db.store.current_revision(), 20);
    db
}

fn rows(db: &Db) -> Vec<(i64, i64, bool)> {
    let read = db.backend.read().unwrap();
    let rows = read.revisions(Revision::MIN, Revision::MAX, usize::MAX, usize::MAX);
    rows.unwrap()
        .into_iter()
        .map(|row| (row.rev.main, row.rev.sub, row.tombstone))
        .collect()
}

#[test]
fn faults_24_history_from_compact_revision_includes_its_deletion() {
    let mut db = busy_store();
    db.compact_fully(16);
    let history = db.reader().history(16, 17, 10, 1000).unwrap();
    assert_eq!(history.len(), 1);
    assert_eq!(history[0].events[0].key, "k1");
    assert_eq!(history[0].events[0].kind, quorate_mvcc::EventKind::Delete);
    assert!(matches!(
        db.reader().history(15, 17, 10, 1000),
        Err(Error::Compacted)
    ));
    // The deletion stays after a restart, and is removed by the next compaction.
    let mut db = db.reopen(None);
    assert_eq!(db.reader().history(16, 17, 10, 1000).unwrap().len(), 1);
    db.compact_fully(17);
    assert!(rows(&db).iter().all(|(main, ..)| *main != 16));
}

#[test]
fn faults_25_26_crash_between_compaction_steps_keeps_data_correct() {
    for revision in test_size::sample(7, [2, 13, 14, 16, 17, 19, 20]) {
        let mut steps = 0;
        loop {
            let mut db = busy_store();
            let mut job = db.compact(revision).unwrap();
            db.flush();
            let kept_before = db.all(revision).unwrap();
            let all = db.all(0).unwrap();
            let hash = db.reader().hash_kv(20).unwrap();
            let mut ended = false;
            for _ in 0..steps {
                ended |= matches!(job.step().unwrap(), CompactionProgress::Done(_));
            }
            for policy in [
                CrashPolicy::KeepNone,
                CrashPolicy::KeepAll,
                CrashPolicy::Seeded(steps),
            ] {
                let crashed = Db::open(db.disk.crash(&policy), small_options());
                let reader = crashed.reader();
                assert_eq!(
                    reader.current_revision(),
                    20,
                    "compacted at {revision}, crashed after {steps} steps"
                );
                assert_eq!(reader.compact_revision(), revision);
                assert_eq!(crashed.all(revision).unwrap(), kept_before);
                assert_eq!(crashed.all(0).unwrap(), all);
                assert_eq!(reader.hash_kv(20).unwrap().hash, hash.hash);
                let pending = crashed.store.pending_compaction();
                assert_eq!(pending.is_some(), !ended);
                if let Some(mut pending) = pending {
                    assert_eq!(pending.revision(), revision);
                    let CompactionProgress::Done(summary) = pending.run().unwrap() else {
                        panic!("nothing stands in the way of a compaction at a restart");
                    };
                    // Some rows that the hash would cover are already deleted.
                    assert_eq!(summary.hash, None);
                }
                let mut untouched = busy_store();
                untouched.compact_fully(revision);
                assert_eq!(rows(&crashed), rows(&untouched));
                drop(reader);
                let again = crashed.reopen(None);
                assert_eq!(again.reader().current_revision(), 20);
                assert_eq!(again.reader().hash_kv(20).unwrap().hash, hash.hash);
                assert!(again.store.pending_compaction().is_none());
            }
            if ended {
                break;
            }
            steps += 1;
        }
        assert!(steps > 3);
    }
}

#[test]
fn compaction_deletes_nothing_before_it_is_durable() {
    let mut db = busy_store();
    let mut job = db.compact(15).unwrap();
    let before = rows(&db);
    for _ in 0..5 {
        assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
    }
    assert_eq!(rows(&db), before);
    // The power loss removes the batch that is not durable, and with it the compaction, but nothing else.
    let crashed = Db::open(db.disk.crash(&CrashPolicy::KeepNone), small_options());
    assert_eq!(crashed.reader().compact_revision(), -1);
    drop(crashed);
    db.flush();
    assert!(matches!(
        job.run().unwrap(),
        CompactionProgress::Done(CompactionSummary {
            revision: 15,
            hash: Some(_),
            ..
        })
    ));
    assert!(rows(&db).len() < before.len());
}

#[test]
fn compaction_job_waits_for_publication() {
    let mut db = busy_store();
    let reader = db.reader();
    let mut job = db.apply(|store, txn| {
        let mut job = store.compact(txn, 15).unwrap();
        assert_eq!(reader.compact_revision(), -1);
        assert_eq!(job.step().unwrap(), CompactionProgress::Blocked);
        assert!(matches!(store.compact(txn, 15), Err(Error::Compacted)));
        assert!(matches!(store.compact(txn, 21), Err(Error::FutureRevision)));
        job
    });
    db.flush();
    assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
    assert_eq!(reader.compact_revision(), 15);
}

#[test]
fn hashes_of_ten_newest_compactions_are_stored() {
    let mut db = busy_store();
    for revision in 2..=14 {
        db.compact_fully(revision);
    }
    let hashes = db.reader().compaction_hashes();
    assert_eq!(
        hashes.iter().map(|hash| hash.revision).collect::<Vec<_>>(),
        (5..=14).collect::<Vec<_>>()
    );
    assert!(
        hashes
            .iter()
            .all(|hash| hash.compact_revision == hash.revision - 1)
    );
    let stored = db.reader().hash_kv(14).unwrap();
    assert_eq!(
        (
            stored.hash_revision,
            stored.compact_revision,
            stored.revision
        ),
        (14, 13, 20)
    );
    assert_eq!(stored.hash, hashes[9].hash);
    // A request for the current revision calculates the hash again.
    assert_eq!(db.reader().hash_kv(0).unwrap().compact_revision, 14);
    // The stored hashes are lost in a restart.
    assert_eq!(db.reopen(None).reader().compaction_hashes(), []);
}

#[test]
fn compaction_without_its_hash_deletes_the_same_rows() {
    let mut hashed = busy_store();
    let mut skipped = busy_store();
    hashed.compact_fully(14);
    let mut job = skipped.compact(14).unwrap();
    skipped.flush();
    job.skip_hash();
    assert!(matches!(
        job.run().unwrap(),
        CompactionProgress::Done(CompactionSummary {
            hash: None,
            deleted_rows: 1..,
            ..
        })
    ));
    let hash = |reader: quorate_mvcc::Reader| reader.hash_kv(0).unwrap();
    assert_eq!(
        hash(skipped.reader().clone()),
        hash(hashed.reader().clone())
    );
    assert_eq!(skipped.reader().hash_kv(14).unwrap().compact_revision, 14);
}

#[test]
fn compaction_without_its_hash_reads_only_rows_near_obsolete_ones() {
    let mut db = Db::new(Options {
        compaction_batch_rows: 100,
        ..Options::default()
    });
    for number in (0..5_000).chain([1_000, 3_000]) {
        db.put(&format!("k{number}"), &"x".repeat(400));
    }
    let mut job = db.compact(5_003).unwrap();
    db.flush();
    job.skip_hash();
    let CompactionProgress::Done(summary) = job.run().unwrap() else {
        panic!("nothing is in its way");
    };
    assert_eq!(summary.deleted_rows, 2);
    assert_eq!(job.finished_batches(), 0);
}

#[test]
fn next_compaction_deletes_the_rows_that_a_dropped_job_has_left() {
    let mut whole = busy_store();
    whole.compact_fully(18);
    let rows = |db: &Db| db.backend.stored_revisions().unwrap();
    for steps in 0..12 {
        let mut db = busy_store();
        let mut job = db.compact(14).unwrap();
        db.flush();
        for _ in 0..steps {
            job.step().unwrap();
        }
        drop(job);
        db.compact_fully(18);
        assert_eq!(rows(&db), rows(&whole), "after {steps} steps");
    }
}

#[test]
fn overlapping_compactions_both_store_their_hash() {
    let mut db = busy_store();
    let mut first = db.compact(5).unwrap();
    let mut second = db.compact(9).unwrap();
    db.flush();
    assert!(matches!(
        first.run().unwrap(),
        CompactionProgress::Done(CompactionSummary { hash: Some(_), .. })
    ));
    assert!(matches!(
        second.run().unwrap(),
        CompactionProgress::Done(CompactionSummary { hash: Some(_), .. })
    ));
    db.compact_fully(12);
    let stored: Vec<_> = db
        .reader()
        .compaction_hashes()
        .iter()
        .map(|hash| hash.revision)
        .collect();
    assert_eq!(stored, [5, 9, 12]);
}

#[test]
fn hash_does_not_depend_on_compaction_progress() {
    let mut db = busy_store();
    let mut job = db.compact(14).unwrap();
    db.flush();
    let expected: Vec<_> = (14..=20)
        .map(|revision| db.reader().hash_kv(revision).unwrap())
        .collect();
    loop {
        let ended = matches!(job.step().unwrap(), CompactionProgress::Done(_));
        for (revision, expected) in (15..=20).zip(&expected[1..]) {
            assert_eq!(db.reader().hash_kv(revision).unwrap(), *expected);
        }
        if ended {
            break;
        }
        assert_eq!(db.reader().hash_kv(14).unwrap(), expected[0]);
    }
    assert!(matches!(db.reader().hash_kv(13), Err(Error::Compacted)));
    assert!(matches!(
        db.reader().hash_kv(21),
        Err(Error::FutureRevision)
    ));
}

#[test]
fn hash_without_live_keys_is_equal_before_and_after_compaction() {
    let mut db = busy_store();
    let mut job = db.compact(14).unwrap();
    db.delete("a", "z");
    assert_eq!(db.all(0).unwrap(), Vec::<String>::new());
    db.flush();
    let before = db.reader().hash_kv(0).unwrap();
    assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
    assert_eq!(db.reader().hash_kv(0).unwrap(), before);
    drop(job);
    let db = db.reopen(None);
    assert_eq!(db.reader().hash_kv(0).unwrap(), before);
}

/// Every commit waits for the disk. So a compaction that finds only a few rows to delete must not commit for each of them.
#[test]
fn few_scattered_rows_are_deleted_in_one_commit() {
    let mut db = Db::new(Options {
        compaction_batch_rows: 10,
        ..small_options()
    });
    for i in 0..60 {
        db.put(&format!("k{}", i - i % 20 / 19), "x");
    }
    let mut syncs = |revision, deleted_rows| {
        let mut job = db.compact(revision).unwrap();
        db.flush();
        db.disk.start_trace();
        let CompactionProgress::Done(summary) = job.run().unwrap() else {
            panic!("nothing is in its way");
        };
        assert_eq!(summary.deleted_rows, deleted_rows);
        let trace = db.disk.take_trace();
        let syncs = trace.iter().filter(|done| done.kind == OperationKind::Sync);
        syncs.count()
    };
    let without_rows = syncs(10, 0);
    assert!(without_rows > 0);
    // The finished mark has its own commit, after the relocation.
    assert_eq!(syncs(61, 3), 2 * without_rows);
}

#[test]
fn job_counts_batches_by_rows_and_can_end_without_a_relocation() {
    let count_steps = |skips_relocation: bool| {
        let mut db = Db::new(Options {
            compaction_batch_rows: 2_000,
            ..Options::default()
        });
        for number in (0..3_000).chain((0..3_000).step_by(2)) {
            db.put(&format!("k{number}"), &"x".repeat(2_000));
        }
        let mut job = db.compact(4_501).unwrap();
        db.flush();
        if skips_relocation {
            job.skip_relocation();
        }
        let steps = (1..).find(|_| job.step().unwrap() != CompactionProgress::More);
        assert_eq!(job.finished_batches(), 2);
        assert!(db.store.pending_compaction().is_none());
        steps.unwrap()
    };
    assert!(count_steps(true) < count_steps(false));
}

/// Returns a store at revision 4, in which the value of `big` at revision 2 is damaged and overwritten.
fn store_with_damaged_history() -> Db {
    let mut db = Db::new(small_options());
    db.put("big", &format!("{0}MARK{0}", " ".repeat(50_000)));
    db.put("big", "new");
    db.put("other", "x");
    let db = db.reopen(None);
    let path = Path::new("/data/db");
    let mut bytes = db.disk.peek(path).unwrap();
    let at = bytes.windows(4).position(|found| found == b"MARK").unwrap();
    bytes[at] ^= 1;
    db.disk.poke(path, bytes).unwrap();
    db
}

#[test]
fn compaction_drops_a_damaged_value_and_stores_no_hash() {
    for is_interrupted in [false, true] {
        let mut db = store_with_damaged_history();
        let mut job = db.compact(4).unwrap();
        db.flush();
        if is_interrupted {
            drop(job);
            db = db.reopen(None);
            job = db.store.pending_compaction().unwrap();
        }
        let summary = CompactionSummary {
            revision: 4,
            deleted_rows: 1,
            hash: None,
        };
        assert_eq!(job.run().unwrap(), CompactionProgress::Done(summary));
        assert_eq!(db.reader().compaction_hashes(), []);
        assert_eq!(rows(&db), [(3, 0, false), (4, 0, false)]);
        assert_eq!(db.backend.damaged_values(), []);
        db.reader().hash_kv(0).unwrap();
    }
}

/// A compaction that a restart has interrupted reads no large values, but its transaction fails with that of the reader.
#[test]
fn compaction_goes_on_when_another_reader_finds_a_damaged_value() {
    let mut db = store_with_damaged_history();
    drop(db.compact(4).unwrap());
    db.flush();
    let hook = Hook::default();
    let disk = Arc::new(HookedDisk(db.disk.kill(), hook.clone(), Arc::default()));
    let options = quorate_backend::Options {
        page_cache_bytes: 0,
        ..quorate_backend::Options::default()
    };
    let backend = Backend::open(disk, Path::new("/data/db"), options).unwrap();
    let (store, _) = Store::restore(&backend, small_options()).unwrap();
    let mut job = store.pending_compaction().unwrap();
    let reader = backend.read().unwrap();
    let find_damage = move || assert!(reader.value(Revision::new(2, 0)).is_err());
    *hook.lock() = Some(Box::new(find_damage));
    let summary = CompactionSummary {
        revision: 4,
        deleted_rows: 1,
        hash: None,
    };
    assert_eq!(job.run().unwrap(), CompactionProgress::Done(summary));
    assert!(hook.lock().is_none());
    store.reader().hash_kv(0).unwrap();
}

#[test]
fn compaction_that_meets_a_damaged_page_of_rows_ends_and_stays_due() {
    let mut db = Db::new(small_options());
    for n in 0..200 {
        let mark = if n == 100 { "MARK" } else { "" };
        db.put("key", &format!("{mark}{}", " ".repeat(300)));
    }
    drop(db.compact(200).unwrap());
    db.flush();
    let disk = db.disk.kill();
    let path = Path::new("/data/db");
    let options = quorate_backend::Options {
        page_cache_bytes: 0,
        ..quorate_backend::Options::default()
    };
    let backend = Backend::open(Arc::new(disk.clone()), path, options).unwrap();
    let (store, _) = Store::restore(&backend, small_options()).unwrap();
    let mut bytes = disk.peek(path).unwrap();
    while let Some(at) = bytes.windows(4).position(|found| found == b"MARK") {
        bytes[at] ^= 1;
    }
    disk.poke(path, bytes).unwrap();
    assert!(store.reader().hash_kv(0).is_err());
    let progress = store.pending_compaction().unwrap().run().unwrap();
    assert!(matches!(progress, CompactionProgress::Done(summary) if summary.hash.is_none()));
    assert!(backend.known_damage().is_some() && !backend.is_unreadable());
    assert!(store.pending_compaction().is_some());
}

#[test]
fn compaction_in_a_shortened_batch_waits_only_for_that_batch() {
    let mut db = busy_store();
    db.flush();
    let mut txn = db.backend.begin_apply(db.index + 5, 1);
    let mut job = db.store.compact(&mut txn, 16).unwrap();
    txn.end_at(db.index + 1, 1);
    txn.commit(0);
    db.store.publish();
    assert!(matches!(job.step(), Ok(CompactionProgress::Blocked)));
    db.flush();
    assert!(matches!(job.step(), Ok(CompactionProgress::More)));
}
