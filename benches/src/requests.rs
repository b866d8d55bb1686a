//! Requests of the loads, encoded straight into the buffer of a connection.
use std::ops::Range;
use std::sync::LazyLock;

use quorate_integration_tests::Random;
use quorate_proto::prost::Message;
use quorate_proto::prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::connection::REQUEST_MAX_BYTES;

/// Number of decimal digits after the prefix of a key.
const KEY_DIGITS: usize = 8;
/// A prime by which consecutive requests are apart in the keys, and in the random bytes.
const STRIDE: u64 = 7_919;
/// Most bytes of a put in a transaction besides its value.
const PUT_OVERHEAD_BYTES: usize = 64;
/// Most puts in a transaction. Servers allow 128.
const TXN_PUTS_MAX: usize = 100;

/// Source of values that cannot be compressed.
static RANDOM_BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut random = Random::new(1);
    let words = (0..128 * 1024).map(|_| random.number().to_le_bytes());
    words.flatten().collect()
});

/// Function that appends the request with a number to a buffer.
type Encode = dyn Fn(u64, &mut Vec<u8>) + Send;

/// A sequence of requests of one method, each of 32 KiB at most.
pub struct Requests {
    pub(crate) method: &'static str,
    pub(crate) encode: Box<Encode>,
}

impl Requests {
    /// Creates requests of a method such as `KV/Range` from their numbers.
    pub fn new<M: Message>(
        method: &'static str,
        request: impl Fn(u64) -> M + Send + 'static,
    ) -> Self {
        let encode = move |number, out: &mut Vec<u8>| {
            out.extend_from_slice(&request(number).encode_to_vec());
        };
        Self {
            method,
            encode: Box::new(encode),
        }
    }

    /// Repeats one request.
    pub fn repeat(method: &'static str, request: &impl Message) -> Self {
        let encoded = request.encode_to_vec();
        Self {
            method,
            encode: Box::new(move |_, out| out.extend_from_slice(&encoded)),
        }
    }

    /// Puts values to `keys` keys with a prefix, again and again.
    #[must_use]
    pub fn puts(prefix: &'static str, keys: u64, value_bytes: usize) -> Self {
        let encode = move |number: u64, out: &mut Vec<u8>| {
            let value = value(number, value_bytes);
            encode_put(out, prefix, number * STRIDE % keys, value, 0);
        };
        Self {
            method: "KV/Put",
            encode: Box::new(encode),
        }
    }

    /// Puts each of the keys once, in transactions, and returns their number too. With `first_lease`, key `n` gets the lease
    /// `first_lease + n`.
    #[must_use]
    pub fn fill(
        prefix: &'static str,
        keys: Range<u64>,
        value_bytes: usize,
        first_lease: Option<u64>,
    ) -> (Self, u64) {
        let puts =
            (REQUEST_MAX_BYTES / (value_bytes + PUT_OVERHEAD_BYTES)).min(TXN_PUTS_MAX) as u64;
        let count = (keys.end - keys.start).div_ceil(puts);
        let encode = move |number: u64, out: &mut Vec<u8>| {
            let first = keys.start + number * puts;
            let mut put = Vec::new();
            for key in first..keys.end.min(first + puts) {
                let lease = first_lease.map_or(0, |first_lease| first_lease + key);
                put.clear();
                encode_put(&mut put, prefix, key, value(key, value_bytes), lease);
                // These are the fields `TxnRequest.success` and `RequestOp.request_put`.
                begin_field(out, 2, 1 + encoded_len_varint(put.len() as u64) + put.len());
                begin_field(out, 2, put.len());
                out.extend_from_slice(&put);
            }
        };
        let requests = Self {
            method: "KV/Txn",
            encode: Box::new(encode),
        };
        (requests, count)
    }
}

/// Returns the key with a prefix and a number. Keys are ordered as their numbers are.
#[must_use]
pub fn key(prefix: &str, number: u64) -> Vec<u8> {
    [prefix.as_bytes(), &digits(number)].concat()
}

/// Returns random bytes, which differ from those of the neighbouring numbers.
#[must_use]
pub fn value(number: u64, bytes: usize) -> &'static [u8] {
    let start = number * STRIDE % (RANDOM_BYTES.len() - bytes) as u64;
    &RANDOM_BYTES[usize::try_from(start).unwrap_or(0)..][..bytes]
}

fn digits(mut number: u64) -> [u8; KEY_DIGITS] {
    let mut digits = [b'0'; KEY_DIGITS];
    for digit in digits.iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    digits
}

/// Appends a `PutRequest` without allocating its key and value.
fn encode_put(out: &mut Vec<u8>, prefix: &str, key: u64, value: &[u8], lease: u64) {
    begin_field(out, 1, prefix.len() + KEY_DIGITS);
    out.extend_from_slice(prefix.as_bytes());
    out.extend_from_slice(&digits(key));
    begin_field(out, 2, value.len());
    out.extend_from_slice(value);
    if lease != 0 {
        encode_key(3, WireType::Varint, out);
        encode_varint(lease, out);
    }
}

fn begin_field(out: &mut Vec<u8>, tag: u32, bytes: usize) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(bytes as u64, out);
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::request_op::Request;
    use quorate_proto::etcdserverpb::{PutRequest, TxnRequest};

    use super::*;

    #[test]
    fn fill_puts_each_key_once_with_its_lease() {
        let (requests, count) = Requests::fill("f/", 5..75, 1_024, Some(100));
        let mut found = Vec::new();
        for number in 0..count {
            let mut encoded = Vec::new();
            (requests.encode)(number, &mut encoded);
            assert!(encoded.len() <= REQUEST_MAX_BYTES);
            let txn = TxnRequest::decode(&encoded[..]).unwrap();
            found.extend(txn.success.into_iter().map(|op| op.request.unwrap()));
        }
        let expected = (5..75).map(|number| {
            Request::RequestPut(PutRequest {
                key: format!("f/{number:08}").into(),
                value: value(number, 1_024).into(),
                lease: (100 + number).cast_signed(),
                ..PutRequest::default()
            })
        });
        assert_eq!(found, expected.collect::<Vec<_>>());
    }
}
