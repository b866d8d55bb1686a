//! Format of records, and the classification of the bytes found in place of a record.

use crate::fields::{Fields, all_zero, file_len, memory_len};
use std::ops::Range;

/// Unit that a power loss keeps or loses as a whole, in bytes.
pub(crate) const SECTOR_BYTES: u64 = 512;
const SECTOR_LEN: usize = 512;
/// Size of a record header in bytes.
pub(crate) const HEADER_BYTES: u64 = 48;
const HEADER_LEN: usize = 48;
/// Maximum payload of one record in bytes.
pub(crate) const PAYLOAD_BYTES_MAX: u64 = 1 << 30;
/// Records start at multiples of this number of bytes.
const ALIGNMENT_BYTES: u64 = 8;
/// Maximum size of a record without its payload in bytes: record header, end mark, and the gaps before and after.
pub(crate) const OVERHEAD_BYTES_MAX: u64 = 2 * HEADER_BYTES + ALIGNMENT_BYTES;
/// Last byte of every record header and of every record. It has several bits set, so that no single flipped bit makes it zero.
const END_MARK: u8 = 0xa5;
/// Flag in the type byte: the record is the last one of its batch.
const LAST_OF_BATCH: u8 = 0x80;

/// Type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordType {
    /// Raft entry: term, index and kind are in the record header, the data is the payload.
    Entry,
    /// Hard state: the record header has the term, and the commit index in place of the index. The payload is the vote (8 bytes).
    HardState,
    /// Snapshot mark: term and index are in the record header. There is no payload.
    Snapshot,
}

impl RecordType {
    fn number(self) -> u8 {
        match self {
            RecordType::Entry => 1,
            RecordType::HardState => 2,
            RecordType::Snapshot => 3,
        }
    }

    fn from_number(number: u8) -> Option<RecordType> {
        match number {
            1 => Some(RecordType::Entry),
            2 => Some(RecordType::HardState),
            3 => Some(RecordType::Snapshot),
            _ => None,
        }
    }
}

/// Header of a record.
///
/// **Shape**: 48 bytes, little-endian, at a multiple of 8. A header that would cross a sector boundary starts at the next sector
/// instead. The payload follows, then the byte 0xa5, then zeros to a multiple of 8.
///
/// | offset | size | field |
/// |---|---|---|
/// | 0 | 4 | crc32 of the header's offset in the segment (8 bytes) and the header's bytes 4..48, seeded with cluster, member and segment |
/// | 4 | 4 | this crc32 of the previous record, or the checksum of the segment header |
/// | 8 | 4 | crc32 of the payload |
/// | 12 | 4 | size of the payload in bytes |
/// | 16 | 8 | offset up to which the segment was durable when this record was written |
/// | 24 | 4 | number of whole sectors in the payload that are all zeros |
/// | 28 | 8 | term |
/// | 36 | 8 | index; the commit index for a hard state |
/// | 44 | 1 | kind of entry |
/// | 45 | 1 | type: 1 entry, 2 hard state, 3 snapshot mark; plus 0x80 in the last record of a batch |
/// | 46 | 1 | zero |
/// | 47 | 1 | 0xa5 |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) crc: u32,
    pub(crate) previous_crc: u32,
    pub(crate) payload_crc: u32,
    pub(crate) payload_len: u32,
    pub(crate) synced_to: u64,
    pub(crate) zero_sectors: u32,
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) kind: u8,
    pub(crate) record_type: RecordType,
    pub(crate) last_of_batch: bool,
}

impl RecordHeader {
    /// Appends the header as it is stored at `offset` of the segment with the checksum seed `seed`. Returns its
    /// checksum.
    pub(crate) fn encode(&self, out: &mut Vec<u8>, seed: u32, offset: u64) -> u32 {
        let mut body = [0_u8; HEADER_LEN - 4];
        let mut rest = body.as_mut_slice();
        let last = if self.last_of_batch { LAST_OF_BATCH } else { 0 };
        put(&mut rest, self.previous_crc.to_le_bytes());
        put(&mut rest, self.payload_crc.to_le_bytes());
        put(&mut rest, self.payload_len.to_le_bytes());
        put(&mut rest, self.synced_to.to_le_bytes());
        put(&mut rest, self.zero_sectors.to_le_bytes());
        put(&mut rest, self.term.to_le_bytes());
        put(&mut rest, self.index.to_le_bytes());
        put(
            &mut rest,
            [self.kind, self.record_type.number() | last, 0, END_MARK],
        );
        let crc = header_crc(&body, seed, offset);
        out.extend_from_slice(&crc.to_le_bytes());
        out.extend_from_slice(&body);
        crc
    }

