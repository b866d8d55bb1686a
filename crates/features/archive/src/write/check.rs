//! Checks that the store has what a restore of the newest moment needs, with the writer's own keys.
//!
//! | finding | remedy |
//! |---|---|
//! | the base has another size, or it or a segment after it is missing | a new takeover stores again what the log still has, and a base follows |
//! | a segment has another size, or cannot be read. A check reads those of other writers, and one more in turn | a base; nothing counts as archived until then |
//! | the base is from a member that was found to differ, or a rehearsal has failed with it | the same. Notes mark all bases of such a member |
//! | the base was not read back, or has an older key or other settings | a base |
use std::collections::{BTreeMap, BTreeSet};

use super::descent::note_others;
use super::session::Session;
use super::takeover::{TIMELINES_MAX, list_from};
use crate::error::if_intact;
use crate::read::search::{Edge, Goal, Route, Search};
use crate::{
    Archive, BaseName, Catalog, Chain, Checkpoint, Error, Fault, Name, Note, Report, Scope,
    SegmentName, Source, Target, Timeline, TimelineCatalog, WriterOptions,
};

/// Number of names in one response of a store. Long chains are listed as a whole so rarely that a check takes one response on average.
const PAGE_NAMES: usize = 1_000;
/// Largest number of segments whose sizes are remembered.
const SIZES_MAX: usize = 32_768;
/// Largest number of members that are remembered as having differed.
const DIVERGED_MAX: usize = 64;

/// Reason for a new base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The newest moment can be restored, and the base is outdated.
    Outdated,
    /// Objects are missing. The archive reaches as far as this.
    Missing(Checkpoint),
    /// An object cannot be used, for this reason.
    Unusable(String),
}

/// Objections to bases, from the reports of members.
#[derive(Default)]
pub(super) struct Doubts {
    /// Index at which each member was found to differ, by its id.
    diverged: BTreeMap<u64, u64>,
    /// Time of the base with which a rehearsal has failed.
    failed_base_ms: Option<u64>,
}

/// Progress of the checks in one session.
#[derive(Default)]
pub(super) struct Checks {
    /// End of the chain at the last check.
    end: Option<Checkpoint>,
    /// Number of checks that may begin at that end, and not at the base.
    short_checks: usize,
    /// Sizes of the segments that the session has stored or read, in bytes.
    sizes: BTreeMap<SegmentName, u64>,
    /// Last index of the segment that the last check has read.
    read_index: u64,
    /// Other timelines about which this one needs no further note.
    settled: BTreeSet<Timeline>,
    /// True if the newest other timelines, up to `TIMELINES_MAX`, are all in `settled`.
    are_settled: bool,
    /// Notes about other timelines at the last check.
    notes_of_others: Vec<Note>,
    /// True if a restore does not choose this timeline by itself.
    pub(super) needs_name: bool,
    /// Bases that are known to be from members that have not diverged.
    trusted_bases: Vec<BaseName>,
    /// The diverged members that were known when `trusted_bases` was computed.
    trusted_as_of: BTreeMap<u64, u64>,
}

/// One check.
pub(super) struct Check<'a> {
    pub(super) archive: &'a Archive,
    pub(super) options: &'a WriterOptions,
    pub(super) doubts: &'a Doubts,
    pub(super) session: &'a mut Session,
}

impl Checks {
    /// Returns true if the last check has reached this end.
    pub(super) fn has_reached(&self, end: Checkpoint) -> bool {
        self.end == Some(end)
    }

    pub(super) fn add_size(&mut self, name: SegmentName, size_bytes: u64) {
        self.sizes.insert(name, size_bytes);
        if self.sizes.len() > SIZES_MAX {
            self.sizes.pop_first();
        }
    }

    /// Compares the listed sizes of a route's segments with the remembered ones, and reads some segments whose size is not
    /// remembered. Fails if a segment is damaged. Returns true if all sizes were already remembered.
    fn examine(&mut self, archive: &Archive, segments: &[Edge]) -> Result<bool, Error> {
        for edge in segments {
            if let Some(&stored_bytes) = self.sizes.get(&edge.run.span)
                && stored_bytes != edge.run.size_bytes
            {
                return Err(Fault::of_size(edge.run.size_bytes, stored_bytes).of(&edge.path()));
            }
        }
        let newest = segments.iter().rev().take(SIZES_MAX);
        let unknown = newest.filter(|edge| !self.sizes.contains_key(&edge.run.span));
        let newly_checked = archive.check_segments(unknown)?;
        for edge in &newly_checked {
            self.add_size(edge.run.span, edge.run.size_bytes);
        }
        // Each check also reads one segment in round-robin order, to find damage that leaves the size unchanged.
        let next = segments
            .iter()
            .find(|edge| edge.run.span.end.position.index > self.read_index);
        if let Some(edge) = next.or(segments.first()) {
            archive.check(edge.timeline, Name::Segment(edge.run.span))?;
            self.read_index = edge.run.span.end.position.index;
        }
        Ok(newly_checked.is_empty())
    }

