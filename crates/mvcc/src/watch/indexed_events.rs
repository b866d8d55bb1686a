//! Events sorted by key, so that those of a range are found without visiting them.

use std::ops::Range;
use std::sync::Arc;

use super::deferred::revision_after;
use super::encode::BatchBuilder;
use super::packed_range::PackedRange;
use super::watcher_group::WatchFilter;
use crate::{EventKind, EventRecord, Revision, RevisionEvents};

/// The events of some revisions. Each has a *position* in the order of revisions, and a *rank* in the order of keys.
#[derive(Debug)]
pub(super) struct IndexedEvents {
    revisions: Vec<Arc<RevisionEvents>>,
    /// Position of the first event of each revision.
    starts: Vec<u32>,
    /// Positions by rank: the puts sorted by key, then the deletions sorted by key.
    positions: Vec<u32>,
    put_count: usize,
    /// For each rank and for the end, the most bytes that the events of lower ranks take in a response.
    bytes_before: Vec<usize>,
    /// True if positions ascend with the ranks among the puts, and among the deletions.
    is_in_order: bool,
}

/// The ranks of some puts and of some deletions, each from start to end. Equal sets of events have equal selections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection([(usize, usize); 2]);

impl Selection {
    /// Returns the number of events.
    pub(super) fn len(self) -> usize {
        self.parts().map(|ranks| ranks.len()).sum()
    }

    fn parts(self) -> impl Iterator<Item = Range<usize>> {
        let parts = self.0.into_iter().map(|(start, end)| start..end);
        parts.filter(|ranks| !ranks.is_empty())
    }
}

impl IndexedEvents {
    /// Sorts the puts and the deletions by key, and sums up their sizes. Events that are already in key order, like
    /// those of a range deletion, need only one pass.
    pub(super) fn new(revisions: Vec<Arc<RevisionEvents>>) -> IndexedEvents {
        let mut starts = Vec::with_capacity(revisions.len());
        let mut count = 0;
        for revision in &revisions {
            starts.push(count);
            count += u32::try_from(revision.events.len()).expect("fewer than 2^32 events");
        }
        let mut positions = Vec::with_capacity(count as usize);
        let mut bytes_before = Vec::with_capacity(count as usize + 1);
        let mut bytes = 0;
        let mut put_count = 0;
        let mut is_in_order = true;
        for kind in [EventKind::Put, EventKind::Delete] {
            // The last round is that of the deletions, so this ends as the number of puts.
            put_count = positions.len();
            let events = (0..).zip(revisions.iter().flat_map(|revision| &revision.events));
            let events = events.filter(|(_, event)| event.kind == kind);
            let mut push = |(at, event): (u32, &EventRecord)| {
                positions.push(at);
                bytes_before.push(bytes);
                bytes += BatchBuilder::event_bytes_max(event);
            };
            if events.clone().is_sorted_by_key(|(_, event)| &event.key) {
                events.for_each(push);
            } else {
                is_in_order = false;
                let mut events: Vec<_> = events.collect();
                events.sort_by_key(|&(_, event)| &event.key);
                events.into_iter().for_each(&mut push);
            }
        }
        bytes_before.push(bytes);
        IndexedEvents {
            revisions,
            starts,
            positions,
            put_count,
            bytes_before,
            is_in_order,
        }
    }

    /// Returns the number of events.
    pub(super) fn len(&self) -> usize {
        self.positions.len()
    }

    /// Returns the event at a position.
    pub(super) fn event(&self, at: u32) -> &EventRecord {
        let revision = self.starts.partition_point(|&start| start <= at) - 1;
        &self.revisions[revision].events[(at - self.starts[revision]) as usize]
    }

    /// Returns the key of a rank, and that of the rank before it if its event is of the same kind.
    pub(super) fn key_and_previous(&self, rank: usize) -> (&[u8], Option<&[u8]>) {
        let key = |rank: usize| &self.event(self.positions[rank]).key[..];
        let has_previous = rank != 0 && rank != self.put_count;
        (key(rank), has_previous.then(|| key(rank - 1)))
    }

    /// Selects the events in a range that pass a filter.
    pub(super) fn select(&self, range: &PackedRange, filter: WatchFilter) -> Selection {
        let (range_start, _) = range.bounds();
        let key_at = |&at: &u32| &self.event(at).key[..];
        // `ranks` are those of all events of the kind.
        let select_kind = |kind, ranks: Range<usize>| {
            if !filter.wants(kind) {
                return (0, 0);
            }
            let of_kind = &self.positions[ranks.clone()];
            let before_count = of_kind.partition_point(|at| key_at(at) < range_start);
            let count = of_kind[before_count..].partition_point(|at| range.contains(key_at(at)));
            if count == 0 {
                // All empty selections must be equal.
                return (0, 0);
            }
            let start = ranks.start + before_count;
            (start, start + count)
        };
        Selection([
            select_kind(EventKind::Put, 0..self.put_count),
            select_kind(EventKind::Delete, self.put_count..self.len()),
        ])
    }

    /// Returns the positions of the selected events, ascending.
    pub(super) fn positions(&self, selection: Selection) -> Vec<u32> {
        let mut positions = Vec::with_capacity(selection.len());
        for ranks in selection.parts() {
            positions.extend_from_slice(&self.positions[ranks]);
        }
        positions.sort_unstable();
        positions
    }

    /// Returns the most bytes that the selected events take in a response, without previous key-values.
    pub(super) fn bytes_max(&self, selection: Selection) -> usize {
        let bytes =
            |ranks: Range<usize>| self.bytes_before[ranks.end] - self.bytes_before[ranks.start];
        selection.parts().map(bytes).sum()
    }

    /// Returns the revisions from the first to the last selected event, or `None` if there is none. Adds the number of
    /// positions that it compares to `work`.
    pub(super) fn span(&self, selection: Selection, work: &mut usize) -> Option<Range<Revision>> {
        if selection.len() == 0 {
            return None;
        }
        let mut first = u32::MAX;
        let mut last = 0;
        for ranks in selection.parts() {
            let positions = &self.positions[ranks];
            if self.is_in_order {
                first = first.min(positions[0]);
                last = last.max(positions[positions.len() - 1]);
                continue;
            }
            *work += positions.len() / POSITIONS_PER_WORK;
            for &at in positions {
                first = first.min(at);
                last = last.max(at);
            }
        }
        Some(self.event(first).revision..revision_after(self.event(last)))
    }
}

/// Number of positions that are compared in the time that one event takes to be matched or encoded.
const POSITIONS_PER_WORK: usize = 32;
