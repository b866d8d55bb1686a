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
    /// Returns one chain for each reachable position at which no further segment begins, ordered by their ends. A fork
    /// leaves two chains, and two writers of one history may do so too. `segments` must be sorted by their first index.
    ///
    /// Where two paths join and the preferred one begins at a later base, the other also becomes a chain that ends
    /// there.
    pub(crate) fn find(
        timeline: Timeline,
        bases: &[BaseName],
        segments: &[(SegmentName, u64)],
    ) -> Vec<Self> {
        let bases: BTreeMap<_, _> = bases
            .iter()
            .map(|base| (base.end.position, *base))
            .collect();
        let Paths { incoming, starts } = Paths::find(&bases, segments);
        let junctions = junctions(segments);
        // Builds a chain by following the best path backwards from `position`, collecting the bases on the way.
        let chain_ending_at = |mut position: Position| {
            let mut chain = Self {
                timeline,
                bases: Vec::from_iter(bases.get(&position).copied()),
                segments: Vec::new(),
                junctions: junctions.clone(),
            };
            while let Some(&(name, size_bytes)) = incoming.get(&position) {
                position = name.from;
                chain.segments.push((name, size_bytes));
                chain.bases.extend(bases.get(&position));
            }
            chain.bases.reverse();
            chain.segments.reverse();
            chain
        };
        let mut chains = Vec::new();
        let mut ends = BTreeSet::from_iter(starts.keys().copied());
        for &(name, size_bytes) in segments {
            ends.remove(&name.from);
            // This segment ends on a path that begins at a later base. Only its own path has the moments before that
            // base.
            if let Some(&start) = starts.get(&name.from)
                && start < starts[&name.end.position]
            {
                let mut chain = chain_ending_at(name.from);
                chain.segments.push((name, size_bytes));
                chains.push(chain);
            }
        }
        chains.extend(ends.into_iter().map(chain_ending_at));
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
        // The position lies inside the segment, so its hash is computed from the entries up to it.
        let entries = archive.read_segment(self.timeline, *name)?.entries;
        let mut computed = name.from;
        for committed in &entries {
            if committed.entry.index <= position.index {
                computed = computed.after(&committed.entry);
            }
        }
        Ok(computed == position)
    }

    /// Returns true if this chain is of the same cluster id as `earlier`, and begins after `earlier` has ended, as it
    /// does after a gap. Time and revision must not decrease, and the start must sort after that end.
    pub(crate) fn follows(&self, earlier: &Self) -> bool {
        let start = self.start();
        let earlier_end = earlier.end();
        let start_key = (self.timeline, start.position.index, start.time_ms);
        let earlier_end_key = (
            earlier.timeline,
            earlier_end.position.index,
            earlier_end.time_ms,
        );
        self.timeline.cluster_id == earlier.timeline.cluster_id
            && start.time_ms >= earlier_end.time_ms
            && start.revision >= earlier_end.revision
            && start_key > earlier_end_key
    }

    /// Returns `chains` without those whose end lies on another one, ordered by their last index.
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

    /// Returns true if one of the `others` passes through the end of this chain. Within one timeline, a chain whose
    /// position is random is matched by the digest of its last base instead.
    pub(crate) fn is_continued(&self, archive: &Archive, others: &[&Self]) -> Result<bool, Error> {
        for other in others.iter().rev() {
            let contains_end = other.contains(archive, self.end().position);
            let continues = if other.timeline == self.timeline {
                contains_end? || other.has_last_base_of(archive, self)?
            } else {
                // A damaged object of another timeline proves nothing, and is not an error.
                if_intact(contains_end)?.unwrap_or(false)
            };
            if continues {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if this chain reaches as far as `other`, and has the same digest at the last base of `other`.
    ///
    /// A writer that lacks the anchor entry gives its base a random position (`anchor == 0`), which matches no segment
    /// of another writer, so digests are compared instead. Returns false if the end of `other` has an anchor.
    fn has_last_base_of(&self, archive: &Archive, other: &Self) -> Result<bool, Error> {
        let base = other.bases[other.bases.len() - 1];
        let index = base.end.position.index;
        let is_inside = self.start().position.index <= index
            && other.end().position.index <= self.end().position.index;
        let has_random_position = other.end().anchor == 0;
        if !is_inside || !has_random_position {
            return Ok(false);
        }
        let digest = archive.metadata(other.timeline, base)?.digest;
        Ok(digest != 0 && self.digest_at(archive, index)? == Some(digest))
    }

    /// Reads the running digest after the entry at `index`, from a base or a segment. An unknown digest is 0 from a
    /// base and `None` from a segment. Also returns `None` if the chain does not have the entry.
    pub(crate) fn digest_at(&self, archive: &Archive, index: u64) -> Result<Option<u64>, Error> {
        if let Some(base) = self.bases.iter().find(|b| b.end.position.index == index) {
            return Ok(Some(archive.metadata(self.timeline, *base)?.digest));
        }
        let Some((name, _)) = self.segments_after(index.saturating_sub(1)).first() else {
            return Ok(None);
        };
        let entries = archive.read_segment(self.timeline, *name)?.entries;
        let committed = entries
            .iter()
            .find(|committed| committed.entry.index == index);
        Ok(committed.and_then(|committed| committed.digest))
    }
}

/// The best path from a base to each position that segments reach.
struct Paths {
    /// For each position, the last segment of its path, with the size in bytes.
    incoming: BTreeMap<Position, (SegmentName, u64)>,
    /// For each position, the index of the base at which its path begins.
    starts: BTreeMap<Position, u64>,
}

impl Paths {
    /// Follows the segments, which are sorted by their first index, from the bases.
    ///
    /// If several segments end at one position, it takes the one with the highest revision, and then the one whose path begins first.
    fn find(bases: &BTreeMap<Position, BaseName>, segments: &[(SegmentName, u64)]) -> Self {
        let mut incoming = BTreeMap::new();
        let mut starts: BTreeMap<_, _> = bases.keys().map(|base| (*base, base.index)).collect();
        for &(name, size_bytes) in segments {
            let Some(&start) = starts.get(&name.from) else {
                continue;
            };
            // A lower revision at the same position means that the writer had not yet recorded time marks for its last
            // entries. If the path continued with another writer's segments, those entries would remain without a time.
            let rank = |name: &SegmentName| (name.end.revision, Reverse(starts[&name.from]));
            if let Some((rival, _)) = incoming.get(&name.end.position)
                && rank(rival) > rank(&name)
            {
                continue;
            }
            incoming.insert(name.end.position, (name, size_bytes));
            starts.insert(name.end.position, start);
        }
        Self { incoming, starts }
    }
}

/// Returns the positions at which several of the sorted segments begin.
fn junctions(segments: &[(SegmentName, u64)]) -> BTreeSet<Position> {
    let mut junctions = BTreeSet::new();
    for pair in segments.windows(2) {
        if let [(first, _), (second, _)] = pair
            && first.from == second.from
        {
            junctions.insert(first.from);
        }
    }
    junctions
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
