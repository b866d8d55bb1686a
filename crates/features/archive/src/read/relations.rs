//! The relations between timelines, by their notes. Where these prove nothing, several timelines are the newest.
//!
//! | a timeline | is |
//! |---|---|
//! | still has the revision at which its cluster began, and was founded empty, or an older one of its family has run after it began | a trial |
//! | has ended, and another one has all its writes | replaced |
//! | has ended before another one of its family began, in which a client has put a key; and it was stopped, or has not shown itself for [`SILENCE_MS`] | replaced |
//! | was stopped, and a client has put a key in an older one of its family after that | replaced |
//! | was followed by one without notes, in cluster id, time and revision | replaced |
use std::fmt;

use crate::{Chain, Descent, Note, TimelineCatalog, TimelineId};

/// Time within which a running cluster notes a later timeline for certain, in milliseconds.
const SILENCE_MS: u64 = 15 * 60_000;

/// Place of a timeline among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Nothing shows that another one has taken its place.
    Newest,
    /// No client has written to it, and the data lives on elsewhere.
    Trial,
    /// This other one has taken its place.
    Replaced(TimelineId),
}

impl fmt::Display for Standing {
    /// Writes nothing for the newest.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => Ok(()),
            Self::Trial => f.write_str("a trial without writes"),
            Self::Replaced(id) => write!(f, "replaced by {id}"),
        }
    }
}

/// Timelines that have something to restore.
pub struct TimelineRelations<'a> {
    lines: Vec<Line<'a>>,
}

/// A timeline that has at least one chain, with the first and the last of them.
#[derive(Clone, Copy)]
struct Line<'a> {
    catalog: &'a TimelineCatalog,
    id: TimelineId,
    descent: Option<Descent>,
    first: &'a Chain,
    last: &'a Chain,
    is_trial: bool,
}

impl TimelineCatalog {
    /// Returns its descent, unless an earlier release has begun it.
    pub fn descent(&self) -> Option<Descent> {
        self.notes.iter().find_map(|note| match note {
            Note::Descent(descent) => Some(*descent),
            _ => None,
        })
    }

    pub(crate) fn family(&self) -> TimelineId {
        self.descent()
            .map_or(self.timeline.id, |descent| descent.family)
    }

    /// Returns true if its cluster has run while a later timeline existed.
    pub(crate) fn has_seen(&self, later: TimelineId) -> bool {
        let sees = |note: &Note| matches!(note, Note::Seen(seen) if *seen >= later);
        self.timeline.id < later && self.notes.iter().any(sees)
    }

    /// Returns the index up to which another timeline is known to have the same history.
    pub(crate) fn covers(&self, other: TimelineId) -> Option<u64> {
        self.notes.iter().rev().find_map(|note| match note {
            Note::Covers(id, index) if *id == other => Some(*index),
            _ => None,
        })
    }

    /// Returns the latest time after which a client is known to have put a key.
    pub(crate) fn written_ms(&self) -> Option<u64> {
        self.notes.iter().rev().find_map(|note| match note {
            Note::Written(time_ms) => Some(*time_ms),
            _ => None,
        })
    }

    /// Returns true if its last writer was stopped at its end.
    pub fn is_stopped(&self) -> bool {
        let end = self.end_index();
        self.notes
            .iter()
            .any(|note| matches!(note, Note::Stopped(index) if *index >= end))
    }
}

impl<'a> TimelineRelations<'a> {
    /// Collects the timelines that have a chain, and decides which are trials, by the table in the header of this
    /// module.
    pub fn of(timelines: impl IntoIterator<Item = &'a TimelineCatalog>) -> Self {
        let line = |catalog: &'a TimelineCatalog| {
            Some(Line {
                catalog,
                id: catalog.timeline.id,
                descent: catalog.descent(),
                first: catalog.chains.first()?,
                last: catalog.chains.last()?,
                is_trial: false,
            })
        };
        let all = Vec::from_iter(timelines.into_iter().filter_map(line));
        let mut lines = all.clone();
        for line in &mut lines {
            let began_empty = line
                .descent
                .is_some_and(|descent| descent.origin_revision == 1);
            let is_outlived = all.iter().any(|older| older.has_outlived(line));
            line.is_trial = !line.has_changed() && (began_empty || is_outlived);
        }
        // One timeline must remain to restore from.
        if lines.iter().all(|line| line.is_trial)
            && let Some(newest) = lines.iter_mut().max_by_key(|line| line.id)
        {
            newest.is_trial = false;
        }
        Self { lines }
    }

    /// Returns whether a timeline is a trial, replaced, or the newest. One without any chain counts as a trial.
    pub fn standing(&self, id: TimelineId) -> Standing {
        let Some(line) = self.line(id).filter(|line| !line.is_trial) else {
            return Standing::Trial;
        };
        let mut others = self.lines.iter().filter(|other| !other.is_trial);
        let successor = others.find(|other| other.id != id && other.replaces(line));
        successor.map_or(Standing::Newest, |other| Standing::Replaced(other.id))
    }

    /// Returns true if a timeline has taken over all writes of an earlier one, through any number of others.
    pub(crate) fn continues(&self, later: TimelineId, earlier: TimelineId) -> bool {
        // If the cluster of `other` was still running after `line` began, it may have accepted further writes.
        let takes_over = |line: &Line<'_>, other: &Line<'_>| {
            line.has_all_of(other) && !other.catalog.has_seen(line.id)
        };
        let Some(earlier) = self.line(earlier).filter(|line| line.id != later) else {
            return false;
        };
        let Some(mut line) = self.line(later) else {
            return false;
        };
        // Walk up the ancestors, as long as each has taken over all writes of its parent.
        while !takes_over(line, earlier) {
            match self.parent_of(line) {
                Some(parent) if parent.id < line.id && takes_over(line, parent) => line = parent,
                _ => return false,
            }
        }
        true
    }

    fn parent_of(&self, line: &Line<'_>) -> Option<&Line<'a>> {
        let (parent_id, _) = line.descent?.parent?;
        self.line(parent_id)
    }

    fn line(&self, id: TimelineId) -> Option<&Line<'a>> {
        self.lines.iter().find(|line| line.id == id)
    }
}

