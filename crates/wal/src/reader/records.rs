//! All records of a log in the order in which they were written, for tools.
use super::LogReader;
use super::segment_file::{Position, SegmentFile};
use crate::record::RecordType;
use crate::recovery::Listing;
use crate::{Entry, Error, HardState, Identity, SnapshotMark};
use std::path::PathBuf;

/// Record of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum StoredRecord {
    /// Beginning of a segment of this member's log.
    Segment(Identity),
    /// It replaces the entry at its index and all later ones.
    Entry(Entry),
    HardState(HardState),
    Snapshot(SnapshotMark),
}

impl LogReader {
    /// Passes each record of the remaining segments to `visit`, until that returns false. An incomplete last record is left out.
    ///
    /// # Errors
    /// A segment cannot be read, is damaged, or was released meanwhile.
    #[doc(hidden)]
    pub fn visit_records(&self, visit: &mut dyn FnMut(StoredRecord) -> bool) -> Result<(), Error> {
        let segments = Listing::read(&*self.disk, &self.dir)?.segments;
        let count = segments.len();
        let mut end = None::<(PathBuf, Position)>;
        for (number, (_, path)) in (1..).zip(segments) {
            let mut segment = SegmentFile::open(&*self.disk, &path)?;
            if let Some((before, end)) = &end {
                segment.check_follows(before, *end, segment.next_index())?;
            }
            let mut position = segment.start();
            let mut record = StoredRecord::Segment(segment.identity());
            loop {
                if !visit(record) {
                    return Ok(());
                }
                let Some(header) = segment.header_at(position)? else {
                    break;
                };
                let data = match segment.read_payload(position, &header) {
                    Err(Error::Corrupt(_))
                        if number == count
                            && segment.header_at(position.after(&header))?.is_none() =>
                    {
                        break;
                    }
                    data => data?,
                };
                let index = header.index;
                let term = header.term;
                let kind = header.kind;
                record = match header.record_type {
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
                };
                position = position.after(&header);
            }
            end = Some((path, position));
        }
        Ok(())
    }
}
