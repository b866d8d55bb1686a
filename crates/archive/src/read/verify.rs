//! Checks every object of a timeline, by a replay from each base to the next.
use std::collections::BTreeSet;

use quorate_core::Stores;

use crate::{
    Archive, Error, Fault, History, Name, Replay, ReplayOptions, SegmentName, TimelineCatalog,
};

/// Result of a verification.
#[derive(Debug, Default)]
pub struct Verified {
    /// Number of the entries that were replayed.
    pub entries: u64,
    /// Number of the bases that equal the replay of the entries before them.
    pub matching_bases: usize,
    /// Revision and `HashKV` at the end of the last history, if the replay has reached it.
    pub hash: Option<(i64, u32)>,
    /// Objects that are missing or damaged.
    pub problems: Vec<Error>,
}

struct Verifier<'a> {
    archive: &'a Archive,
    options: ReplayOptions<'a>,
    result: Verified,
    /// Segments that a replay has read.
    replayed: BTreeSet<SegmentName>,
}

/// Replays all histories of a timeline, and reads the objects that belong to none. Like a restore, it replays from no suspect base.
///
/// # Errors
/// Those that say nothing about the archive: [`Error::Store`], [`Error::Local`], [`Error::Image`].
pub fn verify(
    archive: &Archive,
    catalog: &TimelineCatalog,
    options: ReplayOptions<'_>,
) -> Result<Verified, Error> {
    let mut verifier = Verifier {
        archive,
        options,
        result: Verified::default(),
        replayed: BTreeSet::new(),
    };
    verifier.result.problems = catalog.missing();
    let branches = catalog.branches(archive)?;
    for history in &branches {
        verifier.replay(history)?;
    }
    for (name, _) in &catalog.segments {
        if !verifier.replayed.contains(name) {
            verifier.note(archive.read_segment(catalog.timeline, *name))?;
        }
    }
    for base in catalog
        .bases
        .iter()
        .chain(catalog.damaged.iter().map(|(base, _)| base))
    {
        if catalog.is_suspect(base) || !branches.iter().any(|h| h.bases.contains(base)) {
            verifier.note(archive.check(catalog.timeline, Name::Base(*base)))?;
        }
    }
    if let Some((index, is_encrypted)) = catalog.oldest {
        verifier.note(archive.check(catalog.timeline, Name::Oldest(index, is_encrypted)))?;
    }
    let mut result = verifier.result;
    if result.problems.iter().any(is_missing) {
        // The writer may have deleted them meanwhile, because they have expired.
        let now = TimelineCatalog::load(archive, catalog.timeline)?;
        if now.oldest_index() > catalog.oldest_index() {
            return verify(archive, &now, options);
        }
    }
    let mut texts = BTreeSet::new();
    result
        .problems
        .retain(|error| texts.insert(error.to_string()));
    Ok(result)
}

impl Verifier<'_> {
    fn replay(&mut self, history: &History) -> Result<(), Error> {
        let mut state: Option<Replay> = None;
        for base in history
            .bases
            .iter()
            .filter(|base| !history.suspects.contains(base))
        {
            let replayed = self.advance(state, history, base.end.position.index)?;
            let loaded = Replay::load(self.archive, history.timeline, *base, self.options);
            let loaded = self.note(loaded)?;
            if let Some((replayed, loaded)) = replayed.as_ref().zip(loaded.as_ref()) {
                match difference(replayed.stores(), loaded.stores()) {
                    None => self.result.matching_bases += 1,
                    Some(part) => {
                        let path = history.timeline.path(Name::Base(*base));
                        self.result.problems.push(Fault::Differs(part).of(&path));
                    }
                }
            }
            state = loaded.or(replayed);
        }
        let end = self.advance(state, history, history.end().position.index)?;
        let hash = |end: Replay| Some((end.revision(), end.stores().kv.reader().hash_kv(0).ok()?));
        self.result.hash = end.and_then(hash).map(|(revision, kv)| (revision, kv.hash));
        Ok(())
    }

    /// Returns the state at `index`, or `None` if it cannot be reached.
    fn advance(
        &mut self,
        state: Option<Replay>,
        history: &History,
        index: u64,
    ) -> Result<Option<Replay>, Error> {
        let Some(mut state) = state else {
            return Ok(None);
        };
        let from = state.index();
        let advanced = state.advance(self.archive, history, index, None, self.options);
        self.result.entries += state.index() - from;
        let segments = history.segments_after(from).iter();
        let names = segments.map(|(name, _)| *name);
        (self.replayed).extend(names.take_while(|name| name.end.position.index <= state.index()));
        Ok(self.note(advanced)?.map(|()| state))
    }

    /// Adds the error of an object to the problems, and returns any other.
    fn note<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(error) if error.is_of_object() => {
                self.result.problems.push(error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

fn is_missing(error: &Error) -> bool {
    match error {
        Error::Object { fault, .. } => *fault == Fault::Missing,
        error => matches!(error, Error::MissingEntries { .. } | Error::MissingBase(_)),
    }
}

/// Returns the first part in which two states differ.
fn difference(replayed: &Stores, base: &Stores) -> Option<String> {
    let hash = |stores: &Stores| stores.kv.reader().hash_kv(0).ok();
    // After a compaction at revision 0, only the member that has applied it responds with the hash of that compaction.
    let hashes = hash(replayed).zip(hash(base));
    let has_same_hash = hashes.is_some_and(|(a, b)| a == b || a.hash_revision == 0);
    let users = |stores: &Stores| (stores.auth.user_list(), stores.auth.role_list());
    let revision = |stores: &Stores| stores.kv.current_revision();
    let parts = [
        ("revision", revision(replayed) == revision(base)),
        ("HashKV", has_same_hash),
        ("leases", replayed.lessor.leases() == base.lessor.leases()),
        ("users and roles", users(replayed) == users(base)),
    ];
    let (part, _) = parts.into_iter().find(|(_, is_equal)| !is_equal)?;
    Some(part.to_owned())
}
