//! Chooses the history and the entry for a requested moment.
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::search::{Goal, Moment};
use super::time::{Found, mark_at, mark_of};
use crate::write::FUTURE_MS_MAX;
use crate::{
    Archive, Catalog, Descent, Error, History, Lineage, Position, Standing, TimelineCatalog,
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
    /// The only cluster to consider, with its shadows. Of several with this id it is the one with the latest entry.
    pub cluster_id: Option<u64>,
    /// The present time, in milliseconds since 1970. Marks after it are from a wrong clock.
    pub now_ms: Option<u64>,
}

/// One moment of an archive.
#[derive(Debug)]
pub struct Plan<'a> {
    /// History that has the moment.
    pub history: History,
    /// Revision of the moment. At the end of a history, the replay may find a few more.
    pub revision: i64,
    /// Time of the moment's last entry in milliseconds since 1970; `None` if it was requested by its revision.
    pub time_ms: Option<u64>,
    /// True if no other history comes after this one.
    pub is_newest: bool,
    /// True if the requested time lies after all that the history shows.
    pub is_past_end: bool,
    pub(crate) goal: Goal,
    /// Timelines whose objects may lead to the moment.
    pub(crate) timelines: &'a [TimelineCatalog],
    /// Family of the history's timeline.
    pub(crate) family: TimelineId,
}

