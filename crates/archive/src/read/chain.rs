//! Chains: the paths from a base along segments that fit together.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::error::if_intact;
use crate::{Archive, BaseName, Checkpoint, Error, Position, SegmentName, Timeline};

/// Objects from which every moment between the first base and the end can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// Timeline that has the objects.
    pub timeline: Timeline,
    /// Bases on the path, the oldest first. **Invariant:** not empty.
    pub bases: Vec<BaseName>,
    /// Segments from the first base on, each with its size in bytes. Each begins where the one before it ends.
    pub segments: Vec<(SegmentName, u64)>,
    /// Positions at which several segments begin. The path may change there from one writer to another.
    pub(crate) junctions: BTreeSet<Position>,
}

impl Chain {
    /// Returns a path to each position from which no segment leads on, ordered by their ends. A fork leaves two paths, and so may two
    /// writers of one history. The segments are sorted by their first index.
    pub(crate) fn find(
        timeline: Timeline,
        bases: &[BaseName],
        segments: &[(SegmentName, u64)],
    ) -> Vec<Self> {
        let bases: BTreeMap<_, _> = bases.iter().map(|b| (b.end.position, *b)).collect();
        let mut leads_to: BTreeMap<Position, &(SegmentName, u64)> = BTreeMap::new();
        // For each position that is reached, the index at which the path to it begins.
        let mut starts: BTreeMap<_, _> = bases.keys().map(|at| (*at, at.index)).collect();
        for segment @ (name, _) in segments {
            let Some(start) = starts.get(&name.from).copied() else {
                continue;
            };
            // A lower revision at the same position means that the writer has not marked its last entries yet. The marks of another
            // writer, with which the path may go on, would not date them.
            let rank = |name: &SegmentName| (name.end.revision, Reverse(starts[&name.from]));
            let rival = leads_to.get(&name.end.position);
            if rival.is_none_or(|(rival, _)| rank(rival) <= rank(name)) {
                leads_to.insert(name.end.position, segment);
                starts.insert(name.end.position, start);
            }
        }
        let pairs = segments
            .windows(2)
            .map(|pair| [pair[0].0.from, pair[1].0.from]);
        let junctions = BTreeSet::from_iter(pairs.filter(|[a, b]| a == b).map(|[at, _]| at));
        let walk_back = |mut at: Position| {
            let mut chain = Self {
                timeline,
                bases: Vec::from_iter(bases.get(&at).copied()),
                segments: Vec::new(),
                junctions: junctions.clone(),
            };
            while let Some(segment) = leads_to.get(&at) {
                at = segment.0.from;
                chain.segments.push(**segment);
                chain.bases.extend(bases.get(&at));
            }
            chain.bases.reverse();
            chain.segments.reverse();
            chain
        };
        let mut chains = Vec::new();
        let mut ends = BTreeSet::from_iter(starts.keys().copied());
        for segment @ (name, _) in segments {
            ends.remove(&name.from);
            // A path that joins one with a later start still has the moments before that start.
            if starts
                .get(&name.from)
                .is_some_and(|start| *start < starts[&name.end.position])
            {
                let mut chain = walk_back(name.from);
                chain.segments.push(*segment);
                chains.push(chain);
            }
        }
        chains.extend(ends.into_iter().map(walk_back));
        chains.sort_by_key(|chain| (chain.end().position.index, chain.end().time_ms));
        chains
    }

    /// Returns the first moment. Its time is the earliest of all bases, because a writer that was paused dates its base late.
    pub fn start(&self) -> Checkpoint {
        let first = self.bases[0].end;
        let times = self.bases.iter().map(|base| base.end.time_ms);
        Checkpoint {
            time_ms: times.fold(first.time_ms, u64::min),
            ..first
        }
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
        self.segments
            .last()
            .map_or(self.start().time_ms, |(name, _)| name.end.time_ms)
    }

    /// Returns the segments after an index.
    pub(crate) fn segments_after(&self, index: u64) -> &[(SegmentName, u64)] {
        let is_before = |(name, _): &(SegmentName, u64)| name.end.position.index <= index;
        &self.segments[self.segments.partition_point(is_before)..]
    }

    /// Returns true if the chain passes through a position. May read one segment.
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
        let entries = archive.read_segment(self.timeline, *name)?.entries;
        let before = entries.iter().filter(|e| e.entry.index <= position.index);
        Ok(before.fold(name.from, |at, e| at.after(&e.entry)) == position)
    }

    /// Returns true if this chain begins after another one has ended, as it does after a gap.
    pub(crate) fn follows(&self, earlier: &Self) -> bool {
        let (start, end) = (self.start(), earlier.end());
        self.timeline.cluster_id == earlier.timeline.cluster_id
            && start.time_ms >= end.time_ms
            && start.revision >= end.revision
            && (self.timeline, start.position.index, start.time_ms)
                > (earlier.timeline, end.position.index, end.time_ms)
    }

    /// Leaves out the chains that another one continues.
    pub(crate) fn without_continued<'a>(
        archive: &Archive,
        mut chains: Vec<&'a Self>,
    ) -> Result<Vec<&'a Self>, Error> {
        chains.sort_by_key(|chain| {
            (
                chain.end().position.index,
                chain.timeline,
                chain.end().time_ms,
            )
        });
        let mut kept = Vec::new();
        for (at, chain) in chains.iter().enumerate() {
            if !chain.is_continued(archive, &chains[at + 1..])? {
                kept.push(*chain);
            }
        }
        Ok(kept)
    }

    /// Returns true if one of the `others` passes through its end. A damaged object of another timeline shows nothing.
    pub(crate) fn is_continued(&self, archive: &Archive, others: &[&Self]) -> Result<bool, Error> {
        for other in others.iter().rev() {
            let contains = other.contains(archive, self.end().position);
            let continues = match other.timeline == self.timeline {
                true => contains? || other.has_last_base_of(archive, self)?,
                false => if_intact(contains)? == Some(true),
            };
            if continues {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if it reaches as far as another chain, and has the digest of that one's last base. That relates a base whose
    /// writer had no log, and so has given it a random position.
    fn has_last_base_of(&self, archive: &Archive, other: &Self) -> Result<bool, Error> {
        let base = other.bases[other.bases.len() - 1];
        let index = base.end.position.index;
        let is_inside = self.start().position.index <= index
            && other.end().position.index <= self.end().position.index;
        if !is_inside || other.end().anchor != 0 {
            return Ok(false);
        }
        let digest = archive.metadata(other.timeline, base)?.digest;
        Ok(digest != 0 && self.digest_at(archive, index)? == Some(digest))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TimelineId;

    fn base(index: u64, time_ms: u64) -> BaseName {
        BaseName {
            end: Checkpoint {
                position: Position { index, hash: index },
                time_ms,
                ..Checkpoint::default()
            },
            previous: 0,
            log_end: 0,
            is_encrypted: false,
        }
    }

    #[test]
    fn first_base_with_a_late_time_hides_no_moment_of_the_next() {
        let chain = Chain {
            timeline: Timeline {
                cluster_id: 1,
                id: TimelineId(1),
            },
            bases: vec![base(1, 56_000), base(2, 50_000)],
            segments: Vec::new(),
            junctions: BTreeSet::new(),
        };
        assert_eq!(chain.start().position.index, 1);
        assert_eq!(chain.start().time_ms, 50_000);
    }
}
