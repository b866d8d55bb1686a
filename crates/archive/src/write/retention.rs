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

/// Keeps the last sound base before the window, and deletes all before it, after it has read that base. `own` is the caller's newest
/// base. The window ends with an earlier one, so a clock that has just jumped deletes nothing.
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
    let bases = || chains.iter().flat_map(|chain| &chain.bases);
    let is_older = |base: &BaseName, than: &BaseName, by_ms: u64| {
        base.end.time_ms.saturating_add(by_ms) <= than.end.time_ms
    };
    let proven = bases().rfind(|base| is_older(base, &own, window.proof_ms));
    let has_expired =
        |base: &&BaseName| proven.is_some_and(|end| is_older(base, end, window.retention_ms));
    let kept = bases()
        .filter(has_expired)
        .rfind(|base| !catalog.is_suspect(base));
    // Otherwise a second writer of this history is ahead, and deletes in its turn.
    let Some(kept) = kept.filter(|_| bases().any(|base| *base == own)) else {
        return Ok(Expiry::Deleted(0));
    };
    let index = kept.end.position.index;
    let segments = catalog.segments.iter().map(|(s, _)| Name::Segment(*s));
    let mark = catalog
        .oldest
        .map(|(index, is_encrypted)| Name::Oldest(index, is_encrypted));
    let names = segments.chain(catalog.bases.iter().copied().map(Name::Base));
    let names = names.chain(mark).chain(catalog.expired.iter().copied());
    let names = names.chain(catalog.notes.iter().copied().map(Name::Note));
    let expired: Vec<_> = names.filter(|name| is_before(name, index)).collect();
    if !expired.is_empty() {
        archive.check(timeline, Name::Base(*kept))?;
        // The mark comes first, so that readers do not miss what is half deleted.
        archive.put(
            &timeline.path(Name::Oldest(index, archive.is_encrypted())),
            &[],
            &[],
        )?;
        archive.delete(timeline, expired.iter().copied())?;
    }
    Ok(Expiry::Deleted(expired.len()))
}
