//! Chains: the paths from a base along segments that fit together.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::error::if_intact;
use crate::{Archive, BaseName, Checkpoint, Error, Position, Run, SegmentName, Timeline};

/// Objects from which every moment between the first base and the end can be restored.
#[derive(Clone, Debug)]
pub struct Chain {
    /// Timeline that has the objects.
    pub timeline: Timeline,
    /// The oldest base on the path.
    pub first_base: BaseName,
    /// The newest one.
    pub last_base: BaseName,
    /// Earliest time of these bases.
    start_ms: u64,
    /// Its last run, if it has any.
    last_run: Option<Run>,
    /// Position up to which it is the best path. Only its last run may follow that.
    best_until: Position,
    /// All chains of a timeline share these, so that a dead end costs no copy of what precedes it.
    paths: Arc<Paths>,
}

impl Chain {
    /// Returns one chain for each reachable position at which no further segment begins, ordered by their ends. A fork
    /// leaves two chains, and two writers of one history may do so too. `runs` must be sorted by their first index.
    ///
    /// Where two paths join and the preferred one begins at a later base, the other also becomes a chain that ends
    /// there.
    pub(crate) fn find(timeline: Timeline, bases: &[BaseName], runs: &[Run]) -> Vec<Self> {
        let (paths, reached) = Paths::find(bases, runs);
        let paths = Arc::new(paths);
        let chain_ending_at = |position: Position| Self {
            timeline,
            first_base: paths.bases[&reached[&position].first],
            last_base: paths.bases[&reached[&position].last],
            start_ms: reached[&position].start_ms,
            last_run: paths.incoming.get(&position).copied(),
            best_until: position,
            paths: Arc::clone(&paths),
        };
        let mut chains = Vec::new();
        let mut ends = BTreeSet::from_iter(reached.keys().copied());
        for run in runs {
            let SegmentName { from, end, .. } = run.span;
            ends.remove(&from);
            // This run ends on a path that begins at a later base. Only its own path has the moments before that base.
            if let Some(own) = reached.get(&from)
                && own.first.index < reached[&end.position].first.index
            {
                chains.push(Self {
                    last_run: Some(*run),
                    ..chain_ending_at(from)
                });
            }
        }
        chains.extend(ends.into_iter().map(chain_ending_at));
        chains.sort_by_key(|chain| (chain.end().position.index, chain.end().time_ms));
        chains
    }

    /// Returns the first moment. Its time is the earliest of all bases, because a writer that was paused dates its base late.
    pub fn start(&self) -> Checkpoint {
        Checkpoint {
            time_ms: self.start_ms,
            ..self.first_base.end
        }
    }

    /// Returns the last moment.
    pub fn end(&self) -> Checkpoint {
        let base = self.last_base.end;
        let after_base = |end: &Checkpoint| end.position.index > base.position.index;
        let last = self.last_run.map(|run| run.span.end);
        last.filter(after_base).unwrap_or(base)
    }

    /// Returns the runs from its end back to its first base. Each ends where the one before it begins.
    pub fn runs_backwards(&self) -> impl Iterator<Item = Run> {
        let previous = |run: &Run| self.paths.incoming.get(&run.span.from).copied();
        std::iter::successors(self.last_run, previous)
    }

    /// Returns the bases on the path, the newest first.
    pub fn bases_backwards(&self) -> impl Iterator<Item = BaseName> {
        let previous = |position: &Position| Some(self.paths.incoming.get(position)?.span.from);
        let positions = std::iter::successors(Some(self.best_until), previous);
        positions.filter_map(|position| self.paths.bases.get(&position).copied())
    }

    /// Returns true if several segments begin at a position. The path may change there from one writer to another.
    pub(crate) fn has_junction(&self, position: Position) -> bool {
        self.paths.junctions.contains(&position)
    }

    /// Returns the time of its last mark. A later base proves nothing about the time between, because its clock may have jumped.
    pub(crate) fn last_mark_ms(&self) -> u64 {
        self.last_run
            .map_or(self.start_ms, |run| run.span.end.time_ms)
    }

