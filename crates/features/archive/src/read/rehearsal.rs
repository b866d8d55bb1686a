//! A rehearsal: restores the newest moment as an operator would, and compares it with a member's state.
use quorate_core::StoreHandles;
use quorate_mvcc::HashKv;

use super::search::{Goal, Moment};
use crate::{
    Archive, Archived, Error, Fault, Name, Note, Plan, Rehearsed, Replay, ReplayOptions,
    SourceError, Timeline, TimelineCatalog,
};

/// The state that a restore must have.
#[derive(Clone, Copy, Debug)]
pub struct Rehearsal {
    /// Index of an entry that the archive must reach first.
    pub index: u64,
    /// True if a failed comparison marks the restored base as suspect, so that restores avoid it.
    pub accuses: bool,
    expected: HashKv,
}

impl Rehearsal {
    /// Hashes a member's keys.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn begin(stores: &StoreHandles) -> Result<Self, Error> {
        let failed = |error: &dyn std::error::Error| SourceError::Failed(error.to_string());
        Ok(Self {
            expected: stores.reader.hash_kv(0).map_err(|e| failed(&e))?,
            index: stores.backend.applied().index,
            accuses: true,
        })
    }

    /// Restores the member's moment from the history that ends at `archived`, and compares its `HashKV` with the
    /// member's. Returns the revision at which they match. Returns `None` if nothing can be compared, because that
    /// moment lies in a gap of the archive or the restored state is compacted further. On a mismatch, it may mark the
    /// base as suspect.
    ///
    /// # Errors
    /// The restore fails, needs an older base, or has other keys.
    pub fn run(
        self,
        archive: &Archive,
        timeline: Timeline,
        archived: Archived,
        options: ReplayOptions<'_>,
    ) -> Result<Option<i64>, Error> {
        let catalog = TimelineCatalog::load(archive, timeline)?;
        catalog.check_end()?;
        let chain = catalog.chains.last().ok_or(Error::NotCovered)?;
        let plan = Plan {
            chain: chain.clone(),
            revision: self.expected.revision,
            time_ms: None,
            is_newest: true,
            is_past_end: false,
            goal: Goal {
                moment: Moment::Index(self.index),
                ..Goal::at(archived.end.position)
            },
            timelines: std::slice::from_ref(&catalog),
            family: catalog.family(),
        };
        // After a gap, the archive does not have the member's moment.
        if chain.start().position.index > self.index {
            return Ok(None);
        }
        let mut replay = Replay::run(archive, &plan, options)?;
        let base = replay.base.name;
        // A rehearsal also fails if the replay succeeded only by avoiding a damaged object.
        if let Some(error) = replay.skipped.pop() {
            return Err(error);
        }
        let revision = self.expected.revision;
        // For `HashKV`, revision 0 means the current revision.
        let hash_revision = if replay.revision() == revision {
            0
        } else {
            revision
        };
        let restored_hash = replay.stores().kv.reader().hash_kv(hash_revision).ok();
        // The hash covers only the history after the last compaction, so a later compaction changes it.
        let comparable_hash = restored_hash
            .filter(|restored| restored.compact_revision <= self.expected.compact_revision);
        match comparable_hash {
            None if replay.revision() >= revision => Ok(None),
            Some(restored) if restored.hash == self.expected.hash => Ok(Some(revision)),
            _ => {
                if self.accuses {
                    let note = Note::Suspect(base.end.position.index, base.end.time_ms);
                    archive.put_note(timeline, note)?;
                }
                Err(Fault::NotTheClusters(revision).of(&timeline.path(Name::Base(base))))
            }
        }
    }
}

/// Returns the last rehearsal of a timeline that has succeeded.
///
/// # Errors
/// [`Error::Store`].
pub fn last_rehearsal(archive: &Archive, timeline: Timeline) -> Result<Option<Rehearsed>, Error> {
    Ok(TimelineCatalog::load_bases(archive, timeline)?.rehearsed())
}

/// Notes a rehearsal in place of the earlier ones.
///
/// # Errors
/// [`Error::Store`].
pub fn note_rehearsal(archive: &Archive, timeline: Timeline, done: Rehearsed) -> Result<(), Error> {
    let mut earlier = TimelineCatalog::load_bases(archive, timeline)?.notes;
    earlier.retain(|note| matches!(note, Note::Rehearsed(other) if *other != done));
    archive.put_note(timeline, Note::Rehearsed(done))?;
    // The error is ignored: a store may refuse all deletions, and readers use only the newest note.
    let _ = archive.delete(timeline, earlier.into_iter().map(Name::Note));
    Ok(())
}
