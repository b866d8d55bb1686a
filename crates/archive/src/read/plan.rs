//! Chooses the chain and the entry for a requested moment.
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::search::{Goal, Moment};
use super::time::{Found, mark_at, mark_of};
use crate::write::FUTURE_MS_MAX;
use crate::{
    Archive, Catalog, Chain, Descent, Error, Position, Standing, TimelineCatalog, TimelineId,
    TimelineRelations,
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

/// The chains among which a request chooses.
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
    /// Chain that has the moment.
    pub chain: Chain,
    /// Revision of the moment. At the end of a chain, the replay may find a few more.
    pub revision: i64,
    /// Time of the moment's last entry in milliseconds since 1970; `None` if it was requested by its revision.
    pub time_ms: Option<u64>,
    /// True if no other chain comes after this one.
    pub is_newest: bool,
    /// True if the requested time lies after all that the chain shows.
    pub is_past_end: bool,
    pub(crate) goal: Goal,
    /// Timelines whose objects may lead to the moment.
    pub(crate) timelines: &'a [TimelineCatalog],
    /// Family of the chain's timeline.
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
        let is_cut = intact.of(&plan.chain).end_index() < self.of(&plan.chain).end_index();
        match is_cut && (target == Target::Latest || plan.is_past_end) {
            true => Err(first_error),
            false => Ok(plan),
        }
    }

    /// Chooses among the chains of `intact`, which is a part of this catalog.
    fn choose(
        &self,
        intact: &Self,
        archive: &Archive,
        target: Target,
        scope: Scope,
    ) -> Result<Plan<'_>, Error> {
        let mut chains = intact.chains_in(scope)?;
        let is_in_scope =
            |t: &&TimelineCatalog| chains.iter().any(|chain| chain.timeline == t.timeline);
        let relations = TimelineRelations::of(self.timelines.iter().filter(is_in_scope));
        chains.retain(|chain| relations.standing(chain.timeline.id) != Standing::Trial);
        let newest = newest(archive, &chains, &relations)?;
        let is_newest = |chain: &Chain| newest.iter().any(|other| std::ptr::eq(*other, chain));
        let all = chains.clone();
        chains.retain(|chain| {
            let (start, end) = (chain.start(), chain.end());
            match target {
                Target::Latest => is_newest(chain),
                Target::Revision(revision) => (start.revision..=end.revision).contains(&revision),
                Target::Time(ms) => {
                    start.time_ms <= ms && (ms <= chain.last_mark_ms() || is_newest(chain))
                }
            }
        });
        let longest = Chain::without_continued(archive, chains.clone())?;
        let mut chosen = longest.clone();
        chosen.retain(|earlier| {
            let continues =
                |other: &&Chain| relations.continues(other.timeline.id, earlier.timeline.id);
            !longest.iter().any(continues)
        });
        let (chain, mark) = match (&chosen[..], target) {
            ([], _) => return Err(Error::NotCovered),
            ([chain], Target::Latest) => (*chain, Some(mark_of(chain.end()))),
            ([chain], Target::Revision(revision)) => {
                self.check_no_other_had(chain, &all, revision)?;
                (*chain, None)
            }
            ([only], Target::Time(time_ms)) => {
                check_no_rival_lost(only, &all, &relations, time_ms)?;
                let (chain, found) = date(archive, &chains, &longest, time_ms)
                    .map_err(|error| with_earlier_ends(error, &all, &chains, time_ms))?;
                // The revision may have changed at any time before a mark from a wrong clock.
                let next_ms = match found.is_doubtful {
                    true => Some(chain.last_mark_ms()),
                    false => found.next_ms,
                };
                if next_ms.is_some_and(|ms| self.is_from_wrong_clock(chain, ms, scope)) {
                    let first = found.mark.revision;
                    let last = self.highest_revision();
                    return Err(Error::TimeUnknown { first, last });
                }
                (chain, Some(found.mark))
            }
            (several, _) => return Err(Error::Ambiguous(selectors(several))),
        };
        let catalog = self.of(chain);
        let is_past_end = matches!(target, Target::Time(ms) if ms > chain.last_mark_ms());
        if let (Target::Time(time_ms), true) = (target, is_past_end) {
            check_not_outlived(chain, &all, &relations, time_ms)?;
        }
        if target == Target::Latest || is_past_end {
            self.check_end(catalog, scope)?;
        }
        let revision = match target {
            Target::Revision(revision) => revision,
            _ => mark.map_or(chain.end().revision, |mark| mark.revision),
        };
        let goal = match mark {
            Some(mark) => goal_of(archive, chain, &all, mark.index)?,
            None => Goal {
                ends: chains.iter().map(|other| other.end().position).collect(),
                moment: Moment::Revision(revision),
            },
        };
        Ok(Plan {
            chain: chain.clone(),
            revision,
            time_ms: mark.map(|mark| mark.time_ms),
            is_newest: target == Target::Latest || is_newest(chain),
            is_past_end,
            goal,
            timelines: &self.timelines,
            family: catalog.family(),
        })
    }

    /// Fails if an unrelated cluster has had a revision of a chain too, although its objects for that are gone.
    fn check_no_other_had(
        &self,
        chain: &Chain,
        all: &[&Chain],
        revision: i64,
    ) -> Result<(), Error> {
        let has_had = |other: &&Chain| {
            let is_after_origin = |descent: Descent| descent.origin_revision < revision;
            // A later timeline may be the same cluster, which could not prove that.
            let may_continue = other.timeline.id > chain.timeline.id
                && other.timeline.cluster_id == chain.timeline.cluster_id
                && other.start().revision >= chain.end().revision;
            !may_continue
                && self.of(other).family() != self.of(chain).family()
                && self.of(other).descent().is_some_and(is_after_origin)
                && revision < other.start().revision
        };
        match all.iter().copied().find(has_had) {
            Some(other) => Err(Error::Ambiguous(selectors(&[other, chain]))),
            None => Ok(()),
        }
    }

    /// Returns the timeline of one of its chains.
    ///
    /// # Panics
    /// Panics for any other chain.
    pub fn of(&self, chain: &Chain) -> &TimelineCatalog {
        let found = self.timelines.iter().find(|t| t.timeline == chain.timeline);
        found.expect("the history is from this catalog")
    }

    /// Returns true if a chain has the revisions of a cluster: that has written it, or a shadow that has not found it to differ.
    pub fn is_of(&self, chain: &Chain, cluster_id: u64) -> bool {
        let own = chain.timeline;
        let has_parted = |other: &TimelineCatalog| {
            let is_later =
                other.timeline.cluster_id == own.cluster_id && other.timeline.id >= own.id;
            is_later && other.notes.contains(&crate::Note::Parted(cluster_id))
        };
        own.cluster_id == cluster_id
            || self.of(chain).source_id() == Some(cluster_id)
                && !self.timelines.iter().any(has_parted)
    }

    /// Returns true if a time in a chain lies after the present, or after the start of a timeline that has all its writes.
    fn is_from_wrong_clock(&self, chain: &Chain, time_ms: u64, scope: Scope) -> bool {
        let id = chain.timeline.id;
        let revision = chain.end().revision;
        let is_child = |other: &&TimelineCatalog| {
            let parent = other.descent().and_then(|descent| descent.parent);
            parent.is_some_and(|(parent, reached)| parent == id && reached >= revision)
        };
        let children = self.timelines.iter().filter(is_child);
        let starts = children.filter_map(|child| Some(child.chains.first()?.start().time_ms));
        starts
            .chain(scope.now_ms)
            .any(|ms| time_ms > ms.saturating_add(FUTURE_MS_MAX))
    }

    /// Returns the chains in a scope, at least one.
    fn chains_in(&self, scope: Scope) -> Result<Vec<&Chain>, Error> {
        let mut chains: Vec<_> = self.timelines.iter().flat_map(|t| &t.chains).collect();
        if let Some(selector) = scope.selector {
            chains.retain(|chain| selector.selects(chain));
        }
        let has_any = !chains.is_empty();
        chains.retain(|chain| scope.cluster_id.is_none_or(|id| self.is_of(chain, id)));
        // A cluster that was founded again with the same flags has the same id.
        let latest = chains
            .iter()
            .max_by_key(|chain| chain.end().time_ms)
            .map(|chain| self.of(chain));
        if let Some(family) = latest
            .filter(|_| scope.cluster_id.is_some())
            .map(TimelineCatalog::family)
        {
            let is_recorded = self
                .timelines
                .iter()
                .any(|t| t.timeline.id == family && t.descent().is_some());
            chains.retain(|chain| {
                self.of(chain).family() == family
                    || !is_recorded && self.of(chain).descent().is_none()
            });
        }
        if !chains.is_empty() {
            return Ok(chains);
        }
        Err(match scope.selector {
            _ if has_any => Error::NotCovered,
            Some(selector) => Error::NoTimeline(selector.timeline),
            None => self
                .timelines
                .iter()
                .flat_map(|t| t.missing())
                .next()
                .unwrap_or(Error::Empty),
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

/// Returns the chains that nothing comes after.
fn newest<'a>(
    archive: &Archive,
    chains: &[&'a Chain],
    relations: &TimelineRelations<'_>,
) -> Result<Vec<&'a Chain>, Error> {
    let mut last = chains.to_vec();
    last.retain(|chain| {
        let is_followed = |other: &&Chain| other.timeline == chain.timeline && other.follows(chain);
        !chains.iter().any(is_followed)
    });
    let unfollowed = last.clone();
    last.retain(|chain| relations.standing(chain.timeline.id) == Standing::Newest);
    let mut newest = Vec::new();
    for chain in Chain::without_continued(archive, last)? {
        let mut longer = chains.to_vec();
        longer.retain(|other| other.end().position.index > chain.end().position.index);
        if !chain.is_continued(archive, &longer)? {
            newest.push(chain);
        }
    }
    match newest.is_empty() {
        // After lost notes, timelines may replace each other in a circle.
        true => Chain::without_continued(archive, unfollowed),
        false => Ok(newest),
    }
}

/// Fails if a time lies in a gap of another timeline, and neither of the two has replaced the other. The clients of that time may
/// have used it.
fn check_no_rival_lost(
    chain: &Chain,
    all: &[&Chain],
    relations: &TimelineRelations<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let is_newest = |chain: &Chain| relations.standing(chain.timeline.id) == Standing::Newest;
    let ends_gap = |later: &&&Chain| {
        let begins = |earlier: &&Chain| {
            earlier.timeline == later.timeline && earlier.start().time_ms <= time_ms
        };
        later.timeline != chain.timeline
            && is_newest(later)
            && later.start().time_ms > time_ms
            && all.iter().any(begins)
    };
    match all.iter().find(ends_gap).filter(|_| is_newest(chain)) {
        Some(rival) => Err(Error::Ambiguous(selectors(&[rival, chain]))),
        None => Ok(()),
    }
}

/// Fails if another timeline has gone on between the end of a chain and a later time. The clients of that time may have used it.
fn check_not_outlived(
    chain: &Chain,
    all: &[&Chain],
    relations: &TimelineRelations<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let own = chain.timeline.id;
    let outlives = |other: &&Chain| {
        let id = other.timeline.id;
        let is_earlier =
            relations.continues(own, id) || relations.standing(id) == Standing::Replaced(own);
        id != own
            && !is_earlier
            && other.start().time_ms <= time_ms
            && other.last_mark_ms() > chain.last_mark_ms()
    };
    let mut candidates = Vec::from_iter(all.iter().copied().filter(outlives));
    if candidates.is_empty() {
        return Ok(());
    }
    candidates.push(chain);
    Err(Error::Ambiguous(selectors(&candidates)))
}

/// Returns the goal of an entry in a chain. Any of the `others` that continues the chain, or is continued by it, may have the entry.
fn goal_of(archive: &Archive, chain: &Chain, others: &[&Chain], index: u64) -> Result<Goal, Error> {
    let mut ends = BTreeSet::new();
    for other in others
        .iter()
        .filter(|other| other.end().position.index >= index)
    {
        if other.is_continued(archive, &[chain])? || chain.is_continued(archive, &[other])? {
            ends.insert(other.end().position);
        }
    }
    let moment = Moment::Index(index);
    Ok(Goal { ends, moment })
}

/// Returns the entry for a time, from `chains` of one cluster that all have that time. No other one continues the `longest`.
///
/// Two writers of one timeline have marked the same entries, and the earlier mark is nearer to the truth. Timelines that follow each
/// other overlap only if a clock was wrong, so they must agree.
fn date<'a>(
    archive: &Archive,
    chains: &[&'a Chain],
    longest: &[&Chain],
    time_ms: u64,
) -> Result<(&'a Chain, Found), Error> {
    let mut answers = Vec::new();
    let mut unknown = None;
    for chain in chains {
        match mark_at(archive, chain, time_ms) {
            Ok(found) => answers.push((*chain, found)),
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
    let (chain, found) =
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
        false => Ok((chain, *found)),
    }
}

/// Extends the revisions of a refused time back to the end of each timeline that has ended before it, but after one of the `dated`
/// chains has begun. The clock of that one may have been behind.
fn with_earlier_ends(error: Error, all: &[&Chain], dated: &[&Chain], time_ms: u64) -> Error {
    let Error::TimeUnknown { first, last } = error else {
        return error;
    };
    let is_overlapped = |ended: &&&Chain| {
        let end_ms = ended.last_mark_ms();
        let overlaps =
            |chain: &&Chain| chain.timeline > ended.timeline && chain.start().time_ms < end_ms;
        end_ms <= time_ms && dated.iter().any(overlaps)
    };
    let ends = all
        .iter()
        .filter(is_overlapped)
        .map(|chain| chain.end().revision);
    Error::TimeUnknown {
        first: ends.fold(first, i64::min),
        last,
    }
}

/// Returns the shortest selector of each chain.
pub fn selectors(chains: &[&Chain]) -> Vec<String> {
    let selector = |chain: &&Chain| {
        let same = chains
            .iter()
            .filter(|other| other.timeline == chain.timeline);
        let selector = Selector {
            timeline: chain.timeline.id,
            branch: (same.count() > 1).then_some(chain.end().position.hash),
        };
        selector.to_string()
    };
    chains.iter().map(selector).collect()
}

impl Selector {
    fn selects(&self, chain: &Chain) -> bool {
        let segments = chain.segments.iter().map(|(name, _)| name.end.position);
        let mut ends = segments.chain(chain.bases.iter().map(|base| base.end.position));
        let has = |branch| ends.any(|Position { hash, .. }| hash == branch);
        chain.timeline.id == self.timeline && self.branch.is_none_or(has)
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
