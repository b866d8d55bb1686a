//! The puts of a request.
use std::convert::Infallible;

use quorate_core::Request;
use quorate_mvcc::{KeyState, Reader, Revision};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use crate::decision::{is_exempt, record_bytes};

/// Visits the puts that a request makes if its compares succeed (`succeeds`) or fail. A plain put counts as the success
/// branch. Skips puts that are exempt from limits, and stops at the first error.
pub(crate) fn visit_branch<E>(
    request: &Request,
    succeeds: bool,
    mut visit: impl FnMut(&PutRequest) -> Result<(), E>,
) -> Result<(), E> {
    let mut visit = |put: &PutRequest| if is_exempt(put) { Ok(()) } else { visit(put) };
    match request {
        Request::Put(put) if succeeds => visit(put),
        Request::Txn(txn) if succeeds => visit_puts(&txn.success, &mut visit),
        Request::Txn(txn) => visit_puts(&txn.failure, &mut visit),
        _ => Ok(()),
    }
}

/// Visits the puts of a branch. Those of both branches of a nested transaction count.
fn visit_puts<E>(
    operations: &[RequestOp],
    visit: &mut impl FnMut(&PutRequest) -> Result<(), E>,
) -> Result<(), E> {
    for operation in operations {
        match &operation.request {
            Some(Operation::RequestPut(put)) => visit(put)?,
            Some(Operation::RequestTxn(txn)) => {
                visit_puts(&txn.success, visit)?;
                visit_puts(&txn.failure, visit)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the estimated size of the puts in both branches of a request.
pub(crate) fn put_bytes(request: &Request, reader: &Reader) -> i64 {
    let mut bytes = 0;
    for succeeds in [true, false] {
        let Ok(()) = visit_branch::<Infallible>(request, succeeds, |put| {
            bytes += if put.ignore_value {
                // The put keeps the key's value, so its record is as large as the current one.
                current_state(put, reader).live
            } else {
                record_bytes(put)
            };
            Ok(())
        });
    }
    bytes
}

/// Returns the size and the number of old versions that the put's key has now.
pub(crate) fn current_state(put: &PutRequest, reader: &Reader) -> KeyState {
    reader.key_state(&put.key, Revision::new(reader.current_revision() + 1, 0))
}

/// Returns true if the success branch (`succeeds`) or the failure branch of a request is likely to run: its compares
/// would select that branch now. Also returns true if that is unknown, or too costly to find out.
pub(crate) fn is_likely(request: &Request, succeeds: bool, reader: &Reader) -> bool {
    let Request::Txn(TxnRequest { compare, .. }) = request else {
        return true;
    };
    // A compare of a range may take long.
    if compare.iter().any(|compare| !compare.range_end.is_empty()) {
        return true;
    }
    let compares = TxnRequest {
        compare: compare.clone(),
        ..TxnRequest::default()
    };
    let result = reader.txn_read_only(&compares);
    result.map_or(true, |result| result.succeeded == succeeds)
}
