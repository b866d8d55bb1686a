//! The content of an archive, as its listings show it.
use crate::error::if_intact;
use crate::{Archive, BaseName, Chain, Error, Fault, Name, Note, Rehearsed, SegmentName, Timeline};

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
    /// Its segments with their sizes in bytes, ordered by their first index.
    pub segments: Vec<(SegmentName, u64)>,
    /// Its notes, in order.
    pub notes: Vec<Note>,
    /// Size of all its objects, in bytes.
    pub size_bytes: u64,
    /// Index of the oldest base that has not expired, and true if its mark is encrypted.
    pub(crate) oldest: Option<(u64, bool)>,
    /// Objects before that base, which are not deleted yet.
    pub(crate) expired: Vec<Name>,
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
            let mut names = archive.list(timeline, "bases", "")?;
            let last = TimelineCatalog::of_names(timeline, names.clone())
                .bases
                .pop();
            names.extend(archive.list(
                timeline,
                "log",
                &format!("{:016x}", last.map_or(0, |base| base.previous)),
            )?);
            Ok(TimelineCatalog::of_names(timeline, names))
        })
    }

    fn load_each(
        archive: &Archive,
        load: impl Fn(Timeline) -> Result<TimelineCatalog, Error>,
    ) -> Result<Self, Error> {
        let timelines = archive.timelines()?.into_iter().map(load);
        let mut timelines = timelines.collect::<Result<Vec<_>, _>>()?;
        timelines.retain(|timeline| timeline.size_bytes > 0 || !timeline.bases.is_empty());
        Ok(Self { timelines })
    }

    /// Removes the object that an error is about. Returns false if there is none.
    pub(super) fn remove(&mut self, error: &Error) -> bool {
        self.timelines.iter_mut().any(|own| {
            let is_kept = |name| !error.is_about(&own.timeline.path(name));
            let count = own.bases.len() + own.segments.len();
            own.bases.retain(|base| is_kept(Name::Base(*base)));
            own.segments.retain(|(s, _)| is_kept(Name::Segment(*s)));
            own.chains = Chain::find(own.timeline, &own.bases, &own.segments);
            own.bases.len() + own.segments.len() < count
        })
    }

    /// Returns the highest revision in any object.
    pub fn highest_revision(&self) -> i64 {
        let ends = self.timelines.iter().flat_map(|timeline| {
            let segments = timeline.segments.iter().map(|(name, _)| name.end);
            segments.chain(timeline.bases.iter().map(|base| base.end))
        });
        ends.map(|end| end.revision).max().unwrap_or(0)
    }
}

impl TimelineCatalog {
    pub(crate) fn load(archive: &Archive, timeline: Timeline) -> Result<Self, Error> {
        // A base is written after the segments before it, so in this order none of them seems to be missing.
        let mut names = archive.list(timeline, "bases", "")?;
        names.extend(archive.list(timeline, "log", "")?);
        Ok(Self::of_names(timeline, names))
    }

    pub(crate) fn of_names(timeline: Timeline, names: Vec<(Name, u64)>) -> Self {
        let marks = names.iter().filter_map(|(name, _)| match name {
            Name::Oldest(index, is_encrypted) => Some((*index, *is_encrypted)),
            _ => None,
        });
        let mut catalog = Self {
            timeline,
            chains: Vec::new(),
            bases: Vec::new(),
            verified: Vec::new(),
            damaged: Vec::new(),
            segments: Vec::new(),
            notes: Vec::new(),
            size_bytes: 0,
            oldest: marks.max(),
            expired: Vec::new(),
        };
        let oldest = catalog.oldest_index();
        let mut bases = Vec::new();
        for (name, size_bytes) in names {
            catalog.size_bytes = catalog.size_bytes.saturating_add(size_bytes);
            match name {
                name if is_before(&name, oldest) => catalog.expired.push(name),
                Name::Segment(segment) => catalog.segments.push((segment, size_bytes)),
                Name::Base(base) => bases.push((base, size_bytes)),
                Name::Note(note) => catalog.notes.push(note),
                Name::Oldest(..) => {}
            }
        }
        catalog.add_bases(&bases);
        catalog
            .bases
            .sort_by_key(|base| (base.end.position.index, base.end.time_ms));
        catalog
            .segments
            .sort_by_key(|(name, _)| (name.from, name.end.position));
        catalog.notes.sort_unstable();
        catalog.chains = Chain::find(timeline, &catalog.bases, &catalog.segments);
        catalog
    }

