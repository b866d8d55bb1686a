//! The content of an archive, as its listings show it.
use super::runs::RunBuilder;
use crate::error::if_intact;
use crate::{
    Archive, BaseName, Chain, Error, Fault, Name, Note, Rehearsed, Run, Selector, Timeline,
};

/// All timelines of an archive.
#[derive(Clone)]
pub struct Catalog {
    /// The timelines that have objects, in order.
    pub timelines: Vec<TimelineCatalog>,
}

/// The objects of one timeline, without those that have expired.
#[derive(Clone, Debug)]
pub struct TimelineCatalog {
    /// The timeline.
    pub timeline: Timeline,
    /// Its chains, ordered by their last index.
    pub chains: Vec<Chain>,
    /// Its bases, the oldest first.
    pub bases: Vec<BaseName>,
    /// Those of them that were read back after they were stored, and still have that size.
    verified: Vec<BaseName>,
    /// Bases whose size has changed since they were verified. They count as missing.
    pub(crate) damaged: Vec<(BaseName, Fault)>,
    /// Its segments, ordered by their first index.
    pub runs: Vec<Run>,
    /// Its notes, in order.
    pub notes: Vec<Note>,
    /// Size of all its objects, in bytes.
    pub size_bytes: u64,
    /// Index of the oldest base that has not expired, and true if its mark is encrypted.
    pub(crate) oldest: Option<(u64, bool)>,
    /// Objects before that base which are not deleted yet, except the segments.
    pub(crate) expired: Vec<Name>,
    /// True if segments before that base are not deleted yet.
    pub(crate) has_expired_segments: bool,
}

impl Catalog {
    /// Lists an archive.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn load(archive: &Archive) -> Result<Self, Error> {
        Self::load_each(archive, |timeline| TimelineCatalog::load(archive, timeline))
    }

    /// Lists an archive without the segments before each timeline's last two bases. That suffices to plan the newest moment.
    pub(crate) fn load_ends(archive: &Archive) -> Result<Self, Error> {
        Self::load_each(archive, |timeline| {
            let catalog = TimelineCatalog::load_bases(archive, timeline)?;
            let previous_index = catalog.bases.last().map_or(0, |base| base.previous);
            catalog.with_segments(archive, previous_index.saturating_sub(1))
        })
    }

    /// Calls `load` for each timeline of an archive, and leaves out the empty ones.
    fn load_each(
        archive: &Archive,
        load: impl Fn(Timeline) -> Result<TimelineCatalog, Error>,
    ) -> Result<Self, Error> {
        let timelines = archive.timelines()?.into_iter().map(load);
        let mut timelines = timelines.collect::<Result<Vec<_>, _>>()?;
        timelines.retain(|timeline| timeline.size_bytes > 0 || !timeline.bases.is_empty());
        Ok(Self { timelines })
    }

    /// Removes the base or segment that `error` concerns, and recomputes the chains. Returns false if the catalog has
    /// no such object.
    pub(super) fn remove(&mut self, archive: &Archive, error: &Error) -> Result<bool, Error> {
        for catalog in &mut self.timelines {
            if let Some(name) = error.object_in(catalog.timeline) {
                return catalog.remove(archive, name);
            }
        }
        Ok(false)
    }

    /// Returns a selector of the same chains whose branch is the end of a run or a base, unless no object ends there.
    pub(super) fn resolve(&self, archive: &Archive, selector: Selector) -> Result<Selector, Error> {
        let mut timelines = self.timelines.iter();
        let catalog = timelines.find(|catalog| catalog.timeline.id == selector.timeline);
        let Some((catalog, hash)) = catalog.zip(selector.branch) else {
            return Ok(selector);
        };
        let ends_there = |run: &Run| run.span.end.position.hash == hash;
        let is_base = catalog
            .bases
            .iter()
            .any(|base| base.end.position.hash == hash);
        if is_base || catalog.runs.iter().any(ends_there) {
            return Ok(selector);
        }
        for run in catalog.runs.iter().rev() {
            if run
                .unfold(archive, catalog.timeline)?
                .iter()
                .any(ends_there)
            {
                let branch = Some(run.span.end.position.hash);
                return Ok(Selector { branch, ..selector });
            }
        }
        Ok(selector)
    }

    /// Returns the highest revision in any object.
    pub fn highest_revision(&self) -> i64 {
        let ends = self.timelines.iter().flat_map(|timeline| {
            let segments = timeline.runs.iter().map(|run| run.span.end);
            segments.chain(timeline.bases.iter().map(|base| base.end))
        });
        ends.map(|end| end.revision).max().unwrap_or(0)
    }
}

