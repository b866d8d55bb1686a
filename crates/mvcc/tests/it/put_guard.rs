//! The guard against the transaction that crashes members of etcd.

use quorate_mvcc::{Error, Options, ReadLimit};
use quorate_proto::etcdserverpb::compare::CompareResult;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

use crate::harness::{Db, delete, op, put, txn};

/// Returns a nested transaction that runs `then` if a key exists.
fn if_exists(key: &'static str, then: Request) -> RequestOp {
    let exists = Compare {
        key: key.into(),
        result: CompareResult::Greater.into(),
        ..Compare::default()
    };
    op(Request::RequestTxn(TxnRequest {
        compare: vec![exists],
        ..txn(vec![op(then)])
    }))
}

/// Returns a transaction that deletes `k` if `a` exists, and then keeps its value if `b` exists.
fn request() -> TxnRequest {
    let keep = PutRequest {
        ignore_value: true,
        ..put("k", "")
    };
    txn(vec![
        if_exists("a", Request::RequestDeleteRange(delete("c", "\0"))),
        if_exists("b", Request::RequestPut(keep)),
    ])
}

fn with_keys(keys: &[&str]) -> Db {
    let mut db = Db::new(Options::default());
    for key in keys {
        db.put(key, "v");
    }
    db
}

#[test]
fn guarded_txn_has_the_same_result_or_changes_nothing() {
    let states: [&[&str]; 4] = [&["k"], &["k", "a"], &["k", "b"], &["k", "a", "b"]];
    for proposed_at in &states[..3] {
        let reader = with_keys(proposed_at).reader();
        let guarded = reader.guard_txn(&request(), ReadLimit::NONE).unwrap();
        for applied_at in &states {
            let mut db = with_keys(applied_at);
            let before = db.store.current_revision();
            let result =
                db.apply(|store, txn| store.txn(txn, guarded.as_ref().unwrap(), |_| false));
            if applied_at == proposed_at {
                let plain = with_keys(applied_at).txn(&request());
                assert_eq!(result.unwrap(), plain.unwrap());
            } else {
                assert!(matches!(result, Err(Error::LeaseNotFound)), "{result:?}");
                assert_eq!(db.store.current_revision(), before);
            }
        }
    }
}

#[test]
fn txn_that_would_reach_the_put_is_rejected() {
    let guard = |keys| {
        with_keys(keys)
            .reader()
            .guard_txn(&request(), ReadLimit::NONE)
    };
    assert_eq!(guard(&["k", "a", "b"]).unwrap(), None);
    // Members of etcd reject this one themselves.
    assert!(matches!(guard(&["a", "b"]), Err(Error::KeyNotFound)));
}
