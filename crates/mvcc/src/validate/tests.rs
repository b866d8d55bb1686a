use bytes::Bytes;
use quorate_proto::etcdserverpb::Compare;

use super::*;

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn put_op(key: &'static str) -> RequestOp {
    op(Request::RequestPut(PutRequest {
        key: key.into(),
        ..Default::default()
    }))
}

fn delete_op(key: &'static str, range_end: &'static str) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    }))
}

fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
    op(Request::RequestTxn(TxnRequest {
        compare: Vec::new(),
        success,
        failure,
    }))
}

fn check(success: Vec<RequestOp>) -> Result<(), Error> {
    let compare = vec![Compare {
        key: "k".into(),
        ..Default::default()
    }];
    let request = TxnRequest {
        compare: compare.clone(),
        success: success.clone(),
        failure: Vec::new(),
    };
    let result = txn(&request, &Limits::default());
    // Both branches have the same checks.
    let swapped = TxnRequest {
        compare,
        success: Vec::new(),
        failure: success,
    };
    assert_eq!(txn(&swapped, &Limits::default()).is_ok(), result.is_ok());
    result
}

fn assert_duplicate(success: Vec<RequestOp>) {
    assert!(matches!(check(success), Err(Error::DuplicateKey)));
}

#[test]
fn range_key_is_validated_before_sort_options() {
    let bad_sort = RangeRequest {
        sort_order: 3,
        ..Default::default()
    };
    assert!(matches!(range(&bad_sort), Err(Error::EmptyKey)));
    let key = Bytes::from_static(b"k");
    for (sort_order, sort_target, ok) in [
        (0, 0, true),
        (2, 4, true),
        (3, 0, false),
        (-1, 0, false),
        (0, 5, false),
    ] {
        let request = RangeRequest {
            key: key.clone(),
            sort_order,
            sort_target,
            ..Default::default()
        };
        assert_eq!(range(&request).is_ok(), ok, "{sort_order} {sort_target}");
    }
}

#[test]
fn range_stream_rejects_custom_order_and_revision_filters() {
    let request = RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    assert!(range_stream(&request).is_ok());
    assert!(
        range_stream(&RangeRequest {
            sort_target: 3,
            ..request.clone()
        })
        .is_ok()
    );
    assert!(
        range_stream(&RangeRequest {
            sort_order: 1,
            ..request.clone()
        })
        .is_ok()
    );
    let sorted = RangeRequest {
        sort_order: 1,
        sort_target: 1,
        max_mod_revision: 3,
        ..request.clone()
    };
    assert!(matches!(range_stream(&sorted), Err(Error::StreamSortOrder)));
    assert!(matches!(
        range_stream(&RangeRequest {
            sort_order: 2,
            ..request.clone()
        }),
        Err(Error::StreamSortOrder)
    ));
    let filtered = RangeRequest {
        min_create_revision: -1,
        ..request
    };
    assert!(matches!(
        range_stream(&filtered),
        Err(Error::StreamRevisionFilter)
    ));
}

#[test]
fn invalid_put_returns_its_first_error() {
    let mut request = PutRequest {
        value: "v".into(),
        lease: 1,
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    };
    assert!(matches!(put(&request), Err(Error::EmptyKey)));
    request.key = "k".into();
    assert!(matches!(put(&request), Err(Error::ValueProvided)));
    request.value = Bytes::new();
    assert!(matches!(put(&request), Err(Error::LeaseProvided)));
    request.lease = 0;
    assert!(put(&request).is_ok());
}

#[test]
fn nested_txns_share_operation_limit() {
    let many = |count| vec![delete_op("k", ""); count];
    assert!(check(many(128)).is_ok());
    assert!(matches!(check(many(129)), Err(Error::TooManyOps)));
    let mut outer = many(27);
    outer.push(nested(many(100), many(100)));
    assert!(check(outer.clone()).is_ok());
    outer.push(delete_op("k", ""));
    assert!(matches!(check(outer), Err(Error::TooManyOps)));
    let compare = vec![
        Compare {
            key: "k".into(),
            ..Default::default()
        };
        129
    ];
    let request = TxnRequest {
        compare,
        ..Default::default()
    };
    assert!(matches!(
        txn(&request, &Limits::default()),
        Err(Error::TooManyOps)
    ));
}

