//! Encoding and parsing of stored `mvccpb.KeyValue` records.

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use quorate_backend::Revision;

use crate::Error;

/// A key as the key index holds it: the prefix that it shares with its neighbors, and the rest.
pub(crate) type KeyParts<'a> = (&'a [u8], &'a [u8]);

/// Returns a copy of the whole key.
pub(crate) fn join_key((prefix, suffix): KeyParts<'_>) -> Vec<u8> {
    [prefix, suffix].concat()
}

/// Fields of a stored record, which is an encoded `mvccpb.KeyValue`. Key and value are ranges of its bytes.
///
/// **Shape**: Protobuf fields in the order of their numbers; those with default values are left out: key (1, bytes), create
/// revision (2, varint), mod revision (3, varint), version (4, varint), value (5, bytes), lease (6, varint, two's complement in
/// 64 bits). A tombstone has only the key. Hashes cover these bytes, so they must equal etcd's.
///
/// Source: etcd v3.7.1 `api/mvccpb/kv.proto` `KeyValue`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Range<usize>,
    pub(crate) create_revision: i64,
    pub(crate) mod_revision: i64,
    pub(crate) version: i64,
    pub(crate) value: Range<usize>,
    pub(crate) lease: i64,
}

/// Revisions and version of a key, as stored in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyVersion {
    pub(crate) revision: Revision,
    pub(crate) create_revision: i64,
    pub(crate) version: i64,
    /// Length of its record; 0 while that is not encoded.
    pub(crate) record_bytes: u32,
}

const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const MOD_REVISION: u32 = 3;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

const WIRE_VARINT: u64 = 0;
const WIRE_FIXED64: u64 = 1;
const WIRE_BYTES: u64 = 2;
const WIRE_FIXED32: u64 = 5;

impl Record {
    /// Decodes a record, or returns `None` if it is malformed. Skips unknown fields. If a field is repeated, the last one
    /// counts.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Record> {
        let mut record = Record::default();
        let mut at = 0;
        while at < bytes.len() {
            let tag = varint(bytes, &mut at)?;
            let field = u32::try_from(tag >> 3).ok()?;
            let wire_type = tag & 0b111;
            match wire_type {
                WIRE_VARINT => {
                    let number = varint(bytes, &mut at)?.cast_signed();
                    match field {
                        CREATE_REVISION => record.create_revision = number,
                        MOD_REVISION => record.mod_revision = number,
                        VERSION => record.version = number,
                        LEASE => record.lease = number,
                        _ => {}
                    }
                }
                WIRE_BYTES => {
                    let len = usize::try_from(varint(bytes, &mut at)?).ok()?;
                    let end = at.checked_add(len).filter(|end| *end <= bytes.len())?;
                    match field {
                        KEY => record.key = at..end,
                        VALUE => record.value = at..end,
                        _ => {}
                    }
                    at = end;
                }
                WIRE_FIXED64 => at = at.checked_add(8).filter(|end| *end <= bytes.len())?,
                WIRE_FIXED32 => at = at.checked_add(4).filter(|end| *end <= bytes.len())?,
                _ => return None,
            }
        }
        Some(record)
    }

    /// Decodes a record like `parse`, but fails with `Corrupt`. `revision` is only used in the error.
    pub(crate) fn parse_stored(bytes: &[u8], revision: Revision) -> Result<Record, Error> {
        Record::parse(bytes).ok_or(Error::Corrupt {
            main: revision.main,
            sub: revision.sub,
            expected: "an encoded key-value",
        })
    }
}

/// Returns the size of the record of a put.
pub(crate) fn put_len(key: &[u8], version: &KeyVersion, value: &[u8], lease: i64) -> usize {
    let numbers = [
        version.create_revision,
        version.revision.main,
        version.version,
        lease,
    ];
    bytes_len(key) + bytes_len(value) + numbers.into_iter().map(number_len).sum::<usize>()
}

/// Encodes the record of a put.
pub(crate) fn encode_put(key: &[u8], version: &KeyVersion, value: &[u8], lease: i64) -> Bytes {
    let mut out = Vec::with_capacity(put_len(key, version, value, lease));
    put_bytes(&mut out, KEY, key);
    put_number(&mut out, CREATE_REVISION, version.create_revision);
    put_number(&mut out, MOD_REVISION, version.revision.main);
    put_number(&mut out, VERSION, version.version);
    put_bytes(&mut out, VALUE, value);
    put_number(&mut out, LEASE, lease);
    out.into()
}

/// Appends the record of a deletion.
pub(crate) fn encode_tombstone(out: &mut Vec<u8>, key: KeyParts<'_>) {
    out.reserve(key_parts_len(key));
    put_key_parts(out, key);
}

/// Appends an encoded record without its value. The key is passed in two parts.
pub(crate) fn encode_without_value(
    out: &mut Vec<u8>,
    key: KeyParts<'_>,
    version: &KeyVersion,
    lease: i64,
) {
    put_key_parts(out, key);
    put_number(out, CREATE_REVISION, version.create_revision);
    put_number(out, MOD_REVISION, version.revision.main);
    put_number(out, VERSION, version.version);
    put_number(out, LEASE, lease);
}

/// Returns the position of the key in a record from [`encode_put`] or [`encode_tombstone`].
pub(crate) fn key_offsets(key_len: usize) -> Range<usize> {
    if key_len == 0 {
        return 0..0;
    }
    let start = 1 + encoded_len_varint(key_len as u64);
    start..start + key_len
}

