//! Decoding of messages with the rules of Go's Protobuf library.
//!
//! A member of etcd puts a client's request into the log unchanged, and this crate must be able to decode it. `prost` rejects
//! some messages that Go accepts: a known field with another wire type, which Go treats as an unknown field, and messages that
//! are nested more than a hundred levels deep.
use std::any::Any;
use std::{error, fmt, str};

use bytes::Bytes;
use prost::encoding::{MAX_TAG, MIN_TAG, WireType, decode_varint, encode_key, encode_varint};
use prost::{Message, Name};

use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{RequestOp, TxnRequest};
use crate::schema::{FieldKind, SCHEMA};

/// Reason why a message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The data is not in Protobuf's wire format.
    Malformed,
    /// A string is not UTF-8.
    NotUtf8,
    /// Its transactions are nested too deeply.
    TooDeep,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "cannot parse invalid wire-format data",
            Self::NotUtf8 => "string field contains invalid UTF-8",
            Self::TooDeep => "exceeded maximum recursion depth",
        })
    }
}

impl error::Error for DecodeError {}

/// Most levels of nested groups. All groups are unknown fields, since no message of etcd has any.
///
/// Source: google.golang.org/protobuf v1.36 `encoding/protowire` `DefaultRecursionLimit`.
const NESTED_GROUPS_MAX: usize = 10_001;

/// Most levels of nested messages outside of transactions. Only transactions can contain their own type.
const NESTED_MESSAGES_MAX: usize = 20;

/// Most levels of nested transactions. etcd's decoder accepts no more. Its flag `--max-txn-ops`, by default 128, allows fewer.
const NESTED_TXNS_MAX: usize = 4_999;

/// Field numbers in `TxnRequest`.
pub(crate) const TXN_COMPARE: u32 = 1;
pub(crate) const TXN_SUCCESS: u32 = 2;
pub(crate) const TXN_FAILURE: u32 = 3;

/// Field numbers in `RequestOp`.
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE_RANGE: u32 = 3;
pub(crate) const OP_TXN: u32 = 4;

/// Stack size in bytes for a thread that handles transactions of any depth. A debug build needs several times more for each level.
pub const TXN_STACK_BYTES: usize = if cfg!(debug_assertions) {
    32 << 20
} else {
    8 << 20
};

/// A generated message.
pub trait Decodable: Message + Name + Default + Any {}

impl<M: Message + Name + Default + Any> Decodable for M {}

/// Decodes a message. Unknown fields are dropped.
///
/// # Errors
/// Go's library cannot decode the message either.
pub fn decode<M: Decodable>(data: &Bytes) -> Result<M, DecodeError> {
    // In nearly all cases, the fast decoder succeeds.
    M::decode(data.clone()).or_else(|_| decode_lenient(data))
}

/// Decodes a message that `prost` has rejected, by Go's rules: it drops fields with an unexpected wire type, and accepts deeply
/// nested transactions.
fn decode_lenient<M: Decodable>(data: &Bytes) -> Result<M, DecodeError> {
    let mut message = M::default();
    let target: &mut dyn Any = &mut message;
    // Only a transaction can be nested deeply, so it has its own decoder.
    if let Some(txn) = target.downcast_mut::<TxnRequest>() {
        *txn = decode_txn(data)?;
        return Ok(message);
    }
    merge(message, data.clone())
}

/// Decodes a transaction of any permitted depth.
fn decode_txn(data: &Bytes) -> Result<TxnRequest, DecodeError> {
    let mut txn = TxnRequest::default();
    merge_txn(&mut txn, data.clone(), 1)?;
    Ok(txn)
}