impl Catalog {
    /// Finds a moment. If that needs an object that is damaged, it begins again without the object.
    ///
    /// # Errors
    /// [`Error::Empty`], [`Error::NoTimeline`], [`Error::NotCovered`], [`Error::Ambiguous`]; [`Error::MissingEntries`] if the
    /// moment may lie after a missing segment; the errors of reading a segment.
    pub fn plan(&self, archive: &Archive, target: Target, scope: Scope) -> Result<Plan<'_>, Error> {
        let first_error = match self.choose(self, archive, target, scope) {
            Err(error) if error.is_of_object() => error,
            chosen => return chosen,
        };
        let mut intact = self.clone();
        intact.remove(&first_error);
        let plan = loop {
            match self.choose(&intact, archive, target, scope) {
                Ok(plan) => break plan,
                Err(error) if intact.remove(&error) => {}
                Err(error @ (Error::Store(_) | Error::Ambiguous(_))) => return Err(error),
                Err(_) => return Err(first_error),
            }
        };
        // Damage does not move the end of the archive.
        let is_cut = intact.of(&plan.history).end_index() < self.of(&plan.history).end_index();
        match is_cut && (target == Target::Latest || plan.is_past_end) {
            true => Err(first_error),
            false => Ok(plan),
        }
    }

    /// Chooses among the histories of `intact`, which is a part of this catalog.
    fn choose(
        &self,
        intact: &Self,
        archive: &Archive,
        target: Target,
        scope: Scope,
    ) -> Result<Plan<'_>, Error> {
        let mut histories = intact.histories_in(scope)?;
        let is_in_scope = |t: &&TimelineCatalog| histories.iter().any(|h| h.timeline == t.timeline);
        let lineage = Lineage::of(self.timelines.iter().filter(is_in_scope));
        histories.retain(|history| lineage.standing(history.timeline.id) != Standing::Trial);
        let newest = newest(archive, &histories, &lineage)?;
        let is_newest = |history: &History| newest.iter().any(|h| std::ptr::eq(*h, history));
        let all = histories.clone();
        histories.retain(|history| {
            let (start, end) = (history.start(), history.end());
            match target {
                Target::Latest => is_newest(history),
                Target::Revision(revision) => (start.revision..=end.revision).contains(&revision),
                Target::Time(ms) => {
                    start.time_ms <= ms && (ms <= history.last_mark_ms() || is_newest(history))
                }
            }
        });
        let longest = History::without_continued(archive, histories.clone())?;
        let mut chosen = longest.clone();
        chosen.retain(|earlier| {
            let continues = |h: &&History| lineage.continues(h.timeline.id, earlier.timeline.id);
            !longest.iter().any(continues)
        });
        let (history, mark) = match (&chosen[..], target) {
            ([], _) => return Err(Error::NotCovered),
            ([history], Target::Latest) => (*history, Some(mark_of(history.end()))),
            ([history], Target::Revision(revision)) => {
                self.check_no_other_had(history, &all, revision)?;
                (*history, None)
            }
            ([only], Target::Time(time_ms)) => {
                check_no_rival_lost(only, &all, &lineage, time_ms)?;
                let (history, found) = date(archive, &histories, &longest, time_ms)
                    .map_err(|error| with_earlier_ends(error, &all, &histories, time_ms))?;
                // The revision may have changed at any time before a mark from a wrong clock.
                let next_ms = match found.is_doubtful {
                    true => Some(history.last_mark_ms()),
                    false => found.next_ms,
                };
                if next_ms.is_some_and(|ms| self.is_from_wrong_clock(history, ms, scope)) {
                    let first = found.mark.revision;
                    let last = self.highest_revision();
                    return Err(Error::TimeUnknown { first, last });
                }
                (history, Some(found.mark))
            }
            (several, _) => return Err(Error::Ambiguous(selectors(several))),
        };
        let catalog = self.of(history);
        let is_past_end = matches!(target, Target::Time(ms) if ms > history.last_mark_ms());
        if let (Target::Time(time_ms), true) = (target, is_past_end) {
            check_not_outlived(history, &all, &lineage, time_ms)?;
        }
        if target == Target::Latest || is_past_end {
            self.check_end(catalog, scope)?;
        }
        let revision = match target {
            Target::Revision(revision) => revision,
            _ => mark.map_or(history.end().revision, |mark| mark.revision),
        };
        let goal = match mark {
            Some(mark) => goal_of(archive, history, &all, mark.index)?,
            None => Goal {
                ends: histories.iter().map(|h| h.end().position).collect(),
                moment: Moment::Revision(revision),
            },
        };
        Ok(Plan {
            history: history.clone(),
            revision,
            time_ms: mark.map(|mark| mark.time_ms),
            is_newest: target == Target::Latest || is_newest(history),
            is_past_end,
            goal,
            timelines: &self.timelines,
            family: catalog.family(),
        })
    }

    /// Fails if an unrelated cluster has had a revision of a history too, although its objects for that are gone.
    fn check_no_other_had(
        &self,
        history: &History,
        all: &[&History],
        revision: i64,
    ) -> Result<(), Error> {
        let has_had = |other: &&History| {
            let is_after_origin = |descent: Descent| descent.origin_revision < revision;
            // A later timeline may be the same cluster, which could not prove that.
            let may_continue = other.timeline.id > history.timeline.id
                && other.timeline.cluster_id == history.timeline.cluster_id
                && other.start().revision >= history.end().revision;
            !may_continue
                && self.of(other).family() != self.of(history).family()
                && self.of(other).descent().is_some_and(is_after_origin)
                && revision < other.start().revision
        };
        match all.iter().copied().find(has_had) {
            Some(other) => Err(Error::Ambiguous(selectors(&[other, history]))),
            None => Ok(()),
        }
    }

    /// Returns the timeline of one of its histories.
    ///
    /// # Panics
    /// Panics for any other history.
    pub fn of(&self, history: &History) -> &TimelineCatalog {
        let found = self
            .timelines
            .iter()
            .find(|t| t.timeline == history.timeline);
        found.expect("the history is from this catalog")
    }

    /// Returns true if a history has the revisions of a cluster: that has written it, or a shadow that has not found it to differ.
    pub fn is_of(&self, history: &History, cluster_id: u64) -> bool {
        let own = history.timeline;
        let has_parted = |other: &TimelineCatalog| {
            let is_later =
                other.timeline.cluster_id == own.cluster_id && other.timeline.id >= own.id;
            is_later && other.notes.contains(&crate::Note::Parted(cluster_id))
        };
        own.cluster_id == cluster_id
            || self.of(history).source_id() == Some(cluster_id)
                && !self.timelines.iter().any(has_parted)
    }

    /// Returns true if a time in a history lies after the present, or after the start of a timeline that has all its writes.
    fn is_from_wrong_clock(&self, history: &History, time_ms: u64, scope: Scope) -> bool {
        let id = history.timeline.id;
        let revision = history.end().revision;
        let is_child = |other: &&TimelineCatalog| {
            let parent = other.descent().and_then(|descent| descent.parent);
            parent.is_some_and(|(parent, reached)| parent == id && reached >= revision)
        };
        let children = self.timelines.iter().filter(is_child);
        let starts = children.filter_map(|child| Some(child.histories.first()?.start().time_ms));
        (starts.chain(scope.now_ms)).any(|ms| time_ms > ms.saturating_add(FUTURE_MS_MAX))
    }

    /// Returns the histories in a scope, at least one.
    fn histories_in(&self, scope: Scope) -> Result<Vec<&History>, Error> {
        let mut histories: Vec<_> = self.timelines.iter().flat_map(|t| &t.histories).collect();
        if let Some(selector) = scope.selector {
            histories.retain(|history| selector.selects(history));
        }
        let has_any = !histories.is_empty();
        histories.retain(|h| scope.cluster_id.is_none_or(|id| self.is_of(h, id)));
        // A cluster that was founded again with the same flags has the same id.
        let latest = histories
            .iter()
            .max_by_key(|h| h.end().time_ms)
            .map(|h| self.of(h));
        if let Some(family) = latest
            .filter(|_| scope.cluster_id.is_some())
            .map(TimelineCatalog::family)
        {
            let is_recorded = self
                .timelines
                .iter()
                .any(|t| t.timeline.id == family && t.descent().is_some());
            histories.retain(|h| {
                self.of(h).family() == family || !is_recorded && self.of(h).descent().is_none()
            });
        }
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

    /// Fails if entries after the end of a timeline are missing: in it, or in one that may have followed it unless it was named.
    fn check_end(&self, own: &TimelineCatalog, scope: Scope) -> Result<(), Error> {
        let may_follow = |other: &TimelineCatalog| {
            let id = other.timeline.id;
            let is_kin = other.timeline.cluster_id == own.timeline.cluster_id
                || other.family() == own.family();
            let end = own.end_index();
            let is_covered = own.covers(id).is_some()
                && other
                    .segments
                    .iter()
                    .all(|(name, _)| name.end.position.index <= end);
            is_kin
                && id > own.timeline.id
                && !own.has_seen(id)
                && !is_covered
                && scope.selector.is_none()
        };
        let counts = |other: &&TimelineCatalog| other.timeline == own.timeline || may_follow(other);
        let mut timelines = self.timelines.iter().filter(counts);
        timelines.try_for_each(TimelineCatalog::check_end)
    }
}

