//! Header of a segment.

use crate::fields::Fields;
use crate::{HardState, Identity, SnapshotMark};

/// First bytes of every segment.
pub const MAGIC: [u8; 8] = *b"QRTEWAL\n";
/// Format version that this release writes, and the newest one that it reads.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Size of the segment header in bytes.
pub(crate) const SEGMENT_HEADER_BYTES: u64 = 128;
const SEGMENT_HEADER_LEN: usize = 128;
/// Number of header bytes before the checksum.
const PREFIX_LEN: usize = 12;

/// Header of a segment. It is durable before the segment gets its name, so it is never torn.
///
/// **Shape**: 128 bytes, little-endian. Magic, version and checksum keep their offsets in all future versions.
///
/// | offset | size | field |
/// |---|---|---|
/// | 0 | 8 | magic `QRTEWAL\n` |
/// | 8 | 4 | format version |
/// | 12 | 4 | crc32 of the other 124 bytes |
/// | 16 | 8 | cluster id |
/// | 24 | 8 | member id |
/// | 32 | 8 | sequence number of the segment, from 1 |
/// | 40 | 8 | index of the next entry when the segment was created |
/// | 48 | 16 | snapshot mark at that time: index, term; zeros if none |
/// | 64 | 24 | hard state at that time: term, vote, commit |
/// | 88 | 8 | end offset of the previous segment, 0 in the first |
/// | 96 | 4 | checksum of the last record of the previous segment, 0 in the first |
/// | 100 | 28 | zeros |
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) identity: Identity,
    pub(crate) sequence: u64,
    pub(crate) next_index: u64,
    pub(crate) snapshot: SnapshotMark,
    pub(crate) hard_state: HardState,
    pub(crate) previous_end: u64,
    pub(crate) previous_chain: u32,
}

/// Reason why bytes are not a valid segment header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SegmentHeaderError {
    NotOurs,
    Newer(u32),
    Damaged { expected: u32, found: u32 },
}

impl SegmentHeader {
    /// Returns the encoded header and its checksum. The first record of the segment refers to this checksum.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut after_checksum = Vec::with_capacity(SEGMENT_HEADER_LEN);
        let words = [
            self.identity.cluster_id,
            self.identity.member_id,
            self.sequence,
            self.next_index,
            self.snapshot.index,
            self.snapshot.term,
            self.hard_state.term,
            self.hard_state.vote,
            self.hard_state.commit,
            self.previous_end,
        ];
        for word in words {
            after_checksum.extend_from_slice(&word.to_le_bytes());
        }
        after_checksum.extend_from_slice(&self.previous_chain.to_le_bytes());
        after_checksum.resize(SEGMENT_HEADER_LEN - PREFIX_LEN - 4, 0);
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        let crc = checksum(&bytes, &after_checksum);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.append(&mut after_checksum);
        (bytes, crc)
    }

    /// Decodes a header and its checksum from the first bytes of a file. Too few bytes, or zeros, count as a damaged header.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(SegmentHeader, u32), SegmentHeaderError> {
        // These errors have no checksums to show.
        let incomplete = SegmentHeaderError::Damaged {
            expected: 0,
            found: 0,
        };
        let Some(bytes) = bytes.get(..SEGMENT_HEADER_LEN) else {
            return Err(incomplete);
        };
        let (prefix, after_prefix) = bytes.split_at(PREFIX_LEN);
        let Some(version_bytes) = prefix.strip_prefix(&MAGIC) else {
            let is_zeroed = prefix.iter().all(|byte| *byte == 0);
            return Err(if is_zeroed {
                incomplete
            } else {
                SegmentHeaderError::NotOurs
            });
        };
        let mut fields = Fields(after_prefix);
        let expected = fields.u32().ok_or(incomplete.clone())?;
        let Fields(after_checksum) = fields;
        let found = checksum(prefix, after_checksum);
        if expected != found {
            return Err(SegmentHeaderError::Damaged { expected, found });
        }
        match Fields(version_bytes).u32() {
            Some(FORMAT_VERSION) => {}
            Some(version) if version > FORMAT_VERSION => {
                return Err(SegmentHeaderError::Newer(version));
            }
            _ => return Err(SegmentHeaderError::NotOurs),
        }
        let header = SegmentHeader::decode_fields(&mut fields).ok_or(incomplete)?;
        Ok((header, expected))
    }

    fn decode_fields(fields: &mut Fields<'_>) -> Option<SegmentHeader> {
        Some(SegmentHeader {
            identity: Identity {
                cluster_id: fields.u64()?,
                member_id: fields.u64()?,
            },
            sequence: fields.u64()?,
            next_index: fields.u64()?,
            snapshot: SnapshotMark {
                index: fields.u64()?,
                term: fields.u64()?,
            },
            hard_state: HardState {
                term: fields.u64()?,
                vote: fields.u64()?,
                commit: fields.u64()?,
            },
            previous_end: fields.u64()?,
            previous_chain: fields.u32()?,
        })
    }

    /// Returns the [`seed`] of the segment.
    pub(crate) fn seed(&self) -> u32 {
        seed(self.identity, self.sequence)
    }
}

