//! Mistakes of a caller. Each gives an error or a panic, and harms no stored data.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_disk::CrashPolicy;
use quorate_mvcc::{CompactionProgress, Error, Store, WatchCreate, WatchHub, WatchOptions};
use quorate_proto::etcdserverpb::PutRequest;

use crate::harness::{Db, LEASES, lease_exists, put, small_options};

/// Returns a store in which the key `a` is durable.
fn with_durable_key() -> Db {
    let mut db = Db::new(small_options());
    db.put("a", "durable");
    db.flush();
    db
}

fn assert_key_survives(db: Db) {
    let db = db.reopen(Some(&CrashPolicy::KeepNone));
    assert_eq!(db.all(0).unwrap(), ["a=durable 2/2/1"]);
}

fn publish_panics(store: &mut Store) -> bool {
    catch_unwind(AssertUnwindSafe(|| store.publish())).is_err()
}

#[test]
fn dropped_transaction_is_never_published_and_the_same_backend_restores_the_store() {
    let mut db = with_durable_key();
    let mut hub = WatchHub::new(db.reader(), WatchOptions::default());
    let stream = hub.open_stream(0);
    let create = WatchCreate {
        key: "a".into(),
        ..Default::default()
    };
    hub.create(stream, create);
    let mut txn = db.backend.begin_apply(2, 1);
    let written = db.store.put(&mut txn, &put("a", "lost"), lease_exists);
    written.unwrap();
    assert!(publish_panics(&mut db.store));
    drop(txn);
    assert!(publish_panics(&mut db.store));
    while hub.advance().unwrap() {}
    let responses = hub.take(stream, 1 << 20);
    assert!(responses.iter().all(|response| response.events.is_empty()));
    assert_eq!(db.all(0).unwrap(), ["a=durable 2/2/1"]);

    drop(hub);
    (db.store, _) = Store::restore(&db.backend, small_options()).unwrap();
    assert_eq!(db.put("b", "1").revision, 3);
    assert_key_survives(db);
}

#[test]
fn transaction_with_only_a_rejected_request_may_be_dropped() {
    let mut db = with_durable_key();
    let request = PutRequest {
        lease: LEASES + 1,
        ..put("a", "rejected")
    };
    let rejected = db
        .store
        .put(&mut db.backend.begin_apply(2, 1), &request, lease_exists);
    assert!(matches!(rejected, Err(Error::LeaseNotFound)));
    assert_eq!(db.put("b", "1").revision, 3);
}

#[test]
fn compaction_waits_for_its_flush_although_its_log_index_is_durable() {
    let mut db = with_durable_key();
    let mut txn = db.backend.begin_apply(db.index, 1);
    let written = db.store.put(&mut txn, &put("a", "newer"), lease_exists);
    let mut job = db
        .store
        .compact(&mut txn, written.unwrap().revision)
        .unwrap();
    txn.commit(0);
    db.store.publish();
    assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
    assert_key_survives(db);
}

#[test]
#[should_panic(expected = "belongs to another backend")]
fn transaction_of_another_backend_is_refused() {
    let mut db = with_durable_key();
    let other = Db::new(small_options());
    let mut txn = other.backend.begin_apply(1, 1);
    drop(db.store.put(&mut txn, &put("a", "lost"), lease_exists));
}

#[test]
fn compaction_of_a_restored_store_waits_for_the_flush_of_its_request() {
    let mut db = with_durable_key();
    let revision = db.put("a", "newer").revision;
    drop(db.compact(revision).unwrap());
    (db.store, _) = Store::restore(&db.backend, small_options()).unwrap();
    let progress = db.store.pending_compaction().unwrap().run().unwrap();
    assert_eq!(progress, CompactionProgress::Blocked);
    assert_key_survives(db);
}
