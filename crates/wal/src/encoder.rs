//! Encodes batches for one vectored write, without copying payloads.

use crate::fields::file_len;
use crate::record::{
    HEADER_BYTES, OVERHEAD_BYTES_MAX, RecordHeader, RecordType, encode_end, fill_zeros,
    next_header_offset, zero_sectors,
};
use crate::{Entry, HardState, SnapshotMark};

/// Payload of a hard state: the vote.
const VOTE_BYTES: u64 = 8;

/// Record to be written.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Item<'a> {
    Snapshot(SnapshotMark),
    Entry(&'a Entry),
    HardState(HardState),
}

impl Item<'_> {
    /// Returns the maximum size of the record in bytes, wherever it starts.
    pub(crate) fn len_max(&self) -> u64 {
        let payload = match self {
            Item::Snapshot(_) => 0,
            Item::Entry(entry) => file_len(entry.data.len()),
            Item::HardState(_) => VOTE_BYTES,
        };
        payload + OVERHEAD_BYTES_MAX
    }
}

/// Encodes records into a scratch buffer and stores the positions at which payloads belong between its bytes.
pub(crate) struct Encoder<'a> {
    scratch: &'a mut Vec<u8>,
    /// Payloads, each with the length of the scratch buffer at its position.
    payloads: Vec<(usize, &'a [u8])>,
    seed: u32,
    /// Offset of the end of the last record, and the checksum of that record.
    position: u64,
    chain: u32,
    synced_to: u64,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder for about `items` records that follow a record with the end `position` and the checksum
    /// `chain`. `seed` starts the segment's checksums, and the segment is durable up to the offset `synced_to`.
    pub(crate) fn new(
        scratch: &'a mut Vec<u8>,
        items: usize,
        seed: u32,
        position: u64,
        chain: u32,
        synced_to: u64,
    ) -> Encoder<'a> {
        scratch.clear();
        Encoder {
            scratch,
            payloads: Vec::with_capacity(items),
            seed,
            position,
            chain,
            synced_to,
        }
    }

    /// Adds a record after the previous one, and chains it to that one's checksum. `last_of_batch` marks the end of a
    /// batch; recovery discards the records of a batch that lacks this mark.
    pub(crate) fn add(&mut self, item: Item<'a>, last_of_batch: bool) {
        let vote;
        let (record_type, term, index, kind, payload): (_, _, _, _, &[u8]) = match item {
            Item::Snapshot(mark) => (RecordType::Snapshot, mark.term, mark.index, 0, &[]),
            Item::Entry(entry) => {
                let kind = entry.kind;
                (
                    RecordType::Entry,
                    entry.term,
                    entry.index,
                    kind,
                    &entry.data,
                )
            }
            Item::HardState(state) => {
                vote = state.vote.to_le_bytes();
                (RecordType::HardState, state.term, state.commit, 0, &vote)
            }
        };
        let start = next_header_offset(self.position);
        fill_zeros(self.scratch, start - self.position);
        // The checksum is left 0 here: `encode` computes it, and returns it for the next record's `previous_crc`.
        let header = RecordHeader {
            crc: 0,
            previous_crc: self.chain,
            payload_crc: crc32fast::hash(payload),
            // The sizes were checked before the encoding started.
            payload_len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            synced_to: self.synced_to,
            zero_sectors: zero_sectors(payload, start + HEADER_BYTES),
            term,
            index,
            kind,
            record_type,
            last_of_batch,
        };
        self.chain = header.encode(self.scratch, self.seed, start);
        // The data of an entry is not copied. `finish` inserts it between the parts of the scratch buffer.
        match item {
            Item::Entry(entry) if !entry.data.is_empty() => {
                self.payloads.push((self.scratch.len(), &entry.data));
            }
            _ => self.scratch.extend_from_slice(payload),
        }
        let payload_end = start + HEADER_BYTES + file_len(payload.len());
        self.position = encode_end(self.scratch, payload_end);
    }

    /// Returns the slices to write, and the end offset and the checksum of the last record. The slices are padded with zeros to a
    /// multiple of `block_bytes`; the file already has zeros there.
    pub(crate) fn finish(self, block_bytes: u64) -> (Vec<&'a [u8]>, u64, u32) {
        let padded_end = self.position.next_multiple_of(block_bytes);
        fill_zeros(self.scratch, padded_end - self.position);
        let mut slices = Vec::with_capacity(self.payloads.len() * 2 + 1);
        let mut scratch_left: &'a [u8] = self.scratch;
        let mut scratch_taken = 0;
        for (at, payload) in self.payloads {
            let Some((before, after)) = scratch_left.split_at_checked(at - scratch_taken) else {
                break;
            };
            slices.push(before);
            slices.push(payload);
            scratch_left = after;
            scratch_taken = at;
        }
        slices.push(scratch_left);
        (slices, self.position, self.chain)
    }
}