/// Returns the encoded length of a bytes field with its tag; 0 if it is empty and so left out.
fn bytes_len(bytes: &[u8]) -> usize {
    if bytes.is_empty() {
        0
    } else {
        1 + encoded_len_varint(bytes.len() as u64) + bytes.len()
    }
}

/// Returns the encoded length of the key field for a key given as prefix and suffix.
pub(crate) fn key_parts_len(key: KeyParts<'_>) -> usize {
    let (prefix, rest) = key;
    match prefix.len() + rest.len() {
        0 => 0,
        len => 1 + encoded_len_varint(len as u64) + len,
    }
}

/// Appends the key field, unless the key is empty.
fn put_key_parts(out: &mut Vec<u8>, key: KeyParts<'_>) {
    let (prefix, rest) = key;
    let len = prefix.len() + rest.len();
    if len > 0 {
        encode_varint(u64::from(KEY) << 3 | WIRE_BYTES, out);
        encode_varint(len as u64, out);
        out.extend_from_slice(prefix);
        out.extend_from_slice(rest);
    }
}

/// Returns the encoded length of a varint field with its tag; 0 if its value is 0 and so left out.
pub(crate) fn number_len(value: i64) -> usize {
    if value == 0 {
        0
    } else {
        1 + encoded_len_varint(value.cast_unsigned())
    }
}

/// Appends a Protobuf bytes field, unless it is empty.
fn put_bytes(out: &mut Vec<u8>, field: u32, bytes: &[u8]) {
    if !bytes.is_empty() {
        encode_varint(u64::from(field) << 3 | WIRE_BYTES, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

/// Appends a Protobuf varint field, unless its value is 0.
fn put_number(out: &mut Vec<u8>, field: u32, value: i64) {
    if value != 0 {
        encode_varint(u64::from(field) << 3 | WIRE_VARINT, out);
        encode_varint(value.cast_unsigned(), out);
    }
}

/// Decodes the varint at offset `at`, and moves `at` past it. Returns `None` if it is cut off or too large.
fn varint(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let mut rest = bytes.get(*at..)?;
    let value = decode_varint(&mut rest).ok()?;
    *at = bytes.len() - rest.len();
    Some(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn version(main: i64, create_revision: i64, version: i64) -> KeyVersion {
        KeyVersion {
            revision: Revision { main, sub: 0 },
            create_revision,
            version,
            record_bytes: 0,
        }
    }

    proptest! {
        #[test]
        fn encoded_record_equals_protobuf_message(
            key in proptest::collection::vec(any::<u8>(), 0..300),
            value in proptest::collection::vec(any::<u8>(), 0..300),
            numbers in any::<(i64, i64, i64, i64)>(),
            small in any::<bool>(),
        ) {
            let (create, main, count, lease) = if small {
                (numbers.0 & 1, numbers.1 & 0xff, numbers.2 & 1, numbers.3 & 1)
            } else {
                numbers
            };
            let message = KeyValue {
                key: key.clone().into(),
                create_revision: create,
                mod_revision: main,
                version: count,
                value: value.clone().into(),
                lease,
            };
            let bytes = encode_put(&key, &version(main, create, count), &value, lease);
            prop_assert_eq!(&bytes[..], &message.encode_to_vec()[..]);
            let record = Record::parse(&bytes).unwrap();
            prop_assert_eq!(&bytes[record.key.clone()], &key[..]);
            prop_assert_eq!(&bytes[record.value.clone()], &value[..]);
            prop_assert_eq!(
                (record.create_revision, record.mod_revision, record.version, record.lease),
                (create, main, count, lease)
            );
            prop_assert_eq!(&bytes[key_offsets(key.len())], &key[..]);

            let split = key.len() / 3;
            let mut keys_only = Vec::new();
            encode_without_value(&mut keys_only, key.split_at(split), &version(main, create, count), lease);
            let message = KeyValue { value: Bytes::new(), ..message };
            prop_assert_eq!(&keys_only[..], &message.encode_to_vec()[..]);
            let message = KeyValue { key: key.clone().into(), ..Default::default() };
            let mut tombstone = Vec::new();
            encode_tombstone(&mut tombstone, key.split_at(split));
            prop_assert_eq!(tombstone, message.encode_to_vec());
        }

        #[test]
        fn parsing_arbitrary_bytes_agrees_with_protobuf(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            // The generated decoder also skips groups, but no encoder of records writes them.
            if let (Some(ours), Ok(theirs)) = (Record::parse(&bytes), KeyValue::decode(&bytes[..])) {
                prop_assert_eq!(&bytes[ours.key.clone()], &theirs.key[..]);
                prop_assert_eq!(&bytes[ours.value.clone()], &theirs.value[..]);
                prop_assert_eq!(ours.lease, theirs.lease);
            }
        }
    }

    #[test]
    fn unknown_fields_are_skipped() {
        let mut bytes = encode_put(b"k", &version(5, 3, 2), b"v", 0).to_vec();
        bytes.extend_from_slice(&[
            0x78, 0x01, 0x7d, 1, 2, 3, 4, 0x79, 1, 2, 3, 4, 5, 6, 7, 8, 0x7a, 2, 9, 9,
        ]);
        let record = Record::parse(&bytes).unwrap();
        assert_eq!((record.mod_revision, record.version), (5, 2));
        assert_eq!(Record::parse(&bytes[..bytes.len() - 1]), None);
    }
}