/// Merges the encoded `data` into a transaction at nesting depth `level`.
///
/// This function and [`merge_operation`] call each other for each level. They keep no message on the stack, and their
/// helpers are never inlined, so that each level needs little stack space.
fn merge_txn(txn: &mut TxnRequest, data: Bytes, level: usize) -> Result<(), DecodeError> {
    if level > NESTED_TXNS_MAX {
        return Err(DecodeError::TooDeep);
    }
    for field in Fields(data) {
        match field? {
            (TXN_COMPARE, WireType::LengthDelimited, compare) => push_compare(txn, &compare)?,
            (TXN_SUCCESS, WireType::LengthDelimited, op) => {
                merge_operation(push_operation(&mut txn.success), op, level)?
            }
            (TXN_FAILURE, WireType::LengthDelimited, op) => {
                merge_operation(push_operation(&mut txn.failure), op, level)?
            }
            _ => {}
        }
    }
    Ok(())
}

#[inline(never)]
fn push_compare(txn: &mut TxnRequest, compare: &Bytes) -> Result<(), DecodeError> {
    txn.compare.push(decode(compare)?);
    Ok(())
}

#[inline(never)]
fn push_operation(branch: &mut Vec<RequestOp>) -> &mut RequestOp {
    branch.push_mut(RequestOp::default())
}