impl TimelineCatalog {
    pub(crate) fn load(archive: &Archive, timeline: Timeline) -> Result<Self, Error> {
        // A base is written after the segments before it, so in this order none of them seems to be missing.
        Self::load_bases(archive, timeline)?.with_segments(archive, 0)
    }

    /// Completes a catalog of bases with the segments that begin after the entry at `index`.
    fn with_segments(mut self, archive: &Archive, index: u64) -> Result<Self, Error> {
        let bases = self.bases.iter().map(|base| base.end.position).collect();
        let mut runs = RunBuilder::new(bases, archive.sizes().run_segments);
        for listed in archive.segments(self.timeline, index, usize::MAX) {
            let segment = listed?;
            self.size_bytes = self.size_bytes.saturating_add(segment.size_bytes);
            match is_before(&Name::Segment(segment.span), self.oldest_index()) {
                true => self.has_expired_segments = true,
                false => runs.add(segment),
            }
        }
        self.runs = runs.finish();
        self.find_chains();
        Ok(self)
    }

    fn find_chains(&mut self) {
        self.runs
            .sort_by_key(|run| (run.span.from, run.span.end.position));
        self.chains = Chain::find(self.timeline, &self.bases, &self.runs);
    }

    /// Removes a base or a segment. Returns false if the catalog does not have it.
    fn remove(&mut self, archive: &Archive, name: Name) -> Result<bool, Error> {
        let count_before = self.bases.len() + self.segment_count();
        self.bases.retain(|base| Name::Base(*base) != name);
        if let Name::Segment(segment) = name {
            let overlapping = Vec::from_iter(self.runs.extract_if(.., |run| run.overlaps(segment)));
            for run in overlapping {
                self.runs.extend(run.unfold(archive, self.timeline)?);
            }
            self.runs.retain(|run| run.span != segment);
        }
        self.find_chains();
        Ok(self.bases.len() + self.segment_count() < count_before)
    }