/// Returns the initial value of every record checksum in a segment. It differs per segment, so records of other segments never
/// parse.
pub(crate) fn seed(identity: Identity, sequence: u64) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&identity.cluster_id.to_le_bytes());
    hasher.update(&identity.member_id.to_le_bytes());
    hasher.update(&sequence.to_le_bytes());
    hasher.finalize()
}

fn checksum(prefix: &[u8], rest: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(prefix);
    hasher.update(rest);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            identity: Identity {
                cluster_id: 0x1122_3344_5566_7788,
                member_id: 0x99aa_bbcc_ddee_ff00,
            },
            sequence: 3,
            next_index: 101,
            snapshot: SnapshotMark { index: 90, term: 4 },
            hard_state: HardState {
                term: 5,
                vote: 7,
                commit: 99,
            },
            previous_end: 4096,
            previous_chain: 0xdead_beef,
        }
    }

    #[test]
    fn header_round_trips_and_every_flipped_bit_is_detected() {
        let (bytes, crc) = header().encode();
        assert_eq!(bytes.len(), SEGMENT_HEADER_LEN);
        assert_eq!(SegmentHeader::decode(&bytes), Ok((header(), crc)));
        for bit in 0..SEGMENT_HEADER_LEN * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(SegmentHeader::decode(&bytes).is_err(), "bit {bit}");
        }
        for len in 0..SEGMENT_HEADER_LEN {
            assert!(SegmentHeader::decode(&bytes[..len]).is_err());
        }
    }

    #[test]
    fn segment_header_has_expected_bytes() {
        let (bytes, _) = header().encode();
        let golden = "5152544557414c0a01000000cdc59d2a8877665544332211\
            00ffeeddccbbaa9903000000000000006500000000000000\
            5a0000000000000004000000000000000500000000000000\
            0700000000000000630000000000000000100000000000\
            00efbeadde";
        let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(found, format!("{golden:0<256}"));
    }

    #[test]
    fn checksum_seed_differs_for_each_segment_and_log() {
        let mut seeds = std::collections::BTreeSet::from([header().seed()]);
        let mut other = header();
        other.sequence += 1;
        seeds.insert(other.seed());
        other.identity.member_id += 1;
        seeds.insert(other.seed());
        other.identity.cluster_id += 1;
        seeds.insert(other.seed());
        assert_eq!(seeds.len(), 4);
    }

    #[test]
    fn newer_format_is_not_reported_as_damaged() {
        let (mut bytes, _) = header().encode();
        bytes[8] = 2;
        let crc = checksum(&bytes[..12], &bytes[16..]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(
            SegmentHeader::decode(&bytes),
            Err(SegmentHeaderError::Newer(2))
        );
    }
}
