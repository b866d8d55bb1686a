//! Former names of public items.
#![expect(deprecated, reason = "former names are tested")]
use quorate_mvcc::{
    Changes, Progress, PutResult, RangeEnd, RangeStreamOptions, ReadLimit, Restoring, Store,
    WatchCreate, WatchHub, WatchOptions, Written,
};
use quorate_proto::etcdserverpb::request_op::Request;

use crate::harness::{Db, lease_exists, op, put, range, small_options, txn};

#[test]
fn former_names_write_and_read_too() {
    let mut db = Db::new(small_options());
    let request = txn(vec![op(Request::RequestPut(put("a", "1")))]);
    let result = db.apply(|store, txn| store.txn_without_answers(txn, &request, lease_exists));
    let changes: Changes = result.unwrap().changes;
    assert_eq!((changes.revision, changes.deleted.len()), (2, 0));
    let written: Written<PutResult> = db
        .apply(|store, txn| store.put_within(txn, &put("b", "2"), lease_exists, None))
        .unwrap();
    assert!(!written.is_answer_too_large);

    let reader = db.reader();
    assert_eq!(
        reader.answer_bytes(&request, ReadLimit::NONE).unwrap(),
        reader.response_bytes(&request, ReadLimit::NONE).unwrap()
    );
    let mut stream = reader
        .range_stream(&range("a", "c"), RangeStreamOptions::default())
        .unwrap();
    let end = stream.next_chunk().unwrap().unwrap().end;
    let expected = RangeEnd {
        revision: 3,
        more: false,
        count: 2,
    };
    assert_eq!(end, Some(expected));
}

#[test]
fn former_names_compact_and_restore_too() {
    let mut db = Db::new(small_options());
    db.put("a", "1");
    db.put("a", "2");
    let mut job = db.compact(3).unwrap();
    db.flush();
    let summary = loop {
        match job.step().unwrap() {
            Progress::Done(summary) => break summary,
            Progress::More | Progress::Blocked => db.flush(),
        }
    };
    assert_eq!(summary.revision, 3);

    let mut hub = WatchHub::new(db.reader(), WatchOptions::default());
    let stream = hub.open_stream(0);
    let create = WatchCreate {
        key: "a".into(),
        ..WatchCreate::default()
    };
    hub.create(stream, create);
    // An empty index does not fit the backend, so it is built again.
    let index = Restoring::new(&small_options());
    let (store, _) = Store::restore_passed(&db.backend, small_options(), Some(index)).unwrap();
    let all = range("a", "z");
    assert_eq!(
        store.reader().range(&all).unwrap(),
        db.reader().range(&all).unwrap()
    );
    hub.restored(store.reader());
    hub.advance().unwrap();
    assert_eq!(hub.stats().watchers, 1);
}

#[test]
fn index_builder_may_be_borrowed_across_a_panic() {
    let index = Restoring::new(&small_options());
    assert!(std::panic::catch_unwind(|| format!("{index:?}")).is_ok());
}