    /// Returns the number of its segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.runs.iter().map(|run| run.count).sum()
    }

    /// Builds the catalog of a timeline from the names of its objects and their sizes in bytes.
    ///
    /// Objects before the highest expiry marker (`Name::Oldest`) only go into `expired`, and into the total size.
    pub(crate) fn of_names(timeline: Timeline, names: Vec<(Name, u64)>) -> Self {
        let oldest_marks = names.iter().filter_map(|(name, _)| match name {
            Name::Oldest(index, is_encrypted) => Some((*index, *is_encrypted)),
            _ => None,
        });
        let mut catalog = Self {
            timeline,
            chains: Vec::new(),
            bases: Vec::new(),
            verified: Vec::new(),
            damaged: Vec::new(),
            runs: Vec::new(),
            notes: Vec::new(),
            size_bytes: 0,
            oldest: oldest_marks.max(),
            expired: Vec::new(),
            has_expired_segments: false,
        };
        let oldest = catalog.oldest_index();
        let mut bases = Vec::new();
        for (name, size_bytes) in names {
            catalog.size_bytes = catalog.size_bytes.saturating_add(size_bytes);
            match name {
                name if is_before(&name, oldest) => catalog.expired.push(name),
                Name::Segment(segment) => catalog.runs.push(Run::of(segment, size_bytes)),
                Name::Base(base) => bases.push((base, size_bytes)),
                Name::Note(note) => catalog.notes.push(note),
                Name::Oldest(..) => {}
            }
        }
        catalog.add_bases(&bases);
        catalog
            .bases
            .sort_by_key(|base| (base.end.position.index, base.end.time_ms));
        catalog.notes.sort_unstable();
        catalog.find_chains();
        catalog
    }

    /// Adds each listed base to `bases`, or to `damaged` if its size differs from the one in its [`Note::Verified`].
    ///
    /// A note has only an index and a time, which the bases of two branches may share. So a note that fits one base says nothing
    /// about another.
    fn add_bases(&mut self, listed: &[(BaseName, u64)]) {
        let moment = |base: &BaseName| (base.end.position.index, base.end.time_ms);
        for &(base, size_bytes) in listed {
            let fits_another_base = |noted_bytes: u64| {
                noted_bytes != size_bytes
                    && listed.iter().any(|(other, other_bytes)| {
                        moment(other) == moment(&base) && *other_bytes == noted_bytes
                    })
            };
            let closest_noted_bytes = self
                .verified_sizes(base)
                .filter(|noted_bytes| !fits_another_base(*noted_bytes))
                .min_by_key(|noted_bytes| noted_bytes.abs_diff(size_bytes));
            match closest_noted_bytes {
                None => self.bases.push(base),
                Some(noted_bytes) if noted_bytes == size_bytes => {
                    self.bases.push(base);
                    self.verified.push(base);
                }
                Some(noted_bytes) => {
                    let fault = Fault::of_size(size_bytes, noted_bytes);
                    self.damaged.push((base, fault));
                }
            }
        }
    }

    /// Lists the bases and the notes of a timeline, and leaves out its segments.
    pub(crate) fn load_bases(archive: &Archive, timeline: Timeline) -> Result<Self, Error> {
        Ok(Self::of_names(
            timeline,
            archive.list(timeline, "bases", "")?,
        ))
    }

    /// Returns true if the writer of a base was later found to differ from the other members.
    pub fn is_suspect(&self, base: &BaseName) -> bool {
        self.notes
            .contains(&Note::Suspect(base.end.position.index, base.end.time_ms))
    }

    /// Returns true if a base was read back after it was stored. Releases up to 0.1.2 did not do that.
    pub(crate) fn is_verified(&self, base: BaseName) -> bool {
        self.verified.contains(&base)
    }

    /// Returns the size in bytes from each [`Note::Verified`] that has the index and the time of a base.
    fn verified_sizes(&self, BaseName { end, .. }: BaseName) -> impl Iterator<Item = u64> {
        self.notes.iter().filter_map(move |note| match *note {
            Note::Verified(index, time_ms, bytes)
                if (index, time_ms) == (end.position.index, end.time_ms) =>
            {
                Some(bytes)
            }
            _ => None,
        })
    }

    /// Returns an error for each base whose size has changed.
    pub(crate) fn damage(&self) -> impl Iterator<Item = Error> {
        self.damaged
            .iter()
            .map(|(base, fault)| fault.clone().of(&self.timeline.path(Name::Base(*base))))
    }

    /// Returns the id of the cluster of which its writer is a shadow.
    pub fn source_id(&self) -> Option<u64> {
        self.notes.iter().find_map(|note| match note {
            Note::Shadows(id) => Some(*id),
            _ => None,
        })
    }

    /// Returns the last rehearsal that has succeeded.
    pub fn rehearsed(&self) -> Option<Rehearsed> {
        self.notes.iter().rev().find_map(|note| match note {
            Note::Rehearsed(rehearsed) => Some(*rehearsed),
            _ => None,
        })
    }

    /// Returns the chains, except those that lie entirely within another one. Such chains arise when two members write at once.
    /// It may read a segment for each chain.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn branches(&self, archive: &Archive) -> Result<Vec<&Chain>, Error> {
        let mut kept: Vec<&Chain> = Vec::new();
        // Visit the chains that end last first, so that each is compared only with those that reach at least as far.
        for chain in self.chains.iter().rev() {
            let mut covering = kept.clone();
            covering.retain(|other| other.start().position.index <= chain.start().position.index);
            // If the segment that would prove containment is damaged, the chain is kept.
            let is_contained = if_intact(chain.is_continued(archive, &covering))?.unwrap_or(false);
            if !is_contained {
                kept.push(chain);
            }
        }
        kept.reverse();
        Ok(kept)
    }

    /// Returns an error for each object that the names of others show to be missing or damaged.
    pub fn missing(&self) -> Vec<Error> {
        let oldest = self.oldest_index();
        let damaged = self.damaged.iter().map(|(base, _)| base);
        let listed = self.bases.iter().chain(damaged);
        let is_listed = |index: u64| listed.clone().any(|base| base.end.position.index == index);
        // Each base refers to the previous base, and the expiry marker to the oldest base. The index 0 stands for none.
        let referenced = self.bases.iter().map(|base| base.previous).chain([oldest]);
        let mut patterns = Vec::new();
        for index in referenced {
            let must_exist = index > 0 && index >= oldest;
            if must_exist && !is_listed(index) {
                patterns.push(format!("{index:016x}-*"));
            }
        }
        patterns.sort_unstable();
        patterns.dedup();
        // Every timeline begins with a base. If there is none, that is an error even if no name refers to one.
        let has_no_base = self.bases.is_empty() && self.damaged.is_empty();
        if has_no_base && patterns.is_empty() {
            patterns.push("*".to_owned());
        }
        let dir = self.timeline.dir();
        let missing_bases = patterns
            .into_iter()
            .map(|pattern| Error::MissingBase(format!("{dir}/bases/{pattern}")));
        self.damage()
            .chain(missing_bases)
            .chain(self.holes())
            .collect()
    }

    /// Returns an error for each range of entries that is neither in a segment nor in a recorded gap. A base records a
    /// gap if the writer could not archive the entries between its `log_end` and its own index.
    pub(crate) fn holes(&self) -> impl Iterator<Item = Error> {
        // Each range is a pair: the index before its first entry, and the index of its last entry.
        let spans = self.runs.iter().map(|run| run.span);
        let segments = spans.map(|span| (span.from.index, span.end.position.index));
        let gaps = self
            .bases
            .iter()
            .map(|base| (base.log_end, base.end.position.index));
        let mut ranges: Vec<_> = segments.chain(gaps).collect();
        ranges.sort_unstable();
        let mut covered_index = ranges.first().map_or(0, |(from, _)| *from);
        let timeline = self.timeline;
        ranges.into_iter().filter_map(move |(from, end)| {
            let first_uncovered = covered_index + 1;
            covered_index = covered_index.max(end);
            if first_uncovered > from {
                return None;
            }
            Some(Error::MissingEntries {
                timeline,
                first: first_uncovered,
                last: from,
            })
        })
    }

    /// Fails if the listing shows entries beyond the end of the last chain, which a missing or damaged object cuts off.
    pub(crate) fn check_end(&self) -> Result<(), Error> {
        let end_index = self.end_index();
        for ((base, _), error) in self.damaged.iter().zip(self.damage()) {
            if base.end.position.index > end_index {
                return Err(error);
            }
        }
        let mut spans = self.runs.iter().map(|run| run.span);
        let Some(unreached) = spans.find(|span| span.end.position.index > end_index) else {
            return Ok(());
        };
        if self.bases.is_empty() {
            let pattern = format!("{}/bases/*", self.timeline.dir());
            return Err(Error::MissingBase(pattern));
        }
        // A segment that begins within the chain does not prove a loss: it is from a second writer, whose earlier
        // segments do not connect to a base.
        if unreached.from.index > end_index {
            return Err(Error::MissingEntries {
                timeline: self.timeline,
                first: end_index + 1,
                last: unreached.from.index,
            });
        }
        Ok(())
    }

    /// Returns the index at which its last chain ends.
    pub(crate) fn end_index(&self) -> u64 {
        self.chains
            .last()
            .map_or(0, |chain| chain.end().position.index)
    }

    pub(crate) fn oldest_index(&self) -> u64 {
        self.oldest.map_or(0, |(index, _)| index)
    }
}

/// Returns true if an object lies before the base at `index`, so that no restore from that base or a later one needs it.
pub(crate) fn is_before(name: &Name, index: u64) -> bool {
    match name {
        Name::Segment(segment) => segment.end.position.index <= index,
        Name::Base(base) => base.end.position.index < index,
        Name::Oldest(marked, _)
        | Name::Note(Note::Suspect(marked, _) | Note::Verified(marked, ..)) => *marked < index,
        Name::Note(_) => false,
    }
}
