//! Chooses the objects that lead to a moment.
//!
//! Equal positions prove equal histories. So each segment is an edge between two positions, and each base is a starting point,
//! whoever has stored them. Only reading shows whether an object is intact. If one fails, the search goes on without it.
//!
//! It chooses among whole runs, and then lists the segments of those that it has chosen.
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Archive, BaseName, Checkpoint, Error, Name, Position, Run, SegmentName, Timeline,
    TimelineCatalog,
};

/// The objects that may lead to a moment.
pub(crate) struct Search {
    /// The starting points that have not failed.
    pub(crate) bases: Vec<Start>,
    /// Errors of the objects that have failed, in that order.
    pub(crate) skipped: Vec<Error>,
    /// The runs of all timelines.
    runs: Vec<Edge>,
    /// The segments and runs that have failed.
    failed: BTreeSet<(Timeline, SegmentName)>,
    /// Timeline whose objects are tried first.
    preferred: Timeline,
}

/// A base in its timeline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) timeline: Timeline,
    pub(crate) name: BaseName,
    pub(crate) is_suspect: bool,
}

/// A run in its timeline.
#[derive(Clone, Copy)]
pub(crate) struct Edge {
    pub(crate) timeline: Timeline,
    pub(crate) run: Run,
}

/// A moment in one history.
#[derive(Debug)]
pub(crate) struct Goal {
    /// Positions of that history at or after the moment.
    pub(crate) ends: BTreeSet<Position>,
    pub(crate) moment: Moment,
}

/// The entry after which a replay stops.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Moment {
    Index(u64),
    /// The entry that has created this revision.
    Revision(i64),
}

/// A base, and the segments from there to a goal.
pub(crate) struct Route {
    pub(crate) base: Start,
    /// **Invariant:** outside this file, each has one segment.
    pub(crate) segments: Vec<Edge>,
}

impl Search {
    /// Collects the bases and segments of all `timelines`. Where there is a choice, those of `preferred` are used.
    pub(crate) fn new(timelines: &[TimelineCatalog], preferred: Timeline) -> Self {
        let mut bases = Vec::new();
        let mut runs = Vec::new();
        for catalog in timelines {
            let timeline = catalog.timeline;
            bases.extend(catalog.bases.iter().map(|&name| Start {
                timeline,
                name,
                is_suspect: catalog.is_suspect(&name),
            }));
            runs.extend(catalog.runs.iter().map(|&run| Edge { timeline, run }));
        }
        Self {
            bases,
            skipped: Vec::new(),
            runs,
            failed: BTreeSet::new(),
            preferred,
        }
    }

    /// Calls `attempt` with the best route. If an object of the route fails, it excludes that object and tries the next best route.
    /// Returns `None` if no route is left.
    pub(crate) fn run<T>(
        &mut self,
        archive: &Archive,
        goal: &Goal,
        mut attempt: impl FnMut(&Route) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let mut edges = self.runs.clone();
        while let Some(route) = self.find_route(archive, &mut edges, goal)? {
            let folded = route.segments.iter().filter(|edge| edge.run.count > 1);
            let folded = BTreeSet::from_iter(folded.map(Edge::key));
            if !folded.is_empty() {
                self.unfold(archive, &mut edges, |edge| folded.contains(&edge.key()))?;
                continue;
            }
            let error = match attempt(&route) {
                Ok(result) => return Ok(Some(result)),
                Err(error) => error,
            };
            let mut segments = route.segments.iter();
            if error.is_about(&route.base.path()) {
                self.bases.retain(|base| *base != route.base);
            } else if let Some(failed) = segments.find(|edge| error.is_about(&edge.path())) {
                self.failed.insert(failed.key());
                // A way around it may begin and end inside another timeline's run.
                self.unfold(archive, &mut edges, |edge| {
                    edge.run.overlaps(failed.run.span)
                })?;
            } else {
                return Err(error);
            }
            self.skipped.push(error);
        }
        Ok(None)
    }

    /// Returns the best route. If there is none, it looks inside runs for the positions to which nothing else leads. A timeline that
    /// has lost its first base may begin there, and a goal may lie there if the next segment is damaged.
    fn find_route(
        &mut self,
        archive: &Archive,
        edges: &mut Vec<Edge>,
        goal: &Goal,
    ) -> Result<Option<Route>, Error> {
        if let Some(route) = self.route(edges, goal) {
            return Ok(Some(route));
        }
        let mut reached = BTreeSet::from_iter(edges.iter().map(|edge| edge.run.span.end.position));
        reached.extend(self.bases.iter().map(|base| base.name.end.position));
        let starts = edges.iter().map(|edge| edge.run.span.from);
        let wanted = starts.chain(goal.ends.iter().copied());
        let unreached = wanted.filter(|position| !reached.contains(position));
        let indexes = BTreeSet::from_iter(unreached.map(|position| position.index));
        self.unfold(archive, edges, |edge| {
            let SegmentName { from, end, .. } = edge.run.span;
            let last_before_end = indexes.range(..end.position.index).next_back();
            last_before_end.is_some_and(|index| *index > from.index)
        })?;
        Ok(self.route(edges, goal))
    }

