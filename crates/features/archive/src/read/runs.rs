//! Runs of segments. A catalog keeps these in place of the segments, so that its size does not depend on their number.
//!
//! A run ends wherever a reader has a choice: at a base, and where several segments begin or end. A reader lists the segments of a run
//! again when it needs them.
use std::collections::{BTreeMap, BTreeSet};

use crate::{Archive, Error, Position, SegmentName, Timeline};

/// Consecutive segments of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The name that one segment with all their entries would have.
    pub span: SegmentName,
    /// Number of the segments.
    pub count: usize,
    /// Their size in bytes.
    pub size_bytes: u64,
    /// Position at which the last one begins.
    last_from: Position,
}

/// Joins the segments of an ordered listing into runs.
pub(super) struct RunBuilder {
    runs: Vec<Run>,
    count_max: usize,
    bases: BTreeSet<Position>,
    /// The positions ahead at which runs end. Each has the number of its run, if that is the only one there and may grow.
    ends: BTreeMap<Position, Option<usize>>,
    /// The latest segments, which all begin at one position.
    siblings: Vec<Run>,
}

impl Run {
    /// Returns the run of one segment.
    pub(crate) fn of(name: SegmentName, size_bytes: u64) -> Self {
        Self {
            span: name,
            count: 1,
            size_bytes,
            last_from: name.from,
        }
    }

    /// Returns the name of its last segment.
    #[must_use]
    pub fn last(&self) -> SegmentName {
        SegmentName {
            from: self.last_from,
            ..self.span
        }
    }

    /// Returns true if it has any of the entries of a segment.
    pub(crate) fn overlaps(&self, name: SegmentName) -> bool {
        self.span.from.index < name.end.position.index
            && name.from.index < self.span.end.position.index
    }

    /// Returns its segments in order, each as a run. Lists them if there are several.
    ///
    /// # Errors
    /// [`Error::Store`]; [`Error::MissingEntries`] if one has been deleted.
    pub(crate) fn unfold(&self, archive: &Archive, timeline: Timeline) -> Result<Vec<Self>, Error> {
        if self.count == 1 {
            return Ok(vec![*self]);
        }
        let from = self.span.from;
        // A late object may have arrived among them, so only a path that connects both ends counts.
        let mut by_end = BTreeMap::new();
        for listed in archive.segments(timeline, from.index, self.count) {
            let segment = listed?;
            if segment.span.from.index >= self.last_from.index {
                break;
            }
            if segment.span.from == from || by_end.contains_key(&segment.span.from) {
                by_end.entry(segment.span.end.position).or_insert(segment);
            }
        }
        let mut segments = Vec::new();
        let mut position = self.last_from;
        while position != from {
            let segment = by_end.remove(&position).ok_or(Error::MissingEntries {
                timeline,
                first: from.index + 1,
                last: position.index,
            })?;
            position = segment.span.from;
            segments.push(segment);
        }
        segments.reverse();
        let earlier_bytes = segments.iter().map(|segment| segment.size_bytes);
        let last_bytes = earlier_bytes.fold(self.size_bytes, u64::saturating_sub);
        segments.push(Self::of(self.last(), last_bytes));
        Ok(segments)
    }

    /// Returns true if the run can stand for the `next` segment too. Its end must have the highest revision of all.
    fn fits(&self, next: &Self) -> bool {
        self.span.is_encrypted == next.span.is_encrypted
            && self.span.end.revision <= next.span.end.revision
    }
}

impl RunBuilder {
    /// Begins runs of at most `count_max` segments, none of which passes one of the `bases`.
    pub(super) fn new(bases: BTreeSet<Position>, count_max: usize) -> Self {
        Self {
            runs: Vec::new(),
            count_max,
            bases,
            ends: BTreeMap::new(),
            siblings: Vec::new(),
        }
    }

    /// Takes in the next segment.
    pub(super) fn add(&mut self, segment: Run) {
        let from = segment.span.from;
        if self.siblings.iter().any(|other| other.span.from != from) {
            self.place_siblings();
        }
        self.siblings.push(segment);
    }

    /// Returns the runs, ordered by the position at which they begin.
    pub(super) fn finish(mut self) -> Vec<Run> {
        self.place_siblings();
        self.runs
    }

    /// Appends the latest segment to its run, or begins a run for each of several. Those stay single, because a reader compares them.
    fn place_siblings(&mut self) {
        let siblings = std::mem::take(&mut self.siblings);
        let is_alone = siblings.len() == 1;
        for segment in siblings {
            let from = segment.span.from;
            self.ends = self.ends.split_off(&from);
            let previous = self.ends.remove(&from).flatten().filter(|number| {
                let run = &self.runs[*number];
                is_alone
                    && run.count < self.count_max
                    && run.fits(&segment)
                    && !self.bases.contains(&from)
            });
            let number = previous.unwrap_or(self.runs.len());
            match self.runs.get_mut(number) {
                Some(run) => {
                    run.span.end = segment.span.end;
                    run.count += 1;
                    run.size_bytes = run.size_bytes.saturating_add(segment.size_bytes);
                    run.last_from = from;
                }
                None => self.runs.push(segment),
            }
            self.ends
                .entry(segment.span.end.position)
                .and_modify(|only| *only = None)
                .or_insert(is_alone.then_some(number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Checkpoint;

    fn position(index: u64) -> Position {
        Position { index, hash: index }
    }

    /// Returns the runs of segments, all given by the indexes at which they begin and end.
    fn fold(bases: &[u64], segments: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let mut builder = RunBuilder::new(bases.iter().copied().map(position).collect(), 3);
        for &(from, end) in segments {
            let name = SegmentName {
                from: position(from),
                end: Checkpoint {
                    position: position(end),
                    ..Checkpoint::default()
                },
                is_encrypted: false,
            };
            builder.add(Run::of(name, 1));
        }
        let spans = builder.finish().into_iter().map(|run| run.span);
        Vec::from_iter(spans.map(|span| (span.from.index, span.end.position.index)))
    }

    #[test]
    fn run_ends_at_its_limit_at_a_base_and_at_a_hole() {
        let line = [(0, 1), (1, 2), (2, 3), (3, 4), (5, 6)];
        assert_eq!(fold(&[], &line), [(0, 3), (3, 4), (5, 6)]);
        assert_eq!(fold(&[1], &line), [(0, 1), (1, 4), (5, 6)]);
    }

    #[test]
    fn run_ends_where_paths_part_or_join() {
        let dead_end = [(0, 2), (2, 3), (2, 4), (4, 5), (5, 6)];
        assert_eq!(fold(&[], &dead_end), [(0, 2), (2, 3), (2, 4), (4, 6)]);
        let two_writers = [(0, 2), (1, 3), (2, 4), (3, 4), (4, 5)];
        assert_eq!(fold(&[], &two_writers), [(0, 4), (1, 4), (4, 5)]);
    }
}
