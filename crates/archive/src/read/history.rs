//! Histories: the paths from a base along segments that fit together.
use std::collections::{BTreeMap, BTreeSet};

use crate::{Archive, BaseName, Checkpoint, Error, Position, SegmentName, Timeline};

/// Objects from which every moment between the first base and the end can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// Timeline that has the objects.
    pub timeline: Timeline,
    /// Bases on the path, the oldest first. **Invariant:** not empty.
    pub bases: Vec<BaseName>,
    /// Those of them that are [suspect](crate::Fault::Suspect).
    pub suspects: Vec<BaseName>,
    /// Segments from the first base on, each with its size in bytes. Each begins where the one before it ends.
    pub segments: Vec<(SegmentName, u64)>,
    /// Position at which a further segment from its end joins a better path.
    joins: Option<Position>,
}

impl History {
    /// Returns all paths that cannot be extended, ordered by their ends. Two writers of one history leave two paths, and so does
    /// a fork. The segments are sorted by their first index. Of several bases at one position, the last one is taken.
    pub(crate) fn find(
        timeline: Timeline,
        bases: &[BaseName],
        segments: &[(SegmentName, u64)],
    ) -> Vec<Self> {
        let bases: BTreeMap<_, _> = bases.iter().map(|b| (b.end.position, *b)).collect();
        let mut leads_to: BTreeMap<Position, &(SegmentName, u64)> = BTreeMap::new();
        // For each position that is reached, the index of the newest base on the path to it.
        let mut base_indexes: BTreeMap<_, _> = bases.keys().map(|at| (*at, at.index)).collect();
        for segment @ (name, _) in segments {
            let Some(base_index) = base_indexes.get(&name.from).copied() else {
                continue;
            };
            // A lower revision at the same position means that the writer has not marked its last entries yet. The marks of another
            // writer, with which the path may go on, would not date them. Of two equal paths, the one with the newer base counts,
            // because a writer checks only its newest base.
            let is_better = |(rival, _): &&(SegmentName, u64)| {
                (rival.end.revision, base_indexes[&rival.from]) < (name.end.revision, base_index)
            };
            if leads_to.get(&name.end.position).is_none_or(is_better) {
                leads_to.insert(name.end.position, segment);
                let at_end = bases.get(&name.end.position);
                let newest = at_end.map_or(base_index, |base| base.end.position.index);
                base_indexes.insert(name.end.position, newest);
            }
        }
        let mut ends: BTreeSet<Position> = bases.keys().chain(leads_to.keys()).copied().collect();
        for (name, _) in leads_to.values() {
            ends.remove(&name.from);
        }
        let onward = BTreeMap::from_iter(segments.iter().map(|(s, _)| (s.from, s.end.position)));
        let walk_back = |mut at: Position| {
            let mut history = Self {
                timeline,
                bases: Vec::from_iter(bases.get(&at).copied()),
                suspects: Vec::new(),
                segments: Vec::new(),
                joins: onward.get(&at).copied(),
            };
            while let Some(segment) = leads_to.get(&at) {
                at = segment.0.from;
                history.segments.push(**segment);
                history.bases.extend(bases.get(&at));
            }
            history.bases.reverse();
            history.segments.reverse();
            history
        };
        let mut histories: Vec<_> = ends.into_iter().map(walk_back).collect();
        histories.sort_by_key(|history| (history.end().position.index, history.end().time_ms));
        histories
    }

    /// Returns the first moment.
    pub fn start(&self) -> Checkpoint {
        self.bases[0].end
    }

    /// Returns the last moment.
    pub fn end(&self) -> Checkpoint {
        let base = self.bases[self.bases.len() - 1].end;
        let after_base = |end: &Checkpoint| end.position.index > base.position.index;
        let last = self.segments.last().map(|(name, _)| name.end);
        last.filter(after_base).unwrap_or(base)
    }

    /// Returns the time of its last mark. A later base proves nothing about the time between, because its clock may have jumped.
    pub(crate) fn last_mark_ms(&self) -> u64 {
        (self.segments.last()).map_or(self.start().time_ms, |(name, _)| name.end.time_ms)
    }

