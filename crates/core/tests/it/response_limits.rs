//! Tests of responses: they are built only for waiting callers, are limited in size, and never stop a member.
use quorate_core::{ApplyResult, Error, Request, Submission, SubmitResult};
use quorate_disk::CrashPolicy;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;

use crate::harness::{Harness, config, put};

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn put_op(key: &str) -> pb::RequestOp {
    op(Op::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: "yes".into(),
        ..Default::default()
    }))
}

/// Returns a transaction that puts `written`, and reads `key` `width` to the power of `levels` times.
fn nested_reads(levels: u32, width: usize, key: &str) -> Request {
    let read = op(Op::RequestRange(pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }));
    let nested = (0..levels).fold(read, |inner, _| {
        op(Op::RequestTxn(pb::TxnRequest {
            success: vec![inner; width],
            ..Default::default()
        }))
    });
    Request::Txn(pb::TxnRequest {
        success: vec![put_op("written"), nested],
        ..Default::default()
    })
}

/// Creates a member with a value that is in its database, but no longer in memory.
fn member_with_stored_value(value_bytes: usize) -> Harness {
    let mut harness = Harness::started();
    harness.put("large", &"v".repeat(value_bytes));
    harness.run_ms(3_000);
    harness
}

/// Restarts the member after a power loss, and lets it apply its log.
fn restarted(harness: Harness) -> Harness {
    let mut harness = harness.crash(&CrashPolicy::KeepNone, config());
    harness.sync();
    harness.run_ms(300);
    harness
}

#[test]
fn too_large_response_is_rejected_but_write_stays() {
    let mut harness = member_with_stored_value(100_000);
    let refused = harness.call(nested_reads(3, 12, "large"));
    assert!(
        matches!(refused, SubmitResult::Failed(Error::AnswerTooLarge)),
        "{refused:?}"
    );
    assert_eq!(harness.value("written").unwrap(), b"yes");
    // The write and later ones must survive a restart.
    harness.put("after", "it");
    let harness = restarted(harness);
    assert_eq!(harness.value("written").unwrap(), b"yes");
    assert_eq!(harness.value("after").unwrap(), b"it");
}

/// Returns the number of disk operations for a transaction with this many reads: first when it is applied after its
/// caller left, then when the member restarts.
fn disk_operations(width: usize) -> (u64, u64) {
    let mut harness = member_with_stored_value(10_000);
    let before = harness.disk.operations();
    let token = harness.submit(nested_reads(2, width, "large"));
    harness
        .member
        .handle_submissions(vec![Submission::Cancel { token }]);
    harness.sync();
    assert!(harness.reply(token).is_none());
    let applying = harness.disk.operations() - before;
    let harness = restarted(harness);
    assert_eq!(harness.value("written").unwrap(), b"yes");
    (applying, harness.disk.operations())
}

#[test]
fn cancelled_txn_reads_no_data_for_its_response() {
    assert_eq!(disk_operations(1), disk_operations(10));
}

#[test]
fn large_txn_that_is_not_kept_decoded_gets_response() {
    let mut harness = member_with_stored_value(10);
    let value = "v".repeat(1_000);
    let success = (0..100).map(|n| {
        op(Op::RequestPut(pb::PutRequest {
            key: format!("k{n}").into(),
            value: value.clone().into(),
            ..Default::default()
        }))
    });
    let request = Request::Txn(pb::TxnRequest {
        success: success.collect(),
        ..Default::default()
    });
    match harness.call(request) {
        SubmitResult::Applied(ApplyResult::Txn(result)) => assert_eq!(result.responses.len(), 100),
        other => panic!("{other:?}"),
    }
    assert!(matches!(
        harness.call(put("k", "v", 0)),
        SubmitResult::Applied(_)
    ));
}