/// Returns the histories that nothing comes after.
fn newest<'a>(
    archive: &Archive,
    histories: &[&'a History],
    lineage: &Lineage<'_>,
) -> Result<Vec<&'a History>, Error> {
    let mut last = histories.to_vec();
    last.retain(|history| {
        let is_followed = |h: &&History| h.timeline == history.timeline && h.follows(history);
        !histories.iter().any(is_followed)
    });
    let unfollowed = last.clone();
    last.retain(|history| lineage.standing(history.timeline.id) == Standing::Newest);
    let mut newest = Vec::new();
    for history in History::without_continued(archive, last)? {
        let mut longer = histories.to_vec();
        longer.retain(|other| other.end().position.index > history.end().position.index);
        if !history.is_continued(archive, &longer)? {
            newest.push(history);
        }
    }
    match newest.is_empty() {
        // After lost notes, timelines may replace each other in a circle.
        true => History::without_continued(archive, unfollowed),
        false => Ok(newest),
    }
}

/// Fails if a time lies in a gap of another timeline, and neither of the two has replaced the other. The clients of that time may
/// have used it.
fn check_no_rival_lost(
    history: &History,
    all: &[&History],
    lineage: &Lineage<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let is_newest = |history: &History| lineage.standing(history.timeline.id) == Standing::Newest;
    let ends_gap = |later: &&&History| {
        let begins = |earlier: &&History| {
            earlier.timeline == later.timeline && earlier.start().time_ms <= time_ms
        };
        later.timeline != history.timeline
            && is_newest(later)
            && later.start().time_ms > time_ms
            && all.iter().any(begins)
    };
    match all.iter().find(ends_gap).filter(|_| is_newest(history)) {
        Some(rival) => Err(Error::Ambiguous(selectors(&[rival, history]))),
        None => Ok(()),
    }
}

