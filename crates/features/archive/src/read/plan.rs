//! Chooses the chain and the entry for a requested moment.
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::search::{Goal, Moment};
use super::time::{Found, mark_at, mark_of};
use crate::write::FUTURE_MS_MAX;
use crate::{
    Archive, Catalog, Chain, Descent, Error, Run, Standing, TimelineCatalog, TimelineId,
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
        let selector = scope
            .selector
            .map(|selector| self.resolve(archive, selector));
        let scope = Scope {
            selector: selector.transpose()?,
            ..scope
        };
        let first_error = match self.choose(self, archive, target, scope) {
            Err(error) if error.is_of_object() => error,
            chosen => return chosen,
        };
        let mut intact = self.clone();
        intact.remove(archive, &first_error)?;
        let plan = loop {
            let error = match self.choose(&intact, archive, target, scope) {
                Ok(plan) => break plan,
                Err(error) => error,
            };
            let has_removed_object = intact.remove(archive, &error)?;
            if !has_removed_object {
                // Other errors may only result from the removals, so the original damage is reported in their place.
                return match error {
                    Error::Store(_) | Error::Ambiguous(_) => Err(error),
                    _ => Err(first_error),
                };
            }
        };
        // A request for the end of the archive must fail, rather than return an earlier moment because of the damage.
        let is_shortened = intact.of(&plan.chain).end_index() < self.of(&plan.chain).end_index();
        let wants_end = target == Target::Latest || plan.is_past_end;
        if is_shortened && wants_end {
            return Err(first_error);
        }
        Ok(plan)
    }

    /// Plans the `target` from the chains of `intact`, which is this catalog without the objects that are known to be damaged.
    ///
    /// It selects the one chain in `scope` that has the target, resolves the target to a revision, and fails if another
    /// timeline, a wrong clock or a missing object makes that answer uncertain.
    fn choose(
        &self,
        intact: &Self,
        archive: &Archive,
        target: Target,
        scope: Scope,
    ) -> Result<Plan<'_>, Error> {
        let mut in_scope = intact.chains_in(scope)?;
        let has_chain_in_scope = |catalog: &&TimelineCatalog| {
            in_scope
                .iter()
                .any(|chain| chain.timeline == catalog.timeline)
        };
        let relations = TimelineRelations::of(self.timelines.iter().filter(has_chain_in_scope));
        // A trial is a timeline to which no client has written, and whose data lives on in another one.
        in_scope.retain(|chain| relations.standing(chain.timeline.id) != Standing::Trial);
        let newest = newest(archive, &in_scope, &relations)?;
        let is_newest = |chain: &Chain| newest.iter().any(|other| std::ptr::eq(*other, chain));

        let mut with_target = in_scope.clone();
        with_target.retain(|chain| has_target(chain, target, is_newest(chain)));
        let longest = Chain::without_continued(archive, with_target.clone())?;
        let mut chain = only_latest_timeline(&longest, &relations)?;

        // A mark has the index and the time of the target's entry. For a revision, only the replay finds that entry.
        let (revision, mark) = match target {
            Target::Latest => (chain.end().revision, Some(mark_of(chain.end()))),
            Target::Revision(revision) => {
                self.check_no_other_had(chain, &in_scope, revision)?;
                (revision, None)
            }
            Target::Time(time_ms) => {
                check_no_rival_lost(chain, &in_scope, &relations, time_ms)?;
                let (dated_chain, found) = entry_at_time(archive, &with_target, &longest, time_ms)
                    .map_err(|error| with_earlier_ends(error, &in_scope, &with_target, time_ms))?;
                chain = dated_chain;
                self.check_clock_after(chain, found, scope)?;
                (found.mark.revision, Some(found.mark))
            }
        };

        let catalog = self.of(chain);
        let is_past_end = matches!(target, Target::Time(time_ms) if time_ms > chain.last_mark_ms());
        if is_past_end && let Target::Time(time_ms) = target {
            check_not_outlived(chain, &in_scope, &relations, time_ms)?;
        }
        if target == Target::Latest || is_past_end {
            self.check_end(catalog, scope)?;
        }
        // The goal tells the replay where to stop, and which chain ends belong to the history that it may follow.
        let goal = match mark {
            Some(mark) => goal_of(archive, chain, &in_scope, mark.index)?,
            None => Goal {
                ends: with_target
                    .iter()
                    .map(|chain| chain.end().position)
                    .collect(),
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

    /// Fails if the mark that follows `found` is from a wrong clock. The revision may have changed at any time before such a mark.
    fn check_clock_after(&self, chain: &Chain, found: Found, scope: Scope) -> Result<(), Error> {
        // After a doubtful entry, the next mark is late, so the last mark of the chain is tested instead.
        let next_ms = match found.is_doubtful {
            true => Some(chain.last_mark_ms()),
            false => found.next_ms,
        };
        if next_ms.is_some_and(|next_ms| self.is_from_wrong_clock(chain, next_ms, scope)) {
            return Err(Error::TimeUnknown {
                first: found.mark.revision,
                last: self.highest_revision(),
            });
        }
        Ok(())
    }

    /// Fails with [`Error::Ambiguous`] if an unrelated cluster among `all` chains has passed through `revision` too,
    /// although its objects for that revision are gone: it began below that revision, and its chain starts above it.
    fn check_no_other_had(
        &self,
        chain: &Chain,
        all: &[&Chain],
        revision: i64,
    ) -> Result<(), Error> {
        for &other in all {
            // A later timeline with the same cluster id may be this cluster, which could not prove that it continues
            // `chain`.
            let may_continue = other.timeline.id > chain.timeline.id
                && other.timeline.cluster_id == chain.timeline.cluster_id
                && other.start().revision >= chain.end().revision;
            if may_continue || self.of(other).family() == self.of(chain).family() {
                continue;
            }
            let Some(Descent {
                origin_revision, ..
            }) = self.of(other).descent()
            else {
                continue;
            };
            if origin_revision < revision && revision < other.start().revision {
                return Err(Error::Ambiguous(selectors(&[other, chain])));
            }
        }
        Ok(())
    }

    /// Returns the timeline of one of its chains.
    ///
    /// # Panics
    /// Panics for any other chain.
    pub fn of(&self, chain: &Chain) -> &TimelineCatalog {
        let found = self.timelines.iter().find(|t| t.timeline == chain.timeline);
        found.expect("the history is from this catalog")
    }

    /// Returns true if a chain has the revisions of a cluster. Its writer is either that cluster, or a shadow of it that has not
    /// noted a divergence.
    pub fn is_of(&self, chain: &Chain, cluster_id: u64) -> bool {
        if chain.timeline.cluster_id == cluster_id {
            return true;
        }
        if self.of(chain).source_id() != Some(cluster_id) {
            return false;
        }
        // `Note::Parted` records that the shadow diverged from its source. It also covers the shadow's earlier
        // timelines.
        let has_parted = |other: &TimelineCatalog| {
            other.timeline.cluster_id == chain.timeline.cluster_id
                && other.timeline.id >= chain.timeline.id
                && other.notes.contains(&crate::Note::Parted(cluster_id))
        };
        !self.timelines.iter().any(has_parted)
    }

    /// Returns true if a time in a chain lies after the present, or after the start of a timeline that has all its writes.
    fn is_from_wrong_clock(&self, chain: &Chain, time_ms: u64, scope: Scope) -> bool {
        let is_child = |other: &&TimelineCatalog| {
            let Some((parent, revision)) = other.descent().and_then(|descent| descent.parent)
            else {
                return false;
            };
            parent == chain.timeline.id && revision >= chain.end().revision
        };
        let child_starts_ms = self
            .timelines
            .iter()
            .filter(is_child)
            .filter_map(|child| child.chains.first())
            .map(|first| first.start().time_ms);
        let mut limits_ms = child_starts_ms.chain(scope.now_ms);
        limits_ms.any(|limit_ms| time_ms > limit_ms.saturating_add(FUTURE_MS_MAX))
    }

    /// Returns the chains in a scope, at least one. If there are none, the error says why: the cluster id or the
    /// selector matches nothing, objects are missing, or the archive is empty.
    fn chains_in(&self, scope: Scope) -> Result<Vec<&Chain>, Error> {
        let mut chains: Vec<_> = self.timelines.iter().flat_map(|t| &t.chains).collect();
        if let Some(selector) = scope.selector {
            chains.retain(|chain| selector.selects(chain));
        }
        let selector_has_match = !chains.is_empty();
        if let Some(cluster_id) = scope.cluster_id {
            chains.retain(|chain| self.is_of(chain, cluster_id));
            // A cluster that was bootstrapped again with the same flags has the same id.
            self.retain_latest_family(&mut chains);
        }
        if !chains.is_empty() {
            return Ok(chains);
        }
        if selector_has_match {
            return Err(Error::NotCovered);
        }
        if let Some(selector) = scope.selector {
            return Err(Error::NoTimeline(selector.timeline));
        }
        let mut missing = self.timelines.iter().flat_map(TimelineCatalog::missing);
        Err(missing.next().unwrap_or(Error::Empty))
    }

    /// Keeps only the chains in the family of the one that ends latest. A family is all timelines that descend from the
    /// same data, and is named by the id of the first of them.
    fn retain_latest_family(&self, chains: &mut Vec<&Chain>) {
        let Some(latest) = chains.iter().max_by_key(|chain| chain.end().time_ms) else {
            return;
        };
        let family = self.of(latest).family();
        let is_family_recorded = self
            .timelines
            .iter()
            .any(|catalog| catalog.timeline.id == family && catalog.descent().is_some());
        chains.retain(|chain| {
            let catalog = self.of(chain);
            // Earlier releases noted no descent, so all their timelines may belong to a family that began in one of them.
            let may_be_related = !is_family_recorded && catalog.descent().is_none();
            catalog.family() == family || may_be_related
        });
    }

    /// Fails if entries after the end of the `chosen` timeline are missing. Unless the scope names that timeline, it also checks
    /// the ones that may have followed it.
    fn check_end(&self, chosen: &TimelineCatalog, scope: Scope) -> Result<(), Error> {
        for catalog in &self.timelines {
            let is_chosen = catalog.timeline == chosen.timeline;
            if is_chosen || (scope.selector.is_none() && may_follow(catalog, chosen)) {
                catalog.check_end()?;
            }
        }
        Ok(())
    }
}

/// Returns true if `later` is a related timeline that may have entries after the end of `earlier`.
///
/// That is ruled out if the cluster of `earlier` was still running after `later` began (`has_seen`), or if `earlier` is
/// noted to have the history of `later` (`covers`) and reaches at least as far.
fn may_follow(later: &TimelineCatalog, earlier: &TimelineCatalog) -> bool {
    let later_id = later.timeline.id;
    let is_related = later.timeline.cluster_id == earlier.timeline.cluster_id
        || later.family() == earlier.family();
    let end_index = earlier.end_index();
    let ends_within = |run: &Run| run.span.end.position.index <= end_index;
    let is_covered = earlier.covers(later_id).is_some() && later.runs.iter().all(ends_within);
    is_related && later_id > earlier.timeline.id && !earlier.has_seen(later_id) && !is_covered
}

/// Returns true if the target lies in a chain. A newest chain also has all times after its end.
fn has_target(chain: &Chain, target: Target, is_newest: bool) -> bool {
    match target {
        Target::Latest => is_newest,
        Target::Revision(revision) => {
            (chain.start().revision..=chain.end().revision).contains(&revision)
        }
        Target::Time(time_ms) => {
            chain.start().time_ms <= time_ms && (time_ms <= chain.last_mark_ms() || is_newest)
        }
    }
}

/// Returns the only one of `chains` whose timeline is not continued by that of another one. Fails if there are none or several.
fn only_latest_timeline<'a>(
    chains: &[&'a Chain],
    relations: &TimelineRelations<'_>,
) -> Result<&'a Chain, Error> {
    let mut latest = chains.to_vec();
    latest.retain(|earlier| {
        let continues =
            |later: &&Chain| relations.continues(later.timeline.id, earlier.timeline.id);
        !chains.iter().any(continues)
    });
    match latest.as_slice() {
        [] => Err(Error::NotCovered),
        [chain] => Ok(chain),
        several => Err(Error::Ambiguous(selectors(several))),
    }
}