impl Line<'_> {
    fn has_changed(&self) -> bool {
        self.descent
            .is_none_or(|descent| self.last.end().revision > descent.origin_revision)
    }

    /// Returns true if this timeline has all writes of `other`. If each has all writes of the other, it is true only
    /// for the younger one, so that they do not replace each other.
    fn has_all_of(&self, other: &Self) -> bool {
        let is_younger = self.id > other.id;
        if self.covers_to_end(other) {
            return is_younger || !other.covers_to_end(self);
        }
        if other.covers_to_end(self) {
            return false;
        }
        // Without `Note::Covers`, this timeline must descend from `other` at its last revision.
        let Some((parent_id, revision)) = self.descent.and_then(|descent| descent.parent) else {
            return false;
        };
        is_younger && parent_id == other.id && other.last.end().revision <= revision
    }

    /// Returns true if a note shows that this timeline has the history of `other` up to its end, and this one reaches as far.
    fn covers_to_end(&self, other: &Self) -> bool {
        let other_end_index = other.last.end().position.index;
        let is_noted = self
            .catalog
            .covers(other.id)
            .is_some_and(|index| index >= other_end_index);
        is_noted && other_end_index <= self.last.end().position.index
    }

    fn is_kin(&self, other: &Self) -> bool {
        self.catalog.family() == other.catalog.family()
    }

    /// Returns true if this timeline's cluster was still running after a `later` timeline of its family began.
    fn has_outlived(&self, later: &Self) -> bool {
        if self.id >= later.id || !self.is_kin(later) {
            return false;
        }
        if self.catalog.has_seen(later.id) {
            return true;
        }
        // A writer that shuts down cleanly first notes the later timelines, so for a stopped timeline `has_seen` is
        // conclusive. Otherwise the times of the two timelines are compared.
        let has_written_since =
            !self.catalog.is_stopped() && self.last.end().time_ms > later.first.start().time_ms;
        has_written_since && !later.has_all_of(self)
    }

    /// Returns true if this timeline has taken the place of another one, by the table in the header of this module.
    fn replaces(&self, other: &Self) -> bool {
        // The cluster of `other` was still running after this timeline began, so both were in use side by side.
        if other.catalog.has_seen(self.id) {
            return false;
        }
        // A timeline from an earlier release has no notes, so cluster id, time and revision decide.
        if self.descent.is_none() && self.catalog.chains.iter().any(|c| c.follows(other.last)) {
            return true;
        }
        if self.has_all_of(other) {
            return true;
        }
        if !self.is_kin(other) {
            return false;
        }
        // Only a put shows that clients use this timeline. Its revision also grows when a lease expires.
        let Some(put_ms) = self.catalog.written_ms() else {
            return false;
        };
        let is_other_stopped = other.catalog.is_stopped();
        let is_younger = self.id > other.id;
        if is_younger {
            let has_other_ended = is_other_stopped || self.running_time_ms() >= SILENCE_MS;
            return has_other_ended && !other.has_outlived(self);
        }
        // Otherwise, an older timeline replaces a younger one only if a client has put a key in it after the younger one stopped.
        self.catalog.has_seen(other.id) && is_other_stopped && put_ms >= other.last.end().time_ms
    }

    /// Returns the time from the beginning of this timeline to its end.
    fn running_time_ms(&self) -> u64 {
        // The upper half of an id is the second in which the timeline was created.
        let created_ms = (self.id.0 >> 32) * 1_000;
        let begun_ms = self.first.start().time_ms.min(created_ms);
        self.last.end().time_ms.saturating_sub(begun_ms)
    }
}