/// Merges the encoded `data` into an operation of a transaction at nesting depth `level`. As for any Protobuf `oneof`,
/// the last of several requests counts, and consecutive ones of the same kind are merged. A request that is replaced
/// must be valid, too.
fn merge_operation(op: &mut RequestOp, data: Bytes, level: usize) -> Result<(), DecodeError> {
    for field in Fields(data) {
        match field? {
            (number @ OP_RANGE..=OP_DELETE_RANGE, WireType::LengthDelimited, part) => {
                merge_request(op, number, part)?
            }
            (OP_TXN, WireType::LengthDelimited, part) => {
                merge_txn(nested_txn(op), part, level + 1)?
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the transaction of an operation. If the operation has no transaction, an empty one first replaces its request.
#[inline(never)]
fn nested_txn(op: &mut RequestOp) -> &mut TxnRequest {
    op.request
        .take_if(|request| !matches!(request, Request::RequestTxn(_)));
    let empty = || Request::RequestTxn(TxnRequest::default());
    match op.request.get_or_insert_with(empty) {
        Request::RequestTxn(txn) => txn,
        _ => unreachable!("any other request was removed"),
    }
}

/// Merges a request other than a transaction into an operation. `number` is its field number in `RequestOp`.
#[inline(never)]
fn merge_request(op: &mut RequestOp, number: u32, part: Bytes) -> Result<(), DecodeError> {
    op.request = Some(match (number, op.request.take()) {
        (OP_RANGE, Some(Request::RequestRange(range))) => {
            Request::RequestRange(merge(range, part)?)
        }
        (OP_PUT, Some(Request::RequestPut(put))) => Request::RequestPut(merge(put, part)?),
        (OP_DELETE_RANGE, Some(Request::RequestDeleteRange(delete))) => {
            Request::RequestDeleteRange(merge(delete, part)?)
        }
        // A request of another kind is replaced.
        (OP_RANGE, _) => Request::RequestRange(decode(&part)?),
        (OP_PUT, _) => Request::RequestPut(decode(&part)?),
        _ => Request::RequestDeleteRange(decode(&part)?),
    });
    Ok(())
}

/// Merges the known fields of `data` into a message that contains no transaction.
fn merge<M: Decodable>(mut message: M, data: Bytes) -> Result<M, DecodeError> {
    let mut known = Vec::with_capacity(data.len());
    copy_known_fields(&M::full_name(), data, NESTED_MESSAGES_MAX, &mut known)?;
    message
        .merge(Bytes::from(known))
        .map_err(|_| DecodeError::Malformed)?;
    Ok(message)
}

/// Appends to `out` the known fields of `data` that have the expected wire type, so that `prost` accepts the result.
/// Nested messages are filtered the same way. `message` is the full name of the message type, and `levels` limits the
/// nesting.
fn copy_known_fields(
    message: &str,
    data: Bytes,
    levels: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let levels = levels.checked_sub(1).ok_or(DecodeError::TooDeep)?;
    let known = SCHEMA.get(message).ok_or(DecodeError::Malformed)?;
    for field in Fields(data) {
        let (number, wire, value) = field?;
        let Some(kind) = known.get(&number).filter(|kind| kind.is_sent_as(wire)) else {
            continue;
        };
        encode_key(number, wire, out);
        let mut put_bytes = |bytes: &[u8]| {
            encode_varint(bytes.len() as u64, out);
            out.extend_from_slice(bytes);
        };
        match kind {
            FieldKind::Message(name) => {
                let mut inner = Vec::with_capacity(value.len());
                copy_known_fields(name, value, levels, &mut inner)?;
                put_bytes(&inner);
            }
            FieldKind::Text if str::from_utf8(&value).is_err() => return Err(DecodeError::NotUtf8),
            _ if wire == WireType::LengthDelimited => put_bytes(&value),
            _ => out.extend_from_slice(&value),
        }
    }
    Ok(())
}

/// Iterator over the fields of a message: number, wire type and encoded value. The value of a length-delimited field comes
/// without its length.
pub(crate) struct Fields(pub(crate) Bytes);

impl Iterator for Fields {
    type Item = Result<(u32, WireType, Bytes), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.0.is_empty()).then(|| {
            let (number, wire) = self.key(MAX_TAG)?;
            let value = match wire {
                WireType::StartGroup => self.skip_group(number)?,
                _ => self.value(wire)?,
            };
            Ok((number, wire, value))
        })
    }
}

impl Fields {
    /// Reads the field number and the wire type of the next field. Rejects numbers above `number_max`.
    fn key(&mut self, number_max: u32) -> Result<(u32, WireType), DecodeError> {
        let key = decode_varint(&mut self.0).map_err(|_| DecodeError::Malformed)?;
        // The lowest three bits are the wire type, and the others are the field number.
        let wire = WireType::try_from(key & 7).map_err(|_| DecodeError::Malformed)?;
        match u32::try_from(key >> 3) {
            Ok(number) if (MIN_TAG..=number_max).contains(&number) => Ok((number, wire)),
            _ => Err(DecodeError::Malformed),
        }
    }

    /// Consumes the next value, and returns its encoded bytes. Fails for a group, and for a value that is cut off.
    fn value(&mut self, wire: WireType) -> Result<Bytes, DecodeError> {
        let mut after_varint = self.0.clone();
        let mut read_varint =
            || decode_varint(&mut after_varint).map_err(|_| DecodeError::Malformed);
        let len = match wire {
            // The value is the encoded varint itself, so it is only measured.
            WireType::Varint => {
                read_varint()?;
                (self.0.len() - after_varint.len()) as u64
            }
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            // The length is not a part of the value, so it is consumed.
            WireType::LengthDelimited => {
                let len = read_varint()?;
                self.0 = after_varint;
                len
            }
            WireType::StartGroup | WireType::EndGroup => return Err(DecodeError::Malformed),
        };
        match usize::try_from(len) {
            Ok(len) if len <= self.0.len() => Ok(self.0.split_to(len)),
            _ => Err(DecodeError::Malformed),
        }
    }

    /// Skips the group with this field number, including nested ones. Returns empty bytes as its value.
    fn skip_group(&mut self, number: u32) -> Result<Bytes, DecodeError> {
        let mut open = vec![number];
        while let Some(innermost) = open.last() {
            // Inside a group, Go accepts all field numbers up to this one.
            match self.key(i32::MAX.cast_unsigned())? {
                (_, WireType::StartGroup) if open.len() == NESTED_GROUPS_MAX => {
                    return Err(DecodeError::Malformed);
                }
                (number, WireType::StartGroup) => open.push(number),
                (number, WireType::EndGroup) if number == *innermost => {
                    open.pop();
                }
                (_, wire) => {
                    self.value(wire)?;
                }
            }
        }
        Ok(Bytes::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authpb::Permission;
    use crate::etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, Compare, PutRequest, RangeRequest,
        WatchCreateRequest,
    };

    fn read<M: Decodable>(data: &[u8]) -> Result<M, DecodeError> {
        decode(&Bytes::copy_from_slice(data))
    }

    fn field(number: u32, value: &[u8]) -> Vec<u8> {
        let mut data = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut data);
        encode_varint(value.len() as u64, &mut data);
        data.extend_from_slice(value);
        data
    }

    /// Returns encoded, nested transactions. The innermost one puts `key`, and also has a field that is not an operation.
    fn nested(levels: usize, key: &str) -> Vec<u8> {
        let put = field(1, key.as_bytes());
        let txn = [field(2, &field(2, &put)), vec![0x08, 1]].concat();
        (1..levels).fold(txn, |txn, _| field(2, &field(4, &txn)))
    }

    #[test]
    fn known_fields_with_wrong_wire_type_are_ignored() {
        let put: PutRequest = read(b"\x08\x05\x0a\x01a\x12\x01v").unwrap();
        let want = PutRequest {
            key: "a".into(),
            value: "v".into(),
            ..Default::default()
        };
        assert_eq!(put, want);
        // The same in a nested message.
        let grant: AuthRoleGrantPermissionRequest =
            read(b"\x0a\x01r\x12\x05\x0a\x01x\x12\x00").unwrap();
        let perm = Permission {
            key: Bytes::new(),
            ..Default::default()
        };
        assert_eq!((grant.name.as_str(), grant.perm), ("r", Some(perm)));
        // A repeated number may be sent unpacked and packed. The third value has an unknown wire type and is ignored.
        let watch: WatchCreateRequest =
            read(b"\x28\x01\x2a\x02\x00\x01\x2d\x01\x02\x03\x04").unwrap();
        assert_eq!(watch.filters, [1, 0, 1]);
    }

    #[test]
    fn txns_are_decoded_up_to_maximum_depth() {
        let test = || {
            for levels in [1, 49, 50, 127, NESTED_TXNS_MAX] {
                let mut txn: TxnRequest = read(&nested(levels, "k")).unwrap();
                for _ in 1..levels {
                    let Some(Request::RequestTxn(inner)) = txn.success.remove(0).request else {
                        panic!("no transaction in {txn:?}");
                    };
                    txn = inner;
                }
                let put = Request::RequestPut(PutRequest {
                    key: "k".into(),
                    ..Default::default()
                });
                assert_eq!(txn.success, [RequestOp { request: Some(put) }], "{levels}");
            }
            let deeper = read::<TxnRequest>(&nested(NESTED_TXNS_MAX + 1, "k"));
            assert_eq!(deeper, Err(DecodeError::TooDeep));
        };
        let thread = std::thread::Builder::new().stack_size(TXN_STACK_BYTES);
        thread.spawn(test).unwrap().join().unwrap();
    }

    /// At every level, the transaction is in two parts. If they were joined, each level would need memory for the whole message.
    #[test]
    fn split_txns_are_decoded_without_copying_values() {
        let value = vec![7; 1 << 20];
        let innermost = field(2, &field(2, &field(2, &value)));
        let in_parts = (1..100).fold(innermost, |txn, _| {
            let parts = [field(4, &txn), field(4, &field(3, b""))].concat();
            field(2, &parts)
        });
        let data = Bytes::from(in_parts);
        let mut txn: TxnRequest = decode(&data).unwrap();
        loop {
            match txn.success.remove(0).request {
                Some(Request::RequestTxn(inner)) => txn = inner,
                Some(Request::RequestPut(put)) => {
                    assert!(data.as_ptr_range().contains(&put.value.as_ptr()));
                    break;
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn last_request_of_operation_counts_and_equal_types_are_merged() {
        let put = |field: &[u8]| self::field(2, field);
        let range = field(1, &field(1, b"r"));
        let wrong = [0x08, 1];
        let of = |parts: &[&[u8]]| {
            let data = field(3, &parts.concat());
            let plain = TxnRequest::decode(&data[..]).unwrap();
            let slow = decode_txn(&data.clone().into()).unwrap();
            assert_eq!(plain, slow);
            let with_more: TxnRequest = read(&[&data[..], &wrong].concat()).unwrap();
            assert_eq!(with_more, plain);
            plain.failure[0].clone().request
        };
        let want = PutRequest {
            key: "k".into(),
            value: "v".into(),
            ..Default::default()
        };
        let key = put(&field(1, b"k"));
        let value = put(&field(2, b"v"));
        assert_eq!(of(&[&range, &key, &value]), Some(Request::RequestPut(want)));
        let want = RangeRequest {
            key: "r".into(),
            ..Default::default()
        };
        assert_eq!(of(&[&key, &range]), Some(Request::RequestRange(want)));
        let want = PutRequest {
            value: "v".into(),
            ..Default::default()
        };
        assert_eq!(of(&[&key, &range, &value]), Some(Request::RequestPut(want)));
        assert_eq!(of(&[]), None);
        // A replaced request must be valid, too.
        let broken = field(2, &[&put(b"\x0a\x02k")[..], &range].concat());
        assert_eq!(
            read::<TxnRequest>(&[&broken[..], &wrong].concat()),
            Err(DecodeError::Malformed)
        );
        let compare = field(1, &field(3, b"k"));
        let txn: TxnRequest = read(&[&compare[..], &wrong].concat()).unwrap();
        assert_eq!(
            txn.compare,
            [Compare {
                key: "k".into(),
                ..Default::default()
            }]
        );
    }

    #[test]
    fn unknown_groups_may_be_nested_as_deeply_as_in_go() {
        let groups = |levels: usize| {
            let open = [0xa3, 6].repeat(levels);
            let close = [0xa4, 6].repeat(levels);
            [open, vec![0x0d, 1, 2, 3, 4], close, field(1, b"k")].concat()
        };
        for levels in [1, 150, NESTED_GROUPS_MAX] {
            assert_eq!(
                read::<PutRequest>(&groups(levels)).unwrap().key,
                "k",
                "{levels}"
            );
        }
        let deeper = read::<PutRequest>(&groups(NESTED_GROUPS_MAX + 1));
        assert_eq!(deeper, Err(DecodeError::Malformed));
        // Field numbers in a group may be larger than those of a message.
        let large = b"\xf8\xff\xff\xff\x3f\x01";
        let grouped = [&b"\xa3\x06"[..], large, b"\xa4\x06"].concat();
        assert_eq!(read(&grouped), Ok(PutRequest::default()));
        for data in [large, &b"\xa3\x06"[..], b"\xa3\x06\xac\x06", b"\xa4\x06"] {
            assert_eq!(
                read::<PutRequest>(data),
                Err(DecodeError::Malformed),
                "{data:x?}"
            );
        }
    }

    #[test]
    fn invalid_text_and_malformed_messages_are_rejected() {
        let not_text = read::<AuthRoleAddRequest>(b"\x0a\x01\xff");
        assert_eq!(not_text, Err(DecodeError::NotUtf8));
        for data in [
            &b"\x0a\x02k"[..],
            b"\x0a",
            b"\x08",
            b"\x00\x00",
            b"\x0e\x00",
            b"\x0d\x00",
        ] {
            assert_eq!(
                read::<PutRequest>(data),
                Err(DecodeError::Malformed),
                "{data:x?}"
            );
        }
    }

    #[test]
    fn schema_contains_all_nested_messages() {
        assert!(SCHEMA.len() > 150, "{}", SCHEMA.len());
        for (name, fields) in SCHEMA.iter() {
            for kind in fields.values() {
                if let FieldKind::Message(inner) = kind {
                    assert!(SCHEMA.contains_key(inner), "{inner} in {name}");
                }
            }
        }
    }
}
