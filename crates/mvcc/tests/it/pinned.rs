//! Ranges that are read in parts from a pinned revision.
use quorate_mvcc::{
    CompactionProgress, Error, OpResult, Options, PinnedRead, RangeCursor, RangeResult, ReadLimit,
};
use quorate_proto::etcdserverpb::range_request::SortOrder;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, PutRequest, RangeRequest, TxnRequest};

use crate::harness::{Db, bytes, op, put, range, small_options};

/// Number of keys: more than two sorted batches.
const KEYS: usize = 280;

/// Returns a store whose keys have different orders by each sort target, with equal values and long common prefixes.
fn filled() -> Db {
    let mut db = Db::new(Options {
        index_chunk_keys: 1,
        ..small_options()
    });
    for n in (0..KEYS).chain((0..KEYS).step_by(3)) {
        let filler = "x".repeat(n % 4 * 9);
        let value = format!("{}{filler}{}{filler}{}", n % 3, n % 5, "\0".repeat(n % 7));
        let key = format!("k{:03}", n * 37 % KEYS);
        let request = PutRequest {
            lease: i64::from(n % 2 == 0),
            ..put(&key, if n % 50 == 0 { "" } else { &value })
        };
        db.try_put(&request).unwrap();
        if n == KEYS / 2 {
            db.flush();
        }
    }
    db.delete("k100", "k110");
    db
}

fn read(mut cursor: RangeCursor, bytes_max: usize) -> RangeResult {
    let mut kvs = Vec::new();
    loop {
        if let Some(end) = cursor.summary() {
            return RangeResult {
                revision: end.revision,
                kvs,
                more: end.more,
                count: end.count,
            };
        }
        let part = cursor.next_kvs(bytes_max).unwrap();
        let before_last: usize = part.iter().rev().skip(1).map(|kv| kv.len()).sum();
        assert!(before_last < bytes_max);
        kvs.extend(part);
    }
}

fn lens(mut cursor: RangeCursor) -> Vec<usize> {
    let mut lens = Vec::new();
    while cursor.summary().is_none() {
        lens.extend(cursor.next_lens().unwrap());
    }
    lens
}

fn only(read: &PinnedRead) -> RangeCursor {
    read.cursors().pop().unwrap()
}

#[test]
fn cursor_returns_the_same_as_a_range_in_every_order() {
    let reader = filled().reader();
    let variants: [fn(&mut RangeRequest); 9] = [
        |_| {},
        |request| request.limit = 5,
        |request| request.limit = 270,
        |request| request.keys_only = true,
        |request| request.count_only = true,
        |request| request.revision = 200,
        |request| (request.min_mod_revision, request.limit) = (100, 140),
        |request| request.min_create_revision = 9_999,
        |request| (request.key, request.range_end) = (bytes("k007"), bytes("")),
    ];
    for (sort_target, sort_order) in (0..5).flat_map(|target| (0..3).map(move |o| (target, o))) {
        for change in variants {
            let mut request = RangeRequest {
                sort_target,
                sort_order,
                ..range("k", "l")
            };
            change(&mut request);
            let expected = reader.range(&request).unwrap();
            let pinned = reader.pin_range(&request, ReadLimit::NONE).unwrap();
            assert_eq!(read(only(&pinned), 300), expected, "{request:?}");
            let expected: Vec<usize> = expected.kvs.iter().map(|kv| kv.len()).collect();
            assert_eq!(lens(only(&pinned)), expected, "{request:?}");
        }
    }
}

#[test]
fn sorted_batch_of_long_keys_is_limited_and_counted() {
    let mut db = Db::new(Options::default());
    for n in 0..100 {
        db.put(&format!("k{n:02}{}", "x".repeat(100_000)), "v");
    }
    let request = RangeRequest {
        keys_only: true,
        sort_order: SortOrder::Descend.into(),
        ..range("k", "l")
    };
    let pinned = db.reader().pin_range(&request, ReadLimit::NONE).unwrap();
    let batch_bytes: usize = only(&pinned).next_lens().unwrap().iter().sum();
    assert!((batch_bytes..5 << 20).contains(&pinned.sort_bytes()));
    assert!(read(only(&pinned), 1 << 20) == db.reader().range(&request).unwrap());
}

#[test]
fn compaction_waits_for_a_pinned_read_only_if_it_is_above_its_revision() {
    let mut db = filled();
    let request = range("k", "l");
    let expected = db.reader().range(&request).unwrap();
    let pinned = db.reader().pin_range(&request, ReadLimit::NONE).unwrap();
    db.delete("k", "l");
    db.compact_fully(expected.revision);
    assert!(!pinned.delays_compaction());
    let mut job = db.compact(expected.revision + 1).unwrap();
    db.flush();
    assert!(pinned.delays_compaction());
    let cursor = only(&pinned);
    drop(pinned);
    assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
    assert_eq!(read(cursor, 1), expected);
    assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
}

#[test]
fn pinned_transaction_reads_its_branch_and_keeps_its_oldest_revision() {
    let mut db = filled();
    let past = RangeRequest {
        revision: 50,
        ..range("k", "l")
    };
    let request = TxnRequest {
        compare: vec![Compare {
            key: bytes("k001"),
            ..Compare::default()
        }],
        success: Vec::new(),
        failure: Vec::from([range("k2", "l"), past].map(|one| op(Request::RequestRange(one)))),
    };
    let expected = db.reader().txn_read_only(&request).unwrap();
    let pinned = db.reader().pin_txn(&request, ReadLimit::NONE).unwrap();
    let mut job = db.compact(51).unwrap();
    db.flush();
    assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
    let results = pinned.cursors().into_iter().map(|cursor| read(cursor, 500));
    let results: Vec<OpResult> = results.map(OpResult::Range).collect();
    assert_eq!((pinned.succeeded(), results), (false, expected.responses));
    let late = db.reader().pin_txn(&request, ReadLimit::NONE);
    assert!(matches!(late, Err(Error::Compacted)));
}
