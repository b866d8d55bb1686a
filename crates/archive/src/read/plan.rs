//! Chooses the history and the entry for a requested moment.
use std::fmt;
use std::str::FromStr;

use quorate_core::TimeMark;

use crate::format::segment::Segment;
use crate::{
    Archive, BaseName, Catalog, Checkpoint, Error, History, Position, Timeline, TimelineCatalog,
    TimelineId,
};

/// A requested moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The end of the archive.
    Latest,
    /// The entry that created a revision.
    Revision(i64),
    /// The last entry that was applied at or before a time, in milliseconds since 1970.
    Time(u64),
}

/// Name of a timeline, or of one branch of a timeline that has forked: `TIMELINE[@HASH]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selector {
    /// The timeline.
    pub timeline: TimelineId,
    /// Hash of any position at which an object of the branch ends.
    pub branch: Option<u64>,
}

/// The histories among which a request chooses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope {
    /// The only timeline to consider.
    pub selector: Option<Selector>,
    /// The only cluster to consider.
    pub cluster_id: Option<u64>,
}

/// The way to one moment.
#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    /// History that has the moment.
    pub history: &'a History,
    /// Revision of the moment. At the end of a history, the replay may find a few more.
    pub revision: i64,
    /// Time of the moment's last entry in milliseconds since 1970; `None` if it was requested by its revision.
    pub time_ms: Option<u64>,
    /// True if no other history comes after this one.
    pub is_newest: bool,
    /// Index of the last entry; `None` to stop at the revision.
    pub(crate) index: Option<u64>,
}

impl Catalog {
    /// Finds the way to a moment.
    ///
    /// # Errors
    /// [`Error::Empty`], [`Error::NoTimeline`], [`Error::NotCovered`], [`Error::Ambiguous`]; [`Error::MissingEntries`] if the
    /// moment may lie after a missing segment; the errors of reading a segment.
    pub fn plan(&self, archive: &Archive, target: Target, scope: Scope) -> Result<Plan<'_>, Error> {
        let histories = self.histories_in(scope)?;
        let mut newest = History::without_continued(archive, histories.clone())?;
        newest.retain(|history| !histories.iter().any(|other| other.follows(history)));
        let is_newest = |history: &History| newest.iter().any(|h| std::ptr::eq(*h, history));
        let fits = |history: &&History| {
            let (start, end) = (history.start(), history.end());
            match target {
                Target::Latest => is_newest(history),
                Target::Revision(revision) => (start.revision..=end.revision).contains(&revision),
                Target::Time(ms) => {
                    start.time_ms <= ms && (ms <= end.time_ms || is_newest(history))
                }
            }
        };
        let fitting = histories.iter().copied().filter(fits).collect();
        let history = match &History::without_continued(archive, fitting)?[..] {
            [] => return Err(Error::NotCovered),
            [history] => *history,
            several => return Err(Error::Ambiguous(selectors(several))),
        };
        let end = mark_of(history.end());
        let mark = match target {
            Target::Revision(_) => None,
            Target::Time(time_ms) if time_ms <= end.time_ms => {
                Some(mark_at(archive, history, time_ms)?)
            }
            Target::Time(time_ms) => {
                self.check_end(history, scope)?;
                Some(mark_at(archive, history, time_ms)?)
            }
            Target::Latest => self.check_end(history, scope).map(|()| Some(end))?,
        };
        Ok(Plan {
            history,
            revision: match target {
                Target::Revision(revision) => revision,
                _ => mark.unwrap_or(end).revision,
            },
            time_ms: mark.map(|mark| mark.time_ms),
            is_newest: is_newest(history),
            index: mark.map(|mark| mark.index),
        })
    }

    /// Returns the histories in a scope, at least one.
    fn histories_in(&self, scope: Scope) -> Result<Vec<&History>, Error> {
        let mut histories: Vec<_> = self.timelines.iter().flat_map(|t| &t.histories).collect();
        if let Some(selector) = scope.selector {
            histories.retain(|history| selector.selects(history));
        }
        let has_any = !histories.is_empty();
        histories.retain(|h| {
            scope
                .cluster_id
                .is_none_or(|id| id == h.timeline.cluster_id)
        });
        if !histories.is_empty() {
            return Ok(histories);
        }
        Err(match scope.selector {
            _ if has_any => Error::NotCovered,
            Some(selector) => Error::NoTimeline(selector.timeline),
            None => {
                (self.timelines.iter().flat_map(|t| t.missing()).next()).unwrap_or(Error::Empty)
            }
        })
    }

    /// Fails if entries after a history are missing: in its timeline, or in a later one of its cluster unless it was named.
    fn check_end(&self, history: &History, scope: Scope) -> Result<(), Error> {
        let own = history.timeline;
        let is_later = |other: Timeline| other.cluster_id == own.cluster_id && other.id > own.id;
        let counts = |other| other == own || scope.selector.is_none() && is_later(other);
        let mut timelines = self.timelines.iter().filter(|t| counts(t.timeline));
        timelines.try_for_each(TimelineCatalog::check_end)
    }
}

