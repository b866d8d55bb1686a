//! Reads what a damaged log still proves, and changes nothing.
//!
//! A *hole* is a part of the log that cannot be read, and that may have held any records.
//!
//! | found | action |
//! |---|---|
//! | one flipped bit in a header, or in a payload of up to [`CORRECTABLE_BYTES_MAX`] | it is flipped back |
//! | another damaged payload | only that record is missing |
//! | another damaged header, a missing or foreign segment | a hole, which ends at the next intact header |
//! | a record that continues another one than the previous | a hole to the end of the segment, whose bytes may be stale |
//! | an unreadable block after the readable end of the log | none |
//! | a torn write at the end | a hole, because zeros in an acknowledged record look the same |

use crate::blocks::Blocks;
use crate::fields::{Fields, all_zero, memory_len, used_len};
use crate::record::{self, HEADER_BYTES, ParsedRecord, RecordHeader, RecordType};
use crate::recovery::Listing;
use crate::segment_header::{self, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::{Entry, Error, HardState, Identity, SnapshotMark};
use bytes::Bytes;
use quorate_disk::Disk;
use std::ops::Range;
use std::path::Path;

/// Longest payload in which CRC-32 tells one flipped bit from two. Source: Koopman, "32-Bit Cyclic Redundancy Codes for Internet
/// Applications", 2002: the Hamming distance is 4 up to 91,607 bits.
const CORRECTABLE_BYTES_MAX: usize = 11_450;

/// Content of a log that may be damaged.
#[derive(Debug, Default)]
pub struct SalvagedLog {
    /// Owner of the log; `None` if it is neither given nor readable.
    pub identity: Option<Identity>,
    /// Last readable hard state.
    pub hard_state: HardState,
    /// Newest readable snapshot mark; zeros if there is none.
    pub snapshot: SnapshotMark,
    /// All readable entries, including those before the snapshot mark. **Invariant:** their indexes ascend, but may have gaps.
    pub entries: Vec<Entry>,
    /// Index of the last entry that is known to have existed.
    pub last_index: u64,
    /// The commit index before the hole, if one follows the last entry. It may have had further entries.
    hole: Option<u64>,
}

/// End of the last record of a segment, and the checksum of that record.
type End = (u64, u32);

impl SalvagedLog {
    /// Reads the segments of the member `identity`, or else of the owner of the first intact one. A missing log counts as empty.
    ///
    /// # Errors
    /// The directory cannot be listed, or a segment cannot be opened.
    pub fn read(disk: &dyn Disk, dir: &Path, identity: Option<Identity>) -> Result<Self, Error> {
        let mut log = SalvagedLog {
            identity,
            ..SalvagedLog::default()
        };
        let segments = Listing::read(disk, dir)?.segments;
        let mut end = None;
        for (number, (sequence, path)) in segments.iter().enumerate() {
            let is_last = number + 1 == segments.len();
            let mut file = Blocks::read(disk, path)?;
            // Unreadable blocks are filled with 0xff, because zeros would look like the end of the log.
            fill(&mut file.bytes, file.unreadable.iter(), u8::MAX);
            end = log.read_segment(&mut file, *sequence, end, is_last);
        }
        log.last_index = log.last_index.max(log.hard_state.commit);
        Ok(log)
    }

    /// Returns true if damage may hide entries after [`Self::last_index`].
    #[must_use]
    pub fn has_unknown_end(&self) -> bool {
        self.hole.is_some()
    }

    /// Returns the entries that follow an index, up to the first missing one.
    #[must_use]
    pub fn entries_after(&self, index: u64) -> &[Entry] {
        let first = self.entries.partition_point(|entry| entry.index <= index);
        let later = self.entries.get(first..).unwrap_or_default();
        let with_expected_previous = later.iter().zip(index..);
        let consecutive_count = with_expected_previous
            .take_while(|(entry, previous_index)| entry.index - 1 == *previous_index)
            .count();
        later.get(..consecutive_count).unwrap_or_default()
    }

    /// Reads the segment with number `sequence`. `previous` is the end of the segment before it; unless the header
    /// confirms that, there is a hole between them. Returns its own end, if that is known. The records are read even if
    /// the header is damaged, provided that the owner of the log is known.
    fn read_segment(
        &mut self,
        file: &mut Blocks,
        sequence: u64,
        previous: Option<End>,
        is_last: bool,
    ) -> Option<End> {
        let decoded = self.read_segment_header(file, sequence);
        let follows_previous = decoded.as_ref().is_some_and(|(header, _)| {
            previous == Some((header.previous_end, header.previous_chain))
        });
        if !follows_previous {
            self.add_hole();
        }
        if let Some((header, _)) = &decoded {
            self.add_mark(header.snapshot);
            self.continue_at(header.next_index, header.hard_state.term);
            self.hard_state = header.hard_state;
        }
        let seed = segment_header::seed(self.identity?, sequence);
        self.read_records(file, seed, decoded.map(|(_, crc)| crc), is_last)
    }

    /// Returns the header of a segment and its checksum, after correcting a flipped bit. Returns `None` if it is damaged, or belongs
    /// to another segment or member. If the owner of the log is not known yet, this header sets it.
    fn read_segment_header(
        &mut self,
        file: &mut Blocks,
        sequence: u64,
    ) -> Option<(SegmentHeader, u32)> {
        let bytes = file.bytes.get_mut(..memory_len(SEGMENT_HEADER_BYTES))?;
        let bytes = correct(bytes, |bytes| SegmentHeader::decode(bytes).is_ok())?;
        let (header, crc) = SegmentHeader::decode(bytes).ok()?;
        if header.sequence != sequence {
            return None;
        }
        let owner = *self.identity.get_or_insert(header.identity);
        (header.identity == owner).then_some((header, crc))
    }

    /// Reads the records of a segment, corrects flipped bits, and continues after holes. Returns the end of the
    /// segment, if that is known. `chain` is the checksum that the next record must refer to, if that is known.
    /// `is_last` is true for the last segment of the log, the only one that may end with a torn write.
    fn read_records(
        &mut self,
        file: &mut Blocks,
        seed: u32,
        mut chain: Option<u32>,
        is_last: bool,
    ) -> Option<End> {
        let Blocks { bytes, unreadable } = file;
        let mut end = SEGMENT_HEADER_BYTES;
        loop {
            let at = record::next_header_offset(end);
            let header = read_header(bytes, at, seed);
            if let (Some(header), Some(chain)) = (header, chain)
                && header.previous_crc != chain
            {
                // The rest of the segment may be stale.
                self.add_hole();
                return None;
            }
            // The chain was checked above, as far as it is known. Passing the header's own value disables that check
            // here.
            let previous_crc = header.map_or(0, |header| header.previous_crc);
            let parsed = record::read(bytes, at, seed, previous_crc);
            let may_end = matches!(parsed, ParsedRecord::Empty) && !unreadable.is_empty();
            if may_end && record::find_header(bytes, at, seed).is_none() {
                // Unreadable blocks after the readable end of the log hide nothing, so they count as zeros.
                let later = unreadable
                    .iter()
                    .filter(|block| block.start > memory_len(at));
                fill(bytes, later, 0);
            }
            if matches!(parsed, ParsedRecord::Empty | ParsedRecord::Torn) {
                let used = bytes.get(..used_len(bytes)).unwrap_or_default();
                // The segment ends here unless a later record proves that these bytes were once durable. A closed
                // segment was durable as a whole, so there any later record is such a proof.
                let durable = if is_last { end } else { 0 };
                let is_segment_end =
                    record::find_durability_proof(used, at, seed, durable).is_none();
                if is_segment_end {
                    let tail = used.get(memory_len(at)..).unwrap_or_default();
                    // Remains of a torn write cannot be told from a damaged record that was acknowledged.
                    if is_last && has_remains(tail) {
                        self.add_hole();
                    }
                    return chain.map(|chain| (end, chain));
                }
            }
            let Some(header) = header else {
                // The hole ends at the next intact header.
                self.add_hole();
                end = record::find_header(bytes, at, seed)?;
                chain = None;
                continue;
            };
            let payload_start = at + HEADER_BYTES;
            let payload_end = payload_start + u64::from(header.payload_len);
            let payload = bytes.get_mut(memory_len(payload_start)..memory_len(payload_end));
            let is_intact = |payload: &[u8]| crc32fast::hash(payload) == header.payload_crc;
            let payload = payload.and_then(|payload| correct(payload, is_intact));
            self.add_record(&header, payload);
            end = record::record_end(payload_end);
            chain = Some(header.crc);
        }
    }

    /// Applies a record. `payload` is `None` if it is damaged: an entry is then left out but still replaces later ones,
    /// and a hard state loses its vote.
    fn add_record(&mut self, header: &RecordHeader, payload: Option<&[u8]>) {
        let term = header.term;
        let index = header.index;
        match header.record_type {
            RecordType::HardState => {
                self.hard_state = HardState {
                    term,
                    vote: payload.and_then(|vote| Fields(vote).u64()).unwrap_or(0),
                    commit: index,
                };
            }
            RecordType::Snapshot => self.add_mark(SnapshotMark { index, term }),
            RecordType::Entry => {
                self.continue_at(index, term);
                self.last_index = index;
                if let Some(payload) = payload {
                    self.entries.push(Entry {
                        term,
                        index,
                        kind: header.kind,
                        data: Bytes::copy_from_slice(payload),
                    });
                }
            }
        }
    }

    /// Prepares for an entry at `index` from a leader of `term`: removes the entries from `index` on, which it
    /// replaces, and ends the current hole. If there is a hole and the last entry has another term, also removes the
    /// entries that were not committed before the hole, since that leader may have overwritten them with records in the
    /// hole.
    fn continue_at(&mut self, index: u64, term: u64) {
        self.last_index = index.saturating_sub(1);
        self.truncate(self.last_index);
        let commit_before_hole = self.hole.take();
        if let Some(commit) = commit_before_hole
            && self.entries.last().is_some_and(|last| last.term != term)
        {
            self.truncate(commit);
        }
    }

    /// Applies a snapshot mark, unless it is not newer than the current one. A mark that conflicts with the log or lies
    /// beyond its end is that of a snapshot from the leader, and removes the uncommitted entries.
    fn add_mark(&mut self, mark: SnapshotMark) {
        if mark.index <= self.snapshot.index {
            return;
        }
        self.snapshot = mark;
        let mut newest_first = self.entries.iter().rev();
        let is_received_snapshot = match newest_first.find(|entry| entry.index == mark.index) {
            Some(entry) => entry.term != mark.term,
            None => mark.index > self.last_index,
        };
        if is_received_snapshot {
            // The log restarts after a received snapshot, which replaces all that was not committed.
            let commit = self.hole.unwrap_or(self.hard_state.commit);
            self.truncate(commit.min(mark.index - 1));
            self.last_index = mark.index;
        }
    }

    fn add_hole(&mut self) {
        self.hole.get_or_insert(self.hard_state.commit);
    }

    fn truncate(&mut self, last: u64) {
        while self.entries.pop_if(|entry| entry.index > last).is_some() {}
    }
}

/// Returns true if the bytes after the last record are more than zeros with one flipped bit.
fn has_remains(tail: &[u8]) -> bool {
    let mut nonzero = tail.iter().filter(|byte| **byte != 0);
    let Some(first) = nonzero.next() else {
        return false;
    };
    first.count_ones() > 1 || nonzero.next().is_some()
}

/// Returns the record header at an offset, after correcting a flipped bit in it or in the zeros that end the log.
fn read_header(bytes: &mut [u8], at: u64, seed: u32) -> Option<RecordHeader> {
    let header = bytes.get_mut(memory_len(at)..memory_len(at + HEADER_BYTES))?;
    let decode = |header: &[u8]| RecordHeader::decode(header, seed, at);
    let is_valid = |header: &[u8]| all_zero(header) || decode(header).is_some();
    decode(correct(header, is_valid)?)
}

/// Returns the bytes if they are valid, or become so by flipping one bit. Otherwise leaves them unchanged.
fn correct(bytes: &mut [u8], is_valid: impl Fn(&[u8]) -> bool) -> Option<&[u8]> {
    let flip = |bytes: &mut [u8], bit: usize| {
        if let Some(byte) = bytes.get_mut(bit / 8) {
            *byte ^= 1 << (bit % 8);
        }
    };
    if is_valid(bytes) {
        return Some(bytes);
    }
    if bytes.len() > CORRECTABLE_BYTES_MAX {
        return None;
    }
    for bit in 0..bytes.len() * 8 {
        flip(bytes, bit);
        if is_valid(bytes) {
            return Some(bytes);
        }
        flip(bytes, bit);
    }
    None
}

/// Sets all bytes of some blocks.
fn fill<'a>(bytes: &mut [u8], blocks: impl Iterator<Item = &'a Range<usize>>, value: u8) {
    for block in blocks {
        bytes.get_mut(block.clone()).unwrap_or_default().fill(value);
    }
}