#[test]
fn invalid_operations_are_reported_before_duplicate_keys() {
    let empty_op = RequestOp { request: None };
    assert!(matches!(
        check(vec![put_op("a"), put_op("a"), empty_op]),
        Err(Error::KeyNotFound)
    ));
    assert!(matches!(
        check(vec![put_op("a"), put_op("a"), put_op("")]),
        Err(Error::EmptyKey)
    ));
    let request = TxnRequest {
        compare: vec![Compare::default()],
        ..Default::default()
    };
    assert!(matches!(
        txn(&request, &Limits::default()),
        Err(Error::EmptyKey)
    ));
}

#[test]
fn txn_branch_may_not_change_key_twice() {
    assert_duplicate(vec![put_op("a"), put_op("a")]);
    assert_duplicate(vec![delete_op("a", ""), put_op("a")]);
    assert_duplicate(vec![put_op("b"), delete_op("a", "c")]);
    assert_duplicate(vec![put_op("a"), nested(vec![put_op("a")], vec![])]);
    assert_duplicate(vec![nested(vec![], vec![put_op("a")]), put_op("a")]);
    assert_duplicate(vec![
        nested(vec![put_op("a")], vec![]),
        nested(vec![], vec![put_op("a")]),
    ]);
    assert_duplicate(vec![nested(vec![delete_op("a", "c")], vec![]), put_op("b")]);
    assert_duplicate(vec![
        delete_op("a", "c"),
        nested(vec![nested(vec![put_op("b")], vec![])], vec![]),
    ]);
    assert!(check(vec![put_op("a"), put_op("b"), delete_op("c", "d")]).is_ok());
    assert!(check(vec![delete_op("a", "d"), delete_op("b", "c")]).is_ok());
    assert!(check(vec![put_op("b"), delete_op("c", "a")]).is_ok());
    let range_op = op(Request::RequestRange(RangeRequest {
        key: "a".into(),
        ..Default::default()
    }));
    assert!(check(vec![put_op("a"), range_op]).is_ok());
}

#[test]
fn both_branches_of_nested_txn_may_change_same_key() {
    assert!(check(vec![nested(vec![put_op("a")], vec![put_op("a")])]).is_ok());
    assert_duplicate(vec![
        put_op("a"),
        nested(vec![put_op("a")], vec![put_op("a")]),
    ]);
}

#[test]
fn only_later_nested_txn_is_checked_against_earlier_deletes() {
    assert_duplicate(vec![
        nested(vec![delete_op("a", "c")], vec![]),
        nested(vec![put_op("b")], vec![]),
    ]);
    assert!(
        check(vec![
            nested(vec![put_op("b")], vec![]),
            nested(vec![delete_op("a", "c")], vec![])
        ])
        .is_ok()
    );
}

#[test]
fn open_ended_delete_is_not_checked_for_overlap() {
    assert!(check(vec![delete_op("a", "\0"), put_op("b")]).is_ok());
    assert!(check(vec![delete_op("a", "\0"), put_op("a")]).is_ok());
}

#[test]
fn put_cannot_keep_lease_of_key_that_txn_may_have_deleted() {
    let keep = |key: &'static str| {
        op(Request::RequestPut(PutRequest {
            key: key.into(),
            ignore_lease: true,
            ..Default::default()
        }))
    };
    let to_the_end = || delete_op("b", "\0");
    for refused in [
        vec![to_the_end(), keep("b")],
        vec![delete_op("c", "\0"), to_the_end(), keep("b")],
        vec![to_the_end(), nested(vec![keep("c")], vec![])],
        vec![nested(vec![to_the_end()], vec![]), keep("c")],
    ] {
        assert!(matches!(check(refused), Err(Error::KeyNotFound)));
    }
    for taken in [
        vec![keep("b"), to_the_end()],
        vec![to_the_end(), keep("a")],
        vec![to_the_end(), put_op("b")],
        vec![nested(vec![to_the_end()], vec![keep("b")])],
        // Without compares, the second branch is never taken.
        vec![to_the_end(), nested(vec![], vec![keep("c")])],
        vec![nested(vec![], vec![to_the_end()]), keep("c")],
    ] {
        assert!(check(taken).is_ok());
    }
}
