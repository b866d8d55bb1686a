//! Tests of reads that exceed their limit.

use quorate_mvcc::WorkMeter;
use quorate_mvcc::{Error, RangeStreamOptions, ReadLimit, may_read_much};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, PutRequest, RangeRequest, TxnRequest};

use crate::harness::{
    Db, bytes as bytes_of, delete, lease_exists, op, put, range, small_options, txn,
};

fn keys(keys_max: usize) -> ReadLimit {
    ReadLimit {
        keys_max,
        ..ReadLimit::NONE
    }
}

fn bytes(bytes_max: usize) -> ReadLimit {
    ReadLimit {
        bytes_max,
        ..ReadLimit::NONE
    }
}

fn filled() -> Db {
    let mut db = Db::new(small_options());
    for n in 0..20 {
        db.put(&format!("k{n:02}"), &"v".repeat(100));
    }
    db
}

#[test]
fn read_beyond_key_or_byte_limit_is_rejected() {
    let db = filled();
    let reader = db.reader();
    let all = range("k", "l");
    let whole = reader.range(&all).unwrap();
    let sized = |len: usize| ReadLimit {
        keys_max: 20,
        bytes_max: len,
    };
    assert_eq!(reader.range_within(&all, sized(8_192)).unwrap(), whole);
    for limit in [keys(19), bytes(2_000), sized(2_000)] {
        let read = reader.range_within(&all, limit);
        assert!(matches!(read, Err(Error::TooLarge)), "{limit:?}");
    }
    let single = range("k07", "");
    assert_eq!(reader.range_within(&single, bytes(500)).unwrap().count, 1);
    assert!(matches!(
        reader.range_within(&single, bytes(50)),
        Err(Error::TooLarge)
    ));
}

#[test]
fn read_that_cannot_fit_is_rejected_without_the_file() {
    let db = filled().reopen(None);
    db.disk.drop_page_cache();
    let reader = db.reader().memory_only();
    let single = range("k07", "");
    let fitting = reader.range_within(&single, bytes(500));
    assert!(fitting.unwrap_err().would_block());
    let read = reader.range_within(&single, bytes(50));
    assert!(matches!(read, Err(Error::TooLarge)), "{read:?}");
}

#[test]
fn read_limit_counts_all_data_read_not_only_data_returned() {
    let db = filled();
    let by_value = RangeRequest {
        limit: 1,
        sort_target: 4,
        sort_order: 1,
        ..range("k", "l")
    };
    let keys_only = RangeRequest {
        keys_only: true,
        ..range("k", "l")
    };
    for request in [by_value, keys_only] {
        let read = db.reader().range_within(&request, bytes(900));
        assert!(matches!(read, Err(Error::TooLarge)), "{request:?}");
    }
}

#[test]
fn ranges_of_txn_share_one_read_limit() {
    let db = filled();
    let reader = db.reader();
    let one = || op(Request::RequestRange(range("k07", "")));
    let limit = bytes(1_000);
    assert!(
        reader
            .txn_read_only_within(&txn(vec![one()]), limit)
            .is_ok()
    );
    let many = txn((0..10).map(|_| one()).collect());
    assert!(matches!(
        reader.txn_read_only_within(&many, limit),
        Err(Error::TooLarge)
    ));
}

#[test]
fn stream_chunks_stay_bounded_when_value_sizes_change() {
    const CHUNK: usize = 10_000;
    let mut db = Db::new(small_options());
    for n in 0..2_000 {
        db.put(&format!("a{n:04}"), "");
    }
    for n in 0..200 {
        db.put(&format!("b{n:04}"), &"v".repeat(CHUNK / 4));
    }
    for n in 0..3 {
        db.put(&format!("c{n:04}"), &"v".repeat(CHUNK * 4));
    }
    let options = RangeStreamOptions { chunk_bytes: CHUNK };
    let mut stream = db.reader().range_stream(&range("a", "d"), options).unwrap();
    let mut kvs = Vec::new();
    let mut end = None;
    while let Some(chunk) = stream.next_chunk().unwrap() {
        let bytes: usize = chunk.kvs.iter().map(|kv| kv.len()).sum();
        assert!(
            bytes <= 2 * CHUNK || chunk.kvs.len() == 1,
            "{bytes} bytes in {} keys",
            chunk.kvs.len()
        );
        kvs.extend(chunk.kvs);
        end = chunk.end;
    }
    assert_eq!(kvs, db.reader().range(&range("a", "d")).unwrap().kvs);
    let end = end.unwrap();
    assert_eq!((end.more, end.count), (false, 2_203));
}

/// Returns a transaction that puts a key and has `levels` of nested transactions, with `width` operations each. The innermost
/// ones read a key.
fn nested_reads(levels: usize, width: usize, key: &str) -> TxnRequest {
    let read = || op(Request::RequestRange(range(key, "")));
    let inner = (1..levels).fold(txn((0..width).map(|_| read()).collect()), |inner, _| {
        txn((0..width)
            .map(|_| op(Request::RequestTxn(inner.clone())))
            .collect())
    });
    txn(vec![
        op(Request::RequestPut(put("written", "yes"))),
        op(Request::RequestTxn(inner)),
    ])
}