    /// Decodes a header. Returns `None` if it is damaged or was written for another offset or segment.
    pub(crate) fn decode(bytes: &[u8], seed: u32, offset: u64) -> Option<RecordHeader> {
        let bytes: &[u8; HEADER_LEN] = bytes.first_chunk()?;
        let mut fields = Fields(bytes);
        let crc = fields.u32()?;
        if crc != header_crc(fields.0, seed, offset) {
            return None;
        }
        let previous = fields.u32()?;
        let payload_crc = fields.u32()?;
        let payload_len = fields.u32()?;
        let synced_to = fields.u64()?;
        let zero_sectors = fields.u32()?;
        let term = fields.u64()?;
        let index = fields.u64()?;
        let kind = fields.u8()?;
        let type_byte = fields.u8()?;
        Some(RecordHeader {
            crc,
            previous_crc: previous,
            payload_crc,
            payload_len,
            synced_to,
            zero_sectors,
            term,
            index,
            kind,
            record_type: RecordType::from_number(type_byte & !LAST_OF_BATCH)?,
            last_of_batch: type_byte & LAST_OF_BATCH != 0,
        })
    }
}

/// Writes a field to the start of `rest`, and moves `rest` past it.
fn put<const N: usize>(rest: &mut &mut [u8], field: [u8; N]) {
    if let Some((target, after)) = std::mem::take(rest).split_first_chunk_mut::<N>() {
        *target = field;
        *rest = after;
    }
}

fn header_crc(body: &[u8], seed: u32, offset: u64) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(&offset.to_le_bytes());
    hasher.update(body);
    hasher.finalize()
}

/// Returns the offset of the next record header if all bytes before `position` are in use.
pub(crate) fn next_header_offset(position: u64) -> u64 {
    let position = position.next_multiple_of(ALIGNMENT_BYTES);
    // A header never crosses a sector boundary.
    if position % SECTOR_BYTES > SECTOR_BYTES - HEADER_BYTES {
        position.next_multiple_of(SECTOR_BYTES)
    } else {
        position
    }
}

/// Returns the end of a record whose payload ends at `position`.
pub(crate) fn record_end(position: u64) -> u64 {
    (position + 1).next_multiple_of(ALIGNMENT_BYTES)
}

/// Appends the end mark and the padding after a payload that ends at `position`. Returns the end of the record.
pub(crate) fn encode_end(out: &mut Vec<u8>, position: u64) -> u64 {
    let end = record_end(position);
    out.push(END_MARK);
    fill_zeros(out, end - position - 1);
    end
}

/// Appends zeros.
pub(crate) fn fill_zeros(out: &mut Vec<u8>, count: u64) {
    out.resize(out.len() + memory_len(count), 0);
}

/// Counts the whole sectors that are all zeros in a payload that starts at `offset`.
///
/// Segments are filled with zeros before use, so a lost sector reads as zeros. This count tells lost sectors from zeros that
/// belong to the payload.
pub(crate) fn zero_sectors(payload: &[u8], offset: u64) -> u32 {
    let skip = offset.next_multiple_of(SECTOR_BYTES) - offset;
    let whole = payload.get(memory_len(skip)..).unwrap_or_default();
    let (sectors, _) = whole.as_chunks::<SECTOR_LEN>();
    let count = sectors.iter().filter(|sector| all_zero(*sector)).count();
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Valid record in the bytes of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) header: RecordHeader,
    pub(crate) payload: Range<usize>,
    /// Offset of the end of the record, including the padding.
    pub(crate) end: u64,
}

