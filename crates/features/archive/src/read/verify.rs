//! Checks every object of a timeline, by a replay from each base to the next.
use std::collections::BTreeSet;

use quorate_core::Stores;

use super::search::{Goal, Route, Search, Start};
use crate::{
    Archive, Error, Fault, Name, Position, Replay, ReplayOptions, Run, SegmentName, Timeline,
    TimelineCatalog,
};

/// Result of a verification.
#[derive(Debug, Default)]
pub struct Verified {
    /// Number of the entries that were replayed.
    pub entries: u64,
    /// Number of the bases that equal the replay of the entries before them.
    pub matching_bases: usize,
    /// Revision and `HashKV` at the end of the last chain, if the replay has reached it.
    pub hash: Option<(i64, u32)>,
    /// Objects that are missing or damaged.
    pub problems: Vec<Error>,
}

struct Verifier<'a> {
    archive: &'a Archive,
    options: ReplayOptions<'a>,
    result: Verified,
    /// The search among all segments, and the bases that were loaded so far.
    search: Search,
    /// State of the last of these bases.
    loaded: Option<Replay>,
    /// The last segment of each run that no replay has read.
    unread: BTreeSet<SegmentName>,
}

/// Replays all chains of a timeline, and reads the objects that belong to none. Like a restore, it replays from no suspect base.
///
/// # Errors
/// Those that say nothing about the archive: [`Error::Store`], [`Error::Local`], [`Error::Image`].
pub fn verify(
    archive: &Archive,
    catalog: &TimelineCatalog,
    options: ReplayOptions<'_>,
) -> Result<Verified, Error> {
    let timeline = catalog.timeline;
    let mut search = Search::new(std::slice::from_ref(catalog), timeline);
    // The search starts without bases. `compare` adds each after loading it, so a base is replayed from earlier ones
    // only.
    let bases = std::mem::take(&mut search.bases);
    let mut verifier = Verifier {
        archive,
        options,
        result: Verified::default(),
        search,
        loaded: None,
        unread: catalog.runs.iter().map(Run::last).collect(),
    };
    verifier.result.problems = catalog.missing();
    for base in bases.into_iter().filter(|base| !base.is_suspect) {
        verifier.compare(base)?;
    }
    for chain in catalog.branches(archive)? {
        let end = verifier.replay_to(chain.end().position)?;
        verifier.result.hash = end.and_then(revision_and_hash);
    }
    for run in &catalog.runs {
        if verifier.unread.contains(&run.last()) {
            verifier.check_run(timeline, run)?;
        }
    }
    // The remaining objects were not needed for a replay, so only their checksums are verified.
    let suspects = catalog.bases.iter().filter(|base| catalog.is_suspect(base));
    for base in suspects.chain(catalog.damaged.iter().map(|(base, _)| base)) {
        verifier.record_damage(archive.check(timeline, Name::Base(*base)))?;
    }
    if let Some((index, is_encrypted)) = catalog.oldest {
        verifier.record_damage(archive.check(timeline, Name::Oldest(index, is_encrypted)))?;
    }
    let mut result = verifier.result;
    if result.problems.iter().any(is_missing) {
        // The writer may have deleted expired objects meanwhile. If the expiry marker has moved, start over.
        let reloaded = TimelineCatalog::load(archive, catalog.timeline)?;
        if reloaded.oldest_index() > catalog.oldest_index() {
            return verify(archive, &reloaded, options);
        }
    }
    // Several steps may have met the same problem.
    let mut reported = BTreeSet::new();
    result
        .problems
        .retain(|error| reported.insert(error.to_string()));
    Ok(result)
}

impl Verifier<'_> {
    /// Loads a base, compares it with the replay from an earlier one, and records the outcome in `result`. A base that
    /// loads becomes a starting point for later replays.
    fn compare(&mut self, base: Start) -> Result<(), Error> {
        let replayed = self.replay_to(base.name.end.position)?;
        self.loaded = self.record_damage(Replay::load(self.archive, base, self.options))?;
        let Some(loaded) = &self.loaded else {
            return Ok(());
        };
        self.search.bases.push(base);
        let Some(replayed) = replayed else {
            return Ok(());
        };
        match difference(replayed.stores(), loaded.stores()) {
            None => self.result.matching_bases += 1,
            Some(part) => {
                let problem = Fault::Differs(part).of(&base.path());
                self.result.problems.push(problem);
            }
        }
        Ok(())
    }

    /// Returns the state at a position, or `None` if intact objects do not reach it. Reuses the last loaded base if it
    /// can. Records the replayed entries and segments, and the damaged objects that it has met.
    fn replay_to(&mut self, position: Position) -> Result<Option<Replay>, Error> {
        let goal = Goal::at(position);
        let mut state = self.loaded.take();
        let reached = self.search.run(self.archive, &goal, |route: &Route| {
            let replay =
                Replay::follow(self.archive, &mut state, route, goal.moment, self.options)?;
            self.result.entries += position.index - route.base.name.end.position.index;
            for edge in &route.segments {
                self.unread.remove(&edge.run.span);
            }
            Ok(replay)
        });
        self.result.problems.append(&mut self.search.skipped);
        reached
    }

    /// Reads the segments of a run, and records those that are damaged or missing.
    fn check_run(&mut self, timeline: Timeline, run: &Run) -> Result<(), Error> {
        let segments = match run.unfold(self.archive, timeline) {
            Err(error @ Error::MissingEntries { .. }) => {
                self.result.problems.push(error);
                return Ok(());
            }
            listed => listed?,
        };
        for segment in segments {
            self.record_damage(self.archive.read_segment(timeline, segment.span))?;
        }
        Ok(())
    }

    /// Returns the value of a result. Records the error of an object as a problem and returns `None`. Passes any other error on.
    fn record_damage<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(error) if error.is_of_object() => {
                self.result.problems.push(error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

/// Returns the revision of a state, and its `HashKV`.
fn revision_and_hash(replay: Replay) -> Option<(i64, u32)> {
    let revision = replay.revision();
    let hash_kv = replay.stores().kv.reader().hash_kv(0).ok()?;
    Some((revision, hash_kv.hash))
}

fn is_missing(error: &Error) -> bool {
    match error {
        Error::Object { fault, .. } => *fault == Fault::Missing,
        error => matches!(error, Error::MissingEntries { .. } | Error::MissingBase(_)),
    }
}

/// Returns the name of the first part in which two states differ, or `None` if they match.
fn difference(replayed: &Stores, base: &Stores) -> Option<String> {
    let hash = |stores: &Stores| stores.kv.reader().hash_kv(0).ok();
    // After a compaction at revision 0, the member that applied it returns the stored hash of that compaction, while a
    // state loaded from a base does not. The hashes cannot be compared then.
    let has_same_hash = match (hash(replayed), hash(base)) {
        (Some(of_replay), Some(of_base)) => of_replay == of_base || of_replay.hash_revision == 0,
        _ => false,
    };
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