#[test]
fn write_is_applied_even_if_response_is_too_large() {
    let request = nested_reads(3, 5, "k07");
    let deletion = delete("k03", "k15");
    let replaced = PutRequest {
        prev_kv: true,
        ..put("k01", "new")
    };
    let written = |answer: Option<ReadLimit>| {
        let mut db = filled();
        let result = db.apply(|store, txn| {
            let txn_gave = store.txn_metered(
                txn,
                &WorkMeter::unlimited(),
                &request,
                lease_exists,
                answer,
                &mut None,
            )?;
            let delete_gave =
                store.delete_range_metered(txn, &WorkMeter::unlimited(), &deletion, answer)?;
            let put_gave = store.put_metered(
                txn,
                &WorkMeter::unlimited(),
                &replaced,
                lease_exists,
                answer,
            )?;
            Ok::<_, Error>((txn_gave, delete_gave, put_gave))
        });
        let (txn_gave, delete_gave, put_gave) = result.unwrap();
        let changes = [
            txn_gave.result.changes,
            delete_gave.result.changes,
            put_gave.result.changes,
        ];
        let refused = [
            txn_gave.is_answer_too_large,
            delete_gave.is_answer_too_large,
            put_gave.is_answer_too_large,
        ];
        let prevs = (delete_gave.result.prevs.len(), put_gave.result.prev);
        assert_eq!(delete_gave.result.deleted, 12);
        (changes, db.reader().hash_kv(0).unwrap(), refused, prevs)
    };
    let whole = written(Some(ReadLimit::NONE));
    assert_eq!((whole.2, whole.3.0), ([false; 3], 12));
    assert!(whole.3.1.is_some());
    let nobody = written(None);
    assert_eq!((nobody.2, &nobody.3), ([false; 3], &(0, None)));
    let refused = written(Some(bytes(100)));
    assert_eq!((refused.2, &refused.3), ([true; 3], &(0, None)));
    for other in [nobody, refused] {
        assert_eq!((&other.0, &other.1), (&whole.0, &whole.1));
    }
}

#[test]
fn response_size_is_computed_without_applying_write() {
    let db = filled();
    let reader = db.reader();
    let request = nested_reads(3, 5, "k07");
    let size = reader.response_bytes(&request, ReadLimit::NONE).unwrap();
    let kvs = 125 * reader.range(&range("k07", "")).unwrap().kvs[0].len();
    assert!((kvs..4 * kvs).contains(&size), "{size} bytes for {kvs}");
    assert!(reader.response_bytes(&request, bytes(size)).is_ok());
    for request in [
        request,
        txn(vec![op(Request::RequestDeleteRange(delete("k", "l")))]),
    ] {
        let beyond = reader.response_bytes(&request, bytes(1_000));
        assert!(matches!(beyond, Err(Error::TooLarge)));
    }
    // Data that is only compared does not count as memory of the response.
    let compare = |target| TxnRequest {
        compare: vec![Compare {
            key: "k".into(),
            range_end: "l".into(),
            target,
            result: 3,
            ..Compare::default()
        }],
        ..txn(vec![op(Request::RequestPut(put("written", "yes")))])
    };
    for target in 0..5 {
        let compare = compare(target);
        assert_eq!(reader.response_bytes(&compare, bytes(0)).unwrap(), 0);
        let beyond = reader.response_bytes(&compare, keys(2));
        assert!(matches!(beyond, Err(Error::TooLarge)), "{target}");
    }
    assert!(reader.range(&range("written", "")).unwrap().kvs.is_empty());
}

#[test]
fn txns_that_may_read_much_are_recognized() {
    let range_op = |request| op(Request::RequestRange(request));
    let compare = |range_end: &str| Compare {
        key: "k".into(),
        range_end: bytes_of(range_end),
        ..Compare::default()
    };
    let limited = |limit, revision| RangeRequest {
        limit,
        revision,
        ..range("k", "l")
    };
    let put_op = || op(Request::RequestPut(put("k", "v")));
    let usual = TxnRequest {
        compare: vec![compare("")],
        success: vec![put_op()],
        failure: vec![range_op(range("k", ""))],
    };
    let few = [
        usual.clone(),
        txn((0..100).map(|_| put_op()).collect()),
        txn(vec![put_op(), range_op(limited(8, 0))]),
    ];
    for request in few {
        assert!(!may_read_much(&request), "{request:?}");
    }
    let much = [
        nested_reads(3, 5, "k"),
        txn(vec![put_op(), range_op(range("k", "l"))]),
        txn(vec![put_op(), range_op(limited(9, 0))]),
        txn(vec![put_op(), range_op(limited(1, 1))]),
        txn(vec![op(Request::RequestDeleteRange(delete("k", "l")))]),
        TxnRequest {
            compare: vec![compare("l")],
            ..usual
        },
    ];
    for request in much {
        assert!(may_read_much(&request), "{request:?}");
    }
}

#[test]
fn limit_of_keys_is_told_from_that_of_bytes() {
    let reader = filled().reader();
    let request = txn(vec![op(Request::RequestRange(range("k", "l")))]);
    for (limit, is_keys) in [(keys(19), true), (bytes(2_000), false), (keys(20), false)] {
        assert_eq!(reader.examines_too_many_keys(&request, limit), is_keys);
    }
}