/// Result of reading at the offset of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ParsedRecord {
    Record(Record),
    /// Zeros in place of the record header: the end of the log, or a lost sector.
    Empty,
    /// Record with sectors or last bytes that were never written.
    Torn,
    /// Bytes that no incomplete write can leave behind.
    Damaged(Damage),
}

/// Description of a damaged record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) what: &'static str,
    pub(crate) expected: u64,
    pub(crate) found: u64,
    /// Index from the record header, if the header is intact.
    pub(crate) index: Option<u64>,
}

/// Reads the record at `offset`, which must follow a record with the checksum `chain`. `seed` is the initial value of
/// the segment's header checksums. If there is no valid record, the result says what is there instead.
///
/// Bytes after the end of the slice count as zeros: a truncated file means the same as a file with lost last sectors.
pub(crate) fn read(bytes: &[u8], offset: u64, seed: u32, chain: u32) -> ParsedRecord {
    let rest = bytes.get(memory_len(offset)..).unwrap_or_default();
    let mut header_bytes = [0_u8; HEADER_LEN];
    for (to, from) in header_bytes.iter_mut().zip(rest) {
        *to = *from;
    }
    if all_zero(&header_bytes) {
        return ParsedRecord::Empty;
    }
    let Some(header) = RecordHeader::decode(&header_bytes, seed, offset) else {
        return classify_bad_header(&header_bytes, rest, seed, offset);
    };
    if header.previous_crc != chain {
        return ParsedRecord::Damaged(Damage {
            what: "record does not follow the one before it",
            expected: u64::from(chain),
            found: u64::from(header.previous_crc),
            index: Some(header.index),
        });
    }
    read_payload(bytes, offset, header)
}

/// Returns `Torn` for an invalid record header if its last byte and all later bytes are zero or missing, and otherwise
/// `Damaged`. A header is inside one sector and is therefore written completely or not at all, so only a truncated file can end
/// inside it.
fn classify_bad_header(
    header_bytes: &[u8; HEADER_LEN],
    rest: &[u8],
    seed: u32,
    offset: u64,
) -> ParsedRecord {
    let [.., mark] = *header_bytes;
    let after = rest.get(HEADER_LEN..).unwrap_or_default();
    if mark == 0 && all_zero(after) {
        return ParsedRecord::Torn;
    }
    let mut fields = Fields(header_bytes);
    let found = fields.u32().unwrap_or(0);
    ParsedRecord::Damaged(Damage {
        what: "record header checksum",
        expected: u64::from(header_crc(fields.0, seed, offset)),
        found: u64::from(found),
        index: None,
    })
}

/// Checks the payload after the intact header at `offset`, and returns the record if its checksum matches. Otherwise
/// the record is torn if it lacks its end mark, or has more sectors of zeros than its header counts, and damaged if
/// not.
fn read_payload(bytes: &[u8], offset: u64, header: RecordHeader) -> ParsedRecord {
    let start = offset + HEADER_BYTES;
    let stop = start + u64::from(header.payload_len);
    let range = memory_len(start)..memory_len(stop);
    let whole = bytes.get(range.clone());
    let crc = whole.map(crc32fast::hash);
    if crc == Some(header.payload_crc) {
        return ParsedRecord::Record(Record {
            header,
            payload: range,
            end: record_end(stop),
        });
    }
    // The last byte of a record is an end mark that no single flipped bit makes zero. If it is zero, the end was never written.
    let has_end_mark = bytes.get(range.end).is_some_and(|mark| *mark != 0);
    let has_lost_sectors =
        whole.is_none_or(|payload| zero_sectors(payload, start) > header.zero_sectors);
    if !has_end_mark || has_lost_sectors {
        return ParsedRecord::Torn;
    }
    ParsedRecord::Damaged(Damage {
        what: "record payload checksum",
        expected: u64::from(header.payload_crc),
        found: u64::from(crc.unwrap_or(0)),
        index: Some(header.index),
    })
}