impl Plan<'_> {
    /// Returns the bases from which the moment can be reached, the nearest first.
    pub(crate) fn bases(&self) -> impl Iterator<Item = &BaseName> {
        let bases = self.history.bases.iter().enumerate().rev();
        let is_before = |(number, base): &(usize, &BaseName)| match self.index {
            Some(index) => base.end.position.index <= index,
            // A base of that very revision may have later entries, which have changed leases or users.
            None => base.end.revision < self.revision || *number == 0,
        };
        bases.filter(is_before).map(|(_, base)| base)
    }
}

/// Returns the newest mark at or before a time, which is not before the first base.
fn mark_at(archive: &Archive, history: &History, time_ms: u64) -> Result<TimeMark, Error> {
    let mut bases = history.bases.iter().map(|base| base.end);
    let base = bases.rfind(|base| base.time_ms <= time_ms);
    let base = base.ok_or(Error::NotCovered)?;
    let segments = history.segments_after(base.position.index);
    let first_later = segments.iter().position(|(s, _)| s.end.time_ms > time_ms);
    let count = first_later.map_or(segments.len(), |at| at + 1);
    let (mut found, mut next) = (mark_of(base), None);
    for (name, _) in segments[..count].iter().rev() {
        let Segment { marks, late, .. } = archive.read_segment(history.timeline, *name)?;
        let later = marks.iter().find(|mark| mark.time_ms > time_ms);
        next = later
            .map(|mark| (*mark, late.contains(&mark.index)))
            .or(next);
        if let Some(mark) = marks.iter().rfind(|mark| mark.time_ms <= time_ms) {
            found = *mark;
            break;
        }
    }
    match next {
        Some((late, true)) if late.revision > found.revision => Err(Error::TimeUnknown {
            first: found.revision,
            last: late.revision,
        }),
        _ => Ok(found),
    }
}

fn mark_of(checkpoint: Checkpoint) -> TimeMark {
    TimeMark {
        index: checkpoint.position.index,
        revision: checkpoint.revision,
        time_ms: checkpoint.time_ms,
    }
}

/// Returns the shortest selector of each history.
fn selectors(histories: &[&History]) -> Vec<String> {
    let selector = |history: &&History| {
        let same = histories.iter().filter(|h| h.timeline == history.timeline);
        let selector = Selector {
            timeline: history.timeline.id,
            branch: (same.count() > 1).then_some(history.end().position.hash),
        };
        selector.to_string()
    };
    histories.iter().map(selector).collect()
}

impl Selector {
    fn selects(&self, history: &History) -> bool {
        let segments = history.segments.iter().map(|(name, _)| name.end.position);
        let mut ends = segments.chain(history.bases.iter().map(|base| base.end.position));
        let has = |branch| ends.any(|Position { hash, .. }| hash == branch);
        history.timeline.id == self.timeline && self.branch.is_none_or(has)
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.branch {
            Some(branch) => write!(f, "{}@{branch:x}", self.timeline),
            None => self.timeline.fmt(f),
        }
    }
}

impl FromStr for Selector {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (timeline, branch) = text.split_once('@').unzip();
        let branch = branch.map(|branch| u64::from_str_radix(branch, 16));
        Ok(Self {
            timeline: timeline.unwrap_or(text).parse()?,
            branch: branch.transpose().map_err(drop)?,
        })
    }
}
