//! Records of etcd's log.
//!
//! **Shape** of a frame:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 7 | size of the record in bytes, little-endian |
//! | 7 | 1 | 0, or `0x80` plus the size of the padding |
//! | 8 | record | `walpb.Record`: type, checksum, data |
//! | | 0 to 7 | zeros up to a multiple of 8 |
//!
//! The checksum is the CRC-32C of the data of all records so far. A segment begins with a record that has only the checksum.
//!
//! Source: etcd v3.7.1 server/storage/wal/encoder.go, decoder.go.
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::crc32c_append;
use quorate_proto::walpb;

pub(crate) const METADATA: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const HARD_STATE: i64 = 3;
pub(crate) const CHECKSUM: i64 = 4;
pub(crate) const SNAPSHOT: i64 = 5;

/// Size of the frame with which a segment begins, in bytes.
pub(crate) const SEGMENT_HEAD_BYTES: usize = 16;
const LENGTH_BYTES: usize = 8;
/// Position of the byte with the flags in the length field, in bits.
const FLAGS_SHIFT: u32 = 56;
const LENGTH_MASK: u64 = (1 << FLAGS_SHIFT) - 1;
const PADDING_FLAG: u64 = 0x80;
const PADDING_MASK: u64 = 0x07;
/// Number of bytes that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Content of a segment at an offset.
#[derive(Debug)]
pub(crate) enum Frame {
    /// An intact record, and the offset of the next frame.
    Record(walpb::Record, usize),
    /// The end of the file, or of the written part.
    End,
    /// A frame that an interrupted write may have left.
    Torn,
    /// A frame that no write can have left, with a description.
    Damaged(String),
}

/// Decodes the frame at an offset. `crc` is the checksum of the records before it. An invalid record counts as torn if
/// it is cut off or contains a sector of zeros, and as damaged otherwise.
pub(crate) fn decode(segment: &[u8], offset: usize, crc: u32) -> Frame {
    let frame = segment.get(offset..).unwrap_or_default();
    if frame.is_empty() {
        return Frame::End;
    }
    let Some((length_field, body)) = frame.split_first_chunk::<LENGTH_BYTES>() else {
        return Frame::Torn;
    };
    let length_field = u64::from_le_bytes(*length_field);
    if length_field == 0 {
        return Frame::End;
    }
    let size = length_field & LENGTH_MASK;
    let flags = length_field >> FLAGS_SHIFT;
    let has_padding = flags & PADDING_FLAG != 0;
    let padding = if has_padding { flags & PADDING_MASK } else { 0 };
    let first_bytes = |count: u64| body.get(..usize::try_from(count).ok()?);
    let (Some(bytes), Some(padded)) = (first_bytes(size), first_bytes(size + padding)) else {
        return Frame::Torn;
    };
    let body_offset = offset + LENGTH_BYTES;
    let damage = match walpb::Record::decode(bytes) {
        Ok(record) => {
            let expected = crc32c_append(crc, record.data());
            // The caller verifies a `CHECKSUM` record.
            if record.r#type() == CHECKSUM || record.crc() == expected {
                return Frame::Record(record, body_offset + padded.len());
            }
            let found = record.crc();
            format!("record has checksum {found:08x}, expected {expected:08x}")
        }
        Err(error) => error.to_string(),
    };
    // A sector of zeros is one that an interrupted write has not reached.
    if has_zero_sector(padded, body_offset) {
        Frame::Torn
    } else {
        Frame::Damaged(damage)
    }
}

/// Returns true if the part of `bytes` in any one disk sector is all zeros. `offset` is their position in the file.
///
/// Source: etcd v3.7.1 server/storage/wal/decoder.go `isTornEntry`.
fn has_zero_sector(bytes: &[u8], offset: usize) -> bool {
    let (first, rest) = bytes.split_at(bytes.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
    let mut parts = first.chunks(SECTOR_BYTES).chain(rest.chunks(SECTOR_BYTES));
    parts.any(is_zero)
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes
        .chunks(ZEROS.len())
        .all(|part| ZEROS.starts_with(part))
}

/// Returns true if the bytes begin like a segment of etcd.
pub(crate) fn is_segment_head(bytes: &[u8]) -> bool {
    matches!(decode(bytes, 0, 0), Frame::Record(record, _) if record.r#type() == CHECKSUM)
}

/// Appends the frame of a record of the type `kind` to `out`, and adds its data to the running checksum `crc`.
pub(crate) fn encode(out: &mut Vec<u8>, crc: &mut u32, kind: i64, data: Option<Bytes>) {
    *crc = crc32c_append(*crc, data.as_deref().unwrap_or_default());
    let record = walpb::Record {
        r#type: Some(kind),
        crc: Some(*crc),
        data,
    };
    let bytes = record.encode_to_vec();
    let padding = bytes.len().next_multiple_of(LENGTH_BYTES) - bytes.len();
    let flags = match padding {
        0 => 0,
        _ => PADDING_FLAG | padding as u64,
    };
    let length_field = bytes.len() as u64 | flags << FLAGS_SHIFT;
    out.extend(length_field.to_le_bytes());
    out.extend(bytes);
    out.resize(out.len() + padding, 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_frame_has_the_bytes_of_etcd() {
        let mut out = Vec::new();
        encode(&mut out, &mut 0, CHECKSUM, None);
        assert_eq!(out, b"\x04\0\0\0\0\0\0\x84\x08\x04\x10\0\0\0\0\0");
        assert!(is_segment_head(&out) && !is_segment_head(b"QRTEWAL\n\0\0\0\0\0\0\0\0"));
    }

    #[test]
    fn short_frame_and_zeroed_sector_are_torn_but_flipped_bit_is_damage() {
        let mut whole = Vec::new();
        encode(&mut whole, &mut 7, ENTRY, Some(vec![b'x'; 2_000].into()));
        assert!(matches!(decode(&whole, 0, 7), Frame::Record(_, end) if end == whole.len()));
        assert!(matches!(decode(&whole, whole.len(), 7), Frame::End));
        assert!(matches!(decode(&whole, 0, 8), Frame::Damaged(_)));
        for len in 1..whole.len() {
            assert!(matches!(decode(&whole[..len], 0, 7), Frame::Torn));
        }
        let mut zeroed = whole.clone();
        zeroed[512..1_024].fill(0);
        assert!(matches!(decode(&zeroed, 0, 7), Frame::Torn));
        zeroed[512] = 1;
        assert!(matches!(decode(&zeroed, 0, 7), Frame::Damaged(_)));
    }
}
