//! Appends the entries of one member to a timeline, from a takeover on.
use quorate_core::DatedMark;

use super::check::Checks;
use super::takeover::{FUTURE_MS_MAX, Tail};
use crate::format::segment::SegmentBuilder;
use crate::{Archive, BaseName, Checkpoint, Descent, Error, Name, Note, Source, Timeline};

/// The end of a timeline, and the segment that will follow it.
pub(super) struct Session {
    pub(super) timeline: Timeline,
    /// End of the last segment that was stored.
    pub(super) end: Checkpoint,
    /// The newest base; `None` until the one with which the session has begun is stored.
    pub(super) base: Option<BaseName>,
    /// Size of the entries after that base, in bytes.
    pub(super) log_bytes: u64,
    /// Descent of the timeline, if it is known.
    pub(super) descent: Option<Descent>,
    pub(super) checks: Checks,
    /// Times of the bases at the last check, in the order of their indexes. A former writer may have stored one late.
    pub(super) base_times_ms: Vec<u64>,
    /// Revision and time after which the first put of a client must be noted.
    pub(super) awaits_put: Option<(i64, u64)>,
    /// Time of the timeline's last mark, if a former writer has left later entries without one. The next mark is late then.
    undated_since_ms: Option<u64>,
    builder: SegmentBuilder,
    /// True if a put of the segment has failed. It is repeated unchanged, because it may have arrived.
    is_sealed: bool,
}

impl Session {
    /// Begins a session that appends after `end`. `tail` has the newest base of the timeline, and is `None` if the
    /// session must store its own base first.
    pub(super) fn new(timeline: Timeline, end: Checkpoint, tail: Option<Tail>) -> Self {
        Self {
            timeline,
            end,
            base: tail.map(|tail| tail.base),
            log_bytes: tail.map_or(0, |tail| tail.log_bytes),
            descent: None,
            checks: Checks::default(),
            base_times_ms: Vec::new(),
            awaits_put: None,
            undated_since_ms: None,
            builder: SegmentBuilder::after(end),
            is_sealed: false,
        }
    }

    /// Continues the timeline of a former writer. If its last segment filled up before the mark of its last entries,
    /// these have no time in the archive, so the session records its first mark as late.
    pub(super) fn after(timeline: Timeline, tail: Tail, source: &dyn Source) -> Self {
        let end = tail.end;
        let is_missing_in_archive = |dated: &DatedMark| {
            dated.mark.index <= end.position.index && dated.mark.revision > end.revision
        };
        let has_undated_entries = source.marks_after(0).iter().any(is_missing_in_archive);
        Self {
            undated_since_ms: has_undated_entries.then_some(end.time_ms),
            ..Self::new(timeline, end, Some(tail))
        }
    }

    /// Returns the index of the last entry that was read.
    pub(super) fn filled_index(&self) -> u64 {
        self.builder.end().position.index
    }

    /// Returns true if a time in the timeline lies in the future, or that of a base lies after that of the next base. Once a segment
    /// is lost, a restore could not tell such a timeline from one that has forked.
    pub(super) fn has_wrong_time(&self, now_ms: u64) -> bool {
        let is_after = |earlier: u64, later: u64| earlier > later.saturating_add(FUTURE_MS_MAX);
        let times = &self.base_times_ms;
        is_after(self.builder.end().time_ms, now_ms)
            || times.iter().any(|time_ms| is_after(*time_ms, now_ms))
            || times.windows(2).any(|pair| is_after(pair[0], pair[1]))
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.builder.content().is_empty()
    }

    /// Adds the entries up to the index `last` to the segment, with their time marks. Without `last`, it adds them up
    /// to the newest mark. Returns true if the segment must be stored before it takes more: it has reached
    /// `segment_bytes`, or its upload has failed.
    pub(super) fn fill(
        &mut self,
        source: &mut dyn Source,
        last: Option<u64>,
        segment_bytes: usize,
    ) -> Result<bool, Error> {
        if self.is_sealed {
            return Ok(true);
        }
        let marks = source.marks_after(self.filled_index());
        let newest_marked = marks.last().map_or(0, |dated| dated.mark.index);
        let last = last.unwrap_or(newest_marked);
        let mut marks = marks.into_iter().peekable();
        while self.filled_index() < last {
            for entry in source.read(self.filled_index() + 1..=last)? {
                self.builder.push(&entry);
                if let Some(dated) = marks.next_if(|dated| dated.mark.index == entry.entry.index) {
                    self.builder.mark(DatedMark {
                        late_since_ms: self.undated_since_ms.take().or(dated.late_since_ms),
                        ..dated
                    });
                }
                if self.builder.content().len() >= segment_bytes {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Writes a [`Note::Written`] once a client has put a key after the revision in `awaits_put`. A restore takes that
    /// note as evidence that clients use this timeline.
    pub(super) fn note_put(
        &mut self,
        archive: &Archive,
        source: &mut dyn Source,
    ) -> Result<(), Error> {
        let Some((revision, time_ms)) = self.awaits_put else {
            return Ok(());
        };
        if self.end.revision <= revision {
            return Ok(());
        }
        let snapshot = source.snapshot()?;
        if snapshot.has_put_after(revision) {
            archive.put_note(self.timeline, Note::Written(time_ms))?;
            self.awaits_put = None;
        } else {
            // The next search can skip the revisions that this one has seen.
            self.awaits_put = Some((snapshot.revision, time_ms));
        }
        Ok(())
    }

    /// Stores the segment, and begins the next one.
    pub(super) fn store(&mut self, archive: &Archive) -> Result<(), Error> {
        let name = self.builder.name(archive.is_encrypted());
        // The flag stays set if the upload fails, so that the retry sends the same segment.
        self.is_sealed = true;
        let path = self.timeline.path(Name::Segment(name));
        let size_bytes = archive.put(&path, self.builder.metadata(), self.builder.content())?;
        self.checks.add_size(name, size_bytes);
        self.log_bytes += self.builder.content().len() as u64;
        self.end = name.end;
        self.is_sealed = false;
        self.builder = SegmentBuilder::after(name.end);
        Ok(())
    }
}