    /// Returns true if one of its objects ends at a position.
    pub(crate) fn has_object_at(&self, position: Position) -> bool {
        let ends = self.segments.iter().map(|(name, _)| name.end);
        let mut ends = ends.chain(self.bases.iter().map(|base| base.end));
        ends.any(|end| end.position == position)
    }

    /// Returns the segments after an index.
    pub(crate) fn segments_after(&self, index: u64) -> &[(SegmentName, u64)] {
        let is_before = |(name, _): &(SegmentName, u64)| name.end.position.index <= index;
        &self.segments[self.segments.partition_point(is_before)..]
    }

    /// Returns true if the history passes through a position. May read one segment. A damaged one shows nothing.
    pub(crate) fn contains(&self, archive: &Archive, position: Position) -> Result<bool, Error> {
        if position.index <= self.start().position.index {
            return Ok(position == self.start().position);
        }
        let Some((name, _)) = self.segments_after(position.index - 1).first() else {
            return Ok(false);
        };
        if name.end.position.index == position.index {
            return Ok(name.end.position == position);
        }
        let entries = match archive.read_segment(self.timeline, *name) {
            Err(error) if error.is_of_object() => return Ok(false),
            read => read?.entries,
        };
        let before = entries.iter().filter(|e| e.entry.index <= position.index);
        Ok(before.fold(name.from, |at, e| at.after(&e.entry)) == position)
    }

    /// Returns true if this history begins after another one has ended, as it does after a gap.
    pub(crate) fn follows(&self, earlier: &Self) -> bool {
        let (start, end) = (self.start(), earlier.end());
        self.timeline.cluster_id == earlier.timeline.cluster_id
            && start.time_ms >= end.time_ms
            && start.revision >= end.revision
            && (self.timeline, start.position.index, start.time_ms)
                > (earlier.timeline, end.position.index, end.time_ms)
    }

    /// Leaves out the histories that another one continues.
    pub(crate) fn without_continued<'a>(
        archive: &Archive,
        mut histories: Vec<&'a Self>,
    ) -> Result<Vec<&'a Self>, Error> {
        histories.sort_by_key(|history| {
            (
                history.end().position.index,
                history.timeline,
                history.end().time_ms,
            )
        });
        let mut kept = Vec::new();
        for (at, history) in histories.iter().enumerate() {
            if !history.is_continued(archive, &histories[at + 1..])? {
                kept.push(*history);
            }
        }
        Ok(kept)
    }

    /// Returns true if one of the `others` passes through its end, or is joined by it.
    pub(crate) fn is_continued(&self, archive: &Archive, others: &[&Self]) -> Result<bool, Error> {
        for other in others.iter().rev() {
            if self.joins.is_some_and(|at| other.has_object_at(at))
                || other.contains(archive, self.end().position)?
                || self.end().anchor == 0 && other.has_last_base_of(archive, self)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if it reaches as far as another history, and has the digest of that one's last base. That relates a base whose
    /// writer had no log, and so has given it a random position.
    fn has_last_base_of(&self, archive: &Archive, other: &Self) -> Result<bool, Error> {
        let base = other.bases[other.bases.len() - 1];
        let index = base.end.position.index;
        let is_inside = self.start().position.index <= index
            && other.end().position.index <= self.end().position.index;
        if !is_inside || self.timeline != other.timeline {
            return Ok(false);
        }
        let has_digest = || {
            let digest = archive.metadata(other.timeline, base)?.digest;
            Ok(digest != 0 && self.digest_at(archive, index)? == Some(digest))
        };
        has_digest().or_else(|error: Error| error.is_of_object().then_some(false).ok_or(error))
    }

    /// Reads the running digest after one of its entries.
    pub(crate) fn digest_at(&self, archive: &Archive, index: u64) -> Result<Option<u64>, Error> {
        if let Some(base) = self.bases.iter().find(|b| b.end.position.index == index) {
            return Ok(Some(archive.metadata(self.timeline, *base)?.digest));
        }
        let Some((name, _)) = self.segments_after(index.saturating_sub(1)).first() else {
            return Ok(None);
        };
        let entries = archive.read_segment(self.timeline, *name)?.entries;
        let found = entries.iter().find(|found| found.entry.index == index);
        Ok(found.and_then(|found| found.digest))
    }
}