/// Fails if another timeline has gone on between the end of a history and a later time. The clients of that time may have used it.
fn check_not_outlived(
    history: &History,
    all: &[&History],
    lineage: &Lineage<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let own = history.timeline.id;
    let outlives = |other: &&History| {
        let id = other.timeline.id;
        let is_earlier =
            lineage.continues(own, id) || lineage.standing(id) == Standing::Replaced(own);
        id != own
            && !is_earlier
            && other.start().time_ms <= time_ms
            && other.last_mark_ms() > history.last_mark_ms()
    };
    let mut candidates = Vec::from_iter(all.iter().copied().filter(outlives));
    if candidates.is_empty() {
        return Ok(());
    }
    candidates.push(history);
    Err(Error::Ambiguous(selectors(&candidates)))
}

/// Returns the goal of an entry in a history. Any of the `others` that continues the history, or is continued by it, may have the entry.
fn goal_of(
    archive: &Archive,
    history: &History,
    others: &[&History],
    index: u64,
) -> Result<Goal, Error> {
    let mut ends = BTreeSet::new();
    for other in others.iter().filter(|h| h.end().position.index >= index) {
        if other.is_continued(archive, &[history])? || history.is_continued(archive, &[other])? {
            ends.insert(other.end().position);
        }
    }
    let moment = Moment::Index(index);
    Ok(Goal { ends, moment })
}

/// Returns the entry for a time, from `histories` of one cluster that all have that time. No other one continues the `longest`.
///
/// Two writers of one timeline have marked the same entries, and the earlier mark is nearer to the truth. Timelines that follow each
/// other overlap only if a clock was wrong, so they must agree.
fn date<'a>(
    archive: &Archive,
    histories: &[&'a History],
    longest: &[&History],
    time_ms: u64,
) -> Result<(&'a History, Found), Error> {
    let mut answers = Vec::new();
    let mut unknown = None;
    for history in histories {
        match mark_at(archive, history, time_ms) {
            Ok(found) => answers.push((*history, found)),
            Err(Error::TimeUnknown { first, last }) => {
                let (lowest, highest) = unknown.unwrap_or((first, last));
                unknown = Some((lowest.min(first), highest.max(last)));
            }
            Err(error) => return Err(error),
        }
    }
    let lowest = answers
        .iter()
        .map(|(_, found)| found.mark.revision)
        .min()
        .unwrap_or(i64::MAX);
    if unknown.is_some() || answers.iter().any(|(_, found)| !found.is_doubtful) {
        answers.retain(|(_, found)| !found.is_doubtful);
    }
    let latest = answers
        .iter()
        .max_by_key(|(_, found)| (found.mark.revision, found.mark.index));
    let (history, found) =
        latest.ok_or(
            unknown.map_or(Error::NotCovered, |(first, last)| Error::TimeUnknown {
                first: first.min(lowest),
                last,
            }),
        )?;
    match longest.len() > 1
        && answers
            .iter()
            .any(|(_, f)| f.mark.revision != found.mark.revision)
    {
        true => Err(Error::Ambiguous(selectors(longest))),
        false => Ok((history, *found)),
    }
}

/// Extends the revisions of a refused time back to the end of each timeline that has ended before it, but after one of the `dated`
/// histories has begun. The clock of that one may have been behind.
fn with_earlier_ends(error: Error, all: &[&History], dated: &[&History], time_ms: u64) -> Error {
    let Error::TimeUnknown { first, last } = error else {
        return error;
    };
    let is_overlapped = |ended: &&&History| {
        let end_ms = ended.last_mark_ms();
        let overlaps = |h: &&History| h.timeline > ended.timeline && h.start().time_ms < end_ms;
        end_ms <= time_ms && dated.iter().any(overlaps)
    };
    let ends = all.iter().filter(is_overlapped).map(|h| h.end().revision);
    Error::TimeUnknown {
        first: ends.fold(first, i64::min),
        last,
    }
}

/// Returns the shortest selector of each history.
pub fn selectors(histories: &[&History]) -> Vec<String> {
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
