//! Heads: rows of table `key` whose values are stored apart, in chunks.
//!
//! This applies to values of 512 bytes or more, so startup never reads large values. A chunk has 16 KiB, and is deleted with its last
//! value.

use std::ops::Range;

use prost::encoding::decode_varint;

/// Bytes of values in a full chunk. With redb's 16 bytes for a leaf of one row, it fills four pages exactly.
pub(crate) const CHUNK_BYTES: usize = (16 << 10) - 16;

/// Most bytes that are reserved for a record before its chunks are found.
pub(crate) const RESERVED_BYTES_MAX: usize = 16 << 20;

/// First byte of a head. No Protobuf message begins with it, since no field has the number 0.
const MARK: u8 = 0;
/// Tag of the value in a `KeyValue`: field 5, with a length. Source: etcd 3.7.1 `api/mvccpb/kv.proto`.
const VALUE_TAG: u64 = 5 << 3 | WIRE_BYTES;
/// Tag of the key, field 1.
const KEY_TAG: u64 = 1 << 3 | WIRE_BYTES;
const WIRE_VARINT: u64 = 0;
const WIRE_BYTES: u64 = 2;

/// A record without its value field, and the position of that field in the chunks.
///
/// **Shape**, numbers little endian:
///
/// | offset | bytes | content |
/// |---|---|---|
/// | 0 | 1 | zero |
/// | 1 | 8 | position of the field: number of its first chunk times [`CHUNK_BYTES`], plus its offset in that chunk |
/// | 9 | 4 | length of the field, with its tag; it continues in the chunks with the next numbers |
/// | 13 | 4 | offset of the field in the record |
/// | 17 | rest | the record without the field, which is a valid `KeyValue` |
///
/// A row that begins with another byte is a whole record. A record that begins with zero always gets a head.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Head<'a> {
    /// **Invariant:** `position + field_len` does not overflow.
    position: u64,
    field_len: usize,
    /// **Invariant:** at most the length of `rest`.
    field_at: usize,
    rest: &'a [u8],
}

/// Returns true if a stored row is a `Head`: a record whose value is stored in chunks.
pub(crate) fn is_head(row: &[u8]) -> bool {
    row.first() == Some(&MARK)
}

/// Returns the byte range of a record that goes into chunks: its value field, if that has at least `large_value_bytes`;
/// otherwise `None`. A record that looks like a head gets an empty range, so that it is stored with a real head.
pub(crate) fn part_to_move(record: &[u8], large_value_bytes: usize) -> Option<Range<usize>> {
    if is_head(record) {
        return Some(0..0);
    }
    if record.len() < large_value_bytes || u32::try_from(record.len()).is_err() {
        return None;
    }
    value_field(record).filter(|field| field.len() >= large_value_bytes)
}

impl<'a> Head<'a> {
    /// Replaces the content of `out` with the head of a record. `field` comes from [`part_to_move`].
    pub(crate) fn encode(record: &[u8], field: Range<usize>, position: u64, out: &mut Vec<u8>) {
        out.clear();
        out.push(MARK);
        out.extend(position.to_le_bytes());
        for number in [field.len(), field.start] {
            let number =
                u32::try_from(number).expect("only a field that ends below 4 GiB is moved");
            out.extend(number.to_le_bytes());
        }
        out.extend_from_slice(&record[..field.start]);
        out.extend_from_slice(&record[field.end..]);
    }