    /// Adds the listed bases, and compares their sizes with the notes. A note has only an index and a time, which the bases of two
    /// branches may share. So a note that fits one base says nothing about another.
    fn add_bases(&mut self, listed: &[(BaseName, u64)]) {
        let moment = |base: &BaseName| (base.end.position.index, base.end.time_ms);
        for &(base, size_bytes) in listed {
            let fits_another = |bytes: &u64| {
                let mut twins = listed.iter().filter(|(b, _)| moment(b) == moment(&base));
                *bytes != size_bytes && twins.any(|(_, twin_bytes)| twin_bytes == bytes)
            };
            let noted = self.verified_sizes(base).filter(|b| !fits_another(b));
            match noted.min_by_key(|bytes| bytes.abs_diff(size_bytes)) {
                Some(bytes) if bytes != size_bytes => {
                    self.damaged.push((base, Fault::of_size(size_bytes, bytes)));
                }
                noted => {
                    self.bases.push(base);
                    self.verified.extend(noted.map(|_| base));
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

    /// Returns the chains without those that another one has as a whole, as after two members have written at once. It may read
    /// a segment for each.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn branches(&self, archive: &Archive) -> Result<Vec<&Chain>, Error> {
        let mut kept: Vec<&Chain> = Vec::new();
        for chain in self.chains.iter().rev() {
            let mut wider = kept.clone();
            wider.retain(|other| other.start().position.index <= chain.start().position.index);
            if if_intact(chain.is_continued(archive, &wider))? != Some(true) {
                kept.push(chain);
            }
        }
        kept.reverse();
        Ok(kept)
    }

    /// Returns an error for each object that the names of others show to be missing or damaged.
    pub fn missing(&self) -> Vec<Error> {
        let oldest = self.oldest_index();
        let listed = || {
            self.bases
                .iter()
                .chain(self.damaged.iter().map(|(base, _)| base))
        };
        let has_base = |index: &u64| listed().any(|b| b.end.position.index == *index);
        let named = self.bases.iter().map(|base| base.previous).chain([oldest]);
        let named = named.filter(|index| *index >= oldest.max(1) && !has_base(index));
        let mut patterns: Vec<_> = named.map(|index| format!("{index:016x}-*")).collect();
        patterns.sort_unstable();
        patterns.dedup();
        if listed().next().is_none() && patterns.is_empty() {
            patterns.push("*".to_owned());
        }
        let dir = self.timeline.dir();
        let base = |pattern| Error::MissingBase(format!("{dir}/bases/{pattern}"));
        self.damage()
            .chain(patterns.into_iter().map(base))
            .chain(self.holes())
            .collect()
    }

    /// Returns an error for each range of entries that is neither in a segment nor in a recorded gap.
    pub(crate) fn holes(&self) -> impl Iterator<Item = Error> {
        let segments = self.segments.iter();
        let segments = segments.map(|(name, _)| (name.from.index, name.end.position.index));
        let gaps = self.bases.iter().map(|b| (b.log_end, b.end.position.index));
        let mut ranges: Vec<_> = segments.chain(gaps).collect();
        ranges.sort_unstable();
        let mut reached = ranges.first().map_or(0, |(after, _)| *after);
        let timeline = self.timeline;
        ranges.into_iter().filter_map(move |(after, last)| {
            let first = reached + 1;
            reached = reached.max(last);
            (first <= after).then_some(Error::MissingEntries {
                timeline,
                first,
                last: after,
            })
        })
    }

    /// Returns an error if objects reach further than any chain, because one is missing or damaged.
    pub(crate) fn check_end(&self) -> Result<(), Error> {
        let reached = self.end_index();
        let mut damage = self.damaged.iter().zip(self.damage());
        if let Some((_, error)) = damage.find(|((base, _), _)| base.end.position.index > reached) {
            return Err(error);
        }
        let is_beyond = |(name, _): &&(SegmentName, u64)| name.end.position.index > reached;
        match self.segments.iter().find(is_beyond) {
            Some(_) if self.bases.is_empty() => Err(Error::MissingBase(format!(
                "{}/bases/*",
                self.timeline.dir()
            ))),
            // Segments that begin earlier are those of a second writer, which have lost their own path.
            Some((name, _)) if name.from.index > reached => Err(Error::MissingEntries {
                timeline: self.timeline,
                first: reached + 1,
                last: name.from.index,
            }),
            _ => Ok(()),
        }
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

/// Returns true if nothing from the base at `index` on needs an object.
pub(crate) fn is_before(name: &Name, index: u64) -> bool {
    match name {
        Name::Segment(segment) => segment.end.position.index <= index,
        Name::Base(base) => base.end.position.index < index,
        Name::Oldest(marked, _)
        | Name::Note(Note::Suspect(marked, _) | Note::Verified(marked, ..)) => *marked < index,
        Name::Note(_) => false,
    }
}
