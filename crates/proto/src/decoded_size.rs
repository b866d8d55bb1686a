//! Memory of a decoded transaction, computed without decoding it.
use bytes::Bytes;
use prost::encoding::WireType;

use crate::decode::{Fields, OP_TXN, TXN_COMPARE, TXN_FAILURE, TXN_SUCCESS};
use crate::etcdserverpb::{Compare, RequestOp};

/// Returns the bytes of memory that the lists of comparisons and operations of an encoded `TxnRequest` take once it is
/// decoded, at all levels. Keys and values do not count, because they share the request's buffer. A malformed part
/// counts as far as it can be decoded.
#[must_use]
pub fn decoded_txn_bytes(request: &Bytes) -> usize {
    let mut bytes = 0;
    // Nested transactions wait in this list instead of being visited recursively. It takes less memory than their
    // decoded form.
    let mut nested = Vec::new();
    let mut next = Some(request.clone());
    while let Some(txn) = next {
        let mut compares = 0;
        let mut successes = 0;
        let mut failures = 0;
        for (number, message) in messages(txn) {
            match number {
                TXN_COMPARE => compares += 1,
                TXN_SUCCESS => successes += 1,
                TXN_FAILURE => failures += 1,
                _ => {}
            }
            if matches!(number, TXN_SUCCESS | TXN_FAILURE) {
                nested.extend(nested_txns(message));
            }
        }
        bytes += capacity(compares) * size_of::<Compare>();
        bytes += (capacity(successes) + capacity(failures)) * size_of::<RequestOp>();
        next = nested.pop();
    }
    bytes
}

/// Returns the transactions in an encoded `RequestOp`, except empty ones.
fn nested_txns(operation: Bytes) -> impl Iterator<Item = Bytes> {
    messages(operation)
        .filter(|(number, txn)| *number == OP_TXN && !txn.is_empty())
        .map(|(_, txn)| txn)
}

/// Returns the length-delimited fields of a message with their numbers, up to the first malformed field.
fn messages(message: Bytes) -> impl Iterator<Item = (u32, Bytes)> {
    let fields = Fields(message).map_while(Result::ok);
    let delimited = fields.filter(|(_, wire, _)| *wire == WireType::LengthDelimited);
    delimited.map(|(number, _, value)| (number, value))
}

/// Returns the capacity of a `Vec` after `len` pushes.
fn capacity(len: usize) -> usize {
    match len {
        0 => 0,
        _ => len.next_power_of_two().max(4),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::decode;
    use crate::etcdserverpb::TxnRequest;
    use crate::etcdserverpb::request_op::Request;

    fn list_bytes(txn: &TxnRequest) -> usize {
        let own = txn.compare.capacity() * size_of::<Compare>()
            + (txn.success.capacity() + txn.failure.capacity()) * size_of::<RequestOp>();
        let of_op = |op: &RequestOp| match &op.request {
            Some(Request::RequestTxn(txn)) => list_bytes(txn),
            _ => 0,
        };
        own + txn
            .success
            .iter()
            .chain(&txn.failure)
            .map(of_op)
            .sum::<usize>()
    }

    #[test]
    fn size_equals_that_of_the_decoded_lists() {
        let mut txn = TxnRequest::default();
        for width in [1, 5, 0, 33] {
            let nested = RequestOp {
                request: Some(Request::RequestTxn(txn)),
            };
            txn = TxnRequest {
                compare: vec![Compare::default(); width],
                success: vec![RequestOp::default(); 2 * width],
                failure: vec![nested; 3],
            };
            let encoded = Bytes::from(txn.encode_to_vec());
            let decoded = decode::<TxnRequest>(&encoded).unwrap();
            assert_eq!(decoded_txn_bytes(&encoded), list_bytes(&decoded));
        }
    }
}