    /// Replaces the wanted runs among `edges` with their segments. A run fails if one of those has been deleted.
    fn unfold(
        &mut self,
        archive: &Archive,
        edges: &mut Vec<Edge>,
        is_wanted: impl Fn(&Edge) -> bool,
    ) -> Result<(), Error> {
        let is_folded = |edge: &Edge| edge.run.count > 1 && !self.failed.contains(&edge.key());
        let wanted = edges.extract_if(.., |edge| is_folded(edge) && is_wanted(edge));
        for edge in Vec::from_iter(wanted) {
            match edge.run.unfold(archive, edge.timeline) {
                Ok(segments) => edges.extend(segments.into_iter().map(|run| Edge { run, ..edge })),
                Err(error @ Error::MissingEntries { .. }) => {
                    self.skipped.push(error);
                    self.failed.insert(edge.key());
                    edges.push(edge);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the route along `edges` from the best base that reaches the goal.
    fn route(&self, edges: &mut [Edge], goal: &Goal) -> Option<Route> {
        edges.sort_by_key(|edge| (edge.run.span.from, edge.timeline != self.preferred));
        // Walk back from the goal. `in_history` collects the positions of its history, which even the name of a failed segment
        // proves. `onward` maps a position to the usable segment that leads from there toward the goal.
        let mut in_history = goal.ends.clone();
        let mut onward = BTreeMap::new();
        for edge in edges.iter().rev() {
            let SegmentName { from, end, .. } = edge.run.span;
            if !in_history.contains(&end.position) {
                continue;
            }
            in_history.insert(from);
            let ends_at_or_after_goal = goal.moment.compare(end).is_ge();
            let leads_to_goal = ends_at_or_after_goal || onward.contains_key(&end.position);
            if leads_to_goal && !self.failed.contains(&edge.key()) {
                onward.insert(from, edge);
            }
        }
        // A base before the goal needs segments that lead there. A base at the goal only has to be in its history.
        let reaches_goal = |base: &&Start| match goal.moment.compare(base.name.end) {
            Ordering::Less => onward.contains_key(&base.name.end.position),
            Ordering::Equal => in_history.contains(&base.name.end.position),
            Ordering::Greater => false,
        };
        let bases = self.bases.iter().rev().filter(reaches_goal);
        let base = *bases.min_by_key(|base| self.rank(base, goal.moment))?;
        let mut segments = Vec::new();
        let mut end = base.name.end;
        while goal.moment.compare(end).is_lt() {
            let edge = onward[&end.position];
            segments.push(*edge);
            end = edge.run.span.end;
        }
        Some(Route { base, segments })
    }

    /// Returns the sort key of a base. The base with the lowest key is tried first: one that is not suspect, then one
    /// of the preferred timeline, then the newest.
    fn rank(&self, base: &Start, moment: Moment) -> impl Ord + use<> {
        let end = base.name.end;
        // A base that already has the requested revision may include later entries that changed only leases or users.
        // So it sorts after the bases before that revision, and among such bases the oldest comes first.
        let is_late = matches!(moment, Moment::Revision(revision) if revision == end.revision);
        (
            base.is_suspect,
            base.timeline != self.preferred,
            is_late.then_some(end.position.index),
            Reverse(end.position.index),
        )
    }
}

impl Start {
    pub(crate) fn path(&self) -> String {
        self.timeline.path(Name::Base(self.name))
    }
}

impl Edge {
    fn key(&self) -> (Timeline, SegmentName) {
        (self.timeline, self.run.span)
    }

    pub(crate) fn path(&self) -> String {
        self.timeline.path(Name::Segment(self.run.span))
    }
}

impl Goal {
    /// Returns the moment after the entry at a position.
    pub(crate) fn at(position: Position) -> Self {
        Self {
            ends: BTreeSet::from([position]),
            moment: Moment::Index(position.index),
        }
    }
}

impl Moment {
    /// Returns whether an object ends before, at or after this moment.
    fn compare(self, end: Checkpoint) -> Ordering {
        match self {
            Self::Index(index) => end.position.index.cmp(&index),
            Self::Revision(revision) => end.revision.cmp(&revision),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Catalog, MemoryStore, TimelineId};

    fn checkpoint(index: u64) -> Checkpoint {
        Checkpoint {
            position: Position { index, hash: index },
            ..Checkpoint::default()
        }
    }

    #[test]
    fn timeline_without_a_base_continues_from_inside_a_run_of_another() {
        let [first, second] = [1, 2].map(|id| Timeline {
            cluster_id: 7,
            id: TimelineId(id),
        });
        let store = Arc::new(MemoryStore::new(0));
        let add =
            |timeline: Timeline, name| store.objects().insert(timeline.path(name), "x".into());
        let base = BaseName {
            end: checkpoint(1),
            previous: 0,
            log_end: 0,
            is_encrypted: false,
        };
        add(first, Name::Base(base));
        for (timeline, indexes) in [(first, 1..6), (second, 3..9)] {
            for index in indexes {
                let segment = SegmentName {
                    from: checkpoint(index).position,
                    end: checkpoint(index + 1),
                    is_encrypted: false,
                };
                add(timeline, Name::Segment(segment));
            }
        }
        let archive = Archive::new(store, None);
        let catalog = Catalog::load(&archive).unwrap();
        let goal = Goal::at(checkpoint(9).position);
        let mut search = Search::new(&catalog.timelines, second);
        let length = search.run(&archive, &goal, |route| Ok(route.segments.len()));
        assert_eq!(length.unwrap(), Some(8));
    }
}