    /// Decodes a head. Returns `None` if the row is not a valid one.
    pub(crate) fn decode(row: &'a [u8]) -> Option<Head<'a>> {
        let (position, rest) = row.strip_prefix(&[MARK])?.split_first_chunk()?;
        let (field_len, rest) = rest.split_first_chunk()?;
        let (field_at, rest) = rest.split_first_chunk()?;
        let head = Head {
            position: u64::from_le_bytes(*position),
            field_len: usize::try_from(u32::from_le_bytes(*field_len)).ok()?,
            field_at: usize::try_from(u32::from_le_bytes(*field_at)).ok()?,
            rest,
        };
        // This checks the invariants.
        head.position.checked_add(head.field_len as u64)?;
        (head.field_at <= rest.len()).then_some(head)
    }

    /// Returns the record without its value.
    pub(crate) fn without_value(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns the bytes of the record before and after the value field.
    pub(crate) fn around_value(&self) -> (&'a [u8], &'a [u8]) {
        self.rest.split_at(self.field_at)
    }

    /// Returns the length of the whole record.
    pub(crate) fn record_len(&self) -> usize {
        self.rest.len().saturating_add(self.field_len)
    }

    /// Returns the numbers of the chunks that have the value field.
    pub(crate) fn chunks(&self) -> Range<u64> {
        let end = self.position + self.field_len as u64;
        self.position / CHUNK_BYTES as u64..end.div_ceil(CHUNK_BYTES as u64)
    }

    /// Returns the parts of the value field in order: the number of a chunk, and a range of its bytes.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u64, Range<usize>)> + use<> {
        let mut position = self.position;
        let mut bytes_left = self.field_len;
        std::iter::from_fn(move || {
            let number = position / CHUNK_BYTES as u64;
            let start = usize::try_from(position % CHUNK_BYTES as u64).ok()?;
            let len = bytes_left.min(CHUNK_BYTES - start);
            position += len as u64;
            bytes_left -= len;
            (len > 0).then_some((number, start..start + len))
        })
    }
}

/// Returns the number in a key of the table of chunks.
pub(crate) fn chunk_number(key: &[u8]) -> u64 {
    key.try_into().map_or(u64::MAX, u64::from_le_bytes)
}

/// Returns the key of an encoded `KeyValue`, which is its first field; empty if there is none.
pub(crate) fn key_of(record: &[u8]) -> &[u8] {
    first_field_if_key(record).unwrap_or_default()
}

/// Returns the content of the first field of a record, if that is a complete key field.
fn first_field_if_key(mut record: &[u8]) -> Option<&[u8]> {
    if decode_varint(&mut record).ok()? != KEY_TAG {
        return None;
    }
    let len = usize::try_from(decode_varint(&mut record).ok()?).ok()?;
    record.get(..len)
}

/// Returns the byte range of the value field of an encoded `KeyValue`, with its tag and length. Returns `None` if the record
/// has no value or cannot be parsed.
fn value_field(record: &[u8]) -> Option<Range<usize>> {
    let mut rest = record;
    loop {
        let start = record.len() - rest.len();
        let tag = decode_varint(&mut rest).ok()?;
        let value_or_len = decode_varint(&mut rest).ok()?;
        let wire_type = tag & 0b111;
        match wire_type {
            WIRE_VARINT => {}
            WIRE_BYTES => rest = rest.get(usize::try_from(value_or_len).ok()?..)?,
            _ => return None,
        }
        if tag == VALUE_TAG {
            return Some(start..record.len() - rest.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Key `k`, version 1, value `value`, lease 7.
    const RECORD: &[u8] = b"\x0a\x01k\x20\x01\x2a\x05value\x30\x07";

    #[test]
    fn head_has_expected_bytes() {
        assert_eq!(part_to_move(RECORD, 8), None);
        let field = part_to_move(RECORD, 7).unwrap();
        let mut row = Vec::new();
        Head::encode(RECORD, field, 2 * CHUNK_BYTES as u64 - 3, &mut row);
        let expected = b"\0\xdd\x7f\0\0\0\0\0\0\x07\0\0\0\x05\0\0\0\x0a\x01k\x20\x01\x30\x07";
        assert_eq!(row, expected);
        let head = Head::decode(&row).unwrap();
        assert_eq!(head.record_len(), RECORD.len());
        let parts: Vec<_> = head.parts().collect();
        assert_eq!(parts, [(1, CHUNK_BYTES - 3..CHUNK_BYTES), (2, 0..4)]);
        assert_eq!(Head::decode(&row[..20]), None);
    }

    proptest! {
        #[test]
        fn any_bytes_are_restored_from_their_head(
            record in prop::collection::vec(prop_oneof![Just(0x2a_u8), 0..12_u8, any::<u8>()], 0..40),
        ) {
            // Decoding never panics.
            let _ = Head::decode(&record).map(|head| (head.around_value(), head.parts().next()));
            let Some(field) = part_to_move(&record, 1) else {
                prop_assert!(!is_head(&record));
                return Ok(());
            };
            let mut row = Vec::new();
            Head::encode(&record, field.clone(), 0, &mut row);
            let (before, after) = Head::decode(&row).unwrap().around_value();
            prop_assert_eq!(&[before, &record[field], after].concat(), &record);
        }
    }
}
