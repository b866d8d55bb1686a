//! Deletes the objects of a timeline that no moment in the retention window needs.
use crate::error::if_intact;
use crate::read::catalog::is_before;
use crate::{Archive, BaseName, Chain, Error, Name, Timeline, TimelineCatalog};

/// Result of a round of the retention.
pub(super) enum Expiry {
    /// So many objects were deleted.
    Deleted(usize),
    /// Another history is written into the timeline too. Nothing was deleted.
    Forked,
}

/// The times that decide what has expired, in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Window {
    /// Time for which each moment is kept.
    pub(super) retention_ms: u64,
    /// Time for which a clock must have run before it is believed.
    pub(super) proof_ms: u64,
}

/// Deletes all objects before the last base that is older than the retention window and not suspect. It verifies that
/// base first. Deletes nothing if the timeline has forked, that is, if its chains do not follow one another.
///
/// `own` is the caller's newest base. The window is measured back from a base at least `proof_ms` older than that, so a
/// clock that has just jumped forward deletes nothing.
pub(super) fn expire(
    archive: &Archive,
    timeline: Timeline,
    own: BaseName,
    window: Window,
) -> Result<Expiry, Error> {
    let catalog = TimelineCatalog::load(archive, timeline)?;
    let chains = Chain::without_continued(archive, catalog.chains.iter().collect());
    let is_one_history = |all: &Vec<&Chain>| all.windows(2).all(|pair| pair[1].follows(pair[0]));
    let Some(chains) = if_intact(chains)?.filter(is_one_history) else {
        return Ok(Expiry::Forked);
    };
    let mut kept_bases = Vec::from_iter(
        chains
            .iter()
            .rev()
            .flat_map(|chain| chain.bases_backwards()),
    );
    kept_bases.reverse();
    let bases = || kept_bases.iter();
    let is_older = |base: &BaseName, than: &BaseName, by_ms: u64| {
        base.end.time_ms.saturating_add(by_ms) <= than.end.time_ms
    };
    let proven = bases().rfind(|base| is_older(base, &own, window.proof_ms));
    let has_expired =
        |base: &&BaseName| proven.is_some_and(|end| is_older(base, end, window.retention_ms));
    let oldest_kept = bases()
        .filter(has_expired)
        .rfind(|base| !catalog.is_suspect(base));
    let Some(oldest_kept) = oldest_kept else {
        return Ok(Expiry::Deleted(0));
    };
    if !bases().any(|base| *base == own) {
        // The caller's base is on no chain that was kept: a second writer of this history is ahead, and does the
        // deletion.
        return Ok(Expiry::Deleted(0));
    }
    let index = oldest_kept.end.position.index;
    let expired = Vec::from_iter(other_names(&catalog).filter(|name| is_before(name, index)));
    let mut spans = catalog.runs.iter().map(|run| Name::Segment(run.span));
    let has_expired_segments =
        catalog.has_expired_segments || spans.any(|span| is_before(&span, index));
    if expired.is_empty() && !has_expired_segments {
        return Ok(Expiry::Deleted(0));
    }
    archive.check(timeline, Name::Base(*oldest_kept))?;
    // The expiry marker is written first, so that readers ignore these objects instead of reporting some as missing.
    let mark = Name::Oldest(index, archive.is_encrypted());
    archive.put(&timeline.path(mark), &[], &[])?;
    let segments = archive.delete_segments(timeline, index)?;
    archive.delete(timeline, expired.iter().copied())?;
    Ok(Expiry::Deleted(segments + expired.len()))
}

/// Returns the names in a catalog that are no segments, in the order in which they are deleted.
fn other_names(catalog: &TimelineCatalog) -> impl Iterator<Item = Name> {
    let bases = catalog.bases.iter().copied().map(Name::Base);
    let mark = catalog
        .oldest
        .map(|(index, is_encrypted)| Name::Oldest(index, is_encrypted));
    let expired = catalog.expired.iter().copied();
    let notes = catalog.notes.iter().copied().map(Name::Note);
    bases.chain(mark).chain(expired).chain(notes)
}