    /// Remembers the own timeline's notes about other timelines. If the store has lost one since the last check, all
    /// other timelines are examined again.
    fn compare_notes(&mut self, notes: &[Note]) {
        if !self.notes_of_others.iter().all(|note| notes.contains(note)) {
            self.unsettle();
        }
        let is_of_other = |note: &Note| matches!(note, Note::Covers(..) | Note::Seen(_));
        self.notes_of_others = notes.iter().copied().filter(is_of_other).collect();
    }

    /// Makes the next check look at all other timelines again.
    pub(super) fn unsettle(&mut self) {
        self.settled = BTreeSet::new();
        self.are_settled = false;
    }
}

impl Doubts {
    /// Records the diverged member and the failed rehearsal in a report. Returns true if either was not known yet.
    pub(super) fn hear(&mut self, report: &Report) -> bool {
        let mut is_news = report.failed_base_ms > self.failed_base_ms;
        self.failed_base_ms = self.failed_base_ms.max(report.failed_base_ms);
        if let Some((id, index)) = report.diverged
            && self.diverged.get(&id).is_none_or(|known| *known < index)
            && self.diverged.len() < DIVERGED_MAX
        {
            self.diverged.insert(id, index);
            is_news = true;
        }
        is_news
    }
}

impl Check<'_> {
    /// Checks the chain from `base` to the session's end. Returns the reason for a new base, if there is one. It also
    /// brings the timeline's notes up to date, and determines whether a restore must name this timeline.
    ///
    /// `looks_around` is true for the rarer, full check, which also reads the base's metadata and notes the other timelines.
    pub(super) fn run(
        mut self,
        base: BaseName,
        source: &mut dyn Source,
        looks_around: bool,
    ) -> Result<Option<Finding>, Error> {
        let mut catalog = TimelineCatalog::load_bases(self.archive, self.session.timeline)?;
        let times = catalog.bases.iter().map(|base| base.end.time_ms);
        self.session.base_times_ms = times.collect();
        self.mark_suspects(&mut catalog, source, looks_around)?;
        self.update_notes(&catalog)?;
        self.session.checks.compare_notes(&catalog.notes);
        if looks_around || !self.session.checks.are_settled {
            self.settle_others(&catalog, source)?;
        }
        self.await_put(&catalog, source, looks_around)?;
        if !catalog.bases.contains(&base) {
            return Ok(Some(Finding::Missing(Checkpoint::default())));
        }
        let mut result = self.check_base(&catalog, base, looks_around);
        if matches!(result, Ok(None | Some(Finding::Outdated))) {
            // The base is usable. A problem in the segments after it takes precedence over an outdated base.
            let chain_result = self.check_chain(base);
            if !matches!(chain_result, Ok(None)) {
                result = chain_result;
            }
        }
        if looks_around || self.session.checks.needs_name {
            self.update_needs_name(&catalog, source, looks_around)?;
        }
        match result {
            Err(error) if error.is_of_object() => Ok(Some(Finding::Unusable(error.to_string()))),
            result => result,
        }
    }

    /// Writes the notes that relate this timeline to the other ones that are not settled yet, and records if all now
    /// are.
    fn settle_others(
        &mut self,
        catalog: &TimelineCatalog,
        source: &mut dyn Source,
    ) -> Result<(), Error> {
        let checks = &mut self.session.checks;
        checks.are_settled = note_others(self.archive, source, catalog, &mut checks.settled)?;
        Ok(())
    }

    /// Updates whether a restore must name this timeline to choose it. If so, a check that `looks_around` notes all other timelines
    /// again, because a late object of a former writer may have extended one that was settled.
    fn update_needs_name(
        &mut self,
        catalog: &TimelineCatalog,
        source: &mut dyn Source,
        looks_around: bool,
    ) -> Result<(), Error> {
        self.session.checks.needs_name = self.needs_name()?;
        if looks_around && self.session.checks.needs_name {
            self.session.checks.unsettle();
            self.settle_others(catalog, source)?;
            self.session.checks.needs_name = self.needs_name()?;
        }
        Ok(())
    }

    /// Returns true if a restore of the newest moment must name this timeline. That is so if, because of other
    /// timelines, the default choice fails or is a history that lacks the session's end.
    fn needs_name(&self) -> Result<bool, Error> {
        let Session {
            timeline,
            end,
            checks,
            ..
        } = &*self.session;
        let is_only_timeline = checks.are_settled && checks.settled.is_empty();
        if is_only_timeline {
            return Ok(false);
        }
        let catalog = Catalog::load_ends(self.archive)?;
        let plan = match catalog.plan(self.archive, Target::Latest, Scope::default()) {
            Ok(plan) => plan,
            Err(error @ Error::Store(_)) => return Err(error),
            Err(_) => return Ok(true),
        };
        if plan.chain.timeline == *timeline {
            return Ok(false);
        }
        let contains_end = if_intact(plan.chain.contains(self.archive, end.position))?;
        Ok(contains_end != Some(true))
    }

    /// Makes the session note the first client put of the timeline. If a later timeline has been seen, each check that `looks_around`
    /// makes it note the next put too, which shows that clients still use this one.
    fn await_put(
        &mut self,
        catalog: &TimelineCatalog,
        source: &mut dyn Source,
        looks_around: bool,
    ) -> Result<(), Error> {
        let has_rival = catalog
            .notes
            .iter()
            .any(|note| matches!(note, Note::Seen(_)));
        if catalog.written_ms().is_none()
            && let Some(descent) = self.session.descent
        {
            self.session.awaits_put = Some((descent.origin_revision, 0));
        } else if has_rival && looks_around {
            let revision = source.snapshot()?.revision;
            self.session.awaits_put = Some((revision, source.time_ms()));
        }
        self.session.note_put(self.archive, source)
    }

    /// Writes the notes of the timeline's descent and source cluster if they are missing. Deletes the notes of a stop, and all notes of
    /// a put but the latest.
    fn update_notes(&mut self, catalog: &TimelineCatalog) -> Result<(), Error> {
        let archive = self.archive;
        let timeline = catalog.timeline;
        match (catalog.descent(), self.session.descent) {
            (None, Some(known)) => archive.put_note(timeline, Note::Descent(known))?,
            (stored, _) => self.session.descent = stored,
        }
        if let Some(source_id) = self.options.source_id {
            let shadows = Note::Shadows(source_id);
            if !catalog.notes.contains(&shadows) {
                archive.put_note(timeline, shadows)?;
            }
            let parted = Note::Parted(source_id);
            if self.options.has_parted && !catalog.notes.contains(&parted) {
                archive.put_note(timeline, parted)?;
            }
        }
        let is_outdated = |note: &Note| match note {
            Note::Written(time_ms) => Some(*time_ms) < catalog.written_ms(),
            Note::Stopped(_) => true,
            _ => false,
        };
        let outdated = catalog.notes.iter().copied().filter(is_outdated);
        // The error is ignored: if the store refuses deletions, later notes and segments supersede the outdated notes.
        let _ = archive.delete(timeline, outdated.map(Name::Note));
        Ok(())
    }

    /// Marks the bases of diverged members as suspect. With `looks_around` it does that in the cluster's other timelines too.
    fn mark_suspects(
        &mut self,
        catalog: &mut TimelineCatalog,
        source: &dyn Source,
        looks_around: bool,
    ) -> Result<(), Error> {
        let archive = self.archive;
        let diverged = &self.doubts.diverged;
        let checks = &self.session.checks;
        // After a new divergence, all bases must be examined again.
        let still_trusted = if checks.trusted_as_of == *diverged {
            checks.trusted_bases.as_slice()
        } else {
            &[]
        };
        let mut trusted = self.mark_in(catalog, still_trusted)?;
        if !looks_around {
            // Keep the results for the other timelines, which this check does not examine.
            trusted.extend(
                still_trusted
                    .iter()
                    .filter(|base| !catalog.bases.contains(base)),
            );
        } else if !diverged.is_empty() {
            let lineage = source.history();
            let mut others = archive.timelines_of(catalog.timeline.cluster_id)?;
            others.retain(|other| *other != catalog.timeline);
            for other in others.into_iter().rev().take(TIMELINES_MAX) {
                let mut other = TimelineCatalog::load_bases(archive, other)?;
                let may_share_lineage = other
                    .descent()
                    .is_none_or(|descent| lineage.has_part(descent.branch));
                if may_share_lineage {
                    trusted.extend(self.mark_in(&mut other, still_trusted)?);
                }
            }
        }
        self.session.checks.trusted_bases = trusted;
        self.session.checks.trusted_as_of = diverged.clone();
        Ok(())
    }

    /// Marks each base as suspect whose writer was found to have diverged at or after its index. If the writer is unknown, any such
    /// member counts. Skips the `trusted` bases. Returns the bases that are not suspect.
    fn mark_in(
        &self,
        catalog: &mut TimelineCatalog,
        trusted: &[BaseName],
    ) -> Result<Vec<BaseName>, Error> {
        for base in catalog.bases.clone() {
            let index = base.end.position.index;
            let diverged_ids: Vec<u64> = self
                .doubts
                .diverged
                .iter()
                .filter(|(_, diverged_index)| **diverged_index >= index)
                .map(|(member_id, _)| *member_id)
                .collect();
            if diverged_ids.is_empty() || trusted.contains(&base) || catalog.is_suspect(&base) {
                continue;
            }
            let metadata = if_intact(self.archive.metadata(catalog.timeline, base))?;
            let writer_id = metadata.map_or(0, |metadata| metadata.member_id);
            let is_writer_unknown = writer_id == 0;
            if is_writer_unknown || diverged_ids.contains(&writer_id) {
                let note = Note::Suspect(index, base.end.time_ms);
                self.archive.put_note(catalog.timeline, note)?;
                catalog.notes.push(note);
            }
        }
        let bases = catalog.bases.iter().copied();
        Ok(bases.filter(|base| !catalog.is_suspect(base)).collect())
    }

    /// Returns the reason to replace the session's base, if there is one. With `reads_base` it also compares the base's
    /// apply settings with the member's, and on a session's first check its key with the current encryption key.
    fn check_base(
        &self,
        catalog: &TimelineCatalog,
        base: BaseName,
        reads_base: bool,
    ) -> Result<Option<Finding>, Error> {
        let archive = self.archive;
        let timeline = catalog.timeline;
        let unusable = |why: &str| Ok(Some(Finding::Unusable(why.to_owned())));
        if catalog.is_suspect(&base) {
            return unusable("its newest base snapshot is from a diverged member");
        }
        if self.doubts.failed_base_ms == Some(base.end.time_ms) {
            return unusable("its newest base snapshot failed a rehearsal");
        }
        if !catalog.is_verified(base) {
            return Ok(Some(Finding::Outdated));
        }
        if !reads_base {
            return Ok(None);
        }
        let has_other_settings =
            archive.metadata(timeline, base)?.settings != self.options.settings;
        let is_first_check = self.session.checks.end.is_none();
        let has_old_key = is_first_check
            && archive.key_of(timeline, Name::Base(base))? != archive.key_ids().first().copied();
        Ok((has_old_key || has_other_settings).then_some(Finding::Outdated))
    }

    /// Checks that intact segments lead from `base` to the session's end. Returns [`Finding::Missing`] if they end earlier.
    ///
    /// Listing a long chain takes several requests. So after a check from the base, one short check for each [`PAGE_NAMES`] segments
    /// begins at the end that the previous check has reached.
    fn check_chain(&mut self, base: BaseName) -> Result<Option<Finding>, Error> {
        let Session {
            timeline,
            end,
            checks,
            ..
        } = &mut *self.session;
        let is_after_base = |end: &Checkpoint| end.position.index > base.end.position.index;
        let from = checks
            .end
            .filter(|end| checks.short_checks > 0 && is_after_base(end));
        // A short check treats the previous end as if it were a base, so that only the later segments are listed.
        let start = BaseName {
            end: from.unwrap_or(base.end),
            ..base
        };
        let tail = list_from(self.archive, *timeline, start)?;
        let mut search = Search::new(std::slice::from_ref(&tail), *timeline);
        let examine = |route: &Route| {
            let is_known = checks.examine(self.archive, &route.segments)?;
            Ok((is_known, route.segments.len()))
        };
        let Some((is_known, count)) = search.run(self.archive, &Goal::at(end.position), examine)?
        else {
            // No route reaches the end. Report a damaged segment if there was one, or else how far the chain reaches.
            if let Some(error) = search.skipped.into_iter().next() {
                return Err(error);
            }
            let mut ends = tail.chains.iter().map(Chain::end);
            let reached = ends.rfind(|reached| reached.position.index < end.position.index);
            return Ok(Some(Finding::Missing(reached.unwrap_or(start.end))));
        };
        // While there are segments that had not been read before, the next check begins at the base again.
        checks.short_checks = match from {
            _ if !is_known => 0,
            Some(_) => checks.short_checks - 1,
            None => count / PAGE_NAMES,
        };
        checks.end = Some(*end);
        Ok(None)
    }
}
