//! Turns a time into an entry of one chain, by the marks in its segments.
use quorate_core::TimeMark;

use crate::{Archive, Chain, Checkpoint, Error};

/// The last entry that a chain shows at or before a time.
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub(super) mark: TimeMark,
    /// True if the next entries are late, although they have not changed the revision.
    pub(super) is_doubtful: bool,
    /// Earliest time that the next mark allows for its entries.
    pub(super) next_ms: Option<u64>,
}

/// Finds the entry for a time that is not before the first base.
///
/// # Errors
/// [`Error::TimeUnknown`] if the cluster may have had a higher revision than that entry's.
pub(super) fn mark_at(archive: &Archive, chain: &Chain, time_ms: u64) -> Result<Found, Error> {
    let mut bases = chain.bases.iter().map(|base| base.end);
    let base = bases.rfind(|base| base.time_ms <= time_ms);
    let base = base.ok_or(Error::NotCovered)?;
    let segments = chain.segments_after(base.position.index);
    let first_later = segments.iter().position(|(s, _)| s.end.time_ms > time_ms);
    let first_later = first_later.unwrap_or(segments.len());
    let marks_of =
        |(name, _): &(_, u64)| Ok::<_, Error>(archive.read_segment(chain.timeline, *name)?.marks);
    let mut mark = mark_of(base);
    for segment in segments.iter().take(first_later + 1).rev() {
        if let Some(dated) = marks_of(segment)?
            .iter()
            .rfind(|d| d.mark.time_ms <= time_ms)
        {
            mark = dated.mark;
            break;
        }
    }
    let mut doubtful = None;
    let mut next_ms = None;
    for (at, segment @ (name, _)) in segments.iter().enumerate().skip(first_later) {
        let mut later = marks_of(segment)?;
        // The mark of one writer does not date the entries that another one has left without a mark.
        if let Some(first) = later.first_mut()
            && at > 0
            && chain.junctions.contains(&name.from)
            && marks_of(&segments[at - 1])?.last().map(|d| d.mark.index) != Some(name.from.index)
        {
            first.late_since_ms = Some(0);
        }
        later.retain(|dated| dated.mark.time_ms > time_ms);
        let next = later.first();
        next_ms = next_ms.or(next.map(|d| d.late_since_ms.unwrap_or(d.mark.time_ms)));
        let count = later.iter().take_while(|d| d.may_precede(time_ms)).count();
        doubtful = later[..count].last().map(|d| d.mark.revision).or(doubtful);
        if count < later.len() || doubtful > Some(mark.revision) {
            break;
        }
    }
    match doubtful {
        Some(last) if last > mark.revision => Err(Error::TimeUnknown {
            first: mark.revision,
            last,
        }),
        _ => Ok(Found {
            mark,
            is_doubtful: doubtful.is_some(),
            next_ms,
        }),
    }
}

pub(super) fn mark_of(checkpoint: Checkpoint) -> TimeMark {
    TimeMark {
        index: checkpoint.position.index,
        revision: checkpoint.revision,
        time_ms: checkpoint.time_ms,
    }
}