/// Searches from `offset` on for an intact record header that was written when more than `durable` bytes of the segment were
/// durable.
///
/// Such a record proves that the missing bytes before it were durable once. Their loss is damage and not a torn write.
pub(crate) fn find_durability_proof(
    bytes: &[u8],
    offset: u64,
    seed: u32,
    durable: u64,
) -> Option<RecordHeader> {
    let mut position = offset.next_multiple_of(ALIGNMENT_BYTES);
    while position + HEADER_BYTES <= file_len(bytes.len()) {
        let here = bytes.get(memory_len(position)..)?;
        let [.., mark] = *here.first_chunk::<HEADER_LEN>()?;
        if mark == END_MARK
            && let Some(header) = RecordHeader::decode(here, seed, position)
            && header.synced_to > durable
        {
            return Some(header);
        }
        position += ALIGNMENT_BYTES;
    }
    None
}

/// Returns the offset of the first intact record header after `offset`, which is a multiple of 8.
pub(crate) fn find_header(bytes: &[u8], offset: u64, seed: u32) -> Option<u64> {
    let offsets = (offset..file_len(bytes.len())).step_by(memory_len(ALIGNMENT_BYTES));
    offsets.skip(1).find(|at| {
        let here = bytes.get(memory_len(*at)..).unwrap_or_default();
        here.get(HEADER_LEN - 1) == Some(&END_MARK)
            && RecordHeader::decode(here, seed, *at).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> RecordHeader {
        RecordHeader {
            crc: 0,
            previous_crc: 0x0102_0304,
            payload_crc: crc32fast::hash(b"data"),
            payload_len: 4,
            synced_to: 0x80,
            zero_sectors: 0,
            term: 5,
            index: 99,
            kind: 2,
            record_type: RecordType::Entry,
            last_of_batch: true,
        }
    }

    /// Returns a file of zeros with one record at `offset`.
    fn file(offset: u64, seed: u32) -> Vec<u8> {
        let mut bytes = vec![0; memory_len(offset)];
        header().encode(&mut bytes, seed, offset);
        bytes.extend_from_slice(b"data");
        encode_end(&mut bytes, offset + HEADER_BYTES + 4);
        bytes
    }

    #[test]
    fn record_has_expected_bytes() {
        let bytes = file(128, 7);
        let found: String = bytes[128..].iter().map(|b| format!("{b:02x}")).collect();
        let golden = "41b00da50403020163f3f3ad04000000800000000000000000000000\
            050000000000000063000000000000000281\
            00a564617461a5000000";
        assert_eq!(found, golden);
    }

    #[test]
    fn record_is_valid_only_at_its_offset_and_after_its_predecessor() {
        let previous = header().previous_crc;
        let bytes = file(128, 7);
        let ParsedRecord::Record(record) = read(&bytes, 128, 7, previous) else {
            panic!("the record is not found");
        };
        assert_eq!(record.end, 184);
        assert_eq!(&bytes[record.payload], b"data");
        let moved: Vec<u8> = [vec![0; 8], bytes.clone()].concat();
        for (bytes, offset, seed, chain) in [
            (&moved, 136, 7, previous),
            (&bytes, 128, 8, previous),
            (&bytes, 128, 7, previous + 1),
        ] {
            let found = read(bytes, offset, seed, chain);
            assert!(matches!(found, ParsedRecord::Damaged(_)), "{found:?}");
        }
        assert_eq!(read(&bytes, 184, 7, previous), ParsedRecord::Empty);
        assert_eq!(read(&bytes, 1 << 40, 7, previous), ParsedRecord::Empty);
    }

    #[test]
    fn record_header_never_crosses_sector_boundary() {
        for position in 0..4096 {
            let slot = next_header_offset(position);
            assert!(slot >= position && slot - position < HEADER_BYTES + 8);
            assert_eq!(slot % 8, 0);
            assert_eq!(slot / 512, (slot + HEADER_BYTES - 1) / 512);
        }
    }

    #[test]
    fn only_complete_zero_sectors_are_counted() {
        let zeros = vec![0; 2000];
        assert_eq!(zero_sectors(&zeros, 512), 3);
        assert_eq!(zero_sectors(&zeros, 513), 2);
        assert_eq!(zero_sectors(&zeros[..511], 512), 0);
        let mut mixed = zeros.clone();
        mixed[700] = 1;
        assert_eq!(zero_sectors(&mixed, 512), 2);
        assert_eq!(zero_sectors(&[], 5), 0);
    }
}