/// Returns the chains that no other chain follows, continues or replaces: the candidates for the latest moment.
fn newest<'a>(
    archive: &Archive,
    chains: &[&'a Chain],
    relations: &TimelineRelations<'_>,
) -> Result<Vec<&'a Chain>, Error> {
    let mut last_in_timeline = chains.to_vec();
    last_in_timeline.retain(|chain| {
        let follows = |other: &&Chain| other.timeline == chain.timeline && other.follows(chain);
        !chains.iter().any(follows)
    });
    let mut unreplaced = last_in_timeline.clone();
    unreplaced.retain(|chain| relations.standing(chain.timeline.id) == Standing::Newest);
    let mut newest = Vec::new();
    for chain in Chain::without_continued(archive, unreplaced)? {
        // A longer chain of any timeline counts as a continuation, even if that timeline has been replaced.
        let mut longer = chains.to_vec();
        longer.retain(|other| other.end().position.index > chain.end().position.index);
        if !chain.is_continued(archive, &longer)? {
            newest.push(chain);
        }
    }
    if newest.is_empty() {
        // If notes were lost, timelines may replace each other in a cycle. Replacement is then ignored.
        return Chain::without_continued(archive, last_in_timeline);
    }
    Ok(newest)
}

/// Fails with [`Error::Ambiguous`] if a time lies in a gap of another timeline, and neither of the two has been replaced. The clients
/// of that time may have used the other timeline.
fn check_no_rival_lost(
    chain: &Chain,
    all: &[&Chain],
    relations: &TimelineRelations<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let is_newest = |chain: &Chain| relations.standing(chain.timeline.id) == Standing::Newest;
    if !is_newest(chain) {
        return Ok(());
    }
    for &rival in all {
        if rival.timeline == chain.timeline || !is_newest(rival) {
            continue;
        }
        // The rival's timeline has a gap if one of its chains begins after the time, and another one had begun by then.
        let begins_later = rival.start().time_ms > time_ms;
        let had_begun =
            |other: &&Chain| other.timeline == rival.timeline && other.start().time_ms <= time_ms;
        if begins_later && all.iter().any(had_begun) {
            return Err(Error::Ambiguous(selectors(&[rival, chain])));
        }
    }
    Ok(())
}

