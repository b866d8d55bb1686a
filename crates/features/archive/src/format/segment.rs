//! The content of a segment: consecutive committed entries, and the times at which they were applied.
//!
//! **Shape:** a sequence of records, with numbers in little-endian order. The name has the index of the first entry.
//!
//! | record | fields, with their sizes |
//! |---|---|
//! | entry | 1: the value 1. 1: entry type. 8: term. 8: running digest after it, 0 if unknown. 4: size of the data. The data |
//! | mark | 1: the value 2. 8: revision after the entry before it. 8: time at which that was applied, in milliseconds since 1970 |
//! | late mark | 1: the value 3, and the fields of a mark. The entries since the mark before it were applied at an unknown earlier time |
//!
//! The metadata narrows that time down. For some late marks it has the index and the earliest possible time, in 8 bytes each.
use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_core::{CommittedEntry, DatedMark, TimeMark};
use quorate_wal::Entry;

use super::{Checkpoint, Position, SegmentName};
use crate::Fault;

/// Largest content, in bytes: a full segment and the largest entry.
pub(crate) const CONTENT_BYTES_MAX: u64 = 320 << 20;
/// Largest metadata, in bytes.
const METADATA_BYTES_MAX: usize = 3 << 10;
const ENTRY: u8 = 1;
const MARK: u8 = 2;
const LATE_MARK: u8 = 3;

/// A segment that is being filled.
pub(crate) struct SegmentBuilder {
    from: Position,
    end: Checkpoint,
    content: Vec<u8>,
    metadata: Vec<u8>,
}

/// A segment that was read.
#[derive(Default)]
pub(crate) struct Segment {
    pub(crate) entries: Vec<CommittedEntry>,
    /// **Invariant:** indexes and times ascend.
    pub(crate) marks: Vec<DatedMark>,
}

impl SegmentBuilder {
    /// Begins the segment after `end`.
    pub(crate) fn after(end: Checkpoint) -> Self {
        Self {
            from: end.position,
            end,
            content: Vec::new(),
            metadata: Vec::new(),
        }
    }

    /// Appends the record of the next entry, and advances the end of the segment to it.
    pub(crate) fn push(&mut self, committed: &CommittedEntry) {
        let entry = &committed.entry;
        assert_eq!(entry.index, self.end.position.index + 1, "no gap");
        self.content.put_slice(&[ENTRY, entry.kind]);
        self.content.put_u64_le(entry.term);
        self.content.put_u64_le(committed.digest.unwrap_or(0));
        let size = u32::try_from(entry.data.len()).expect("the log has no larger entry");
        self.content.put_u32_le(size);
        self.content.put_slice(&entry.data);
        self.end.advance(entry);
    }

    /// Appends the mark of the last entry, and sets the revision and the time of the segment's end from it. Times never
    /// decrease, so a time before that of the previous mark is raised to it.
    ///
    /// For a late mark, the earliest possible time of its entries goes into the metadata, as long as there is space.
    pub(crate) fn mark(&mut self, dated: DatedMark) {
        let mark = dated.mark;
        let is_late = dated.late_since_ms.is_some();
        assert_eq!(mark.index, self.end.position.index, "of the last entry");
        self.end.revision = mark.revision;
        self.end.time_ms = self.end.time_ms.max(mark.time_ms);
        self.content.put_u8(if is_late { LATE_MARK } else { MARK });
        self.content.put_i64_le(self.end.revision);
        self.content.put_u64_le(self.end.time_ms);
        // A late mark without metadata is read as late since time 0, so that value needs no record.
        if let Some(since_ms) = dated.late_since_ms
            && since_ms > 0
            && self.metadata.len() < METADATA_BYTES_MAX
        {
            self.metadata.put_u64_le(mark.index);
            self.metadata.put_u64_le(since_ms);
        }
    }

    pub(crate) fn end(&self) -> Checkpoint {
        self.end
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.content
    }

    pub(crate) fn metadata(&self) -> &[u8] {
        &self.metadata
    }

    pub(crate) fn name(&self, is_encrypted: bool) -> SegmentName {
        SegmentName {
            from: self.from,
            end: self.end,
            is_encrypted,
        }
    }
}

impl Segment {
    /// Decodes the content, and checks that it leads from the first position in the name to the second.
    pub(crate) fn decode(
        mut metadata: &[u8],
        mut content: Bytes,
        name: &SegmentName,
    ) -> Result<Self, Fault> {
        let mut segment = Self::default();
        let mut position = name.from;
        while content.has_remaining() {
            segment
                .read_record(&mut content, &mut position)
                .ok_or_else(|| Fault::changed("a record is malformed"))?;
        }
        if position != name.end.position {
            return Err(Fault::changed("its entries do not match its name"));
        }
        // The metadata has the earliest possible time of some late marks.
        while let (Ok(index), Ok(since_ms)) = (metadata.try_get_u64_le(), metadata.try_get_u64_le())
        {
            let marks = &mut segment.marks;
            if let Ok(at) = marks.binary_search_by_key(&index, |dated| dated.mark.index) {
                marks[at].late_since_ms = Some(since_ms);
            }
        }
        Ok(segment)
    }

    /// Adds the next record of `content`, and advances `position` if it is an entry. Returns `None` if the record is malformed.
    fn read_record(&mut self, content: &mut Bytes, position: &mut Position) -> Option<()> {
        match content.try_get_u8().ok()? {
            ENTRY => {
                let kind = content.try_get_u8().ok()?;
                let term = content.try_get_u64_le().ok()?;
                let stored_digest = content.try_get_u64_le().ok()?;
                let digest = (stored_digest != 0).then_some(stored_digest);
                let size = content.try_get_u32_le().ok()? as usize;
                if size > content.len() {
                    return None;
                }
                let entry = Entry {
                    term,
                    index: position.index + 1,
                    kind,
                    data: content.split_to(size),
                };
                *position = position.after(&entry);
                self.entries.push(CommittedEntry { entry, digest });
            }
            kind @ (MARK | LATE_MARK) => {
                let mark = TimeMark {
                    index: self.entries.last()?.entry.index,
                    revision: content.try_get_i64_le().ok()?,
                    time_ms: content.try_get_u64_le().ok()?,
                };
                let previous = self.marks.last().copied().unwrap_or_default().mark;
                if mark.index <= previous.index || mark.time_ms < previous.time_ms {
                    return None;
                }
                self.marks.push(DatedMark {
                    mark,
                    // A late mark allows any earlier time, until `decode` narrows that down from the metadata.
                    late_since_ms: (kind == LATE_MARK).then_some(0),
                });
            }
            _ => return None,
        }
        Some(())
    }
}
