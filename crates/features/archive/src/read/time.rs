//! Turns a time into an entry of one chain, by the marks in its segments.
use quorate_core::TimeMark;

use crate::{Archive, Chain, Checkpoint, Error, Run, SegmentName};

/// The last entry that a chain shows at or before a time.
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub(super) mark: TimeMark,
    /// True if the next entries have late marks, and so may precede the time too, but have not changed the revision.
    pub(super) is_doubtful: bool,
    /// Earliest time that the next mark allows for its entries.
    pub(super) next_ms: Option<u64>,
}

/// Finds the last entry of a chain that was applied at or before `time_ms`.
///
/// A mark records when an entry was applied. A late mark gives only an upper bound, so its entries may have been
/// applied before `time_ms` although the mark is after it.
///
/// # Errors
/// [`Error::TimeUnknown`] if the cluster may have had a higher revision than that entry's.
pub(super) fn mark_at(archive: &Archive, chain: &Chain, time_ms: u64) -> Result<Found, Error> {
    let mut bases = chain.bases_backwards().map(|base| base.end);
    let base = bases.find(|base| base.time_ms <= time_ms);
    let base = base.ok_or(Error::NotCovered)?;
    let mut segments = Segments::after(archive, chain, base.position.index);
    // The last mark at or before the time is in the first segment that ends after it, or else in an earlier one.
    let mut first_later = 0;
    while segments
        .get(first_later)?
        .is_some_and(|name| name.end.time_ms <= time_ms)
    {
        first_later += 1;
    }
    let marks_of = |name: &_| Ok::<_, Error>(archive.read_segment(chain.timeline, *name)?.marks);
    let mut mark = mark_of(base);
    for segment in segments.listed.iter().take(first_later + 1).rev() {
        if let Some(dated) = marks_of(segment)?
            .iter()
            .rfind(|d| d.mark.time_ms <= time_ms)
        {
            mark = dated.mark;
            break;
        }
    }
    let LaterMarks {
        doubtful_revision,
        next_ms,
    } = read_later_marks(segments, first_later, mark, time_ms)?;
    match doubtful_revision {
        Some(last) if last > mark.revision => Err(Error::TimeUnknown {
            first: mark.revision,
            last,
        }),
        _ => Ok(Found {
            mark,
            is_doubtful: doubtful_revision.is_some(),
            next_ms,
        }),
    }
}

/// The segments of a chain after one of its bases, which are listed as far as they are needed.
struct Segments<'a> {
    archive: &'a Archive,
    chain: &'a Chain,
    listed: Vec<SegmentName>,
    /// The runs after those, the newest first.
    unlisted: Vec<Run>,
}

impl<'a> Segments<'a> {
    fn after(archive: &'a Archive, chain: &'a Chain, index: u64) -> Self {
        let is_later = |run: &Run| run.span.end.position.index > index;
        Self {
            archive,
            chain,
            listed: Vec::new(),
            unlisted: chain.runs_backwards().take_while(is_later).collect(),
        }
    }

    fn get(&mut self, at: usize) -> Result<Option<SegmentName>, Error> {
        while self.listed.len() <= at
            && let Some(run) = self.unlisted.pop()
        {
            let segments = run.unfold(self.archive, self.chain.timeline)?;
            self.listed
                .extend(segments.iter().map(|segment| segment.span));
        }
        Ok(self.listed.get(at).copied())
    }
}

/// The summary of the marks after a requested time.
#[derive(Default)]
struct LaterMarks {
    /// Revision of the last late mark whose entries may have been applied before that time.
    doubtful_revision: Option<i64>,
    /// Earliest time that the first of the marks allows for its entries.
    next_ms: Option<u64>,
}

/// Reads the marks after `time_ms`, from `segments[first_later]` on. Stops at a mark whose entries are certainly later, or once a
/// doubtful mark has a higher revision than `current`, the last mark before that time.
fn read_later_marks(
    mut segments: Segments<'_>,
    first_later: usize,
    current: TimeMark,
    time_ms: u64,
) -> Result<LaterMarks, Error> {
    let mut summary = LaterMarks::default();
    let Segments { archive, chain, .. } = segments;
    for at in first_later.. {
        let Some(name) = segments.get(at)? else {
            break;
        };
        let mut marks = archive.read_segment(chain.timeline, name)?.marks;
        // At a junction the segments may change to another writer. If the previous segment ends with unmarked entries,
        // the first mark of the new writer does not tell when they were applied, so it counts as late.
        let may_change_writer = at > 0 && chain.has_junction(name.from);
        if may_change_writer && let Some(first) = marks.first_mut() {
            let previous_name = segments.listed[at - 1];
            let previous_marks = archive.read_segment(chain.timeline, previous_name)?.marks;
            let last_marked_index = previous_marks.last().map(|dated| dated.mark.index);
            if last_marked_index != Some(name.from.index) {
                first.late_since_ms = Some(0);
            }
        }
        marks.retain(|dated| dated.mark.time_ms > time_ms);
        if summary.next_ms.is_none()
            && let Some(next) = marks.first()
        {
            summary.next_ms = Some(next.late_since_ms.unwrap_or(next.mark.time_ms));
        }
        for dated in &marks {
            if !dated.may_precede(time_ms) {
                return Ok(summary);
            }
            summary.doubtful_revision = Some(dated.mark.revision);
        }
        if summary.doubtful_revision > Some(current.revision) {
            break;
        }
    }
    Ok(summary)
}

pub(super) fn mark_of(checkpoint: Checkpoint) -> TimeMark {
    TimeMark {
        index: checkpoint.position.index,
        revision: checkpoint.revision,
        time_ms: checkpoint.time_ms,
    }
}
