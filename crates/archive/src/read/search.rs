//! Chooses the objects that lead to a moment.
//!
//! Equal positions prove equal histories. So each segment is an edge between two positions, and each base is a starting point,
//! whoever has stored them. Only reading shows whether an object is intact. If one fails, the search goes on without it.
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use crate::{BaseName, Checkpoint, Error, Name, Position, SegmentName, Timeline, TimelineCatalog};

/// The objects that may lead to a moment.
pub(crate) struct Search {
    /// The starting points that have not failed.
    pub(crate) bases: Vec<Start>,
    /// Errors of the objects that have failed, in that order.
    pub(crate) skipped: Vec<Error>,
    /// **Invariant:** ordered by the position at which they begin.
    segments: Vec<Edge>,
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

/// A segment in its timeline.
#[derive(Clone, Copy)]
pub(crate) struct Edge {
    pub(crate) timeline: Timeline,
    pub(crate) name: SegmentName,
    pub(crate) size_bytes: u64,
    has_failed: bool,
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
    pub(crate) segments: Vec<Edge>,
}

impl Search {
    /// Collects the bases and segments of all `timelines`. Where there is a choice, those of `preferred` are used.
    pub(crate) fn new(timelines: &[TimelineCatalog], preferred: Timeline) -> Self {
        let mut bases = Vec::new();
        let mut segments = Vec::new();
        for catalog in timelines {
            let timeline = catalog.timeline;
            bases.extend(catalog.bases.iter().map(|&name| Start {
                timeline,
                name,
                is_suspect: catalog.is_suspect(&name),
            }));
            let listed = catalog.segments.iter();
            segments.extend(listed.map(|&(name, bytes)| Edge::new(timeline, name, bytes)));
        }
        segments.sort_by_key(|edge| (edge.name.from, edge.timeline != preferred));
        Self {
            bases,
            skipped: Vec::new(),
            segments,
            preferred,
        }
    }

    /// Calls `attempt` with the best route. If an object of the route fails, it excludes that object and tries the next best route.
    /// Returns `None` if no route is left.
    pub(crate) fn run<T>(
        &mut self,
        goal: &Goal,
        mut attempt: impl FnMut(&Route) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        while let Some(route) = self.route(goal) {
            let error = match attempt(&route) {
                Ok(result) => return Ok(Some(result)),
                Err(error) => error,
            };
            if error.is_about(&route.base.path()) {
                self.bases.retain(|base| *base != route.base);
            } else if let Some(edge) = self.segments.iter_mut().find(|e| error.is_about(&e.path()))
            {
                edge.has_failed = true;
            } else {
                return Err(error);
            }
            self.skipped.push(error);
        }
        Ok(None)
    }

    /// Returns the route from the best base that reaches the goal.
    fn route(&self, goal: &Goal) -> Option<Route> {
        // Walk back from the goal. `in_history` collects the positions of its history, which even the name of a failed segment
        // proves. `onward` maps a position to the usable segment that leads from there toward the goal.
        let mut in_history = goal.ends.clone();
        let mut onward = BTreeMap::new();
        for edge in self.segments.iter().rev() {
            let SegmentName { from, end, .. } = edge.name;
            if !in_history.contains(&end.position) {
                continue;
            }
            in_history.insert(from);
            let ends_at_or_after_goal = goal.moment.compare(end).is_ge();
            let leads_to_goal = ends_at_or_after_goal || onward.contains_key(&end.position);
            if leads_to_goal && !edge.has_failed {
                onward.insert(from, *edge);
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
            segments.push(edge);
            end = edge.name.end;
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
    pub(crate) fn new(timeline: Timeline, name: SegmentName, size_bytes: u64) -> Self {
        Self {
            timeline,
            name,
            size_bytes,
            has_failed: false,
        }
    }

    pub(crate) fn path(&self) -> String {
        self.timeline.path(Name::Segment(self.name))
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
