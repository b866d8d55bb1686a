//! All records of a log in the order in which they were written, for tools.
use super::LogReader;
use super::segment_file::{Position, SegmentFile};
use crate::record::{RecordHeader, RecordType};
use crate::recovery::Listing;
use crate::{Entry, Error, HardState, Identity, SnapshotMark};
use bytes::Bytes;
use std::path::PathBuf;

/// Record of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredRecord {
    /// Beginning of a segment of this member's log.
    Segment(Identity),
    /// It replaces the entry at its index and all later ones.
    Entry(Entry),
    /// Term, vote and commit index.
    HardState(HardState),
    /// Mark of a saved snapshot.
    Snapshot(SnapshotMark),
}

impl LogReader {
    /// Passes each record of the remaining segments to `visit`, until that returns false. An incomplete last record is left out.
    ///
    /// # Errors
    /// A segment cannot be read, is damaged, or was released meanwhile.
    pub fn visit_records(&self, visit: &mut dyn FnMut(StoredRecord) -> bool) -> Result<(), Error> {
        let segments = Listing::read(&*self.disk, &self.dir)?.segments;
        let segment_count = segments.len();
        let mut previous: Option<(PathBuf, Position)> = None;
        for (number, (_, path)) in (1..).zip(segments) {
            let mut segment = SegmentFile::open(&*self.disk, &path)?;
            if let Some((previous_path, previous_end)) = &previous {
                segment.check_follows(previous_path, *previous_end, segment.next_index())?;
            }
            if !visit(StoredRecord::Segment(segment.identity())) {
                return Ok(());
            }
            let is_last_segment = number == segment_count;
            let mut position = segment.start();
            while let Some(header) = segment.header_at(position)? {
                let payload = segment.read_payload(position, &header);
                let next_position = position.after(&header);
                // A bad payload in the very last record is an incomplete write.
                let may_be_torn = is_last_segment && matches!(payload, Err(Error::Corrupt(_)));
                if may_be_torn && segment.header_at(next_position)?.is_none() {
                    break;
                }
                if !visit(StoredRecord::decode(&header, payload?)) {
                    return Ok(());
                }
                position = next_position;
            }
            previous = Some((path, position));
        }
        Ok(())
    }
}

impl StoredRecord {
    /// Converts the header and the payload of a record.
    fn decode(header: &RecordHeader, data: Bytes) -> StoredRecord {
        let RecordHeader {
            index, term, kind, ..
        } = *header;
        match header.record_type {
            RecordType::Entry => StoredRecord::Entry(Entry {
                term,
                index,
                kind,
                data,
            }),
            RecordType::Snapshot => StoredRecord::Snapshot(SnapshotMark { index, term }),
            RecordType::HardState => StoredRecord::HardState(HardState {
                term,
                vote: data.first_chunk().copied().map_or(0, u64::from_le_bytes),
                commit: index,
            }),
        }
    }
}