    /// Returns the first segment that ends at or after an index. May list one run.
    fn segment_with(&self, archive: &Archive, index: u64) -> Result<Option<SegmentName>, Error> {
        let reaches = |run: &Run| run.span.end.position.index >= index;
        let Some(run) = self.runs_backwards().take_while(reaches).last() else {
            return Ok(None);
        };
        if run.last().from.index < index {
            return Ok(Some(run.last()));
        }
        let mut segments = run.unfold(archive, self.timeline)?.into_iter();
        Ok(segments.find(reaches).map(|segment| segment.span))
    }

    /// Returns true if the chain passes through a position. May read one segment.
    pub(crate) fn contains(&self, archive: &Archive, position: Position) -> Result<bool, Error> {
        if position.index <= self.start().position.index {
            return Ok(position == self.start().position);
        }
        let Some(name) = self.segment_with(archive, position.index)? else {
            return Ok(false);
        };
        if name.end.position.index == position.index {
            return Ok(name.end.position == position);
        }
        // The position lies inside the segment, so its hash is computed from the entries up to it.
        let entries = archive.read_segment(self.timeline, name)?.entries;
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
        let base = other.last_base;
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
        if let Some(base) = self
            .bases_backwards()
            .find(|b| b.end.position.index == index)
        {
            return Ok(Some(archive.metadata(self.timeline, base)?.digest));
        }
        let Some(name) = self.segment_with(archive, index)? else {
            return Ok(None);
        };
        let entries = archive.read_segment(self.timeline, name)?.entries;
        let committed = entries
            .iter()
            .find(|committed| committed.entry.index == index);
        Ok(committed.and_then(|committed| committed.digest))
    }
}

/// The best path from a base to each position that runs reach.
#[derive(Debug)]
struct Paths {
    bases: BTreeMap<Position, BaseName>,
    /// For each position, the last run of its path.
    incoming: BTreeMap<Position, Run>,
    /// Positions at which several segments begin.
    junctions: BTreeSet<Position>,
}

/// The bases on the path to a position.
#[derive(Clone, Copy)]
struct PassedBases {
    first: Position,
    last: Position,
    /// Earliest time of them all.
    start_ms: u64,
}

impl Paths {
    /// Follows the runs, which are sorted by their first index, from the bases. Also returns the bases before each position.
    ///
    /// If several runs end at one position, it takes the one with the highest revision, and then the one whose path begins first.
    fn find(bases: &[BaseName], runs: &[Run]) -> (Self, BTreeMap<Position, PassedBases>) {
        let bases = BTreeMap::from_iter(bases.iter().map(|base| (base.end.position, *base)));
        let at_base = |(&position, base): (&Position, &BaseName)| {
            let passed = PassedBases {
                first: position,
                last: position,
                start_ms: base.end.time_ms,
            };
            (position, passed)
        };
        let mut reached = BTreeMap::from_iter(bases.iter().map(at_base));
        let mut incoming = BTreeMap::new();
        for run in runs {
            let Some(mut passed) = reached.get(&run.span.from).copied() else {
                continue;
            };
            let end = run.span.end.position;
            // A lower revision at the same position means that the writer had not yet recorded time marks for its last
            // entries. If the path continued with another writer's segments, those entries would remain without a time.
            let rank = |run: &Run| {
                (
                    run.span.end.revision,
                    Reverse(reached[&run.span.from].first.index),
                )
            };
            if incoming
                .get(&end)
                .is_some_and(|rival| rank(rival) > rank(run))
            {
                continue;
            }
            if let Some(base) = bases.get(&end) {
                passed.last = end;
                passed.start_ms = passed.start_ms.min(base.end.time_ms);
            }
            incoming.insert(end, *run);
            reached.insert(end, passed);
        }
        let siblings = runs
            .windows(2)
            .filter(|pair| pair[0].span.from == pair[1].span.from);
        let junctions = siblings.map(|pair| pair[0].span.from).collect();
        let paths = Self {
            bases,
            incoming,
            junctions,
        };
        (paths, reached)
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
        let timeline = Timeline {
            cluster_id: 1,
            id: TimelineId(1),
        };
        let bases = [base(1, 56_000), base(2, 50_000)];
        let between = SegmentName {
            from: bases[0].end.position,
            end: bases[1].end,
            is_encrypted: false,
        };
        let chain = &Chain::find(timeline, &bases, &[Run::of(between, 1)])[0];
        assert_eq!(chain.start().position.index, 1);
        assert_eq!(chain.start().time_ms, 50_000);
    }
}