/// Fails with [`Error::Ambiguous`] if another timeline was still written between the end of a chain and the later `time_ms`. The
/// clients of that time may have used the other timeline.
fn check_not_outlived(
    chain: &Chain,
    all: &[&Chain],
    relations: &TimelineRelations<'_>,
    time_ms: u64,
) -> Result<(), Error> {
    let id = chain.timeline.id;
    let outlives = |other: &&Chain| {
        let other_id = other.timeline.id;
        let is_predecessor = relations.continues(id, other_id)
            || relations.standing(other_id) == Standing::Replaced(id);
        other_id != id
            && !is_predecessor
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

/// Returns the replay goal for the entry at `index` of `chain`. It includes the end of each of the `others` that
/// reaches that index and has the same history, so that the replay may use its objects too.
fn goal_of(archive: &Archive, chain: &Chain, others: &[&Chain], index: u64) -> Result<Goal, Error> {
    let mut ends = BTreeSet::new();
    for &other in others {
        if other.end().position.index < index {
            continue;
        }
        if other.is_continued(archive, &[chain])? || chain.is_continued(archive, &[other])? {
            ends.insert(other.end().position);
        }
    }
    let moment = Moment::Index(index);
    Ok(Goal { ends, moment })
}

/// Returns the entry for a time, and the chain that has it. All `chains` are of one cluster and have that time. `longest` are those
/// among them that no other one continues.
///
/// If the chains give different entries, the highest revision wins: two writers of one timeline date the same entries,
/// and the earlier time is more accurate. Successive timelines overlap in time only if a clock was wrong, so with
/// several `longest` chains all answers must agree.
fn entry_at_time<'a>(
    archive: &Archive,
    chains: &[&'a Chain],
    longest: &[&Chain],
    time_ms: u64,
) -> Result<(&'a Chain, Found), Error> {
    let mut answers = Vec::new();
    // The lowest and the highest possible revision in the chains that cannot resolve the time.
    let mut unknown_range = None;
    for chain in chains {
        match mark_at(archive, chain, time_ms) {
            Ok(found) => answers.push((*chain, found)),
            Err(Error::TimeUnknown { first, last }) => {
                let (lowest, highest) = unknown_range.unwrap_or((first, last));
                unknown_range = Some((lowest.min(first), highest.max(last)));
            }
            Err(error) => return Err(error),
        }
    }
    let revisions = answers.iter().map(|(_, found)| found.mark.revision);
    let lowest_revision = revisions.min().unwrap_or(i64::MAX);
    // An answer is doubtful if the next entries may have been applied before the time too. Such answers count only
    // if every chain has given one.
    let are_all_doubtful =
        unknown_range.is_none() && answers.iter().all(|(_, found)| found.is_doubtful);
    if !are_all_doubtful {
        answers.retain(|(_, found)| !found.is_doubtful);
    }
    let latest = answers
        .iter()
        .max_by_key(|(_, found)| (found.mark.revision, found.mark.index));
    let Some(&(chain, found)) = latest else {
        return Err(match unknown_range {
            Some((first, last)) => Error::TimeUnknown {
                first: first.min(lowest_revision),
                last,
            },
            None => Error::NotCovered,
        });
    };
    let do_all_agree = answers
        .iter()
        .all(|(_, other)| other.mark.revision == found.mark.revision);
    if longest.len() > 1 && !do_all_agree {
        return Err(Error::Ambiguous(selectors(longest)));
    }
    Ok((chain, found))
}

/// Widens the revisions in an [`Error::TimeUnknown`], and returns any other error unchanged.
///
/// The range is extended back to the end of each chain that ended by `time_ms`, but after one of the `dated` chains began in a later
/// timeline. The clock of that later timeline may have been behind.
fn with_earlier_ends(error: Error, all: &[&Chain], dated: &[&Chain], time_ms: u64) -> Error {
    let Error::TimeUnknown { mut first, last } = error else {
        return error;
    };
    for earlier in all {
        let end_ms = earlier.last_mark_ms();
        let overlaps =
            |later: &&Chain| later.timeline > earlier.timeline && later.start().time_ms < end_ms;
        if end_ms <= time_ms && dated.iter().any(overlaps) {
            first = first.min(earlier.end().revision);
        }
    }
    Error::TimeUnknown { first, last }
}

/// Returns the shortest selector of each chain. It names the branch only if several of the chains share a timeline.
pub fn selectors(chains: &[&Chain]) -> Vec<String> {
    let selector = |chain: &&Chain| {
        let in_timeline = chains
            .iter()
            .filter(|other| other.timeline == chain.timeline);
        let needs_branch = in_timeline.count() > 1;
        let selector = Selector {
            timeline: chain.timeline.id,
            branch: needs_branch.then_some(chain.end().position.hash),
        };
        selector.to_string()
    };
    chains.iter().map(selector).collect()
}

impl Selector {
    /// Returns true if a chain is in the named timeline and, if a branch is named, has a run or a base that ends with that hash.
    fn selects(&self, chain: &Chain) -> bool {
        if chain.timeline.id != self.timeline {
            return false;
        }
        let Some(branch) = self.branch else {
            return true;
        };
        let segment_ends = chain.runs_backwards().map(|run| run.span.end);
        let base_ends = chain.bases_backwards().map(|base| base.end);
        segment_ends
            .chain(base_ends)
            .any(|end| end.position.hash == branch)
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
        let Some((timeline, branch)) = text.split_once('@') else {
            return Ok(Self {
                timeline: text.parse()?,
                branch: None,
            });
        };
        Ok(Self {
            timeline: timeline.parse()?,
            branch: Some(u64::from_str_radix(branch, 16).map_err(drop)?),
        })
    }
}
